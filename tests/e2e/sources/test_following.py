"""The channel from an outside source moves with the primary, and harms no member whatever the source does."""

from __future__ import annotations

import json
import stat
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftctl.cluster.events import Event
from raftctl.controller.fencing import FencingEscalation
from raftctl.sandbox.cluster import Target
from raftctl.status.model import IssueCode
from tests.support.builders.server_certificates import install, new_pair
from tests.support.outside_source import PASSWORD, SERVER_ID, USER, OutsideSource, outside_source
from tests.support.sandboxes import mysqld_pid
from tests.support.sources import (
    assert_same_rows,
    create_ledger,
    root_session,
    sql,
    wait_followed,
    wait_for_state,
    writing_to,
)
from tests.support.stage import CALM, Stage, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.timeout(600)]

CHANNELS = "SELECT COUNT(*) FROM performance_schema.replication_applier_status WHERE CHANNEL_NAME LIKE 'raftctl%'"


@pytest.fixture(scope="module", params=["semi-sync", "group"])
def stage(request, distribution) -> Iterator[Stage]:
    settings = (f"engine={request.param}", *CALM, "failover.cooldown=1s", "failover.when_slow=warn")
    with start_stage(namespaces=False, settings=settings) as started:
        yield started


@pytest.fixture(scope="module")
def source(stage: Stage) -> Iterator[OutsideSource]:
    with outside_source(stage.sandbox) as started:
        create_ledger(started, "shop")
        started.sql("INSERT INTO shop.t (v) VALUES (1)", "SET GLOBAL rpl_semi_sync_source_timeout = 1")
        done = add(stage, started.defaults_file)
        assert done.returncode == 0, done.stderr
        yield started


def add(stage: Stage, login: Path, *more: str, name: str = "old"):
    return stage.raftctl("source", "add", name, "--defaults-file", str(login), "--yes", *more)


def rebuilds(stage: Stage) -> int:
    return sum(entry.kind == Event.REBUILD_STARTED for entry in stage.history())


def bearable_load(stage: Stage, source: OutsideSource):
    """For tests that wait for health meanwhile. On a busy machine, a group's one worker cannot do 50 rows a second."""
    is_group = stage.status().engine == "group"
    return writing_to(source, "shop", pause=0.1) if is_group else writing_to(source, "shop")


def fail_over(stage: Stage, old: str) -> None:
    stage.sandbox.kill(old, Target.HOST)
    stage.wait_new_primary(old)


def test_the_channel_moves_through_a_switchover_and_a_failover(stage: Stage, source: OutsideSource) -> None:
    source.sql("SET GLOBAL rpl_semi_sync_source_enabled = ON")
    with stage.writing() as writer, bearable_load(stage, source):
        stage.switch_over()
        fail_over(stage, old := wait_followed(stage, source))
        new = wait_followed(stage, source)
        stage.sandbox.start(old, Target.HOST)
        stage.wait_healthy()
    stage.verify(writer)
    assert_same_rows(stage, source, "shop.t")
    names = stage.sandbox.layout.names
    wait_until(lambda: [m for m in names if sql(stage, m, CHANNELS) != "0"] == [new], what="one channel")
    assert rebuilds(stage) == 0
    assert source.sql("SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_source_yes_tx'")[0]["Value"] == "0"
    source.sql("SET GLOBAL rpl_semi_sync_source_enabled = OFF")


def test_the_sources_account_statements_change_nothing(stage: Stage, source: OutsideSource) -> None:
    account = "raftctl@localhost"
    source.sql("CREATE USER theirs", f"CREATE USER IF NOT EXISTS {account}", f"DROP USER {account}")
    users = sql(stage, wait_followed(stage, source), "SELECT CONCAT(user, '@', host) FROM mysql.user").split()
    assert (account in users, "theirs@%" in users) == (True, False)


