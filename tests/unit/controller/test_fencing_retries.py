"""Failed fencings are repeated, and do not fill the history. A late answer is no failure."""

from __future__ import annotations

import asyncio
import contextlib
import json
import signal
import time
from pathlib import Path
from types import SimpleNamespace
from typing import cast
from unittest import mock

import pytest
from msgspec.structs import replace

from raftctl.cluster.gtid import GTIDSet
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.history import History
from raftctl.controller.fencing import belongs_in_history
from raftctl.controller.mysqld import reconciler as reconciler_module
from raftctl.controller.mysqld.context import MysqldContext
from raftctl.controller.mysqld.reconciler import MysqldReconciler
from raftctl.controller.mysqld_unit import pre_start_protocol
from raftctl.errors import HostError
from raftctl.hosts.boot import SANDBOX_BOOT
from raftctl.hosts.services import SupervisorServices, Unit
from raftctl.mysql.connection.admin_port import FILES
from raftctl.mysql.connection.client import Endpoint
from raftctl.mysql.connection.errors import LockWaitTimeout, StatementTimeout
from raftctl.planner.local.actions import EnableWrites
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.primary.lease import Lease
from raftctl.reports.facts import MySQLState
from raftctl.reports.observation import MySQLObservation
from raftctl.secret import Secret
from tests.support.builders.binlog_files import data_directory
from tests.support.builders.member_facts import replica_mysqld
from tests.support.builders.planner_builders import a_source, a_state


class Stubborn(SupervisorServices):
    """A host where the second SIGKILL succeeds."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory / "no-supervisor")
        self.kills = 0

    def main_pid(self, unit: Unit, *, timeout: float) -> int | None:
        return 1

    def kill(self, unit: Unit, signal_number: int = signal.SIGKILL, *, timeout: float) -> None:
        self.kills += 1
        if self.kills == 1:
            raise HostError("the service manager does not answer")


async def nobody_asks(about: object) -> GTIDSet:
    raise AssertionError(about)


def reconciler_of(directory: Path, history: History, log: ClusterLog, lease: Lease) -> MysqldReconciler:
    context = MysqldContext(
        me="db1",
        endpoint=Endpoint(user="raftctl", password=Secret("p"), unix_socket=str(directory / "no-mysqld")),
        services=Stubborn(directory),
        directory=directory,
        log=log,
        history=history,
        members=dict,
        password=lambda _member, _uid: Secret("p"),
        held_by=nobody_asks,
        events_of=nobody_asks,
        ask_leader=nobody_asks,
    )
    return MysqldReconciler(context, lease=lease)


def test_a_failed_fencing_is_repeated(tmp_path: Path) -> None:
    """An excluded member must be fenced before it gives up its log (rule R10)."""
    log = ClusterLog()
    history = History("db1", log)

    async def fence() -> int:
        reconciler = reconciler_of(tmp_path, history, log, Lease(time.monotonic()))
        await reconciler.fence_now("excluded by force")
        return cast(Stubborn, reconciler._context.services).kills

    assert asyncio.run(fence()) == 2
    assert [record.kind for record in history.waiting] == ["fencing-failed", "fenced"]


def test_a_kill_is_in_the_history_only_if_it_has_worked(tmp_path: Path) -> None:
    log = ClusterLog()
    history = History("db1", log)

    async def kill_twice() -> None:
        reconciler = reconciler_of(tmp_path, history, log, Lease(time.monotonic()))
        for _ in range(2):
            await reconciler._fencer.kill("it hangs")

    asyncio.run(kill_twice())
    assert [record.kind for record in history.waiting] == ["fencing-failed", "mysqld-killed"]


def test_a_mysqld_that_refuses_the_login_is_killed_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The next one starts read-only and stays up, so that `raftctl bootstrap` can repair the account."""
    log = ClusterLog()
    log.state = a_state(primary="db2")
    refused, down = ProbeResult(0, state=MySQLState.UNKNOWN), ProbeResult(0, state=MySQLState.DOWN)

    async def kills() -> list[int]:
        reconciler = reconciler_of(tmp_path, History("db1", log), log, Lease(time.monotonic() - 100))
        host = cast(Stubborn, reconciler._context.services)
        host.kills = 1  # from now on, each SIGKILL succeeds
        killed = []

        async def watch(probe: ProbeResult) -> None:
            """Watch the lease for some rounds after this probe."""
            rounds = iter(range(5))

            async def rest(_: float) -> None:
                if (running := reconciler._fencer._running) is not None:
                    await running
                if next(rounds, None) is None:
                    raise TimeoutError

            monkeypatch.setattr(reconciler_module, "rest", rest)
            reconciler._decide(probe, log.state, Circumstances(confirmed=True))
            before = host.kills
            with contextlib.suppress(TimeoutError):
                await reconciler.watch_lease()
            killed.append(host.kills - before)

        await watch(refused)  # it ran before this controller
        await watch(down)
        reconciler.mysqld_starts(True)  # as the pre-start check says
        await watch(refused)
        await watch(down)
        await watch(refused)  # somebody started it without the pre-start check
        await watch(down)
        reconciler.mysqld_starts(False)  # a persisted setting may make it writable
        await watch(refused)
        return killed

    assert [bool(count) for count in asyncio.run(kills())] == [True, False, False, False, True, False, True]


