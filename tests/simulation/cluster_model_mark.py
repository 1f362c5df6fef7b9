"""The mark that says: mysqld may have acknowledged writes that are not on disk (rule R13).

It stands for `controller/mysqld/unsynced.py`, without the sync once a second: safety must not depend on that."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from tests.simulation.cluster_model_mysqld import Mysqld, Transaction
    from tests.simulation.cluster_model_world import Rules


class Mark:
    """It is on the disk of `mysqld`'s host, so it outlives the controller."""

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
