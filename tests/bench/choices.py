"""What a run measures, and for how long."""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping, Sequence
from typing import Final

from tests.bench.names import HAPROXY, VIP
from tests.support.drivers.programs import DRIVERS
from tests.support.drivers.run import THINK_MS

WAYS: Final = (HAPROXY, VIP)
WORKLOADS: Final = ("oltp_write_only", "oltp_read_write")
DISKS: Final = {"local": 0.0, "slow": 0.001}  # the seconds that are added to each fsync
BACKUP_STEPS: Final = ("data", "archive", "outage")
CASES: Final = ("switchover", "killed", "host-lost", "one-behind", "all-behind", "all-slow", "last-write")
SHAPES: Final = ("production", "empty")


@dataclasses.dataclass(frozen=True)
class Choices:
    """The fields are the options of the command. `candidates`: further systems, each with its options for mysqld."""

    rounds: int = 5
    faults: int = 5
    idle_seconds: int = 30
    dead_seconds: int = 60
    seconds: int = 5
    turns: int = 1
    workloads: Sequence[str] = WORKLOADS
    clients: Sequence[int] = (1, 16, 64)
    disks: Sequence[str] = tuple(DISKS)
    candidates: Mapping[str, Mapping[str, str]] = dataclasses.field(default_factory=dict)
    steps: Sequence[str] = BACKUP_STEPS
    gigabytes: Sequence[float] = (0.5, 5.0)
    transactions: int = 15_000
    archive_seconds: int = 60
    drivers: Sequence[str] = tuple(DRIVERS)
    ways: Sequence[str] = WAYS
    switchovers: int = 15
    think_ms: int = THINK_MS
    cases: Sequence[str] = CASES
    shapes: Sequence[str] = SHAPES
    rate: int = 150
    log_megabytes: int = 900
    log_files: int = 1
    behind_seconds: int = 120
    backlog: int = 6000
    witness_megabytes: int = 1000
    minutes: float = 30.0
    work: Sequence[str] = ()


def in_turn[T](names: Sequence[T], number: int) -> list[T]:
    """Return the order for turn `number`: each name is the first equally often."""
    first = number % len(names) if names else 0
    return [*names[first:], *names[:first]]
