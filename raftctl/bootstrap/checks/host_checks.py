"""Check the clock offsets, the free disk space and the kernels, as measured on the hosts. No I/O.

raftctl's decisions do not depend on wall-clock time. But wrong clocks make history, logs and replication
lag misleading. A host also rejects new certificates if it is over a day behind the operator's machine."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from raftctl.bootstrap.checks.finding import Finding, failure, passed, warning
from raftctl.bootstrap.checks.host_facts import HostFacts
from raftctl.bootstrap.checks.measure import ClockOffset, FreeSpace

CLOCKS_APART_SECONDS: Final = 1.0
CLOCK_BEHIND_SECONDS_MAX: Final = 12 * 3600.0
FREE_BYTES_MIN: Final = 64 << 20  # for raftctl, its log, and mysqld's own files at the start
FREE_BYTES_ADVISED: Final = 1 << 30
FREE_SHARE_ADVISED: Final = 0.05
_CLOCK_FIX: Final = "synchronise the clock with chrony or systemd-timesyncd"
_DISK_FIX: Final = "free some space there, or use a larger disk"


def check_hosts(facts: Mapping[str, HostFacts]) -> Iterator[Finding]:
    """Check the clock and the disks of each host that could be measured."""
    clocks = {name: found.measures.clock for name, found in facts.items() if found.measures is not None}
    largest = max(((_data_bytes(found), name) for name, found in facts.items()), default=(0, ""))
    for name, found in facts.items():
        if found.measures_error:
            yield warning(name, "clock", found.measures_error, "check that python3 is installed and works there")
        if found.measures is None:
            continue
        yield _clock(name, found.measures.clock, _median(clocks))
        for space in found.measures.spaces:
            yield _disk(name, space, is_new=found.config is None)
        if found.config is None:
            yield from _space_for_copy(name, found, *largest)


def check_failsafe(found: HostFacts) -> Iterator[Finding]:
    """Check that the kernel of a semi-sync data host can give the failsafe its proof (rule R14)."""
    if found.measures is not None and not found.measures.has_tcp_diag:
        what = "its kernel does not list TCP connections, so a primary here stops writes when most controllers are down"
        yield warning(found.name, "kernel", what, "run `modprobe tcp_diag`, or use a kernel with CONFIG_INET_TCP_DIAG")


def _clock(host: str, clock: ClockOffset, median: ClockOffset) -> Finding:
    if clock.most < -CLOCK_BEHIND_SECONDS_MAX:
        what = f"its clock is {-clock.most / 3600:.0f} hours behind this machine's"
        return failure(host, "clock", f"{what}: certificates created here are not valid there yet", _CLOCK_FIX)
    ahead, behind = clock.least - median.most, median.least - clock.most
    if max(ahead, behind) >= CLOCKS_APART_SECONDS:
        what = f"at least {ahead:.1f} s ahead of" if ahead > 0 else f"at least {behind:.1f} s behind"
        why = "history, logs and lag will be misleading"
        return warning(host, "clock", f"its clock is {what} the other hosts' clocks, so {why}", _CLOCK_FIX)
    apart = max(clock.most - median.least, median.most - clock.least)
    return passed(host, "clock", f"at most {apart:.1f} s from the other hosts' clocks")


def _median(clocks: Mapping[str, ClockOffset]) -> ClockOffset:
    """Return the median clock, with which all other clocks are compared.

    With the median, one wrong clock among three does not make the other two look wrong."""
    ordered = sorted(clocks.values(), key=lambda clock: clock.least + clock.most)
    return ordered[(len(ordered) - 1) // 2]


def _disk(host: str, space: FreeSpace, *, is_new: bool) -> Finding:
    what = f"{size(space.free_bytes)} of {size(space.total_bytes)} are free for {space.path}"
    if space.free_bytes < FREE_BYTES_MIN and is_new:
        return failure(host, "disk", what, _DISK_FIX)
    if space.free_bytes < max(FREE_BYTES_ADVISED, FREE_SHARE_ADVISED * space.total_bytes):
        return warning(host, "disk", what, _DISK_FIX)
    return passed(host, "disk", what)


def _space_for_copy(host: str, found: HostFacts, needed: int, donor: str) -> Iterator[Finding]:
    """Check that a server without data has disk space for a copy of `donor`'s data."""
    if found.measures is None or found.mysql is None or not found.mysql.unused or donor == host:
        return
    datadir = found.mysql.variables.get("datadir")
    free = next((space.free_bytes for space in found.measures.spaces if space.path == datadir), needed)
    if free < needed:
        what = f"{size(free)} are free, but a copy of {donor}'s data needs {size(needed)}"
        yield failure(host, "disk", what, _DISK_FIX)


def _data_bytes(found: HostFacts) -> int:
    return found.mysql.data_bytes if found.mysql is not None and not found.mysql.unused else 0


def size(count: int) -> str:
    """Format a number of bytes: `1.5 GiB`."""
    value = float(count)
    for unit in ("bytes", "KiB", "MiB", "GiB"):
        if value < 1024:
            return f"{value:.0f} {unit}" if value >= 10 or unit == "bytes" else f"{value:.1f} {unit}"
        value /= 1024
    return f"{value:.1f} TiB"
