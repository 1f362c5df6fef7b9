"""`sandbox up DIR` opens the sandboxes of earlier releases."""

from __future__ import annotations

import contextlib
import json
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftctl import __version__
from raftctl.cli.commands.demo import read_option_file
from raftctl.cli.options import Options
from raftctl.client.cluster import open_cluster
from raftctl.client.dial import api_of
from raftctl.cluster.facts import MemberFacts
from raftctl.mysql.connection.client import Endpoint, unverified_tls
from raftctl.sandbox import layout
from raftctl.sandbox.cluster import Target, open_sandbox
from tests.support.cluster_logs import watched_sandbox
from tests.support.program import run_program
from tests.support.releases import Release
from tests.support.sandboxes import query
from tests.support.stage import CALM, Stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.timeout(900), pytest.mark.usefixtures("distribution")]


@contextlib.contextmanager
def made_by(release: Release, *flags: str) -> Iterator[Stage]:
    with tempfile.TemporaryDirectory(prefix="rc-") as parent:  # a unix socket's path must stay short
        directory = Path(parent, "s")
        try:
            with watched_sandbox(directory):
                release.run("sandbox", "up", str(directory), *flags)
                sandbox = open_sandbox(directory)
                login = read_option_file(sandbox.option_file)
                endpoint = Endpoint(user=login.user, password=login.password, tls=unverified_tls())
                yield Stage(sandbox, open_cluster(Options(inventory=sandbox.inventory)), login.database, endpoint)
        finally:
            if layout.exists(directory):
                open_sandbox(directory).down(purge=True)


def up(stage: Stage) -> None:
    done = run_program("sandbox", "up", str(stage.sandbox.directory), timeout=300)
    assert done.returncode == 0, done.stderr


def member_facts(stage: Stage, name: str) -> MemberFacts:
    inventory = stage.cluster.inventory
    return api_of(inventory).get(inventory.members()[name], "/v1/member", 30, MemberFacts)


def fails_over(stage: Stage) -> None:
    primary = stage.healthy_primary()
    with stage.writing() as writer:
        stage.sandbox.kill(primary, Target.MYSQLD, restart=False)
        stage.wait_new_primary(primary)
        stage.sandbox.start(primary, Target.MYSQLD)
        assert writer.wait_for(20, 90)
    stage.verify(writer)


def test_running_sandbox_of_0_1_0_keeps_data_settings_history_and_certificates(tmp_path: Path) -> None:
    release = Release("0.1.0", tmp_path)
    shape = ("--nodes", "2", "--witnesses", "1", "--set", "durability_policy=available", "--set", *CALM)
    with made_by(release, *shape) as stage:
        sandbox = stage.sandbox

        def old(*arguments: str) -> str:
            return release.attempt("-i", str(sandbox.inventory), "-o", "json", *arguments).stdout

        def healthy_primary() -> str | None:
            status = json.loads(old("status"))
            return status["primary"] if status["health"] == "ok" else None

        old("config", "set", "failover.cooldown=0s", "--yes")
        query(sandbox, "db1", "CREATE TABLE app.rows_kept (n INT PRIMARY KEY) SELECT 42 AS n")
        sandbox.kill("db1", Target.MYSQLD, restart=False)
        wait_until(lambda: json.loads(old("status"))["primary"] == "db2", what="a failover", timeout=120)
        sandbox.start("db1", Target.MYSQLD)
        primary = wait_until(healthy_primary, what="0.1.0 is healthy", timeout=120)
        history = [(entry["index"], entry["kind"], entry["at_ms"]) for entry in json.loads(old("history"))]
        certificates = {path: path.read_bytes() for path in sandbox.directory.rglob("*.crt")}
        assert {"change-settings", "begin-failover"} <= {kind for _, kind, _ in history}
        for command in (["status"], ["check"], ["history"], ["doctor"], ["bootstrap", "--yes"]):
            done = stage.raftctl(*command)
            assert "damaged" not in done.stdout + done.stderr
        assert done.returncode == 1  # bootstrap cannot replace a sandbox's supervisors

        up(stage)

        assert stage.healthy_primary() == primary
        assert set(history) <= {(entry.index, entry.kind, entry.at_ms) for entry in stage.history()}
        assert {path: path.read_bytes() for path in certificates} == certificates
        facts = member_facts(stage, "w1")
        assert (facts.state.settings.failover_cooldown, facts.state.settings_number) == (0.0, 1)
        for name in ("db1", "db2"):
            assert query(sandbox, name, "SELECT n FROM app.rows_kept") == "42"
            hosts = "SELECT GROUP_CONCAT(host ORDER BY host) FROM mysql.user WHERE user = 'raftctl'"
            assert query(sandbox, name, hosts) == "127.0.0.1,localhost"
        fails_over(stage)


@pytest.mark.parametrize("version", ["1.0.0", "1.2.0", "1.3.0", "1.4.0"])
def test_running_sandbox_gets_this_release_without_its_flags(tmp_path: Path, version: str) -> None:
    release = Release(version, tmp_path)
    with made_by(release, "--nodes", "1") as stage:
        query(stage.sandbox, "db1", "CREATE TABLE app.rows_kept (n INT PRIMARY KEY) SELECT 42 AS n")
        history = stage.history()

        up(stage)

        assert query(stage.sandbox, "db1", "SELECT n FROM app.rows_kept") == "42"
        assert stage.history()[: len(history)] == history
        assert member_facts(stage, "db1").version == __version__
        assert list(stage.sandbox.directory.rglob("format-1")) == []
