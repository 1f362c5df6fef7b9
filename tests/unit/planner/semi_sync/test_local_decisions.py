"""What a controller does with its own mysqld."""

from __future__ import annotations

from typing import NamedTuple

import msgspec
import pytest

from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.local import actions as do
from raftctl.planner.local.actions import Action
from raftctl.planner.plans import Authority, CatchUp, Commits, Data, Due, LocalContext, LocalPlan, LogToFetch
from raftctl.planner.semi_sync.local import decide_local, describe, promised_epoch
from raftctl.planner.semi_sync.replica import INCOMPLETE
from raftctl.reports.facts import MySQLState, Stall
from raftctl.reports.observation import MySQLObservation, ReplicationOptions
from tests.support.builders.planner_builders import (
    UUIDS,
    a_change,
    a_channel,
    a_context,
    a_purged_channel,
    a_replica,
    a_semi_sync,
    a_source,
    a_state,
    gtids,
)

STEADY = a_state()
FAILOVER = a_change(Phase.FAILOVER)
SWITCHOVER = a_change(Phase.SWITCHOVER, target="db2")
PREPARING = a_state(phase=Phase.PREPARING, target="db2", early=("db3",))
NEW_REIGN = a_state(primary="db2", epoch=2, previous_primary="db1", phase=Phase.PROMOTING)
SERVING = msgspec.structs.replace(NEW_REIGN, phase=Phase.STEADY)
AFTER_FAILOVER = msgspec.structs.replace(NEW_REIGN, sync_set=("db2", "db3"), locked=("db1",))
OUT = a_state(sync_set=("db1", "db2"), locked=("db3",))
OLD_PRIMARY = a_source(read_only=True, super_read_only=True)
CHOSEN = a_replica(received="A:1-100", channel=a_channel(receiver="OFF"))
ADMITTED = a_state(sync_set=("db1", "db2"))
SILENT = a_semi_sync(replica_enabled=False)
JOINER = a_state(sync_set=("db1", "db2"), joining=("db3",))
REBUILT = a_state(sync_set=("db1", "db2"), rebuilds={"db3": UUIDS["B"]})
UNCONFIRMED = a_context(authority=Authority.UNCONFIRMED)
HANGING = {"read_only": False, "super_read_only": True}  # `SET GLOBAL super_read_only = ON` still waits
FENCE = do.Fence
ENABLE = (do.BecomeSource(1), do.EnableWrites(1))


def plan(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext | None = None) -> LocalPlan:
    return decide_local(state, me, seen, context or a_context())


class Case(NamedTuple):
    state: ClusterState
    me: str
    seen: MySQLObservation
    actions: tuple[Action, ...]
    context: LocalContext = a_context()


LOOK_FOR_ACCOUNTS = do.CheckAccounts((("db1", ""), ("db2", ""), ("db3", "")))

