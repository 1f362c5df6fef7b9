"""The primary's record on real servers: Knot, BIND and Consul."""

from __future__ import annotations

import base64
import secrets
import socket
import time
from collections.abc import Callable, Iterator
from typing import NamedTuple

import pytest

from raftctl.cluster.names import consul_service
from raftctl.inventory.model import Publish
from raftctl.inventory.publish_settings import read_publishing
from raftctl.publish import consul_record, dns_record
from raftctl.publish.base import PublishError, Record, TakenError, WrongRecordError, dial_directly, keep
from raftctl.publish.consul_record import resolves
from raftctl.publish.records import records_of
from raftctl.reports.publishing import Primary, Stamp
from tests.support.programs.consul import Consul, consul, rights
from tests.support.programs.name_servers import READING_KEY, ZONE, NameServer, Server, name_server, powerdns

DB1, DB2 = Primary("db1.example", "192.0.2.1", 3306), Primary("192.0.2.2", "192.0.2.2", 3307)
OVER_IPV6 = Primary("2001:db8::3", "2001:db8::3", 3306)


def at(epoch: int, incarnation: int = 1, **other: str) -> Stamp:
    return Stamp("orders", "c0ffee", incarnation, "", epoch)._replace(**other)


def in_dns(server: NameServer, name: str, key_file: object = None) -> Record:
    settings = Publish(
        dns_name=name, dns_server=(server.host, server.port), dns_key_file=str(key_file or server.key_file())
    )
    return records_of(read_publishing(settings), "orders", dial_directly)[0]


def in_consul(server: Consul, cluster: str, rules: list[str] | None = None) -> Record:
    token_file = str(server.token_file(rights(cluster) if rules is None else rules))
    settings = Publish(consul_address=server.address, consul_token_file=token_file)
    return records_of(read_publishing(settings), cluster, dial_directly)[0]


@pytest.fixture(scope="module")
def servers() -> Iterator[dict[str, Server]]:
    with name_server("knot") as knot, name_server("bind") as bind, powerdns() as pdns, consul() as agent:
        yield {"knot": knot, "bind": bind, "powerdns": pdns, "consul": agent}


@pytest.fixture(params=["knot", "bind"])
def dns_server(request: pytest.FixtureRequest, servers: dict[str, Server]) -> Server:
    return servers[request.param]


@pytest.fixture
def agent(servers: dict[str, Server]) -> Server:
    return servers["consul"]


@pytest.fixture
def name() -> str:
    return f"db-{secrets.token_hex(4)}.{ZONE}"


class Place(NamedTuple):
    server: Server
    record: Record
    resolve: Callable[[], list[str]]


@pytest.fixture(params=["knot", "bind", "powerdns", "consul"])
def place(request: pytest.FixtureRequest, servers: dict, name: str) -> Place:
    server, cluster = servers[request.param], name.partition(".")[0]
    if isinstance(server, Consul):
        return Place(server, in_consul(server, cluster), lambda: server.resolve(cluster))
    return Place(server, in_dns(server, name), lambda: server.records(name))


def test_it_is_written_once_and_follows_the_epochs(place: Place) -> None:
    assert [keep(place.record, at(1), DB1), keep(place.record, at(1), DB1)] == [True, False]
    assert place.resolve() == [DB1.ip]
    assert keep(place.record, at(2), DB2)
    assert (place.resolve(), place.record.read().stamp) == ([DB2.ip], at(2))


@pytest.mark.parametrize("has_record", [True, False])
def test_a_writer_that_froze_after_its_read_cannot_win(place: Place, has_record: bool) -> None:
    if has_record:
        keep(place.record, at(1), DB2)
    before_the_freeze = place.record.read()
    keep(place.record, at(3), DB2)
    assert not place.record.write(before_the_freeze, at(2), DB1)
    assert (place.resolve(), place.record.read().stamp) == ([DB2.ip], at(3))


@pytest.mark.parametrize("late", [at(8, 2, branch="a"), at(99), at(99, 2, branch="b"), at(99, 3, cluster_id="other")])
def test_only_an_earlier_record_of_the_same_cluster_is_replaced(place: Place, late: Stamp) -> None:
    keep(place.record, at(50), DB1)
    keep(place.record, at(9, 2, branch="a"), DB2)  # `force-members` continues a log that has missed epochs
    with pytest.raises(TakenError):
        keep(place.record, late, DB1)
    assert place.resolve() == [DB2.ip]


def test_a_take_over_changes_only_the_stamp(place: Place) -> None:
    keep(place.record, at(7, cluster_id="other"), DB1)
    assert place.record.write(place.record.read(), at(1), None)
    assert (place.resolve(), place.record.read().stamp) == ([DB1.ip], at(1))


