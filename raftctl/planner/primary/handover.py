"""The handover: replace a slow primary by a planned switchover, with both engines (`failover.when_slow`).

The primary still works, so whatever is in doubt is a reason to leave it alone."""

from __future__ import annotations

from typing import Final

import msgspec

from raftctl.backoff import doubled
from raftctl.cluster.commands import BeginSwitchover, Motive
from raftctl.cluster.settings.zones import is_too_near, rank
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.evidence.verdict import HANDOVER_SECONDS, Slow, Well, hands_over, judge, replicas_needed
from raftctl.planner.local.vitals import is_far_above
from raftctl.planner.members.membership import Membership
from raftctl.planner.refusal import Reason, Refusal
from raftctl.planner.view import ClusterView
from raftctl.reports.vitals import Part

WHEN_SLOW: Final = "failover.when_slow"  # the author of such a switchover
SETTLED_SECONDS: Final = 5.0  # since the last decision
HELPED_SECONDS: Final = 1800.0  # a handover has helped if the cluster was then well for so long
HELPED_SECONDS_MAX: Final = 2 * 86_400.0  # longer than the pause between two runs of a nightly job


def hand_over(state: ClusterState, view: ClusterView, rules: Membership) -> BeginSwitchover | Refusal | None:
    """Return the switchover if it is due, or why the slow primary must stay."""
    if state.phase is not Phase.STEADY or not hands_over(state) or view.version_seconds < SETTLED_SECONDS:
        return None
    name, slow = state.primary, judge(state, view, state.primary)
    if not isinstance(slow, Slow) or not slow.has_hurt_for(HANDOVER_SECONDS):
        return None
    if view.version_seconds - (slow.gauge.raised_seconds or 0.0) < _proof_seconds(state):
        text = f"{name} is slow, but the last switchover for that reason has failed or has not helped"
        return Refusal(Reason.FLAPPING, text, name)
    if table := view.members[name].report.schema_change:
        return Refusal(Reason.CHANGE_UNDER_WAY, f"{name} is slow, but a switchover would end a change of {table}", name)
    reasons = []
    others = [m for m in state.data_members if m != name and not state.is_to_go(m)]
    for target in sorted(others, key=lambda m: (view.series(m), rank(state, m), m)):
        if why := _why_no_better(state, view, target, slow):
            reasons.append(why)
        elif isinstance(decided := rules.request_switchover(state, view, target=target, by=WHEN_SLOW), list):
            reasons += [f"a switchover to {target} is refused ({refusal.reason})" for refusal in decided]
        else:
            return msgspec.structs.replace(decided, why=f"{name} is slow: {slow.why}", motive=Motive.SLOW_PRIMARY)
    why = "; ".join(dict.fromkeys(reasons)) or "no other data member can take over"
    return Refusal(Reason.NO_TARGET, f"{name} is slow, but {why}", name)


def quicker_leaders(state: ClusterState, view: ClusterView, leader: str) -> tuple[str, ...]:
    """Return the voters that should lead instead of a slow member.

    Each decision would wait for its disk or link, and it might step down in the middle of a switchover."""
    if state.phase is not Phase.STEADY or not isinstance(judge(state, view, leader), Slow):
        return ()
    unheard = {m for m in state.voting_members if view.report(state, m) is None}
    return tuple(
        name
        for name in view.voters
        if (report := view.report(state, name)) and report.hears_primary and report.unheard is not None
        if set(report.unheard) <= unheard and not view.keeps_crashing(name)
        if isinstance(judge(state, view, name), Well)
    )


def _proof_seconds(state: ClusterState) -> float:
    """Return how long the cluster must have been unchanged before this primary became slow.

    The time doubles with each handover since a person last chose the primary, or set `failover.when_slow`."""
    attempts = state.handover_attempts
    return doubled(HELPED_SECONDS, attempts - 1, most=HELPED_SECONDS_MAX) if attempts else float("-inf")


def _why_no_better(state: ClusterState, view: ClusterView, target: str, slow: Slow) -> str:
    well = [m for m in state.sync_set if view.up(state, m) and isinstance(judge(state, view, m), Well)]
    if target not in well:
        return f"{target} is not well, or not in the sync set"
    is_disk, disk = slow.gauge.part is Part.DISK, view.members[target].report.disk
    if is_disk and not (disk and is_far_above(Part.DISK, slow.gauge.figure, disk.figure)):
        return f"the disk of {target} is not clearly faster"
    if view.series(target) > view.series(state.primary):
        return f"{target} runs a later series of MySQL, which {state.primary} may be unable to follow"
    quick = [m for m in well if m not in (target, *state.locked) and not is_too_near(state, m, target)]
    # Behind its flusher, a slow disk costs a commit one fsync, where the primary needs two.
    is_direct = state.settings.acknowledge_from == "disk" and view.members[state.primary].report.flusher != ""
    syncs_each_event = state.engine.traits.counts_acks and is_direct
    if len(quick) < replicas_needed(state) and (syncs_each_event or not is_disk):
        return f"commits on {target} would wait for its acknowledgements"
    return ""