CASES = {
    "a fenced member that lacks the witness's log fetches it": Case(
        FAILOVER,
        "db2",
        a_replica(channel=a_channel(receiver="OFF"), semi_sync=SILENT),
        (do.FetchLog("w1", 7), do.StartReceiver(), do.StartApplier()),
        a_context(stopped_epoch=2, log_to_fetch=LogToFetch("w1", 7, before=gtids("A:1-90"), logged=gtids("A:91-120"))),
    ),
    "a primary that has applied everything has forgotten nothing": Case(
        STEADY, "db1", a_source(), (do.CaughtUp(),), a_context(unsynced=True, forgot=True)
    ),
    "semi-sync that somebody turned off is told also after a new connection": Case(
        STEADY,
        "db1",
        a_source(acks=0),
        (do.KeepSettings(("commits waited for 0 acknowledgements",)), do.BecomeSource(1)),
        a_context(source_acks=None),
    ),
    # Replication that somebody has delayed.
    "a data member loses its delay": Case(
        STEADY, "db3", a_replica(by_hand=ReplicationOptions(delay_seconds=60)), (do.ClearDelay(60),)
    ),
    "a delayed replica outside the sync set discards what the primary lacks": Case(
        ADMITTED,
        "db3",
        a_replica(
            received="A:1-101",
            channel=a_channel(receiver="OFF"),
            semi_sync=SILENT,
            by_hand=ReplicationOptions(delay_seconds=60),
        ),
        (do.DiscardRelayLog(),),
        a_context(asked_epoch=1, primary_executed=gtids("A:1-100")),
    ),
    # The primary.
    "a healthy primary": Case(STEADY, "db1", a_source(), ()),
    "a restarted primary requires acknowledgements before it enables writes": Case(
        STEADY,
        "db1",
        a_replica(channel=None, semi_sync=a_semi_sync(replica_enabled=False, clients=1)),
        (do.BecomeSource(1), do.LockAccounts(()), do.EnableWrites(1)),
        a_context(locked=None),
    ),
    "a primary with half copied data stays read-only": Case(
        STEADY, "db1", a_replica(channel=None), (), a_context(data=Data.INCOMPLETE)
    ),
    "a primary with unchecked cloned data stays read-only": Case(
        STEADY, "db1", a_replica(channel=None), (), a_context(data=Data.UNVERIFIED)
    ),
    "a primary without acknowledging replicas stays read-only": Case(
        STEADY, "db1", a_replica(channel=None, semi_sync=SILENT), (do.BecomeSource(1),)
    ),
    "a CLONE and the waiting commits block each other": Case(
        STEADY,
        "db1",
        a_source(waiting=1, clients=0, donates=True),
        (FENCE("a CLONE from this server waits for commits that no replica can acknowledge"),),
        a_context(commits=Commits.STALLED),
    ),
    "a promoted member that is alone in the sync set stays read-only": Case(
        a_state(primary="db2", phase=Phase.PROMOTING, sync_set=("db2",)),
        "db2",
        a_replica(channel=None, semi_sync=SILENT),
        (do.BecomeSource(1),),
    ),
    "waiting commits without a CLONE are not ended": Case(
        STEADY, "db1", a_source(waiting=1, clients=0), (), a_context(commits=Commits.STALLED)
    ),
    "a primary without a lease stays read-only": Case(
        STEADY, "db1", a_replica(channel=None), (), a_context(authority=Authority.CONFIRMED)
    ),
    "a primary without a confirmed state stays read-only": Case(
        STEADY, "db1", a_replica(channel=None), (), UNCONFIRMED
    ),
    "a primary without the required GTIDs stays read-only": Case(
        STEADY, "db1", a_replica(executed="A:1-49", channel=None, semi_sync=SILENT), ()
    ),
    "a promoted member stops receiving and applies everything before it enables writes": Case(
        AFTER_FAILOVER,
        "db2",
        a_replica(),
        (do.StopReceiver(), do.WaitApplied(), do.BecomeSource(1), do.LockAccounts(("db1",)), do.EnableWrites(1)),
    ),
    "after a switchover it enables writes before it stops receiving": Case(NEW_REIGN, "db2", a_replica(), ENABLE),
    "after a switchover it applies everything before it enables writes": Case(
        NEW_REIGN,
        "db2",
        a_replica(executed="A:1-90", received="A:1-100"),
        (do.WaitApplied(), *ENABLE),
    ),
    "it waits for the required transactions by name": Case(
        NEW_REIGN,
        "db2",
        a_replica(executed="A:1-40", received="A:1-100"),
        (do.WaitApplied(gtids("A:41-50")), *ENABLE),
    ),
    "a switchover does not excuse receiving from somebody else": Case(
        NEW_REIGN,
        "db2",
        a_replica(channel=a_channel(source="db3")),
        (do.StopReceiver(), do.WaitApplied(), *ENABLE),
    ),
    "it starts a stopped applier": Case(
        NEW_REIGN,
        "db2",
        a_replica(executed="A:1-90", received="A:1-100", channel=a_channel(receiver="OFF", applier_running=False)),
        (do.StartApplier(), do.WaitApplied(), *ENABLE),
    ),
    "sessions that block its applier are ended": Case(
        NEW_REIGN,
        "db2",
        a_replica(executed="A:1-90", received="A:1-100", channel=a_channel(receiver="OFF")),
        (
            do.FreeApplier(),
            do.WaitApplied(),
            do.BecomeSource(1),
            do.FreeAccounts(),
            do.EnableWrites(1),
        ),
        a_context(held_up=True),
    ),
    "without a lease it only stops receiving and applies": Case(
        AFTER_FAILOVER,
        "db2",
        a_replica(),
        (do.StopReceiver(), do.WaitApplied()),
        a_context(authority=Authority.CONFIRMED),
    ),
    "sessions that block account statements are ended before it enables writes": Case(
        a_state(phase=Phase.PROMOTING, primary="db2", locked=("db1",), sync_set=("db2", "db3")),
        "db2",
        CHOSEN,
        (
            do.BecomeSource(1),
            do.FreeAccounts(),
            do.LockAccounts(("db1",)),
            do.EnableWrites(1),
        ),
        a_context(locked=None, held_up=True),
    ),
    "sessions that block the applier are ended if a replica must apply before it changes its source": Case(
        a_state(primary="db2", epoch=2),
        "db3",
        a_replica(executed="A:1-90", received="A:1-100", channel=a_channel(receiver="OFF")),
        (do.FreeApplier(), do.WaitApplied()),
        a_context(held_up=True, primary_executed=gtids("A:1-95")),
    ),
    "a replica far behind skips its fsyncs": Case(
        a_state(), "db3", a_replica(), (do.SkipFsyncs(),), a_context(catch_up=CatchUp.BEGIN)
    ),
    "in a failover it stops receiving before it syncs": Case(
        a_change(Phase.FAILOVER),
        "db3",
        a_replica(),
        (do.StopReceiver(), do.ResumeFsyncs()),
        a_context(catch_up=CatchUp.END),
    ),
    "a replica that only lags keeps its client sessions": Case(
        STEADY, "db3", a_replica(executed="A:1-90", received="A:1-100"), (), a_context(held_up=True)
    ),
    "a working primary keeps its client sessions": Case(STEADY, "db1", a_source(), (), a_context(held_up=True)),
    "a working primary ends sessions that block a lockout": Case(
        OUT,
        "db1",
        a_source(),
        (do.FreeAccounts(), do.LockAccounts(("db3",))),
        a_context(locked=(), held_up=True),
    ),
    "then it enables writes, in this order": Case(
        a_state(phase=Phase.PROMOTING, primary="db2", locked=("db1",), sync_set=("db2", "db3")),
        "db2",
        CHOSEN,
        (do.BecomeSource(1), do.LockAccounts(("db1",)), do.EnableWrites(1)),
    ),
    "a new primary first enables writes, and later removes the old channel": Case(
        NEW_REIGN, "db2", a_source(channel=a_channel()), ()
    ),
    "it removes the old channel and stops acknowledging": Case(
        SERVING,
        "db2",
        a_source(channel=a_channel(), semi_sync=a_semi_sync(source_enabled=True, source_status=True, required_acks=1)),
        (do.ForgetSource(), do.SetAcknowledging(on=False)),
    ),
    "it does not do that while its first write waits": Case(
        SERVING, "db2", a_source(executed="A:1-50", waiting=1, channel=a_channel()), ()
    ),
    "nor while clients are about to send it": Case(
        SERVING, "db2", a_source(executed="A:1-50", channel=a_channel()), (), a_context(just_opened=True)
    ),
    "without any write it does it later": Case(
        SERVING, "db2", a_source(executed="A:1-50", channel=a_channel()), (do.ForgetSource(),)
    ),
    "later commits that wait do not stop it": Case(
        SERVING, "db2", a_source(executed="A:1-50,B:1", waiting=1, channel=a_channel()), (do.ForgetSource(),)
    ),
    "clients may connect again after a fence": Case(
        STEADY, "db1", a_source(offline_mode=True), (do.DisableOfflineMode(),)
    ),
    "a running primary locks the account of a locked member": Case(
        OUT, "db1", a_source(), (do.LockAccounts(("db3",)),)
    ),
    "commits that wait for long are flushed": Case(
        STEADY, "db1", a_source(waiting=1), (do.FlushPendingAcks(),), a_context(commits=Commits.STALLED)
    ),
    "a replica that connects while commits wait is noticed at once": Case(
        STEADY, "db1", a_source(waiting=1), (do.FlushPendingAcks(),), a_context(commits=Commits.REPLICA_CONNECTED)
    ),
    "the flush comes before a lock, which fails while mysqld reads no acknowledgement": Case(
        OUT,
        "db1",
        a_source(waiting=1),
        (do.FlushPendingAcks(), do.LockAccounts(("db3",))),
        a_context(commits=Commits.STALLED),
    ),
    "the flush comes before the slow removal of the old channel": Case(
        SERVING,
        "db2",
        a_source(waiting=1, channel=a_channel(receiver="OFF")),
        (do.FlushPendingAcks(), do.ForgetSource()),
        a_context(commits=Commits.STALLED),
    ),
    "changed durability settings are restored": Case(
        STEADY,
        "db1",
        a_source(changed_settings=("sync_binlog = 0",)),
        (do.KeepSettings(("sync_binlog = 0",), changed=("sync_binlog",)),),
    ),
    "changed durability settings are restored before writes are enabled": Case(
        a_state(phase=Phase.PROMOTING, primary="db2", locked=("db1",), sync_set=("db2", "db3")),
        "db2",
        msgspec.structs.replace(CHOSEN, changed_settings=("sync_binlog = 0",)),
        (
            do.KeepSettings(("sync_binlog = 0",), changed=("sync_binlog",)),
            do.BecomeSource(1),
            do.LockAccounts(("db1",)),
            do.EnableWrites(1),
        ),
    ),
    "semi-sync that somebody turned off is turned on again and logged": Case(
        STEADY,
        "db1",
        a_source(semi_sync=msgspec.structs.replace(a_source().semi_sync, source_enabled=False)),
        (do.KeepSettings(("commits waited for 0 acknowledgements",)), do.BecomeSource(1)),
    ),
    "persisted durability settings are reset": Case(
        STEADY,
        "db1",
        a_source(persisted_settings=("super_read_only",)),
        (do.KeepSettings(("super_read_only was persisted",), persisted=("super_read_only",)),),
    ),
    "a source that has fallen back to asynchronous must wait again": Case(
        STEADY,
        "db1",
        a_source(semi_sync=msgspec.structs.replace(a_source().semi_sync, source_status=False)),
        (do.KeepSettings(("commits waited for 0 acknowledgements",)), do.BecomeSource(1)),
    ),
    "replication accounts are checked regularly": Case(
        STEADY,
        "db1",
        a_source(),
        (LOOK_FOR_ACCOUNTS,),
        a_context(due=Due(accounts_check=True)),
    ),
    "replicas check them too, because any may be promoted": Case(
        STEADY,
        "db2",
        a_replica(),
        (LOOK_FOR_ACCOUNTS,),
        a_context(due=Due(accounts_check=True)),
    ),
    "an applier that stopped with an error is not restarted at once": Case(
        STEADY, "db2", a_replica(channel=a_channel(applier_running=False, applier_error_code=1317)), ()
    ),
    "an applier that stopped with an error is restarted after a pause": Case(
        STEADY,
        "db2",
        a_replica(channel=a_channel(applier_running=False, applier_error_code=1317)),
        (do.StartApplier(),),
        a_context(due=Due(applier_retry=True)),
    ),
    "an applier whose data differ from the primary's is not restarted": Case(
        STEADY,
        "db2",
        a_replica(channel=a_channel(applier_running=False, applier_error_code=1062)),
        (),
        a_context(due=Due(applier_retry=True)),
    ),
    "persisted settings are reset on a replica too": Case(
        STEADY,
        "db2",
        a_replica(persisted_settings=("super_read_only",)),
        (do.KeepSettings(("super_read_only was persisted",), persisted=("super_read_only",)),),
    ),
    "changed durability settings are restored on a replica too": Case(
        STEADY,
        "db2",
        a_replica(changed_settings=("sync_binlog = 0",)),
        (do.KeepSettings(("sync_binlog = 0",), changed=("sync_binlog",)),),
    ),
    # A change of primary.
    "the previous primary finishes its writes in a switchover": Case(
        SWITCHOVER, "db1", a_source(), (do.StopWriting(),)
    ),
    "the previous primary is fenced in a failover": Case(FAILOVER, "db1", a_source(), (FENCE("epoch 2 begins"),)),
    "the previous primary proves that no commit is in progress": Case(
        SWITCHOVER, "db1", OLD_PRIMARY, (do.StopWriting(),)
    ),
    "long queries that block the proof are ended": Case(
        SWITCHOVER,
        "db1",
        OLD_PRIMARY,
        (do.FreeWriters(), do.EndQueries(), do.StopWriting()),
        a_context(held_up=True),
    ),
    "table locks that block the end of writes are released": Case(
        SWITCHOVER, "db1", a_source(), (do.FreeWriters(), do.StopWriting()), a_context(held_up=True)
    ),
    "the proof is not repeated": Case(SWITCHOVER, "db1", OLD_PRIMARY, (), a_context(stopped_epoch=2)),
    "a commit that waits for long is flushed before the primary becomes read-only": Case(
        SWITCHOVER,
        "db1",
        a_source(waiting=1),
        (do.FlushPendingAcks(), do.StopWriting()),
        a_context(commits=Commits.STALLED),
    ),
    "a waiting commit is flushed on a read-only primary, too": Case(
        SWITCHOVER,
        "db1",
        a_source(waiting=1, read_only=True, super_read_only=True),
        (do.FlushPendingAcks(), do.StopWriting()),
        a_context(commits=Commits.STALLED),
    ),
    "super_read_only alone is not enough to be quiet": Case(
        SWITCHOVER, "db1", a_source(**HANGING), (do.StopWriting(),)
    ),
    "before a switchover a replica leaves the primary": Case(PREPARING, "db3", a_replica(), (do.StopReceiver(),)),
    "a backlog does not hold it up": Case(
        PREPARING,
        "db3",
        a_replica(executed="A:1-90", received="A:1-100", channel=a_channel(receiver="OFF")),
        (do.PointTo("db2", keeps_relay_log=True), do.StartReceiver()),
    ),
    "then it follows the target": Case(
        PREPARING,
        "db3",
        a_replica(channel=a_channel(receiver="OFF")),
        (do.PointTo("db2"), do.StartReceiver(), do.StartApplier()),
    ),
    "the target still follows the primary": Case(PREPARING, "db2", a_replica(), ()),
    "the primary still accepts writes": Case(PREPARING, "db1", a_source(), ()),
    "a replica keeps receiving in a switchover": Case(SWITCHOVER, "db3", a_replica(), ()),
    "a replica stops receiving in a failover": Case(FAILOVER, "db3", a_replica(), (do.StopReceiver(),)),
    "a replica stops receiving even without a confirmed state": Case(
        FAILOVER, "db3", a_replica(), (do.StopReceiver(),), UNCONFIRMED
    ),
    "a receiver that is off is stopped again, as a proof": Case(
        FAILOVER, "db3", a_replica(channel=a_channel(receiver="OFF")), (do.StopReceiver(),)
    ),
    "a proof from an earlier epoch does not count": Case(
        FAILOVER,
        "db3",
        a_replica(channel=a_channel(receiver="OFF")),
        (do.StopReceiver(),),
        a_context(stopped_epoch=1),
    ),
    "a receiver that runs again is stopped again": Case(
        FAILOVER, "db3", a_replica(), (do.StopReceiver(),), a_context(stopped_epoch=2)
    ),
    "the applier keeps running in a failover": Case(
        FAILOVER,
        "db3",
        a_replica(channel=a_channel(receiver="OFF", applier_running=False)),
        (do.StartApplier(),),
        a_context(stopped_epoch=2),
    ),
    "a writable replica is fenced": Case(FAILOVER, "db3", a_source(), (FENCE("writable without being the primary"),)),
    "super_read_only alone does not make a replica read-only": Case(
        FAILOVER, "db3", a_replica(read_only=False), (FENCE("writable without being the primary"),)
    ),
    # A replica.
    "a healthy replica": Case(STEADY, "db2", a_replica(), ()),
    "a replica without a confirmed state starts nothing": Case(
        STEADY, "db2", a_replica(channel=a_channel(receiver="OFF")), (), UNCONFIRMED
    ),
    "a writable former primary is fenced": Case(NEW_REIGN, "db1", a_source(), (FENCE("db2 is the primary"),)),
    "a former primary with waiting commits is fenced": Case(
        NEW_REIGN, "db1", a_source(waiting=1, read_only=True, super_read_only=True), (FENCE("db2 is the primary"),)
    ),
    "semi-sync stays on while running statements may commit": Case(
        NEW_REIGN, "db1", a_source(**HANGING), (FENCE("db2 is the primary"),)
    ),
    "super_read_only may be off for a moment, while accounts change": Case(
        STEADY, "db2", a_replica(super_read_only=False), ()
    ),
    "also while the applier is busy": Case(
        STEADY, "db2", a_replica(super_read_only=False), (), a_context(held_up=True)
    ),
    "a gap that parallel workers left before bootstrap is filled": Case(
        a_state(required_gtids=gtids("A:1-200")),
        "db2",
        a_replica(executed="A:1-95:97-100", received="A:1-100", channel=a_channel(applier_running=False)),
        (do.StartApplier(),),
    ),
    "also if that takes long": Case(
        a_state(required_gtids=gtids("A:1-200")),
        "db2",
        a_replica(executed="A:1-92:95:97-100", received="A:1-100", owned="A:93"),
        (),
    ),
    "then it is turned on again, and clients stay connected": Case(
        STEADY,
        "db2",
        a_replica(super_read_only=False),
        (do.KeepSettings(("super_read_only = 0",), changed=("super_read_only",)),),
        a_context(was_super_read_only=False),
    ),
    "a replica is fenced if a running statement prevents that": Case(
        STEADY,
        "db2",
        a_replica(super_read_only=False),
        (FENCE("db1 is the primary"),),
        a_context(was_super_read_only=False, held_up=True),
    ),
    "a former primary gets no such moment": Case(
        NEW_REIGN, "db1", a_source(read_only=True, super_read_only=False), (FENCE("db2 is the primary"),)
    ),
    "semi-sync is turned off once the former primary is read-only": Case(
        NEW_REIGN, "db1", OLD_PRIMARY, (do.SourceOff(),)
    ),
    "a member of S acknowledges": Case(STEADY, "db2", a_replica(semi_sync=SILENT), (do.SetAcknowledging(on=True),)),
    "a member outside S does not acknowledge": Case(OUT, "db3", a_replica(), (do.SetAcknowledging(on=False),)),
    "a replica must not acknowledge transactions that are not on disk": Case(
        STEADY, "db2", a_replica(relay_log_synced=False), (do.SyncRelayLog(each_event=True),)
    ),
    "a member outside S need not sync its relay log": Case(
        ADMITTED, "db3", a_replica(semi_sync=SILENT, relay_log_synced=True), (do.SetAcknowledging(on=False),)
    ),
    "without required acknowledgements no member acknowledges": Case(
        a_state(required_acks=0), "db2", a_replica(), (do.SetAcknowledging(on=False),)
    ),
    "a member of S without transactions besides the required ones follows the new primary at once": Case(
        a_state(primary="db2", epoch=2, required_gtids=gtids("A:1-100")),
        "db3",
        a_replica(channel=a_channel(receiver="OFF")),
        (do.PointTo("db2"), do.StartReceiver(), do.StartApplier()),
    ),
    "a replica first stops receiving from its old source": Case(NEW_REIGN, "db3", a_replica(), (do.StopReceiver(),)),
    "it compares what it has received before it changes its source": Case(
        NEW_REIGN,
        "db3",
        a_replica(executed="A:1-90", received="A:1-100", channel=a_channel(receiver="OFF")),
        (do.AskPrimary("db2"),),
    ),
    "it compares itself with the primary before it changes its source": Case(
        NEW_REIGN, "db3", a_replica(channel=a_channel(receiver="OFF")), (do.AskPrimary("db2"),)
    ),
    "then it changes its source": Case(
        NEW_REIGN,
        "db3",
        a_replica(channel=a_channel(receiver="OFF")),
        (do.PointTo("db2"), do.StartReceiver(), do.StartApplier()),
        a_context(primary_executed=gtids("A:1-100")),
    ),
    "transactions that the primary has not applied yet are not extra": Case(
        a_state(primary="db2", required_gtids=gtids("A:1-100")),
        "db3",
        a_replica(channel=a_channel(receiver="OFF")),
        (do.PointTo("db2"), do.StartReceiver(), do.StartApplier()),
        a_context(primary_executed=gtids("A:1-90")),
    ),
    "a primary whose GTIDs were reset is rebuilt, although it had received them before": Case(
        a_state(
            primary="db2",
            previous_primary="db1",
            sync_set=("db2", "db3"),
            failover_cause="writes-lost",
            required_gtids=gtids("A:1-100"),
        ),
        "db1",
        a_replica(executed="", received="A:1-100", channel=a_channel(receiver="OFF"), semi_sync=SILENT),
        (do.Rebuild("db2", "its data are gone"),),
    ),
    "the same if it has written something since": Case(
        a_state(
            primary="db2",
            previous_primary="db1",
            sync_set=("db2", "db3"),
            failover_cause="writes-lost",
            required_gtids=gtids("A:1-100,B:1-3"),
        ),
        "db1",
        a_replica(executed="B:1-2", received="A:1-100,B:3", channel=a_channel(receiver="OFF"), semi_sync=SILENT),
        (do.Rebuild("db2", "it has lost writes"),),
    ),
    "a member of S that has lost its own transactions is not cloned": Case(
        a_state(primary="db2", required_gtids=gtids("A:1-50")),
        "db3",
        a_replica(executed="A:1-60", server_uuid=UUIDS["A"], channel=a_channel(receiver="OFF")),
        (),
        a_context(primary_executed=gtids("A:1-100")),
    ),
    "a locked member waits to be admitted": Case(
        a_state(primary="db2", sync_set=("db2", "db3"), locked=("db1",)),
        "db1",
        a_replica(channel=None, semi_sync=SILENT),
        (),
        a_context(primary_executed=gtids("A:1-100")),
    ),
    "a member outside S compares itself with the source of an earlier epoch": Case(
        OUT, "db3", a_replica(channel=a_channel(receiver="OFF"), semi_sync=SILENT), (do.ForgetSource(),)
    ),
    "a locked member does not try to connect": Case(
        OUT,
        "db3",
        a_replica(channel=a_channel(receiver="CONNECTING"), semi_sync=SILENT),
        (do.StopReceiver(),),
        a_context(primary_executed=gtids("A:1-100")),
    ),
    "a rebuild waits until the account is unlocked": Case(
        OUT,
        "db3",
        a_replica(executed="A:1-100,C:1-2", channel=None, semi_sync=SILENT),
        (),
        a_context(primary_executed=gtids("A:1-120")),
    ),
    "before an interrupted CLONE is repeated, the member stops acknowledging": Case(
        OUT,
        "db3",
        a_replica(executed="", channel=None),
        (do.SetAcknowledging(on=False),),
        a_context(data=Data.INCOMPLETE),
    ),
    "before an interrupted CLONE is repeated, the member stops receiving": Case(
        OUT, "db3", a_replica(executed="", semi_sync=SILENT), (do.StopReceiver(),), a_context(data=Data.INCOMPLETE)
    ),
    "an interrupted CLONE is repeated, whatever GTIDs are there": Case(
        ADMITTED,
        "db3",
        a_replica(executed="", received="A:1-100", channel=a_channel(receiver="OFF"), semi_sync=SILENT),
        (do.Rebuild("db1", INCOMPLETE),),
        a_context(data=Data.INCOMPLETE),
    ),
    "extra transactions are removed by a rebuild": Case(
        ADMITTED,
        "db3",
        a_replica(executed="A:1-100,C:1-2", channel=None, semi_sync=SILENT),
        (do.Rebuild("db1", f"it has 2 transactions that db1 lacks: {gtids('C:1-2')}"),),
        a_context(primary_executed=gtids("A:1-120")),
    ),
    "accounts follow the members": Case(
        a_state(member_changes=1), "db2", a_replica(), (do.KeepAccounts(1, (("db1", ""), ("db2", ""), ("db3", ""))),)
    ),
    "accounts wait until the leader has seen the receiver connect": Case(
        a_state(member_changes=1), "db2", a_replica(channel=a_channel(receiver="CONNECTING")), ()
    ),
    "accounts do not wait for a receiver that fails to connect": Case(
        a_state(member_changes=1),
        "db2",
        a_replica(channel=a_channel(receiver="CONNECTING", receiver_error="no route", receiver_error_code=2003)),
        (do.KeepAccounts(1, (("db1", ""), ("db2", ""), ("db3", ""))),),
    ),
    "accounts are created before any is locked": Case(
        a_state(member_changes=1, locked=("db3",)),
        "db1",
        a_source(),
        (do.KeepAccounts(1, (("db1", ""), ("db2", ""), ("db3", "")), locked=("db3",)), do.LockAccounts(("db3",))),
    ),
    "after a forced membership, accounts that the lost majority dropped are created again": Case(
        a_state(incarnation=2), "db2", a_replica(), (do.KeepAccounts(1, (("db1", ""), ("db2", ""), ("db3", ""))),)
    ),
    "correct accounts stay": Case(a_state(member_changes=1), "db2", a_replica(), (), a_context(accounts=1)),
    "an empty new member gets the data by CLONE": Case(
        JOINER,
        "db3",
        a_replica(executed="", channel=None, semi_sync=SILENT),
        (do.Rebuild("db1", "it is new"),),
        a_context(primary_executed=gtids("A:1-120")),
    ),
    "a new member that has the data follows": Case(
        JOINER,
        "db3",
        a_replica(channel=None, semi_sync=SILENT),
        (do.PointTo("db1"), do.StartReceiver(), do.StartApplier()),
        a_context(primary_executed=gtids("A:1-120")),
    ),
    "a member to be rebuilt first stops receiving": Case(
        REBUILT, "db3", a_replica(semi_sync=SILENT), (do.StopReceiver(),)
    ),
    "then it is rebuilt by CLONE": Case(
        REBUILT,
        "db3",
        a_replica(channel=a_channel(receiver="OFF"), semi_sync=SILENT),
        (do.Rebuild("db1", "requested"),),
    ),
    "a member to be rebuilt is not cloned while it is in S": Case(
        a_state(rebuilds={"db3": UUIDS["B"]}), "db3", a_replica(), ()
    ),
    "a member with a new UUID is not rebuilt again": Case(
        REBUILT,
        "db3",
        a_replica(server_uuid=UUIDS["C"], semi_sync=SILENT),
        (),
        a_context(primary_executed=gtids("A:1-120")),
    ),
    "a member of the sync set with extra transactions is not rebuilt": Case(
        STEADY,
        "db3",
        a_replica(executed="A:1-100,C:1-2", channel=None),
        (),
        a_context(primary_executed=gtids("A:1-120")),
    ),
    "a receiver that is off is started": Case(
        STEADY, "db2", a_replica(channel=a_channel(receiver="OFF")), (do.StartReceiver(),)
    ),
    "an applier that is off is started": Case(
        STEADY, "db2", a_replica(channel=a_channel(applier_running=False)), (do.StartApplier(),)
    ),
    "an applier with a duplicate key error is not restarted": Case(
        STEADY, "db2", a_replica(channel=a_channel(applier_running=False, applier_error_code=1062)), ()
    ),
    "a fenced replica lets clients connect again": Case(
        STEADY, "db2", a_replica(offline_mode=True), (do.DisableOfflineMode(),)
    ),
    "a replica whose source purged the binary logs that it needs is rebuilt": Case(
        a_state(sync_set=("db1", "db2")),
        "db3",
        a_replica(channel=a_purged_channel(), semi_sync=SILENT),
        (do.Rebuild("db1", "db1 has purged binary logs that db3 needs"),),
        a_context(primary_executed=gtids("A:1-100")),
    ),
    "a replica in S that needs purged binary logs is not rebuilt": Case(
        STEADY,
        "db3",
        a_replica(channel=a_purged_channel()),
        (do.StartReceiver(),),
    ),
    "it tries to receive only once per epoch, so that it does not seem to receive": Case(
        STEADY,
        "db3",
        a_replica(channel=a_purged_channel()),
        (),
        a_context(receiver_epoch=1),
    ),
    "a replica that its source refused for a temporary reason tries again": Case(
        STEADY,
        "db3",
        a_replica(
            channel=a_channel(receiver="OFF", receiver_error_code=13114, receiver_error="Could not open log file")
        ),
        (do.StartReceiver(),),
        a_context(receiver_epoch=1),
    ),
    "a new password needs a stopped receiver": Case(
        STEADY, "db2", a_replica(), (do.StopReceiver(),), a_context(password_in_use=False)
    ),
    "a new password needs a comparison with the primary first": Case(
        STEADY,
        "db2",
        a_replica(channel=a_channel(receiver="OFF")),
        (do.AskPrimary("db1"),),
        a_context(password_in_use=False),
    ),
    "then replication is configured again with the new password": Case(
        STEADY,
        "db2",
        a_replica(channel=a_channel(receiver="OFF")),
        (do.PointTo("db1"), do.StartReceiver(), do.StartApplier()),
        a_context(password_in_use=False, primary_executed=gtids("A:1-120")),
    ),
    "transactions received after the comparison are not extra": Case(
        STEADY,
        "db2",
        a_replica(channel=a_channel(receiver="OFF")),
        (do.AskPrimary("db1"),),
        a_context(password_in_use=False, primary_executed=gtids("A:1-100"), receiver_epoch=1),
    ),
    "transactions received after the comparison are not extra, even without a channel": Case(
        STEADY,
        "db2",
        a_replica(channel=None),
        (do.AskPrimary("db1"),),
        a_context(primary_executed=gtids("A:1-100"), receiver_epoch=1),
    ),
    "an outsider is counted at once, even without a lease": Case(
        STEADY, "db1", a_source(), (do.RaiseAcks(2),), a_context(authority=Authority.UNCONFIRMED, outside_acks=1)
    ),
    "an outsider is also counted while a switchover drains the sessions": Case(
        SWITCHOVER, "db1", a_source(), (do.RaiseAcks(2),), a_context(outside_acks=1, is_draining=True)
    ),
    "a primary opens with an outsider counted": Case(
        STEADY,
        "db1",
        a_source(acks=0, read_only=True),
        (do.BecomeSource(2), do.EnableWrites(2)),
        a_context(outside_acks=1),
    ),
    "an outsider that hangs is disconnected": Case(
        STEADY,
        "db1",
        a_source(acks=2),
        (do.DisconnectReaders((9,)),),
        a_context(outside_acks=1, source_acks=2, outsiders_in_the_way=(9,)),
    ),
    "a commit that waits on a primary before it opens is released": Case(
        STEADY,
        "db1",
        a_source(read_only=True, waiting=1),
        (do.FlushPendingAcks(),),
        a_context(locked=None, commits=Commits.STALLED),
    ),
    "a commit that keeps the replicas of a closed primary out is ended": Case(
        STEADY,
        "db1",
        a_source(read_only=True, waiting=1, clients=0),
        (FENCE("a commit on the read-only primary waits for replicas that cannot connect"),),
        a_context(locked=None, commits=Commits.STALLED),
    ),
    "a replica that cannot apply its torn relay log has forgotten": Case(
        STEADY,
        "db2",
        a_replica(
            received="A:1-110", channel=a_channel(receiver="OFF", applier_running=False, applier_error_code=13121)
        ),
        (do.MarkForgotten(),),
        a_context(flushed=True, torn=True, asked_epoch=1, primary_executed=gtids("A:1-110")),
    ),
    "nothing is done before the bootstrap": Case(ClusterState(), "db1", a_source(), ()),
}


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_actions(case: Case) -> None:
    assert plan(case.state, case.me, case.seen, case.context).actions == case.actions


