"""The checks of rule R20, which the random model and the exhaustive one share."""

from __future__ import annotations

from collections.abc import Collection

from raftctl.cluster.settings.zones import commits_leave_zone
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.view import ClusterView, receives
from tests.simulation.cluster.mysqld import Violation

MOMENT_SECONDS = 0.4  # a member that works needs this long to hear of a failover


def acknowledgers(state: ClusterState) -> list[str]:
    """Like `state.acknowledgers`, but independent of the code under test, and with a witness that stands in."""
    witness = [state.stand_in.witness] if state.stand_in else []
    return [m for m in state.sync_set if m not in (state.last_primary, *state.passive)] + witness


def is_far(state: ClusterState, member: str) -> bool:
    return state.members[member].zone != state.members[state.last_primary].zone


def check_not_passive(state: ClusterState, member: str, source: str) -> None:
    """Check a member that acknowledges a waiting commit."""
    if member in state.passive and source == state.last_primary:
        raise Violation("passive", f"{member} is passive, and acknowledges a write of {source}")


def check_two_zones(state: ClusterState, holders: Collection[str]) -> None:
    """Check the holders of a write that the last primary has acknowledged."""
    if not any(is_far(state, m) for m in holders) and commits_leave_zone(state):
        raise Violation("one-zone", f"a write of {state.last_primary} is only on {sorted(holders)}")


def check_kept(before: ClusterState, after: ClusterState, view: ClusterView) -> None:
    """Check a decision of the leader: only `available` may fall back to one zone, and only if no other one works."""
    if before.settings.durability != "zone" or not commits_leave_zone(before) or commits_leave_zone(after):
        return
    working = [m for m in before.sync_set if is_far(after, m) and _works(before, view, m)]
    if working or before.settings.durability_policy == "strict":
        now = f"{after.required_acks} of {acknowledgers(after)} acknowledge for {after.last_primary}"
        raise Violation("gave-up", f"{before.settings.durability_policy}: {now}; in other zones work {working}")


def _works(state: ClusterState, view: ClusterView, member: str) -> bool:
    report = view.up(state, member)
    if report is None or member in state.locked or report.forgot:
        return False
    if state.phase is not Phase.FAILOVER:
        is_heard = view.silence_seconds(member) < state.settings.election_timeout
        return not state.primary or (is_heard and receives(state, report) and not _has_left(state, view, member))
    seen = view.members[member]
    is_expected = seen.hung_up_seconds is None and max(seen.age, view.waited_seconds) < MOMENT_SECONDS
    return is_expected and member != state.previous_primary and report.fenced_epoch != state.epoch


def _has_left(state: ClusterState, view: ClusterView, member: str) -> bool:
    """Whether it has hung up on the leader, and the primary lacks replicas. Its last report may still be fresh."""
    source = view.observation(state, state.primary)
    is_missed = source is not None and source.semi_sync.clients < state.source_acks
    return is_missed and view.members[member].hung_up_seconds is not None
