"""A simulated mysqld, as the decisions see it.

It has a binary log, a relay log, semi-sync, read-only mode, crashes and recovery.

It has the measured behaviour of real servers, including the dangerous parts: turning semi-sync off acknowledges waiting
commits; `super_read_only` reads ON while running statements still commit (read_only shows when it is in force); a start
after a crash commits the unacknowledged transactions; the number of a removed transaction is used again.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Container, Iterable

from raftctl.cluster.gtid import GTIDSet, Interval
from raftctl.cluster.names import RELAXED
from raftctl.reports.observation import Channel, MySQLObservation, Reader, ReceiverState, SemiSync
from tests.simulation.cluster.flusher import Flusher

REFUSED = 1236  # ER_SOURCE_FATAL_ERROR_READING_BINLOG
UNREACHABLE = 2003  # CR_CONN_HOST_ERROR
LOCKED = 3118  # ER_ACCOUNT_HAS_BEEN_LOCKED
UNREADABLE = 13121  # ER_SERVER_REPLICA_RELAY_LOG_READ_FAILURE
NO_ROWS = 0  # no transaction has this content
WORKERS = 2  # the applier reads so many transactions ahead, so it shows the error of a tear while it still runs


class Violation(AssertionError):
    """A safety rule was broken. `check` is the name of the checker that noticed."""

    def __init__(self, check: str, text: str) -> None:
        super().__init__(f"{check}: {text}")
        self.check = check


@dataclasses.dataclass(frozen=True, slots=True)
class Transaction:
    """A transaction.

    `content` is unique, so equal GTIDs with different content show that two servers diverged."""

    uuid: str
    number: int
    content: int

    @property
    def gtid(self) -> tuple[str, int]:
        return self.uuid, self.number

    @property
    def gtids(self) -> GTIDSet:
        return GTIDSet([Interval(self.uuid, "", self.number, self.number)])


@dataclasses.dataclass(slots=True)
class Commit:
    """A commit in the binary log that waits for acknowledgements.

    `client`: a client still waits for the answer."""

    transaction: Transaction
    position: int
    client: bool
    ackers: set[str] = dataclasses.field(default_factory=set)


@dataclasses.dataclass(slots=True)
class Dump:
    """A replica's connection. `acknowledging` is fixed when it connects."""

    source: Mysqld
    source_starts: int
    acknowledging: bool
    position: int


