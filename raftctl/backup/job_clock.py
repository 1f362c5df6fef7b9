"""The clock by which a job dates what it stores, and decides what is due. It tells the cluster's time.

The controller says when this host booted, and the job adds the uptime. So no step of the host's clock counts."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Final

import msgspec

from raftctl.hosts.boot import kernel_boot_id
from raftctl.member_files.state_file import StateFile


class Booted(msgspec.Struct, frozen=True):
    """The cluster's time `at` which this `boot` began. The file exists only while the host's clock is wrong."""

    boot: str
    at: float


BOOTED: Final = StateFile("cluster-time.json", Booted, names_format=False)


def cluster_time(booted: float | None) -> float:
    """`booted`: as in `Order`. Without it, return the host's time."""
    return round(time.time() if booted is None else booted + time.clock_gettime(time.CLOCK_BOOTTIME), 6)


def remembered_boot(directory: Path) -> float | None:
    """Return an order's `booted`, while the controller with this directory waits for the end of a restore."""
    booted = BOOTED.load(directory)
    return booted.at if booted and booted.boot == kernel_boot_id() else None
