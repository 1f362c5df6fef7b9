"""A primary that applications cannot log in to is replaced, although an old connection commits (rule R18)."""

from __future__ import annotations

import contextlib
import itertools
import threading

import pymysql
import pytest

from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import connect
from raftctl.sandbox.cluster import Target
from raftctl.status.model import IssueCode
from raftctl.waiting import in_background
from tests.support.advised import follow
from tests.support.as_root import codes, root, sql
from tests.support.faults.frozen_thread import frozen
from tests.support.sandboxes import mysqld_pid

pytestmark = [pytest.mark.mysql, pytest.mark.netns]


@contextlib.contextmanager
def each_second(work):
    over = threading.Event()

    def repeat():
        while not over.wait(1):
            with contextlib.suppress(MySQLError, pymysql.MySQLError):
                work()

    in_background(repeat)
    try:
        yield
    finally:
        over.set()


def no_accepting_thread(stage, primary):
    return frozen(mysqld_pid(stage.sandbox, primary))


@contextlib.contextmanager
def no_probe_either(stage, primary):
    listener = "SELECT THREAD_OS_ID FROM performance_schema.threads WHERE NAME = 'thread/sql/admin_interface'"
    with frozen(sql(stage, primary, listener)[0][0]), no_accepting_thread(stage, primary):
        stage.sandbox.kill(primary, Target.CONTROLLER)
        stage.sandbox.start(primary, Target.CONTROLLER)
        yield


@contextlib.contextmanager
def endless_init_connect(stage, primary):
    sql(stage, primary, "SET GLOBAL init_connect = 'DO SLEEP(IF(USER() LIKE ''app@%'', 600, 0))'")
    yield


@pytest.mark.parametrize("fault", [endless_init_connect, no_accepting_thread, no_probe_either])
def test_it_is_critical_and_then_replaced(either, fault):
    primary, table = either.healthy_primary(), f"{either.database}.{fault.__name__}"
    old, numbers, acknowledged = root(either, primary).cursor(), itertools.count(), set()
    old.execute(f"CREATE TABLE {table} (n INT PRIMARY KEY)")

    def heartbeat():
        old.execute(f"INSERT INTO {table} VALUES ({(number := next(numbers))})")
        acknowledged.add((number,))

    def request():
        in_background(lambda: connect(either.endpoint(primary), connect_timeout=30).close())

    with each_second(heartbeat), fault(either, primary), each_second(request):
        either.wait(lambda s: codes(s, primary) & {"writes-stalled", "primary-busy"}, "it is critical")
        new = either.wait_new_primary(primary).primary
    either.wait_healthy()
    sql(either, primary, "SET GLOBAL init_connect = ''")
    assert set() < acknowledged <= set(sql(either, new, f"SELECT n FROM {table}"))


@pytest.mark.only_engine("semi-sync")
def test_the_advice_for_a_busy_primary_works(either):
    """The pause keeps raftctl from replacing the primary before the person does."""
    primary, table = either.healthy_primary(), f"{either.database}.busy"
    old = root(either, primary).cursor()
    old.execute(f"CREATE TABLE {table} (n INT AUTO_INCREMENT PRIMARY KEY)")
    assert either.raftctl("pause", "--reason", "test").returncode == 0
    with each_second(lambda: old.execute(f"INSERT INTO {table} VALUES ()")), no_probe_either(either, primary):
        follow(either, IssueCode.PRIMARY_BUSY, "failover --even-if-healthy")
        assert either.takes_a_write(either.wait_new_primary(primary).primary)
    assert either.raftctl("resume").returncode == 0
    either.wait_healthy()


def test_a_person_overrules_healthy(either):
    primary = either.healthy_primary()
    with either.writing() as writer:
        refused = either.raftctl("failover", "--yes")
        assert (refused.returncode, "primary-healthy" in refused.stderr) == (1, True), refused
        done = either.raftctl("failover", "--even-if-healthy", "--yes")
        assert done.returncode == 0, done
        assert writer.wait_for(20, 60)
    either.verify(writer)
    assert either.healthy_primary() != primary