@pytest.mark.parametrize(
    ("state", "executed", "is_reset"),
    [
        (STEADY, "", True),
        (STEADY, "A:151-160", True),
        (STEADY, "A:1-100", False),
        (a_state(required_gtids=gtids("A:1-155")), "A:151-160", True),
        (a_state(required_gtids=gtids("")), "", False),
        (a_state(required_gtids=gtids("A:1-155")), "A:1-90:151-160", True),
    ],
)
def test_a_replica_whose_gtids_were_reset_is_rebuilt(state: ClusterState, executed: str, is_reset: bool) -> None:
    """It would wait for ever for transactions that it has received and applied before the reset."""
    seen = a_replica(executed=executed, received="A:1-160")
    assert (do.StopReceiver() in plan(state, "db2", seen).actions) == is_reset
    stopped = msgspec.structs.replace(seen, channel=a_channel(receiver="OFF"))
    assert bool(plan(state, "db2", stopped).needs_rebuild) == is_reset


@pytest.mark.parametrize(("executed", "promised"), [("A:151-160", 0), ("A:1-150", 2), ("", 2)])
def test_a_replica_whose_gtids_were_reset_is_not_promoted(executed: str, promised: int) -> None:
    """In its first epoch, the cluster may require no transaction yet."""
    state = a_change(Phase.FAILOVER, required_gtids=gtids(""), held={})
    seen = a_replica(executed=executed, received="A:1-160", channel=a_channel(receiver="OFF"))
    assert promised_epoch(state, "db2", seen, PROVEN) == promised


