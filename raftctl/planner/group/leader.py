"""The Raft leader's decisions about a MySQL group and its members.

Normally the group elects its own primary, and the leader only records the result in the Raft log. If no member can
commit any more, the leader chooses the member that bootstraps the group again."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final

import msgspec

from raftctl.advice import Advice
from raftctl.backoff import doubled
from raftctl.cluster.commands import (
    AbortSwitchover,
    Admit,
    BeginFailover,
    Cause,
    CompletePromotion,
    FollowGroup,
    Lockout,
    Promote,
    Proof,
)
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.rules.group import founds_alone, members_needed, needed_reporters
from raftctl.cluster.rules.losses import FLAG
from raftctl.cluster.settings.zones import rank
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.disaster.forced import choose_data
from raftctl.planner.evidence.high_water import would_lose
from raftctl.planner.evidence.rehearsal import failures_in
from raftctl.planner.evidence.reports import awaits_drain
from raftctl.planner.evidence.trust import Use, changed_rows, lacking_rows, refuse_promotion
from raftctl.planner.evidence.verdict import Lost, judge
from raftctl.planner.group.forced import explain_damaged, explain_diverged, explain_missing, founders
from raftctl.planner.group.local import view_of
from raftctl.planner.group.requests import request_switchover
from raftctl.planner.group.views import (
    group_views,
    has_left,
    is_ready_primary,
    last_of_two,
    name_of,
    refuse_going_on,
    silent_members,
    unattended_seconds,
)
from raftctl.planner.local.errant_repair import dispensable
from raftctl.planner.local.stalls import HANGING_SECONDS
from raftctl.planner.members.member_changes import keep_members, replace_primary
from raftctl.planner.members.membership import Membership
from raftctl.planner.plans import Verdict
from raftctl.planner.prediction.explanation import work_seconds
from raftctl.planner.refusal import FAILOVER, Reason, Refusal, not_automatic
from raftctl.planner.view import ANNOUNCED_SECONDS, ClusterView, disk_stall
from raftctl.reports.facts import MemberReport, MySQLState
from raftctl.reports.group_view import GroupState, GroupView, lacks_members, needs_others

# The time that a group gets to regain its majority. After a 30 s network outage, MySQL needed 25 s; founding took 5 s.
BLOCKED_SECONDS = 10.0
FOUNDING_SECONDS = 30.0  # the time limit to found a group: usually 3 s, plus the time to apply received transactions
FOUNDING_SECONDS_MAX = 600.0
FIRST_FOUNDING_SECONDS = 90.0  # a new cluster's founder also creates the accounts, and no other member can replace it
SWITCHOVER_SECONDS = 30.0
UNATTENDED_SECONDS = 10.0  # the time that the primary's controller gets to start again, once it counts as silent

_ONLINE: Final = frozenset({MySQLState.PRIMARY, MySQLState.REPLICA})


def decide(state: ClusterState, view: ClusterView) -> Verdict:
    """Decide what the leader does next."""
    if state.phase is Phase.UNINITIALIZED:
        return Verdict()
    groups = group_views(state, view)
    working = _newest([group for group in groups.values() if group.has_majority])
    elected = _elected(state, view, working) if working else ""
    match state.phase:
        case Phase.FAILOVER:
            is_lost = founds_alone(state) or not elected
            return _choose_founder(state, view) if is_lost else _follow(state, view, elected)
        case Phase.PROMOTING:
            return _found(state, view, groups)
        case Phase.SWITCHOVER if working:
            if working.has_several_primaries and awaits_drain(
                state, view.report(state, state.previous_primary), view.waited_seconds
            ):
                return Verdict()
            return _finish_switchover(state, view, elected)
        case Phase.STEADY if elected and elected != state.primary:
            return _follow(state, view, elected)
        case Phase.STEADY if working and elected:
            return _maintain(state, view, working)
        case Phase.STEADY if working:
            return _replace_stalled(state, view, working)
    verdict = _lost(state, view, groups)
    return Verdict() if verdict.command is None and _has_just_worked(state, view) else verdict


def _has_just_worked(state: ClusterState, view: ClusterView) -> bool:
    """Whether the group seems lost only because the reports after the last decision are still on their way."""
    if view.version_seconds >= state.settings.silence_deadline:
        return False
    earlier = (one for name in state.sync_set if (one := view.up(state, name)) and one.version != state.version)
    return any(one.observation and view_of(one.observation).has_majority for one in earlier)


def _newest(groups: Collection[GroupView]) -> GroupView | None:
    """Return the newest group view. An expelled member that returns may show an old one."""
    return max(groups, key=lambda group: group.changes, default=None)


def _elected(state: ClusterState, view: ClusterView, group: GroupView) -> str:
    """Return the name of the group's primary once it is writable, else "".

    In multi-primary mode, choose one primary. Prefer the target of a switchover, or else the one chosen before."""
    names = [name_of(state, view, member) for member in group.members if member.is_primary]
    # Ignore a primary that is locked out: it has just returned and will leave the group again.
    primaries = [name for name in names if name not in state.locked]
    wanted = state.target or state.primary
    name = wanted if wanted in primaries else next(iter(primaries), "")
    # Lost members must not be locked out before the primary has applied all that it received.
    return name if is_ready_primary(state, view.observation(state, name)) else ""


def _follow(state: ClusterState, view: ClusterView, elected: str) -> Verdict:
    lacks = lacking_rows(state, view.members[elected].report) if elected in view.members else ""
    changed = changed_rows(state, view.members[elected].report) if elected in view.members else ""
    why = f"the group has elected {elected}" + (f"; {changed}" if changed else "")
    return Verdict(FollowGroup(based_on=state.version, primary=elected, why=why, lacks_rows=bool(lacks)))


def _replace_stalled(state: ClusterState, view: ClusterView, group: GroupView) -> Verdict:
    """Replace the primary for what the group does not notice: a hanging mysqld or disk, or a missing controller."""
    primary = name_of(state, view, group.primary) if group.primary and not group.has_several_primaries else ""
    report = view.report(state, primary)
    hangs = view.mysql_state(state, primary) is MySQLState.UNRESPONSIVE
    is_unattended = unattended_seconds(state, view, primary, group) >= state.settings.silence_deadline
    cannot_write = bool(disk_stall(report)) and group.reachable > 2  # a group of two would lose its majority with it
    if (hangs or is_unattended or cannot_write) and primary in state.sync_set and primary != state.primary:
        return _follow(state, view, primary)  # only `state.primary` is killed or replaced
    why, pause = disk_stall(view.report(state, state.primary)), 0.0
    patience = state.settings.silence_deadline + UNATTENDED_SECONDS
    if state.primary in view.restarting:
        patience = max(patience, ANNOUNCED_SECONDS)
    if not why and unattended_seconds(state, view, state.primary, group) >= patience:
        what = "cannot read the state of mysqld" if view.report(state, state.primary) else "does not report"
        why, pause = f"{state.primary}'s controller {what}, so load balancers find no primary", UNATTENDED_SECONDS
    if not why:
        return Verdict()  # the group elects another primary
    return Verdict.of(replace_primary(state, view, membership_rules, Reason.PRIMARY_UNHEALTHY, why, pause=pause))


def _finish_switchover(state: ClusterState, view: ClusterView, elected: str) -> Verdict:
    if elected and elected != state.previous_primary:
        return _follow(state, view, elected)
    if view.silent(state, state.target):  # only its controller asks the group for the change
        return Verdict(AbortSwitchover(based_on=state.version, why=f"{state.target}'s controller does not report"))
    if view.waited_seconds > SWITCHOVER_SECONDS:
        why = f"the group has not made {state.target} its primary within {SWITCHOVER_SECONDS:g} s"
        return Verdict(AbortSwitchover(based_on=state.version, why=why))
    return Verdict()


def _maintain(state: ClusterState, view: ClusterView, group: GroupView) -> Verdict:
    """Decide the next membership change for a group that can commit."""
    kept = keep_members(state, view, membership_rules)
    if kept.command is not None:
        return kept
    admitted = next(filter(None, (_admit(state, view, name) for name in state.locked)), None)
    command = admitted or _let_go(state, view) or _lock_out_lost(state, view, group)
    return msgspec.structs.replace(kept, command=command)


def _lock_out_lost(state: ClusterState, view: ClusterView, group: GroupView) -> Lockout | None:
    """Return a command to lock the replication account of a failed member.

    MySQL must already have removed the member from the group. The lock keeps the member out of any new group.
    So if the whole group fails later, the failover does not have to wait for this member."""
    inside = {name_of(state, view, member) for member in group.members}
    if "" in inside:  # an adopted group may list a member under another address: wait for that member's report
        return None
    for name in state.sync_set:
        if name not in inside and _is_lost(state, view, name):
            why = f"mysqld of {name} is down" if view.report(state, name) else f"{name}'s controller does not report"
            return Lockout(based_on=state.version, member=name, why=why)
    return None


def _is_lost(state: ClusterState, view: ClusterView, name: str) -> bool:
    """Whether the member is lost: its controller is silent, or its mysqld does not work.

    A member that runs CLONE is not lost. raftctl locks a lost member's account, and CLONE needs that account."""
    return isinstance(judge(state, view, name), Lost) or view.mysql_state(state, name) is MySQLState.UNKNOWN


