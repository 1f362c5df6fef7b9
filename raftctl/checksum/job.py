"""The comparisons that the primary makes by itself: the tables that are due, and then all tables in a round (rule R27).

Each step compares a part of one table. `Progress` says where the next one begins. It has keys, so it stays out of the
Raft log: every data member stores it, and the next primary goes on from there."""

from __future__ import annotations

import bisect
import time
from collections.abc import Collection, Mapping
from typing import Final, Protocol

import msgspec
from msgspec.structs import replace

from raftctl.checksum.filters import may_drop
from raftctl.checksum.limits import Limits
from raftctl.checksum.members import Disturbed, Members, Roles
from raftctl.checksum.questions import Server, Tables
from raftctl.checksum.report import Gap, Reason
from raftctl.checksum.results import gap_text, result_of
from raftctl.checksum.table import Place, TableComparison
from raftctl.cluster.commands import RecordComparison
from raftctl.cluster.comparisons import ALL_TABLES, GAPS_MAX, Due, Round, TableResult, Unlike, is_ignored, listed
from raftctl.cluster.state import ClusterState
from raftctl.errors import MySQLError, NoQuorumError, RaftctlError
from raftctl.mysql.table_definitions import TableName
from raftctl.planner.members.comparisons import Participants
from raftctl.waiting import Deadline

STEP_SECONDS: Final = 10.0  # a restart or a change of primary repeats about this much work
ABSENCE_SECONDS: Final = 600.0  # a round waits so long for a member, and then goes on without it
RETRY_SECONDS: Final = 2.0
_ATTEMPTS: Final = 5


class Interrupted(RaftctlError):
    """This member may not compare now. Nothing is lost."""


class Position(msgspec.Struct, frozen=True):
    """A table's comparison so far. `equal`: the members, the primary among them, that have had the same rows.

    `serial`: of the `Due` that has caused it."""

    table: TableName
    equal: tuple[str, ...]
    place: Place | None = None
    differing: dict[str, Unlike] = {}
    serial: int = 0


