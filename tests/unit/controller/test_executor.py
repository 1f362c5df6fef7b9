"""Actions that need no answer from mysqld."""

from __future__ import annotations

import contextlib
import dataclasses
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, NoReturn, cast
from unittest import mock

import pytest

from raftctl.cluster.state import ClusterState, Engine, MemberRole, Phase
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.history import History
from raftctl.controller.mysqld.clone_watch import CloneWatch
from raftctl.controller.mysqld.context import MysqldContext
from raftctl.controller.mysqld.executor import ActionExecutor
from raftctl.controller.mysqld_unit import pre_start_protocol
from raftctl.errors import HostError, MySQLError
from raftctl.hosts.held_process import StillExiting
from raftctl.member_files import clone_mark
from raftctl.mysql.connection.client import Endpoint
from raftctl.mysql.connection.errors import ConnectTimeout, NotVerified, StatementTimeout
from raftctl.mysql.erasing import NOTHING, clear
from raftctl.mysql.replication import clone, replica
from raftctl.planner.local import actions as do
from raftctl.secret import Secret
from tests.support.builders.planner_builders import a_change, a_state

EPOCH = a_change(Phase.FAILOVER, engine=Engine.GROUP, epoch=2)
NEXT = a_change(Phase.FAILOVER, engine=Engine.GROUP, epoch=3)


def a_new_controller(
    directory: Path,
    state: ClusterState,
    *,
    error: HostError | None = None,
    cloning: Callable[[str], None] = lambda _: None,
) -> ActionExecutor:
    def kill() -> None:
        if error:
            raise error

    log, unused = ClusterLog(), cast(Any, None)
    log.state = state
    context = MysqldContext(
        me="db1",
        endpoint=Endpoint(user="raftctl", password=Secret("")),
        services=unused,
        directory=directory,
        log=log,
        history=History("db1", log),
        members=dict,
        password=unused,
        held_by=unused,
        events_of=unused,
        ask_leader=unused,
    )
    return ActionExecutor(
        context, authorities=unused, unsynced=unused, relaxed=unused, spare=list, cloning=cloning, kill=kill
    )


