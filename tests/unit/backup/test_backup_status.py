"""What `status` and all that derives from it say about backups."""

from __future__ import annotations

import subprocess
import sys
from types import SimpleNamespace

import msgspec
import pytest
from rich.console import Console

from raftctl.bootstrap.formation import wait_until_healthy
from raftctl.cli.views.nagios import Level, judge
from raftctl.cli.views.status import draw
from raftctl.cluster.codec import to_json
from raftctl.cluster.comparisons import Comparisons, Round
from raftctl.cluster.state import CompletedRebuild, PrimaryChange
from raftctl.operations.restart_plan import obstacles
from raftctl.reports.backups import Hazard, JobStatus, Question, VerificationResult, Verified
from raftctl.reports.facts import MySQLState
from raftctl.status.entry import Topic
from raftctl.status.model import Health, IssueCode
from raftctl.web.summary import Tone, figures
from tests.support.builders import member_facts as f
from tests.support.builders.backup_reports import DAY, HOUR, NOW, summary, with_backups
from tests.support.builders.scrapes import sample_of, series_of
from tests.support.releases import Release
from tests.unit.cluster.test_notifications import T0_MS, Story, status

RUNS, FAILS = JobStatus(runs=True), JobStatus(runs=True, error="no space")
MAINTAINS = JobStatus(runs=True, is_maintaining=True)
FAILED, NOT_MAINTAINED = JobStatus(error="no space"), JobStatus(error="damaged", is_maintaining=True)
FOREIGN = {"summary": None, "db1": {"archive": JobStatus(runs=True, error="foreign", is_foreign=True)}}
DUE, FIRST = summary(last_backup=NOW - DAY), summary(last_backup=None, reaches_back=None, needs_base=True)
STALLED = summary(behind=600)

FINE = {
    "usual": {},
    "one failed round": {"summary": summary(behind=100), "db1": {"archive": FAILS}},
    "a replica stands in": {"db1": {"archive": FAILS}, "db3": {"archive": RUNS}},
    "a long interval": {"summary": STALLED, "interval_seconds": 600},
    "maintenance": {"summary": STALLED, "db3": {"base": MAINTAINS}},
    "just after it": {"summary": STALLED, "db3": {"base": JobStatus(changed_at=NOW - 3)}},
    "a verification runs": {"summary": summary(verified=Verified(is_unfinished=True)), "db3": {"base": RUNS}},
    "just turned on": {"summary": None, "since": NOW - 5},
    "the first backup is about to begin": {"summary": FIRST},
    "the first backup takes days": {"summary": FIRST, "db3": {"base": RUNS}},
    "one failed backup": {"summary": DUE, "db3": {"failed": (FAILED,)}, "db2": {"base": RUNS}},
    "failed backups that were not due": {"failed": (FAILED,)},
    "a new cluster before its restore": FOREIGN | {"since": NOW - 590},
    "a replica's clock is wrong": {"db3": {"now": NOW + 9 * DAY}},
}
TROUBLED = [
    ("archive-stalled", {"summary": summary(behind=151)}),
    ("archive-stalled", {"summary": summary(behind=41), "interval_seconds": 5}),
    ("archive-stalled", {"summary": summary(behind=600, archived=f.gtids(100))}),
    ("archive-stalled", {"summary": None, "archive": FAILS, "db1": {"since": NOW}}),
    ("archive-stalled", {"summary": summary(behind=HOUR), "db3": {"base": MAINTAINS}}),
    ("archive-stalled", {"summary": summary(behind=600, needs_base=True), "failed": (FAILED, NOT_MAINTAINED)}),
    ("archive-gap", {"summary": summary(has_gap=True, needs_base=True, reaches_back=None)}),
    ("backup-overdue", {"summary": FIRST, "db2": {"failed": (FAILED,)}, "db3": {"failed": (FAILED,)}}),
    ("backup-overdue", {"summary": DUE, "db3": {"failed": (FAILED, FAILED), "base": RUNS}}),
    ("backup-overdue", {"summary": summary(last_backup=NOW - 2 * DAY), "db3": {"base": RUNS}}),
    ("backup-maintenance-failing", {"db3": {"failed": (NOT_MAINTAINED,)}}),
    ("backup-maintenance-failing", {"summary": summary(is_expiry_overdue=True)}),
    ("backup-overdue", {"summary": summary(verified=Verified(due_at=NOW)), "db3": {"failed": (FAILED, FAILED)}}),
    (
        "verification-failed",
        {"summary": summary(verified=Verified(outcome=VerificationResult.DIFFERENT)), "db3": {"base": RUNS}},
    ),
    ("verification-skipped", {"summary": summary(verified=Verified(outcome=VerificationResult.SKIPPED))}),
    ("verification-skipped", {"summary": summary(verified=Verified(is_unfinished=True))}),
    ("backup-outdated", {"summary": summary(rebuilt=0.0), "last_rebuild": CompletedRebuild("db2", round(1000 * NOW))}),
    ("backup-outdated", {"summary": summary(hazard=Hazard.IMPORT, reaches_back=None, retry_at=NOW + HOUR)}),
    ("foreign-repository", FOREIGN | {"since": NOW - 610}),
]


