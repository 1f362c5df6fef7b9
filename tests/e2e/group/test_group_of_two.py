"""A MySQL group of two data members and a witness: only the log can decide that one of them goes on alone."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from raftctl.mysql.accounts import lock_exactly, replication_user
from raftctl.mysql.connection.client import connect
from raftctl.sandbox.cluster import Target
from raftctl.sandbox.distribution import MySQLDistribution
from tests.support.dba import dba_of
from tests.support.faults.frozen_thread import frozen
from tests.support.faults.locks import account_statement
from tests.support.programs.group_page import fault
from tests.support.sandboxes import mysqld_pid
from tests.support.stage import Stage, clients_of, connect_soon, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]


@pytest.fixture(scope="module")
def pair(distribution: MySQLDistribution) -> Iterator[Stage]:
    """Two data members and a witness."""
    with start_stage(nodes=2, witnesses=1, settings=("engine=group", "durability_policy=available")) as made:
        yield made


def test_the_last_of_two_data_members_goes_on_alone(pair: Stage) -> None:
    """Two of two are the majority of MySQL's group: only the log, with the witness, can decide this."""
    faults = {"db2": "The primary of two data members is lost", "db1": "The other data member is lost"}
    for survivor, claim in faults.items():
        with pair.writing() as writer, connect(dba_of(pair, survivor), connect_timeout=10.0, timeout=30.0) as backup:
            backup.execute("LOCK INSTANCE FOR BACKUP")  # nobody can lock an account before it ends
            with fault(pair, claim):
                pair.wait(lambda s, alone=(survivor,): s.durability.sync_set == alone, f"{survivor} to go on alone")
                assert writer.wait_for(20, 60), pair.story()
            pair.wait_healthy()
        pair.verify(writer)


def test_the_last_primary_goes_on_alone_although_an_account_statement_waits(pair: Stage) -> None:
    with pair.writing() as writer:
        with fault(pair, "The other data member is lost"), account_statement(pair, "db1"):
            pair.wait(lambda s: s.durability.sync_set == ("db1",), "db1 to go on alone")
            assert writer.wait_for(20, 60), pair.story()
        pair.wait_healthy()
    pair.verify(writer)


def test_the_last_primary_goes_on_alone_although_its_controller_restarts(pair: Stage) -> None:
    """The controller had killed mysqld in its group. The next one must still know that: db2 does not return."""
    with pair.writing() as writer:
        with fault(pair, "The other data member is lost"):
            before = mysqld_pid(pair.sandbox, "db1")
            wait_until(lambda: mysqld_pid(pair.sandbox, "db1") not in (None, before), what="mysqld to start again")
            pair.sandbox.kill("db1", Target.CONTROLLER)
            pair.sandbox.start("db1", Target.CONTROLLER)
            pair.wait(lambda s: s.durability.sync_set == ("db1",), "db1 to go on alone")
            assert writer.wait_for(20, 60), pair.story()
        pair.wait_healthy()
    pair.verify(writer)


def test_a_primary_whose_group_hangs_founds_it_again(pair: Stage) -> None:
    """It is alone in its group, and looks healthy. But the thread that accepts its commits has stopped."""
    accepts = "SELECT THREAD_OS_ID FROM performance_schema.threads WHERE NAME LIKE '%applier_module_receiver'"
    with pair.writing() as writer:
        with fault(pair, "The other data member is lost"):
            pair.wait(lambda s: s.durability.sync_set == ("db1",), "db1 to go on alone")
            assert writer.wait_for(20, 60), pair.story()
            with connect(pair.own_endpoint("db1"), connect_timeout=10.0, timeout=30.0) as conn:
                thread = int(conn.scalar(accepts))
            with frozen(thread):
                old = mysqld_pid(pair.sandbox, "db1")
                wait_until(lambda: mysqld_pid(pair.sandbox, "db1") not in (None, old), what="a new mysqld", timeout=120)
                assert writer.wait_for(20, 60), pair.story()
            before = mysqld_pid(pair.sandbox, "db1")
            pair.sandbox.freeze("db1", Target.MYSQLD)  # now it does not answer at all
            wait_until(lambda: mysqld_pid(pair.sandbox, "db1") not in (None, before), what="a new mysqld", timeout=120)
            assert writer.wait_for(20, 60), pair.story()
        pair.wait_healthy()
    pair.verify(writer)


def test_a_lost_member_returns_at_the_moment_in_which_the_other_one_goes_on_alone(pair: Stage) -> None:
    """The log has just locked it out."""
    for isolated in ("db2", "db1"):  # first the other one, then the primary
        pair.make_primary("db1")
        with pair.writing() as writer:
            epoch = pair.status().epoch or 0
            pair.sandbox.partition([[isolated]], one_way=False)
            pair.wait(lambda s, before=epoch: (s.epoch or 0) > before, f"{isolated} to be locked out")
            pair.sandbox.heal()
            assert writer.wait_for(20, 60), pair.story()
            pair.wait_healthy()
        pair.verify(writer)


def test_a_locked_out_member_leaves_a_busy_group_of_two(pair: Stage) -> None:
    """Somebody has let it join by hand. Writes go on, even if the other one loses its majority by that."""
    pair.make_primary("db1")
    locked = f"SELECT COUNT(*) FROM mysql.user WHERE user = '{replication_user('db2')}' AND account_locked = 'Y'"
    with pair.writing() as writer:
        pair.sandbox.stop("db2", Target.CONTROLLER)
        with connect(pair.own_endpoint("db1"), connect_timeout=10.0, timeout=30.0) as first:
            with connect(pair.own_endpoint("db2"), connect_timeout=10.0, timeout=60.0) as second:
                second.execute("STOP GROUP_REPLICATION")
                wait_until(lambda: first.scalar(locked), what="db1 to lock db2 out", timeout=60)
                lock_exactly(first, [], known=["db2"], timeout=10.0)
                second.execute("START GROUP_REPLICATION")
            pair.sandbox.kill("db1", Target.CONTROLLER)  # the next one locks the account again
            pair.sandbox.start("db1", Target.CONTROLLER)
            wait_until(lambda: first.scalar(locked), what="db1 to lock db2 out again", timeout=60)
        pair.sandbox.start("db2", Target.CONTROLLER)
        assert writer.wait_for(20, 90), pair.story()
        pair.wait_healthy()
    pair.verify(writer)


def test_a_primary_is_stopped_while_the_other_members_controller_is_away(pair: Stage) -> None:
    """It leaves the group, which elects the other one. If it was killed, that one would have no majority.

    MySQL's leaving would wait for the session that has locked a table."""
    pair.make_primary("db1")
    with clients_of(pair, "db2") as client, connect_soon(pair) as locker:
        locker.execute("CREATE TABLE locked (id INT PRIMARY KEY)")
        locker.execute("LOCK TABLES locked WRITE")
        pair.sandbox.stop("db2", Target.CONTROLLER)
        pair.sandbox.stop("db1", Target.MYSQLD)
        wait_until(lambda: client.acknowledged, what="db2 to accept writes", timeout=30)
        pair.sandbox.start("db2", Target.CONTROLLER)
        pair.sandbox.start("db1", Target.MYSQLD)
        assert pair.healthy_primary() == "db2", pair.story()
    pair.wait_equal("db2")
    with connect_soon(pair) as conn:
        assert conn.scalar("SELECT COUNT(*) FROM side") >= len(client.acknowledged)
