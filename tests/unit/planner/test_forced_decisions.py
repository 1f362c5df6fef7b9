"""Forced membership (rule R10): refusals, the new primary, and reported losses."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from raftctl.cluster.state import ClusterState, Engine, MemberRole, Phase
from raftctl.planner.disaster.forced import ForcePlan, ForceReason, judge_force
from raftctl.planner.disaster.survivor_probe import SurvivorProbe
from raftctl.planner.engines import rules_for
from raftctl.reports.facts import MySQLState
from raftctl.reports.observation import ReceiverState
from tests.support.builders.member_facts import cluster_state, facts, gtids, member, primary_mysqld, replica_mysqld

SILENT = SurvivorProbe(facts_error="no answer", mysql_error="no answer", host_error="no route")
MEMBERS = {name: member(name) for name in ("db1", "db2", "db3")}
SEMI_SYNC = rules_for(Engine.SEMI_SYNC)


def alive(
    name: str, *, executed: int = 100, state: ClusterState | None = None, writable: bool = False, **changes: Any
) -> SurvivorProbe:
    """A survivor whose controller, mysqld and host answer.

    db1 is the primary of a cluster with k = 1. Without a majority it is read-only."""
    state = state or cluster_state()
    mysql = primary_mysqld(executed=executed) if name == "db1" else replica_mysqld(name=name, executed=executed)
    closed = {"read_only": not writable, "super_read_only": not writable}
    seen = msgspec.structs.replace(mysql.observation, channel=None, **closed)
    told = facts(name=name, state=state, leader="", mysql=mysql)
    told = msgspec.structs.replace(told, **({"connected": ()} | changes))
    return SurvivorProbe(facts=told, mysql=seen, mysql_answers=True)


def judged(survivors: dict[str, SurvivorProbe], **arguments: Any) -> ForcePlan:
    plan = judge_force(
        SEMI_SYNC, MEMBERS, dict.fromkeys(MEMBERS, SILENT) | survivors, survivors=list(survivors), **arguments
    )
    assert isinstance(plan, ForcePlan), plan
    return plan


def reasons(probes: dict[str, SurvivorProbe], *survivors: str, **arguments: Any) -> set[tuple[ForceReason, str]]:
    refusals = judge_force(
        SEMI_SYNC, MEMBERS, dict.fromkeys(MEMBERS, SILENT) | probes, survivors=survivors, **arguments
    )
    assert isinstance(refusals, list), refusals
    return {(refusal.reason, refusal.member) for refusal in refusals}


# --- plans ------------------------------------------------------------------------------------------


def test_a_surviving_primary_stays_primary_and_has_all_its_acknowledged_writes() -> None:
    plan = judged({"db1": alive("db1")})
    assert (plan.target, plan.target_gtids, plan.known_lost) == ("db1", gtids(100), 0)
    assert (plan.incarnation, plan.epoch, plan.excluded, plan.fence) == (2, 5, ("db2", "db3"), ())
    assert "has every write that it acknowledged" in plan.losses[-1]


@pytest.mark.parametrize(("writable", "acks"), [(False, 1), (True, 0)])
def test_k_is_set_only_if_the_certificate_has_every_acknowledged_write(writable: bool, acks: int) -> None:
    state = cluster_state(data=("db1", "db2", "db3", "db4", "db5"), required_acks=2)
    survivors = {"db1": alive("db1", state=state, writable=writable), "db2": alive("db2", state=state)}
    copies = judged(survivors).copies
    assert (copies.acks, "only on the primary" in copies.warnings[0]) == (acks, writable)


def test_a_surviving_replica_may_lack_known_transactions_of_the_primary() -> None:
    plan = judged({"db2": alive("db2", executed=90, primary_held=gtids(100))})
    assert (plan.target, plan.target_gtids, plan.known_lost) == ("db2", gtids(90), 10)
    assert "their number is unknown" in plan.losses[-1]


def test_missing_transactions_of_the_required_gtids_are_reported_as_lost() -> None:
    plan = judged({"db2": alive("db2", executed=90, state=cluster_state(required_gtids=gtids(95)))})
    assert plan.known_lost == 5


def test_received_transactions_count_before_they_are_applied() -> None:
    mysql = replica_mysqld(name="db2", executed=90, received=100, receiver=ReceiverState.OFF).observation
    plan = judged({"db2": msgspec.structs.replace(alive("db2", primary_held=gtids(100)), mysql=mysql)})
    assert (plan.target_gtids, plan.known_lost) == (gtids(100), 0)


def test_enough_replicas_of_the_sync_set_have_everything() -> None:
    """With k = 4, any of five members besides the primary has all acknowledged writes."""
    names = tuple(f"db{n}" for n in range(1, 6))
    state = cluster_state(data=names, required_acks=4)
    probes = dict.fromkeys(names, SILENT) | {m: alive(m, state=state) for m in ("db2", "db3")}
    members = {name: member(name) for name in names}
    plan = judge_force(SEMI_SYNC, members, probes, survivors=["db2", "db3"])
    assert isinstance(plan, ForcePlan)
    assert "the survivors have every write" in plan.losses[-1]


def test_a_replica_that_was_installed_again_proves_nothing() -> None:
    """With k = 3, any two of five members besides the primary have all acknowledged writes."""
    state = cluster_state(data=tuple(FIVE), required_acks=3, required_gtids=gtids(50), held={"db3": gtids(50)})
    for executed, said in ((100, "the survivors have every write"), (0, "their number is unknown")):
        probes = {"db2": alive("db2", state=state), "db3": alive("db3", state=state, executed=executed)}
        assert said in judged_of_five(probes).losses[-1]


def test_writes_from_before_the_promotion_may_be_lost_with_the_promoted_member() -> None:
    names = tuple(f"db{n}" for n in range(1, 6))
    state = cluster_state(data=names, required_acks=4, required_gtids=gtids(101))
    probes = dict.fromkeys(names, SILENT) | {m: alive(m, state=state) for m in ("db2", "db3")}
    plan = judge_force(SEMI_SYNC, {name: member(name) for name in names}, probes, survivors=["db2", "db3"])
    assert isinstance(plan, ForcePlan)
    assert plan.known_lost == 1
    assert not any("the survivors have every write" in text for text in plan.losses)


FIVE = {name: member(name) for name in ("db1", "db2", "db3", "db4", "db5")}


def judged_of_five(probes: dict[str, SurvivorProbe], **arguments: Any) -> ForcePlan:
    plan = judge_force(SEMI_SYNC, FIVE, dict.fromkeys(FIVE, SILENT) | probes, survivors=list(probes), **arguments)
    assert isinstance(plan, ForcePlan), plan
    return plan


def test_the_survivor_with_most_transactions_is_promoted() -> None:
    assert judged_of_five({"db2": alive("db2", executed=90), "db3": alive("db3", executed=95)}).target == "db3"


def test_the_primary_is_kept_if_no_survivor_has_more() -> None:
    assert judged_of_five({"db1": alive("db1"), "db2": alive("db2")}).target == "db1"


def test_a_requested_target_is_accepted_with_its_losses() -> None:
    plan = judged_of_five({"db2": alive("db2", executed=90), "db3": alive("db3", executed=95)}, target="db2")
    assert (plan.target, plan.known_lost) == ("db2", 5)
    assert any("db3 is rebuilt" in text for text in plan.losses)


def test_the_newest_survivor_knows_the_incarnation() -> None:
    risen = alive("db3", state=cluster_state(incarnation=3))
    assert judged_of_five({"db2": alive("db2"), "db3": risen}).incarnation == 4


def test_membership_can_be_forced_during_an_unfinished_failover() -> None:
    state = cluster_state(primary="", phase=Phase.FAILOVER, previous_primary="db1")
    assert judged({"db2": alive("db2", state=state)}).target == "db2"


# --- damaged or half copied data --------------------------------------------------------------------


def unsound(name: str, *, executed: int = 100, writable: bool = False, **told: Any) -> SurvivorProbe:
    found = alive(name, executed=executed, writable=writable)
    assert found.facts is not None
    mysql = msgspec.structs.replace(found.facts.report.mysql, **told)
    report = msgspec.structs.replace(found.facts.report, mysql=mysql)
    return msgspec.structs.replace(found, facts=msgspec.structs.replace(found.facts, report=report))


UNSOUND = [{"incomplete": True}, {"state": MySQLState.REBUILDING}, {"damage": "page 7"}]


@pytest.mark.parametrize("told", UNSOUND)
def test_sound_data_are_preferred_to_more_transactions(told: dict[str, Any]) -> None:
    assert judged_of_five({"db1": unsound("db1", **told), "db2": alive("db2")}).target == "db2"


@pytest.mark.parametrize("told", UNSOUND)
def test_without_sound_data_no_target_is_chosen(told: dict[str, Any]) -> None:
    assert reasons({"db1": unsound("db1", **told)}, "db1") == {(ForceReason.UNSOUND_DATA, "db1")}


def test_a_person_may_choose_damaged_data_and_sees_the_damage() -> None:
    plan = judged({"db1": unsound("db1", damage="page 7")}, target="db1")
    assert plan.target == "db1"
    assert any("page 7" in text for text in plan.losses)


@pytest.mark.parametrize("told", UNSOUND[:2])
def test_half_copied_data_are_never_accepted(told: dict[str, Any]) -> None:
    probes = {"db1": unsound("db1", **told), "db2": alive("db2")}
    members = dict.fromkeys(FIVE, SILENT) | probes
    refusals = judge_force(SEMI_SYNC, FIVE, members, survivors=["db1", "db2"], target="db1")
    assert isinstance(refusals, list)
    assert [(r.reason, r.member) for r in refusals] == [(ForceReason.UNSOUND_DATA, "db1")]


def test_a_person_chooses_between_sound_data_and_complete_data() -> None:
    probes = {"db2": unsound("db2", damage="page 7"), "db3": alive("db3", executed=90)}
    members = dict.fromkeys(FIVE, SILENT) | probes
    refusals = judge_force(SEMI_SYNC, FIVE, members, survivors=["db2", "db3"])
    assert isinstance(refusals, list)
    assert [(r.reason, r.member) for r in refusals] == [(ForceReason.UNSOUND_DATA, "db2")]
    for target, lost in (("db2", 0), ("db3", 10)):
        plan = judge_force(SEMI_SYNC, FIVE, members, survivors=["db2", "db3"], target=target)
        assert isinstance(plan, ForcePlan)
        assert plan.known_lost == lost
        assert any("the survivors have every write" in text for text in plan.losses) == (target == "db2")


def test_half_copied_data_prove_nothing() -> None:
    """If db3's data counted, two of three members would be enough for a proof."""
    plan = judged_of_five({"db2": alive("db2"), "db3": unsound("db3", incomplete=True)})
    assert "their number is unknown" in plan.losses[-1]


