"""Rule R24: a name is followed to another address of the member's machine, and never to a copy of its memory."""

from __future__ import annotations

import asyncio
from unittest import mock

import pytest

from raftctl.raftnode import addresses
from raftctl.raftnode.addresses import HostAddress
from raftctl.raftnode.following import Link, NameFollower, Reply

FIRST, PROVEN, THIRD = "192.0.2.2", "192.0.2.42", "192.0.2.99"
INSTANCE = b"same"


class Process:
    def __init__(self, instance=INSTANCE):
        self.instance, self.nonce = instance, b""


class Peer:
    """Its connection still leads to FIRST. `at`: the process that answers at each address."""

    def __init__(self, name_leads_to, at, *, began_at_address=True):
        self.ip, self.at = HostAddress("db2.test", PROVEN), at
        self.ip.answer = (name_leads_to,)
        self.link = Link(FIRST, INSTANCE, began_at_address)
        self.follower = NameFollower(ip=self.ip, link=lambda: self.link, swap=self._swap, dead_link_seconds=0.01)

    async def _swap(self, host, nonce):
        if (process := self.at.get(host)) is None:
            return None
        previous, process.nonce = process.nonce, nonce
        return Reply(process.instance, previous)

    async def address(self):
        await self.follower.look()
        return self.ip.proven


REAL, COPY, RESTARTED = Process(), Process(), Process(b"other")
SITUATIONS = {
    "both addresses answer": (THIRD, {PROVEN: REAL, THIRD: REAL}, THIRD),
    "moved back": (FIRST, {FIRST: REAL}, FIRST),
    "moved on": (THIRD, {FIRST: REAL, THIRD: REAL}, THIRD),
    "nobody is at the new address": (THIRD, {FIRST: REAL}, PROVEN),
    "a copy beside the member": (THIRD, {FIRST: REAL, PROVEN: REAL, THIRD: COPY}, PROVEN),
    "a copy, and the proven address is gone": (THIRD, {FIRST: REAL, THIRD: COPY}, PROVEN),
    "a copy, and nobody can be asked": (THIRD, {THIRD: COPY}, PROVEN),
    "a copy at the first address": (FIRST, {FIRST: COPY, PROVEN: REAL}, PROVEN),
    "another process at the first address": (FIRST, {FIRST: RESTARTED}, PROVEN),
}


@pytest.mark.parametrize(("name_leads_to", "at", "expected"), SITUATIONS.values(), ids=SITUATIONS)
async def test_only_the_members_own_word_moves_it(name_leads_to, at, expected):
    assert await Peer(name_leads_to, at).address() == expected


async def test_a_connection_that_is_dead_proves_nothing():
    peer = Peer(FIRST, {FIRST: COPY})
    asyncio.get_running_loop().call_soon(setattr, peer, "link", None)  # the kernel notices it a little later
    assert await peer.address() == PROVEN


@pytest.mark.parametrize(("copies", "expected"), [(set(), FIRST), ({FIRST}, PROVEN)])
async def test_a_connection_from_another_address_counts_only_after_a_long_silence(monkeypatch, copies, expected):
    peer = Peer(FIRST, {FIRST: REAL}, began_at_address=False)
    peer.ip.copies = copies
    assert await peer.address() == PROVEN
    monkeypatch.setattr(addresses, "MOVE_SECONDS", 0)
    assert await peer.address() == expected


@pytest.mark.parametrize("began_at_address", [True, False])
async def test_a_connection_that_began_at_the_new_address_may_be_a_copys(monkeypatch, began_at_address):
    monkeypatch.setattr(addresses, "MOVE_SECONDS", 0)
    peer = Peer(FIRST, {FIRST: REAL}, began_at_address=began_at_address)
    with mock.patch.object(peer.ip, "reached") as reached:
        await peer.address()
    reached.assert_called_once_with(FIRST, is_same_machine=began_at_address)


async def test_an_answer_at_the_proven_address_starts_the_wait_again():
    peer = Peer(FIRST, {FIRST: COPY}, began_at_address=False)
    await peer.address()
    peer.follower._silent_since -= addresses.MOVE_SECONDS
    peer.at[PROVEN] = REAL
    await peer.address()
    del peer.at[PROVEN]
    assert await peer.address() == PROVEN
