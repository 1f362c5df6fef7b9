"""Which members a controller connects to while its own log is not current."""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import os
import threading
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import msgspec
import pytest
from aiohttp.test_utils import TestServer

from raftctl.bootstrap.credentials.cluster_ca import create_authority, issue_node
from raftctl.cluster.codec import pack
from raftctl.cluster.state import ClusterState, Member, MemberRole
from raftctl.controller.api.routes import Api
from raftctl.controller.coordination import known_members, messages
from raftctl.controller.coordination.known_members import FILE, MemberList, MembersFile
from raftctl.controller.node import Node
from raftctl.member_files import incarnation, state_file
from raftctl.member_files.config import Secrets
from raftctl.sandbox.network import free_ports
from raftctl.secret import Secret
from raftctl.tls import Subject
from tests.support.builders.bootstrap_builders import configuration

NOW = dt.datetime.now(dt.UTC)
AUTHORITY = create_authority("orders", now=NOW)
SECRETS = Secrets(cluster_id="abc", mysql_key=Secret("k" * 64))


def witnesses(*names: str) -> dict[str, Member]:
    ports = free_ports(len(names))
    return {
        name: Member(name, MemberRole.WITNESS, f"127.0.0.1:{port}", "127.0.0.1:1")
        for name, port in zip(names, ports, strict=True)
    }


def controller(directory: Path, name: str, peers: dict[str, Member], *, joins: bool = False) -> Node:
    """Create the controller of the witness `name`."""
    directory.mkdir(exist_ok=True)
    pair = issue_node(AUTHORITY, name, "127.0.0.1", now=NOW, uid=peers[name].uid)
    files = {"ca": AUTHORITY.certificate, "cert": pair.certificate, "key": pair.key}
    for kind, data in files.items():
        (directory / kind).write_bytes(data)
    config = configuration(mysql=False)
    changes = {
        "node": name,
        "directory": str(directory),
        "peers": peers,
        "joins": joins,
        "raft": msgspec.structs.replace(config.raft, listen=peers[name].raft, election_timeout=0.5),
        "api": msgspec.structs.replace(config.api, **{kind: str(directory / kind) for kind in files}),
    }
    return Node(msgspec.structs.replace(config, **changes), SECRETS)


