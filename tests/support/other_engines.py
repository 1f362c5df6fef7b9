"""An application with tables outside InnoDB."""

from __future__ import annotations

import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor

from raftctl.mysql.connection.client import Endpoint, connect
from raftctl.mysql.connection.errors import ReadOnly
from raftctl.secret import Secret
from tests.support.hand_made import sandbox_sql
from tests.support.sandboxes import mysqld_socket
from tests.support.waiting import wait_until

ENGINES = {"legacy.keyed": "MyISAM", "legacy.sheet": "CSV", "legacy.packed": "ARCHIVE"}
ROWS = 100


def root(sandbox, member):
    endpoint = Endpoint(user="root", password=Secret(""), unix_socket=str(mysqld_socket(sandbox, member)))
    return connect(endpoint, connect_timeout=30.0, timeout=30.0)


def create(sandbox, primary, tables=ENGINES):
    values = ", ".join(f"({number}, 151.20929)" for number in range(ROWS))
    statements = ["CREATE DATABASE legacy"]
    for name in tables:
        key = "PRIMARY KEY" if ENGINES[name] == "MyISAM" else "NOT NULL"
        statements += [f"CREATE TABLE {name} (id INT {key}, v FLOAT NOT NULL) ENGINE={ENGINES[name]}"]
        statements += [f"INSERT INTO {name} VALUES {values}"]
    statements += ["FLUSH LOCAL TABLES"]  # until then, ARCHIVE has its rows only in memory
    sandbox_sql(sandbox)(primary, "; ".join(statements))


def rows(sandbox, member, tables=ENGINES):
    with root(sandbox, member) as conn:
        return {name: conn.query(f"SELECT id, v + 0e0 AS v FROM {name} ORDER BY id") for name in tables}


def counts(sandbox, member, tables=ENGINES):
    return {len(found) for found in rows(sandbox, member, tables).values()}


@contextlib.contextmanager
def writing(sandbox, primary):
    """Insert rows, and update those from before, which stops the applier of a replica that lacks them."""
    stop, done = threading.Event(), []

    def write():
        with root(sandbox, primary) as conn:
            first = conn.scalar("SELECT MAX(id) + 1 FROM legacy.keyed")
            while not stop.wait(0.3):
                with contextlib.suppress(ReadOnly):  # an adoption pauses the writes
                    for name in ENGINES:
                        conn.execute(f"INSERT INTO {name} VALUES (%s, 0.1)", (first + len(done),), timeout=300)
                    for name in ("legacy.keyed", "legacy.sheet"):
                        conn.execute(f"UPDATE {name} SET v = v + 1 WHERE id = %s", (len(done) % ROWS,), timeout=300)
                done.append(1)

    def goes_on():
        before = len(done)
        wait_until(lambda: len(done) > before + 3 or writes.done(), what="writes to the tables", timeout=120)
        assert not writes.done(), writes.result()

    with ThreadPoolExecutor(1) as thread:
        writes = thread.submit(write)
        try:
            goes_on()
            yield
            goes_on()
        finally:
            stop.set()
        writes.result()
