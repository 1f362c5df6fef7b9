"""Rules R15 and R22: when a primary applies a source's backlog, and when it fetches it again."""

from __future__ import annotations

import errno
from types import SimpleNamespace
from unittest import mock

import pytest
from msgspec.structs import replace

from raftctl.controller.mysqld import executor as executing
from raftctl.controller.watchers.sources import backlog
from raftctl.controller.watchers.sources.backlog import BacklogWatch
from raftctl.controller.watchers.sources.passwords import SourceWatch
from raftctl.planner.local.circumstances import ProbeResult
from raftctl.reports.sources import SourceFacts
from tests.support.builders.planner_builders import a_source, gtids
from tests.unit.controller.test_executor import a_new_controller
from tests.unit.planner.local.test_sources import APPLY, BEHIND, FOLLOW, FORGET, KNOWN, OLD, STEADY, actions

WHOLE, DOWN = SourceFacts(executed=gtids("C:1-20")), SourceFacts(error="down")
PURGED, SHORTER = replace(WHOLE, purged=gtids("C:1-12")), SourceFacts(executed=gtids("C:1-6"))
FAILED = replace(BEHIND, applier_error="unreadable relay log")


class Member:
    """db1, whose channel has received C:1-9. `answer` is the source's."""

    def __init__(self, directory, monkeypatch):
        self.answer, self.has_room = DOWN, True
        self.others = mock.Mock(backlog=gtids(""), keep_backlog=self._copy)
        self.mysqld = mock.Mock(confirmed=True, watcher=lambda _: self.others)
        self.context = SimpleNamespace(me="db1", directory=directory, log=SimpleNamespace(state=STEADY))
        monkeypatch.setattr(backlog, "survey", lambda *_, **__: self.answer)
        monkeypatch.setattr(backlog, "Session", mock.MagicMock())
        monkeypatch.setattr(backlog.relay_log, "locate", mock.Mock())
        self.mysqld.files = None
        self.restart()

    def _copy(self, _logs, _channel, transactions, _why, *, is_precaution):
        if not self.has_room:
            raise OSError(errno.ENOSPC, "No space left on device")
        self.others.backlog |= transactions

    def restart(self):
        self.watch = BacklogWatch(self.context, self.mysqld)

    def sees(self, primary, applied, channel=BEHIND):
        self.context.log.state = replace(STEADY, primary=primary)
        seen = replace(a_source(sources=(channel,)), gtid_executed=gtids(f"A:1-100,{applied}"))
        self.mysqld.last_probe = ProbeResult(1, seen)
        self.watch.decided()

    def plan(self):
        probe = self.mysqld.last_probe
        known = self.watch.add_facts(KNOWN, probe)
        facts = {name: getattr(known, name) for name in ("kept_backlog", "spare_backlog", "unchecked_sources")}
        answering = frozenset() if self.answer.error else KNOWN.answering_sources
        return actions(STEADY, probe.observation, answering_sources=answering, **facts)


@pytest.fixture
def member(tmp_path, monkeypatch):
    return Member(tmp_path, monkeypatch)


@pytest.mark.parametrize("channel", [BEHIND, FAILED])
async def test_a_returning_primary_applies_the_kept_backlog_that_the_source_has_purged(member, channel):
    member.sees("db2", "C:1-3", channel)
    await member.watch.check()
    assert member.others.backlog == gtids("C:4-9")
    member.answer = PURGED
    member.sees("db1", "C:1-3", channel)
    await member.watch.check()
    assert member.plan() == (FOLLOW,)


@pytest.mark.parametrize("has_room", [True, False])
@pytest.mark.parametrize(("answer", "expected"), [(WHOLE, (FORGET, FOLLOW)), (PURGED, (FOLLOW,)), (DOWN, (APPLY,))])
async def test_a_damaged_relay_log_goes_only_if_the_source_has_it(member, has_room, answer, expected):
    member.answer, member.has_room = answer, has_room
    member.sees("db1", "C:1-3", FAILED)
    await member.watch.check()
    assert (member.plan(), bool(member.others.backlog)) == (expected, has_room)
    assert bool(member.watch.uncopied) == (not has_room and answer is not WHOLE)


async def test_a_backlog_is_spare_only_while_the_source_has_it(member):
    member.sees("db1", "C:1-3", FAILED)
    for member.answer, spare in ((WHOLE, "C:4-9"), (DOWN, "")):
        await member.watch.check()
        assert member.watch.spare == gtids(spare)


@pytest.mark.parametrize(
    ("answer", "has_room", "expected"),
    [
        (WHOLE, True, (FORGET, FOLLOW)),
        (WHOLE, False, (FORGET, FOLLOW)),
        (SHORTER, True, (FORGET, FOLLOW)),
        (SHORTER, False, ()),
        (PURGED, True, (FOLLOW,)),
        (DOWN, True, (APPLY,)),
    ],
)
async def test_a_backlog_that_another_primary_has_overtaken_is_kept_and_fetched_again(
    member, answer, has_room, expected
):
    member.answer, member.has_room = answer, has_room
    member.sees("db2", "C:1-3")
    await member.watch.check()
    member.restart()
    member.sees("db1", "C:1-6")
    assert member.plan() == (), "the source has not been asked yet"
    await member.watch.check()
    assert (member.plan(), gtids("C:7-9") <= member.others.backlog) == (expected, has_room)


async def test_a_primarys_own_applier_overtakes_nothing(member):
    member.answer = WHOLE
    for applied, channel in (("C:1-3", BEHIND), ("C:1-4", replace(BEHIND, applies=True)), ("C:1-6", BEHIND)):
        member.sees("db1", applied, channel)
        await member.watch.check()
    assert (member.plan(), member.others.backlog) == ((FOLLOW,), gtids(""))


def test_the_gate_learns_what_the_source_has(tmp_path, monkeypatch):
    monkeypatch.setattr(executing.source_channel, "forget", forget := mock.Mock())
    executor = a_new_controller(tmp_path, STEADY)
    executor._spare_backlog = lambda: gtids("C:4-9")
    executor._for_sources(None, FORGET)
    forget.assert_called_once_with(None, OLD.channel, gtids("C:4-9"))


@pytest.mark.parametrize(("primary", "errors"), [("db1", {}), ("db3", {OLD.channel: ""})])
def test_a_new_primary_asks_the_source_again(member, primary, errors):
    watch = SourceWatch(member.context, member.mysqld)
    member.mysqld.memory.report.observation = None
    member.sees("db2", "C:1")
    watch.decided()
    watch.errors, watch.poke = {OLD.channel: ""}, mock.Mock()
    member.sees(primary, "C:1")
    watch.decided()
    assert (watch.errors, watch.poke.called) == (errors, True)