# --- refusals ---------------------------------------------------------------------------------------


def test_a_member_that_answers_in_any_way_is_not_excluded() -> None:
    for found in (
        msgspec.structs.replace(SILENT, facts=alive("db2").facts),
        msgspec.structs.replace(SILENT, mysql_answers=True),  # mysqld refused the login
        msgspec.structs.replace(SILENT, host_error=""),
    ):
        assert reasons({"db1": alive("db1"), "db2": found}, "db1") == {(ForceReason.EXCLUDED_ANSWERS, "db2")}


def test_a_member_that_answers_is_fenced_if_allowed() -> None:
    plan = judged_of_five({"db1": alive("db1")}, may_fence=True)
    assert plan.fence == ()
    probes = dict.fromkeys(MEMBERS, SILENT) | {"db1": alive("db1"), "db2": SurvivorProbe(facts_error="refused")}
    plan = judge_force(SEMI_SYNC, MEMBERS, probes, survivors=["db1"], may_fence=True)
    assert isinstance(plan, ForcePlan)
    assert plan.fence == ("db2",)


def test_a_member_that_answers_and_cannot_be_fenced_is_not_excluded() -> None:
    answers = msgspec.structs.replace(SILENT, mysql_answers=True)
    found = reasons({"db1": alive("db1"), "db2": answers}, "db1", may_fence=True)
    assert found == {(ForceReason.EXCLUDED_ANSWERS, "db2")}


