"""For which replicas should commits stop waiting now? A witness stands in, or `available` lowers k (rules R6, R26).

That takes two signs: the replica seems to be absent, and the primary shows that its commits get no answer. So a
replica that is only slow or still attaching keeps its place, and a primary that fails can still be replaced.
The one exception is a slow former primary that has yet to attach: its disk would delay the writes that fled from it."""

from __future__ import annotations

from typing import Final

from raftctl.cluster.names import replication_user
from raftctl.cluster.settings.durability import acknowledges_ahead
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.evidence import witness
from raftctl.planner.evidence.verdict import Lost, Slow, channels_from_primary, fell_silent, is_slow, judge
from raftctl.planner.view import ClusterView
from raftctl.reports.facts import MySQLState

WAITING_TIMEOUTS: Final = 0.4  # of the election timeout: two probes in a row have found the same commits waiting
FRESH_REPORTS: Final = 1.5  # in report intervals: the primary has missed no report


def excused(state: ClusterState, view: ClusterView) -> list[str]:
    """Return the replicas without which the policy `available` goes on."""
    return missed(state, view) if state.settings.durability_policy == "available" else []


def missed(state: ClusterState, view: ClusterView) -> list[str]:
    """Return the acknowledging replicas that are about to stop, or for which commits wait in vain."""
    report, settings = view.up(state, state.primary), state.settings
    if report is None or not _is_sound(state, view):
        return []
    assert report.mysql is not None
    semi_sync = report.observation.semi_sync if report.observation else None
    has_too_few = semi_sync is not None and semi_sync.wait_sessions > 0 and semi_sync.clients < state.source_acks
    waits = report.mysql.commits_wait_seconds >= WAITING_TIMEOUTS * settings.election_timeout

    def is_missed(member: str) -> bool:
        has_left = has_too_few and not is_connected(state, view, member)
        if has_left and member == state.previous_primary and is_slow(state, view, member):
            return True
        # A host that closes connections is neither frozen nor cut off. If mysqld had ended too, the primary would know.
        return is_absent(state, view, member) and (has_left or (waits and not _has_hung_up(view, member)))

    return [m for m in state.unlocked_acknowledgers if m in view.stopping or is_missed(m)]


def _is_sound(state: ClusterState, view: ClusterView) -> bool:
    """Whether the primary works at this very moment. Once it commits alone, no failover can follow."""
    seen, interval = view.members[state.primary], state.settings.report_interval
    is_fresh = max(seen.age, seen.report.unanswered_seconds) < FRESH_REPORTS * interval
    is_open = view.mysql_state(state, state.primary) is MySQLState.PRIMARY and seen.report.epoch == state.epoch
    return is_fresh and is_open and not _has_hung_up(view, state.primary)


def _has_hung_up(view: ClusterView, member: str) -> bool:
    return member in view.members and view.members[member].hung_up_seconds is not None


def is_absent(state: ClusterState, view: ClusterView, member: str) -> bool:
    """Whether the replica seems to be dead, frozen or cut off, or is about to stop. A slow one gets more time."""
    if member in view.stopping or _has_hung_up(view, member):
        return True
    verdict = judge(state, view, member)
    if isinstance(verdict, Lost | Slow):
        return view.up(state, member) is None
    return fell_silent(state, view, member) is not None or _is_cut_off(state, view, member)


def _is_cut_off(state: ClusterState, view: ClusterView, member: str) -> bool:
    """Whether the replica hears neither mysqld nor the controller of a primary that still hears the leader."""
    channel, primary = channels_from_primary(state, view).get(member), view.report(state, state.primary)
    if channel is None or channel.heard_seconds is None or primary is None:
        return False
    seen, settings = view.members[member], state.settings
    is_deaf = channel.heard_seconds >= max(settings.deaf_seconds, settings.election_timeout - seen.age)
    is_renewed = (primary.lease_seconds or 0.0) > settings.lease_ttl - 2 * settings.report_interval
    return is_deaf and not seen.report.hears_primary and is_renewed


def acknowledging(state: ClusterState, view: ClusterView) -> list[str]:
    """Return the replicas that are present, and that the primary sees connected with semi-sync."""
    return [m for m in state.unlocked_acknowledgers if is_connected(state, view, m) and not is_absent(state, view, m)]


def is_connected(state: ClusterState, view: ClusterView, member: str) -> bool:
    source = view.observation(state, state.primary)
    return source is not None and any(
        reader.acknowledges and reader.user == replication_user(member) for reader in source.readers
    )


def should_delay_stop(state: ClusterState, view: ClusterView, member: str) -> bool:
    """Whether commits still need this replica, and soon will not."""
    source = view.observation(state, state.primary)
    has_way = state.settings.durability_policy == "available" or witness.candidate(state, view, state.primary)
    if not has_way or source is None or member not in state.unlocked_acknowledgers:
        return False
    able = len(set(acknowledging(state, view)) - {member}) + witness.acknowledges(state, view)
    is_writing = source.writable or state.phase is Phase.PROMOTING
    # Turning semi-sync off restarts the receiver, and MySQL can hang if that happens during the shutdown.
    own = view.observation(state, member)
    stays_on = state.source_acks or acknowledges_ahead(state, has_flusher=own is not None and own.uses_flusher)
    is_changing = own is not None and own.semi_sync.replica_enabled and not stays_on
    return is_writing and (is_changing or able < max(state.source_acks, source.semi_sync.waits_for))
