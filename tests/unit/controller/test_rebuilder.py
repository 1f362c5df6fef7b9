"""A CLONE deletes only transactions that are saved, or that a person has given up."""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import pytest

from raftctl.cluster import commands as c
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState, Engine, Phase
from raftctl.controller.coordination import messages
from raftctl.controller.coordination.calls import MemberQuestions
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.history import History
from raftctl.controller.coordination.messages import AskMember, decode
from raftctl.controller.mysqld.clone_watch import STALL_SECONDS, CloneWatch
from raftctl.controller.mysqld.rebuilder import Rebuilder
from raftctl.errors import MySQLError
from raftctl.member_files import clone_mark
from raftctl.mysql.binlog.reader import BinlogError, Unreadable
from raftctl.mysql.binlog.saved import Saved
from raftctl.mysql.replication.clone import Mismatch
from raftctl.planner.evidence.high_water import Held
from raftctl.planner.local import actions as do
from raftctl.planner.local.circumstances import ProbeResult
from raftctl.planner.primary.lease import Lease
from tests.support.builders.planner_builders import a_change, a_replica, a_state, applied, gtids
from tests.support.builders.settings import some_settings
from tests.unit.controller.test_fencing_retries import reconciler_of


class FullDisk:
    """A keeper without room for a copy of the data directory."""

    note = ""

    def covered(self, _):
        return None

    def was_written(self):
        return False

    def request(self, *_, **__):
        raise OSError("no room")

    def poke(self):
        pass


class Executor:
    """Its server has B:1-3, which the donor lacks. The binary log still has `left`."""

    def __init__(self, *, saved: str, left: str) -> None:
        self._saved, self._left = gtids(saved), gtids(left)
        self.cloned = False
        self.history: list[str] = []
        self.removed = ""  # the file that the pre-start check has saved

    def executed(self) -> tuple[GTIDSet, GTIDSet]:
        return gtids("A:1-100,B:1-3"), GTIDSet()

    def foreign(self) -> GTIDSet:
        return GTIDSet()

    def saved(self) -> GTIDSet:
        return self._saved

    def last_removed(self) -> str:
        return self.removed

    def save(self, lost: GTIDSet) -> Saved:
        if not lost & self._left:
            raise BinlogError(Path("binlog.000001"), Unreadable.ENCRYPTED, "is encrypted")
        return Saved("a file", lost & self._left)

    def check_clone(self, donor: str) -> None:
        pass

    def rebuild(self, *_: object) -> None:
        self.cloned = True


@pytest.mark.parametrize(
    ("saved", "left", "given_up", "forced", "cloned"),
    [
        ("", "B:1-3", False, True, True),
        ("B:1-3", "", False, True, True),
        ("B:1", "B:2-3", False, True, True),
        ("", "B:3", False, True, False),
        ("B:3", "", False, True, False),
        ("", "", False, True, False),
        ("", "B:3", True, True, True),
        ("", "", True, True, True),
        ("", "", False, False, False),
    ],
)
async def test_what_is_saved_nowhere_is_not_deleted(
    saved: str, left: str, given_up: bool, forced: bool, cloned: bool, tmp_path: Path
) -> None:
    request = c.BeginRebuild(based_on=10, member="db2", server_uuid="uuid", is_accepted=given_up)
    state = applied(a_state(incarnation=1 + forced), request)
    executor = Executor(saved=saved, left=left)
    failure = await rebuild(state, executor, tmp_path)
    assert executor.cloned == cloned
    assert ("rebuild-started" in executor.history) == cloned  # a member that waits would fill the history
    assert ("`raftctl member rebuild db2`" in failure) != cloned


@pytest.mark.parametrize("error", [Mismatch("another series", code=3864), MySQLError("no donor", code=3862)])
async def test_nothing_is_saved_killed_or_marked_for_a_clone_that_would_fail(error, tmp_path: Path) -> None:
    executor = Executor(saved="", left="B:1-3")
    executor.check_clone = mock.Mock(side_effect=error)
    assert str(error) in await rebuild(a_state(), executor, tmp_path)
    assert (executor.cloned, executor.history, CloneWatch(tmp_path).is_marked) == (False, [], False)


async def test_with_async_durability_a_failover_may_leave_the_only_copy_here(tmp_path: Path) -> None:
    executor = Executor(saved="", left="")
    await rebuild(a_state(required_acks=0, settings=some_settings(durability="async")), executor, tmp_path)
    assert not executor.cloned


