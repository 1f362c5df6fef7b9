"""Plan `raftctl force-members`: continue after the majority is lost (rule R10).

The operator names the survivors. All other members are excluded. The plan says who becomes primary and what is lost.
Naming members that do not vote promotes them (`region.py`). Those that are not named only go on as readers.

raftctl cannot prove that an excluded member is gone, so the operator must confirm it. If an excluded member still
answers, the plan is refused. Exception: with `--fence`, raftctl may stop that member's mysqld over SSH."""

from __future__ import annotations

import enum
from collections.abc import Collection, Iterable, Mapping
from typing import Final, NamedTuple, Protocol

import msgspec

from raftctl.advice import Advice, Command
from raftctl.cluster.apply import swapped
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState, Member, MemberRole, Phase
from raftctl.planner.disaster.copies import Copies, plan_copies
from raftctl.planner.disaster.region import GROUP_MEMBERS_MAX, Swap, plan_swap
from raftctl.planner.disaster.survivor_probe import SurvivorProbe
from raftctl.planner.evidence.witness import log_in
from raftctl.planner.view import ClusterView
from raftctl.reports.facts import MemberReport, MySQLState
from raftctl.reports.observation import MySQLObservation
from raftctl.reports.witness_log import WitnessLog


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


class ForcePlan(msgspec.Struct, frozen=True, kw_only=True):
    """What `raftctl force-members` will do. `target` becomes the primary.

    `replicas`: the other surviving data members. `fence`: excluded members that still answer and must be fenced first.
    `lost`: the known transactions that `target` lacks. `losses`: text for the operator, one line per possible loss.
    `readers`: members without a vote that are neither survivors nor excluded."""

    cluster: str
    incarnation: int
    epoch: int
    survivors: tuple[str, ...]
    replicas: tuple[str, ...]
    excluded: tuple[str, ...]
    fence: tuple[str, ...]
    target: str
    target_gtids: GTIDSet
    lost: GTIDSet
    losses: tuple[str, ...]
    readers: tuple[str, ...] = ()
    swap: Swap = Swap()
    copies: Copies = Copies()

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

        `reports` come from the members whose mysqlds answer and could become the primary, and from witnesses."""

    def proves_all_acknowledged(self, state: ClusterState, replicas: Collection[str]) -> bool:
        """Whether `replicas` together surely have every write that the last primary acknowledged."""


class _Candidates(NamedTuple):
    """The survivors that could become the primary, by the state of their data. Each is a part of the one before it."""

    running: dict[str, MySQLObservation]  # mysqld answers
    held: dict[str, GTIDSet]  # its GTIDs count, because no CLONE is half done
    sound: dict[str, GTIDSet]  # neither damaged nor unfit


def _sift(eligible: list[str], probes: Mapping[str, SurvivorProbe]) -> _Candidates:
    running = {m: seen for m in eligible if (seen := probes[m].mysql)}
    held = {m: seen.holds for m, seen in running.items() if not probes[m].is_half_copied}
    sound = {m: gtids for m, gtids in held.items() if not (probes[m].damage or probes[m].flaw)}
    return _Candidates(running, held, sound)


class _Survey:
    """What the probes say about the cluster, and whom `force-members` would promote: `chosen`, "" if nobody."""

    def __init__(
        self,
        rules: ForceRules,
        members: Mapping[str, Member],
        probes: Mapping[str, SurvivorProbe],
        survivors: Collection[str],
        target: str,
        may_fence: bool,
    ) -> None:
        self.rules, self.probes, self.target, self.may_fence = rules, probes, target, may_fence
        self.survivors = tuple(sorted(survivors))
        self.answers = {m: facts for m in self.survivors if (facts := probes[m].facts)}
        self.voters = _voters(probes, survivors)
        states = (facts.state for facts in self.answers.values())
        self.state = max(states, key=lambda state: (state.incarnation, state.version), default=ClusterState())
        self.members = {**members, **self.state.members}
        self.non_voters = {m for m, member in self.members.items() if not member.should_vote}
        self.readers = {m for m in self.non_voters - set(survivors) if _only_follows(self.state, probes.get(m))}
        self.excluded = tuple(sorted(set(self.members) - set(survivors) - self.readers))
        self.fence = tuple(m for m in self.excluded if m in probes and probes[m].answers)
        self.serving = [m for m, found in probes.items() if _accepts_writes(self.state, m, found.mysql)]
        self.eligible = [m for m in self.survivors if _may_become_primary(self.members, m, target)]
        self.running, self.held, self.sound = _sift(self.eligible, probes)
        self.still_serving = [m for m in self.serving if m in self.held]
        self.chosen = target or next(iter(self.still_serving), "") or _choose(self)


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
    survey = _Survey(rules, members, probes, survivors, target, may_fence)
    return [refusal for check in _CHECKS for refusal in check(survey)] or _plan(survey)


def judge_again(
    rules: ForceRules, members: Mapping[str, Member], probes: Mapping[str, SurvivorProbe], plan: ForcePlan
) -> list[ForceRefusal]:
    """Return a refusal for each excluded member that has come back since `plan` was made.

    The caller must probe the excluded hosts again, directly. The surviving controllers are stopped and cannot help."""
    silent = [m for m in plan.excluded if m in members and m not in plan.fence]
    listeners = (*plan.survivors, *plan.readers)
    return list(_excluded_that_answer(rules, members, probes, listeners, silent, may_fence=False))


def _accepts_writes(state: ClusterState, name: str, seen: MySQLObservation | None) -> bool:
    """Whether `name` is a primary that still accepts writes.

    If `raftctl force-members` keeps this member, it must stay the primary. Other members may lack its
    latest writes. Also, promoting another member would give two writable primaries for some seconds."""
    if seen is None or seen.group is None:
        return seen is not None and seen.accepts_writes and name == state.last_primary
    return seen.group.is_primary and seen.group.has_majority


def _only_follows(state: ClusterState, found: SurvivorProbe | None) -> bool:
    """Whether nothing shows that a member without a vote in `state` has got one since, or follows a second cluster."""
    if found is None:
        return True
    if found.mysql_answers and found.facts is None and found.mysql is None:
        return False  # it runs, and nobody can tell as what
    own = found.facts.state if found.facts else state
    is_rival = own.incarnation >= state.incarnation and own.branch != state.branch
    return not (found.votes or is_rival or (found.mysql and found.mysql.accepts_writes))


def _may_become_primary(members: Mapping[str, Member], name: str, target: str) -> bool:
    """Whether this member can become the primary.

    An async member never acknowledged any write, so one that votes qualifies only as the operator's `target`."""
    role = members[name].role
    return role is MemberRole.DATA or (role is MemberRole.ASYNC and (name == target or not members[name].vote))


