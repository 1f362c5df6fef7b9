"""Entries for the cluster's history wait until a leader accepts them."""

from __future__ import annotations

import asyncio

import pytest

from raftctl.controller.coordination import history as module
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.history import ENTRIES_MAX, FORGET_SECONDS, FREE_REPEATS, History
from raftctl.controller.coordination.messages import MemberRequest, WriteHistory
from raftctl.controller.coordination.operations import OperationResult, no_quorum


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
    for number in range(8640):
        now += 10.0
        history.add("fenced", f"{number} commits wait")
    history.add("fenced", "another reason")
    history.add("fenced", "5 commits wait", epoch=2)
    assert [record.why for record in history.waiting][-2:] == ["another reason", "5 commits wait"]
    now += FORGET_SECONDS
    history.release()
    assert len(history.waiting) < 25
    assert [record.detail for record in history.waiting][:FREE_REPEATS] == [{}] * FREE_REPEATS
    assert history.waiting[-1].detail == {"repeated": 8640}
    history.add("fenced", "1 commits wait")
    assert (history.waiting[-1].why, history.waiting[-1].detail) == ("1 commits wait", {})
