"""The peer transport on real sockets: peers, strangers and lost connections."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import random
import socket
import ssl
import struct
import subprocess
import sys
import threading
import time
from collections.abc import AsyncIterator, Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from raftctl.bootstrap.credentials.cluster_ca import KeyPair, bundle
from raftctl.listener import PLACES
from raftctl.raftnode import addresses as host_addresses
from raftctl.raftnode import following, instances
from raftctl.raftnode.connection import MAX_MESSAGE_BYTES
from raftctl.raftnode.events import NodeEvent, NodeEventKind
from raftctl.raftnode.transport import Address, PeerTransport, TLSContexts
from raftctl.raftnode.wire import (
    MAX_FRAME_BYTES,
    AppMessage,
    DiallerHandshake,
    FrameReader,
    Identity,
    PeerMessage,
)
from raftctl.sandbox.network import free_ports
from raftctl.tls import Subject, peer_subject
from tests.support.builders.peer_certificates import new_authority, the_authority, tls_of, write_certificates
from tests.support.raft.raft_cluster import ROOT
from tests.support.waiting import until


class Node:
    """A transport that records its callbacks."""

    def __init__(self, node_id: str, peers: dict[str, Address], **arguments: Any) -> None:
        self.node_id = node_id
        self.history: list[str] = []
        self.received: list[tuple[str, bytes]] = []
        self.events: list[NodeEvent] = []
        settings: dict[str, Any] = {
            "cluster_id": "orders",
            "incarnation": 1,
            "tls": tls_of(node_id, arguments.get("uids", {}).get(node_id, "")),
            "listen": peers[node_id],
            "rng": random.Random(1),
        }
        self.transport = PeerTransport(
            node_id=node_id,
            peers=peers,
            on_connected=lambda peer: self.history.append(f"+{peer}"),
            on_disconnected=lambda peer, _reason: self.history.append(f"-{peer}"),
            on_messages=self.take,
            on_event=self.events.append,
            **(settings | arguments),
        )

    def take(self, peer: str, messages: list[PeerMessage]) -> None:
        self.received += [(peer, m.body) for m in messages if isinstance(m, AppMessage)]

    def reasons(self, kind: NodeEventKind) -> list[str]:
        return [event.detail["reason"] for event in self.events if event.kind is kind]

    def send(self, peer: str, body: bytes) -> bool:
        return self.transport.send(peer, AppMessage(body))


class FixedRandom(random.Random):
    """Multiplies every back-off by a fixed factor."""

    def __init__(self, factor: float) -> None:
        super().__init__()
        self._factor = factor

    def uniform(self, a: float, b: float) -> float:
        return self._factor


Start = Callable[..., Any]


@pytest.fixture
async def start() -> AsyncIterator[Start]:
    """`await start(node_id, peers, ...)` returns a running Node.

    It is stopped after the test."""
    running: list[Node] = []

    async def begin(node_id: str, peers: dict[str, Address], **arguments: Any) -> Node:
        node = Node(node_id, peers, **arguments)
        running.append(node)
        await node.transport.start()
        return node

    yield begin
    for node in running:
        await node.transport.stop()


def addresses(*names: str) -> dict[str, Address]:
    return {name: Address("127.0.0.1", port) for name, port in zip(names, free_ports(len(names)), strict=True)}


def connected(a: Node, b: Node) -> bool:
    return b.node_id in a.transport.connected and a.node_id in b.transport.connected


async def test_messages_arrive_in_order_both_ways(start: Start) -> None:
    peers = addresses("db1", "db2")
    a, b = await start("db1", peers), await start("db2", peers)
    await until(lambda: connected(a, b))
    bodies = [str(n).encode() for n in range(500)]
    for body in bodies:
        assert a.send("db2", body)
        assert b.send("db1", body)
    await until(lambda: len(a.received) == len(b.received) == 500)
    assert a.received == [("db2", body) for body in bodies]
    assert b.received == [("db1", body) for body in bodies]


async def test_peers_connect_despite_a_slow_name_server(start: Start, monkeypatch: pytest.MonkeyPatch) -> None:
    """And again when it does not answer at all any more."""
    peers, dead, look_up = addresses("db1", "db2"), threading.Event(), socket.getaddrinfo

    def slow(host: Any, *args: Any, **more: Any) -> Any:
        if host != "db2.example":
            return look_up(host, *args, **more)
        time.sleep(600 if dead.is_set() else 1.5)
        return look_up("127.0.0.1", *args, **more)

    monkeypatch.setattr(socket, "getaddrinfo", slow)
    a = await start("db1", peers | {"db2": Address("db2.example", peers["db2"].port)})
    b = await start("db2", peers)
    await until(lambda: connected(a, b))
    dead.set()
    await b.transport.stop()
    await until(lambda: not a.transport.connected)
    again = await start("db2", peers)
    await until(lambda: connected(a, again))
    await a.transport.stop()
    async with asyncio.timeout(30):
        await asyncio.get_running_loop().shutdown_default_executor()  # as at the end of the process


async def test_peers_connect_after_the_host_was_out_of_threads(start: Start, monkeypatch: pytest.MonkeyPatch) -> None:
    peers, start_thread, failures = addresses("db1", "db2"), threading.Thread.start, ["can't start new thread"]

    def fail_once(thread: threading.Thread) -> None:
        if thread.name == "name-lookup" and failures:
            raise RuntimeError(failures.pop())
        start_thread(thread)

    monkeypatch.setattr(threading.Thread, "start", fail_once)
    a = await start("db1", peers | {"db2": Address("localhost", peers["db2"].port)})
    b = await start("db2", peers)
    await until(lambda: connected(a, b))
    assert not failures


async def test_a_message_may_be_as_large_as_a_frame_allows(start: Start) -> None:
    peers = addresses("db1", "db2")
    a, b = await start("db1", peers), await start("db2", peers)
    await until(lambda: connected(a, b))
    big = os.urandom(MAX_MESSAGE_BYTES - 16)
    assert a.send("db2", b"small")
    assert a.send("db2", big)
    await until(lambda: len(b.received) == 2)
    assert b.received[1][1] == big
    with pytest.raises(ValueError, match="larger than"):
        a.send("db2", bytes(MAX_FRAME_BYTES))
    assert connected(a, b)


async def test_without_a_connection_a_message_is_lost(start: Start) -> None:
    peers = addresses("db1", "db2")
    a = await start("db1", peers)
    assert not a.send("db2", b"x")
    assert not a.send("unknown", b"x")


async def test_nodes_that_start_together_open_one_connection_per_pair(start: Start, monkeypatch) -> None:
    # On a busy machine, the dialling node could give up a connection that the other has just accepted.
    monkeypatch.setattr("raftctl.raftnode.transport.CONNECT_TIMEOUT", 60.0)
    for _ in range(10):
        peers = addresses("db1", "db2", "db3")
        nodes = await asyncio.gather(*(start(name, peers) for name in peers))
        for node in nodes:
            for peer in peers:
                if peer != node.node_id:
                    await until(lambda: node.send(peer, b"x"))  # noqa: B023
        await until(lambda: all(len(n.received) == 2 for n in nodes))  # noqa: B023
        for node in nodes:
            assert sorted(node.history) == sorted(f"+{peer}" for peer in peers if peer != node.node_id)
        for node in nodes:
            await node.transport.stop()


@pytest.mark.parametrize("restarted", ["db1", "db2"])
async def test_a_restarted_node_is_connected_at_once_despite_the_others_back_off(start: Start, restarted: str) -> None:
    peers = addresses("db1", "db2")
    other = await start("db2" if restarted == "db1" else "db1", peers)
    await asyncio.sleep(1.5)  # let the other node's back-off grow
    other.transport._rng = FixedRandom(60.0)  # make it so long that only dialling or a knock can help
    await asyncio.sleep(1.1)
    node = await start(restarted, peers)
    await until(lambda: connected(node, other), timeout=20)


@pytest.mark.parametrize(
    ("arguments", "at_db1", "at_db2"),
    [
        ({"cluster_id": "billing"}, "wrong-cluster", "wrong-cluster"),
        ({"incarnation": 0}, "stale-incarnation", "stale-incarnation"),
        ({"incarnation": 2}, "newer-incarnation", "newer-incarnation"),
    ],
)
async def test_both_sides_report_a_refusal_once(
    start: Start, monkeypatch, arguments: dict[str, Any], at_db1: str, at_db2: str
) -> None:
    """db2 does not match the others, so it refuses whoever dials, or is refused."""
    monkeypatch.setattr("raftctl.raftnode.transport.CONNECT_TIMEOUT", 60.0)  # the first attempt must get its answer
    peers = addresses("db1", "db2")
    a, b = await start("db1", peers), await start("db2", peers, **arguments)
    await until(lambda: a.reasons(NodeEventKind.CONNECTION_REFUSED) and b.reasons(NodeEventKind.REFUSED_BY_PEER))
    assert a.reasons(NodeEventKind.CONNECTION_REFUSED) == [at_db1]
    assert b.reasons(NodeEventKind.REFUSED_BY_PEER) == [at_db2]
    await asyncio.sleep(0.3)  # several more attempts, which must not be reported again
    assert a.reasons(NodeEventKind.CONNECTION_REFUSED) == [at_db1]
    assert not a.transport.connected
    assert not b.transport.connected


async def test_a_stranger_with_changing_names_is_reported_once(start: Start) -> None:
    peers = addresses("db1", "db2", "db3", "db4")
    a = await start("db1", {"db1": peers["db1"]})
    strangers = [await start(name, {name: peers[name], "db1": peers["db1"]}) for name in ("db2", "db3", "db4")]
    for stranger in strangers:
        await until(lambda stranger=stranger: "unknown-peer" in stranger.reasons(NodeEventKind.REFUSED_BY_PEER))
    assert a.reasons(NodeEventKind.CONNECTION_REFUSED) == ["unknown-peer"]


async def test_an_address_of_another_node_is_refused(start: Start) -> None:
    peers = addresses("db1", "db2", "db3")
    await start("db3", peers)
    a = await start("db1", peers | {"db2": peers["db3"]})
    await until(lambda: "certificate" in a.reasons(NodeEventKind.CONNECTION_REFUSED))


async def test_a_stopped_peer_is_detected_and_dialled_again(start: Start) -> None:
    peers = addresses("db1", "db2")
    a, b = await start("db1", peers), await start("db2", peers)
    await until(lambda: connected(a, b))
    await b.transport.stop()
    await until(lambda: not a.transport.connected)
    again = await start("db2", peers)
    await until(lambda: connected(a, again))
    assert a.history == ["+db2", "-db2", "+db2"]
    assert a.send("db2", b"hello again")
    await until(lambda: again.received == [("db1", b"hello again")])


async def test_strangers_do_not_disturb(start: Start) -> None:
    peers = addresses("db1", "db2")
    a, b = await start("db1", peers), await start("db2", peers)
    await until(lambda: connected(a, b))
    said = [os.urandom(5000), (1 << 30).to_bytes(4, "little"), b"\x04\x00\x00\x00abcd", b"GET / HTTP/1.0\r\n\r\n"]
    for line in [*said, (1 << 30).to_bytes(4, "little") + bytes(100_000)]:
        _, stranger = await asyncio.open_connection(*peers["db1"])
        stranger.write(line)
        inside = {"ssl": tls_of("db3").client, "server_hostname": "db1"}  # even a valid certificate does not help
        reader, writer = await asyncio.open_connection(*peers["db1"], **inside)
        writer.write(line)
        with contextlib.suppress(ConnectionError):
            assert await asyncio.wait_for(reader.read(), 30) == b"", "none of this gets an answer"
        writer.close()
        stranger.close()
    assert a.send("db2", b"x")
    await until(lambda: b.received == [("db1", b"x")])
    assert a.history == ["+db2"]
    assert {"certificate", "oversized-frame", "malformed"} <= {*a.reasons(NodeEventKind.CONNECTION_REFUSED)}


async def test_a_connection_that_is_closed_twice_is_opened_again(start: Start) -> None:
    """Both sides renew their certificates at the same moment."""
    peers = addresses("db1", "db2")
    a, b = await start("db1", peers), await start("db2", peers)
    await until(lambda: connected(a, b))
    connection = a.transport._peers["db2"].connection
    connection.close("renewed")
    connection.close("renewed")
    await until(lambda: a.history.count("+db2") == 2 and connected(a, b), timeout=10)
    assert a.send("db2", b"x")
    await until(lambda: b.received == [("db1", b"x")])


async def test_a_silent_connection_is_closed(start: Start) -> None:
    peers = addresses("db1", "db2")
    a = await start("db1", peers)
    reader, writer = await asyncio.open_connection(*peers["db1"])
    writer.write(b"\x10")  # one byte, then silence
    assert await asyncio.wait_for(reader.read(), 30) == b""
    await until(lambda: "handshake-timeout" in a.reasons(NodeEventKind.CONNECTION_REFUSED))
    writer.close()


async def test_many_silent_strangers_do_not_keep_a_peer_out(start: Start) -> None:
    peers = addresses("db1", "db2")
    accepting = await start("db2", peers)
    crowd = [socket.create_connection(peers["db2"], timeout=10) for _ in range(PLACES + 20)]
    dialling = await start("db1", peers)
    await until(lambda: connected(dialling, accepting), timeout=4.0)  # before the strangers' handshakes time out
    for stranger in crowd:
        stranger.close()


def open_session(address: Address, *, node_id: str, peer_id: str, tls: TLSContexts | None = None) -> ssl.SSLSocket:
    """Open a connection as `node_id` by hand."""
    contexts = tls or tls_of(node_id)
    sock = contexts.client.wrap_socket(socket.create_connection(address, timeout=10), server_hostname=peer_id)
    handshake = DiallerHandshake(me=Identity("orders", 1, node_id, os.urandom(8)), peer=Subject(peer_id))
    sock.sendall(handshake.begin(peer_subject(sock)))
    reader = FrameReader(4096)
    while not (replies := list(reader.feed(sock.recv(4096)))):
        pass
    handshake.answer(replies[0])
    return sock


async def test_a_peer_that_reads_nothing_is_dropped(start: Start) -> None:
    peers = addresses("db1", "db2")
    a = await start("db2", peers, dead_after=0.5)
    sock = await asyncio.to_thread(open_session, peers["db2"], node_id="db1", peer_id="db2")
    await until(lambda: a.history == ["+db1"])
    for _ in range(16):  # more than the kernel's buffers hold, but below the queue's limit
        a.send("db1", bytes(1 << 20))
    await until(lambda: a.history == ["+db1", "-db1"])
    assert not a.transport.hung_up, "this side closed the connection, so the peer may be healthy"
    sock.close()


@pytest.mark.parametrize("linger", [False, True], ids=["end of file", "reset"])
async def test_a_peer_that_closed_the_connection_has_hung_up_until_it_returns(start: Start, linger: bool) -> None:
    peers = addresses("db1", "db2")
    a = await start("db2", peers)
    sock = await asyncio.to_thread(open_session, peers["db2"], node_id="db1", peer_id="db2")
    await until(lambda: a.history == ["+db1"])
    assert not a.transport.hung_up
    if linger:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    sock.close()
    await until(lambda: a.transport.hung_up)
    before = a.transport.hung_up["db1"]
    await until(lambda: a.transport.hung_up["db1"] > before)
    await start("db1", peers)
    await until(lambda: a.transport.connected)
    assert not a.transport.hung_up


async def test_a_full_queue_drops_the_connection_at_once(start: Start) -> None:
    peers = addresses("db1", "db2")
    a = await start("db2", peers, dead_after=600)
    sock = await asyncio.to_thread(open_session, peers["db2"], node_id="db1", peer_id="db2")
    await until(lambda: a.history == ["+db1"])
    accepted = 0
    while a.send("db1", bytes(1 << 20)):
        accepted += 1
        assert accepted < 100
    await until(lambda: a.history == ["+db1", "-db1"])
    sock.close()


async def test_a_new_process_of_a_peer_replaces_the_connection_of_a_crashed_one(start: Start) -> None:
    peers = addresses("db1", "db2")
    a = await start("db2", peers)
    old = await asyncio.to_thread(open_session, peers["db2"], node_id="db1", peer_id="db2")
    await until(lambda: a.history == ["+db1"])
    new = await asyncio.to_thread(open_session, peers["db2"], node_id="db1", peer_id="db2")
    await until(lambda: a.history == ["+db1", "-db1", "+db1"])
    old.close()
    new.close()


async def test_a_killed_process_is_detected_by_eof(start: Start, tmp_path: Path) -> None:
    peers = addresses("db1", "db2")
    a = await start("db2", peers)
    code = (
        "import json, sys, time; from tests.unit.raftnode import test_transport as t\n"
        "address, tls = t.Address(sys.argv[1], int(sys.argv[2])), t.TLSContexts.load(**json.loads(sys.argv[3]))\n"
        "sock = t.open_session(address, node_id='db1', peer_id='db2', tls=tls)\n"
        "time.sleep(600)"
    )
    command = [sys.executable, "-c", code, *map(str, peers["db2"]), json.dumps(write_certificates(tmp_path, "db1"))]
    process = subprocess.Popen(command, cwd=ROOT)  # noqa: ASYNC220 (it returns at once)
    try:
        await until(lambda: a.history == ["+db1"])
        process.kill()
        await until(lambda: a.history == ["+db1", "-db1"])
    finally:
        process.kill()
        process.wait(30)


@pytest.mark.parametrize("wrong", ["db1", "db2"], ids=["the dialling one", "the accepting one"])
@pytest.mark.parametrize("how", ["another authority", "expired", "another node's"])
async def test_a_wrong_certificate_is_refused_and_reported(start: Start, tmp_path: Path, how: str, wrong: str) -> None:
    peers = addresses("db1", "db2", "db3")
    shown: dict[str, Any] = {
        "another authority": {"name": wrong, "authority": new_authority()},
        "expired": {"name": wrong, "issued": datetime.now(UTC) - timedelta(days=11 * 365)},
        "another node's": {"name": "db3"},
    }[how]
    tls = {"db1": tls_of("db1"), "db2": tls_of("db2")}
    tls[wrong] = TLSContexts.load(**write_certificates(tmp_path, **shown))
    a, b = [await start(name, peers, tls=tls[name]) for name in ("db1", "db2")]
    right = b if wrong == "db1" else a
    await until(lambda: "certificate" in right.reasons(NodeEventKind.CONNECTION_REFUSED))
    assert (a.history, b.history) == ([], [])


@pytest.mark.parametrize("earlier", ["db1", "db2"], ids=["it dials", "it is dialled"])
async def test_the_certificate_of_an_earlier_host_with_the_same_name_is_refused(start: Start, earlier: str) -> None:
    """Its hello has the current host's uid, but its certificate has another one."""
    peers, uids = addresses("db1", "db2"), {earlier: "new"}
    other = "db2" if earlier == "db1" else "db1"
    a = await start(other, peers, uids=uids)
    b = await start(earlier, peers, tls=tls_of(earlier, "old"), uids=uids)
    await until(lambda: "certificate" in a.reasons(NodeEventKind.CONNECTION_REFUSED))
    assert (a.history, b.history) == ([], [])


