"""The log rejects what no leader of this release proposes: another release, or a race, may still send it."""

from __future__ import annotations

import math

import pytest
from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.apply import apply
from raftctl.cluster.commands import Rejection
from raftctl.cluster.state import Engine, MemberRole, OutsideSource, Phase, SourceLogin
from tests.support.builders.planner_builders import a_member, a_state

MEMBERS = [*map(a_member, ("db1", "db2", "db3")), a_member("w1", role=MemberRole.WITNESS)]
STEADY = a_state(members=MEMBERS)
GROUP = replace(STEADY, engine=Engine.GROUP)
SOURCE = OutsideSource("old", "0123abcd", SourceLogin("old.example.com", 3306, "mover"))
NOW = {"based_on": STEADY.version}


def changing(**values):
    return c.ChangeSettings(replaces=STEADY.settings_number, settings=replace(STEADY.settings, **values))


CASES = {
    "another group name": (STEADY, changing(group_name="other"), Rejection.INVALID_SETTINGS),
    "zone durability in a group": (
        GROUP,
        changing(durability="zone", acknowledge_from="disk"),
        Rejection.INVALID_SETTINGS,
    ),
    "a line break in a zone": (STEADY, changing(failover_prefer_zone="a\nb"), Rejection.INVALID_SETTINGS),
    "a negative grace": (STEADY, changing(switchover_grace=-1.0), Rejection.INVALID_SETTINGS),
    "an endless outage": (STEADY, changing(max_outage=math.inf), Rejection.INVALID_SETTINGS),
    "a pause into the past": (STEADY, c.PauseFailover(reason="", seconds=-1.0), Rejection.INVALID_SETTINGS),
    "a drain into the past": (STEADY, c.DrainMember(member="db2", seconds=-1.0, **NOW), Rejection.INVALID_SETTINGS),
    "a drain of a stranger": (STEADY, c.DrainMember(member="db9", **NOW), Rejection.UNKNOWN_MEMBER),
    "a drain of a witness": (STEADY, c.DrainMember(member="w1", **NOW), Rejection.INVALID_ROLE),
    "a change of a stranger": (STEADY, c.SetMember(member="db9", priority=1, **NOW), Rejection.UNKNOWN_MEMBER),
    "the target follows itself": (
        STEADY,
        c.BeginSwitchover(target="db2", early=("db2",), **NOW),
        Rejection.INVALID_SET,
    ),
    "a member that is admitted already": (GROUP, c.Admit(member="db2", **NOW), Rejection.NOT_LOCKED),
    "a source during a promotion": (
        replace(STEADY, phase=Phase.PROMOTING),
        c.SetSource(source=SOURCE),
        Rejection.WRONG_PHASE,
    ),
    "a source that is gone": (STEADY, c.RemoveSource(name="old"), Rejection.NOTHING_TO_DO),
}


@pytest.mark.parametrize("case", CASES)
def test_a_command_that_breaks_a_rule_changes_nothing(case):
    state, command, rejection = CASES[case]
    after, outcome = apply(state, command, 11)
    assert (outcome.rejection, after) == (rejection, state)