class Progress(msgspec.Struct, frozen=True):
    """`since_ms`: the schedule counts from here. `round`: the one under way, as far as it has come.

    `done`: its last finished table. `in_round`, `due`: the unfinished table of the round, and the one out of turn."""

    incarnation: int
    since_ms: int
    round: Round | None = None
    done: TableName | None = None
    in_round: Position | None = None
    due: Position | None = None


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
    """`run` works until nothing is left to do."""

    def __init__(self, host: Host, progress: Progress) -> None:
        self.progress = progress
        self._host = host
        self._members: _Members | None = None
        self._tables: list[TableName] = []
        self._listed_serial = -1  # of the last `Due` when the tables were listed
        self._failures = 0
        self._patience: Deadline | None = None  # for members that the round misses
        self._stored = Deadline(STEP_SECONDS)

    def run(self, *, begins_round: bool) -> None:
        """Raises Interrupted."""
        try:
            while self._step(begins_round=begins_round):
                begins_round &= self.progress.round is None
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

    def _step(self, *, begins_round: bool) -> bool:
        """Return False if there is nothing to do."""
        due = self._host.state().comparisons.due
        if not (due or begins_round or self.progress.round):
            return False
        try:
            members = self._connected()
            if named := _possible(due, members):
                self._compare_due(members, named)
            elif self.progress.round is None and (begins_round or ALL_TABLES in due):
                self._begin_round()
            elif self.progress.round is None:
                raise Interrupted(f"{listed(due)} must wait for a member that cannot be compared now")
            elif not self._waits_for_absent(members, self.progress.round):
                self._go_on_with_round(members, self.progress.round)
        except (Disturbed, MySQLError, NoQuorumError) as error:
            self._close()
            self._failures += 1
            if self._failures > 2 * _ATTEMPTS:  # no single table is the cause
                raise Interrupted(str(error)) from None
            self._host.sleep(RETRY_SECONDS)
        return True

    def _connected(self) -> _Members:
        """Return sessions on all members that can take part, once these have caught up."""
        able, serial = self._host.participants().filters.keys(), self._host.state().comparisons.serial
        members = self._members
        is_same = members is not None and {*members.names, *(gap.member for gap in members.lost)} == able
        if members is None or not (is_same and members.sessions and serial == self._listed_serial):
            self._close()
            members = self._members = _Members(self._host, able)
            try:
                members.connect()
            except Disturbed:
                if not members.lost:
                    raise
                members.connect()  # without the replicas that lag
            self._tables = sorted(set[TableName]().union(*members.read(Tables()).values()))
            self._listed_serial = serial
        return members

    # --- tables out of turn ----------------------------------------------------------------------------

    def _compare_due(self, members: _Members, due: Mapping[str, Due]) -> None:
        position = self.progress.due
        if position is None or (known := due.get(str(position.table))) is None or known.serial != position.serial:
            name = min(due, key=lambda one: (due[one].serial, one))
            table = next((one for one in self._tables if str(one) == name), None)
            if table is None:
                self._record(members, self._dropped(members, name, due[name].serial))
                return
            position = Position(table, tuple(members.names), serial=due[name].serial)
        members.is_urgent = True
        after, _ = self._compare(members, position)
        self.progress = replace(self.progress, due=after if after.place else None)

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
        self._listed_serial = -1
        self._store()

    def _waits_for_absent(self, members: Members, begun: Round) -> bool:
        """Without a member that only restarts, the whole round would prove nothing about it."""
        who = self._host.participants()
        why = who.absent | {gap.member: gap.text for gap in members.lost if gap.member}
        if not (absent := [name for name in begun.equal if name not in members.names]):
            self._patience = None
            return False
        self._patience = self._patience or Deadline(ABSENCE_SECONDS)
        if why.keys() & absent and not self._patience.has_passed:
            self._close()
            self._host.sleep(RETRY_SECONDS)
            return True
        gaps = [f"{name}: {why[name]}" for name in absent if name in why]
        self.progress = replace(self.progress, round=_with_gaps(begun, gaps, without=absent))
        return True

    def _go_on_with_round(self, members: _Members, begun: Round) -> None:
        position = self.progress.in_round
        if position is None:
            if len(members.names) < 2 or (table := self._next_table()) is None:
                self._end_round(members, begun)
                return
            position = Position(table, tuple(members.names))
        members.is_urgent = False
        after, gaps = self._compare(members, position)
        begun = _with_gaps(begun, [gap_text(gap) for gap in gaps], without=after.differing)
        begun = replace(begun, has_differences=begun.has_differences or bool(after.differing))
        if after.place:
            self.progress = replace(self.progress, round=begun, in_round=after)
        else:
            begun = replace(begun, tables=begun.tables + 1)
            self.progress = replace(self.progress, round=begun, done=after.table, in_round=None)

    def _next_table(self) -> TableName | None:
        patterns = self._host.state().settings.checksum_ignore
        first = 0 if self.progress.done is None else bisect.bisect_right(self._tables, self.progress.done)
        rest = (self._tables[at] for at in range(first, len(self._tables)))
        return next((table for table in rest if not is_ignored(patterns, str(table))), None)

    def _end_round(self, members: Members, done: Round) -> None:
        differing = self._host.state().comparisons.differing.values()
        gone = {name for one in differing for name in one.tables} - {ALL_TABLES, *map(str, self._tables)}
        if members.primary not in done.equal or len(members.names) < 2:
            done = replace(done, equal=(members.primary,))  # the others were not compared with this one
        if len(members.names) < 2 and not done.gap_count:
            done = _with_gaps(done, ["no replica can be compared"])
        self._record(members, *(self._dropped(members, name) for name in sorted(gone)), done=done)
        self.progress = replace(self.progress, round=None, done=None, in_round=None)

    # --- one step --------------------------------------------------------------------------------------

    def _compare(self, members: Members, before: Position) -> tuple[Position, list[Gap]]:
        """Compare the next part of a table, and record what is new. The result has no `place` at the table's end."""
        if members.primary not in before.equal:
            before = Position(before.table, tuple(members.names), serial=before.serial)
        filters, primary = self._host.participants().filters, members.primary
        dropping = [
            name
            for name in members.names
            if name != primary and any(may_drop(filters.get(one, ()), before.table) for one in (name, primary))
        ]
        done = TableComparison(members, before.table, without=dropping, place=before.place)
        began = time.monotonic()
        try:
            done.run(lambda _rows: None, pause_seconds=STEP_SECONDS)
        except (Disturbed, MySQLError) as error:
            if self._failures + 1 < _ATTEMPTS or members.lost:
                raise
            done.unsettled.append(Gap(Reason.FAILED, str(error), primary, str(before.table)))
            members.close()
        self._failures = 0
        found = result_of(done)
        equal = {primary, *found.equal, *dropping} & set(before.equal)
        differing = before.differing | {m: how for m, how in found.differing.items() if m not in before.differing}
        after = Position(before.table, tuple(sorted(equal)), done.place, differing, before.serial)
        self._record_news(members, before, after, agreeing=sorted(equal - {primary, *dropping}))
        if done.rows == 0:  # else each read has had its rest
            members.rest((time.monotonic() - began) / 2)
        return after, [gap for gap in done.unsettled if gap.reason is not Reason.TOO_MANY]

    def _record_news(self, members: Members, before: Position, after: Position, *, agreeing: list[str]) -> None:
        name = str(after.table)
        if after.place:
            if after.differing != before.differing:
                self._record(members, TableResult(name, (), after.differing, after.serial, is_partial=True))
            return
        has_differed = any(name in one.tables for one in self._host.state().comparisons.differing.values())
        if after.differing or after.serial or has_differed:
            self._record(members, TableResult(name, tuple(agreeing), after.differing, after.serial))

    def _record(self, members: Members, *tables: TableResult, done: Round | None = None) -> None:
        assert members.epoch is not None
        uuids = {name: members.uuids[name] for name in members.names}
        self._host.record(RecordComparison(epoch=members.epoch, server_uuids=uuids, tables=tables, round=done))


def _possible(due: Mapping[str, Due], members: Members) -> dict[str, Due]:
    """Return the single tables that a member has asked for which takes part now."""
    names = set(members.names) if len(members.names) > 1 else set()
    return {table: one for table, one in due.items() if table != ALL_TABLES and names.intersection(one.askers)}


def _with_gaps(begun: Round, gaps: Collection[str], *, without: Collection[str] = ()) -> Round:
    new = [text for text in dict.fromkeys(gaps) if text not in begun.gaps]
    equal = tuple(name for name in begun.equal if name not in without)
    return replace(begun, equal=equal, gaps=(*begun.gaps, *new)[:GAPS_MAX], gap_count=begun.gap_count + len(new))
