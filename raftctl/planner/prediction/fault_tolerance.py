"""What `status` claims about the next faults: the answers of `explain`, for members, sets of them, and zones."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

import msgspec

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.settings.durability import stand_ins
from raftctl.cluster.settings.zones import by_zone, is_zoned
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.engines import rules_for
from raftctl.planner.evidence import witness
from raftctl.planner.evidence.rehearsal import failures_in
from raftctl.planner.evidence.trust import Use, distrust, lacking_rows
from raftctl.planner.prediction.explanation import ZoneExplanation, acknowledges, is_applying, why_not_ready
from raftctl.planner.prediction.forecast import forecast
from raftctl.planner.view import ClusterView, Seen, receives
from raftctl.reports.facts import STALLED_SECONDS, FaultTolerance, MemberFacts, MemberReport, MySQLState, ZoneTolerance
from raftctl.reports.observation import MySQLObservation
from raftctl.reports.witness_log import WitnessLog

replace = msgspec.structs.replace

_NEVER: Final = float("inf")
SETS_MAX: Final = 64  # each set takes some milliseconds, in the event loop of the leader


def predict_tolerance(state: ClusterState, view: ClusterView) -> FaultTolerance:
    """Return how many members and which zones may fail, whose loss would stop writes, and what is at risk."""
    return replace(_of_members(state, _essential_view(state, view)), zones=predict_zones(state, view))


def _of_members(state: ClusterState, view: ClusterView) -> FaultTolerance:
    primary = view.observation(state, state.primary)
    if primary is None:
        return FaultTolerance()
    at_risk = _at_risk(state, view, primary)
    if not _takes_writes(state, view):
        return FaultTolerance(transactions_at_risk=at_risk)
    rules = rules_for(state.engine)
    # Without automatic failover, no fault of the primary is tolerated. That is the operator's choice, and no defect.
    # But `raftctl failover` must be able to succeed.
    automatic = replace(state, paused=None, settings=replace(state.settings, failover_automatic=True))
    losses = {name: rules.explain_losses(automatic, view, (name,)) for name in _essential(state, view)}
    fatal = {name: loss.cause for name, loss in losses.items() if not loss.serving}
    return FaultTolerance(
        failures_tolerated=0 if fatal else _tolerated(state, view, at_least=int(state.is_failover_automatic)),
        single_points={name: cause for name, cause in fatal.items() if _should_survive(state, view, name)},
        transactions_at_risk=at_risk,
        forecast=forecast(automatic, view, (state.primary,)),
    )


def _takes_writes(state: ClusterState, view: ClusterView) -> bool:
    report = view.up(state, state.primary)
    if report is None or report.observation is None:
        return False
    return report.observation.writable and not (report.stall and report.stall.seconds >= STALLED_SECONDS)


def _essential(state: ClusterState, view: ClusterView) -> list[str]:
    """Return the members that have a part in elections or commits. The loss of any others changes nothing."""
    return sorted(state.members.keys() & {*(view.voters or state.voting_members), *state.data_members})


def _essential_view(state: ClusterState, view: ClusterView) -> ClusterView:
    return replace(view, members={m: view.members[m] for m in _essential(state, view) if m in view.members})


def tolerance_of_answers(
    state: ClusterState, facts: Mapping[str, MemberFacts], voters: tuple[str, ...]
) -> FaultTolerance:
    """Predict from the members' own answers. A member that is not in `facts` counts as lost."""
    members = {}
    for name, answer in facts.items():
        report = answer.report
        members[name] = Seen(report=report, age=0.0, receiving_age=0.0 if _follows(state, answer) else _NEVER)
    if state.primary in members:
        long_ago = GTIDSet()
        for answer in facts.values():
            if answer.state.primary == state.primary:
                long_ago |= answer.primary_long_ago
        earlier = _primary_earlier(state, facts)
        members[state.primary] = replace(members[state.primary], earlier=earlier, executed_long_ago=long_ago)
    return predict_tolerance(
        state, ClusterView(members, listening_seconds=_NEVER, version_seconds=_NEVER, voters=voters)
    )


