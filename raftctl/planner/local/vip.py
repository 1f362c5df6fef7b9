"""What a controller's knowledge means for the virtual IP (`cluster/settings/vip.py`)."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import msgspec

from raftctl.cluster.settings.vip import GROUP_SECONDS, LINGER_SECONDS, Claim
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.view import UP_STATES
from raftctl.reports.facts import MemberReport, MySQLFacts, MySQLState
from raftctl.reports.group_view import GroupState

CHANGE_SECONDS: Final = 10.0  # the longest wait for a successor that is to come; a group elects one in 7 s
_FRESH_SHARE: Final = 0.85  # of a lease: no failover can end so soon after its renewal
_MOMENT: Final = 0.001


class OwnPlace(msgspec.Struct, frozen=True, kw_only=True):
    """What a controller knows about its own place.

    `is_open`: mysqld is the open primary, or has just been opened.
    `lease_seconds`, `failsafe_seconds`: what is left of these permissions.
    `is_new`: the process is so young that a lease of its predecessor may still run.
    `was_other` (group): since this host last had the address, its mysqld was seen down or as a secondary.
    `was_holder`: the last controller process had the address."""

    mysql: MySQLFacts | None
    confirmed: bool = True
    has_leader: bool = True
    is_open: bool = False
    lease_seconds: float = 0.0
    failsafe_seconds: float = 0.0
    is_new: bool = False
    was_other: bool = False
    was_holder: bool = False
    reports: Mapping[str, MemberReport] = {}


def claim_of(state: ClusterState, me: str, known: OwnPlace) -> Claim:
    elects = state.engine.traits.elects_primary
    claim = _in_group(state, me, known) if elects else _with_lease(state, me, known)
    is_changing = known.has_leader and (elects or state.phase is not Phase.STEADY)
    successor = known.reports.get(state.primary) if state.primary != me and not claim.seconds else None
    since = state.epoch - (elects and state.previous_primary == me)  # a group's primary opens before its epoch begins
    return claim._replace(
        linger_seconds=CHANGE_SECONDS if is_changing else LINGER_SECONDS,
        has_successor=bool(successor and successor.epoch >= since and successor.vip and successor.vip.is_held),
        is_dead=known.mysql is not None and known.mysql.state is MySQLState.DOWN and not claim.seconds,
        may_open=state.primary == me or not known.confirmed,
    )


def _with_lease(state: ClusterState, me: str, known: OwnPlace) -> Claim:
    """The address stays as long as nothing would fence mysqld, even if that does not answer."""
    mysql = known.mysql
    seconds = max(known.lease_seconds, known.failsafe_seconds, _MOMENT if known.is_new else 0.0)
    if known.is_open:
        is_fresh = known.lease_seconds >= _FRESH_SHARE * state.settings.lease_ttl
        return Claim(seconds, is_open=True, is_sure=is_fresh, announces=is_fresh)
    if mysql is not None and mysql.state in (MySQLState.DOWN, MySQLState.REBUILDING):
        return Claim()
    if state.steps_down(me):
        return Claim(seconds)  # if the switchover is aborted, the clients still have their connections
    may_write = mysql is None or mysql.observation is None or mysql.observation.accepts_writes
    return Claim(seconds if may_write and (state.primary == me or not known.confirmed) else 0.0)


def _in_group(state: ClusterState, me: str, known: OwnPlace) -> Claim:
    """In multi-primary mode, the address is with the member that the log calls the primary."""
    mysql = known.mysql
    if known.confirmed and known.is_open:
        # An expelled primary takes itself for the primary for some seconds, after a freeze or a network partition.
        return Claim(GROUP_SECONDS, is_open=True, is_sure=known.was_other, announces=True)
    is_unread = mysql is not None and mysql.state in (MySQLState.UNKNOWN, MySQLState.UNRESPONSIVE)  # it may serve
    if mysql is None or (is_unread and known.has_leader and state.primary == me):
        return Claim(GROUP_SECONDS)
    seen = mysql.observation if mysql.state in UP_STATES else None
    if known.confirmed or seen is None or seen.group is None:
        return Claim()
    group = seen.group
    serves = seen.writable and group.is_primary and group.has_majority and group.state is GroupState.ONLINE
    if serves and (known.was_holder or not group.has_several_primaries):
        return Claim(GROUP_SECONDS, is_open=True, announces=True)
    return Claim()
