"""Apply the membership commands to the cluster state, for `raftctl.cluster.apply`.

Raft keeps a list of voters. The cluster state keeps a list of members with addresses. Both lists change in steps:

    add a member         AddMember -> Raft adds a learner -> Raft makes it a voter -> CompleteJoin
    remove a member      BeginRemoval -> (switchover, stop acknowledging) -> Raft removes it -> RemoveMember
    set role to `async`  SetMember -> (stop acknowledging) -> CompleteRetirement
    set role to `data`   SetMember -> CompleteJoin
    take a vote          SetMember -> (CompleteRetirement) -> Raft makes it a learner
    give a vote          SetMember -> Raft makes it a voter

A member without a `vote` stays a learner. A data member has `vote` false only while it is retiring. It votes until it
has the role `async`, and gets `vote` back if that change is cancelled.

With this order, the cluster state always has the address of every Raft node. A new leader can continue after any step.
A name can be reused only after Raft has committed the old member's removal. Otherwise a new host with an empty log
could use the old member's vote. That vote could elect a leader that lacks committed entries."""

from __future__ import annotations

import re
from collections.abc import Collection

import msgspec

from raftctl.cluster import commands as c
from raftctl.cluster import names
from raftctl.cluster.commands import Rejection
from raftctl.cluster.state import ClusterState, Member, MemberRole, Phase

replace = msgspec.structs.replace

ZONE_LENGTH_MAX = 255
PRIORITY_MAX = 1_000_000
_ADDRESS = re.compile(r"(?:\[[0-9A-Za-z:.%_-]{2,64}\]|[A-Za-z0-9_.-]{1,253}):[0-9]{1,5}")
_UID = re.compile(r"[A-Za-z0-9]{1,64}")
_ZONE = re.compile(rf"[^\x00-\x1f\x7f]{{0,{ZONE_LENGTH_MAX}}}")


def _add(state: ClusterState, command: c.AddMember) -> ClusterState | Rejection:
    member = command.member
    if state.phase is not Phase.STEADY:
        return Rejection.WRONG_PHASE
    if member.name in state.members:
        return Rejection.ALREADY_A_MEMBER
    if any(addresses(member) & addresses(other) for other in state.members.values()):
        return Rejection.ADDRESS_IN_USE
    if lacks_its_vote(member):
        return Rejection.INVALID_MEMBER
    state = replace(state, member_changes=state.member_changes + 1)
    if member.role is MemberRole.DATA:
        return _join_as_data(state, member)
    joining = tuple(sorted({*state.joining, member.name}))
    return replace(state, members=state.members | {member.name: member}, joining=joining)


def _join_as_data(state: ClusterState, member: Member) -> ClusterState:
    """Add a `data` member. Lock its replication account, because its data is not checked yet."""
    return replace(
        state,
        members=state.members | {member.name: member},
        joining=tuple(sorted({*state.joining, member.name})),
        locked=tuple(sorted({*state.locked, member.name})),
    )


def with_primary(state: ClusterState, name: str) -> ClusterState:
    """Make `name` the primary. A primary cannot change to the role `async` or be rebuilt, so cancel such plans."""
    rebuilds = {m: uuid for m, uuid in state.rebuilds.items() if m != name}
    return replace(cancel_retirement(state, (name,)), primary=name, target="", rebuilds=rebuilds)


def cancel_retirement(state: ClusterState, members: Collection[str]) -> ClusterState:
    """Let those of `members` that are retiring keep the role `data`, and so their vote."""
    stay = {m: replace(state.members[m], vote=True) for m in state.retiring if m in members}
    return replace(state, members=state.members | stay, retiring=tuple(m for m in state.retiring if m not in stay))


def lacks_its_vote(member: Member) -> bool:
    return member.role is MemberRole.DATA and not member.vote


def as_set(member: Member, command: c.SetMember) -> Member:
    """Return the member as it is when all steps of `command` are done."""
    return replace(
        member,
        role=command.role or member.role,
        zone=member.zone if command.zone is None else command.zone,
        priority=member.priority if command.priority is None else command.priority,
        vote=(member.vote or command.role is MemberRole.DATA) if command.vote is None else command.vote,
    )


def addresses(member: Member) -> set[str]:
    """The addresses that the member listens on. Two members never share one."""
    return {member.raft, member.api, *([member.mysql] if member.mysql else [])}


def share_a_name_or_address(members: Collection[Member]) -> bool:
    places = [place for member in members for place in addresses(member)]
    return len({names.in_account(member.name) for member in members}) < len(members) or len(set(places)) < len(places)


def what_is_wrong(member: Member) -> str:
    """Return why `member` is invalid, "" if it is valid.

    Never add an invalid member to the cluster state. A bad address or name would stop all controllers permanently."""
    runs_mysql = member.role is not MemberRole.WITNESS
    if not names.is_valid(member.name):
        return f"the name {member.name!r} must be {names.NAME_RULE}"
    if runs_mysql != (member.mysql is not None):
        return f"a member with the role {member.role} must have {'an' if runs_mysql else 'no'} address of mysqld"
    for address in sorted(addresses(member)):
        if _ADDRESS.fullmatch(address) is None or not 0 < int(address.rpartition(":")[2]) < 65536:
            return f"{address!r} must be host:port"
    if member.uid and _UID.fullmatch(member.uid) is None:
        return f"the uid {member.uid!r} must be a random word of letters and digits"
    return what_is_wrong_about_its_place(zone=member.zone, priority=member.priority)


