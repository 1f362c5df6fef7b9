"""A DBA changes settings that acknowledgements depend on, on the primary under load.

raftctl restores them at its next observation. Writes acknowledged until then may be lost
(docs/reference/known-gaps.md).
So this measures the time from outside, and excuses only acknowledgements of that time."""

from __future__ import annotations

import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Final

import msgspec

from raftctl.errors import MySQLError, RefusedError
from raftctl.mysql.connection.client import Endpoint, connect
from raftctl.mysql.server_config import SEMI_SYNC_TIMEOUT_MS
from tests.chaos.checker import Lapse
from tests.chaos.journal import NOTICED_SECONDS, Journal
from tests.chaos.outcome import root_of
from tests.support.dba import dba_login, make_dba
from tests.support.programs.outside_replica import USER as OUTSIDER
from tests.support.stage import Stage

UNSAFE: Final = (
    "SET GLOBAL rpl_semi_sync_source_timeout = 1",
    "SET GLOBAL rpl_semi_sync_source_timeout = 50",
    "SET PERSIST rpl_semi_sync_source_timeout = 10",
    "SET GLOBAL rpl_semi_sync_source_enabled = OFF",
    "SET GLOBAL rpl_semi_sync_source_wait_no_replica = OFF",
    "SET GLOBAL rpl_semi_sync_source_wait_for_replica_count = 1",
)
# No acknowledgement depends on these.
SAFE: Final = (
    "SET GLOBAL rpl_semi_sync_source_wait_for_replica_count = 9",
    "SET GLOBAL rpl_semi_sync_source_wait_point = AFTER_COMMIT",
)
SAFE_WITH_POWER: Final = ("SET GLOBAL sync_binlog = 0, GLOBAL innodb_flush_log_at_trx_commit = 2",)
# Either nothing is acknowledged there, or not without the replicas.
_IN_FORCE: Final = f"""
SELECT @@GLOBAL.super_read_only OR (
  @@GLOBAL.rpl_semi_sync_source_enabled AND @@GLOBAL.rpl_semi_sync_source_wait_no_replica
  AND @@GLOBAL.rpl_semi_sync_source_timeout = {SEMI_SYNC_TIMEOUT_MS}
  AND VARIABLE_VALUE = 'ON' AND @@GLOBAL.rpl_semi_sync_source_wait_for_replica_count >= %s
    + (%s AND EXISTS (SELECT 1 FROM performance_schema.processlist WHERE USER = %s)))
FROM performance_schema.global_status WHERE VARIABLE_NAME = 'Rpl_semi_sync_source_status'
"""
POLL_SECONDS: Final = 0.01
CALL_SECONDS: Final = 1.0
SETTLED_SECONDS: Final = 1.0  # a commit that began to wait under a short timeout can still end the waiting for all
RESTORED_SECONDS: Final = 30.0  # after the cluster is well


class Settings:
    """Create one for each run, while the cluster is healthy.

    `has_outsider`: whether an outside replica was told to acknowledge the writes of a member."""

    def __init__(
        self, stage: Stage, journal: Journal, has_outsider: Callable[[str], bool], *, power_cuts: bool
    ) -> None:
        make_dba(stage)
        self._stage = stage
        self._journal = journal
        self._has_outsider = has_outsider
        self._statements = UNSAFE + SAFE + (() if power_cuts else SAFE_WITH_POWER)
        self._pool = ThreadPoolExecutor(max_workers=16)
        self._watches: list[Future[Lapse]] = []
        self._give_up_at = float("inf")

    def change(self, primary: str, acks: int, draw: float) -> str:
        """Change something on `primary`, whose commits wait for `acks` replicas.

        Returns the statement."""
        if not acks:
            raise RefusedError("commits wait for nobody", reason="no-acks")
        statement = self._statements[int(draw * len(self._statements))]
        login = dba_login(self._stage, primary)
        lapse = Lapse(member=primary, since=time.monotonic(), what=statement)
        try:
            with connect(login, connect_timeout=CALL_SECONDS, timeout=CALL_SECONDS) as conn:
                conn.execute(statement)
        finally:
            if statement in UNSAFE:
                self._watches.append(self._pool.submit(self._watch, root_of(self._stage, primary), lapse, acks))
        return statement

    def lapses(self) -> list[Lapse]:
        """Return when and where acknowledgements did not count. The cluster must be healthy."""
        self._give_up_at = time.monotonic() + RESTORED_SECONDS
        try:
            return [watch.result() for watch in self._watches]
        finally:
            self._pool.shutdown()

    def _watch(self, login: Endpoint, lapse: Lapse, acks: int) -> Lapse:
        """Wait until all settings are restored and stay so."""
        good_since: float | None = None
        while time.monotonic() < self._give_up_at:
            try:
                with connect(login, connect_timeout=CALL_SECONDS, timeout=CALL_SECONDS) as conn:
                    while time.monotonic() < self._give_up_at:
                        good = conn.scalar(_IN_FORCE, (acks, self._has_outsider(lapse.member), OUTSIDER))
                        now = time.monotonic()
                        good_since = (good_since or now) if good else None
                        if good_since and now - good_since >= SETTLED_SECONDS:
                            seconds = f"{good_since - lapse.since:.2f} s"
                            self._journal.note("put back", lapse.member, f"after {seconds}: {lapse.what}")
                            return msgspec.structs.replace(lapse, until=good_since)
                        if not good and acks > 1 and now - lapse.since > NOTICED_SECONDS:  # the log may ask for fewer
                            acks = min(acks, self._stage.status().durability.required_acks or acks)
                        time.sleep(POLL_SECONDS)
            except MySQLError:
                good_since = None
                time.sleep(POLL_SECONDS)
        return lapse
