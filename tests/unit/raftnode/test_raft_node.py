"""The driver of a Raft node, with three nodes, real sockets and real logs."""

from __future__ import annotations

import asyncio
import contextlib
import enum
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any, NoReturn

import msgspec
import pytest

from raftctl.consensus.membership import Membership
from raftctl.consensus.types import (
    AppendEntries,
    ChangeRefusal,
    ChangeRefused,
    Config,
    Entry,
    EntryKind,
    EventKind,
    HardState,
    NotLeader,
    Role,
)
from raftctl.raftnode.events import NodeEventKind
from raftctl.raftnode.forced_membership import make_sole_voter, position, sole_voter
from raftctl.raftnode.raft_node import MAX_COMMAND_BYTES, NodeStopped, ProposalLost, RaftNode
from raftctl.raftnode.transport import Address
from raftctl.raftnode.wal import FILE_NAME, LogInUseError, Wal
from raftctl.raftnode.wal_records import Recovered
from raftctl.raftnode.wal_writer import EXIT_BROKEN
from raftctl.raftnode.wire import AppMessage
from raftctl.sandbox.network import free_ports
from tests.support.builders.peer_certificates import tls_of
from tests.support.raft.raft_cluster import ROOT
from tests.support.waiting import until


def fail(error: BaseException) -> NoReturn:
    raise AssertionError("a node would have ended its process") from error


class Member:
    """A RaftNode whose state machine is the list of commands."""

    def __init__(
        self,
        node_id: str,
        peers: dict[str, Address],
        directory: Path,
        *,
        connect_to: dict[str, Address] | None = None,
        election_timeout: float = 0.5,
        **arguments: Any,
    ) -> None:
        self.peers = peers
        config = Config(
            node_id=node_id, voters=tuple(peers), election_timeout=election_timeout, heartbeat_interval=0.05
        )
        self.applied: list[bytes] = []
        self.events: list[Any] = []
        self.roles: list[tuple[Role, int, str]] = []
        self.app_messages: list[tuple[str, bytes]] = []
        settings: dict[str, Any] = {
            "config": config,
            "cluster_id": "orders",
            "incarnation": 1,
            "tls": tls_of(node_id),
            "apply": self.apply,
            "take_snapshot": self.take_snapshot,
            "load_snapshot": self.load_snapshot,
            "on_fatal": fail,
        }
        self.node = RaftNode(
            directory=directory / node_id,
            listen=peers[node_id],
            peers=connect_to or peers,
            on_event=self.events.append,
            on_app_message=lambda peer, body: self.app_messages.append((peer, body)),
            on_role_change=lambda role, term, leader: self.roles.append((role, term, leader)),
            **(settings | arguments),
        )

    def apply(self, entry: Entry) -> int:
        self.applied.append(entry.data)
        return len(self.applied)

    def take_snapshot(self) -> bytes:
        return msgspec.msgpack.encode(self.applied)

    def load_snapshot(self, data: bytes) -> None:
        self.applied = msgspec.msgpack.decode(data, type=list[bytes])

    def saw(self, kind: enum.StrEnum) -> bool:
        return any(event.kind is kind for event in self.events)


Start = Callable[..., Awaitable[list[Member]]]


@pytest.fixture
async def start(tmp_path: Path) -> AsyncIterator[Start]:
    """`await start("n1", "n2", "n3")` returns running members.

    They are stopped after the test."""
    running: list[Member] = []
    peers: dict[str, Address] = {}

    async def begin(
        *names: str, voters: tuple[str, ...] = (), reachable: tuple[str, ...] = (), **arguments: Any
    ) -> list[Member]:
        missing = [name for name in voters or names if name not in peers]
        for name, port in zip(missing, free_ports(len(missing)), strict=True):
            peers[name] = Address("127.0.0.1", port)
        if reachable:
            arguments["connect_to"] = {name: peers[name] for name in reachable}
        members = [Member(name, peers, tmp_path, **arguments) for name in names]
        for member in members:
            running.append(member)
            await member.node.start()
        return members

    yield begin
    for member in running:
        await member.node.stop()


async def leader_of(members: list[Member]) -> Member:
    def leaders() -> list[Member]:
        return [m for m in members if m.node.status().role is Role.LEADER]

    await until(leaders)
    return max(leaders(), key=lambda m: m.node.status().term)


async def propose(members: list[Member], data: bytes) -> Any:
    """Propose through the current leader. Retry during elections."""
    async with asyncio.timeout(30):
        while True:
            try:
                return await (await leader_of(members)).node.propose(data, 10)
            except NotLeader, ProposalLost:
                continue


