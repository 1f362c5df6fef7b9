"""What a DBA reads on a pair with a witness: the end of `bootstrap`, and then `status`, `history` and `logs`."""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Iterator
from subprocess import CompletedProcess

import pymysql
import pytest

from raftctl.cli.confirmation import parse_settings
from raftctl.hosts.local import LocalHost
from raftctl.hosts.logs import from_error_log
from raftctl.sandbox.cluster import Target
from raftctl.sandbox.distribution import MySQLDistribution
from raftctl.status.episodes import episodes_in
from raftctl.status.model import IssueCode
from tests.support.as_root import sql
from tests.support.stage import CALM, Stage, run_raftctl, stage_of, start_servers
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql]

SETTINGS = parse_settings((*CALM, "durability_policy=available"))


@pytest.fixture(scope="module")
def first_bootstrap(distribution: MySQLDistribution) -> Iterator[tuple[Stage, list[str], CompletedProcess[str]]]:
    with start_servers(nodes=2, witnesses=1, settings=SETTINGS) as sandbox:
        plan = json.loads(run_raftctl(sandbox, "bootstrap", "--dry-run", "-o", "json").stdout)["plan"]
        done = run_raftctl(sandbox, "bootstrap", "--yes", timeout=300)
        assert done.returncode == 0, done
        yield stage_of(sandbox), plan, done


@pytest.fixture
def stage(first_bootstrap) -> Stage:
    return first_bootstrap[0]


def pair(stage: Stage) -> tuple[str, str]:
    primary = stage.healthy_primary()
    return primary, next(name for name in ("db1", "db2") if name != primary)


def titles_since(stage: Stage, index: int) -> list[str]:
    return [one.title for one in episodes_in(stage.history()) if one.first.index > index]


def test_bootstrap_ends_with_the_next_step_and_not_with_files(first_bootstrap) -> None:
    _, plan, done = first_bootstrap
    on_hosts = {line for line in plan if line.startswith("w1: ") or "files written" in line}
    assert (bool(on_hosts), on_hosts & set(done.stdout.splitlines())) == (True, set())
    assert done.stderr.splitlines()[-1].startswith("next: ")


def test_only_what_was_written_without_the_replica_is_at_risk(stage: Stage) -> None:
    primary, replica = pair(stage)
    with stage.writing() as writer:
        assert writer.wait_for(50, 60)
    stage.wait_equal(primary)
    index, had = stage.history()[-1].index, stage.executed(replica)
    stage.sandbox.stop(replica, Target.HOST)
    stage.wait(lambda now: now.durability.sync_set == (primary,), "the replica has left the sync set")
    sql(stage, primary, "CREATE DATABASE alone", "DROP DATABASE alone")
    alone = (stage.executed(primary) - had).count()
    stage.wait(lambda now: now.at_risk.transactions == alone, f"{alone} transactions are at risk")
    stage.sandbox.start(replica, Target.HOST)
    stage.wait_healthy()
    assert len(titles_since(stage, index)) == 1, stage.story()


def test_a_failover_that_a_pause_has_held_back(stage: Stage) -> None:
    primary, _ = pair(stage)
    index = stage.history()[-1].index
    assert stage.raftctl("pause").returncode == 0
    stage.sandbox.kill(primary, Target.HOST)

    def silence(text: str) -> float:
        return max(map(float, re.findall(r"silent for ([\d.]+) s", text)), default=0.0)

    stage.wait(lambda now: any(silence(i.text) >= 12 for i in now.issues if i.code is IssueCode.HELD_BACK), "12 s")
    assert stage.raftctl("resume").returncode == 0
    stage.wait_new_primary(primary)
    stage.sandbox.start(primary, Target.HOST)
    stage.wait_healthy()
    assert titles_since(stage, index) == ["pause", "held-back", "resume", "failover"], stage.story()
    assert silence(stage.raftctl("history", "-n", "1").stdout) >= 12


def test_a_switchover_is_one_line_and_the_logs_have_no_objects(stage: Stage) -> None:
    stage.wait_healthy()
    index = stage.history()[-1].index
    stage.switch_over()
    stage.wait_healthy()
    assert titles_since(stage, index) == ["switchover"], stage.story()
    lines = json.loads(stage.raftctl("logs", "--since", "1h", "-o", "json").stdout)
    texts = [line["text"] for line in lines if line["unit"] in ("controller", "watchdog")]
    assert any("promote" in text for text in texts)
    assert [text for text in texts if re.search(r"\b[A-Z]\w+\((\w+=|\))|<\w+[.:]|\('\w+',", text)] == []


def test_the_json_form_of_the_error_log_is_read_and_no_line_comes_twice(stage: Stage) -> None:
    primary, _ = pair(stage)

    def refusals(user: str, sinks: str) -> list[str]:
        """A failed login is a note."""
        settings = f"log_error_verbosity = 3, GLOBAL log_error_services = 'log_filter_internal; {sinks}'"
        sql(stage, primary, f"SET GLOBAL {settings}")
        with pytest.raises(pymysql.OperationalError):
            pymysql.connect(unix_socket=str(stage.sandbox.directory / primary / "run/mysqld.sock"), user=user)
        lines = from_error_log(LocalHost(primary, python=sys.executable), str(stage.sandbox.directory / primary), 0)
        return [line.text.partition(" ")[2] for line in lines if f"'{user}'" in line.text]

    both, only_json = refusals("ann", "log_sink_internal; log_sink_json"), refusals("bob", "log_sink_json")
    assert (len(both), only_json) == (1, [both[0].replace("ann", "bob")])


def test_logs_show_the_misspelt_option_that_keeps_mysqld_down(stage: Stage) -> None:
    _, replica = pair(stage)
    sandbox = stage.sandbox
    (member,) = (one for one in sandbox.layout.members if one.name == replica)
    options = sandbox.layout.place(sandbox.directory, member).option_directory / "typo.cnf"
    options.write_text("[mysqld]\nmax_conections = 5\n")
    try:
        sandbox.kill(replica, Target.MYSQLD)
        wait_until(lambda: "max_conections" in stage.raftctl("logs", replica).stdout, what="MySQL's error", timeout=90)
        lines = from_error_log(LocalHost(replica, python=sys.executable), str(sandbox.directory / replica), 200)
        assert any("max_conections" in line.text for line in lines), "as on a host with systemd"
    finally:
        options.unlink()
    sandbox.start(replica, Target.MYSQLD)
    stage.wait_healthy()
