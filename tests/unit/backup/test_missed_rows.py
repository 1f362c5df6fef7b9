"""A base backup that has missed rows outside InnoDB does not take the place of one that has them."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.backup.storage.expiry import clearance
from raftctl.backup.storage.stored import Verification
from raftctl.backup.storage.tags import from_tags, tags_of
from raftctl.reports.backups import Schedule, VerificationResult
from raftctl.status.model import IssueCode
from tests.support.builders.backup_life import DAY, Life
from tests.support.builders.backup_reports import HOUR, summary, with_backups
from tests.support.builders.member_facts import gtids, healthy
from tests.unit.cluster.test_notifications import status

ROCKS = ("t.rocks", "t.stones")
WEEK = Schedule(7 * DAY, 0.0)


@pytest.fixture
def life():
    return Life()


def back_up(life, *emptied, **fields):
    life.write(seconds=HOUR)
    return life.back_up(emptied=emptied, has_other_engines=True, **fields)


def chosen(life, **how):
    return life.catalog.route(life.name, gtids(len(life.rows)), **how).base


def expire(life):
    life.write(seconds=2 * DAY)
    expired = life.catalog.expired(life.name, now=life.now, keep_seconds=DAY)
    clearance(life.catalog, expired, life.now - DAY)
    life.forget(*expired)
    return life.catalog.bases()


def test_a_restore_takes_the_newest_whole_base_unless_another_is_named(life):
    _, whole, _, newest = back_up(life), back_up(life), back_up(life, "t.a"), back_up(life, "t.a", "t.m")
    assert (chosen(life), chosen(life, base_id=newest.copy)) == (whole, newest)
    assert life.replayed(life.name, len(life.rows)) == life.rows


def test_without_a_whole_base_it_takes_one_that_lacks_only_some_of_the_tables(life):
    better, *_ = back_up(life, "t.a"), back_up(life, "t.other"), back_up(life, "t.a", "t.m")
    assert chosen(life) == better


@pytest.mark.parametrize("trouble", ["gap", "damage", "only InnoDB"])
def test_an_earlier_base_that_cannot_give_the_rows_is_passed_over(life, trouble):
    earlier = life.back_up(emptied=("t.heap",) if trouble == "only InnoDB" else ())
    between, newest = life.write(), back_up(life, "t.m")
    if trouble == "gap":
        life.forget(between)
    if trouble == "damage":
        life.put(Verification(history=life.name, at=life.now, outcome=VerificationResult.DAMAGED, base=earlier.copy))
    assert chosen(life) == newest


def test_the_last_whole_base_and_the_archive_after_it_stay_until_no_point_needs_them(life):
    _, whole, _, newest = back_up(life), back_up(life), back_up(life, "t.m"), back_up(life, "t.m")
    assert (expire(life), chosen(life)) == ([whole, newest], whole)
    assert life.replayed(life.name, len(life.rows)) == life.rows
    cured = back_up(life)
    assert expire(life) == [cured]


def test_each_table_keeps_the_last_base_with_its_rows(life):
    _, *needed = back_up(life), back_up(life, "t.a"), back_up(life, "t.m"), back_up(life, "t.a", "t.m")
    assert expire(life) == needed


@pytest.mark.parametrize("inherits", [True, False])
def test_the_last_whole_base_stays_if_it_is_of_an_earlier_history(life, inherits):
    whole = back_up(life)
    life.write()
    life.restore(life.name if inherits else "", life.rows)
    newest = back_up(life, "t.m")
    assert (expire(life), chosen(life)) == ([whole, newest], whole if inherits else newest)


def test_the_pause_before_another_attempt_doubles_until_one_succeeds(life):
    for hours in (1, 2, 4, 8):
        back_up(life, "t.m")
        found = life.catalog.summary(life.name)
        assert [found.is_base_due(WEEK, life.now + hours * HOUR + more) for more in (-1, 0)] == [False, True]
    back_up(life)
    assert not life.catalog.summary(life.name).is_base_due(WEEK, life.now + DAY)


def test_tables_that_no_backup_can_carry_cause_no_attempt_and_hold_nothing(life):
    back_up(life)
    newest = back_up(life, *ROCKS, uncopyable=ROCKS)
    assert from_tags(newest.snapshot, tags_of(replace(newest, snapshot=""))) == newest
    found = life.catalog.summary(life.name)
    assert (found.missed, found.is_base_due(WEEK, life.now + DAY)) == ((), False)
    assert (chosen(life), expire(life)) == (newest, [newest])


@pytest.mark.parametrize(("emptied", "codes"), [((), []), (("t.m",), [IssueCode.BACKUP_OUTDATED])])
def test_status_shows_missed_rows(life, emptied, codes):
    back_up(life, *emptied, *ROCKS, uncopyable=ROCKS)
    missed = life.catalog.summary(life.name).missed
    assert missed == emptied
    assert [issue.code for issue in status(with_backups(healthy(), summary=summary(missed=missed))).issues] == codes
