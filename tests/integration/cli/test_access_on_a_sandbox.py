"""The commands as a viewer, an operator and the administrator, on a real cluster."""

from __future__ import annotations

import dataclasses
import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raftctl.client.api import ApiClient
from raftctl.cluster.names import ADMIN_USER, FENCER_USER, READER_USER, replication_user
from raftctl.controller.api.authority import MAY_CALL
from raftctl.member_files.config import load_secrets
from raftctl.sandbox.cluster import Target
from raftctl.sandbox.distribution import MySQLDistribution
from tests.support.program import run_program
from tests.support.stage import CALM, Stage, reopened, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql]

OK, CRITICAL, UNKNOWN = 0, 2, 3


@dataclasses.dataclass
class Team:
    stage: Stage
    directory: Path

    def run(self, who: str, command: str) -> subprocess.CompletedProcess[str]:
        """Run the command with the credential `who`, and without an inventory."""
        environment = {**os.environ, "RAFTCTL_CREDENTIALS": str(self.directory / who)}
        return run_program("--timeout", "60s", *command.split(), env=environment, cwd=self.directory, timeout=150)

    def succeeds(self, who: str, *commands: str) -> None:
        for command in commands:
            assert (done := self.run(who, command)).returncode == 0, done

    def is_refused(self, who: str, *commands: str) -> None:
        for command in commands:
            assert "(not-allowed)" in (done := self.run(who, command)).stderr, done

    def checks(self, who: str, code: int) -> None:
        wait_until(lambda: self.run(who, "check").returncode == code, what=f"the check of {who} exits with {code}")

    def administer(self, command: str) -> Any:
        done = self.stage.raftctl("--timeout", "60s", "-o", "json", *command.split())
        assert done.returncode == 0, done
        return json.loads(done.stdout)

    def grant(self, name: str, role: str, *, out: str = "", expires: str = "90d") -> Any:
        path = self.directory / (out or name)
        return self.administer(f"access grant {name} --role {role} --out {path} --expires {expires} --yes")

    def states(self) -> dict[str, str]:
        return {one["name"]: one["state"] for one in self.administer("access list")["credentials"]}


@pytest.fixture(scope="module")
def team(distribution: MySQLDistribution, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Team]:
    with start_stage(namespaces=False, settings=CALM) as stage:
        yield Team(stage, tmp_path_factory.mktemp("team"))


def test_each_role_runs_its_commands(team: Team) -> None:
    stage = team.stage
    old = stage.healthy_primary()
    team.grant("brief", "viewer", expires="1s")
    assert [team.grant("nagios", "viewer")["changed"] for _ in range(2)] == [True, False]
    assert team.grant("alice", "operator")["not_applied"] == []
    _assert_no_secret(stage, team.directory / "nagios")

    team.checks("nagios", OK)
    team.succeeds("nagios", "status", "history", "explain", "member list", "config show", "generate haproxy")
    team.succeeds("nagios", f"-i {stage.sandbox.inventory} status")
    team.is_refused("nagios", "switchover --yes", f"member drain {old}")
    team.is_refused("alice", "failover --accept-data-loss --yes", "config set durability=async", "access revoke nagios")
    assert "(primary-healthy)" in team.run("alice", "failover --yes").stderr
    team.succeeds("alice", "pause --reason test", "resume", "switchover --yes")
    assert stage.healthy_primary() != old
    team.succeeds("alice", f"member drain {old}", f"member undrain {old}")
    signed = [entry.kind for entry in stage.history() if entry.by == "operator:alice"]
    assert signed == ["pause", "resume", "begin-switchover", "drain", "undrain"]

    assert team.administer("access revoke alice --yes")["not_applied"] == []
    team.grant("alice", "viewer", out="again")
    assert [team.run("alice", command).returncode for command in ("check", "history", "web")] == [UNKNOWN, 2, 2]
    team.checks("brief", UNKNOWN)
    assert team.states() == {"alice": "valid", "brief": "expired", "nagios": "valid"}


def _assert_no_secret(stage: Stage, directory: Path) -> None:
    inventory, api = stage.cluster.inventory, ApiClient.from_directory(directory)
    assert directory.stat().st_mode & 0o777 == 0o700
    assert {file.stat().st_mode & 0o777 for file in directory.iterdir()} == {0o600}
    texts = [file.read_bytes() for file in directory.iterdir() if file.name != "client.key"]
    paths = [route.split()[1] for route in MAY_CALL if route.startswith("GET")]
    texts += [api.call(one, "GET", path, timeout=60).body for one in inventory.members().values() for path in paths]
    secrets, readable = load_secrets(inventory.credentials / "secrets.json"), b"".join(texts).decode()
    users = (ADMIN_USER, FENCER_USER, READER_USER, *map(replication_user, inventory.members()))
    hidden = ["PRIVATE KEY", secrets.mysql_key.reveal(), *(secrets.password(user).reveal() for user in users)]
    assert "gtid_executed" in readable
    assert not any(secret in readable for secret in hidden)


def test_only_a_new_authority_voids_credentials(team: Team) -> None:
    team.grant("bob", "viewer")
    shutil.copytree(team.stage.cluster.inventory.credentials, team.directory / "copy")
    team.administer("rotate certificates --yes")
    team.succeeds("bob", "history")
    team.succeeds("copy", f"-i {team.stage.sandbox.inventory} access list")
    assert "bob" in team.administer("rotate certificates --authority --dry-run")["plan"][-1]
    team.administer("rotate certificates --authority --yes")
    team.stage = reopened(team.stage)
    for who in ("bob", "copy"):
        assert (done := team.run(who, f"-i {team.stage.sandbox.inventory} check")).returncode == UNKNOWN, done
    assert set(team.states().values()) == {"void"}
    team.grant("bob", "viewer", out="renewed")
    team.checks("renewed", OK)


def test_a_lone_survivor_serves_viewers_and_revives_nobody(team: Team) -> None:
    """This ends the cluster."""
    sandbox, primary = team.stage.sandbox, team.stage.healthy_primary()
    survivor, third = sorted({"db1", "db2", "db3"} - {primary})
    team.grant("cron", "viewer")
    team.grant("carol", "operator")
    sandbox.stop(survivor, Target.CONTROLLER)
    team.stage.wait(lambda now: now.quorum.ok and now.leader != survivor, "the others have a leader")
    assert team.administer("access revoke carol --yes")["not_applied"] == [survivor]
    for name in (primary, third):
        sandbox.kill(name, Target.HOST)
    sandbox.start(survivor, Target.CONTROLLER)
    wait_until(lambda: team.run("cron", "history").returncode == 0, what="the survivor knows the viewer")
    assert team.run("cron", "check").returncode == CRITICAL
    assert team.states()["carol"] == "valid"
    assert "cron" in team.administer(f"force-members {survivor} --confirm sandbox")["notes"][-1]
    team.succeeds("cron", "status")
    assert team.run("carol", "check").returncode == UNKNOWN
