"""The budget for planned absences (rule R23).

The promise: a member is taken away beside another one only if the rest can still commit with the configured
durability, for which a witness may stand in. Only such a second absence is held back: never the first, and never
work on a member that is away already.

The state has the rebuilds, the removals and the announced stops of mysqld. The leader ends a stop when the member works
again, whatever has become of the command."""

from __future__ import annotations

import enum
from typing import Final, NamedTuple

import msgspec

from raftctl.cluster.commands import AnnounceStop, EndStop
from raftctl.cluster.rules.group import members_needed
from raftctl.cluster.settings.durability import can_commit
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.evidence.standing import Standing, standing
from raftctl.planner.evidence.trust import is_wrong
from raftctl.planner.evidence.witness import with_witnesses
from raftctl.planner.refusal import Reason, Refusal
from raftctl.planner.view import ANNOUNCED_SECONDS, ClusterView, receives
from raftctl.reports.observation import ReceiverState

_UPTIME_ERROR_SECONDS: Final = 1.0  # MySQL counts whole seconds


class Kind(enum.Enum):
    """Why a member is away, or is about to be."""

    RESTART = "is being restarted"
    REBUILD = "is being rebuilt"
    RETURN = "is still catching up"
    STOP = "has a planned stop of mysqld"
    REMOVAL = "is being removed"
    RETIREMENT = "is changing to the role async"


class Absence(NamedTuple):
    member: str
    kind: Kind
    by: str = ""  # who has asked for a restart

    def __str__(self) -> str:
        return f"{self.member} {self.kind.value}" + (f" by {self.by}" if self.by else "")


def under_way(state: ClusterState, view: ClusterView) -> list[Absence]:
    """Return the absences of data members. Commits wait for no other member."""
    stops, found = state.stops, []
    for name in state.data_members:
        if name in (state.leaving, *state.retiring) and name not in state.sync_set:
            continue  # it has gone, and the cluster is smaller
        if name == state.leaving:
            found.append(Absence(name, Kind.REMOVAL))
        elif name in state.retiring:
            found.append(Absence(name, Kind.RETIREMENT))
        elif name in state.rebuilds:
            found.append(Absence(name, Kind.REBUILD))
        elif name in stops and stops[name].is_restart:
            found.append(Absence(name, Kind.RESTART, stops[name].by))
        elif _is_returning(state, view, name):
            found.append(Absence(name, Kind.RETURN))
        elif name in stops:
            found.append(Absence(name, Kind.STOP))
    return found


def refuse_absence(
    state: ClusterState, view: ClusterView, name: str, *, for_good: bool = False, is_forced: bool = False
) -> Refusal | None:
    """Return why `name` must wait for its turn, None if the cluster can spare it as far as other absences go.

    `for_good`: the cluster gets smaller. `is_forced`: the member stops anyway, so a delay must be worth it."""
    others = [one for one in under_way(state, view) if one.member != name]
    awaited = [one for one in others if not is_forced or _may_end_soon(state, view, one)]
    if not awaited or _is_away(state, view, name):
        return None
    away = {name, *(one.member for one in others)}
    left = [m for m in state.data_members if m not in away and _counts(state, view, m)]
    after = msgspec.structs.replace(state, retiring=(*state.retiring, name)) if for_good else state
    if _suffice(after, left if for_good else with_witnesses(state, view, left)):
        return None
    first = awaited[0]
    text = f"{' and '.join(map(str, awaited))}, and the cluster cannot spare {name} at the same time"
    hint = "try again when that is over; `raftctl status` shows how far it is"
    if first.kind is Kind.STOP:
        hint = f"start mysqld on {first.member}. If it stays away, run `raftctl member remove {first.member}` first"
    return Refusal(Reason.ANOTHER_ABSENCE, text, first.member, hint)


def can_spare(state: ClusterState, view: ClusterView, name: str) -> bool:
    """Whether no write would wait, or have fewer copies, without this member."""
    left = [m for m in state.data_members if m != name and _counts(state, view, m)]
    return _suffice(state, with_witnesses(state, view, left)) and refuse_absence(state, view, name) is None


