"""Find today's fields in a state of the cluster versions 2 to 5.

Those versions had the facts only in their last 1,000 entries of history: in an entry's author, at the end of its
reason, or in a `Record`. Each such entry is read as today's command, and today's `remember` draws the conclusion.

The resulting fields are the *seeds*. A member keeps them in its snapshots, under a key that 1.5.0 ignores, so it
forgets nothing while the version has not risen. But members begin from different snapshots, whose histories reach back
differently. So the entry that raises the version carries the leader's seeds, and all members take these."""

from __future__ import annotations

from typing import Any, Final

import msgspec
from msgspec.structs import asdict, replace

from raftctl.cluster import commands as c
from raftctl.cluster.apply import remember
from raftctl.cluster.codec import enc_hook
from raftctl.cluster.commands import Cause, Motive, Proof
from raftctl.cluster.events import Event
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.history import with_short_texts
from raftctl.cluster.rules import losses
from raftctl.cluster.settings.defaults import with_chosen
from raftctl.cluster.state import (
    DEFAULT_ENGINE,
    ChosenSettings,
    ClusterState,
    HistoryEntry,
    Member,
    MemberRole,
    OutsideSource,
    Settings,
    SourceLogin,
    SwitchBack,
)
from raftctl.migrations.log.phrases import (
    BY_CANCELLATION,
    BY_PLANNED_STOP,
    BY_RAFTCTL,
    BY_WHEN_SLOW,
    FROM_PRIMARY,
    marked,
    marks_in,
)
from raftctl.migrations.log.version5 import state as old

_OLD_FIELDS: Final = old.ClusterState.__struct_fields__
_SETTINGS: Final = ("settings", "settings_before")
_NEW_FIELDS: Final = tuple(name for name in ClusterState.__struct_fields__ if name not in _OLD_FIELDS)


class Seeded(msgspec.Struct, frozen=True):
    """Further keys of a snapshot, or of the entry that raises the version.

    `seeds` has only the fields that the old versions lack, as they were after the entry at `seeded_to`."""

    seeds: ClusterState | None = None
    seeded_to: int = 0


def seeded(value: msgspec.Struct, state: ClusterState) -> dict[str, Any]:
    """Return the keys of `value`, and those of `Seeded`."""
    keys: dict[str, Any] = msgspec.to_builtins(value, enc_hook=enc_hook, builtin_types=(bytes,))
    return keys | {"seeds": _seeds(state), "seeded_to": state.history[-1].index if state.history else 0}


def with_seeds(state: ClusterState, given: Seeded) -> ClusterState:
    """Give `state` these seeds, and add what its history has after them. Without seeds, only the history tells."""
    state = replace(state, **_seeds(given.seeds or _before_the_history(state)))
    for entry in state.history:
        if entry.index > given.seeded_to:
            state = _after_entry(state, entry)
    return _with_founding(state)


def after_command(after: old.ClusterState, *, before: ClusterState) -> ClusterState:
    """Return today's form of `after`, which the old rules have made of `before` by one command."""
    newest = marked(after.history[-1])
    state = replace(_converted(after), history=(*after.history[:-1], newest), **_seeds(before))
    return _with_founding(_after_entry(state, newest))


def _with_founding(state: ClusterState) -> ClusterState:
    """Forget when the cluster began once its history does, as 1.5.0 did.

    Backups that began after that name no such time. With one, the cluster would take them for another cluster's."""
    is_forgotten = state.founded_ms and all(entry.kind != Event.INIT_CLUSTER for entry in state.history)
    return replace(state, founded_ms=0) if is_forgotten else state


def _seeds(state: ClusterState) -> dict[str, Any]:
    return {name: getattr(state, name) for name in _NEW_FIELDS}


# --- the fields that both have --------------------------------------------------------------------------


def as_today(state: old.ClusterState) -> ClusterState:
    """Return the state without seeds."""
    return replace(_converted(state), history=tuple(map(marked, state.history)))


