"""A cluster that an earlier release has really written opens whole, with one command."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from raftctl import __version__
from raftctl.client.dial import api_of
from raftctl.cluster.state import CLUSTER_VERSION
from raftctl.errors import RefusedError
from raftctl.sandbox.cluster import Target
from tests.support.backups import answer, restored_into, sandbox_settings
from tests.support.old_clusters import OldSandbox, history_of, sandbox_of
from tests.support.program import run_program
from tests.support.releases import RELEASES
from tests.support.sandboxes import query
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.timeout(1200), pytest.mark.usefixtures("distribution")]

VERSIONS = sorted(path.name for path in RELEASES.iterdir())
FORMAT_1, WITHOUT_FAILSAFE, WITHOUT_BACKUPS = "0.1.0", ("0.1.0", "1.0.0"), ("0.1.0", "1.0.0", "1.1.0")
PAIR = ("--nodes", "2", "--witnesses", "1")
MEMBERS, IDS = ("db1", "db2", "w1"), "SELECT id FROM app.t"


def up(old: OldSandbox) -> None:
    done = run_program("sandbox", "up", str(old.stage.sandbox.directory), timeout=300)
    assert done.returncode == 0, done.stderr


def on_log(old: OldSandbox, command: str, name: str) -> Any:
    script, config = Path(__file__).with_name("old_log.py"), old.stage.sandbox.directory / name / "controller.yaml"
    environment = old.release.environment | {"PYTHONSAFEPATH": ""}  # it imports its neighbour
    argv = [sys.executable, str(script), command, str(config)]
    return json.loads(subprocess.check_output(argv, env=environment, timeout=120))


def add_rejected_entry(old: OldSandbox) -> None:
    """Send the log's first command again. The leader commits it, and every member rejects it."""
    inventory, before = old.stage.cluster.inventory, on_log(old, "read", "w1")
    with pytest.raises(RefusedError):
        api_of(inventory).post(inventory.members(), "/v1/commands/init", before["first"], 60)
    wait_until(
        lambda: len(on_log(old, "read", "w1")["rejected"]) > len(before["rejected"]),
        what="a rejected entry in the log",
        timeout=60,
    )


def add_snapshot(old: OldSandbox, name: str) -> None:
    controller = (str(old.stage.sandbox.directory), name, "controller")
    old.release.run("sandbox", "stop", *controller)
    on_log(old, "compact", name)
    old.release.run("sandbox", "start", *controller)
    assert on_log(old, "read", name)["snapshot"] > 0


def live_a_little(old: OldSandbox) -> None:
    """Leave db2 as the primary, and db1 with a snapshot. The others have the whole log, with two rejected entries."""
    sandbox = old.stage.sandbox
    add_rejected_entry(old)
    old.run("config", "set", "failover.cooldown=1s", "--yes")
    old.run("member", "set", "db2", "priority=7", "--yes")
    sandbox.kill("db1", Target.MYSQLD, restart=False)
    wait_until(lambda: old.stage.is_writable("db2"), what="a failover", timeout=120)
    sandbox.start("db1", Target.MYSQLD)
    old.status()
    add_snapshot(old, "db1")
    old.status()
    add_rejected_entry(old)


def wait_for_backup(old: OldSandbox) -> dict[str, Any]:
    def finished() -> bool:
        row = old.status()["backup"]
        return bool(row and row["last_backup"] and not (row["backing_up"] or row["maintaining"]))

    wait_until(finished, what="a base backup", timeout=400)
    (backup,) = old.run("backup", "list")["backups"]
    return backup


def is_within(old: Any, new: Any) -> bool:
    """Whether `new` has all values of `old`. It may have further fields."""
    if isinstance(old, dict) and isinstance(new, dict):
        return all(key in new and is_within(value, new[key]) for key, value in old.items())
    return old == new


