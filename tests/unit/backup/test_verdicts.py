"""A base backup is verified against the cluster's rows, and never only against an earlier copy of its member."""

from __future__ import annotations

import contextlib
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from raftctl.backup import jobs
from raftctl.backup.restoring.replay_risks import replay_risks
from raftctl.backup.storage.stored import Verification
from raftctl.backup.storage.tags import from_tags, tags_of
from raftctl.backup.storage.verdicts import verdicts
from raftctl.cluster.comparisons import Unlike, WrongData
from raftctl.planner.backup_duties import order_for
from raftctl.reports.backups import Hazard, Order, Question, Schedule, VerificationResult
from tests.support.builders.backup_life import DAY, OURS, Life
from tests.support.builders.differences import failed_over, found, proven
from tests.support.builders.planner_builders import a_state

TABLES = ("shop.orders", "`a,b`.c")


@pytest.fixture
def life():
    return Life()


def back_up(life, uuid="odd"):
    life.write()
    return life.back_up(member="db2", server_uuid=uuid)


def tried(life, earlier, base, **result):
    serial = life.catalog.verified(life.name).serial + 1
    trial = Verification(history=life.name, serial=serial, at=life.now, outcome=VerificationResult.PASSED, member="db2")
    return life.put(replace(trial, base=earlier.copy, compared_at=base.at, server_uuid=base.server_uuid, **result))


def judge(life, **known):
    order = Order(lineage=OURS, epoch=1, **known)
    stored = [life.put(one) for one in list(verdicts(life.catalog, life.name, order, life.now))]
    assert list(verdicts(life.catalog, life.name, order, life.now)) == []
    return stored


def wrong(life, **more):
    return {"db2": replace(WrongData("odd", TABLES, 0, int(1000 * life.now), is_rewritten=False), **more)}


def test_a_trial_counts_only_once_its_member_is_found_equal_after_the_earlier_backup(life):
    first, second = back_up(life), back_up(life)
    trial = tried(life, first, second, awaits=first.at)
    assert judge(life, proven={"odd": first.at - 1, "other": life.now}) == []
    verified = life.catalog.verified(life.name)
    assert (verified.passed_at, verified.question) == (None, Question(trial.serial, "db2", first.at))
    judge(life, proven={"odd": first.at})
    verified = life.catalog.verified(life.name)
    assert (round(verified.passed_at), verified.question) == (trial.at, None)


def test_a_second_copy_of_the_same_replica_ends_no_failure_and_causes_no_third(life):
    first, second = back_up(life), back_up(life)
    tried(life, first, second, outcome=VerificationResult.DIFFERENT, tables=TABLES)
    assert life.catalog.verified(life.name).is_due(life.now)
    tried(life, second, back_up(life), awaits=second.at)
    verified = life.catalog.verified(life.name)
    assert (verified.outcome, verified.is_due(life.now)) == (VerificationResult.DIFFERENT, False)
    judge(life, proven={"odd": life.now})  # so all members have got the rows without the binary log
    assert life.catalog.verified(life.name).outcome is VerificationResult.PASSED


def test_the_backups_of_a_wrong_member_are_avoided_and_the_last_right_one_is_not(life):
    first, second, third = back_up(life), back_up(life), back_up(life)
    trial = tried(life, first, second, outcome=VerificationResult.DIFFERENT, tables=TABLES)
    assert from_tags(trial.snapshot, tags_of(trial)) == trial
    judge(life, wrong=wrong(life))
    catalog = life.catalog
    assert [catalog.is_verified(replace(one, is_read_back=True)) for one in (first, second, third)] == [
        True,
        False,
        False,
    ]
    route = catalog.route(life.name, catalog.newest(life.name))
    assert (route.base, list(replay_risks(catalog, route, life.now))) == (first, [])
    assert catalog.verified(life.name).outcome is VerificationResult.DIFFERENT
    life.write(seconds=30 * DAY)
    assert first not in catalog.expired(life.name, now=life.now, keep_seconds=DAY)


def test_a_members_wrong_backups_are_replaced_at_once_with_the_one_under_way_and_later_ones_after_a_pause(life):
    for member in ("db2", "db3"):
        hours = []
        for _ in range(5):
            back_up(life, member)
            judge(life, wrong={member: wrong(life, server_uuid=member)["db2"]})
            hours.append(round(max(0.0, life.catalog.verified(life.name).due_at - life.now) / 3600))
        assert hours == [0, 0, 1, 2, 4]


