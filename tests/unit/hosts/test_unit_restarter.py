"""When a silent unit is killed, and when it gets more time."""

from __future__ import annotations

import signal

from raftctl.hosts.services import START_SECONDS, START_SECONDS_MAX, Unit, UnitRestarter


class Services:
    """A unit that runs as process `pid`. `done` records the calls."""

    def __init__(self, pid: int | None) -> None:
        self.pid = pid
        self.done: list[str] = []

    def main_pid(self, unit: Unit, *, timeout: float) -> int | None:
        assert unit is Unit.WATCHDOG
        return self.pid

    def kill(self, unit: Unit, signal_number: int = signal.SIGKILL, *, timeout: float) -> None:
        self.done.append(f"kill {self.pid}")
        self.pid = None

    def start(self, unit: Unit, *, timeout: float) -> None:
        self.done.append("start")
        self.pid = 100

    def is_active(self, unit: Unit, *, timeout: float) -> bool:
        return self.pid is not None

    stop = mask = unmask = start


class Restarted:
    def __init__(self, *, pid: int | None) -> None:
        self.now = 0.0
        self.services = Services(pid)
        self.restarter = UnitRestarter(self.services, Unit.WATCHDOG, clock=lambda: self.now)

    def restart(self, *, silent_pid: int | None, at: float) -> str:
        self.now = at
        return self.restarter.restart(silent_pid=silent_pid, timeout=1.0)


def test_one_that_is_down_is_started() -> None:
    restarted = Restarted(pid=None)
    assert restarted.restart(silent_pid=7, at=0.0) == "was down"
    assert restarted.services.done == ["start"]


def test_one_that_used_to_answer_is_killed() -> None:
    restarted = Restarted(pid=7)
    assert restarted.restart(silent_pid=7, at=0.0) == "hung, and was killed"
    assert restarted.services.done == ["kill 7", "start"]


def test_one_that_has_just_begun_is_left_its_time() -> None:
    restarted = Restarted(pid=8)
    assert restarted.restart(silent_pid=7, at=0.0) == ""
    assert restarted.restart(silent_pid=7, at=START_SECONDS - 1) == ""
    restarted.services.pid = 9
    assert restarted.restart(silent_pid=7, at=START_SECONDS) == ""
    assert restarted.services.done == []


def test_one_that_never_answered_is_killed_when_its_time_is_over() -> None:
    """For example, it listens at an old address."""
    restarted = Restarted(pid=8)
    assert restarted.restart(silent_pid=None, at=0.0) == ""
    assert restarted.restart(silent_pid=None, at=START_SECONDS) == "hung, and was killed"
    assert restarted.services.done == ["kill 8", "start"]
    assert restarted.restart(silent_pid=None, at=START_SECONDS + 3) == ""


def test_one_that_starts_slowly_gets_more_time_each_time() -> None:
    """Otherwise it would never start on a busy host."""
    restarted = Restarted(pid=8)
    at, patience = 0.0, START_SECONDS
    for _ in range(10):
        assert restarted.restart(silent_pid=7, at=at) == ""
        assert restarted.restart(silent_pid=7, at=at + patience - 1) == ""
        at += patience
        assert restarted.restart(silent_pid=7, at=at) == "hung, and was killed"
        restarted.services.pid = int(at)
        patience = min(2 * patience, START_SECONDS_MAX)
    answered = restarted.services.pid
    assert restarted.restart(silent_pid=answered, at=at) == "hung, and was killed"
    assert restarted.restart(silent_pid=answered, at=at) == ""
    assert restarted.restart(silent_pid=answered, at=at + START_SECONDS) == "hung, and was killed"
