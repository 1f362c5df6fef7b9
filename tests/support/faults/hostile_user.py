"""mysqld's user as an attacker: swaps a file of the data directory at a chosen step of what raftctl does there as root.

A step is a call that the code under test makes into the system: the swap happens right before it. So every moment
between two calls can be tried, one after the other, and the same way each time. Runs as a process of its own, as root:

    python -m tests.support.faults.hostile_user TASK STRIDE FILE...

It swaps each FILE in turn: at every step if STRIDE is 1, at every third if it is 3. Prints what went wrong, a line
each, and how many swaps it tried.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import io
import itertools
import os
import shutil
import signal
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from raftctl.cluster.gtid import GTIDSet, Interval
from raftctl.cluster.state import ClusterState, ServerCertificate
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.history import History
from raftctl.controller.mysqld_unit import pre_start_protocol as protocol
from raftctl.controller.mysqld_unit.pre_start import PreStartCheck
from raftctl.controller.mysqld_unit.pre_start_server import PreStartServer
from raftctl.controller.watchers.health import disk
from raftctl.controller.watchers.replication.server_certificates import AuthorityFiles
from raftctl.errors import RaftctlError
from raftctl.mysql.binlog.saved import save_transactions
from raftctl.mysql.observe.files import ServerFiles
from raftctl.mysql.replication.relay_log import sync_relay_logs
from raftctl.planner.view import ClusterView
from tests.support.builders import binlog_files as made
from tests.support.builders.member_facts import cluster_state

MYSQL = 65534  # nobody, as whom mysqld would run
HUNG_SECONDS = 30
A = "aaaaaaaa-0000-0000-0000-000000000001"
REQUIRED = GTIDSet.parse(f"{A}:1-5")
PRIMARY_HOLDS = GTIDSet.parse(f"{A}:1-7")
FOLLOWER = cluster_state(primary="db2", previous_primary="db1", sync_set=("db2", "db3"), required_gtids=REQUIRED)
BINLOG = made.binlog(REQUIRED, [made.transaction(Interval(A, "", n, n)) for n in (6, 7, 8, 9)])
CUT = made.binlog(REQUIRED, [made.transaction(Interval(A, "", n, n)) for n in (6, 7)])
AUTHORITY, AUTHORITY_DRAFT = "raftctl-db2.pem", ".raftctl-db2.pem.tmp"


class Hung(BaseException):
    pass


# --- the files --------------------------------------------------------------------------------------


@dataclasses.dataclass(frozen=True)
class Place:
    """`data` belongs to mysqld's user. Only root may enter `outside`, which has two copies of `data`: one that belongs
    to mysqld's user as well (`outside/copy`), and one of root's (`outside/root`)."""

    home: Path

    @property
    def data(self) -> Path:
        return self.home / "data"

    @property
    def outside(self) -> Path:
        return self.home / "outside"

    @property
    def state(self) -> Path:
        return self.home / "state"

    @property
    def files(self) -> ServerFiles:
        return ServerFiles(
            datadir=str(self.data),
            binlog_index=str(self.data / "logs" / "binlog.index"),
            system_tablespace=str(self.data / "ibdata1"),
            owner=MYSQL,
        )

    def build(self) -> None:
        for path in (self.outside, self.state):
            shutil.rmtree(path, ignore_errors=True)
            path.mkdir(mode=0o700)
        self.build_data()
        for name in ("copy", "root"):
            shutil.copytree(self.data, self.outside / name)
        for path in (self.outside / "copy").rglob("*"):
            os.chown(path, MYSQL, MYSQL)
        protocol.remember(self.state, self.files)

    def build_data(self) -> None:
        """A server that crashed: its binary log has more than the new primary."""
        shutil.rmtree(self.data, ignore_errors=True)
        self.data.mkdir(mode=0o700)
        _write_server_files(self.data)
        for path in (self.data, *self.data.rglob("*")):
            os.chown(path, MYSQL, MYSQL)

    def snapshot(self) -> dict[str, Any]:
        """Everything outside that must stay as it is; a new name for a file is what the attacker made."""
        found: dict[str, Any] = {}
        for path in (self.outside, *sorted(self.outside.rglob("*"))):
            seen = path.lstat()
            content = path.read_bytes() if path.is_file() else sorted(path.iterdir())
            found[str(path)] = (seen.st_mode, seen.st_uid, seen.st_gid, content)
        return found


def _write_server_files(data: Path) -> None:
    (data / "logs").mkdir()
    made.data_directory(data, b"")
    (data / "mysqld-auto.cnf").write_text("{}")
    (data / "binlog.index").unlink()
    (data / "binlog.000002").unlink()
    (data / "logs" / "binlog.000001").write_bytes(made.binlog(GTIDSet(), [], in_use=False))
    (data / "logs" / "binlog.000002").write_bytes(BINLOG)
    (data / "logs" / "binlog.index").write_text("./logs/binlog.000001\n./logs/binlog.000002\n")
    (data / "relay-bin.000001").write_bytes(b"events")
    (data / "relay-bin.index").write_text("./relay-bin.000001\n")
    (data / AUTHORITY).write_bytes(b"an earlier one")
    (data / AUTHORITY_DRAFT).write_bytes(b"of a controller that was killed")


# --- the attacker -----------------------------------------------------------------------------------


def _truncate(path: Path, _victim: Path) -> None:
    with contextlib.suppress(OSError):
        os.truncate(path, path.stat().st_size // 2)


def _lengthen(path: Path, _victim: Path) -> None:
    with contextlib.suppress(OSError):
        os.truncate(path, 1 << 40)


def _instead(make: Callable[[Path, Path], None]) -> Callable[[Path, Path], None]:
    def swap(path: Path, victim: Path) -> None:
        with contextlib.suppress(FileNotFoundError):
            path.rename(path.with_name(f"{path.name}.was"))
        make(path, victim)
        os.chown(path, MYSQL, MYSQL, follow_symlinks=False) if path.lstat().st_nlink == 1 else None

    return swap


def _hard_link(path: Path, victim: Path) -> None:
    """Kernels without fs.protected_hardlinks let a user do that with anybody's file."""
    if victim.is_dir():
        path.mkdir()
    else:
        path.hardlink_to(victim)


