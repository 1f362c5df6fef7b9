"""Side connections over real TLS, and a witness's log through them."""

from __future__ import annotations

import asyncio
import random
import select

import pytest
from msgspec.structs import replace

from raftctl.cluster.codec import pack, unpack
from raftctl.cluster.gtid import GTIDSet
from raftctl.controller.witness_log.messages import Fetch, FromWitness, More, Opened, Refused, Synced
from raftctl.raftnode.side_connection import DialledSide
from raftctl.raftnode.transport import Address, PeerTransport
from raftctl.raftnode.wire import AppMessage
from raftctl.sandbox.network import free_ports
from tests.support.builders import kept_logs
from tests.support.builders.kept_logs import START, WITNESS, Witness, an_open, description, piece, whole
from tests.support.builders.peer_certificates import tls_of
from tests.support.waiting import until


class Pair:
    """The transports of db1 and of the witness. `sides`, `messages`: what the witness has got."""

    def __init__(self):
        self.peers = {n: Address("127.0.0.1", port) for n, port in zip(("db1", WITNESS), free_ports(2), strict=True)}
        self.sides, self.messages, self.transports, self.dialled = [], [], [], []
        self.on_side, self.connections = self.sides.append, []

    async def start(self, name):
        transport = PeerTransport(
            cluster_id="orders",
            incarnation=1,
            node_id=name,
            listen=self.peers[name],
            tls=tls_of(name),
            peers=self.peers,
            on_connected=self.connections.append,
            on_disconnected=lambda _peer, _reason: None,
            on_messages=lambda _peer, messages: self.messages.extend(messages),
            on_event=lambda _event: None,
            on_side=lambda side: self.on_side(side),
            rng=random.Random(1),
            dead_after=30,
        )
        self.transports.append(transport)
        await transport.start()
        return transport

    async def dial(self, **changes):
        route = self.db1.side_route(WITNESS)._replace(**changes)
        self.dialled.append(await asyncio.to_thread(DialledSide, route, timeout=30))
        return self.dialled[-1]

    def is_connected(self):
        return self.db1.connected and self.witness.connected


@pytest.fixture
async def pair():
    pair = Pair()
    pair.db1 = await pair.start("db1")
    assert pair.db1.side_route(WITNESS) is None
    pair.witness = await pair.start(WITNESS)
    await until(pair.is_connected)
    yield pair
    for side in pair.dialled:
        side.close()
    for transport in pair.transports:
        await transport.stop()


async def test_messages_pass_both_ways_apart_from_those_of_raft(pair):
    dialled, bodies, got = await pair.dial(), [b"", b"small", random.randbytes(3 << 20)], []
    await asyncio.to_thread(lambda: [dialled.send(body) for body in bodies])
    (side,) = pair.sides
    while len(got) < len(bodies):
        got += await side.receive()
    for body in got:
        side.send(body)
    side.close()
    assert await asyncio.to_thread(lambda: [dialled.receive() for _ in bodies]) == bodies
    with pytest.raises(ConnectionError):
        await asyncio.to_thread(dialled.receive)
    assert pair.db1.send(WITNESS, AppMessage(b"report"))
    await until(lambda: pair.messages)
    assert (side.peer, pair.messages) == ("db1", [AppMessage(b"report")])


async def test_select_announces_every_message(pair):
    dialled, bodies = await pair.dial(), [bytes(size) for size in (1, 70_000, 2, 16_384, 3)]
    for body in bodies:
        pair.sides[0].send(body)

    def read():
        got = []
        while len(got) < len(bodies) and select.select([dialled], [], [], 30)[0]:
            got += dialled.read()
        return got

    assert await asyncio.to_thread(read) == bodies


async def test_another_thread_can_end_a_wait(pair):
    dialled = await pair.dial()
    waiting = asyncio.create_task(asyncio.to_thread(dialled.receive))
    await asyncio.sleep(0)
    dialled.hang_up()
    with pytest.raises(ConnectionError):
        await waiting
    with pytest.raises(ConnectionError):
        await pair.sides[0].receive()


@pytest.mark.parametrize("change", [{"instance": b"a copy"}, {"cluster_id": "other"}, {"node_id": "db2"}])
async def test_only_the_connected_process_gets_a_side(pair, change):
    async def use():
        dialled = await pair.dial(me=replace(pair.db1.side_route(WITNESS).me, **change))
        await asyncio.to_thread(dialled.receive)

    with pytest.raises(ConnectionError):
        await use()
    assert pair.sides == []
    assert pair.is_connected()


@pytest.mark.parametrize("how", ["removed", "restarted", "new certificates", "stopped"])
async def test_a_side_ends_with_its_peer(pair, how):
    await pair.dial()
    if how == "removed":
        pair.witness.set_peers({})
    elif how == "restarted":
        await pair.db1.stop()
        await pair.start("db1")
    elif how == "stopped":
        await pair.witness.stop()
    else:
        pair.witness.set_tls(tls_of(WITNESS))
    with pytest.raises(ConnectionError):
        await asyncio.wait_for(pair.sides[0].receive(), 30)


async def test_a_side_outlasts_a_reconnection(pair):
    dialled = await pair.dial()
    pair.witness.drop("db1", "test")
    await until(lambda: pair.connections.count("db1") >= 2)
    dialled.send(b"still here")
    assert await pair.sides[0].receive() == [b"still here"]


async def test_a_log_is_shipped_and_fetched(pair, tmp_path):
    witness = await Witness(tmp_path, kept_logs.STANDING_IN).ready()
    pair.on_side = witness.keeper.accepted
    records = [description(), whole(11), *[piece(1 << 20)] * 5, whole(12)]

    def ask(side, *messages):
        for message in messages:
            side.send(pack(message))
        return unpack(side.receive(), FromWitness)

    def ship(side):
        assert ask(side, an_open()) == Opened(START, GTIDSet())
        answer = ask(side, *records)
        while answer != Synced(len(records)):
            answer = ask(side)

    def fetch(side):
        pages = [ask(side, Fetch(11, START)).records]
        while pages[-1]:
            pages.append(ask(side, More()).records)
        return pages

    try:
        await asyncio.to_thread(ship, stream := await pair.dial())
        witness.become(kept_logs.FAILING_OVER)
        assert isinstance(await asyncio.to_thread(ask, stream), Refused)
        pages = await asyncio.to_thread(fetch, await pair.dial())
    finally:
        await witness.stop()
    assert [len(page) for page in pages] == [4, 2, 2, 0]
    assert [record for page in pages for record in page] == records
