"""A real controller that leads a cluster alone. The other members exist in the log; tests speak for them."""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import tempfile
import time
import uuid
from collections.abc import AsyncIterator, Mapping
from pathlib import Path
from unittest import mock

import msgspec

from raftctl import tls
from raftctl.bootstrap.credentials.cluster_ca import KeyPair, issue_credential, issue_node, serials
from raftctl.cluster.commands import BeginRemoval, Decision, GrantAccess, RemoveMember
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import AccessRole, Credential, Member, MemberRole
from raftctl.consensus.types import Config, RaftEvent
from raftctl.controller.coordination import messages
from raftctl.controller.coordination.known_members import MemberList, MembersFile
from raftctl.controller.coordination.messages import (
    Ask,
    AskMember,
    MemberMessage,
    MemberQuestion,
    MemberRequest,
    OperationResult,
)
from raftctl.controller.node import Node
from raftctl.member_files.config import Secrets
from raftctl.raftnode.events import NodeEvent, NodeEventKind
from raftctl.raftnode.raft_node import RaftNode
from raftctl.raftnode.transport import Address, TLSContexts
from raftctl.sandbox.network import free_ports
from raftctl.secret import Secret
from tests.support.builders.api_server import AUTHORITY, NOW, write_pair
from tests.support.builders.bootstrap_builders import configuration
from tests.support.builders.planner_builders import an_init
from tests.support.builders.settings import some_settings

LEADER = "w9"  # the others' names are smaller: they connect to it
DEADLINE = 30.0


def members() -> dict[str, Member]:
    """db1 is the primary."""
    roles = {"db1": MemberRole.DATA, "db2": MemberRole.DATA, "db3": MemberRole.DATA, "w1": MemberRole.WITNESS}
    roles[LEADER] = MemberRole.WITNESS
    ports = iter(free_ports(3 * len(roles)))
    return {
        name: Member(
            name=name,
            role=role,
            raft=f"127.0.0.1:{next(ports)}",
            api=f"127.0.0.1:{next(ports)}",
            mysql=f"127.0.0.1:{next(ports)}" if role is MemberRole.DATA else None,
            uid=f"{name}uid",
        )
        for name, role in roles.items()
    }


def certificate(name: str) -> KeyPair:
    return issue_node(AUTHORITY, name, "127.0.0.1", now=NOW, uid=f"{name}uid")


@contextlib.asynccontextmanager
async def lone_leader(directory: Path) -> AsyncIterator[Node]:
    """It runs, and has decided that db1 is the primary of `members()`. It fails over nothing by itself."""
    everybody = members()
    ca, _ = write_pair(directory, "ca", AUTHORITY)
    cert, key = write_pair(directory, "node", certificate(LEADER))
    config = configuration(mysql=False)
    config = msgspec.structs.replace(
        config,
        node=LEADER,
        directory=str(directory),
        peers={LEADER: everybody[LEADER]},  # the only voter
        raft=msgspec.structs.replace(config.raft, listen=everybody[LEADER].raft, election_timeout=1.0),
        api=msgspec.structs.replace(config.api, listen=everybody[LEADER].api, ca=ca, cert=cert, key=key),
    )
    MembersFile(directory).save(MemberList(0, everybody))
    secrets = Secrets(cluster_id="abc", mysql_key=Secret("k" * 64))
    node = Node(config, secrets)
    running = asyncio.create_task(node.run())
    try:
        async with asyncio.timeout(DEADLINE):
            while not (node.started and node.leader.is_current):  # noqa: ASYNC110
                await asyncio.sleep(0.01)
        init = an_init(
            members=tuple(everybody.values()),
            sync_set=("db1", "db2"),
            required_gtids=GTIDSet(),
            settings=some_settings(failover_automatic=False),
        )
        assert (await node.commit(init)).applied
        yield node
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)


async def remove(node: Node, name: str) -> None:
    """Take a member that is not in the sync set out of the cluster."""
    for step in (BeginRemoval, RemoveMember):
        command: Decision = step(based_on=node.state.version, member=name)
        assert (await node.commit(command)).applied
    async with asyncio.timeout(DEADLINE):  # a controller that has just started first confirms its log
        while name in node.known.newest.members:  # noqa: ASYNC110
            await asyncio.sleep(0.01)


