"""The part `drivers`: what it counts, and that the manual gives the settings that it measures."""

from __future__ import annotations

import re
import textwrap

import pytest

from tests.bench import drivers, manual_tables, names, page, tables
from tests.bench.results import Run
from tests.support.drivers.programs import DRIVERS
from tests.support.drivers.run import Attempt

SPANS = [(1, 5), (10, 12)]
ATTEMPTS = [
    Attempt(0, 1.5, 0, "done", 1),
    Attempt(2, 2.5, 1, "commit", code="1290"),
    Attempt(2, 3, 2, "commit", code="invalid connection"),
    Attempt(0.5, 4.5, 3, "done", 2),
    Attempt(7, 8, 4, "statement", code="1290"),
    Attempt(10, 11, 5, "connect", code="2002"),
]


@pytest.mark.parametrize("driver", DRIVERS)
def test_the_manual_has_the_settings_of_the_program(driver: str) -> None:
    (settings,) = re.findall(r"documented settings\n(.*?\n)\s*(?://|#) end\n", DRIVERS[driver].source, re.DOTALL)
    manual = (page.ROOT / "docs/operate/applications.md").read_text()
    assert textwrap.dedent(settings) in re.findall(r"^```\w*\n(.*?)^```", manual, re.DOTALL | re.MULTILINE)


def test_a_line_is_a_commit_or_an_error() -> None:
    assert Attempt.parse("0 1500000000 0 done 1") == ATTEMPTS[0]
    assert Attempt.parse("2000000000 3000000000 2 commit invalid connection") == ATTEMPTS[2]


def test_a_late_error_counts_and_no_error_ends_a_pause() -> None:
    found = drivers.figures(ATTEMPTS, SPANS)
    assert [found[key] for key in ("errors", "read_only", "refused", "in_doubt")] == [[3, 1], [2, 0], [0, 1], [1, 0]]
    assert (found["pause"], found["wait"]) == ([3, 2], [4, 1])


def test_a_row_compares_with_the_earlier_release() -> None:
    run = Run("a laptop", "a test")
    for system, found in (
        (names.WITH_VIP, drivers.figures(ATTEMPTS[:1], [(1, 2)]) | {"lost": [0]}),
        (names.EARLIER, drivers.figures(ATTEMPTS, SPANS) | {"lost": [7]}),
    ):
        run.add(system, {f"go vip {key}": samples for key, samples in found.items()})
    (row,) = tables.drivers([run]).replace("*", "").splitlines()[2:]
    assert row.strip("| ").split(" | ")[2:] == [
        "none (1290: 2, invalid connection: 1, 2002: 1)",
        *("0.0 (12.5)", "0 (2)", "0 (1)", "0 (1)", "0 (7)"),
        *("1500 / 1500 (2500 / 4000)", "500 / 500 (2500 / 3000)", "0.20"),
    ]


def test_the_manual_adds_the_drivers_of_this_release_up() -> None:
    run = Run("a laptop", "a test")
    found = drivers.figures(ATTEMPTS, SPANS) | {"lost": [7]}
    for system in (names.WITH_VIP, names.EARLIER):
        run.add(system, {f"{driver} vip {key}": samples for driver in DRIVERS for key, samples in found.items()})
    rows = manual_tables.drivers([run]).splitlines()[2:]
    assert [row.split(" | ")[2] for row in rows] == [*["12.5"] * 5, "2500 / 3000", "2500 / 4000", "10", "5", "5", "35"]