@pytest.mark.parametrize(
    ("earlier", "error", "refused", "marks"),
    [
        (None, StatementTimeout("late"), False, {pre_start_protocol.NEW_UUID, clone_mark.FILE}),
        (None, MySQLError("failed"), False, {clone_mark.FILE}),
        (None, MySQLError("busy"), True, set()),
        (clone_mark.CloneMark("db2"), MySQLError("busy"), True, {clone_mark.FILE}),
        (None, NotVerified("mysqld is killed"), True, {clone_mark.FILE}),
    ],
    ids=["it goes on", "failed", "refused", "refused after a failed one", "not begun"],
)
def test_a_refused_clone_leaves_no_mark(
    earlier: clone_mark.CloneMark | None,
    error: MySQLError,
    refused: bool,
    marks: set[str],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Otherwise `raftctl force-members` would refuse this member, although its data are complete."""

    def clone_from(*_: object, **__: object) -> NoReturn:
        raise error

    if earlier:
        clone_mark.save(tmp_path, earlier)
    monkeypatch.setattr(clone, "clone_from", clone_from)
    monkeypatch.setattr(clone, "last_clone", lambda _: "")
    monkeypatch.setattr(clone, "was_refused", lambda _: refused)
    _rebuild(tmp_path, a_state(), monkeypatch)
    assert {path.name for path in tmp_path.iterdir()} == marks


def test_a_refused_clone_leaves_the_mark_in_a_mysql_group(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """After an outage, the others must not wait for data that are to be replaced."""

    def refuse(*_: object, **__: object) -> NoReturn:
        raise MySQLError("busy")

    monkeypatch.setattr(clone, "clone_from", refuse)
    monkeypatch.setattr(clone, "last_clone", lambda _: "")
    _rebuild(tmp_path, a_state(engine=Engine.GROUP), monkeypatch)
    assert (tmp_path / clone_mark.FILE).exists()


@pytest.mark.parametrize(("configured", "lifted", "restored"), [(0, 3600, 3600), (60, 3600, 60), (0, 0, 0)])
def test_a_clone_keeps_a_delay_that_raftctl_has_lifted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, configured: int, lifted: int, restored: int
) -> None:
    executor = a_new_controller(tmp_path, a_state())
    context = dataclasses.replace(executor._context, members=lambda: {"db1": mock.Mock(role=MemberRole.ASYNC)})
    monkeypatch.setattr(executor, "_context", context)
    monkeypatch.setattr(executor, "_lifted_delay", lambda: lifted)
    monkeypatch.setattr(executor, "_open", lambda: None)
    monkeypatch.setattr(executor, "_donor", lambda _: None)
    monkeypatch.setattr(clone, "clone_from", mock.Mock())
    monkeypatch.setattr(clone, "last_clone", lambda _: "")
    monkeypatch.setattr(replica, "read_delay", lambda _: configured)
    monkeypatch.setattr(replica, "point_to", point_to := mock.Mock())
    executor.rebuild("db2", clear(NOTHING))
    executor._point_to(mock.Mock(), mock.Mock(), 1.0)
    assert point_to.call_args.kwargs["first_delay"] == restored


def _rebuild(directory: Path, state: ClusterState, monkeypatch: pytest.MonkeyPatch) -> None:
    """Try to replace db1's data."""
    executor = a_new_controller(directory, state, cloning=CloneWatch(directory).sending)
    monkeypatch.setattr(executor, "_open", lambda: None)
    monkeypatch.setattr("raftctl.mysql.replication.replica.read_delay", lambda _: 0)
    monkeypatch.setattr(executor, "_donor", lambda _: None)
    with pytest.raises(MySQLError):
        executor.rebuild("db2", clear(NOTHING))


@pytest.mark.parametrize("error", [None, StillExiting("late")], ids=["it ends at once", "it ends late"])
def test_a_kill_is_remembered_after_a_restart_of_the_controller(tmp_path: Path, error: HostError | None) -> None:
    """Only in the epoch in which it was decided: before, mysqld may have left its group in an orderly way."""
    assert not a_new_controller(tmp_path, EPOCH).was_killed(EPOCH)
    with contextlib.suppress(HostError):
        a_new_controller(tmp_path, NEXT, error=error).carry_out(do.LeaveGroup(kill=True), EPOCH.epoch)
    restarted = a_new_controller(tmp_path, EPOCH)
    assert restarted.was_killed(EPOCH)
    assert not restarted.was_killed(NEXT)
    assert not restarted.was_killed(a_change(Phase.FAILOVER, engine=Engine.GROUP, epoch=2, branch="forced"))


def test_a_failed_kill_is_not_remembered(tmp_path: Path) -> None:
    executor = a_new_controller(tmp_path, EPOCH, error=HostError("it still listens"))
    with pytest.raises(HostError):
        executor.carry_out(do.LeaveGroup(kill=True), EPOCH.epoch)
    assert not executor.was_killed(EPOCH)
    assert not a_new_controller(tmp_path, EPOCH).was_killed(EPOCH)


POOL, NO_POOL = "pool-of-threads", "one-thread-per-connection"


def ways_taken(directory: Path, monkeypatch: pytest.MonkeyPatch, *logins: str | None) -> list[str]:
    """Return where the executor logs in. Each login finds this `thread_handling`; None: it times out."""
    ways: list[str] = []

    def dial(way: str, *_: object, **__: object) -> mock.Mock:
        ways.append(way)
        if (handling := logins[len(ways) - 1]) is None:
            raise ConnectTimeout("the connection attempt timed out")
        return mock.Mock(**{"scalar.return_value": handling, "has_hung_up.return_value": True})

    monkeypatch.setattr("raftctl.controller.mysqld.executor.connect", partial(dial, "socket"))
    monkeypatch.setattr("raftctl.controller.mysqld.executor.connect_aside", partial(dial, "port"))
    executor = a_new_controller(directory, a_state())
    while len(ways) < len(logins):
        with contextlib.suppress(ConnectTimeout):
            executor._open()
    return ways


@pytest.mark.parametrize(
    ("logins", "ways"),
    [
        pytest.param((NO_POOL, NO_POOL), ["socket", "socket"], id="no pool"),
        pytest.param((POOL, POOL, POOL), ["socket", "port", "port"], id="a pool"),
        pytest.param((None, POOL, POOL), ["socket", "port", "port"], id="a full pool"),
        pytest.param((None, None, NO_POOL), ["socket", "port", "socket"], id="a server that hangs"),
        pytest.param((None, NO_POOL, NO_POOL), ["socket", "port", "socket"], id="one late login"),
    ],
)
def test_actions_bypass_a_thread_pool(tmp_path, monkeypatch, logins, ways) -> None:
    assert ways_taken(tmp_path, monkeypatch, *logins) == ways


def session_kept(directory: Path, monkeypatch: pytest.MonkeyPatch, **ways: list[str | Exception]) -> str:
    """Return the way of the first session that opens. Logins find these values of `thread_handling`, or errors."""

    def dial(way: str, *_: object, **__: object) -> mock.Mock:
        if isinstance(found := ways[way].pop(0), ConnectTimeout):
            raise found
        return mock.MagicMock(way=way, **{"scalar.side_effect": [found]})

    monkeypatch.setattr("raftctl.controller.mysqld.executor.connect", partial(dial, "socket"))
    monkeypatch.setattr("raftctl.controller.mysqld.executor.connect_aside", partial(dial, "port"))
    executor = a_new_controller(directory, a_state())
    while True:
        with contextlib.suppress(ConnectTimeout, StatementTimeout):
            return str(cast(Any, executor._open()).way)


LATE, QUEUED = ConnectTimeout("the connection attempt timed out"), StatementTimeout("no answer")


@pytest.mark.parametrize(
    ("socket", "port", "kept"),
    [
        pytest.param([POOL], [POOL], "port", id="a pool"),
        pytest.param([POOL], [LATE], "socket", id="a pool whose port does not answer"),
        pytest.param([QUEUED], [POOL], "port", id="a pool that fills after the login"),
        pytest.param([LATE, NO_POOL], [NO_POOL], "socket", id="one late login"),
        pytest.param([LATE, LATE], [NO_POOL], "port", id="only the port answers"),
    ],
)
def test_actions_keep_a_session_that_works_if_the_better_way_fails(tmp_path, monkeypatch, socket, port, kept) -> None:
    assert session_kept(tmp_path, monkeypatch, socket=list(socket), port=list(port)) == kept
