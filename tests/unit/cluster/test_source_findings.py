"""What the cluster state keeps about a source (rule R22)."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.apply import apply
from raftctl.cluster.codec import pack
from raftctl.cluster.commands import Rejection
from raftctl.cluster.events import Event
from raftctl.cluster.history import ENTRY_BYTES_MAX, HISTORY_LIMIT
from raftctl.cluster.rules.sources import SOURCES_BYTES_MAX, findings_of
from raftctl.cluster.source_findings import NAMES_BYTES_MAX, Compared, SourceFindings, Stamp
from raftctl.cluster.state import ClusterState, OutsideSource, SourceLogin
from raftctl.controller.coordination.messages import rejected
from raftctl.migrations.log import edge
from raftctl.notifications.occurrences import events_after
from raftctl.reports.sources import SourceRecord
from tests.support.builders.apply_builders import a_forced_membership
from tests.support.builders.planner_builders import a_state, applied

TABLES = ("a", "b", "c")
COPIED = SourceFindings(copied=Stamp("uuid:7", 1))
ALL = SourceFindings("lost", COPIED.copied, Compared(2, ("b",), ()))
OLD = OutsideSource("old", "0123abcd", SourceLogin("old", 3306, "move"), server_uuid="theirs")
FOLLOWING = applied(a_state(), c.SetSource(source=OLD))


def learn(found: SourceFindings, source: OutsideSource = OLD) -> c.LearnFindings:
    return c.LearnFindings(member="db1", channel=source.channel, found=found)


def rejection(state: ClusterState, command: c.AnyCommand) -> Rejection | None:
    return apply(state, command, 1)[1].rejection


KNOWING = applied(FOLLOWING, learn(ALL))


def test_a_difference_lasts_until_its_table_is_equal_or_gone() -> None:
    first = Compared().after(TABLES, equal=["a"], differing=["b"])
    assert first == Compared(1, ("b",), ("c",))
    assert first.after(TABLES, equal=["c"], differing=[]) == Compared(2, ("b",), ())
    assert first.after(TABLES, equal=["b"], differing=[]) == Compared(2, (), ("c",))
    assert first.after(["a"], equal=[], differing=[]) == Compared(2, (), ())


def test_a_difference_whose_name_does_not_fit_lasts_until_each_table_is_equal_or_named() -> None:
    tables = [f"shop.{number:060}" for number in range(1000)]
    kept = Compared().after(tables, equal=[], differing=tables).bounded()
    assert (kept.more_differ, kept.unproven) == (True, None)
    assert 0 < len(pack(kept.differing)) <= NAMES_BYTES_MAX
    assert kept.after(tables, equal=kept.differing, differing=[]).bounded().more_differ
    assert kept.after(tables, equal=tables[:-1], differing=tables[-1:]) == Compared(2, (tables[-1],), ())


def test_no_other_finding_clears_a_changed_history() -> None:
    changed = SourceFindings("lost")
    assert changed.merged(COPIED) == COPIED.merged(changed) == SourceFindings("lost", COPIED.copied)
    later = applied(KNOWING, learn(SourceFindings(compared=Compared(3))))
    assert findings_of(later, OLD.channel) == replace(ALL, compared=Compared(3))


@pytest.mark.parametrize(
    "late", [ALL, SourceFindings("again", Stamp("uuid:8", 2)), SourceFindings(compared=Compared(1))]
)
def test_a_finding_that_comes_twice_or_late_changes_nothing(late: SourceFindings) -> None:
    assert rejection(KNOWING, learn(late)) is Rejection.NOTHING_TO_DO


def test_a_finding_about_an_earlier_login_is_stale() -> None:
    assert rejection(FOLLOWING, learn(ALL, replace(OLD, uid="ffffffff"))) is Rejection.STALE


def test_findings_outlast_the_history_a_snapshot_and_force_members() -> None:
    flooded = applied(KNOWING, *[c.Record(kind=Event.HOOK, member="db1", epoch=1)] * HISTORY_LIMIT)
    forced = applied(edge.read_snapshot(edge.write_snapshot(flooded)), a_forced_membership())
    assert findings_of(forced, OLD.channel) == ALL


@pytest.mark.parametrize(
    ("changes", "kept"),
    [
        ({}, ALL),
        ({"server_uuid": "another"}, SourceFindings(compared=ALL.compared)),
        ({"loaded": None}, SourceFindings()),
    ],
    ids=["a new login", "another server", "a new copy"],
)
def test_a_new_channel_gets_the_findings_that_still_hold(changes: dict, kept: SourceFindings) -> None:
    new = replace(OLD, uid="ffffffff", **changes)
    assert findings_of(applied(KNOWING, c.SetSource(source=new, replaces=OLD.uid)), new.channel) == kept


@pytest.mark.parametrize("end", [c.RemoveSource(name="old"), a_forced_membership(is_restore=True)])
def test_findings_end_with_their_source(end: c.AnyCommand) -> None:
    assert applied(KNOWING, end).findings == {}


def test_a_finding_is_one_short_entry_of_the_history_and_no_notification() -> None:
    huge = SourceFindings("x" * 100_000, compared=Compared(1, tuple(map(str, range(100_000)))))
    state = applied(FOLLOWING, learn(huge))
    entry = state.history[-1]
    assert (entry.kind, entry.member, entry.detail) == (Event.LEARN_FINDINGS, "db1", {})
    assert len(pack(entry)) <= ENTRY_BYTES_MAX
    assert events_after(state.history, entry.index - 1, {}) == []


def test_a_source_that_does_not_fit_is_refused_at_its_first_entry_with_advice() -> None:
    def with_authorities(source: OutsideSource, size: int) -> OutsideSource:
        return replace(source, login=replace(source.login, authorities="x" * size))

    large = with_authorities(OLD, SOURCES_BYTES_MAX // 2)
    second = replace(large, name="second", server_uuid="another", loaded=None)
    state = applied(a_state(), c.SetSource(source=large))
    assert rejection(state, c.SetSource(source=second)) is Rejection.SOURCES_TOO_LARGE
    assert rejected(Rejection.SOURCES_TOO_LARGE).hint
    overfull = a_state(sources={"old": large, "second": second})
    ends_its_copy = c.SetSource(source=replace(second, loaded=OLD.loaded), replaces=second.uid)
    assert rejection(overfull, ends_its_copy) is None


def test_a_record_does_not_show_its_password() -> None:
    assert repr(SourceRecord(SourceLogin("old", 1, "move"), "secret", Compared(), "")) == "<SourceRecord of old>"
