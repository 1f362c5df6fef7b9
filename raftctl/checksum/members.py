"""The members that take part in a comparison: their sessions, the pace of the reads, and waiting for replication."""

from __future__ import annotations

import contextlib
import dataclasses
import random
import time
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from typing import Final

from raftctl.checksum.limits import Limits
from raftctl.checksum.questions import Define, Executed, Local, Question, Server, ServerUuid
from raftctl.checksum.report import Gap, Reason
from raftctl.checksum.suspects import Suspects, Version
from raftctl.client.waiting import on_all
from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import MySQLError, NoQuorumError, RaftctlError, of_member
from raftctl.inventory.model import ADMIN_PASSWORD_VARIABLE
from raftctl.mysql.checksum import prepare
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.errors import AccessDenied
from raftctl.mysql.table_definitions import Definition, TableName
from raftctl.waiting import Deadline, poll, retry

_ROUNDS: Final = 3  # how often the members pass a common GTID set before a suspect counts as different
_READS: Final = 8  # of each suspect after each of these rounds
_READ_PAUSE_SECONDS: Final = 0.04  # the longest pause before one of these reads
_CHANGING_SECONDS: Final = 10.0  # further time for a value that changes all the time
_PACE_SECONDS: Final = 5.0  # the reads pause for a replica that lags more
_STATUS_SECONDS: Final = 1.0
_LOGIN_SECONDS: Final = 2.0  # a change of primary ends sessions, and refuses new ones for a moment
_LOGIN_HINT: Final = (
    "this command logs in as `raftctl bootstrap` does: "
    f"check mysql.admin_user in the inventory, and mysql.admin_password_file or {ADMIN_PASSWORD_VARIABLE}"
)


@dataclasses.dataclass(frozen=True)
class Roles:
    """What the controllers say. `primary` is "" if there is none. `copying`: members whose data are being replaced."""

    primary: str = ""
    epoch: int | None = None
    copying: frozenset[str] = frozenset()
    errant: Mapping[str, GTIDSet] = dataclasses.field(default_factory=dict, compare=False)


class Disturbed(RaftctlError):
    """The table's comparison must start again."""


class ReadFailed(Disturbed):
    def __init__(self, member: str, error: MySQLError) -> None:
        super().__init__(of_member(member, error))
        self.member = member
        self.error = error


class OutOfTime(RaftctlError):
    """The time for the whole command is over."""


