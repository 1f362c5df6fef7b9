"""Group Replication: founding, joining, leaving, changing the primary, and groups that lost their majority."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.names import FENCER_USER
from raftctl.cluster.state import Engine
from raftctl.controller.mysqld import observer as observer_module
from raftctl.controller.mysqld.executor import ActionExecutor
from raftctl.controller.mysqld.observer import Observer
from raftctl.errors import MySQLError
from raftctl.mysql.accounts import lock_exactly, unlogged_and_writable
from raftctl.mysql.blockers import free_applier, free_writers
from raftctl.mysql.connection.client import connect
from raftctl.mysql.connection.errors import ConnectionLost, ConnectTimeout, StatementTimeout
from raftctl.mysql.connection.sessions import sessions_of
from raftctl.mysql.fencing import allow_writes, is_read_only, set_super_read_only
from raftctl.mysql.group.plugin import configure, force_members, found, join, leave, read_view, set_primary
from raftctl.mysql.observe.probe import ACCOUNTS_LOCKED, observe
from raftctl.mysql.sources.channel import one_worker
from raftctl.reports.group_view import GroupState, GroupView
from tests.integration.mysql.test_client import over_tcp
from tests.support.builders.planner_builders import a_state
from tests.support.group_members import (
    account,
    found_group,
    group_address,
    join_group,
    settings,
    start_servers,
)
from tests.support.mysql_members import DEADLINE_S, MySQLMember, Writers, executed, lose_the_end, values
from tests.support.mysqld import MySQLFactory
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql

_REFUSED = "MY-013780"  # ER_GRP_RPL_MYSQL_NETWORK_PROVIDER_CLIENT_ERROR_CONN_ERR: no connection to another member


@pytest.fixture(scope="module")
def members(module_mysqld_factory: MySQLFactory) -> list[MySQLMember]:
    db1, db2 = started = start_servers(module_mysqld_factory, "db1", "db2")
    found_group(db1, db2)
    return started


@pytest.fixture
def group(members: list[MySQLMember]) -> list[MySQLMember]:
    """db1, which is the primary, and db2. Each test leaves both in their group."""
    with members[0].admin() as admin:
        set_primary(admin, server_uuid(members[0]), running_transactions_seconds=1, timeout=DEADLINE_S)
    return members


def server_uuid(member: MySQLMember) -> str:
    with member.admin() as admin:
        return read_view(admin).server_uuid


def wait_for_lost_majority(member: MySQLMember) -> None:
    with member.admin() as admin:
        wait_until(lambda: not read_view(admin).has_majority, what=f"{member.name} to notice the lost majority")


def test_a_primary_shows_whether_a_stopping_member_has_held_its_writes(mysqld_factory: MySQLFactory) -> None:
    (db1,) = start_servers(mysqld_factory, "db1")
    found_group(db1)
    with db1.admin() as admin, db1.root() as root, over_tcp(db1, user=FENCER_USER) as fencer:
        assert set_super_read_only(fencer, timeout=DEADLINE_S)
        with unlogged_and_writable(admin):
            pass
        assert read_view(admin).was_held
        allow_writes(admin)
        root.execute("SET GLOBAL super_read_only = ON")
        assert not read_view(admin).was_held


def test_the_workers_come_back_after_a_start_that_timed_out(group: list[MySQLMember]) -> None:
    workers = "SELECT @@GLOBAL.replica_parallel_workers"
    with group[0].admin() as admin, group[0].root() as root:
        before, session = root.scalar(workers), admin.thread_id

        def start_slowly() -> None:
            with one_worker(admin):
                assert root.scalar(workers) == 1
                admin.execute("DO SLEEP(60)", timeout=0.2)

        with pytest.raises(StatementTimeout):
            start_slowly()
        assert root.scalar(workers) == before > 1
        assert session not in sessions_of(root, admin.endpoint.user)


def test_a_group_from_founding_to_leaving(mysqld_factory: MySQLFactory, writers: Writers) -> None:
    db1, db2 = start_servers(mysqld_factory, "db1", "db2")
    with db1.admin() as first, db2.admin() as second:
        assert read_view(first).state is GroupState.OFFLINE
        found_group(db1, db2)
        found(first, account(db1), timeout=DEADLINE_S)
        join(second, account(db2), timeout=DEADLINE_S)
        configure(second, settings(db2, db1), {"member_expel_timeout": "0"}, timeout=DEADLINE_S)
        assert not first.scalar("SELECT @@GLOBAL.group_replication_bootstrap_group")

        writers.write(db1, 1).result(timeout=DEADLINE_S)
        wait_until(lambda: values(db2) == [1], what="db2 to apply it")
        view = read_view(second)
        assert {member.server_uuid for member in view.members} == {server_uuid(db1), server_uuid(db2)}
        assert {member.address for member in view.members} == {group_address(db1), group_address(db2)}
        assert view.primary is not None
        assert view.primary.server_uuid == server_uuid(db1)
        assert (view.has_majority, view.is_primary, view.view_id) == (True, False, read_view(first).view_id)
        assert view.gtid_received
        assert view.gtid_received <= GTIDSet.parse(executed(db1))

        for _ in range(2):
            set_primary(first, view.server_uuid, running_transactions_seconds=1, timeout=DEADLINE_S)
        assert read_view(second).is_primary
        lock_exactly(second, ["db1"], known=["db1", "db2"], timeout=DEADLINE_S)
        writers.write(db2, 2).result(timeout=DEADLINE_S)
        wait_until(lambda: values(db1) == [1, 2], what="db1 to apply it: a lock does not remove a member")
        lock_exactly(second, [], known=["db1", "db2"], timeout=DEADLINE_S)  # see `leave`

        for _ in range(2):
            leave(first, timeout=DEADLINE_S)
        assert read_view(first).state is GroupState.OFFLINE
        assert not read_view(first).has_majority
        wait_until(lambda: len(read_view(second).members) == 1, what="db2 to be alone")

        with db1.root() as root:
            root.execute("SET GLOBAL super_read_only = OFF")
            root.execute("LOCK TABLES t.t WRITE")  # the plugin waits for it to turn super_read_only on
            with pytest.raises(StatementTimeout):
                found(first, account(db1), timeout=2)
            assert not root.scalar("SELECT @@GLOBAL.group_replication_bootstrap_group")


def test_a_member_that_leaves_never_looks_like_a_group_of_its_own(group: list[MySQLMember]) -> None:
    """The leader would lock out the other one, which goes on without it, and forget its writes."""
    db1, db2 = group

    def views_until_left() -> Iterator[GroupView]:
        with db1.admin() as admin:
            while (view := read_view(admin, timeout=DEADLINE_S)).members:
                yield view

    with ThreadPoolExecutor() as pool, db1.admin() as admin:
        watching = [pool.submit(lambda: list(views_until_left())) for _ in range(3)]
        leave(admin, timeout=DEADLINE_S)
        seen = [view for watcher in watching for view in watcher.result()]
    assert [view for view in seen if len(view.members) == 1] == []
    with db2.admin() as admin:
        wait_until(lambda: len(read_view(admin).members) == 1, what="db2 to be alone")
    join_group(db1, db2)


def test_the_survivor_of_two_goes_on_alone(mysqld_factory: MySQLFactory, writers: Writers) -> None:
    db1, db2 = start_servers(mysqld_factory, "db1", "db2")
    found_group(db1, db2)
    db2.server.kill()
    commit = writers.write(db1, 1)
    wait_for_lost_majority(db1)
    with db1.admin() as admin:
        assert read_view(admin).is_primary
        assert not commit.done()
        with pytest.raises(MySQLError, match="is not among the forced members"):
            force_members(admin, [group_address(db2)], timeout=DEADLINE_S)
        for _ in range(2):
            force_members(admin, [group_address(db1)], timeout=2 * DEADLINE_S)
        assert not admin.scalar("SELECT @@GLOBAL.group_replication_force_members")
    assert commit.result(timeout=DEADLINE_S) == 1


def test_the_controller_sees_a_lost_majority_while_an_account_statement_waits(
    mysqld_factory: MySQLFactory, writers: Writers, monkeypatch: pytest.MonkeyPatch
) -> None:
    """MySQL then refuses all new sessions, and queries of others hang. So nothing else could free this server."""
    db1, db2 = start_servers(mysqld_factory, "db1", "db2")
    found_group(db1, db2)
    monkeypatch.setattr(observer_module, "GROUP_PROBE_SECONDS", DEADLINE_S)  # a second session would be refused
    with db1.admin() as admin:
        observer = Observer(endpoint=admin.endpoint, patience=lambda: 2.0, with_group=lambda: True)
        assert observer.probe().observation
        db2.server.kill()
        admin.execute("USE performance_schema")
        statement = writers.execute(db1.root(), "CREATE USER hang IDENTIFIED BY 'x'")
        # a probe that reads the variables in this very moment would wait, too
        wait_until(lambda: admin.scalar(f"SELECT {ACCOUNTS_LOCKED}"), what="the statement to lock the accounts")

    def sees_lost_majority() -> bool:
        probe = observer.probe()
        assert probe.observation, probe
        assert probe.observation.group
        return not probe.observation.group.has_majority

    wait_until(sees_lost_majority, what="db1 to notice the lost majority")
    assert not statement.done()
    with pytest.raises(ConnectTimeout):
        connect(admin.endpoint, connect_timeout=1.0)
    db1.server.kill()
    assert isinstance(statement.exception(timeout=DEADLINE_S), ConnectionLost)


def test_a_complete_outage(mysqld_factory: MySQLFactory, writers: Writers, tmp_path: Path) -> None:
    """The founder applies what it had only received, and the old primary is rebuilt from it."""
    db1, db2 = start_servers(mysqld_factory, "db1", "db2")
    found_group(db1, db2)
    with db2.root() as root:
        root.execute("LOCK TABLES t.t READ")  # stops the applier
        writers.write(db1, 1).result(timeout=DEADLINE_S)
        written = GTIDSet.parse(executed(db1))
        lacks = written - GTIDSet.parse(executed(db2))
        with db2.admin() as admin:
            wait_until(lambda: lacks <= read_view(admin).gtid_received, what="db2 to receive the write")
        db1.server.kill()
        db2.server.restart()
    with db2.admin() as admin:
        applied = GTIDSet.parse(executed(db2))
        assert applied < written == applied | read_view(admin).gtid_received
        log = SimpleNamespace(state=a_state(engine=Engine.GROUP))
        context: Any = SimpleNamespace(
            endpoint=admin.endpoint, log=log, directory=tmp_path, cluster_id="c1", services=None
        )
        unused: Any = None
        executor = ActionExecutor(
            context, authorities=unused, unsynced=unused, relaxed=unused, spare=list, cloning=unused, kill=unused
        )
        assert executor.executed()[0] == written
    found_group(db2)
    assert values(db2) == [1]

    db1.server.start()
    with db1.admin() as admin:
        configure(admin, settings(db1, db2), timeout=DEADLINE_S)
        join(admin, account(db1), clone=True, timeout=DEADLINE_S)
    assert db1.server.wait_exit() == 16
    db1.server.start()
    join_group(db1, db2)
    assert values(db1) == [1]


def test_an_old_primary_that_wakes_up_beside_a_new_group(mysqld_factory: MySQLFactory, writers: Writers) -> None:
    """It would take the restarted servers for its old majority. They lock its account before they start the group."""
    db1, db2, db3 = start_servers(mysqld_factory, "db1", "db2", "db3")
    found_group(db1, db2, db3)
    db1.server.freeze()
    for member in (db2, db3):
        member.server.restart()
        with member.admin() as admin:
            lock_exactly(admin, ["db1"], known=["db1", "db2", "db3"], timeout=DEADLINE_S)
    found_group(db2, db3)
    db1.server.thaw()
    lost = writers.write(db1, 1)
    wait_until(lambda: db1.server.error_log.count(_REFUSED) >= 2, what="db2 and db3 to refuse db1")
    writers.write(db2, 2).result(timeout=DEADLINE_S)
    wait_until(lambda: values(db3) == [2], what="the new group to go on")
    assert not lost.done()
    assert values(db1) == []


def test_a_member_that_is_elected_while_its_accounts_change_stays_writable(group: list[MySQLMember]) -> None:
    db1, db2 = group
    with db1.admin() as first, db2.admin() as second:
        with unlogged_and_writable(second):
            set_primary(first, server_uuid(db2), running_transactions_seconds=3, timeout=DEADLINE_S)
            wait_until(lambda: not second.scalar("SELECT @@GLOBAL.read_only"), what="db2 to be writable")
        assert not second.scalar("SELECT @@GLOBAL.read_only")


def test_a_change_of_accounts_does_not_open_a_primary_that_is_read_only(group: list[MySQLMember]) -> None:
    """An elected primary is read-only until it has applied everything that it received."""
    with group[0].admin() as first:
        first.execute("SET GLOBAL super_read_only = ON")
        with unlogged_and_writable(first):
            assert not first.scalar("SELECT @@GLOBAL.super_read_only")
        is_closed = is_read_only(first, timeout=DEADLINE_S)
        first.execute("SET GLOBAL read_only = OFF")
        assert is_closed


def test_a_clients_table_lock_on_the_old_primary_can_be_ended(group: list[MySQLMember], writers: Writers) -> None:
    """MySQL waits for that client, and refuses most queries meanwhile."""
    db1, db2 = group
    with db1.root() as holder, db1.admin() as first, db2.admin() as second, ThreadPoolExecutor() as pool:
        holder.execute("LOCK TABLES t.t WRITE")
        change = pool.submit(set_primary, second, server_uuid(db2), running_transactions_seconds=1, timeout=DEADLINE_S)
        wait_until(lambda: is_refused(db1), what="db1 to refuse queries")
        wait_until(lambda: observe(first).super_read_only, what="db1 to begin to become read-only")
        assert not observe(first).read_only
        assert free_writers(first, timeout=DEADLINE_S) == ["root@localhost"]
        assert free_applier(first, timeout=DEADLINE_S) == []
        change.result(timeout=DEADLINE_S)
        wait_until(lambda: observe(second).writable, what="db2 to accept writes")


def is_refused(member: MySQLMember) -> bool:
    with member.root() as root:
        try:
            root.query("SELECT * FROM (SELECT 1) AS derived")
        except MySQLError as error:
            return "have been blocked" in str(error)
        return False


def test_a_clients_table_lock_on_a_new_primary_can_be_ended(group: list[MySQLMember], writers: Writers) -> None:
    """Until it has applied everything, MySQL lets most queries wait."""
    db1, db2 = group
    with db2.root() as holder, db1.admin() as first, db2.admin() as second, ThreadPoolExecutor() as pool:
        holder.execute("LOCK TABLES t.t READ")
        writers.write(db1, 1).result(timeout=DEADLINE_S)
        uuid = server_uuid(db2)
        change = pool.submit(set_primary, first, uuid, running_transactions_seconds=1, timeout=2 * DEADLINE_S)
        wait_until(lambda: read_view(second).is_primary, what="db2 to be elected")
        assert observe(second).read_only
        ended = wait_until(lambda: free_applier(second, timeout=DEADLINE_S), what="the applier to wait for the client")
        assert ended == ["root@localhost"]
        change.result(timeout=DEADLINE_S)
        wait_until(lambda: observe(second).writable, what="db2 to accept writes")


def test_a_member_joins_when_clients_leave_a_connection_free(group: list[MySQLMember], writers: Writers) -> None:
    """The group's own connections need none of `max_connections`, but copying the missing transactions does."""
    db1, db2 = group
    with db2.admin() as admin:
        leave(admin, timeout=DEADLINE_S)
    writers.write(db1, 1).result(timeout=DEADLINE_S)
    with contextlib.ExitStack() as clients:
        with db1.root() as root:
            root.execute("SET GLOBAL max_connections = 20")
        with contextlib.suppress(MySQLError):  # too many connections
            while True:
                clients.enter_context(db1.app())
        with db2.admin() as admin:
            configure(admin, settings(db2, db1), timeout=DEADLINE_S)
            join(admin, account(db2), timeout=DEADLINE_S)
            assert read_view(admin).state is GroupState.RECOVERING
    with db2.admin() as admin:
        wait_until(lambda: read_view(admin).state is GroupState.ONLINE, what="db2 to be online")
    with db1.root() as root:
        root.execute("SET GLOBAL max_connections = DEFAULT")


@pytest.mark.parametrize("zeros", [False, True], ids=["shorter", "zeros"])
def test_a_power_failure_of_all_members(mysqld_factory: MySQLFactory, writers: Writers, zeros: bool) -> None:
    """A member gets again what its relay log lost: MySQL does not sync that file after each transaction."""
    db1, db2 = start_servers(mysqld_factory, "db1", "db2")
    found_group(db1, db2)
    with db2.root() as root, db2.admin() as admin:
        root.execute("LOCK TABLES t.t READ")  # stops the applier
        for value in range(20):
            writers.write(db1, value).result(timeout=DEADLINE_S)
        lacks = GTIDSet.parse(executed(db1)) - GTIDSet.parse(executed(db2))
        wait_until(lambda: lacks <= read_view(admin).gtid_received, what="db2 to receive everything")
        db1.server.kill()
        lose_the_end(db2, max(db2.server.datadir.glob("*group_replication_applier.0*")), zeros=zeros)
    db1.server.start()
    found_group(db1, db2)
    wait_until(lambda: values(db2) == list(range(20)), what="db2 to have everything")