def test_super_read_only_alone_does_not_replace_a_lease(tmp_path: Path) -> None:
    """mysqld accepts writes if it has started with a persisted `read_only = OFF`."""
    log = ClusterLog()
    log.state = a_state()

    async def may_be_writable(seen: MySQLObservation) -> bool:
        reconciler = reconciler_of(tmp_path, History("db1", log), log, Lease(time.monotonic()))
        reconciler._decide(ProbeResult(1, seen), log.state, Circumstances(confirmed=True))
        return reconciler.may_be_writable

    assert asyncio.run(may_be_writable(a_source(super_read_only=True)))
    assert not asyncio.run(may_be_writable(a_source(read_only=True, super_read_only=True)))


def test_a_late_answer_of_mysqld_does_not_close_the_primary_for_clients(tmp_path: Path) -> None:
    log, lease, now = ClusterLog(), Lease(time.monotonic()), time.monotonic()
    log.state = a_state(epoch=1)
    lease.asked(1, now)
    lease.granted(seq=1, epoch=1, ttl=600)

    async def open_after(*probes: ProbeResult) -> list[bool]:
        reconciler = reconciler_of(tmp_path, History("db1", log), log, lease)
        known = Circumstances(confirmed=True, lease_valid=True)
        return [bool(reconciler._decide(probe, log.state, known)) and reconciler.is_open_primary for probe in probes]

    answers, late, hangs = ProbeResult(1, a_source()), ProbeResult(1), ProbeResult(1, state=MySQLState.UNRESPONSIVE)
    assert asyncio.run(open_after(late, answers, late, hangs, answers)) == [False, True, True, False, True]


def test_clients_are_sent_to_a_new_primary_before_the_next_probe(tmp_path: Path) -> None:
    log = ClusterLog()
    log.state = a_state(epoch=1)

    async def takes_clients() -> list[bool]:
        reconciler = reconciler_of(tmp_path, History("db1", log), log, Lease(time.monotonic()))
        reconciler._executor.carry_out = lambda *_: None
        before = reconciler.takes_clients
        await reconciler._do(EnableWrites(1), log.state)
        reconciler._decide(ProbeResult(1), log.state, Circumstances(confirmed=True))  # a late answer
        opened = reconciler.takes_clients
        reconciler._decide(ProbeResult(1, state=MySQLState.DOWN), log.state, Circumstances(confirmed=True))
        return [before, opened, reconciler.takes_clients]

    assert asyncio.run(takes_clients()) == [False, True, False]


def test_successes_and_fewer_and_fewer_failures_are_recorded() -> None:
    assert belongs_in_history(0)
    assert [n for n in range(1, 3600) if belongs_in_history(n)] == [2**k for k in range(12)]


def test_an_excluded_secondary_is_killed_before_its_old_group_can_elect_it(tmp_path: Path) -> None:
    log, mysql = ClusterLog(), replica_mysqld(name="db2")

    async def kills(group: object) -> int:
        reconciler = reconciler_of(tmp_path, History("db1", log), log, Lease(time.monotonic()))
        seen = replace(mysql.observation, group=group)
        reconciler.memory.report = replace(reconciler.memory.report, mysql=replace(mysql, observation=seen))
        await reconciler.fence_now("excluded by force")
        return cast(Stubborn, reconciler._context.services).kills

    assert [asyncio.run(kills(group)) for group in (None, SimpleNamespace(has_majority=True))] == [0, 1]


# --- a read-only start that only the pre-start check's file tells of ---

