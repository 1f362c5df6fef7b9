"""The leader's steps with both engines: membership changes, a switchover's target, and members with damaged data.

A damaged replica is rebuilt as if an operator had asked for it. The rebuild does not start while commits need
acknowledgements from that replica. A damaged primary is rebuilt after a switchover.
A failover promotes a damaged member only if no other member has every acknowledged write (`failover.choose`)."""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from raftctl.advice import Advice
from raftctl.cluster.commands import BeginRebuild, BeginSwitchover
from raftctl.cluster.settings.zones import rank
from raftctl.cluster.state import ClusterState, MemberRole, Phase
from raftctl.planner.evidence.rehearsal import failures_in
from raftctl.planner.evidence.trust import drawback
from raftctl.planner.evidence.verdict import FROZEN_SECONDS_MIN, is_slow
from raftctl.planner.members.comparisons import rebuild_differing
from raftctl.planner.members.membership import Membership
from raftctl.planner.plans import Reshape, Verdict
from raftctl.planner.primary.handover import hand_over
from raftctl.planner.primary.switch_back import switch_back
from raftctl.planner.refusal import REBUILD, SWITCHOVER, Reason, Refusal, drained, not_automatic
from raftctl.planner.view import ClusterView

AGAIN_SECONDS = 30.0  # a switchover because of damaged data waits this long after the last state change
DRAINED_SECONDS = 5.0  # the same for a drained primary


def keep_members(state: ClusterState, view: ClusterView, rules: Membership) -> Verdict:
    """Return the next step to change members or repair damaged data, or the reasons to wait.

    A change of the Raft membership can fail while a voter is down. So data repairs do not wait for such a change."""
    step = rules.advance(state, view)
    if step is not None and not isinstance(step, (Reshape, list)):
        return Verdict(step)
    reshape = step if isinstance(step, Reshape) else None
    waits = step if isinstance(step, list) else []
    repairs = _repair(state, view, rules)
    if repairs is not None and not isinstance(repairs, list):
        return Verdict(repairs, reshape=reshape)
    if isinstance(handover := hand_over(state, view, rules), BeginSwitchover):
        return Verdict(handover, reshape=reshape)
    refusals = (*waits, *(repairs or ()), *filter(None, [handover]))
    if state.phase is Phase.STEADY and state.primary in state.drains and state.aborted_version:
        # Each further try would interrupt writes again.
        text = Advice(f"{state.primary} is drained, but the switchover from it was aborted: run ", SWITCHOVER)
        return Verdict(refusals=(*refusals, Refusal(Reason.DRAINED, text, state.primary)), reshape=reshape)
    if not (refusals or reshape) and isinstance(back := switch_back(state, view, rules), BeginSwitchover):
        return Verdict(back)
    return Verdict(_relieve_drained(state, view, rules), refusals=refusals, reshape=reshape)


def _relieve_drained(state: ClusterState, view: ClusterView, rules: Membership) -> BeginSwitchover | None:
    """Switch over from a drained member that a failover had to promote."""
    if state.phase is not Phase.STEADY or state.primary not in state.drains or not state.is_failover_automatic:
        return None
    if view.version_seconds < DRAINED_SECONDS:
        return None
    decided = rules.request_switchover(state, view, by="raftctl")
    why = f"{state.primary} is drained"
    return msgspec.structs.replace(decided, why=why) if isinstance(decided, BeginSwitchover) else None


def _repair(
    state: ClusterState, view: ClusterView, rules: Membership
) -> BeginRebuild | BeginSwitchover | list[Refusal] | None:
    """Return the next repair step, or why it waits. Return None if no repair is due."""
    if state.phase is not Phase.STEADY:
        return None
    primary = view.report(state, state.primary)
    if primary and primary.damage:
        why = f"InnoDB of {state.primary} reports damaged data ({primary.damage})"
        then = Advice(", then ", REBUILD.about(state.primary))
        return replace_primary(state, view, rules, Reason.DAMAGED_DATA, why, then=then, pause=AGAIN_SECONDS)
    refusals: list[Refusal] = []
    for name, member in state.members.items():
        report = view.up(state, name)
        said = report.damage if report else ""
        if member.role is MemberRole.WITNESS or not said or name in (*state.rebuilds, state.leaving):
            continue
        decided = rules.request_rebuild(state, view, name, by="raftctl")
        if isinstance(decided, BeginRebuild):
            return msgspec.structs.replace(decided, why=f"InnoDB reports damaged data: {said}")
        refusals += decided if isinstance(decided, list) else []
    return refusals or rebuild_differing(state, view, rules)


def replace_primary(
    state: ClusterState,
    view: ClusterView,
    rules: Membership,
    reason: Reason,
    why: str,
    *,
    then: str = "",
    pause: float = 0.0,
) -> BeginSwitchover | list[Refusal]:
    """Begin a switchover to replace an unhealthy primary, or return why it cannot begin.

    If automatic failover is off, the refusal tells the operator to switch over by hand. `then` is added to that advice.
    `pause`: seconds to wait after the last state change, because each failed switchover interrupts clients."""
    name = state.primary
    if refusal := not_automatic(state, why, Advice(SWITCHOVER, then), name):
        return [refusal]
    if view.version_seconds < pause:
        text = f"{why}; a switchover begins when the cluster has not changed for {pause:g} s"
        return [Refusal(Reason.COOLDOWN, text, name)]
    decided = rules.request_switchover(state, view, by="raftctl")
    if isinstance(decided, list) and state.drains:
        decided = rules.request_switchover(msgspec.structs.replace(state, drains={}), view, by="raftctl")
    if isinstance(decided, BeginSwitchover):
        return msgspec.structs.replace(decided, why=why)
    return [Refusal(reason, f"{why}, and nobody can take over", name), *decided]


def too_busy(state: ClusterState, view: ClusterView, member: str) -> Refusal | None:
    """The steps of a switchover would wait where the probe waits, and all clients with them."""
    report = view.up(state, member)
    if report is None or report.unanswered_seconds < max(state.settings.silence_deadline, FROZEN_SECONDS_MIN):
        return None
    reason = Reason.PRIMARY_UNHEALTHY if member == state.primary else Reason.NO_TARGET
    return Refusal(reason, f"mysqld of {member} is too busy to answer", member, "try again when its work is done")


def switchover_target(
    state: ClusterState, view: ClusterView, target: str, refuse: Callable[[str], Refusal | None]
) -> str | list[Refusal]:
    """Return `target`, or without one the best member that may take over. `refuse` has the engine's objections."""
    candidates = [target] if target else [m for m in state.data_members if m != state.primary and not state.is_to_go(m)]
    if busy := too_busy(state, view, state.primary):
        return [busy]
    refusals = {m: drained(state, m) or refuse(m) or too_busy(state, view, m) for m in candidates}
    fit = [m for m in candidates if refusals[m] is None]
    if not fit:
        return [r for r in refusals.values() if r] or [Refusal(Reason.NO_TARGET, "no other data member can take over")]
    drawbacks = {m: (len(failures_in(state, view, m)), view.series(m), is_slow(state, view, m)) for m in fit}
    doubts = {m: drawback(report) if (report := view.report(state, m)) else 0 for m in fit}
    return min(fit, key=lambda m: (doubts[m], m in state.stops, drawbacks[m], rank(state, m), m))
