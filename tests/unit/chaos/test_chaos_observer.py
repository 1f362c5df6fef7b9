"""The observer notices each claim of `status` that stays false, and forgives what passes."""

from __future__ import annotations

import itertools

import pytest
from msgspec.structs import replace

from raftctl.cluster.events import Event
from raftctl.cluster.state import HistoryEntry
from tests.chaos.administrator.faults import faults_of
from tests.chaos.administrator.looking import open_warnings
from tests.chaos.administrator.observer import drawn_faults, failovers_after
from tests.chaos.administrator.person import Step, advised_steps, demands_restart, parse_screen, statements_of
from tests.chaos.administrator.promises import Attempt, Check, Problem, Promise, check_attempts
from tests.chaos.administrator.rows import Ledger
from tests.chaos.administrator.run import Plan
from tests.chaos.administrator.trial import Outcome
from tests.chaos.claims import Look, Reading, check_looks, is_settled, owes_writes

OK, WARNING = Check(0, "RAFTCTL OK"), Check(1, "RAFTCTL WARNING - r1: 30.0 s behind")
CURRENT = Reading(member="r1", staleness_seconds=0.0, lag_seconds=0.0, serves=True)
BEHIND = Reading(member="r1", staleness_seconds=30.0, lag_seconds=30.0, serves=False)
WELL = Look(at=0.0, health="ok", check=OK, lag_check=OK, readings=(CURRENT,))
LAGGING = frozenset({"replica-lagging"})
TOLD = Look(
    at=0.0,
    health="degraded",
    check=WARNING,
    lag_check=WARNING,
    headline="db1 accepts writes",
    next_step="look for long transactions",
    warnings=LAGGING,
    notified=LAGGING,
    readings=(BEHIND,),
)
QUIET = replace(TOLD, warnings=frozenset(), notified=frozenset())
WAITING = replace(QUIET, next_step="wait until all data is copied")
STANDSTILL = (Problem("r1", "no-progress", "the copy stands still"),)


def lasting(look: Look, seconds: int, *, since: int = 0) -> list[Look]:
    return [replace(look, at=float(at)) for at in range(since, since + seconds + 1, 5)]


def with_reading(look: Look, **changes: object) -> Look:
    return replace(look, readings=(replace(look.readings[0], **changes),))


def copying(looks: list[Look], copied_at) -> list[Look]:
    return [with_reading(look, staleness_seconds=None, copied_bytes=copied_at(int(look.at))) for look in looks]


def broken(looks: list[Look]) -> set[Promise]:
    return {found.promise for found in check_looks(looks)}


@pytest.mark.parametrize("look", [WELL, TOLD])
def test_the_truth_may_last(look):
    assert broken(lasting(look, 200)) == set()


COMPLETE, BUSY = Reading(member="db1", staleness_seconds=0.0), replace(BEHIND, member="db2")
DEAD = Reading(member="db3", staleness_seconds=None, has_controller=False)
OUTAGE = replace(
    TOLD, headline="", write_pause_seconds=9.0, readings=(COMPLETE, BUSY, DEAD), voters=frozenset({"db1", "db2", "db3"})
)
EXCUSED = {
    "each survivor has work left": replace(OUTAGE, readings=(replace(BUSY, member="db1"), BUSY, DEAD)),
    "only a read replica has everything": replace(OUTAGE, readings=(replace(BUSY, member="db1"), BUSY, CURRENT)),
    "no majority of mysqlds": with_reading(OUTAGE),
    "no majority of controllers": replace(OUTAGE, readings=(COMPLETE, replace(BUSY, has_controller=False), DEAD)),
    "the fault bars writes": replace(OUTAGE, are_writes_barred=True),
}


def test_writes_are_owed_for_a_minute_while_a_member_could_take_them():
    assert (broken(lasting(OUTAGE, 55)), owes_writes(lasting(OUTAGE, 55))) == (set(), True)
    assert (broken(lasting(OUTAGE, 60)), owes_writes(lasting(OUTAGE, 60))) == ({Promise.WRITES_RETURN}, False)


