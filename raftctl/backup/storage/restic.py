"""Run restic 0.14 or later on the repository. Every call raises RepositoryError or HostError.

https://restic.readthedocs.io/en/stable/075_scripting.html"""

from __future__ import annotations

import collections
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
from raftctl.member_files.backup import BackupSettings, restic_version
from raftctl.secret import masked_url, url_password

RESTIC_ADVISED: Final = (0, 17)  # it has `repair packs`, and its `dump` fetches several blobs at once
_REPORT_BYTES: Final = 64 << 20
_TRIES: Final = 4  # of one read, since a broken connection can look like a file that is too short
_GONE: Final = r"(?i:no such file|(?:not|n't) exist|not ?found|too short|EOF|\b416\b|range|input/output error)"
_READ_AGAIN: Final = re.compile(rf"(Load\(<(?:data|index|snapshot)/.*\)) returned error, retrying .*: .*{_GONE}")
_DAMAGE: Final = re.compile(
    r"ciphertext verification failed|invalid data returned|wrong data returned|returned invalid hash"
    r"|nonce is invalid|(decrypting|decompressing) blob|ciphertext too (short|small)"
    r"|not found in (repository|the index)|no matching ID found|repository contains errors|missing in repo"
    rf"|(ReadFull\(<data/|failed to load snapshot|Load\(<index/.* failed:).*{_GONE}"
)
_NOT_REMOVED: Final = r"Remove\(<(data|index|snapshot)/.*(?i:\(403\)|forbidden|denied|not permitted|authorized)"
_NO_REPOSITORY_STATUS: Final = 10
_NO_REPOSITORY: Final = "no-repository", "check backup.repository and its mount; see `raftctl doctor`"
# Exit codes tell these apart only from restic 0.17 on. Each kind of storage has its own words for a missing file.
_REASONS: Final = {
    "wrong password": ("wrong-password", "check backup.password_file"),
    "already locked": ("locked", "try again when its maintenance has ended"),
    "unable to open config file(.*((not|n't) exist|no such file|Object Not Found)|(?s:.*)BlobNotFound)": _NO_REPOSITORY,
    _NOT_REMOVED: ("append-only", "run `raftctl backup expire` with a --repository or an --env-file that may delete"),
}
_DAMAGED: Final = "damaged", "run `raftctl backup expire --repair`, and then `raftctl backup create`"
_OTHERWISE: Final = "repository", "check that the repository can be reached and has room; `restic check` finds damage"
_STALLED: Final = "stalled", "check that the repository can be reached and has room"
INHERITED: Final = re.compile(r"PATH|HOME|USER|SSH_AUTH_SOCK|SSL_CERT_.*|RAFTCTL_SANDBOX_.*|(?i:.*_proxy)")
_SECRET_NAME: Final = re.compile(r"KEY|SECRET|PASS|TOKEN|SAS|CREDENTIAL", re.IGNORECASE)


class RepositoryError(RefusedError):
    """restic has failed.

    `reason` is `wrong-password`, `locked`, `no-repository`, `stalled`, `append-only` (deleting is forbidden), `damaged`
    (stored data are wrong or missing), `irreparable`, or else `repository`."""


class Restic:
    """`scratch` is a private directory for the cache, and for the files that restic leaves."""

    def __init__(self, settings: BackupSettings, scratch: Path, *, stall_seconds: float = STALL_SECONDS) -> None:
        self.stall_seconds = stall_seconds
        self.warnings = ""  # the standard error of the last `run`. It may hold secrets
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
        return Child(
            argv, environment=environment, stdin=stdin, stdout=stdout, ending=signal.SIGINT, directory=self._scratch
        )

    def finish(
        self, child: Child, what: str, tick: Tick = lambda: None, *, stall_seconds: float = 0.0, needs_all: bool = False
    ) -> None:
        """Wait for its end, but not while it retries in vain. `what` completes "cannot ...".

        `needs_all`: it cannot succeed if a file is missing or too short."""
        stalled = ""
        try:
            for deadline in child.watch(stall_seconds or self.stall_seconds):
                deadline.note(tick())
                if re.search(_NOT_REMOVED, child.errors) or (needs_all and _reads_in_vain(child.errors)):
                    break
            # Some versions only warn of a file that they could not remove.
            if child.process.returncode == 0 and not re.search(_NOT_REMOVED, child.errors):
                return
        except HostError as error:
            stalled = str(error)
        raise self.failure(what, child.errors, status=child.process.returncode, stalled=stalled)

    def failure(self, what: str, errors: str, *, status: int | None, stalled: str = "") -> RepositoryError:
        """`errors`: restic's standard error. `stalled`: why it was ended, if it was."""
        known = [_NO_REPOSITORY] if status == _NO_REPOSITORY_STATUS else []
        known += [found for words, found in _REASONS.items() if re.search(words, errors)]
        is_damaged = _DAMAGE.search(errors) or _reads_in_vain(errors)
        reason, hint = next(iter(known), _STALLED if stalled else _DAMAGED if is_damaged else _OTHERWISE)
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
            try:
                self.finish(child, what, tick, stall_seconds=stall_seconds)
            finally:
                self.warnings = child.last_errors(_REPORT_BYTES)
            output.seek(0)
            return output.read()

    def identity(self) -> str:
        """Return the id that the repository got when it was created."""
        return str(msgspec.json.decode(self.run("open", "--no-lock", "--no-cache", "cat", "config"))["id"])

    def version(self) -> tuple[int, ...]:
        return restic_version(self.run("open", "--quiet=false", "version").decode())

    def create(self) -> None:
        self.run("create", "init")

    def _masked(self, text: str) -> str:
        settings = self._settings
        secrets = [value.reveal() for name, value in settings.environment.items() if _SECRET_NAME.search(name)]
        without_path = "/".join(settings.repository.reveal().split("/")[:3])  # the path may have an @, too
        for secret in (*secrets, url_password(without_path)):
            text = text.replace(secret, "***") if secret else text
        return text


def _reads_in_vain(errors: str) -> bool:
    return max(collections.Counter(_READ_AGAIN.findall(errors)).values(), default=0) >= _TRIES


def _complaints(errors: str) -> Sequence[str]:
    """Return the last lines that say something: no stack trace, and the text of a message in JSON."""
    lines = []
    for line in errors.splitlines():
        try:
            lines += str(msgspec.json.decode(line)["message"]).splitlines()[:1]
        except msgspec.DecodeError, KeyError, TypeError:
            if " " in line.strip() and not line.startswith(("\t", "Is there a repository")):
                lines.append(line.strip())
    return ["".join(filter(str.isprintable, line.removeprefix("Fatal: ")))[:300] for line in dict.fromkeys(lines)][-3:]