async def change(members: list[Member], voters: tuple[str, ...], learners: tuple[str, ...] = ()) -> None:
    """Change the members through the current leader. Retry during elections, and until learners have caught up."""
    async with asyncio.timeout(30):
        while True:
            try:
                return await (await leader_of(members)).node.change_membership(voters, learners, 30)
            except NotLeader, ProposalLost:
                continue
            except ChangeRefused as refused:
                if refused.reason is not ChangeRefusal.NOT_CAUGHT_UP:
                    raise
                await asyncio.sleep(0.01)


async def test_a_proposal_returns_what_apply_returned(start: Start) -> None:
    members = await start("n1", "n2", "n3")
    assert [await propose(members, data) for data in (b"a", b"b", b"c")] == [1, 2, 3]
    await until(lambda: all(m.applied == [b"a", b"b", b"c"] for m in members))


async def test_concurrent_proposals_each_get_their_own_result(start: Start) -> None:
    members = await start("n1", "n2", "n3")
    leader = await leader_of(members)
    await propose(members, b"first")
    results = await asyncio.gather(*(leader.node.propose(str(n).encode(), 10) for n in range(200)))
    assert all(leader.applied[result - 1] == str(n).encode() for n, result in enumerate(results))


async def test_a_single_node_is_a_working_group(start: Start) -> None:
    [member] = await start("n1")
    assert await propose([member], b"a") == 1
    assert await member.node.read_index(10) >= 1


async def test_a_follower_refuses_proposals_and_names_the_leader(start: Start) -> None:
    members = await start("n1", "n2", "n3")
    await propose(members, b"a")
    leader = await leader_of(members)
    leader_id = leader.node.status().node_id
    follower = next(m for m in members if m is not leader)
    await until(lambda: follower.node.status().leader == leader_id)
    with pytest.raises(NotLeader) as caught:
        await follower.node.propose(b"b", 10)
    assert caught.value.leader_hint == leader_id


async def test_reads_on_every_member_see_what_was_acknowledged_before(start: Start) -> None:
    members = await start("n1", "n2", "n3")
    for n in range(30):
        await propose(members, str(n).encode())
        for member in members:
            await member.node.read_index(10)
            assert member.applied[-1] == str(n).encode()


async def test_without_a_quorum_proposals_and_reads_time_out(start: Start) -> None:
    [member] = await start("n1", voters=("n1", "n2", "n3"))
    with pytest.raises(NotLeader):
        await member.node.propose(b"a", 10)
    with pytest.raises(TimeoutError):
        await member.node.read_index(0.3)
    assert member.node.status().quorum_contact_age is None


async def test_an_isolated_leader_steps_down_and_its_proposal_times_out(start: Start) -> None:
    members = await start("n1", "n2", "n3")
    await propose(members, b"a")
    leader = await leader_of(members)
    for member in members:
        if member is not leader:
            await member.node.stop()
    with pytest.raises((TimeoutError, NotLeader)):
        await leader.node.propose(b"b", 2)
    await until(lambda: leader.node.status().role is not Role.LEADER)
    with pytest.raises(NotLeader):
        leader.node.quorum_contact()
    assert leader.applied == [b"a"]


async def test_a_proposal_that_another_entry_replaced_is_lost(start: Start) -> None:
    """A leader appends alone. The others elect a new leader, whose entry replaces it."""
    members = await start("n1", "n2", "n3")
    await propose(members, b"a")
    old = await leader_of(members)
    others = [m for m in members if m is not old]
    for member in others:
        await member.node.stop()
    waiting = asyncio.ensure_future(old.node.propose(b"lost", 60))
    old_id = old.node.status().node_id
    names = [m.node.status().node_id for m in others]
    others = await start(*names, voters=(old_id, *names), reachable=tuple(names))
    assert await propose(others, b"b") == 2
    for member in others:
        member.node.set_peers(member.peers)
    with pytest.raises(ProposalLost):
        await waiting
    await old.node.read_index(10)
    assert old.applied == [b"a", b"b"]


async def test_quorum_contact_is_recent_on_a_leader_and_its_age_is_shown(start: Start) -> None:
    members = await start("n1", "n2", "n3")
    await propose(members, b"a")
    leader = await leader_of(members)
    before = leader.node.quorum_contact()
    await until(lambda: leader.node.quorum_contact() > before)
    age = leader.node.status().quorum_contact_age
    assert age is not None
    assert 0 <= age < leader.node.clock() - before