def _suffice(state: ClusterState, members: list[str]) -> bool:
    """The policy `available` gives up copies after a failure. Planned work must not count on that."""
    if not state.engine.traits.counts_acks:
        return len(members) >= members_needed(state)
    strict = msgspec.structs.replace(state.settings, durability_policy="strict")
    return can_commit(msgspec.structs.replace(state, settings=strict), members)


def _may_end_soon(state: ClusterState, view: ClusterView, absence: Absence) -> bool:
    """A member that has been out of order for a minute is not merely restarting."""
    if absence.kind not in (Kind.RESTART, Kind.RETURN):
        return absence.kind is Kind.REBUILD
    name = absence.member
    seconds = view.members[name].steady_seconds if view.report(state, name) else view.silence_seconds(name)
    return _counts(state, view, name) or seconds < ANNOUNCED_SECONDS


def _is_in_service(state: ClusterState, view: ClusterView, name: str) -> bool:
    is_up = standing(state, view.report(state, name)) >= Standing.UP
    return name in state.sync_set and name not in state.locked and is_up


def _is_away(state: ClusterState, view: ClusterView, name: str) -> bool:
    """Whether the cluster does without the member already. One that only changes its source is not away."""
    if state.is_to_go(name) or not _is_in_service(state, view, name):
        return True
    report = view.members[name].report
    has_error = report.mysql is not None and bool(report.mysql.error)
    return name != state.primary and has_error and not receives(state, report)  # a failed applier still acknowledges


def _counts(state: ClusterState, view: ClusterView, name: str) -> bool:
    """Whether commits can count on the member. During a change of primary, nobody has a role to fill."""
    is_there = _is_in_service(state, view, name) or stands_by(state, view, name)
    has_role = state.phase is Phase.STEADY and name != state.primary
    return is_there and (not has_role or standing(state, view.report(state, name)) is Standing.WORKING)


def stands_by(state: ClusterState, view: ClusterView, name: str) -> bool:
    """Whether only its wrong rows keep the member out of the sync set. It joins as soon as commits need it (R27)."""
    report = view.up(state, name)
    is_out = name not in (*state.sync_set, *state.locked) and not state.is_to_go(name)
    return state.engine.traits.counts_acks and is_out and is_wrong(report) and receives(state, report)


def _is_returning(state: ClusterState, view: ClusterView, name: str) -> bool:
    """Whether the member is on its way back, and nothing is known that would stop it. A new member was never there."""
    report = view.up(state, name)
    if report is None or report.mysql is None or name in state.joining or _counts(state, view, name):
        return False
    channel = report.observation.channel if report.observation else None
    is_held = channel is not None and channel.receiver is ReceiverState.ON and not channel.applier_running
    return not (is_held or report.mysql.error or report.errant or report.unfit or report.damage)


# --- stops of mysqld ----------------------------------------------------------------------------------


def announcement(name: str, *, by: str, is_restart: bool) -> AnnounceStop:
    why = f"restart requested by {by}" if is_restart else "its service stops"
    return AnnounceStop(member=name, is_restart=is_restart, why=why, by=by)


def end_of_stop(state: ClusterState, view: ClusterView, now_ms: int) -> EndStop | None:
    """Return the command that ends a stop: the member works with a new mysqld, or the stop has not come.

    `now_ms` is the cluster's time. If that steps, a stop ends early or late; no rule against loss depends on it."""
    if state.phase is not Phase.STEADY:
        return None
    for name, stop in state.stops.items():
        if not _is_back(state, view, name) or (seen := view.observation(state, name)) is None:
            continue
        seconds = abs(now_ms - stop.at_ms) / 1000
        if seen.uptime_seconds + view.members[name].age + _UPTIME_ERROR_SECONDS < seconds:
            why = "works again"
        elif seconds > ANNOUNCED_SECONDS:
            why = "mysqld has not stopped"
        else:
            continue
        return EndStop(member=name, announcement=stop.index, why=why)
    return None


def _is_back(state: ClusterState, view: ClusterView, name: str) -> bool:
    """Whether the member has come as far as it will. An errant or unfit one may never fill its role again."""
    report = view.up(state, name)
    if report is not None and (report.errant or report.unfit):
        return name not in state.sync_set or standing(state, report) >= Standing.ATTACHED
    return _counts(state, view, name) if name in state.data_members else standing(state, report) is Standing.WORKING
