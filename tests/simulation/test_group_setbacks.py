"""Rule R16 in the model of a MySQL group: members return with older data.

The model's leader remembers no commits, as after a complete outage. So only the members' own marks can tell."""

from __future__ import annotations

import random

import pytest
from msgspec.structs import replace

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState
from raftctl.planner.evidence.high_water import accepting_loss
from raftctl.planner.plans import Verdict
from raftctl.planner.view import ClusterView
from tests.simulation import group_model as g
from tests.simulation.cluster.mysqld import Violation

WRITE = ("db1 acknowledges a write", "db1's controller acts")
OUTAGE = ("db1 crashes", "db2 crashes", "db3 crashes")
ONE_OF_TWO_COPIES = (*WRITE, "db3 writes to its disk", *OUTAGE, "db1 returns with older data")
PRIMARYS_COPY = (*WRITE, *OUTAGE, "db1 returns with older data")
# The group has elected db2, and the log does not know it.
UNRECORDED_PRIMARYS_COPY = (
    *("db1 crashes", "db3's group expels db1", "db2 acknowledges a write", "db2's controller acts"),
    *("db2 crashes", "db3 crashes", "db2 returns with older data"),
)


class FoundsWithOlderData(g.GroupRules):
    """The group is bootstrapped again without what its members are known to have lost."""

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        return super().decide(state, accepting_loss(view))


class AsksOnlyThePrimary(g.GroupRules):
    """Only a loss on the primary that the log names counts."""

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        others = {m: seen for m, seen in view.members.items() if m != state.previous_primary}
        unasked = {m: replace(seen, report=replace(seen.report, lost=GTIDSet())) for m, seen in others.items()}
        return super().decide(state, replace(view, members=view.members | unasked))


def settled(script: tuple[str, ...], rules: type[g.GroupRules] = g.GroupRules) -> tuple[g.Model, g.Log]:
    log = g.Log(rules())
    return g.settle(g.replayed(g.start(log, crashes=3, restores=1), log, script), log), log


def with_consent(model: g.Model, log: g.Log) -> g.Model:
    """An acceptance holds for one failover, and the model's first attempt to bootstrap may run out of time."""
    for _ in range(2):
        model = g.settle(g.accepted(model, log), log)
    return model


def check_recovered(model: g.Model, log: g.Log) -> None:
    assert g.is_open(model, log)
    if any(model.acknowledged & ~own.holds for own in model.servers):
        raise Violation("lost-write", "the group is open without an acknowledged write")
    assert not any(own.mark.forgot for own in model.servers)


def test_a_member_that_still_has_the_write_bootstraps_the_group() -> None:
    check_recovered(*settled(ONE_OF_TWO_COPIES))


@pytest.mark.parametrize("script", [PRIMARYS_COPY, UNRECORDED_PRIMARYS_COPY])
def test_a_group_that_has_lost_a_write_waits_until_a_person_accepts_that(script: tuple[str, ...]) -> None:
    model, log = settled(script)
    assert not any(own.view for own in model.servers)
    check_recovered(with_consent(model, log), log)


@pytest.mark.parametrize(
    ("rules", "script"), [(FoundsWithOlderData, PRIMARYS_COPY), (AsksOnlyThePrimary, UNRECORDED_PRIMARYS_COPY)]
)
def test_a_broken_rule_is_found(rules: type[g.GroupRules], script: tuple[str, ...]) -> None:
    with pytest.raises(Violation, match="lost-write"):
        check_recovered(*settled(script, rules))


@pytest.mark.parametrize("size", [2, 3])
@pytest.mark.search
def test_every_life_with_restores_ends_in_an_open_group(size: int) -> None:
    log, restores = g.Log(g.GroupRules()), 0
    first = g.replayed(g.start(log, size=size, crashes=6, writes=4, restores=2), log, WRITE)
    for seed in range(150):
        rng, model = random.Random(seed), first
        for _ in range(g.STEPS):
            model = rng.choice([after for _, after in g.successors(model, log) if after != model] or [model])
        restores += first.restores - model.restores
        model = with_consent(g.settle(model, log), log)
        if not any(log.states[model.state].required_gtids <= g.gtids(own.disk) for own in model.servers):
            most = max(range(size), key=[own.disk for own in model.servers].__getitem__)
            model = g.settle(g.forced(model, log, most), log)
        check_recovered(model, log)
    assert restores > 50
