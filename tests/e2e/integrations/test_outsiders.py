"""Replicas and CDC readers that are not members: docs/operate/replication.md."""

from __future__ import annotations

import contextlib
import json
import threading
import time

import pytest
from pymysqlreplication import BinLogStreamReader
from pymysqlreplication.event import GtidEvent
from pymysqlreplication.row_event import WriteRowsEvent

from raftctl.cluster.gtid import GTIDSet
from raftctl.mysql.connection.client import connect
from raftctl.mysql.replication.semisync import waits_for
from raftctl.sandbox.cluster import Target
from raftctl.sandbox.writer import TABLE
from raftctl.status.model import IssueCode
from tests.support.hand_made import sandbox_sql
from tests.support.programs import outside_replica as outside
from tests.support.stage import clients_of
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns, pytest.mark.timeout(400)]

SETTINGS = ("raft.election_timeout=1500ms",)  # a failover waits for the lease here
CDC_SERVER_ID = 4242


@pytest.fixture(scope="module")
def replica(stage):
    with outside.outside_replica(stage, None, semi_sync=True, applies=False, reconnects=False) as made:
        yield made


def acks_of(stage, member):
    with connect(stage.own_endpoint(member), connect_timeout=10.0, timeout=10.0) as conn:
        return waits_for(conn, timeout=10.0)


def attach(stage, replica):
    primary = stage.healthy_primary()
    replica.point_to(primary)
    wait_until(lambda: acks_of(stage, primary) == 2, what="the outsider is counted")
    return primary, [name for name in stage.sandbox.layout.names if name != primary]


def test_an_outsider_never_acknowledges_in_a_members_place(stage, replica):
    """A partition leaves it with the primary. Then it goes, and what it has acknowledged must not count either."""
    with stage.writing() as writer:
        old, others = attach(stage, replica)
        status = stage.printed_status()
        (listed,) = status["outsiders"]
        assert listed.pop("address")
        assert listed == {"member": old, "user": outside.USER, "server_id": replica.server_id, "acknowledges": True}
        assert [(one["code"], one["member"]) for one in status["issues"]] == [("outsider-acknowledges", old)]
        with clients_of(stage, old) as at_old:
            wait_until(lambda: at_old.acknowledged, what="a write")
            stage.sandbox.partition([[old], others], one_way=False)
            cut_at = time.monotonic()
            wait_until(lambda: not replica.received() <= stage.executed(old), what="only the outsider has a write")
            replica.stop()
            stage.wait_new_primary(old)
            assert writer.wait_for(20, 60), stage.story()
            assert [at for at in at_old.acknowledged if at > cut_at + 1.0] == []
        stage.sandbox.heal()
    stage.verify(writer)


def test_writes_do_not_depend_on_an_outsider_that_hangs(stage, replica):
    with stage.writing(patience=30.0) as writer:
        primary, (lost, _) = attach(stage, replica)
        replica.freeze()
        stage.sandbox.kill(lost, Target.MYSQLD, restart=False)
        try:
            wait_until(lambda: acks_of(stage, primary) == 1, what="commits wait for the member alone")
            assert writer.wait_for(20, 30), stage.story()
            assert stage.wait_for_entries("outsider-disconnected", primary)
        finally:
            stage.sandbox.start(lost, Target.MYSQLD)
            replica.thaw()
            replica.stop()
    assert stage.verify(writer).errors == 0


class Capture(threading.Thread):
    """A CDC tool. It keeps its position as a GTID set, and reads until it loses its connection."""

    def __init__(self, stage, member, position, rows):
        super().__init__(daemon=True)
        source = stage.endpoint(member)
        login = {"host": source.host, "port": source.port, "user": "cdc", "password": outside.PASSWORD.reveal()}
        self.position, self._rows, self.ends = position, rows, threading.Event()
        self._stream = BinLogStreamReader(
            login | {"read_timeout": 30},
            server_id=CDC_SERVER_ID,
            report_slave="cdc",
            blocking=True,
            auto_position=str(position),
            slave_heartbeat=0.2,
            enable_logging=False,
        )

    def run(self):
        with contextlib.suppress(Exception), contextlib.closing(self._stream):
            for event in self._stream:
                if self.ends.is_set():
                    return
                if isinstance(event, GtidEvent):
                    gtid = GTIDSet.parse(event.gtid)
                if isinstance(event, WriteRowsEvent) and event.table == TABLE:
                    self._rows.update(list(row["values"].values())[-1] for row in event.rows)
                    self.position |= gtid


def test_a_cdc_reader_is_listed_and_misses_no_acknowledged_row(stage, replica):
    old, rows = stage.healthy_primary(), set()
    account = f"CREATE USER cdc IDENTIFIED BY '{outside.PASSWORD.reveal()}'"
    sandbox_sql(stage.sandbox)(old, f"{account}; GRANT SELECT, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO cdc")
    first = Capture(stage, old, stage.executed(old), rows)
    first.start()
    with stage.writing() as writer:
        status = stage.wait(lambda status: status.outsiders, "the reader is listed")
        assert [(one.member, one.user, one.server_id, one.acknowledges) for one in status.outsiders] == [
            (old, "cdc", CDC_SERVER_ID, False)
        ]
        assert IssueCode.OUTSIDER_ACKNOWLEDGES not in {issue.code for issue in status.issues}
        findings = json.loads(stage.raftctl("-o", "json", "doctor").stdout)["findings"]
        assert [one["host"] for one in findings if one["requirement"] == "outside-replicas"] == [old]
        first.ends.set()
        stage.sandbox.kill(old, Target.MYSQLD, restart=True)
        first.join(60)
        second = Capture(stage, stage.wait_new_primary(old).primary, first.position, rows)
        second.start()
        assert writer.wait_for(20, 60), stage.story()
    wait_until(lambda: set(writer.acknowledged) <= rows, what="the reader has every acknowledged row")
    second.ends.set()
    stage.verify(writer)
