"""The metrics say what `status` says, and the rules and the dashboard use only metrics that exist."""

from __future__ import annotations

import asyncio
import contextlib
import json
import re
import time

from msgspec.structs import replace
from prometheus_client.parser import text_string_to_metric_families

from raftctl.cluster.state import Pause
from raftctl.controller.api import metrics, routes
from raftctl.controller.api.metrics import Failovers
from raftctl.monitoring.grafana import dashboard
from raftctl.monitoring.prometheus import rules
from raftctl.reports.backups import Verified
from raftctl.reports.facts import FaultTolerance, MySQLState
from raftctl.status.history import Failover
from raftctl.status.model import IssueCode
from tests.support.builders.api_server import OPERATOR, asking, serving
from tests.support.builders.backup_reports import summary, with_backups
from tests.support.builders.lone_leader import lone_leader
from tests.support.builders.member_facts import (
    cut_off,
    healthy,
    healthy_group,
    primary_mysqld,
    with_mysql_state,
    with_state,
)
from tests.support.builders.scrapes import sample_of, series_of


def values(sample):
    return {one.name: one.value for one in series_of(sample)}


def issues(sample):
    return sorted(tuple(one.labels.values()) for one in series_of(sample) if one.name == "raftctl_issue")


def test_the_leader_knows_best_and_who_is_cut_off_least():
    answers = healthy()
    alone = sample_of("db3", {"db3": cut_off(answers, "db3")["db3"]})
    samples = [sample_of("db2", answers), sample_of("db1", answers), alone]
    wanted = ("status_rank", "health", "quorum", "reachable_voters", "required_voters", "voters")
    found = [tuple(values(sample)[f"raftctl_{name}"] for name in wanted) for sample in samples]
    assert found == [(2, 0, 1, 3, 2, 3), (1, 0, 1, 3, 2, 3), (0, 2, 0, 1, 2, 3)]
    assert issues(samples[0]) == []
    assert ("no-quorum", "", "critical") in issues(alone)


def test_an_issue_is_one_series_however_often_status_has_it():
    answers = with_state(healthy(), paused=Pause("work", "eve", 0))
    answers["db2"] = replace(answers["db2"], held_back=("one reason", "another"))
    answers["db3"] = with_mysql_state(answers["db3"], MySQLState.DOWN)
    sample = sample_of("db2", answers)
    assert len(issues(sample)) == len(sample.status.issues) - 1
    assert {("held-back", "", "warning"), ("mysqld-down", "db3", "warning")} <= set(issues(sample))
    assert (values(sample)["raftctl_paused"], values(sample)["raftctl_health"]) == (1, 1)


def test_acknowledgements_are_in_seconds():
    source = replace(primary_mysqld(waiting=3).observation.semi_sync, waits=4, waited_microseconds=500_000)
    found = values(sample_of("db1", healthy(), source=source))
    latency = [found[f"raftctl_acknowledgement_latency_seconds_{part}"] for part in ("count", "sum")]
    assert (found["raftctl_waiting_commits"], latency) == (3, [4, 0.5])


def test_rules_and_dashboard_name_only_metrics_that_exist():
    failovers = Failovers(last=Failover(0, "db1", 1.0))
    full = sample_of(
        "db2",
        with_backups(healthy_group(), summary=summary(verified=Verified(passed_at=1.0, seconds=1.0))),
        failovers=failovers,
        tolerance=FaultTolerance(),
        expiries={"controller": 0},
    )
    used = set(re.findall(r"\braftctl_\w+", json.dumps([rules(), dashboard()])))
    assert used - set(values(full)) == {"raftctl_issue"}, "a healthy cluster has none"


def test_every_issue_has_one_rule_with_its_severity():
    every = rules()["groups"][0]["rules"]
    severities = {rule["alert"]: rule["labels"]["severity"] for rule in every if "labels" in rule}
    assert len(severities) == len(every) - 2, "names are unique"
    seen_only_by_a_command = {IssueCode.QUORUM_UNKNOWN, IssueCode.PRIMARY_CHECK_FAILS, IssueCode.CONTROLLER_TOO_OLD}
    for code in set(IssueCode) - seen_only_by_a_command:
        assert (severities[f"Raftctl{code.title().replace('-', '')}"] == "critical") == code.critical


@contextlib.asynccontextmanager
async def api(directory):
    async with (
        lone_leader(directory) as node,
        serving(node) as server,
        asking(server, node, directory, OPERATOR) as ask,
    ):
        yield ask


async def scrape(ask):
    async with ask("GET", "/metrics") as answer:
        assert answer.status == 200
        return [one for family in text_string_to_metric_families(await answer.text()) for one in family.samples]


async def test_scrapes_of_a_real_controller(tmp_path, monkeypatch):
    calls, build = [], routes.build_status
    monkeypatch.setattr(routes, "build_status", lambda **given: calls.append(build(**given)) or calls[-1])
    async with api(tmp_path) as ask:
        assert calls == [], "nothing is computed before a scrape"

        monkeypatch.setattr(metrics, "REUSE_SECONDS", 0.0)
        with monkeypatch.context() as defect:
            defect.setattr(routes, "build_status", lambda **_: 1 / 0)
            names = {one.name for one in await scrape(ask)}
        assert names & {"raftctl_epoch", "raftctl_status_rank"} == {"raftctl_epoch"}, "the others are still served"

        monkeypatch.setattr(metrics, "REUSE_SECONDS", 3600.0)
        *_, found = await asyncio.gather(*(scrape(ask) for _ in range(5)))
    assert len(calls) == 1, "scrapes share a status"
    told = {(issue.code, issue.member or "") for issue in calls[0].issues}
    assert {(one.labels["code"], one.labels["member"]) for one in found if one.name == "raftctl_issue"} == told != set()
    expiries = {one.labels["certificate"]: one.value for one in found if "certificate" in one.labels}
    assert time.time() + 365 * 86400 < expiries["controller"] <= expiries["authority"]
