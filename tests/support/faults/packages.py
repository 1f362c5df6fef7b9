"""What Debian's and Ubuntu's packages do in an update, between the stop and the start of MySQL's unit."""

from __future__ import annotations

import json
import subprocess

from raftctl.hosts.services import Unit
from tests.support.mysqld import START_DEADLINE_S
from tests.support.stage import Stage


def run_own_mysqld(stage: Stage, member: str, *statements: str) -> None:
    """Run the statements from an init file, in a mysqld that has the member's data and options, but no network."""
    directory = stage.sandbox.directory / member
    command = json.loads((directory / "supervisor.json").read_text())["units"][Unit.MYSQLD]["argv"]
    script = directory / "run" / "package.sql"
    script.write_text("".join(f"{statement};\n" for statement in ("USE mysql", *statements, "SHUTDOWN")))
    own = (f"--init-file={script}", f"--socket={directory}/run/package.sock", "--skip-networking")
    subprocess.run([*command, *own], check=True, capture_output=True, timeout=START_DEADLINE_S)
