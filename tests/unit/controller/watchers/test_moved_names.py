"""Where a member's mysqld is called: after its name has moved, and with IPv6 (rule R24)."""

from __future__ import annotations

import socket
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from raftctl.controller.dependencies import NameWatch
from raftctl.controller.mysqld.source_names import host_for_clone, must_move, with_source_name
from raftctl.controller.watchers.replication import moved_names
from raftctl.errors import MySQLError
from raftctl.listener import listen_at, unmapped
from raftctl.member_files.addresses import load_addresses
from raftctl.mysql.connection.errors import AccessDenied, ConnectTimeout, ServerGone, UnknownServer
from raftctl.planner.local.circumstances import ProbeResult
from raftctl.raftnode import addresses
from raftctl.raftnode.addresses import AddressBook, HostAddress
from raftctl.reports.observation import Channel, ReceiverState
from tests.support.builders.planner_builders import a_replica
from tests.support.builders.watched_mysqld import a_mysqld

OLD, NEW, IPV6 = "192.0.2.2", "192.0.2.42", "2001:db8::2"
WORKS, DENIED = None, AccessDenied("locked", code=3118)
CLOSED, SILENT = ServerGone("refused", code=2003), ConnectTimeout("no answer", code=2013)
MEMBERS = {
    "db1": SimpleNamespace(name="db1", uid="a", raft="192.0.2.1:8007", mysql="192.0.2.1:3306"),
    "db2": SimpleNamespace(name="db2", uid="b", raft="db2.test:8007", mysql="db2.test:3306"),
}


def moved(*, is_same_machine=True):
    book = AddressBook({"db2.test": OLD})
    book.of("db2.test").answer = (NEW,)
    book.of("db2.test").reached(NEW, is_same_machine=is_same_machine)
    return book


def context_of(book, members=MEMBERS):
    state = SimpleNamespace(certificates=dict.fromkeys(members, "certificate"), source_of=lambda _: "db2")
    return Mock(me="db1", addresses=book, locate=book.locate, members=lambda: members, log=Mock(state=state))


@pytest.mark.parametrize(
    ("at_old", "at_new", "called"),
    [
        (WORKS, WORKS, NEW),
        (CLOSED, WORKS, NEW),
        (CLOSED, DENIED, NEW),
        (SILENT, DENIED, NEW),
        (WORKS, CLOSED, OLD),
        (WORKS, SILENT, OLD),
        (WORKS, DENIED, OLD),
        (DENIED, DENIED, OLD),
        (CLOSED, CLOSED, OLD),
        (CLOSED, UnknownServer("another certificate"), OLD),
    ],
)
async def test_replication_moves_when_mysqld_is_found_at_the_new_address(monkeypatch, at_old, at_new, called):
    def connect(endpoint, **_):
        if error := {OLD: at_old, NEW: at_new}[endpoint.host]:
            raise error
        return Mock()

    monkeypatch.setattr(moved_names, "connect", connect)
    monkeypatch.setattr(moved_names, "trusting", Mock())
    context = context_of(book := moved())
    await a_mysqld(context).watcher(moved_names.MovedNameWatch).check()
    assert book.locate("db2.test:3306") == (called, 3306)


async def test_a_witness_has_no_mysqld_to_wait_for():
    witness = SimpleNamespace(name="db2", raft="db2.test:8007", mysql=None)
    context = context_of(book := moved(), MEMBERS | {"db2": witness})
    await a_mysqld(context).watcher(moved_names.MovedNameWatch).check()
    assert book.locate("db2.test:8007") == (NEW, 8007)


def test_the_mysqld_of_a_replaced_machine_is_not_called_again():
    assert moved(is_same_machine=False).locate("db2.test:3306") == (NEW, 3306)


@pytest.mark.parametrize(("third", "lags"), [(OLD, False), ("192.0.2.99", True)])
def test_a_second_move_keeps_the_address_at_which_mysqld_last_worked(third, lags):
    found = moved().of("db2.test")
    found.answer = (third,)
    found.reached(third, is_same_machine=True)
    assert (found.proven, found.of_mysqld, found.mysqld_lags) == (third, OLD, lags)


def test_a_member_that_learns_late_of_its_own_move_still_waits_for_its_mysqld():
    own = HostAddress("db2.test", OLD)
    own.answer = (OLD,)
    own.reached(NEW, is_same_machine=True)
    assert (own.proven, own.mysqld_lags) == (OLD, False), "a login by name would find mysqld at the old address"
    own.answer = (NEW,)
    own._settle()
    assert (own.proven, own.of_mysqld) == (NEW, OLD)