def test_every_action_occurs() -> None:
    used = {type(action) for case in CASES.values() for action in case.actions}
    by_memory = {
        do.CommitEmpty,
        do.FreeGTIDs,
        do.RepairAccounts,
        *(do.FollowSource, do.EndChannels, do.ForgetChannels, do.RecordCopy),
    }  # test_sources.py, test_errant_repair.py, test_backoff.py, test_four_rules.py
    assert used == set(Action.__subclasses__()) - {do.GroupAction, *by_memory}


def test_extra_transactions_are_reported() -> None:
    case = CASES["a member of the sync set with extra transactions is not rebuilt"]
    decided = plan(case.state, case.me, case.seen, case.context)
    assert decided.errant == gtids("C:1-2")
    assert UUIDS["C"] in decided.note


# --- the promise ------------------------------------------------------------------------------------

PROVEN = a_context(stopped_epoch=2)
STOPPED = a_replica(channel=a_channel(receiver="OFF"))


@pytest.mark.parametrize(
    ("state", "me", "seen", "context", "expected"),
    [
        (FAILOVER, "db3", STOPPED, PROVEN, 2),
        (FAILOVER, "db3", a_replica(channel=None), PROVEN, 2),
        (FAILOVER, "db3", STOPPED, a_context(stopped_epoch=1), 0),
        (FAILOVER, "db3", a_replica(), PROVEN, 0),
        (FAILOVER, "db3", a_replica(channel=a_channel(receiver="CONNECTING")), PROVEN, 0),
        (FAILOVER, "db3", a_source(), PROVEN, 0),
        (FAILOVER, "db3", a_replica(channel=None, read_only=False), PROVEN, 0),
        (SWITCHOVER, "db3", STOPPED, PROVEN, 0),
        (STEADY, "db3", STOPPED, a_context(stopped_epoch=1), 0),
        (FAILOVER, "db1", OLD_PRIMARY, PROVEN, 2),
        (SWITCHOVER, "db1", OLD_PRIMARY, PROVEN, 2),
        (SWITCHOVER, "db1", OLD_PRIMARY, a_context(), 0),
        (SWITCHOVER, "db1", a_source(), PROVEN, 0),
        (SWITCHOVER, "db1", a_source(**HANGING), PROVEN, 0),
        (SWITCHOVER, "db1", a_source(waiting=1, read_only=True, super_read_only=True), PROVEN, 0),
        (SWITCHOVER, "db1", a_source(owned="A:101", read_only=True, super_read_only=True), PROVEN, 0),
    ],
)
def test_promised_epoch(
    state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext, expected: int
) -> None:
    assert promised_epoch(state, me, seen, context) == expected


