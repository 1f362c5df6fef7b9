"""The leader notes deliveries in the log, but not each one by itself."""

from __future__ import annotations

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from raftctl.cluster.events import Severity
from raftctl.cluster.state import Bookmark, ClusterState
from raftctl.controller.notifications import notifier
from raftctl.controller.notifications.receivers import Receiver
from raftctl.notifications.model import trial
from raftctl.notifications.scheduler import Scheduler

MESSAGES = [trial("orders", f"db{number}", 0) for number in range(5)]


async def let_others_run() -> None:
    for _ in range(20):
        await asyncio.sleep(0)


async def test_a_receiver_that_catches_up_gets_one_entry_for_each_pause(monkeypatch: pytest.MonkeyPatch) -> None:
    pause_ends, sleep = asyncio.Event(), asyncio.sleep
    monkeypatch.setattr(asyncio, "sleep", lambda seconds: pause_ends.wait() if seconds else sleep(0))
    node = Mock(state=ClusterState(), commit=AsyncMock())
    leader = notifier.Notifier(node, [Receiver(name="chat", level=Severity.INFO, send=AsyncMock())])
    leader._schedulers = {"chat": Scheduler(Bookmark(index=0, serial=0, at_ms=0), Severity.INFO)}

    def noted() -> list[str]:
        return [call.args[0].why.split()[-1] for call in node.commit.await_args_list]

    keeping = asyncio.create_task(leader._keep_marks())
    try:
        for message in MESSAGES:
            leader._delivered("chat", message)
            await let_others_run()
        assert noted() == ["db0"]
        pause_ends.set()
        await let_others_run()
        assert noted() == ["db0", "db4"]
    finally:
        keeping.cancel()


@pytest.mark.parametrize("is_first", [True, False])
async def test_without_a_delivery_only_the_first_marks_are_stored(is_first: bool) -> None:
    marks = {"chat": Bookmark(index=3, serial=3, at_ms=0)}
    node = Mock(state=ClusterState(notified={} if is_first else marks), commit=AsyncMock())
    leader = notifier.Notifier(node, [Receiver(name="chat", level=Severity.INFO, send=AsyncMock())])
    leader._schedulers = {"chat": Scheduler(marks["chat"], Severity.INFO)}
    leader._store.set()
    keeping = asyncio.create_task(leader._keep_marks())
    await let_others_run()
    keeping.cancel()
    assert [call.args[0].marks for call in node.commit.await_args_list] == [marks] * is_first