def _follows(state: ClusterState, answer: MemberFacts) -> bool:
    return bool(state.primary) and receives(state, answer.report)


def _primary_earlier(state: ClusterState, facts: Mapping[str, MemberFacts]) -> MemberReport | None:
    """Return the primary's report, with the transactions that it had a second ago. None if it does not say."""
    answer = facts[state.primary]
    report, seen = answer.report, answer.report.observation
    if answer.executed_earlier is None or report.mysql is None or seen is None:
        return None
    return replace(
        report, mysql=replace(report.mysql, observation=replace(seen, gtid_executed=answer.executed_earlier))
    )


def _tolerated(state: ClusterState, view: ClusterView, *, at_least: int) -> int:
    """Return the largest number such that writes survive the loss of any set of that many members.

    After SETS_MAX sets, return the number that is proven so far."""
    rules, kinds, asked = rules_for(state.engine), _kinds(state, view), 0
    for size in range(at_least + 1, len(state.members) + 1):
        for lost in _sets(kinds, size):
            asked += 1
            if asked > SETS_MAX or not rules.explain_losses(state, view, lost).serving:
                return size - 1
    return 0


def _sets(kinds: Sequence[Sequence[str]], size: int) -> Iterator[tuple[str, ...]]:
    """Yield the sets of `size` members that take the first members of each kind."""
    if size == 0:
        yield ()
    elif size <= sum(map(len, kinds)):
        for taken in range(min(size, len(kinds[0])), -1, -1):
            yield from ((*kinds[0][:taken], *rest) for rest in _sets(kinds[1:], size - taken))


def _kinds(state: ClusterState, view: ClusterView) -> list[list[str]]:
    """Put interchangeable members together, so that one set stands for many.

    These are the voting replicas that are well, and the other voters without a part in commits. The replicas are in
    the order of succession: losing the first ones is the worst case. The primary is the first kind, because its loss
    is the most likely to stop writes. Replicas differ if only one is passive, or if commits depend on their zones."""
    voters = view.voters or state.voting_members
    reports = {m: view.up(state, m) for m in rules_for(state.engine).successors(state, view) if m in voters}
    well = [m for m, report in reports.items() if report and acknowledges(state, report) and not why_not_ready(report)]
    failed = {(m, source) for source in well for m in failures_in(state, view, source)}
    well = [m for m in well if not any(m in path for path in failed)]
    alike: dict[tuple[bool, str], list[str]] = {}
    for m in well:
        alike.setdefault((m in state.passive, state.members[m].zone if is_zoned(state) else ""), []).append(m)
    others = [m for m in _essential(state, view) if m not in (state.primary, *well)]
    votes = [m for m in others if m not in (*state.data_members, *stand_ins(state)) and view.report(state, m)]
    return [[state.primary], *alike.values(), votes, *([m] for m in others if m not in votes)]


def _should_survive(state: ClusterState, view: ClusterView, name: str) -> bool:
    """Whether the configuration promises that writes survive the loss of `name`, if all other members are well."""
    voters = len(set(state.voting_members) - (set(state.joining) - set(view.voters)))
    return rules_for(state.engine).should_survive(state, name, voters=voters)


# --- zones --------------------------------------------------------------------------------------------


def predict_zones(state: ClusterState, view: ClusterView) -> tuple[ZoneTolerance, ...]:
    """Say for each zone whether it can be lost. A member without a zone is taken to survive."""
    essential, found = set(_essential(state, view)), []
    answers: dict[object, ZoneExplanation] = {}  # one serves all zones that have only members without a vote
    for zone, names in by_zone(state.members.values()).items():
        kind = frozenset(essential.intersection(names)), _is_silent(state, view, names)
        if kind not in answers:
            answers[kind] = explain_zone(state, view, zone)
        found.append(ZoneTolerance(zone, names, answers[kind].can_be_lost, answers[kind].cause or None))
    return tuple(found)


