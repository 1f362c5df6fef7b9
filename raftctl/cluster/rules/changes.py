"""What the cluster state remembers of changes of primary, with both engines.

Each function here keeps some fields of `ClusterState`, whose comments say what they mean."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.commands import Motive
from raftctl.cluster.settings.zones import is_in_preferred_zone
from raftctl.cluster.state import (
    ClusterState,
    Failover,
    PrimaryChange,
    Settings,
    SwitchBack,
)

FORGIVEN_SECONDS: Final = 86_400.0  # a primary that has stayed in the zone for this long makes up for earlier attempts


def remember(state: ClusterState, command: c.AnyCommand, *, was_primary: str) -> ClusterState:
    """`was_primary`: the primary before the command, "" if a change had begun already."""
    return replace(
        _with_counts(state, command),
        proven_replicas=tuple(sorted(_proven(state, command) & state.members.keys() - {state.primary})),
        last_change=_last_change(state.last_change, command),
        last_failover=_last_failover(state.last_failover, command, was_primary),
        switch_back=_with_choice(state, _with_attempts(state, command, was_primary), command),
    )


def after_settings(state: ClusterState, before: Settings) -> ClusterState:
    """A person who changes one of these settings wants raftctl to try again."""
    if state.settings.when_slow != before.when_slow:
        state = replace(state, handover_attempts=0)
    if state.settings.failover_prefer_zone != before.failover_prefer_zone:
        state = replace(state, switch_back=SwitchBack())
    return state


def _with_counts(state: ClusterState, command: c.AnyCommand) -> ClusterState:
    match command:
        case c.InitCluster():
            return replace(state, founded_ms=command.at_ms)
        case c.BeginSwitchover(motive=Motive.REQUESTED):
            return replace(state, handover_attempts=0)
        case c.BeginSwitchover(motive=Motive.SLOW_PRIMARY):
            return replace(state, handover_attempts=state.handover_attempts + 1)
        case c.AbortSwitchover():
            return replace(state, aborted_version=state.version)
        case c.Promote():
            attempts = state.founding_attempts + 1
            return replace(state, promoted_epoch=state.epoch, aborted_version=0, founding_attempts=attempts)
        case c.CompletePromotion():
            return replace(state, founding_attempts=0)
        case c.FollowGroup():
            return replace(state, aborted_version=0, founding_attempts=0)
        case _:
            return state


def _proven(state: ClusterState, command: c.AnyCommand) -> set[str]:
    match command:
        case c.InitCluster():
            return set(state.members)
        case c.ForceMembers():
            return set()
        case c.Promote():
            return {*state.proven_replicas, *command.sync_set}
        case c.GrowSyncSet() | c.Lockout() | c.CompleteJoin():
            return {*state.proven_replicas, command.member}
        case c.AddMember():
            return set(state.proven_replicas) - {command.member.name}
        case _:
            return set(state.proven_replicas)


def _last_change(last: PrimaryChange, command: c.AnyCommand) -> PrimaryChange:
    match command:
        case c.InitCluster() | c.ForceMembers() | c.BeginFailover() | c.BeginSwitchover():
            return PrimaryChange(began_ms=command.at_ms)
        case c.FollowGroup():
            return PrimaryChange(command.at_ms, command.at_ms)
        case c.CompletePromotion():
            return replace(last, completed_ms=command.at_ms)
        case _:
            return last


def _last_failover(last: Failover | None, command: c.AnyCommand, was_primary: str) -> Failover | None:
    if isinstance(command, c.BeginFailover | c.FollowGroup) and was_primary and (last is None or last.is_complete):
        last = Failover(was_primary, command.at_ms, command.why)
    if last is not None and isinstance(command, c.CompletePromotion | c.FollowGroup):
        return replace(last, is_complete=True)
    return last


def _with_attempts(state: ClusterState, command: c.AnyCommand, was_primary: str) -> SwitchBack:
    """The commands' wall-clock times can only put the count back to 0."""
    back, was_inside = state.switch_back, is_in_preferred_zone(state, was_primary)
    has_lasted = was_inside and command.at_ms - back.began_ms >= 1000 * FORGIVEN_SECONDS
    if has_lasted and state.primary != was_primary:
        return replace(back, attempts=0)
    if not isinstance(command, c.BeginSwitchover) or command.motive is Motive.REQUESTED:
        return back
    if is_in_preferred_zone(state, command.target) and not was_inside:
        return replace(back, attempts=back.attempts + 1, began_ms=command.at_ms)
    return back


def _with_choice(state: ClusterState, back: SwitchBack, command: c.AnyCommand) -> SwitchBack:
    match command:
        case c.PreferZone():
            return SwitchBack()
        case c.BeginSwitchover(motive=Motive.REQUESTED) | c.ForceMembers():
            return replace(back, chosen=command.target, chosen_before=back.chosen)
        case c.BeginSwitchover():
            return replace(back, chosen_before=back.chosen)
        case c.AbortSwitchover():
            return replace(back, chosen=back.chosen_before)
        case c.Promote() | c.FollowGroup() if state.primary != back.chosen and is_in_preferred_zone(
            state, state.primary
        ):
            return replace(back, chosen="", chosen_before="")
        case _:
            return back


def assert_invariants(state: ClusterState) -> None:
    assert state.promoted_epoch <= state.epoch
    assert state.aborted_version <= state.version
    assert set(state.proven_replicas) <= state.members.keys() - {state.primary}, "the primary takes writes of its own"


HANDLERS: dict[type, c.Handler] = {c.PreferZone: lambda state, _: state}