async def test_the_authority_changes_while_connected(start: Start, tmp_path: Path) -> None:
    """Trust both authorities, then show new certificates, then trust only the new one."""
    peers, old, new = addresses("db1", "db2", "db3"), the_authority(), new_authority()
    both = KeyPair(bundle(new.certificate, old.certificate), new.key)

    def tls(name: str, signer: KeyPair, trusted: KeyPair) -> TLSContexts:
        return TLSContexts.load(**write_certificates(tmp_path, name, signer, trusted=trusted.certificate))

    a, b = await start("db1", peers), await start("db2", peers)
    await until(lambda: connected(a, b))
    for trusted, signer in [(both, old), (both, new), (new, new)]:
        for node in (a, b):
            before = len(node.history)
            node.transport.set_tls(tls(node.node_id, signer, trusted))
            await until(lambda node=node, before=before: len(node.history) > before)
            await until(lambda: connected(a, b))
    late = await start("db3", peers, tls=tls("db3", old, both))
    await until(lambda: "certificate" in a.reasons(NodeEventKind.CONNECTION_REFUSED))
    assert late.history == []


async def test_an_idle_connection_does_not_count_as_stalled(start: Start) -> None:
    """With a limit of 0, asyncio's TLS pauses the protocol on every other write."""
    peers = addresses("db1", "db2")
    a, b = [await start(name, peers, dead_after=0.5) for name in ("db1", "db2")]
    await until(lambda: connected(a, b))
    for count in range(1, 5):  # each side writes an odd and an even number of times
        assert a.send("db2", b"x")
        await until(lambda: len(b.received) == count)  # noqa: B023 (awaited within the iteration)
        if count % 2:
            assert b.send("db1", b"y")
        await asyncio.sleep(1.1)  # long enough for the defect to appear
        assert (a.history, b.history) == (["+db2"], ["+db1"])


