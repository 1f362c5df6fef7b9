"""The sandbox's faults hit a whole zone, also one that it got by `member set`."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator

import pytest

from raftctl.sandbox.distribution import MySQLDistribution
from tests.support.program import run_program
from tests.support.sandboxes import mysqld_pid
from tests.support.stage import CALM, Stage, start_stage

pytestmark = [pytest.mark.mysql, pytest.mark.netns]

ZONES = {"db1": "a", "w1": "a", "w2": "b"}


@pytest.fixture(scope="module")
def stage(distribution: MySQLDistribution) -> Iterator[Stage]:
    with start_stage(nodes=1, witnesses=2, settings=CALM) as made:
        for name, zone in ZONES.items():
            done = made.raftctl("member", "set", name, f"zone={zone}", "--yes")
            assert done.returncode == 0, done
        yield made


def run(stage: Stage, command: str) -> None:
    verb, *arguments = command.split()
    done = run_program("sandbox", verb, str(stage.sandbox.directory), *arguments, timeout=150)
    assert done.returncode == 0, done


def running(stage: Stage) -> list[str]:
    return [host.name for host in map(stage.sandbox.host, ZONES) if host.is_on() and not host.is_frozen()]


def dropped(stage: Stage) -> set[str]:
    """Return the directions in which the kernel loses packets."""
    network, found = stage.sandbox.layout.network(), set()
    assert network
    for sender in ZONES:
        command = ["ip", "-n", network.namespace(sender), "neigh", "show", "nud", "permanent"]
        words = subprocess.run(command, capture_output=True, text=True, timeout=30, check=True).stdout.split()
        found |= {f"{sender}>{receiver}" for receiver in ZONES if network.address(receiver) in words}
    return found


@pytest.mark.parametrize(
    ("flags", "directions"),
    [
        ("--zone a", {"db1>w2", "w1>w2", "w2>db1", "w2>w1"}),
        ("--zone a --one-way", {"db1>w2", "w1>w2"}),
        ("--zone b --zone a --one-way", {"w2>db1", "w2>w1"}),
    ],
)
def test_a_zone_that_is_cut_off_stays_connected_inside(stage: Stage, flags: str, directions: set[str]) -> None:
    run(stage, f"partition {flags}")
    assert dropped(stage) == directions
    run(stage, "heal")


def test_a_zone_fails_and_returns_even_if_no_controller_answers(stage: Stage) -> None:
    run(stage, "kill --zone a mysqld --no-restart")  # its witness has none
    assert mysqld_pid(stage.sandbox, "db1") is None
    for command, left in [
        ("freeze --zone a", ["w2"]),
        ("thaw --zone a", ["db1", "w1", "w2"]),
        ("kill --zone a", ["w2"]),
        ("stop --zone b", []),
        ("down", []),
        ("start --zone a", ["db1", "w1"]),
        ("up", ["db1", "w1", "w2"]),
    ]:
        run(stage, command)
        assert running(stage) == left, command
    assert {row.name: row.zone for row in stage.wait_healthy().members} == ZONES