def what_is_wrong_about_its_place(*, zone: str, priority: int) -> str:
    """Return why zone or priority is invalid, "" if both are valid."""
    if _ZONE.fullmatch(zone) is None:
        return f"the zone must have at most {ZONE_LENGTH_MAX} characters and no control characters"
    if abs(priority) > PRIORITY_MAX:
        return f"the priority must be between -{PRIORITY_MAX} and {PRIORITY_MAX}"
    return ""


def _complete_join(state: ClusterState, command: c.CompleteJoin) -> ClusterState | Rejection:
    if command.member not in state.joining:
        return Rejection.NOTHING_TO_DO
    return replace(state, joining=tuple(m for m in state.joining if m != command.member))


def _begin_removal(state: ClusterState, command: c.BeginRemoval) -> ClusterState | Rejection:
    if command.member not in state.members:
        return Rejection.UNKNOWN_MEMBER
    if state.leaving:
        return Rejection.NOTHING_TO_DO if state.leaving == command.member else Rejection.CHANGE_UNDER_WAY
    if len(state.members) == 1 or (command.member,) == state.data_members or _stands_in(state, command.member):
        return Rejection.STILL_NEEDED
    return replace(state, leaving=command.member)


def _stands_in(state: ClusterState, name: str) -> bool:
    return state.stand_in is not None and state.stand_in.witness == name


def _cancel_removal(state: ClusterState, command: c.CancelRemoval) -> ClusterState | Rejection:
    return replace(state, leaving="") if state.leaving == command.member else Rejection.NOTHING_TO_DO


def _remove(state: ClusterState, command: c.RemoveMember) -> ClusterState | Rejection:
    name = command.member
    if not state.primary:
        return Rejection.WRONG_PHASE
    if state.leaving != name:
        return Rejection.NOTHING_TO_DO
    if name == state.primary or name in state.sync_set:
        return Rejection.STILL_NEEDED
    return replace(
        state,
        members={m: member for m, member in state.members.items() if m != name},
        joining=tuple(m for m in state.joining if m != name),
        locked=tuple(m for m in state.locked if m != name),
        retiring=tuple(m for m in state.retiring if m != name),
        rebuilds={m: uuid for m, uuid in state.rebuilds.items() if m != name},
        drains={m: drain for m, drain in state.drains.items() if m != name},
        certificates={m: shown for m, shown in state.certificates.items() if m != name},
        previous_primary="" if state.previous_primary == name else state.previous_primary,
        leaving="",
        member_changes=state.member_changes + 1,
    )


def _set_member(state: ClusterState, command: c.SetMember) -> ClusterState | Rejection:
    member = state.members.get(command.member)
    if member is None:
        return Rejection.UNKNOWN_MEMBER
    role = member.role if command.role is None else command.role
    if (role is MemberRole.WITNESS) != (member.role is MemberRole.WITNESS):
        return Rejection.INVALID_ROLE
    then = as_set(member, command)
    if lacks_its_vote(then) and (command.role or member.name not in state.retiring):
        return Rejection.INVALID_ROLE
    placed = replace(then, role=member.role)
    retires = role is MemberRole.ASYNC and member.role is MemberRole.DATA
    if placed == member and role is member.role and retires == (member.name in state.retiring):
        return Rejection.NOTHING_TO_DO
    state = replace(state, members=state.members | {member.name: placed})
    return state if command.role is None else _change_role(state, placed, role)


def _change_role(state: ClusterState, member: Member, role: MemberRole) -> ClusterState | Rejection:
    others = tuple(m for m in state.retiring if m != member.name)
    if role is member.role:  # this also cancels an unfinished change from `data` to `async`
        return replace(state, retiring=others)
    if state.phase is not Phase.STEADY:
        return Rejection.WRONG_PHASE
    if role is MemberRole.DATA:
        return _join_as_data(state, replace(member, role=role))
    if member.name == state.primary or not set(state.lasting_data_members) - {member.name}:
        return Rejection.STILL_NEEDED
    return replace(state, retiring=tuple(sorted({*others, member.name})))


def _complete_retirement(state: ClusterState, command: c.CompleteRetirement) -> ClusterState | Rejection:
    name = command.member
    if name not in state.retiring:
        return Rejection.NOTHING_TO_DO
    if state.phase is not Phase.STEADY:
        return Rejection.WRONG_PHASE
    if name in state.sync_set:
        return Rejection.STILL_NEEDED
    return replace(
        state,
        members=state.members | {name: replace(state.members[name], role=MemberRole.ASYNC)},
        locked=tuple(m for m in state.locked if m != name),
        retiring=tuple(m for m in state.retiring if m != name),
        joining=tuple(m for m in state.joining if m != name),
    )


HANDLERS: dict[type, c.Handler] = {
    c.AddMember: _add,
    c.CompleteJoin: _complete_join,
    c.BeginRemoval: _begin_removal,
    c.CancelRemoval: _cancel_removal,
    c.RemoveMember: _remove,
    c.SetMember: _set_member,
    c.CompleteRetirement: _complete_retirement,
}
