"""The machine on which a backup job runs: a member's host, or the operator's own."""

from __future__ import annotations

import contextlib
import dataclasses
import fcntl
import functools
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

from raftctl import presence
from raftctl.backup.programs import Child
from raftctl.backup.scratch_server import Mysqld, ScratchServer, give_to_mysqld
from raftctl.backup.storage.repository import Repository
from raftctl.cluster.names import ADMIN_USER
from raftctl.errors import RefusedError
from raftctl.member_files.backup import BackupSettings
from raftctl.member_files.config import ControllerConfig, load_secrets
from raftctl.migrations.files import former_copies
from raftctl.mysql.connection.client import Connection, Endpoint, connect
from raftctl.mysql.connection.sessions import WATCHER
from raftctl.mysql.group.plugin import never_wait
from raftctl.waiting import retry

_CALL_SECONDS: Final = 60.0


def connect_to_member(member: ControllerConfig) -> Connection:
    """Raises RaftctlError."""
    mysql, unit = member.mysql, member.services.mysqld_unit
    assert mysql is not None, "a witness runs no backup job"
    password = load_secrets(member.secrets_file).password(ADMIN_USER)
    endpoint = Endpoint(user=ADMIN_USER, password=password, unix_socket=mysql.socket, unit=unit, program=WATCHER)
    conn = connect(endpoint, connect_timeout=10.0, timeout=_CALL_SECONDS)
    never_wait(conn)
    return conn


@dataclasses.dataclass
class Site:
    """`scratch`: a private directory. A member has a `config`; elsewhere `find_mysqld` finds the program."""

    settings: BackupSettings
    scratch: Path
    config: ControllerConfig | None = None
    find_mysqld: Callable[[], Mysqld] | None = None

    def __post_init__(self) -> None:
        self.scratch.mkdir(mode=0o700, parents=True, exist_ok=True)
        self.repository = Repository(self.settings, self.scratch)

    @classmethod
    def of_member(cls, config: ControllerConfig, settings: BackupSettings) -> Site:
        return cls(settings, Path(config.directory, "backup"), config)

    @property
    def member(self) -> ControllerConfig:
        assert self.config is not None, "this job runs only on a member"
        return self.config

    def connect(self) -> Connection:
        """Log in to the member's mysqld. Raises RaftctlError."""
        return connect_to_member(self.member)

    @functools.cached_property
    def mysqld(self) -> Mysqld:
        if self.find_mysqld is not None:
            return self.find_mysqld()
        with self.connect() as conn:
            return Mysqld.like(conn)

    def aside(self, job: str) -> ScratchServer:
        """Return the place for this job's copy of the data. Use it only while `alone`."""
        parent = Path(self.settings.work_dir)
        if not presence.exists(parent):  # only packages bring it along
            give_to_mysqld(parent, self.mysqld.owner)
            if restorecon := shutil.which("restorecon"):  # SELinux gives a new directory the label of its parent
                with Child([restorecon, str(parent)]) as child:
                    child.wait()
        for name, place in former_copies(self.settings.work_dir).items() if self.config else ():
            with contextlib.suppress(RefusedError), contextlib.nullcontext() if name == job else self.alone(name):
                ScratchServer(place, self.mysqld).remove()
        return ScratchServer(parent / f"raftctl-{job}", self.mysqld)

    @contextlib.contextmanager
    def alone(self, job: str, *, wait_seconds: float = 0.0) -> Iterator[None]:
        """Keep a second job of this name off this machine. Raises RefusedError if one runs."""
        with (self.scratch / f"{job}.lock").open("a") as file:
            try:
                retry(lambda: fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB), BlockingIOError, timeout=wait_seconds)
            except BlockingIOError:
                raise RefusedError(f"another {job} job runs on this host", reason="busy", hint="wait for it") from None
            yield
