"""Find out whether a host can make backups. It may not have raftctl yet. Only `HostRestic.create` changes anything."""

from __future__ import annotations

import contextlib
import dataclasses
import json
import os
import re
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from raftctl.backup.programs import Stream, Tick
from raftctl.backup.storage.catalog import Catalog
from raftctl.backup.storage.repository import Repository
from raftctl.backup.storage.restic import INHERITED, RepositoryError, Restic
from raftctl.bootstrap.backups import RESTIC_MIN
from raftctl.bootstrap.checks.script import run_python
from raftctl.bootstrap.vip_on_host import in_its_network
from raftctl.errors import HostError, RaftctlError, UsageError
from raftctl.hosts.programs import program_source
from raftctl.hosts.reach import reach
from raftctl.inventory.model import InventoryHost
from raftctl.member_files.backup import BackupSettings, parse_settings, restic_version
from raftctl.member_files.layout import HostLayout
from raftctl.waiting import COMMAND_SECONDS

# A job gets its environment from systemd. With that of a login, such as an SSH agent, a check could pass in vain.
_UNIT_PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

_RUN: Final = program_source("run_as_job")
_RETRY: Final = re.compile(r"Stat\(<config/>\) returned error, retrying after \S+")

_DIRECTORY: Final = program_source("backup_directory")


class _Ended(NamedTuple):
    status: int | None  # None: it took too long
    output: str
    errors: str


class Directory(msgspec.Struct, frozen=True, kw_only=True):
    """`own_disk` identifies a local file system; "" for all others, such as NFS. `has_keys`: those of a repository."""

    free_bytes: int
    total_bytes: int
    exists: bool = True
    is_usable: bool = True
    is_in_datadir: bool = False
    is_exposed: bool = False  # it lies within secure_file_priv
    mislabelled: str = ""  # its real path, if SELinux is enforcing and it lacks the label of the data directory
    has_keys: bool = False
    own_disk: str = ""


@dataclasses.dataclass(kw_only=True)
class BackupFacts:
    """`restic`: its version; empty if it does not run.

    `identity`: the repository's id; "" if restic says that none is there, and after an `error`.
    `directory`: that of the repository, if it is one."""

    settings: BackupSettings
    restic: tuple[int, ...] = ()
    has_gnu_tar: bool = True
    work_dir: Directory | None = None
    directory: Directory | None = None
    identity: str = ""
    error: RaftctlError | None = None

    @property
    def has_answer(self) -> bool:
        """Whether restic has said which repository is there, or that none is."""
        return self.restic >= RESTIC_MIN and self.error is None


class HostRestic(Restic):
    """restic on a host, for calls that need no input and take at most `seconds`. It keeps no cache there."""

    def __init__(self, host: InventoryHost, settings: BackupSettings, seconds: float) -> None:
        super().__init__(settings, Path(os.devnull), stall_seconds=seconds)
        self._host = host

    def run(
        self,
        what: str,
        *arguments: str,
        stdin: Stream = subprocess.DEVNULL,  # noqa: ARG002
        tick: Tick = lambda: None,  # noqa: ARG002
        stall_seconds: float = 0.0,  # noqa: ARG002
    ) -> bytes:
        settings = self._settings
        secrets = settings.environment | {
            "RESTIC_REPOSITORY": settings.repository,
            "RESTIC_PASSWORD": settings.password,
        }
        argv = [*in_its_network(self._host, may_share=True), settings.restic, "--quiet", "--no-cache", *arguments]
        status, output, errors = _run(self._host, argv, {n: v.reveal() for n, v in secrets.items()}, self.stall_seconds)
        if status != 0:
            stalled = f"restic has not finished within {self.stall_seconds:g} s" if status is None else ""
            errors = _RETRY.sub("unable to open config file:", errors)  # as it would say in the end
            raise self.failure(what, errors, status=status, stalled=stalled)
        return output.encode()

    def catalog(self) -> Catalog:
        repository = Repository(self._settings, self._scratch)
        repository.restic = self
        return repository.catalog()


def _run(host: InventoryHost, argv: list[str], variables: dict[str, str], seconds: float) -> _Ended:
    """Run a program for at most `seconds`. `variables` travel on standard input. Raises HostError."""
    own = {name: value for name, value in os.environ.items() if host.services and INHERITED.fullmatch(name)}
    order = json.dumps({"variables": {"PATH": _UNIT_PATH} | own | variables, "seconds": seconds}).encode()
    return run_python(reach(host), _RUN, argv, _Ended, data=order, timeout=seconds + COMMAND_SECONDS)


def installed_settings(host: InventoryHost) -> BackupSettings | None:
    """Return the settings that the host has now. Raises HostError."""
    path = HostLayout(host.directory).backup
    with contextlib.suppress(UsageError):  # bootstrap replaces a damaged file
        return parse_settings(reach(host).read_file(path) or b"", name=path)
    return None


def gather(host: InventoryHost, settings: BackupSettings, variables: Mapping[str, str], seconds: float) -> BackupFacts:
    """`seconds`: how long the repository may take. Its errors are part of the result; others raise HostError."""
    machine, repository = reach(host), settings.repository.reveal()
    programs = [settings.restic, "version"], ["tar", "--version"]
    restic, tar = (_run(host, argv, {}, COMMAND_SECONDS).output for argv in programs)
    found = BackupFacts(settings=settings, restic=restic_version(restic), has_gnu_tar="GNU tar" in tar)
    if datadir := variables.get("datadir"):
        paths = [settings.work_dir, datadir, variables.get("secure_file_priv") or "NULL"]
        found.work_dir = run_python(machine, _DIRECTORY, paths, Directory)
    if found.restic < RESTIC_MIN:
        return found
    try:
        found.identity = identity_on(host, settings, seconds)
        if repository.startswith("/"):
            found.directory = run_python(machine, _DIRECTORY, [repository], Directory)
    except (RepositoryError, HostError) as error:
        found.identity, found.error = "", error
    return found


def identity_on(host: InventoryHost, settings: BackupSettings, seconds: float) -> str:
    """Return the id of the repository that the host sees, "" if there is none. Raises RepositoryError and HostError."""
    try:
        return HostRestic(host, settings, seconds).identity()
    except RepositoryError as error:
        if error.reason == "no-repository":
            return ""
        if error.reason != "wrong-password":
            error.hint = "check that root reaches it from this host, with the keys in backup.env_file or in ~/.ssh"
        raise
