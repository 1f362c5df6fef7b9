"""A real Prometheus watches real clusters with the generated configuration, rules and dashboard."""

from __future__ import annotations

import json
import math
import ssl
import time
import urllib.request

import pytest

from raftctl.sandbox.cluster import Target
from raftctl.status.history import timed
from tests.support.backups import answer, sandbox_settings
from tests.support.programs.prometheus import generated, promtool, start_prometheus
from tests.support.stage import CALM, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.usefixtures("distribution")]

SECONDS = 90.0
OF_BACKUPS = {"Archive lag", "Last backup", "Restore verified", "A restore reaches back"}  # empty without a repository


def wait_for(prometheus, condition, what):
    try:
        return wait_until(condition, what=what, timeout=SECONDS, pause_max=1.0)
    except AssertionError as error:
        raise AssertionError(f"{error}: {prometheus.alerts()}, {prometheus.get('targets')}") from None


def wait_quiet(prometheus):
    wait_for(prometheus, lambda: prometheus.values("raftctl_health") == [0, 0, 0], "all report a healthy cluster")
    wait_for(prometheus, lambda: not prometheus.alerts(), "no alert is pending")


def wait_firing(prometheus, *expected):
    wait_for(prometheus, lambda: prometheus.firing() == sorted(expected), f"only {expected} fire")


def wait_agreement(prometheus, stage):
    def agree():
        labels = [alert["labels"] for alert in prometheus.alerts()]
        alerted = sorted((one["code"], one.get("member", "")) for one in labels if "code" in one)
        return alerted == sorted({(issue.code, issue.member or "") for issue in stage.status().issues})

    wait_for(prometheus, agree, "the alerts are the issues of status")


def active_since(prometheus, name, member):
    labels = {"alertname": name, "member": member}.items()
    return [alert["activeAt"] for alert in prometheus.alerts() if labels <= alert["labels"].items()]


def panels_without_data(prometheus, stage, began):
    """Run every query as Grafana would at any time since `began`. An invalid one fails the test."""
    board, empty = json.loads(generated("grafana")), set()
    match, _, label = board["templating"]["list"][1]["query"].removeprefix("label_values(")[:-1].rpartition(", ")
    assert prometheus.get(f"label/{label}/values", **{"match[]": match}) == [stage.cluster.name]
    # Prometheus counts its steps from the start. The last one must not lie before the samples of this second.
    steps = {"start": math.floor(began), "end": math.ceil(time.time()), "step": 1}
    for panel in board["panels"]:
        for target in panel.get("targets", ()):
            query = target["expr"].replace("$cluster", stage.cluster.name).replace("$__rate_interval", "20s")
            found = prometheus.get("query_range", query=query, **steps)["result"]
            if not found:
                empty.add(panel["title"])
            if panel["type"] == "stat":
                assert len(prometheus.values(query)) <= 1, panel["title"]
    assert {rule["health"] for group in prometheus.get("rules")["groups"] for rule in group["rules"]} == {"ok"}
    return empty


def lint(stage, member):
    """Return the metrics of a controller that promtool finds fault with."""
    inventory = stage.cluster.inventory
    tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=inventory.credentials / "ca.crt"))
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}), tls)
    with direct.open(f"https://{inventory.members()[member].api}/metrics", timeout=30) as answer:
        done = promtool("check", "metrics", given=answer.read().decode())
    return [line.split()[0] for line in (done.stdout + done.stderr).splitlines()]


def test_a_failover_and_a_lost_quorum():
    with start_stage(namespaces=False, settings=CALM) as stage, start_prometheus(stage.sandbox.inventory) as prometheus:
        began, status = time.time(), stage.wait_healthy()
        old = status.leader  # so that the controller that reports is lost in the same fault
        stage.make_primary(old)
        with stage.writing():
            waited = "rate(raftctl_acknowledgement_latency_seconds_sum[20s]) > 0"
            wait_for(prometheus, lambda: prometheus.values(waited), "commits have waited for replicas")
            wait_quiet(prometheus)
            assert prometheus.values("raftctl_failovers_total") == [0, 0, 0]
            assert len(prometheus.values("raftctl_certificate_expiry_timestamp_seconds > time() + 86400")) == 9
            stage.sandbox.kill(old, Target.HOST)
            status = stage.wait_new_primary(old)
        lost = ("RaftctlMemberUnreachable", old)
        wait_firing(prometheus, ("RaftctlFailover", old), lost)
        wait_agreement(prometheus, stage)
        since = active_since(prometheus, *lost)
        steps = [entry for entry in timed(stage.history()) if entry.epoch == status.epoch and entry.seconds is not None]
        took = next(entry.seconds for entry in steps if entry.kind in ("opened", "first-write", "complete-promotion"))
        assert prometheus.values("raftctl_last_failover_duration_seconds") == [took, took]
        assert prometheus.values("raftctl_failovers_total") == [1, 1]
        assert prometheus.values("raftctl_failures_tolerated") == [stage.status().failures_tolerated] == [0]
        assert lint(stage, status.leader) == ["raftctl_election_count"]

        stage.sandbox.kill(status.leader, Target.CONTROLLER)
        wait_for(prometheus, lambda: ("RaftctlNoQuorum", "") in prometheus.firing(), "the lost quorum fires")
        assert active_since(prometheus, *lost) == since, "an alert outlives the controller that reported it"

        stage.sandbox.start(status.leader, Target.CONTROLLER)
        stage.sandbox.start(old, Target.HOST)
        stage.wait_healthy()
        wait_firing(prometheus, ("RaftctlFailover", old))
        assert panels_without_data(prometheus, stage, began) == OF_BACKUPS


def test_an_election_in_a_mysql_group_with_backups(tmp_path):
    settings = (*CALM, "engine=group", *sandbox_settings(tmp_path))
    with start_stage(namespaces=False, settings=settings) as stage, start_prometheus(stage.sandbox.inventory) as prom:
        began, old = time.time(), stage.healthy_primary()
        stage.wait(lambda now: now.backup and now.backup.restorable_from, "the first backup", timeout=300)
        answer(stage, "backup", "create", "--verify", "--yes")
        wait_for(prom, lambda: prom.values("raftctl_restorable_from_timestamp_seconds"), "the backup is scraped")
        wait_quiet(prom)
        stage.sandbox.kill(old, Target.HOST)
        status = stage.wait_new_primary(old)
        wait_for(prom, lambda: ("RaftctlFailover", old) in prom.firing(), "the election fires")
        wait_agreement(prom, stage)
        assert lint(stage, status.primary) == ["raftctl_election_count"]
        assert panels_without_data(prom, stage, began) <= {"Acknowledgement latency", "It took"}
