"""A member acts on its findings about a source at once, and brings them into the log (rule R22)."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from raftctl.cluster import commands as c
from raftctl.cluster.source_findings import Compared, SourceFindings
from raftctl.controller.watchers.sources import findings
from tests.support.builders.finding_members import CHANNEL, SOURCE, Members

CHANGED = SourceFindings("lost")
DIFFERS = Compared(1, ("shop.t",), ())


async def test_a_finding_holds_at_once_and_is_proposed_until_the_log_has_it(tmp_path: Path) -> None:
    members = Members(tmp_path)
    members.has_leader, finder = False, members.start("db1")
    finder.learn(CHANNEL, CHANGED)
    await finder.check()
    assert (finder.known(CHANNEL), members.log.entries) == (CHANGED, [])
    assert finder.pause_seconds is not None
    members.has_leader = True
    await finder.check()
    await finder.check()
    assert (len(members.log.entries), finder.pause_seconds) == (1, None)
    assert [members.start(name).known(CHANNEL) for name in ("db1", "db2")] == [CHANGED, CHANGED]


async def test_a_finding_is_in_no_file_and_no_report(tmp_path: Path) -> None:
    members = Members(tmp_path)
    members.has_leader, finder = False, members.start("db1")
    finder.learn(CHANNEL, CHANGED)
    await finder.check()
    assert (members.files("db1"), finder.report) == ([], {})


async def test_a_finding_about_a_removed_source_is_dropped(tmp_path: Path) -> None:
    members = Members(tmp_path)
    finder = members.start("db1")
    finder.learn(CHANNEL, CHANGED)
    await members.log.propose(c.RemoveSource(name=SOURCE.name))
    await finder.check()
    assert (finder.known(CHANNEL), len(members.log.entries), finder.pause_seconds) == (SourceFindings(), 1, None)


async def test_a_comparison_is_confirmed_only_once_the_log_has_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    members = Members(tmp_path)
    members.has_leader, member = False, members.start("db1")
    running = asyncio.create_task(member.run())
    try:
        with monkeypatch.context() as patch:
            patch.setattr(findings, "COMMIT_SECONDS", 0.0)
            assert not await member.keep_compared(CHANNEL, DIFFERS)
        members.has_leader = True
        member.poke()
        assert await member.keep_compared(CHANNEL, DIFFERS)
        assert members.start("db2").known(CHANNEL).compared == DIFFERS
        assert not await member.keep_compared(CHANNEL, Compared(1, (), ()))  # it has not seen the other one
        assert not await member.keep_compared("another channel", DIFFERS)
    finally:
        running.cancel()