# --- the group is lost ------------------------------------------------------------------------------


def _lost(state: ClusterState, view: ClusterView, groups: Mapping[str, GroupView]) -> Verdict:
    """Decide whether and how to begin a failover when no member of the group can commit."""
    if refusal := not_automatic(state, "the group is lost", FAILOVER):
        return Verdict(refusals=(refusal,))
    blocked = [m for m, group in groups.items() if group.state is not GroupState.OFFLINE]
    survivor, lost = last_of_two(state, view, groups)
    if lost:
        if refusal := refuse_going_on(state, view, survivor):
            return Verdict(refusals=(refusal,))
        why = f"{lost} is lost, and the group had two members: {survivor} goes on alone"
        cause = Cause.LAST_PRIMARY if _has_all_writes(state, view, survivor) else Cause.LAST_OF_TWO
        if cause is Cause.LAST_OF_TWO and _has_just_returned(state, view):
            return _wait(Reason.CHANGE_UNDER_WAY, f"the network was interrupted: {lost} may be reachable again soon")
        return Verdict(BeginFailover(based_on=state.version, cause=cause, target=survivor, why=why))
    if missing := silent_members(state, view, groups):
        return _wait(Reason.NOT_REPORTING, Advice("no member can commit, and ", explain_missing(state, view, missing)))
    away = [m for m in state.sync_set if m not in groups]  # their mysqld hangs or is being rebuilt
    why, patience = "all members have left the group", 0.0
    if blocked:
        why, patience = "the group has lost its majority", BLOCKED_SECONDS
    elif away:  # these members may still form a working group without the others
        why, patience = f"mysqld of {', '.join(away)} is not available", HANGING_SECONDS
    if min([view.listening_seconds, *(view.members[m].receiving_age for m in (*blocked, *away))]) < patience:
        return _wait(Reason.CHANGE_UNDER_WAY, f"{why}, but may recover by itself")
    return Verdict(BeginFailover(based_on=state.version, cause=Cause.GROUP_LOST, why=why))


