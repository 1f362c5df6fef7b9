"""Harmless errant transactions and scheduled events, through changes of primary. One cluster for each engine."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from raftctl.cluster.events import Event
from raftctl.cluster.gtid import GTIDSet
from raftctl.controller.watchers.applications import scheduled_events
from raftctl.controller.watchers.data.errant import PROOF
from raftctl.mysql.accounts import unlogged_and_writable
from raftctl.mysql.binlog.search import end_of_log
from raftctl.sandbox.base import Target
from raftctl.sandbox.distribution import MySQLDistribution
from raftctl.status.model import IssueCode
from tests.support.advised import follow
from tests.support.existing_group import root
from tests.support.faults.errant import write_errant
from tests.support.stage import CALM, Stage, start_stage
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql

SECONDS = 40.0
TICK = "ON SCHEDULE EVERY 1 SECOND {} DO INSERT INTO jobs.ticks (job, server) VALUES ('{}', @@server_uuid)"


@pytest.fixture(scope="module", params=["semi-sync", "group"])
def stage(request: pytest.FixtureRequest, distribution: MySQLDistribution) -> Iterator[Stage]:
    with start_stage(namespaces=False, settings=(f"engine={request.param}", *CALM)) as made:
        run(
            made,
            made.healthy_primary(),
            "CREATE DATABASE jobs",
            "CREATE TABLE jobs.ticks (id INT AUTO_INCREMENT PRIMARY KEY, job CHAR(9), server CHAR(36))",
            f"CREATE EVENT jobs.early {TICK.format('', 'early')}",
            f"CREATE EVENT jobs.never {TICK.format('DISABLE', 'never')}",
        )
        # A test purges the binary log. Then only these lists tell which events were enabled.
        lists = [
            made.sandbox.directory / name / "state" / scheduled_events.FILE.name for name in made.sandbox.layout.names
        ]
        wait_until(lambda: all(file.exists() and '"never"' in file.read_text() for file in lists), what="the lists")
        yield made


def run(stage: Stage, member: str, *statements: str) -> None:
    with root(stage.sandbox, member) as conn:
        for statement in statements:
            conn.execute(statement)


def column(stage: Stage, member: str, query: str) -> set[str]:
    with root(stage.sandbox, member) as conn:
        return {next(iter(row.values())) for row in conn.query(query)}


def is_group(stage: Stage) -> bool:
    return stage.status().engine == "group"


def replicas(stage: Stage, primary: str) -> list[str]:
    return [name for name in stage.sandbox.layout.names if name != primary]


def own(stage: Stage, member: str) -> GTIDSet:
    (uuid,) = column(stage, member, "SELECT @@server_uuid")
    return stage.executed(member).restrict(uuid)


def kinds(stage: Stage) -> list[str]:
    return [entry.kind for entry in stage.history()]


def wait_repaired(stage: Stage, gtids: GTIDSet) -> None:
    stage.wait(lambda s: s.health == "ok", "healthy", SECONDS)
    names = stage.sandbox.layout.names
    stage.wait(lambda _: all(gtids <= stage.executed(name) for name in names), f"all have {gtids}", SECONDS)
    assert not {"rebuild-started", "errant-transactions"} & set(kinds(stage)), stage.story()


def wait_for_events(stage: Stage, *jobs: str) -> None:
    """Wait until exactly these events run on the primary, and none is enabled elsewhere."""
    primary = stage.healthy_primary()
    run(stage, primary, "DELETE FROM jobs.ticks")
    ticks = "SELECT job FROM jobs.ticks WHERE server = @@server_uuid"
    stage.wait(lambda _: column(stage, primary, ticks) == set(jobs), f"{jobs} run", SECONDS)
    enabled = "SELECT CONCAT(EVENT_NAME, ' ', DEFINER) FROM information_schema.EVENTS WHERE STATUS = 'ENABLED'"
    assert column(stage, primary, enabled) == {f"{job} root@localhost" for job in jobs}
    others = replicas(stage, primary)
    stage.wait(lambda _: not any(column(stage, name, enabled) for name in others), "replicas run no event", SECONDS)


def let_run(stage: Stage, *jobs: str) -> None:
    """Enable exactly these events. After the test before, they already are; on a new cluster, they are not."""
    primary = stage.healthy_primary()
    enabled = column(stage, primary, "SELECT EVENT_NAME FROM information_schema.EVENTS WHERE STATUS = 'ENABLED'")
    if "late" not in enabled:
        run(stage, primary, f"CREATE EVENT jobs.late {TICK.format('', 'late')}")
    if ("early" in enabled) != ("early" in jobs):
        run(stage, primary, f"ALTER EVENT jobs.early {'ENABLE' if 'early' in jobs else 'DISABLE'}")


def purge_when_proven(stage: Stage, member: str) -> GTIDSet:
    wrote, proof = own(stage, member), stage.sandbox.directory / member / "state" / PROOF.name
    wait_until(lambda: proof.exists() and f'"gtids":"{wrote}"' in proof.read_text(), what="the proof")
    with root(stage.sandbox, member) as conn:
        conn.execute("PURGE BINARY LOGS TO %s", (end_of_log(conn).file,))
        assert wrote <= GTIDSet.parse(conn.scalar("SELECT @@GLOBAL.gtid_purged"))
    return wrote


def test_log_rotation_on_a_replica_is_repaired(stage: Stage) -> None:
    member = replicas(stage, stage.healthy_primary())[0]
    if is_group(stage):  # a member of a group writes errant transactions only while it is outside
        stage.sandbox.freeze(member, Target.WATCHDOG)
        stage.sandbox.freeze(member, Target.CONTROLLER)
        run(stage, member, "STOP GROUP_REPLICATION")
    run(stage, member, "FLUSH SLOW LOGS", "FLUSH PRIVILEGES", "FLUSH LOGS")
    errant = own(stage, member)
    if is_group(stage):
        stage.sandbox.thaw(member, Target.CONTROLLER)
        stage.sandbox.thaw(member, Target.WATCHDOG)
    assert errant.count() == 2
    wait_repaired(stage, errant)
    assert stage.wait_for_entries("errant-repaired", member)


def test_the_primary_dies_after_log_rotation_and_a_new_event(stage: Stage) -> None:
    """The primary's controller sees neither. With semi-sync, the replicas also purge what they wrote."""
    old = stage.healthy_primary()
    others, in_group, errant = replicas(stage, old), is_group(stage), GTIDSet()
    for name in others:
        run(stage, name, "SET GLOBAL event_scheduler = OFF")
    if not in_group:
        assert stage.raftctl("pause", "--yes").returncode == 0
    stage.sandbox.freeze(old, Target.CONTROLLER)
    run(stage, old, "SET GLOBAL event_scheduler = OFF")  # no more writes, so that no member needs a purged file
    stage.wait_equal(old)
    for name in () if in_group else others:
        run(stage, name, "FLUSH SLOW LOGS", "FLUSH BINARY LOGS")
    run(stage, old, f"CREATE EVENT jobs.late {TICK.format('', 'late')}", "FLUSH SLOW LOGS")
    stage.sandbox.kill(old, Target.HOST)
    for name in () if in_group else others:
        errant |= purge_when_proven(stage, name)
    if not in_group:
        wait_until(lambda: stage.raftctl("resume", "--yes").returncode == 0, what="the end of the pause")
    stage.wait(lambda s: s.primary in others and s.phase == "steady", "a failover", SECONDS)
    stage.sandbox.start(old, Target.HOST)
    wait_repaired(stage, errant)
    wait_for_events(stage, "early", "late")


