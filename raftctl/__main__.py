"""The program `raftctl`, also as `python -m raftctl`.

The commands that systemd runs do not import the argument parser. That import would double their start time, and so
delay the start of mysqld or of a controller.
"""

from __future__ import annotations

import sys
from pathlib import Path

from raftctl.controller.process.crash_loop import wait_if_looping
from raftctl.controller.programs import PROGRAMS
from raftctl.timed_waits import guard_timed_waits


def main() -> None:
    guard_timed_waits()
    match sys.argv[1:]:
        case ["controller", name, "--config", config] if name in PROGRAMS:
            wait_if_looping(name)
            from raftctl.cli.exit_codes import run_and_exit

            run_and_exit(lambda: PROGRAMS[name](Path(config)))
        case _:
            from raftctl.cli.main import main as command_line

            command_line()


if __name__ == "__main__":
    main()
