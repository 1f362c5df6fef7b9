"""The holder of the virtual IP on a real kernel: a host and its neighbour, in network namespaces of the test's own."""

from __future__ import annotations

import contextlib
import os
import secrets
import select
import shutil
import socket
import subprocess
from pathlib import Path

import pytest

from raftctl.cluster.settings.vip import Claim, Vip, parse_address
from raftctl.controller.vip.files import Note, VipFiles
from raftctl.controller.vip.holder import Holder, leave_for_good, release_for_good
from raftctl.hosts import neighbours
from raftctl.hosts.syn_hold import SynHold
from raftctl.hosts.vip_survey import obstacles, survey
from raftctl.mysql.connection.client import Endpoint
from raftctl.secret import Secret
from tests.support.namespaces import FOREVER, entries, inside, ip
from tests.support.waiting import wait_until

pytestmark = [
    pytest.mark.netns,
    pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("ip"), reason="network namespaces need root and ip"),
]

V4, V6 = Vip(parse_address("192.0.2.50/24")), Vip(parse_address("2001:db8::50/64"))
OWN, PEER = {4: "192.0.2.1", 6: "2001:db8::1"}, {4: "192.0.2.51", 6: "2001:db8::51"}
HOST_HARDWARE, PEER_HARDWARE = "02:00:00:00:00:01", "02:00:00:00:00:02"
OPEN, GONE = Claim(60.0, is_open=True, is_sure=True, announces=True), Claim(has_successor=True)
both_versions = pytest.mark.parametrize("vip", [V4, V6], ids=["IPv4", "IPv6"])


class Lan:
    def __init__(self, directory):
        self.host, self.peer = (f"vip{secrets.token_hex(4)}" for _ in range(2))
        self.files = VipFiles(directory)
        self.holder = Holder(Endpoint(user="", password=Secret(""), unix_socket=str(directory / "none")), self.files)

    def tend(self, vip, claim):
        self.holder.tend(vip, claim)
        assert self.holder.error is None
        return entries(self.host).get(str(vip.ip))

    def connect(self, vip, closing):
        """Return the neighbour's end of a connection that nobody accepts, as with a mysqld that has just died."""
        server = closing.enter_context(socket.create_server(("::", 0), family=socket.AF_INET6, dualstack_ipv6=True))
        with inside(self.peer):
            return closing.enter_context(socket.create_connection((str(vip.ip), server.getsockname()[1]), 10))


@pytest.fixture
def lan(tmp_path):
    made = Lan(tmp_path)
    with contextlib.ExitStack() as undo:
        for space in (made.host, made.peer):
            subprocess.run(["ip", "netns", "add", space], check=True, timeout=30)
            undo.callback(subprocess.run, ["ip", "netns", "del", space], check=True, timeout=30)
        other_end = f"peer name eth0 address {PEER_HARDWARE} netns {made.peer}"
        ip(made.host, f"link add eth0 address {HOST_HARDWARE} type veth {other_end}")
        for space, own in ((made.host, OWN), (made.peer, PEER)):
            ip(space, f"address add {own[4]}/24 dev eth0")
            ip(space, f"address add {own[6]}/64 dev eth0 nodad")
            ip(space, "link set eth0 up")
        for space in (made.host, made.peer):
            wait_until(lambda space=space: "state UP" in ip(space, "link show eth0"), what="the link")
        undo.callback(neighbours.arp_sender.cache_clear)
        undo.callback(lambda: neighbours.arp_sender().close())
        with inside(made.host):
            yield made


def source_for(destination):
    with socket.socket(socket.AF_INET6 if ":" in destination else socket.AF_INET, socket.SOCK_DGRAM) as probe:
        probe.connect((destination, 9))  # sends nothing
        return probe.getsockname()[0]


@pytest.mark.parametrize("vip", [V4, V6, Vip(parse_address("192.0.2.50/29"))])
def test_it_is_announced_is_no_source_and_leaves_the_routes_alone(lan, vip):
    version = vip.ip.version
    routes = ip(lan.host, f"-{version} route")
    ip(lan.peer, f"neigh add {vip.ip} lladdr 02:00:00:00:00:99 dev eth0 nud stale")
    assert 0 < lan.tend(vip, OPEN)["valid_life_time"] <= 60
    wait_until(lambda: HOST_HARDWARE in ip(lan.peer, f"neigh show {vip.ip}"), what="the neighbour's cache", timeout=5)
    assert lan.tend(vip, OPEN._replace(seconds=90.0))["valid_life_time"] > 60
    assert (source_for(PEER[version]), ip(lan.host, f"-{version} route")) == (OWN[version], routes)
    assert (lan.tend(vip, GONE), ip(lan.host, f"-{version} route")) == (None, routes)


