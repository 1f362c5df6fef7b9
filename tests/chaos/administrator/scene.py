"""What an action works with: the drawn members, root's sessions, the hosts' services, and the steps that undo it."""

from __future__ import annotations

import contextlib
import dataclasses
import random
from collections.abc import Callable, Collection, Iterator
from pathlib import Path
from typing import Final

from raftctl.errors import HostError, MySQLError, RaftctlError
from raftctl.hosts.services import Unit
from raftctl.mysql.connection.client import Connection, connect
from raftctl.mysql.connection.errors import ReadOnly
from raftctl.sandbox.base import Target
from tests.chaos.administrator.rows import Ledger, note_destruction
from tests.chaos.outcome import data_members, root_of
from tests.support.faults.name_service import NameService
from tests.support.stage import Stage

STATEMENT_SECONDS: Final = 8.0
STOP_SECONDS: Final = 20.0
COMMAND_SECONDS: Final = 300.0
_WRITE_ATTEMPTS: Final = 3  # the controller may turn super_read_only on again between two statements

# Whom an action hits. A word that stands more often is drawn more often.
ANYBODY: Final = ("primary", "primary", "primary", "replica", "replica", "replicas", "replicas", "all")
PRIMARY: Final = ("primary",)
REPLICAS: Final = ("replica", "replicas")
ONE: Final = ("primary", "replica")


class Refused(Exception):
    """The action changed nothing: MySQL refused it, or the file does not exist."""


@dataclasses.dataclass(frozen=True)
class Kind:
    """A kind of action. `lasting`: it cannot be undone for sure, so the next trial gets a new cluster."""

    name: str
    act: Callable[[Scene], None]
    whom: tuple[str, ...] = ANYBODY
    lasting: bool = False
    engine: str = ""  # "" for both


@dataclasses.dataclass(frozen=True)
class Fault(Kind):
    """A kind for the observer."""

    is_short: bool = False  # it ends by itself. The others stay until the person removes them or follows the advice
    is_idle: bool = False  # the application writes nothing meanwhile
    is_orderly: bool = False  # no primary is lost, so there must be no failover
    acts_late: bool = False  # its harm comes with the undo
    bars_writes: bool = False  # MySQL lets no member take writes meanwhile, whatever raftctl does
    needs_old_series: bool = False  # its cluster begins with MySQL 8.0
    needs_names: bool = False  # its cluster's inventory has host names


@dataclasses.dataclass
class Scene:
    """One action on `targets`. `primary` was the primary when it began. `say` adds a line to the trial's story."""

    stage: Stage
    ledger: Ledger
    seed: int
    primary: str
    targets: list[str]
    say: Callable[[str], None]
    names: NameService | None = None  # if the inventory has host names
    has_destroyed: bool = False
    without_effect: list[str] = dataclasses.field(default_factory=list)  # kinds that were drawn with others
    sessions: contextlib.ExitStack = dataclasses.field(default_factory=contextlib.ExitStack)  # that stay open
    _undo: list[Callable[[], object]] = dataclasses.field(default_factory=list)

    def draws(self, purpose: str) -> random.Random:
        """Return random numbers that depend only on the seed and `purpose`."""
        return random.Random(f"{self.seed}/{purpose}")

    @property
    def members(self) -> list[str]:
        return data_members(self.stage)

    def other_than(self, member: str) -> str:
        """Draw another member by its role, so that a replay draws the same role."""
        others = sorted((name for name in self.members if name != member), key=lambda name: name == self.primary)
        return self.draws("other").choice(others)

    def home(self, member: str) -> Path:
        return self.stage.sandbox.directory / member

    def scratch(self, member: str) -> Path:
        """Return a directory for the person's own files, which goes with the sandbox."""
        path = self.stage.sandbox.directory / "person" / f"{self.seed}-{member}"
        path.mkdir(parents=True, exist_ok=True)
        return path

    def destroys(self, members: Collection[str]) -> None:
        """Declare that the person is about to destroy these members' copies of the rows."""
        self.has_destroyed = True
        note_destruction(self.stage, self.ledger, members)

    def succeed(self, *arguments: str) -> None:
        done = self.stage.raftctl(*arguments, timeout=COMMAND_SECONDS)
        assert done.returncode == 0, f"raftctl {' '.join(arguments)}: {done.stderr}"

    # --- undoing ----------------------------------------------------------------------------------

    def to_undo(self, step: Callable[[], object]) -> None:
        self._undo.append(step)

    @property
    def can_undo(self) -> bool:
        return bool(self._undo)

    def undo(self) -> None:
        """Undo the action, last step first. A step that fails stays for the next call."""
        steps, self._undo = self._undo, []
        for step in reversed(steps):
            try:
                step()
            except (RaftctlError, OSError) as error:
                self.say(f"cannot undo: {error}")
                self._undo.insert(0, step)

    # --- MySQL ------------------------------------------------------------------------------------

    def root(self, member: str) -> Connection:
        return connect(root_of(self.stage, member), connect_timeout=3.0, timeout=STATEMENT_SECONDS)

    def write(self, conn: Connection, statement: str) -> None:
        """Run a statement as a DBA does on a read-only server: with super_read_only off for that moment."""
        for attempts_left in reversed(range(_WRITE_ATTEMPTS)):
            try:
                with _writable(conn):
                    conn.execute(statement)
                return
            except ReadOnly:
                if not attempts_left:
                    raise

    # --- services ---------------------------------------------------------------------------------

    def stop(self, member: str, unit: Unit) -> None:
        """Like `systemctl stop`, which kills a service that takes too long."""
        try:
            self.stage.sandbox.host(member).services.stop(unit, timeout=STOP_SECONDS)
        except HostError:
            self.stage.sandbox.kill(member, Target(unit.value), restart=False)

    def start(self, member: str) -> None:
        """Start the host, or those of its services that do not run."""
        try:
            self.stage.sandbox.start(member, Target.HOST)
        except HostError as error:
            self.say(f"{member}: {error}")

    def restart(self, member: str, unit: Unit) -> None:
        self.stop(member, unit)
        self.start(member)


@contextlib.contextmanager
def _writable(conn: Connection) -> Iterator[None]:
    if not conn.scalar("SELECT @@GLOBAL.super_read_only"):
        yield
        return
    conn.execute("SET GLOBAL super_read_only = OFF")
    try:
        yield
    finally:
        with contextlib.suppress(MySQLError):
            conn.execute("SET GLOBAL super_read_only = ON")
