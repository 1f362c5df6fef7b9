"""How long mysqld has waited for its files, from performance_schema. Its file instruments are on by default."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.variables import column

RELAY_LOG: Final = "sql/relaylog"
_COMMIT_LOGS: Final = ("innodb/innodb_log_file", "sql/binlog")
_BULK: Final = ("innodb/innodb_data_file", "innodb/innodb_temp_file", "sql/io_cache", "myisam/dfile")
_PREFIX: Final = "wait/io/file/"
_PICOSECONDS: Final = 1e12
_WAITS: Final = """
SELECT EVENT_NAME, COUNT_WRITE, SUM_TIMER_WRITE, COUNT_MISC, SUM_TIMER_MISC,
       SUM_NUMBER_OF_BYTES_READ + SUM_NUMBER_OF_BYTES_WRITE
FROM performance_schema.file_summary_by_event_name WHERE EVENT_NAME IN ({})
"""
_OFF: Final = """
SELECT NAME FROM performance_schema.setup_instruments WHERE LEFT(NAME, 13) = 'wait/io/file/' AND 'NO' IN
  (ENABLED, (SELECT ENABLED FROM performance_schema.setup_consumers WHERE NAME = 'global_instrumentation'))
"""


class FileWaits(NamedTuple):
    """Totals for one kind of file, with times in picoseconds. MySQL counts fsyncs among the `others`."""

    writes: int = 0
    write_time: int = 0
    others: int = 0
    other_time: int = 0
    moved_bytes: int = 0


def read(conn: Connection, kinds: tuple[str, ...] = (*_COMMIT_LOGS, *_BULK)) -> dict[str, FileWaits]:
    """Raises MySQLError."""
    rows = conn.query(_WAITS.format(", ".join(["%s"] * len(kinds))), [_PREFIX + kind for kind in kinds])
    found = {row.pop("EVENT_NAME").removeprefix(_PREFIX): FileWaits(*map(int, row.values())) for row in rows}
    return {kind: found.get(kind, FileWaits()) for kind in kinds}


def not_measured(conn: Connection) -> tuple[str, ...]:
    """Return the instruments that are off, and without which `between` misses mysqld's own load. Raises MySQLError."""
    return tuple(sorted({_PREFIX + kind for kind in (*_COMMIT_LOGS, *_BULK)}.intersection(column(conn, _OFF))))


def between(before: Mapping[str, FileWaits], after: Mapping[str, FileWaits]) -> tuple[float | None, int]:
    """Return the mean seconds to write and sync the slower log, None without a sync; and the bytes of all files."""
    grown = {kind: FileWaits(*(b - a for a, b in zip(before[kind], after[kind], strict=True))) for kind in before}
    logs = [one for kind, one in grown.items() if kind in _COMMIT_LOGS and min(one) > 0]
    # Readers of the binary log add many quick seeks to the `others`. There are never more fsyncs than writes.
    means = [one.write_time / one.writes + one.other_time / min(one.others, one.writes) for one in logs]
    return max(means) / _PICOSECONDS if means else None, sum(max(one.moved_bytes, 0) for one in grown.values())