def test_a_switchover_keeps_what_the_dba_disabled(stage: Stage) -> None:
    let_run(stage, "early", "late")
    old = stage.healthy_primary()
    target = replicas(stage, old)[-1]
    known = stage.sandbox.directory / target / "state" / scheduled_events.FILE.name
    wait_until(lambda: '"late"' in known.read_text(), what="a list from after the purge", timeout=SECONDS)
    warnings = kinds(stage).count(Event.EVENTS_NOT_ENABLED)
    yearly, bystander = (
        "SELECT STATUS FROM information_schema.EVENTS WHERE EVENT_NAME = 'yearly'",
        replicas(stage, old)[0],
    )
    run(stage, old, "CREATE EVENT jobs.yearly ON SCHEDULE EVERY 1 YEAR DO SELECT 1")
    wait_until(lambda: column(stage, bystander, yearly), what="the event")
    with root(stage.sandbox, bystander) as conn, unlogged_and_writable(conn):
        conn.execute("DROP EVENT jobs.yearly")  # as if it had been seeded by mysqldump
    run(stage, old, "ALTER EVENT jobs.early DISABLE")
    run(stage, target, "FLUSH ERROR LOGS")
    stage.make_primary(target)
    stage.wait(lambda _: column(stage, target, yearly) == {"ENABLED"}, "the event is enabled", SECONDS)
    run(stage, target, "DROP EVENT IF EXISTS jobs.yearly")
    wait_repaired(stage, stage.executed(target))
    wait_for_events(stage, "late")
    assert kinds(stage).count(Event.EVENTS_NOT_ENABLED) == warnings, stage.story()


