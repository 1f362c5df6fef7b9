"""Name the likely cause of rows that differ from those of a source. Only reads."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import Final

from msgspec.structs import replace

from raftctl.advice import Advice, Verbatim
from raftctl.checksum.report import CauseCode, Difference, Kind, LikelyCause, Report
from raftctl.mysql.connection.client import Connection, Row
from raftctl.mysql.sources.zones import Zones
from raftctl.mysql.stored_values import how_computed
from raftctl.mysql.table_definitions import TableName, quoted, shown

_LINES_SHOWN: Final = 10
_USES_A_ZONE: Final = re.compile(r"\b(from_unixtime|unix_timestamp|convert_tz)\(", re.IGNORECASE)
_NOT_REPLICATED: Final = LikelyCause(
    CauseCode.NOT_REPLICATED,
    "something has written to the table here, or on the source without the binary log (sql_log_bin = 0)",
)


def with_causes(
    source: Connection, differences: Sequence[Difference], tables: Iterable[TableName]
) -> tuple[Difference, ...]:
    """`tables`: those that were compared. Raises MySQLError."""
    of_rows = {one.table for one in differences if one.rows}
    named = {str(table): table for table in tables if str(table) in of_rows}
    columns = {name: how_computed(source, table) for name, table in named.items()}
    kinds = {(one.member, one.table, one.kind) for one in differences}
    zones = Zones(source)

    def cause(one: Difference) -> LikelyCause:
        stored = [column["name"] for column in columns[one.table] if column["is_stored"]]
        # If the column is a part of the key, or there is no key, a changed row shows as a missing and an extra one.
        is_replaced = {(one.member, one.table, kind) for kind in (Kind.ROWS_MISSING, Kind.ROWS_EXTRA)} <= kinds
        suspects = [name for name in stored if (name in one.columns if one.columns else is_replaced)]
        if zoned := [name for name in suspects if name in _depending_on_the_zone(columns[one.table])]:
            return _other_zone(named[one.table], zoned, zones.shown(zones.default))
        return _computed(suspects) if suspects else _NOT_REPLICATED

    return tuple(replace(one, cause=cause(one)) if one.rows else one for one in differences)


def findings(report: Report) -> list[str]:
    """Return a line for each table that differs, with its columns and the likely cause."""
    lines = []
    for one in report.differences:
        what = ", ".join((*map(shown, one.columns), *one.parts)) or one.kind
        lines.append(f"{one.table} ({what})" + (f", likely cause: {one.cause.text}" if one.cause else ""))
    return list(dict.fromkeys(lines))[:_LINES_SHOWN]


def _depending_on_the_zone(columns: Sequence[Row]) -> set[str]:
    """An expression can use only those generated columns that stand before it."""
    found = {column["name"] for column in columns if column["kind"] == "timestamp"}
    for column in columns:
        expression = column["expression"].lower()
        if _USES_A_ZONE.search(expression) or any(quoted(name).lower() in expression for name in found):
            found.add(column["name"])
    return found


def _other_zone(table: TableName, columns: Sequence[str], zone: str) -> LikelyCause:
    text = Advice(
        f"the time zone. The source computed the stored generated column {', '.join(map(shown, columns))} in the "
        f"zone of the session that wrote each row, which need not be its default, {zone}. If all writers use one "
        "zone, run on the primary: ",
        Verbatim(f"SET time_zone = '<that zone>'; ALTER TABLE {'.'.join(map(quoted, table))} FORCE, ALGORITHM = COPY"),
    )
    return LikelyCause(CauseCode.TIME_ZONE, text, tuple(columns))


def _computed(columns: Sequence[str]) -> LikelyCause:
    text = (
        f"the expression of the stored generated column {', '.join(map(shown, columns))}. A copy computes it again, "
        "and the result can depend on MySQL's version and on settings of the session, such as sql_mode"
    )
    return LikelyCause(CauseCode.COMPUTED, text, tuple(columns))