def _wait(reason: Reason, text: str) -> Verdict:
    return Verdict(refusals=(Refusal(reason, text),))


def _has_just_returned(state: ClusterState, view: ClusterView) -> bool:
    """Whether a member that was silent has just begun to report again.

    If so, the network may be back, and the leader should wait for the primary's report. Continuing with
    the same primary takes 4 s. Promoting the secondary takes 50 to 75 s (measured)."""
    heard = [view.members[m].heard_seconds for m in state.voting_members if view.report(state, m)]
    return min(heard, default=float("inf")) < state.settings.silence_deadline


def _has_all_writes(state: ClusterState, view: ClusterView, survivor: str) -> bool:
    """Whether `survivor` is the primary of a group in single-primary mode.

    Such a primary has every acknowledged write on disk, so it can bootstrap a new group. The alternative is slower:
    group_replication_force_members needs 7 seconds per waiting commit."""
    seen = view.observation(state, survivor)
    if survivor != state.primary or seen is None or seen.group is None:
        return False
    return seen.group.is_primary and not seen.group.has_several_primaries and not seen.read_only


def _choose_founder(state: ClusterState, view: ClusterView) -> Verdict:
    """Choose who bootstraps the group again: a member with everyone's transactions (rule R4)."""
    left = view.fenced(state, needed_reporters(state))
    if missing := [m for m in needed_reporters(state) if m not in left]:
        if _does_not_go_on(state, view):
            why = f"{state.target} has not left the old group in time, and the lost member has returned"
            return Verdict(BeginFailover(based_on=state.version, cause=Cause.GROUP_LOST, why=why))
        return _wait(Reason.NOT_FENCED, explain_missing(state, view, missing))
    if founds_alone(state) and not left[state.target].killed:
        why = f"{state.target} had left its group before it was killed: the other member may have accepted writes"
        return Verdict(BeginFailover(based_on=state.version, cause=Cause.GROUP_LOST, why=why))
    harmless = dispensable(state, left.values())
    held = {m: r.holds - r.errant - harmless for m, r in left.items() if not (r.mysql and r.mysql.incomplete)}
    if len(left) == 1:  # nobody has other transactions under the same GTIDs, and `force-members` may have chosen these
        held = {m: own | _foreign_gtids(left[m]) for m, own in held.items()}
    complete = founders(state, held)
    if not complete:
        return _wait(Reason.MISSING_TRANSACTIONS, explain_diverged(state, held))
    if not state.accepts_loss and (loss := would_lose(state, view, list(left.values()))):
        return Verdict(refusals=(loss,))
    up = [m for m in complete if view.up(state, m)]
    if not up:
        return _wait(Reason.MYSQLD_DOWN, explain_missing(state, view, complete))
    return _promote_founder(state, view, left, held, up)


