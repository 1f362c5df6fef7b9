"""Keep the record of `planner.group.record` in the controller's directory."""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from raftctl.controller.mysqld.context import MysqldContext
from raftctl.durable_file import write_durably
from raftctl.formats import from_stored, to_stored
from raftctl.mysql.connection.admin_port import FILES
from raftctl.mysql.group.logs import ORIGINS_PER_SECOND
from raftctl.planner.group.record import GroupRecord, annotated, observed, with_hold, without_origins
from raftctl.planner.local.memory import ProbeResult

logger = logging.getLogger(__name__)

FILE: Final = "group.json"


def _was_rolled_back(directory: Path) -> bool:
    """Whether the last controller here was of release 1.0.0, which bootstraps and joins groups without a record.

    Each controller writes FILES anew when it first reaches mysqld. Only later releases name the writer there."""
    try:
        return b'"written_by":' not in (directory / FILES).read_bytes()
    except OSError:
        return False


class GroupRecordFile:
    """Blocking and thread-safe: probes and actions both change the record."""

    def __init__(self, context: MysqldContext) -> None:
        self._context = context
        self._path = context.directory / FILE
        self._lock = threading.Lock()
        try:
            stored = from_stored(self._path.read_bytes(), GroupRecord, name=str(self._path))
        except (OSError, msgspec.DecodeError):  # the file is missing or damaged
            stored = GroupRecord()
        self._record = stored if stored.cluster_id == context.cluster_id else GroupRecord(context.cluster_id)
        if _was_rolled_back(context.directory):
            self.change(without_origins)

    @property
    def second_group(self) -> int:
        """The origin of the second group in which mysqld is known to have been, else 0."""
        foreign = self._record.foreign
        return foreign.origin if foreign else 0

    def change(self, change: Callable[[GroupRecord], GroupRecord]) -> GroupRecord:
        """Change the record and return it. If the disk is full, the change lasts until the controller ends."""
        with self._lock:
            before, self._record = self._record, change(self._record)
            if self._record != before:
                try:
                    write_durably(self._path, to_stored(self._record))
                except OSError as error:
                    logger.warning("cannot write %s: %s", self._path, error.strerror)
            return self._record

    def may_hold_writes(self) -> bool:
        """Whether the leader can work with a read-only primary. Call this on the event loop.

        A leader of release 1.0.0 (no `long_names`) would wait for it for ever, and admit no member meanwhile."""
        report = self._context.reports().get(self._context.leader())
        return report is None or report.long_names or report.member == self._context.me

    def judged(self, probe: ProbeResult, *, confirmed: bool, may_hold_writes: bool) -> ProbeResult:
        """Record which group mysqld is in. Return the probe with what the record says about that group."""
        seen, state = probe.observation, self._context.log.state
        if seen is None or seen.group is None:
            return probe
        me, now = self._context.me, int(time.time() * ORIGINS_PER_SECOND)
        record = self.change(
            partial(observed, state=state, me=me, group=seen.group, confirmed=confirmed, origin_now=now)
        )
        if not may_hold_writes:
            record = msgspec.structs.replace(record, whole_in=None)
        group = annotated(record, state, seen.group)
        record = self.change(partial(with_hold, state=state, group=group, read_only=seen.read_only))
        seen = msgspec.structs.replace(seen, group=msgspec.structs.replace(group, was_held=record.held))
        return msgspec.structs.replace(probe, observation=seen)
