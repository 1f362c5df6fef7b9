"""Run a base backup or a restore in a new process, and measure its phases and its memory.

The process imports only what a job on a host does: pytest's memory would hide a growth."""

from __future__ import annotations

import contextlib
import pickle
import re
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final

import raftctl.backup.host_process  # noqa: F401 (for its memory)
from raftctl.backup.programs import Child
from raftctl.backup.restoring import restore
from raftctl.backup.saving import base, maintenance
from raftctl.backup.site import Site
from raftctl.cluster.codec import from_json, to_json
from raftctl.member_files.backup import dump_settings, parse_settings
from raftctl.mysql.connection.client import Endpoint, connect
from raftctl.reports.backups import Order
from raftctl.secret import Secret

LONG_SECONDS: Final = 4 * 3600.0


def measured(site: Site, socket: Path, task: Order | restore.Route) -> dict[str, float]:
    """Back up for an order, or restore a route. Return each phase's seconds, `total`, `raftctl_mb` and `restic_mb`."""
    request = pickle.dumps((dump_settings(site.settings), site.scratch, socket, type(task), to_json(task)))
    command = [sys.executable, "-m", __name__]
    done = subprocess.run(command, input=request, stdout=subprocess.PIPE, timeout=LONG_SECONDS, check=True)
    return pickle.loads(done.stdout)


def _peak_mb(pid: int | str) -> float:
    with contextlib.suppress(OSError):
        if found := re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text()):
            return int(found[1]) * 1024 / 1e6
    return 0.0


class _Meter:
    def __init__(self, site: Site) -> None:
        self._seconds: Counter[str] = Counter()
        self._phase, self._since = "preparing", time.monotonic()
        self._restics: list[Child] = []
        self._restic_mb = 0.0
        self._start, site.repository.restic.start = site.repository.restic.start, self._start_restic

    def _start_restic(self, *arguments: str, **streams: Any) -> Child:
        self._restics.append(child := self._start(*arguments, **streams))
        return child

    def progress(self, phase: str, _done: float | None) -> None:
        now = time.monotonic()
        self._seconds[self._phase] += now - self._since
        self._phase, self._since = phase, now
        running = (child.process.pid for child in self._restics if child.process.returncode is None)
        self._restic_mb = max([self._restic_mb, *map(_peak_mb, running)])

    def result(self) -> dict[str, float]:
        self.progress("", None)
        memory = {"raftctl_mb": _peak_mb("self"), "restic_mb": self._restic_mb}
        return {**self._seconds, "total": self._seconds.total(), **memory}


def _serve() -> dict[str, float]:
    settings, scratch, socket, kind, text = pickle.load(sys.stdin.buffer)
    site, task = (
        Site(parse_settings(settings, name="bench"), scratch, SimpleNamespace(node="db1")),
        from_json(text, kind),
    )
    site.connect = lambda: connect(Endpoint(user="root", password=Secret(""), unix_socket=str(socket)), timeout=60.0)
    meter = _Meter(site)
    if isinstance(task, Order):
        link = SimpleNamespace(ask=lambda: task, with_primary=lambda _: task, tell=lambda **_: None, now=time.time)
        base.make_base(site, link, maintenance.own_history(site, link)[1], meter.progress)
        return meter.result()
    aside = site.aside("bench")
    try:
        restore.build(site.repository, task, aside, meter.progress)
        return meter.result()
    finally:
        aside.remove()


if __name__ == "__main__":
    sys.stdout.buffer.write(pickle.dumps(_serve()))
