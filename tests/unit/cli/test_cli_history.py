"""`raftctl history`: the table, order, durations, and which member's history is shown."""

from __future__ import annotations

import json
import textwrap
import time

import pytest
from rich.console import Console

from raftctl.cli.commands.history import draw
from raftctl.cluster.state import HistoryEntry
from raftctl.reports.clocks import ClockFacts
from raftctl.status.history import timed
from tests.support.builders.member_facts import healthy, replace

BEGAN = 1_700_000_000_000


def entries() -> list[HistoryEntry]:
    return [
        HistoryEntry(index=3, at_ms=BEGAN - 60_000, kind="init-cluster", epoch=1, by="eve@host", after="db1"),
        HistoryEntry(
            index=7,
            at_ms=BEGAN,
            kind="begin-failover",
            epoch=2,
            by="raftctl",
            why="db1: mysqld died",
            before="db1",
            detail={"cause": "mysqld-dead"},
        ),
        HistoryEntry(
            index=8,
            at_ms=BEGAN + 41,
            kind="promote",
            epoch=2,
            by="raftctl",
            member="db2",
            why="most advanced",
            after="db2",
        ),
        HistoryEntry(
            index=9, at_ms=BEGAN + 65, kind="complete-promotion", epoch=2, by="raftctl", before="db2", after="db2"
        ),
    ]


def test_steps_of_a_change_carry_the_time_since_it_began():
    assert [entry.seconds for entry in timed(entries())] == [None, None, 0.041, 0.065]


def test_a_kind_from_another_release_is_shown_as_it_is():
    screen = Console(width=200)
    with screen.capture() as captured:
        screen.print(draw(timed([HistoryEntry(index=1, at_ms=BEGAN, kind="guard-back", epoch=1, by="db1")]), 200))
    assert captured.get().split()[-3:] == ["guard-back", "1", "db1"]


def test_a_switchover_counts_from_when_the_old_primary_stops():
    """It begins in the old epoch, while the old primary still accepts writes."""
    steps = [
        ("begin-switchover", 2, "db2"),
        ("stop-writes", 3, ""),
        ("promote", 3, "db1"),
        ("opened", 3, "db1"),
        ("rejoined", 3, "db1"),
        ("complete-promotion", 3, "db1"),
    ]
    later = [
        HistoryEntry(index=10 + i, at_ms=BEGAN + 1000 + 10 * i, kind=kind, epoch=epoch, by="raftctl", after=after)
        for i, (kind, epoch, after) in enumerate(steps)
    ]
    seconds = [entry.seconds for entry in timed([*entries(), *later])]
    assert seconds == [None, None, 0.041, 0.065, None, None, 0.01, 0.02, 0.03, 0.04]


def test_clocks_that_disagree_give_no_duration():
    begun, promoted = entries()[1:3]
    late = HistoryEntry(index=7, at_ms=promoted.at_ms + 5, kind=begun.kind, epoch=2, by="raftctl")
    assert timed([late, promoted])[1].seconds is None


def test_table(orders, raftctl, monkeypatch):
    monkeypatch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
    for name in ("db1", "db2", "db3"):
        orders.add(name, {"GET /v1/history": (200, entries())})
    assert stripped(raftctl("history", "--steps").stdout) == textwrap.dedent("""\
        TIME (CET)           EVENT               MEMBER  EPOCH  PRIMARY     TOOK  BY        WHY
        2023-11-14 23:12:20  init-cluster        db1         1  - -> db1          eve@host  the cluster begins
        2023-11-14 23:13:20  begin-failover      db1         2  db1 -> -          raftctl   db1: mysqld died
        2023-11-14 23:13:20  promote             db2         2  - -> db2  0.041s  raftctl   most advanced
        2023-11-14 23:13:20  complete-promotion  db2         2  db2       0.065s  raftctl   the change is complete
    """)


def test_the_reason_stays_on_a_narrow_terminal_and_wraps(orders, raftctl, monkeypatch):
    monkeypatch.setenv("TZ", "UTC")
    begun = replace(entries()[1], why="mysqld of db1 is down: no mysqld listens at its socket")
    orders.add("db1", {"GET /v1/history": (200, [begun, entries()[3]])})
    assert stripped(raftctl("history", "--steps", columns=80).stdout) == textwrap.dedent("""\
        TIME (UTC)           EVENT               MEMBER    TOOK  WHY
        2023-11-14 22:13:20  begin-failover      db1             mysqld of db1 is down:
                                                                 no mysqld listens at
                                                                 its socket
        2023-11-14 22:13:20  complete-promotion  db2     0.065s  the change is complete
    """)


