"""Entries for the cluster's history wait until a leader accepts them."""

from __future__ import annotations

import asyncio
import itertools

import pytest

from raftctl.cluster.events import Event
from raftctl.controller.coordination import history as module
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.history import (
    ENTRIES_MAX,
    FORGET_SECONDS,
    FREE_REPEATS,
    HOLD_SECONDS_MAX,
    History,
)
from raftctl.controller.coordination.messages import MemberRequest, OperationResult, WriteHistory, no_quorum


async def test_entries_wait_for_a_leader(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "RETRY_SECONDS", 0.001)
    history = History("db1", ClusterLog())
    written: asyncio.Queue[str] = asyncio.Queue()
    answers = [no_quorum("no leader"), no_quorum("no leader")]

    async def ask(request: MemberRequest) -> OperationResult:
        assert isinstance(request, WriteHistory)
        if answers:
            return answers.pop()
        written.put_nowait(f"{request.record.member}: {request.record.why}")
        return OperationResult(applied=True)

    history.add("fenced", "first")
    writing = asyncio.create_task(history.write(ask))
    async with asyncio.timeout(30):
        assert await written.get() == "db1: first"
        history.add("fenced", "second", member="db2")
        assert await written.get() == "db2: second"
    writing.cancel()


def test_only_the_newest_entries_wait() -> None:
    history = History("db1", ClusterLog())
    for number in range(ENTRIES_MAX + 1):
        history.add("fenced", str(number), epoch=number)
    assert (len(history.waiting), history.waiting[0].why) == (ENTRIES_MAX, "1")


def test_a_day_of_repetitions_makes_few_entries_and_the_last_one_counts_them() -> None:
    now = 0.0
    history = History("db1", ClusterLog(), clock=lambda: now)
    written_at = {}
    for number in range(8640):
        now += 10.0
        history.add("fenced", f"{number} commits wait")
        written_at.setdefault(len(history.waiting), now)
    assert max(later - earlier for earlier, later in itertools.pairwise(written_at.values())) == HOLD_SECONDS_MAX
    history.add("fenced", "another reason")
    history.add("fenced", "5 commits wait", epoch=2)
    assert [record.why for record in history.waiting][-2:] == ["another reason", "5 commits wait"]
    now += FORGET_SECONDS
    history.release()
    assert len(history.waiting) < 160
    assert [record.detail for record in history.waiting][:FREE_REPEATS] == [{}] * FREE_REPEATS
    assert history.waiting[-1].detail == {"repeated": 8640}
    history.add("fenced", "1 commits wait")
    assert (history.waiting[-1].why, history.waiting[-1].detail) == ("1 commits wait", {})


@pytest.mark.parametrize("kind", [Event.ERRANT_SAVED, Event.ERRANT_NOT_SAVED, Event.UNACKNOWLEDGED_REMOVED])
def test_each_entry_about_removed_data_is_written_at_once(kind: Event) -> None:
    history = History("db1", ClusterLog(), clock=lambda: 0.0)
    texts = [f"1 transactions; saved in /saved/20250101-1200{number:02}.sql" for number in range(12)]
    for text in texts:
        history.add(kind, text)
    assert [record.why for record in history.waiting] == texts


def test_a_merged_entry_names_the_accounts_of_the_others() -> None:
    now = 0.0
    history = History("db1", ClusterLog(), clock=lambda: now)
    accounts = [f"app@10.0.0.{number}" for number in range(10, 22)]
    for account in accounts:
        history.add(Event.SESSIONS_ENDED, f"sessions of users {account} blocked a CLONE")
    now += HOLD_SECONDS_MAX
    history.release()
    assert len(history.waiting) == FREE_REPEATS + 1
    assert [sum(account in record.why for record in history.waiting) for account in accounts] == [1] * 12


@pytest.mark.parametrize("kind", [Event.FENCED, Event.OPENED])
def test_an_hourly_entry_is_never_held(kind: Event) -> None:
    now = 0.0
    history = History("db1", ClusterLog(), clock=lambda: now)
    for hour in range(1, 49):
        now += 3600.0
        history.add(kind, "again")
        assert len(history.waiting) == hour


@pytest.mark.parametrize("has_leader", [True, False])
async def test_a_controller_that_stops_sends_what_it_holds(monkeypatch: pytest.MonkeyPatch, has_leader: bool) -> None:
    monkeypatch.setattr(module, "LAST_WRITE_SECONDS", 0.05)
    history, details = History("db1", ClusterLog(), clock=lambda: 0.0), []

    async def ask(request: MemberRequest) -> OperationResult:
        assert isinstance(request, WriteHistory)
        details.append(request.record.detail)
        return OperationResult(applied=True) if has_leader else no_quorum("no leader")

    for _ in range(12):
        history.add(Event.FENCED, "again")
    writing = asyncio.create_task(history.write(ask))
    await asyncio.sleep(0)
    writing.cancel()
    with pytest.raises(asyncio.CancelledError):
        await writing
    assert ({"repeated": 12} in details) == has_leader


def test_a_gtid_set_with_very_many_gaps_does_not_stall_the_controller() -> None:
    """A search for names that begins anew at each character would need minutes."""
    gaps = "3e11fa47-71ca-11e1-9e33-c80aa9429562:" + ":".join(map(str, range(1, 100_000, 2)))
    history = History("db1", ClusterLog())
    history.add(Event.ERRANT_TRANSACTIONS, gaps)
    assert [record.why for record in history.waiting] == [gaps]