def test_the_password_is_only_in_one_private_file_of_each_member(stage: Stage, source: OutsideSource) -> None:
    wait_followed(stage, source)
    files = [file for file in stage.sandbox.directory.rglob("*") if file.is_file() and "#" not in str(file)]
    found = [file for file in files if PASSWORD[:8].encode() in file.read_bytes()]
    assert [(file.name, stat.S_IMODE(file.stat().st_mode)) for file in found] == [("source-passwords.json", 0o600)] * 3


def test_a_conflict_is_reported_and_heals_with_the_row(stage: Stage, source: OutsideSource) -> None:
    primary = stage.healthy_primary()
    sql(stage, primary, "INSERT INTO shop.t VALUES (-1, 0)")
    source.sql("INSERT INTO shop.t VALUES (-1, 7)")
    now = wait_for_state(stage, "failing")
    assert ([issue.code for issue in now.issues], "1062" in now.sources[0].error) == ([IssueCode.SOURCE_FAILING], True)
    wait_until(lambda: stage.raftctl("check").returncode == 1, what="`check` warns")
    assert stage.raftctl("check", "availability").returncode == 0
    sql(stage, primary, "DELETE FROM shop.t WHERE n = -1")
    assert_same_rows(stage, source, "shop.t")


def test_a_blocked_applier_shows_lag_and_holds_up_no_switchover(stage: Stage, source: OutsideSource) -> None:
    old = stage.healthy_primary()
    pid = mysqld_pid(stage.sandbox, old)
    stage.wait(lambda now: now.sources[0].lag_seconds == 0, "no earlier lag is reported any more")
    sql(stage, old, "XA START 'x'", "INSERT INTO shop.t VALUES (-2, 0)", "XA END 'x'", "XA PREPARE 'x'")
    source.sql("INSERT INTO shop.t VALUES (-2, 7)")
    stage.wait(lambda now: (now.sources[0].lag_seconds or 0) > 2, "the lag grows")
    assert stage.raftctl("check", "source", "-w", "1", "-c", "600").returncode == 1
    done = stage.raftctl("switchover", "--yes")
    assert done.returncode == 0, done.stderr
    sql(stage, stage.wait_new_primary(old).primary, "XA ROLLBACK 'x'")
    assert_same_rows(stage, source, "shop.t")
    assert mysqld_pid(stage.sandbox, old) == pid


def block_the_first_of_four(stage: Stage, source: OutsideSource, key: int) -> str:
    """Return the primary. With more workers it would send the other three to its group, and later roll them back."""
    stage.wait_healthy()
    primary = wait_followed(stage, source)
    stage.wait(lambda now: now.sources[0].lag_seconds == 0, "no earlier lag is reported any more")
    sql(stage, primary, "XA START 'y'", f"INSERT INTO shop.t VALUES ({key}, 0)", "XA END 'y'", "XA PREPARE 'y'")
    source.sql(*(f"INSERT INTO shop.t VALUES ({key - n}, 7)" for n in range(4)))
    stage.wait(lambda now: (now.sources[0].lag_seconds or 0) > 2, "the lag grows")
    return primary


@pytest.mark.only_engine("group")
def test_an_old_primary_gets_what_waited_behind_a_blocked_transaction(stage: Stage, source: OutsideSource) -> None:
    old = block_the_first_of_four(stage, source, -10)
    done = stage.raftctl("switchover", "--yes")
    assert done.returncode == 0, done.stderr
    sql(stage, stage.wait_new_primary(old).primary, "XA ROLLBACK 'y'")
    assert_same_rows(stage, source, "shop.t")
    workers = {sql(stage, member, "SELECT @@replica_parallel_workers") for member in stage.sandbox.layout.names}
    assert len(workers) == 1
    assert int(workers.pop()) > 1