async def test_a_frozen_peer_does_not_delay_new_certificates(start: Start) -> None:
    """Closing TLS waits for the other side. asyncio would wait for half a minute."""
    peers = addresses("db1", "db2")
    a = await start("db2", peers)
    frozen = await asyncio.to_thread(open_session, peers["db2"], node_id="db1", peer_id="db2")
    await until(lambda: a.history == ["+db1"])
    a.transport.set_tls(tls_of("db2"))
    await until(lambda: a.history == ["+db1", "-db1"], timeout=15)
    frozen.close()


async def test_members_come_and_go(start: Start) -> None:
    peers = addresses("db1", "db2", "db3")
    a, b = await start("db1", {k: peers[k] for k in ("db1", "db2")}), await start("db2", peers)
    await until(lambda: connected(a, b))
    a.transport.set_peers(peers)
    c = await start("db3", peers)
    await until(lambda: connected(a, c))
    a.transport.set_peers({k: peers[k] for k in ("db1", "db3")})
    await until(lambda: a.transport.connected == {"db3"} and "db1" not in b.transport.connected)
    await until(lambda: "unknown-peer" in b.reasons(NodeEventKind.REFUSED_BY_PEER))
    assert a.history == ["+db2", "+db3", "-db2"]


async def test_an_earlier_host_with_the_same_name_is_refused(start: Start) -> None:
    peers = addresses("db1", "db2", "db3")
    a = await start("db1", peers, uids={"db2": "new"})
    c = await start("db3", peers, uids={"db2": "new"})
    old = await start("db2", peers)
    await until(lambda: connected(a, c))
    new_place = addresses("db2")
    new = await start("db2", peers | new_place, uids={"db2": "new"})
    for node in (a, c):
        node.transport.set_peers(peers | new_place, {"db2": "new"})
    await until(lambda: connected(a, new) and connected(c, new))
    await until(lambda: "unknown-peer" in old.reasons(NodeEventKind.REFUSED_BY_PEER))
    assert [entry for entry in old.history if entry.startswith("+")] == []
    assert (a.transport.connected, c.transport.connected) == ({"db2", "db3"}, {"db1", "db2"})


