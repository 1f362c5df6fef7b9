"""Which reports a controller sends, and to whom."""

from __future__ import annotations

import asyncio
from typing import Any, cast

import msgspec

from raftctl.controller.coordination import messages
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.known_members import KnownMembers, MemberList
from raftctl.controller.coordination.leader import Leader
from raftctl.controller.coordination.reporting import Reporter
from raftctl.planner.local import errant_repair
from raftctl.planner.primary.lease import Lease
from raftctl.raftnode.raft_node import RaftNode
from raftctl.reports.facts import Fitness, MemberReport
from raftctl.reports.group_view import GroupView
from raftctl.reports.observation import MySQLObservation
from tests.support.builders.planner_builders import a_replica, a_report, a_state, gtids
from tests.support.waiting import until

STATE = a_state()


class Others:
    """The other members. `got` is what db3 gets."""

    def __init__(self, leader: str = "db3") -> None:
        self.members, self.newest = STATE.members, MemberList(1, STATE.members)
        self.leader = leader
        self.got: list[str] = []
        self.last = b""

    def status(self) -> Others:
        return self

    def send_app(self, peer: str, body: bytes) -> None:
        if peer == "db3":
            self.last = body
            self.got.append("report")

    def heartbeat(self) -> None:
        self.got.append("heartbeat")


def a_reporter(others: Any, *reports: MemberReport) -> Reporter:
    log = ClusterLog(clock=lambda: 0.0)
    log.state = STATE
    left = iter(reports)
    return Reporter(
        me=reports[0].member,
        raft=cast(RaftNode, others),
        leader=Leader(log=log, raft=cast(RaftNode, others), clock=lambda: 0.0),
        known=cast(KnownMembers, others),
        lease=Lease(0.0),
        report=lambda seq: msgspec.structs.replace(next(left), seq=seq),
        extended=lambda _: None,
        missed=lambda: None,
        clock=lambda: 0.0,
    )


def reports_sent(*reports: MemberReport, news_before: int = 0, leader: str = "db3") -> list[int]:
    """Return how many reports db3 got after each round. There was news before round `news_before`.

    The rounds are half a second apart."""
    others = Others(leader)
    reporter = a_reporter(others, *reports)
    sent = []
    for number in range(1, len(reports) + 1):
        if number == news_before:
            reporter.report_now()
        reporter._send(number / 2)
        sent.append(len(others.got))
    return sent


REPLICA = a_report("db2", state=STATE)
PRIMARY = msgspec.structs.replace(a_report("db1", state=STATE), lease_seconds=4.0)


def test_a_replica_leaves_out_every_second_report_without_a_new_observation() -> None:
    assert reports_sent(*[REPLICA] * 5) == [1, 1, 2, 2, 3]


def test_every_new_observation_is_reported() -> None:
    newer = a_report("db2", state=STATE, seen=a_replica(executed="A:1-200"))
    assert reports_sent(REPLICA, newer, REPLICA) == [1, 2, 3]


def test_news_are_always_reported() -> None:
    assert reports_sent(REPLICA, REPLICA, news_before=2) == [1, 2]


def test_a_primary_leaves_out_no_report_because_it_needs_its_lease() -> None:
    assert reports_sent(*[PRIMARY] * 3) == [1, 2, 3]


async def test_the_leaders_heartbeats_follow_its_reports_in_the_same_packet() -> None:
    others = Others()
    running = asyncio.create_task(a_reporter(others, *[PRIMARY] * 1000).run())
    await until(lambda: len(others.got) >= 4)
    running.cancel()
    assert others.got[:4] == ["report", "heartbeat", "report", "heartbeat"]


def news(count: int) -> list[MemberReport]:
    return [a_report("db2", state=STATE, seen=a_replica(executed=f"A:1-{100 + number}")) for number in range(count)]


def test_the_leader_gets_every_report_and_the_others_some() -> None:
    assert reports_sent(*news(5)) == [1, 2, 3, 4, 5]
    assert reports_sent(*news(5), leader="db1") == [1, 1, 2, 2, 3], "a new leader must know every member"


def test_without_a_leader_everybody_gets_every_report() -> None:
    assert reports_sent(*news(5), leader="") == [1, 2, 3, 4, 5]


def test_everybody_gets_every_report_of_the_primary() -> None:
    assert reports_sent(*[PRIMARY] * 3, leader="db2") == [1, 2, 3]


def test_a_report_says_whether_the_primary_is_heard() -> None:
    reporter = a_reporter(Others(), *[REPLICA] * 2)
    for heard in (False, True):
        reporter._send(0.0)
        sent = reporter.leader.book.latest("db2")
        assert sent is not None
        assert sent.hears_primary is heard
        assert sent.unheard == (("db3",) if heard else ("db1", "db3"))
        reporter.heard("db1", PRIMARY)
        reporter.report_now()


def as_received(report: MemberReport) -> MemberReport:
    others = Others()
    a_reporter(others, report)._send(1.0)
    return messages.decode(others.last).report


def with_purged(seen: MySQLObservation) -> MemberReport:
    report = a_report("db1", state=STATE, seen=msgspec.structs.replace(seen, gtid_purged=gtids("A:1-90,B:1-2")))
    return msgspec.structs.replace(report, mysql=msgspec.structs.replace(report.mysql, harmless=gtids("B:2-3")))


def test_of_the_purged_transactions_peers_get_only_the_harmless_ones_which_they_must_commit() -> None:
    whole = with_purged(a_replica(executed="A:1-100,B:1-3"))
    received = as_received(whole)
    assert received.observation.gtid_purged == gtids("B:2")
    for report in (whole, received):
        assert errant_repair.missing(STATE, "db2", REPLICA, {"db1": report}) == gtids("B:2")


def test_peers_get_all_purged_transactions_of_a_member_whose_last_writes_they_may_fetch() -> None:
    source = msgspec.structs.replace(with_purged(a_replica()), fenced_epoch=2, fitness=Fitness(emptied=("shop.t",)))
    assert as_received(source).observation == source.observation


def test_in_a_mysql_group_peers_get_all_purged_transactions() -> None:
    whole = with_purged(msgspec.structs.replace(a_replica(), group=GroupView(server_uuid="")))
    assert as_received(whole).observation == whole.observation