@pytest.mark.parametrize("look", EXCUSED.values(), ids=EXCUSED)
def test_no_writes_are_owed_while_no_member_could_take_them(look):
    assert (broken(lasting(look, 200)), owes_writes(lasting(look, 20))) == (set(), False)


@pytest.mark.parametrize(
    ("between", "expected"),
    [
        (EXCUSED["no majority of controllers"], {Promise.WRITES_RETURN}),
        (replace(OUTAGE, write_pause_seconds=0.0), set()),
    ],
)
def test_only_a_write_starts_the_minute_again(between, expected):
    assert broken([*lasting(OUTAGE, 40), *lasting(between, 5, since=45), *lasting(OUTAGE, 40, since=55)]) == expected


FALSEHOODS = {
    "ok without writes": (replace(WELL, write_pause_seconds=9.0), {Promise.OK_IS_TRUE}),
    "only health is ok": (replace(WELL, check=WARNING, write_pause_seconds=9.0), {Promise.OK_IS_TRUE}),
    "only check is ok": (replace(WELL, health="degraded", write_pause_seconds=9.0), {Promise.OK_IS_TRUE}),
    "ok with stale reads": (with_reading(WELL, staleness_seconds=30.0), {Promise.OK_IS_TRUE, Promise.LAG_IS_TRUE}),
    "headline": (replace(TOLD, write_pause_seconds=9.0), {Promise.WRITES_ARE_TRUE}),
    "figure too low": (with_reading(TOLD, lag_seconds=20.0), {Promise.LAG_IS_TRUE}),
    "lag while idle": (with_reading(WELL, lag_seconds=8.0), {Promise.LAG_IS_TRUE}),
    "check lag is silent": (replace(TOLD, lag_check=OK), {Promise.LAG_IS_TRUE}),
    "check lag invents": (replace(WELL, lag_check=WARNING), {Promise.LAG_IS_TRUE}),
    "stale member gets readers": (with_reading(TOLD, serves=True), {Promise.LAG_IS_TRUE}),
    "current member gets none": (with_reading(WELL, serves=False), {Promise.LAG_IS_TRUE}),
    "two commands": (
        replace(TOLD, cause="run `raftctl member rebuild r1`", next_step="`raftctl member rejoin r1` tries again"),
        {Promise.ONE_NEXT_STEP},
    ),
}


@pytest.mark.parametrize(("look", "promises"), FALSEHOODS.values(), ids=FALSEHOODS)
def test_a_falsehood_counts_only_if_it_lasts(look, promises):
    assert broken(lasting(look, 20)) == promises
    assert broken([*lasting(look, 15), replace(WELL, at=18.0), *lasting(look, 15, since=20)]) == set()
    assert broken([look, replace(look, at=40.0)]) == set()


def test_a_write_that_hangs_may_count_as_lag():
    hanging = replace(with_reading(TOLD, staleness_seconds=0.0), headline="Writes wait", write_pause_seconds=30.0)
    assert broken(lasting(hanging, 40)) == set()
    assert broken(lasting(with_reading(hanging, lag_seconds=50.0), 40)) == {Promise.LAG_IS_TRUE}


def test_a_controller_without_the_primarys_reports_owes_no_true_lag():
    assert broken(lasting(with_reading(TOLD, lag_seconds=0.0, serves=True, is_informed=False), 40)) == set()


@pytest.mark.parametrize(
    "step",
    [
        "save your data, then run `raftctl member rebuild r1 -i /s/i.yaml`",
        "see `raftctl logs r1`",
        "check the disk. If it is full, run `raftctl switchover`",
    ],
)
def test_the_same_command_a_mere_look_or_a_condition_is_no_second_step(step):
    assert broken(lasting(replace(TOLD, cause="run `raftctl member rebuild r1`", next_step=step), 40)) == set()