@pytest.mark.parametrize("other", ["db1", "db3"], ids=["it dials", "it is dialled"])
async def test_only_a_member_is_believed_about_a_later_incarnation(start: Start, other: str) -> None:
    """Rule R10. Otherwise a removed host could make every controller give up its log."""
    peers = addresses("db2", other)
    later: list[tuple[int, str]] = []
    old = await start("db2", peers, uids={other: "new"}, on_superseded=lambda *which: later.append(which))
    earlier = await start(other, peers, uids={other: "old"}, incarnation=9)
    await until(lambda: "certificate" in old.reasons(NodeEventKind.CONNECTION_REFUSED))
    assert later == []
    await earlier.transport.stop()
    await start(other, peers, uids={other: "new"}, incarnation=3, branch="a")
    await until(lambda: later)
    assert set(later) == {(3, "a")}


@pytest.mark.parametrize("old_dials", [True, False])
async def test_one_link_tells_all_old_members_of_a_later_incarnation(start: Start, old_dials: bool) -> None:
    """Rule R10. Only db2 and db4 have a link, and only one of them can open it."""
    home = addresses("db1", "db2", "db3", "db4", "nobody")
    far, nobody = home.pop("db4"), home.pop("nobody")
    later: list[tuple[int, str]] = []
    old = []
    for name in home:
        peers = home | {"db4": far if old_dials and name == "db2" else nobody}
        old.append(await start(name, peers, on_superseded=lambda *which: later.append(which)))
    await until(lambda: all(len(node.transport.connected) == 2 for node in old))
    new = await start("db4", {"db4": far, "db2": nobody if old_dials else home["db2"]}, incarnation=2, branch="a")
    await until(lambda: later == [(2, "a")] * 3)
    assert not any(node.transport.connected for node in old)
    assert new.history == [], "an old log never reaches the new cluster"


