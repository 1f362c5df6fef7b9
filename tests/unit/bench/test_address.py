"""The part `address`: what it counts, and how the page shows it."""

from __future__ import annotations

import asyncio
import contextlib
import socket

from tests.bench import address, names, parts, tables
from tests.bench.application import Write, hanging
from tests.bench.choices import Choices
from tests.bench.results import Run

WRITES = [Write(1.0, "db1"), Write(2.0, "db1"), Write(2.5, "db2"), Write(3.0, "db2")]


def measured() -> Run:
    run = Run("a laptop", "a test")
    run.add(names.WITH_VIP, {"killed direct": [0.1, 0.2, 0.9], "killed vip": [0.11, 0.5, 0.92]})
    run.add(names.WITH_VIP, {"killed haproxy": [0.095, 0.195, 0.895], "killed searching": [0.25]})
    run.add(names.WITH_VIP, {"dead vip": [0.05], "dead_errors vip": [0], "dead_seconds": [60]})
    run.add(names.WITH_VIP, {"opened": [500, 500], "hanging vip": [0, 0], "hanging haproxy": [1, 2]})
    return run


def rows(table: str) -> list[list[str]]:
    return [[cell.strip() for cell in line.split("|")[1:-1]] for line in table.splitlines()[2:]]


def test_an_outage_ends_with_a_write_on_another_member() -> None:
    assert address.outage(WRITES, "db1") == 0.5
    assert address.outage(WRITES[:2], "db1") is None


def test_writes_that_never_resume_are_a_pause() -> None:
    assert [address.longest_pause(WRITES, 0.5, until) for until in (3.5, 60.0)] == [1.0, 57.0]


def test_differences_are_formed_within_a_fault() -> None:
    assert rows(tables.address([measured()]))[0][-2:] == ["+20", "-5"]  # the medians differ by 300 ms


def test_each_address_is_divided_by_the_client_that_searches() -> None:
    assert [row[3] for row in rows(tables.new_login([measured()]))] == ["2.00", "0.78"]


def test_errors_pauses_and_hanging_connections_are_shown() -> None:
    found = rows(tables.address_errors([measured()]))
    assert [row[2:] for row in found] == [["**0.050**", ""], ["**0**", ""], ["**0**", "**3**"]]
    assert ("60 s" in found[0][0], "1,000" in found[2][0]) == (True, True)


def test_some_steps_run_in_the_first_round_only(monkeypatch) -> None:
    part = parts.Part((names.WITH_VIP,), (lambda *_: {"each": [1]},), once=(lambda *_: {"once": [1]},))
    monkeypatch.setitem(parts.PARTS, parts.ADDRESS, part)
    monkeypatch.setattr(parts, "START", {names.WITH_VIP: contextlib.nullcontext})
    found = parts.measure({parts.ADDRESS: Run("", "")}, {parts.ADDRESS: [names.WITH_VIP]}, Choices(rounds=2), set())
    assert [key for _, _, samples in found for key in samples] == ["each", "once", "each"]


def test_only_a_connection_without_any_answer_hangs() -> None:
    faults = []
    with socket.create_server(("127.0.0.1", 0)) as silent, socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        places = {"silent": silent.getsockname(), "refusing": refusing.getsockname()}
        found = asyncio.run(hanging(places, 3, lambda: faults.append(1), seconds=2.0))
    assert (found, faults) == ({"silent": 3, "refusing": 0}, [1])
