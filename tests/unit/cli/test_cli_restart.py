"""`raftctl restart` on a model cluster: the order of its steps, and where it stops."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from typer.testing import CliRunner

from raftctl.cli import restart as command
from raftctl.cli.main import app
from raftctl.cli.options import Options
from raftctl.client.cluster import Cluster
from raftctl.client.selection import Via
from raftctl.cluster.status_model import ClusterStatus, Issue, IssueCode
from raftctl.errors import HostError, RaftctlError, RefusedError
from raftctl.operations import restart as operation
from tests.support.fake_controllers import FakeCluster
from tests.support.member_facts import cluster_state, healthy, replace, status_of


class Model:
    """A cluster, its hosts and a clock. `after`: what happens after a step, such as "restart db2"."""

    def __init__(self, inventory: Path) -> None:
        self.primary, self.now = "db1", 0.0
        self.steps: list[str] = []
        self.times: list[float] = []
        self.after: dict[str, Callable[[], object]] = {}
        self._inventory = inventory
        self._issues: dict[Issue, float] = {}

    def report(self, code: IssueCode, member: str, seconds: float) -> None:
        self._issues[Issue(code, member, code.value)] = self.now + seconds

    def status(self) -> ClusterStatus:
        state = cluster_state(primary=self.primary)
        found = status_of(members=state.members, answers=healthy(state=state))
        return replace(found, issues=tuple(issue for issue, end in self._issues.items() if self.now < end))

    def sleep(self, seconds: float) -> None:
        self.now += 4 * seconds  # fewer rounds

    def step(self, what: str) -> None:
        self.steps.append(what)
        self.times.append(self.now)
        self.after.get(what, lambda: None)()

    def switch_over(self, *_: Any, **__: Any) -> Model:
        self.primary = "db2"
        self.step("switchover")
        return self

    def mysqld(self, host: Any) -> SimpleNamespace:
        return SimpleNamespace(check=lambda *_, **__: None, restart=lambda **_: self.step(f"restart {host.name}"))

    def run(self, *arguments: str) -> str:
        done = CliRunner().invoke(app, ["-i", str(self._inventory), "restart", *arguments], catch_exceptions=False)
        assert done.exit_code == 0, done.output
        return done.stdout

    def fails(self, *arguments: str) -> RaftctlError:
        with pytest.raises(RaftctlError) as raised:
            self.run(*arguments)
        return raised.value


@pytest.fixture
def model(orders: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> Model:
    for name in ("db1", "db2", "db3"):
        orders.add_down(name)
    made = Model(orders.inventory)
    monkeypatch.setattr(Cluster, "status", lambda *_: made.status())
    monkeypatch.setattr(Cluster, "post", lambda *_: {"target": "db2"})
    monkeypatch.setattr(operation, "Mysqld", made.mysqld)
    monkeypatch.setattr(operation, "time", SimpleNamespace(monotonic=lambda: made.now, sleep=made.sleep))
    monkeypatch.setattr(command, "carry_out", made.switch_over)
    return made


def test_replicas_then_one_switchover_then_the_old_primary(model):
    told = json.loads(model.run("--yes", "-o", "json"))
    assert model.steps == ["restart db2", "restart db3", "switchover", "restart db1"]
    assert (told["restarted"], told["before"], told["primary"]) == (["db2", "db3", "db1"], "db1", "db2")


def test_a_dry_run_changes_nothing(model):
    plan = json.loads(model.run("--dry-run", "-o", "json"))["plan"]
    assert [line.split()[0] for line in plan] == ["restart", "restart", "switchover", "restart"]
    assert model.steps == []


@pytest.mark.parametrize("arguments", [(), ("--yes", ""), ("--yes", "db2", "db9")])
def test_nothing_restarts_without_confirmation_or_with_a_bad_name(model, arguments):
    assert (model.fails(*arguments).exit_code, model.steps) == (2, [])


def test_a_switchover_that_the_leader_would_refuse_is_found_first(model, monkeypatch):
    def refuse(*_):
        raise RefusedError("no other data member can take over", reason="no-target")

    monkeypatch.setattr(Cluster, "post", refuse)
    assert (model.fails("--yes").reason, model.steps) == ("no-target", [])


def test_the_next_member_waits_as_long_as_the_last_one_catches_up(model):
    model.after["restart db2"] = lambda: model.report(IssueCode.REPLICA_LAGGING, "db2", 200)
    model.run("--yes", "db2", "db3")
    assert model.steps == ["restart db2", "restart db3"]
    assert model.times[1] >= 200


@pytest.mark.parametrize(
    ("code", "arguments"), [(IssueCode.ERRANT_TRANSACTIONS, ()), (IssueCode.REPLICA_LAGGING, ("--timeout", "20s"))]
)
def test_a_cluster_that_stays_unhealthy_stops_the_run(model, code, arguments):
    model.after["restart db2"] = lambda: model.report(code, "db2", 200)
    error = model.fails("--yes", *arguments)
    assert (error.reason, model.steps) == ("not-healthy", ["restart db2"])
    assert error.hint.endswith(" restart db3 db1`")


def test_a_failover_meanwhile_stops_the_run(model):
    model.after["restart db2"] = lambda: setattr(model, "primary", "db3")
    assert (model.fails("--yes").reason, model.steps) == ("primary-changed", ["restart db2"])


@pytest.mark.parametrize("cause", [KeyboardInterrupt(), HostError("db1: connection lost")])
def test_after_the_switchover_a_run_continues_without_another_one(model, cause):
    def fail():
        del model.after["restart db1"]
        raise cause

    model.after["restart db1"] = fail
    error = model.fails("--yes")
    assert error.__notes__ == ["restarted: db2, db3; left: db1"]
    assert error.hint.endswith(" restart db1`")
    model.run("--yes", "db1")
    assert model.steps.count("switchover") == 1


def test_with_no_member_left_no_command_is_offered_that_would_restart_all(model):
    model.after["restart db2"] = lambda: model.report(IssueCode.DISK_FULL, "db2", 200)
    assert model.fails("--yes", "db2").hint.endswith("No restart is left to do")


def test_the_command_that_continues_names_the_same_cluster():
    options = Options(inventory=Path("my hosts.yaml"), cluster="orders", via=Via.SSH)
    assert command.command_for(["db1"], options) == "raftctl -i 'my hosts.yaml' -c orders --via ssh restart db1"