async def test_two_forced_memberships_with_the_same_number_refuse_each_other(start: Start) -> None:
    """Neither gives way."""
    peers = addresses("db1", "db2")
    later: list[tuple[int, str]] = []

    def note(*which: Any) -> None:
        later.append(which)

    nodes = [
        await start(name, peers, incarnation=2, branch=branch, on_superseded=note)
        for name, branch in [("db1", "a"), ("db2", "b")]
    ]
    for node in nodes:
        await until(lambda node=node: "other-branch" in [event.detail["reason"] for event in node.events])
    assert (later, nodes[0].history, nodes[1].history) == ([], [], [])


def apart(*names: str) -> dict[str, Address]:
    """Each listens at an address of its own, while all calls come from 127.0.0.1."""
    return {name: Address(f"127.0.0.{n}", one.port) for n, (name, one) in enumerate(addresses(*names).items(), 2)}


@pytest.mark.parametrize("places", [addresses, apart])
@pytest.mark.parametrize(("copied", "other"), [("db1", "db2"), ("db2", "db1")])
async def test_a_copy_is_refused_also_while_the_member_is_away(start, monkeypatch, places, copied, other):
    monkeypatch.setattr(instances, "LASTING_SECONDS", 0.3)
    peers = places("db1", "db2", "elsewhere")
    elsewhere = peers.pop("elsewhere")
    real, peer = await start(copied, peers), await start(other, peers)
    await until(lambda: connected(real, peer) and peer.transport._peers[copied].instances.at_address)
    copy = await start(copied, peers, listen=elsewhere)
    await until(lambda: copy.transport.is_copy and peer.transport.copies == {copied: ("127.0.0.1",)})
    assert (real.history, real.transport.is_copy) == ([f"+{other}"], False)
    await real.transport.stop()
    await until(lambda: "not-at-its-address" in copy.reasons(NodeEventKind.REFUSED_BY_PEER))
    back = await start(copied, peers)
    await until(lambda: connected(back, peer))
    assert copy.history == []


