"""When `after_promote` and `after_demote` run, and in which order."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import msgspec
import pytest

from raftctl.cluster.state import ClusterState, Engine, Phase
from raftctl.controller.coordination import hooks
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.history import History
from raftctl.controller.coordination.hooks import RoleHooks
from raftctl.controller.process.tasks import until
from raftctl.planner.local.role_hooks import Standing, standing
from raftctl.reports.facts import MySQLState
from raftctl.reports.group_view import GroupMember, GroupState, GroupView
from raftctl.reports.hook_facts import FAILURE_SECONDS, HookFacts, HookFailure
from tests.support.builders.planner_builders import a_replica, a_report, a_source, a_state
from tests.support.programs.hook_programs import a_program, hooks_of, lines_of, until_exists

OPEN, CLOSED, UNCERTAIN = Standing.OPEN, Standing.CLOSED, Standing.UNCERTAIN
DB1 = a_state()
DB2 = a_state(primary="db2", epoch=2, previous_primary="db1")
DB3 = a_state(primary="db3", epoch=3, previous_primary="db2")
PROMOTED, DEMOTED = "after_promote db2 db1", "after_demote db3 db2"


class Host:
    """The hooks of db2. A hook ends only while the file `go` exists."""

    def __init__(self, directory: Path) -> None:
        self.directory, self.go = directory, directory / "go"
        self.go.touch()
        self.state, self.standing, self.current = DB1, CLOSED, True
        self.now_ms = 1_000_000
        self.history = History("db2", ClusterLog())
        told = "$RAFTCTL_EVENT ${RAFTCTL_PRIMARY:-none} $RAFTCTL_PREVIOUS_PRIMARY"
        self.program = a_program(directory, f"echo {told} >> {directory}/ran; {until_exists(self.go)}")

    @contextlib.asynccontextmanager
    async def controller(self, events: tuple[str, ...] = ("after_promote", "after_demote")) -> AsyncIterator[None]:
        self.roles = RoleHooks(
            hooks=hooks_of("db2", self.directory, **dict.fromkeys(events, self.program)),
            history=self.history,
            directory=self.directory,
            cluster_id="abc",
            state=lambda: self.state,
            is_current=lambda: self.current,
            standing=lambda: self.standing,
            now_ms=lambda: self.now_ms,
        )
        running = asyncio.create_task(self.roles.run())
        try:
            yield
        finally:
            running.cancel()
            self.roles._saving.shutdown()

    def becomes(self, state: ClusterState, now: Standing) -> None:
        before, self.state, self.standing = self.state, state, now
        self.roles.state_changed(before, state)

    async def ran(self) -> list[str]:
        assert await self.roles.finished(30)
        return lines_of(self.directory / "ran")

    async def hangs_in_promotion(self) -> None:
        self.go.unlink()
        self.becomes(DB2, OPEN)
        async with asyncio.timeout(30):
            while not lines_of(self.directory / "ran"):  # noqa: ASYNC110
                await asyncio.sleep(0.01)


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Host:
    monkeypatch.setattr(hooks, "SUCCESSOR_SECONDS", 0.1)
    monkeypatch.setattr(hooks, "RETRY_SECONDS", 0.1)
    return Host(tmp_path)


async def test_promotion_and_demotion(host: Host) -> None:
    async with host.controller():
        host.becomes(msgspec.structs.replace(DB2, phase=Phase.PROMOTING), OPEN)
        assert await host.ran() == []
        host.becomes(DB2, UNCERTAIN)  # a group may elect a member that does not answer yet
        assert await host.ran() == []
        host.becomes(DB2, OPEN)
        assert await host.ran() == [PROMOTED]
        host.becomes(DB3, UNCERTAIN)  # it may still be writable
        assert await host.ran() == [PROMOTED]
        host.becomes(DB3, CLOSED)
        assert await host.ran() == [PROMOTED, DEMOTED]
    assert [(r.kind, r.member, r.epoch, r.why) for r in host.history.waiting] == [
        ("hook", "db2", 2, "after_promote: exit status 0"),
        ("hook", "db2", 3, "after_demote: exit status 0"),
    ]


async def test_a_lease_that_returns_during_a_slow_hook(host: Host) -> None:
    async with host.controller():
        await host.hangs_in_promotion()
        for now in (CLOSED, OPEN, CLOSED, OPEN):
            host.becomes(DB2, now)
        assert await until(lambda: len(lines_of(host.directory / "ran")) > 1, timeout=30, every=0.01)
        assert not await host.roles.finished(0.3)
        assert lines_of(host.directory / "ran") == [PROMOTED, "after_demote none db2"]
        host.go.touch()
        assert await host.ran() == [PROMOTED, "after_demote none db2", PROMOTED]


async def test_a_promotion_that_is_over_is_not_announced(host: Host) -> None:
    async with host.controller():
        await host.hangs_in_promotion()
        for state, now in ((DB2, CLOSED), (DB2, OPEN), (DB3, CLOSED)):
            host.becomes(state, now)
        host.go.touch()
        assert await host.ran() == [PROMOTED, DEMOTED]


async def test_after_promote_alone_runs_again_too(host: Host) -> None:
    async with host.controller(("after_promote",)):
        for state, now in ((DB2, OPEN), (DB2, CLOSED), (DB2, OPEN)):
            host.becomes(state, now)
            ran = await host.ran()
        assert ran == [PROMOTED, PROMOTED]


async def test_an_upgrade_or_a_restart_runs_nothing_but_a_demotion_meanwhile_does(host: Host) -> None:
    host.state, host.standing = DB2, OPEN
    for _ in range(2):
        async with host.controller():
            assert await host.ran() == []
    host.state, host.standing = DB3, CLOSED
    for _ in range(2):
        async with host.controller():
            assert await host.ran() == [DEMOTED]


async def test_an_old_log_names_no_successor(host: Host) -> None:
    host.state, host.standing = DB2, OPEN
    async with host.controller():
        await host.ran()
    host.state, host.standing, host.current = DB1, CLOSED, False
    async with host.controller():
        assert await host.ran() == ["after_demote none db2"]


async def test_the_next_controller_waits_for_a_running_hook(host: Host) -> None:
    async with host.controller():
        await host.hangs_in_promotion()
    async with host.controller():
        assert not await host.roles.finished(0.3)
        assert lines_of(host.directory / "ran") == [PROMOTED]
        host.becomes(DB3, CLOSED)
        host.go.touch()
        assert await host.ran() == [PROMOTED, DEMOTED]


async def test_a_hook_whose_result_is_lost_runs_again(host: Host) -> None:
    async with host.controller():
        await host.hangs_in_promotion()
    shutil.rmtree(host.directory / "runs")  # as in a reboot
    host.go.touch()
    async with host.controller():
        assert await host.ran() == [PROMOTED, PROMOTED]


async def test_a_hook_that_the_host_could_not_start_is_tried_again(host: Host) -> None:
    host.state, host.standing = DB2, OPEN
    (host.directory / "runs").touch()
    async with host.controller():
        host.becomes(DB3, CLOSED)
        assert not await host.roles.finished(0.3)
        (host.directory / "runs").unlink()
        assert await host.ran() == [DEMOTED]


async def test_the_facts_name_the_hooks_to_wait_for(host: Host) -> None:
    async with host.controller():
        assert host.roles.facts().pending == ()
        await host.hangs_in_promotion()
        assert host.roles.facts().pending == ("after_promote",)
        host.go.touch()
        await host.ran()
        assert host.roles.facts() == HookFacts()
        host.becomes(DB3, UNCERTAIN)  # the hook is not due until mysqld is known to be closed
        assert host.roles.facts().pending == ("after_demote",)
        host.becomes(DB3, CLOSED)
        await host.ran()
        assert host.roles.facts() == HookFacts()


@pytest.mark.parametrize("end", ["time", "next hook", "next role", "removal"])
async def test_a_failure_outlasts_the_controller_and_ends(host: Host, end: str) -> None:
    host.program = a_program(host.directory, "test $RAFTCTL_EVENT = after_demote || exit 2")
    failed = HookFailure("after_promote", "exit status 2", host.now_ms)
    events = {"next role": ("after_promote",)}.get(end, ("after_promote", "after_demote"))
    async with host.controller(events):
        host.becomes(DB2, OPEN)
        await host.ran()
    async with host.controller(events):
        assert host.roles.facts() == HookFacts(failed=failed)
    async with host.controller(("after_demote",) if end == "removal" else events):
        if end == "time":
            host.now_ms += int(1000 * FAILURE_SECONDS) + 1
        elif end != "removal":
            host.becomes(DB3, CLOSED)
        await host.ran()
        assert host.roles.facts() == HookFacts()


def in_group(*states: GroupState) -> Any:
    members = tuple(GroupMember(f"u{n}", f"h{n}:3306", s, n == 0) for n, s in enumerate(states))
    return a_source(group=GroupView("u0", members=members))


GROUP1, GROUP2 = (msgspec.structs.replace(state, engine=Engine.GROUP) for state in (DB1, DB2))
WHOLE = in_group(GroupState.ONLINE, GroupState.ONLINE, GroupState.UNREACHABLE)
CUT_OFF = in_group(GroupState.ONLINE, GroupState.UNREACHABLE, GroupState.UNREACHABLE)


@pytest.mark.parametrize(
    ("state", "mysqld", "seen", "known", "expected"),
    [
        (DB1, MySQLState.PRIMARY, a_source(), {"is_open_primary": True}, OPEN),
        (DB1, MySQLState.PRIMARY, a_source(), {"is_open_primary": True, "confirmed": False}, UNCERTAIN),
        (DB1, MySQLState.PRIMARY, a_source(), {}, UNCERTAIN),  # the lease is over, but it is not fenced yet
        (DB2, MySQLState.FENCED, a_source(), {}, UNCERTAIN),
        (DB1, MySQLState.JOINING, a_replica(), {"confirmed": False}, CLOSED),
        (DB1, MySQLState.DOWN, a_source(), {"confirmed": False}, CLOSED),
        (DB1, MySQLState.UNRESPONSIVE, a_source(), {}, UNCERTAIN),
        (DB2, MySQLState.UNRESPONSIVE, a_source(), {}, CLOSED),
        (GROUP1, MySQLState.FENCED, CUT_OFF, {"confirmed": False}, CLOSED),
        (GROUP1, MySQLState.FENCED, WHOLE, {"confirmed": False}, UNCERTAIN),
        (GROUP1, MySQLState.FENCED, WHOLE, {}, CLOSED),  # it holds writes
        (GROUP2, MySQLState.REPLICA, WHOLE, {}, CLOSED),  # several primaries
    ],
)
def test_standing(
    state: ClusterState, mysqld: MySQLState, seen: Any, known: dict[str, bool], expected: Standing
) -> None:
    known = {"confirmed": True, "is_open_primary": False, "may_be_writable": seen.accepts_writes} | known
    assert standing(state, a_report("db1", state=state, seen=seen, mysql=mysqld), **known) is expected


@pytest.mark.parametrize(("state", "now"), [(DB2, CLOSED), (DB3, UNCERTAIN)])
async def test_a_promotion_hook_is_ended_when_its_member_steps_down(
    host: Host, state: ClusterState, now: Standing
) -> None:
    async with host.controller(("after_promote",)):
        await host.hangs_in_promotion()
        host.becomes(state, now)
        assert await host.ran() == [PROMOTED]  # although it waits for the file `go`
        assert host.roles.facts().failed is None
    assert [record.detail for record in host.history.waiting] == [{"failed": False}]


async def test_the_next_controller_ends_a_late_promotion_hook(host: Host) -> None:
    async with host.controller(("after_promote",)):
        await host.hangs_in_promotion()
    host.state, host.standing = DB3, UNCERTAIN
    async with host.controller(("after_promote",)):
        assert await host.ran() == [PROMOTED]


async def test_an_ended_hook_runs_again_if_the_switchover_is_given_up(host: Host) -> None:
    async with host.controller(("after_promote",)):
        await host.hangs_in_promotion()
        host.becomes(msgspec.structs.replace(DB2, primary="", phase=Phase.SWITCHOVER), UNCERTAIN)
        assert await host.ran() == [PROMOTED]
        host.go.touch()
        host.becomes(DB2, OPEN)
        assert await host.ran() == [PROMOTED, PROMOTED]


@pytest.mark.parametrize("wrapper", ["timeout 60", "./su -fw"])
async def test_its_commands_end_with_it_and_its_daemon_stays(host: Host, wrapper: str) -> None:
    (host.directory / "su").symlink_to(str(shutil.which("setsid")))  # like `su -c`, it begins a new session

    def is_running(name: str) -> bool:
        with contextlib.suppress(OSError):
            stat = Path(f"/proc/{lines_of(host.directory / name)[0]}/stat").read_text()
            return stat.rpartition(")")[2].split()[0] != "Z"
        return False

    waits = until_exists(host.go)
    host.program = a_program(
        host.directory,
        f"cd {host.directory}; setsid sh -c 'echo $$ > daemon; {waits}' &\n"
        f"until [ -s daemon ]; do sleep 0.02; done; {wrapper} sh -c 'echo $$ > ran; {waits}'",
    )
    async with host.controller(("after_promote",)):
        await host.hangs_in_promotion()
        host.becomes(DB3, CLOSED)
        await host.ran()
        assert await until(lambda: not is_running("ran"), timeout=30, every=0.01)
        assert is_running("daemon")
    host.go.touch()
    assert await until(lambda: not is_running("daemon"), timeout=30, every=0.01)