@pytest.mark.parametrize("act", ["status", "quorum_contact", "propose"])
async def test_a_leader_that_was_paused_steps_down_before_it_acts(start: Start, act: str) -> None:
    """The clock jumps, and the leader reads no message before it is asked.

    It must notice by itself."""
    jump = 0.0
    members = await start("n1", "n2", "n3", clock=lambda: time.monotonic() + jump)
    await propose(members, b"a")
    leader = (await leader_of(members)).node
    jump = 10.0
    if act == "status":
        assert leader.status().role is not Role.LEADER
    elif act == "quorum_contact":
        with pytest.raises(NotLeader):
            leader.quorum_contact()
    else:
        with pytest.raises(NotLeader):
            await leader.propose(b"stale", 10)


async def test_app_messages_reach_the_peer_and_its_errors_do_not_reach_raft(start: Start) -> None:
    def broken(_peer: str, _body: bytes) -> None:
        raise RuntimeError("a bug in the controller's handler")

    errors: list[dict[str, Any]] = []
    asyncio.get_running_loop().set_exception_handler(lambda _loop, context: errors.append(context))
    a, b = await start("n1", "n2", voters=("n1", "n2", "n3"))
    [c] = await start("n3")
    c.node.on_app_message = broken
    await until(lambda: a.node.status().connected == ("n2", "n3"))
    assert a.node.send_app("n2", b"report")
    assert a.node.send_app("n3", b"report")
    assert not a.node.send_app("n9", b"report")
    await until(lambda: b.app_messages == [("n1", b"report")] and errors)
    assert await propose([a, b, c], b"a") == 1
    await c.node.read_index(10)


async def test_a_heartbeat_shares_a_frame_with_the_app_message_before_it(start: Start) -> None:
    members = await start("n1", "n2", "n3")
    await propose(members, b"a")
    leader = await leader_of(members)
    follower = next(m for m in members if m is not leader)
    frames: list[list[type]] = []
    follower.node._transport._on_messages = lambda _peer, messages: frames.append([type(m) for m in messages])

    def together() -> bool:
        leader.node.send_app(follower.node.status().node_id, b"report")
        leader.node.heartbeat()  # does nothing if the last one was just sent
        return [AppMessage, AppendEntries] in frames

    await until(together)


async def test_a_restart_applies_the_whole_log_again_after_a_torn_tail(start: Start, tmp_path: Path) -> None:
    [member] = await start("n1")
    for data in (b"a", b"b"):
        await propose([member], data)
    await member.node.stop()
    with (tmp_path / "n1" / FILE_NAME).open("ab") as log:
        log.write(b"RWAL\x01")
    [again] = await start("n1")
    await again.node.read_index(10)
    assert again.applied == [b"a", b"b"]
    assert again.events[0].kind is NodeEventKind.TORN_TAIL_CUT
    assert again.events[0].detail["bytes"] == 5


async def test_waiting_callers_get_an_error_when_the_node_stops(start: Start) -> None:
    [member] = await start("n1", voters=("n1", "n2", "n3"))
    waiting = asyncio.create_task(member.node.read_index(60))
    await asyncio.sleep(0)
    await member.node.stop()
    await asyncio.wait([waiting], timeout=30)
    assert isinstance(waiting.exception(), NodeStopped)
    with pytest.raises(NodeStopped):
        await member.node.propose(b"a", 10)


async def test_a_command_that_is_too_large_is_refused(start: Start) -> None:
    members = await start("n1", "n2", "n3")
    assert await propose(members, bytes(MAX_COMMAND_BYTES)) == 1
    with pytest.raises(ValueError, match="larger than"):
        await propose(members, bytes(MAX_COMMAND_BYTES + 1))


async def test_a_returning_member_catches_up_with_more_than_one_frame(start: Start) -> None:
    """It receives a snapshot and entries.

    Once the state is too large for a snapshot, it receives only entries."""
    members = await start("n1", "n2", voters=("n1", "n2", "n3"))
    for n in range(20):
        await propose(members, bytes([n]) * MAX_COMMAND_BYTES)
    [late] = await start("n3")
    await late.node.read_index(30)
    assert late.applied == [bytes([n]) * MAX_COMMAND_BYTES for n in range(20)]
    assert members[0].saw(NodeEventKind.SNAPSHOT_TOO_LARGE)


COMPACT_OFTEN = {"compact_after_bytes": 10_000}


