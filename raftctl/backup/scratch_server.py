"""A copy of the data in a directory of its own, and a mysqld on it that no member or application can reach.

The directory belongs to mysqld's user. So only that user's rights are used there, never root's."""

from __future__ import annotations

import contextlib
import dataclasses
import fcntl
import json
import os
import pwd
import re
import secrets
import shutil
import signal
import socket
import subprocess
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import IO, Final

from raftctl import presence, untrusted_files
from raftctl.backup.programs import Child, as_user, require_room
from raftctl.errors import HostError, MySQLError
from raftctl.mysql import copies, full_texts
from raftctl.mysql.connection import variables
from raftctl.mysql.connection.client import Connection, Endpoint, connect
from raftctl.mysql.connection.errors import ConnectFailed
from raftctl.mysql.connection.version import ServerVersion
from raftctl.mysql.connection.watching import watched
from raftctl.mysql.own_options import portable
from raftctl.reports.error_texts import without_data
from raftctl.secret import Secret
from raftctl.waiting import Patience

Progress = Callable[[str, float | None], None]  # a phase, and how much of it is done

SOCKET_BYTES_MAX: Final = 107
SERVER_STALL_SECONDS: Final = Patience(1800.0)
KILLED: Final = "it was killed. If memory runs out, the kernel kills it first: see `dmesg` on that host"
_CONFINED: Final = "AppArmor and SELinux let mysqld use only some directories, such as /var/lib/mysql-keyring"
_CALL_SECONDS: Final = 600.0
_PIPE_BYTES: Final = 1 << 20
_EARLY_ERRORS: Final = "mysqld.err.early"  # SELinux lets mysqld inherit no file in memory
_ALONE: Final = (
    *("--skip-networking", "--loose-mysqlx=OFF", "--skip-log-bin", "--skip-replica-start", "--secure-file-priv=NULL"),
    *("--event-scheduler=OFF", "--loose-group-replication-start-on-boot=OFF", "--skip-name-resolve"),
    *("--gtid-mode=ON", "--enforce-gtid-consistency=ON", "--max-allowed-packet=1G", "--relay-log=relay"),
    *("--innodb-buffer-pool-load-at-startup=OFF", "--innodb-buffer-pool-dump-at-shutdown=OFF"),
    *("--auto-generate-certs=OFF", "--loose-sha256-password-auto-generate-rsa-keys=OFF"),
    *("--caching-sha2-password-auto-generate-rsa-keys=OFF", "--loose-mysql-native-password=ON"),
)
# These belong to one server, or to one host.
_LEFT_OUT: Final = ("auto.cnf", "mysqld.my", "component_keyring_*.cnf", "#ib_*dblwr", "#innodb_temp/*", "#clone")


@dataclasses.dataclass(frozen=True, kw_only=True)
class Mysqld:
    """The mysqld of this machine. `options` say where its own files are. `owner`: the user id with which to run it."""

    command: tuple[str, ...]
    version: ServerVersion
    owner: int
    options: tuple[str, ...] = ()
    keyring: copies.Keyring | None = None

    @classmethod
    def like(cls, conn: Connection) -> Mysqld:
        """Return the program of a running server. `conn` uses its unix socket. Raises MySQLError and OSError."""
        process, owner, setup = Path(f"/proc/{conn.server_pid()}"), conn.server_user(), copies.read_setup(conn)
        if owner is None:
            raise MySQLError(f"{conn.endpoint}: cannot tell which process this mysqld is")
        words = os.fsdecode((process / "cmdline").read_bytes()).split("\0")
        if Path(words[0]).name.startswith("ld-linux"):  # it runs with libraries of its own
            command = words[: [Path(word).name for word in words].index("mysqld") + 1]
        elif Path(words[0]).is_absolute():
            command = words[:1]
        else:
            command = [str((process / "exe").readlink()).removesuffix(" (deleted)")]
        version = ServerVersion.parse(variables.read(conn, "version"))
        return cls(command=tuple(command), version=version, owner=owner, options=setup.host, keyring=setup.keyring)

    def configured(self, arguments: Iterable[str]) -> Mysqld:
        """Return the same program with a member's options, as far as they leave a scratch server isolated."""
        return dataclasses.replace(self, options=(*portable(arguments), *self.options))


