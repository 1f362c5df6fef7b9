"""Bring the primary back to `failover.prefer_zone`.

Nothing is broken while it is elsewhere, and each switchover interrupts the clients. So whatever is in doubt is a reason
to wait, and no such reason is a problem in `status`. `ClusterState.switch_back` has what must outlast a leader."""

from __future__ import annotations

from typing import Final

import msgspec

from raftctl.backoff import doubled
from raftctl.cluster.commands import BeginSwitchover, PreferZone
from raftctl.cluster.settings.zones import is_in_preferred_zone, rank
from raftctl.cluster.state import ClusterState, Phase, Settings
from raftctl.planner.evidence.rehearsal import failures_in
from raftctl.planner.evidence.standing import Standing, standing
from raftctl.planner.evidence.trust import refuse_switchover
from raftctl.planner.members.membership import Membership
from raftctl.planner.view import LAG_SECONDS_MAX, ClusterView
from raftctl.reports.facts import MemberReport

WELL_SECONDS_MIN: Final = 10.0
WELL_SECONDS_MAX: Final = 6 * 3600.0  # the wait doubles up to this
BROKEN_WAITS: Final = 10  # a member that is unwell for this many of the shortest waits is not merely restarting


def switch_back(state: ClusterState, view: ClusterView, rules: Membership) -> BeginSwitchover | str:
    """Return the switchover if it is due, else why not: "" if the primary is where it should be."""
    if state.phase is not Phase.STEADY or not is_away(state):
        return ""
    if why := why_off(state):
        return why
    if state.joining or state.leaving or state.retiring or state.rebuilds:
        return "members are being changed"
    zone, wait = state.settings.failover_prefer_zone, wait_seconds(state)
    if view.version_seconds < wait:
        return f"the cluster must be unchanged for {wait:g} s"
    reasons = []
    preferred = [m for m in state.data_members if is_in_preferred_zone(state, m)]
    for name in sorted(preferred, key=lambda m: rank(state, m)):
        if why := _why_doubtful(state, view, name, wait) or _why_restless(state, view, name):
            reasons.append(why)
        elif isinstance(decided := rules.request_switchover(state, view, target=name, by="raftctl"), list):
            reasons += [f"a switchover to {name} is refused ({refusal.reason})" for refusal in decided]
        else:
            return msgspec.structs.replace(decided, why=f"the preferred zone {zone} has been well for {wait:g} s")
    return "; ".join(dict.fromkeys(reasons)) or f"zone {zone} has no data member"


def is_away(state: ClusterState) -> bool:
    return bool(state.settings.failover_prefer_zone) and not is_in_preferred_zone(state, state.last_primary)


def why_off(state: ClusterState) -> str:
    """Return why the primary does not return however well the zone is, "" if it may."""
    if is_overruled(state):
        return "a person has put the primary elsewhere. To bring it back, set failover.prefer_zone again"
    return "" if state.is_failover_automatic else "automatic failover is paused or off"


# --- what the members report --------------------------------------------------------------------------


def is_untroubled(state: ClusterState, report: MemberReport) -> bool:
    """Whether the member works, and has no fault. Lag and slowness count only in the preferred zone."""
    seen = report.observation
    if seen is not None and is_in_preferred_zone(state, report.member):
        is_slow = any(gauge.raised_seconds is not None for gauge in report.gauges)
        if is_slow or (seen.apply_lag_seconds or 0.0) > LAG_SECONDS_MAX:
            return False
    return standing(state, report) is Standing.WORKING and not (report.errant or report.damage or report.forgot)


def _why_doubtful(state: ClusterState, view: ClusterView, name: str, wait: float) -> str:
    report, seen = view.up(state, name), view.observation(state, name)
    if report is None or seen is None or not is_untroubled(state, report) or view.members[name].steady_seconds < wait:
        return f"{name} must be well for {wait:g} s"
    earlier = view.members[state.primary].earlier if state.primary in view.members else None
    source = earlier.observation if earlier else None
    if source is None or not source.gtid_executed <= seen.holds:
        return f"{name} has not caught up"
    if seen.version.partition("-")[0] != source.version.partition("-")[0]:
        return f"{name} and {state.primary} run different versions of MySQL, as during an upgrade"
    if unheard := [m for m in report.unheard or () if m in state.voting_members and view.report(state, m)]:
        return f"{name} does not hear {', '.join(unheard)}"
    if any(
        observed.donates for m in state.members if (observed := view.observation(state, m))
    ):  # a new epoch would end it
        return "a CLONE is running"
    if report.differs:
        return f"{name} differs from {state.primary}"
    refusal = refuse_switchover(report)
    return next(iter(failures_in(state, view, name).values()), "") or (refusal.text if refusal else "")


def _why_restless(state: ClusterState, view: ClusterView, target: str) -> str:
    """Name a member that looks like the middle of a rolling restart or upgrade, or of the zone's return."""
    wait = shortest_wait(state.settings)
    # Among many members without a vote, one may always be in trouble.
    is_patient = view.members[target].steady_seconds < BROKEN_WAITS * wait
    for name in state.members if is_patient else state.voting_members:
        if report := view.report(state, name):
            seconds, is_awaited = view.members[name].steady_seconds, not is_untroubled(state, report)
        else:
            seconds, is_awaited = view.silence_seconds(name), False
        if name not in state.drains and seconds < (BROKEN_WAITS * wait if is_awaited else wait):
            return f"{name} has just restarted or failed"
    return ""


# --- earlier switchovers ------------------------------------------------------------------------------


def shortest_wait(settings: Settings) -> float:
    return max(settings.failover_cooldown, WELL_SECONDS_MIN)


def wait_seconds(state: ClusterState) -> float:
    """Return how long the zone must be well: twice as long after each switch back that failed or did not last."""
    first = shortest_wait(state.settings)
    return doubled(first, state.switch_back.attempts, most=max(first, WELL_SECONDS_MAX))


def is_overruled(state: ClusterState) -> bool:
    """Whether the primary stays outside the preferred zone, because a person has put it there."""
    chosen = state.switch_back.chosen
    return is_away(state) and bool(chosen) and not is_in_preferred_zone(state, chosen)


def renewal(state: ClusterState, *, by: str) -> PreferZone | None:
    """Return the command for setting the same zone again, None if that would change nothing."""
    if not is_away(state) or (not is_overruled(state) and wait_seconds(state) == shortest_wait(state.settings)):
        return None
    why = f"zone {state.settings.failover_prefer_zone} is preferred again"
    return PreferZone(why=why, by=by)


def steps_of_leaving(state: ClusterState, target: str) -> tuple[str, ...]:
    """Return what the plan of a person's switchover says about the preferred zone."""
    if not (zone := state.settings.failover_prefer_zone) or is_in_preferred_zone(state, target):
        return ()
    until = "until you set failover.prefer_zone again, or the primary has been there again"
    return (f"{target} is outside the preferred zone {zone}: raftctl does not switch back {until}",)