async def test_a_large_log_is_compacted_and_a_restart_uses_the_snapshot(start: Start, tmp_path: Path) -> None:
    members = await start("n1", "n2", "n3", **COMPACT_OFTEN)
    sent = [str(n).encode() * 50 for n in range(300)]
    for data in sent:
        await propose(members, data)
    await until(lambda: all(m.saw(NodeEventKind.LOG_COMPACTED) for m in members))
    sizes = [(tmp_path / name / FILE_NAME).stat().st_size for name in ("n1", "n2", "n3")]
    for member in members:
        await member.node.stop()
    again = await start("n1", "n2", "n3", **COMPACT_OFTEN)
    restored = [len(m.applied) for m in again]
    assert all(count > 0 for count in restored), f"state from the snapshot before anything commits: {sizes}"
    for member in again:
        await member.node.read_index(30)
        assert member.applied == sent


async def test_a_member_behind_the_compacted_log_gets_a_snapshot(start: Start) -> None:
    members = await start("n1", "n2", voters=("n1", "n2", "n3"), **COMPACT_OFTEN)
    sent = [str(n).encode() * 50 for n in range(300)]
    for data in sent:
        await propose(members, data)
    await until(lambda: all(m.saw(NodeEventKind.LOG_COMPACTED) for m in members))
    [late] = await start("n3", **COMPACT_OFTEN)
    await late.node.read_index(30)
    assert late.applied == sent
    assert late.saw(EventKind.SNAPSHOT_RECEIVED)
    assert await propose([*members, late], b"after") == 301


async def test_a_member_joins_as_a_learner_and_another_leaves(start: Start) -> None:
    members = await start("n1", "n2", "n3")
    await propose(members, b"before")
    new = (await start("n4", config=Config(node_id="n4", voters=(), election_timeout=0.5, heartbeat_interval=0.05)))[0]
    for member in members:
        member.node.set_peers(new.peers)
    await change(members, ("n1", "n2", "n3"), ("n4",))
    await new.node.read_index(30)
    assert new.applied == [b"before"]
    with pytest.raises(ChangeRefused):
        await change(members, ("n4",))
    await change(members, ("n1", "n2", "n3", "n4"))
    leader = await leader_of(members)
    leaving = next(m for m in members if m is not leader)
    stay = tuple(sorted({"n1", "n2", "n3", "n4"} - {leaving.node.status().node_id}))
    await change([*members, new], stay)
    await leaving.node.stop()
    remaining = [m for m in (*members, new) if m is not leaving]
    assert await propose(remaining, b"after") == 2
    await new.node.read_index(30)
    assert new.node.status().voters == stay


async def test_a_forced_survivor_continues_alone_and_refuses_the_others(start: Start, tmp_path: Path) -> None:
    """Rule R10: the other members can return only as new ones."""
    members = await start("n1", "n2", "n3", **COMPACT_OFTEN)
    for n in range(100):
        await propose(members, str(n).encode() * 50)
    survivor = members[0]
    await survivor.node.read_index(30)
    log = {"directory": tmp_path / "n1", "cluster_id": "orders", "node_id": "n1"}
    with pytest.raises(LogInUseError):
        make_sole_voter(**log)
    for member in members:
        await member.node.stop()
    before = position(**log)
    assert make_sole_voter(**log) == position(**log) > before
    [alone] = await start("n1", incarnation=2, branch="a")
    assert await propose([alone], b"after") == 101
    assert alone.node.status().voters == ("n1",)
    superseded: list[tuple[int, str]] = []
    returned = await start("n2", "n3", on_superseded=lambda *later: superseded.append(later))
    await until(lambda: len(superseded) == 2)
    assert superseded == [(2, "a"), (2, "a")]
    assert alone.node.status().connected == ()
    for member in returned:
        assert member.node.status().role is Role.FOLLOWER
        assert b"after" not in member.applied


def test_a_forced_membership_starts_a_new_term() -> None:
    """An index and a term identify one entry for ever, also for excluded members."""
    voted = Recovered(HardState(7, "n3"), entries=(Entry(1, 5, EntryKind.COMMAND, b"x"),))
    hard_state, [config, command] = sole_voter(voted, node_id="n1", command=b"y")
    assert hard_state == HardState(8, "n1")
    assert [(entry.index, entry.term) for entry in (config, command)] == [(2, 8), (3, 8)]
    assert Membership.decode(config.data) == Membership.of(["n1"])


