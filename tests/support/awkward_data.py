"""Data that a careless recipe for a restore gets wrong."""

from __future__ import annotations

from tests.support.drawn_tables import LENIENT, Tables

CHARSETS = ("latin1", "gbk", "sjis", "utf16", "utf8mb4", "binary")


def dropped_database(name: str) -> tuple[str, ...]:
    """mysqlbinlog's output selects the database even for the transactions that the server then skips."""
    return f"CREATE DATABASE {name}", f"USE {name}", "CREATE TABLE t (id INT PRIMARY KEY)", f"DROP DATABASE {name}"


def awkward_tables(database: str) -> tuple[str, ...]:
    """Return the statements for one session, which create the database."""
    drawn = Tables(1, CHARSETS)
    return (
        *(LENIENT, f"CREATE DATABASE {database} CHARSET latin1", f"USE {database}"),
        *(text for number in range(6) for text in drawn.statements(f"t{number}", rows=6)),
        "CREATE TABLE floats (id INT PRIMARY KEY, f FLOAT DEFAULT 151.20929)",
        "INSERT INTO floats VALUES (1, DEFAULT), (2, 16777215)",
        # The UTF-8 of this sign, read as GBK, ends with a lead byte, which takes the backslash for its second.
        *("SET NAMES gbk", "ALTER TABLE floats ADD gbk CHAR(4) CHARSET gbk DEFAULT '中\\'"),
        *("SET NAMES latin1", "ALTER TABLE floats ADD latin CHAR(4) DEFAULT 'ä\r\n'", "SET NAMES utf8mb4"),
    )