def test_the_kernel_removes_it_if_nobody_renews_it(lan):
    for vip in (V4, V6):
        assert lan.tend(vip, OPEN._replace(seconds=0.1))
    wait_until(lambda: not {str(V4.ip), str(V6.ip)} & entries(lan.host).keys(), what="the end of the lifetime")
    assert set(OWN.values()) <= entries(lan.host).keys()


@both_versions
@pytest.mark.parametrize(("claim", "stays"), [(GONE, False), (Claim(is_dead=True), True)])
def test_old_connections_are_reset(lan, vip, claim, stays):
    lan.tend(vip, OPEN)
    with contextlib.ExitStack() as closing:
        client, direct = lan.connect(vip, closing), lan.connect(Vip(parse_address(OWN[vip.ip.version])), closing)
        assert (lan.tend(vip, claim) is not None) is stays
        with pytest.raises(ConnectionResetError):
            client.recv(1)
        assert select.select([direct], [], [], 0)[0] == []


@pytest.mark.parametrize(("vip", "added"), [(V4, "192.0.2.50/32 label eth0:1"), (V6, "2001:db8::50/128 nodad")])
def test_an_address_of_another_tool_is_adopted_as_it_is_and_left_for_good(lan, vip, added):
    ip(lan.host, f"address add {added} dev eth0")
    before = entries(lan.host)[str(vip.ip)]
    with contextlib.ExitStack() as closing:
        client = lan.connect(vip, closing)
        after = lan.tend(vip, OPEN)
        assert (after["prefixlen"], after.get("label")) == (before["prefixlen"], before.get("label"))
        assert after["valid_life_time"] <= 60
        lan.files.write_note(Note(vip, is_group=False, is_holder=True))
        assert leave_for_good(lan.files, take=False) == vip
        assert [lan.tend(vip, claim)["valid_life_time"] for claim in (OPEN, Claim(linger_seconds=0))] == [FOREVER] * 2
        assert select.select([client], [], [], 0)[0] == []


def test_the_primary_address_of_a_subnet_takes_no_other_one_with_it(lan):
    ip(lan.host, "address flush dev eth0")
    for address in (V4.address, f"{OWN[4]}/24"):
        ip(lan.host, f"address add {address} dev eth0")
    for where in ("all", "eth0"):  # of this namespace
        Path(f"/proc/sys/net/ipv4/conf/{where}/promote_secondaries").write_text("0")
    assert lan.tend(V4, GONE) is None
    assert OWN[4] in entries(lan.host)


@pytest.mark.parametrize(("lifetime", "source"), [("forever", OWN[4]), ("3600", OWN[4]), ("60", str(V4.ip))])
def test_it_steps_behind_the_hosts_address_but_not_behind_another_vip(lan, lifetime, source):
    ip(lan.host, "-4 address flush dev eth0")
    ip(lan.host, f"address add {V4.address} dev eth0 label eth0:1")
    ip(lan.host, f"address add {OWN[4]}/24 dev eth0 valid_lft {lifetime} preferred_lft {lifetime}")
    for route in ("default", f"198.51.100.0/24 src {OWN[4]}", f"203.0.113.0/24 src {V4.ip}"):
        ip(lan.host, f"route add {route} via {PEER[4]}")
    routes = ip(lan.host, f"route show via {PEER[4]}")
    with contextlib.ExitStack() as closing:
        client = lan.connect(V4, closing)
        for _ in range(2):
            after = lan.tend(V4, OPEN)
            assert (after["prefixlen"], after["label"], source_for(PEER[4])) == (24, "eth0:1", source)
            assert after["valid_life_time"] <= 60
        assert ip(lan.host, f"route show via {PEER[4]}") == routes
        assert ip(lan.host, "-4 address").count(str(V4.ip)) == 1
        client.sendall(b"?")
        lan.connect(V4, closing)
        assert select.select([client], [], [], 0)[0] == []


