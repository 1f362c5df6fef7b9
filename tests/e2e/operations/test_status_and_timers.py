"""The claims of `status`, and changing the Raft timers, on a running semi-sync cluster."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest

from raftctl.mysql.connection.client import connect
from raftctl.reports.facts import MemberFacts
from raftctl.sandbox.base import Target
from raftctl.sandbox.distribution import MySQLDistribution
from raftctl.status.entry import Case
from raftctl.status.model import ClusterStatus, IssueCode
from raftctl.status.steps import AWAY, advice
from tests.support.advised import follow, on_the_screen
from tests.support.stage import CALM, Stage, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql]


@pytest.fixture(scope="module")
def cluster(distribution: MySQLDistribution) -> Iterator[Stage]:
    with start_stage(namespaces=False, settings=CALM) as made:
        yield made


def single_points(status: ClusterStatus) -> set[str | None]:
    return {issue.member for issue in status.issues if issue.code is IssueCode.SINGLE_POINT_OF_FAILURE}


def excluded(status: ClusterStatus) -> dict[str | None, str]:
    """Return the member that each excluded host must reach before it is started."""
    return {issue.member: issue.detail for issue in status.issues if issue.case is Case.EXCLUDED}


def succeeds(stage: Stage, *arguments: str) -> str:
    done = stage.raftctl(*arguments)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def wait_for_timeout(stage: Stage, seconds: float) -> None:
    """Wait until all members know this election timeout, and the primary's lease fits it."""

    def is_in_force() -> bool:
        answers = stage.cluster.fetch_all("/v1/member", None, MemberFacts).values()
        known = [one for one in answers if isinstance(one, MemberFacts)]
        leases = [one.report.lease_seconds or 0.0 for one in known if one.node == one.state.primary]
        agree = [one.state.settings.election_timeout for one in known] == [seconds] * 3
        return agree and len(leases) == 1 and 3 * seconds < leases[0] <= 4 * seconds

    wait_until(is_in_force, what=f"an election timeout of {seconds} s", timeout=30)


def test_a_healthy_cluster_under_load_keeps_its_claims(cluster: Stage) -> None:
    cluster.wait_healthy()
    with cluster.writing() as writer:
        for _ in range(15):
            assert writer.wait_for(3, 30)
            status = cluster.status()
            assert (single_points(status), status.failures_tolerated, status.at_risk.transactions) == (set(), 1, 0)


def test_the_timers_change_under_a_writer_and_outlast_restarts(cluster: Stage) -> None:
    before = cluster.wait_healthy()
    assert cluster.raftctl("config", "set", "raft.election_timeout=1h", "--yes").returncode == 2
    with cluster.writing(patience=30.0) as writer:
        succeeds(cluster, "config", "set", "raft.election_timeout=10s", "raft.heartbeat_interval=4s", "--yes")
        wait_for_timeout(cluster, 10.0)
        succeeds(cluster, "config", "set", "raft.election_timeout=2s", "raft.heartbeat_interval=200ms", "--yes")
        wait_for_timeout(cluster, 2.0)
        assert writer.wait_for(20, 30)
        succeeds(cluster, "config", "undo", "--yes")
        wait_for_timeout(cluster, 10.0)
        assert cluster.status().term == before.term
        for name in cluster.sandbox.layout.names:
            cluster.sandbox.kill(name, Target.CONTROLLER)
            cluster.sandbox.start(name, Target.CONTROLLER)
            cluster.wait_healthy()
        wait_for_timeout(cluster, 10.0)
    assert (cluster.status().epoch, writer.errors) == (before.epoch, [])
    cluster.verify(writer)
    term = cluster.status().term
    succeeds(cluster, "bootstrap", "--yes")
    assert cluster.status().term == term, "no controller was restarted"
    shown = json.loads(succeeds(cluster, "config", "show", "-o", "json"))
    assert (shown["number"], shown["differs"]) == (3, ["raft.election_timeout", "raft.heartbeat_interval"])
    succeeds(cluster, "config", "set", "raft.election_timeout=3s", "raft.heartbeat_interval=300ms", "--yes")
    wait_for_timeout(cluster, 3.0)


def test_a_failing_applier_makes_the_primary_a_single_point(cluster: Stage) -> None:
    primary = cluster.healthy_primary()
    replica = next(name for name in cluster.sandbox.layout.names if name != primary)

    def only_on_the_replica(statement: str) -> None:
        with connect(cluster.own_endpoint(replica), connect_timeout=30.0, timeout=30.0) as conn:
            for sql in ("SET sql_log_bin = 0", "SET GLOBAL super_read_only = OFF", statement):
                conn.execute(sql)
            conn.execute("SET GLOBAL super_read_only = ON")

    only_on_the_replica("CREATE USER twice")
    with connect(cluster.own_endpoint(primary), connect_timeout=30.0, timeout=30.0) as conn:
        conn.execute("CREATE USER twice")
    status = cluster.wait(single_points, "status names a single point of failure", 20)
    assert (single_points(status), status.failures_tolerated) == ({primary}, 0)
    assert cluster.raftctl("check").returncode == 1
    assert json.loads(succeeds(cluster, "explain", "-o", "json"))["serving"] is False
    follow(cluster, IssueCode.REPLICA_NOT_REPLICATING, "member rebuild *", member=replica)
    assert cluster.wait_healthy().failures_tolerated == 1


def test_after_force_members_nobody_is_told_to_wait_for_dead_hosts(cluster: Stage) -> None:
    """This is the last test: it leaves one member."""
    survivor = cluster.healthy_primary()
    succeeds(cluster, "config", "set", "raft.election_timeout=4s", "--yes")
    wait_for_timeout(cluster, 4.0)
    dead = [name for name in cluster.sandbox.layout.names if name != survivor]
    for name in dead:
        cluster.sandbox.kill(name, Target.HOST)
    cluster.wait(lambda s: not s.quorum.ok, "the quorum is lost", 30)
    succeeds(cluster, "force-members", survivor, "--confirm", cluster.cluster.name)
    status = cluster.wait(lambda s: s.quorum.ok and s.phase == "steady", "the survivor goes on", 30)
    advised = {one.member: advice(one, status) for one in status.issues if one.code is IssueCode.NOT_A_VOTER}
    assert advised == {name: AWAY.format(member=name) for name in dead}
    status = cluster.wait(lambda s: len(excluded(s)) == len(dead), "the excluded hosts are named", 30)
    assert excluded(status) == dict.fromkeys(dead, survivor)
    warning = IssueCode.MEMBER_UNREACHABLE.entry.cases[Case.EXCLUDED].advice.format(detail=survivor)
    assert warning in on_the_screen(cluster, "next")
    shown = json.loads(succeeds(cluster, "config", "show", "-o", "json"))
    assert shown["settings"]["raft.election_timeout"] == "4s"
