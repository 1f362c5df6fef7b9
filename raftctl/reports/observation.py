"""Types that describe the state of a mysqld. `raftctl.mysql.observe.probe` collects the data."""

from __future__ import annotations

import enum
from collections.abc import Iterable, Mapping

import msgspec

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.names import ADMIN_USER, SHIPPER_UUID, replication_user
from raftctl.host_port import join_address
from raftctl.reports.applier_failure import ApplierFailure
from raftctl.reports.group_view import GroupView

CLIENT_ERRORS = range(2000, 3000)  # errors of MySQL's client library: no server answered
NO_ANSWER = (2003, 2013)  # CR_CONN_HOST_ERROR, CR_SERVER_LOST
TOO_MANY_CONNECTIONS = 1040
RELAY_LOG_UNREADABLE = (13121, 1594)  # ER_SERVER_REPLICA_RELAY_LOG_READ_FAILURE, and its number for clients
APPLIER_FATAL = 13117  # ER_SERVER_REPLICA_FATAL_ERROR has many causes
# The data do not match the transaction, so a retry cannot help: a row, table, column, user or database is missing or
# exists already; a foreign key fails; a type does not fit.
DIVERGED = frozenset({1007, 1008, 1032, 1050, 1051, 1054, 1060, 1061, 1062, 1091, 1146, 1396, 1451, 1452, 1677, 13146})


class Reader(msgspec.Struct, frozen=True):
    """A replica, a CDC tool or `mysqlbinlog`, as its source sees it.

    `session`: the id of its dump thread. `address`, `port`: where it connects from.
    `server_uuid` and `server_id` are known only if it tells them. `acknowledges`: it has asked for semi-sync."""

    session: int
    user: str
    address: str
    server_uuid: str = ""
    server_id: int | None = None
    acknowledges: bool = False
    port: int = 0

    @property
    def is_shipper(self) -> bool:
        """Whether it is the server's own controller, which acknowledges for a witness (rule R26)."""
        return (self.user, self.server_uuid) == (ADMIN_USER, SHIPPER_UUID)

    def __str__(self) -> str:
        return reader_text(self.user, self.address, self.server_id)


def reader_text(user: str, address: str, server_id: int | None) -> str:
    """Name a reader for people, by what is known of it."""
    server = f" (server_id {server_id})" if server_id is not None else ""
    return f"{user}@{address}{server}".lstrip("@ ")


def outsiders(readers: Iterable[Reader], members: Mapping[str, str | None]) -> list[Reader]:
    """Return the readers that are none of `members`, given as {name: server UUID, or None if that is unknown}.

    The account does not prove much: a server that was copied from a member logs in with that member's account."""
    accounts = {replication_user(name) for name, uuid in members.items() if uuid is None}
    found = []
    for reader in readers:
        # A controller's rehearsal (rule R17) and the archiver have accounts of raftctl, and tell no UUID.
        is_own = reader.user in (ADMIN_USER, *map(replication_user, members))
        is_own = reader.is_shipper or (is_own and not (reader.server_uuid or reader.acknowledges))
        if is_own or reader.server_uuid in members.values():
            continue
        if reader.user in accounts:
            accounts.remove(reader.user)
        else:
            found.append(reader)
    return found


class ReceiverState(enum.StrEnum):
    """State of the replication receiver (IO thread).

    The values come from SERVICE_STATE in performance_schema.replication_connection_status."""

    ON = "ON"
    CONNECTING = "CONNECTING"
    OFF = "OFF"


