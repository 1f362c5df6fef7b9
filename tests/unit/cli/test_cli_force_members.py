"""`raftctl force-members`: a lost primary may come back at any moment before the decision is final."""

from __future__ import annotations

import contextlib
import json
from types import SimpleNamespace
from unittest import mock

import pytest
from typer.testing import CliRunner

from raftctl.cli.main import app
from raftctl.cluster.codec import from_json, to_json
from raftctl.cluster.commands import ForceMembers
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import MemberRole
from raftctl.errors import HostError, MySQLError, NoQuorumError, RaftctlError, RefusedError, UsageError
from raftctl.inventory.load import load_inventory
from raftctl.member_files.forced_log import LogEnd
from raftctl.operations import force_members
from raftctl.planner.disaster.forced import SurvivorProbe
from raftctl.reports.facts import MySQLState
from raftctl.runner.steps import operation
from tests.support.builders.member_facts import (
    cluster_state,
    gtids,
    healthy,
    replace,
    replica_mysqld,
    with_mysql,
    with_mysql_state,
)

SILENT = SurvivorProbe(facts_error="no answer", mysql_error="no answer", host_error="no route")
FACTS = replace(healthy()["db2"], connected=())
SEEN = replace(replica_mysqld(name="db2").observation, channel=None)
ALONE = {"db1": SILENT, "db2": SurvivorProbe(facts=FACTS, mysql=SEEN, mysql_answers=True), "db3": SILENT}

LATER = {
    "": ALONE,
    "excluded-answers": ALONE | {"db1": replace(SILENT, mysql_answers=True)},
    "plan-changed": ALONE | {"db2": replace(ALONE["db2"], facts=replace(FACTS, primary_held=gtids(110)))},
}


@pytest.mark.parametrize("reason", LATER)
def test_the_plan_is_checked_again_after_the_question(orders, monkeypatch, reason):
    """For example, the lost primary is back, and accepts writes again. They would be lost."""
    orders.serve(healthy())
    answers, plans = iter([ALONE, LATER[reason]]), []
    monkeypatch.setattr("raftctl.cli.commands.force_members._require_name", lambda *_, **__: None)
    monkeypatch.setattr(force_members, "wake", lambda *_: None)
    monkeypatch.setattr(force_members, "probe_survivors", lambda *_: next(answers))
    monkeypatch.setattr(force_members, "force", lambda _, plan, **__: plans.append(plan))
    done = CliRunner().invoke(app, ["-i", str(orders.inventory), "force-members", "db2"])
    if reason:
        assert isinstance(done.exception, RefusedError), done
        assert (done.exception.reason, plans) == (reason, [])
    else:
        assert [plan.target for plan in plans] == ["db2"], done


class Hosts:
    """The survivors' services, mysqlds and logs. `done` lists what the command did to them."""

    def __init__(self, held: dict[str, GTIDSet]) -> None:
        self.held, self.done = held, []
        self.failures: dict[str, BaseException] = {}  # of a command on a host, which may have taken effect
        self.installed_again = ""

    def services_of(self, host):
        def note(action):
            return lambda unit, **_: self.done.append(f"{action} {unit} of {host.name}")

        return SimpleNamespace(**{action: note(action) for action in ("start", "stop", "kill", "mask", "unmask")})

    def kill_mysqld(self, host, **_):
        self.done.append(f"kill mysqld of {host.name}")

    def reach(self, host):
        return SimpleNamespace(read_file=lambda _: None if host.name == self.installed_again else b"")

    def own_endpoint(self, host, _):
        return host.name

    @contextlib.contextmanager
    def log_in(self, name):
        if self.held[name] is None:
            raise MySQLError(f"{name}: no answer before the deadline")
        yield name

    def stop_receiving(self, name, **_):
        self.done.append(f"stop receiving on {name}")

    def observe(self, name):
        return replace(SEEN, gtid_executed=self.held[name], gtid_received=GTIDSet())

    def run_on_host(self, host, command, *arguments, data=b""):
        self.done.append(" ".join((command, *arguments, "on", host.name)))
        for failing in (command, f"{command} on {host.name}"):
            if failing in self.failures:
                raise self.failures.pop(failing)
        branch = from_json(data, ForceMembers).branch if data else ""
        return to_json(LogEnd(2 if data else 1, 3, 7, branch))

    def replace(self, monkeypatch, planned, later) -> None:
        """Let `force-members` meet these hosts. `planned` and `later` are their answers before and during the work."""
        monkeypatch.setattr(force_members, "wake", lambda *_: None)
        monkeypatch.setattr(force_members, "probe_survivors", lambda *_: planned)
        monkeypatch.setattr(force_members, "_ask_all", lambda *_: later)
        monkeypatch.setattr(force_members, "_secrets", lambda _: None)
        monkeypatch.setattr(force_members, "kill_mysqld", self.kill_mysqld)
        monkeypatch.setattr(force_members, "_wait_until_writable", lambda *_, **__: True)
        for name in ("reach", "services_of", "own_endpoint", "log_in", "stop_receiving", "observe", "run_on_host"):
            monkeypatch.setattr(force_members, name, getattr(self, name))


