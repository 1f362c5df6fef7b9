"""The entry that each command adds to the history."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from raftctl.cluster.state import HistoryEntry
from raftctl.migrations.log.version5 import commands as c
from raftctl.migrations.log.version5 import maintenance
from raftctl.migrations.log.version5.settings import asked_for
from raftctl.migrations.log.version5.state import FIRST_CLUSTER_VERSION, ClusterState, Settings

GTID_BYTES_MAX: Final = 2 << 20


def entry_of(before: ClusterState, after: ClusterState, command: c.AnyCommand, index: int) -> HistoryEntry:
    kind = command.kind if isinstance(command, c.Record) else type(command).__struct_config__.tag
    return HistoryEntry(
        index=index,
        at_ms=command.at_ms,
        kind=str(kind),
        epoch=after.epoch,
        by=command.by,
        member=_member(command),
        why=_why(command),
        before=before.primary,
        after=after.primary,
        detail=_detail(before, command),
    )


def _why(command: c.AnyCommand) -> str:
    if isinstance(command, c.GrantAccess):
        new = command.credential
        return f"{new.name} has the role {new.role} until {maintenance.utc(new.expires_ms)}"
    if isinstance(command, c.RevokeAccess):
        return f"the credential of {command.name} is revoked"
    return getattr(command, "why", "") or getattr(command, "reason", "")


def _member(command: c.AnyCommand) -> str:
    if isinstance(command, c.ShrinkSyncSet):
        return ",".join(command.members)
    if isinstance(command, c.AddMember):
        return command.member.name
    return getattr(command, "member", "") or getattr(command, "target", "")


def _detail(before: ClusterState, command: c.AnyCommand) -> dict[str, Any]:
    match command:
        case c.ChangeSettings():
            return _changed_settings(before, command.settings)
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
                "certificate": str(command.certificate),
            } | ({"passive": list(command.passive)} if command.passive else {})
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
                "certificate": str(command.certificate),
                **({"promoted": list(command.promoted), "demoted": list(command.demoted)} if command.promoted else {}),
                **(_changed_settings(before, command.settings) if command.settings else {}),
            }
        case _:
            return {}


def _changed_settings(before: ClusterState, settings: Settings) -> dict[str, str]:
    then, now = (msgspec.structs.asdict(asked_for(before)), msgspec.structs.asdict(settings))
    of_mysqld = _changed_variables(then.pop("mysqld"), now.pop("mysqld"))
    return {name: f"{then[name]} -> {value}" for name, value in now.items() if value != then[name]} | of_mysqld


def with_entry(state: ClusterState, entry: HistoryEntry) -> tuple[HistoryEntry, ...]:
    entries = [*state.history, entry]
    if state.cluster_version > FIRST_CLUSTER_VERSION and (_gtid_bytes(entry) or entry.kind == "raise-version"):
        excess = sum(map(_gtid_bytes, entries)) - GTID_BYTES_MAX
        for at, old in enumerate(state.history):
            if excess > 0 and (size := _gtid_bytes(old)):
                excess -= size
                detail = old.detail | {"certificate": "", "certificate_omitted": True}
                entries[at] = replace(old, detail=detail)
    return tuple(entries)


def _gtid_bytes(entry: HistoryEntry) -> int:
    gtids = entry.detail.get("certificate")
    return len(gtids) if isinstance(gtids, str) else 0


def _changed_variables(before: Mapping[str, str], after: Mapping[str, str]) -> dict[str, str]:
    names = sorted(name for name in {*before, *after} if before.get(name) != after.get(name))
    return {"mysqld." + name: " -> ".join(one.get(name, "unset") or "''" for one in (before, after)) for name in names}
