"""An outside source as one more side of a comparison. It takes the primary's place: the members follow it."""

from __future__ import annotations

import contextlib
import dataclasses
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, ClassVar

from msgspec.structs import replace

from raftctl.checksum.causes import with_causes
from raftctl.checksum.limits import Limits
from raftctl.checksum.members import Members, Roles
from raftctl.checksum.report import Report
from raftctl.checksum.run import choose_tables
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.source_findings import Compared
from raftctl.cluster.state import OutsideSource
from raftctl.errors import RaftctlError, UsageError
from raftctl.mysql.checksum import set_up_session
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.stored_values import TO_READ_LABELS, labels, may_hide_labels
from raftctl.mysql.table_definitions import Column, Definition, TableName, shown


def side_of(source: OutsideSource) -> str:
    """No member's name has a blank."""
    return f"source {source.name}"


@dataclasses.dataclass(frozen=True)
class _Labels:
    ANSWER: ClassVar[Any] = str

    table: TableName
    column: Column

    def on(self, conn: Connection, /) -> str:
        return repr(labels(conn, self.table, self.column))


class WithSource(Members):
    """`databases`: the followed ones, each with the privileges of the source's account on it."""

    is_source = True
    can_outvote = False

    def __init__(
        self,
        names: Sequence[str],
        log_in: Callable[[str], Connection],
        ask: Callable[[], Roles],
        limits: Limits,
        databases: Mapping[str, Collection[str]],
    ) -> None:
        super().__init__(names, log_in, ask, limits)
        self._members = frozenset(names)
        self._connect = log_in
        self._databases = databases
        self._followed: list[TableName] = []
        self._chosen: list[TableName] = []

    def choose(
        self, patterns: Sequence[str], schemas: Collection[str], known: Collection[TableName]
    ) -> list[TableName]:
        self._followed = sorted(one for one in known if one.database in self._databases)
        self._chosen = choose_tables(patterns, schemas, known) if patterns else self._followed
        if others := [one for one in self._chosen if one.database not in self._databases]:
            raise UsageError(f"{others[0]} does not come from this source", hint="see `raftctl source list`")
        return self._chosen

    def definition(self, member: str, table: TableName) -> Definition | None:
        """Compare as much as the source's account can see."""
        if (found := super().definition(member, table)) is None:
            return None
        rules, allowed = set(found.rules), self._databases[table.database]
        if "TRIGGER" not in allowed:
            rules = {(part, text) for part, text in rules if not part.startswith("trigger ")}
        for column in filter(
            may_hide_labels, found.columns if found.has_durable_rows and TO_READ_LABELS in allowed else ()
        ):
            rules.add((f"labels of {shown(column.name)}", self.sessions[member].ask(_Labels(table, column))))
        return dataclasses.replace(found, rules=frozenset(rules))

    def explained(self, report: Report) -> Report:
        """Add the likely causes, unless the source has stopped answering."""
        if report.differences:
            with contextlib.suppress(RaftctlError), self._connect(self.primary) as conn:
                return replace(report, differences=with_causes(conn, report.differences, self._chosen))
        return report

    def added_to(self, earlier: Compared, report: Report, primary: str) -> Compared:
        """A table counts as equal without a replica that was lost, but not without the cluster's `primary`."""
        differing = {one.table for one in report.differences}
        unsettled = {gap.table for gap in report.unsettled}
        is_cut_short = primary not in report.members or any(not (gap.table or gap.member) for gap in report.unsettled)
        equal = set() if is_cut_short else set(map(str, self._chosen)) - differing - unsettled
        return earlier.after(list(map(str, self._followed)), equal, differing)

    def _prepare(self, name: str, conn: Connection) -> None:
        if name in self._members:
            super()._prepare(name, conn)
        else:
            set_up_session(conn)  # its account needs to read only the followed databases

    def _without_errant(self, _name: str, executed: GTIDSet, /) -> GTIDSet:
        """The source never gets what the cluster has written."""
        return executed.restrict(self.uuids[self.primary])