async def test_a_copy_that_comes_first_is_refused(start):
    peers = apart("db1", "db2", "elsewhere")
    elsewhere = peers.pop("elsewhere")
    peer, copy = await start("db2", peers), await start("db1", peers, listen=elsewhere)
    await until(lambda: copy.events or peer.history)
    assert (copy.reasons(NodeEventKind.REFUSED_BY_PEER), peer.history) == (["not-at-its-address"], [])


async def test_a_name_leads_to_a_new_address_only_when_the_old_one_has_long_been_silent(start, monkeypatch):
    peers, look_up = apart("db1", "db2"), socket.getaddrinfo
    names, port, book = {"db2.test": peers["db2"].host}, peers["db2"].port, host_addresses.AddressBook()
    monkeypatch.setattr(socket, "getaddrinfo", lambda host, *a, **k: look_up(names.get(host, host), *a, **k))
    old = await start("db2", peers)
    peer = await start("db1", peers | {"db2": Address("db2.test", port)}, addresses=book)
    await until(lambda: connected(peer, old))
    names["db2.test"] = "127.0.0.9"
    new = await start("db2", peers, listen=Address("127.0.0.9", port))
    await old.transport.stop()
    await until(lambda: book.of("db2.test").answer == ("127.0.0.9",))
    assert await book.of("db2.test").candidates() == [peers["db2"].host]
    monkeypatch.setattr(host_addresses, "MOVE_SECONDS", 0)
    book.of("db2.test").copies.add("127.0.0.9")
    assert await book.of("db2.test").candidates() == [peers["db2"].host]
    book.of("db2.test").copies.clear()
    await until(lambda: connected(peer, new))
    assert book.locate("db2.test:3306") == ("127.0.0.9", 3306)