def test_since_counts_from_this_machines_clock_with_a_warning_if_the_cluster_tells_no_time(orders, raftctl):
    now = replace(entries()[0], at_ms=int(time.time() * 1000))
    orders.add("db1", {"GET /v1/history": (200, [*entries(), now])})
    ran = raftctl("history", "--since", "1h", "-o", "json")
    assert len(json.loads(ran.stdout)) == 1
    assert ran.stderr.startswith("warning: ")


def test_since_counts_from_the_clusters_time(orders, raftctl):
    facts = replace(healthy()["db1"], clocks=ClockFacts(now=BEGAN / 1000 + 10, wrong={}, compared=3))
    orders.add("db1", {"GET /v1/history": (200, entries()), "GET /v1/member": (200, facts)})
    ran = raftctl("history", "--since", "30s", "-o", "json")
    assert ([entry["index"] for entry in json.loads(ran.stdout)], ran.stderr) == ([7, 8, 9], "")


def test_a_failover_is_one_line_with_its_cause_and_its_pause(orders, raftctl, monkeypatch):
    monkeypatch.setenv("TZ", "UTC")
    orders.add("db1", {"GET /v1/history": (200, entries())})
    assert stripped(raftctl("history", "-n", "1").stdout) == textwrap.dedent("""\
        TIME (UTC)           EVENT     MEMBER      EPOCH  NO WRITES  BY       WHY
        2023-11-14 22:13:20  failover  db1 -> db2      2     >0.07s  raftctl  db1: mysqld died
    """)


def test_a_window_is_in_local_time_and_shows_an_incident_whole(orders, raftctl, monkeypatch):
    monkeypatch.setenv("TZ", "CST-8")
    orders.add("db1", {"GET /v1/history": (200, entries())})
    window = ("--since", "2023-11-15 06:13", "--until", "2023-11-14T22:13:20.05Z")
    assert [entry["index"] for entry in json.loads(raftctl("history", *window, "-o", "json").stdout)] == [7, 8]
    (line,) = raftctl("history", "--since", "2023-11-15 06:13:20.05").stdout.splitlines()[1:]
    assert line.split()[2:6] == ["failover", "db1", "->", "db2"]


@pytest.mark.parametrize("command", ["history", "logs"])
@pytest.mark.parametrize("window", [("--since", "1h", "--until", "2h"), ("--until", "")], ids=str)
def test_a_bad_window_is_refused_before_anybody_is_asked(orders, raftctl, command, window):
    orders.add_down("db1")
    done = raftctl(command, *window)
    assert (done.returncode, "--until" in done.stderr) == (2, True)


def stripped(text: str) -> str:
    return "".join(line.rstrip() + "\n" for line in text.splitlines())


def test_a_change_of_settings_says_what_was_changed(orders, raftctl):
    detail = {"durability": "majority -> all"}
    change = HistoryEntry(index=9, at_ms=BEGAN, kind="change-settings", epoch=2, by="eve@host", detail=detail)
    orders.add("db1", {"GET /v1/history": (200, [change])})
    assert "eve@host  durability: majority -> all\n" in raftctl("history").stdout


def test_json_has_everything(orders, raftctl):
    for name in ("db1", "db2", "db3"):
        orders.add(name, {"GET /v1/history": (200, entries())})
    found = json.loads(raftctl("history", "-o", "json", "-n", "3").stdout)
    assert [entry["kind"] for entry in found] == ["begin-failover", "promote", "complete-promotion"]
    assert found[0]["at"] == "2023-11-14T22:13:20.000Z"
    assert found[0] | {"at": "", "at_ms": 0} == {
        "index": 7,
        "at": "",
        "at_ms": 0,
        "kind": "begin-failover",
        "epoch": 2,
        "by": "raftctl",
        "member": "",
        "why": "db1: mysqld died",
        "before": "db1",
        "after": "",
        "seconds": None,
        "detail": {"cause": "mysqld-dead"},
    }


def test_freshest_member_wins(orders, raftctl):
    orders.add("db1", {"GET /v1/history": (200, entries()[:1])})
    orders.add("db2", {"GET /v1/history": (200, entries())})
    orders.add("db3", {"GET /v1/history": (200, [])})
    assert len(json.loads(raftctl("history", "-o", "json", "-n", "0").stdout)) == 4


def test_nobody_answers(orders, raftctl):
    for name in ("db1", "db2", "w1"):
        orders.add_down(name)
    done = raftctl("history")
    assert (done.returncode, done.stdout) == (3, "")
    assert "connection refused" in done.stderr


def test_what_a_host_says_does_not_steer_the_terminal(orders, raftctl):
    entry = HistoryEntry(index=9, at_ms=BEGAN, kind="data-damaged", epoch=2, by="db1", why="page \x1b]0;title\x07 7")
    orders.add("db1", {"GET /v1/history": (200, [entry])})
    shown = raftctl("history").stdout
    assert "\x1b" not in shown
    assert r"page \x1b]0;title\x07 7" in shown
