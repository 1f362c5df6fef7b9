"""Carries out the local planner's actions on this mysqld. Blocking; each action has a deadline."""

from __future__ import annotations

import contextlib
import hashlib
import logging
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from raftctl import presence
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.names import ADMIN_USER
from raftctl.cluster.settings.durability import can_do_without_a_replica
from raftctl.cluster.state import ClusterState, Member, MemberRole
from raftctl.controller import kept_files
from raftctl.controller.flusher.link import FlusherLink
from raftctl.controller.mysqld.context import MysqldContext
from raftctl.controller.mysqld.group_actions import GroupActions
from raftctl.controller.mysqld.source_names import host_for_clone
from raftctl.controller.mysqld_unit import pre_start_protocol
from raftctl.controller.watchers.data.kept_data import KeptDataWatch
from raftctl.controller.watchers.data.relaxed import RelaxedCommits
from raftctl.controller.watchers.data.unsynced import UnsyncedRelayLog
from raftctl.controller.watchers.replication.rehearsals import local_users
from raftctl.controller.watchers.replication.server_certificates import AuthorityFiles, authority_name
from raftctl.errors import MySQLError
from raftctl.host_port import split_address
from raftctl.hosts.held_process import StillExiting
from raftctl.hosts.services import Unit
from raftctl.member_files import clone_mark
from raftctl.member_files.state_file import StateFile
from raftctl.mysql import accounts, blockers, fencing, kept_settings
from raftctl.mysql.binlog.row_changes import commit_empty
from raftctl.mysql.binlog.saved import Saved, last_removed, save_transactions, saved_in
from raftctl.mysql.connection import variables
from raftctl.mysql.connection.client import Connection, at_admin_port, connect, connect_aside
from raftctl.mysql.connection.errors import ConnectTimeout, LockWaitTimeout, NotVerified, StatementTimeout
from raftctl.mysql.connection.sessions import WATCHER, end_own_sessions, kill
from raftctl.mysql.erasing import Clearance
from raftctl.mysql.observe.probe import observe
from raftctl.mysql.profile import EngineProfile, profile_for
from raftctl.mysql.replication import clone, relay_log, replica, semisync
from raftctl.mysql.replication.clone import AfterClone
from raftctl.mysql.replication.replica import Source
from raftctl.mysql.sources import channel as source_channel
from raftctl.mysql.sources.threads import end_channels
from raftctl.planner.local import actions as do
from raftctl.planner.local.proofs import Answer
from raftctl.raftnode.addresses import HostAddress
from raftctl.secret import Secret

logger = logging.getLogger(__name__)

CONNECT_SECONDS: Final = 1.0
STATEMENT_SECONDS: Final = 5.0
READ_ONLY_SECONDS: Final = 2.0
STATEMENT_FSYNCS: Final = 20  # as for CHANGE REPLICATION SOURCE
COMMIT_FSYNCS: Final = 6  # for a commit, and those in the queue before it
APPLY_SLICE_SECONDS: Final = 0.2  # wait this long for the applier, then probe mysqld again
FIRST_SLICE_SECONDS: Final = 0.02
FLUSH_SECONDS: Final = 1.0
BRIEF_FLUSH_SECONDS: Final = 0.05  # the next action may be the one that lets commits go on without a lost replica
SKIPPED_SECONDS: Final = 0.2  # an empty transaction that waits longer was probably not sent to any replica
COMMIT_SLICE_SECONDS: Final = 0.1  # a primary commits empty transactions this long, then probes mysqld again
ACCOUNTS_SECONDS: Final = 1.0
START_SECONDS: Final = 5.0
CLONE_SECONDS: Final = 24 * 3600.0  # for the statement's answer; a longer CLONE goes on without its session
CLONE_CHECK_SECONDS: Final = 30.0
_SOURCE_LOGIN: Final = "source-login"
_ACCOUNTS_MADE: Final = "accounts-made"
_LIMITS_LIFTED: Final = "limits-lifted"
_GROUP: Final = "group"  # placeholder for the CA file's name: in a MySQL group, one file has the CAs of all members
# These end sessions or statements that are in the way, and return their users.
_FREEING: Final[Mapping[type[do.Action], Callable[..., Iterable[str]]]] = {
    do.FreeGTIDs: blockers.free_gtids,
    do.FreeApplier: blockers.free_applier,
    do.FreeAccounts: blockers.free_accounts,
    do.FreeWriters: blockers.free_writers,
    do.EndQueries: blockers.end_queries,
}


