"""The only way to change the cluster state: `apply(state, command, index)`.

The function is pure, so the same log gives the same state on every member. It never raises on a bad command, but
rejects it with a reason. It checks every safety rule that can be checked with the log alone, and does not rely on the
leader's own checks. `assert_invariants` lists what holds after every command."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import msgspec

from raftctl.cluster import access, group, maintenance, membership, semi_sync, sources, timers, variables
from raftctl.cluster import commands as c
from raftctl.cluster.codec import unpack
from raftctl.cluster.commands import Handler, RaiseVersion, Rejection
from raftctl.cluster.durability import are_valid_settings
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import (
    FIRST_CLUSTER_VERSION,
    HISTORY_LIMIT,
    ClusterState,
    Engine,
    HistoryEntry,
    Member,
    MemberRole,
    Phase,
    Settings,
)
from raftctl.cluster.versions import unwrap

replace = msgspec.structs.replace
CERTIFICATE_BYTES_MAX = 16384  # limited, because every member keeps all certificates in memory

GTID_BYTES_MAX: Final = 2 << 20
_RAISED: Final = RaiseVersion.__struct_config__.tag


class Outcome(msgspec.Struct, frozen=True):
    """The result of a command. `rejection` is None if it was applied."""

    rejection: Rejection | None = None

    @property
    def applied(self) -> bool:
        return self.rejection is None


def apply(state: ClusterState, command: c.AnyCommand, index: int) -> tuple[ClusterState, Outcome]:
    """Apply the command of the log entry at `index`; return state and outcome."""
    rejection = _general_rejection(state, command)
    result = rejection or _handler(state, command)(state, command)
    if isinstance(result, Rejection):
        return state, Outcome(result)
    if isinstance(command, (c.Decision, c.InitCluster, c.ForceMembers, c.ChangeSettings)):
        held = {m: gtids for m, gtids in result.held.items() if m in result.sync_set}
        passive = () if result.is_async else tuple(m for m in result.passive if m in result.sync_set)
        result = replace(result, version=state.version + 1, held=held, passive=passive)
    result = replace(result, history=_history_with(result, _entry(state, result, command, index))[-HISTORY_LIMIT:])
    assert_invariants(result, before=state)
    return result, Outcome()


def apply_entry(state: ClusterState, data: bytes, index: int) -> tuple[ClusterState, Outcome]:
    """Decode and apply a log entry. Raises LaterFormatError if it is too new for this program."""
    return apply(state, unpack(unwrap(data), c.AnyCommand), index)


def _handler(state: ClusterState, command: c.AnyCommand) -> Handler:
    handler = _HANDLERS.get(type(command)) or _ENGINES[state.engine].HANDLERS.get(type(command))
    return handler or (lambda _state, _command: Rejection.WRONG_ENGINE)


def _general_rejection(state: ClusterState, command: c.AnyCommand) -> Rejection | None:
    if isinstance(command, c.InitCluster):
        return None
    if state.phase is Phase.UNINITIALIZED:
        return Rejection.NOT_INITIALIZED
    if isinstance(command, c.Decision) and command.based_on != state.version:
        return Rejection.STALE
    if command.needs_version > state.cluster_version and not isinstance(command, c.RaiseVersion):
        return Rejection.NEEDS_UPGRADE
    return None


def assert_invariants(state: ClusterState, *, before: ClusterState | None = None) -> None:
    """Check what must hold after every command.

    A failure is a bug in this package, not bad input."""
    data = set(state.data_members)
    assert set(state.locked) <= data, "only data members have a replication account that can be locked"
    changing = state.phase in (Phase.SWITCHOVER, Phase.FAILOVER)
    if state.phase is not Phase.UNINITIALIZED:
        assert bool(state.primary) != changing, "there is a primary unless a switchover or failover runs"
        _ENGINES[state.engine].assert_invariants(state)
    if before is not None and state.incarnation == before.incarnation:
        assert state.epoch - before.epoch in (0, 1), "epochs grow by one"
        assert before.required_gtids <= state.required_gtids, "the set `required_gtids` never shrinks"


# --- one handler per command ------------------------------------------------------------------------


def _init_cluster(state: ClusterState, command: c.InitCluster) -> ClusterState | Rejection:
    if state.phase is not Phase.UNINITIALIZED:
        return Rejection.ALREADY_INITIALIZED
    members = {m.name: m for m in command.members}
    data = {m.name for m in command.members if m.role is MemberRole.DATA}
    if any(membership.what_is_wrong(member) or membership.lacks_its_vote(member) for member in command.members):
        return Rejection.INVALID_MEMBER
    if membership.share_a_name_or_address(command.members):
        return Rejection.ADDRESS_IN_USE
    if not are_valid_settings(command.settings, data, command.engine):
        return Rejection.INVALID_SETTINGS
    if command.primary not in data or command.primary not in command.sync_set or not set(command.sync_set) <= data:
        return Rejection.INVALID_SET
    created = replace(state, cluster=command.cluster, engine=command.engine, members=members, settings=command.settings)
    if command.needs_version > state.cluster_version:
        created = replace(created, cluster_version=command.needs_version, raised_by=command.program)
    initialize: Handler = _ENGINES[command.engine].HANDLERS[c.InitCluster]
    return initialize(created, command)


def _force_members(state: ClusterState, command: c.ForceMembers) -> ClusterState | Rejection:
    """Make `command.target` the primary, with the role `data`. Transactions it lacks are lost.

    Commits then do not wait for replicas, because no other member is known to have the target's data.
    The other data members must compare their data with the target's before they can replicate."""
    if command.incarnation <= state.incarnation:
        return Rejection.STALE
    target = state.members.get(command.target)
    if target is None or target.role is MemberRole.WITNESS or target.name not in command.survivors:
        return Rejection.NOT_ELIGIBLE
    survivors = set(command.survivors)
    if not {*survivors, *command.demoted} <= set(state.members):
        return Rejection.UNKNOWN_MEMBER
    if not set(command.promoted) <= survivors or survivors & set(command.demoted):
        return Rejection.INVALID_SET
    state = access.without(_with_forced_roles(state, command), command.revoked)
    if command.is_restore:
        state = replace(state, sources={}, copied_gtids=GTIDSet())
    if command.settings is not None:
        if not are_valid_settings(command.settings, state.data_members, state.engine):
            return Rejection.INVALID_SETTINGS
        state = _with_settings(state, command.settings)
    return replace(
        state,
        phase=Phase.PROMOTING,
        epoch=state.epoch + 1,
        previous_primary=state.last_primary,
        target="",
        early=(),
        incarnation=command.incarnation,
        branch=command.branch,
        failover_cause="",
        primary=command.target,
        required_gtids=command.certificate,
        sync_set=(command.target,),
        passive=(),
        held={command.target: command.certificate},
        required_acks=0,
        source_acks=0,
        locked=tuple(m for m in state.data_members if m != command.target),
        joining=tuple(m for m in state.joining if m != command.target),
        leaving="",  # membership changes from before the disaster must be requested again
        rebuilds={},
        drains={},
        xcom_addresses={},  # these addresses belonged to the lost MySQL group
    )


