"""What a DBA sets by hand on a running cluster: filters, delays, channels, other engines, backups and root's jobs."""

from __future__ import annotations

import contextlib
import functools
import re
from collections.abc import Iterator

from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection, Endpoint, connect
from raftctl.sandbox.cluster import Target
from raftctl.secret import Secret
from raftctl.status.model import ClusterStatus, MySQLRow
from tests.support.faults.root_job import RootJob
from tests.support.hand_made import sandbox_sql
from tests.support.sandboxes import mysqld_socket
from tests.support.stage import Stage
from tests.support.waiting import wait_until

SECONDS = 45.0


def sql(stage: Stage, member: str, statements: str) -> str:
    return sandbox_sql(stage.sandbox)(member, statements)


def root(stage: Stage, member: str) -> Connection:
    endpoint = Endpoint(user="root", password=Secret(""), unix_socket=str(mysqld_socket(stage.sandbox, member)))
    return connect(endpoint, connect_timeout=10.0, timeout=30.0)


def healthy(stage: Stage) -> list[str]:
    """Wait until the cluster is healthy. Return the primary, then the replicas."""
    primary = stage.wait(lambda s: s.health == "ok", "the cluster is healthy", SECONDS).primary
    assert primary
    return [primary, *(name for name in stage.sandbox.layout.names if name != primary)]


def run(stage: Stage, *arguments: str) -> None:
    done = stage.raftctl(*arguments, "--yes", timeout=90)
    assert done.returncode == 0, (done.stdout, done.stderr, stage.story())


def codes(status: ClusterStatus, member: str) -> set[str]:
    return {issue.code for issue in status.issues if issue.member == member}


def mysql(status: ClusterStatus, member: str) -> MySQLRow:
    return next(row.mysql for row in status.members if row.name == member and row.mysql)


def noticed(status: ClusterStatus, requirement: str) -> set[str]:
    return {member for one in status.notices if one.requirement == requirement for member in one.members}


def fail_over(stage: Stage, old: str) -> str:
    stage.sandbox.kill(old, Target.MYSQLD, restart=False)
    new = stage.wait(lambda s: s.primary not in (None, old), "another primary", SECONDS).primary
    stage.sandbox.start(old, Target.MYSQLD)
    assert new
    return new


def set_filter(stage: Stage, member: str, rule: str) -> None:
    """The pause keeps the applier stopped in between."""
    run(stage, "pause")
    change = f"CHANGE REPLICATION FILTER REPLICATE_WILD_IGNORE_TABLE = ({rule})"
    sql(stage, member, f"STOP REPLICA SQL_THREAD; {change}; START REPLICA SQL_THREAD")
    run(stage, "resume")


def set_delay(stage: Stage, member: str, seconds: int) -> None:
    """The controller may start the applier between the statements."""
    change = f"CHANGE REPLICATION SOURCE TO SOURCE_DELAY = {seconds} FOR CHANNEL ''"

    def is_set() -> bool:
        with contextlib.suppress(MySQLError):
            sql(stage, member, f"STOP REPLICA SQL_THREAD FOR CHANNEL ''; {change}; START REPLICA FOR CHANNEL ''")
            return True
        return False

    wait_until(is_set, what="the delay is set", timeout=SECONDS)


@contextlib.contextmanager
def root_jobs(stage: Stage, members: list[str]) -> Iterator[None]:
    insert = f"INSERT INTO {stage.database}.job VALUES ()"
    with contextlib.ExitStack() as stack:
        jobs = [stack.enter_context(RootJob(functools.partial(root, stage, m), insert, pause=0.02)) for m in members]
        yield
    assert [(job.successes, bool(job.errors)) for job in jobs] == [(0, True)] * len(members)


@contextlib.contextmanager
def async_in_the_inventory(stage: Stage, member: str) -> Iterator[None]:
    path = stage.sandbox.inventory
    before = path.read_text()
    path.write_text(
        re.sub(rf"^( +){member}:\n", r"\g<0>\1  raftctl_role: async\n", before, count=1, flags=re.MULTILINE)
    )
    try:
        yield
    finally:
        path.write_text(before)


def test_a_filtered_replica_is_not_promoted_until_it_is_rebuilt(stage: Stage) -> None:
    primary, filtered, other = healthy(stage)
    sql(stage, primary, f"CREATE TABLE {stage.database}.job (id INT AUTO_INCREMENT PRIMARY KEY)")
    with stage.writing() as writer:
        set_filter(stage, filtered, f"'{stage.database}.%'")
        stage.wait(lambda s: filtered not in (s.durability.sync_set or ()), "it has left the sync set", SECONDS)
        assert fail_over(stage, primary) == other
        stage.wait(lambda s: s.phase == "steady" and primary in s.durability.sync_set, "writes go on", SECONDS)
    stage.sandbox.kill(filtered, Target.HOST)  # the restart removes the filter, but brings no row back
    stage.sandbox.start(filtered, Target.HOST)
    status = stage.wait(lambda s: mysql(s, filtered).state == "replica", "it replicates again", SECONDS)
    assert {"unfit", "not-in-sync-set"} <= codes(status, filtered)
    assert stage.raftctl("switchover", "--to", filtered, "--yes").returncode != 0
    with root_jobs(stage, [filtered]):
        run(stage, "member", "rebuild", filtered)
        members = healthy(stage)
    stage.verify(writer)
    assert len({sql(stage, member, f"CHECKSUM TABLE {stage.database}.raftctl_written") for member in members}) == 1


