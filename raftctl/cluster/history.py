"""The history: the last commands, as people read them. No decision depends on it.

It is part of each snapshot, so it is bounded in entries and in bytes, whatever texts people give."""

from __future__ import annotations

from typing import Any, Final

import msgspec
from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.codec import pack
from raftctl.cluster.events import Event
from raftctl.cluster.rules import maintenance
from raftctl.cluster.settings import timers, variables
from raftctl.cluster.settings.defaults import CHOOSABLE
from raftctl.cluster.state import ClusterState, HistoryEntry, Settings

HISTORY_LIMIT: Final = 1000
ENTRY_BYTES_MAX: Final = 4000  # without its GTID set
GTID_BYTES_MAX: Final = 2 << 20  # of all entries together
_WHY_BYTES: Final = 2400  # of an entry that is too large
_NAME_BYTES: Final = 300
_TEXT_BYTES: Final = {"by": _NAME_BYTES, "why": _WHY_BYTES, "reason": _WHY_BYTES}
_GTIDS: Final = "certificate"  # the stored and published name of `target_gtids`


def extended(before: ClusterState, after: ClusterState, command: c.AnyCommand, index: int) -> tuple[HistoryEntry, ...]:
    """Return the history after `command`, which has changed the state from `before` to `after`."""
    if _is_routine(before, after, command):
        return before.history
    new = [entry_of(before, after, command, index)]
    if isinstance(command, c.BeginFailover) and command.accepts_loss:
        new.append(entry_of(after, after, command.acceptance(after.epoch), index))
    entries = (*before.history, *new)[-HISTORY_LIMIT:]
    if isinstance(command, c.RaiseVersion):  # the lower version may have had other limits
        return _with_few_gtids(tuple(map(_bounded, entries)))
    return _with_few_gtids(entries) if _GTIDS in new[0].detail else entries


def _is_routine(before: ClusterState, after: ClusterState, command: c.AnyCommand) -> bool:
    """Frequent DDL must not push the failovers out."""
    has_no_news = before.comparisons.differing == after.comparisons.differing
    is_one_table = isinstance(command, c.RecordComparison) and command.round is None
    return has_no_news and (is_one_table or isinstance(command, c.CompareSoon))


def with_short_texts(command: c.AnyCommand) -> c.AnyCommand:
    """Cut the author and the reason, for the fields of the state that quote them."""
    limits = {name: size for name, size in _TEXT_BYTES.items() if name in command.__struct_fields__}
    return replace(command, **{name: _cut(getattr(command, name), size) for name, size in limits.items()})


def _with_few_gtids(entries: tuple[HistoryEntry, ...]) -> tuple[HistoryEntry, ...]:
    """Beyond GTID_BYTES_MAX, the oldest entries lose their GTID set.

    Each promotion's entry has the new primary's whole GTID set, about 50 bytes for each server UUID. With thousands of
    UUIDs, some dozens of promotions would make the state too large for a snapshot."""
    kept, excess = list(entries), sum(map(_gtid_bytes, entries)) - GTID_BYTES_MAX
    for at, old in enumerate(entries[:-1]):
        if excess > 0 and (size := _gtid_bytes(old)):
            excess -= size
            kept[at] = replace(old, detail=old.detail | {_GTIDS: "", "certificate_omitted": True})
    return tuple(kept)


def _gtid_bytes(entry: HistoryEntry) -> int:
    gtids = entry.detail.get(_GTIDS)
    return len(gtids.encode()) if isinstance(gtids, str) else 0


def _bounded(entry: HistoryEntry) -> HistoryEntry:
    """Shorten the texts of an entry that is too large, and leave out the details that still do not fit."""
    if _size(entry) <= ENTRY_BYTES_MAX:
        return entry
    names = {field: _cut(getattr(entry, field), _NAME_BYTES) for field in ("kind", "by", "member")}
    short = replace(entry, why=_cut(entry.why, _WHY_BYTES), detail={}, **names)
    for name, value in entry.detail.items():
        if _size(more := replace(short, detail=short.detail | {name: value})) <= ENTRY_BYTES_MAX or name == _GTIDS:
            short = more
    return short


def _size(entry: HistoryEntry) -> int:
    return len(pack(entry)) - _gtid_bytes(entry)


def _cut(text: str, size: int) -> str:
    data = text.encode()
    return text if len(data) <= size else data[:size].decode(errors="ignore") + "..."


