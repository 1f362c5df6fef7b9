"""A replica's transactions that the primary lacks are errant, unless the primary has lost them."""

from __future__ import annotations

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raftctl.cluster.gtid import GTIDSet
from raftctl.controller.watchers.data import errant
from raftctl.reports.facts import MySQLState
from tests.support.builders.planner_builders import a_replica, a_report, a_state, gtids
from tests.support.builders.watched_mysqld import a_mysqld

STATE = a_state(required_gtids=gtids("A:1-50"))


@pytest.mark.parametrize(("held", "found"), [("A:1-100", "B:1"), ("A:1-3", "")], ids=["errant", "lost by the primary"])
async def test_what_the_primary_lacks(held: str, found: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """A restarted controller still knows it."""
    monkeypatch.setattr(errant, "FIRST_SECONDS", 0.0)
    asked, changed = asyncio.Event(), asyncio.Event()

    async def held_by(member: str) -> GTIDSet:
        assert member == "db1"
        asked.set()
        return gtids(held)

    context: Any = SimpleNamespace(
        me="db2",
        log=SimpleNamespace(state=STATE),
        held_by=held_by,
        clock=float,
        history=SimpleNamespace(add=lambda *_: None),
        directory=tmp_path,
    )
    report = a_report("db2", state=STATE, seen=a_replica(executed="A:1-100,B:1"))
    monkeypatch.setattr(errant.ErrantRepairWatch, "among", lambda *_: asyncio.sleep(0, GTIDSet()))
    watch = errant.ErrantWatch(context, a_mysqld(context, report, poke=changed.set))
    task = asyncio.create_task(watch.run())
    async with asyncio.timeout(10):
        await asked.wait()
        if found:
            await changed.wait()
    await asyncio.sleep(0)
    task.cancel()
    assert watch.known == gtids(found)
    restarted = errant.ErrantWatch(context, a_mysqld(context, report))
    assert restarted.known == gtids(found)


async def test_a_primary_has_no_errant_transactions(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """`force-members` may have made it the primary because of them. It must be able to return after a crash."""
    monkeypatch.setattr(errant, "FIRST_SECONDS", 0.0)
    (tmp_path / errant.ERRANT.name).write_text(f'"{gtids("B:1")}"')
    forgotten = asyncio.Event()
    state = a_state(primary="db2")
    context: Any = SimpleNamespace(
        me="db2",
        log=SimpleNamespace(state=state),
        history=SimpleNamespace(add=lambda *_: None),
        directory=tmp_path,
    )
    watch = errant.ErrantWatch(context, a_mysqld(context, a_report("db2", state=state), poke=forgotten.set))
    assert watch.known == gtids("B:1")
    task = asyncio.create_task(watch.run())
    async with asyncio.timeout(10):
        await forgotten.wait()
    task.cancel()
    assert not watch.known


async def test_an_old_state_does_not_empty_the_list(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """After an outage of all hosts, a member may still know itself as the primary."""
    monkeypatch.setattr(errant, "FIRST_SECONDS", 0.0)
    (tmp_path / errant.ERRANT.name).write_text(f'"{gtids("B:1")}"')
    state = a_state(primary="db2")
    report = a_report("db2", state=state, seen=a_replica(), mysql=MySQLState.JOINING)
    context: Any = SimpleNamespace(
        me="db2", log=SimpleNamespace(state=state), history=SimpleNamespace(add=lambda *_: None), directory=tmp_path
    )
    watch = errant.ErrantWatch(context, a_mysqld(context, report))
    await watch.check()
    assert watch.known == gtids("B:1")


@pytest.mark.parametrize("content", [b"", b'"A:1', b'"no GTIDs"', b'"\xff"', b"7"])
def test_a_damaged_file_does_not_stop_the_controller(content: bytes, tmp_path: Path) -> None:
    (tmp_path / errant.ERRANT.name).write_bytes(content)
    context: Any = SimpleNamespace(directory=tmp_path)
    watch = errant.ErrantWatch(context, a_mysqld(context, a_report("db2", state=STATE)))
    assert not watch.known


async def test_other_errant_transactions_are_told_at_once_but_more_of_them_are_not(tmp_path: Path) -> None:
    """After a rebuild, the next comparison may find new ones in the place of the old."""
    told = []
    history = SimpleNamespace(add=lambda _, why: told.append(why))
    context: Any = SimpleNamespace(directory=tmp_path, history=history)
    watch = errant.ErrantWatch(context, a_mysqld(context, a_report("db2", state=STATE)))
    for found, entries in (("B:1", 1), ("B:1-2", 1), ("C:1", 2), ("", 3)):
        await watch._found(gtids(found), "db1")
        assert len(told) == entries