def test_a_memory_table_after_a_restart_and_then_a_real_write(stage: Stage) -> None:
    let_run(stage, "late")
    primary = stage.healthy_primary()
    member = replicas(stage, primary)[0]
    if not is_group(stage):  # a group has only InnoDB tables, and checks each write of a member
        run(stage, primary, "CREATE TABLE jobs.cache (a INT) ENGINE = MEMORY", "INSERT INTO jobs.cache VALUES (1)")
        written = stage.executed(primary)
        wait_until(lambda: written <= stage.executed(member), what="the table")
        before = own(stage, member)
        stage.sandbox.kill(member, Target.MYSQLD)
        stage.wait(lambda s: s.health != "ok", "the crash is noticed", SECONDS)
        stage.wait_healthy()
        run(stage, member, "SELECT * FROM jobs.cache")
        assert own(stage, member) - before
        wait_repaired(stage, own(stage, member))
        errant = write_errant(stage, member)
        stage.wait(lambda s: any(i.code == IssueCode.ERRANT_TRANSACTIONS for i in s.issues), "the write is found")
        assert not errant & stage.executed(primary)
        follow(stage, IssueCode.ERRANT_TRANSACTIONS, "member rebuild *", member=member)
    else:
        assert stage.raftctl("member", "rebuild", member, "--yes").returncode == 0
    wait_for_events(stage, "late")
    assert not own(stage, member), "the copy of the event has not run"


def test_events_run_after_a_power_failure(stage: Stage) -> None:
    """With semi-sync, the primary stays away until another member has taken over. A group needs all members."""
    let_run(stage, "late")
    old, in_group = stage.healthy_primary(), is_group(stage)
    if not in_group:
        stage.acknowledge_from("disk")
    run(stage, old, "ALTER EVENT jobs.early ENABLE")
    for name in stage.sandbox.layout.names:
        stage.sandbox.kill(name, Target.HOST)
    for name in replicas(stage, old):
        stage.sandbox.start(name, Target.HOST)
    if not in_group:
        stage.wait_new_primary(old)
    stage.sandbox.start(old, Target.HOST)
    wait_for_events(stage, "early", "late")


def test_an_account_from_an_earlier_release_is_reported_until_bootstrap(stage: Stage) -> None:
    let_run(stage, "early", "late")
    target = replicas(stage, stage.healthy_primary())[0]
    revoke = "REVOKE EVENT ON *.* FROM raftctl@localhost, raftctl@'127.0.0.1'"
    with root(stage.sandbox, target) as conn, unlogged_and_writable(conn):
        conn.execute(revoke)
    stage.sandbox.kill(target, Target.CONTROLLER)  # its sessions still have the privilege
    stage.sandbox.start(target, Target.CONTROLLER)
    warnings = kinds(stage).count(Event.EVENTS_NOT_ENABLED)
    stage.make_primary(target)
    stage.wait(lambda _: kinds(stage).count(Event.EVENTS_NOT_ENABLED) > warnings, "a warning", SECONDS)
    done = stage.raftctl("bootstrap", "--yes")
    assert done.returncode == 0, done
    wait_for_events(stage, "early", "late")
    if is_group(stage):  # with several primaries, an event may be changed on any of them
        assert stage.raftctl("config", "set", "group.single_primary_mode=false", "--yes").returncode == 0
        other = replicas(stage, stage.healthy_primary())[0]
        stage.wait(lambda _: column(stage, other, "SELECT CONCAT(@@read_only)") == {"0"}, "several primaries", SECONDS)
        run(stage, other, "ALTER EVENT jobs.never ENABLE")
        wait_for_events(stage, "early", "late", "never")