class ActionExecutor:
    """Carries out the planner's actions on this host's mysqld. Use it in one thread only.

    The callback `spare` returns the ids of MySQL sessions that no action may kill.
    `cloning` is called just before a CLONE statement is sent. `kill` is `MysqldKiller.kill`.
    `lifted_delay` returns the SOURCE_DELAY that raftctl has lifted for now, 0 if none."""

    def __init__(
        self,
        context: MysqldContext,
        *,
        authorities: AuthorityFiles,
        unsynced: UnsyncedRelayLog,
        relaxed: RelaxedCommits,
        spare: Callable[[], Collection[int]],
        cloning: Callable[[str], None],
        kill: Callable[[], None],
        source_password: Callable[[str], Secret | None] = lambda _: None,
        spare_backlog: Callable[[], GTIDSet] = GTIDSet,
        lifted_delay: Callable[[], int] = int,
        fetch_log: Callable[[Connection, do.FetchLog, AuthorityFiles, float], None] | None = None,
    ) -> None:
        self._context = context
        self._authorities = authorities
        self._spare = spare
        self._cloning = cloning
        self._kill_mysqld = kill
        self._source_password = source_password
        self._spare_backlog = spare_backlog
        self._lifted_delay = lifted_delay
        self._fetch_log = fetch_log
        self._conn: Connection | None = None
        self._may_have_pool = False
        self._locking_epoch = 0
        self._group = GroupActions(context, authorities)
        self.group_record = self._group.record
        self._unsynced = unsynced
        self._flusher = FlusherLink(context.directory, context.services)
        self._relaxed = relaxed
        self._login = _Remembered(context.directory / _SOURCE_LOGIN)
        self._limits = _Remembered(context.directory / _LIMITS_LIFTED)
        self._accounts = _Remembered(context.directory / _ACCOUNTS_MADE)
        self._killed = _Remembered(context.directory / "killed-in-group")

    def carry_out(self, action: do.Action, epoch: int = 0) -> Answer:
        """Run `action` and verify its effect. Raises MySQLError, HostError.

        Do not pass AskPrimary, Fence, Rebuild or DiscardRelayLog. For LeaveGroup, pass the cluster's `epoch` from the
        time of planning."""
        match action:
            case do.FlushPendingAcks():
                self._flush_pending_acks()
            case do.CommitEmpty():
                self._commit_empty(action)
            case do.RepairAccounts():
                return self._repair_accounts(action)
            case do.LeaveGroup(kill=True):  # without _open(): mysqld may not accept connections
                self._kill(epoch)
            case do.SkipFsyncs():
                self._relaxed.begin(self._open(), timeout=STATEMENT_SECONDS)
            case do.ResumeFsyncs():
                self._relaxed.end(self._open(), spare=self._spare(), timeout=STATEMENT_SECONDS)
            case do.FollowSource() | do.EndChannels() | do.ForgetChannels() | do.RecordCopy():
                self._for_sources(self._open(), action)
            case _ if type(action) in _FREEING:
                return tuple(_FREEING[type(action)](self._open(), timeout=STATEMENT_SECONDS))
            case _:
                with self._unsynced.noticing_errors():
                    return self._as_replica(self._open(), action)
        return None

    def _as_replica(self, conn: Connection, action: do.Action) -> Answer:
        seconds = STATEMENT_SECONDS + self._for_slow_disk(STATEMENT_FSYNCS)
        match action:
            case do.StopReceiver():
                self._stop_receiver(conn, seconds)
            case do.StartReceiver():
                replica.start_receiver(conn, timeout=seconds)
            case do.StartApplier():
                replica.start_applier(conn, timeout=seconds)
            case do.WaitApplied(required):
                left = replica.unapplied(conn) | required
                return None if replica.wait_applied(conn, left, timeout=self._apply_slice()) else left
            case do.ForgetSource():
                replica.forget_source(conn, timeout=seconds)
            case do.SyncRelayLog() | do.MarkForgotten() | do.CaughtUp():
                self._change_mark(conn, action, seconds)
            case do.ClearDelay():
                replica.clear_delay(conn, timeout=seconds)
            case do.PointTo(primary, keeps_relay_log, flusher):
                source = self._source(primary)
                if flusher:
                    source = replace(source, flusher=self._flusher.address_for(source.host, source.port))
                if keeps_relay_log:
                    replica.point_receiver_to(conn, source, timeout=seconds)
                else:
                    self._point_to(conn, source, seconds)
                self._login.remember(source.password.reveal(), source.authority)
            case do.FetchLog() if self._fetch_log is not None:
                self._login.forget()
                self._fetch_log(conn, action, self._authorities, seconds)
            case do.SetAcknowledging(on):
                semisync.become_replica(conn, acknowledging=on, timeout=seconds)
                self._unsynced.note_role(relay_log.locate(conn), acknowledges=on)
            case _:
                return self._as_source(conn, action)
        return None

    def _stop_receiver(self, conn: Connection, seconds: float) -> None:
        """The flusher may have been the only one to learn of a failed sync, and the next report must tell of it."""
        self._flusher.unfreeze()
        replica.stop_receiver(conn, spare=self._spare(), timeout=seconds)
        if not self._flusher.hang_up() and not self._unsynced.forgot:
            self._unsynced.forget()

    def _change_mark(self, conn: Connection, action: do.Action, seconds: float) -> None:
        match action:
            case do.SyncRelayLog(each_event=True):
                acknowledges = bool(variables.read(conn, "rpl_semi_sync_replica_enabled"))
                self._unsynced.end(conn, acknowledges=acknowledges, timeout=seconds)
            case do.SyncRelayLog(flushed=flushed):
                if flushed:
                    self._flusher.require_in_use(conn)
                self._unsynced.begin(conn, flushed=flushed, timeout=seconds)
            case do.MarkForgotten():
                self._unsynced.forget(by_failed_sync=False)
            case do.CaughtUp():
                self._unsynced.caught_up()

    def _point_to(self, conn: Connection, source: Source, seconds: float) -> None:
        """A CLONE deletes the channel. Without its delay, a delayed replica would apply the next DROP at once."""
        directory, me = self._context.directory, self._context.members().get(self._context.me)
        kept = _DELAY.load(directory)
        delay = kept.seconds if kept and me and me.role is MemberRole.ASYNC else 0
        replica.point_to(conn, source, timeout=seconds, first_delay=delay)
        if kept:
            with contextlib.suppress(OSError):  # the next rebuild replaces it
                _DELAY.remove(directory)

    def _as_source(self, conn: Connection, action: do.Action) -> Answer:
        seconds = STATEMENT_SECONDS + self._for_slow_disk(STATEMENT_FSYNCS)
        match action:
            case do.StopWriting():
                # An abandoned session of this controller may still have sent a statement that enables writes.
                end_own_sessions(conn, spare=self._spare(), timeout=seconds)
                more = self._for_slow_disk(COMMIT_FSYNCS)
                fencing.end_sources(conn, timeout=APPLY_SLICE_SECONDS + more)
                fencing.stop_writes(conn, timeout=READ_ONLY_SECONDS + more, wait=1 + more)
            case do.SourceOff():
                blockers.free_gtids(conn, timeout=seconds)  # they would count as commits in progress
                primary = self._context.log.state.primary  # its commits may wait until this server follows it
                semisync.source_off_if_idle(
                    conn, timeout=seconds, needless=primary and accounts.replication_user(primary)
                )
            case do.BecomeSource(0):
                users = [accounts.replication_user(name) for name in self._context.log.state.acknowledgers]
                semisync.stop_waiting(conn, timeout=seconds, needless=users)
            case do.BecomeSource(acks):
                semisync.become_source(conn, acks, spare=self._spare(), timeout=seconds)
            case do.RaiseAcks(acks):
                semisync.raise_acks(conn, acks, timeout=seconds)
            case do.DisconnectReaders(sessions):
                for session in sessions:
                    kill(conn, session)
            case do.EnableWrites(acks):
                self._profile.enable_writes(conn, acks, seconds)
            case _:
                return self._in_any_role(conn, action)
        return None

    def _in_any_role(self, conn: Connection, action: do.Action) -> Answer:
        seconds = STATEMENT_SECONDS + self._for_slow_disk(STATEMENT_FSYNCS)
        match action:
            case do.KeepSettings(_, changed, persisted):
                kept_settings.restore(conn, changed, persisted, timeout=seconds)
            case do.LockAccounts(members):
                known = self._context.members().keys()
                accounts.lock_exactly(conn, members, known=known, timeout=seconds, hurry=self._may_hurry())
                if accounts.restricts_sessions(conn):  # a new primary cannot wait for the next CheckAccounts
                    self._lift_limits(conn)
                else:
                    self._try_to_lift_limits(conn)
            case do.KeepAccounts():
                self._keep_accounts(conn, action)
                self._try_to_lift_limits(conn)
            case do.CheckAccounts(members):
                locked = [name for name in self._context.log.state.locked if name != self._context.me]
                accounts.extend_locks(conn, locked, timeout=ACCOUNTS_SECONDS)
                self._try_to_lift_limits(conn)
                users = accounts.remote_users(dict(members))
                return tuple(accounts.missing_accounts(conn, users, timeout=ACCOUNTS_SECONDS))
            case do.DisableOfflineMode():
                fencing.set_online(conn)
            case do.GroupAction():
                ended = self._group.carry_out(conn, action)
                if isinstance(action, (do.FoundGroup, do.JoinGroup, do.UseGroupAccount)):
                    self._login.remember(self._own_password(self._context.members()[self._context.me]).reveal(), _GROUP)
                return ended
            case _:
                raise AssertionError(f"this class does not handle {action}")
        return None

    def _for_sources(self, conn: Connection, action: do.Action) -> None:
        match action:
            case do.FollowSource(name, receives):
                source = next((one for one in self._context.log.state.sources.values() if one.channel == name), None)
                if source is not None and (password := self._source_password(name)):  # else it has just been removed
                    authority = self._authorities.file_for_source(source)
                    in_group = self._profile.certifies
                    source_channel.follow(conn, source, password, authority, receives=receives, in_group=in_group)
            case do.EndChannels(keep):
                end_channels(conn, seconds=APPLY_SLICE_SECONDS, keep=keep)
            case do.ForgetChannels(names):
                elsewhere = kept_files.backlog_in(self._context.directory) | self._spare_backlog()
                for name in names:
                    source_channel.forget(conn, name, elsewhere)
            case do.RecordCopy(gtids):
                source_channel.record_copy(conn, gtids)

    def _apply_slice(self) -> float:
        """Return how long to wait for the applier. Just after a decision, the others' reports may change the plan.

        A new primary may skip fsyncs only once they say that it could be replaced (rule R21)."""
        waited = self._context.clock() - self._context.log.version_since
        return min(max(FIRST_SLICE_SECONDS, waited / 2), APPLY_SLICE_SECONDS)

    def _for_slow_disk(self, fsyncs: int) -> int:
        """Return the seconds that a step gets on top. One that is given up would begin anew, and never end."""
        own = self._context.reports().get(self._context.me)
        return round(fsyncs * own.slow_fsync_seconds) if own else 0

    @property
    def _profile(self) -> EngineProfile:
        return profile_for(self._context.log.state.engine)

    def _open(self) -> Connection:
        if self._conn is None or self._conn.has_hung_up():
            self._conn = self._connect()
            self._profile.prepare_session(self._conn)
        return self._conn

    def _connect(self) -> Connection:
        """Use the administrative port of a server with a thread pool, and the unix socket of any other.

        In a pool, the action that releases waiting commits would queue behind their clients. A login that times out
        tells nothing of the server, so the next one takes the other way. A session that works is given up only for
        another one that does."""
        is_aside = self._may_have_pool
        try:
            conn = self._log_in(is_aside=is_aside)
            self._may_have_pool = variables.read(conn, "thread_handling") != "one-thread-per-connection"
        except ConnectTimeout, StatementTimeout:
            self._may_have_pool = not is_aside
            raise
        if self._may_have_pool == is_aside:
            return conn
        try:
            better = self._log_in(is_aside=self._may_have_pool)
        except MySQLError:
            return conn
        conn.close()
        return better

    def _log_in(self, *, is_aside: bool) -> Connection:
        dial = connect_aside if is_aside else connect
        return dial(self._context.endpoint, connect_timeout=CONNECT_SECONDS, timeout=STATEMENT_SECONDS)

    def _kill(self, epoch: int) -> None:
        """Kill mysqld. Record that only if it got SIGKILL: one member may restart the group alone on this record."""
        record = partial(self._killed.remember, self._context.log.state.branch, str(epoch))
        try:
            self._kill_mysqld()
        except StillExiting:
            record()
            raise
        record()

    def was_killed(self, state: ClusterState) -> bool:
        """Whether a LeaveGroup action killed mysqld during the failover in `state`. Thread-safe, no I/O.

        If so, mysqld has not been in the MySQL group since the kill, because no member joins during a failover."""
        return self._killed.is_known(state.branch, str(state.epoch))

    def _flush_pending_acks(self) -> None:
        may_lower = can_do_without_a_replica(self._context.log.state)
        try:
            semisync.flush_pending_acks(self._open(), timeout=BRIEF_FLUSH_SECONDS if may_lower else FLUSH_SECONDS)
        except MySQLError:
            # The empty transaction waits like the other commits, or a server in offline mode refuses it. The remaining
            # actions must still run. The next attempt uses a new session.
            self._conn = None

    def _commit_empty(self, action: do.CommitEmpty) -> None:
        """Use a session that no later action waits for: a commit that waits for a replica cannot be killed."""
        endpoint = replace(self._context.endpoint, program=WATCHER)
        timeout, seconds = (FLUSH_SECONDS, COMMIT_SLICE_SECONDS) if action.as_primary else (STATEMENT_SECONDS,) * 2
        with connect(endpoint, connect_timeout=CONNECT_SECONDS, timeout=timeout) as conn:
            self._profile.prepare_session(conn)
            patience = SKIPPED_SECONDS if action.as_primary else None
            try:
                is_done = commit_empty(conn, action.gtids, seconds=seconds, commit_timeout=patience)
            except StatementTimeout:  # the commit goes on
                is_done = False
                if action.as_primary:  # a replica that had the GTID when it connected acknowledges only what follows
                    self._flush_pending_acks()
        if not is_done and not action.as_primary:
            raise NotVerified(f"{endpoint}: not all of them are committed yet")

    def _may_hurry(self) -> bool:
        """Whether replicas are about to acknowledge. After a first attempt in this epoch, that is in doubt."""
        state = self._context.log.state
        is_first, self._locking_epoch = state.epoch != self._locking_epoch, state.epoch
        return is_first and not state.is_short_of_acks()

    def _keep_accounts(self, conn: Connection, action: do.KeepAccounts) -> None:
        try:
            self._restore_debian_password(conn)
        except MySQLError as error:  # replication must not wait for this
            if not conn.is_open:
                raise
            logger.warning("cannot restore the password of %s: %s", clone.DEBIAN_USER, error)
        users = accounts.remote_users(dict(action.members))
        passwords = {user: self._context.password(user, uid) for user, uid in users.items()}
        made = _accounts_made(variables.read(conn, "server_uuid"), passwords)
        if self._accounts.is_known(*made) and accounts.are(conn, users, timeout=ACCOUNTS_SECONDS):
            return  # setting a password again would wait for backups, and delete the second password during a rotation
        self._accounts.forget()
        self._limits.forget()
        privileges = self._profile.replication_privileges
        accounts.keep_accounts(conn, passwords, locked=action.locked, privileges=privileges, timeout=STATEMENT_SECONDS)
        self._accounts.remember(*made)

    def _restore_debian_password(self, conn: Connection) -> None:
        """Only a login at the unix socket can test that account."""
        if conn.endpoint.unix_socket:
            clone.restore_debian_password(conn)
            return
        with connect(self._context.endpoint, connect_timeout=CONNECT_SECONDS, timeout=STATEMENT_SECONDS) as local:
            self._profile.prepare_session(local)
            clone.restore_debian_password(local)

    def _repair_accounts(self, action: do.RepairAccounts) -> tuple[str, ...]:
        """Return the accounts that did not exist."""
        if action.only_unlock:
            accounts.admit(self._open(), *action.members)
            return ()
        uids = accounts.remote_users({name: member.uid for name, member in self._context.members().items()})
        users = [accounts.replication_user(name) for name in action.members]
        if action.own:
            self._repair_own_account()
            users += local_users(self._profile.engine, self._context.me)
        self._limits.forget()
        users = [user for user in users if user in uids]
        missing = accounts.missing_accounts(self._open(), users, timeout=ACCOUNTS_SECONDS)
        for user in users:
            password = self._context.password(user, uids[user])
            accounts.repair_remote_account(self._open(), user, password, self._profile.replication_privileges)
        self._try_to_lift_limits(self._open())
        return tuple(missing)

    def _repair_own_account(self) -> None:
        """The administrative port and the socket each have an account. If both fail, an old session may be left."""
        own = self._context.endpoint
        password, privileges = self._context.password(ADMIN_USER, ""), self._profile.admin_privileges
        port = own.admin_port() if own.admin_port else 0
        for way in (at_admin_port(own, port), own) if port else ():
            with contextlib.suppress(MySQLError), connect(way, timeout=STATEMENT_SECONDS) as conn:
                self._profile.prepare_session(conn)
                accounts.create_admin(conn, password, privileges)
                return
        accounts.create_admin(self._open(), password, privileges)

    def _try_to_lift_limits(self, conn: Connection) -> None:
        """Wait only a second for a backup, which must not be ended for this. The next check tries again."""
        conn.timeout = ACCOUNTS_SECONDS + 1  # account changes wait for locks one second less
        try:
            with contextlib.suppress(LockWaitTimeout):
                self._lift_limits(conn)
        finally:
            conn.timeout = STATEMENT_SECONDS

    def _lift_limits(self, conn: Connection) -> None:
        """Adapt the accounts if the DBA has set or cleared `init_connect`, or they lack a privilege."""
        restricted = accounts.restricts_sessions(conn)
        done = (variables.read(conn, "server_uuid"), str(restricted))
        if not self._limits.is_known(*done):
            self._limits.forget()
            privileges = self._profile.replication_privileges
            accounts.lift_limits(conn, restricted=restricted, privileges=privileges, timeout=ACCOUNTS_SECONDS)
            self._limits.remember(*done)

    # --- erasing (rule R15) ----------------------------------------------------------------------------

    def discard_relay_log(self, held: GTIDSet, keeper: KeptDataWatch) -> None:
        """Delete the relay log. First keep a copy, unless the primary, which has `held`, is known to have all of it."""
        conn, state = self._open(), self._context.log.state
        channel = observe(conn).channel
        replica.end_replication(conn, timeout=STATEMENT_SECONDS)
        alone = replica.unapplied(conn) - held
        # After `force-members`, acknowledged writes may lie behind a tear, where MySQL does not see them.
        if alone or (state.may_lack_writes and channel and channel.is_torn):
            whom = f"{state.primary} lacks" if state.primary else "the witness's log replaces"
            why = f"the relay log, with {alone.count() or 'perhaps'} transactions that {whom}"
            keeper.keep_relay_log(conn, why, is_missed=bool(alone) and state.may_lack_writes)
        self._login.forget()  # RESET REPLICA also resets the heartbeat period: a PointTo must follow
        replica.discard_relay_log(conn, held | alone, timeout=STATEMENT_SECONDS)

    def executed(self) -> tuple[GTIDSet, GTIDSet]:
        """Return the GTIDs of all transactions that this mysqld has, and `gtid_purged`. Raises MySQLError.

        In Group Replication, received but unapplied transactions count too: they might be acknowledged writes."""
        conn = self._open()
        seen, view = observe(conn), self._profile.read_group(conn)
        return seen.holds if view is None else seen.holds | view.gtid_received, seen.gtid_purged

    def foreign(self) -> GTIDSet:
        """Return the transactions that this mysqld got in a second MySQL group. Raises MySQLError."""
        return self._group.foreign_gtids(self._open())

    def saved(self) -> GTIDSet:
        """Return the GTIDs of the transactions that have a copy in the directory `saved-transactions`."""
        return saved_in(self._context.directory / pre_start_protocol.SAVED, second_group=self.group_record.second_group)

    def last_removed(self) -> str:
        """Return the newest file in `saved-transactions`, if it has transactions that the pre-start check removed."""
        return last_removed(self._context.directory / pre_start_protocol.SAVED)

    def save(self, lost: GTIDSet) -> Saved:
        """Save the transactions that a rebuild will delete. Raises OSError, BinlogError."""
        directory = self._context.directory
        files = pre_start_protocol.remembered(directory)
        if files is None:
            raise FileNotFoundError(f"the location of mysqld's files is not recorded in {directory}")
        origin = self.group_record.second_group
        return save_transactions(files, lost, directory / pre_start_protocol.SAVED, second_group=origin)

    def check_clone(self, donor: str) -> None:
        """Raise MySQLError unless MySQL would CLONE `donor` now. It has its own connection, so any thread may ask."""
        with connect(self._context.endpoint, connect_timeout=START_SECONDS, timeout=START_SECONDS) as conn:
            clone.check_clone(conn, self._donor(donor), timeout=CLONE_CHECK_SECONDS)

    def rebuild(self, donor: str, clearance: Clearance) -> None:
        """Clone `donor`. The next pre-start check gives this server a new UUID."""
        conn, source, directory = self._open(), self._donor(donor), self._context.directory
        was_complete = clone_mark.load(directory) is None
        if was_complete and ((delay := replica.read_delay(conn) or self._lifted_delay()) or _DELAY.load(directory)):
            _DELAY.try_save(directory, _Delay(delay))
        self._cloning(clone.last_clone(conn))
        new_uuid = directory / pre_start_protocol.NEW_UUID
        new_uuid.touch()
        try:
            after = clone.clone_from(conn, source, clearance, timeout=CLONE_SECONDS)
        except StatementTimeout:  # MySQL continues the CLONE, so do not clean up
            raise
        except MySQLError as error:
            new_uuid.unlink(missing_ok=True)
            # Keep the rebuild mark after NotVerified: mysqld is killed, and the mark keeps its applier off. Also keep
            # it in a MySQL group: after an outage, the other members must not wait for data that will be replaced.
            is_requested = self._context.me in self._context.log.state.rebuilds  # then it may yet be cancelled
            others_wait = self._profile.engine.traits.needs_all_reports and not is_requested
            if was_complete and not others_wait and not isinstance(error, NotVerified):
                with contextlib.suppress(MySQLError):  # if in doubt, the data count as incomplete
                    if clone.was_refused(conn):
                        clone_mark.remove(directory)
            raise
        if after is AfterClone.MUST_BE_STARTED:
            self._context.services.start(Unit.MYSQLD, timeout=START_SECONDS)

    # --- the login for replication ---------------------------------------------------------------------

    def login_in_use(self, source: str) -> bool:
        """Whether replication already uses the current password and the current CA file.

        Exception: if the right CA file for `source` is not known yet, return True, so that the caller changes nothing.
        Thread-safe. Does no I/O."""
        me, authority = self._context.members().get(self._context.me), self._authorities.name_for(source)
        if me is not None and me.role is MemberRole.DATA and not self._profile.engine.traits.uses_channel:
            authority = _GROUP
        return me is None or authority is None or self._login.is_known(self._own_password(me).reveal(), authority)

    def _source(self, member: str, host_of: Callable[[HostAddress], str] = lambda found: found.of_mysqld) -> Source:
        members = self._context.members()
        if gone := {member, self._context.me} - members.keys():  # removed after the action was decided
            raise MySQLError(f"{', '.join(sorted(gone))} is no longer a member")
        address = members[member].mysql
        assert address is not None, f"{member} runs no MySQL"
        host, port = split_address(address)
        return Source(
            host=host_of(self._context.addresses.of(host)),
            port=port,
            user=accounts.replication_user(self._context.me),
            password=self._own_password(members[self._context.me]),
            authority=self._authorities.file_for(member),
        )

    def _donor(self, member: str) -> Source:
        return self._source(member, host_of=host_for_clone)

    def _own_password(self, me: Member) -> Secret:
        return self._context.password(accounts.replication_user(me.name), me.uid)


