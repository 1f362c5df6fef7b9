"""All that a comparison reads from one server. A question goes to a session here, or to another member's controller.

None of them carries SQL, so a controller runs only the statements of `mysql/checksum.py` for its peers."""

from __future__ import annotations

import dataclasses
from typing import Any, ClassVar, Protocol

import msgspec

from raftctl.cluster.gtid import GTIDSet
from raftctl.mysql.checksum import Key, Order, Reader, Rows
from raftctl.mysql.connection import variables
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.table_definitions import Column, Definition, TableName, databases, definition, tables
from raftctl.mysql.write_rules import write_rules


class Question[T](Protocol):
    """`ANSWER` is the type `T`, for the decoder."""

    ANSWER: ClassVar[Any]

    def on(self, conn: Connection, /) -> T:
        """Raises MySQLError."""


class Server(Protocol):
    def ask[T](self, question: Question[T], /) -> T:
        """Raises MySQLError."""

    def close(self) -> None: ...


@dataclasses.dataclass
class Local:
    conn: Connection

    def ask[T](self, question: Question[T], /) -> T:
        return question.on(self.conn)

    def close(self) -> None:
        self.conn.close()


class ServerUuid(msgspec.Struct, frozen=True, tag=True):
    ANSWER: ClassVar[Any] = str

    def on(self, conn: Connection, /) -> str:
        return str(variables.read(conn, "server_uuid"))


class Executed(msgspec.Struct, frozen=True, tag=True):
    ANSWER: ClassVar[Any] = GTIDSet

    def on(self, conn: Connection, /) -> GTIDSet:
        return variables.gtid_executed(conn)


class Databases(msgspec.Struct, frozen=True, tag=True):
    ANSWER: ClassVar[Any] = set[str]

    def on(self, conn: Connection, /) -> set[str]:
        return databases(conn)


class Tables(msgspec.Struct, frozen=True, tag=True):
    ANSWER: ClassVar[Any] = set[TableName]

    def on(self, conn: Connection, /) -> set[TableName]:
        return tables(conn)


class Define(msgspec.Struct, frozen=True, tag=True):
    ANSWER: ClassVar[Any] = Definition | None

    table: TableName

    def on(self, conn: Connection, /) -> Definition | None:
        found = definition(conn, self.table)
        return found and dataclasses.replace(found, rules=write_rules(conn, self.table, found))


class Reading(msgspec.Struct, frozen=True):
    """How to read one table: the arguments of `Reader`. Each answer comes with the seconds that mysqld has worked."""

    table: TableName
    columns: tuple[Column, ...]
    order: Order
    limit_seconds: float
    is_from_dump: bool

    def reader(self, conn: Connection) -> Reader:
        return Reader(conn, self.table, self.columns, self.order, self.limit_seconds, self.is_from_dump)


class KeyAfter(msgspec.Struct, frozen=True, tag=True):
    ANSWER: ClassVar[Any] = tuple[Key | None, float]

    reading: Reading
    after: Key | None
    rows: int

    def on(self, conn: Connection, /) -> tuple[Key | None, float]:
        reader = self.reading.reader(conn)
        return reader.key_after(self.after, self.rows), reader.busy_seconds


class Digest(msgspec.Struct, frozen=True, tag=True):
    ANSWER: ClassVar[Any] = tuple[tuple[int, str | None], float]

    reading: Reading
    after: Key | None
    through: Key | None

    def on(self, conn: Connection, /) -> tuple[tuple[int, str | None], float]:
        reader = self.reading.reader(conn)
        return reader.digest(reader.order.between(self.after, self.through)), reader.busy_seconds


class RowsBetween(msgspec.Struct, frozen=True, tag=True):
    ANSWER: ClassVar[Any] = tuple[Rows, float]

    reading: Reading
    after: Key | None
    through: Key | None

    def on(self, conn: Connection, /) -> tuple[Rows, float]:
        reader = self.reading.reader(conn)
        return reader.rows(reader.order.between(self.after, self.through)), reader.busy_seconds


class CellsAt(msgspec.Struct, frozen=True, tag=True):
    ANSWER: ClassVar[Any] = tuple[Rows, float]

    reading: Reading
    keys: tuple[Key, ...]

    def on(self, conn: Connection, /) -> tuple[Rows, float]:
        reader = self.reading.reader(conn)
        return reader.rows(reader.order.among(self.keys), by_column=True), reader.busy_seconds


AnyQuestion = ServerUuid | Executed | Databases | Tables | Define | KeyAfter | Digest | RowsBetween | CellsAt
