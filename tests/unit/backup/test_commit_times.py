"""A restore to a time gives the state of that time or is refused, whatever the primary's clock did (rule R19)."""

from __future__ import annotations

import random
from unittest import mock

import pytest
from msgspec.structs import replace

from raftctl.backup import job_clock
from raftctl.backup.saving import maintenance
from raftctl.backup.storage.commit_times import corrections, state_at
from raftctl.backup.storage.tags import from_tags, tags_of
from raftctl.cluster.gtid import Interval
from raftctl.errors import RefusedError
from raftctl.hosts.boot import kernel_boot_id
from raftctl.mysql.binlog.segments import Logged
from raftctl.planner.evidence.cluster_time import PrimaryClockLog
from raftctl.reports.backups import WEEKLY, Order, Schedule
from raftctl.reports.clocks import ClockError
from tests.support.builders.backup_life import DAY, OURS, Life
from tests.support.builders.member_facts import UUIDS


def restored(stamps, time, errors=(), *, foreign=()):
    """Return how many transactions of a segment from 0 to 1000 are restored, or the reason of the refusal."""
    life = Life()
    segment = replace(life.write(len(stamps), seconds=1000), clock_errors=tuple(errors))
    logged = [
        Logged(Interval(UUIDS["db1"], "", number, number), stamp, 0, 0, b"", stamp not in foreign)
        for number, stamp in enumerate(stamps, start=1)
    ]
    try:
        state = state_at(life.catalog, [(segment, logged)], time)
    except RefusedError as error:
        return error.reason
    return len(stamps) if state is None else state.count()


@pytest.mark.parametrize("ahead", [DAY, -DAY])
def test_an_unrecorded_jump_matters_only_between_its_neighbours(ahead):
    stamps = [10, 20, 30 + ahead, 40, 50]
    assert [restored(stamps, time) for time in (5, 15, 35, 45, 55)] == [0, 1, "clock-wrong", 4, 5]
    assert restored(stamps[:3], 35) == "clock-wrong"


def test_an_unrecorded_step_back_over_the_time_is_refused():
    assert [restored([10, 110, 30, 200], time) for time in (50, 150)] == ["clock-wrong", 3]


def test_old_stamps_with_a_good_reason_are_no_wrong_clock():
    assert restored([-50, 10], 5) == 1, "it has waited for an acknowledgement"
    assert restored([10, 110, 30], 50, foreign=[30]) == 1, "an outside source lags"


@pytest.mark.parametrize("seed", range(40))
def test_a_recorded_error_gives_the_true_state_or_a_refusal_near_it(seed):
    draw, log = random.Random(seed), PrimaryClockLog()
    ahead = draw.choice([-1, 1]) * draw.choice([2, 20, 90, DAY])
    first = draw.uniform(0, 500)
    last = first + draw.choice([3, 200, 2000])

    def error_at(time):
        return ahead if first <= time < last else 0

    for tick in range(2001):
        log.note("db1", error_at(tick / 2), tick / 2)
    commits = sorted(draw.uniform(0, 1000) for _ in range(draw.choice([10, 500])))
    for time in range(0, 1000, 37):
        found = restored([at + error_at(at) for at in commits], time, log.errors)
        is_near = min(abs(time - edge) for edge in (first, min(last, 1000))) <= abs(ahead) + 3 < DAY
        assert found == sum(at <= time for at in commits) or (found == "clock-wrong" and is_near)


def test_a_restore_warns_only_if_its_time_was_corrected():
    life = Life()
    life.put(replace(life.write(), clock_errors=(ClockError("db1", 90.0, 9.0, 10.0, 20.0),)))
    assert [len(corrections(life.catalog, life.name, time)) for time in (5, 15, 25)] == [0, 1, 0]


def test_the_errors_survive_as_tags():
    errors = (ClockError("db1", -90.5, 0.0, 1.5, 9.0), ClockError("db2.example", 2.0, 9.0, 9.5, 20.0))
    segment = replace(Life().write(), clock_errors=errors)
    assert from_tags(segment.snapshot, tags_of(segment)) == segment


def test_a_base_backup_from_the_future_puts_off_no_other():
    life = Life()
    life.now = 365 * DAY
    life.back_up(verification=1)
    life.now = 10 * DAY
    summary = life.catalog.summary(life.name, WEEKLY, now=life.now)
    assert (summary.last_backup, summary.verified.is_due(life.now)) == (None, True)
    life.back_up(verification=2)
    summary = life.catalog.summary(life.name, WEEKLY, now=life.now)
    assert [summary.is_base_due(Schedule(), life.now + later) for later in (1, DAY)] == [False, True]


@pytest.mark.parametrize(("ahead", "prunes"), [(90, True), (3600, False), (-3600, False)])
def test_nobody_prunes_while_restic_could_take_a_live_lock_for_stale(ahead, prunes):
    site, order = mock.Mock(), Order(lineage=OURS, epoch=1, wrong_clocks={"db2": ahead})
    maintenance._prune(site, mock.Mock(ask=lambda: order))
    assert site.repository.prune.called == prunes


def test_the_remembered_time_ends_with_a_reboot(tmp_path):
    for boot, found in ((kernel_boot_id(), 5.0), ("another", None)):
        job_clock.BOOTED.save(tmp_path, job_clock.Booted(boot, 5.0))
        assert job_clock.remembered_boot(tmp_path) == found
