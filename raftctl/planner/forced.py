"""Plan `raftctl force-members`: continue after the majority is lost (rule R10).

The operator names the survivors. All other members are excluded. The plan says who becomes primary and what is lost.

raftctl cannot prove that an excluded member is gone, so the operator must confirm it. If an excluded member still
answers, the plan is refused. Exception: with `--fence`, raftctl may stop that member's mysqld over SSH."""

from __future__ import annotations

import enum
from collections.abc import Collection, Iterable, Mapping
from functools import reduce
from typing import Protocol

import msgspec

from raftctl.cluster.facts import MemberFacts, MemberReport, MySQLState
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.observation import MySQLObservation
from raftctl.cluster.state import ClusterState, Member, MemberRole, Phase
from raftctl.planner.view import ClusterView


class ForceReason(enum.StrEnum):
    NOT_INITIALIZED = "not-initialized"
    NOT_NEEDED = "not-needed"
    SURVIVOR_SILENT = "survivor-silent"
    EXCLUDED_ANSWERS = "excluded-answers"
    UNKNOWN_MEMBER = "unknown-member"
    NO_TARGET = "no-target"
    UNSOUND_DATA = "unsound-data"
    PLAN_CHANGED = "plan-changed"


class ForceRefusal(msgspec.Struct, frozen=True):
    """Why `force-members` is refused. `member` is "" if the reason concerns the whole cluster."""

    reason: ForceReason
    text: str
    member: str = ""


class SurvivorProbe(msgspec.Struct, frozen=True, kw_only=True):
    """How a member answered over the API, MySQL and SSH. An empty error means success."""

    facts: MemberFacts | None = None  # what the member's controller answered over the API
    facts_error: str = ""
    mysql: MySQLObservation | None = None  # what the member's mysqld answered
    mysql_answers: bool = False  # true also if mysqld refuses the login
    mysql_error: str = ""
    host_error: str = ""  # why the SSH connection failed

    @property
    def is_half_copied(self) -> bool:
        """Whether an unfinished CLONE left this member without usable data."""
        told = self.facts.report.mysql if self.facts else None
        return told is not None and (told.incomplete or told.state is MySQLState.REBUILDING)

    @property
    def damage(self) -> str:
        """InnoDB's message about damaged data, "" if there is none."""
        told = self.facts.report.mysql if self.facts else None
        return told.damage if told else ""

    @property
    def unfit(self) -> str:
        """Why this member may lack rows although it has their GTIDs, or could not take over. "" if it is fit."""
        return self.facts.report.unfit if self.facts else ""

    @property
    def forgot(self) -> bool:
        """Whether this member may have lost writes that it acknowledged from memory (rule R13)."""
        return self.facts is not None and self.facts.report.forgot

    @property
    def is_up(self) -> bool:
        """Whether the controller, SSH and mysqld (if the member has one) all answered."""
        is_witness = self.facts is not None and self.facts.report.mysql is None
        return self.facts is not None and not self.host_error and (is_witness or self.mysql is not None)

    @property
    def answers(self) -> tuple[str, ...]:
        """Which of "API", "MySQL" and "SSH" answered on this member."""
        ways = {"API": self.facts is not None, "MySQL": self.mysql_answers, "SSH": not self.host_error}
        return tuple(way for way, answered in ways.items() if answered)


class ForcePlan(msgspec.Struct, frozen=True, kw_only=True):
    """What `raftctl force-members` will do. `target` becomes the primary.

    `replicas`: the other surviving data members. `fence`: excluded members that still answer and must be fenced first.
    `lost`: the known transactions that `target` lacks. `losses`: text for the operator, one line per possible loss."""

    cluster: str
    incarnation: int
    epoch: int
    survivors: tuple[str, ...]
    replicas: tuple[str, ...]
    excluded: tuple[str, ...]
    fence: tuple[str, ...]
    target: str
    certificate: GTIDSet
    lost: GTIDSet
    losses: tuple[str, ...]

    @property
    def known_lost(self) -> int:
        return self.lost.count()


