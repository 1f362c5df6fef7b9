"""A real HAProxy with the generated configuration follows scripted members."""

from __future__ import annotations

import contextlib
import dataclasses
import select
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftctl.bootstrap.credentials.cluster_ca import create_authority
from tests.support.builders.api_server import NOW
from tests.support.builders.scripted_members import ScriptedMember, scripted_cluster
from tests.support.programs.haproxy import VERSIONS, HAProxy, start_haproxy
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.timeout(300), pytest.mark.parametrize("version", VERSIONS)]

ADDRESSES = {"db1": "127.0.0.1", "DB-2.example_x.com": "localhost", "2001:db8::3": "::1"}
SECONDS = 20.0


@dataclasses.dataclass(frozen=True)
class Scene:
    proxy: HAProxy
    members: list[ScriptedMember]
    sockets: contextlib.ExitStack

    def dial(self, *, reads: bool = False) -> socket.socket:
        port = self.proxy.replicas_port if reads else self.proxy.primary_port
        return self.sockets.enter_context(socket.create_connection(("127.0.0.1", port), SECONDS))

    def client_of(self, member: ScriptedMember, *, reads: bool = False) -> socket.socket:
        def attempt() -> socket.socket | None:
            client = self.dial(reads=reads)
            return client if heard(client) == member.name else None

        return wait_until(attempt, what=f"a connection to {member.name}", timeout=SECONDS)

    def waiting_client(self) -> socket.socket:
        """Return a connection that HAProxy has neither passed on nor closed while a replica was asked twice."""

        def attempt() -> socket.socket | None:
            client = self.dial()
            self.let_ask(self.members[-1])
            return None if select.select([client], [], [], 0)[0] else client

        return wait_until(attempt, what="a connection that waits", timeout=SECONDS)

    def let_ask(self, member: ScriptedMember, times: int = 2) -> None:
        enough = member.requests + times
        wait_until(lambda: member.requests >= enough, what=f"requests to {member.name}", timeout=SECONDS)

    def kill_controller(self, member: ScriptedMember) -> None:
        member.controller.close()
        wait_until(lambda: f"controller of {member.name}:" in self.proxy.log.read_text(), what="its last answer")

    def promote(self, new: ScriptedMember, epoch: int) -> None:
        new.say(primary="yes", replica="no", epoch=epoch, elected=new.name)


def heard(client: socket.socket) -> str:
    """Return what arrives next, "" if the connection is closed. Raises TimeoutError if it hangs."""
    try:
        return client.recv(100).decode()
    except ConnectionError:
        return ""


def works(client: socket.socket) -> bool:
    client.sendall(b"?")
    return heard(client) == "?"


@pytest.fixture
def members(tmp_path: Path) -> Iterator[list[ScriptedMember]]:
    (tmp_path / "it's $HOME #1").mkdir()
    with scripted_cluster(tmp_path / "it's $HOME #1", ADDRESSES) as started:
        yield started


@contextlib.contextmanager
def started(tmp_path: Path, members: list[ScriptedMember], version: str, *flags: str) -> Iterator[Scene]:
    inventory = next(tmp_path.glob("*/inventory.json"))
    with (
        start_haproxy(inventory, "--interval", "200ms", *flags, version=version) as proxy,
        contextlib.ExitStack() as sockets,
    ):
        yield Scene(proxy, members, sockets)
        assert "runtime error" not in proxy.log.read_text()
        assert "raftctl.lua" not in proxy.log.read_text()


@pytest.fixture
def scene(tmp_path: Path, members: list[ScriptedMember], version: str) -> Iterator[Scene]:
    with started(tmp_path, members, version) as made:
        yield made


def test_a_switchover_ends_old_connections_and_lets_new_ones_wait(scene: Scene) -> None:
    old, new, _ = scene.members
    client = scene.dial()
    assert heard(client) == old.name, "the first connection waits for the first answer"
    old.say(primary="no")
    assert heard(client) == ""
    waiting, impatient = scene.waiting_client(), scene.waiting_client()
    impatient.close()
    scene.let_ask(new)
    scene.promote(new, 2)
    assert heard(waiting) == new.name
    scene.let_ask(new)
    assert new.accepted == 1, "MySQL would count the other one against max_connect_errors"


def test_controllers_that_restart_or_stay_dead_disconnect_nobody(scene: Scene) -> None:
    primary, replica, _ = scene.members
    clients = scene.client_of(primary), scene.client_of(replica, reads=True)
    for member in scene.members:
        scene.kill_controller(member)
    scene.client_of(primary, reads=True)
    assert heard(scene.dial()) == primary.name
    for member in scene.members:
        member.say(primary="unknown", replica="unknown", incarnation=0, epoch=0, elected="")
        member.start_controller()
    replica.say(incarnation=1, epoch=1, elected=primary.name)
    scene.let_ask(primary, 15)
    primary.say(primary="yes")  # by the failsafe, still without an epoch
    scene.members[2].say(incarnation=1, epoch=1, elected=replica.name)  # it is cut off, and behind
    scene.let_ask(scene.members[2])
    assert heard(scene.dial()) == primary.name
    assert all(works(client) for client in clients)