async def test_a_primary_that_has_lost_data_is_not_copied(tmp_path: Path) -> None:
    executor = Executor(saved="B:1-3", left="")
    state = a_state(required_gtids=gtids("A:1-201"), rebuilds={"db2": "uuid"})
    assert "db1 lacks 1 transactions that the cluster must keep" in await rebuild(state, executor, tmp_path)
    assert not executor.cloned
    assert not CloneWatch(tmp_path).is_marked, "the data are intact"


@pytest.mark.parametrize(("executed", "cloned"), [("A:1-199", False), ("A:1-200", True)])
async def test_a_new_primary_that_still_applies_is_not_copied(
    executed: str, cloned: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A CLONE copies no relay log. So this member may have the only complete copy."""
    donor = reconciler_of(tmp_path, History("db1", ClusterLog()), ClusterLog(), Lease(0.0))

    async def probe() -> tuple[ProbeResult, None]:
        return ProbeResult(1, a_replica(executed=executed, received="A:101-200")), None

    def send(_: str, message: bytes) -> bool:
        """Carry the question to the donor, and its answer back."""
        question = decode(message)
        assert isinstance(question, AskMember)

        async def answer() -> None:
            reply = await questions.serve("db2", question)
            questions.answered("db1", reply.request_id, reply)

        tasks.append(asyncio.create_task(answer()))
        return True

    monkeypatch.setattr(donor, "_probe", probe)
    tasks: list[asyncio.Task[None]] = []
    nobody: Any = None
    questions = MemberQuestions(send=send, holdings=donor.holdings, fence=nobody, facts=nobody)
    executor = Executor(saved="B:1-3", left="")
    failure = await rebuild(a_state(required_gtids=gtids("A:1-200")), executor, tmp_path, questions.held_by)
    assert executor.cloned == cloned, failure
    assert ("apply" in failure) != cloned


@pytest.mark.parametrize(
    ("state", "confirmed", "ended"),
    [
        (a_change(Phase.FAILOVER, engine=Engine.GROUP), True, True),
        (a_change(Phase.FAILOVER, engine=Engine.GROUP), False, False),
        (a_change(Phase.FAILOVER, engine=Engine.GROUP, sync_set=("db1", "db3")), True, False),
        (a_change(Phase.FAILOVER), True, False),
        (a_state(engine=Engine.GROUP), True, False),
    ],
    ids=["awaited", "perhaps an old state", "not awaited", "semi-sync", "no failover"],
)
async def test_a_lost_mysql_group_does_not_wait_for_the_end_of_a_clone(
    state: ClusterState, confirmed: bool, ended: bool, tmp_path: Path
) -> None:
    killed: list[object] = []
    context: Any = SimpleNamespace(me="db2", clock=lambda: 0.0)
    executor: Any = None
    clone_watch = CloneWatch(tmp_path)
    clone_watch.begin(donor="db1", why="test", now=0.0)
    with ThreadPoolExecutor(1) as thread:
        rebuilder = Rebuilder(
            context=context,
            keeper=FullDisk(),
            high_water=Held,
            clone_watch=clone_watch,
            executor=executor,
            acting=thread,
            killing=thread,
            kill=lambda: killed.append("mysqld"),
            verdict=lambda *_: None,
            ended=lambda _: None,
        )
        await rebuilder.watch(ProbeResult(1), None, state, confirmed=confirmed)
    assert bool(killed) == ended


async def test_an_aborted_clone_ends_with_its_reason_and_is_not_repeated_at_once(tmp_path: Path) -> None:
    now, sent, killed = [0.0], threading.Event(), threading.Event()
    clone_watch, state = CloneWatch(tmp_path), a_state()

    class Hanging(Executor):
        def rebuild(self, *_: object) -> None:
            clone_watch.sending("")
            sent.set()
            killed.wait(30)

    async def held_by(*_: object, **__: object) -> GTIDSet:
        return gtids("A:1-200,B:1-3")

    log = SimpleNamespace(state=state)
    context: Any = SimpleNamespace(me="db2", clock=lambda: now[0], log=log, held_by=held_by, reports=dict)
    context.history = History("db2", ClusterLog())
    executor: Any = Hanging(saved="", left="")
    ended: asyncio.Queue[str] = asyncio.Queue()
    with ThreadPoolExecutor(2) as threads:
        rebuilder = Rebuilder(
            context=context,
            keeper=FullDisk(),
            high_water=Held,
            clone_watch=clone_watch,
            executor=executor,
            acting=threads,
            killing=threads,
            kill=killed.set,
            verdict=lambda *_: None,
            ended=ended.put_nowait,
        )
        assert rebuilder.begin(do.Rebuild("db1", "test"))
        assert await asyncio.to_thread(sent.wait, 30)
        now[0] = STALL_SECONDS
        await rebuilder.watch(ProbeResult(1), None, state, confirmed=True)
        assert "no progress" in await asyncio.wait_for(ended.get(), 30)
        assert not rebuilder.begin(do.Rebuild("db1", "test"))


@pytest.mark.parametrize("epochs_later", [0, 1])
async def test_a_copy_of_a_replica_ends_with_the_epoch_and_the_primary_comes_next(
    epochs_later: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftctl.controller.mysqld.rebuilder.neighbours", lambda *_: ["db3"])
    monkeypatch.setattr("raftctl.controller.mysqld.rebuilder.near_donor", lambda *_: "db3")
    state, loop, may_end, killed = a_state(), asyncio.get_running_loop(), threading.Event(), threading.Event()
    happened: asyncio.Queue[str] = asyncio.Queue()

    def clone(donor: str, _: object) -> None:
        rebuilder.clone_watch.sending("")
        loop.call_soon_threadsafe(happened.put_nowait, donor)
        may_end.wait(10)
        clone_mark.remove(tmp_path)  # as after each refusal
        raise MySQLError("refused")

    executor: Any = Executor(saved="B:1-3", left="")
    executor.rebuild = clone
    context: Any = SimpleNamespace(
        me="db2",
        clock=lambda: 0.0,
        log=SimpleNamespace(state=state),
        held_by=lambda *_, **__: asyncio.sleep(0, gtids("A:1-200")),
        history=SimpleNamespace(add=lambda *_, **__: None),
        reports=dict,
    )
    with ThreadPoolExecutor(2) as threads:
        rebuilder = Rebuilder(
            context=context,
            keeper=FullDisk(),
            high_water=Held,
            clone_watch=CloneWatch(tmp_path),
            executor=executor,
            acting=threads,
            killing=threads,
            kill=killed.set,
            verdict=lambda *_: None,
            ended=happened.put_nowait,
        )
        for donor in ("db3", "db1"):
            may_end.clear()
            assert rebuilder.begin(do.Rebuild("db1", "test"))
            assert await happened.get() == donor
            await rebuilder.watch(ProbeResult(1), None, a_state(epoch=state.epoch + epochs_later), confirmed=True)
            assert killed.is_set() == bool(epochs_later)
            may_end.set()
            assert donor in await happened.get()


async def rebuild(state: ClusterState, executor: Any, directory: Path, held_by: Any = None) -> str:
    """Rebuild db2 from db1, which has A:1-200 unless `held_by` says otherwise. Return the error."""

    async def a_primary(*_: object, **__: object) -> GTIDSet:
        return gtids("A:1-200")

    context: Any = SimpleNamespace(
        me="db2",
        clock=lambda: 0.0,
        log=SimpleNamespace(state=state),
        held_by=held_by or a_primary,
        reports=dict,
        history=SimpleNamespace(add=lambda kind, *_, **__: executor.history.append(kind)),
    )
    ended: asyncio.Queue[str] = asyncio.Queue()
    with ThreadPoolExecutor(1) as thread:
        rebuilder = Rebuilder(
            context=context,
            keeper=FullDisk(),
            high_water=Held,
            clone_watch=CloneWatch(directory),
            executor=executor,
            acting=thread,
            killing=thread,
            kill=lambda: pytest.fail("killed"),
            verdict=lambda *_: None,
            ended=ended.put_nowait,
        )
        assert rebuilder.begin(do.Rebuild("db1", "test"))
        async with asyncio.timeout(10):
            failure = await ended.get()
            if failure:
                assert not rebuilder.begin(do.Rebuild("db1", "test")), "the next attempt waits"
                assert rebuilder.begin(do.Rebuild("db1", "requested")), "unless there is a new reason"
                await ended.get()
            return failure


async def test_the_leader_waits_for_a_slow_members_check_of_the_clone(monkeypatch) -> None:
    loop, sent = asyncio.get_running_loop(), asyncio.Queue()
    questions = MemberQuestions(send=lambda _, data: sent.put_nowait(data) or True, fence=None, facts=None)
    asking = asyncio.create_task(questions.clone_mismatch_of("db2"))
    request_id = messages.decode(await sent.get()).request_id
    monkeypatch.setattr(loop, "time", lambda now=loop.time: now() + 20)
    await asyncio.sleep(0.01)  # every timer of less than 20 s has now fired
    questions.answered("db2", request_id, messages.MemberAnswer(request_id, done=True, text="another series"))
    assert await asking == "another series"