def seen(answers=None, *lost, **changes):
    return status(with_backups(answers or f.healthy(), **changes), *lost)


def codes(now):
    return [issue.code for issue in now.issues if issue not in now.availability_issues]


def test_json_text_page_and_metrics_have_the_same_values():
    known = summary(verified=Verified(passed_at=NOW - DAY, seconds=42.0))
    now, last, first = seen(summary=known), "2027-01-15T07:00:00Z", "2027-01-01T08:00:00Z"
    assert {name: value for name, value in msgspec.json.decode(to_json(now))["backup"].items() if value} == {
        "last_backup": last,
        "archive_lag_seconds": 20.0,
        "restorable_from": first,
        "restorable_to": "2027-01-15T07:59:40Z",
        "archiver": "db1",
        "last_verified": "2027-01-14T08:00:00Z",
        "verify_seconds": 42.0,
    }
    console = Console(width=200)
    with console.capture() as captured:
        console.print(draw([now], 200))
    values = [one.value for one in figures(now)[-4:]]
    assert values == [last, "20 s", first, "2027-01-14T08:00:00Z"]
    for text in (captured.get(), judge(now, Topic.ALL).text, judge(now, Topic.BACKUP).text):
        assert all(value in text for value in values)
    metrics = {one.name: one.value for one in series_of(sample_of("db2", with_backups(f.healthy(), summary=known)))}
    names = ("last_backup_timestamp", "archive_lag", "restorable_from_timestamp", "last_verified_timestamp", "verify")
    assert [metrics[f"raftctl_{name}_seconds"] for name in names] == [NOW - HOUR, 20, NOW - 14 * DAY, NOW - DAY, 42]


def test_without_backups_only_their_own_check_warns():
    now = status(f.healthy())
    assert msgspec.json.decode(to_json(now))["backup"] is None
    assert [topic for topic in Topic if judge(now, topic).level] == [Topic.BACKUP]


def test_the_lag_is_the_age_of_the_oldest_commit_that_is_not_archived():
    assert seen(summary=summary(archived=f.gtids(100))).backup.archive_lag_seconds == 0
    assert seen(caught_up_at=NOW - 2).backup.archive_lag_seconds == 2
    assert seen(summary=None).backup.archive_lag_seconds is None


@pytest.mark.parametrize("cluster", [f.healthy, f.healthy_group])
@pytest.mark.parametrize("case", FINE)
def test_no_alarm(case, cluster):
    assert seen(cluster(), **FINE[case]).issues == ()


@pytest.mark.parametrize(("code", "changes"), TROUBLED)
def test_one_cause_is_one_warning_that_holds_nothing_up(code, changes):
    changes = dict(changes)
    answers = f.with_state(f.healthy(), last_rebuild=changes.pop("last_rebuild", CompletedRebuild()))
    answers = with_backups(answers, **changes)
    now = status(answers)
    assert (codes(now), now.health, now.failures_tolerated) == ([code], Health.DEGRADED, 1)
    levels = {topic: level for topic in Topic if (level := judge(now, topic).level)}
    assert levels == {Topic.ALL: Level.WARNING, Topic.BACKUP: Level.WARNING}
    assert obstacles(now, ["db3"]) == []
    api = SimpleNamespace(fetch_all=lambda *_: answers)
    assert wait_until_healthy(api, f.cluster_state().members, timeout=0, progress=print).issues == now.issues


