"""Which symptoms count as the loss of a primary."""

from __future__ import annotations

import subprocess

import pytest

from raftctl.cluster.gtid import GTIDSet
from raftctl.mysql.connection.client import connect
from raftctl.sandbox.cluster import Target
from raftctl.status.model import IssueCode
from tests.support.advised import follow
from tests.support.faults.errant import undo_errant, write_errant
from tests.support.faults.locks import writes_held
from tests.support.stage import Stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]

SETTINGS = ()  # the default timeouts: detection is the subject here


def test_a_silent_controller_beside_a_living_mysqld_is_waited_for(stage: Stage) -> None:
    """The replicas still hear the mysqld, so no failover starts before the lease ends.

    Meanwhile the watchdog replaces the frozen controller, once it may run."""
    primary = stage.healthy_primary()

    def held_back() -> bool:
        why = [e.why for e in stage.history() if e.kind == "held-back" and e.member == primary]
        return any("still sends heartbeats" in text for text in why)

    with stage.writing() as writer:
        stage.sandbox.freeze(primary, Target.WATCHDOG)
        stage.sandbox.freeze(primary, Target.CONTROLLER)
        wait_until(held_back, what="the failover is held back", timeout=60)
        stage.sandbox.thaw(primary, Target.WATCHDOG)
        stage.wait_healthy()
        assert writer.wait_for(20, 60)
    stage.verify(writer)


def test_without_automatic_failover_it_is_only_recommended(stage: Stage) -> None:
    """Then `raftctl failover` is enough."""
    before = stage.wait_healthy()
    primary = before.primary
    assert primary
    assert stage.raftctl("config", "set", "failover.automatic=false", "--yes").returncode == 0
    try:
        with stage.writing() as writer:
            stage.sandbox.kill(primary, Target.MYSQLD, restart=False)
            stage.wait(
                lambda s: any("run `raftctl failover`" in i.text for i in s.issues), "the failover is recommended"
            )
            assert stage.status().epoch == before.epoch
            follow(stage, IssueCode.MYSQLD_DOWN, "failover", until=lambda s: s.primary not in (None, primary))
            stage.wait_new_primary(primary)
            assert writer.wait_for(20, 60), stage.story()
            stage.sandbox.start(primary, Target.MYSQLD)
            stage.wait_healthy()
    finally:
        assert stage.raftctl("config", "set", "failover.automatic=true", "--yes").returncode == 0
    stage.verify(writer)


def fix(stage: Stage, member: str, errant: GTIDSet) -> None:
    """Do what the history advises: commit empty transactions with these GTIDs."""
    primary = stage.status().primary
    assert primary
    with connect(stage.own_endpoint(primary), connect_timeout=10.0, timeout=30.0) as conn:
        for interval in errant.intervals():
            for number in range(interval.first, interval.last + 1):
                conn.execute("SET gtid_next = %s", (f"{interval.uuid}:{number}",))
                conn.execute("BEGIN")
                conn.execute("COMMIT")
        conn.execute("SET gtid_next = 'AUTOMATIC'")
    undo_errant(stage, member)


def test_an_errant_write_is_found_and_its_member_not_promoted(stage: Stage) -> None:
    primary = stage.healthy_primary()
    spoiled, other = sorted(m for m in stage.sandbox.layout.names if m != primary)
    errant = write_errant(stage, spoiled)
    assert errant
    stage.sandbox.kill(spoiled, Target.CONTROLLER)
    stage.sandbox.start(spoiled, Target.CONTROLLER)  # a new controller looks at once, and then twice a minute
    with stage.writing() as writer:
        stage.wait(
            lambda s: any(i.code == IssueCode.ERRANT_TRANSACTIONS and i.member == spoiled for i in s.issues),
            "the errant transaction is found",
        )
        stage.wait_for_entries("errant-transactions", spoiled)
        (entry,) = [e for e in stage.history() if e.kind == "errant-transactions"]
        assert entry.member == spoiled
        assert str(errant) in entry.why
        with writes_held(stage, primary):  # otherwise only `spoiled` may have the last write
            wait_until(lambda: stage.executed(primary) <= stage.executed(other), what=f"{other} to have all")
            stage.sandbox.kill(primary, Target.MYSQLD)
        stage.wait(lambda s: s.primary == other, f"{other} takes over, {spoiled} does not")
        assert writer.wait_for(20, 90)
        assert errant <= stage.executed(spoiled), "kept for a person to look at"
        fix(stage, spoiled, errant)
        stage.wait_healthy()
    stage.verify(writer)


def silence(stage: Stage, member: str) -> None:
    """Kill the member's controller for good. Its mysqld keeps serving and replicating."""
    stage.sandbox.freeze(member, Target.WATCHDOG)
    stage.sandbox.kill(member, Target.CONTROLLER)


def restart(stage: Stage, member: str) -> None:
    stage.sandbox.start(member, Target.HOST)
    stage.sandbox.thaw(member, Target.WATCHDOG)


def test_no_second_failover_of_the_same_cause_in_the_cooldown_unless_the_primary_is_dead(stage: Stage) -> None:
    first = stage.healthy_primary()
    assert stage.raftctl("config", "set", "failover.cooldown=10m", "--yes").returncode == 0
    try:
        with stage.writing() as writer:
            silence(stage, first)
            stage.wait_new_primary(first)
            restart(stage, first)
            before = stage.wait_healthy()
            second = before.primary
            assert second

            silence(stage, second)
            stage.wait(lambda s: any("cooldown" in i.text for i in s.issues), "the second failover is held back")
            assert writer.wait_for(20, 60), stage.story()
            during = stage.status()
            assert (during.primary, during.epoch) == (second, before.epoch)

            stage.sandbox.kill(second, Target.MYSQLD, restart=False)
            stage.wait_new_primary(second)
            assert writer.wait_for(20, 60), stage.story()
            restart(stage, second)
            stage.wait_healthy()
    finally:
        assert stage.raftctl("config", "set", "failover.cooldown=60s", "--yes").returncode == 0
    stage.verify(writer)


def test_a_primary_behind_a_firewall_is_replaced(stage: Stage) -> None:
    old = stage.healthy_primary()
    space, port = stage.sandbox.layout.network().namespace(old), str(stage.endpoint(old).port)

    def answers_from_the_port(verb: str) -> None:
        rule = ("rule", verb, "ipproto", "tcp", "sport", port, "blackhole")
        subprocess.run(("ip", "-n", space, *rule), check=True, timeout=10)

    with stage.writing() as writer:
        answers_from_the_port("add")
        try:
            stage.wait_new_primary(old)
            assert writer.wait_for(20, 60), stage.story()
        finally:
            answers_from_the_port("del")
    stage.verify(writer)


def test_a_stall_causes_no_failover_after_which_writes_would_wait(stage: Stage) -> None:
    primary = stage.healthy_primary()
    lost = next(name for name in stage.sandbox.layout.names if name != primary)
    with stage.writing(patience=30.0) as writer:
        stage.sandbox.kill(lost, Target.MYSQLD, restart=False)
        before = stage.wait(lambda s: lost not in s.durability.sync_set, "it has left the sync set")
        stage.sandbox.freeze(primary, Target.MYSQLD)
        try:
            stage.wait(lambda s: IssueCode.MYSQLD_UNRESPONSIVE in {i.code for i in s.issues}, "the stall is seen")
        finally:
            stage.sandbox.thaw(primary, Target.MYSQLD)
        assert writer.wait_for(20, 60), stage.story()
        assert (stage.status().epoch, writer.errors) == (before.epoch, [])
        stage.sandbox.start(lost, Target.MYSQLD)
    stage.verify(writer)
