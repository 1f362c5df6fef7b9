"""Every question that a decision asks of the history. No other module derives state from its entries.

A fact that decides something belongs in a field of the state. The facts here are in the history instead, because
members of all releases share the log: each of them stores every entry, but none would store a field that it does not
know. The history has only the last HISTORY_LIMIT entries. `stored_results.py` has the phrases that entries contain."""

from __future__ import annotations

from itertools import takewhile
from typing import Final, NamedTuple

from raftctl.cluster.events import Event
from raftctl.cluster.facts import RecentFailover
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import HISTORY_LIMIT, ClusterState, HistoryEntry
from raftctl.cluster.stored_results import (
    ANNOUNCEMENT,
    BY_CANCELLATION,
    BY_RAFTCTL,
    IS_RESTART,
    WHEN_SLOW,
    asks_for_primary,
    planned_stop,
)
from raftctl.cluster.zones import is_in_preferred_zone

RECENT_SECONDS: Final = 3600.0  # for so long, `status` mentions a failover
FORGIVEN_SECONDS: Final = 86_400.0  # a primary that has stayed in the zone for this long makes up for earlier attempts
_ENTRIES_BETWEEN_REPORTS: Final = 3  # so many can be committed between two reports of a member


def has_history(state: ClusterState) -> bool:
    """The state that a controller gives to commands has none."""
    return bool(state.history)


def founded_ms(state: ClusterState) -> int:
    """Return when the cluster began, 0 if the history no longer shows that."""
    return next((entry.at_ms for entry in state.history if entry.kind == Event.INIT_CLUSTER), 0)


def is_by_a_person(entry: HistoryEntry) -> bool:
    return entry.by not in (BY_RAFTCTL, WHEN_SLOW, planned_stop(entry.before))


def _last(state: ClusterState, *kinds: Event, member: str | None = None) -> HistoryEntry | None:
    found = (entry for entry in reversed(state.history) if entry.kind in kinds and member in (None, entry.member))
    return next(found, None)


def _after_epoch(state: ClusterState, epoch: int) -> list[HistoryEntry]:
    """Return the entries of later epochs, the newest first."""
    return list(takewhile(lambda entry: entry.epoch > epoch, reversed(state.history)))


# --- changes of primary -------------------------------------------------------------------------------


def has_promoted_since(state: ClusterState, then: tuple[int, int]) -> bool:
    """Whether a promotion after this incarnation and epoch has decided anew what the primary must have (rule R16).

    A cancelled switchover and an election in a MySQL group begin an epoch, too, but decide nothing about data."""
    incarnation, epoch = then
    if state.incarnation != incarnation:
        return state.incarnation > incarnation
    since = [entry.kind for entry in _after_epoch(state, epoch)]
    return Event.PROMOTE in since or len(since) == HISTORY_LIMIT


def has_stayed_a_replica(state: ClusterState, me: str) -> bool:
    """Whether the history shows that this member can have no unacknowledged writes from a time as the primary (R9).

    That holds if it was a replica of the cluster's present data after it last was the primary."""
    if me in state.joining:
        return False
    for entry in reversed(state.history):
        if me in (entry.before, entry.after) or entry.kind == Event.FORCE_MEMBERS:
            return False
        if entry.kind == Event.INIT_CLUSTER:
            return True
        if entry.kind == Event.PROMOTE and me in entry.detail.get("sync_set", ()):
            return True
        if entry.member == me and entry.kind in (Event.GROW_SYNC_SET, Event.LOCKOUT, Event.COMPLETE_JOIN):
            return True
    return False


def was_last_switchover_aborted(state: ClusterState) -> bool:
    """Whether a switchover was aborted, and the primary has not changed since."""
    last = _last(state, Event.ABORT_SWITCHOVER, Event.PROMOTE, Event.GROUP_ELECTED)
    return last is not None and last.kind == Event.ABORT_SWITCHOVER


def was_switchover_just_aborted(state: ClusterState) -> bool:
    """Whether a switchover was aborted so recently that a member's last report may be from before that."""
    return any(entry.kind == Event.ABORT_SWITCHOVER for entry in state.history[-_ENTRIES_BETWEEN_REPORTS:])


def founding_attempts(state: ClusterState) -> int:
    """Count the attempts to bootstrap the MySQL group since it last had a primary."""
    kinds = (entry.kind for entry in reversed(state.history))
    since_it_worked = takewhile(lambda kind: kind not in (Event.COMPLETE_PROMOTION, Event.GROUP_ELECTED), kinds)
    return sum(kind == Event.PROMOTE for kind in since_it_worked)


