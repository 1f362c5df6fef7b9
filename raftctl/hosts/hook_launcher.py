"""Start the operator's programs (hooks) on this host, outside the restrictions of the controller's unit.

Each run is a transient systemd service. Its request and its result are files (see `hook_process`), for three reasons:
- systemd never sees the operator's text, so it cannot expand `$` or `%` in it.
- `systemd-run --wait` and `--pipe` need D-Bus, which may be gone during a shutdown. Without them, it talks to PID 1.
- The next controller finds the result, if this one dies."""

from __future__ import annotations

import contextlib
import dataclasses
import fcntl
import functools
import json
import math
import os
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple

from raftctl.errors import HostError
from raftctl.hosts import hook_process
from raftctl.hosts.services import run_here
from raftctl.waiting import retry

RUN_DIRECTORY: Final = Path("/run/raftctl-hooks")  # in memory: a full disk is a reason for a failover
SPARE_SECONDS: Final = 10.0  # beyond a hook's deadline, to start and to kill it
_POLL_SECONDS: Final = 0.05
_UNIT_PROPERTIES: Final = (
    "Type=forking",  # the start ends with the hook; the unit stays for as long as a daemon of the hook does
    "GuessMainPID=no",
    "DefaultDependencies=no",  # it may start while the host shuts down
    "User=root",  # sets HOME, USER and LOGNAME
    "TimeoutStopSec=2s",
)
_SEE_LOGS: Final = "'raftctl logs' has its output"


class HookExit(NamedTuple):
    """How a hook ended, as an exit status and as one line. `began` is False if this host could not even try it.

    `output`: the last words of a hook that has failed. They may quote a token or a row, so they are for the host's log,
    and never for the history, a report or a notification."""

    status: int
    text: str
    began: bool = True
    output: str = ""

    @property
    def full_text(self) -> str:
        return f"{self.text.removesuffix(f'; {_SEE_LOGS}')}: {self.output}" if self.output else self.text


@dataclasses.dataclass(frozen=True)
class HookLauncher:
    """Runs hooks, with systemd or as plain processes. Its methods block. `name` identifies one run."""

    directory: Path
    with_systemd: bool = False

    def run(
        self, name: str, program: str, variables: Mapping[str, str], seconds: float, *, stdin: str = ""
    ) -> HookExit:
        """Run `program`, and kill it with its children after `seconds`. Never raises."""
        path = self.directory / name
        search = {} if self.with_systemd else {"PATH": os.environ.get("PATH", os.defpath)}
        request = {
            "program": program,
            "variables": {**search, **variables},
            "seconds": seconds,
            "stdin": stdin,
            "inherits": self.with_systemd,
        }
        try:
            self.directory.mkdir(mode=0o700, exist_ok=True)
            path.write_text(json.dumps(request))
            done = run_here(self._command(path, seconds), seconds + SPARE_SECONDS)
        except HostError as error:
            why, seconds = str(error), 0.0
        except OSError as error:
            why = f"cannot write in {self.directory}: {error.strerror}"
        else:  # systemd-run also ends when systemd restarts itself, while the hook goes on
            why = done.stderr.decode(errors="replace").strip().partition("\n")[0] or f"exit status {done.status}"
        return self.collect(name, seconds) or HookExit(hook_process.NO_STATUS, f"cannot run it: {why}", began=False)

    def end(self, name: str) -> None:
        """Have the run killed, even one that is about to start. Daemons that it has started stay."""
        with contextlib.suppress(OSError):  # then the hook cannot start either
            self.directory.mkdir(mode=0o700, exist_ok=True)
            (self.directory / (name + hook_process.END_SUFFIX)).touch()

    def names(self, prefix: str) -> list[str]:
        """Return the runs that nobody has collected."""
        return sorted({path.name.partition(".")[0] for path in self.directory.glob(f"{prefix}*")})

    def collect(self, name: str, seconds: float) -> HookExit | None:
        """Wait up to `seconds` for a run to end, and remove its files. Return None if it has left no result."""
        path = self.directory / name
        result = self.directory / (name + hook_process.RESULT_SUFFIX)
        try:
            with path.open("rb") as request, contextlib.suppress(BlockingIOError):  # it is locked while the hook runs
                lock = functools.partial(fcntl.flock, request, fcntl.LOCK_EX | fcntl.LOCK_NB)
                retry(lock, BlockingIOError, timeout=seconds, every=_POLL_SECONDS)
            found = json.loads(result.read_bytes())
            text, _, output = found["text"].partition("\n")
            return HookExit(found["status"], f"{text}; {_SEE_LOGS}" if output else text, output=output)
        except OSError, ValueError:
            return None
        finally:
            for file in (path, result, self.directory / (name + hook_process.END_SUFFIX)):
                with contextlib.suppress(OSError):
                    file.unlink()

    def _command(self, path: Path, seconds: float) -> list[str]:
        command = [sys.executable, "-I", "-S", hook_process.__file__, str(path)]
        if not self.with_systemd:
            return command
        limit = f"TimeoutStartSec={math.ceil(seconds + SPARE_SECONDS / 2)}s"  # in case the hook's parent hangs
        return [
            *("systemd-run", "--quiet", "--no-ask-password", "--collect"),
            *(f"--unit=raftctl-hook-{path.name}.service", "--description=raftctl hook"),
            *(f"--property={one}" for one in (*_UNIT_PROPERTIES, limit)),
            *command,
        ]
