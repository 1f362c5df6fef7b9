"""Apply a command, with the rules that belong to no engine."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from raftctl.cluster.commands import Rejection
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import Engine, Member, MemberRole, Phase
from raftctl.migrations.log.version5 import access, group, history, maintenance, membership, semi_sync, sources
from raftctl.migrations.log.version5 import commands as c
from raftctl.migrations.log.version5 import settings as settings_rules
from raftctl.migrations.log.version5.state import HISTORY_LIMIT, ClusterState, Settings


def apply(state: ClusterState, command: c.AnyCommand, index: int) -> ClusterState | Rejection:
    result = _general_rejection(state, command) or _handler(state, command)(state, command)
    if isinstance(result, Rejection):
        return result
    if isinstance(command, (c.Decision, c.InitCluster, c.ForceMembers, c.ChangeSettings)):
        held = {m: gtids for m, gtids in result.held.items() if m in result.sync_set}
        passive = () if result.is_async else tuple(m for m in result.passive if m in result.sync_set)
        result = replace(result, version=state.version + 1, held=held, passive=passive)
    entry = history.entry_of(state, result, command, index)
    return replace(result, history=history.with_entry(result, entry)[-HISTORY_LIMIT:])


CERTIFICATE_BYTES_MAX = 16384


def _handler(state: ClusterState, command: c.AnyCommand) -> c.Handler:
    handler = _HANDLERS.get(type(command)) or _ENGINES[state.engine].HANDLERS.get(type(command))
    return handler or (lambda _state, _command: Rejection.WRONG_ENGINE)


def _general_rejection(state: ClusterState, command: c.AnyCommand) -> Rejection | None:
    if isinstance(command, c.InitCluster):
        return None
    if state.phase is Phase.UNINITIALIZED:
        return Rejection.NOT_INITIALIZED
    if isinstance(command, c.Decision) and command.based_on != state.version:
        return Rejection.STALE
    if command.needs_version > state.cluster_version and (not isinstance(command, c.RaiseVersion)):
        return Rejection.NEEDS_UPGRADE
    return None


def _init_cluster(state: ClusterState, command: c.InitCluster) -> ClusterState | Rejection:
    if state.phase is not Phase.UNINITIALIZED:
        return Rejection.ALREADY_INITIALIZED
    members = {m.name: m for m in command.members}
    data = {m.name for m in command.members if m.role is MemberRole.DATA}
    if any(membership.what_is_wrong(member) or membership.lacks_its_vote(member) for member in command.members):
        return Rejection.INVALID_MEMBER
    if membership.share_a_name_or_address(command.members):
        return Rejection.ADDRESS_IN_USE
    if not settings_rules.are_valid(command.settings, data, command.engine):
        return Rejection.INVALID_SETTINGS
    if command.primary not in data or command.primary not in command.sync_set or (not set(command.sync_set) <= data):
        return Rejection.INVALID_SET
    created = replace(state, cluster=command.cluster, engine=command.engine, members=members, settings=command.settings)
    if command.needs_version > state.cluster_version:
        created = replace(created, cluster_version=command.needs_version, raised_by=command.program)
    initialize: c.Handler = _ENGINES[command.engine].HANDLERS[c.InitCluster]
    return initialize(created, command)


def _force_members(state: ClusterState, command: c.ForceMembers) -> ClusterState | Rejection:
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
        if not settings_rules.are_valid(command.settings, state.data_members, state.engine):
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
        leaving="",
        rebuilds={},
        drains={},
        xcom_addresses={},
    )


def _with_forced_roles(state: ClusterState, command: c.ForceMembers) -> ClusterState:
    staying = [m for m in state.retiring if m in command.survivors or state.members[m].vote]
    state = membership.cancel_retirement(state, staying)
    data = set(state.data_members)
    retiring = {*state.retiring, *(data & set(command.demoted) if data & set(command.survivors) else ())}
    members = state.members | {m: swapped(state.members[m], vote=True) for m in (command.target, *command.promoted)}
    for name in command.demoted:
        members[name] = replace(members[name], vote=False) if name in retiring else swapped(members[name], vote=False)
    return replace(state, members=members, retiring=tuple(sorted(retiring)))


def swapped(member: Member, *, vote: bool) -> Member:
    role = MemberRole.DATA if vote else MemberRole.ASYNC
    return replace(member, vote=vote, role=member.role if member.role is MemberRole.WITNESS else role)


def _with_settings(state: ClusterState, settings: Settings) -> ClusterState:
    after = settings_rules.with_settings(state, settings)
    return replace(after, settings_number=state.settings_number + 1, settings_before=settings_rules.asked_for(state))


def _change_settings(state: ClusterState, command: c.ChangeSettings) -> ClusterState | Rejection:
    if command.replaces != state.settings_number:
        return Rejection.STALE
    if not state.primary:
        return Rejection.WRONG_PHASE
    if command.settings == settings_rules.asked_for(state):
        return Rejection.NOTHING_TO_DO
    if command.settings.group_name != state.settings.group_name:
        return Rejection.INVALID_SETTINGS
    if state.sources and (not sources.has_one_writer(state, command.settings)):
        return Rejection.INVALID_SETTINGS
    if settings_rules.version_for(state, command.settings) > state.cluster_version:
        return Rejection.INVALID_SETTINGS
    if not settings_rules.are_valid(command.settings, state.lasting_data_members, state.engine):
        return Rejection.INVALID_SETTINGS
    after = _with_settings(state, command.settings)
    if command.by == "raftctl" and command.settings.mysqld != state.settings.mysqld:
        after = replace(after, settings_before=state.settings_before)
    if command.settings.durability_policy != "available":
        return after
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


_ENGINES: Final = {Engine.SEMI_SYNC: semi_sync, Engine.GROUP: group}
_HANDLERS: Final[Mapping[type, c.Handler]] = {
    c.InitCluster: _init_cluster,
    c.ForceMembers: _force_members,
    c.ChangeSettings: _change_settings,
    c.AdvanceTimers: settings_rules.advance,
    **membership.HANDLERS,
    c.RaiseVersion: _raise_version,
    **access.HANDLERS,
    **sources.HANDLERS,
    **maintenance.HANDLERS,
    c.LearnCertificate: _learn_certificate,
    c.Record: _record,
}
