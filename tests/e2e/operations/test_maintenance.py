"""`member drain` and `pause --for` on running clusters."""

from __future__ import annotations

import datetime as dt
import json
import ssl
import time
import urllib.error
import urllib.request

import pytest

from raftctl.cluster.events import Event
from raftctl.mysql.connection.client import connect
from raftctl.sandbox.base import Target
from tests.support.stage import Stage, connect_soon
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql]


def succeeds(stage: Stage, *arguments: str) -> dict:
    done = stage.raftctl(*arguments, "-o", "json")
    assert done.returncode == 0, done.stdout + done.stderr
    return json.loads(done.stdout)


def refusal(stage: Stage, *arguments: str) -> str:
    done = stage.raftctl(*arguments)
    assert done.returncode == 1, done.stdout + done.stderr
    return done.stderr


def roles(stage: Stage) -> list[str]:
    """Return the primary, then the replicas. Without a drain, the first replica would take over."""
    primary = stage.healthy_primary()
    return [primary, *(name for name in stage.sandbox.layout.names if name != primary)]


def row(status, name: str):
    return next(row for row in status.members if row.name == name)


def gets_reads(stage: Stage, name: str) -> bool | None:
    """Return None if the two routes for proxies disagree."""
    api, context = stage.cluster.inventory.members()[name].api, ssl._create_unverified_context()
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context))
    with opener.open(f"https://{api}/role", timeout=10) as answer:
        says_yes = json.load(answer)["replica"] == "yes"
    try:
        opener.open(f"https://{api}/replica", timeout=10).close()
    except urllib.error.HTTPError as error:
        error.close()
        return None if says_yes else False
    return says_yes or None


def run(stage: Stage, name: str, statement: str):
    with connect(stage.own_endpoint(name), connect_timeout=10.0, timeout=30.0) as conn:
        return conn.scalar(statement) if statement.startswith("SELECT") else conn.execute(statement)


def applies(stage: Stage, name: str) -> bool:
    return run(stage, name, "SELECT SERVICE_STATE FROM performance_schema.replication_applier_status") == "ON"


def test_a_backup_stops_the_applier_until_the_drain_ends(stage: Stage) -> None:
    primary, drained, other = roles(stage)
    with stage.writing(patience=30.0) as writer:
        until = succeeds(stage, "member", "drain", drained, "--for", "2h", "--reason", "backup")["drained_until"]
        run(stage, drained, "STOP REPLICA")
        assert dt.datetime.fromisoformat(until).timestamp() == pytest.approx(time.time() + 7200, abs=120)
        assert (gets_reads(stage, drained), gets_reads(stage, other)) == (False, True)
        assert f"undrain {drained}" in refusal(stage, "member", "drain", other)
        assert f"undrain {drained}" in refusal(stage, "switchover", "--to", drained, "--yes")
        assert "switchover" in refusal(stage, "member", "drain", primary)
        stage.sandbox.kill(drained, Target.CONTROLLER)
        stage.sandbox.start(drained, Target.CONTROLLER)
        stage.wait(lambda s: "until the drain ends" in (row(s, drained).note or ""), "the controller leaves it alone")
        status = stage.wait(lambda s: all(issue.member != drained for issue in s.issues), "no issue")
        assert (row(status, drained).in_sync_set, row(status, drained).drained_until) == (True, until)
        assert not applies(stage, drained)

        succeeds(stage, "member", "drain", drained, "--for", "2s")
        wait_until(lambda: applies(stage, drained) and gets_reads(stage, drained), what="the drain ends", timeout=60)
    assert (writer.errors, row(stage.status(), drained).drained_until) == ([], None)
    stage.verify(writer)


def test_a_restarted_mysqld_applies_again(stage: Stage) -> None:
    _, drained, _ = roles(stage)
    assert succeeds(stage, "member", "drain", drained)["drained_until"].startswith("9999")
    stage.sandbox.kill(drained, Target.MYSQLD)
    stage.sandbox.start(drained, Target.MYSQLD)
    stage.wait_healthy()
    with stage.writing() as writer:
        pass
    stage.verify(writer)
    assert succeeds(stage, "member", "undrain", drained)["drained_until"] is None