def handover_attempts(state: ClusterState) -> int:
    """Count the switchovers from a slow primary since a person last chose the primary, or set `failover.when_slow`."""
    attempts = 0
    for entry in state.history:
        is_switchover = entry.kind == Event.BEGIN_SWITCHOVER
        sets_when_slow = entry.kind == Event.CHANGE_SETTINGS and "when_slow" in entry.detail
        if sets_when_slow or (is_switchover and is_by_a_person(entry)):
            attempts = 0
        elif is_switchover and entry.by == WHEN_SLOW:
            attempts += 1
    return attempts


def primary_change_times(state: ClusterState) -> list[float]:
    """Return when the change of primary in this epoch began and ended, as far as it has, in Unix seconds."""
    kinds = (Event.BEGIN_FAILOVER, Event.BEGIN_SWITCHOVER, Event.GROUP_ELECTED, Event.COMPLETE_PROMOTION)
    return [entry.at_ms / 1000 for entry in state.history if entry.epoch == state.epoch and entry.kind in kinds]


def recent_failover(state: ClusterState, now_ms: int) -> RecentFailover | None:
    """Return how the last failover began. One that turns to another target before it is complete is still the same.

    An entry without a primary before it only continues a change that had begun."""
    found: RecentFailover | None = None
    for entry in reversed(state.history):
        has_earlier_change_ended = found and entry.kind in (Event.COMPLETE_PROMOTION, Event.GROUP_ELECTED)
        if has_earlier_change_ended or (seconds := (now_ms - entry.at_ms) / 1000) > RECENT_SECONDS:
            break
        if entry.kind in (Event.BEGIN_FAILOVER, Event.GROUP_ELECTED) and entry.before:
            found = RecentFailover(entry.before, round(max(seconds, 0.0)), entry.why)
    return found


# --- the preferred zone -------------------------------------------------------------------------------


def switch_back_attempts(state: ClusterState) -> int:
    """Count raftctl's switchovers into the preferred zone, since it was set and since the primary last stayed there.

    The entries' wall-clock times can only put the count back to 0."""
    attempts, began_ms = 0, 0
    for entry in state.history:
        was_inside = is_in_preferred_zone(state, entry.before)
        has_lasted = was_inside and entry.at_ms - began_ms >= 1000 * FORGIVEN_SECONDS
        is_automatic = entry.kind == Event.BEGIN_SWITCHOVER and not is_by_a_person(entry)
        if _sets_zone(entry) or has_lasted:
            attempts = 0
        elif is_automatic and is_in_preferred_zone(state, entry.member) and not was_inside:
            attempts, began_ms = attempts + 1, entry.at_ms
    return attempts


def has_person_chosen_another_zone(state: ClusterState) -> bool:
    """Whether a person has chosen a primary outside the zone, since it was set and since the primary was last there.

    If the history no longer shows how the primary left, that may have been a person, too."""
    oldest_primary = next((entry.before for entry in state.history if entry.before), "")
    is_departure_forgotten = len(state.history) >= HISTORY_LIMIT and not is_in_preferred_zone(state, oldest_primary)
    has_chosen = before_last_change = is_departure_forgotten
    for entry in state.history:
        names_primary = entry.kind in (Event.PROMOTE, Event.GROUP_ELECTED, Event.FORCE_MEMBERS)
        has_returned = names_primary and is_in_preferred_zone(state, entry.after)
        if _sets_zone(entry) or has_returned:
            has_chosen = before_last_change = False
        elif entry.kind in (Event.BEGIN_SWITCHOVER, Event.FORCE_MEMBERS):
            before_last_change = has_chosen
            if is_by_a_person(entry):
                has_chosen = not is_in_preferred_zone(state, entry.member)
        elif entry.kind == Event.ABORT_SWITCHOVER:
            has_chosen = before_last_change
    return has_chosen


def _sets_zone(entry: HistoryEntry) -> bool:
    is_changed = entry.kind == Event.CHANGE_SETTINGS and "failover_prefer_zone" in entry.detail
    return is_changed or entry.kind == Event.ZONE_PREFERRED


# --- accepted losses (`accepted_loss.py`) -------------------------------------------------------------


def accepts_failover(state: ClusterState) -> bool:
    """Whether the present failover may lose acknowledged writes."""
    for entry in reversed(state.history):
        if entry.epoch != state.epoch:
            break
        if entry.kind == Event.LOSS_ACCEPTED and entry.detail.get("failover") == state.epoch:
            return True
    return False


def lossy_failovers(state: ClusterState) -> set[int]:
    """Return the epochs of the failovers in which a person has accepted a loss."""
    return {entry.epoch for entry in state.history if entry.kind == Event.LOSS_ACCEPTED and "failover" in entry.detail}