class Mysqld:
    login = ""  # the account of its replicas, where a decision reads that
    endless: Container[Transaction] = ()  # its applier begins these, and does not finish them

    def __init__(self, name: str, address: str, acknowledged: Callable[[Mysqld, Transaction], None]) -> None:
        self.name = name
        self.address = address
        self._acknowledged = acknowledged
        self._uuids = 0
        self.starts = 0
        self.boot = 0  # of its host
        self.alive = False
        self.frozen = False
        self.flusher = Flusher()
        self.renew_uuid()
        # On disk.
        self.binlog: list[Transaction] = []
        self.executed: dict[tuple[str, int], int] = {}
        self.executed_set = GTIDSet()
        self.purged = GTIDSet()
        self.relay: list[Transaction] = []
        self.unsynced: list[Transaction] = []  # received, but lost if the host loses power
        self.is_spoiled = False  # a sync has failed, and the later ones succeed without making the relay log durable
        self.unflushed: list[Transaction] = []  # applied without fsyncs: a loss of power leaves only their GTIDs
        self.tear: int | None = None  # the applier can read only so many more transactions of the relay log
        self.received_set = GTIDSet()
        self.channel: Mysqld | None = None
        self.uses_flusher = False
        self.locked: set[str] = set()
        self.dropped: set[str] = set()  # hosts without an account here, because they are no members
        self.waiting: list[Commit] = []
        self.start()

    def renew_uuid(self) -> None:
        self._uuids += 1
        host = int(self.name.removeprefix("db"))
        self.uuid = f"{host:08x}-0000-0000-0000-{self._uuids:012x}"

    # --- process --------------------------------------------------------------------------------------

    def start(self) -> None:
        """Start as configured: read-only, without a source, and with semi-sync off."""
        if self.alive:
            return
        self.alive, self.frozen = True, False
        self.starts += 1
        self.prepared: list[Transaction] = []  # after a crash: what only the next start commits for good
        self.read_only = self.super_read_only = True
        self.closing = self.offline = False
        self.running = 0  # statements that passed the read-only check but are not in the binary log yet
        self.killed_running = 0  # those of them whose client is gone
        self.source_enabled, self.wait_for = False, 0
        self.acknowledging = self.skips_fsyncs = False
        self.from_memory = False  # it does not sync each event, although it acknowledges
        self.receiver = ReceiverState.OFF
        self.receiver_error = 0
        self.heard_at: float | None = None
        self.applier_running = False
        self.applier_error = 0
        self.dump: Dump | None = None
        self.readers: dict[str, Reader] = {}  # the outsiders that are connected
        self.gone: frozenset[str] = frozenset()

    def kill(self) -> None:
        """Kill the process.

        The next start commits what is in the binary log, acknowledged or not."""
        if not self.alive:
            return
        self.alive = False
        for commit in self.waiting:
            self._execute(commit.transaction)
        self.prepared, self.waiting = [commit.transaction for commit in self.waiting], []

    def uncut(self, keep: GTIDSet) -> list[Transaction]:
        """Return the transactions outside `keep` that the pre-start check cannot remove (rule R9)."""
        lacking = [t for t in self.binlog if not keep.has(*t.gtid)]
        is_tail = lacking == self.prepared[len(self.prepared) - len(lacking) :] and not self.alive
        return [] if is_tail else lacking

    def cut(self, keep: GTIDSet) -> int:
        """Remove what crash recovery would commit outside `keep`, if nothing else lies there. Return how much."""
        count = 0 if self.uncut(keep) else sum(not keep.has(*t.gtid) for t in self.prepared)
        if count:
            self.lose_writes(count)
            self.renew_uuid()
        return count

    def lose_power(self, keep: int, *, tears: bool = False) -> None:
        """Kill it and lose unsynced data.

        Only the first `keep` received but unsynced transactions remain, and the applied ones: the binary log is synced.
        `tears`: if the receiver was writing, the relay log ends in half an event. The applier cannot get past it."""
        was_writing = bool(self.unsynced) or (self.alive and self.dump is not None)
        self.kill()
        self.flusher.kill()
        self.boot += 1
        self.executed |= {transaction.gtid: NO_ROWS for transaction in self.unflushed}
        self.unflushed = []
        for transaction in self.unsynced[keep:]:
            if transaction in self.relay:
                self.relay.remove(transaction)
            self.received_set -= transaction.gtids
        self.unsynced, self.is_spoiled = [], False
        if tears and was_writing and self.tear is None:
            self.tear = len(self.relay)

    def lose_writes(self, count: int) -> None:
        """Lose the last writes, although the disk had confirmed them."""
        assert not self.alive
        for transaction in self.binlog[-count:]:
            del self.executed[transaction.gtid]
            self.executed_set -= transaction.gtids
        del self.binlog[-count:]

    def restore(self, count: int) -> None:
        """Replace the data by a backup that lacks the last `count` transactions and has no relay log."""
        self.kill()
        self.lose_writes(count)
        self.discard_relay_log()

    def reset_gtids(self) -> None:
        """RESET BINARY LOGS AND GTIDS. Rows without a GTID count as lost."""
        assert not self.waiting
        self.binlog, self.executed, self.executed_set, self.purged = [], {}, GTIDSet(), GTIDSet()

    def load_dump(self, transaction: Transaction) -> None:
        """Add rows with `sql_log_bin = 0`, and their GTID to gtid_purged."""
        self._execute(transaction)
        self.purged |= transaction.gtids

    @property
    def transactions(self) -> set[Transaction]:
        executed = (Transaction(*gtid, content) for gtid, content in self.executed.items())
        return {*executed, *self.relay, *(commit.transaction for commit in self.waiting)}

    @property
    def answers(self) -> bool:
        return self.alive and not self.frozen

    @property
    def writable(self) -> bool:
        return self.answers and not (self.read_only or self.super_read_only or self.offline)

    @property
    def syncs_each_event(self) -> bool:
        return self.acknowledging and not self.from_memory

    def has(self, transaction: Transaction, *, in_memory: bool = False) -> bool:
        """Whether the transaction is executed, waiting or in the relay log. `in_memory`: it need not be synced."""
        return (
            self.executed.get(transaction.gtid) == transaction.content
            or (transaction in self.relay and (in_memory or transaction not in self.unsynced))
            or any(c.transaction == transaction for c in self.waiting)
        )

    # --- writing --------------------------------------------------------------------------------------

    def begin(self) -> None:
        """Let a client's statement pass the read-only check."""
        if self.writable:
            self.running += 1

    def progress(self, content: int) -> Transaction | None:
        """Write one running statement to the binary log."""
        if not self.answers or not self.running:
            return None
        self.running -= 1
        client = self.killed_running <= self.running
        self.killed_running = min(self.killed_running, self.running)
        transaction = Transaction(self.uuid, self._next_number(), content)
        self.log(transaction, client=client)
        return transaction

    def flush_pending_acks(self, content: int) -> None:
        if self.writable:
            self.log(Transaction(self.uuid, self._next_number(), content), client=False)

    def _next_number(self) -> int:
        taken = {c.transaction.number for c in self.waiting if c.transaction.uuid == self.uuid}
        number = 1
        own = list(self.executed_set.restrict(self.uuid).intervals())
        if own and own[0].first == 1:
            number = own[0].last + 1
        while number in taken or (self.uuid, number) in self.executed:
            number += 1
        return number

    def log(self, transaction: Transaction, *, client: bool) -> None:
        self.binlog.append(transaction)
        self.waiting.append(Commit(transaction, len(self.binlog), client))
        self._release()

    def acknowledge(self, member: str, position: int) -> None:
        for commit in self.waiting:
            if commit.position <= position:
                commit.ackers.add(member)
        self._release()

    def _release(self) -> None:
        """Commit acknowledged transactions in the order of the binary log (AFTER_SYNC)."""
        while self.waiting:
            commit = self.waiting[0]
            if self.source_enabled and len(commit.ackers) < self.wait_for:
                return
            self.waiting.pop(0)
            self._execute(commit.transaction)
            if commit.client:
                self._acknowledged(self, commit.transaction)

    def _execute(self, transaction: Transaction) -> None:
        self.executed[transaction.gtid] = transaction.content
        self.executed_set |= transaction.gtids

    def settle(self) -> None:
        """Let `SET GLOBAL super_read_only = ON` return if no commit is in progress."""
        if self.answers and self.closing and not self.running and not self.waiting:
            self.closing = False
            self.read_only = True

    # --- replicating ----------------------------------------------------------------------------------

    def connect(self, reachable: Callable[[str, str], bool]) -> None:
        """Open or close the receiver's connection."""
        source = self.channel
        if not self.answers or self.receiver is ReceiverState.OFF or source is None:
            return
        ok = source.answers and reachable(self.name, source.name)
        if self._waits_for_flusher:
            return
        if self.dump is not None:
            is_cut = self.uses_flusher and self.flusher.connection is not self.dump
            if is_cut or not ok or self.dump.source_starts != source.starts or self.name in source.gone:
                self.dump, self.receiver = None, ReceiverState.CONNECTING
            return
        ok = ok and (self.flusher.passes or not self.uses_flusher)
        if not ok or self.name in source.locked | source.dropped:
            self.receiver_error = LOCKED if ok else UNREACHABLE
            return
        mine = self.executed_set | self.received_set
        served = source.executed_set.restrict(source.uuid) | gtids_of(c.transaction for c in source.waiting)
        if not source.purged <= mine or not mine.restrict(source.uuid) <= served:
            self.receiver, self.receiver_error = ReceiverState.OFF, REFUSED
            return
        source.gone -= {self.name}
        self.dump = Dump(source, source.starts, self.acknowledging, 0)
        self.receiver, self.receiver_error = ReceiverState.ON, 0
        if self.flusher.connection and self.flusher.connection.source is source:
            self.flusher.hang_up()  # a source ends the earlier connection of the same replica
        if self.uses_flusher:
            self.sync_relay_log()
            self.flusher.connection, self.flusher.reply = self.dump, None

    @property
    def _waits_for_flusher(self) -> bool:
        return self.uses_flusher and self.flusher.frozen

    def hear(self, reachable: Callable[[str, str], bool], now: float) -> None:
        """Receive the source's heartbeat."""
        if self.uses_flusher and (self.flusher.frozen or self.flusher.connection is not self.dump):
            return
        if self.dump is not None and self.dump.source.answers and reachable(self.name, self.dump.source.name):
            self.heard_at = now

    def receive(self, reachable: Callable[[str, str], bool], count: int) -> Dump | None:
        """Receive up to `count` transactions. Return the connection if an acknowledgement is due.

        Like MySQL, ignore those that this server wrote itself."""
        self.connect(reachable)
        dump = self.dump
        if dump is None or not self.answers or not dump.source.answers or self._waits_for_flusher:
            return None
        got = False
        while dump.position < len(dump.source.binlog) and count:
            transaction = dump.source.binlog[dump.position]
            dump.position += 1
            if (
                transaction.uuid == self.uuid
                or transaction.gtid in self.executed
                or self.received_set.has(*transaction.gtid)
            ):
                continue
            self.relay.append(transaction)
            self.unsynced.append(transaction)
            if self.syncs_each_event:
                self.sync_relay_log()
            self.received_set |= transaction.gtids
            got = True
            count -= 1
        return dump if got and dump.acknowledging else None

    def apply(self) -> None:
        """Apply the next received transaction.

        If semi-sync source is on, wait for acknowledgements."""
        if not self.answers or not self.applier_running:
            return
        if self.tear is not None and self.tear <= WORKERS:
            self.applier_running, self.applier_error = self.tear > 0, UNREADABLE
        if not self.relay or not self.applier_running:
            return
        transaction = self.relay[0]
        if transaction in self.endless or any(c.transaction.gtid == transaction.gtid for c in self.waiting):
            return
        self.relay.pop(0)
        if self.tear is not None:
            self.tear -= 1
        if transaction.gtid not in self.executed:
            self.log(transaction, client=False)
            self.unflushed += [transaction] * self.skips_fsyncs

    # --- actions of controllers -----------------------------------------------------------------------

    def stop_receiver(self) -> None:
        self.receiver, self.dump = ReceiverState.OFF, None

    def sync_relay_log(self) -> None:
        if not self.is_spoiled:
            self.unsynced = []

    def start_applier(self) -> None:
        self.applier_running, self.applier_error = self.channel is not None, 0

    def discard_relay_log(self) -> None:
        self.relay, self.applier_running, self.receiver_error = [], False, 0
        self._lose_relay_log("discarded")

    def start_receiver(self) -> None:
        if self.channel is not None and self.receiver is ReceiverState.OFF:
            self.receiver, self.receiver_error = ReceiverState.CONNECTING, 0

    def point_to(self, source: Mysqld, *, keeps_relay_log: bool = False, flusher: bool = False) -> None:
        if keeps_relay_log and self.applier_running:
            self.stop_receiver()
        elif keeps_relay_log:  # the applier has stopped at the last moment
            self.discard_relay_log()
        else:
            self._lose_relay_log("repointed")
        self.channel, self.uses_flusher = source, flusher
        self.receiver_error = 0

    def forget_source(self) -> None:
        self._lose_relay_log("its source forgotten")
        self.channel, self.uses_flusher = None, False

    def _lose_relay_log(self, how: str) -> None:
        if self.relay:
            raise Violation("R5", f"{self.name} {how} with {len(self.relay)} unapplied transactions")
        self.stop_receiver()
        self.received_set, self.unsynced, self.tear, self.applier_error = GTIDSet(), [], None, 0
        self.is_spoiled = False

    def set_acknowledging(self, on: bool) -> None:
        """Set the flag.

        It is read only when the receiver connects, so a running receiver is restarted."""
        running = self.receiver is not ReceiverState.OFF
        self.stop_receiver()
        self.acknowledging, self.from_memory = on, False
        if on:
            self.sync_relay_log()
        if running:
            self.start_receiver()

    def become_source(self, acks: int) -> None:
        self.source_enabled, self.wait_for = acks > 0, acks
        self._release()

    def lock_accounts(self, members: Iterable[str]) -> None:
        self.locked = set(members)
        self.gone |= self.locked

    def open(self) -> None:
        self.read_only = self.super_read_only = self.closing = False

    def stop_writing(self) -> None:
        self.super_read_only = self.closing = True
        self.settle()

    def stop_writing_timed_out(self) -> None:
        if self.closing:
            self.closing = self.super_read_only = False

    def go_offline(self) -> None:
        """Take the first fencing step: clients get an error, but commits keep waiting."""
        self.offline = True
        self.killed_running = self.running
        for commit in self.waiting:
            commit.client = False

    def fence(self) -> None:
        """Run all fencing steps: read-only if that is possible at once, else SIGKILL."""
        self.go_offline()
        if self.running or self.waiting:
            self.kill()
        else:
            self.read_only = self.super_read_only = True
            self.closing = False

    def wipe(self, *, renew_uuid: bool) -> None:
        """Begin a CLONE: the data are gone, and the server does not answer until it ends."""
        self.kill()
        self.binlog, self.executed, self.executed_set = [], {}, GTIDSet()
        self.purged, self.received_set, self.relay, self.channel = GTIDSet(), GTIDSet(), [], None
        self.unsynced, self.unflushed, self.tear = [], [], None
        self.uses_flusher = self.is_spoiled = False
        if renew_uuid:
            self.renew_uuid()

    def cloned_from(self, donor: Mysqld) -> None:
        """Copy the donor's data without its binary log.

        Its replication channel is in tables, so it is copied too."""
        self.executed, self.executed_set = dict(donor.executed), donor.executed_set
        self.purged = donor.executed_set
        self.channel, self.uses_flusher = donor.channel, donor.uses_flusher

    # --- observing ------------------------------------------------------------------------------------

    def observe(self, *, clients: int, now: float = 0.0, donates: bool = False) -> MySQLObservation:
        return MySQLObservation(
            server_uuid=self.uuid,
            server_id=int(self.name.removeprefix("db")),
            version="8.4.0",
            read_only=self.read_only,
            super_read_only=self.super_read_only,
            offline_mode=self.offline,
            gtid_owned=gtids_of([*(c.transaction for c in self.waiting), *self._being_applied()]),
            gtid_executed=self.executed_set,
            gtid_purged=self.purged,
            gtid_received=self.received_set,
            channel=self._channel(now),
            semi_sync=SemiSync(
                source_enabled=self.source_enabled,
                source_status=self.source_enabled,
                required_acks=self.wait_for,
                wait_sessions=len(self.waiting) if self.source_enabled else 0,
                clients=clients + len(self.readers),
                replica_enabled=self.acknowledging,
                replica_status=bool(self.dump and self.dump.acknowledging),
            ),
            readers=tuple(self.readers.values()),
            donates=donates,
            changed_settings=RELAXED if self.skips_fsyncs else (),
            relay_log_synced=self.syncs_each_event,
        )

    def _being_applied(self) -> list[Transaction]:
        """After a start, only this tells a slow applier from one whose relay log lacks what its header names."""
        applies = self.applier_running and self.heard_at is None and self.tear != 0 and not self.source_enabled
        return [one for one in self.relay[:1] if applies and one.gtid not in self.executed]

    def _channel(self, now: float) -> Channel | None:
        if self.channel is None:
            return None
        host, port = self.channel.address.rsplit(":", 1)
        return Channel(
            source_host=host,
            source_port=int(port),
            source_uuid="",
            source_user=self.channel.login,
            receiver=self.receiver,
            applier_running=self.applier_running,
            applier_error_code=self.applier_error,
            receiver_error_code=self.receiver_error,
            receiver_error="the source purged required binary logs" if self.receiver_error == REFUSED else "",
            apply_lag_seconds=0.0 if not self.relay else None,
            heard_seconds=None if self.heard_at is None else now - self.heard_at,
            flusher=self.uses_flusher,
        )


def gtids_of(transactions: Iterable[Transaction]) -> GTIDSet:
    return GTIDSet(Interval(t.uuid, "", t.number, t.number) for t in transactions)