@dataclasses.dataclass(frozen=True)
class Swap:
    """`victims` are the directories outside that it is tried with. `silent`: raftctl need not notice anything."""

    make: Callable[[Path, Path], None]
    victims: tuple[str, ...] = ("copy",)
    silent: bool = False


SWAPS = {
    "a symbolic link": Swap(_instead(lambda path, victim: path.symlink_to(victim)), ("copy", "root")),
    "a hard link": Swap(_instead(_hard_link), ("copy", "root")),
    "a FIFO": Swap(_instead(lambda path, _: os.mkfifo(path))),
    "a directory": Swap(_instead(lambda path, _: path.mkdir())),
    "half of it": Swap(_truncate, silent=True),
    "a terabyte": Swap(_lengthen, silent=True),
}


class Steps:
    """Counts the calls into the system, and swaps before number `at`."""

    _tracing: Steps | None = None  # a thread keeps its trace function as long as it lives

    def __init__(self, at: int, swap: Callable[[], None]) -> None:
        self.count = 0
        self._at = at
        self._swap = swap

    @contextlib.contextmanager
    def traced(self) -> Iterator[None]:
        """In this thread, and in those that are started from now on."""
        Steps._tracing = self
        threading.setprofile(_trace)
        sys.setprofile(_trace)
        try:
            yield
        finally:
            sys.setprofile(None)
            Steps._tracing = None

    def reach(self) -> None:
        if self.count == self._at:
            user = os.geteuid()  # this process may act as mysqld's user at the moment
            os.seteuid(0)
            self._swap()
            os.seteuid(user)
        self.count += 1


def _trace(_frame: object, event: str, called: Any) -> None:
    calls_system = event == "c_call" and getattr(called, "__module__", None) in ("posix", "fcntl", "_io", "io")
    if calls_system and Steps._tracing is not None:
        Steps._tracing.reach()


# --- what is attacked -------------------------------------------------------------------------------


class Controllers:
    """The controller's side of the start-up check, on a thread of its own. `history` has its entries."""

    def __init__(self, state: Path) -> None:
        self.history = History("db1", ClusterLog())
        self._state = state
        self._loop = asyncio.new_event_loop()

    def __enter__(self) -> Controllers:
        listens = threading.Event()
        self._thread = threading.Thread(target=self._loop.run_until_complete, args=(self._serve(listens),))
        self._thread.start()
        listens.wait()
        return self

    def __exit__(self, *_: object) -> None:
        self._loop.call_soon_threadsafe(self._end.set)
        self._thread.join()

    async def _serve(self, listens: threading.Event) -> None:
        self._end = asyncio.Event()

        async def current(_: float) -> ClusterState:
            return FOLLOWER

        async def held_by(_: str) -> GTIDSet:
            return PRIMARY_HOLDS

        server = PreStartServer(
            me="db1",
            current=current,
            view=lambda: ClusterView({}, 0.0, 0.0),
            held_by=held_by,
            history=self.history,
            note=lambda _: None,
            starts=lambda _: None,
        )
        async with server.listening(self._state / protocol.SOCKET):
            listens.set()
            await self._end.wait()