def explain_zone(state: ClusterState, view: ClusterView, zone: str) -> ZoneExplanation:
    """Predict what happens if all hosts of `zone` are lost at once. It must have a member."""
    lost = by_zone(state.members.values())[zone]
    unknown = ZoneExplanation("", "zone", serving=False, outcome=(), zone=zone, members=lost)
    if state.phase is not Phase.STEADY or not _takes_writes(state, view):
        cause = "the cluster has no settled primary that accepts writes"
        return replace(unknown, outcome=(cause,), cause=cause)
    loss = rules_for(state.engine).explain_losses(state, _essential_view(state, view), lost)
    candidates = tuple(candidate for candidate in loss.candidates if candidate.name not in lost)
    found = replace(unknown, **msgspec.structs.asdict(replace(loss, member="", role="zone", candidates=candidates)))
    if not loss.serving:
        return found
    if cause := _why_divided(state, view, lost):
        return replace(unknown, outcome=(cause,), cause=cause)
    if _is_silent(state, view, lost):
        cause = "it may be lost already: none of its members reports"
    elif state.primary in lost and (why := _why_writes_are_lost(state, view, lost)):
        cause = f"acknowledged writes may be lost: {why}"
    return replace(found, outcome=(*loss.outcome, cause), cause=cause) if cause else replace(found, can_be_lost=True)


def _is_silent(state: ClusterState, view: ClusterView, names: Sequence[str]) -> bool:
    return not any(view.report(state, m) for m in names)


def _why_divided(state: ClusterState, view: ClusterView, lost: Sequence[str]) -> str:
    """One of the remaining voters must be in contact with all others. Today's leader may be their only link."""
    voters = view.voters or state.voting_members
    left = {m: report for m in voters if m not in lost and (report := view.report(state, m))}
    cut = [(m, other) for m, report in left.items() for other in report.unheard or () if other in left and other != m]
    if not cut or left.keys() - {m for link in cut for m in link}:
        return ""
    return f"the other controllers may find no leader: {cut[0][0]} does not hear {cut[0][1]}"


def _why_writes_are_lost(state: ClusterState, view: ClusterView, lost: Sequence[str]) -> str:
    """Return why a failover that succeeds may still lose writes, "" if it loses none."""
    report = view.members[state.primary].report
    seen = report.observation
    if state.settings.durability == "async":
        return "durability is async"
    if seen is None or not _commits_wait(state, seen):
        return f"commits on {state.primary} wait for no replica"
    if state.engine.traits.counts_acks and seen.semi_sync.waits_for < state.required_acks:
        return f"commits on {state.primary} wait for too few replicas"
    if report.unreplicated or report.fitness.unprotected:
        return f"some writes of {state.primary} reach no replica"
    # Each may have to take over. With semi-sync, one that would need a person's acceptance does not.
    successors = rules_for(state.engine).successors(state, view)
    may_take_over = state.sync_set if state.engine.traits.elects_primary else successors
    left = [successor for m in may_take_over if m not in lost and (successor := view.up(state, m))]
    return next((lacks for successor in left if (lacks := lacking_rows(state, successor))), "")


# --- transactions at risk -----------------------------------------------------------------------------


def _at_risk(state: ClusterState, view: ClusterView, primary: MySQLObservation) -> int | None:
    """Count the committed transactions that no member has that could take over from the primary.

    The members are observed at different moments, so under load the primary always seems to have more. That does not
    count while commits wait for replicas, and a member that can take over keeps up with the primary.
    Returns None if all depends on an absent member, and nobody knows what that one has."""
    if unreplicated := view.members[state.primary].report.unreplicated:
        return unreplicated.count()
    if (log := witness.present_log(state, view)) and not log.forgot and _commits_wait(state, primary):
        others = [m for m in state.data_members if m != state.primary and not _has_lost_its_copy(state, view, m)]
        # A log is no copy. It helps only a member that has everything from before it.
        return min((_lacks_before(state, view, m, log) for m in others), default=primary.gtid_executed.count())
    successors = rules_for(state.engine).successors(state, view)
    safe = GTIDSet()
    for name in state.data_members:
        if name != state.primary:
            safe |= _kept_on(state, view, name, is_successor=name in successors)
    following = [m for m in successors if m not in state.passive and acknowledges(state, view.up(state, m))]
    if following and _commits_wait(state, primary):
        earlier = view.members[state.primary].earlier
        had = earlier.observation if earlier else None
        # If no other replica can acknowledge, each commit has waited for one of these members.
        readers = len(primary.group.members) - 1 if primary.group else primary.semi_sync.clients
        alone = readers <= len(following) and set(following) == set(state.acknowledgers)
        if alone or (had is not None and had.gtid_executed <= safe):
            return 0
    return _beyond(state, view, primary, safe)


