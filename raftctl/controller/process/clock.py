"""The clock for leases, elections and timeouts. Standard library only.

It never goes back, and unlike CLOCK_MONOTONIC it also runs while the host is suspended
(https://www.kernel.org/doc/html/latest/core-api/timekeeping.html). So after a suspend, a primary sees whether its
lease has expired. If a hypervisor pauses the virtual machine, no clock shows the pause;
see docs/understand/safety.md."""

from __future__ import annotations

import time


def now() -> float:
    """Return the seconds since boot. All processes of a host get the same time."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)