@pytest.mark.parametrize("version", VERSIONS)
def test_members_settings_epoch_history_rows_and_backups_stay(tmp_path: Path, version: str) -> None:
    has_backups = version not in WITHOUT_BACKUPS
    backups = sandbox_settings(tmp_path, is_quick=False) if has_backups else ()
    with sandbox_of(version, tmp_path, *PAIR, settings=("durability_policy=available", *backups)) as old:
        stage, sandbox = old.stage, old.stage.sandbox
        backup = wait_for_backup(old) if has_backups else None
        query(sandbox, "db1", "CREATE TABLE app.t (id INT PRIMARY KEY)", "INSERT INTO app.t VALUES (1), (2)", "COMMIT")
        before_mistake = query(sandbox, "db1", "SELECT @@gtid_executed")
        query(sandbox, "db1", "DELETE FROM app.t WHERE id = 1", "COMMIT")
        mistake = query(sandbox, "db1", f"SELECT GTID_SUBTRACT(@@gtid_executed, '{before_mistake}')")
        live_a_little(old)
        history, state, mysqlds = old.history(), stage.state_on("db2"), old.mysqlds()
        certificates = {path: path.read_bytes() for path in sandbox.directory.rglob("*.crt")}
        assert {"change-settings", "begin-failover"} <= {kind for _, kind, _ in history}

        if version == FORMAT_1:
            for command in (["status"], ["check"], ["history"], ["doctor"], ["bootstrap", "--yes"]):
                done = stage.raftctl(*command)
                assert "damaged" not in done.stdout + done.stderr
            assert done.returncode == 1  # bootstrap cannot replace that release's supervisors
            up(old)
        else:
            with stage.writing(patience=60) as writer:
                old.upgrade()
                assert writer.wait_for(20, 90)
            assert old.mysqlds() == mysqlds
            assert writer.errors == [] or version in WITHOUT_FAILSAFE
            stage.verify(writer)

        assert (stage.healthy_primary(), stage.versions()) == ("db2", dict.fromkeys(MEMBERS, __version__))
        assert history_of(stage)[: len(history)] == history
        assert {path: path.read_bytes() for path in certificates} == certificates
        if state["settings"].get("acknowledge_from") == "memory":  # nobody has chosen that, so the upgrade moves it
            state["settings"]["acknowledge_from"] = "disk"
            state["settings_number"] += 1
        for name in MEMBERS:
            now = stage.state_on(name)
            assert (now["cluster_version"], now["members"].keys()) == (CLUSTER_VERSION, set(MEMBERS))
            for field in ("members", "settings", "settings_number", "epoch"):
                assert is_within(state[field], now[field]), (name, state[field], now[field])
        for name in ("db1", "db2"):
            assert query(sandbox, name, "SELECT GROUP_CONCAT(id) FROM app.t") == "2"
            hosts = "SELECT GROUP_CONCAT(host ORDER BY host) FROM mysql.user WHERE user = 'raftctl'"
            assert query(sandbox, name, hosts) == "127.0.0.1,localhost"
        assert bool(list(sandbox.directory.rglob("format-1"))) == (version == FORMAT_1)
        assert old.upgrade(dry_run=True).changed == []

        if backup:
            (found,) = answer(stage, "backup", "list")["backups"]
            assert is_within(backup | {"verified": version != "1.2.0"}, found)  # 1.2.0 called every backup verified
            assert restored_into(stage, IDS, "--before-gtid", mistake) == {1, 2}
            answer(stage, "backup", "create", "--verify")
            listed = answer(stage, "backup", "list")
            assert is_within(backup | {"verified": True}, listed["backups"][0])
            assert len(listed["windows"]) == 1
        with stage.writing() as writer:
            old.crash_the_primary()
            assert writer.wait_for(20, 90)
        stage.verify(writer)


@pytest.mark.parametrize("version", [version for version in VERSIONS if version != FORMAT_1])
def test_sandbox_up_brings_this_release_without_its_flags(tmp_path: Path, version: str) -> None:
    with sandbox_of(version, tmp_path, "--nodes", "1") as old:
        stage, history = old.stage, old.history()
        query(stage.sandbox, "db1", "CREATE TABLE app.rows_kept (n INT PRIMARY KEY) SELECT 42 AS n")

        up(old)

        assert query(stage.sandbox, "db1", "SELECT n FROM app.rows_kept") == "42"
        assert history_of(stage)[: len(history)] == history
        assert (stage.versions(), stage.status().cluster_version) == ({"db1": __version__}, CLUSTER_VERSION)
        assert list(stage.sandbox.directory.rglob("format-1")) == []
