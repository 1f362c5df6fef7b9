"""The decisions of a restore of the whole cluster."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.backup.restoring import event_statuses
from raftctl.backup.restoring.restore_point import Target
from raftctl.cluster.state import Engine, MemberRole
from raftctl.controller.watchers.applications import scheduled_events
from raftctl.errors import RefusedError
from raftctl.member_files.restore_mark import HOLD, RestoreMark, RestorePhase
from raftctl.operations.restore_plan import (
    branch_prefix,
    choose_primary,
    command_for,
    opened,
    past_return,
    require_enough,
    written,
)
from tests.support.builders.planner_builders import a_member, a_replica, a_state, gtids

ALL = ("db1", "db2", "db3")
BRANCH = branch_prefix(RestoreMark().command) + "0123"
BEFORE = a_state(required_gtids=gtids("A:1-5"))
AFTER = replace(BEFORE, incarnation=2, branch=BRANCH, sync_set=("db1",))
STOPPED = RestoreMark(incarnation=1, branch=BRANCH, primary="db1")
FINAL = replace(STOPPED, plan="{}")
INSTALLED = replace(FINAL, installed="a uuid")


@pytest.mark.parametrize(
    ("state", "marks", "found"),
    [
        pytest.param(BEFORE, (STOPPED, STOPPED, STOPPED), None, id="not archived yet"),
        pytest.param(BEFORE, (STOPPED, FINAL, STOPPED), FINAL, id="one host has the plan"),
        pytest.param(BEFORE, (FINAL, INSTALLED, FINAL), INSTALLED, id="the furthest counts"),
        pytest.param(BEFORE, (FINAL, None, None), None, id="a person has released a majority"),
        pytest.param(AFTER, (INSTALLED, None, None), INSTALLED, id="only the primary waits"),
        pytest.param(AFTER, (None, INSTALLED, None), None, id="the primary may have written"),
        pytest.param(
            AFTER, (RestoreMark(incarnation=2, branch="next"), FINAL, None), None, id="the next one has begun"
        ),
        pytest.param(replace(AFTER, incarnation=3, branch="next"), (FINAL, None, None), None, id="of long ago"),
    ],
)
def test_a_repeat_skips_the_archive_only_if_nobody_can_have_written(state, marks, found):
    assert past_return(state, ALL, {name: mark for name, mark in zip(ALL, marks, strict=True) if mark}) == found


@pytest.mark.parametrize(
    ("state", "absent", "is_stopped"), [(BEFORE, ["db3"], False), (AFTER, ["db1"], False), (AFTER, ALL[1:], True)]
)
def test_it_needs_a_majority_and_every_host_that_could_become_the_primary(state, absent, is_stopped):
    with pytest.raises(RefusedError) as refused:
        require_enough(state, dict.fromkeys(absent, "down"), is_stopped=is_stopped)
    assert refused.value.reason == "host-needed"


@pytest.mark.parametrize(
    ("stored", "phase"),
    [
        ('{"plan": "", "installed": ""}', RestorePhase.REVERSIBLE),
        ('{"plan": "{}", "installed": ""}', RestorePhase.REPLACING),
        ('{"plan": "{}", "installed": "a uuid"}', RestorePhase.INSTALLED),
    ],
)
def test_the_fields_that_every_release_stores_give_the_phase(tmp_path, stored, phase):
    (tmp_path / HOLD.name).write_text(stored)
    assert HOLD.load(tmp_path).phase is phase


def test_a_repeat_gives_up_nothing_that_was_written_after_the_restore():
    assert opened(AFTER, FINAL.command, [], [FINAL]) == FINAL
    assert opened(AFTER, FINAL.command, [STOPPED], []) == STOPPED
    assert opened(BEFORE, FINAL.command, [STOPPED], []) is None
    assert opened(replace(AFTER, branch="forced"), FINAL.command, [STOPPED], []) is None
    assert opened(AFTER, "another command", [FINAL], [FINAL]) is None


def test_other_hosts_may_be_away():
    assert require_enough(AFTER, {"db3": "down"}, is_stopped=False) is None
    assert require_enough(BEFORE, {"db1": "down"}, is_stopped=True) is None


def test_the_primary_stays_unless_it_is_down_or_another_member_has_the_keys():
    seen = dict.fromkeys(ALL, a_replica())
    assert choose_primary(BEFORE, seen) == "db1"
    assert choose_primary(BEFORE, seen, "db2") == "db2"
    assert choose_primary(BEFORE, {"db3": a_replica()}, "db2") == "db3"
    with pytest.raises(RefusedError):
        choose_primary(BEFORE, {})


def test_only_a_primary_with_its_data_proves_what_was_acknowledged():
    errant = {"db2": a_replica(executed="A:1-8,B:1", server_uuid=next(iter(gtids("B:1").intervals())).uuid)}
    assert written(BEFORE, errant | {"db1": a_replica(executed="A:1-9")}) == (gtids("A:1-9"), True)
    assert written(BEFORE, errant | {"db1": a_replica(executed="A:1-2")}) == (gtids("A:1-8"), False)
    assert written(BEFORE, errant) == (gtids("A:1-8"), False)


def test_in_a_group_every_member_must_say_what_it_has():
    state = replace(BEFORE, engine=Engine.GROUP)
    seen = dict.fromkeys(ALL[:2], a_replica(executed="A:1-8"))
    assert not written(state, seen).is_all
    assert written(state, seen | {"db3": a_replica(executed="A:1-9")}) == (gtids("A:1-9"), True)


def test_each_target_has_a_command_of_its_own():
    targets = [Target(), Target(time=1.000001), Target(time=1.0), Target(before=gtids("A:1")), Target(history="a")]
    assert len(set(map(command_for, targets))) == len(targets)


def test_a_base_backup_finds_the_list_of_the_controller():
    assert scheduled_events.FILE.name == event_statuses.FILE


def test_members_without_a_vote_neither_make_nor_break_the_majority():
    readers = {f"r{n}": replace(a_member(f"r{n}", role=MemberRole.ASYNC), vote=False) for n in range(5)}
    state = replace(BEFORE, members=BEFORE.members | readers)
    assert require_enough(state, dict.fromkeys(readers, "down"), is_stopped=False) is None
    with pytest.raises(RefusedError):
        require_enough(state, dict.fromkeys(ALL[1:], "down"), is_stopped=True)