class ForceRules(Protocol):
    """The rules of `raftctl force-members` that depend on the replication engine."""

    def hears_mysqld(self, seen: MySQLObservation, address: str) -> str:
        """Say whether a server still has a replication connection with the mysqld at `address`.

        `seen` is that server's state. Return a phrase for a message, or "" if there is no such connection."""

    def continues_by_itself(self, state: ClusterState, reports: Mapping[str, MemberReport]) -> bool:
        """Whether the members recover without an operator once Raft has a majority.

        `reports` come from the members whose mysqlds answer and could become the primary."""

    def proves_all_acknowledged(self, state: ClusterState, replicas: Collection[str]) -> bool:
        """Whether `replicas` together surely have every write that the last primary acknowledged."""


def judge_force(
    rules: ForceRules,
    members: Mapping[str, Member],
    probes: Mapping[str, SurvivorProbe],
    *,
    survivors: Collection[str],
    target: str = "",
    may_fence: bool = False,
) -> ForcePlan | list[ForceRefusal]:
    """Return a plan that shrinks the cluster to `survivors`, or the reasons to refuse.

    `members` come from the inventory, and each has an entry in `probes`. `target` is the requested primary."""
    answers = [facts for name in sorted(survivors) if (facts := probes[name].facts)]
    states = [facts.state for facts in answers]
    newest = max(states, key=lambda state: (state.incarnation, state.version), default=ClusterState())
    members = {**members, **newest.members}
    excluded = tuple(sorted(set(members) - set(survivors)))
    refusals = [
        *_unfit_survivors(probes, members, survivors, target),
        *([_uninitialized(answers)] if answers and newest.phase is Phase.UNINITIALIZED else []),
        *_strangers(newest, survivors),
        *_excluded_that_answer(rules, members, probes, survivors, excluded, may_fence=may_fence),
    ]
    eligible = [m for m in sorted(survivors) if _may_become_primary(members, m, target)]
    data = {m: found for m in eligible if (found := probes[m]).mysql}
    held = {m: found.mysql.holds for m, found in data.items() if found.mysql and not found.is_half_copied}
    damaged = {m: found.damage for m, found in data.items() if found.damage}
    sound = {m: gtids for m, gtids in held.items() if m not in damaged and not data[m].unfit}
    serving = [m for m, found in probes.items() if _accepts_writes(newest, m, found.mysql)]
    reports = {m: report for m in held if (report := _current_report(data[m]))}
    works = serving or rules.continues_by_itself(newest, reports)
    gives_up_primary = not set(serving) <= set(survivors)
    fence = tuple(m for m in excluded if m in probes and probes[m].answers)
    if works and (gives_up_primary or not _has_rival(newest, probes, excluded)):
        answering = [m for m in survivors if probes[m].facts]
        is_done = bool(serving) and not fence and len({state.branch for state in states}) == 1
        refusals = [*_not_needed(members, _voters(probes, survivors), answering, is_done=is_done), *refusals]
    if target and target not in data:
        refusals.append(ForceRefusal(ForceReason.NO_TARGET, f"{target} is not a surviving member with data", target))
    elif data and not (target in held if target else sound):
        refusals += _unsound(data, [target] if target else list(data))
    serving = [m for m in serving if m in held]
    if target and serving and target not in serving:
        text = f"{serving[0]} accepts writes: continue with it, and run `raftctl switchover --to {target}` afterwards"
        refusals.append(ForceRefusal(ForceReason.NO_TARGET, text, target))
    chosen = target or (serving[0] if serving else _choose(newest, members, sound) if sound else "")
    unfit = {m: found.unfit for m, found in data.items() if found.unfit and m in held}
    if chosen and not target:
        refusals += _unsound(data, [m for m in unfit if not held[m] <= held[chosen]], instead=chosen)
        refusals += _better_but_damaged(chosen, held, damaged)
    if refusals:
        return refusals
    known = _known(newest, probes, survivors)
    losses = _losses(rules, newest, chosen, held, known, forgetful=[m for m in held if data[m].forgot])
    # An excluded member may have a higher incarnation, if somebody ran `force-members` with other survivors.
    latest = max(found.facts.state.incarnation for found in probes.values() if found.facts)
    return ForcePlan(
        cluster=newest.cluster,
        incarnation=latest + 1,
        epoch=newest.epoch + 1,
        survivors=tuple(sorted(survivors)),
        replicas=tuple(m for m in sorted(survivors) if members[m].role is MemberRole.DATA and m != chosen),
        excluded=excluded,
        fence=fence,
        target=chosen,
        certificate=held[chosen],
        lost=known - held[chosen],
        losses=(*losses, *_damages(chosen, damaged), *_unfitness(chosen, unfit)),
    )


