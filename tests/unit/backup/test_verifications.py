"""When the backups are verified, what follows from the result, and how `status` tells it."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from raftctl.backup.restoring.replay_risks import replay_risks
from raftctl.backup.restoring.restore_point import Target, plan_restore
from raftctl.backup.saving.verification import route_to
from raftctl.backup.storage.catalog import timestamp
from raftctl.backup.storage.stored import ServerSettings, Verification
from raftctl.backup.storage.tags import from_tags, tags_of
from raftctl.errors import RefusedError
from raftctl.reports.backups import Schedule, VerificationResult
from tests.support.builders.backup_life import DAY, Life
from tests.support.builders.member_facts import gtids

WEEK = Schedule(7 * DAY, 0.0)
MYSQL = {"mysql": "8.4.2", "member": "db2"}


@pytest.fixture
def life():
    made = Life()
    made.back_up(**MYSQL)
    made.write(10)
    return made


def verified(life):
    return life.catalog.verified(life.name, WEEK)


def begin(life):
    life.write()
    return life.back_up(verification=verified(life).serial + 1, **MYSQL)


def verify(life, outcome, *, by_hand=False):
    start, at = life.catalog.bases()[-1], 0.0 if by_hand else begin(life).at
    found = Verification(history=life.name, at=life.now, outcome=outcome, base=start.copy, compared_at=at)
    life.put(replace(found, serial=verified(life).serial + 1))
    return verified(life)


def test_schedule_counts_from_the_last_comparison(life):
    assert (verified(life).due_at, life.catalog.verified(life.name, None).due_at) == (7 * DAY, None)
    life.write(seconds=8 * DAY)
    assert verify(life, VerificationResult.PASSED, by_hand=True).due_at == 7 * DAY
    assert verify(life, VerificationResult.PASSED).due_at == 14 * DAY


@pytest.mark.parametrize("outcome", [one for one in VerificationResult if one.is_failure])
def test_failure_starts_one_base_backup_and_lasts_until_rows_were_compared(life, outcome):
    assert verify(life, outcome).is_due(life.now)
    assert not verify(life, outcome).is_due(life.now)
    assert verify(life, outcome, by_hand=True).is_due(life.now)
    assert verify(life, VerificationResult.PASSED, by_hand=True).outcome is outcome
    assert not verify(life, VerificationResult.PASSED).is_owed


def test_verification_that_is_killed_or_skipped_starts_no_further_base_backup(life):
    life.write(seconds=8 * DAY)
    verify(life, VerificationResult.FAILED)
    begin(life)
    for found in (verified(life), verify(life, VerificationResult.SKIPPED)):
        assert (found.is_due(life.now), found.outcome) == (False, VerificationResult.FAILED)


def test_base_is_verified_from_its_reading_back_until_a_restore_of_it_fails(life):
    old, new = life.catalog.bases()[0], life.back_up(is_read_back=True)
    assert [life.catalog.is_verified(one) for one in (old, new)] == [False, True]
    verify(life, VerificationResult.DAMAGED, by_hand=True)
    assert not life.catalog.is_verified(new)


@pytest.mark.parametrize(
    "earlier",
    [{"needs_keys": True, "member": "db3"}, {"mysql": "9.7.0"}, {"mysql": "8.0.40"}, {"primary_mysql": "8.0.40"}, {}],
)
def test_previous_base_is_restored_if_this_member_can_open_it(life, earlier):
    previous, new = life.back_up(**MYSQL | earlier), begin(life)
    assert route_to(life.catalog, new).base == (new if earlier else previous)


def test_difference_is_a_risk_only_for_the_bases_before_it(life):
    first = life.catalog.bases()[0]
    verify(life, VerificationResult.DIFFERENT)

    def risks(count, time, base_id=""):
        route = life.catalog.route(life.name, gtids(count), base_id=base_id)
        return len(list(replay_risks(life.catalog, route, time)))

    assert (risks(5, 100.0), risks(11, life.now, first.copy), risks(11, life.now)) == (1, 1, 0)


def test_a_risk_is_refused_unless_it_is_accepted_even_if_the_base_is_named(life):
    first = life.catalog.bases()[0]
    verify(life, VerificationResult.DIFFERENT)
    repository = SimpleNamespace(catalog=lambda: life.catalog)
    with pytest.raises(RefusedError) as refused:
        plan_restore(repository, Target(base=first.copy))
    assert refused.value.reason == "rows-in-doubt"
    assert len(plan_restore(repository, Target(base=first.copy, accepts_differences=True)).caveats) == 1
    assert plan_restore(repository, Target()).caveats == ()


def test_a_base_that_lacks_rows_is_not_verified_and_is_replaced_if_that_helps(life):
    older = life.back_up(**MYSQL, is_read_back=True, emptied=("t.m",))
    assert (life.catalog.is_verified(older), older.origin.lacks_rows) == (False, True)
    assert not replace(older, has_other_engines=True).origin.lacks_rows
    assert route_to(life.catalog, new := begin(life)).base == new


def test_nothing_expires_while_the_repository_is_damaged_and_the_last_result_never(life):
    verify(life, VerificationResult.DAMAGED)
    life.write(seconds=30 * DAY)
    assert life.catalog.expired(life.name, now=life.now, keep_seconds=DAY) == []
    passed = verify(life, VerificationResult.PASSED)
    life.write(seconds=2 * DAY)
    life.forget(*life.catalog.expired(life.name, now=life.now, keep_seconds=DAY))
    assert (verified(life), len(life.catalog.verifications(life.name))) == (passed, 1)


def test_backups_without_recorded_settings_get_the_first_known_zone(life):
    settings = life.put(ServerSettings(name="s", options=("--a=1", "--b=2,3"), time_zone="Asia/Shanghai"))
    life.put(replace(life.write(), settings="s"))
    assert life.catalog.route(life.name, gtids(5)).settings == {"": replace(settings, options=())}
    verify(life, VerificationResult.DIFFERENT)
    assert [
        from_tags(one.snapshot, tags_of(replace(one, snapshot=""))) for one in life.catalog.stored
    ] == life.catalog.stored


@given(st.lists(st.sampled_from(["write", "base", "covering base", "rebuild", "differing trial"]), max_size=10))
def test_a_time_is_listed_as_restorable_exactly_if_a_restore_does_not_refuse_it(steps):
    life, rebuilt, points = Life(), 0.0, []
    life.back_up(**MYSQL)
    for step in steps:
        rebuilt = life.now + 1 if step == "rebuild" else rebuilt
        life.put(replace(life.write(), rebuilt=rebuilt))
        points.append((life.now, len(life.rows)))
        if step == "differing trial":
            verify(life, VerificationResult.DIFFERENT)
        elif step.endswith("base"):
            life.write()
            life.back_up(rebuilt=rebuilt if step == "covering base" else 0.0)
    points.append((life.write().to, len(life.rows)))
    catalog = life.catalog
    is_safe = [not any(replay_risks(catalog, catalog.route(life.name, gtids(count)), at)) for at, count in points]
    windows, since = catalog.restorable(life.name), catalog.summary(life.name).reaches_back
    assert [any(one.first <= at <= one.last for one in windows) for at, _ in points] == is_safe
    assert since == (windows[-1].first if is_safe[-1] else None)


def test_the_times_from_a_rebuild_until_a_backup_with_its_rows_are_not_restorable(life):
    rebuilt = life.now + 1
    life.put(replace(life.write(), rebuilt=rebuilt))
    assert life.catalog.summary(life.name).reaches_back is None
    covering = life.back_up(rebuilt=rebuilt)
    spans = [(one.first, one.last) for one in life.catalog.restorable(life.name)]
    assert spans == [(0.0, rebuilt - 0.000001), (covering.at, covering.at)]


def test_the_doubt_of_a_base_backup_names_the_rebuild_that_it_does_not_cover(life):
    older, rebuilds = life.back_up(), []
    for _ in range(2):
        rebuilds.append(life.now + 1)
        life.put(replace(life.write(), rebuilt=rebuilds[-1]))
        life.write()
    newer = life.back_up()
    for base, uncovered in zip((older, newer), rebuilds, strict=True):
        [doubt] = life.catalog.doubts(life.name, base)
        assert [at for at in rebuilds if timestamp(at) in doubt.why] == [uncovered]
