"""Tell one boot of this host from the next."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

SANDBOX_BOOT: Final = "RAFTCTL_SANDBOX_BOOT"  # a sandbox's hosts share one kernel, so it names their boots itself
_STARTTIME: Final = 19  # in /proc/PID/stat, counted from the field after the program's name


def kernel_boot_id() -> str:
    """Return a text that changes whenever the uptime begins anew."""
    return Path("/proc/sys/kernel/random/boot_id").read_text().strip()


def boot_id() -> str:
    """Return a text that changes whenever this host may have lost its page cache.

    A container has the kernel's id of its machine, but it can start again on storage that was attached anew. So the
    start time of process 1 counts, too."""
    try:
        first = Path("/proc/1/stat").read_text().rpartition(")")[2].split()[_STARTTIME]
    except OSError:  # /proc is mounted with hidepid
        first = ""
    return f"{kernel_boot_id()}/{first}/{os.environ.get(SANDBOX_BOOT, '')}"