class Channel(msgspec.Struct, frozen=True):
    """The default replication channel.

    `apply_lag_seconds`: 0 if everything received is applied, None if unknown.
    `heard_seconds`: age of the last heartbeat or transaction from the source, by the replica's own clock.
    `is_in_transaction`: the receiver has only a part of the last transaction.
    `received_age_seconds`: how long ago the source committed the last transaction that has arrived, if any."""

    source_host: str
    source_port: int
    source_uuid: str
    receiver: ReceiverState
    applier_running: bool
    receiver_error_code: int = 0
    receiver_error: str = ""
    applier_error_code: int = 0
    applier_error: str = ""  # `failure` in words
    failure: ApplierFailure | None = None
    apply_lag_seconds: float | None = None
    heard_seconds: float | None = None
    source_user: str = ""
    is_in_transaction: bool = False
    source_ip: str = ""  # the channel's own value, if the controller has put the member's host name into `source_host`
    heard_mark: str = ""  # changes whenever the source is heard; only between the probe and `SilenceMeter`
    received_age_seconds: float | None = None
    flusher: bool = False  # it goes through the flusher. `source_host` and `source_port` are still the source's

    @property
    def source(self) -> str:
        """The source's address, in the same format as a member's."""
        return join_address(self.source_host, self.source_port)

    @property
    def cannot_connect(self) -> bool:
        """Whether the receiver failed to reach its source.

        A refused login does not count: the source has answered."""
        return self.receiver is ReceiverState.CONNECTING and self.receiver_error_code in CLIENT_ERRORS

    @property
    def is_shut_out(self) -> bool:
        """Whether the receiver tries to connect, and the source does not answer or refuses it."""
        code = self.receiver_error_code
        return self.receiver is ReceiverState.CONNECTING and (code in NO_ANSWER or code not in CLIENT_ERRORS)

    @property
    def finds_no_connection(self) -> bool:
        """Whether the source refuses the receiver because `max_connections` is used up."""
        return self.receiver is ReceiverState.CONNECTING and self.receiver_error_code == TOO_MANY_CONNECTIONS

    @property
    def is_torn(self) -> bool:
        """Whether the applier has stopped because it cannot read the relay log, or open it at its position."""
        cannot_open = self.applier_error_code == APPLIER_FATAL and "relay log" in self.applier_error.lower()
        return cannot_open or self.applier_error_code in RELAY_LOG_UNREADABLE

    def hears(self, deaf_seconds: float) -> bool:
        """Whether the receiver is connected, and heard from its source within `deaf_seconds`."""
        heard = self.heard_seconds
        return self.receiver is ReceiverState.ON and heard is not None and heard < deaf_seconds


class SourceChannel(msgspec.Struct, frozen=True):
    """The channel from an outside source. `lag_seconds` is None unless both threads run.

    `received`: what its relay log has, or has had. Without the executed ones, that is its backlog.
    `verifies`: it checks the source's certificate."""

    name: str
    receiver: ReceiverState
    applies: bool
    receiver_error: str = ""
    applier_error: str = ""
    lag_seconds: float | None = None
    receiver_error_code: int = 0
    received: GTIDSet = GTIDSet()
    verifies: bool = True

    @property
    def runs(self) -> bool:
        return self.applies or self.receiver is not ReceiverState.OFF

    @property
    def is_started(self) -> bool:
        return self.applies and self.receiver is not ReceiverState.OFF


class OtherChannel(msgspec.Struct, frozen=True):
    """A named replication channel that a DBA has made. `runs`: one of its threads is started."""

    name: str
    source: str
    runs: bool


class ReplicationOptions(msgspec.Struct, frozen=True):
    """The parts of replication that a DBA can change online. Every probe reads them.

    `filters`: the settings with which the applier records a GTID without all of its rows.
    `delay_seconds`: the default channel's SOURCE_DELAY."""

    filters: tuple[str, ...] = ()
    delay_seconds: int = 0
    channels: tuple[OtherChannel, ...] = ()


class SemiSync(msgspec.Struct, frozen=True):
    """The server's settings and status variables for semi-synchronous replication.

    `source_*`: this server as source; `replica_*`: this server as replica.
    `source_status`: commits really wait for acknowledgements now (Rpl_semi_sync_source_status).
    `wait_sessions`: number of commits that wait for an acknowledgement.
    `clients`: number of connected replicas that acknowledge, with the shipper. In a report, outsiders are not counted.
    `waits`, `waited_microseconds`: how often and how long commits have waited for an acknowledgement, in all."""

    source_enabled: bool
    source_status: bool
    required_acks: int
    wait_sessions: int
    clients: int
    replica_enabled: bool
    replica_status: bool
    waits: int = 0
    waited_microseconds: int = 0

    @property
    def waits_for(self) -> int:
        """The number of acknowledgements that a commit waits for now.

        After a timeout the source waits for none until replicas have caught up, although its settings do not change."""
        return self.required_acks if self.source_enabled and self.source_status else 0

    def can_commit(self, source_acks: int) -> bool:
        """Whether enough members are connected. `waits_for` may be higher than `source_acks`, for outsiders."""
        return self.clients >= min(self.waits_for, source_acks)