def judge_again(
    rules: ForceRules, members: Mapping[str, Member], probes: Mapping[str, SurvivorProbe], plan: ForcePlan
) -> list[ForceRefusal]:
    """Return a refusal for each excluded member that has come back since `plan` was made.

    The caller must probe the excluded hosts again, directly. The surviving controllers are stopped and cannot help."""
    silent = [m for m in plan.excluded if m in members and m not in plan.fence]
    return list(_excluded_that_answer(rules, members, probes, plan.survivors, silent, may_fence=False))


def _current_report(found: SurvivorProbe) -> MemberReport | None:
    """Return the controller's report, updated with what mysqld itself told the probe."""
    if found.facts is None or found.facts.report.mysql is None:
        return None
    mysql = msgspec.structs.replace(found.facts.report.mysql, state=MySQLState.FENCED, observation=found.mysql)
    return msgspec.structs.replace(found.facts.report, mysql=mysql)


def _accepts_writes(state: ClusterState, name: str, seen: MySQLObservation | None) -> bool:
    """Whether `name` is a primary that still accepts writes.

    If `raftctl force-members` keeps this member, it must stay the primary. Other members may lack its
    latest writes. Also, promoting another member would give two writable primaries for some seconds."""
    if seen is None or seen.group is None:
        return seen is not None and seen.accepts_writes and name == state.last_primary
    return seen.group.is_primary and seen.group.has_majority


def _has_rival(state: ClusterState, probes: Mapping[str, SurvivorProbe], excluded: Iterable[str]) -> bool:
    """Whether an `excluded` member belongs to a second cluster, made by `force-members`.

    Both clusters may accept writes. The operator must be allowed to end this, even if this cluster has a majority."""
    others = [found.facts.state for m in excluded if (found := probes.get(m)) and found.facts]
    return any(other.incarnation >= state.incarnation and other.branch != state.branch for other in others)


def _may_become_primary(members: Mapping[str, Member], name: str, target: str) -> bool:
    """Whether this member can become the primary.

    An async member never acknowledged any write, so it qualifies only if the operator names it as `target`."""
    role = members[name].role
    return role is MemberRole.DATA or (name == target and role is MemberRole.ASYNC)


def _uninitialized(answers: Iterable[MemberFacts]) -> ForceRefusal:
    """Explain that `force-members` cannot run because no surviving member has a cluster state."""
    text = "the survivors belong to no cluster: run `raftctl bootstrap` to create one"
    # A controller that knows no voters waits for a copy of the Raft log, not for bootstrap.
    if waiting := [facts.node for facts in answers if not facts.raft.voters]:
        text = (
            f"the Raft log has not reached {', '.join(waiting)} yet. Start the other hosts that you named in the last "
            "`force-members` command: one of them has the log. If that host is permanently lost, see "
            "the paragraph 'A host fails while the command runs' in docs/majority-lost.md"
        )
    return ForceRefusal(ForceReason.NOT_INITIALIZED, text)


def _unfit_survivors(
    probes: Mapping[str, SurvivorProbe], members: Mapping[str, Member], survivors: Collection[str], target: str
) -> Iterable[ForceRefusal]:
    eligible = [name for name in sorted(survivors) if _may_become_primary(members, name, target)]
    for name in sorted(survivors):
        found = probes[name]
        if found.facts is None:
            yield ForceRefusal(
                ForceReason.SURVIVOR_SILENT, f"the controller of {name} does not answer: {found.facts_error}", name
            )
        if found.host_error:
            yield ForceRefusal(
                ForceReason.SURVIVOR_SILENT, f"the host of {name} does not answer: {found.host_error}", name
            )
        if name in eligible and found.mysql is None:
            yield ForceRefusal(
                ForceReason.SURVIVOR_SILENT, f"mysqld of {name} does not answer: {found.mysql_error}", name
            )
    if not eligible:
        text = "none of the survivors is a data member"
        if replicas := [name for name in sorted(survivors) if members[name].role is MemberRole.ASYNC]:
            text += f"; {' or '.join(f'`--to {name}`' for name in replicas)} promotes an async member"
        yield ForceRefusal(ForceReason.NO_TARGET, text)


