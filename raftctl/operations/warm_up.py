"""`switchover --warm`: the candidate reads the pages that the primary has used last. Raises RaftctlError."""

from __future__ import annotations

import math
import posixpath
from typing import Final

from raftctl.client.mysql_login import log_in, own_endpoint
from raftctl.errors import RaftctlError, RefusedError
from raftctl.hosts.base import python_command
from raftctl.hosts.programs import program_source
from raftctl.hosts.reach import reach
from raftctl.inventory.model import ClusterInventory
from raftctl.member_files.config import load_secrets
from raftctl.mysql import buffer_pool
from raftctl.runner.steps import Progress
from raftctl.waiting import Deadline

# Of the candidate's pool. The difference is room for the pages that its applier reads meanwhile.
_LOADED_PERCENT, _OLD_PERCENT = 75, 95
_FILE: Final = "ib_buffer_pool"
_COPY_SECONDS: Final = 300.0
_COPY: Final = program_source("copy_pool_dump")


class _Server:
    def __init__(self, cluster: ClusterInventory, name: str) -> None:
        self.name, host = name, cluster.host(name)
        self._host, self._endpoint = reach(host), own_endpoint(host, load_secrets(cluster.credentials / "secrets.json"))
        with log_in(self._endpoint) as conn:
            self.pool, self.tablespaces = buffer_pool.describe(conn), buffer_pool.tablespaces(conn)
            if buffer_pool.is_busy(conn):
                raise RefusedError(
                    f"{name} is loading or dumping its buffer pool", reason="cannot-warm", hint="wait, or omit --warm"
                )
        if posixpath.basename(self.pool.dump_path) != _FILE:
            raise RefusedError(
                f"{name}: innodb_buffer_pool_filename is not {_FILE}",
                reason="cannot-warm",
                hint="reset it, or omit --warm",
            )

    def run(self, job: buffer_pool.Job, percent: int, deadline: Deadline, progress: Progress) -> None:
        with log_in(self._endpoint) as conn:
            before = buffer_pool.share(conn, job)
            try:
                for status in buffer_pool.run(conn, job, percent):
                    progress(f"{self.name}: {status}")
                    if deadline.has_passed:
                        raise RaftctlError(f"{self.name}: the buffer pool {job} takes too long", hint="raise --timeout")
            finally:
                self._end(job, before)

    def _end(self, job: buffer_pool.Job, percent: int) -> None:
        try:
            with log_in(self._endpoint) as conn:  # Ctrl-C may have broken the job's session
                buffer_pool.end(conn, job, percent)
        except RaftctlError as error:
            error.add_note(f"on {self.name}, set {buffer_pool.SHARES[job]} back to {percent}")
            raise

    def copy(self, direction: str, data: bytes = b"") -> bytes:
        command = python_command(self._host.python, _COPY, posixpath.dirname(self.pool.dump_path), direction)
        return self._host.run(command, data=data, timeout=_COPY_SECONDS).stdout


class WarmUp:
    def __init__(self, cluster: ClusterInventory, primary: str, candidate: str) -> None:
        self._source, self._target = _Server(cluster, primary), _Server(cluster, candidate)
        self.plan = (
            f"{candidate} first loads the pages that {primary} has used last, with innodb_old_blocks_pct = "
            f"{_OLD_PERCENT}: under writes, at most {self._target.pool.io_capacity} a second (innodb_io_capacity)"
        )

    def run(self, timeout: float | None, progress: Progress) -> None:
        """Without `timeout`, wait as long as MySQL makes progress."""
        source, target, deadline = self._source, self._target, Deadline(timeout or math.inf)
        percent = math.ceil(_LOADED_PERCENT * target.pool.size_bytes / source.pool.size_bytes)
        source.run("dump", min(percent, 100), deadline, progress)
        target.run("dump", _LOADED_PERCENT, deadline, progress)  # so that its file exists
        target.copy("write", buffer_pool.translate(source.copy("read"), source.tablespaces, target.tablespaces))
        target.run("load", _OLD_PERCENT, deadline, progress)
