"""Test the decisions about a MySQL group: every order of a few steps, and random lives of a cluster.

Check `lost-write`: a primary accepts writes without an acknowledged transaction. So it also finds two groups that
both acknowledge. A forced membership may lose writes, but only those that it announces.
Check `reused-gtid`: a new transaction has the GTID of another one, which a lost member may still have.
Check `different-data`: a member joins with transactions from a second group.
Check `lone-write`: with the policy `strict`, a member acknowledges a write in a new group that nobody has joined.
Every life must end in an open group with all members.

The tests also break rules on purpose, to prove that the model finds what they prevent.
RAFTCTL_MODEL_SEEDS=5000-20000 runs more lives.
"""

from __future__ import annotations

import os

import msgspec
import pytest

from raftctl.cluster.commands import Admit, Lockout, Promote
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.group.leader import Verdict
from raftctl.planner.local.actions import ForceGroup, FoundGroup, RefuseClients
from raftctl.planner.plans import LocalContext, LocalPlan
from raftctl.planner.view import ClusterView
from raftctl.reports.facts import MemberReport
from raftctl.reports.observation import MySQLObservation
from tests.simulation.exhaustive_model import gtids
from tests.simulation.group_model import GroupRules, Log, explore, live, replayed, start

replace = msgspec.structs.replace
SEEDS = range(*map(int, os.environ.get("RAFTCTL_MODEL_SEEDS", "0-100").split("-")))


@pytest.mark.parametrize("size", [2, 3])
def test_no_interleaving_loses_a_write(size: int) -> None:
    explored = explore(depth=6, size=size)
    assert explored.violation is None, "\n".join((*explored.trace, str(explored.violation)))
    assert explored.states > 1000


@pytest.mark.parametrize("size", [2, 3])
@pytest.mark.search
def test_every_life_ends_in_an_open_group_without_a_lost_write(size: int) -> None:
    lives = live(SEEDS, size=size)
    assert lives.violation is None, "\n".join((*lives.trace, str(lives.violation)))
    assert lives.stuck == ()


@pytest.mark.search
def test_no_interleaving_with_changes_of_members_loses_a_write() -> None:
    explored = explore(depth=4, wishes=2)
    assert explored.violation is None, "\n".join((*explored.trace, str(explored.violation)))


@pytest.mark.parametrize("size", [2, 3])
@pytest.mark.search
def test_every_life_with_changes_of_members_ends_in_an_open_group(size: int) -> None:
    """Members are added, removed, rebuilt and made async or data at any moment."""
    lives = live(SEEDS, size=size, wishes=4)
    assert lives.violation is None, "\n".join((*lives.trace, str(lives.violation)))
    assert lives.stuck == ()


@pytest.mark.parametrize("size", [2, 3])
@pytest.mark.search
def test_every_life_with_the_policy_strict_ends_in_an_open_group(size: int) -> None:
    lives = live(SEEDS, size=size, strict=1)
    assert lives.violation is None, "\n".join((*lives.trace, str(lives.violation)))
    assert lives.stuck == ()