def _unsound(data: Mapping[str, SurvivorProbe], names: Iterable[str], instead: str = "") -> Iterable[ForceRefusal]:
    """Explain why each member in `names` is refused: damaged or filtered data, or an unfinished CLONE."""
    for name in names:
        why = f"InnoDB of {name} reports damaged data ({data[name].damage}). To use the data anyway, add `--to {name}`"
        if data[name].unfit:
            without = f", or `--to {instead}` to go on without its last transactions" if instead else ""
            why = f"{name} is unfit: {data[name].unfit}. To use its data anyway, add `--to {name}`{without}"
        if data[name].is_half_copied:
            why = f"{name} has no usable data: a CLONE into it did not finish"
        yield ForceRefusal(ForceReason.UNSOUND_DATA, why, name)


def _better_but_damaged(chosen: str, held: Mapping[str, GTIDSet], damaged: Iterable[str]) -> Iterable[ForceRefusal]:
    """Refuse if a damaged member has transactions that `chosen` lacks."""
    for name in damaged:
        if name in held and (alone := held[name] - held[chosen]):
            why = (
                f"{chosen} lacks {alone.count()} transactions of {name}, but InnoDB of {name} reports damaged data. "
                f"`--to {chosen}` continues without these transactions. `--to {name}` continues with the damaged data"
            )
            yield ForceRefusal(ForceReason.UNSOUND_DATA, why, name)


def _damages(target: str, damaged: Mapping[str, str]) -> Iterable[str]:
    for name, said in damaged.items():
        what = "any unreadable data will be lost" if name == target else f"it is rebuilt from {target}"
        yield f"InnoDB of {name} reports damaged data ({said}): {what}"


def _unfitness(target: str, unfit: Mapping[str, str]) -> Iterable[str]:
    return [f"any rows that {target} lacks will be lost: {unfit[target]}"] if target in unfit else []


def _strangers(state: ClusterState, survivors: Collection[str]) -> Iterable[ForceRefusal]:
    """Refuse survivors that are in the inventory, but not members of the cluster.

    Otherwise `ForceMembers` would be rejected later."""
    for name in sorted(set(survivors) - set(state.members)) if state.members else ():
        yield ForceRefusal(ForceReason.UNKNOWN_MEMBER, f"{name} is not a member of {state.cluster}", name)


def _voters(probes: Mapping[str, SurvivorProbe], survivors: Collection[str]) -> tuple[str, ...]:
    """Return the voters in the newest Raft log of the `survivors`, or () if no log names any."""
    told = [facts for name in survivors if (facts := probes[name].facts) and facts.raft.voters]
    newest = max(told, key=lambda f: (f.state.incarnation, f.raft.term, f.raft.log_index), default=None)
    return newest.raft.voters if newest else ()


def _not_needed(
    members: Mapping[str, Member], voters: Collection[str], survivors: Collection[str], *, is_done: bool
) -> Iterable[ForceRefusal]:
    """Refuse `force-members` if the survivors can elect a leader without it.

    Case 1: the survivors are a majority of the members, and also of the Raft voters. (New members do not vote yet.)
    Case 2: an earlier `force-members` has finished (`is_done`), and every voter is a survivor."""
    without_a_vote = voters and len(set(survivors) & set(voters)) <= len(voters) // 2
    if len(survivors) > len(members) // 2 and not without_a_vote:
        text = f"{len(survivors)} of {len(members)} members are a majority: they continue without this command"
        yield ForceRefusal(ForceReason.NOT_NEEDED, text)
    elif is_done and voters and set(voters) <= set(survivors):
        text = "this command is not needed: the survivors accept writes, and they are the only voters"
        yield ForceRefusal(ForceReason.NOT_NEEDED, text)


def _excluded_that_answer(
    rules: ForceRules,
    members: Mapping[str, Member],
    probes: Mapping[str, SurvivorProbe],
    survivors: Collection[str],
    excluded: Collection[str],
    *,
    may_fence: bool,
) -> Iterable[ForceRefusal]:
    for name in excluded:
        found = probes.get(name, SurvivorProbe(host_error="not in the inventory"))
        if found.answers and (found.host_error or not may_fence):
            no_ssh = f", but not over SSH ({found.host_error})" if found.host_error else ""
            ways = " and ".join(found.answers)
            yield ForceRefusal(ForceReason.EXCLUDED_ANSWERS, f"{name} still answers over {ways}{no_ssh}", name)
            continue
        if found.answers:
            continue  # the member is fenced before the survivors continue
        for survivor in sorted(survivors):
            if why := _hears(rules, probes[survivor], members[name]):
                yield ForceRefusal(
                    ForceReason.EXCLUDED_ANSWERS, f"this command cannot reach {name}, but {survivor} {why}", name
                )