def _converted(state: old.ClusterState) -> ClusterState:
    fields: dict[str, Any] = asdict(state)
    fields |= {name: fields[name] and Settings(**asdict(fields[name])) for name in _SETTINGS}
    fields["sources"] = {name: _source(one) for name, one in state.sources.items()}
    return ClusterState(**fields)


def _source(source: old.OutsideSource) -> OutsideSource:
    fields: dict[str, Any] = asdict(source) | {"login": SourceLogin(**asdict(source.login))}
    return OutsideSource(**fields)


def as_old(state: ClusterState) -> old.ClusterState:
    fields = {name: getattr(state, name) for name in _OLD_FIELDS}
    fields |= {name: fields[name] and _old_settings(fields[name]) for name in _SETTINGS}
    fields["sources"] = {name: _old_source(one) for name, one in state.sources.items()}
    return old.ClusterState(**fields)


def _old_source(source: OutsideSource) -> old.OutsideSource:
    login = old.SourceLogin(**{name: getattr(source.login, name) for name in old.SourceLogin.__struct_fields__})
    fields: dict[str, Any] = asdict(source) | {"login": login}
    return old.OutsideSource(**fields)


def _old_settings(settings: Settings) -> old.Settings:
    return old.Settings(**{name: getattr(settings, name) for name in old.Settings.__struct_fields__})


# --- from the history to the seeds ----------------------------------------------------------------------


def _before_the_history(state: ClusterState) -> ClusterState:
    """Return the seeds before the oldest entry. Of a time that the history has forgotten, assume what 1.5.0 did.

    There may have been a promotion, and a person may have chosen that primary."""
    if len(state.history) < old.HISTORY_LIMIT:
        return ClusterState()
    primary = next((entry.before for entry in state.history if entry.before), state.last_primary)
    return ClusterState(
        promoted_epoch=state.history[0].epoch, switch_back=SwitchBack(chosen=primary, chosen_before=primary)
    )


def _after_entry(state: ClusterState, entry: HistoryEntry) -> ClusterState:
    """Update the seeds. The other fields of `state` may be from a later time than `entry`."""
    then = replace(state, primary=entry.after, epoch=entry.epoch, chosen=chosen_after(state.chosen, entry))
    if entry.kind == Event.CHANGE_SETTINGS:
        then = replace(then, handover_attempts=0) if "when_slow" in entry.detail else then
        then = replace(then, switch_back=SwitchBack()) if "failover_prefer_zone" in entry.detail else then
    # Any decision lets `remember` drop what has ended, such as the acceptance of a rebuild that is no longer requested.
    command = _of_primary(entry) or _of_member(entry) or c.StopWrites(based_on=0, at_ms=entry.at_ms)
    then = remember(then, with_short_texts(command), was_primary=entry.before, index=entry.index)
    if isinstance(command, c.AcceptLoss):  # it was an entry of its own, which the promotion could overtake
        for other in state.history:
            if other.kind == Event.PROMOTE and other.epoch == entry.epoch and other.index < entry.index:
                then = losses.remember(then, _promotion(other))
    return replace(then, primary=state.primary, epoch=state.epoch)


def chosen_after(chosen: ChosenSettings, entry: HistoryEntry) -> ChosenSettings:
    """An entry names only the values that it has changed. Those count as a person's: raftctl changed only `mysqld`."""
    if entry.kind == Event.INIT_CLUSTER:
        return replace(chosen, is_complete=True)  # no later entry is forgotten
    if entry.kind in (Event.CHANGE_SETTINGS, Event.FORCE_MEMBERS):
        return with_chosen(chosen, entry.detail)
    return chosen


