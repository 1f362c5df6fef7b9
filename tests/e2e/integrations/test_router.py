"""The real MySQL Router follows a group that raftctl has taken over from InnoDB Cluster."""

from __future__ import annotations

import dataclasses
import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftctl.cluster.names import ADMIN_USER
from raftctl.mysql.account_hosts import ADMIN_HOSTS
from raftctl.mysql.connection.client import Connection, Endpoint, connect
from raftctl.sandbox.cluster import AnySandbox, Target
from raftctl.sandbox.distribution import MySQLDistribution
from raftctl.status.entry import Case
from raftctl.status.model import ClusterStatus, Issue, IssueCode
from tests.support.advised import follow, status_text
from tests.support.as_root import UNLOGGED, sql
from tests.support.backups import sandbox_settings
from tests.support.existing_group import application, existing_group, root, stage_on
from tests.support.innodb_cluster import SCHEMA, create_metadata, group_members, instances, listed
from tests.support.programs.router import Router, server_behind, start_router
from tests.support.stage import CALM, WAIT_SECONDS, Stage, reopened, run_raftctl, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns, pytest.mark.timeout(900)]


def make_innodb_cluster(sandbox: AnySandbox, primary: str, app: Endpoint) -> Endpoint:
    """Create the metadata, and return the login with which to bootstrap a Router."""
    with root(sandbox, primary) as conn:
        create_metadata(conn, group_name(conn), group_members(conn))
        conn.execute("CREATE USER dba IDENTIFIED BY %s", (app.password,))
        conn.execute("GRANT ALL ON *.* TO dba WITH GRANT OPTION")
    return dataclasses.replace(app, user="dba")


def group_name(conn: Connection) -> str:
    return str(conn.scalar("SELECT @@group_replication_group_name"))


def run(stage: Stage, *arguments: str) -> None:
    done = stage.raftctl(*arguments, timeout=300.0)
    assert done.returncode == 0, (done, stage.story())


def uuid_of(stage: Stage, member: str) -> str:
    return str(sql(stage, member, "SELECT @@server_uuid")[0][0])


def assert_leads_to(stage: Stage, router: Router, primary: str) -> None:
    """Router leads to the primary, and a write through it succeeds."""
    wanted, door = uuid_of(stage, primary), router.writes(stage.login)
    wait_until(lambda: server_behind(door) == wanted, what=f"Router leads to {primary}", timeout=WAIT_SECONDS)
    with connect(door, connect_timeout=30.0, timeout=30.0) as conn:
        wait_until(lambda: not conn.scalar("SELECT @@read_only"), what="it is writable", timeout=WAIT_SECONDS)
        conn.execute(f"CREATE TABLE IF NOT EXISTS {stage.database}.routed (id SERIAL PRIMARY KEY)")
        assert conn.execute(f"INSERT INTO {stage.database}.routed VALUES ()") == 1


def assert_follows(stage: Stage, router: Router, primary: str) -> None:
    """With all members in the group, the metadata list exactly those."""
    assert_leads_to(stage, router, primary)
    with root(stage.sandbox, primary) as conn:
        wait_until(lambda: listed(conn) == sorted(group_members(conn).items()), what="the metadata list the group")


def issue_in(status: ClusterStatus) -> Issue | None:
    return next((issue for issue in status.issues if issue.code is IssueCode.ROUTER_METADATA), None)


def wait_renamed(stage: Stage) -> str:
    """Wait until the new name is the only problem besides the data that a restore has kept. Return the primary."""

    def cases(status: ClusterStatus) -> list[Case | None]:
        return [issue.case for issue in status.issues if issue.code is not IssueCode.DATA_KEPT]

    status = stage.wait(lambda s: cases(s) == [Case.GROUP_RENAMED], "only the new name is left", timeout=150)
    assert status.primary
    return status.primary


@pytest.fixture(scope="class")
def adopted(distribution: MySQLDistribution) -> Iterator[tuple[Stage, Router]]:
    """Router runs from before raftctl came."""
    with existing_group(stack="MYSQL") as sandbox:
        dba = make_innodb_cluster(sandbox, "db1", application(sandbox, "db1"))
        with start_router(dba) as router:
            with root(sandbox, "db1") as conn:
                before = instances(conn)
            done = run_raftctl(sandbox, "-o", "json", "bootstrap", "--yes", timeout=300)
            assert done.returncode == 0, done
            assert [found for found in json.loads(done.stdout)["warnings"] if found["check"] == "data"] == []
            stage = stage_on(sandbox)
            assert_follows(stage, router, stage.healthy_primary())
            with root(sandbox, "db1") as conn:
                assert instances(conn) == before
            yield stage, router


