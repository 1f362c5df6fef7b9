"""Faults of a backup repository that is a directory, and the jobs that use it."""

from __future__ import annotations

import contextlib
import fcntl
import signal
from collections.abc import Callable, Iterator
from pathlib import Path

from raftctl.errors import HostError
from raftctl.reports.backups import Duty
from raftctl.sandbox.host import SandboxHost
from raftctl.waiting import retry


@contextlib.contextmanager
def hanging(repository: Path) -> Iterator[Callable[[], bool]]:
    """Whoever opens it waits in the kernel, and can be killed, as with a silent NFS server. Yields whether one waits.

    This is a lease on restic's `config`. Linux ends it after fs.lease-break-time, usually 45 s."""
    with (repository / "config").open("rb") as file:
        fcntl.fcntl(file, fcntl.F_SETSIG, signal.SIGURG)  # SIGIO would end this process
        try:
            retry(lambda: fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK), BlockingIOError, timeout=5.0)
        except BlockingIOError:
            raise HostError("a frozen restic has the repository open") from None
        yield lambda: fcntl.fcntl(file, fcntl.F_GETLEASE) != fcntl.F_WRLCK


@contextlib.contextmanager
def away(link: Path) -> Iterator[None]:
    """Every access through this symbolic link fails, also that of a restic which is half done."""

    def point_to(target: Path) -> None:
        (new := link.with_suffix(".new")).symlink_to(target)
        new.replace(link)

    before = link.readlink()
    point_to(Path("/dev/null"))
    try:
        yield
    finally:
        point_to(before)


def job_processes(host: SandboxHost, duty: Duty) -> dict[int, str]:
    """Return the names of the job and of the programs that it runs now, by process id. The job comes first."""
    found: dict[int, str] = {}
    for pid in host.pids():
        with contextlib.suppress(OSError):
            name, _, rest = Path(f"/proc/{pid}/stat").read_text().partition("(")[2].rpartition(")")
            if int(rest.split()[1]) in found or f"\0backup-{duty}\0" in Path(f"/proc/{pid}/cmdline").read_text():
                found[pid] = name
    return found