def survived_losses(state: ClusterState) -> dict[int, GTIDSet]:
    """Return what the cluster went on with after each of the `lossy_failovers` and each `force-members`, by epoch."""
    found = dict.fromkeys(lossy_failovers(state), GTIDSet())
    for entry in state.history:
        if entry.kind == Event.FORCE_MEMBERS or (entry.epoch in found and entry.kind == Event.PROMOTE):
            found[entry.epoch] = GTIDSet.parse(entry.detail.get("certificate", ""))
    return found


def kept_at_accepted_loss(state: ClusterState, then: tuple[int, int]) -> GTIDSet | None:
    """Return what the cluster went on with at the first accepted loss after this incarnation and epoch, if any."""
    incarnation, epoch = then
    since = _after_epoch(state, epoch) if incarnation == state.incarnation else []
    accepted = {entry.detail.get("failover") for entry in since if entry.kind == Event.LOSS_ACCEPTED}
    for entry in reversed(since):
        if entry.kind == Event.PROMOTE and entry.epoch in accepted:
            return GTIDSet.parse(entry.detail["certificate"])  # empty if the history has trimmed it
    return None


def saved_as_unacknowledged(state: ClusterState, member: str) -> str:
    """Return the file of the member's last removed transactions, if some may have been acknowledged after all."""
    last = _last(state, Event.UNACKNOWLEDGED_REMOVED, Event.ERRANT_SAVED, member=member)
    if last is None or last.kind != Event.UNACKNOWLEDGED_REMOVED or not state.may_lack_writes:
        return ""
    return str(last.detail.get("saved", ""))


# --- rebuilds -----------------------------------------------------------------------------------------


def accepts_rebuild(state: ClusterState, member: str) -> bool:
    """Whether a person has asked for the CLONE into `member`, by `member rebuild` or `member add`."""
    if member not in (*state.rebuilds, *state.joining):
        return False
    requests = (Event.BEGIN_REBUILD, Event.LOSS_ACCEPTED, Event.ADD_MEMBER)
    ends = (Event.COMPLETE_REBUILD, Event.REBUILD_CANCELLED, Event.COMPLETE_JOIN)
    about_it = (e for e in reversed(state.history) if e.member == member and "failover" not in e.detail)
    last = next((entry for entry in about_it if entry.kind in (*requests, *ends)), None)
    return last is not None and last.kind in requests and last.by != BY_RAFTCTL


def is_rebuild_cancelled(state: ClusterState, member: str) -> bool:
    """Whether the last request for this member's rebuild was cancelled, and no person has asked again."""
    last = _last(state, Event.BEGIN_REBUILD, Event.LOSS_ACCEPTED, Event.REBUILD_CANCELLED, member=member)
    return last is not None and last.kind == Event.REBUILD_CANCELLED


def must_copy_primary(state: ClusterState, member: str) -> bool:
    """Whether the member's rebuild was requested as a copy of the primary, even if a replica is nearer."""
    request = _last(state, Event.BEGIN_REBUILD, member=member) if member in state.rebuilds else None
    return request is not None and asks_for_primary(request.why)


def last_completed_rebuild(state: ClusterState) -> tuple[str, float]:
    """Return the member and the Unix time of the last requested rebuild that replaced data: ("", 0) if none did."""
    for entry in reversed(state.history):
        if entry.kind == Event.COMPLETE_REBUILD and entry.by != BY_CANCELLATION:
            return entry.member, entry.at_ms / 1000
    return "", 0.0


# --- planned stops of mysqld --------------------------------------------------------------------------


class AnnouncedStop(NamedTuple):
    entry_index: int
    at_ms: int
    by: str
    is_restart: bool  # `raftctl restart` has announced it


def announced_stops(state: ClusterState) -> dict[str, AnnouncedStop]:
    """Return the stops that have not ended, by member."""
    stops: dict[str, AnnouncedStop] = {}
    for entry in state.history:
        if entry.kind == Event.PLANNED_STOP:
            stops[entry.member] = AnnouncedStop(entry.index, entry.at_ms, entry.by, bool(entry.detail.get(IS_RESTART)))
        elif entry.member in stops and _ends(entry, stops[entry.member]):
            del stops[entry.member]
    return stops


def _ends(entry: HistoryEntry, stop: AnnouncedStop) -> bool:
    if entry.kind == Event.PLANNED_STOP_ENDED:
        return entry.detail.get(ANNOUNCEMENT) == stop.entry_index  # a late one must not end the member's next stop
    return entry.kind == Event.REMOVE_MEMBER


def is_being_restarted(state: ClusterState, member: str) -> bool:
    """Whether `raftctl restart` has announced the member's stop."""
    stop = announced_stops(state).get(member)
    return stop is not None and stop.is_restart