class TestAnAdoptedCluster:
    @pytest.fixture
    def stage(self, adopted: tuple[Stage, Router]) -> Stage:
        return reopened(adopted[0])

    @pytest.fixture
    def router(self, adopted: tuple[Stage, Router]) -> Router:
        return adopted[1]

    def test_a_drained_member_gets_no_readers(self, stage: Stage, router: Router) -> None:
        primary = stage.healthy_primary()
        drained, other = (name for name in members(stage) if name != primary)

        def wait_for_readers_on(*names: str) -> None:
            """Router takes the secondaries in turn."""
            wanted, door = {uuid_of(stage, name) for name in names}, router.reads(stage.login)
            what = f"readers go to {names}"
            wait_until(lambda: {server_behind(door) for _ in range(4)} == wanted, what=what, timeout=WAIT_SECONDS)

        wait_for_readers_on(drained, other)
        run(stage, "member", "drain", drained, "--yes")
        wait_for_readers_on(other)
        run(stage, "member", "undrain", drained, "--yes")
        wait_for_readers_on(drained, other)

    def test_a_new_member_takes_over_and_a_removed_one_returns(self, stage: Stage, router: Router) -> None:
        old, new = stage.healthy_primary(), stage.sandbox.add(witness=False)
        stage = reopened(stage)
        run(stage, "member", "add", new, "--yes")
        stage.make_primary(new)
        assert_follows(stage, router, new)

        run(stage, "member", "remove", old, "--yes")
        assert_follows(stage, router, new)
        with root(stage.sandbox, new) as conn:
            assert len(listed(conn)) == 3

        run(stage, "member", "add", old, "--yes")  # with the data that it has
        stage.make_primary(old)
        assert_follows(stage, router, old)

    def test_a_rebuilt_member_keeps_its_row_and_takes_over(self, stage: Stage, router: Router) -> None:
        primary = stage.healthy_primary()
        name = next(member for member in members(stage) if member != primary)
        old = uuid_of(stage, name)
        labelled = f"UPDATE {SCHEMA}.instances SET instance_name = 'by the DBA' WHERE mysql_server_uuid = '{old}'"
        sql(stage, primary, labelled)
        run(stage, "member", "rebuild", name, "--yes")
        stage.make_primary(name)
        assert uuid_of(stage, name) != old
        assert_follows(stage, router, name)
        with root(stage.sandbox, name) as conn:
            labels = {row["mysql_server_uuid"]: row["label"] for row in instances(conn)}
        assert labels[uuid_of(stage, name)] == "by the DBA"

    def test_a_failover_and_a_blackout(self, stage: Stage, router: Router) -> None:
        old, names = stage.healthy_primary(), members(stage)
        with root(stage.sandbox, old) as conn:
            before = instances(conn)
        stage.sandbox.kill(old, Target.HOST)
        assert_leads_to(stage, router, str(stage.wait_new_primary(old).primary))
        stage.sandbox.start(old, Target.HOST)
        stage.wait_healthy()

        for act in (stage.sandbox.kill, stage.sandbox.start):
            for name in names:
                act(name, Target.HOST)
        primary = stage.healthy_primary()
        assert_follows(stage, router, primary)
        with root(stage.sandbox, primary) as conn:
            assert instances(conn) == before
            assert conn.scalar(f"SELECT group_name FROM {SCHEMA}.v2_gr_clusters") == group_name(conn)

    def test_of_several_primaries_one_mends_the_metadata(self, stage: Stage, router: Router) -> None:
        def wait_for_mode(mode: str) -> None:
            query = f"SELECT primary_mode FROM {SCHEMA}.clusters"
            wait_until(lambda: sql(stage, stage.healthy_primary(), query) == ((mode,),), what=mode, timeout=60)

        run(stage, "config", "set", "group.single_primary_mode=false", "--yes")
        wait_for_mode("mm")
        with root(stage.sandbox, stage.healthy_primary()) as conn:
            conn.execute(f"DELETE FROM {SCHEMA}.instances ORDER BY instance_id LIMIT 1")
            wait_until(lambda: listed(conn) == sorted(group_members(conn).items()), what="the row is back", timeout=60)
        run(stage, "config", "undo", "--yes")
        wait_for_mode("pm")
        assert_follows(stage, router, stage.healthy_primary())

    def test_status_has_the_error_while_a_lock_keeps_a_row_out(self, stage: Stage, router: Router) -> None:
        primary = stage.healthy_primary()
        with root(stage.sandbox, primary) as locker:
            locker.execute("START TRANSACTION")
            locker.query(f"SELECT * FROM {SCHEMA}.clusters FOR SHARE")
            own = uuid_of(stage, primary)
            sql(stage, primary, f"DELETE FROM {SCHEMA}.instances WHERE mysql_server_uuid <> '{own}' LIMIT 1")
            status = stage.wait(issue_in, "status warns")
            [issue] = status.issues
            assert (status.health, issue.case, "MySQL error 3572" in issue.text) == ("degraded", None, True)
            assert stage.raftctl("check", "availability").returncode == 0
        assert_follows(stage, router, stage.healthy_primary())

    def test_bootstrap_grants_what_the_account_of_an_earlier_release_lacks(self, stage: Stage, router: Router) -> None:
        primary = stage.healthy_primary()
        accounts = ", ".join(f"{ADMIN_USER}@'{host}'" for host in ADMIN_HOSTS)
        revoke = f"REVOKE SELECT, INSERT, UPDATE, DELETE, GRANT OPTION ON {SCHEMA}.* FROM {accounts}"
        sql(stage, primary, UNLOGGED[0], revoke, f"REVOKE SELECT ON *.* FROM {accounts}")
        follow(stage, IssueCode.ROUTER_METADATA, "bootstrap")
        assert_follows(stage, router, stage.healthy_primary())

    def test_after_force_members_it_runs_on_and_the_advice_lets_a_new_one_in(
        self, stage: Stage, router: Router
    ) -> None:
        survivor = stage.healthy_primary()
        lost = [name for name in members(stage) if name != survivor]
        for name in lost:
            stage.sandbox.kill(name, Target.HOST)
        stage.wait(lambda s: not s.quorum.ok and not stage.takes_a_write(survivor), "the majority is lost")
        plan = ("force-members", survivor, "--dry-run")  # writes stop as soon as MySQL misses two of the three
        wait_until(lambda: stage.raftctl(*plan).returncode == 0, what="the group has missed all three", timeout=60)
        run(stage, "force-members", survivor, "--confirm", "sandbox")
        assert_leads_to(stage, router, survivor)
        for name in lost:
            stage.sandbox.start(name, Target.HOST)
        primary = wait_renamed(stage)
        router.stop()
        router.start()
        assert_follows(stage, router, primary)

        [statement] = re.findall(r"`(UPDATE [^`]+)`", status_text(stage, "--all"))
        sql(stage, primary, statement)
        router.stop()
        router.bootstrap(dataclasses.replace(stage.endpoint(primary), user="dba"))
        router.start()
        assert_follows(stage, router, stage.healthy_primary())


