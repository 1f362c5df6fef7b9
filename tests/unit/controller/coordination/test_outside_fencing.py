"""The leader runs the operator's program `fence` if a lost primary's MySQL does not answer."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import msgspec
import pytest

from raftctl.cluster.commands import Cause, Record
from raftctl.cluster.state import ClusterState, Phase, ServerCertificate
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.history import History
from raftctl.controller.coordination.hooks import Hooks
from raftctl.controller.coordination.outside_fencing import OutsideFence
from raftctl.hosts.hook_launcher import HookLauncher
from raftctl.sandbox.network import free_ports
from raftctl.secret import Secret
from tests.support.builders.planner_builders import a_change, a_state

STEADY = a_state()
FAILOVER = msgspec.structs.replace(a_change(Phase.FAILOVER), failover_cause=Cause.HOST_SILENT.value)
DEAD = msgspec.structs.replace(FAILOVER, failover_cause=Cause.MYSQLD_DEAD.value)
EVERYBODY = ("db1", "db3")


def unreachable(state: ClusterState) -> ClusterState:
    """Return the same state with an unused address for db1."""
    lost = msgspec.structs.replace(state.members["db1"], mysql=f"127.0.0.1:{free_ports(1)[0]}", raft="192.0.2.1:8007")
    known = {"db1": ServerCertificate(b"certificate")}
    return msgspec.structs.replace(state, members=state.members | {"db1": lost}, certificates=known)


def entries_of(
    program: str,
    *,
    me: str = "db2",
    after: ClusterState = FAILOVER,
    now: ClusterState | None = None,
    leads: bool = True,
    connected: tuple[str, ...] = EVERYBODY,
    witness: bool = False,
    others: Mapping[str, tuple[str, bool]] = {},
) -> list[Record]:
    """Return the history entries after everything has ended. `others` answer a witness."""
    history = History("db2", ClusterLog())

    async def current(_: float) -> ClusterState:
        return after

    async def ask(member: str, epoch: int) -> tuple[str, bool]:
        assert epoch == after.epoch
        return others[member]

    async def run() -> None:
        programs = {"fence": program} if program else {}
        hooks = Hooks(me="db2", cluster="orders", programs=programs, launcher=HookLauncher(Path(program).parent))
        fence = OutsideFence(
            me=me,
            password=None if witness else Secret("pw"),
            hooks=hooks,
            leads=lambda: leads,
            connected=lambda: connected,
            state=lambda: now or after,
            current=current,
            ask=ask,
            history=history,
        )
        fence.state_changed(STEADY, unreachable(after))
        await asyncio.gather(*(t for t in asyncio.all_tasks() if t is not asyncio.current_task()))

    asyncio.run(run())
    return list(history.waiting)


def a_program(directory: Path, text: str) -> str:
    program = directory / "fence"
    program.write_text(f"#!/bin/sh\n{text}\n")
    program.chmod(0o755)
    return str(program)


def test_the_programs_environment_names_the_primary(tmp_path: Path) -> None:
    out = tmp_path / "out"
    names = "$RAFTCTL_EVENT $RAFTCTL_FENCE_MEMBER $RAFTCTL_FENCE_ADDRESS $RAFTCTL_EPOCH"
    (record,) = entries_of(a_program(tmp_path, f'echo "{names}" > {out}'))
    assert out.read_text() == f"fence db1 192.0.2.1 {FAILOVER.epoch}\n"
    assert (record.kind, record.member, record.why) == ("fence-from-outside", "db1", "fenced: exit status 0")
    assert "no mysqld listens there" in str(record.detail["mysql"])


def test_a_leader_does_not_switch_its_own_host_off(tmp_path: Path) -> None:
    """Its own controller is not among its connections."""
    assert entries_of(a_program(tmp_path, "true"), me="db1", after=DEAD, connected=("db2", "db3")) == []


def test_a_member_that_is_primary_again_is_not_switched_off(tmp_path: Path) -> None:
    out = tmp_path / "out"
    again = msgspec.structs.replace(FAILOVER, phase=Phase.PROMOTING, primary="db1")
    (record,) = entries_of(a_program(tmp_path, f"touch {out}"), now=again)
    assert not out.exists()
    assert "hook" not in record.detail
    assert record.detail["fenced"] is record.why.startswith("fenced")  # earlier releases read the text


def test_a_failed_program_is_in_the_history(tmp_path: Path) -> None:
    (record,) = entries_of(a_program(tmp_path, "echo no such outlet; exit 2"))
    assert (record.why.startswith("not reached: exit status 2"), "outlet" in repr(record)) == (True, False)


def test_without_a_program_the_attempt_is_in_the_history() -> None:
    (record,) = entries_of("")
    assert record.why.startswith("not reached: its mysqld: ")


@pytest.mark.parametrize(
    "case",
    [{"leads": False}, {"after": STEADY}, {"after": DEAD}],
    ids=["a follower", "no failover", "its controller is connected"],
)
def test_nothing_is_done(case: dict[str, Any]) -> None:
    assert entries_of("", **case) == []


def test_a_dead_mysqld_without_its_controller_is_fenced() -> None:
    assert len(entries_of("", after=DEAD, connected=("db3",))) == 1


@pytest.mark.parametrize("fenced", [True, False])
def test_a_leading_witness_asks_the_others_before_it_runs_the_program(tmp_path: Path, fenced: bool) -> None:
    out = tmp_path / "out"
    others = {"db2": ("its mysqld: no answer", False), "db3": ("its mysqld is offline", fenced)}
    program = a_program(tmp_path, f"touch {out}")
    (record,) = entries_of(program, me="w1", witness=True, connected=("db1", "db2", "db3"), others=others)
    assert record.why == ("fenced: its mysqld is offline" if fenced else "fenced: exit status 0")
    assert out.exists() is not fenced


def test_a_leading_witness_without_connections_runs_the_program(tmp_path: Path) -> None:
    (record,) = entries_of(a_program(tmp_path, "true"), me="w1", witness=True, connected=())
    assert record.why == "fenced: exit status 0"
