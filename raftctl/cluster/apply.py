"""The only way to change the cluster state: `apply(state, command, index)`.

The function is pure, so the same log gives the same state on every member. It never raises on a bad command, but
rejects it with a reason. It checks every safety rule that can be checked with the log alone, and does not rely on the
leader's own checks. `assert_invariants` lists what holds after every command."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import msgspec

from raftctl.cluster import commands as c
from raftctl.cluster import history
from raftctl.cluster.commands import Handler, Rejection
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.rules import (
    access,
    bookmarks,
    changes,
    comparisons,
    group,
    losses,
    maintenance,
    membership,
    rebuilds,
    semi_sync,
    sources,
    stops,
)
from raftctl.cluster.settings import defaults, timers
from raftctl.cluster.settings.durability import are_valid_settings
from raftctl.cluster.state import (
    CLUSTER_VERSION,
    ChosenSettings,
    ClusterState,
    Engine,
    Member,
    MemberRole,
    Phase,
    Settings,
)

replace = msgspec.structs.replace
CERTIFICATE_BYTES_MAX = 16384  # limited, because every member keeps all certificates in memory


class Outcome(msgspec.Struct, frozen=True):
    """The result of a command. `rejection` is None if it was applied."""

    rejection: Rejection | None = None

    @property
    def applied(self) -> bool:
        return self.rejection is None


def apply(state: ClusterState, command: c.AnyCommand, index: int) -> tuple[ClusterState, Outcome]:
    """Apply the command of the log entry at `index`; return state and outcome."""
    rejection, short = _general_rejection(state, command), history.with_short_texts(command)
    result = rejection or _handler(state, command)(state, short)
    if isinstance(result, Rejection):
        return state, Outcome(result)
    if isinstance(command, (c.Decision, c.InitCluster, c.ForceMembers, c.ChangeSettings)):
        held = {m: gtids for m, gtids in result.held.items() if m in result.sync_set}
        passive = () if result.is_async else tuple(m for m in result.passive if m in result.sync_set)
        result = replace(result, version=state.version + 1, held=held, passive=passive)
    result = remember(result, short, was_primary=state.primary, index=index)
    result = replace(result, history=history.extended(state, result, command, index))
    assert_invariants(result, before=state)
    return result, Outcome()


def remember(state: ClusterState, command: c.AnyCommand, *, was_primary: str, index: int) -> ClusterState:
    """Update the fields that several commands affect. `state`: the result of the command's own handler."""
    if isinstance(command, c.Record):
        return state
    state = bookmarks.remember(changes.remember(state, command, was_primary=was_primary), command)
    state = comparisons.remember(state, command)
    return stops.remember(rebuilds.remember(losses.remember(state, command), command), command, index)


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
    for part in (bookmarks, changes, comparisons, defaults, losses, rebuilds, sources, stops):
        part.assert_invariants(state)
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
    chosen = defaults.with_chosen(ChosenSettings(is_complete=True), command.chosen)
    created = replace(created, chosen=chosen, cluster_version=CLUSTER_VERSION, raised_by=command.program)
    created = replace(created, comparisons=comparisons.at_founding(command))
    initialize: Handler = _ENGINES[command.engine].HANDLERS[c.InitCluster]
    return initialize(created, command)


def _force_members(state: ClusterState, command: c.ForceMembers) -> ClusterState | Rejection:
    """Make `command.target` the primary, with the role `data`. Transactions it lacks are lost.

    The other data members must compare their data with the target's before they can replicate. So commits wait until
    `command.required_acks` of them have joined, or a witness stands in for the last one."""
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
        state = replace(state, sources={}, findings={}, copied_gtids=GTIDSet())
    if command.settings is not None:
        if not are_valid_settings(command.settings, state.data_members, state.engine):
            return Rejection.INVALID_SETTINGS
        chosen = defaults.chosen_by_a_move(timers.asked_for(state), command.settings)
        state = _with_settings(state, command.settings, chosen)
    is_strict = state.settings.durability_policy == "strict" and state.engine.traits.counts_acks
    if not 0 <= command.required_acks < (len(survivors & set(state.data_members)) if is_strict else 1):
        return Rejection.INVALID_ACKS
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
        required_gtids=command.target_gtids,
        sync_set=(command.target,),
        passive=(),
        held={command.target: command.target_gtids},
        required_acks=command.required_acks,
        source_acks=command.required_acks,
        locked=tuple(m for m in state.data_members if m != command.target),
        joining=tuple(m for m in state.joining if m != command.target),
        leaving="",  # membership changes from before the disaster must be requested again
        rebuilds={},
        drains={},
        stand_in=None,  # its log may have transactions whose GTIDs are given again (rule R16)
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


def _with_settings(state: ClusterState, settings: Settings, chosen: tuple[str, ...]) -> ClusterState:
    before = timers.asked_for(state)
    return replace(
        timers.with_settings(state, settings),
        settings_number=state.settings_number + 1,
        settings_before=before,
        chosen=defaults.with_chosen(state.chosen, chosen, changed=defaults.differing(before, settings)),
    )


def _change_settings(state: ClusterState, command: c.ChangeSettings) -> ClusterState | Rejection:
    """Replace the settings. The leader later adapts semi-sync to the new settings."""
    if command.replaces != state.settings_number:
        return Rejection.STALE
    if command.chosen and command.settings == timers.asked_for(state):  # no change to count, or to undo
        return replace(state, chosen=defaults.with_chosen(state.chosen, command.chosen))
    if not state.primary:
        return Rejection.WRONG_PHASE
    if command.settings == timers.asked_for(state):
        return Rejection.NOTHING_TO_DO
    if command.settings.group_name != state.settings.group_name:  # the running MySQL group uses it
        return Rejection.INVALID_SETTINGS
    if state.sources and not sources.has_one_writer(state, command.settings):
        return Rejection.INVALID_SETTINGS
    if not are_valid_settings(command.settings, state.lasting_data_members, state.engine):
        return Rejection.INVALID_SETTINGS
    after = changes.after_settings(_with_settings(state, command.settings, command.chosen), state.settings)
    if command.takes_back:
        after = replace(after, settings_before=state.settings_before)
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
    **bookmarks.HANDLERS,
    **changes.HANDLERS,
    **comparisons.HANDLERS,
    **losses.HANDLERS,
    **membership.HANDLERS,
    **rebuilds.HANDLERS,
    **stops.HANDLERS,
    c.RaiseVersion: _raise_version,
    **access.HANDLERS,
    **sources.HANDLERS,
    **maintenance.HANDLERS,
    c.LearnCertificate: _learn_certificate,
    c.Record: _record,
}