def test_a_member_that_a_survivor_hears_is_not_excluded() -> None:
    assert reasons({"db1": alive("db1", connected=("db3",))}, "db1") == {(ForceReason.EXCLUDED_ANSWERS, "db3")}
    receives = msgspec.structs.replace(alive("db2"), mysql=replica_mysqld(name="db2").observation)
    assert reasons({"db2": receives}, "db2") == {(ForceReason.EXCLUDED_ANSWERS, "db1")}


@pytest.mark.parametrize("lacking", [{"facts": None}, {"mysql": None}, {"host_error": "no route"}])
def test_a_survivor_must_answer_in_every_way(lacking: dict[str, Any]) -> None:
    probes = {"db1": msgspec.structs.replace(alive("db1"), **lacking)}
    assert (ForceReason.SURVIVOR_SILENT, "db1") in reasons(probes, "db1")


def test_a_majority_needs_no_force() -> None:
    assert reasons({"db1": alive("db1"), "db2": alive("db2")}, "db1", "db2") == {(ForceReason.NOT_NEEDED, "")}


def judged_majority(
    acks: int, survivors: tuple[str, ...], *, primary: SurvivorProbe | None = None
) -> ForcePlan | list[ForceReason]:
    """What the command with --fence says about these members of five: db1 to db3, w1 and w2.

    With k = 0, db1 has accepted writes alone. `primary`: how db1 answers."""
    state = cluster_state(witnesses=("w1", "w2"), required_acks=acks, policy="available", required_gtids=gtids(90))
    if not acks:
        settings = msgspec.structs.replace(state.settings, durability="majority")
        state = msgspec.structs.replace(state, sync_set=("db1",), settings=settings)
    probes = dict.fromkeys(state.members, SILENT)
    for name in survivors:
        told = msgspec.structs.replace(facts(name=name, state=state, leader=""), connected=())
        probes[name] = SurvivorProbe(facts=told) if name.startswith("w") else alive(name, state=state)
    if primary:
        told = msgspec.structs.replace(primary.facts, state=state)
        probes["db1"] = msgspec.structs.replace(primary, facts=told)
    plan = judge_force(SEMI_SYNC, state.members, probes, survivors=survivors, may_fence=True)
    return plan if isinstance(plan, ForcePlan) else [refusal.reason for refusal in plan]