class ServerFailed(HostError):
    """The mysqld on a copy has not started, or has ended. The causes are from its error log."""


class ScratchServer:
    """`directory` holds `data/`, `mysqld.sock`, `mysqld.pid` and `mysqld.err`. Calls raise RaftctlError and OSError."""

    def __init__(self, directory: Path, mysqld: Mysqld) -> None:
        self.directory, self.mysqld = directory, mysqld
        self.data = directory / "data"
        self.socket = directory / "mysqld.sock"
        self.pid_file = directory / "mysqld.pid"
        self.log = directory / "mysqld.err"
        self.server: Child | None = None  # while it is `running`
        self.time_zone: str | None = None  # TZ for its mysqld, if not this machine's

    # --- files -----------------------------------------------------------------------------------------

    def as_owner(self) -> contextlib.AbstractContextManager[None]:
        return untrusted_files.acting_as(self.mysqld.owner)

    def create(self) -> None:
        """Make the directory if it is missing, and delete all that is in it."""
        with self.as_owner():
            self.directory.mkdir(mode=0o700, exist_ok=True)
            for path in sorted(self.directory.iterdir(), key=lambda path: path.suffix == ".json"):  # a mark goes last
                shutil.rmtree(path) if presence.is_dir(path) and not path.is_symlink() else path.unlink()

    def remove(self) -> None:
        with self.as_owner():
            shutil.rmtree(self.directory, ignore_errors=True)

    def new_file(self, path: Path) -> IO[bytes]:
        with self.as_owner():
            path.unlink(missing_ok=True)
            return open(path, "x+b", buffering=_PIPE_BYTES, opener=lambda name, flags: os.open(name, flags, 0o600))

    def read(self, path: Path, limit: int = 4 << 20) -> bytes:
        """Return the end of a file, nothing if there is none."""
        with contextlib.suppress(OSError), untrusted_files.opened(path, owner=self.mysqld.owner) as descriptor:
            return os.pread(descriptor, limit, max(0, os.fstat(descriptor).st_size - limit))
        return b""

    def size(self) -> int:
        total = 0
        for parent, _, names in os.walk(self.data):
            for name in names:
                with contextlib.suppress(FileNotFoundError):
                    total += 512 * os.lstat(Path(parent, name)).st_blocks
        return total

    def sync(self) -> None:
        """tar does not, and InnoDB syncs only the files that it changes."""
        with Child(
            ["find", str(self.data), "-exec", "sync", "{}", "+"],
            owner=self.mysqld.owner,
            environment=server_environment(),
        ) as find:
            if find.wait(stall_seconds=SERVER_STALL_SECONDS) != 0:
                raise HostError(f"cannot write {self.data} to disk", causes=find.errors.splitlines()[:3])

    @contextlib.contextmanager
    def tar(self, *, packs: bool) -> Iterator[tuple[Child, IO[bytes]]]:
        """Yield tar, and the other end of its pipe. It must succeed by the end of the `with` block."""
        left_out = [f"--exclude=./{pattern}" for pattern in _LEFT_OUT]
        how = ["--create", "--sparse", "--sort=name", *left_out, "."] if packs else ["--extract", "--no-same-owner"]
        argv = ["tar", "--file=-", "--blocking-factor=512", f"--directory={self.data}", *how]
        with self.as_owner():
            self.data.mkdir(mode=0o700, exist_ok=True)
        ends = (subprocess.DEVNULL, subprocess.PIPE) if packs else (subprocess.PIPE, subprocess.DEVNULL)
        with Child(
            argv, owner=self.mysqld.owner, environment=server_environment(), stdin=ends[0], stdout=ends[1]
        ) as tar:
            pipe = tar.process.stdout or tar.process.stdin
            assert pipe is not None
            with pipe:
                with contextlib.suppress(OSError):
                    fcntl.fcntl(pipe, fcntl.F_SETPIPE_SZ, _PIPE_BYTES)
                yield tar, pipe
            if tar.wait() != 0:
                raise HostError(f"tar has failed in {self.data}", causes=tar.errors.splitlines()[:3])

    # --- the server ------------------------------------------------------------------------------------

    def initialize(self, options: Sequence[str]) -> None:
        """Replace all in the directory with the data of a new server."""
        self.create()
        fresh = self.directory / "fresh"  # MySQL wants an empty directory, and a keyring may have files in `data`
        with self.as_owner():
            self.data.mkdir(mode=0o700)
        argv = [*self.command([*options, "--initialize-insecure"]), f"--datadir={fresh}"]
        with self._process(argv) as server:
            if server.wait(stall_seconds=SERVER_STALL_SECONDS) != 0:
                raise self._failure("cannot be initialized", server.errors, server)
        with self.as_owner():
            for path in fresh.iterdir():
                path.rename(self.data / path.name)

    @contextlib.contextmanager
    def running(
        self, options: Sequence[str], *, keeps_data: bool = True, inherits: Sequence[int] = ()
    ) -> Iterator[Connection]:
        """Start mysqld, and yield a session with all privileges.

        Shut it down cleanly. After an error, or without `keeps_data`, kill it."""
        password, init_file = Secret(secrets.token_hex(16)), self.directory / "init.sql"
        with self.new_file(init_file) as file:
            file.write(copies.account_statements(password).encode())
        endpoint = Endpoint(user=copies.RESTORE_USER, password=password, unix_socket=str(self.socket), dial=self._dial)
        with self._process(self.command([*options, f"--init-file={init_file}"]), inherits) as self.server:
            with self._connect(self.server, endpoint) as conn:
                try:
                    yield conn
                    copies.drop_account(conn)
                except MySQLError as error:
                    raise error if conn.is_open else self._failure("has ended", str(error), self.server) from None
            if not keeps_data:
                return
            self.server.process.send_signal(signal.SIGTERM)
            if self.server.wait(stall_seconds=SERVER_STALL_SECONDS) != 0:
                raise self._failure("did not shut down cleanly", self.server.errors, self.server)
        with self.as_owner():
            init_file.unlink()
            (self.directory / _EARLY_ERRORS).unlink()

    def _process(self, argv: Sequence[str], inherits: Sequence[int] = ()) -> Child:
        errors, environment = self.new_file(self.directory / _EARLY_ERRORS), server_environment(self.time_zone)
        return Child(argv, owner=self.mysqld.owner, environment=environment, errors=errors, inherits=inherits)

    def has_server(self) -> bool:
        """InnoDB locks its files."""
        try:
            with untrusted_files.opened(self.data / "mysql.ibd", owner=None) as descriptor:
                fcntl.lockf(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except OSError as error:
            return isinstance(error, BlockingIOError)
        return False

    def start_for_good(self, options: Sequence[str]) -> None:
        """Start a mysqld that outlives this process."""
        try:
            status = subprocess.run(
                self.command([*options, "--daemonize"]),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                env=server_environment(self.time_zone),
                cwd="/",
                timeout=SERVER_STALL_SECONDS,
                check=False,
                **as_user(self.mysqld.owner),
            ).returncode
        except subprocess.TimeoutExpired:
            status = 1
        if status != 0:
            raise self._failure("does not start", "")

    def command(self, options: Sequence[str]) -> list[str]:
        """Later options replace earlier ones."""
        is_short = len(os.fsencode(self.socket)) <= SOCKET_BYTES_MAX
        user = ["--user=root"] if self.mysqld.owner == 0 else []
        return [
            *(*self.mysqld.command, "--no-defaults", *user, *self.mysqld.options, *_ALONE, *self._lend_keyring()),
            *(f"--tmpdir={self.directory}", *options, f"--datadir={self.data}", f"--pid-file={self.pid_file}"),
            *(f"--socket={self.socket if is_short else '../' + self.socket.name}", f"--log-error={self.log}"),
        ]

    def check_tables(self, conn: Connection, progress: Progress) -> list[copies.Table]:
        """Raise for a damaged table of InnoDB. Return the damaged ones of other engines, which a crash can leave."""
        tables, damaged = [table for table in copies.tables(conn) if table.keeps_rows], []
        for number, table in enumerate(tables):
            progress("checking the tables", number / len(tables))
            try:
                with self.watching(conn, f"the check of {table}"):
                    copies.check_table(conn, table)
            except MySQLError:
                if table.engine == "InnoDB" or not conn.is_open:
                    raise
                damaged.append(table)
        return damaged

    def watching(self, conn: Connection, what: str) -> contextlib.AbstractContextManager[None]:
        """Give up the block's statements once the server no longer reads or writes."""
        assert self.server is not None
        return watched(conn, what, SERVER_STALL_SECONDS, self.server.look)

    def _connect(self, server: Child, endpoint: Endpoint) -> Connection:
        for _ in server.watch(SERVER_STALL_SECONDS, every=0.05):
            require_room(self.directory)
            with contextlib.suppress(ConnectFailed):
                return connect(endpoint, connect_timeout=10.0, timeout=_CALL_SECONDS)
        raise self._failure("does not start", server.errors, server)

    def _dial(self, timeout: float) -> socket.socket:
        """This works with a path of any length."""
        place, connection = os.open(self.directory, os.O_PATH), socket.socket(socket.AF_UNIX)
        try:
            connection.settimeout(timeout)
            with self.as_owner():
                connection.connect(f"/proc/self/fd/{place}/{self.socket.name}")
        except OSError as error:
            connection.close()
            raise HostError(f"cannot connect to {self.socket}: {error}") from None
        finally:
            os.close(place)
        return connection

    def _failure(self, what: str, otherwise: str, server: Child | None = None) -> ServerFailed:
        errors = re.findall(r"\[ERROR\] (.*)", self.read(self.log).decode(errors="replace"))
        lines = list(dict.fromkeys(errors))[:4] or otherwise.splitlines()[-3:]
        full_texts.keep("; ".join(lines))  # the copy goes, with its error log
        return ServerFailed(
            f"the mysqld on the copy in {self.directory} {what}",
            causes=[without_data(line)[:300] for line in lines],
            hint=KILLED if server and server.process.poll() == -signal.SIGKILL else _CONFINED,
        )

    def _lend_keyring(self) -> list[str]:
        """Give this mysqld a copy of the member's keyring, because it writes to it. Return the options for that."""
        if (keyring := self.mysqld.keyring) is None:
            return []
        plugins, keys = self.directory / "plugin", self.directory / "keys"
        with self.as_owner():
            if not presence.exists(plugins):
                plugins.mkdir()
                if keyring.file:
                    keys.touch(0o600)
                    shutil.copyfile(Path(keyring.datadir, keyring.file), keys)
                # A component reads its configuration from the plugin directory, or from the data directory.
                for origin, place in ((Path(keyring.plugin_dir), plugins), (Path(keyring.datadir), self.data)):
                    for path in origin.iterdir():
                        if path.match("component_keyring_*.cnf") or path.name == "mysqld.my":
                            text = untrusted_files.read(path.resolve(), owner=None, limit=1 << 20).decode()
                            (place / path.name).touch(0o600)
                            (place / path.name).write_text(_with_path(text, keys) if keyring.file else text)
                        elif place == plugins:
                            (place / path.name).symlink_to(path)
        early = [f"--early-plugin-load={keyring.plugin}", f"--loose-keyring-file-data={keys}"] if keyring.plugin else []
        return [f"--plugin-dir={plugins}", *early]


def _with_path(configuration: str, keys: Path) -> str:
    return re.sub(r'("path"\s*:\s*)"(?:[^"\\]|\\.)*"', lambda found: found[1] + json.dumps(str(keys)), configuration)


def server_environment(time_zone: str | None = None) -> dict[str, str]:
    """mysqld's user can read it, so it has nothing of root's or of the operator's."""
    wanted = re.compile(r"PATH|TZ|LD_LIBRARY_PATH|RAFTCTL_SANDBOX_.*")
    inherited = {name: value for name, value in os.environ.items() if wanted.fullmatch(name)}
    return inherited if time_zone is None else inherited | {"TZ": time_zone}


def give_to_mysqld(directory: Path, owner: int) -> None:
    """Make a directory, or take an empty one, and give it to mysqld's user alone. Raises OSError."""
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        if os.listdir(descriptor):  # noqa: PTH208 (the same directory that is changed)
            raise untrusted_files.UnexpectedFile(directory, "is not empty")
        if owner != os.fstat(descriptor).st_uid:
            os.fchown(descriptor, owner, pwd.getpwuid(owner).pw_gid)
        os.fchmod(descriptor, 0o700)
    finally:
        os.close(descriptor)