def _with_forced_roles(state: ClusterState, command: c.ForceMembers) -> ClusterState:
    """Swap roles and votes. Of the earlier changes to the role `async`, only those of lost non-voters go on.

    A lost data member may still acknowledge to a surviving one, or take that one's new group for its own. Only a data
    member's account is locked (rule R6). So if one survives, the lost ones retire as usual, once they are back."""
    staying = [m for m in state.retiring if m in command.survivors or state.members[m].vote]
    state = membership.cancel_retirement(state, staying)
    data = set(state.data_members)
    retiring = {*state.retiring, *(data & set(command.demoted) if data & set(command.survivors) else ())}
    members = state.members | {m: swapped(state.members[m], vote=True) for m in (command.target, *command.promoted)}
    for name in command.demoted:
        members[name] = replace(members[name], vote=False) if name in retiring else swapped(members[name], vote=False)
    return replace(state, members=members, retiring=tuple(sorted(retiring)))


def swapped(member: Member, *, vote: bool) -> Member:
    """Return the member after its region has got the cluster (`vote`), or lost it. A witness keeps its role."""
    role = MemberRole.DATA if vote else MemberRole.ASYNC
    return replace(member, vote=vote, role=member.role if member.role is MemberRole.WITNESS else role)


def _with_settings(state: ClusterState, settings: Settings) -> ClusterState:
    after = timers.with_settings(state, settings)
    return replace(after, settings_number=state.settings_number + 1, settings_before=timers.asked_for(state))


