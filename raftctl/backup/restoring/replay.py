"""Give transactions of a segment to the parallel applier of a copy's mysqld, as a relay log with nothing else in it."""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import IO, Final

from raftctl.backup.programs import in_memory, require_room
from raftctl.backup.restoring.lacking_rows import LackingRows
from raftctl.backup.scratch_server import ScratchServer
from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import RefusedError
from raftctl.mysql import copies
from raftctl.mysql.binlog.segments import copy_from_segment
from raftctl.mysql.connection.client import Connection

MEMORY_RESERVE_BYTES: Final = 128 << 20
# After a crash the copy is built anew, so nothing has to be durable before the shutdown.
_REPLAYING: Final = (
    *("--server-id=4294967295", "--innodb-flush-log-at-trx-commit=0", "--innodb-doublewrite=OFF"),
    *("--loose-replica-parallel-type=LOGICAL_CLOCK", "--replica-preserve-commit-order=OFF"),
    *copies.WITHOUT_LIMITS,
    *("--performance-schema-instrument=%=OFF", "--innodb-log-writer-threads=OFF"),
)


def free_memory_bytes() -> int:
    found = re.search(r"MemAvailable: *(\d+)", Path("/proc/meminfo").read_text())
    return int(found[1]) << 10 if found else 0


def options_for(data_bytes: int, log_bytes: int) -> list[str]:
    """A member's mysqld may run on this host: take a quarter of the memory that is left."""
    pool = max(min(free_memory_bytes() // 4, data_bytes + log_bytes, 64 * log_bytes), 128 << 20)
    return [
        *_REPLAYING,
        f"--innodb-buffer-pool-size={pool}",
        f"--loose-innodb-redo-log-capacity={min(max(2 * log_bytes, 100 << 20), 1 << 30)}",
        f"--replica-parallel-workers={min(2 * (os.cpu_count() or 1), 16)}",
    ]


class Replay:
    """Calls raise RaftctlError, MalformedEvent and OSError. `lacking` follows what is replayed."""

    def __init__(self, aside: ScratchServer, conn: Connection, lacking: LackingRows, memory: IO[bytes] | None) -> None:
        self.conn, self._aside, self._lacking, self._memory = conn, aside, lacking, memory
        self._relay_log = aside.data / f"relay-{copies.CHANNEL}.000001"

    def apply(self, segment: IO[bytes], gtids: GTIDSet, tick: Callable[[int], object]) -> None:
        """`tick` gets the number of transactions that are left."""
        assert self._aside.server is not None
        later = gtids.count()
        for run in self._lacking.runs(segment, gtids):
            with self._new_relay_log(segment.seek(0, os.SEEK_END)) as out:
                if missing := run.gtids - copy_from_segment(segment, out, run.gtids):
                    raise RefusedError(f"a segment of the archive lacks {missing}", reason="archive-gap")
            copies.begin_replay(self.conn, self._relay_log.name, forgives=run.forgives)
            later -= run.gtids.count()
            for _ in self._aside.server.watch(copies.LONG_SECONDS, every=0.0):
                left = copies.left_to_replay(self.conn, run.gtids, wait_seconds=0.5).count()
                tick(later + left)
                require_room(self._aside.directory)
                if not left:
                    break
            copies.end_replay(self.conn)

    @contextlib.contextmanager
    def _new_relay_log(self, size: int) -> Iterator[IO[bytes]]:
        with self._aside.new_file(self._relay_log.with_suffix(".index")) as index:
            index.write(f"./{self._relay_log.name}\n".encode())
        if self._memory is None:
            require_room(self._aside.directory, size)
            with self._aside.new_file(self._relay_log) as file:
                yield file
            return
        self._memory.seek(0)
        self._memory.truncate()
        if (free := free_memory_bytes()) < size + MEMORY_RESERVE_BYTES:
            text = f"encrypted events are replayed from memory: that needs {size >> 20} MiB, and {free >> 20} are free"
            raise RefusedError(text, reason="no-memory", hint="use a host with more free memory")
        with self._aside.as_owner():
            self._relay_log.unlink(missing_ok=True)
            self._relay_log.symlink_to(f"/proc/self/fd/{self._memory.fileno()}")
        yield self._memory
        self._memory.flush()


@contextlib.contextmanager
def replaying(
    aside: ScratchServer, options: Sequence[str], lacking: LackingRows, *, is_secret: bool
) -> Iterator[Replay]:
    """Run the copy's mysqld. `is_secret`: the events are encrypted on the members, so keep the relay log in memory.

    mysqld reads that file under a descriptor that it inherits. SELinux may take it away; the file is then on disk."""
    with (
        in_memory() if is_secret else contextlib.nullcontext() as memory,
        aside.running(options, inherits=[memory.fileno()] if memory else []) as conn,
    ):
        lacking.folds = copies.folds_names(conn)
        lacking.add(table for table in copies.tables(conn) if table.engine == "MEMORY")
        yield Replay(aside, conn, lacking, memory if memory and _has_inherited(conn, memory) else None)


def _has_inherited(conn: Connection, file: IO[bytes]) -> bool:
    try:
        return os.path.samestat(Path(f"/proc/{conn.server_pid()}/fd/{file.fileno()}").stat(), os.fstat(file.fileno()))
    except OSError:  # only root may look at a mysqld that has file capabilities
        return True
