"""What a controller keeps on its host's disk, so that it outlives the process (rules R13, R16)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from raftctl.cluster.gtid import GTIDSet
from raftctl.controller.watchers.data.high_water import SAVE_SECONDS
from raftctl.planner.evidence.high_water import Held

if TYPE_CHECKING:
    from tests.simulation.cluster.mysqld import Mysqld, Transaction
    from tests.simulation.cluster.world import Rules

LOST = -1  # no boot has the memory that the mark stands for


class Mark:
    """It says: the relay log may have transactions that are not on disk. If `flushed`, none of them is acknowledged.

    It stands for `UnsyncedRelayLog` in `watchers/data/unsynced.py`."""

    def __init__(self, mysqld: Mysqld, rules: Rules) -> None:
        self._mysqld = mysqld
        self._rules = rules
        self._boot: int | None = None
        self.flushed = False
        self.each_event = False
        self.is_disk_full = False  # then there is no mark for each event
        self.forgot_again = False  # not on disk

    @property
    def exists(self) -> bool:
        return self._boot is not None and not self.each_event

    @property
    def tells_of_power_cut(self) -> bool:
        return self._boot is not None

    @property
    def unsynced(self) -> bool:
        return self.exists and not self.flushed

    @property
    def is_suspect(self) -> bool:
        return self._boot is not None and self._boot != self._mysqld.boot

    @property
    def forgot(self) -> bool:
        return self.is_suspect and (self._boot == LOST or not (self.flushed or self.each_event))

    def write(self, *, flushed: bool = False) -> None:
        if not self._rules.writes_mark:
            return
        if flushed and self.unsynced and self._rules.syncs_before_unmarking:
            self._mysqld.sync_relay_log()
        self._boot = LOST if self.forgot else self._mysqld.boot if self._boot is None else self._boot
        self.flushed, self.each_event = flushed, False

    def note_role(self) -> None:
        if self._mysqld.acknowledging and self._boot is None and not self.is_disk_full:
            self._boot, self.each_event = self._mysqld.boot, True
        elif not self._mysqld.acknowledging and self.each_event and not self.is_suspect:
            self._boot, self.each_event = None, False

    def sync_and_remove(self) -> None:
        if self._rules.syncs_before_unmarking:
            self._mysqld.sync_relay_log()
        if not self.is_suspect:
            self._boot, self.flushed, self.each_event = None, False, False

    def forget(self, *, by_failed_sync: bool = True) -> None:
        self.forgot_again, self._boot = by_failed_sync and self.is_suspect, LOST

    def caught_up(self) -> None:
        if self._boot is not None and not self.forgot_again:
            self._boot = self._mysqld.boot
        self.forgot_again = False

    def answers_for(self, transaction: Transaction) -> bool:
        """Whether no failover can rely on this member and miss the transaction, even after a loss of power."""
        return self.forgot or self._mysqld.flusher.has_failed or self._mysqld.has(transaction, in_memory=self.unsynced)


class HeldFile:
    """It stands for `controller/watchers/data/high_water.py`.

    `witnessed`: what mysqld had at the last look before the last save. It does not depend on the code under test."""

    def __init__(self, held: Held | None = None) -> None:
        self._held = held or Held()
        self._saved_at = 0.0
        self._seen = self.witnessed = GTIDSet()

    def load(self, now: float) -> Held:
        self._saved_at, self._seen = now, self.witnessed
        return self._held

    def looked_at(self, mysqld: Mysqld, *, flushed: bool) -> None:
        """Behind the flusher, a received transaction is stored only some time after a sync."""
        counts_received = mysqld.acknowledging and not flushed
        self._seen = mysqld.executed_set | mysqld.received_set if counts_received else mysqld.executed_set

    def keep_saved(self, held: Held, now: float) -> None:
        if now - self._saved_at >= SAVE_SECONDS:
            self._held, self._saved_at, self.witnessed = held, now, self._seen