@pytest.mark.only_engine("group")
def test_no_member_is_ahead_of_a_primary_that_a_conflict_stops(stage: Stage, source: OutsideSource) -> None:
    primary = block_the_first_of_four(stage, source, -20)
    sql(stage, primary, "XA COMMIT 'y'")
    wait_for_state(stage, "failing")
    behind = "SELECT COUNT(*) FROM shop.t WHERE n BETWEEN -23 AND -21"
    assert [sql(stage, member, behind) for member in stage.sandbox.layout.names] == ["0"] * 3
    sql(stage, primary, "DELETE FROM shop.t WHERE n = -20")
    assert_same_rows(stage, source, "shop.t")


def test_a_silent_source_holds_up_no_change_of_primary(stage: Stage, source: OutsideSource) -> None:
    stage.wait_healthy()
    with stage.writing() as writer:
        source.server.freeze()
        try:
            wait_for_state(stage, "failing")
            done = stage.raftctl("switchover", "--yes")
            assert done.returncode == 0, done.stderr
            fail_over(stage, old := stage.wait(lambda now: not now.availability_issues, "all members work").primary)
            assert writer.wait_for(20, 60), stage.story()
            stage.sandbox.start(old, Target.HOST)
        finally:
            source.server.thaw()
    source.sql("INSERT INTO shop.t (v) VALUES (2)")
    stage.verify(writer)
    assert_same_rows(stage, source, "shop.t")


@pytest.mark.only_engine("semi-sync")
def test_the_watchdogs_fence_ends_the_applier(stage: Stage, source: OutsideSource) -> None:
    stage.wait_healthy()
    primary = wait_followed(stage, source)
    stage.sandbox.kill(primary, Target.CONTROLLER, restart=False)
    fence = FencingEscalation(endpoint=stage.own_endpoint(primary), services=stage.sandbox.host(primary).services)
    sql(stage, primary, "SET GLOBAL super_read_only = ON")
    assert fence.is_writable(if_silent=False)
    with writing_to(source, "shop"):
        assert fence.run()[:2] == (True, False)
    assert sql(stage, primary, f"{CHANNELS} AND SERVICE_STATE = 'ON'") == "0"
    stage.sandbox.start(primary, Target.CONTROLLER)
    source.sql("INSERT INTO shop.t (v) VALUES (3)")
    assert_same_rows(stage, source, "shop.t")


@pytest.mark.only_engine("group")
def test_a_primary_without_a_controller_is_replaced(stage: Stage, source: OutsideSource) -> None:
    stage.wait_healthy()
    with writing_to(source, "shop"):
        stage.sandbox.kill(old := wait_followed(stage, source), Target.CONTROLLER, restart=False)
        assert stage.wait_new_primary(old).primary == wait_followed(stage, source)
        stage.sandbox.start(old, Target.CONTROLLER)
    assert_same_rows(stage, source, "shop.t")


def test_a_replica_does_not_inherit_the_age_of_a_sources_transaction(stage: Stage, source: OutsideSource) -> None:
    primary = stage.healthy_primary()
    name = next(name for name in stage.sandbox.layout.names if name != primary)

    def lag() -> float | None:
        return next(row.mysql.lag_seconds for row in stage.status().members if row.name == name)

    with root_session(stage, name) as conn:
        conn.execute("LOCK TABLES shop.t READ")
        source.sql("SET original_commit_timestamp = 1000000000000000", "INSERT INTO shop.t (v) VALUES (4)")
        assert wait_until(lag, what=f"{name} lags") < 600


def test_a_rebuilt_member_that_missed_a_new_password_takes_over(stage: Stage, source: OutsideSource, tmp_path) -> None:
    primary = stage.healthy_primary()
    absent = next(name for name in stage.sandbox.layout.names if name != primary)
    stage.sandbox.kill(absent, Target.HOST)
    source.sql(f"ALTER USER {USER} IDENTIFIED BY 'another'")
    with source.defaults_file.open("a") as file:
        file.write(f"password=another\nssl-ca={source.authority}\n")
    stage.wait(lambda now: now.quorum.ok and now.leader != absent, "a leader")
    done = add(stage, source.defaults_file)
    assert done.returncode == 0, done.stderr
    stage.sandbox.start(absent, Target.HOST)
    with bearable_load(stage, source):
        stage.wait_healthy()
        done = stage.raftctl("member", "rebuild", absent, "--yes")
        assert done.returncode == 0, done.stderr
        stage.make_primary(absent)
        assert wait_followed(stage, source) == absent
    assert_same_rows(stage, source, "shop.t")