class _Delay(msgspec.Struct, frozen=True):
    """The SOURCE_DELAY that the channel had before a CLONE."""

    seconds: int


_DELAY: Final = StateFile("delay.json", _Delay)


class _Remembered:
    """Keeps a hash of values in a file, to check later whether they have changed.

    One such value is the replication password. Storing its hash is safe, because the password is long and random."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._digest = path.read_text() if presence.exists(path) else ""

    def is_known(self, *values: str) -> bool:
        return self._digest == _digest(values)

    def remember(self, *values: str) -> None:
        if not self.is_known(*values):
            self._digest = _digest(values)
            with contextlib.suppress(OSError):  # if the disk is full, the values are unknown after the next restart
                self._path.write_text(self._digest)

    def forget(self) -> None:
        """Forget what was recorded, both in memory and in the file. Raises OSError."""
        self._digest = ""
        self._path.unlink(missing_ok=True)


def _accounts_made(server_uuid: str, passwords: Mapping[str, Secret]) -> tuple[str, ...]:
    return (
        server_uuid,
        *(f"{user} {password.reveal()}" for user, password in sorted(passwords.items())),
        *accounts.FENCER_PRIVILEGES,
        *accounts.FENCER_TABLES,
        *accounts.READER_TABLES,
        *accounts.GROUP_MEMBER_PRIVILEGES,
    )


def accounts_marks(server_uuid: str, passwords: Mapping[str, Secret], *, restricted: bool) -> dict[str, bytes]:
    """Return the files that tell a starting controller that `keep_accounts` has made these accounts."""
    return {
        _ACCOUNTS_MADE: _digest(_accounts_made(server_uuid, passwords)).encode(),
        _LIMITS_LIFTED: _digest((server_uuid, str(restricted))).encode(),
    }


def login_mark(password: Secret, source: str) -> tuple[str, bytes]:
    """Return name and content of the file that tells a starting controller that replication has raftctl's login."""
    return _SOURCE_LOGIN, _digest((password.reveal(), authority_name(source))).encode()


def _digest(values: tuple[str, ...]) -> str:
    return hashlib.sha256("\n".join(values).encode()).hexdigest()
