"""The jobs that restore beside the cluster: into a directory that the operator names, or only as a test."""

from __future__ import annotations

import contextlib
import fcntl
import os
import pwd
import re
import shutil
import stat
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from raftctl import presence
from raftctl.backup.jobs import Job
from raftctl.backup.programs import Child, in_memory
from raftctl.backup.restoring import restore
from raftctl.backup.restoring.restore_point import differing
from raftctl.backup.scratch_server import (
    SOCKET_BYTES_MAX,
    Mysqld,
    Progress,
    ScratchServer,
    give_to_mysqld,
    server_environment,
)
from raftctl.backup.site import Site
from raftctl.backup.storage.catalog import Route
from raftctl.errors import HostError, MySQLError, RefusedError
from raftctl.member_files import side_servers
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.version import ServerVersion
from raftctl.mysql.copies import obstacles
from raftctl.reports.backups import SideServer
from raftctl.waiting import wait_until

_READ_ONLY: Final = ("--read-only=ON", "--super-read-only=ON", "--event-scheduler=OFF", "--server-id=0")
_ELSEWHERE: Final = "name a new directory, for example in /var/tmp"
_DYING_SECONDS: Final = 5.0  # for the server of a killed restore
_NICE: Final = 10
_OF_A_COPY: Final = re.compile(r"data|plugin|keys(\.backup)?|init\.sql|mysqld\.(err|pid|sock).*|raftctl-.*|#sql.*")


def installed_mysqld() -> Mysqld:
    """Return the mysqld on the PATH. root runs it as the user mysql, if there is one. Raises RaftctlError."""
    program = shutil.which("mysqld", path=os.environ.get("PATH", os.defpath) + ":/usr/sbin:/usr/libexec")
    if program is None:
        raise HostError("mysqld is not installed")
    require_no_manifest(program)
    version = installed_version([program])
    owner = os.geteuid()
    with contextlib.suppress(KeyError):
        owner = owner or pwd.getpwnam("mysql").pw_uid
    return Mysqld(command=(program,), version=version, owner=owner)


def installed_version(command: Sequence[str], owner: int | None = None) -> ServerVersion:
    """Ask the program: a running server may still be an earlier one. Raises RaftctlError."""
    argv = [*command, "--no-defaults", "--version"]
    with in_memory() as output, Child(argv, owner=owner, environment=server_environment(), stdout=output) as child:
        child.wait()
        output.seek(0)
        return ServerVersion.parse(output.read().decode(errors="replace").partition(" Ver ")[2].strip())


def require_no_manifest(program: str) -> None:
    """With one, every mysqld of this machine opens the same keyring, and may write to it. Raises HostError."""
    if presence.exists(manifest := Path(program).resolve().with_name("mysqld.my")):
        raise HostError(f"{manifest} would give it the keyring of another server")


def _mysqld_of(site: Site) -> Mysqld:
    try:
        return site.mysqld
    except (HostError, MySQLError) as error:
        if site.config is not None:  # the member's own server may be what is broken
            with contextlib.suppress(HostError, MySQLError):
                site.mysqld = installed_mysqld()
                return site.mysqld
        hint = "install the cluster's version of MySQL"
        raise RefusedError("found no mysqld for the copy", reason="no-mysqld", causes=[error], hint=hint) from None


class Verify(Job[None], frozen=True, kw_only=True):
    """Build a copy, check its tables, and remove it. A `dry_run` only tells whether this machine can."""

    route: Route
    options: tuple[str, ...] = ()
    dry_run: bool = False

    def run(self, site: Site, progress: Progress) -> None:
        mysqld = _mysqld_of(site)
        with site.alone("verify"):
            is_private = site.config is None and mysqld.owner == os.geteuid()
            aside = ScratchServer(site.scratch / "verify", mysqld) if is_private else site.aside("verify")
            aside.remove()  # what a killed job has left
            restore.require_fit(self.route, mysqld, aside.directory, self.options)
            if self.dry_run:
                return
            if site.find_mysqld is None:
                os.nice(_NICE)

            def check(conn: Connection) -> None:
                restore.require_readable(conn, self.route, progress)
                if damaged := aside.check_tables(conn, progress):
                    raise restore.UnreadableTables(self.route, [f"{table} is damaged" for table in damaged])

            try:
                built = restore.build(site.repository, self.route, aside, progress, options=self.options, then=check)
            finally:
                aside.remove()
            if built.differences:
                raise differing(built.differences, hint="run `raftctl backup create`")