def check_start(place: Place) -> str:
    log = io.StringIO()
    with Controllers(place.state) as controllers, contextlib.redirect_stderr(log):
        try:
            PreStartCheck(place.state, seconds=HUNG_SECONDS).pass_through()
        except OSError, RaftctlError:
            assert controllers.history.waiting, "it failed without a word to the controller"
    return " ".join([log.getvalue(), *(f"{record.kind}: {record.why}" for record in controllers.history.waiting)])


def check_start_after_clone(place: Place) -> str:
    (place.state / protocol.NEW_UUID).touch()
    return check_start(place)


def save_before_rebuild(place: Place) -> str:
    try:
        save_transactions(place.files, GTIDSet.parse(f"{A}:8-9"), place.state / protocol.SAVED)
    except (OSError, RaftctlError) as error:
        return str(error)
    return "done"


class _Server:
    """As much of a connection as the relay log is asked for."""

    endpoint = "db1"

    def __init__(self, datadir: Path) -> None:
        self._row = {"datadir": str(datadir), "place": "relay-bin.index"}

    def query(self, _statement: str) -> list[dict[str, str]]:
        return [self._row]

    def server_user(self) -> int:
        return MYSQL


def sync_what_was_received(place: Place) -> str:
    try:
        sync_relay_logs(_Server(place.data), timeout=HUNG_SECONDS)  # type: ignore[arg-type]
    except RaftctlError as error:
        return str(error)
    return "done"


def write_authority(place: Place) -> str:
    """The file by which mysqld verifies db2."""
    files = AuthorityFiles(lambda: place.files, lambda: {"db2": ServerCertificate(b"", b"issuer")})
    try:
        return "done" if files.file_for("db2") else "unverified"
    except RaftctlError as error:
        return str(error)


def probe_disk(place: Place) -> str:
    with contextlib.suppress(OSError):
        disk.write_block(place.data / "logs", sync=True)
    return "done"


@dataclasses.dataclass(frozen=True)
class Task:
    """`run` returns what people are told; `names` are swapped; `done` is said when all went well."""

    run: Callable[[Place], str]
    names: tuple[str, ...]
    done: str = "done"


BINLOGS = ("logs", "logs/binlog.index", "logs/binlog.000002")
TASKS = {
    "start-up check, cut and save": Task(
        check_start, (*BINLOGS, "auto.cnf", "mysqld-auto.cnf", "ibdata1"), "unacknowledged-removed"
    ),
    "start-up check after a CLONE": Task(check_start_after_clone, ("auto.cnf", "ibdata1"), "new server UUID"),
    "save before a rebuild": Task(save_before_rebuild, BINLOGS),
    "sync of the relay logs": Task(sync_what_was_received, ("relay-bin.index", "relay-bin.000001")),
    "file to verify a source": Task(write_authority, (AUTHORITY, AUTHORITY_DRAFT)),
    "probe of the disk": Task(probe_disk, ("logs",)),
}


# --- trying it all ----------------------------------------------------------------------------------


def attack(task: Task, place: Place, stride: int, names: list[str]) -> Iterator[str]:
    """Yields "" for each swap that did no harm, else what happened."""
    first = 0
    for name in names:
        for oddity, swap in SWAPS.items():
            for victims in swap.victims:
                first = (first + 1) % stride
                for at in itertools.count(first, stride):
                    result = _attack_once(task, place, swap, name, place.outside / victims / name, at)
                    if result is None:
                        break
                    yield f"{name} becomes {oddity} ({victims}) before step {at}: {result}" if result else ""


def _attack_once(task: Task, place: Place, swap: Swap, name: str, victim: Path, at: int) -> str | None:
    """What was wrong, "" for nothing; None when the task was over before."""
    place.build()
    before = place.snapshot()
    steps = Steps(at, lambda: swap.make(place.data / name, victim))
    signal.alarm(HUNG_SECONDS)
    try:
        with steps.traced():
            said = task.run(place)
        if steps.count <= at:
            return None
        if place.snapshot() != before:
            return "something outside changed"
        if not (task.done in said or swap.silent or Path(name).name in said):
            return f"the file is not named: {said!r}"
        place.build_data()
        said = task.run(place)
        return "" if task.done in said else f"it does not recover: {said!r}"
    except Hung:
        return "it hangs"
    finally:
        signal.alarm(0)


def main(task: str, stride: int, names: list[str]) -> None:
    def hung(*_: object) -> None:
        raise Hung

    signal.signal(signal.SIGALRM, hung)
    home = Path(tempfile.mkdtemp(prefix="hostile-", dir="/dev/shm"))
    home.chmod(0o711)
    try:
        results = list(attack(TASKS[task], Place(home), stride, names))
    finally:
        shutil.rmtree(home)
    for line in filter(None, results):
        print(line)
    print(f"{len(results)} swaps", flush=True)
    os._exit(0)  # a thread that hangs was reported


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]), sys.argv[3:])