@pytest.mark.parametrize(
    "result",
    [
        {"awaits": 1.0},
        {"outcome": VerificationResult.SKIPPED},
        {"outcome": VerificationResult.DIFFERENT, "tables": TABLES},
    ],
)
def test_the_trial_of_a_backup_that_is_found_wrong_meanwhile_does_not_replace_it(life, result):
    first, due = back_up(life, "other"), []
    for _ in range(3):
        base = back_up(life)
        judge(life, wrong=wrong(life))
        tried(life, first, base, **result)
        judge(life, wrong=wrong(life))
        due.append(life.catalog.verified(life.name).is_due(life.now))
    assert due == [True, True, False]


def test_several_wrong_backups_make_a_new_one_due_also_after_a_failed_trial(life):
    tried(life, back_up(life), back_up(life), outcome=VerificationResult.FAILED)
    assert len(judge(life, wrong=wrong(life))) == 2
    assert life.catalog.verified(life.name).is_due(life.now)


def test_without_a_right_backup_a_restore_is_possible_but_not_promised(life):
    base = back_up(life)
    life.write()
    judge(life, wrong=wrong(life))
    route = life.catalog.route(life.name, life.catalog.newest(life.name))
    assert (route.base, len(list(replay_risks(life.catalog, route, life.now)))) == (base, 1)
    assert life.catalog.restorable(life.name) == []


def test_only_backups_from_the_time_of_the_difference_are_wrong(life):
    proven, _, during = back_up(life), back_up(life, "other"), back_up(life)
    known = wrong(life, since_ms=int(1000 * proven.at), until_ms=int(1000 * life.now))
    back_up(life)
    assert [one.base for one in judge(life, wrong=known)] == [during.copy]


def test_a_rewrite_spoils_no_backup_from_before_it(life):
    back_up(life)
    life.write(hazard=Hazard.NUMBERING)
    after = back_up(life)
    assert [one.base for one in judge(life, wrong=wrong(life, is_rewritten=True))] == [after.copy]


def test_of_two_rewrites_the_first_may_be_the_cause(life):
    back_up(life)
    life.write(hazard=Hazard.NUMBERING)
    between = back_up(life)
    life.write(hazard=Hazard.NUMBERING)
    assert [one.base for one in judge(life, wrong=wrong(life, is_rewritten=True))] == [between.copy]


def test_a_wrong_backup_covers_no_hazard(life):
    back_up(life, "other")
    life.write(hazard=Hazard.NUMBERING)
    back_up(life)
    judge(life, wrong=wrong(life))
    summary = life.catalog.summary(life.name)
    assert (summary.hazard, summary.reaches_back) == (Hazard.NUMBERING, None)


def test_a_trial_from_another_members_backup_clears_no_earlier_one(life):
    first, other, last = back_up(life), back_up(life, "other"), back_up(life)
    tried(life, other, last, outcome=VerificationResult.DIFFERENT, tables=TABLES)
    assert [one.base for one in judge(life, wrong=wrong(life)) if one.is_finding] == [first.copy, last.copy]


def test_a_finding_does_not_explain_a_trial_that_differs_in_another_table(life):
    tried(life, back_up(life), back_up(life), outcome=VerificationResult.DIFFERENT, tables=("x.loaded", TABLES[0]))
    assert all(one.is_finding for one in judge(life, wrong=wrong(life)))


def test_a_backup_is_not_verified_while_its_trial_waits(life):
    first, second = back_up(life), replace(back_up(life), is_read_back=True)
    tried(life, first, second, awaits=first.at)
    assert not life.catalog.is_verified(second)
    judge(life, proven={"odd": life.now})
    assert life.catalog.is_verified(second)


def risks_now(life):
    return list(replay_risks(life.catalog, life.catalog.route(life.name, life.catalog.newest(life.name)), life.now))


def test_old_drift_in_a_pair_puts_the_replicas_backups_in_doubt_until_the_primary_has_made_one(life):
    base = replace(back_up(life, "uuid of db2"), is_read_back=True)
    judge(life, wrong=found(a_state(data=2), db2=Unlike.VALUES).comparisons.wrong)
    assert (len(risks_now(life)), life.catalog.is_verified(base)) == (1, False)
    assert life.catalog.verified(life.name).is_due(life.now)
    right = back_up(life, "uuid of db1")
    assert (risks_now(life), life.catalog.summary(life.name).reaches_back) == ([], right.at)