def test_a_late_caller_at_the_former_address_does_not_cost_a_member_its_own_address():
    own = moved().of("db2.test")
    own.mysqld_lags = False
    own.reached(OLD, is_same_machine=True)
    assert (own.proven, own.of_mysqld, own.mysqld_lags) == (NEW, NEW, False)


async def test_both_addresses_outlast_a_restart(tmp_path, monkeypatch):
    monkeypatch.setattr(HostAddress, "look_up", lambda _: None)
    await NameWatch(tmp_path, moved(), lambda: MEMBERS).check()
    found = load_addresses(tmp_path).of("db2.test")
    assert (found.proven, found.of_mysqld) == (NEW, OLD)


@pytest.mark.parametrize(
    ("host", "lags", "moves"), [(OLD, True, False), (OLD, False, True), (NEW, False, False), ("db2.test", False, True)]
)
def test_a_channel_at_the_former_address_still_counts_as_that_members(host, lags, moves):
    context = context_of(book := moved())
    book.of("db2.test").mysqld_lags = lags
    channel = Channel(host, 3306, "", ReceiverState.ON, applier_running=True)
    probe = with_source_name(context, ProbeResult(1, a_replica(channel=channel)))
    assert (probe.observation.channel.source, must_move(context, probe)) == ("db2.test:3306", moves)


@pytest.mark.parametrize(("proven", "host"), [(OLD, OLD), (IPV6, "db2.test"), ("", "db2.test")])
def test_clone_gets_the_name_instead_of_an_ipv6_address(proven, host):
    donor = HostAddress("db2.test", proven)
    donor.answer = (IPV6,)
    assert host_for_clone(donor) == host


@pytest.mark.parametrize("answer", [(), ("2001:db8::9",), (IPV6, "2001:db8::9")])
def test_clone_gets_no_name_that_may_lead_to_a_copy(answer):
    donor = HostAddress("db2.test", IPV6)
    donor.answer = answer
    with pytest.raises(MySQLError, match=IPV6):
        host_for_clone(donor)


@pytest.mark.parametrize(
    ("ipv4", "routes", "expected"),
    [
        (OLD, {OLD, IPV6}, [OLD]),
        (OLD, {IPV6}, [IPV6]),
        (OLD, set(), [OLD]),
        (socket.gaierror(socket.EAI_NONAME, "unknown"), {IPV6}, [IPV6]),
        (socket.gaierror(socket.EAI_AGAIN, "no answer"), {IPV6}, []),
    ],
)
async def test_a_name_resolves_to_ipv6_only_if_ipv4_is_of_no_use(monkeypatch, ipv4, routes, expected):
    def getaddrinfo(_name, _port, family, _kind):
        if isinstance(found := ipv4 if family == socket.AF_INET else IPV6, OSError):
            raise found
        return [(family, 0, 0, "", (found, 0))]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    monkeypatch.setattr(addresses, "_has_route", lambda ip, _: ip in routes)
    assert await HostAddress("db2.test").candidates() == expected


@pytest.mark.parametrize(("in_hosts_file", "expected"), [([IPV6], IPV6), ([IPV6, OLD], OLD)])
async def test_a_controller_on_ipv6_finds_names_in_the_hosts_file_without_a_name_server(
    tmp_path, monkeypatch, in_hosts_file, expected
):
    def getaddrinfo(_name, _port, family, _kind):
        lines = [(socket.AF_INET6 if ":" in ip else socket.AF_INET, ip) for ip in in_hosts_file]
        if found := [(its, 0, 0, "", (ip, 0)) for its, ip in lines if family in (its, socket.AF_UNSPEC)]:
            return found
        raise socket.gaierror(socket.EAI_AGAIN, "no answer")

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    monkeypatch.setattr(addresses, "_has_route", lambda *_: True)
    assert await load_addresses(tmp_path, with_ipv6=True).of("db2.test").candidates() == [expected]


@pytest.mark.parametrize("ip", ["127.0.0.1", "::1"])
def test_a_port_for_both_families_shows_each_caller_by_its_own_address(ip):
    with listen_at("::", 0) as server, socket.create_connection((ip, server.getsockname()[1]), 10):
        accepted, caller = server.accept()
        accepted.close()
    assert unmapped(caller[0]) == ip