def test_repository_that_restores_nothing_is_critical_and_holds_nothing_up():
    now = seen(summary=summary(verified=Verified(outcome=VerificationResult.IRREPARABLE)))
    assert [judge(now, topic).level for topic in (Topic.ALL, Topic.AVAILABILITY)] == [Level.CRITICAL, Level.OK]
    assert (codes(now), obstacles(now, ["db3"])) == (["repository-damaged"], [])


def test_the_topic_availability_has_all_the_rest():
    answers = f.cut_off(f.healthy(), "db3")
    assert judge(seen(answers, "db3", summary=STALLED), Topic.AVAILABILITY) == judge(status(answers, "db3"), Topic.ALL)


def test_an_earlier_clusters_repository_shows_at_once():
    now = seen(**FOREIGN, since=NOW)
    assert (now.backup.foreign_repository, now.backup.archiver, figures(now)[-1].tone) == (True, None, Tone.WARNING)


def test_a_backup_that_no_member_can_make():
    answers = f.healthy()
    answers |= {name: f.with_mysql_state(answers[name], MySQLState.JOINING) for name in ("db2", "db3")}
    assert (codes(seen(answers)), codes(seen(answers, summary=DUE))) == ([], [IssueCode.BACKUP_OVERDUE])


@pytest.mark.parametrize(("began", "ended", "is_stalled"), [(590, 2, False), (590, 200, True), (3, 2, True)])
def test_a_change_of_primary_neither_raises_nor_hides_a_stall(began, ended, is_stalled):
    change = PrimaryChange(T0_MS - 1000 * began, T0_MS - 1000 * ended)
    assert bool(codes(seen(f.with_state(f.healthy(), last_change=change), summary=STALLED))) is is_stalled


def test_a_change_that_a_wrong_clock_has_dated_neither_raises_nor_hides_a_stall():
    cluster = f.with_state(f.healthy(), last_change=PrimaryChange(T0_MS + 86_400_000, T0_MS - 200_000))
    assert (bool(codes(seen(cluster))), bool(codes(seen(cluster, summary=STALLED)))) == (False, True)


def test_a_lost_primary_is_no_problem_of_backups():
    assert codes(seen(f.cut_off(f.healthy(), "db1"), "db1", summary=STALLED)) == []


def test_the_end_of_a_stall_is_told_only_when_the_archive_works():
    story = Story()
    assert story.show(seen(summary=STALLED), 60) == [["archive-stalled"]]
    assert story.show(seen(summary=None, since=NOW), 60) == [], "all controllers have restarted"
    assert story.show(seen(), 60) == [["-archive-stalled"]]


@pytest.mark.parametrize("version", ["1.5.0"])
def test_the_previous_release_reads_a_members_answer(version, tmp_path):
    release, answer = Release(version, tmp_path), with_backups(f.healthy(), summary=STALLED, failed=(FAILED,))["db1"]
    code = (
        "import raftctl; from raftctl.cluster import codec, facts;"
        "print(raftctl.__version__, codec.from_json(input(), facts.MemberFacts).node)"
    )
    said = subprocess.check_output([sys.executable, "-c", code], input=to_json(answer), env=release.environment)
    assert said.decode().split() == [version, "db1"]


@pytest.mark.parametrize(
    ("round_ms", "proven_ms", "found"), [(1, 0, []), (6000, 6000, []), (6000, 1, ["verification-skipped"])]
)
def test_a_trial_that_waits_in_vain_for_a_comparison_is_reported(round_ms, proven_ms, found):
    known = Comparisons(last_round=Round(began_ms=round_ms), proven_ms={"db3": proven_ms})
    waits = summary(verified=Verified(question=Question(1, "db3", 5.0)))
    assert codes(seen(f.with_state(f.healthy(), comparisons=known), summary=waits)) == found
