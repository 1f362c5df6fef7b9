"""The search for harmless transactions and the keeper of events try again after a failure, with growing pauses."""

from __future__ import annotations

import asyncio
import logging
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raftctl.controller.watchers.applications.scheduled_events import RETRY_SECONDS_MAX, ScheduledEventsWatch
from raftctl.controller.watchers.data.errant import SEARCH_SECONDS, ErrantRepairWatch
from raftctl.mysql.binlog.row_changes import Proof
from raftctl.mysql.connection.errors import AccessDenied
from tests.support.builders.planner_builders import UUIDS, a_replica, a_report, a_state, gtids
from tests.support.builders.watched_mysqld import a_mysqld


def a_context(directory: Path) -> Any:
    log = SimpleNamespace(state=a_state(), listen=lambda _: None)
    context = SimpleNamespace(me="db2", directory=directory, log=log, reports=dict, now=0.0)
    context.clock = lambda: context.now
    return context


def test_a_failed_search_is_repeated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    context, errant = a_context(tmp_path), gtids("B:1")
    seen = a_replica(executed="A:1-100,B:1", server_uuid=UUIDS["B"])
    report = a_report("db2", state=context.log.state, seen=seen)
    watch = ErrantRepairWatch(context, a_mysqld(context, report))
    answers = [None, None, Proof(errant, frozenset({"FLUSH"}))]

    async def prove(_: object) -> Proof | None:
        return answers.pop(0)

    async def scenario() -> None:
        watch.findings(seen)
        assert not await watch.among(errant)
        assert not await watch.among(errant)
        assert len(answers) == 2
        assert errant <= watch.findings(seen).unexamined, "a rebuild waits"
        context.now += SEARCH_SECONDS
        assert not await watch.among(errant)
        assert not errant & watch.findings(seen).unexamined, "but not for ever"
        context.now += SEARCH_SECONDS
        assert await watch.among(errant) == errant

    monkeypatch.setattr(watch, "_prove", prove)
    asyncio.run(scenario())


def test_a_lasting_error_with_events_is_logged_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    context, tried = a_context(tmp_path), []
    keeper = ScheduledEventsWatch(context, a_mysqld(context))

    def refuse() -> None:
        tried.append(context.now)
        raise AccessDenied("no privilege")

    async def scenario() -> None:
        for second in range(200):
            context.now = second
            await keeper._lead()

    monkeypatch.setattr(keeper._session, "open", refuse)
    with caplog.at_level(logging.INFO):
        asyncio.run(scenario())
    assert tried[-1] - tried[-2] == RETRY_SECONDS_MAX
    assert len(caplog.records) == 1