def _choose(survey: _Survey) -> str:
    """Choose the new primary among the sound members.

    The best candidate has every transaction that the others have. If no such candidate exists, rank them by:
    (1) has `state.required_gtids`, so it is not known to lack data; (2) was the primary; (3) most transactions."""
    state, members, held, primary = survey.state, survey.members, survey.sound, survey.state.last_primary
    complete = [m for m in held if all(other <= held[m] for other in held.values())]
    if complete:
        avoided = {m: (m in survey.non_voters, survey.probes[m].delay_seconds, m in state.drains) for m in complete}
        return min(complete, key=lambda m: (m != primary, avoided[m], -members[m].priority, m))
    return max(held, key=lambda m: (state.required_gtids <= held[m], m == primary, held[m].count(), m), default="")


def _voters(probes: Mapping[str, SurvivorProbe], survivors: Collection[str]) -> tuple[str, ...]:
    """Return the voters in the newest Raft log of the `survivors`, or () if no log names any."""
    told = [facts for name in survivors if (facts := probes[name].facts) and facts.raft.voters]
    newest = max(told, key=lambda f: (f.state.incarnation, f.raft.term, f.raft.log_index), default=None)
    return newest.raft.voters if newest else ()


# --- the checks ---------------------------------------------------------------------------------------