def test_a_frozen_primary_is_left_and_its_late_claim_is_ignored(scene: Scene) -> None:
    old, new, third = scene.members
    client = scene.client_of(old)
    client.sendall(bytes(50_000))
    assert len(client.makefile("rb").read(50_000)) == 50_000
    old.runs.clear()
    ungreeted = scene.dial()
    wait_until(lambda: old.accepted == 2, what="the frozen host's kernel accepts")
    third.say(epoch=2, elected="")
    assert (heard(client), heard(ungreeted)) == ("", "")
    waiting = scene.waiting_client()
    scene.promote(new, 2)
    assert heard(waiting) == new.name
    old.runs.set()
    scene.let_ask(old)
    old.say(epoch=2, elected=new.name)  # in a group, its controller catches up before its mysqld does
    scene.let_ask(old)
    assert works(waiting)
    assert heard(scene.dial()) == new.name


def test_a_group_elects_in_the_same_epoch_while_the_old_controller_is_dead(scene: Scene) -> None:
    old, new, _ = scene.members
    client = scene.client_of(old)
    scene.kill_controller(old)
    new.say(primary="yes", replica="no")
    assert heard(client) == ""
    client = scene.client_of(new)
    new.say(primary="no")
    assert heard(client) == ""
    scene.waiting_client()  # and does not return to the old one


def test_a_new_bootstrap_begins_the_epochs_again(scene: Scene) -> None:
    old, new, _ = scene.members
    for member in (old, new):
        member.say(epoch=7)
        scene.let_ask(member)
    client = scene.client_of(old)
    scene.kill_controller(old)
    new.say(incarnation=0, epoch=0, elected="")
    scene.let_ask(new)
    assert works(client)
    scene.promote(new, 1)
    assert heard(client) == ""
    scene.client_of(new)


def test_a_stalled_primary_keeps_its_connections(scene: Scene) -> None:
    primary = scene.members[0]
    client = scene.client_of(primary)
    primary.say(primary="stalled")
    waiting = scene.waiting_client()
    primary.say(primary="yes")
    assert heard(waiting) == primary.name
    assert works(client)


def test_without_a_trusted_answer_nobody_is_connected(
    tmp_path: Path, members: list[ScriptedMember], version: str
) -> None:
    members[0].tls = members[0].certificate_from(create_authority("orders", now=NOW))
    members[1].say(primary="yes", member="another")
    members[2].controller.close()
    with started(tmp_path, members, version) as scene:
        assert [heard(client) for client in (scene.dial(), scene.dial(reads=True))] == ["", ""]
    assert [member.accepted for member in members] == [0, 0, 0]


def test_reads_leave_bad_replicas_and_fall_back_to_the_primary(scene: Scene) -> None:
    primary, lagging, lost = scene.members
    readers = scene.client_of(lagging, reads=True), scene.client_of(lost, reads=True)
    lagging.say(replica="no")
    lost.runs.clear()
    assert [heard(reader) for reader in readers] == ["", ""]
    assert heard(scene.dial(reads=True)) == primary.name
    lagging.say(replica="yes")
    scene.client_of(lagging, reads=True)


def test_after_a_reload_the_old_process_follows_too(scene: Scene) -> None:
    old, new, _ = scene.members
    client = scene.client_of(old)
    scene.proxy.load()
    wait_until(lambda: "stopped" in scene.proxy.log.read_text(), what="the old process stops listening")
    scene.let_ask(old, 6)
    assert works(client)
    assert heard(scene.dial()) == old.name
    old.say(primary="no")
    scene.promote(new, 2)
    assert heard(client) == ""
    scene.sockets.close()
    assert scene.proxy.processes[0].wait(SECONDS) == 0


def test_no_connection_hangs_while_primaries_die(scene: Scene) -> None:
    for epoch in range(2, 12):
        old, new = scene.members[epoch % 2], scene.members[1 - epoch % 2]
        scene.client_of(old).close()
        clients = [scene.dial() for _ in range(25)]
        old.database.close()
        clients += [scene.dial() for _ in range(25)]
        old.say(primary="no")
        clients += [scene.dial() for _ in range(25)]
        scene.promote(new, epoch)
        clients += [scene.dial() for _ in range(25)]
        assert {heard(client) for client in clients} <= {old.name, new.name, ""}
        scene.sockets.close()
        old.start_database()


def test_no_connection_hangs_on_a_host_that_drops_packets(scene: Scene) -> None:
    old, new, _ = scene.members
    scene.client_of(old)
    old.database.close()
    # Linux drops the first packet of a connection while the queue of the listening socket is full.
    scene.sockets.enter_context(socket.create_server(old.database.server_address, backlog=0))
    clients = [scene.dial() for _ in range(20)]
    scene.let_ask(new)
    scene.promote(new, 2)
    assert {heard(client) for client in clients} <= {new.name, ""}


def test_a_primary_that_never_greets(scene: Scene) -> None:
    primary = scene.members[0]
    scene.client_of(primary)
    primary.runs.clear()
    assert heard(scene.dial()) == ""
