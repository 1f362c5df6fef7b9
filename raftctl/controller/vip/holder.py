"""Put the virtual IP on this host, and take it off, as `cluster/settings/vip.py` decides. No heavy imports."""

from __future__ import annotations

import contextlib
import dataclasses
import errno
import logging
import math
import time
from collections.abc import Sequence
from typing import Final

from raftctl.cluster.settings import vip as rules
from raftctl.cluster.settings.vip import Assigned, Claim, Step, Vip
from raftctl.controller.process import clock
from raftctl.controller.vip.files import VipFiles
from raftctl.errors import HostError, MySQLError
from raftctl.hosts import addresses, neighbours, tcp_sockets
from raftctl.hosts.vip_survey import INTERFACE, obstacles
from raftctl.mysql.connection.client import Endpoint, connect
from raftctl.mysql.connection.sessions import WATCHER
from raftctl.mysql.observe.serving import end_sessions_from
from raftctl.waiting import Deadline

logger = logging.getLogger(__name__)

TEND_SECONDS: Final = 0.5
CALL_SECONDS: Final = 0.5
_LINGER_TEND_SECONDS: Final = 0.02
_PROBE_SECONDS: Final = 0.1
_CLOSE_SECONDS: Final = 5.0  # the longest wait for a dead mysqld's sockets, if the kernel cannot reset them
_TENTATIVE_SECONDS: Final = 0.1
_SETTLE_SECONDS: Final = 0.3


class Holder:
    """Its methods block, so call them from one thread of their own.

    `is_present`: the host has the address. `is_held`: and has announced it.
    `error`: why the last step failed, else None."""

    def __init__(self, endpoint: Endpoint, files: VipFiles) -> None:
        self.is_held = self.is_present = False
        self.error: str | None = None
        self._endpoint = dataclasses.replace(endpoint, program=WATCHER)
        self._files = files
        self._vip: Vip | None = None
        self._held_since = self._next_announcement = -math.inf
        self._closed_since: float | None = None
        self._releasing_since: float | None = None

    def tend(self, vip: Vip, claim: Claim) -> float:
        """Take the next step. Return the seconds after which to call again. A failure is left in `error`."""
        before = self.error
        if vip != self._vip:
            self._vip, self.is_held = vip, False
        try:
            pause = self._tend(vip, claim, clock.now())
            self.error = None
        except OSError as error:
            pause, self.error = TEND_SECONDS, error.strerror or str(error)
        if self.error not in (None, before):
            logger.error("the VIP %s: %s", vip.address, self.error)
        return pause

    def _tend(self, vip: Vip, claim: Claim, now: float) -> float:
        assigned = addresses.assigned(vip.ip)
        own = _own(vip, assigned)
        self.is_present = bool(own)
        if claim.seconds or not own:
            self._closed_since = self._releasing_since = None
        elif self._closed_since is None:
            self._closed_since = now
        self.is_held &= bool(own and claim.seconds)
        closed_seconds = now - (self._closed_since or now)
        is_left_for_good = bool(own) and own[0].seconds is None and self._files.is_left_for_good()
        step = rules.decide(
            claim, next(iter(own), None), closed_seconds=closed_seconds, is_left_for_good=is_left_for_good
        )
        match step:
            case Step.NOTHING:
                self.is_held = bool(own) and claim.is_open
                return TEND_SECONDS
            case Step.TAKE | Step.TAKE_IF_FREE | Step.RENEW:
                return self._hold(vip, claim, assigned, step)
            case Step.LINGER:
                _renew(vip, own[0], assigned, rules.lifetime(claim))
                if claim.is_dead:  # also those that have come since: nobody will accept them
                    _reset_connections(vip)
                return max(_LINGER_TEND_SECONDS, closed_seconds / 50)
            case Step.RELEASE:
                self._release(vip, own, now, may_wait=claim.is_dead)
                return _LINGER_TEND_SECONDS

    def _hold(self, vip: Vip, claim: Claim, assigned: Sequence[Assigned], step: Step) -> float:
        seconds, is_new = rules.lifetime(claim), step is not Step.RENEW
        for one in _own(vip, assigned):  # first: nothing that can fail below may cost the address
            _renew(vip, one, assigned, seconds)
            if rules.is_ahead_of_host(one, assigned, seconds):
                addresses.make_secondary(one._replace(seconds=seconds))
        if not claim.is_open:
            self.is_held = True
            return TEND_SECONDS
        if self.is_held and not (claim.announces and clock.now() >= self._next_announcement):
            return self._pause(claim)
        link = addresses.link_for(vip, assigned)
        if step is Step.TAKE_IF_FREE and (others := neighbours.who_has(link, vip.ip, seconds=_PROBE_SECONDS)):
            raise OSError(errno.EADDRINUSE, f"another machine answers for it, from {min(others).hex(':')}")
        is_new |= _place(vip, link, assigned, seconds)
        if not self.is_held:
            self._held_since = clock.now()
        if is_new or claim.announces:
            neighbours.announce(link, vip.ip)
        if not self.is_held:
            logger.info("%s the VIP %s on %s", "took" if is_new else "keeps", vip.address, link.name)
        self.is_held = self.is_present = True
        self._next_announcement = clock.now() + rules.announcement_pause(clock.now() - self._held_since)
        return self._pause(claim)

    def _pause(self, claim: Claim) -> float:
        due = max(self._next_announcement - clock.now(), 0.0) if claim.announces else math.inf
        return min(due, TEND_SECONDS)

    def _release(self, vip: Vip, own: Sequence[Assigned], now: float, *, may_wait: bool) -> None:
        """End the connections first: without the address, their clients would hear nothing."""
        self._releasing_since = self._releasing_since or now
        if left := _reset_connections(vip):
            if may_wait and now - self._releasing_since < _CLOSE_SECONDS:
                addresses.put(own[0]._replace(seconds=rules.LIFETIME_SECONDS_MIN), with_route=False)
                return
            self._end_sessions(left)
        for one in own:
            addresses.remove(one)
            addresses.forget_neighbour(one)
        self.is_present = False
        logger.info("released the VIP %s", vip.address)

    def _end_sessions(self, sockets: Sequence[tcp_sockets.TCPSocket]) -> None:
        try:
            with connect(self._endpoint, connect_timeout=CALL_SECONDS, timeout=CALL_SECONDS) as conn:
                end_sessions_from(conn, {(str(one.peer), one.peer_port) for one in sockets})
        except MySQLError as error:
            logger.warning("cannot end the sessions at the VIP: %s", error)