def _change_settings(state: ClusterState, command: c.ChangeSettings) -> ClusterState | Rejection:
    """Replace the settings. The leader later adapts semi-sync to the new settings."""
    if command.replaces != state.settings_number:
        return Rejection.STALE
    if not state.primary:
        return Rejection.WRONG_PHASE
    if command.settings == timers.asked_for(state):
        return Rejection.NOTHING_TO_DO
    if command.settings.group_name != state.settings.group_name:  # the running MySQL group uses it
        return Rejection.INVALID_SETTINGS
    if state.sources and not sources.has_one_writer(state, command.settings):
        return Rejection.INVALID_SETTINGS
    if timers.version_for(state, command.settings) > state.cluster_version:  # as 1.0.0 rejected new timers
        return Rejection.INVALID_SETTINGS
    if not are_valid_settings(command.settings, state.lasting_data_members, state.engine):
        return Rejection.INVALID_SETTINGS
    after = _with_settings(state, command.settings)
    if command.by == "raftctl" and command.settings.mysqld != state.settings.mysqld:
        after = replace(after, settings_before=state.settings_before)  # an undo must not bring a fatal value back
    if command.settings.durability_policy != "available":
        return after
    # The policy `available` never requires more acknowledgements than there are replicas in the sync set.
    # It is safe to lower the number in the log before the primary applies it (rule R6).
    most = len(state.sync_set) - len(state.passive) - 1
    return replace(after, required_acks=min(state.required_acks, most), source_acks=min(state.source_acks, most))


def _raise_version(state: ClusterState, command: c.RaiseVersion) -> ClusterState | Rejection:
    if command.version <= state.cluster_version:
        return Rejection.NOTHING_TO_DO
    return replace(state, cluster_version=command.version, raised_by=command.program)


def _learn_certificate(state: ClusterState, command: c.LearnCertificate) -> ClusterState | Rejection:
    shown = command.certificate
    if command.member not in state.members or state.members[command.member].mysql is None:
        return Rejection.UNKNOWN_MEMBER
    if state.certificates.get(command.member) == shown:
        return Rejection.NOTHING_TO_DO
    if max(len(shown.certificate), len(shown.authority)) > CERTIFICATE_BYTES_MAX:
        return Rejection.INVALID_CERTIFICATE
    return replace(state, certificates=state.certificates | {command.member: shown})


def _record(state: ClusterState, command: c.Record) -> ClusterState | Rejection:
    return state if command.member in state.members else Rejection.UNKNOWN_MEMBER


_ENGINES: Final = {Engine.SEMI_SYNC: semi_sync, Engine.GROUP: group}  # each has HANDLERS and `assert_invariants`
_HANDLERS: Final[Mapping[type, Handler]] = {
    c.InitCluster: _init_cluster,
    c.ForceMembers: _force_members,
    c.ChangeSettings: _change_settings,
    c.AdvanceTimers: timers.advance,
    **membership.HANDLERS,
    c.RaiseVersion: _raise_version,
    **access.HANDLERS,
    **sources.HANDLERS,
    **maintenance.HANDLERS,
    c.LearnCertificate: _learn_certificate,
    c.Record: _record,
}


# --- history ----------------------------------------------------------------------------------------


def _entry(before: ClusterState, after: ClusterState, command: c.AnyCommand, index: int) -> HistoryEntry:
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
    then, now = msgspec.structs.asdict(timers.asked_for(before)), msgspec.structs.asdict(settings)
    of_mysqld = variables.changes(then.pop("mysqld"), now.pop("mysqld"))
    return {name: f"{then[name]} -> {value}" for name, value in now.items() if value != then[name]} | of_mysqld


def _history_with(state: ClusterState, entry: HistoryEntry) -> tuple[HistoryEntry, ...]:
    """Return the history and `entry`. Beyond GTID_BYTES_MAX, the oldest entries lose their GTID set.

    Each promotion's entry has the new primary's whole GTID set, about 50 bytes for each server UUID. With thousands of
    UUIDs, some dozens of promotions would make the state too large for a snapshot.
    In the first cluster version the entries keep it, because all members need the same state as release 1.0.0."""
    entries = [*state.history, entry]
    if state.cluster_version > FIRST_CLUSTER_VERSION and (_gtid_bytes(entry) or entry.kind == _RAISED):
        excess = sum(map(_gtid_bytes, entries)) - GTID_BYTES_MAX
        for at, old in enumerate(state.history):
            if excess > 0 and (size := _gtid_bytes(old)):
                excess -= size
                detail = old.detail | {"certificate": "", "certificate_omitted": True}
                entries[at] = msgspec.structs.replace(old, detail=detail)
    return tuple(entries)


def _gtid_bytes(entry: HistoryEntry) -> int:
    gtids = entry.detail.get("certificate")
    return len(gtids) if isinstance(gtids, str) else 0
