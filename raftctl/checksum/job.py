"""The comparisons that the primary makes by itself: the tables that are due, and then all tables in a round (rule R27).

Each step compares a part of one table. `Progress` says where the next one begins. It has keys, so it stays out of the
Raft log: every data member stores it, and the next primary goes on from there."""

from __future__ import annotations

import bisect
import math
import time
from collections.abc import Collection, Mapping, Set
from typing import Final, Protocol

import msgspec
from msgspec.structs import replace

from raftctl.checksum.filters import may_drop
from raftctl.checksum.limits import Limits
from raftctl.checksum.members import Disturbed, Members, Roles
from raftctl.checksum.questions import Server, Tables
from raftctl.checksum.report import Gap, Reason
from raftctl.checksum.results import gap_text, left_in_doubt, result_of
from raftctl.checksum.table import Place, TableComparison
from raftctl.cluster.commands import RecordComparison
from raftctl.cluster.comparisons import ALL_TABLES, GAPS_MAX, Drift, Occasion, Round, TableResult, Unlike, is_ignored
from raftctl.cluster.state import ClusterState
from raftctl.errors import MySQLError, NoQuorumError, RaftctlError
from raftctl.mysql.table_definitions import TableName
from raftctl.planner.members.comparisons import Participants, possible
from raftctl.waiting import Deadline

STEP_SECONDS: Final = 10.0  # a restart or a change of primary repeats about this much work
ABSENCE_SECONDS: Final = 600.0  # a round waits so long for a member, and then goes on without it
VERIFYING_ABSENCE_SECONDS: Final = 30.0  # instead, while another member's verification waits for the round
RETRY_SECONDS: Final = 2.0
LAGGING_SECONDS: Final = 300.0
_ATTEMPTS: Final = 5


class Interrupted(RaftctlError):
    """This member may not compare now. Nothing is lost."""


class Position(msgspec.Struct, frozen=True):
    """A table's comparison so far. `equal`: the members, the primary among them, that have had the same rows.

    `uuids`: of their data at its start. `findings`: the cluster's after its last step. `serial`: of its `Due`."""

    table: TableName
    equal: tuple[str, ...] = ()
    uuids: dict[str, str] = {}
    findings: dict[str, Drift] = {}
    place: Place | None = None
    differing: dict[str, Unlike] = {}
    serial: int = 0


class Progress(msgspec.Struct, frozen=True):
    """`since_ms`: the schedule counts from here. `round`: the one under way, as far as it has come.

    `done`: its last finished table. `in_round`, `due`: the round's unfinished table, and those out of turn."""

    incarnation: int
    since_ms: int
    round: Round | None = None
    done: TableName | None = None
    in_round: Position | None = None
    due: dict[str, Position] = {}


class Host(Protocol):
    """The primary's controller, as the job's thread uses it. Each method may raise Interrupted."""

    def state(self) -> ClusterState: ...
    def now_ms(self) -> int: ...
    def roles(self) -> Roles: ...
    def participants(self) -> Participants: ...
    def reach(self, member: str, /) -> Server:
        """Raises MySQLError."""

    def rest(self, busy_seconds: float, /, *, is_urgent: bool) -> None: ...
    def sleep(self, seconds: float, /) -> None: ...
    def record(self, command: RecordComparison, /) -> None:
        """Return once the local state has the result."""

    def keep(self, progress: Progress, servers: Mapping[str, Server], /) -> None:
        """Store it here, and on as many of these members as possible."""


class _Members(Members):
    can_outvote = False

    def __init__(self, host: Host, names: Collection[str]) -> None:
        super().__init__(sorted(names), host.reach, host.roles, Limits())
        self._host = host
        self.is_urgent = False

    def rest(self, busy_seconds: float) -> None:
        self._host.rest(busy_seconds, is_urgent=self.is_urgent)

    def require_time(self) -> None:
        self._host.roles()