def test_a_state_machine_that_fails_ends_the_process(tmp_path: Path) -> None:
    """A member that skipped a command would silently differ from the others for good."""
    wal, _ = Wal.open(tmp_path / "n1", cluster_id="orders", node_id="n1")
    wal.append(HardState(1, "n1"), [Entry(1, 1, EntryKind.COMMAND, b"x")])
    wal.close()
    code = (
        "import asyncio, pathlib, sys\n"
        "from raftctl.raftnode.wal_writer import end_process\n"
        "from tests.unit.raftnode.test_raft_node import Address, Member\n"
        "async def main():\n"
        "    member = Member('n1', {'n1': Address('127.0.0.1', 0)}, pathlib.Path(sys.argv[1]),\n"
        "                    apply=lambda entry: 1 // 0, on_fatal=end_process)\n"
        "    await member.node.start()\n"
        "    await asyncio.sleep(60)\n"
        "asyncio.run(main())"
    )
    done = subprocess.run(
        [sys.executable, "-c", code, str(tmp_path)],
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=50,
        check=False,
    )
    assert done.returncode == EXIT_BROKEN
    assert "ZeroDivisionError" in done.stderr


async def test_new_certificates_cause_no_election(start: Start) -> None:
    """The members change theirs one after the other, as `rotate certificates` does."""
    members = await start("n1", "n2", "n3", election_timeout=2.0)  # long enough for a busy machine
    await propose(members, b"before")
    leader = await leader_of(members)
    term = leader.node.status().term
    for member in members:
        member.node.set_tls(tls_of(member.node.status().node_id))
        await member.node.connections_renewed()
    assert all(len(member.node.status().connected) == 2 for member in members)
    await leader.node.propose(b"after", 10)
    assert {member.node.status().term for member in members} == {term}
    assert [m.saw(EventKind.PRE_VOTE_STARTED) for m in members if m is not leader] == [True, True], "each lost it once"


class Relay:
    """A proxy between a dialling node and `address`."""

    def __init__(self, address: Address) -> None:
        self._address = address
        self._held = 0  # the first connections, whose data no longer reach `address`
        self._connections = 0

    async def listen(self) -> Address:
        server = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        return Address(*server.sockets[0].getsockname())

    def lose_what_the_dialler_says(self) -> None:
        """Drop the dialler's data on all existing connections. Later connections work."""
        self._held = self._connections

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._connections += 1
        number = self._connections
        back, forth = await asyncio.open_connection(*self._address)
        await asyncio.gather(
            self._pass_on(reader, forth, lambda: number <= self._held), self._pass_on(back, writer, lambda: False)
        )

    async def _pass_on(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, lost: Callable[[], bool]
    ) -> None:
        with contextlib.suppress(ConnectionError):
            while data := await reader.read(1 << 16):
                if not lost():
                    writer.write(data)
        if not lost():
            writer.close()


async def test_a_leader_on_a_renewed_connection_does_not_count_as_lost(start: Start) -> None:
    """If a packet is lost, the new connection may arrive before the old one ends."""
    n2, n3 = await start("n2", "n3", voters=("n1", "n2", "n3"), election_timeout=60)  # so that n1 leads
    relay = Relay(n2.peers["n2"])
    [n1] = await start("n1", connect_to=n2.peers | {"n2": await relay.listen()})
    await propose([n1, n2, n3], b"before")
    await until(lambda: n2.node.status().leader == "n1" and "n1" in n2.node.status().connected)
    n2.events.clear()
    relay.lose_what_the_dialler_says()
    n2.node.set_tls(tls_of("n2"))
    await until(lambda: n2.saw(NodeEventKind.PEER_DISCONNECTED) and n2.saw(NodeEventKind.PEER_CONNECTED))
    campaigns = [event.detail["reason"] for event in n2.events if event.kind is EventKind.PRE_VOTE_STARTED]
    assert "leader-connection-lost" not in campaigns, n2.events


async def test_renewing_all_connections_at_once_causes_no_election(start: Start) -> None:
    """This happens when an interrupted rotation of certificates continues."""
    members = await start("n1", "n2", "n3", election_timeout=2.0)
    await propose(members, b"before")
    leader = await leader_of(members)
    term = leader.node.status().term
    for _ in range(20):
        for member in members:
            member.node.set_tls(tls_of(member.node.status().node_id))
        await asyncio.gather(*(member.node.connections_renewed() for member in members))
    await leader.node.propose(b"after", 10)
    assert {member.node.status().term for member in members} == {term}