def leave_for_good(files: VipFiles, *, take: bool) -> Vip | None:
    """Let the address outlast raftctl on this host. Return it, or None if the host has none. Raises HostError.

    Call this before the controller stops. `take`: add the address if the host lacks it, but has its interface."""
    if (note := files.note()) is None:
        with contextlib.suppress(OSError):  # the controller may be about to adopt an address
            files.mark_left_for_good()
        return None
    vip = note.vip
    try:
        if not (_own(vip, addresses.assigned(vip.ip)) or (take and INTERFACE not in obstacles(vip, 0))):
            return None
        files.mark_left_for_good()
        _make_permanent(vip)
        time.sleep(_SETTLE_SECONDS)  # a renewal may have been under way
        _make_permanent(vip)
    except OSError as error:
        raise HostError(f"cannot leave the VIP {vip.address} on this host: {error.strerror or error}") from None
    return vip


def release_for_good(files: VipFiles) -> None:
    """Remove the address, even if it was left here for good. Call this after the units stop. Raises HostError."""
    if (note := files.note()) is None:
        return
    try:
        _reset_connections(note.vip)
        for one in _own(note.vip, addresses.assigned(note.vip.ip)):
            addresses.remove(one)
    except OSError as error:
        raise HostError(f"cannot remove the VIP {note.vip.address} from this host: {error.strerror or error}") from None


def _make_permanent(vip: Vip) -> None:
    assigned = addresses.assigned(vip.ip)
    for one in _own(vip, assigned):
        _renew(vip, one, assigned, None)
    if not _own(vip, assigned):
        link = addresses.link_for(vip, assigned)
        _place(vip, link, assigned, None)
        neighbours.announce(link, vip.ip)


def _own(vip: Vip, assigned: Sequence[Assigned]) -> list[Assigned]:
    return [one for one in assigned if one.address.ip == vip.ip]


def _renew(vip: Vip, one: Assigned, assigned: Sequence[Assigned], seconds: int | None) -> None:
    """The address stays as it is, with whatever prefix length and label it was added."""
    if one.seconds != seconds:
        if any(other.is_secondary and other.address.network == one.address.network for other in assigned):
            addresses.spare_secondaries(one)  # it may expire
        addresses.put(one._replace(seconds=seconds), with_route=rules.as_assigned(vip, one.ifindex, assigned)[1])


def _place(vip: Vip, link: addresses.Link, assigned: Sequence[Assigned], seconds: int | None) -> bool:
    """Have the address on `link`, and on no other interface. Return whether it is new there."""
    own = _own(vip, assigned)
    if is_new := not any(one.ifindex == link.ifindex for one in own):
        address, with_route = rules.as_assigned(vip, link.ifindex, assigned)
        addresses.put(Assigned(link.ifindex, address, seconds), with_route=with_route)
        # Even without duplicate address detection, the kernel needs a moment until it accepts packets for it.
        for _ in Deadline(_TENTATIVE_SECONDS).tries(every=0.001) if vip.ip.version == 6 else ():
            if not any(one.is_tentative for one in _own(vip, addresses.assigned(vip.ip))):
                break
    for one in own:
        if one.ifindex != link.ifindex:
            addresses.remove(one)
    return is_new


def _reset_connections(vip: Vip) -> list[tcp_sockets.TCPSocket]:
    """Return the connections at the address that the kernel cannot reset."""
    left = []
    with contextlib.suppress(OSError):  # the address must go in any case
        left = tcp_sockets.connections_at(vip.ip)
        while left and tcp_sockets.reset(left[-1]):
            left.pop()
    return left
