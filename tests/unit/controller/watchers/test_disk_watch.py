"""A disk is stalled if a write waits and the device completes no other write either."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftctl.controller.watchers.health.disk import UNCOUNTED_SECONDS, DiskTest, write_block
from tests.support.waiting import wait_until


class Disk:
    """A disk whose writes return on request, and a clock that the test sets."""

    def __init__(self) -> None:
        self.now = 100.0
        self.completed: int | None = 7
        self.synced: list[bool] = []
        self.writing = threading.Event()
        self.may_return = threading.Event()
        self.free = 1 << 30
        self.watch = DiskTest(
            write=self._write,
            completed=lambda _: self.completed,
            free=lambda _: self.free,
            clock=lambda: self.now,
        )

    def _write(self, _: Path, *, sync: bool) -> None:
        self.synced.append(sync)
        self.writing.set()
        self.may_return.wait()

    def check(self, *, after: float = 0.5, executed: object = None) -> float:
        self.now += after
        return self.watch.check([Path("/")], executed=executed)

    def await_full(self) -> None:
        wait_until(lambda: (self.check(after=0.0), self.watch.full)[1] == Path("/"), what="a probe has found no space")

    def begin(self) -> None:
        """Start a write that does not return."""
        self.check()
        assert self.writing.wait(30)
        self.check()


@pytest.fixture
def disk() -> Iterator[Disk]:
    made = Disk()
    yield made
    made.may_return.set()


def test_a_stalled_disk(disk: Disk) -> None:
    disk.begin()
    assert [disk.check() for _ in range(3)] == [0.5, 1.0, 1.5]


def test_a_busy_disk_is_not_stalled(disk: Disk) -> None:
    disk.begin()
    for _ in range(20):
        assert disk.completed
        disk.completed += 1
        assert disk.check() == 0


@pytest.mark.parametrize("executed", ["A:1-5", None], ids=["mysqld answers", "it does not"])
def test_a_device_without_counters_is_stalled_after_a_longer_time(disk: Disk, executed: str | None) -> None:
    disk.completed = None
    disk.begin()
    assert [disk.check(executed=executed) for _ in range(20)] == [0.0] * 20
    assert max(disk.check(executed=executed) for _ in range(20)) >= UNCOUNTED_SECONDS


def test_a_device_without_counters_is_only_busy_while_mysqld_commits(disk: Disk) -> None:
    disk.completed = None
    disk.begin()
    assert {disk.check(executed=f"A:1-{1 + n // 20}") for n in range(200)} == {0.0}


def test_slow_writes_to_several_directories_do_not_add_up() -> None:
    now, began, may_return = 0.0, threading.Semaphore(0), threading.Semaphore(0)

    def write(_: Path, *, sync: bool) -> None:
        began.release()
        may_return.acquire(timeout=30)

    watch, directories = DiskTest(write=write, completed=lambda _: None, clock=lambda: now), [Path("/")] * 3
    watch.check(directories)
    for _ in directories:
        assert began.acquire(timeout=30)
        for _ in range(int(UNCOUNTED_SECONDS) - 1):
            now += 1.0
            assert watch.check(directories, executed="A:1-5") == 0
        may_return.release()


def test_a_long_time_between_two_checks_counts_little(disk: Disk) -> None:
    """This process itself did not run, so the state of the disk was unknown."""
    disk.begin()
    assert disk.check(after=60) == 1.0


def test_a_completed_write_ends_the_stall(disk: Disk) -> None:
    disk.begin()
    assert disk.check() > 0
    disk.may_return.set()
    wait_until(lambda: disk.check(after=0.0) == 0, what="the write has returned")


def test_a_full_disk_counts_as_stalled_until_it_has_space(disk: Disk) -> None:
    disk.free = 0
    disk.may_return.set()
    disk.check()
    disk.await_full()
    waited = [disk.check(after=1.0) for _ in range(5)]
    assert waited == sorted(waited)
    assert waited[-1] >= 4.0
    disk.free = 1 << 30

    def has_space() -> bool:
        return disk.check(after=1.0) == 0.0

    wait_until(has_space, what="a later probe finds space")
    assert disk.watch.full is None


def test_a_disk_that_gets_space_does_not_seem_stalled_for_a_moment(disk: Disk) -> None:
    """The test write may end between `check` and the look at `full`. Seconds without `full` mean a stall."""
    disk.free = 0
    disk.may_return.set()
    disk.check()
    disk.await_full()
    disk.free = 1 << 30
    seen = []
    for _ in range(3):
        others = set(threading.enumerate())
        waited = disk.check(after=1.0)
        for probe in set(threading.enumerate()) - others:
            probe.join(30)
        seen.append((waited > 0, disk.watch.full is not None))
    assert (set(seen), seen[-1]) == ({(True, True), (False, False)}, (False, False))


def test_free_space_without_a_device_is_ignored(disk: Disk) -> None:
    """Some network file systems report no free space."""
    disk.free, disk.completed = 0, None
    disk.may_return.set()
    disk.check()
    wait_until(lambda: disk.check(after=0.0) == 0 and disk.writing.is_set(), what="a probe has written")
    assert disk.watch.full is None


def test_a_test_write_is_synced_only_if_nobody_else_writes(disk: Disk) -> None:
    def has_written(times: int) -> bool:
        disk.check(after=0.0)
        return len(disk.synced) == times

    disk.may_return.set()
    for times, others in enumerate([0, 0, 3, 0], start=1):
        assert disk.completed
        disk.completed += others
        disk.now += 1.0
        wait_until(lambda times=times: has_written(times), what="a test write")
    assert disk.synced == [True, True, False, True]


@pytest.mark.parametrize("sync", [False, True])
def test_a_test_write_leaves_no_file(tmp_path: Path, sync: bool) -> None:
    write_block(tmp_path, sync=sync)
    assert list(tmp_path.iterdir()) == []