def _promote_founder(
    state: ClusterState, view: ClusterView, left: Mapping[str, MemberReport], held: Mapping[str, GTIDSet], up: list[str]
) -> Verdict:
    """Promote the best of the members `up`, which have all transactions, if its rows can be trusted (rule R25)."""
    accepts = state.accepts_loss or view.accepts_loss
    refusals = {m: refuse_promotion(state, left[m], Use.FOUNDING, accepts_loss=accepts) for m in up}
    able = [m for m in up if refusals[m] is None]
    if not able:
        lacking = tuple(one for one in refusals.values() if one and one.reason is Reason.WOULD_LOSE_WRITES)
        if lacking and state.last_primary in left and view.up(state, state.last_primary):  # it is back already
            return _wait(Reason.WOULD_LOSE_WRITES, _explain_choice(state, left[lacking[0].member]))
        return Verdict(refusals=lacking) if lacking else _wait(Reason.DAMAGED_DATA, explain_damaged(state, up))
    founder = _best_founder(state, view, left, able)
    lacks, changed = lacking_rows(state, left[founder]), changed_rows(state, left[founder])
    return Verdict(
        Promote(
            based_on=state.version,
            target=founder,
            target_gtids=left[founder].holds - (_foreign_gtids(left[founder]) - held[founder]),
            sync_set=(founder,),
            required_acks=0,
            locked=tuple(m for m in state.data_members if m != founder),
            proof=Proof.PRIMARY_FENCED,
            reporters=tuple(left),
            lacks_rows=bool(lacks),
            why=f"has all transactions of {', '.join(left)}" + (f"; {changed}" if changed else ""),
        )
    )


