"""`before_switchover` between a leader that is a witness and the other members."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from raftctl.cluster.apply import Outcome, apply
from raftctl.cluster.commands import AnyCommand, BeginFailover, Cause
from raftctl.cluster.request_bodies import PlannedRequest, RemoveRequest, SwitchoverRequest
from raftctl.cluster.state import MemberRole
from raftctl.controller.coordination import messages
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.hooks import SwitchoverHook
from raftctl.controller.coordination.leader import Leader
from raftctl.controller.coordination.messages import OperationResult
from raftctl.reports.facts import MySQLState
from tests.support.builders.planner_builders import a_member, a_report, a_state
from tests.support.programs.hook_programs import a_program, hooks_of, lines_of, until_exists

NAMES = ("db1", "db2", "db3", "db4", "db5")
SWITCHOVER = SwitchoverRequest(by="ann")


class Log(ClusterLog):
    """A log that commits at once."""

    async def propose(self, command: AnyCommand) -> Outcome:
        self.state, outcome = apply(self.state, command, len(self.state.history) + 1)
        return outcome


class Cluster:
    """db1 is the primary, w1 the leader. Only `having` have the hook."""

    def __init__(self, directory: Path, script: str, *, having: tuple[str, ...] = NAMES, timeout: float = 30) -> None:
        self.directory, self.log, self.is_wanted = directory, Log(clock=lambda: 0.0), True
        self.log.state = a_state(members=[*map(a_member, NAMES), a_member("w1", role=MemberRole.WITNESS)])
        status = SimpleNamespace(hung_up={}, voters=NAMES, learners=())
        raft = SimpleNamespace(status=lambda: status, read_index=lambda _: asyncio.sleep(0))
        self.leader = Leader(log=self.log, raft=cast(Any, raft), clock=lambda: 0.0)
        for name in NAMES:
            self.leader.heard(a_report(name, state=self.log.state))
        told = "$RAFTCTL_MEMBER $RAFTCTL_PRIMARY $RAFTCTL_TARGET $RAFTCTL_REQUESTED_BY"
        program = a_program(directory, f"echo {told} >> {directory}/ran; {script}")
        self.hosts = {
            name: SwitchoverHook(
                hooks=hooks_of(
                    name,
                    directory,
                    timeout=timeout,
                    **{"before_switchover": program} if name in (*having, "w1") else {},
                ),
                leader=self.leader,
                state=lambda: self.log.state,
                leader_name=lambda: "w1",
                ask=lambda member, planned, _: self.hosts[member].serve("w1", planned),
                earlier_hooks=lambda _: asyncio.sleep(0, True),
                then=lambda request, dry_run, _: self.leader.carry_out(request, dry_run=dry_run),
            )
            for name in (*NAMES, "w1")
        }

    async def request(self, request: PlannedRequest = SWITCHOVER, *, dry_run: bool = False) -> OperationResult:
        return await self.hosts["w1"].carry_out(request, dry_run=dry_run, is_wanted=lambda: self.is_wanted)

    @property
    def ran(self) -> list[str]:
        return lines_of(self.directory / "ran")

    @property
    def kinds(self) -> list[str]:
        return [entry.kind for entry in self.log.state.history]


@pytest.mark.parametrize(("having", "host"), [(NAMES, "db1"), (("db2",), "db2"), ((), "w1")])
def test_it_runs_on_the_first_host_that_has_it(tmp_path: Path, having: tuple[str, ...], host: str) -> None:
    cluster = Cluster(tmp_path, "exit 0", having=having)
    assert asyncio.run(cluster.request()).applied
    assert (cluster.ran, cluster.kinds) == ([f"{host} db1 db2 ann"], ["hook", "begin-switchover"])
    assert cluster.log.state.history[0].member == host


@pytest.mark.parametrize(
    ("script", "asked", "said"),
    [
        ("echo a backup runs; exit 7", SWITCHOVER, "exit status 7: a backup runs"),
        ("exit 1", RemoveRequest(name="db1"), "exit status 1"),
        ("sleep 60", SWITCHOVER, "killed after 2 s"),
    ],
)
def test_it_refuses(tmp_path: Path, script: str, asked: PlannedRequest, said: str) -> None:
    cluster = Cluster(tmp_path, script, timeout=2)
    result = asyncio.run(cluster.request(asked))
    assert (result.applied, result.reason, result.text.endswith(said)) == (False, "hook-refused", True)
    (entry,) = cluster.log.state.history
    assert entry.why.startswith(f"before_switchover: {said.partition(':')[0]}")
    assert "a backup runs" not in repr(entry)


def test_when_it_does_not_run(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, "exit 1")
    assert asyncio.run(cluster.request(dry_run=True)).hook_seconds > 60
    assert asyncio.run(cluster.request(SwitchoverRequest(target="db1"))).reason == "already-primary"
    assert asyncio.run(cluster.request(RemoveRequest(name="db3"))).applied
    assert asyncio.run(cluster.hosts["db1"].serve("db3", messages.PlannedSwitchover(1, "db3", "")))[0] is False
    assert asyncio.run(cluster.leader.serve("db1", messages.PreStop())).applied
    assert cluster.ran == []


def fails_over(cluster: Cluster) -> None:
    state = cluster.log.state
    cluster.log.state = apply(state, BeginFailover(based_on=state.version, cause=Cause.REQUESTED), 1)[0]


def loses_target(cluster: Cluster) -> None:
    cluster.leader.heard(a_report("db2", state=cluster.log.state, mysql=MySQLState.DOWN, seq=2))
    (cluster.directory / "go").touch()


def hangs_up(cluster: Cluster) -> None:
    cluster.is_wanted = False


@pytest.mark.parametrize(
    ("happens", "reason"), [(fails_over, "change-under-way"), (loses_target, "mysqld-down"), (hangs_up, "hook-refused")]
)
def test_the_decision_is_made_afresh(tmp_path: Path, happens: Callable[[Cluster], None], reason: str) -> None:
    cluster = Cluster(tmp_path, until_exists(tmp_path / "go"))

    async def run() -> None:
        first = asyncio.create_task(cluster.request())
        while not cluster.ran and not first.done():  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        assert (await cluster.request()).reason == "change-under-way"
        happens(cluster)
        assert (await first).reason == reason

    try:
        asyncio.run(run())
    finally:
        (tmp_path / "go").touch()
    assert "begin-switchover" not in cluster.kinds
