"""MySQL's buffer pool dump: a file with a line `tablespace id,page number` for each page. Raises MySQLError."""

from __future__ import annotations

import posixpath
import re
import time
from collections.abc import Iterator, Mapping
from typing import Final, Literal, NamedTuple

from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.watching import scan
from raftctl.waiting import Deadline, Patience

Job = Literal["dump", "load"]

# The percentage that limits each job. In a full pool, loaded pages push each other out of the "old" part.
SHARES: Final = {"dump": "innodb_buffer_pool_dump_pct", "load": "innodb_old_blocks_pct"}
STALL_SECONDS: Final = Patience(120.0)  # a load reports every 32 MB
_RUNNING: Final = ("Dumping buffer", "Loading buffer", "Loaded ")


class Pool(NamedTuple):
    size_bytes: int
    io_capacity: int  # a server that also writes loads at most so many pages a second
    dump_path: str


class Tablespace(NamedTuple):
    id: int
    pages: int


def describe(conn: Connection) -> Pool:
    size, capacity, *path = conn.query(
        "SELECT @@innodb_buffer_pool_size, @@innodb_io_capacity,"
        " @@datadir, @@innodb_data_home_dir, @@innodb_buffer_pool_filename"
    )[0].values()
    return Pool(size, capacity, posixpath.join(*filter(None, path)))


def tablespaces(conn: Connection) -> dict[str, Tablespace]:
    """Return those that hold tables, by name. The undo logs of two servers have nothing in common."""
    rows = scan(
        conn,
        "SELECT NAME, SPACE, FILE_SIZE DIV IF(ZIP_PAGE_SIZE, ZIP_PAGE_SIZE, PAGE_SIZE) AS pages"
        " FROM information_schema.INNODB_TABLESPACES WHERE SPACE_TYPE IN ('Single', 'General')",
    )
    return {row["NAME"]: Tablespace(row["SPACE"], row["pages"] or 0) for row in rows}


def translate(dump: bytes, source: Mapping[str, Tablespace], target: Mapping[str, Tablespace]) -> bytes:
    """Give a dump the target's ids, and leave out the pages that its files do not have."""
    spaces = {source[name].id: target[name] for name in source.keys() & target.keys()}
    lines = bytearray()
    for line in re.finditer(rb"(?m)^(\d{1,10}),(\d{1,10})$", dump):
        if (space := spaces.get(int(line[1]))) and int(line[2]) < space.pages:
            lines += b"%d,%b\n" % (space.id, line[2])
    return bytes(lines)


def share(conn: Connection, job: Job) -> int:
    return int(conn.scalar(f"SELECT @@{SHARES[job]}"))


def run(conn: Connection, job: Job, percent: int) -> Iterator[str]:
    """Do the job, and yield its status meanwhile. Call `end` afterwards, whatever happens."""
    before = _status(conn, job)
    time.sleep(1)  # only the second in the status tells the end of this job from that of the last
    conn.execute(f"SET GLOBAL {SHARES[job]} = %s, GLOBAL innodb_buffer_pool_{job}_now = ON", (percent,))
    for stall in Deadline(STALL_SECONDS).tries():
        if (status := _status(conn, job)) != before:
            if " completed at " in status:
                return
            if not status.startswith(_RUNNING):
                break
            before = status
            stall.renew()
        yield status
    raise MySQLError(f"the buffer pool {job} has stopped: {status}")


def end(conn: Connection, job: Job, percent: int) -> None:
    """Put the job's share back to `percent`, and stop a load that still runs."""
    conn.execute(f"SET GLOBAL {SHARES[job]} = %s", (percent,))
    if job == "load":
        conn.execute("SET GLOBAL innodb_buffer_pool_load_abort = ON")


def is_busy(conn: Connection) -> bool:
    """Whether a job runs, such as the load after a start. MySQL would ignore another."""
    return any(_status(conn, job).startswith(_RUNNING) for job in SHARES)


def _status(conn: Connection, job: str) -> str:
    return str(conn.query("SHOW GLOBAL STATUS LIKE %s", (f"Innodb_buffer_pool_{job}_status",))[0]["Value"])
