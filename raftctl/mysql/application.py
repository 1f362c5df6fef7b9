"""The statements of the sandbox's sample application, which writes numbered rows."""

from __future__ import annotations

from raftctl.mysql.accounts import NO_EXPIRY_OR_HISTORY, set_passwords
from raftctl.mysql.connection.client import Connection
from raftctl.secret import Secret


def create_database(conn: Connection, database: str, *, user: str, password: Secret) -> None:
    conn.execute(f"CREATE DATABASE IF NOT EXISTS `{database}`")
    for verb in ("CREATE USER IF NOT EXISTS", "ALTER USER"):
        set_passwords(conn, verb, [(user, "%", password)], end=f"REQUIRE NONE {NO_EXPIRY_OR_HISTORY}")
    conn.execute(f"GRANT ALL ON `{database}`.* TO %s@'%%'", (user,))


def create_table(conn: Connection, table: str) -> None:
    columns = "id BIGINT AUTO_INCREMENT PRIMARY KEY, n BIGINT NOT NULL, KEY (n)"  # Group Replication needs the key
    conn.execute(f"CREATE TABLE IF NOT EXISTS {table} ({columns}) ENGINE=InnoDB")


def insert(conn: Connection, table: str, number: int) -> None:
    conn.execute(f"INSERT INTO {table} (n) VALUES (%s)", (number,))  # noqa: S608


def count_copies(conn: Connection, table: str) -> dict[int, int]:
    rows = conn.query(f"SELECT n, COUNT(*) AS copies FROM {table} GROUP BY n")  # noqa: S608
    return {int(row["n"]): int(row["copies"]) for row in rows}