@pytest.mark.parametrize(
    ("acks", "survivors", "needed"),
    [
        (1, ("db2", "db3", "w1"), False),  # a failover follows
        (1, ("db2", "w1", "w2"), True),  # only db3 may have the last writes
        (1, ("db1", "w1", "w2"), False),  # the primary is there
        (0, ("db2", "db3", "w1"), True),  # the primary has accepted writes alone
    ],
)
def test_a_majority_needs_force_if_no_failover_can_follow(acks: int, survivors: tuple[str, ...], needed: bool) -> None:
    plan = judged_majority(acks, survivors)
    if needed:
        assert isinstance(plan, ForcePlan), plan
        assert plan.target == "db2"
    else:
        assert plan == [ForceReason.NOT_NEEDED]


@pytest.mark.parametrize("acks", [0, 1])
def test_a_primary_that_accepts_writes_is_not_given_up(acks: int) -> None:
    """Neither if it is not named, nor if InnoDB reports damage there."""
    for primary in (alive("db1", writable=True), unsound("db1", writable=True, damage="page 7")):
        for survivors in (("db2", "w1", "w2"), ("db1", "db2", "w1", "w2")):
            assert judged_majority(acks, survivors, primary=primary) == [ForceReason.NOT_NEEDED]


def test_a_damaged_primary_that_is_read_only_for_a_moment_is_not_given_up() -> None:
    """Its mysqld has just restarted. It would accept writes again while another member becomes the primary."""
    primary = unsound("db1", damage="page 7")
    assert judged_majority(0, ("db1", "db2", "w1", "w2"), primary=primary) == [ForceReason.NOT_NEEDED]


def test_a_read_only_primary_can_be_given_up() -> None:
    plan = judged_majority(0, ("db2", "w1", "w2"), primary=alive("db1", executed=110))
    assert isinstance(plan, ForcePlan), plan
    assert (plan.target, plan.fence, plan.known_lost) == ("db2", ("db1",), 10)


def test_a_primary_without_its_data_does_not_continue() -> None:
    """It was restored from an old backup, and stays read-only."""
    survivors = ("db1", "db2", "w1", "w2")
    plan = judged_majority(0, survivors, primary=alive("db1", executed=80))
    assert isinstance(plan, ForcePlan), plan
    assert plan.target == "db2"


def test_a_primary_without_its_data_proves_nothing_as_a_replica() -> None:
    """Only db3 may have the last writes."""
    plan = judged_majority(1, ("db1", "db2", "w1"), primary=alive("db1", executed=80))
    assert isinstance(plan, ForcePlan), plan
    assert plan.target == "db2"


def test_a_majority_needs_force_if_a_replica_has_lost_its_data() -> None:
    """db1 is lost, and only db3 may have had the last writes. No failover follows."""
    state = cluster_state(held={"db3": gtids(50)})
    assert judged({"db2": alive("db2", state=state), "db3": alive("db3", state=state, executed=0)}).target == "db2"


