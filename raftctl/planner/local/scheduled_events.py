"""Find out which scheduled events were enabled on the previous primary.

A replica's own copy does not tell. But it has a recent list from the primary, and its binary log has every statement
that came after that list."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from raftctl.cluster.gtid import GTIDSet
from raftctl.reports.scheduled_events import EventChange, EventList, EventName, EventStatus


def statuses(
    names: Collection[EventName], known: EventList, newest_first: Iterable[EventChange], *, ignore_case: bool
) -> dict[EventName, EventStatus]:
    """Return the status that each event had on the primary. An event of which nothing is known is left out.

    Reads `newest_first` only as far as necessary. `ignore_case` is about schemas; event names never have a case."""

    def key(name: EventName) -> EventName:
        return name[0].lower() if ignore_case else name[0], name[1].lower()

    found: dict[EventName, EventStatus] = {}
    traced = {key(name): name for name in names}  # the undecided events, by the name that they had at that time
    for change in newest_first if traced else ():
        then = key(change.name)
        if change.drops:  # what came before is about another event of this name
            traced = {old: name for old, name in traced.items() if then not in (old, (old[0], ""))}
        elif then in traced:
            name = traced.pop(then)
            if change.status is not None:
                found[name] = change.status
            if change.status is None or change.if_new:
                traced[key(change.renamed_from or change.name)] = name
        elif change.renamed_from is not None:  # this frees the name, as DROP EVENT does
            traced.pop(key(change.renamed_from), None)
        if not traced:
            break
    listed = {key(name): status for name, status in known.events}
    return found | {name: listed[old] for old, name in traced.items() if old in listed}


def lacking(known: EventList, names: Iterable[EventName], later: Iterable[EventChange]) -> list[EventName]:
    """Return the enabled events of `known` that are not among `names`, although nobody dropped or renamed them.

    Reads `later` only as far as necessary."""

    def key(name: EventName) -> EventName:
        return name[0].lower(), name[1].lower()

    here = set(map(key, names))
    gone = [name for name, status in known.events if status is EventStatus.ENABLED and key(name) not in here]
    for change in later if gone else ():
        if freed := change.name if change.drops else change.renamed_from:
            gone = [name for name in gone if key(freed) not in (key(name), (name[0].lower(), ""))]
        if not gone:
            break
    return gone


def came_after(known: EventList, current: EventList) -> GTIDSet:
    """Return the transactions that may have changed an event on the server of `known` after it had made that list.

    If that is another server, this one's own are left out: they are errant, or came after its promotion."""
    later = current.gtids - known.gtids
    return later if known.server_uuid == current.server_uuid else later - later.restrict(current.server_uuid)


def may_have_run(due: float | None, *, now: float, unchanged: bool, primary_ended: float | None) -> bool:
    """Whether the previous primary may have run a one-time event, which must not run twice. Times are Unix times.

    MySQL does not log that an event has run. `due`: None for a recurring event. `unchanged`: no transaction came after
    the list in which the event still waited. `primary_ended`: when that primary lost its role, None if unknown."""
    if due is None or due > now or unchanged:
        return False
    return primary_ended is None or due <= primary_ended
