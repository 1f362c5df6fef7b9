"""The members that this controller connects to.

Normally the Raft log names the members. But a starting controller must reach its peers before it has the newest log.
Its configuration file is not enough: all members listed there may have been replaced since the bootstrap.
So the controller saves the last known members in `members.json`.

A member that was off while a host was added refuses the new host's Raft connections. If the two are needed for a
majority, no leader can tell it of the change. So the new host introduces itself, with its list, at that member's API.

A removed host still has a valid certificate. It is refused if that is older than the last change of members that the
receiver knows. But the receiver cannot recognize a host that was both added and removed meanwhile. So the sender only
becomes a guest, which may exchange Raft messages. Raft's safety does not depend on who is connected: a vote counts only
in the candidate's own configuration, and each majority of an outdated one includes a voter with a newer log."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import ssl
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

import msgspec

from raftctl.client.api import ApiClient, CallError
from raftctl.cluster.codec import to_json
from raftctl.cluster.rules.membership import what_is_wrong
from raftctl.cluster.state import ClusterState, Member
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.process.tasks import rest
from raftctl.formats import from_stored
from raftctl.host_port import split_address
from raftctl.member_files.state_file import StateFile
from raftctl.raftnode.raft_node import RaftNode
from raftctl.raftnode.transport import Address
from raftctl.tls import BACKDATED_SECONDS, Subject

logger = logging.getLogger(__name__)

FILE: Final = "members.json"
OLDEST: Final = -1  # the number of a list that any other list replaces
PATH: Final = "/v1/introduce"
PAUSE_SECONDS: Final = 3.0
CALL_SECONDS: Final = 2.0


class MemberList(msgspec.Struct, frozen=True):
    """A list of members. A higher `number` (ClusterState.member_changes) is newer."""

    number: int
    members: dict[str, Member]
    incarnation: int = 1


class MembersFile:
    def __init__(self, directory: Path) -> None:
        self._path = directory / FILE

    def load(self) -> MemberList | None:
        """Return the saved list, None if there is no readable file."""
        try:
            member_list = from_stored(self._path.read_bytes(), MemberList, name=str(self._path))
        except FileNotFoundError:
            return None
        except (OSError, msgspec.DecodeError) as error:
            logger.warning("cannot read %s: %s", self._path, error)
            return None
        for member in member_list.members.values():
            if why := what_is_wrong(member):
                logger.warning("%s is damaged: %s", self._path, why)
                return None
        return member_list

    def saved_at(self) -> float | None:
        """Return when the list was saved, in seconds since 1970. None if there is none. Raises OSError."""
        try:
            return self._path.stat().st_mtime
        except FileNotFoundError:
            return None

    def save(self, member_list: MemberList) -> None:
        """Save the list. A failure is only logged, because the file is rarely needed."""
        StateFile(FILE, MemberList).try_save(self._path.parent, member_list)


class KnownMembers:
    """Keeps `newest`, the newest known member list, and tells Raft to connect to its members.

    The list comes from the log or from another member. Only lists from the log are saved in `members.json`.

    Raft also connects to `guests`: hosts that have introduced themselves. They are in no list, and so reach no other
    member. They stay until a leader has confirmed the log."""

    def __init__(self, directory: Path, peers: dict[str, Member], incarnation: int, log: ClusterLog) -> None:
        self._file = MembersFile(directory)
        self._saving = ThreadPoolExecutor(1, thread_name_prefix="members")  # a slow disk must not stop the event loop
        self._incarnation = incarnation
        self._log = log
        saved = self._file.load() or MemberList(0, peers, incarnation)
        if saved.incarnation != incarnation:
            # The saved list is from another incarnation. It only helps to find a member that has the current list. Any
            # list replaces it, even one with a lower number: the survivors of `force-members` may lack recent changes.
            saved = msgspec.structs.replace(saved, number=OLDEST)
        self._saved = self.newest = saved
        self._confirmed = False
        self._guests: dict[str, Member] = {}
        self.has_guests = asyncio.Event()
        self._raft: RaftNode | None = None
        log.listen(self._state_changed)

    def attach(self, raft: RaftNode) -> None:
        self._raft = raft

    @property
    def members(self) -> dict[str, Member]:
        """The newest known list of members. It may be newer than this controller's Raft log."""
        state = self._log.state
        return state.members if state.members and state.member_changes >= self.newest.number else self.newest.members

    @property
    def guests(self) -> dict[str, Member]:
        return {name: member for name, member in self._guests.items() if name not in self.newest.members}

    @property
    def addresses(self) -> dict[str, Address]:
        peers = self.newest.members | self.guests
        return {name: Address(*split_address(member.raft)) for name, member in peers.items()}

    @property
    def uids(self) -> dict[str, str]:
        return {name: member.uid for name, member in (self.newest.members | self.guests).items() if member.uid}

    def log_confirmed(self) -> None:
        """Start using the Raft log's member list. Call this only when the log is current.

        An outdated list could make this controller disconnect from the leader. The leader might be missing from
        that list, or its name might still belong to a host that was replaced."""
        self._confirmed = True
        self._follow_log()
        if self._guests:
            self._guests = {}
            self.has_guests.clear()
            self._connect()

    def _state_changed(self, _: ClusterState, after: ClusterState) -> None:
        if after.member_changes > self._saved.number:
            # Defer this call: connections must not close while log entries are being applied.
            asyncio.get_running_loop().call_soon(self._follow_log)

    def _follow_log(self) -> None:
        state = self._log.state
        if self._confirmed and state.member_changes > self._saved.number:
            self._saved = MemberList(state.member_changes, state.members, self._incarnation)
            self._saving.submit(self._file.save, self._saved)
            self.use(self._saved)

    @property
    def offered(self) -> MemberList:
        """The list with which this host introduces itself (`introduce`)."""
        return msgspec.structs.replace(self.newest, incarnation=self._incarnation)

    def introduced(self, member_list: MemberList, *, me: Subject, sender: Subject, issued_at: float) -> bool:
        """Accept a host that was added while this one was off as a guest. Return False if it is refused.

        `issued_at`: when the sender's certificate was issued. Call this only while there is no leader."""
        listed = {Subject(name, member.uid) for name, member in member_list.members.items() if name == member.name}
        is_newer = member_list.incarnation == self._incarnation and member_list.number > self.newest.number
        if not is_newer or not {me, sender} <= listed or any(map(what_is_wrong, member_list.members.values())):
            return False
        if sender.name in self.newest.members:
            return False  # a guest must not take the place of a member
        if self._log.state.member_changes > self._saved.number:
            return False  # the saved list is outdated, so its age does not show who has been removed
        try:
            saved_at = self._file.saved_at()
        except OSError:
            return False
        # A host that was added may have predecessors, but only its first saved list shows since when they are gone.
        if bool(me.uid) if saved_at is None else issued_at <= saved_at:
            return False
        logger.warning("%s says that it was added while this host was away; accepting its Raft messages", sender.name)
        self._guests[sender.name] = member_list.members[sender.name]
        self._confirmed = False  # while the log catches up, it passes through lists that lack the guest
        self.has_guests.set()
        self._connect()
        return True

    def use(self, member_list: MemberList) -> None:
        """Connect to the members of this list, if it is newer."""
        if member_list.number > self.newest.number:
            self.newest = member_list
            self._connect()

    def _connect(self) -> None:
        assert self._raft is not None
        self._raft.set_peers(self.addresses, self.uids)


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