def test_without_a_majority_the_primary_stays_until_its_lease_is_over() -> None:
    """Otherwise two members could acknowledge writes for some seconds."""
    members = dict.fromkeys(FIVE, SILENT) | {"db1": alive("db1", writable=True), "db2": alive("db2")}
    refusals = judge_force(SEMI_SYNC, FIVE, members, survivors=["db1", "db2"], target="db2")
    assert isinstance(refusals, list)
    assert [(r.reason, r.member) for r in refusals] == [(ForceReason.NO_TARGET, "db2")]
    assert judged_of_five({"db1": alive("db1"), "db2": alive("db2")}, target="db2").target == "db2"


def test_a_majority_can_end_another_branch() -> None:
    """Two people forced different survivors, and db2 has joined db1. Now db1 and db3 accept writes."""
    ours, theirs = (cluster_state(incarnation=2, branch=branch) for branch in ("ours", "theirs"))
    probes = {"db1": alive("db1", state=ours, writable=True), "db2": alive("db2", state=ours)}
    probes["db3"] = alive("db3", state=theirs, writable=True)
    plan = judge_force(SEMI_SYNC, MEMBERS, probes, survivors=["db1", "db2"], may_fence=True)
    assert isinstance(plan, ForcePlan), plan
    assert (plan.target, plan.fence) == ("db1", ("db3",))


def test_the_kept_side_gets_a_later_incarnation_than_the_other() -> None:
    """The other side was forced twice. With the same number it would not notice that it is excluded."""
    ours = cluster_state(incarnation=2, branch="ours")
    probes = {"db1": alive("db1", state=ours, writable=True), "db2": alive("db2", state=ours)}
    probes["db3"] = alive("db3", state=cluster_state(incarnation=3, branch="theirs"), writable=True)
    for survivors in (["db1"], ["db1", "db2"]):
        found = {name: probes[name] for name in (*survivors, "db3")}
        plan = judge_force(
            SEMI_SYNC, MEMBERS, dict.fromkeys(MEMBERS, SILENT) | found, survivors=survivors, may_fence=True
        )
        assert isinstance(plan, ForcePlan), plan
        assert (plan.incarnation, plan.fence) == (4, ("db3",))


def test_a_forced_membership_that_has_succeeded_is_not_repeated() -> None:
    """Unless a survivor has not joined yet, or another member must be fenced."""
    state = cluster_state(data=tuple(FIVE), incarnation=2, branch="ours")
    probes = {"db1": alive("db1", state=state, writable=True), "db2": alive("db2", state=state)}
    for name, found in probes.items():
        assert found.facts is not None
        raft = msgspec.structs.replace(found.facts.raft, voters=("db1",), learners=("db2", "db3"))
        probes[name] = msgspec.structs.replace(found, facts=msgspec.structs.replace(found.facts, raft=raft))
    survivors, everybody = list(probes), dict.fromkeys(FIVE, SILENT) | probes
    refusals = judge_force(SEMI_SYNC, FIVE, everybody, survivors=survivors)
    assert isinstance(refusals, list)
    assert [refusal.reason for refusal in refusals] == [ForceReason.NOT_NEEDED]
    for change in ({"db2": alive("db2", state=cluster_state(data=tuple(FIVE)))}, {"db3": SurvivorProbe()}):
        plan = judge_force(SEMI_SYNC, FIVE, everybody | change, survivors=survivors, may_fence=True)
        assert isinstance(plan, ForcePlan), plan


def test_another_branch_is_no_reason_to_give_up_the_primary() -> None:
    ours, theirs = (cluster_state(data=tuple(FIVE), incarnation=2, branch=b) for b in ("ours", "theirs"))
    probes = {name: alive(name, state=ours, writable=name == "db1") for name in FIVE if name != "db3"}
    probes["db3"] = alive("db3", state=theirs)
    refusals = judge_force(SEMI_SYNC, FIVE, probes, survivors=["db2", "db4", "db5"], may_fence=True)
    assert isinstance(refusals, list)
    assert ForceReason.NOT_NEEDED in [refusal.reason for refusal in refusals]