def alive(state, *names: str) -> dict[str, SurvivorProbe]:
    told = {name: replace(answer, connected=()) for name, answer in healthy(state=state).items()}
    return {name: SurvivorProbe(facts=told[name], mysql=SEEN, mysql_answers=True) for name in names}


def held_back(*names: str) -> list[str]:
    """systemd starts a stopped controller together with mysqld, but not a masked one."""
    return [f"{action} controller of {name}" for name in names for action in ("mask", "kill")]


def returned(*names: str) -> list[str]:
    return sorted(f"{action} controller of {name}" for name in names for action in ("unmask", "start"))


FIVE = cluster_state(data=("db1", "db2", "db3", "db4", "db5"), required_acks=1)
LOST = dict.fromkeys(("db1", "db4", "db5"), SILENT)
TWO = ["force-members", "db2", "db3", "--to", "db2", "--confirm", "orders"]
BACK = {
    "": (SILENT, gtids(100)),
    "excluded-answers": (replace(SILENT, mysql_answers=True), gtids(100)),
    "plan-changed": (SILENT, gtids(101)),  # db3 acknowledged a write, then db1 was lost again
    "no answer": (SILENT, None),  # db3 may have acknowledged one, too
}


@pytest.mark.parametrize("reason", BACK)
def test_a_primary_that_comes_back_after_the_plan_was_made(orders, monkeypatch, reason):
    """It is noticed when the survivors can neither vote nor acknowledge any more. Then they continue unchanged."""
    orders.serve(healthy(state=FIVE))
    planned = alive(FIVE, "db2", "db3") | LOST
    primary, held = BACK[reason]
    hosts = Hosts({"db2": gtids(100), "db3": held})
    hosts.replace(monkeypatch, planned, planned | {"db1": primary})
    done = CliRunner().invoke(app, ["-i", str(orders.inventory), *TWO])
    assert reason in getattr(done.exception, "reason", str(done.exception)), done
    checks = [*held_back("db2", "db3"), *["stop receiving on db3"] * (reason in ("", "plan-changed"))]
    assert hosts.done[: len(checks)] == checks
    rest = hosts.done[len(checks) :]
    assert any(step.startswith("become") for step in rest) == (not reason), "then the logs change"
    assert sorted(step for step in rest if step.startswith(("unmask", "start"))) == returned("db2", "db3")


ROLES = {"an async member in the log, whose mysqld is down": "data", "a data member in the log": "async"}


@pytest.mark.parametrize("db3", ROLES)
def test_the_log_decides_who_may_have_acknowledged_a_write(orders, monkeypatch, db3):
    """The inventory may have another role, which was not applied yet, or is out of date."""
    orders.serve(healthy(state=FIVE))
    orders.set_role("db3", ROLES[db3])
    is_async = ROLES[db3] == "data"
    members = FIVE.members | ({"db3": replace(FIVE.members["db3"], role=MemberRole.ASYNC)} if is_async else {})
    planned = alive(replace(FIVE, members=members), "db2", "db3") | LOST
    if is_async:
        planned["db3"] = replace(planned["db3"], mysql=None, mysql_answers=False, mysql_error="no answer")
    hosts = Hosts({"db2": gtids(100), "db3": None if is_async else gtids(101)})
    hosts.replace(monkeypatch, planned, planned)
    done = CliRunner().invoke(app, ["-i", str(orders.inventory), *TWO])
    assert getattr(done.exception, "reason", done.exception) == (None if is_async else "plan-changed"), done


