"""Where a backup job runs, and how long a command waits for the archive. No host is contacted."""

from __future__ import annotations

import json
import shlex

import pytest
from msgspec.structs import replace

from raftctl.backup.restoring.restore_point import Target
from raftctl.backup.restoring.search import Open
from raftctl.cli.this_machine import places_for, scratch_directory
from raftctl.cli.views.backups import commands_for_copy
from raftctl.client.selection import Selection
from raftctl.errors import HostError, RefusedError
from raftctl.mysql.binlog.statements import Name
from raftctl.operations import backup_places
from raftctl.reports.backups import BackupReport, JobStatus, Schedule, Summary
from tests.support.backups import silent
from tests.support.builders.member_facts import healthy
from tests.support.builders.planner_builders import gtids


def seen(*, archived=10, executed=10, **archive):
    """db1 is the primary. Transaction n was committed at the time n."""
    summary, answers = Summary(archived=gtids(f"A:1-{archived}"), complete_to=archived), healthy()
    told = BackupReport(
        now=executed, since=0, schedule=Schedule(), interval_seconds=5, summary=summary, archive=JobStatus(**archive)
    )
    reports = {name: replace(answer.report, backup=told) for name, answer in answers.items()}
    observation = replace(reports["db1"].observation, gtid_executed=gtids(f"A:1-{executed}"))
    reports["db1"] = replace(reports["db1"], mysql=replace(reports["db1"].mysql, observation=observation))
    return backup_places.Seen(answers["db1"].state, reports)


@pytest.fixture
def places(tmp_path, monkeypatch):
    (tmp_path / "password").touch(0o600)
    (tmp_path / "password").write_text("secret")
    backup = {"repository": str(tmp_path / "repository"), "password_file": str(tmp_path / "password")}
    cluster = {"vars": {"raftctl": {"backup": backup}}, "hosts": {"db1": {}, "db2": {}, "db3": {}}}
    (tmp_path / "inventory.yaml").write_text(json.dumps({"all": {"children": {"orders": cluster}}}))
    monkeypatch.setattr(backup_places, "REPORT_SECONDS", 0.0)
    made = places_for(Selection(inventory=tmp_path / "inventory.yaml"), None)
    made.look = seen
    return made


@pytest.mark.parametrize(
    ("reason", "replicas_first", "order"),
    [
        ("mysql-version", False, [None, "db3", "db2", "db1"]),
        ("no-repository", True, ["db3", "db2", None, "db1"]),
        ("wrong-password", False, [None, "db3"]),
    ],
)
def test_the_next_machine_is_tried_if_it_could_do_better(places, reason, replicas_first, order):
    tried = []

    def fail(place, *_):
        tried.append(place and place.name)
        raise RefusedError("no", reason=reason) if place else HostError("no restic")

    places.run = fail
    with pytest.raises(RefusedError) as refused:
        places.first(Open(), silent, replicas_first=replicas_first)
    assert (tried, refused.value.reason) == (order, reason)


@pytest.mark.parametrize(("holder", "chosen"), [("db2", "db2"), ("db1", "db1"), ("removed", "db3"), ("", "db3")])
def test_an_encrypted_backup_is_opened_where_its_keys_are(places, holder, chosen):
    places.run = silent
    assert places.first(Open(), silent, replicas_first=True, prefer=holder)[0].name == chosen


@pytest.mark.parametrize(
    ("target", "looks", "is_reached"),
    [
        (Target(), [seen(archived=8), seen(archived=9), seen(archived=10, executed=20)], True),
        (Target(time=8.0), [seen(archived=7), seen(archived=8)], True),
        (Target(before=gtids("A:8")), [seen(archived=7), seen(archived=8)], True),
        (Target(time=99.0), [seen()], False),
        (Target(), [seen(archived=9), seen(archived=9, error="down")], False),
        (Target(), [None], False),
    ],
)
def test_a_command_waits_for_the_archive_only_while_that_can_help(places, target, looks, is_reached):
    left, hurried = iter(looks), []
    places.run = lambda place, *_: hurried.append(place.name)
    places.look = left.__next__
    assert places.wait_for_archive(target, silent) is is_reached
    assert (list(left), hurried) == ([], ["db1"] if len(looks) > 1 else [])


def test_names_stay_text_through_both_shells(places):
    cluster, table = places.inventory, Name("a b", "'$(x)`")
    commands = commands_for_copy(cluster, cluster.host("db3"), "/a b/s", table=table, primary=cluster.host("db1"))
    *dump, _, _, target, load = shlex.split(commands["copy_back"])
    assert dump[-5:] == ["--on=db3", "--socket=/a b/s", "--", *table]
    assert (target, shlex.split(load)[-1]) == ("db1", "--database=a b")


def test_a_cache_that_others_can_enter_gets_no_scratch_files(tmp_path, monkeypatch):
    monkeypatch.setenv("RAFTCTL_CACHE", str(tmp_path))
    assert scratch_directory() == tmp_path / "backup"
    (tmp_path / "backup").chmod(0o777)
    assert scratch_directory().stat().st_mode & 0o777 == 0o700


def test_the_time_is_the_clusters_or_none(places):
    assert places.now() == 10
    places.look = lambda: None
    assert places.now() is None