def _is_needed(survey: _Survey) -> Iterable[ForceRefusal]:
    """Refuse `force-members` if the survivors can elect a leader and accept writes without it.

    Case 1: the survivors are a majority of the voting members, and also of the Raft voters. (New ones vote later.)
    Case 2: an earlier `force-members` has finished (`is_done`), and every voter is a survivor."""
    reports = {m: report for m in survey.held if (report := _current_report(survey.probes[m]))}
    reports |= {m: facts.report for m, facts in survey.answers.items() if facts.report.witness_log}
    works = survey.serving or survey.rules.continues_by_itself(survey.state, reports)
    keeps_primary = set(survey.serving) <= set(survey.survivors)
    if not works or (keeps_primary and _has_rival(survey)) or _old_region_runs(survey):
        return
    voters, members = set(survey.voters), survey.members.keys() - survey.non_voters
    answering = set(survey.answers)
    is_done = survey.serving and not survey.fence and len({f.state.branch for f in survey.answers.values()}) == 1
    without_a_vote = voters and len(answering & voters) <= len(voters) // 2
    if (count := len(answering & members)) > len(members) // 2 and not without_a_vote:
        text = f"{count} of {len(members)} members are a majority: they continue without this command"
        yield ForceRefusal(ForceReason.NOT_NEEDED, text)
    elif is_done and voters and voters <= answering:
        text = "this command is not needed: the survivors accept writes, and they are the only voters"
        yield ForceRefusal(ForceReason.NOT_NEEDED, text)


def _current_report(found: SurvivorProbe) -> MemberReport | None:
    """Return the controller's report, updated with what mysqld itself told the probe."""
    if found.facts is None or found.facts.report.mysql is None:
        return None
    mysql = msgspec.structs.replace(found.facts.report.mysql, state=MySQLState.FENCED, observation=found.mysql)
    return msgspec.structs.replace(found.facts.report, mysql=mysql)


def _has_rival(survey: _Survey) -> bool:
    """Whether an excluded member belongs to a second cluster, made by `force-members`.

    Both clusters may accept writes. The operator must be allowed to end this, even if this cluster has a majority."""
    others = [found.facts.state for m in survey.excluded if (found := survey.probes.get(m)) and found.facts]
    return any(
        other.incarnation >= survey.state.incarnation and other.branch != survey.state.branch for other in others
    )


def _old_region_runs(survey: _Survey) -> bool:
    """Whether a member that has lost its vote to a promoted region has not heard of that. `--fence` must stop it."""
    told = (survey.probes[m].facts for m in survey.fence if m in survey.non_voters)
    return any(facts and facts.state.incarnation < survey.state.incarnation for facts in told)


def _survivors_answer(survey: _Survey) -> Iterable[ForceRefusal]:
    for name in survey.survivors:
        found = survey.probes[name]
        for part, is_silent, error in (
            ("the controller", found.facts is None, found.facts_error),
            ("the host", bool(found.host_error), found.host_error),
            ("mysqld", name in survey.eligible and found.mysql is None, found.mysql_error),
        ):
            if is_silent:
                yield ForceRefusal(ForceReason.SURVIVOR_SILENT, f"{part} of {name} does not answer: {error}", name)


def _data_member_survives(survey: _Survey) -> Iterable[ForceRefusal]:
    if not survey.eligible:
        text = "none of the survivors is a data member"
        if replicas := [name for name in survey.survivors if survey.members[name].role is MemberRole.ASYNC]:
            text += f"; {' or '.join(f'`--to {name}`' for name in replicas)} promotes an async member"
        if readers := [name for name in sorted(survey.readers) if survey.members[name].mysql]:
            text += f"; to promote {' or '.join(readers)}, name it too"
        yield ForceRefusal(ForceReason.NO_TARGET, text)


def _cluster_exists(survey: _Survey) -> Iterable[ForceRefusal]:
    if not survey.answers or survey.state.phase is not Phase.UNINITIALIZED:
        return
    text = "the survivors belong to no cluster: run `raftctl bootstrap` to create one"
    # A controller that knows no voters waits for a copy of the Raft log, not for bootstrap.
    if waiting := [facts.node for facts in survey.answers.values() if not facts.raft.voters]:
        text = (
            f"the Raft log has not reached {', '.join(waiting)} yet. Start the other hosts that you named in the last "
            "`force-members` command: one of them has the log. If that host is permanently lost, see "
            "the paragraph 'A host fails while the command runs' in docs/operate/recovery.md"
        )
    yield ForceRefusal(ForceReason.NOT_INITIALIZED, text)