def entry_of(before: ClusterState, after: ClusterState, command: c.AnyCommand, index: int) -> HistoryEntry:
    entry = HistoryEntry(
        index=index,
        at_ms=command.at_ms,
        kind=_kind(command),
        epoch=after.epoch,
        by=command.by,
        member=_member(before, command),
        why=_why(command),
        before=before.primary,
        after=after.primary,
        detail=_detail(before, command) | _marks(command),
    )
    return _bounded(entry)


def _kind(command: c.AnyCommand) -> str:
    if isinstance(command, c.AcceptRebuild):
        return Event.LOSS_ACCEPTED.value
    return str(command.kind if isinstance(command, c.Record) else type(command).__struct_config__.tag)


def _why(command: c.AnyCommand) -> str:
    if isinstance(command, c.GrantAccess):
        new = command.credential
        return f"{new.name} has the role {new.role} until {maintenance.utc(new.expires_ms)}"
    if isinstance(command, c.RevokeAccess):
        return f"the credential of {command.name} is revoked"
    return getattr(command, "why", "") or getattr(command, "reason", "")


def _member(before: ClusterState, command: c.AnyCommand) -> str:
    if isinstance(command, c.AcceptLoss | c.PreferZone):
        return before.last_primary
    if isinstance(command, c.ShrinkSyncSet):
        return ",".join(command.members)
    if isinstance(command, c.AddMember):
        return command.member.name
    return getattr(command, "member", "") or getattr(command, "target", "")


def _detail(before: ClusterState, command: c.AnyCommand) -> dict[str, Any]:
    match command:
        case c.ChangeSettings():
            kept = {name: f"stays {getattr(command.settings, name)}" for name in command.chosen if name in CHOOSABLE}
            return kept | _changed_settings(before, command.settings)
        case c.Record():
            return dict(command.detail)
        case c.BeginFailover():
            return {"cause": command.cause.value}
        case c.Promote():
            return {
                "proof": command.proof.value,
                "reporters": list(command.reporters),
                "sync_set": list(command.sync_set),
                "required_acks": command.required_acks,
                _GTIDS: str(command.target_gtids),
                **({"passive": list(command.passive)} if command.passive else {}),
                **({"witness": command.witness} if command.witness else {}),
            }
        case c.AddMember():
            without_vote = {} if command.member.vote else {"vote": "false"}
            return {"role": command.member.role.value, "address": command.member.raft} | without_vote
        case c.SetMember():
            wanted = {"role": command.role, "zone": command.zone, "priority": command.priority}
            wanted["vote"] = None if command.vote is None else str(command.vote).lower()
            return {name: str(value) for name, value in wanted.items() if value is not None}
        case c.PauseFailover() | c.DrainMember() if command.seconds:
            return {"until": maintenance.utc(maintenance.until_ms(command))}
        case c.ShrinkSyncSet():
            return {"required_acks": command.required_acks}
        case c.ChangeAcks():
            return {"required_acks": command.required_acks, "source_acks": command.source_acks}
        case c.ForceMembers():
            return {
                "incarnation": command.incarnation,
                "survivors": list(command.survivors),
                _GTIDS: str(command.target_gtids),
                **({"promoted": list(command.promoted), "demoted": list(command.demoted)} if command.promoted else {}),
                **(_changed_settings(before, command.settings) if command.settings else {}),
            }
        case _:
            return {}


def _marks(command: c.AnyCommand) -> dict[str, Any]:
    """Return the details by which `status/history.py` and others tell entries of one kind apart."""
    match command:
        case c.AcceptLoss():
            return {"failover": command.epoch}
        case c.AnnounceStop():
            return {"restart": command.is_restart}
        case c.EndStop():
            return {"announcement": command.announcement}
        case c.Lockout(becomes_passive=True):
            return {"becomes_passive": True}
        case c.Promote(lacks_rows=True, in_one_zone=True):
            return {"lacks_rows": True, "in_one_zone": True}
        case c.Promote(lacks_rows=True) | c.FollowGroup(lacks_rows=True):
            return {"lacks_rows": True}
        case c.Promote(in_one_zone=True) | c.GrowSyncSet(in_one_zone=True):
            return {"in_one_zone": True}
        case c.CompleteRebuild(is_cancelled=True):
            return {"cancelled": True}
        case _:
            return {}


def _changed_settings(before: ClusterState, settings: Settings) -> dict[str, str]:
    then, now = msgspec.structs.asdict(timers.asked_for(before)), msgspec.structs.asdict(settings)
    of_mysqld = variables.changes(then.pop("mysqld"), now.pop("mysqld"))
    return {name: f"{then[name]} -> {value}" for name, value in now.items() if value != then[name]} | of_mysqld
