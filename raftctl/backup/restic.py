"""Run restic 0.14 or later on the repository. Every call raises RepositoryError or HostError.

https://restic.readthedocs.io/en/stable/075_scripting.html"""

from __future__ import annotations

import os
import re
import signal
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec

from raftctl.backup.programs import STALL_SECONDS, Child, Stream, Tick, in_memory
from raftctl.errors import HostError, RefusedError
from raftctl.member_files.backup import BackupSettings
from raftctl.secret import masked_url, url_password

# Exit codes tell these apart only from restic 0.17 on.
_REASONS: Final = {
    "wrong password": ("wrong-password", "check backup.password_file"),
    "already locked": ("locked", "try again when its maintenance has ended"),
    "unable to open config file.*(does not exist|no such file)": (
        "no-repository",
        "check backup.repository and its mount; see `raftctl doctor`",
    ),
}
_OTHERWISE: Final = "repository", "check that the repository can be reached and has room; `restic check` finds damage"
_STALLED: Final = "stalled", "check that the repository can be reached and has room"
INHERITED: Final = re.compile(r"PATH|HOME|USER|SSH_AUTH_SOCK|SSL_CERT_.*|RAFTCTL_SANDBOX_.*|(?i:.*_proxy)")
_SECRET_NAME: Final = re.compile(r"KEY|SECRET|PASS|TOKEN|SAS|CREDENTIAL", re.IGNORECASE)


class RepositoryError(RefusedError):
    """restic has failed. `reason` is one of `wrong-password`, `locked`, `no-repository`, `stalled` and `repository`."""


class Restic:
    """`scratch` is a private directory for the cache. Readers take no lock, so they write nothing to the repository."""

    def __init__(self, settings: BackupSettings, scratch: Path, *, stall_seconds: float = STALL_SECONDS) -> None:
        self.stall_seconds = stall_seconds
        self.warnings = ""  # of the last `run` that has succeeded
        self._settings = settings
        self._scratch = scratch

    def start(self, *arguments: str, stdin: Stream = subprocess.DEVNULL, stdout: Stream) -> Child:
        settings = self._settings
        environment = {
            **{name: value for name, value in os.environ.items() if INHERITED.fullmatch(name)},
            "RESTIC_CACHE_DIR": str(self._scratch / "cache"),
            "TMPDIR": str(self._scratch),
            **{name: value.reveal() for name, value in settings.environment.items()},
            "RESTIC_REPOSITORY": settings.repository.reveal(),
            "RESTIC_PASSWORD": settings.password.reveal(),
        }
        argv = [settings.restic, "--quiet", *arguments]
        # After SIGINT, it removes its lock.
        return Child(argv, environment=environment, stdin=stdin, stdout=stdout, ending=signal.SIGINT)

    def finish(self, child: Child, what: str, tick: Tick = lambda: None, *, stall_seconds: float = 0.0) -> None:
        """Wait for its end. `what` completes "cannot ..."."""
        stalled = ""
        try:
            if child.wait(tick, stall_seconds or self.stall_seconds) == 0:
                return
        except HostError as error:
            stalled = str(error)
        raise self.failure(what, child.errors, status=child.process.returncode, stalled=stalled)

    def failure(self, what: str, errors: str, *, status: int | None, stalled: str = "") -> RepositoryError:
        """`errors`: restic's standard error. `stalled`: why it was ended, if it was."""
        known = (found for words, found in _REASONS.items() if re.search(words, errors))
        reason, hint = next(known, _STALLED if stalled else _OTHERWISE)
        causes = [*filter(None, [stalled]), *_complaints(self._masked(errors))] or [f"restic's exit status is {status}"]
        where = masked_url(self._settings.repository.reveal())
        return RepositoryError(f"cannot {what} the repository {where}", reason=reason, causes=causes, hint=hint)

    def run(
        self,
        what: str,
        *arguments: str,
        stdin: Stream = subprocess.DEVNULL,
        tick: Tick = lambda: None,
        stall_seconds: float = 0.0,
    ) -> bytes:
        """Return restic's output."""
        with in_memory() as output, self.start(*arguments, stdin=stdin, stdout=output) as child:
            self.finish(child, what, tick, stall_seconds=stall_seconds)
            self.warnings = child.errors
            output.seek(0)
            return output.read()

    def identity(self) -> str:
        """Return the id that the repository got when it was created."""
        return str(msgspec.json.decode(self.run("open", "--no-lock", "--no-cache", "cat", "config"))["id"])

    def create(self) -> None:
        self.run("create", "init")

    def _masked(self, text: str) -> str:
        settings = self._settings
        secrets = [value.reveal() for name, value in settings.environment.items() if _SECRET_NAME.search(name)]
        without_path = "/".join(settings.repository.reveal().split("/")[:3])  # the path may have an @, too
        for secret in (*secrets, url_password(without_path)):
            text = text.replace(secret, "***") if secret else text
        return text


def _complaints(errors: str) -> Sequence[str]:
    """Return the last lines that say something: no stack trace, and the text of a message in JSON."""
    lines = []
    for line in errors.splitlines():
        try:
            lines += str(msgspec.json.decode(line)["message"]).splitlines()[:1]
        except (msgspec.DecodeError, KeyError, TypeError):
            if " " in line.strip() and not line.startswith(("\t", "Is there a repository")):
                lines.append(line.strip())
    return ["".join(filter(str.isprintable, line.removeprefix("Fatal: ")))[:300] for line in dict.fromkeys(lines)][-3:]
