"""Follow docs/start/move-from-rds.md as it is written: from MySQL 8.0 under sysbench into an 8.4 cluster."""

from __future__ import annotations

import contextlib
import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftctl.cluster.events import Event
from raftctl.sandbox.cluster import Target
from tests.support.backups import sandbox_settings
from tests.support.outside_source import OutsideSource, outside_source
from tests.support.sources import assert_same_rows, sql, wait_followed
from tests.support.stage import CALM, Stage, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.timeout(900)]

ROOT = Path(__file__).parents[3]
TABLES = ("shop.sbtest1", "shop.sbtest2")


def blocks(language: str) -> list[str]:
    page = (ROOT / "docs/start/move-from-rds.md").read_text()
    return re.findall(rf"^```{language}\n(.*?)^```", page, re.DOTALL | re.MULTILINE)


def sysbench(source: OutsideSource, *arguments: str) -> list[str]:
    where = (f"--mysql-socket={source.server.socket}", "--mysql-user=root", "--mysql-db=shop")
    return ["sysbench", "oltp_write_only", *where, "--tables=2", "--table-size=20000", *arguments]


@contextlib.contextmanager
def under_load(source: OutsideSource) -> Iterator[None]:
    command = sysbench(source, "--threads=4", "--rate=50", "--time=800", "run")
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as load:
        try:
            yield
            assert load.poll() is None, "sysbench has met an error"
        finally:
            load.kill()


def run_block(stage: Stage, block: str) -> str:
    for line in block.splitlines():
        done = stage.raftctl(*shlex.split(line)[1:], *(() if line.endswith("list") else ("--yes",)), timeout=400)
        print(f"$ {line}\n{done.stderr}{done.stdout}")
        assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.fixture
def stage(monkeypatch, tmp_path) -> Iterator[Stage]:
    if not (ROOT / "build/mysql-8.4/bin/mysqld").exists() or not shutil.which("sysbench"):
        pytest.skip("needs sysbench, and MySQL 8.4 from `make older`")
    monkeypatch.setenv("PATH", f"{ROOT}/build/mysql-8.4/bin:{os.environ['PATH']}")
    settings = (*CALM, "failover.when_slow=warn", *sandbox_settings(tmp_path, interval="5s"))
    with start_stage(namespaces=False, settings=settings) as started:
        yield started


def test_the_rows_are_equal_after_a_move_with_a_failover_and_a_switchover(stage: Stage, tmp_path, monkeypatch) -> None:
    (account, closing), (login,), (following, cutover) = blocks("sql"), blocks("ini"), blocks("sh")
    sandbox = stage.sandbox
    first_backup = stage.wait(lambda now: now.backup and now.backup.last_backup, "a backup", 300).backup.last_backup
    assert sql(stage, "db1", "SELECT LEFT(VERSION(), 3)") == "8.4"
    with outside_source(sandbox, is_8_0=True) as source:
        source.sql("CREATE DATABASE shop", "CREATE DATABASE other", "CREATE TABLE other.t (n INT PRIMARY KEY)")
        subprocess.run(sysbench(source, "prepare"), check=True, capture_output=True, timeout=120)
        source.sql(*account.splitlines(), "FLUSH BINARY LOGS", "PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY")
        monkeypatch.chdir(tmp_path)
        shutil.copy(source.authority, "source-ca.pem")
        there = source.endpoint
        Path("source.cnf").write_text(login.replace("3306", str(there.port)).replace("old.example.com", there.host))
        with under_load(source):
            sandbox.kill("db3", Target.HOST)  # it misses the copy, the GTID set and the password
            stage.wait(lambda now: now.quorum.ok and now.leader != "db3", "a leader")
            run_block(stage, following)
            sandbox.start("db3", Target.HOST)
            source.sql(
                "INSERT INTO other.t VALUES (1)", "USE other", "ALTER TABLE shop.sbtest1 ADD extra INT DEFAULT 1"
            )
            stage.wait(lambda now: now.health == "ok" and now.backup.last_backup != first_backup, "a new backup", 400)
            sandbox.kill("db1", Target.MYSQLD)
            new = stage.wait_new_primary("db1").primary
            assert wait_followed(stage, source) == new
            stage.make_primary("db2" if new == "db3" else "db3")
            primary = wait_followed(stage, source)
        source.sql(closing)
        printed = run_block(stage, cutover)
        assert_same_rows(stage, source, *TABLES)
        assert sql(stage, primary, "SHOW DATABASES LIKE 'other'") == ""
        assert not {Event.REBUILD_STARTED, Event.ERRANT_TRANSACTIONS} & {entry.kind for entry in stage.history()}

        sql(stage, primary, "CREATE USER back IDENTIFIED BY 'b'", "GRANT REPLICATION SLAVE ON *.* TO back")
        sql(stage, primary, "UPDATE shop.sbtest1 SET extra = 2 WHERE id < 10")
        source.sql(
            *re.findall(r"^  (.*);$", printed.replace("<user>", "back").replace("<password>", "b"), re.MULTILINE)
        )
        wait_until(lambda: stage.executed(primary) <= source.executed(), what="the way back works", timeout=60)
        assert_same_rows(stage, source, *TABLES)
    verified = stage.raftctl("backup", "verify", "--yes", timeout=400)
    assert verified.returncode == 0, verified.stderr