def test_a_server_is_not_quiet_before_read_only_is_in_force() -> None:
    assert OLD_PRIMARY.is_quiet
    assert not a_source(**HANGING).is_quiet


def test_a_replica_can_be_stopped_while_it_applies() -> None:
    closed = {"read_only": True, "super_read_only": True}
    assert a_replica(owned="A:101").has_no_client_waiting
    assert not a_source(**closed, owned="A:101", server_uuid=UUIDS["A"]).has_no_client_waiting
    assert not a_source(**closed, waiting=1).has_no_client_waiting
    assert not a_source(**HANGING).has_no_client_waiting


@pytest.mark.parametrize(
    ("state", "me", "seen", "word"),
    [
        (STEADY, "db1", a_source(), MySQLState.PRIMARY),
        (STEADY, "db1", OLD_PRIMARY, MySQLState.JOINING),
        (STEADY, "db2", a_replica(), MySQLState.REPLICA),
        (STEADY, "db2", a_replica(channel=a_channel(receiver="CONNECTING")), MySQLState.JOINING),
        (STEADY, "db2", a_replica(channel=a_channel(applier_running=False)), MySQLState.JOINING),
        (STEADY, "db2", a_replica(channel=a_channel(source="db3")), MySQLState.JOINING),
        (STEADY, "db2", a_replica(channel=None), MySQLState.JOINING),
        (STEADY, "db2", a_replica(offline_mode=True), MySQLState.FENCED),
        (FAILOVER, "db2", a_replica(), MySQLState.FENCED),
        (SWITCHOVER, "db2", a_replica(), MySQLState.REPLICA),
        (SWITCHOVER, "db1", OLD_PRIMARY, MySQLState.FENCED),
    ],
)
def test_describe(state: ClusterState, me: str, seen: MySQLObservation, word: MySQLState) -> None:
    assert describe(state, me, seen) is word


