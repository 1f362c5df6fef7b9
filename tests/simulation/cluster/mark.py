"""What a controller keeps on its host's disk, so that it outlives the process (rules R13, R16)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from raftctl.cluster.gtid import GTIDSet
from raftctl.controller.watchers.data.high_water import SAVE_SECONDS
from raftctl.planner.evidence.high_water import Held

if TYPE_CHECKING:
    from tests.simulation.cluster.mysqld import Mysqld, Transaction
    from tests.simulation.cluster.world import Rules


class Mark:
    """It says: mysqld may have acknowledged writes that are not on disk.

    It stands for `watchers/data/unsynced.py`, without the sync once a second: safety must not depend on that."""

    def __init__(self, mysqld: Mysqld, rules: Rules) -> None:
        self._mysqld = mysqld
        self._rules = rules
        self._boot: int | None = None

    @property
    def exists(self) -> bool:
        return self._boot is not None

    @property
    def forgot(self) -> bool:
        return self._boot is not None and self._boot != self._mysqld.boot

    def write(self) -> None:
        if self._boot is None and self._rules.writes_mark:
            self._boot = self._mysqld.boot

    def sync_and_remove(self) -> None:
        if self._rules.syncs_before_unmarking:
            self._mysqld.sync_relay_log()
        if not self.forgot:
            self._boot = None

    def caught_up(self) -> None:
        if self.exists:
            self._boot = self._mysqld.boot

    def answers_for(self, transaction: Transaction) -> bool:
        """Whether no failover can rely on this member and miss the transaction, even after a loss of power."""
        return self.forgot or self._mysqld.has(transaction, in_memory=self.exists)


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

    def looked_at(self, mysqld: Mysqld) -> None:
        self._seen = mysqld.executed_set | mysqld.received_set if mysqld.acknowledging else mysqld.executed_set

    def keep_saved(self, held: Held, now: float) -> None:
        if now - self._saved_at >= SAVE_SECONDS:
            self._held, self._saved_at, self.witnessed = held, now, self._seen