DOWN, SILENT = ProbeResult(0, state=MySQLState.DOWN), ProbeResult(0, state=MySQLState.UNRESPONSIVE)


def start_read_only(directory: Path) -> None:
    pre_start_protocol.remember(directory, data_directory(directory / "data", b""))
    pre_start_protocol.leave_notice(directory)


def a_new_controller(directory: Path, *probes: ProbeResult) -> MysqldReconciler:
    log = ClusterLog()
    log.state = a_state()
    reconciler = reconciler_of(directory, History("db1", log), log, Lease(time.monotonic() - 100))
    for probe in probes:
        reconciler._decide(probe, log.state, Circumstances(confirmed=True))
    return reconciler


@pytest.mark.parametrize("probes", [(), (SILENT,), (DOWN, SILENT)])
async def test_a_new_controller_spares_a_slow_start(tmp_path: Path, probes: tuple[ProbeResult, ...]) -> None:
    start_read_only(tmp_path)
    for _ in range(2):
        assert not a_new_controller(tmp_path, *probes).may_be_writable


async def test_so_does_one_that_did_not_listen_yet_when_mysqld_started(tmp_path: Path) -> None:
    reconciler = a_new_controller(tmp_path, DOWN)
    start_read_only(tmp_path)
    assert reconciler._decide(SILENT, a_state(), Circumstances(confirmed=True)).actions == ()
    assert not reconciler.may_be_writable


@pytest.mark.parametrize("probes", [(ProbeResult(1, a_source()),), (SILENT, DOWN)], ids=["answered", "ended"])
async def test_it_does_not_spare_a_mysqld_that_has_answered_or_ended_since(
    tmp_path: Path, probes: tuple[ProbeResult, ...]
) -> None:
    start_read_only(tmp_path)
    a_new_controller(tmp_path, *probes)
    assert a_new_controller(tmp_path, SILENT).may_be_writable


async def test_nor_one_that_the_last_controller_has_tried_to_make_writable(tmp_path: Path) -> None:
    start_read_only(tmp_path)
    await a_new_controller(tmp_path)._do(EnableWrites(1), a_state())
    assert a_new_controller(tmp_path, SILENT).may_be_writable


async def test_nor_one_whose_notice_could_not_be_removed(tmp_path: Path) -> None:
    start_read_only(tmp_path)
    with mock.patch.object(Path, "unlink", side_effect=OSError("the file system is read-only")):
        reconciler = a_new_controller(tmp_path, ProbeResult(1, a_source()), replace(SILENT, session=1))
    assert reconciler.may_be_writable
    reconciler._decide(ProbeResult(1, a_source()), a_state(), Circumstances(confirmed=True))
    assert a_new_controller(tmp_path, SILENT).may_be_writable


async def test_nor_after_a_reboot(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    start_read_only(tmp_path)
    monkeypatch.setenv(SANDBOX_BOOT, "the next one")
    assert a_new_controller(tmp_path, SILENT).may_be_writable


async def test_nor_if_a_controller_of_another_release_has_reached_it(tmp_path: Path) -> None:
    start_read_only(tmp_path)
    files = tmp_path / FILES
    files.write_text(json.dumps(json.loads(files.read_text()) | {"written_by": "1.5.0"}, separators=(",", ":")))
    assert a_new_controller(tmp_path, SILENT).may_be_writable


def test_withdrawing_an_absent_notice_does_not_wait_for_a_frozen_file_system(tmp_path: Path) -> None:
    """There, unlink(2) blocks even if the file does not exist."""
    with mock.patch.object(Path, "unlink") as unlink:
        assert pre_start_protocol.withdraw_notice(tmp_path)
    unlink.assert_not_called()


@pytest.mark.parametrize(("error", "may_open"), [(StatementTimeout, True), (LockWaitTimeout, False)])
async def test_the_watchdog_is_told_of_an_opening_that_mysqld_has_not_answered(
    tmp_path: Path, error: type[Exception], may_open: bool
) -> None:
    reconciler, state = a_new_controller(tmp_path), a_state()
    with mock.patch.object(reconciler._executor, "carry_out", side_effect=error("it has failed")):
        await reconciler._do(EnableWrites(1), state)
    closed = replace(a_source(), read_only=True, super_read_only=True)
    reconciler._decide(ProbeResult(1, closed), state, Circumstances(confirmed=True))
    assert reconciler.step.may_be_or_become_writable(state, reconciler._context.clock()) == may_open