@pytest.mark.parametrize(
    "step", ["wait: it is catching up", "let the failover finish", "look again in 5 s", "on r1, let mysqld go on"]
)
def test_waiting_must_help_within_a_minute(step):
    look = replace(TOLD, next_step=step)
    assert (broken(lasting(look, 55)), broken(lasting(look, 60))) == (set(), {Promise.WAITING_HELPS})


def test_lasting_harm_must_become_a_warning():
    assert (broken(lasting(QUIET, 55)), broken(lasting(QUIET, 60))) == (set(), {Promise.HARM_WARNS})


def test_a_lasting_warning_must_be_sent():
    look = replace(TOLD, notified=frozenset({"paused"}))
    assert (broken(lasting(look, 55)), broken(lasting(look, 60))) == (set(), {Promise.WARNING_IS_SENT})


@pytest.mark.parametrize(("speed", "is_true"), [(-0.5, True), (0.5, False)])
def test_a_member_advances_only_if_it_comes_closer(speed, is_true):
    ages = [(look, 100 + speed * look.at) for look in lasting(WAITING, 120)]
    looks = [with_reading(look, staleness_seconds=age, lag_seconds=age) for look, age in ages]
    assert broken(looks) == (set() if is_true else {Promise.WAITING_HELPS, Promise.HARM_WARNS})


def test_a_copy_may_take_long_but_must_not_start_over_or_stand_still():
    looks = lasting(WAITING, 200)
    assert broken(copying(looks, lambda at: 1 + at)) == set()
    assert broken(copying(looks, lambda at: 1 + at % 20)) == {Promise.WAITING_HELPS, Promise.HARM_WARNS}
    assert broken(copying(looks, lambda at: at if at % 20 else 0)) == {Promise.WAITING_HELPS, Promise.HARM_WARNS}
    assert broken(copying(looks, lambda at: at if at % 20 else None)) == set()
    assert broken(copying(looks, lambda at: 1 + min(at, 50))) == {Promise.WAITING_HELPS, Promise.HARM_WARNS}


def test_only_a_copy_that_does_not_advance_may_be_reported():
    looks = lasting(WAITING, 30) + lasting(replace(TOLD, problems=STANDSTILL), 5, since=35)
    assert broken(copying(looks, lambda at: 1 + at)) == {Promise.PROGRESS_IS_SEEN}
    assert broken(copying(looks, lambda at: 7)) == set()
    assert broken(copying(looks, lambda at: 1 + at % 15)) == set()


def test_a_fault_is_held_until_it_is_told_or_the_time_has_run_out():
    assert (is_settled(lasting(TOLD, 25)), is_settled(lasting(TOLD, 30))) == (False, True)
    assert (is_settled(lasting(QUIET, 55)), is_settled(lasting(QUIET, 60))) == (False, True)
    half_told = replace(TOLD, warnings=LAGGING | {"member-slow"}, notified=frozenset({"member-slow"}))
    assert (is_settled(lasting(half_told, 55)), is_settled(lasting(half_told, 60))) == (False, True)
    waiting = replace(TOLD, next_step="wait")
    assert (is_settled(lasting(waiting, 55)), is_settled(lasting(waiting, 60))) == (False, True)
    assert not is_settled(copying(lasting(waiting, 100), lambda at: 1 + at))


@pytest.mark.parametrize(
    ("attempt", "is_accepted"),
    [
        (Attempt("rejoin", True, ""), True),
        (Attempt("rejoin", False, "hint: run `raftctl member rebuild r1`"), False),
    ],
)
def test_an_advised_command_must_be_accepted(attempt, is_accepted):
    assert [found.promise for found in check_attempts([attempt])] == (
        [] if is_accepted else [Promise.COMMAND_IS_ACCEPTED]
    )


