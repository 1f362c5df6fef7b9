"""The primary's controller and bootstrap's survey at real servers, without a cluster."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
from unittest.mock import Mock

import pytest

from raftctl.bootstrap import publishing
from raftctl.bootstrap.checks.finding import Severity
from raftctl.cluster.state import ClusterState, Member
from raftctl.controller import publisher
from raftctl.inventory.model import Publish
from raftctl.inventory.publish_settings import read_publishing
from raftctl.publish.base import dial_directly, keep
from raftctl.publish.records import records_of
from raftctl.raftnode.addresses import AddressBook, HostAddress
from raftctl.reports.publishing import Primary, RecordState, Stamp
from tests.support.programs.consul import consul, rights
from tests.support.programs.name_servers import ZONE, name_server
from tests.support.waiting import until

NAME = f"db.{ZONE}"


def a_publisher(monkeypatch, settings, host="192.0.2.1"):
    monkeypatch.setattr(publisher, "load_publishing", lambda _: read_publishing(settings))
    hosts = {"db1": host, "db2": "192.0.2.2"}
    members = {name: Mock(Member, raft=f"{one}:8007", mysql=f"{one}:3306") for name, one in hosts.items()}
    return publisher.Publisher(
        path="",
        hooks=Mock(me="db1", cluster="orders"),
        cluster_id="c0ffee",
        addresses=AddressBook(),
        state=lambda: Mock(ClusterState, members=members, incarnation=1, branch="", epoch=1),
        is_open=lambda: True,
        has_stepped_down=lambda: False,
        reports=dict,
    )


@pytest.mark.parametrize("kind", ["knot", "bind"])
async def test_a_lost_permission_is_reported_while_the_record_is_still_right(monkeypatch, kind):
    monkeypatch.setattr(publisher, "READ_SECONDS", 0.1)
    monkeypatch.setattr(publisher, "REHEARSAL_SECONDS", 0.2)
    with name_server(kind) as server:
        settings = Publish(dns_name=NAME, dns_server=(server.host, server.port), dns_key_file=str(server.key_file()))
        primary = a_publisher(monkeypatch, settings)
        running = asyncio.create_task(primary.run())
        try:
            await until(lambda: primary.facts()[0].outcome is RecordState.RIGHT)
            serial = server.serial()
            with server.refusing_updates():
                await until(lambda: "refuses" in primary.facts()[0].text)
                assert primary.facts()[0].outcome is RecordState.UNREACHABLE
            await until(lambda: primary.facts()[0].outcome is RecordState.RIGHT)
            assert (server.records(NAME), server.serial()) == (["192.0.2.1"], serial)
        finally:
            running.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await running


OWN, SECOND, ELSEWHERE, LOOPBACK = "192.0.2.1", "192.0.2.41", "198.51.100.1", "127.0.1.1"


@pytest.mark.parametrize(
    ("answers", "published"),
    [
        ([SECOND], SECOND),
        ([OWN, SECOND], SECOND),
        ([ELSEWHERE], ELSEWHERE),  # behind NAT
        ([SECOND, ELSEWHERE], SECOND),  # a copy has registered the name
        ([LOOPBACK], OWN),
        ([""], OWN),
    ],
)
async def test_the_address_that_a_host_name_gets(monkeypatch, answers, published):
    monkeypatch.setattr(HostAddress, "look_up", lambda _: None)
    monkeypatch.setattr(publisher, "_source_towards", lambda ip: ip if ip in (SECOND, LOOPBACK) else OWN)
    primary = a_publisher(monkeypatch, Publish(), "db1.test")
    for answer in answers:
        primary.addresses.of("db1.test").answer = (answer,) if answer else ()
        place = await primary._own_place()
    assert place == Primary("db1.test", published, 3306)


@dataclasses.dataclass
class Cluster:
    name: str
    publish: Publish
    hosts: tuple = (Mock(has_mysql=True, address=OWN, mysql_port=3306, directory="/var/lib/raftctl"),)


def test_consul_is_not_set_up_for_a_name_that_cannot_resolve(monkeypatch):
    monkeypatch.setattr(publishing, "_dial", lambda _host, *where: dial_directly(*where))
    monkeypatch.setattr(publishing, "reach", lambda _host: Mock(read_file=lambda _path: None))
    with consul() as agent:

        def cluster_of(name):
            return Cluster(
                name, Publish(consul_address=agent.address, consul_token_file=str(agent.token_file(rights(name))))
            )

        def objections(name):
            findings = publishing.PublishSurvey(cluster_of(name), Cluster.hosts, repairs=True).findings
            return [one.severity for one in findings if one.host == name]

        assert [objections(name) for name in ("orders", "orders.eu", "x" * 56)] == [
            [],
            [Severity.FAIL],
            [Severity.FAIL],
        ]
        (record,) = records_of(read_publishing(cluster_of("orders.eu").publish), "orders.eu", dial_directly)
        keep(record, Stamp("orders.eu", "c0ffee", 1, "", 1), Primary(OWN, OWN, 3306))
        assert objections("orders.eu") == [Severity.WARN]