def test_errant_transactions_of_a_replica_are_never_removed() -> None:
    """Unacknowledged transactions are removed after a failover.

    Errant transactions that were found on a replica stay, and it replicates."""
    seen = a_replica(executed="A:1-100,B:1", channel=a_channel(source="db2", receiver="OFF"), semi_sync=SILENT)
    state = a_state(sync_set=("db1", "db2"))
    known = a_context(primary_executed=gtids("A:1-100"), errant=gtids("B:1"))
    assert do.PointTo("db1") in plan(state, "db3", seen, known).actions
    behind = a_context(primary_executed=gtids("A:1-100"))
    assert isinstance(plan(state, "db3", seen, behind).actions[0], do.Rebuild)


def test_a_new_primary_that_waits_for_replicas_checks_their_accounts() -> None:
    state = a_state(phase=Phase.PROMOTING, sync_set=("db1",))
    seen = a_source(clients=0, read_only=True, super_read_only=True)
    plan = decide_local(state, "db1", seen, a_context(due=Due(accounts_check=True)))
    assert [type(action) for action in plan.actions] == [do.CheckAccounts]


@pytest.mark.parametrize(
    ("stall", "waited", "automatic", "is_fenced"),
    [
        (Stall("commit", 60, ""), 60, True, True),
        (Stall("commit", 59, ""), 600, True, False),
        (Stall("commit", 600, ""), 600, False, False),
        (Stall("commit", 600, ""), 1, True, False),  # it hung in an fsync, which has just ended
        (Stall("lock", 600, ""), 600, True, False),
        (None, 600, True, False),
    ],
)
def test_a_primary_that_ignores_acknowledgements_is_restarted_at_last(stall, waited, automatic, is_fenced) -> None:
    state = msgspec.structs.replace(
        STEADY, settings=msgspec.structs.replace(STEADY.settings, failover_automatic=automatic)
    )
    context = a_context(stall=stall, commits=Commits.STALLED, commits_wait_seconds=waited)
    plan = decide_local(state, "db1", a_source(waiting=1), context)
    assert any(isinstance(action, do.Fence) for action in plan.actions) == is_fenced