def test_a_rehearsal_changes_nothing(place: Place) -> None:
    place.record.rehearse(DB1)
    assert (place.resolve(), place.record.read().stamp) == ([], None)
    keep(place.record, at(1), DB1)
    before = place.record.read()
    place.record.rehearse(DB2)
    assert place.record.read() == before


def test_a_silent_server_is_an_error(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (dns_record, consul_record):
        monkeypatch.setattr(module, "CALL_SECONDS", 0.3)
    with place.server.silent(), pytest.raises(PublishError) as caught:
        keep(place.record, at(1), DB1)
    assert not isinstance(caught.value, WrongRecordError)


def test_a_rehearsal_leaves_the_serial(dns_server: NameServer, name: str) -> None:
    keep(in_dns(dns_server, name), at(1), DB1)
    serial = dns_server.serial()
    in_dns(dns_server, name).rehearse(DB1)
    assert dns_server.serial() == serial


def test_wrong_addresses_go_and_other_texts_stay(dns_server: NameServer, name: str) -> None:
    record = in_dns(dns_server, name)
    dns_server.set(name, "TXT", '"owner=dba" "\\255"')
    keep(record, at(1), DB1)
    dns_server.set(name, "A", DB1.ip, DB2.ip)
    dns_server.set(name, "AAAA", OVER_IPV6.ip)
    assert keep(record, at(1), DB1)
    assert [dns_server.records(name, kind) for kind in ("A", "AAAA")] == [[DB1.ip], []]
    keep(record, at(2), OVER_IPV6)
    assert [dns_server.records(name, kind) for kind in ("A", "AAAA")] == [[], [OVER_IPV6.ip]]
    assert dns_server.records(name, "TXT") == ['"owner=dba" "\\255"', f'"{at(2)}"']


@pytest.mark.parametrize("target", [f"ns.{ZONE}.", "db1.elsewhere.test."])
def test_an_alias_is_replaced_and_its_target_stays(dns_server: NameServer, name: str, target: str) -> None:
    dns_server.set(name, "CNAME", target)
    record = in_dns(dns_server, name)
    assert record.read().leads_to == target
    keep(record, at(1), DB1)
    assert (dns_server.records(name), dns_server.records(name, "CNAME")) == ([DB1.ip], [])
    assert dns_server.records(f"ns.{ZONE}") == ["127.0.0.1"]


def test_a_wildcard_is_no_obstacle(dns_server: NameServer, name: str) -> None:
    dns_server.set(f"*.{name}", "TXT", '"v=spf1 -all"')
    dns_server.set(f"*.{name}", "A", DB2.ip)
    keep(in_dns(dns_server, f"a.{name}"), at(1), DB1)
    assert [dns_server.records(f"{label}.{name}") for label in "ab"] == [[DB1.ip], [DB2.ip]]


def test_each_request_has_its_own_time(dns_server: NameServer, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The requests of one connection together take longer than one may."""
    receive = dns_record.receive_tcp

    def late(*arguments, **keywords):
        answer = receive(*arguments, **keywords)
        time.sleep(0.55)
        return answer

    def strict(connection, message, until, send=dns_record.send_tcp):
        assert until > time.time()
        return send(connection, message, until)

    monkeypatch.setattr(dns_record, "CALL_SECONDS", 1.0)
    monkeypatch.setattr(dns_record, "receive_tcp", late)
    monkeypatch.setattr(dns_record, "send_tcp", strict)
    assert keep(in_dns(dns_server, name), at(1), DB1)
    assert dns_server.records(name) == [DB1.ip]


def test_an_answer_with_a_false_signature_is_not_believed(servers: dict, name: str, monkeypatch) -> None:
    receive = dns_record.receive_tcp

    def altered(*arguments, **keywords):
        answer, when = receive(*arguments, **keywords)
        answer.wire = answer.wire.replace(socket.inet_aton(DB1.ip), socket.inet_aton(DB2.ip))
        return answer, when

    keep(record := in_dns(servers["knot"], name), at(1), DB1)
    monkeypatch.setattr(dns_record, "receive_tcp", altered)
    with pytest.raises(PublishError):
        record.read()


def test_a_server_that_cannot_write_its_journal_is_not_said_to_refuse_the_key(name: str) -> None:
    with name_server("bind") as bind:
        (bind.directory / "zone.jnl").mkdir()
        with pytest.raises(WrongRecordError, match=r"fails to store the update \(SERVFAIL\)") as caught:
            keep(in_dns(bind, name), at(1), DB1)
    assert "journal" in caught.value.hint


@pytest.mark.parametrize("kind", ["knot", "bind", "powerdns"])
def test_each_mistake_has_its_own_error_without_the_secret(servers: dict, kind: str, name: str) -> None:
    dns_server = servers[kind]
    other_secret = base64.b64encode(b"x" * 32).decode()
    records = {
        "refuses the key raftctl-key": in_dns(dns_server, name, dns_server.key_file(secret=other_secret)),
        "refuses the key unknown": in_dns(dns_server, name, dns_server.key_file("unknown")),
        "refuses .*the key reading-key": in_dns(dns_server, name, dns_server.key_file(READING_KEY)),
        "serves no zone": in_dns(dns_server, "db.elsewhere.test"),
    }
    for said, record in records.items():
        with pytest.raises(PublishError, match=said) as caught:
            record.rehearse(DB1)
        assert caught.value.hint
        assert not any(secret in repr(vars(caught.value)) for secret in (other_secret, dns_server.secret))


def test_consul_has_the_keys_of_orchestrator(agent: Consul) -> None:
    agent.call("PUT", "kv/mysql/master/shop2", "another:3306")
    agent.call("PUT", "kv/mysql/master/shop", "old:3306")
    record = in_consul(agent, "shop")
    assert record.read().leads_to == "old:3306"
    keep(record, at(1), DB1)
    usual = {"": "db1.example:3306", "/hostname": "db1.example", "/port": "3306", "/ipv4": DB1.ip, "/ipv6": ""}
    assert agent.keys("shop") == usual | {"/raftctl": str(at(1)), "2": "another:3306"}
    keep(record, at(2), OVER_IPV6)
    assert [agent.keys("shop")[name] for name in ("", "/ipv4", "/ipv6")] == ["[2001:db8::3]:3306", "", OVER_IPV6.ip]


@pytest.mark.parametrize("cluster", ["orders.eu", "orders_eu", "Orders-EU", "x" * 55])
def test_it_is_known_which_service_names_resolve(agent: Consul, cluster: str) -> None:
    keep(in_consul(agent, cluster), at(1), DB1)
    assert agent.resolve(cluster) == ([DB1.ip] if resolves(consul_service(cluster)) else [])


def test_consul_gets_back_what_somebody_removes(agent: Consul) -> None:
    record = in_consul(agent, "billing")
    keep(record, at(1), DB2)
    agent.call("PUT", "catalog/deregister", {"Node": "raftctl-billing"})
    assert (keep(record, at(1), DB2), agent.resolve("billing")) == (True, [DB2.ip])
    agent.call("DELETE", "kv/mysql/master/billing/port")
    assert (keep(record, at(1), DB2), agent.keys("billing")["/port"]) == (True, "3307")


def test_another_instance_of_the_service_is_reported_and_stays(agent: Consul) -> None:
    agent.call("PUT", "catalog/register", {"Node": "db2", "Address": DB2.ip, "Service": {"Service": "mail-primary"}})
    record = in_consul(agent, "mail", [*rights("mail"), 'node_prefix "" { policy = "read" }'])
    with pytest.raises(WrongRecordError, match=DB2.ip):
        keep(record, at(1), DB1)
    assert sorted(agent.resolve("mail")) == [DB1.ip, DB2.ip]
    assert record.rehearse(DB1).endswith("dc1")


@pytest.mark.parametrize("missing", range(3))
def test_a_rehearsal_finds_each_missing_right(agent: Consul, missing: int) -> None:
    rules = [rule for number, rule in enumerate(rights("stock")) if number != missing]
    with pytest.raises(PublishError, match="denied"):
        in_consul(agent, "stock", rules).rehearse(DB1)


def test_another_server_at_the_address_is_an_error(servers: dict, monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    for module in (dns_record, consul_record):
        monkeypatch.setattr(module, "CALL_SECONDS", 0.5)
    knot, agent = servers["knot"], servers["consul"]
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        for port in (agent.port, agent.dns_port, unused.getsockname()[1]):
            settings = Publish(dns_name=name, dns_server=("127.0.0.1", port), dns_key_file=str(knot.key_file()))
            with pytest.raises(PublishError):
                records_of(read_publishing(settings), "orders", dial_directly)[0].read()
    for address in (f"https://127.0.0.1:{agent.port}", f"http://127.0.0.1:{knot.port}", f"{agent.address}/ui"):
        with pytest.raises(PublishError):
            keep(records_of(read_publishing(Publish(consul_address=address)), "a", dial_directly)[0], at(1), DB1)