def test_a_trial_that_differs_in_one_table_clears_no_backup_of_old_drift_in_another(life):
    first, second = back_up(life), back_up(life)
    tried(life, first, second, outcome=VerificationResult.DIFFERENT, tables=TABLES[:1])
    assert [one.base for one in judge(life, wrong=wrong(life)) if one.is_finding] == [first.copy, second.copy]


def test_the_promotion_of_a_member_that_differs_outdates_the_backups_from_then_on(life):
    state = failed_over(found(proven(a_state()), db2=Unlike.VALUES), "db2")
    served = order_for("db2", state, {}, OURS).served
    first = back_up(life, "uuid of db1")
    assert judge(life, served=(), promoted=life.now + 1) == []
    for _ in range(2):  # the second one comes while the first is still a failure
        promoted = life.now + 1
        life.write()
        (noted,) = judge(life, served=served, promoted=promoted)
        assert from_tags(noted.snapshot, tags_of(noted)) == noted
        assert (len(risks_now(life)) > 0, life.catalog.verified(life.name).is_due(life.now)) == (True, True)
    ((_, since, until, _),) = life.catalog.restorable(life.name)
    assert (since, round(until)) == (first.at, first.at + 1)
    back_up(life, "uuid of db2")
    after = life.catalog.verified(life.name)
    assert (after.outcome, after.serial, after.is_due(life.now)) == (VerificationResult.PASSED, noted.serial, False)
    life.forget(noted)
    assert (risks_now(life), judge(life, served=served, promoted=promoted)) == ([], [])


def test_a_finding_ends_with_the_next_right_backup_even_if_its_trial_is_interrupted(life):
    first = back_up(life)
    judge(life, wrong=wrong(life))
    assert life.catalog.verified(life.name).outcome is VerificationResult.DIFFERENT
    tried(life, first, back_up(life, "uuid of db1"), outcome=VerificationResult.SKIPPED)
    assert life.catalog.verified(life.name).outcome is VerificationResult.SKIPPED


def test_the_note_of_such_a_promotion_lasts_as_long_as_an_earlier_backup(life):
    back_up(life, "uuid of db1")
    (noted,) = judge(life, served=TABLES, promoted=life.now + 0.5)
    tried(life, second := back_up(life, "uuid of db2"), back_up(life, "uuid of db2"))
    assert noted not in life.catalog.expired(life.name, now=life.now, keep_seconds=life.now - second.at + 1)
    assert noted in life.catalog.expired(life.name, now=life.now, keep_seconds=life.now - second.at - 1)


def test_a_hazard_causes_few_backups_while_only_a_member_that_differs_can_make_them(life):
    back_up(life)
    life.write(hazard=Hazard.NUMBERING)
    while life.now < DAY / 2:
        life.now += 600
        if life.catalog.summary(life.name).is_base_due(Schedule(365 * DAY, 0.0), life.now):
            life.back_up(server_uuid="odd")
            judge(life, wrong=wrong(life))
    assert 2 < len(life.catalog.bases()) < 9


def test_a_backup_that_differs_from_the_last_one_is_verified_only_once_its_member_is_found_equal(life):
    first, second = back_up(life), replace(back_up(life), is_read_back=True)
    tried(life, first, second, outcome=VerificationResult.DIFFERENT, tables=TABLES)
    assert not life.catalog.is_verified(second)
    tried(life, second, back_up(life), awaits=second.at)
    assert not life.catalog.is_verified(second)
    judge(life, proven={"odd": life.now})
    assert life.catalog.is_verified(second)


@pytest.mark.parametrize("differs", [False, True])
def test_create_says_of_a_backup_what_the_list_says(life, monkeypatch, tmp_path, differs):
    life.write()
    base = life.back_up(server_uuid="odd", is_read_back=True)
    judge(life, wrong=wrong(life) if differs else {})
    monkeypatch.setattr(jobs.base, "back_up", lambda *_, **__: (base, None))
    monkeypatch.setattr(jobs.maintenance, "maintain", lambda *_, **__: None)
    site = SimpleNamespace(
        alone=lambda *_, **__: contextlib.nullcontext(),
        member=SimpleNamespace(directory=str(tmp_path)),
        repository=SimpleNamespace(catalog=lambda: life.catalog),
    )
    made = jobs.Create().run(site, lambda *_: None)
    assert (made.is_verified, life.catalog.is_verified(base), len(made.warnings)) == (not differs, not differs, differs)