class MovingName:
    """db2's name, as db1 sees it. `forward` gives a listening process a further address."""

    OLD, NEW = "127.0.0.3", "127.0.0.9"

    def __init__(self, start, monkeypatch):
        self._start, self.peers, self.servers = start, apart("db1", "db2"), []
        self.port, self.answer, look_up = self.peers["db2"].port, self.OLD, socket.getaddrinfo
        self.book = host_addresses.AddressBook()
        self.found = self.book.of("db2.test")
        monkeypatch.setattr(following, "FOLLOW_SECONDS", 0.01)
        monkeypatch.setattr(
            socket, "getaddrinfo", lambda host, *a, **k: look_up(self.answer if host == "db2.test" else host, *a, **k)
        )

    async def connect(self, **arguments):
        self.member = await self._start("db2", self.peers)
        peers = self.peers | {"db2": Address("db2.test", self.port)}
        self.peer = await self._start("db1", peers, addresses=self.book, **arguments)
        await until(lambda: connected(self.peer, self.member) and self.found.proven == self.OLD)

    async def forward(self):
        async def pump(reader, writer):
            with contextlib.closing(writer), contextlib.suppress(OSError):
                while data := await reader.read(4096):
                    writer.write(data)

        async def serve(reader, writer):
            answers, onward = await asyncio.open_connection(self.OLD, self.port)
            await asyncio.gather(pump(reader, onward), pump(answers, writer))

        self.servers.append(await asyncio.start_server(serve, self.NEW, self.port))

    async def move(self, address=NEW):
        self.answer = address
        await until(lambda: self.found.look_up() or self.found.answer == (address,))