def _explain_choice(state: ClusterState, report: MemberReport) -> str:
    lacks = f"no whole member has all transactions, and {lacking_rows(state, report)}"
    otherwise = Advice(". You can give up these transactions instead", choose_data(state))
    return Advice(f"{lacks}. To promote {report.member} without these rows, run ", FLAG, otherwise)


def _best_founder(state: ClusterState, view: ClusterView, left: Mapping[str, MemberReport], able: list[str]) -> str:
    failed = state.previous_primary if state.failover_cause == Cause.PROMOTION_STUCK else ""
    # A founder accepts writes only after it has applied everything, so prefer one that is not behind.
    behind = [m for m in able if (seen := left[m].observation) and not seen.holds <= seen.gtid_executed]
    # A group that somebody bootstrapped by hand has the newest writes, if the others have nothing that it lacks.
    most = max(_foreign_gtids(left[m]).count() for m in able)
    able = [m for m in able if _foreign_gtids(left[m]).count() == most]
    # A group may refuse every member whose MySQL is older than its founder's.
    first = {m: (m != state.target, m == failed, len(failures_in(state, view, m)), view.mysql_version(m)) for m in able}
    doubts = {m: (bool(lacking_rows(state, left[m])), bool(changed_rows(state, left[m]))) for m in able}
    return min(able, key=lambda m: (doubts[m], first[m], m in state.drains, m in behind, rank(state, m), m))


def _foreign_gtids(report: MemberReport) -> GTIDSet:
    """Return the transactions that the member got in a second group."""
    seen = report.observation
    return (seen.group.foreign_gtids if seen and seen.group else None) or GTIDSet()


def _does_not_go_on(state: ClusterState, view: ClusterView) -> bool:
    """Whether the failover of a two-member group is stuck and should start again.

    In a failover, each member must leave the old group. The failover is stuck if `state.target` takes too long for
    this, and the other member has already left. Exception: if the target's mysqld is down, wait for its restart."""
    runs = view.mysql_state(state, state.target) not in (None, MySQLState.DOWN)
    waits_for = [m for m in state.sync_set if not has_left(state, view, m)]
    # The target's mysqld may hang for ever, for example in CREATE USER.
    return runs and waits_for == [state.target] and view.waited_seconds > FOUNDING_SECONDS


def _founding_seconds(state: ClusterState) -> float:
    """Return the time limit of this attempt to bootstrap the group. It doubles from the third attempt on."""
    if state.epoch == 1:
        return FIRST_FOUNDING_SECONDS
    return doubled(FOUNDING_SECONDS, state.founding_attempts - 2, most=FOUNDING_SECONDS_MAX)


def _found(state: ClusterState, view: ClusterView, groups: Mapping[str, GroupView]) -> Verdict:
    """Wait until the new primary has started a new MySQL group, then complete the promotion.

    The new primary must first apply its backlog, which can hang. So after FOUNDING_SECONDS, begin another failover.
    Exception: keep waiting while that backlog shrinks, or any member of the old group is down."""
    founder = groups.get(state.primary)
    if founder is not None and founder.has_majority:
        if founder.state is GroupState.ONLINE:
            return Verdict(CompletePromotion(based_on=state.version))
        return _wait(Reason.CHANGE_UNDER_WAY, f"{state.primary} applies what it has received")
    missing = [m for m in state.sync_set if not view.up(state, m)]
    report = view.up(state, state.primary)
    is_applying = bool(report and work_seconds(report))  # known only while transactions finish
    if state.primary not in missing and (is_applying or view.waited_seconds <= _founding_seconds(state)):
        return _wait(Reason.CHANGE_UNDER_WAY, f"{state.primary} is still starting the group")
    if missing:
        return _wait(Reason.NOT_REPORTING, explain_missing(state, view, missing))
    why = f"{state.primary} did not start the group in time"
    return Verdict(BeginFailover(based_on=state.version, cause=Cause.PROMOTION_STUCK, why=why))