def test_a_fenced_host_keeps_its_log_until_the_survivors_have_the_new_one(orders, monkeypatch):
    """Otherwise a failure could leave only empty logs: the survivors would join the fenced host's incarnation."""
    hosts = with_one_to_fence(orders, monkeypatch)
    done = CliRunner().invoke(app, ["-i", str(orders.inventory), *TWO, "--fence"])
    assert done.exit_code == 0, done
    fenced = hosts.done.index("mask controller of db1")
    assert hosts.done[fenced:][:3] == [*held_back("db1"), "kill mysqld of db1"]
    changes = [step.split(" on ") for step in hosts.done if step.startswith(("become", "join"))]
    assert [changes[0], sorted(name for _, name in changes[1:])] == [["become-sole-voter", "db2"], ["db1", "db3"]]
    assert len({incarnation for incarnation, _ in changes[1:]}) == 1, "all join the same one"
    for change, name in changes:
        assert hosts.done.index(f"start controller of {name}") > hosts.done.index(f"{change} on {name}")


FAILURES = {
    "log-end": HostError("db2: no answer in time"),
    "become-sole-voter": HostError("db2: the connection ended"),
    "become-sole-voter, Ctrl-C": KeyboardInterrupt(),
    "join-with-empty-log on db3": HostError("db3: no space left on device"),
    "join-with-empty-log on db1": HostError("db1: read-only file system"),
}


@pytest.mark.parametrize("failure", FAILURES)
def test_no_old_log_is_used_again_once_a_survivor_may_have_the_new_one(orders, monkeypatch, failure):
    """The old cluster could continue with it, and lose all its new writes when it meets the survivor, db2.

    A host whose log has changed continues, whatever happens to the others."""
    hosts = with_one_to_fence(orders, monkeypatch)
    hosts.failures[failure.partition(",")[0]] = FAILURES[failure]
    command = ["-i", str(orders.inventory), *TWO, "--fence"]
    done = CliRunner().invoke(app, command)
    assert isinstance(done.exception, HostError), done
    stopped = {"log-end": [], "join-with-empty-log on db3": ["db3"], "join-with-empty-log on db1": ["db1"]}
    stay = stopped.get(failure, ["db3", "db1"])
    started = {step for step in hosts.done if step.startswith(("unmask", "start"))}
    assert started == set(returned(*{"db1", "db2", "db3"}.difference(stay)))
    if stay:
        what = "interrupted" if failure.endswith("Ctrl-C") else str(FAILURES[failure])
        assert done.exception.causes == (what,)
        assert done.exception.__notes__[0].startswith(f"on {', '.join(stay)}, the controller stays stopped")
        with monkeypatch.context() as patch:
            seen = alive(FIVE, "db2") | LOST | {"db3": SurvivorProbe(mysql=SEEN, mysql_answers=True)}
            patch.setattr(force_members, "probe_survivors", lambda *_: seen)
            planned = CliRunner().invoke(app, [*command, "--dry-run"])
        assert "run that command again, without `--dry-run`" in planned.exception.hint, "db3 is a good survivor"
    hosts.done.clear()
    assert CliRunner().invoke(app, command).exit_code == 0, "a repetition finishes the work"
    assert set(returned("db1", "db2", "db3")) <= set(hosts.done)


def test_a_host_that_was_installed_again_has_no_log_to_empty(orders, monkeypatch):
    """It answers by SSH, but nothing of raftctl is there. A mask would prevent that it is set up again."""
    hosts = with_one_to_fence(orders, monkeypatch)
    hosts.installed_again = "db1"
    done = CliRunner().invoke(app, ["-i", str(orders.inventory), *TWO, "--fence"])
    assert done.exit_code == 0, done
    assert [step for step in hosts.done if step.endswith("db1")] == ["kill mysqld of db1"]