class MySQLObservation(msgspec.Struct, frozen=True):
    """Everything that raftctl reads from a mysqld.

    `gtid_owned` holds the committing transactions and is read *before* `gtid_executed`. With this order, each
    transaction in the binary log is in one of the two sets, even while it waits for an acknowledgement (rule R6)."""

    server_uuid: str
    server_id: int
    version: str
    read_only: bool
    super_read_only: bool
    offline_mode: bool
    gtid_owned: GTIDSet
    gtid_executed: GTIDSet
    gtid_purged: GTIDSet  # in a peer's report with semi-sync, mostly just the harmless ones (`reporting._for_peers`)
    gtid_received: GTIDSet  # RECEIVED_TRANSACTION_SET of the channel
    channel: Channel | None  # None if no source is configured
    semi_sync: SemiSync
    receivers: tuple[str, ...] = ()  # account names of the replicas whose dump threads run here
    readers: tuple[Reader, ...] = ()  # the same threads in detail
    donates: bool = False  # a CLONE from this server is running
    relay_log_synced: bool = True  # mysqld itself syncs each event before it acknowledges it (sync_relay_log = 1)
    connections: int = 0  # connections of all users; at `connections_max`, the server refuses new clients
    connections_max: int = 0  # 0: unknown
    changed_settings: tuple[str, ...] = ()  # settings of rule R2 that were changed, as `name = value`
    persisted_settings: tuple[str, ...] = ()  # names of persisted settings that would be wrong after the next start
    group: GroupView | None = None  # engine `group`: this server's view of its group
    uptime_seconds: int = 0
    restart_pending: tuple[str, ...] = ()  # settings that mysqld gets only at its next start
    gtid_reserved: GTIDSet = GTIDSet()  # of idle sessions, or a source's applier before its commit; not in `gtid_owned`
    by_hand: ReplicationOptions = ReplicationOptions()  # only a controller reads it, and only with semi-sync
    certificate_expires: int | None = None  # of the TLS certificate that mysqld shows, in Unix seconds
    sources: tuple[SourceChannel, ...] = ()
    in_memory: GTIDSet = GTIDSet()  # the part of the backlog that no sync is known to cover (`planner/local/synced.py`)

    @property
    def holds(self) -> GTIDSet:
        """Executed or received transactions: everything that this server has, if only in memory."""
        held = self.gtid_executed | self.gtid_received
        return held | self.group.gtid_received if self.group else held

    @property
    def keeps(self) -> GTIDSet:
        """What an acknowledging replica still has after a power cut, unless it then says that it has forgotten."""
        return self.holds - self.in_memory

    @property
    def uses_flusher(self) -> bool:
        return self.channel is not None and self.channel.flusher

    @property
    def syncs_before_ack(self) -> bool:
        """Whether mysqld or the flusher syncs the relay log before the source gets an acknowledgement."""
        return self.relay_log_synced or (self.uses_flusher and self.semi_sync.replica_enabled)

    @property
    def backlog(self) -> GTIDSet:
        """The transactions that this server has received, and has yet to apply."""
        received = self.gtid_received | self.group.gtid_received if self.group else self.gtid_received
        return received - self.gtid_executed

    @property
    def apply_lag_seconds(self) -> float | None:
        """How far this replica is behind in applying what it received, None if unknown."""
        source = self.group if self.group and self.group.members else self.channel
        return source.apply_lag_seconds if source else None

    @property
    def receiver_runs(self) -> bool:
        """Whether the default channel receives, or tries to connect."""
        return self.channel is not None and self.channel.receiver is not ReceiverState.OFF

    @property
    def writable(self) -> bool:
        return not (self.read_only or self.super_read_only or self.offline_mode)

    @property
    def accepts_writes(self) -> bool:
        """Whether clients can write: read_only and offline_mode are both OFF."""
        # Ignore super_read_only. It can show ON while read_only is OFF, and clients can then write. This happens while
        # mysqld becomes read-only, and after a start with `SET PERSIST read_only = OFF`.
        return not (self.read_only or self.offline_mode)

    @property
    def is_read_only(self) -> bool:
        """Whether read-only mode is in force.

        `SET GLOBAL super_read_only = ON` waits for running statements, which may still commit.
        During that wait, MySQL already shows super_read_only=ON, but still read_only=OFF (measured)."""
        return self.read_only and self.super_read_only

    @property
    def is_quiet(self) -> bool:
        """Whether mysqld reports that it is read-only and that no commit is in progress.

        More commits can still follow: an abandoned session of the controller may yet enable writes.
        For a proof that writes have ended, the action StopWriting must also have succeeded."""
        may_commit = self.semi_sync.wait_sessions or self.gtid_owned or any(one.applies for one in self.sources)
        return self.is_read_only and not may_commit

    @property
    def has_no_client_waiting(self) -> bool:
        """Whether mysqld is read-only and no client waits for a commit.

        Otherwise SIGTERM is unsafe, because mysqld would answer waiting commits with OK (rule R8). Transactions
        that a replica applies do not count. They have the source's UUID, and no client here waits for them."""
        own = self.gtid_owned.restrict(self.server_uuid)
        return self.is_read_only and self.semi_sync.wait_sessions == 0 and not own