def test_writes_go_on_after_a_failover_while_the_drained_member_has_a_backlog(stage: Stage) -> None:
    primary, drained, other = roles(stage)
    with stage.writing() as writer:
        succeeds(stage, "member", "drain", drained)
        with connect_soon(stage) as conn:
            conn.execute("CREATE TABLE IF NOT EXISTS blocked (id SERIAL PRIMARY KEY)")
        created = stage.executed(primary)
        wait_until(lambda: created <= stage.executed(drained), what="the table")
    # A reader's lock holds the applier up, so that the backlog surely outlasts the failover.
    with connect(stage.endpoint(drained), connect_timeout=10.0, timeout=30.0) as reader:
        run(stage, drained, "STOP REPLICA SQL_THREAD")
        reader.execute(f"LOCK TABLES `{stage.database}`.blocked READ")
        with connect_soon(stage) as conn:
            conn.execute("INSERT INTO blocked VALUES ()")
        written = stage.executed(primary)
        wait_until(lambda: written <= stage.executed(other), what=f"{other} has everything")
        stage.sandbox.kill(primary, Target.HOST)
        assert stage.wait_new_primary(primary).primary == other
        with connect_soon(stage) as conn:
            conn.execute("INSERT INTO blocked VALUES ()")
        assert not written <= stage.executed(drained)
    stage.sandbox.start(primary, Target.HOST)
    succeeds(stage, "member", "undrain", drained)
    stage.verify(writer)


def test_a_drained_member_saves_the_last_writes_and_hands_over(stage: Stage) -> None:
    stage.acknowledge_from("disk")
    primary, drained, other = roles(stage)
    succeeds(stage, "member", "drain", drained)
    with stage.writing() as writer:
        stage.sandbox.kill(other, Target.HOST)
        assert writer.wait_for(20, 60)
    epoch = stage.status().epoch
    stage.sandbox.kill(primary, Target.HOST)
    stage.sandbox.start(other, Target.HOST)
    stage.wait(lambda s: s.primary == other and s.phase == "steady", f"{other} takes over in the end")
    assert [e.member for e in stage.history() if e.kind == Event.PROMOTE and e.epoch > epoch] == [drained, other]
    stage.sandbox.start(primary, Target.HOST)
    succeeds(stage, "member", "undrain", drained)
    stage.verify(writer)


def test_a_failover_follows_when_the_pause_ends(stage: Stage) -> None:
    primary = stage.healthy_primary()
    assert stage.raftctl("pause", "--for", "soon").returncode == 2
    succeeds(stage, "pause", "--for", "1h")
    assert succeeds(stage, "pause")["changed"]
    assert stage.status().pause.until is None
    succeeds(stage, "pause", "--for", "15s")
    assert stage.status().pause.until is not None
    stage.sandbox.kill(primary, Target.HOST)
    assert stage.wait_new_primary(primary).pause is None
    kinds = [e.kind for e in stage.history() if e.kind in (Event.PAUSE, Event.RESUME, Event.BEGIN_FAILOVER)]
    assert kinds[-3:] == [Event.PAUSE, Event.RESUME, Event.BEGIN_FAILOVER]
    stage.sandbox.start(primary, Target.HOST)
    stage.wait_healthy()


def test_a_group_elects_another_member(group):
    primary, drained, other = roles(group)
    succeeds(group, "member", "set", drained, "priority=10", "--yes")
    succeeds(group, "member", "drain", drained)
    assert not gets_reads(group, drained)
    assert f"undrain {drained}" in refusal(group, "member", "drain", other)
    wait_until(lambda: run(group, drained, "SELECT @@group_replication_member_weight") == 1, what="the weight")
    with group.writing() as writer:
        group.sandbox.kill(primary, Target.HOST)
        assert group.wait_new_primary(primary).primary == other
        assert writer.wait_for(20, 60)
    group.sandbox.start(primary, Target.HOST)
    succeeds(group, "member", "undrain", drained)
    group.verify(writer)
    assert gets_reads(group, drained)
    succeeds(group, "member", "set", drained, "priority=0", "--yes")