# --- changes of members (`planner.members.membership`) --------------------------------------------------------


def _let_go(state: ClusterState, view: ClusterView) -> Lockout | None:
    """Lock a member's account, but only after the member has left the group.

    This applies to a member that raftctl is removing or changing to the role `async`. It first compares its
    transactions with the primary's. Until the lock, a failover waits for it: it may have the only copy of a write."""
    for name in (state.leaving, *state.retiring):
        if name in state.sync_set and name != state.primary and has_left(state, view, name):
            why = f"{name} {'is removed' if name == state.leaving else 'becomes async'}"
            return Lockout(based_on=state.version, member=name, why=why)
    return None


def _admit(state: ClusterState, view: ClusterView, name: str) -> Admit | None:
    """Return a command that unlocks `name`'s account, so that it can join the group.

    Return None if `name` may still be in an old group, is being removed, or is changing its role to `async`."""
    if name in (state.leaving, *state.retiring) or not has_left(state, view, name):
        return None
    return Admit(based_on=state.version, member=name)


def _may_retire(state: ClusterState, view: ClusterView, name: str) -> bool:
    return name in state.locked and has_left(state, view, name)


def _leaves_too_few(state: ClusterState, view: ClusterView, name: str) -> Refusal | None:
    """Refuse to remove or rebuild `name` if too few other members are in the group.

    A majority of the other data members must be online. With fewer, one more failure could lose acknowledged writes."""
    if name not in state.data_members:
        return None
    others = [m for m in state.lasting_data_members if m != name]
    online = [m for m in others if _is_online(state, view, m)]
    needed = len(others) // 2 + 1
    if len(online) >= needed or not _is_online(state, view, name):
        return None
    away = ", ".join(m for m in others if m not in online)
    text = f"without {name} only {len(online)} of {len(others)} data members would be in the group (missing: {away})"
    return Refusal(Reason.WOULD_LOSE_DURABILITY, text, name, f"bring {away} back, or remove {away} first")


def _needed_meanwhile(state: ClusterState, view: ClusterView, name: str) -> Refusal | None:
    """Also refuse a rebuild if the policy `strict` would stop all writes for as long as the CLONE takes."""
    if refusal := _leaves_too_few(state, view, name):
        return refusal
    report = view.up(state, name)
    group = report.observation.group if report and report.observation else None
    online = [m for m in state.data_members if _is_online(state, view, m)]
    if group is None or not needs_others(state, group) or name not in online or len(online) != members_needed(state):
        return None
    text = f"`durability_policy: strict` needs {len(online)} members in the group: writes would stop without {name}"
    hint = "bring another data member into the group, or run `raftctl config set durability_policy=available`"
    return Refusal(Reason.WOULD_LOSE_DURABILITY, text, name, hint)


def _is_online(state: ClusterState, view: ClusterView, name: str) -> bool:
    report = view.up(state, name)
    if report is None or report.mysql is None:
        return False
    seen = report.observation
    is_held = seen is not None and seen.group is not None and lacks_members(state, seen.group)
    return report.mysql.state in _ONLINE or (is_held and is_ready_primary(state, seen))


def should_survive(state: ClusterState, name: str, *, voters: int) -> bool:
    """A group needs no Raft majority, except to let the last of two members go on alone."""
    data = len(state.lasting_data_members)
    if name not in state.data_members:
        return True
    if state.settings.durability_policy == "strict" and data <= members_needed(state):
        return False
    return data > 2 or (data == 2 and voters > 2 and not state.xcom_addresses)


membership_rules: Final = Membership(
    circle="the group",
    request_switchover=request_switchover,
    may_retire=_may_retire,
    admit=_admit,
    refuse_removal=_leaves_too_few,
    refuse_rebuild=_needed_meanwhile,
)