def test_root_never_writes_to_a_replica_while_passwords_change(stage: Stage) -> None:
    primary, *replicas = healthy(stage)
    sql(stage, primary, f"CREATE TABLE IF NOT EXISTS {stage.database}.job (id INT AUTO_INCREMENT PRIMARY KEY)")
    with stage.writing() as writer, root_jobs(stage, replicas):
        run(stage, "rotate", "passwords")
    stage.verify(writer)


def test_a_stopped_applier_is_in_the_history_and_a_pause_holds_it(stage: Stage) -> None:
    _, replica, _ = healthy(stage)
    before = len([entry for entry in stage.history() if entry.kind == "applier-stopped"])
    sql(stage, replica, "STOP REPLICA SQL_THREAD")
    entries = wait_until(
        lambda: [entry for entry in stage.history() if entry.kind == "applier-stopped"][before:],
        what="the entry",
        timeout=SECONDS,
    )
    assert (entries[0].member, f"`raftctl member drain {replica}`" in entries[0].why) == (replica, True)
    healthy(stage)
    for stop in ("STOP REPLICA SQL_THREAD", "STOP REPLICA"):
        run(stage, "pause")
        sql(stage, replica, stop)
        stage.wait(lambda s: any("`raftctl resume`" in (row.note or "") for row in s.members), "it is held", SECONDS)
        run(stage, "resume")
        healthy(stage)


def test_a_delay_and_a_second_channel_do_not_break_a_failover(stage: Stage) -> None:
    primary, first, second = healthy(stage)
    sql(stage, first, "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = 1 FOR CHANNEL 'old'")
    status = stage.wait(lambda s: noticed(s, "other-channels") == {first}, "the channel is shown", SECONDS)
    assert status.health == "ok"
    with stage.writing() as writer:
        set_delay(stage, first, 3600)
        stage.wait_for_entries("delay-removed", first)
        for member in (first, second):  # too late for their controllers to remove it before the failover
            stage.sandbox.freeze(member, Target.CONTROLLER)
            set_delay(stage, member, 3600)
        assert writer.wait_for(5, SECONDS)
        stage.sandbox.kill(primary, Target.MYSQLD, restart=False)
        for member in (first, second):
            stage.sandbox.thaw(member, Target.CONTROLLER)
        stage.wait(lambda s: s.primary != primary and s.phase == "steady", "another primary", SECONDS)
        assert writer.wait_for(20, SECONDS)
        stage.sandbox.start(primary, Target.MYSQLD)
        healthy(stage)
    stage.verify(writer)
    sql(stage, first, "RESET REPLICA ALL FOR CHANNEL 'old'")


def test_an_async_member_keeps_its_delay(stage: Stage) -> None:
    primary, other, delayed = healthy(stage)
    run(stage, "member", "set", delayed, "role=async")
    stage.wait(lambda s: s.health == "ok" and mysql(s, delayed).state == "replica", "it is async", SECONDS)
    with stage.writing() as writer:
        set_delay(stage, delayed, 3600)
        stage.wait(lambda s: (mysql(s, delayed).lag_seconds or 0) >= 2, "its true lag is shown", SECONDS)
        applied = stage.executed(delayed)
        run(stage, "switchover", "--to", other)
        stage.wait(lambda s: mysql(s, delayed).replicating_from == other, "it follows the new primary", SECONDS)
        with async_in_the_inventory(stage, delayed):
            run(stage, "rotate", "passwords")
        assert fail_over(stage, other) == primary
        status = stage.wait(
            lambda s: s.health == "ok" and mysql(s, delayed).replicating_from == primary, "it follows again", SECONDS
        )
        assert (mysql(status, delayed).delay_seconds, stage.executed(delayed)) == (3600, applied)
        run(stage, "member", "rebuild", delayed)
        status = stage.wait(
            lambda s: s.health == "ok" and mysql(s, delayed).state == "replica", "it is copied", SECONDS
        )
        assert (mysql(status, delayed).delay_seconds, stage.executed(delayed) != applied) == (3600, True)
    run(stage, "member", "set", delayed, "role=data")
    healthy(stage)
    stage.verify(writer)