@both_versions
def test_an_address_left_for_good_can_be_taken_back(lan, vip):
    release_for_good(lan.files)  # the cluster has no VIP
    lan.files.write_note(Note(vip, is_group=False, is_holder=False))
    assert leave_for_good(lan.files, take=True) == vip
    with contextlib.ExitStack() as closing:
        client = lan.connect(vip, closing)
        for _ in range(2):
            release_for_good(lan.files)
            assert {str(vip.ip), *OWN.values()} & entries(lan.host).keys() == set(OWN.values())
        with pytest.raises(ConnectionResetError):
            client.recv(1)


@both_versions
def test_it_comes_back_unless_another_machine_has_it(lan, vip):
    unsure = OPEN._replace(is_sure=False)
    ip(lan.host, f"address del {lan.tend(vip, OPEN)['local']}/{vip.address.network.prefixlen} dev eth0")
    ip(lan.peer, f"address add {vip.address} dev eth0{' nodad' if vip is V6 else ''}")
    asked = (str(vip.address), "", 3306, OWN[4])
    assert wait_until(lambda: survey(*asked, probes=True)["answers"], what="an answer") == [PEER_HARDWARE]
    lan.holder.tend(vip, unsure)
    assert (PEER_HARDWARE in lan.holder.error, lan.holder.is_held) == (True, False)
    ip(lan.peer, f"address del {vip.address} dev eth0")
    assert lan.tend(vip, unsure)


def test_it_moves_to_a_named_interface(lan):
    ip(lan.host, "link add eth1 up type veth peer name eth2")
    ip(lan.host, "link set eth2 up")
    assert [lan.tend(vip, OPEN)["dev"] for vip in (V4, V4._replace(interface="eth1"))] == ["eth0", "eth1"]
    assert ip(lan.host, "-4 address").count(str(V4.ip)) == 1


def test_obstacles_are_named_and_raise_nothing(lan):
    with socket.create_server((OWN[4], 3306)), socket.create_server(("0.0.0.0", 3307)):
        assert [list(obstacles(V4, port)) for port in (3306, 3307, 3308)] == [["listening"], [], []]
        assert list(obstacles(V6, 3307)) == ["listening"]
    for vip in (Vip(parse_address("198.51.100.50/24")), V4._replace(interface="eth7")):
        lan.holder.tend(vip, OPEN)
        assert (lan.holder.is_held, {"interface": lan.holder.error}) == (False, obstacles(vip, 3306))


@pytest.mark.parametrize(("managed", "has_it"), [("192.0.2.50/24", True), ("192.0.2.5/24 # 192.0.2.50", False)])
def test_a_keepalived_is_found_with_its_addresses(lan, tmp_path, managed, has_it):
    (tmp_path / "keepalived").symlink_to(shutil.which("sh"))
    (tmp_path / "k.conf").write_text(f"vrrp_instance db {{\n virtual_ipaddress {{\n {managed}\n }}\n}}\n")
    argv = [tmp_path / "keepalived", "-c", "echo; read x", "-f", tmp_path / "k.conf"]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as running:
        running.stdout.readline()
        found = survey(str(V4.address), "", 3306, OWN[4], probes=False)
    assert (found["keepalived_runs"], found["keepalived_has_it"], found["interface"]) == (True, has_it, "eth0")


@both_versions
def test_a_hold_keeps_new_connections_waiting_and_spares_the_others(lan, vip):
    ip(lan.host, "link set lo up")
    lan.tend(vip, OPEN)
    with contextlib.ExitStack() as closing:
        server = closing.enter_context(socket.create_server(("::", 0), family=socket.AF_INET6, dualstack_ipv6=True))
        port, family = server.getsockname()[1], socket.AF_INET if vip.ip.version == 4 else socket.AF_INET6
        with inside(lan.peer):
            earlier, held, direct = (closing.enter_context(socket.socket(family)) for _ in range(3))
        earlier.connect((str(vip.ip), port))
        served = closing.enter_context(server.accept()[0])
        hold = SynHold(vip.ip, port)
        held.setblocking(False)
        held.connect_ex((str(vip.ip), port))
        direct.connect((OWN[vip.ip.version], port))
        earlier.sendall(b"?")
        assert (served.recv(1), select.select([], [held], [], 0)[1]) == (b"?", [])
        # The client cannot repeat its SYN, so only the copy can get it an answer.
        ip(lan.peer, f"neighbour replace {vip.ip} lladdr 02:00:00:00:00:99 dev eth0")
        assert hold.release() == 1
        assert select.select([], [held], [], 30)[1]
        assert held.getpeername()[1] == port