def _survivors_are_members(survey: _Survey) -> Iterable[ForceRefusal]:
    """Refuse survivors that are only in the inventory. Otherwise `ForceMembers` would be rejected later."""
    for name in survey.survivors:
        if survey.state.members and name not in survey.state.members:
            yield ForceRefusal(ForceReason.UNKNOWN_MEMBER, f"{name} is not a member of {survey.state.cluster}", name)


def _excluded_are_gone(survey: _Survey) -> Iterable[ForceRefusal]:
    listeners = (*survey.survivors, *survey.readers)
    return _excluded_that_answer(
        survey.rules, survey.members, survey.probes, listeners, survey.excluded, may_fence=survey.may_fence
    )


def _excluded_that_answer(
    rules: ForceRules,
    members: Mapping[str, Member],
    probes: Mapping[str, SurvivorProbe],
    listeners: Collection[str],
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
        for listener in sorted(probes.keys() & listeners):
            if why := _hears(rules, probes[listener], members[name]):
                yield ForceRefusal(
                    ForceReason.EXCLUDED_ANSWERS, f"this command cannot reach {name}, but {listener} {why}", name
                )


def _hears(rules: ForceRules, survivor: SurvivorProbe, member: Member) -> str:
    if survivor.facts is not None and member.name in survivor.facts.connected:
        return "hears its controller"
    return rules.hears_mysqld(survivor.named(survivor.mysql), member.mysql) if survivor.mysql and member.mysql else ""


def _data_are_usable(survey: _Survey) -> Iterable[ForceRefusal]:
    """Only the operator may choose a damaged or unfit member, and nobody one with an unfinished CLONE."""
    target = survey.target
    if target and target not in survey.running:
        yield ForceRefusal(ForceReason.NO_TARGET, f"{target} is not a surviving member with data", target)
    elif target and target not in survey.held:
        yield from _unsound(survey.probes, [target])
    elif not target and not survey.sound:
        yield from _unsound(survey.probes, survey.running)


def _unsound(probes: Mapping[str, SurvivorProbe], names: Iterable[str], instead: str = "") -> Iterable[ForceRefusal]:
    """Explain why each member in `names` is refused: damaged or filtered data, or an unfinished CLONE."""
    for name in names:
        why = (
            f"InnoDB of {name} reports damaged data ({probes[name].damage}). To use the data anyway, add `--to {name}`"
        )
        if probes[name].flaw:
            without = f", or `--to {instead}` to go on without its last transactions" if instead else ""
            why = f"{name} is unfit: {probes[name].flaw}. To use its data anyway, add `--to {name}`{without}"
        if probes[name].is_half_copied:
            why = f"{name} has no usable data: a CLONE did not finish, or it lost power in a catch-up"
        yield ForceRefusal(ForceReason.UNSOUND_DATA, why, name)


def _writable_primary_stays(survey: _Survey) -> Iterable[ForceRefusal]:
    target, serving = survey.target, survey.still_serving
    if target and serving and target not in serving:
        text = f"{serving[0]} accepts writes: continue with it, and run `raftctl switchover --to {target}` afterwards"
        yield ForceRefusal(ForceReason.NO_TARGET, text, target)


def _no_unsound_member_is_ahead(survey: _Survey) -> Iterable[ForceRefusal]:
    """The operator must choose if an unfit or damaged member has transactions that the chosen one lacks."""
    chosen, held, probes = survey.chosen, survey.held, survey.probes
    if survey.target or not chosen:
        return
    ahead = {m: alone for m in held if (alone := held[m] - held[chosen])}
    yield from _unsound(probes, [m for m in ahead if probes[m].flaw], instead=chosen)
    for name, alone in ahead.items():
        if probes[name].damage:
            why = (
                f"{chosen} lacks {alone.count()} transactions of {name}, but InnoDB of {name} reports damaged data. "
                f"`--to {chosen}` continues without these transactions. `--to {name}` continues with the damaged data"
            )
            yield ForceRefusal(ForceReason.UNSOUND_DATA, why, name)


_CHECKS: Final = (  # in the order in which the operator reads their refusals
    _is_needed,
    _survivors_answer,
    _data_member_survives,
    _cluster_exists,
    _survivors_are_members,
    _excluded_are_gone,
    _data_are_usable,
    _writable_primary_stays,
    _no_unsound_member_is_ahead,
)


# --- the plan -----------------------------------------------------------------------------------------


def _plan(survey: _Survey) -> ForcePlan:
    chosen, swap = survey.chosen, _swap(survey)
    lost = _known(survey) - survey.held[chosen]
    # An excluded member may have a higher incarnation, if somebody ran `force-members` with other survivors.
    latest = max(found.facts.state.incarnation for found in survey.probes.values() if found.facts)
    return ForcePlan(
        cluster=survey.state.cluster,
        incarnation=latest + 1,
        epoch=survey.state.epoch + 1,
        survivors=survey.survivors,
        replicas=tuple(m for m in survey.survivors if survey.members[m].role is MemberRole.DATA and m != chosen),
        excluded=survey.excluded,
        fence=survey.fence,
        target=chosen,
        target_gtids=survey.held[chosen],
        lost=lost,
        losses=tuple(_losses(survey, lost)),
        readers=tuple(sorted(survey.readers)),
        swap=swap,
        copies=_copies(survey, swap),
    )


def _copies(survey: _Survey, swap: Swap) -> Copies:
    """Writes must not wait for a survivor that cannot join by itself.

    A primary that still accepts writes outruns `target_gtids`. So its k rises only by the usual proof (rule R6)."""
    state, probes = survey.state, survey.probes
    members = state.members | {m.name: m for m in (*swap.promoted, *swap.demoted)}
    members[survey.chosen] = swapped(members[survey.chosen], vote=True)
    after = msgspec.structs.replace(state, members=members, settings=swap.settings or state.settings, retiring=())
    troubled = [m for m, facts in survey.answers.items() if (log := facts.report.witness_log) and _is_broken(log)]
    able = [m for m in survey.survivors if not (probes[m].unfit or probes[m].damage or m in troubled)]
    copies = plan_copies(after, survey.chosen, able)
    return msgspec.structs.replace(copies, acks=0, witness="") if survey.chosen in survey.still_serving else copies


def _is_broken(log: WitnessLog) -> bool:
    """A witness that its own log has filled gets a new one."""
    return bool(log.trouble) and not (log.is_full and log.size_bytes)


def _swap(survey: _Survey) -> Swap:
    """Give the lost members' votes to the survivors that have none. A delayed or filtered replica stays what it is."""
    state, chosen, probes = survey.state, survey.chosen, survey.probes
    named = sorted(survey.non_voters & set(survey.survivors), key=lambda m: (m != chosen, m))
    data = [
        m for m in named if m == chosen or (m in survey.running and not (probes[m].unfit or probes[m].delay_seconds))
    ]
    if not data:
        return Swap()
    if not state.engine.traits.uses_channel:
        data = data[: GROUP_MEMBERS_MAX - len(set(state.data_members) & set(survey.survivors))]
    witnesses = [m for m in named if survey.members[m].role is MemberRole.WITNESS]
    lost = [m for m in survey.excluded if m in state.members and m not in survey.non_voters]
    return plan_swap(state, promoted=(*data, *witnesses), demoted=lost)


def _known(survey: _Survey) -> GTIDSet:
    """Return all known transactions of the cluster, even those that no survivor has."""
    told = [facts.primary_held for facts in survey.answers.values()]
    seen = [found.mysql.holds for found in survey.probes.values() if found.mysql]
    return GTIDSet.union_of([survey.state.required_gtids, *told, *seen, _only_in_the_log(survey) or GTIDSet()])


def _only_in_the_log(survey: _Survey) -> GTIDSet | None:
    """Return what the witness that stands in has, and the new primary lacks. None if that witness cannot tell."""
    state = survey.state
    if state.stand_in is None or survey.chosen in survey.still_serving:
        return GTIDSet()
    found = survey.probes.get(state.stand_in.witness)
    log = log_in(state, found.facts.report) if found and found.facts else None
    return log.logged - survey.held[survey.chosen] if log else None


def _about_the_log(survey: _Survey) -> Iterable[str]:
    if survey.state.stand_in is None:
        return
    name, target, logged = survey.state.stand_in.witness, survey.chosen, _only_in_the_log(survey)
    if logged is None and target != survey.state.last_primary:
        yield f"{name} has stood in for a replica, and cannot tell what its log has. That log is given up"
    elif logged:
        yield f"the log on {name} has {logged.count()} acknowledged transactions that {target} lacks. They are given up"


def _losses(survey: _Survey, lost: GTIDSet) -> Iterable[str]:
    target, held = survey.chosen, survey.held
    if lost:
        yield f"{target} lacks {lost.count()} transactions that are known to have existed: {lost}"
    yield from _about_the_log(survey)
    for other in held:
        if alone := held[other] - held[target]:
            yield f"{other} has {alone.count()} transactions that {target} lacks. {other} is rebuilt without them"
    for name, found in survey.probes.items():
        if name in survey.readers and found.mysql and (alone := found.mysql.holds - held[target]):
            yield f"{name} has {alone.count()} transactions that {target} lacks. To keep them, name {name} too"
    if silent := ", ".join(m for m, found in survey.probes.items() if m in survey.readers and not found.answers):
        yield f"no answer from {silent}. Make sure that no primary runs there: its writes would never be merged"
    if delay := survey.probes[target].delay_seconds:
        yield f"{target} loses its delay of {delay} s. Writes wait until it has applied all that it has received"
    yield _about_acknowledged_writes(survey)
    for name in survey.running:
        if said := survey.probes[name].damage:
            what = "any unreadable data will be lost" if name == target else f"it is rebuilt from {target}"
            yield f"InnoDB of {name} reports damaged data ({said}): {what}"
    if flaw := survey.probes[target].flaw:
        yield f"any rows that {target} lacks will be lost: {flaw}"


def _about_acknowledged_writes(survey: _Survey) -> str:
    rules, state, target, held = survey.rules, survey.state, survey.chosen, survey.held
    primary = state.last_primary
    reporters = [m for m in state.sync_set if m in held and m != primary and not state.lost_data(m, held[m])]
    testifying = [m for m in reporters if not survey.probes[m].forgot]
    if target == primary and state.required_gtids <= held[target]:
        return (
            f"{target} was the last known primary and has every write that it acknowledged. "
            "If another member became the primary later, that member's writes are lost"
        )
    if (
        rules.proves_all_acknowledged(state, testifying)
        and target in reporters
        and state.required_gtids <= held[target]  # older acknowledged writes may have been only on the primary
        and all(held[m] <= held[target] for m in reporters)
    ):
        return f"the survivors have every write that {primary} acknowledged. Writes on any newer primary are lost"
    if rules.proves_all_acknowledged(state, reporters) and len(testifying) < len(reporters):
        names = ", ".join(m for m in reporters if m not in testifying)
        return f"writes that {primary} acknowledged may be lost: about the last second before {names} lost power"
    return f"writes that {primary} acknowledged may be lost, and their number is unknown"


# --- what `status` says -----------------------------------------------------------------------------


def continue_without(state: ClusterState, view: ClusterView, missing: Collection[str]) -> str:
    """Return the advice to give up the `missing` members with `raftctl force-members`.

    Return "" if that advice would be wrong or too early. That is so in three cases: the leader has just started,
    one of these members has a running mysqld, or no other data member reports to the leader."""
    survivors = [m for m in state.voting_members if m not in missing and view.report(state, m)]
    is_new = view.listening_seconds < state.settings.silence_deadline
    if is_new or not {*survivors} & {*state.data_members} or any(view.up(state, m) for m in missing):
        return ""
    return Advice(". If a missing host is permanently lost, run ", Command(f"force-members {' '.join(survivors)}"))


def choose_data(state: ClusterState) -> str:
    """Return a hint for an error message: the user must choose which member's data to keep."""
    command = Command(f"force-members {' '.join(state.voting_members)} --to NAME")
    return Advice(". Choose the member whose data you want to keep: ", command)