def test_the_person_runs_advised_sql_first_and_on_the_named_members():
    sql = "SET gtid_next = 'a;b:7'; BEGIN; COMMIT; START GROUP_REPLICATION"
    advice = f"on db2, db3 and r1, run this SQL as root: `{sql}`. Then run `raftctl member rejoin db2`"
    assert advised_steps([Problem("db2", "replica-not-replicating", "it has stopped", advice)]) == [
        Step("sql", (sql, "db2", "db3", "r1")),
        Step("raftctl", ("member", "rejoin", "db2")),
    ]
    assert statements_of(sql) == ["SET gtid_next = 'a;b:7'", "BEGIN", "COMMIT", "START GROUP_REPLICATION"]


def test_a_restart_under_a_condition_is_not_demanded():
    advice = ("restart its mysqld", "remove the cause. If a plugin is missing, restart its mysqld")
    assert [demands_restart([Problem("r1", "joining", "", text)]) for text in advice] == [True, False]


def test_the_short_status_is_read_by_its_labels():
    screen = (
        "orders: degraded; quorum\n\nwrites:  db1 accepts writes\nnext:    wait: it is\n         catching up\n\n db1"
    )
    assert parse_screen(screen) == {"writes": "db1 accepts writes", "next": "wait: it is catching up"}


def test_staleness_is_the_age_of_the_oldest_acknowledged_row_that_is_missing():
    ledger = Ledger()
    first, unanswered, second, third = (ledger.new_marker() for _ in range(4))
    for marker, at in ((first, 1.0), (second, 5.0), (third, 6.0)):
        ledger.acknowledge(marker, at)
    assert [ledger.staleness(newest, 10.0) for newest in ("", first, unanswered, third)] == [9.0, 5.0, 5.0, 0.0]


def test_a_notification_counts_until_its_end_is_told_and_only_as_a_warning():
    def message(arrived, kind, severity="warning", *, resolved=False):
        return {
            "arrived": arrived,
            "events": [{"kind": kind, "member": "r1", "severity": severity, "resolved": resolved}],
        }

    messages = [message(2, "fenced", resolved=True), message(1, "fenced"), message(3, "joining", "info")]
    assert open_warnings([*messages, message(4, "unfit")]) == {"unfit"}


@pytest.mark.parametrize("engine", ["semi-sync", "group"])
def test_a_seed_draws_each_fault_before_it_repeats_one(engine):
    names = sorted(fault.name for fault in faults_of(engine))
    one, again, other = (
        [(kind.name, seed) for kind, seed in itertools.islice(drawn_faults(Plan(seed, engine=engine)), len(names))]
        for seed in (7, 7, 8)
    )
    assert one == again != other
    assert sorted(name for name, _ in one) == names


@pytest.mark.parametrize(
    ("steps", "failovers"),
    [
        ([(Event.BEGIN_FAILOVER, 2, ""), (Event.PROMOTE, 2, "db2"), (Event.COMPLETE_PROMOTION, 2, "db2")], 1),
        ([(Event.GROUP_ELECTED, 2, "db2")], 1),
        ([(Event.GROUP_ELECTED, 1, "db2")], 0),
        ([(Event.BEGIN_SWITCHOVER, 2, ""), (Event.GROUP_ELECTED, 2, "db2")], 0),
    ],
)
def test_only_a_failover_during_the_trial_counts(steps, failovers):
    history = [
        HistoryEntry(index=index, at_ms=index, kind=kind, epoch=epoch, by="", before="db1", after=after)
        for index, (kind, epoch, after) in enumerate(steps)
    ]
    assert len(failovers_after(1, history)) == failovers


def test_a_replay_observes_the_same_trial():
    replay = Plan(1, observe=True).replay(Outcome("link:narrow", 5, "reader", "none"))
    assert replay.endswith("--observe --engine semi-sync --only link:narrow --seed 5 --whom reader --failure none")