class Caller:
    """Speaks for the member `name` at the leader's Raft port."""

    def __init__(self, name: str, leader: Node, directory: Path, contexts: TLSContexts) -> None:
        # None: the connection ended
        self._inbox: asyncio.Queue[messages.LeaderAnswer | messages.MemberAnswer | None] = asyncio.Queue()
        directory.mkdir()
        known: Mapping[str, Member] = leader.members
        port = free_ports(1)[0]
        self.raft = RaftNode(
            config=Config(node_id=name, voters=(), election_timeout=1.0, heartbeat_interval=0.1),
            cluster_id="abc",
            incarnation=1,
            directory=directory,
            listen=Address("127.0.0.1", port),
            peers={LEADER: Address("127.0.0.1", int(known[LEADER].raft.rpartition(":")[2]))},
            uids={name: f"{name}uid", LEADER: f"{LEADER}uid"},
            tls=contexts,
            apply=lambda _entry: None,
            on_app_message=self._received,
            on_event=self._happened,
        )

    def _received(self, _: str, body: bytes) -> None:
        message = messages.decode(body)
        if isinstance(message, messages.LeaderAnswer | messages.MemberAnswer):
            self._inbox.put_nowait(message)

    def _happened(self, event: RaftEvent | NodeEvent) -> None:
        if event.kind is NodeEventKind.PEER_DISCONNECTED:
            self._inbox.put_nowait(None)

    async def disconnected(self) -> None:
        async with asyncio.timeout(DEADLINE):
            while await self._inbox.get() is not None:
                pass

    def send(self, message: MemberMessage) -> bool:
        return self.raft.send_app(LEADER, messages.encode(message))

    async def ask(self, request: MemberRequest) -> OperationResult | None:
        """The leader's answer; None when it ends the connection, or there is none."""
        answer = await self._answer_to(Ask(1, request))
        return answer.result if isinstance(answer, messages.LeaderAnswer) else None

    async def ask_member(self, question: MemberQuestion) -> str | None:
        """As `ask`, what the answer says."""
        answer = await self._answer_to(AskMember(1, question))
        return answer.text if isinstance(answer, messages.MemberAnswer) else None

    async def _answer_to(self, message: MemberMessage) -> messages.LeaderAnswer | messages.MemberAnswer | None:
        while not self._inbox.empty():
            self._inbox.get_nowait()
        if not self.send(message):
            return None
        async with asyncio.timeout(DEADLINE):
            return await self._inbox.get()


@contextlib.asynccontextmanager
async def calling(name: str, leader: Node, directory: Path, pair: KeyPair | None) -> AsyncIterator[Caller]:
    """With the certificate `pair`, or with none. The leader has accepted or refused it, however long that took."""
    where = Path(tempfile.mkdtemp(dir=directory, prefix=name))
    ca = leader.config.api.ca
    files = write_pair(where, "caller", pair) if pair else ()
    server = tls.server_context(*write_pair(where, "server", certificate(name)), ca, mutual=True)
    caller = Caller(name, leader, where / "raft", TLSContexts(server, tls.client_context(ca, *files)))
    with (
        mock.patch("raftctl.raftnode.transport.CONNECT_TIMEOUT", DEADLINE),
        mock.patch("raftctl.raftnode.raft_node.INQUIRY_SECONDS", DEADLINE),
    ):
        await caller.raft.start()  # it returns after the first attempt to connect
    try:
        yield caller
    finally:
        await caller.raft.stop()


def credential(name: str, role: str, *, seconds: float = 86_400) -> tuple[Credential, KeyPair]:
    """A new credential for the log. Its certificate lasts longer, so that the controller must judge the expiry."""
    uid, serial = uuid.uuid4().hex, serials(AUTHORITY.certificate)[0]
    pair = issue_credential(AUTHORITY, name, uid, now=NOW, until=NOW + dt.timedelta(days=2))
    return Credential(name, uid, AccessRole(role), int(1000 * (time.time() + seconds)), serial), pair


async def grant(node: Node, *credentials: Credential) -> None:
    for one in credentials:
        assert (await node.commit(GrantAccess(credential=one))).applied
