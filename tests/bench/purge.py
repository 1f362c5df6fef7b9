"""The longest pause of commits while MySQL purges a quarter of 30 days' binary logs, at 100 GB a day.

The files are small, but have their real number. For raftctl, that is the first month's, which has the most."""

from __future__ import annotations

import itertools
import time
from collections.abc import Iterator
from typing import Final

from raftctl.controller.watchers.binlogs.rotation import SHORT_BYTES, is_due
from tests.bench.choices import Choices
from tests.bench.clusters import System
from tests.bench.production import load
from tests.bench.results import Samples
from tests.bench.sandboxes import as_root, place
from tests.support.waiting import wait_until

MONTH_BYTES: Final = 30 * 100 * 10**9
MYSQL_BYTES: Final = 1 << 30


def file_sizes(*, is_managed: bool) -> Iterator[int]:
    for count in itertools.count(1):
        sizes = range(SHORT_BYTES, MYSQL_BYTES, 1 << 20) if is_managed else ()
        yield next((size for size in sizes if is_due(size, count)), MYSQL_BYTES)


def files_for(total: float, *, is_managed: bool) -> int:
    sums = itertools.accumulate(file_sizes(is_managed=is_managed))
    return next(count for count, written in enumerate(sums, 1) if written >= total)


def pause(system: System, _: Choices) -> Samples:
    files, old = (files_for(total, is_managed=bool(system.stage)) for total in (MONTH_BYTES, MONTH_BYTES / 4))
    primary = system.primary
    with as_root(place(system.sandbox, primary).socket) as conn:
        load.prepare(conn)
        for _file in range(files):
            conn.execute("FLUSH LOCAL BINARY LOGS")
        load.write_log(conn, 2 * SHORT_BYTES >> 20)  # so that the active file invites a rotation
        first_kept = conn.query("SHOW BINARY LOGS")[old]["Log_name"]
        with system.writing() as acknowledged:
            times, began = acknowledged[primary], time.monotonic()
            conn.execute("PURGE BINARY LOGS TO %s", (first_kept,))
            ended = time.monotonic()
            wait_until(lambda: times[-1] > ended + 1, what="writes after the purge", timeout=60)
        assert conn.query("SHOW BINARY LOGS")[0]["Log_name"] == first_kept
    longest = max(later - earlier for earlier, later in itertools.pairwise(times) if later > began)
    return {"pause": [longest], "seconds": [ended - began], "files": [files]}
