"""A new primary learns the status of each event from an older list and the statements after it."""

from __future__ import annotations

import pytest

from raftctl.mysql.scheduled_events import parse_change
from raftctl.planner.local.scheduled_events import came_after, lacking, may_have_run, statuses
from raftctl.reports.scheduled_events import EventList, EventStatus
from tests.support.builders.planner_builders import UUIDS, gtids

ON, OFF = EventStatus.ENABLED, EventStatus.DISABLED
CREATE = "CREATE DEFINER=`a`@`%` EVENT IF NOT EXISTS e ON SCHEDULE EVERY 1 DAY DO DO 1"


@pytest.mark.parametrize(
    ("statements", "status"),
    [
        ((), OFF),
        (("ALTER EVENT e ENABLE", "ALTER EVENT E DO DO 2"), ON),
        (("ALTER EVENT e ENABLE", "ALTER EVENT e DISABLE ON REPLICA"), EventStatus.REPLICA_SIDE),
        (("ALTER EVENT other.e ENABLE", "ALTER TABLE e ENABLE KEYS"), OFF),
        ((CREATE,), OFF),
        (("DROP DATABASE app", CREATE), ON),
        (("ALTER EVENT e RENAME TO old", CREATE), ON),
        (("DROP EVENT e", "ALTER EVENT runs RENAME TO e"), ON),
        (("DROP EVENT e", "ALTER EVENT unlisted RENAME TO e"), None),
    ],
)
def test_the_status(statements: tuple[str, ...], status: EventStatus | None) -> None:
    known = EventList(events=((("app", "e"), OFF), (("app", "runs"), ON)))
    changes = filter(None, (parse_change(f"use `app`; {statement}") for statement in reversed(statements)))
    assert statuses([("app", "e")], known, changes, ignore_case=False).get(("app", "e")) == status


@pytest.mark.parametrize(
    ("due", "unchanged", "ended", "may"),
    [
        (None, False, 90.0, False),
        (101.0, False, None, False),
        (95.0, False, 90.0, False),
        (85.0, True, 90.0, False),
        (85.0, False, 90.0, True),
        (85.0, False, None, True),
    ],
)
def test_a_one_time_event_never_runs_twice(due: float | None, unchanged: bool, ended: float | None, may: bool) -> None:
    assert may_have_run(due, now=100.0, unchanged=unchanged, primary_ended=ended) == may


@pytest.mark.parametrize(
    ("statement", "is_lacking"),
    [
        ("DROP EVENT other", True),
        ("DROP EVENT e", False),
        ("DROP DATABASE app", False),
        ("ALTER EVENT e RENAME TO f", False),
    ],
)
def test_an_enabled_event_that_the_new_primary_lacks(statement: str, is_lacking: bool) -> None:
    known = EventList(events=((("app", "e"), ON), (("app", "here"), ON), (("app", "off"), OFF)))
    later = filter(None, [parse_change(f"use `app`; {statement}")])
    assert lacking(known, [("app", "here")], later) == ([("app", "e")] if is_lacking else [])


@pytest.mark.parametrize(("listed_by", "expected"), [("A", "A:91-100"), ("B", "A:91-100,B:1")])
def test_its_own_errant_transactions_do_not_make_a_new_primary_doubt_the_list(listed_by, expected) -> None:
    known = EventList(gtids=gtids("A:1-90"), server_uuid=UUIDS[listed_by])
    current = EventList(gtids=gtids("A:1-100,B:1"), server_uuid=UUIDS["B"])
    assert came_after(known, current) == gtids(expected)