def members(stage: Stage) -> list[str]:
    return [row.name for row in stage.wait_healthy().members]


def test_it_follows_the_lone_primary_of_two_and_a_restore(distribution: MySQLDistribution, tmp_path: Path) -> None:
    """Both rename the group. Here the metadata are younger than raftctl's account."""
    settings = ("engine=group", "durability_policy=available", *CALM, *sandbox_settings(tmp_path))
    with start_stage(namespaces=False, nodes=2, witnesses=1, settings=settings) as stage:
        old = stage.healthy_primary()
        with start_router(make_innodb_cluster(stage.sandbox, old, stage.endpoint(old))) as router:
            assert_follows(stage, router, old)
            run(stage, "backup", "create", "--yes")

            [other] = set(stage.status().durability.sync_set or ()) - {old}
            stage.sandbox.kill(other, Target.HOST)
            stage.wait(issue_in, f"{old} goes on alone, under a new name")
            assert_leads_to(stage, router, old)
            stage.sandbox.start(other, Target.HOST)
            primary = wait_renamed(stage)
            assert_follows(stage, router, primary)
            with root(stage.sandbox, primary) as conn:
                name = group_name(conn)

            run(stage, "restore", "--latest", "--yes")
            primary = wait_renamed(stage)
            assert_follows(stage, router, primary)
            with root(stage.sandbox, primary) as conn:
                assert group_name(conn) != name