def test_a_new_authority_gets_the_password_only_when_it_is_named(stage: Stage, source: OutsideSource, tmp_path) -> None:
    lines = source.defaults_file.read_text().splitlines(keepends=True)
    (plain := tmp_path / "plain.cnf").write_text("".join(line for line in lines if not line.startswith("ssl-ca")))
    with source.root() as conn:
        install(conn, source.server.datadir, new_pair("another"))
    source.server.datadir.joinpath("ca.pem").write_bytes(source.server.datadir.joinpath("ssl_ca").read_bytes())
    for row in source.sql("SELECT ID FROM information_schema.PROCESSLIST WHERE COMMAND LIKE 'Binlog Dump%'"):
        source.sql(f"KILL {row['ID']}")
    stage.wait(lambda now: "ssl-ca" in (now.sources[0].error or ""), "status names the way on")
    assert add(stage, plain).returncode == 1
    source.defaults_file.write_text(f"{plain.read_text()}ssl-ca={source.authority}\n")
    done = add(stage, source.defaults_file)
    assert done.returncode == 0, done.stderr
    wait_followed(stage, source)


def test_a_wrong_source_is_refused_and_changes_nothing(stage: Stage, source: OutsideSource, tmp_path) -> None:
    def entries() -> int:
        return sum(entry.kind == Event.SET_SOURCE for entry in stage.history())

    before, wrong = entries(), tmp_path / "wrong.cnf"
    for line in ("password=wrong", f"ssl-ca={stage.cluster.inventory.credentials}/ca.crt"):
        wrong.write_text(f"{source.defaults_file.read_text()}{line}\n")
        assert add(stage, wrong).returncode == 1
    assert add(stage, source.defaults_file, name="twice").returncode == 1
    source.sql(f"SET GLOBAL server_id = {sql(stage, 'db2', 'SELECT @@server_id')}")
    refused = add(stage, source.defaults_file)
    source.sql(f"SET GLOBAL server_id = {SERVER_ID}")
    assert (refused.returncode, entries()) == (1, before)


def test_a_cutover_waits_for_the_end_of_all_writes(stage: Stage, source: OutsideSource) -> None:
    def cut_over():
        return stage.raftctl("source", "cutover", "old", "--yes", "-o", "json")

    primary = stage.healthy_primary()
    source.sql("CREATE EVENT shop.nightly ON SCHEDULE EVERY 1 DAY DO DO 1")
    assert stage.raftctl("checksum", "--source", "old").returncode == 0
    assert cut_over().returncode == 1
    source.sql("SET GLOBAL read_only = ON")
    with writing_to(source, "shop"):  # as root
        assert cut_over().returncode == 1
    source.sql("CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1'")  # it never connects
    assert cut_over().returncode == 1
    source.sql("RESET REPLICA ALL")
    done = cut_over()
    assert done.returncode == 0, done.stderr
    assert source.executed() <= stage.executed(primary)
    assert_same_rows(stage, source, "shop.t")
    enabled = "SELECT COUNT(*) FROM information_schema.EVENTS WHERE STATUS = 'ENABLED'"
    assert sql(stage, primary, enabled) == "0"
    assert sql(stage, primary, *(one[:-1] for one in json.loads(done.stdout)["enable_events"]), enabled) == "1"
    wait_until(lambda: sql(stage, primary, CHANNELS) == "0", what="the channel is gone")
    assert stage.wait_healthy().sources == ()
