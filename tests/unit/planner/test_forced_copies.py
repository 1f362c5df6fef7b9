"""After `force-members` or a restore, `strict` holds as far as the survivors allow, and the plan says the rest."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from raftctl.cluster.apply import apply
from raftctl.cluster.commands import BeginStandIn, ForceMembers, Rejection
from raftctl.cluster.state import Engine, Phase, StandIn
from raftctl.errors import NoQuorumError
from raftctl.operations import force_members
from raftctl.planner.disaster.copies import plan_copies
from raftctl.planner.disaster.forced import ForceReason, judge_force
from raftctl.planner.disaster.survivor_probe import SurvivorProbe
from raftctl.planner.engines import rules_for
from raftctl.planner.prediction.zone_layout import healthy_view
from raftctl.planner.semi_sync import stand_in
from raftctl.reports.witness_log import WitnessLog
from tests.support.builders.member_facts import cluster_state, facts, gtids, replica_mysqld
from tests.support.builders.zoned_facts import zoned

SILENT = SurvivorProbe(facts_error="no answer", mysql_error="no answer", host_error="no route")
THREE = cluster_state()
PAIR = cluster_state(data=("db1", "db2"), witnesses=("w1",))
FIVE = cluster_state(data=("db1", "db2", "db3", "db4", "db5"), required_acks=2)
ZONES = zoned("aabb", "c", durability="zone")
STANDING_IN = replace(PAIR, sync_set=("db1",), locked=("db2",), stand_in=StandIn("w1", log=7))


def entry(survivors, acks):
    names = tuple(survivors.split())
    return ForceMembers(
        incarnation=2, survivors=names, learners=(), target=names[0], target_gtids=gtids(100), required_acks=acks
    )


@pytest.mark.parametrize(
    ("state", "survivors", "acks", "words"),
    [
        (THREE, "db1 db2", 1, ["durability_policy=available"]),
        (THREE, "db1", 0, ["only on the primary"]),
        (PAIR, "db1 db2 w1", 1, []),
        (PAIR, "db2 w1", 0, ["only on the primary"]),
        (FIVE, "db1 db2", 1, ["writes wait", "2 copies instead of 3"]),
        (ZONES, "db1 db3 w1", 1, []),
        (ZONES, "db1 db2 w1", 0, ["too few data members"]),
        (cluster_state(policy="available"), "db1 db2", 0, ["only on the primary"]),
        (replace(THREE, cluster_version=5), "db1 db2", 0, ["only on the primary"]),
        (replace(THREE, engine=Engine.GROUP), "db1 db2", 0, ["only on the primary"]),
        (cluster_state(required_acks=0), "db1 db2", 0, []),
    ],
)
def test_the_survivors_give_what_they_can_and_a_witness_replaces_no_excluded_member(state, survivors, acks, words):
    copies = plan_copies(state, survivors.split()[0], survivors.split())
    assert copies.acks == acks
    assert all(word in text for word, text in zip(words, copies.warnings, strict=True))
    if state.engine is Engine.SEMI_SYNC:
        after, _ = apply(state, entry(survivors, acks), 9)
        assert (after.incarnation, after.required_acks, after.source_acks) == (2, acks, acks)
        assert isinstance(stand_in.plan_stand_in(after, healthy_view(after)), BeginStandIn) == bool(copies.witness)


@pytest.mark.parametrize(
    ("state", "survivors", "acks"),
    [
        (PAIR, "db1 w1", 1),
        (THREE, "db1 db2", -1),
        (cluster_state(policy="available"), "db1 db2", 1),
        (replace(THREE, engine=Engine.GROUP), "db1 db2", 1),
    ],
)
def test_the_log_rejects_acknowledgements_that_nobody_can_give(state, survivors, acks):
    assert apply(state, entry(survivors, acks), 9)[1].rejection is Rejection.INVALID_ACKS


def judged(log, *survivors, state=STANDING_IN):
    mysql = replica_mysqld(name="db2", executed=100)
    replica = facts(name="db2", state=state, leader="", mysql=mysql)
    witness = facts(name="w1", state=state, leader="")
    probes = {
        "db2": SurvivorProbe(facts=replace(replica, connected=()), mysql=replace(mysql.observation, channel=None)),
        "w1": SurvivorProbe(facts=replace(witness, connected=(), report=replace(witness.report, witness_log=log))),
    }
    probes = {name: probes[name] if name in survivors else SILENT for name in state.members}
    return judge_force(rules_for(state.engine), state.members, probes, survivors=survivors)


LOG = WitnessLog(log=7, start=gtids(100), logged=gtids(130) - gtids(100))


@pytest.mark.parametrize("changes", [{}, {"phase": Phase.FAILOVER, "primary": "", "previous_primary": "db1"}])
def test_it_is_refused_if_the_witnesss_log_brings_everything_back(changes):
    refusals = judged(LOG, "db2", "w1", state=replace(STANDING_IN, **changes))
    assert [refusal.reason for refusal in refusals] == [ForceReason.NOT_NEEDED]


def test_the_plan_counts_what_it_gives_up_with_the_log():
    plan = judged(replace(LOG, forgot=True), "db2", "w1")
    assert (plan.known_lost, any("log on w1 has 30 " in text for text in plan.losses)) == (30, True)
    assert any("cannot tell" in text for text in judged(LOG, "db2").losses)


@pytest.mark.parametrize(("acks", "is_writable", "result"), [(0, True, True), (1, False, False), (1, True, False)])
def test_the_command_ends_while_writes_wait_for_a_replica(monkeypatch, acks, is_writable, result):
    def wait(acks):
        state, mysql = apply(THREE, entry("db2 db3", acks), 9)[0], replica_mysqld(name="db2")
        seen = replace(mysql.observation, read_only=not is_writable, super_read_only=not is_writable)
        told = facts(name="db2", state=state, leader="db2", mysql=replace(mysql, observation=seen))
        monkeypatch.setattr(force_members, "wait_for_member", lambda *_, problem, **__: problem(told))
        plan = SimpleNamespace(incarnation=2, target="db2")
        cluster = SimpleNamespace(host=lambda name: SimpleNamespace(member=THREE.members[name]))
        return force_members._wait_until_writable(cluster, plan, print, timeout=0)

    monkeypatch.setattr(force_members, "api_of", lambda _: None)
    assert wait(acks) is result
    if not is_writable:
        with pytest.raises(NoQuorumError):
            wait(0)
