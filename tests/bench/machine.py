"""The machine on which a benchmark runs: its figures mean little without it."""

from __future__ import annotations

import os
import platform
import re
import subprocess
import tempfile
from pathlib import Path


def describe() -> str:
    """Return CPU, memory, disk, kernel and Python in one line. The disk is the one that holds the clusters' files."""
    memory_gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / (1 << 30)
    return (
        f"CPU: {cpu(Path('/proc/cpuinfo').read_text(), cores=len(os.sched_getaffinity(0)))}; "
        f"memory: {memory_gib:.0f} GiB; disk: {disk(Path(tempfile.gettempdir()))}; "
        f"kernel: Linux {platform.release()}; Python {platform.python_version()}"
    )


def cpu(cpuinfo: str, *, cores: int) -> str:
    """Describe the processor from the text of /proc/cpuinfo. On ARM, that text names no model."""
    model = re.search(r"^model name\s*: (.+)$", cpuinfo, re.MULTILINE)
    virtual = " virtual" if re.search(r"\bhypervisor\b", cpuinfo) else ""
    return f"{model[1] if model else platform.machine()}, {cores}{virtual} cores"


def disk(directory: Path) -> str:
    """Return the file system and the device that hold `directory`, with the device's model or driver."""
    command = ["findmnt", "--noheadings", "--output", "FSTYPE,SOURCE", "--target", str(directory)]
    mounts = subprocess.run(command, capture_output=True, text=True, check=True, timeout=10).stdout
    file_system, source = mounts.splitlines()[-1].split(maxsplit=1)  # the last mount hides the others
    number = directory.stat().st_dev
    block = Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}").resolve()
    device = (block.parent if (block / "partition").exists() else block) / "device"
    if (device / "model").exists():
        source += f" ({(device / 'model').read_text().strip()})"
    elif (device / "driver").exists():
        source += f" ({(device / 'driver').resolve().name})"
    return f"{file_system} on {source}"