class Job:
    """`run` works until nothing is left to do. The tables that are due and the round take their steps in turn."""

    def __init__(self, host: Host, progress: Progress) -> None:
        self.progress = progress
        self._host = host
        self._members: _Members | None = None
        self._reconnect = Deadline(0.0)  # for the members that lagged, or did not answer
        self._listing: tuple[int, list[TableName]] | None = None  # with the serial of the last `Due` at that time
        self._turns: dict[str, float] = {}  # when each has had its last step; the round as ALL_TABLES
        self._failures = 0
        self._patience: Deadline | None = None  # for members that the round misses
        self._stored = Deadline(STEP_SECONDS)

    def run(self, *, begins_round: bool) -> None:
        """Raises Interrupted."""
        try:
            if begins_round:
                self._begin_round()
            while self._step():
                if self._stored.has_passed:
                    self._store()
        finally:
            self._store()
            self._close()

    def _store(self) -> None:
        self._host.keep(self.progress, self._members.sessions if self._members else {})
        self._stored.restart(STEP_SECONDS)

    def _close(self) -> None:
        if self._members is not None:
            self._members.close()
        self._members = None

    def _step(self) -> bool:
        """Return False if there is nothing to do."""
        state, able = self._host.state(), self._host.participants().filters.keys()
        self._forget_outdated(state)
        if self.progress.round is None and ALL_TABLES in possible(state, able):
            self._begin_round()
        if self.progress.round is None and not possible(state, able):
            return False
        try:
            members = self._connected(able)
            due = {table: one for table, one in possible(state, members.names).items() if table != ALL_TABLES}
            has_round = self.progress.round is not None and not self._waits_for_absent(members, self.progress.round)
            waiting = [*due, *[ALL_TABLES] * has_round]
            if not waiting:
                self._host.sleep(RETRY_SECONDS)
                return True
            turn = min(waiting, key=lambda table: self._turns.get(table, -math.inf))
            if turn in due:
                self._compare_due(members, turn, due[turn].serial)
            else:
                self._go_on_with_round(members)
            self._turns = {table: at for table, at in self._turns.items() if table in waiting} | {
                turn: time.monotonic()
            }
        except (Disturbed, MySQLError, NoQuorumError) as error:
            self._close()
            self._failures += 1
            if self._failures > 2 * _ATTEMPTS:  # no single table is the cause
                raise Interrupted(str(error)) from None
            self._host.sleep(RETRY_SECONDS)
        return True

    def _forget_outdated(self, state: ClusterState) -> None:
        """Another primary, or `raftctl checksum`, may have finished the work."""
        known, begun = state.comparisons, self.progress.round
        due = {t: one for t, one in self.progress.due.items() if t in known.due and known.due[t].serial == one.serial}
        self.progress = replace(self.progress, due=due)
        if begun and known.last_round and begun.began_ms <= known.last_round.began_ms:
            self.progress = replace(self.progress, round=None, done=None, in_round=None)

    def _connected(self, able: Set[str]) -> _Members:
        """Return sessions on all members that can take part, once these have caught up."""
        if (members := self._members) is not None and members.sessions:
            lost = {gap.member for gap in members.lost}
            if able == {*members.names, *lost} and not (lost and self._reconnect.has_passed):
                return members
        self._close()
        members = self._members = _Members(self._host, able)
        try:
            members.connect()
        except Disturbed:
            if not members.lost:
                raise
            members.connect()  # without the replicas that lag
        is_lagging = any(gap.reason is Reason.LAGGING for gap in members.lost)  # each attempt then waits for a minute
        self._reconnect.restart(LAGGING_SECONDS if is_lagging else STEP_SECONDS)
        return members

    def _tables(self, members: Members, serial: int = 0) -> list[TableName]:
        """Return all members' tables, sorted. They are listed again if the `Due` with this serial is newer."""
        if self._listing is None or self._listing[0] < serial:
            now = self._host.state().comparisons.serial
            self._listing = now, sorted(set[TableName]().union(*members.read(Tables()).values()))
        return self._listing[1]

    # --- tables out of turn ----------------------------------------------------------------------------

    def _compare_due(self, members: _Members, name: str, serial: int) -> None:
        if (position := self.progress.due.get(name)) is None:
            if (table := next((one for one in self._tables(members, serial) if str(one) == name), None)) is None:
                self._record(members, self._dropped(members, name, serial))
                return
            position = Position(table, serial=serial)
        members.is_urgent = position.place is None  # a large table is then throttled like any other
        after, _ = self._compare(members, position)
        others = {table: one for table, one in self.progress.due.items() if table != name}
        self.progress = replace(self.progress, due=others | {name: after} if after.place else others)

    def _dropped(self, members: Members, table: str, serial: int = 0) -> TableResult:
        return TableResult(table, tuple(name for name in members.names if name != members.primary), serial=serial)

    # --- a round ---------------------------------------------------------------------------------------

    def _begin_round(self) -> None:
        now_ms, asked = self._host.now_ms(), self._host.state().comparisons.due.get(ALL_TABLES)
        who = self._host.participants()
        began = Round(
            began_ms=now_ms, equal=tuple(sorted({*who.filters, *who.absent})), serial=asked.serial if asked else 0
        )
        self.progress = replace(self.progress, since_ms=now_ms, round=began, done=None, in_round=None)
        self._listing = None
        self._store()

    def _waits_for_absent(self, members: Members, begun: Round) -> bool:
        """Without a member that only restarts, the whole round would prove nothing about it."""
        who = self._host.participants()
        why = who.absent | {gap.member: gap.text for gap in members.lost if gap.member}
        if not (absent := [name for name in begun.equal if name not in members.names]):
            self._patience = None
            return False
        self._patience = self._patience or Deadline(self._absence_seconds(absent))
        if (why.keys() | who.filters.keys()) & set(absent) and not self._patience.has_passed:
            return True
        gaps = [f"{name}: {why[name]}" for name in absent if name in why]
        begun = replace(begun, missed=(*begun.missed, *absent))
        self.progress = replace(self.progress, round=_with_gaps(begun, gaps, without=absent))
        return False

    def _absence_seconds(self, absent: Collection[str]) -> float:
        """A member makes no base backup while its verification waits, and that needs only it and the primary."""
        asked = self._host.state().comparisons.due.get(ALL_TABLES)
        holds_up = asked and asked.occasion is Occasion.VERIFICATION and set(asked.askers) - set(absent)
        return VERIFYING_ABSENCE_SECONDS if holds_up else ABSENCE_SECONDS

    def _go_on_with_round(self, members: _Members) -> None:
        begun, position = self.progress.round, self.progress.in_round
        assert begun is not None
        if position is None:
            if len(members.names) < 2 or (table := self._next_table(members)) is None:
                self._end_round(members, begun)
                return
            position = Position(table)
        members.is_urgent = False
        after, gaps = self._compare(members, position)
        unproven = {*after.differing, *left_in_doubt(gaps, members.primary, begun.equal)}
        begun = _with_gaps(begun, [gap_text(gap) for gap in gaps], without=unproven)
        begun = replace(begun, has_differences=begun.has_differences or bool(after.differing))
        if after.place:
            self.progress = replace(self.progress, round=begun, in_round=after)
        else:
            begun = replace(begun, tables=begun.tables + 1)
            self.progress = replace(self.progress, round=begun, done=after.table, in_round=None)

    def _next_table(self, members: Members) -> TableName | None:
        patterns, tables = self._host.state().settings.checksum_ignore, self._tables(members)
        first = 0 if self.progress.done is None else bisect.bisect_right(tables, self.progress.done)
        rest = (tables[at] for at in range(first, len(tables)))
        return next((table for table in rest if not is_ignored(patterns, str(table))), None)

    def _end_round(self, members: Members, done: Round) -> None:
        differing, self._listing = self._host.state().comparisons.differing.values(), None
        gone = {name for one in differing for name in one.tables} - {ALL_TABLES}
        gone -= set(map(str, self._tables(members) if gone else ()))
        if members.primary not in done.equal or len(members.names) < 2:
            done = replace(done, equal=(members.primary,))  # the others were not compared with this one
        if len(members.names) < 2 and not done.gap_count:
            done = _with_gaps(done, ["no replica can be compared"])
        self._record(members, *(self._dropped(members, name) for name in sorted(gone)), done=done)
        self.progress = replace(self.progress, round=None, done=None, in_round=None)

    # --- one step --------------------------------------------------------------------------------------

    def _compare(self, members: Members, before: Position) -> tuple[Position, list[Gap]]:
        """Compare the next part of a table, and record what is new. The result has no `place` at the table's end."""
        before = self._still_valid(members, before)
        filters, primary = self._host.participants().filters, members.primary
        dropping = [
            name
            for name in members.names
            if name != primary and any(may_drop(filters.get(one, ()), before.table) for one in (name, primary))
        ]
        done = TableComparison(members, before.table, without=dropping, place=before.place)
        began, lost = time.monotonic(), len(members.lost)
        try:
            done.run(lambda _rows: None, pause_seconds=STEP_SECONDS)
        except (Disturbed, MySQLError) as error:
            if self._failures + 1 < _ATTEMPTS or len(members.lost) > lost:
                raise
            done.unsettled.append(Gap(Reason.FAILED, str(error), primary, str(before.table)))
            members.close()
        self._failures = 0
        found = result_of(done)
        equal = {primary, *found.equal, *dropping} & set(before.equal)
        after = replace(
            before, equal=tuple(sorted(equal)), place=done.place, differing=found.differing | before.differing
        )
        self._record_news(members, before, after, agreeing=sorted(equal - {primary, *dropping}))
        after = replace(after, findings=self._findings(after.table))
        if done.rows == 0:  # else each read has had its rest
            members.rest((time.monotonic() - began) / 2)
        return after, [gap for gap in done.unsettled if gap.reason is not Reason.TOO_MANY]

    def _still_valid(self, members: Members, position: Position) -> Position:
        """Return the table's start if what was found so far may no longer hold."""
        uuids, findings = {name: members.uuids[name] for name in members.names}, self._findings(position.table)
        if position.place is None or members.primary not in position.equal or position.findings != findings:
            return Position(position.table, tuple(uuids), uuids, findings, serial=position.serial)
        same = {name for name, uuid in position.uuids.items() if uuids.get(name, uuid) == uuid}
        differing = {name: how for name, how in position.differing.items() if name in same}
        return replace(position, equal=tuple(name for name in position.equal if name in same), differing=differing)

    def _findings(self, table: TableName) -> dict[str, Drift]:
        name, differing = str(table), self._host.state().comparisons.differing
        return {member: one.tables[name] for member, one in differing.items() if name in one.tables}

    def _record_news(self, members: Members, before: Position, after: Position, *, agreeing: list[str]) -> None:
        name = str(after.table)
        if self._findings(after.table) != before.findings:
            raise Disturbed("another comparison of the table has ended meanwhile")
        if after.place:
            if after.differing != before.differing:
                self._record(members, TableResult(name, (), after.differing, after.serial, is_partial=True))
            return
        if after.differing or after.serial or before.findings:
            self._record(members, TableResult(name, tuple(agreeing), after.differing, after.serial))

    def _record(self, members: Members, *tables: TableResult, done: Round | None = None) -> None:
        assert members.epoch is not None
        uuids = {name: members.uuids[name] for name in members.names}
        self._host.record(RecordComparison(epoch=members.epoch, server_uuids=uuids, tables=tables, round=done))


def _with_gaps(begun: Round, gaps: Collection[str], *, without: Collection[str] = ()) -> Round:
    new = [text for text in dict.fromkeys(gaps) if text not in begun.gaps]
    equal = tuple(name for name in begun.equal if name not in without)
    return replace(begun, equal=equal, gaps=(*begun.gaps, *new)[:GAPS_MAX], gap_count=begun.gap_count + len(new))