@contextlib.asynccontextmanager
async def running(*nodes: Node) -> AsyncIterator[None]:
    tasks = [asyncio.create_task(node.run()) for node in nodes]
    try:
        yield
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def until(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(30):
        while not condition():  # noqa: ASYNC110
            await asyncio.sleep(0.01)


def test_a_list_is_saved_and_loaded(tmp_path: Path) -> None:
    file = MembersFile(tmp_path)
    assert file.load() is None
    member_list = MemberList(3, witnesses("w1"))
    file.save(member_list)
    assert file.load() == member_list
    (tmp_path / FILE).write_bytes(b'{"number": 1')
    assert file.load() is None


def test_a_damaged_address_does_not_count(tmp_path: Path) -> None:
    """The controller could not start with it."""
    MembersFile(tmp_path).save(MemberList(1, witnesses("db1", "db2")))
    file = tmp_path / FILE
    file.write_bytes(file.read_bytes().replace(b"127.0.0.1:", b"127.0.0.1:x", 1))
    assert MembersFile(tmp_path).load() is None


async def test_the_log_counts_only_once_it_is_confirmed(tmp_path: Path) -> None:
    peers = witnesses("w1")
    node = controller(tmp_path, "w1", peers)
    node.log.load_snapshot(pack(ClusterState(members=peers | witnesses("w9"), member_changes=3)))
    await asyncio.sleep(0)
    assert MembersFile(tmp_path).load() is None
    async with running(node):
        await until(lambda: (kept := MembersFile(tmp_path).load()) is not None and kept.number == 3)


async def test_a_slow_disk_does_not_stop_the_controller(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    released, saved = threading.Event(), []

    def write(_: Path, content: bytes, mode: int) -> None:
        released.wait(3)
        saved.append(content)

    monkeypatch.setattr(state_file, "write_durably", write)
    peers = witnesses("w1")
    node = controller(tmp_path, "w1", peers)
    node.log.load_snapshot(pack(ClusterState(members=peers | witnesses("w9"), member_changes=3)))
    node.known.log_confirmed()
    assert (node.known.newest.number, saved) == (3, [])
    released.set()


async def test_another_member_sends_a_newer_list(tmp_path: Path) -> None:
    """The leader may be unknown to this controller. Only a list from the log is saved."""
    peers = witnesses("w1", "w2", "w7", "w8")  # two of four have no leader
    later = MemberList(5, peers | witnesses("w3"))
    (tmp_path / "w1").mkdir()
    MembersFile(tmp_path / "w1").save(later)
    nodes = [controller(tmp_path / name, name, peers) for name in ("w1", "w2")]
    async with running(*nodes):
        await until(lambda: nodes[1].members == later.members)
    assert MembersFile(tmp_path / "w2").load() is None


async def test_the_incarnation_changes_before_the_log_is_locked(tmp_path: Path) -> None:
    """`force-members` changed it. With the old log, the controller would continue the old cluster."""
    node = controller(tmp_path, "w1", witnesses("w1"))
    incarnation.adopt(tmp_path, 2, "b")
    async with asyncio.timeout(30):
        await node.run()
    assert (node.superseded.is_set(), node.started) == (True, False)


async def test_a_list_of_an_earlier_incarnation_replaces_no_other(tmp_path: Path) -> None:
    """The majority replaced w3 by w9 before it was lost. The survivor of the forced membership does not know that. It
    must keep w3 when a member of the old majority returns."""
    peers = witnesses("w1", "w2")
    now = MemberList(1, peers | witnesses("w3"), incarnation=2)
    former = MemberList(7, peers | witnesses("w9"))
    for name, member_list in (("w1", now), ("w2", former)):
        (tmp_path / name).mkdir()
        incarnation.adopt(tmp_path / name, 2, "b")
        MembersFile(tmp_path / name).save(member_list)
    nodes = [controller(tmp_path / name, name, peers) for name in peers]
    async with running(*nodes):
        await until(lambda: nodes[1].members == now.members)
    assert nodes[0].members == now.members


def replaced() -> tuple[dict[str, Member], dict[str, Member]]:
    """Return the members before and after w4 has replaced w3."""
    everybody = witnesses("w1", "w2", "w3", "w4")
    everybody["w4"] = msgspec.structs.replace(everybody["w4"], uid="0123456789abcdef")
    return {n: everybody[n] for n in ("w1", "w2", "w3")}, {n: everybody[n] for n in ("w1", "w2", "w4")}


def save_list(directory: Path, member_list: MemberList, *, at: float) -> None:
    directory.mkdir(exist_ok=True)
    MembersFile(directory).save(member_list)
    os.utime(directory / FILE, (at, at))


async def test_a_new_host_introduces_itself_to_one_that_was_off(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(known_members, "PAUSE_SECONDS", 0.05)
    before, after = replaced()
    save_list(tmp_path / "w1", MemberList(1, before), at=NOW.timestamp() - 60)
    was_off = controller(tmp_path / "w1", "w1", before)
    api = TestServer(Api(was_off).application(), scheme="https")
    await api.start_server(ssl=was_off.certificates.contexts.api)
    after["w1"] = msgspec.structs.replace(after["w1"], api=f"127.0.0.1:{api.port}")
    save_list(tmp_path / "w4", MemberList(3, after), at=NOW.timestamp())
    new = controller(tmp_path / "w4", "w4", after, joins=True)
    try:
        async with running(was_off, new):
            await until(lambda: was_off.started and "w4" in was_off.raft.status().connected)
            was_off._dispatcher.received("w4", messages.encode(messages.MemberListMessage(10**9, after)))
    finally:
        await api.close()
    assert was_off.members == before, "the new host's own list does not count"


@pytest.mark.parametrize(
    ("issued_at", "number", "incarnation", "uid", "accepted"),
    [
        (1001.0, 3, 1, "0123456789abcdef", True),
        (999.0, 3, 1, "0123456789abcdef", False),
        (1001.0, 1, 1, "0123456789abcdef", False),
        (1001.0, 3, 2, "0123456789abcdef", False),
        (1001.0, 3, 1, "fedcba9876543210", False),
    ],
    ids=["added meanwhile", "removed earlier", "an old list", "another incarnation", "not in its own list"],
)
async def test_who_may_introduce_itself(
    tmp_path: Path, issued_at: float, number: int, incarnation: int, uid: str, accepted: bool
) -> None:
    before, after = replaced()
    save_list(tmp_path, MemberList(1, before), at=1000.0)
    known = controller(tmp_path, "w1", before).known
    offered = MemberList(number, after, incarnation)
    assert known.introduced(offered, me=Subject("w1"), sender=Subject("w4", uid), issued_at=issued_at) == accepted
    assert known.addresses.keys() == before.keys() | ({"w4"} if accepted else set())
    assert known.members == before
    assert known.offered == known.newest == MemberList(1, before)


async def test_an_introduction_neither_replaces_a_member_nor_relies_on_an_outdated_list(tmp_path: Path) -> None:
    before, after = replaced()
    save_list(tmp_path, MemberList(1, before), at=1000.0)
    node, uid = controller(tmp_path, "w1", before), after["w4"].uid
    namesake = MemberList(3, before | {"w2": msgspec.structs.replace(before["w2"], uid=uid)})
    assert not node.known.introduced(namesake, me=Subject("w1"), sender=Subject("w2", uid), issued_at=1001.0)
    node.log.load_snapshot(pack(ClusterState(members=before, member_changes=2)))
    assert not node.known.introduced(MemberList(3, after), me=Subject("w1"), sender=Subject("w4", uid), issued_at=1001)


async def test_a_credential_cannot_become_a_guest(tmp_path: Path) -> None:
    before, after = replaced()
    save_list(tmp_path, MemberList(1, before), at=1000.0)
    known, sender = controller(tmp_path, "w1", before).known, Subject.of_credential("w4", after["w4"].uid)
    for listed in (after["w4"], msgspec.structs.replace(after["w4"], name=sender.name)):
        offered = MemberList(3, after | {sender.name: listed})
        assert not known.introduced(offered, me=Subject("w1"), sender=sender, issued_at=1001.0)


async def test_a_guest_stays_while_the_log_catches_up(tmp_path: Path) -> None:
    before, after = replaced()
    save_list(tmp_path, MemberList(1, before), at=1000.0)
    node, sender = controller(tmp_path, "w1", before), Subject("w4", after["w4"].uid)
    node.known.log_confirmed()
    assert node.known.introduced(MemberList(3, after), me=Subject("w1"), sender=sender, issued_at=1001.0)
    for number, members in ((2, {name: before[name] for name in ("w1", "w2")}), (3, after)):
        node.log.load_snapshot(pack(ClusterState(members=members, member_changes=number)))
        await asyncio.sleep(0)
        assert node.known.guests.keys() == {"w4"}
    node.known.log_confirmed()
    assert (node.known.guests, node.known.addresses.keys()) == ({}, after.keys())


async def test_a_guest_that_the_confirmed_log_does_not_name_is_dropped(tmp_path: Path) -> None:
    _, after = replaced()
    peers = {"w1": after["w1"]}
    node, sender = controller(tmp_path, "w1", peers), Subject("w4", after["w4"].uid)
    async with running(node):
        await until(lambda: node._confirmed)
        assert node.known.introduced(MemberList(10**9, after), me=Subject("w1"), sender=sender, issued_at=1001.0)
        await until(lambda: node.known.addresses.keys() == peers.keys())