@pytest.fixture
async def name(start, monkeypatch):
    moving = MovingName(start, monkeypatch)
    yield moving
    for server in moving.servers:
        server.close()


async def test_a_name_is_followed_at_once_to_another_address_of_the_same_process(name):
    await name.connect()
    await name.forward()
    await name.move()
    await until(lambda: name.found.proven == name.NEW)
    assert name.book.locate("db2.test:3306") == (name.OLD, 3306), "no login has found mysqld at the new address"
    assert (name.peer.history, name.member.history) == (["+db2"], ["+db1"])


async def test_a_name_is_followed_back_after_its_second_address_was_removed(name):
    await name.connect(dead_after=0.5)
    await name.forward()
    await name.move()
    await until(lambda: name.found.proven == name.NEW)
    name.found.mysqld_lags = False
    name.servers[0].close()
    await name.move(name.OLD)
    await until(lambda: name.found.proven == name.OLD, timeout=host_addresses.MOVE_SECONDS / 2)
    assert (name.peer.history, name.member.history) == (["+db2"], ["+db1"])


async def test_a_name_is_not_followed_to_a_copy_of_the_members_memory(name, start):
    await name.connect()
    nowhere = {"db1": addresses("db1")["db1"]}
    copy = await start("db2", name.peers | nowhere, listen=Address(name.NEW, name.port))
    copy.transport._me = name.member.transport._me
    await name.move()
    heard = set()
    await until(lambda: heard.update(copy.transport._nonces.values()) or len(heard) >= 3 or not name.found.elsewhere)
    assert (name.found.proven, name.found.of_mysqld, copy.history) == (name.OLD, name.OLD, [])


def test_a_copy_of_the_members_memory_does_not_replace_its_connection():
    known, clone = instances.Instances(), instances.Caller(b"same", "192.0.2.9")
    known.at_address = b"same"
    assert known.objection(clone, 0, is_from_address=False, connected_from="192.0.2.1") == "duplicate-member"


def test_a_member_that_was_refused_for_want_of_dns_gets_in_over_a_one_way_link():
    known, real = instances.Instances(), instances.Caller(b"real", "192.0.2.1")
    answers = [known.objection(real, now, is_from_address=now == 20, connected_from="") for now in range(21)]
    assert answers == ["not-at-its-address"] * 20 + [None]