def test_new_members_without_a_vote_are_no_majority() -> None:
    """Two members were being added to three, and two of the three are lost.

    The other three of five have one vote."""
    probes = {name: alive(name, state=cluster_state(data=tuple(FIVE))) for name in ("db1", "db4", "db5")}
    for name, found in probes.items():
        assert found.facts is not None
        raft = msgspec.structs.replace(found.facts.raft, voters=("db1", "db2", "db3"), learners=("db4", "db5"))
        facts_ = msgspec.structs.replace(found.facts, raft=raft)
        probes[name] = msgspec.structs.replace(found, facts=facts_)
    assert judged_of_five(probes).target == "db1"


def test_a_survivor_must_be_a_member() -> None:
    """A removed host may still be in the inventory, with a running controller."""
    state = cluster_state(data=("db1", "db2"))
    probes = {name: alive(name, state=state) for name in ("db1", "db3")}
    assert (ForceReason.UNKNOWN_MEMBER, "db3") in reasons(probes, "db1", "db3")


def test_a_member_that_only_the_log_knows_is_excluded_too() -> None:
    """It cannot be asked, so the majority may still be alive."""
    state = cluster_state(data=("db1", "db2", "db3", "db4", "db5"))
    plan = judged({"db1": alive("db1", state=state)})
    assert plan.excluded == ("db2", "db3", "db4", "db5")


def test_a_survivor_must_have_data() -> None:
    members = {"w1": member("w1", role=MemberRole.WITNESS), **MEMBERS}
    told = facts(name="w1", state=cluster_state(witnesses=("w1",)), leader="")
    probes = dict.fromkeys(members, SILENT) | {"w1": SurvivorProbe(facts=msgspec.structs.replace(told, connected=()))}
    refusals = judge_force(SEMI_SYNC, members, probes, survivors=["w1"])
    assert isinstance(refusals, list)
    assert [refusal.reason for refusal in refusals] == [ForceReason.NO_TARGET]


def test_an_async_member_is_chosen_only_by_a_person() -> None:
    """The other site is lost.

    The plan reports what db4 lacks of the primary's last known transactions."""
    far = member("db4", role=MemberRole.ASYNC)
    members = {**MEMBERS, "db4": far}
    state = cluster_state()
    state = msgspec.structs.replace(state, members={**state.members, "db4": far})
    survivor = alive("db4", executed=90, state=state, primary_held=gtids(100))
    probes = dict.fromkeys(members, SILENT) | {"db4": survivor}
    (refusal,) = refusals = judge_force(SEMI_SYNC, members, probes, survivors=["db4"])
    assert isinstance(refusals, list)
    assert (refusal.reason, "`--to db4`" in refusal.text) == (ForceReason.NO_TARGET, True)
    plan = judge_force(SEMI_SYNC, members, probes, survivors=["db4"], target="db4")
    assert isinstance(plan, ForcePlan)
    assert (plan.target, plan.target_gtids, plan.known_lost) == ("db4", gtids(90), 10)
    assert "their number is unknown" in plan.losses[-1]
    probes |= {"db2": alive("db2", executed=80, state=state)}
    members |= {"db5": member("db5")}
    probes["db5"] = SILENT
    beside_data = judge_force(SEMI_SYNC, members, probes, survivors=["db2", "db4"])
    assert isinstance(beside_data, ForcePlan)
    assert beside_data.target == "db2"
    assert "transactions that are known to have existed" in beside_data.losses[0]


def test_a_requested_target_must_be_a_survivor() -> None:
    assert reasons({"db1": alive("db1")}, "db1", target="db2") == {(ForceReason.NO_TARGET, "db2")}


@pytest.mark.parametrize(
    ("voters", "advice"),
    [(("db1", "db2", "db3"), "raftctl bootstrap"), ((), "docs/operate/recovery.md")],
    ids=["never bootstrapped", "an earlier forced membership was interrupted"],
)
def test_without_a_cluster_there_is_nothing_to_force(voters: tuple[str, ...], advice: str) -> None:
    found = alive("db1", state=ClusterState())
    assert found.facts is not None
    raft = msgspec.structs.replace(found.facts.raft, voters=voters)
    found = msgspec.structs.replace(found, facts=msgspec.structs.replace(found.facts, raft=raft))
    refusals = judge_force(SEMI_SYNC, MEMBERS, dict.fromkeys(MEMBERS, SILENT) | {"db1": found}, survivors=["db1"])
    assert isinstance(refusals, list)
    assert [advice in r.text for r in refusals if r.reason is ForceReason.NOT_INITIALIZED] == [True]
