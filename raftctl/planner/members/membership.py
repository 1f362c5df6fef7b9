"""Membership changes: check a request, then choose its steps. This module does no I/O.

A request is one log entry (AddMember, BeginRemoval, BeginRebuild). The leader derives each next step from the log,
Raft's configuration and the reports, so a new leader can continue after any step. `cluster/rules/membership.py`
has the order of the steps.

Semi-sync and Group Replication share these rules. Only the fields of `Membership` differ between the two."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from typing import Protocol

import msgspec

from raftctl.advice import Advice, Verbatim
from raftctl.cluster.commands import (
    AcceptRebuild,
    AddMember,
    Admit,
    BeginRebuild,
    BeginRemoval,
    BeginSwitchover,
    CancelRebuild,
    CancelRemoval,
    CompleteJoin,
    CompleteRebuild,
    CompleteRetirement,
    RemoveMember,
    SetMember,
)
from raftctl.cluster.names import in_account
from raftctl.cluster.rules.membership import (
    addresses,
    as_set,
    lacks_its_vote,
    what_is_wrong,
    what_is_wrong_about_its_place,
)
from raftctl.cluster.state import ClusterState, Member, MemberRole, Phase
from raftctl.planner.members import donors, layout, rebuilds
from raftctl.planner.plans import Reshape
from raftctl.planner.refusal import Reason, Refusal, not_now
from raftctl.planner.view import ClusterView, disk_stall, receives
from raftctl.reports.facts import MySQLState
from raftctl.reports.group_view import shows_invalid_certificate

Requested = AddMember | BeginRemoval | CancelRemoval | BeginRebuild | AcceptRebuild | CancelRebuild | Admit | SetMember
Step = BeginSwitchover | RemoveMember | CompleteJoin | CompleteRebuild | CompleteRetirement


class RequestSwitchover(Protocol):
    def __call__(
        self, state: ClusterState, view: ClusterView, *, target: str = "", by: str
    ) -> BeginSwitchover | list[Refusal]: ...


@dataclasses.dataclass(frozen=True, kw_only=True)
class Membership:
    """The rules for changing members. Semi-sync and Group Replication each have one instance.

    `circle`: the text "the sync set" (semi-sync) or "the group", for use in messages.
    `request_switchover`: makes another member the primary, if the primary is being removed.
    `may_retire`: whether a member may become an async replica, because commits no longer need it.
    `admit`: returns the command that lets an excluded member replicate again, or None if that is unsafe.
    `refuse_removal`, `refuse_rebuild`: return a refusal if writes need the member, otherwise None."""

    circle: str
    request_switchover: RequestSwitchover
    may_retire: Callable[[ClusterState, ClusterView, str], bool]
    admit: Callable[[ClusterState, ClusterView, str], Admit | None]
    refuse_removal: Callable[[ClusterState, ClusterView, str], Refusal | None]
    refuse_rebuild: Callable[[ClusterState, ClusterView, str], Refusal | None]

    # --- the leader's next step ------------------------------------------------------------------------

    def advance(self, state: ClusterState, view: ClusterView) -> Step | Reshape | list[Refusal] | None:
        """Return the next step of a membership change, the reasons why it must wait, or None.

        None means that there is nothing to do now."""
        if state.phase is not Phase.STEADY and not (state.phase is Phase.PROMOTING and state.is_short_of_replicas()):
            return None
        for member, uuid in state.rebuilds.items():  # also during a promotion, which may wait for this replica
            if _is_rebuilt(state, view, member, uuid):
                return CompleteRebuild(based_on=state.version, member=member)
            if cancelled := rebuilds.end_cancelled(state, view, member):
                return cancelled
        if state.phase is not Phase.STEADY:
            return None
        for member in state.retiring:
            if self.may_retire(state, view, member):
                return CompleteRetirement(based_on=state.version, member=member)
        if not view.voters:
            return None
        leaves = self._leave(state, view) if state.leaving else None
        if leaves is not None and not isinstance(leaves, list):
            return leaves
        # A removal may wait for the member that joins. Votes are given before others are taken.
        return _join(state, view) or layout.take_vote(state, view) or leaves

    def _leave(self, state: ClusterState, view: ClusterView) -> Step | Reshape | list[Refusal] | None:
        name = state.leaving
        if name == state.primary:
            handed = self.request_switchover(state, view, by="raftctl")
            if isinstance(handed, BeginSwitchover):
                return msgspec.structs.replace(handed, why=f"{name} is being removed")
            return handed
        if name in state.sync_set:
            return None
        voters, learners = _without(view.voters, name), _without(view.learners, name)
        if not voters:
            return None  # the only voter (after `force-members`) stays until other members are voters
        if (voters, learners) != (view.voters, view.learners):
            return Reshape(voters, learners)
        return RemoveMember(based_on=state.version, member=name)

    # --- requests --------------------------------------------------------------------------------------

    def request_add(self, state: ClusterState, member: Member, *, by: str) -> AddMember | list[Refusal]:
        """Add a host. Its installation begins after this command is committed."""
        if refusal := not_steady(state):
            return [refusal]
        if member.name in state.members:
            text = f"{member.name} is a member already"
            hint = f"to replace its host, run `raftctl member remove {member.name}` first"
            return [Refusal(Reason.ALREADY_A_MEMBER, text, member.name, hint)]
        for other in state.members.values():
            if shared := addresses(member) & addresses(other):
                text = f"{', '.join(sorted(shared))} is the address of {other.name}"
                return [Refusal(Reason.ADDRESS_IN_USE, text, other.name, "give the new member its own addresses")]
            if in_account(member.name) == in_account(other.name):
                text = f"{member.name} would have the same MySQL account as {other.name}"
                return [Refusal(Reason.INVALID_MEMBER, text, other.name, "give the new member another name")]
        if wrong := what_is_wrong(member) or ("" if member.uid else "a new member needs its own uid"):
            return [Refusal(Reason.INVALID_MEMBER, wrong, member.name)]
        if lacks_its_vote(member):
            text, hint = f"{member.name} needs a vote as a data member", "give it the role async, or a vote"
            return [Refusal(Reason.INVALID_MEMBER, text, member.name, hint)]
        if refusal := layout.refuse_zones(state, member.name, member):
            return [refusal]
        return AddMember(based_on=state.version, member=member, why=f"requested by {by}", by=by)

    def request_removal(
        self, state: ClusterState, view: ClusterView, name: str, *, by: str
    ) -> BeginRemoval | list[Refusal]:
        """Remove a member, if the others keep a majority and enough replicas."""
        refusal = not_steady(state) or unknown_member(state, name) or _under_way(state, name)
        refusal = refusal or _last(state, name) or layout.needed_for_quorum(state, view, name)
        if refusal := refusal or layout.refuse_zones(state, name, None):
            return [refusal]
        if name == state.primary:
            handed = self.request_switchover(state, view, by=by)
            if isinstance(handed, list):
                return [
                    *handed,
                    Refusal(Reason.NO_TARGET, f"{name} is the primary, and no other member can take over", name),
                ]
        if refusal := self.refuse_removal(state, view, name):
            return [refusal]
        return BeginRemoval(based_on=state.version, member=name, why=f"requested by {by}", by=by)

    def request_set(
        self,
        state: ClusterState,
        view: ClusterView,
        name: str,
        *,
        role: MemberRole | None = None,
        zone: str | None = None,
        priority: int | None = None,
        vote: bool | None = None,
        by: str,
    ) -> SetMember | list[Refusal]:
        """Return the command that sets a member's role, zone, priority or vote.

        Return an empty list if the member already has these values."""
        if refusal := not_steady(state) or unknown_member(state, name) or self._role_refused(state, view, name, role):
            return [refusal]
        member, why = layout.intended(state, name), f"requested by {by}"
        if vote == member.vote and (vote or role is not MemberRole.DATA):
            vote = None  # unchanged
        command = SetMember(
            based_on=state.version, member=name, role=role, zone=zone, priority=priority, vote=vote, why=why, by=by
        )
        if (then := as_set(member, command)) == member:
            return []
        if wrong := what_is_wrong_about_its_place(zone=then.zone, priority=then.priority):
            return [Refusal(Reason.INVALID_MEMBER, wrong, name)]
        refusal = layout.refuse_vote(state, view, then) or layout.refuse_zones(state, name, then)
        return [refusal] if refusal else command

    def _role_refused(
        self, state: ClusterState, view: ClusterView, name: str, role: MemberRole | None
    ) -> Refusal | None:
        member = state.members[name]
        if role is None or role is member.role:
            return None
        if MemberRole.WITNESS in (role, member.role):
            text = f"{name} is {_called(member.role)}: to get the role {role}, its host must be set up again"
            hint = f"run `raftctl member remove {name}`, set raftctl_role: {role}, then run `raftctl member add {name}`"
            return Refusal(Reason.INVALID_ROLE, text, name, hint)
        if role is MemberRole.DATA:
            return _silent(state, view, name) or _errant(state, view, name) or _unfit_as_data(state, view, name)
        if name == state.primary:
            return Refusal(Reason.ALREADY_PRIMARY, f"{name} is the primary", name, "run `raftctl switchover` first")
        then = msgspec.structs.replace(member, role=role)
        refusal = _under_way(state, name) or _last(state, name) or layout.refuse_zones(state, name, then)
        return refusal or self.refuse_removal(state, view, name)

    def request_rebuild(
        self,
        state: ClusterState,
        view: ClusterView,
        name: str,
        *,
        by: str,
        from_primary: bool = False,
        is_accepted: bool = False,
        accepts_loss: bool = False,
    ) -> BeginRebuild | AcceptRebuild | list[Refusal]:
        """Replace a member's data with a CLONE of the primary's. A new primary may be waiting for just that.

        `is_accepted`: a person asks, which also permits erasing what only this member has (rule R15).
        `accepts_loss`: even if these are rows that the application has written."""
        if refusal := (not_now if state.is_short_of_replicas() else not_steady)(state) or unknown_member(state, name):
            return [refusal]
        if state.members[name].role is MemberRole.WITNESS:
            return [Refusal(Reason.NOT_A_DATA_MEMBER, f"{name} is a witness: it has no data", name)]
        if name == state.primary:
            hint = "run `raftctl switchover` first"
            return [
                Refusal(Reason.ALREADY_PRIMARY, f"{name} is the primary, and only a replica can be rebuilt", name, hint)
            ]
        if not accepts_loss and (refusal := rebuilds.refuse_last_holder(state, view, name)):
            return [refusal]
        if is_accepted and name in state.rebuilds and name not in state.accepted_rebuilds:  # it may wait for this
            why = f"{by} has requested the rebuild, also if it erases data that only {name} has"
            return AcceptRebuild(member=name, why=why, by=by)
        if name == state.leaving or name in state.rebuilds:
            what = "rebuilt" if name in state.rebuilds else "removed"
            return [Refusal(Reason.ALREADY_UNDER_WAY, f"{name} is being {what} already", name)]
        if refusal := _silent(state, view, name) or rebuilds.refuse_series(state, view, name):
            return [refusal]
        if refusal := self.refuse_rebuild(state, view, name):
            return [refusal]
        report = view.report(state, name)
        assert report is not None
        assert report.mysql is not None
        if report.mysql.observation is None:
            return [Refusal(Reason.NOT_REPORTING, f"{name}'s controller has not read the state of mysqld yet", name)]
        if not is_accepted and (refusal := rebuilds.refuse_obstacle(report)):
            return [refusal]
        uuid = report.mysql.observation.server_uuid
        why = f"requested by {by}" + (", as a copy of the primary" if from_primary else "")
        return BeginRebuild(
            based_on=state.version,
            member=name,
            server_uuid=uuid,
            why=why,
            by=by,
            is_accepted=is_accepted,
            from_primary=from_primary,
        )

    def request_rejoin(
        self, state: ClusterState, view: ClusterView, name: str, *, by: str
    ) -> CancelRemoval | Admit | list[Refusal]:
        """Handle a request to let a member replicate again. Return [] if nothing is needed."""
        if refusal := not_steady(state) or unknown_member(state, name):
            return [refusal]
        if name == state.leaving:
            return CancelRemoval(based_on=state.version, member=name, why=f"requested by {by}", by=by)
        if name == state.primary and view.mysql_state(state, name) is not MySQLState.PRIMARY:
            text = f"{name} is the primary, so it has nobody to follow, but it accepts no writes"
            return [Refusal(Reason.PRIMARY_UNHEALTHY, text, name, "see `raftctl status`")]
        if name == state.primary or state.members[name].role is MemberRole.WITNESS:
            return []
        if refusal := _silent(state, view, name) or _errant(state, view, name):
            return [refusal]
        report = view.report(state, name)
        assert report is not None
        if name in state.locked:
            if lifted := self.admit(state, view, name):
                return msgspec.structs.replace(lifted, by=by)
            text = f"{name} is not allowed to replicate yet: its MySQL account is locked{_note(report.note)}"
            return [Refusal(Reason.LOCKED_OUT, text, name)]
        if _follows(state, view, name):
            return []
        text = f"{name} does not replicate{_note(report.note)}"
        if shows_invalid_certificate(state, name, report.observation.group if report.observation else None):
            hint = Advice(
                "its mysqld's certificate is invalid: renew it, and run ", Verbatim("ALTER INSTANCE RELOAD TLS")
            )
            return [Refusal(Reason.NOT_REPLICATING, text, name, hint)]
        return [Refusal(Reason.NOT_REPLICATING, text, name, _rebuild_hint(state, view, name))]

    # --- plans for people ------------------------------------------------------------------------------

    def steps(self, state: ClusterState, decided: Requested) -> tuple[str, ...]:
        """Return the steps that `--dry-run` shows."""
        match decided:
            case AddMember(member=member):
                return self._steps_of_joining(state, member)
            case BeginRemoval(member=name):
                return self._steps_of_leaving(state, name)
            case CancelRebuild(member=name):
                return (f"{name} keeps its data, and goes back to what it did before the request",)
            case BeginRebuild(member=name) | AcceptRebuild(member=name):
                leaves = (f"{name} leaves {self.circle}",) if name in state.sync_set else ()
                from_primary = isinstance(decided, BeginRebuild) and decided.from_primary
                nearer = "" if from_primary else _or_nearer(state, state.members[name])
                source = f"{state.primary}'s{nearer}"
                clone = f"{name}'s data are replaced with a CLONE of {source}; rows that only {name} has are lost"
                is_data = name in state.data_members
                returns = f"{name} joins {self.circle} again" if is_data else f"{name} follows {state.primary} again"
                return (*leaves, clone, returns)
            case CancelRemoval(member=name):
                return (f"{name} stays a member and follows {state.primary} again",)
            case SetMember():
                return self._steps_of_setting(state, decided)
            case Admit(member=name):
                return (f"{state.primary} admits {name}, which then replicates",)

    def _steps_of_joining(self, state: ClusterState, member: Member) -> tuple[str, ...]:
        name = member.name
        lines = [f"{name} receives the log as a learner. It has no vote, so the majority stays as it is"]
        if member.vote:
            lines = [f"{name} receives the log as a learner, and gets a vote once it has caught up"]
            lines += [layout.majority_text(state, name, member), *layout.zone_warnings(state, name, member)]
        if member.role is not MemberRole.WITNESS:
            source = state.primary + _or_nearer(state, member)
            lines.append(f"{name} gets its data by CLONE from {source} if it lacks them")
            is_data = member.role is MemberRole.DATA
            lines.append(f"{name} joins {self.circle}" if is_data else f"{name} follows {state.primary}")
        return tuple(lines)

    def _steps_of_leaving(self, state: ClusterState, name: str) -> tuple[str, ...]:
        lines = [f"the best replica replaces {name} as the primary (switchover)"] if name == state.primary else []
        if name in state.sync_set:
            lines.append(self._departure(name))
        if state.members[name].vote:
            lines.append(f"{name} leaves Raft: {layout.majority_text(state, name, None)}")
            lines += layout.zone_warnings(state, name, None)
        if name in state.lasting_data_members and len(left := _without(state.lasting_data_members, name)) == 1:
            lines.append(f"until another data member has joined, new writes are only on {left[0]}")
        lines.append(f"{name} is no longer a member; its replication account is dropped")
        return tuple(lines)

    def _departure(self, name: str) -> str:
        return f"{name} leaves {self.circle} and stops acknowledging writes. No acknowledged write is lost"

    def _steps_of_setting(self, state: ClusterState, wanted: SetMember) -> tuple[str, ...]:
        name, member = wanted.member, state.members[wanted.member]
        lines = []
        if wanted.zone not in (None, member.zone):
            lines.append(f"{name} is in zone {wanted.zone or '(none)'}")
        if wanted.priority not in (None, member.priority):
            lines.append(f"{name} has priority {wanted.priority}")
        if wanted.role is MemberRole.ASYNC and member.role is MemberRole.DATA:
            lines += [self._departure(name)]
            lines += [f"{name} has the role async: it follows, never acknowledges and is never promoted"]
        elif wanted.role is MemberRole.DATA:
            lines += [f"{name} has the role data and joins {self.circle}"]
        then = as_set(layout.intended(state, name), wanted)
        if then.vote != member.vote:
            change = "gets a vote" if then.vote else "loses its vote"
            lines.append(f"{name} {change}: {layout.majority_text(state, name, then)}")
        return (*lines, *layout.zone_warnings(state, name, then))


def _is_rebuilt(state: ClusterState, view: ClusterView, member: str, old_uuid: str) -> bool:
    """Whether the member's rebuild is done: its mysqld has a new server UUID.

    If the member may acknowledge writes, it must also replicate again."""
    seen = view.observation(state, member)
    is_new = seen is not None and seen.server_uuid != old_uuid
    return is_new and (member not in state.sync_set or _follows(state, view, member))


def _without(names: tuple[str, ...], name: str) -> tuple[str, ...]:
    return tuple(n for n in names if n != name)


def _join(state: ClusterState, view: ClusterView) -> Step | Reshape | None:
    """Return the next step to bring every member into Raft, as a voter if it should vote.

    This includes members that return after `raftctl force-members`."""
    for name in sorted(state.members):
        if name == state.leaving:
            continue
        report = view.report(state, name)
        if name not in (*view.voters, *view.learners):
            return Reshape(view.voters, (*view.learners, name))
        if name in view.learners and state.members[name].vote:
            # The learner's Raft log has reached the current state, so as a voter it will not delay decisions.
            if report is not None and report.version == state.version:
                return Reshape((*view.voters, name), _without(view.learners, name))
        elif name in state.joining and _does_its_duty(state, view, name):
            return CompleteJoin(based_on=state.version, member=name)
    return None


def _does_its_duty(state: ClusterState, view: ClusterView, name: str) -> bool:
    match state.members[name].role:
        case MemberRole.WITNESS:
            return view.report(state, name) is not None
        case MemberRole.DATA:
            return name == state.primary or (name in state.sync_set and _follows(state, view, name))
        case MemberRole.ASYNC:
            return _follows(state, view, name)


def _follows(state: ClusterState, view: ClusterView, name: str) -> bool:
    return view.mysql_state(state, name) is MySQLState.REPLICA and receives(state, view.up(state, name))


# --- refusals ---------------------------------------------------------------------------------------


def not_steady(state: ClusterState) -> Refusal | None:
    if refusal := not_now(state):
        return refusal
    if state.phase is not Phase.STEADY:
        return Refusal(Reason.CHANGE_UNDER_WAY, f"{state.primary} is being promoted", state.primary)
    return None


def unknown_member(state: ClusterState, name: str) -> Refusal | None:
    if name in state.members:
        return None
    hint = f"its members are {', '.join(sorted(state.members))}"
    return Refusal(Reason.UNKNOWN_MEMBER, f"{name} is not a member of {state.cluster}", name, hint)


def _under_way(state: ClusterState, name: str) -> Refusal | None:
    if not state.leaving:
        return None
    if state.leaving == name:
        return Refusal(Reason.ALREADY_UNDER_WAY, f"{name} is being removed already", name)
    return Refusal(
        Reason.CHANGE_UNDER_WAY, f"{state.leaving} is being removed", state.leaving, "wait until that is done"
    )


def _last(state: ClusterState, name: str) -> Refusal | None:
    if len(state.members) > 1 and _without(state.data_members, name):
        return None
    return Refusal(Reason.LAST_MEMBER, f"{name} is the only member with data", name, "add another data member first")


def _silent(state: ClusterState, view: ClusterView, name: str) -> Refusal | None:
    if view.report(state, name) is None:
        return Refusal(
            Reason.NOT_REPORTING, f"{name}'s controller does not report", name, "start it, or read its log on the host"
        )
    if view.up(state, name) is None and view.mysql_state(state, name) is not MySQLState.REBUILDING:
        stall = disk_stall(view.report(state, name))
        hint = (
            "check that disk"
            if stall
            else "start it, or read its error log. For damaged data, see docs/operate/recovery.md"
        )
        return Refusal(Reason.MYSQLD_DOWN, stall or f"mysqld of {name} does not answer", name, hint)
    return None


def _errant(state: ClusterState, view: ClusterView, name: str) -> Refusal | None:
    report = view.report(state, name)
    if report is None or not (found := report.errant):
        return None
    text = f"{name} has {found.count()} transactions that {state.primary} lacks: {found}"
    return Refusal(Reason.ERRANT_TRANSACTIONS, text, name, _rebuild_hint(state, view, name))


def _rebuild_hint(state: ClusterState, view: ClusterView, name: str) -> str:
    if refusal := rebuilds.refuse_series(state, view, name):
        return f"a rebuild is not possible, because {refusal.text}. `raftctl status` has the next step"
    return f"`raftctl member rebuild {name}` replaces its data with a copy of {state.primary}'s"


def _unfit_as_data(state: ClusterState, view: ClusterView, name: str) -> Refusal | None:
    """Refuse the role data for an async member, which reports, if it would be unfit or make another member unfit."""
    report = view.members[name].report
    if why := report.fitness.unfit_as_data:
        return Refusal(Reason.INVALID_ROLE, f"{name} would be unfit as a data member: {why}", name)
    own = _filters(view, name)
    if own is None:
        text = f"{name}'s controller has not checked the settings of mysqld yet"
        return Refusal(Reason.NOT_REPORTING, text, name, "try again in some seconds")
    known = {
        m: found for m in state.data_members if m not in state.joining and (found := _filters(view, m)) is not None
    }
    replicas = sorted(known.keys() - {state.primary})
    if not replicas or not (lacking := sorted(frozenset.intersection(*known.values()) - own)):
        return None
    text = (
        f"{name} lacks {', '.join(lacking)}, which all data members have. That would make {', '.join(replicas)} unfit"
    )
    hint = f"set the same on {name}, also in its option file, or first remove it from all data members"
    return Refusal(Reason.INVALID_ROLE, text, name, hint)


def _filters(view: ClusterView, name: str) -> frozenset[str] | None:
    """Return the member's last known filters."""
    shared = view.members[name].report.fitness.shared if name in view.members else None
    return None if shared is None or shared.filters is None else frozenset(shared.filters)


# --- words for people -------------------------------------------------------------------------------


def _called(role: MemberRole) -> str:
    return "a witness, without MySQL" if role is MemberRole.WITNESS else f"a member with the role {role}"


def _or_nearer(state: ClusterState, member: Member) -> str:
    with_it = msgspec.structs.replace(state, members=state.members | {member.name: member})
    return " (or from its own zone)" if donors.neighbours(with_it, member.name) else ""


def _note(note: str) -> str:
    return f'. Its controller reports "{note}"' if note else ""