def _beyond(state: ClusterState, view: ClusterView, primary: MySQLObservation, safe: GTIDSet) -> int | None:
    """Count the primary's transactions that are not `safe`. Absent members may have more than that set says."""
    replicas = [m for m in state.data_members if m != state.primary]
    away = [m for m in replicas if _is_away(state, view, m)]
    if _have_acknowledged_all(state, view, primary, [*away, *(m for m in replicas if _lacks_space(state, view, m))]):
        return 0
    return None if away and not safe else (primary.gtid_executed - safe).count()


def _is_away(state: ClusterState, view: ClusterView, name: str) -> bool:
    """Whether the member's host or mysqld does not answer, and nothing speaks against its data."""
    return view.observation(state, name) is None and not _has_lost_its_copy(state, view, name)


def _lacks_space(state: ClusterState, view: ClusterView, name: str) -> bool:
    """Whether the member's disk is full, and nothing speaks against its data. It keeps what it has acknowledged."""
    report = view.up(state, name)
    return bool(report and report.mysql and report.mysql.disk_full) and not _has_lost_its_copy(state, view, name)


def _have_acknowledged_all(
    state: ClusterState, view: ClusterView, primary: MySQLObservation, names: Sequence[str]
) -> bool:
    """Whether each commit has waited for the disk of one of these members."""
    is_on_disk = state.engine.traits.counts_acks and state.settings.acknowledge_from == "disk"
    are_all = bool(state.acknowledgers) and set(state.acknowledgers) <= set(names) and state.stand_in is None
    connected = sum(receives(state, view.up(state, m)) for m in state.acknowledgers)
    return is_on_disk and are_all and _commits_wait(state, primary) and primary.semi_sync.clients <= connected


def _has_lost_its_copy(state: ClusterState, view: ClusterView, name: str) -> bool:
    """Whether this member could not take a witness's log over. One that is merely away keeps what it had."""
    report = view.members[name].report if name in view.members else None
    if report is None or report.mysql is None:
        return name in state.joining or name in state.rebuilds
    is_empty = name in state.joining and not state.required_gtids <= report.transactions
    return is_empty or report.mysql.state is MySQLState.REBUILDING or distrust(report, Use.FAILOVER) is not None


def _lacks_before(state: ClusterState, view: ClusterView, name: str, log: WitnessLog) -> int:
    """Count what this member lacks, and the log cannot give it. The log begins where an absent member has stopped."""
    report = view.up(state, name)
    return ((state.required_gtids | log.start) - log.logged - report.transactions).count() if report else 0


def _commits_wait(state: ClusterState, primary: MySQLObservation) -> bool:
    if primary.group is not None and primary.group.members:
        return primary.group.has_majority
    return state.required_acks > 0 and primary.semi_sync.waits_for > 0


def _kept_on(state: ClusterState, view: ClusterView, name: str, *, is_successor: bool) -> GTIDSet:
    """Return the transactions that are safe on this member.

    A member that has dropped out keeps what it applied before. Nothing counts on a member whose data are in doubt, or
    that replicates and still cannot take over."""
    known = view.members.get(name)
    report = known.report if known else None
    seen = report.observation if report else None
    if known and seen is None and not known.report.unfit and _is_away(state, view, name):
        return known.last_executed
    if report is None or report.mysql is None or seen is None or report.unfit:
        return GTIDSet()
    if is_successor:
        return seen.holds
    mysql = report.mysql
    in_doubt = mysql.errant_writes or mysql.damage or mysql.incomplete or mysql.state is MySQLState.REBUILDING
    is_replica = view.up(state, name) is not None and mysql.state is MySQLState.REPLICA
    replicates = is_replica and receives(state, report) and is_applying(report)
    return GTIDSet() if in_doubt or replicates else seen.gtid_executed