class Members:
    """A member that fails or lags moves from `names` to `lost`, and the others go on without it."""

    is_source = False  # whether `primary` is an outside source
    can_outvote = True  # if all others agree on a row, the report names the primary as the odd one

    def __init__(
        self,
        names: Sequence[str],
        log_in: Callable[[str], Connection | Server],
        ask: Callable[[], Roles],
        limits: Limits,
    ) -> None:
        self.names = list(names)
        self.limits = limits
        self.lost: list[Gap] = []
        self.sessions: dict[str, Server] = {}
        self.uuids: dict[str, str] = {}
        self.ask = ask
        self._log_in = log_in
        self._roles = Roles()
        self._end = Deadline(limits.total_seconds)
        self._pace, self._pace_mark = Deadline(_PACE_SECONDS), GTIDSet()

    @property
    def primary(self) -> str:
        return self._roles.primary

    @property
    def epoch(self) -> int | None:
        return self._roles.epoch

    def connect(self) -> None:
        """Open new sessions, and let the replicas apply what the primary has now. Raises NoQuorumError, Disturbed."""
        self.close()
        found = poll(self._open_primary, timeout=self.limits.lag_seconds, every=_STATUS_SECONDS)
        if isinstance(found, str):
            raise NoQuorumError("there is no primary to compare with", causes=[found], hint="see `raftctl status`")
        self._roles = found
        on_all(self._open_replica, [name for name in self.names if name != self.primary])
        self._pace_mark = self._positions()[self.primary]
        self._catch_up()

    def close(self) -> None:
        while self.sessions:
            self.sessions.popitem()[1].close()

    def each[T](self, read: Callable[[str], T], names: Sequence[str] | None = None) -> dict[str, T]:
        """Call `read` for these members at once. Raises ReadFailed or OutOfTime."""
        self.require_time()
        found = {}

        def work(name: str) -> None:
            try:
                found[name] = read(name)
            except MySQLError as error:
                raise ReadFailed(name, error) from None

        names = self.names if names is None else names
        on_all(work, names)
        return {name: found[name] for name in names}

    def read[T](self, question: Question[T], names: Sequence[str] | None = None) -> dict[str, T]:
        """Ask these members at once. Raises like `each`."""
        return self.each(lambda name: self.sessions[name].ask(question), names)

    def definition(self, member: str, table: TableName) -> Definition | None:
        return self.sessions[member].ask(Define(table))

    def rest(self, busy_seconds: float) -> None:
        """Pause after a read on which the slowest server has worked for so long."""
        if self.limits.rests:
            time.sleep(busy_seconds)

    def keep_pace(self) -> None:
        """Wait for replicas that lag, so that the reads do not add to it."""
        if self._pace.has_passed:
            self._catch_up()

    def watch[Item: Hashable](
        self, suspects: Suspects[Item], read: Callable[[], Mapping[str, Mapping[Item, Version]]]
    ) -> None:
        """Read the suspects until each is cleared or may be judged. Raises Disturbed."""
        moments = self._moments(suspects)
        while len(suspects) > 0 and next(moments, False):
            suspects.observe(read())
        if suspects:
            self._require_same_roles()

    def _moments[Item: Hashable](self, suspects: Suspects[Item]) -> Iterator[bool]:
        yield True  # the first read comes before the first GTID set
        for _ in range(_ROUNDS):
            # The primary may be behind, too: a replica can apply a transaction that still waits for its commit there.
            yield from self._until_applied(self._positions())
            for _ in range(_READS):
                time.sleep(random.uniform(0, _READ_PAUSE_SECONDS))  # noqa: S311 (out of step with any writer)
                yield True
        deadline = Deadline(min(_CHANGING_SECONDS, self.limits.lag_seconds))
        while suspects.has_unsettled and not deadline.has_passed:
            yield True

    def _catch_up(self) -> None:
        for _ in self._until_applied({self.primary: self._pace_mark}):
            pass
        self._pace_mark = self._positions()[self.primary]
        self._pace.restart(_PACE_SECONDS)

    def _until_applied(self, marks: Mapping[str, GTIDSet]) -> Iterator[bool]:
        """Yield until each member has the primary's mark, and the primary has theirs. Raises Disturbed."""
        status = Deadline(_STATUS_SECONDS)
        for _ in Deadline(self.limits.lag_seconds).tries(_READ_PAUSE_SECONDS):
            if not (apart := self._apart(marks)):
                return
            yield True
            if status.has_passed:
                self._require_same_roles()
                status.restart(_STATUS_SECONDS)
        self._require_same_roles()
        for name, why in apart.items():
            self._drop(name, Reason.LAGGING, f"{why} after {self.limits.lag_seconds:g} s")
        raise Disturbed(f"replication to {', '.join(apart)} lags")

    def _apart(self, marks: Mapping[str, GTIDSet]) -> dict[str, str]:
        now, found = self._positions(), {}
        for name in (name for name in self.names if name != self.primary):
            if marks[self.primary] - now[name]:
                found[name] = f"it has not caught up with the {self.primary if self.is_source else 'primary'}"
            elif self._without_errant(name, marks.get(name, GTIDSet())) - now[self.primary]:
                found[name] = (
                    f"the {self.primary if self.is_source else 'primary'} still lacks some of its transactions"
                )
        return found

    def _without_errant(self, name: str, executed: GTIDSet, /) -> GTIDSet:
        """The primary never gets what a replica has written itself, or has from another source."""
        return executed - executed.restrict(self.uuids[name]) - self._roles.errant.get(name, GTIDSet())

    def _positions(self) -> dict[str, GTIDSet]:
        return self.read(Executed())

    def _require_same_roles(self) -> None:
        if (now := self.ask()) != self._roles:
            raise Disturbed("the primary has changed, or a member is being rebuilt")
        self._roles = now  # with the latest errant transactions

    def require_time(self) -> None:
        if self._end.has_passed:
            raise OutOfTime(f"the time limit of {self.limits.total_seconds:g} s is over", hint="raise --timeout")

    def _open_primary(self) -> Roles | str:
        self.require_time()
        roles = self.ask()
        if not roles.primary:
            return "the controllers name none"
        try:
            self._open(roles.primary)
        except AccessDenied as error:
            hint = "check its account's password and grants" if self.is_source else _LOGIN_HINT
            raise RaftctlError(f"cannot read the tables of {roles.primary}", causes=[error], hint=hint) from None
        except MySQLError as error:
            return of_member(roles.primary, error)
        if roles.primary not in self.names:  # it was left out as a replica
            self.names.append(roles.primary)
        return roles

    def _open_replica(self, name: str) -> None:
        if name in self._roles.copying:
            self._drop(name, Reason.UNREACHABLE, "it is being rebuilt")
            return
        try:
            retry(lambda: self._open(name), MySQLError, timeout=_LOGIN_SECONDS, every=_STATUS_SECONDS)
        except RaftctlError as error:
            self._drop(name, Reason.UNREACHABLE, str(error).removeprefix(f"{name}: "))

    def _open(self, name: str) -> None:
        with contextlib.ExitStack() as unless_ready:
            server = unless_ready.enter_context(contextlib.closing(self._log_in(name)))
            if isinstance(server, Connection):
                self._prepare(name, server)
                server = Local(server)
            self.uuids[name] = server.ask(ServerUuid())
            self.sessions[name] = server
            unless_ready.pop_all()

    def _prepare(self, _name: str, conn: Connection, /) -> None:
        prepare(conn)

    def _drop(self, name: str, reason: Reason, why: str) -> None:
        self.names.remove(name)
        self.lost.append(Gap(reason, why, member=name))