def with_one_to_fence(orders, monkeypatch) -> Hosts:
    """Return hosts of which db4 and db5 are lost. SSH reaches db1."""
    orders.serve(healthy(state=FIVE))
    planned = alive(FIVE, "db2", "db3") | LOST | {"db1": SurvivorProbe()}
    hosts = Hosts({"db2": gtids(100), "db3": gtids(100)})
    hosts.replace(monkeypatch, planned, planned)
    return hosts


def test_a_long_operation_does_not_block_it(orders, monkeypatch):
    orders.serve(healthy())
    Hosts({}).replace(monkeypatch, ALONE, ALONE)
    with operation(load_inventory(orders.inventory).cluster(), "restart"):
        done = CliRunner().invoke(app, ["-i", str(orders.inventory), "force-members", "db2", "--confirm", "orders"])
    assert done.exit_code == 0, done


def test_without_a_survivor_or_with_a_wrong_name_nothing_is_done(orders, monkeypatch):
    orders.serve(healthy())
    hosts = Hosts({})
    hosts.replace(monkeypatch, ALONE, ALONE)
    command = ["-i", str(orders.inventory), "force-members"]
    assert isinstance(CliRunner().invoke(app, command).exception, UsageError)
    assert type(CliRunner().invoke(app, [*command, "db2", "--confirm", "order"]).exception) is RaftctlError
    monkeypatch.setattr(
        "raftctl.cli.commands.force_members.sys", SimpleNamespace(stdin=SimpleNamespace(isatty=lambda: True))
    )
    assert type(CliRunner().invoke(app, [*command, "db2"], input="y\n").exception) is RaftctlError
    assert hosts.done == []
    assert CliRunner().invoke(app, [*command, "db2"], input="orders\n").exit_code == 0


def test_the_credentials_that_the_survivors_log_accepts_are_named(orders, monkeypatch):
    """That log may lack a revocation."""
    orders.serve(healthy())
    Hosts({}).replace(monkeypatch, ALONE, ALONE)
    monkeypatch.setattr("raftctl.cli.commands.force_members.valid_names", lambda *_: ["nagios"])
    done = CliRunner().invoke(
        app, ["-i", str(orders.inventory), "-o", "json", "force-members", "db2", "--confirm", "orders"]
    )
    assert "nagios" in json.loads(done.stdout)["notes"][-1]


def test_a_new_primary_that_stays_read_only_is_no_success(orders, monkeypatch):
    orders.serve(healthy())
    waiting = force_members._wait_until_writable
    Hosts({}).replace(monkeypatch, ALONE, ALONE)
    monkeypatch.setattr(force_members, "_wait_until_writable", waiting)
    command = ["-i", str(orders.inventory), "--timeout", "1s", "force-members", "db2", "--confirm", "orders"]
    assert isinstance(CliRunner().invoke(app, command).exception, NoQuorumError)


def test_a_host_that_cannot_be_asked_counts_for_the_more_careful_case(monkeypatch):
    """Its controller is held back, its mysqld is not started past the pre-start check, and its told state stays."""
    for name in ("reach", "services_of", "run_on_host"):
        monkeypatch.setattr(force_members, name, mock.Mock(side_effect=HostError("the connection ended")))
    host, found = SimpleNamespace(directory="/state"), replace(ALONE["db2"], facts=replace(FACTS, still_seconds=60.0))
    assert force_members._has_controller(host)
    assert not force_members._is_held(host, found)
    assert force_members._with_logged_state(host, found) is found


def test_the_survey_shows_a_backlog_and_an_unfinished_copy():
    behind, said = with_mysql(FACTS, replica_mysqld(name="db2", executed=90, received=100)), []
    force_members._Movement(60.0, said.append).note(behind)
    assert "10 transactions" in said[0]
    copying = replace(ALONE["db2"], facts=with_mysql_state(FACTS, MySQLState.REBUILDING))
    assert force_members.comment(copying) != force_members.comment(ALONE["db2"])