def _hears(rules: ForceRules, survivor: SurvivorProbe, member: Member) -> str:
    if survivor.facts is not None and member.name in survivor.facts.connected:
        return "hears its controller"
    return rules.hears_mysqld(survivor.mysql, member.mysql) if survivor.mysql and member.mysql else ""


def _choose(state: ClusterState, members: Mapping[str, Member], held: Mapping[str, GTIDSet]) -> str:
    """Choose the new primary. `held` maps each candidate to its GTID set.

    The best candidate has every transaction that the others have. If no such candidate exists, rank them by:
    (1) has `state.required_gtids`, so it is not known to lack data; (2) was the primary; (3) most transactions."""
    primary = state.last_primary
    complete = [m for m in held if all(other <= held[m] for other in held.values())]
    if complete:
        return min(complete, key=lambda m: (m != primary, m in state.drains, -members[m].priority, m))
    return max(held, key=lambda m: (state.required_gtids <= held[m], m == primary, held[m].count(), m))


def _known(state: ClusterState, probes: Mapping[str, SurvivorProbe], survivors: Collection[str]) -> GTIDSet:
    """Return all known transactions of the cluster, even those that no survivor has."""
    sets = [state.required_gtids]
    sets += [facts.primary_held for name in survivors if (facts := probes[name].facts)]
    sets += [seen.holds for found in probes.values() if (seen := found.mysql)]
    return reduce(GTIDSet.__or__, sets)


def _losses(
    rules: ForceRules,
    state: ClusterState,
    target: str,
    held: Mapping[str, GTIDSet],
    known: GTIDSet,
    *,
    forgetful: Collection[str],
) -> Iterable[str]:
    if missing := known - held[target]:
        yield f"{target} lacks {missing.count()} transactions that are known to have existed: {missing}"
    for other in held:
        if other != target and (alone := held[other] - held[target]):
            yield f"{other} has {alone.count()} transactions that {target} lacks. {other} is rebuilt without them"
    primary = state.last_primary
    reporters = [m for m in state.sync_set if m in held and m != primary and not state.lost_data(m, held[m])]
    testifying = [m for m in reporters if m not in forgetful]
    if target == primary and state.required_gtids <= held[target]:
        yield (
            f"{target} was the last known primary and has every write that it acknowledged. "
            "If another member became the primary later, that member's writes are lost"
        )
    elif (
        rules.proves_all_acknowledged(state, testifying)
        and target in reporters
        and state.required_gtids <= held[target]  # older acknowledged writes may have been only on the primary
        and all(held[m] <= held[target] for m in reporters)
    ):
        yield f"the survivors have every write that {primary} acknowledged. Writes on any newer primary are lost"
    elif rules.proves_all_acknowledged(state, reporters) and len(testifying) < len(reporters):
        names = ", ".join(m for m in reporters if m in forgetful)
        yield f"writes that {primary} acknowledged may be lost: about the last second before {names} lost power"
    else:
        yield f"writes that {primary} acknowledged may be lost, and their number is unknown"


# --- what `status` says -----------------------------------------------------------------------------


def continue_without(state: ClusterState, view: ClusterView, missing: Collection[str]) -> str:
    """Return the advice to give up the `missing` members with `raftctl force-members`.

    Return "" if that advice would be wrong or too early. That is so in three cases: the leader has just started,
    one of these members has a running mysqld, or no other data member reports to the leader."""
    survivors = [m for m in sorted(state.members) if m not in missing and view.report(state, m)]
    is_new = view.listening_seconds < state.settings.silence_deadline
    if is_new or not {*survivors} & {*state.data_members} or any(view.up(state, m) for m in missing):
        return ""
    return f". If a missing host is permanently lost, run `raftctl force-members {' '.join(survivors)}`"


def choose_data(state: ClusterState) -> str:
    """Return a hint for an error message: the user must choose which member's data to keep."""
    command = f"raftctl force-members {' '.join(sorted(state.members))} --to NAME"
    return f". Choose the member whose data you want to keep: `{command}`"
