"""What a member remembers about the completeness of its rows, which GTIDs do not show. No I/O.

A filter that all data members have makes nobody unfit: the DBA has decided that these rows are not protected."""

from __future__ import annotations

from collections.abc import Collection, Iterable

import msgspec

from raftctl.cluster.gtid import GTIDSet
from raftctl.mysql.observe.running_facts import IDEMPOTENT
from raftctl.reports.observation import MySQLObservation, ReceiverState

replace = msgspec.structs.replace

_SKIP_ERRORS = "replica_skip_errors"


class DataRecord(msgspec.Struct, frozen=True):
    """It outlives restarts of mysqld and of the controller.

    `clone`: when the CLONE began that these data come from, "" if there was none, None if not known yet.
    `applied_under`: the filters under which this server has applied transactions since then.
    `applied_under_common`: the same, for the times at which all data members had the filter.
    `wrote_filtered`: it was the primary while it had a filter, so it may have rows that no other member has.
    `excused`: its `replica_skip_errors`, if it was the primary with it. That needs a restart, which an adopted primary
        gets only after a switchover. The setting drops no row by itself, and this server's rows were the cluster's.
    `emptied`: the tables that the CLONE has left empty.
    `smaller`, `larger`: the tables outside InnoDB in which it last had fewer, or more, rows than the primary.
    `peers`: the last known filters of the other data members. A failover needs them while the primary is silent.
    `running_channels`: the named channels that ran at the last probe.
    `skipped`: transactions of a primary that it has only by name (`skipped_between`)."""

    clone: str | None = None
    applied_under: tuple[str, ...] = ()
    applied_under_common: tuple[str, ...] = ()
    wrote_filtered: bool = False
    excused: tuple[str, ...] = ()
    emptied: tuple[str, ...] = ()
    peers: dict[str, tuple[str, ...]] = {}
    running_channels: tuple[str, ...] = ()
    skipped: str = ""
    smaller: tuple[str, ...] = ()
    larger: tuple[str, ...] = ()

    def uncommon(self, filters: Iterable[str]) -> list[str]:
        """Return those of `filters` that another data member is known to lack."""
        return sorted({one for one in filters if any(one not in theirs for theirs in self.peers.values())})

    def excusing_common(self) -> DataRecord:
        """Stop holding against this server what all data members filter now. Call it only if all peers are known.

        Otherwise a DBA who removes such a filter everywhere would make all replicas unfit at once."""
        if not self.applied_under:
            return self
        own = tuple(self.uncommon(self.applied_under))
        common = {*self.applied_under_common, *self.applied_under} - set(own)
        return replace(self, applied_under=own, applied_under_common=tuple(sorted(common)))

    def cloned(self, clone: str, emptied: Collection[str]) -> DataRecord:
        """Return the record for data that come from the CLONE `clone`."""
        if self.clone is None:  # the first look at these data: they are not new
            return replace(self, clone=clone, emptied=tuple(emptied))
        return DataRecord(clone=clone, emptied=tuple(emptied), peers=self.peers, running_channels=self.running_channels)


def skipped_between(earlier: MySQLObservation, seen: MySQLObservation) -> GTIDSet:
    """Return the source's transactions that somebody has added to `gtid_purged`, so that the applier skips them.

    PURGE BINARY LOGS adds only executed ones, oldest first. Without `log_replica_updates`, the applier adds all."""
    source = seen.channel.source_uuid if seen.channel else ""
    if not source or seen.gtid_purged == earlier.gtid_purged or "log_replica_updates" in seen.restart_pending:
        return GTIDSet()
    added = (seen.gtid_purged - earlier.gtid_executed).restrict(source)
    if earlier.gtid_executed - seen.gtid_purged:
        return added  # an older transaction is still logged
    # Without one, a purge is ruled out only if the applier cannot have run them. A CLONE or a dump begins with no GTID.
    before, now = earlier.channel, seen.channel
    had_empty_log = bool(earlier.gtid_executed) and earlier.gtid_executed == earlier.gtid_purged
    if not (had_empty_log and before and now and before.source_uuid == source):
        return GTIDSet()
    may_be_applied = (before.applier_running or now.applier_running) and added & (earlier.holds | seen.gtid_received)
    return GTIDSet() if may_be_applied else added


class FilterTracker:
    """Finds the filters under which transactions were applied, from one probe to the next. `in_force`: those now."""

    def __init__(self) -> None:
        self.in_force: frozenset[str] = frozenset()
        self._executed: GTIDSet | None = None
        self._is_last_resort = False  # the primary is lost and the applier has failed, so IDEMPOTENT is the way out
        self._had_failed = False

    def forget(self) -> None:
        """Call this when the server has new data."""
        self.in_force, self._executed = frozenset(), None

    def note(self, record: DataRecord, seen: MySQLObservation, *, is_primary: bool) -> DataRecord:
        """Return `record` after the probe `seen`. `is_primary`: the cluster writes to this server."""
        before, now = self.in_force, frozenset(seen.by_hand.filters)
        skips = {one for one in now if one.startswith(_SKIP_ERRORS) and (is_primary or one in record.excused)}
        record, before, now = replace(record, excused=tuple(skips)), before - skips, now - skips
        is_cut_off = seen.channel is not None and seen.channel.receiver != ReceiverState.ON
        has_failed = bool(seen.channel and seen.channel.applier_error_code)
        if IDEMPOTENT not in now:
            self._is_last_resort = has_failed and is_cut_off
        elif self._is_last_resort or (self._had_failed and is_cut_off and IDEMPOTENT not in before):
            now, self._is_last_resort = now - {IDEMPOTENT}, True  # the last probe may be from before the primary's end
        self._had_failed = has_failed
        executed, self._executed, self.in_force = self._executed, seen.gtid_executed, now
        if is_primary:  # its rows are the cluster's now, whatever it lacks
            wrote = record.wrote_filtered or bool(now)
            record = replace(record, emptied=(), smaller=(), larger=())
            return replace(record, applied_under=(), applied_under_common=(), wrote_filtered=wrote)
        if seen.channel is None or (before | now) <= set(record.applied_under):
            return record
        if executed is not None and seen.gtid_executed <= executed:
            return record
        return replace(record, applied_under=tuple(sorted({*record.applied_under, *before, *now})))
