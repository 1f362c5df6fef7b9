"""Make a new host known to a member that was off while it was added.

That member refuses the new host's Raft connections. If the two are needed for a majority, no leader can tell it of the
change. So the new host sends its list of members to that member's API.

A removed host still has a valid certificate. It is refused if that is older than the last change of members that the
receiver knows. But the receiver cannot recognize a host that was both added and removed meanwhile. So the sender only
becomes a guest, which may exchange Raft messages. Raft's safety does not depend on who is connected: a vote counts only
in the candidate's own configuration, and each majority of an outdated one includes a voter with a newer log."""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from collections.abc import Callable
from typing import Final

from raftctl.client.api import ApiClient, CallError
from raftctl.cluster.codec import to_json
from raftctl.cluster.state import Member
from raftctl.controller.coordination.known_members import KnownMembers, MemberList
from raftctl.controller.process.tasks import rest
from raftctl.raftnode.raft_node import RaftNode
from raftctl.tls import BACKDATED_SECONDS

PATH: Final = "/v1/introduce"
PAUSE_SECONDS: Final = 3.0
CALL_SECONDS: Final = 2.0


def issued_at(connection: ssl.SSLObject) -> float:
    """Return when the peer's verified certificate was issued, in seconds since 1970."""
    certificate = connection.getpeercert()
    assert certificate
    return ssl.cert_time_to_seconds(str(certificate["notBefore"])) + BACKDATED_SECONDS


async def introduce(me: str, known: KnownMembers, raft: RaftNode, context: Callable[[], ssl.SSLContext]) -> None:
    """While there is no leader, send the list of members to each member that is not connected. Never returns."""
    while True:
        await rest(PAUSE_SECONDS)
        status, member_list = raft.status(), known.offered
        if not status.leader:
            client = ApiClient(context())
            missing = [member for name, member in member_list.members.items() if name not in (me, *status.connected)]
            await asyncio.gather(*(asyncio.to_thread(_send, client, member, member_list) for member in missing))


async def check_guests(known: KnownMembers, raft: RaftNode) -> None:
    """After each introduction, wait for a leader. Its log then decides who is a member. Never returns."""
    while True:
        await known.has_guests.wait()
        with contextlib.suppress(TimeoutError):
            await raft.read_index(timeout=CALL_SECONDS)
            known.log_confirmed()


def _send(client: ApiClient, member: Member, member_list: MemberList) -> None:
    with contextlib.suppress(CallError):  # usually the member is down, which `status` shows
        client.call(member, "POST", PATH, body=to_json(member_list), timeout=CALL_SECONDS)