class LocksNobody(GroupRules):
    """A member founds or joins a group without locking the accounts of those that must stay out."""

    def decide_local(self, state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
        locked = tuple(m for m in state.locked if m != me)
        return super().decide_local(state, me, seen, replace(context, proofs=replace(context.proofs, locked=locked)))


class AdmitsAtOnce(GroupRules):
    """A member may join before it has left its earlier group."""

    counts_from_the_start = False

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        if state.primary and state.locked:
            return Verdict(Admit(based_on=state.version, member=state.locked[0]))
        return super().decide(state, view)


class FollowsAtOnce(GroupRules):
    """The log follows a new primary before that one has applied what it received, and forgets the lost member."""

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        members = {name: replace(seen, report=_writable(seen.report)) for name, seen in view.members.items()}
        return super().decide(state, replace(view, members=members))


def _writable(report: MemberReport) -> MemberReport:
    if report.mysql is None or report.mysql.observation is None:
        return report
    seen = replace(report.mysql.observation, read_only=False, super_read_only=False)
    return replace(report, mysql=replace(report.mysql, observation=seen))


class ComparesWithAnybody(GroupRules):
    """A member compares its data with a recorded primary that is in no group."""

    compares_with_anybody = True


class ForgetsAtOnce(GroupRules):
    """A member that is removed or made async is locked out before it has left the group."""

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        goes = {state.leaving, *state.retiring} & set(state.sync_set) - {state.primary}
        if state.phase is Phase.STEADY and goes:
            return Verdict(Lockout(based_on=state.version, member=min(goes), why=""))
        return super().decide(state, view)


class LeavesWithItsWrites(GroupRules):
    """A member that is removed or made async does not compare itself with the primary."""

    def promised_epoch(self, state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> int:
        compared = replace(context.proofs, primary_executed=gtids(0))
        return super().promised_epoch(state, me, seen, replace(context, proofs=compared))


class FoundsWithoutTheLost(GroupRules):
    """The group is founded again although a member has not reported what it holds."""

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        heard = tuple(m for m in state.sync_set if view.report(state, m))
        verdict = super().decide(replace(state, sync_set=heard), view)
        if isinstance(verdict.command, Promote):
            return replace(verdict, command=replace(verdict.command, reporters=state.sync_set))
        return verdict


class FoundsWithLess(GroupRules):
    """The member that holds least founds the group again."""

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        verdict = super().decide(state, view)
        if not isinstance(verdict.command, Promote):
            return verdict
        held = {m: view.members[m].report.holds for m in verdict.command.reporters}
        least = min(held, key=lambda m: held[m].count())
        return replace(verdict, command=replace(verdict.command, target=least, target_gtids=held[least]))


class KeepsTheName(GroupRules):
    """After a forced membership the group keeps its name."""

    def name_of_group(self, state: ClusterState) -> str:
        return super().name_of_group(replace(state, branch=""))


class EverybodyFounds(GroupRules):
    """Each member founds a group when the log names a founder."""

    def decide_local(self, state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
        if state.phase is Phase.PROMOTING:
            state = replace(state, primary=me, locked=tuple(m for m in state.data_members if m != me))
        return super().decide_local(state, me, seen, context)


class GoesOnUnasked(GroupRules):
    """The last of two members continues alone before the log has chosen it."""

    def decide_local(self, state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
        if state.phase is Phase.STEADY and seen.group and seen.group.members and not seen.group.has_majority:
            return LocalPlan((ForceGroup(),))
        return super().decide_local(state, me, seen, context)


class TrustsEveryExit(GroupRules):
    """The last primary founds the group without the lost member, although its own group may have continued there."""

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        members = {name: replace(seen, report=replace(seen.report, killed=True)) for name, seen in view.members.items()}
        return super().decide(state, replace(view, members=members))


class TrustsEqualGtids(GroupRules):
    """A member that was in a second group is judged by its GTIDs."""

    def decide_local(self, state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
        assert seen.group
        group = replace(seen.group, is_foreign=False, foreign_gtids=None)
        return super().decide_local(state, me, replace(seen, group=group), context)


class BootstrapsWithClients(GroupRules):
    """With the policy `strict`, clients may connect while a member bootstraps the group."""

    def decide_local(self, state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
        plan = super().decide_local(state, me, seen, context)
        actions = (FoundGroup() if one == FoundGroup(offline=True) else one for one in plan.actions)
        return LocalPlan(tuple(one for one in actions if not isinstance(one, RefuseClients)))


ALL = "db1 db2 db3 settle"
# db1 is cut off in the old group, and db2 and db3 have founded another one.
CUT_OFF = (
    "db1 is isolated",
    "db2's group expels db1",
    "db2 db3 settle",
    "db2 crashes",
    "db3 crashes",
    "db2 db3 settle",
)
# db2 became the primary, but the log does not know it yet.
UNRECORDED = ("db1 crashes", "db3's group expels db1", "db2 acknowledges a write")
# db1 is lost after a write that the others have only received.
UNAPPLIED = ("db1 acknowledges a write", "db1 is isolated", "db2's group expels db1", "db2 db3 settle")
# All members are lost, and db1 is cut off as soon as it has founded the group again.
EVERYBODY = tuple(f"{name}'s controller acts" for name in ("db1", "db2", "db3"))
FOUNDING = (
    *("db1 crashes", "db2 crashes", "db3 crashes"),
    *(*EVERYBODY, "the leader decides", *EVERYBODY * 2, "the leader decides"),
    *("db1's controller acts", "db1's controller acts", "db1 is isolated"),
)
# db2 is to go, but it becomes the primary and has the only copy of a write. The leader has old reports of the others.
GOES_WITH_A_WRITE = (
    *("db2 is to be removed", "db1's controller acts", "db3's controller acts"),
    *("db1 crashes", "db3's group expels db1", "db2 acknowledges a write", "db3 crashes", "db2 crashes"),
    *(*["db2's controller acts"] * 4, "the leader decides", ALL),
)

# db1 is cut off just before the switchover to db2 begins. MySQL has not noticed that, and accepts the call.
APPOINTED = ("db1 is to be removed", *EVERYBODY, "the leader decides", "db1 is isolated", "db2's controller acts")

# Only db1 has an acknowledged write, and it is lost in a complete outage. A person continues with db2.
WITHOUT_DB1 = (
    "db1 acknowledges a write",
    "db1 crashes",
    "db2 crashes",
    "db3 crashes",
    "db1 is isolated",
    "db2 db3 settle",
    "a person continues with db2",
)
OUTAGE = WITHOUT_DB1[:4]
# db2 and db3 have diverged after a complete outage.
DIVERGED = (
    "db1 crashes",
    "db2 crashes",
    "db3 crashes",
    "somebody writes to db2",
    "somebody writes to db3",
    "db1 db2 db3 settle",
)

# db1 is cut off in the old group, which nobody has left in an orderly way. A person continues without it.
CUT_OFF_FOR_GOOD = ("db1 is isolated", "db2 crashes", "db3 crashes", "db2 db3 settle", "a person continues with db2")

# Of two members, the primary is lost, or the other one is. The log has just chosen the survivor.
PRIMARY_OF_TWO = ("db1 acknowledges a write", "db1 is isolated", "db2's controller acts", "the leader decides")
OTHER_OF_TWO = ("db2 is isolated", "db1's controller acts", "the leader decides")
# db2 has returned at that moment, and somebody runs STOP GROUP_REPLICATION on db1.
STOPPED = (*OTHER_OF_TWO, "db2 is reachable again", "somebody stops db1's group")

# db1 gives the GTID of the real group's last write to another transaction.
SECOND_GROUP = ("somebody stops db1's group", "db2 acknowledges a write", "somebody writes to db1 in a second group")
SECOND_GROUP_AND_OUTAGE = (
    *SECOND_GROUP,
    "db2 crashes",
    "db3 crashes",
    *EVERYBODY,
    "the leader decides",
    *EVERYBODY * 2,
)

BROKEN = [
    (TrustsEqualGtids, (*SECOND_GROUP, "db2 db3 settle")),
    (TrustsEqualGtids, SECOND_GROUP_AND_OUTAGE),
    (LocksNobody, CUT_OFF),
    (LocksNobody, CUT_OFF_FOR_GOOD),
    (AdmitsAtOnce, CUT_OFF),
    (FollowsAtOnce, (*UNAPPLIED, "db2 crashes", "db3 crashes", "db2 db3 settle")),
    (ComparesWithAnybody, (*UNRECORDED, "db3 crashes", "db2 crashes", *["db2's controller acts"] * 4, ALL)),
    (ForgetsAtOnce, GOES_WITH_A_WRITE),
    (LeavesWithItsWrites, GOES_WITH_A_WRITE),
    (FoundsWithoutTheLost, WITHOUT_DB1[:-1]),
    (FoundsWithLess, (*OUTAGE, ALL)),
    (KeepsTheName, WITHOUT_DB1),
    (EverybodyFounds, (*WITHOUT_DB1, *["db2's controller acts"] * 3, *["db3's controller acts"] * 3)),
]
BROKEN_OF_TWO = [
    (GoesOnUnasked, ()),
    (FoundsWithoutTheLost, (*PRIMARY_OF_TWO, "db2 crashes")),
    (TrustsEveryExit, (*STOPPED, *["db1's controller acts"] * 2)),
]


def budget(script: tuple[str, ...], *, writes: int) -> dict[str, int]:
    """Allow what a person does only within the script: random lives contain it, too."""
    acts = {"strays": "somebody writes", "stops": "somebody stops", "forces": "a person"}
    allowed = {act: sum(step.startswith(text) for step in script) for act, text in acts.items()}
    return {"crashes": 8, "cuts": 3, "writes": writes, "wishes": 1} | allowed


@pytest.mark.parametrize(
    ("size", "rules", "script"), [(3, *broken) for broken in BROKEN] + [(2, *broken) for broken in BROKEN_OF_TWO]
)
def test_a_broken_rule_is_found(size: int, rules: type[GroupRules], script: tuple[str, ...]) -> None:
    depth = {3: 6, 2: 7}[size]
    explored = explore(depth=depth, size=size, rules=rules(), script=script, **budget(script, writes=4))
    assert explored.violation is not None, rules.__doc__


def test_with_the_policy_strict_a_new_group_acknowledges_nothing_alone() -> None:
    script = FOUNDING[:-3]
    allowed = budget(script, writes=1) | {"cuts": 0, "crashes": 3, "wishes": 0, "strict": 1}
    assert explore(depth=8, script=script, **allowed).violation is None
    assert explore(depth=8, rules=BootstrapsWithClients(), script=script, **allowed).violation is not None


def test_a_switchover_beside_a_lost_member_waits_for_its_expulsion() -> None:
    log = Log(GroupRules())
    model = replayed(start(log, wishes=1), log, APPOINTED)
    assert (model.servers[1].appointed, model.servers[1].primary) == (True, 0)
    model = replayed(model, log, ("db2's group expels db1", "db2's group makes it the primary"))
    assert (model.servers[1].appointed, model.servers[1].primary) == (False, 1)


SCRIPTS = {
    "a second group, then an outage": SECOND_GROUP_AND_OUTAGE,
    "cut off": CUT_OFF,
    "unrecorded primary": UNRECORDED,
    "unapplied": UNAPPLIED,
    "during a founding": FOUNDING,
    "removal of an unrecorded primary": GOES_WITH_A_WRITE,
    "a switchover beside a lost primary": APPOINTED,
    "lost for good": WITHOUT_DB1,
    "cut off for good": CUT_OFF_FOR_GOOD,
    "diverged": (*DIVERGED, "a person continues with db2"),
}
SCRIPTS_OF_TWO = {
    "the primary of two": PRIMARY_OF_TWO,
    "the other of two": OTHER_OF_TWO,
    "stopped by hand": STOPPED,
    "lost after it went on alone": (
        *(*OTHER_OF_TWO, "db1 settle", "db1 acknowledges a write", "db1 crashes", "db2 is reachable again"),
        *("db1 is isolated", "db2 settle", "a person continues with db2"),
    ),
}


@pytest.mark.parametrize(
    ("size", "script"),
    [(3, script) for script in SCRIPTS.values()] + [(2, script) for script in SCRIPTS_OF_TWO.values()],
    ids=[*SCRIPTS, *SCRIPTS_OF_TWO],
)
@pytest.mark.search
def test_no_interleaving_loses_a_write_afterwards(size: int, script: tuple[str, ...]) -> None:
    explored = explore(depth=6, size=size, script=script, **budget(script, writes=3))
    assert explored.violation is None, "\n".join((*explored.trace, str(explored.violation)))
