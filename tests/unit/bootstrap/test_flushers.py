"""What `status`, `bootstrap` and `member add` make of the members' flushers."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.bootstrap import flushers, formation, safer_defaults
from raftctl.bootstrap.install.system import HostFile, SystemPlan
from raftctl.bootstrap.safer_defaults import RANKINGS, SaferDefaults, moves
from raftctl.cluster.state import ChosenSettings, Engine
from raftctl.hosts.services import FLUSHER_UNIT, UNIT_DIRECTORY, WATCHDOG_UNIT
from raftctl.inventory.load import parse_inventory
from raftctl.status.build import build_status
from raftctl.status.model import IssueCode
from tests.support.builders.member_facts import cluster_state, healthy, with_mysql
from tests.support.builders.settings import some_settings

DISK = cluster_state(witnesses=("w1",), chosen=ChosenSettings(is_complete=True))
MEMORY = replace(DISK, settings=some_settings(acknowledge_from="memory"))
WORKING = {"db1": "", "db2": "", "db3": ""}


def inventory(settings=""):
    return parse_inventory(f"orders: {{vars: {{raftctl: {{{settings}}}}}, hosts: {{'db[1:3]': }}}}".encode()).cluster()


def status_of(state, reports, using=()):
    answers = healthy(state=state)
    for name, report in reports.items():
        answers[name] = replace(answers[name], report=replace(answers[name].report, flusher=report))
    for name in using:
        seen = (mysql := answers[name].report.mysql).observation
        seen = replace(seen, channel=replace(seen.channel, flusher=True))
        answers[name] = with_mysql(answers[name], replace(mysql, observation=seen))
    return build_status(members=state.members, answers=answers)


def test_status_shows_each_flusher_and_no_operation_waits_for_one():
    status = status_of(DISK, WORKING | {"db3": "it does not run"}, using=["db2"])
    shown = {row.name: (row.mysql.flusher, row.mysql.flusher_error) for row in status.members if row.mysql}
    assert shown == {"db1": ("ready", None), "db2": ("in-use", None), "db3": ("down", "it does not run")}
    assert (IssueCode.FLUSHER_DOWN, "db3") in [(issue.code, issue.member) for issue in status.issues]
    assert status.availability_issues == ()


@pytest.mark.parametrize(
    ("settings", "warnings"),
    [
        ("", 0),
        ("acknowledge_from: disk", 0),
        ("acknowledge_from: memory", 1),
        ("acknowledge_from: memory, durability: async", 0),
        ("acknowledge_from: memory, engine: group", 0),
    ],
)
def test_an_inventory_that_names_memory_gets_a_warning_where_that_matters(settings, warnings):
    assert [one.severity for one in flushers.check_named_memory(inventory(settings))] == ["warn"] * warnings


@pytest.mark.parametrize(
    ("state", "late"),
    [
        (DISK, ["db3"]),
        (MEMORY, []),
        (replace(DISK, cluster_version=5), []),
        (replace(DISK, settings=some_settings(durability="async")), []),
        (replace(DISK, engine=Engine.GROUP), []),
    ],
)
def test_only_replicas_that_will_use_a_flusher_are_waited_for(state, late):
    assert list(flushers.not_through_flusher(status_of(state, WORKING, using=["db2"]))) == late


@pytest.mark.parametrize(
    ("then", "only", "warned"),
    [
        (status_of(DISK, WORKING, using=["db2", "db3"]), "", []),
        (status_of(DISK, WORKING | {"db3": "it does not run"}, using=["db2"]), "", ["db3"]),
        (status_of(DISK, WORKING, using=["db2"]), "db2", []),
    ],
)
def test_the_wait_ends_when_each_replica_uses_its_flusher_or_says_why_not(monkeypatch, then, only, warned):
    answers = [status_of(DISK, {}), then]
    monkeypatch.setattr(formation, "read_status", lambda *_: answers.pop(0))
    found = flushers.wait_until_in_use(None, {}, timeout=60, progress=print, only=only)
    assert ([one.host for one in found], answers) == (warned, [])


def test_the_wait_has_an_end(monkeypatch):
    monkeypatch.setattr(formation, "read_status", lambda *_: status_of(DISK, WORKING))
    assert [one.host for one in flushers.wait_until_in_use(None, {}, timeout=0, progress=print)] == ["db2", "db3"]


class Api:
    def __init__(self):
        self.posted = []

    def post(self, _members, _path, body, _timeout):
        self.posted.append(body.settings.acknowledge_from)


@pytest.mark.parametrize(
    ("reports", "timeout", "posted"),
    [
        ([WORKING | {"db1": None}, WORKING], 60, ["disk"]),  # its controller has just restarted
        ([WORKING | {"db1": None}], 0, []),
        ([WORKING | {"db1": "it does not run"}], 0, []),
    ],
)
def test_a_cluster_moves_to_disk_once_even_the_primarys_flusher_works(monkeypatch, reports, timeout, posted):
    answers, api = iter(reports), Api()
    monkeypatch.setattr(formation, "read_status", lambda *_: status_of(MEMORY, next(answers)))
    monkeypatch.setattr(formation, "wait_for_leader", lambda *_, **__: healthy(state=MEMORY)["db2"])
    monkeypatch.setattr(safer_defaults, "wait_for_member", lambda *_, **__: "")
    moving = SaferDefaults(inventory(), api, MEMORY.members, "a test", timeout, [], [])
    (step,) = moving.steps(MEMORY)
    moving.changed.extend(step.plan)
    step.do()
    assert (api.posted, len(moving.changed), len(moving.warnings)) == (posted, len(posted), 1 - len(posted))


def test_memory_stays_if_somebody_has_chosen_it():
    assert moves(MEMORY, inventory("acknowledge_from: memory").named_settings, RANKINGS) == []
    assert moves(replace(MEMORY, chosen=ChosenSettings(names=("acknowledge_from",))), {}, RANKINGS) == []


@pytest.mark.parametrize(
    ("unit", "target", "restarts"),
    [(FLUSHER_UNIT, None, True), (WATCHDOG_UNIT, None, False), (FLUSHER_UNIT, "a new release", False)],
)
def test_a_flusher_gets_its_changed_unit(unit, target, restarts):
    plan = SystemPlan(target=target, files=(HostFile(f"{UNIT_DIRECTORY}/{unit}", b"", 0o644),))
    assert plan.restarts_flusher == restarts
