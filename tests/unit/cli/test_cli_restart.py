"""`raftctl restart` on a model cluster: the order of its steps, and where it stops."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from typer.testing import CliRunner

from raftctl import waiting
from raftctl.cli.commands import restart as command
from raftctl.cli.main import app
from raftctl.cli.options import Options
from raftctl.client.api import ApiClient
from raftctl.client.cluster import Cluster
from raftctl.client.selection import Via
from raftctl.cluster.state import Drain, ServerCertificate
from raftctl.errors import HostError, RaftctlError, RefusedError
from raftctl.mysql.connection.version import ServerVersion
from raftctl.operations import restart as operation
from raftctl.reports.facts import MemberFacts
from raftctl.status.model import ClusterStatus, Issue, IssueCode
from tests.support.builders.fake_controllers import FakeCluster
from tests.support.builders.member_facts import cluster_state, healthy, replace, status_of


class Model:
    """A cluster, its hosts and a clock. `after`: what happens after a step, such as "restart db2"."""

    def __init__(self, inventory: Path) -> None:
        self.primary, self.now = "db1", 0.0
        self.steps: list[str] = []
        self.times: list[float] = []
        self.after: dict[str, Callable[[], object]] = {}
        self.drains: dict[str, Drain] = {}
        self.mysqlds: dict[str, dict[str, Any]] = {}  # what differs from a healthy member's row
        self.warnings: dict[str, str] = {}
        self.unproven: set[str] = set()  # no rehearsal with these has passed
        self.absent_until = 0.0  # of another member, for which the leader holds a restart back
        self.switchover_refusal = ""
        self.installed: ServerVersion | None = None
        self._inventory = inventory
        self._issues: dict[Issue, float] = {}

    def report(self, code: IssueCode, member: str, seconds: float) -> None:
        self._issues[Issue(code, member, code.value)] = self.now + seconds

    def status(self) -> ClusterStatus:
        state = cluster_state(primary=self.primary, drains=self.drains)
        found = status_of(members=state.members, answers=healthy(state=state))
        rows = tuple(replace(row, mysql=replace(row.mysql, **self.mysqlds.get(row.name, {}))) for row in found.members)
        issues = tuple(issue for issue, end in self._issues.items() if self.now < end)
        return replace(found, members=rows, issues=issues)

    def answers(self) -> dict[str, MemberFacts]:
        state = cluster_state(primary=self.primary)
        found = healthy(state=replace(state, certificates=dict.fromkeys(state.members, ServerCertificate(b""))))
        rehearsed = {name: -1.0 for name in found if name not in self.unproven}
        return {name: replace(facts, rehearsed=rehearsed) for name, facts in found.items()}

    def post(self, _: ClusterStatus, path: str, *__: Any) -> dict[str, str]:
        if path == "/v1/members/restart" and self.now < self.absent_until:
            raise RefusedError("another member is being rebuilt", reason="another-absence")
        if path.startswith("/v1/switchover") and self.switchover_refusal:
            raise RefusedError("no other data member can take over", reason=self.switchover_refusal)
        return {"target": "db2"}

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
        def check(*_: Any, **__: Any) -> str | None:
            self.after.get(f"check {host.name}", lambda: None)()
            return self.warnings.get(host.name)

        return SimpleNamespace(
            check=check,
            installed=lambda: self.installed,
            restart=lambda **_: self.step(f"restart {host.name}"),
            changes=lambda: ["port: 3306 to 3307"],
        )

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
    monkeypatch.setattr(Cluster, "ask", lambda _, member, __: healthy()[member.name])
    monkeypatch.setattr(Cluster, "post", made.post)
    monkeypatch.setattr(ApiClient, "fetch", lambda *_: made.answers()["db1"])
    monkeypatch.setattr(ApiClient, "fetch_all", lambda _, __, path, *___: made.answers() if "member" in path else {})
    monkeypatch.setattr(operation, "Mysqld", made.mysqld)
    monkeypatch.setattr(waiting, "time", SimpleNamespace(monotonic=lambda: made.now, sleep=made.sleep))
    monkeypatch.setattr(operation.PrimaryChange, "carry_out", made.switch_over)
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


def test_a_switchover_that_the_leader_would_refuse_is_found_first(model):
    model.switchover_refusal = "no-target"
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


def test_a_member_that_no_rehearsal_proves_stops_the_run_and_is_left_to_do(model):
    model.unproven = {"db2"}
    error = model.fails("--yes")
    assert (error.reason, model.steps) == ("not-proven", ["restart db2"])
    assert any("port: 3306 to 3307" in note for note in error.__notes__)
    assert error.hint.endswith(" restart db2 db3 db1`")


def test_a_member_that_joins_without_progress_stops_the_run_soon(model):
    def stick():
        model.report(IssueCode.JOINING, "db2", 400)
        model.mysqlds["db2"] = {"wait": SimpleNamespace(is_stuck=True)}

    model.after["restart db2"] = stick
    error = model.fails("--yes")
    assert (error.reason, model.steps) == ("not-healthy", ["restart db2"])
    assert error.hint.endswith(" restart db2 db3 db1`")


def test_a_restart_waits_for_its_turn(model):
    model.absent_until = 40.0
    model.run("--yes", "db2")
    assert (model.steps, model.times[0] >= 40) == (["restart db2"], True)


def test_a_turn_that_does_not_come_stops_nothing(model):
    model.absent_until = float("inf")
    assert (model.fails("--yes", "db2").reason, model.steps) == ("another-absence", [])


def test_a_failover_meanwhile_stops_the_run(model):
    model.after["restart db2"] = lambda: setattr(model, "primary", "db3")
    assert (model.fails("--yes").reason, model.steps) == ("primary-changed", ["restart db2"])


def test_a_second_run_is_refused_while_the_first_goes_on(model):
    refusals = []
    model.after["restart db2"] = lambda: refusals.append(model.fails("--yes", "db3"))
    model.run("--yes", "db2")
    assert ([error.exit_code for error in refusals], model.steps) == ([1], ["restart db2"])


@pytest.mark.parametrize(
    ("step", "drained", "steps"),
    [("check db2", "db2", 0), ("restart db2", "db3", 1), ("restart db3", "db2", 2)],
    ids=["at the question", "before its restart", "before the switchover"],
)
def test_a_drain_that_begins_meanwhile_stops_the_run(model, step, drained, steps):
    model.after[step] = lambda: model.drains.update({drained: Drain("backup", "ann", 0)})
    assert (model.fails("--yes").reason, model.steps) == ("drained", ["restart db2", "restart db3"][:steps])


def test_a_drained_member_restarts_if_it_is_named(model):
    model.drains["db3"] = Drain("backup", "ann", 0)
    model.run("--yes", "db3")
    assert model.steps == ["restart db3"]


def test_a_member_that_was_down_and_has_started_meanwhile_is_not_stopped(model):
    model.mysqlds["db2"] = {"state": "down"}
    model.after["check db2"] = model.mysqlds.clear
    told = json.loads(model.run("--yes", "db2", "db3", "-o", "json"))
    assert (told["restarted"], model.steps) == (["db2", "db3"], ["restart db3"])


@pytest.mark.parametrize(("version", "switches_over"), [("8.4.9", True), ("9.7.1", False)])
def test_no_switchover_to_a_member_that_its_restart_has_upgraded_to_a_later_series(model, version, switches_over):
    model.mysqlds = {name: {"version": "8.4.3"} for name in ("db1", "db2", "db3")}
    model.after["restart db2"] = lambda: model.mysqlds["db2"].update(version=version)
    if switches_over:
        model.run("--yes")
    else:
        assert model.fails("--yes").reason == "older-replica"
    assert ("switchover" in model.steps) == switches_over


@pytest.mark.parametrize(
    ("installed", "names", "reason"),
    [
        ("8.4.2", ["db1"], ""),
        ("8.0.40", ["db1"], "last-old-member"),
        ("", ["db1"], "last-old-member"),
        ("8.4.2", [], "older-replica"),
    ],
)
def test_the_last_old_member_leaves_its_group_only_if_it_can_return(model, installed, names, reason):
    model.switchover_refusal = "last-old-member"
    model.mysqlds = {"db1": {"version": "8.0.40"}, "db2": {"version": "8.4.2"}, "db3": {"version": "8.4.2"}}
    model.installed = ServerVersion.parse(installed) if installed else None
    model.after["restart db1"] = lambda: setattr(model, "primary", "db3")
    if reason:
        assert (model.fails("--yes", *names).reason, model.steps) == (reason, [])
    else:
        assert (json.loads(model.run("--yes", *names, "-o", "json"))["primary"], model.steps) == (
            "db3",
            ["restart db1"],
        )


def test_what_the_check_of_a_host_finds_is_in_the_plan(model):
    model.warnings["db3"] = "about db3"
    assert json.loads(model.run("--dry-run", "-o", "json"))["plan"][-1] == "about db3"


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
