"""A slow disk or link is named, and a slow primary hands over once. The clusters have the default timeouts."""

from __future__ import annotations

import json
import time

import pytest

from raftctl.cluster.events import Event
from raftctl.reports.facts import MemberFacts
from raftctl.sandbox.cluster import Target
from tests.support.as_root import codes, roles, sql
from tests.support.stage import CALM, WAIT_SECONDS, start_stage
from tests.support.waiting import wait_until

HARM = {Event.BEGIN_FAILOVER, Event.MYSQLD_KILLED, Event.FENCED}
FLOW_CONTROL = "SELECT @@group_replication_flow_control_mode, @@group_replication_member_weight"

pytestmark = pytest.mark.usefixtures("distribution")


def verdicts(status):
    return {row.name: row.verdict for row in status.members if row.verdict != "well"}


def switchovers(stage):
    history = stage.history()
    assert not HARM & {entry.kind for entry in history}, stage.story()
    return [entry.by for entry in history if entry.kind == Event.BEGIN_SWITCHOVER]


def wait_named(stage, name):
    return stage.wait(lambda s: verdicts(s) == {name: "slow"} and "member-slow" in codes(s, name), f"{name} is named")


@pytest.mark.parametrize(
    ("engine", "data", "seconds"),
    [("semi-sync", 2, 0.3), ("semi-sync", 3, 1), ("group", 3, 0.3)],
)
def test_a_primary_with_a_slow_disk_hands_over(engine, data, seconds, record_property):
    settings = (f"engine={engine}", f"durability_policy={'available' if data == 2 else 'strict'}")
    with start_stage(nodes=data, witnesses=3 - data, settings=settings) as stage:
        old = stage.healthy_primary()
        with stage.writing(patience=30) as writer:
            stage.slow_disk(old, seconds)
            began = time.monotonic()
            wait_named(stage, old)
            record_property("named_seconds", time.monotonic() - began)
            assert stage.raftctl("check").returncode == 1
            stage.wait_new_primary(old)
            assert writer.wait_for(100, WAIT_SECONDS)
            record_property("handed_over_and_pause_seconds", (time.monotonic() - began, writer.longest_pause))
            stage.wait(lambda s: any(r.name == old and r.mysql.state == "replica" for r in s.members), "it follows")
            if engine == "group":
                wait_until(lambda: sql(stage, old, FLOW_CONTROL) == (("DISABLED", 1),), what="avoided", timeout=60)
        stage.slow_disk(old, 0)
        stage.verify(writer)
        if engine == "group":
            wait_until(lambda: sql(stage, old, FLOW_CONTROL) == (("QUOTA", 50),), what="as before", timeout=60)
        assert switchovers(stage) == ["failover.when_slow"]
        if data == 2:
            assert first_change_of_durability_after_the_promotion(stage) == Event.CHANGE_ACKS, stage.story()


def first_change_of_durability_after_the_promotion(stage):
    """k falls without a lockout only if commits have not waited for the former primary."""
    kinds = [entry.kind for entry in stage.history()]
    later = kinds[kinds.index(Event.BEGIN_SWITCHOVER) :]
    return next((kind for kind in later if kind in (Event.CHANGE_ACKS, Event.LOCKOUT)), None)


def test_a_primary_that_loses_packets_hands_over_and_a_slow_successor_stays():
    with start_stage() as stage:
        old = stage.healthy_primary()
        with stage.writing(patience=30) as writer:
            stage.lose_packets(old, 0.08)
            wait_named(stage, old)
            new = stage.wait_new_primary(old).primary
            stage.sandbox.heal()
            stage.slow_disk(new, 0.3)  # with 20 runnable threads on two cores, 0.1 s would count as their doing
            stage.wait(lambda s: "primary-slow" in codes(s, new), "the handover is overdue", timeout=120)
            assert stage.raftctl("check").returncode == 2
        stage.sandbox.heal()
        stage.verify(writer)
        assert switchovers(stage) == ["failover.when_slow"]


def test_without_the_counters_of_its_own_load_a_primary_stays_and_doctor_says_why():
    instruments = "UPDATE performance_schema.setup_instruments SET ENABLED = '{}' WHERE NAME LIKE 'wait/io/%'"
    with start_stage(settings=CALM) as stage:
        primary = stage.healthy_primary()
        sql(stage, primary, instruments.format("NO"))
        findings = json.loads(stage.raftctl("doctor", "-o", "json").stdout)["findings"]
        assert [one["host"] for one in findings if one["requirement"] == "file-io-visible"] == [primary]

        def slow_gauge():
            disk = stage.cluster.ask(stage.cluster.inventory.members()[primary], WAIT_SECONDS).report.disk
            return disk if disk and disk.figure >= 0.5 else None

        stage.slow_disk(primary, 0.5)
        assert wait_until(slow_gauge, what="it has measured the disk", timeout=WAIT_SECONDS).raised_seconds is None
        sql(stage, primary, instruments.format("YES"))
        wait_named(stage, primary)


def test_an_idle_replica_with_a_slow_disk_is_named_and_promoted_last():
    with start_stage() as stage:
        primary, (first, second) = roles(stage)
        stage.slow_disk(first, 0.3)
        wait_named(stage, first)

        def has_measured():
            facts = stage.cluster.fetch_all("/v1/member", None, MemberFacts)[second]
            return isinstance(facts, MemberFacts) and facts.report.disk

        # Without the primary, only that figure shows that the first disk is slow. The cluster is a few seconds old.
        wait_until(has_measured, what=f"{second} has measured its disk", timeout=60)
        stage.sandbox.kill(primary, Target.MYSQLD)
        assert stage.wait_new_primary(primary).primary == second