def _of_primary(entry: HistoryEntry) -> c.AnyCommand | None:
    """Return today's command for an entry about the primary. It has only the values that `remember` reads."""
    at_ms = entry.at_ms
    match entry.kind:
        case Event.INIT_CLUSTER:
            return c.InitCluster(
                at_ms=at_ms,
                cluster="",
                engine=DEFAULT_ENGINE,
                members=(),
                settings=Settings(),
                primary=entry.after,
                required_gtids=GTIDSet(),
                sync_set=(),
                required_acks=0,
            )
        case Event.BEGIN_FAILOVER:
            return c.BeginFailover(based_on=0, at_ms=at_ms, cause=Cause.REQUESTED, why=entry.why)
        case Event.LOSS_ACCEPTED if entry.detail.get("failover") == entry.epoch:
            return c.AcceptLoss(epoch=entry.epoch)
        case Event.BEGIN_SWITCHOVER:
            return c.BeginSwitchover(based_on=0, at_ms=at_ms, target=entry.member, motive=_motive(entry))
        case Event.ABORT_SWITCHOVER:
            return c.AbortSwitchover(based_on=0, at_ms=at_ms, why="")
        case Event.PROMOTE:
            return _promotion(entry)
        case Event.COMPLETE_PROMOTION:
            return c.CompletePromotion(based_on=0, at_ms=at_ms)
        case Event.GROUP_ELECTED:
            return c.FollowGroup(based_on=0, at_ms=at_ms, primary=entry.after, why=entry.why)
        case Event.FORCE_MEMBERS:
            kept = _gtids(entry)
            return c.ForceMembers(
                at_ms=at_ms, incarnation=0, survivors=(), learners=(), target=entry.after, target_gtids=kept
            )
        case Event.ZONE_PREFERRED:
            return c.PreferZone()
        case _:
            return None


def _of_member(entry: HistoryEntry) -> c.AnyCommand | None:
    name, is_by_a_person = entry.member, entry.by != BY_RAFTCTL
    match entry.kind:
        case Event.GROW_SYNC_SET | Event.LOCKOUT:
            return c.GrowSyncSet(based_on=0, member=name)
        case Event.ADD_MEMBER if is_by_a_person:
            return c.AddMember(based_on=0, member=Member(name, MemberRole.DATA, "", ""))
        case Event.COMPLETE_JOIN:
            return c.CompleteJoin(based_on=0, member=name)
        case Event.REMOVE_MEMBER:
            return c.RemoveMember(based_on=0, member=name)
        case Event.BEGIN_REBUILD:
            from_primary = entry.why.endswith(FROM_PRIMARY)
            return c.BeginRebuild(
                based_on=0, member=name, server_uuid="", is_accepted=is_by_a_person, from_primary=from_primary
            )
        case Event.LOSS_ACCEPTED if "failover" not in entry.detail and is_by_a_person:
            return c.AcceptRebuild(member=name)
        case Event.REBUILD_CANCELLED:
            return c.CancelRebuild(member=name)
        case Event.COMPLETE_REBUILD:
            return c.CompleteRebuild(
                based_on=0, at_ms=entry.at_ms, member=name, is_cancelled=entry.by == BY_CANCELLATION
            )
        case Event.PLANNED_STOP:
            return c.AnnounceStop(
                at_ms=entry.at_ms, by=entry.by, member=name, is_restart=bool(entry.detail.get("restart"))
            )
        case Event.PLANNED_STOP_ENDED:
            return c.EndStop(member=name, announcement=entry.detail.get("announcement", 0))
        case Event.NOTIFIED:
            return c.NoteDeliveries(member=name, marks=marks_in(entry))
        case _:
            return None


def _promotion(entry: HistoryEntry) -> c.Promote:
    return c.Promote(
        based_on=0,
        at_ms=entry.at_ms,
        target=entry.after,
        target_gtids=_gtids(entry),
        sync_set=tuple(entry.detail.get("sync_set", ())),
        required_acks=0,
        locked=(),
        proof=Proof.REPLICAS_FENCED,
        reporters=(),
    )


def _gtids(entry: HistoryEntry) -> GTIDSet:
    """The set is empty if the history has trimmed it."""
    return GTIDSet.parse(entry.detail.get("certificate", ""))


def _motive(entry: HistoryEntry) -> Motive:
    if entry.by == BY_WHEN_SLOW:
        return Motive.SLOW_PRIMARY
    return Motive.AUTOMATIC if entry.by in (BY_RAFTCTL, BY_PLANNED_STOP.format(entry.before)) else Motive.REQUESTED
