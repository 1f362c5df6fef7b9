"""The history as one line for each operation or incident."""

from __future__ import annotations

import random

import pytest

from raftctl.cluster.events import Event, Severity
from raftctl.cluster.state import HistoryEntry
from raftctl.status.episodes import episodes_in

FAILOVER = "0 begin-failover -, 1 promote db2, 2 opened db2, 2 complete-promotion -"
REBUILD = "0 begin-rebuild db3, 1 lockout db3, 2 rebuild-started db3"


def history(text: str) -> list[HistoryEntry]:
    """Each entry is: seconds, kind, member or `-`, and details that are true. db1 is the first primary."""
    entries, primary, epoch = [], "db1", 1
    for index, words in enumerate(text.split(", ")):
        seconds, kind, member, *details = words.split()
        before, stops = primary, kind in ("begin-failover", "stop-writes")
        primary = "" if stops else member if kind in ("promote", "group-elected", "abort-switchover") else primary
        epoch += stops
        about = (member.strip("-"), f"why-{index}", before, primary, dict.fromkeys(details, True))
        entries.append(HistoryEntry(index, 1000 * int(seconds), kind, epoch, "raftctl", *about))
    return entries


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (f"{FAILOVER}, 9 fenced db1, 9 admit db1, 9 grow-sync-set db1", ["failover, db1 -> db2, >2.00s"]),
        (
            f"{FAILOVER}, 3 hook db2 failed, 5 lockout db3, 6 shrink-sync-set db3, 900 admit db1, 901 rejoined db1",
            ["failover, db1 -> db2, >2.00s", "hook, db2", "replica-out, db3", "replica-back, db1"],
        ),
        (
            "0 begin-switchover db2, 5 stop-writes -, 6 begin-failover -, 7 promote db3, 8 opened db3",
            ["failover, db1 -> db3, 3.00s"],
        ),
        ("0 begin-switchover db2, 5 abort-switchover db1", ["switchover, db1"]),
        ("0 begin-failover -, 1 pause -", ["failover, db1 -> ?, ongoing", "pause"]),
        ("0 pause -, 1 held-back db1, 5 held-back db1", ["pause", "held-back, db1"]),
        ("0 group-elected db2", ["election, db1 -> db2, unknown"]),
        (
            f"{REBUILD}, 500 lockout db2, 9000 rebuilt db3, 9001 complete-rebuild db3, 9010 lockout db3",
            ["rebuild, db3", "replica-out, db2", "replica-out, db3"],
        ),
        ("0 set-member db3 priority, 1 lockout db3", ["set-member, db3", "replica-out, db3"]),
        ("0 change-settings -, 1 change-timers -, 2 change-acks -", ["change-settings"]),
    ],
)
def test_lines(text, expected):
    found = episodes_in(history(text))
    assert [", ".join(filter(None, (one.title, one.member, one.pause))) for one in found] == expected


def test_a_line_has_the_cause_and_names_what_went_wrong():
    (one,) = episodes_in(history(f"{FAILOVER}, 9 unacknowledged-removed db1, 12 grow-sync-set db1"))
    assert one.why == "why-0; db1 (unacknowledged-removed): why-4; db1 was in the sync set after 12 s"


@pytest.mark.parametrize("seed", range(5))
def test_no_entry_is_lost_and_none_that_is_critical_is_hidden(seed):
    draw = random.Random(seed)
    kinds = [*Event, *["begin-failover", "promote", "complete-promotion", "lockout", "of-another-release"] * 5]
    entries = history(", ".join(f"{9 * at} {draw.choice(kinds)} db{draw.randint(1, 3)}" for at in range(500)))
    found = episodes_in(entries)
    assert sorted(entry.index for one in found for entry in one.entries) == list(range(500))
    for one in found:
        critical = [entry for entry in one.entries if Event(entry.kind).severity is Severity.CRITICAL]
        assert {entry.why for entry in critical} <= set(one.why.split("; "))