class RestoreInto(Job[restore.Built], frozen=True, kw_only=True):
    """Build a copy in `directory`, and leave a read-only server on it. A `dry_run` only tells whether that can work.

    Until the copy is proven, an error leaves the directory as it was."""

    route: Route
    directory: str
    options: tuple[str, ...] = ()
    falls_back: bool = True
    accepts_differences: bool = False
    dry_run: bool = False

    def run(self, site: Site, progress: Progress) -> restore.Built:
        aside = ScratchServer(Path(self.directory), _mysqld_of(site))
        if why := _objection(aside, Path(site.settings.work_dir)):
            raise RefusedError(f"cannot restore into {aside.directory}: {why}", reason="bad-directory", hint=_ELSEWHERE)
        if presence.exists(aside.directory):
            with _claimed(aside):
                pass
        try:
            restore.require_fit(self.route, aside.mysqld, aside.directory, self.options)
        except RefusedError as error:
            if error.reason != "no-room" or not restore.is_unfinished(aside):  # `build` frees that room, and asks again
                raise
        if self.dry_run:
            return restore.Built(self.route)
        blocking: list[str] = []
        unreadable: list[str] = []

        def inspect(conn: Connection) -> None:
            unreadable.extend(restore.unreadable_tables(conn, progress))
            blocking.extend(obstacles(conn))

        with _borrowed(aside):
            built = restore.build(
                site.repository,
                self.route,
                aside,
                progress,
                options=self.options,
                falls_back=self.falls_back,
                then=inspect,
            )
            if built.differences and not self.accepts_differences:
                raise differing(built.differences)
            restore.mark(aside, None)  # until its server runs, the same command may begin again
        progress("starting the read-only server", None)
        aside.start_for_good([*restore.options_at(built.route), *self.options, *_READ_ONLY])
        restore.mark(aside, built.route)
        if site.config is not None and (pid := aside.read(aside.pid_file).strip()).isdigit():
            side_servers.note(Path(site.config.directory), SideServer(str(aside.directory), int(pid)))
        return restore.Built(built.route, (*built.notes, *built.differences, *blocking), tuple(unreadable))


def _objection(aside: ScratchServer, work_dir: Path) -> str:
    directory, owner = aside.directory, aside.mysqld.owner
    if len(os.fsencode(aside.socket)) > SOCKET_BYTES_MAX:
        return f"the path of its socket would be longer than {SOCKET_BYTES_MAX} bytes"
    if {":", "\\"} & set(str(directory)):
        return "mysqld cannot use a path with a colon or a backslash"
    nearest = next(path for path in (directory, *directory.parents) if os.path.lexists(path))
    if directory.is_symlink() or not presence.is_dir(nearest):
        return f"{nearest} is {'a symbolic link' if nearest.is_symlink() else 'not a directory'}"
    real, work_dir = directory.resolve(), work_dir.resolve()
    if real == work_dir or f"{real}".startswith(f"{work_dir}/raftctl-"):
        return "backups work there"
    if datadir := next((path for path in real.parents if os.path.lexists(path / "mysql.ibd")), None):
        return f"{datadir} is the data directory of a server"
    if not os.access(nearest, os.W_OK | os.X_OK):
        return f"{nearest} is not writable"
    above = directory.parent if nearest == directory else nearest
    with aside.as_owner():
        is_open = os.path.exists(f"{above}/.")  # noqa: PTH110 (Path drops the dot)
    return "" if is_open else f"mysqld's user {pwd.getpwuid(owner).pw_name} cannot enter {above}"


@contextlib.contextmanager
def _claimed(aside: ScratchServer) -> Iterator[int]:
    """Lock the directory, and yield its descriptor. It must be empty, or have only what a killed restore has left."""
    descriptor = os.open(aside.directory, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            text = f"another restore works in {aside.directory}"
            raise RefusedError(text, reason="directory-in-use", hint="wait for it") from None
        names = os.listdir(descriptor)  # noqa: PTH208 (the same directory that is locked)
        if names and not (restore.is_unfinished(aside) and all(map(_OF_A_COPY.fullmatch, names))):
            raise RefusedError(f"{aside.directory} is not empty", reason="not-empty", hint=_ELSEWHERE)
        if names and not wait_until(lambda: not aside.has_server(), timeout=_DYING_SECONDS):
            hint = f"use it at {aside.socket}, or stop the process in {aside.pid_file}"
            raise RefusedError(f"a server runs in {aside.directory}", reason="directory-in-use", hint=hint)
        yield descriptor
    finally:
        os.close(descriptor)


@contextlib.contextmanager
def _borrowed(aside: ScratchServer) -> Iterator[None]:
    """Give the directory to mysqld's user. After an error, undo that, and remove what was made."""
    missing = [path for path in (aside.directory, *aside.directory.parents) if not presence.exists(path)]
    umask = os.umask(0o022)  # that user must get through new parents
    try:
        aside.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    finally:
        os.umask(umask)
    with _claimed(aside) as descriptor:
        before = os.fstat(descriptor)
        if not restore.is_unfinished(aside):
            give_to_mysqld(aside.directory, aside.mysqld.owner)
        try:
            yield
        except BaseException:
            with contextlib.suppress(OSError):
                aside.create()
                os.fchown(descriptor, before.st_uid, before.st_gid)
                os.fchmod(descriptor, stat.S_IMODE(before.st_mode))
                for path in missing:
                    path.rmdir()
            raise
