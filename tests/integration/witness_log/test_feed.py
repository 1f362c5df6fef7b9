"""A real replica receives a witness's log from the feed. The events are a real source's; the witness is a fake."""

from __future__ import annotations

import contextlib
import datetime as dt
import itertools
import socket
import ssl
import struct
import threading
import zlib
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import pymysql
import pytest

from raftctl import tls
from raftctl.bootstrap.credentials.cluster_ca import create_authority, issue_node
from raftctl.cluster import codec
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.names import FEED_USER, SHIPPER_UUID
from raftctl.controller.watchers.replication.server_certificates import AuthorityFiles
from raftctl.controller.witness_log import feed as feed_module
from raftctl.controller.witness_log.feed import LOGINS_MAX, Feed, address_for
from raftctl.controller.witness_log.keys import Keys, Sealer
from raftctl.controller.witness_log.messages import RECORD_BYTES, Fetch, Kind, Record, Records, Refused, ToWitness
from raftctl.errors import HostError
from raftctl.mysql.binlog.events import EventType, parse_gtid
from raftctl.mysql.binlog.segments import HEADER, GTIDCollector
from raftctl.mysql.connection.client import unverified_tls
from raftctl.mysql.connection.errors import NotApplied
from raftctl.mysql.connection.variables import gtid_executed
from raftctl.mysql.connection.version import ServerVersion
from raftctl.mysql.observe.files import server_files
from raftctl.mysql.observe.probe import observe
from raftctl.mysql.replication import replica
from raftctl.mysql.replication.dump_request import binary_log
from raftctl.mysql.replication.flusher_address import PORT
from raftctl.mysql.replication.log_source import PACKET_BYTES_MAX, TLS_REQUEST_BYTES
from raftctl.reports.observation import Channel, ReceiverState
from raftctl.secret import Secret
from tests.support.mysql_members import DEADLINE_S, MySQLMember, follow, start_members
from tests.support.mysqld import MySQLFactory
from tests.support.waiting import wait_until

LOG = 7
STOPPED_BY_SOURCE = 13114
NOT_SHIPPED = (EventType.ROTATE, EventType.PREVIOUS_GTIDS, EventType.STOP, 27, 41)  # the last two are heartbeats
AWKWARD = (1, 3, 8, 1, 5, 13, 19, 97, 4000, RECORD_BYTES)
INSERT = "INSERT INTO t.t (v) VALUES (1)"
OPTIONS = "SELECT * FROM performance_schema.replication_connection_configuration"
HEARTBEATS = "SELECT COUNT_RECEIVED_HEARTBEATS FROM performance_schema.replication_connection_status"


class Witness:
    """Has `records`, and starts each fetch at the first. `before(index)` may wait, raise, or return another answer."""

    def __init__(self) -> None:
        self.records: list[Record] = []
        self.at_once = 16
        self.before: Callable[[int], Refused | None] = lambda _: None
        self.fetches: list[Fetch] = []
        self.sides: list[Side] = []

    def dial(self, name: str) -> Side:
        assert name == "w1"
        self.sides.append(Side(self))
        return self.sides[-1]


class Side:
    def __init__(self, witness: Witness) -> None:
        self._witness, self._index, self._asked = witness, 0, 0
        self.hung_up, self.is_closed = threading.Event(), False

    def send(self, body: bytes) -> None:
        if isinstance(request := codec.unpack(body, ToWitness), Fetch):
            self._witness.fetches.append(request)
        self._asked += 1

    def receive(self) -> bytes:
        assert self._asked == 1
        index, self._asked = self._index, 0
        self._index += self._witness.at_once
        return codec.pack(self._witness.before(index) or Records(tuple(self._witness.records[index : self._index])))

    def hang_up(self) -> None:
        self.hung_up.set()

    def close(self) -> None:
        self.is_closed = True


def certified(directory: Path) -> ssl.SSLContext:
    """Return a controller's TLS context, from an authority of its own."""
    now = dt.datetime.now(dt.UTC)
    authority = create_authority("orders", now=now)
    own = issue_node(authority, "db2", "127.0.0.1", now=now)
    for name, content in ("cert", own.certificate), ("key", own.key), ("ca", authority.certificate):
        (directory / name).write_bytes(content)
    return tls.server_context(directory / "cert", directory / "key", directory / "ca")


class Pair:
    """A source, and a member that has all of its transactions at first, and no longer replicates from it."""

    def __init__(self, source: MySQLMember, member: MySQLMember, directory: Path) -> None:
        self.source, self.member, self.directory = source, member, directory
        self.writer, self.conn = source.root(), member.admin()
        self.keys, self.witness = Keys(directory, Secret("secret")), Witness()
        self.feed = Feed(directory=directory, keys=lambda: self.keys, dial=self.witness.dial)
        self.address, self.tls = (address_for(directory), PORT), certified(directory)
        self.authority = AuthorityFiles(lambda: server_files(self.conn, timeout=DEADLINE_S), dict).file_for_feed(
            self.tls
        )

    def write(self, *statements: str) -> None:
        for statement in statements:
            self.writer.execute(statement)

    def events(self, since: GTIDSet | None = None) -> list[bytes]:
        events = binary_log(self.source.root(), gtid_executed(self.conn) if since is None else since)
        return [bytes(event) for event in events if event[4] not in NOT_SHIPPED]

    def ship(self, events: Sequence[bytes] = (), cuts: Sequence[int] = (RECORD_BYTES,)) -> None:
        """Give the witness what the member lacks, in records whose sizes are the `cuts` in turn."""
        sealer, sizes, records = Sealer(self.keys), itertools.cycle(cuts), []
        for describes, run in itertools.groupby(
            events or self.events(), lambda e: e[4] == EventType.FORMAT_DESCRIPTION
        ):
            if describes:
                records += [sealer.seal(Kind.DESCRIPTION, "", event) for event in run]
                continue
            data, at = b"".join(run), 0
            while at < len(data):
                end = at + next(sizes)
                records.append(sealer.seal(Kind.PIECE if end < len(data) else Kind.WHOLE, "", data[at:end]))
                at = end
        self.witness.records = records

    def point(self) -> None:
        self.feed.point_to(self.conn, "w1", LOG, tls=self.tls, authority=self.authority, timeout=DEADLINE_S)

    def start(self) -> None:
        self.point()
        self.resume()

    def resume(self) -> None:
        self.conn.execute("START REPLICA")

    @property
    def channel(self) -> Channel:
        channel = observe(self.conn).channel
        assert channel is not None
        return channel

    def wait_equal(self) -> None:
        wanted = gtid_executed(self.writer)

        def has_all() -> bool:
            channel = self.channel
            assert (channel.receiver_error, channel.applier_error) == ("", "")
            return wanted <= gtid_executed(self.conn)

        wait_until(has_all, what="the member to apply the log", timeout=DEADLINE_S)
        assert gtid_executed(self.conn) == wanted
        with self.member.root() as root:
            assert root.query("CHECKSUM TABLE t.t, t.big") == self.writer.query("CHECKSUM TABLE t.t, t.big")

    def wait_for_heartbeats(self) -> None:
        before = self.conn.scalar(HEARTBEATS)
        wait_until(lambda: self.conn.scalar(HEARTBEATS) >= before + 3 or self.channel.receiver_error, what="heartbeats")
        assert (self.channel.receiver, self.channel.receiver_error) == (ReceiverState.ON, "")

    def wait_stopped(self) -> Channel:
        wait_until(lambda: self.channel.receiver is ReceiverState.OFF, what="the receiver to stop")
        return self.channel

    def wait_received(self) -> None:
        wanted = gtid_executed(self.writer)
        wait_until(lambda: wanted <= replica.unapplied(self.conn) | gtid_executed(self.conn), what="all to arrive")

    def catch_up(self) -> None:
        replica.discard_relay_log(self.conn, gtid_executed(self.writer), timeout=DEADLINE_S)
        self.conn.execute("RESET REPLICA ALL")
        follow(self.member, self.source)
        self.conn.execute("SET GLOBAL sync_relay_log = 10000")
        self.wait_equal()
        replica.stop_replica(self.conn, timeout=DEADLINE_S)


@pytest.fixture(scope="module")
def servers(module_mysqld_factory: MySQLFactory) -> list[MySQLMember]:
    members = start_members(module_mysqld_factory, "db1", "db2")
    with members[0].root() as root:
        root.execute("CREATE TABLE t.big (id INT PRIMARY KEY AUTO_INCREMENT, v LONGBLOB)")
    return members


@pytest.fixture
def pair(servers: list[MySQLMember], tmp_path: Path) -> Iterator[Pair]:
    """The member has semi-sync enabled, as after following a real source."""
    pair = Pair(*servers, tmp_path)
    with pair.writer, pair.conn, contextlib.closing(pair.feed):
        pair.write("TRUNCATE t.big", "SET GLOBAL binlog_checksum = CRC32", "FLUSH LOCAL BINARY LOGS")
        pair.conn.execute("SET GLOBAL binlog_checksum = CRC32")
        pair.conn.execute("SET GLOBAL replica_compressed_protocol = OFF")
        pair.catch_up()
        yield pair
    wait_until(lambda: not [t for t in threading.enumerate() if t.name.startswith("feed")], what="its threads to end")
    assert all(side.is_closed for side in pair.witness.sides)


def big(size: int) -> str:
    return f"INSERT INTO t.big (v) VALUES (REPEAT('x', {size}))"


def gtids_of(events: Sequence[bytes]) -> GTIDSet:
    collector = GTIDCollector()
    for event in events:
        if event[4] in (EventType.GTID, EventType.GTID_TAGGED):
            collector.add(parse_gtid(event[4], event[HEADER.size :]).gtid)
    return collector.gtids


@pytest.mark.parametrize("cuts", [(RECORD_BYTES,), AWKWARD, (7,)], ids=["whole", "awkward", "crumbs"])
def test_every_kind_of_transaction_arrives(pair: Pair, cuts: Sequence[int]) -> None:
    has = gtid_executed(pair.conn)
    pair.write(*[INSERT] * 300, "FLUSH LOCAL BINARY LOGS", *[INSERT] * 20, "CREATE TABLE t.d (id INT PRIMARY KEY)")
    pair.write("XA START 'a'", INSERT, "XA END 'a'", "XA PREPARE 'a'", "FLUSH LOCAL BINARY LOGS", "XA COMMIT 'a'")
    pair.write("SET binlog_transaction_compression = ON", big(100_000), INSERT, "DROP TABLE t.d")
    events = pair.events()
    assert EventType.TRANSACTION_PAYLOAD in {event[4] for event in events}
    pair.ship(events, cuts)
    pair.start()
    pair.wait_equal()
    pair.wait_for_heartbeats()
    assert pair.conn.scalar("SELECT @@replica_parallel_workers > 1 AND @@rpl_semi_sync_replica_enabled")
    assert (pair.witness.fetches, pair.feed.trouble) == ([Fetch(LOG, has)], "")
    channel = pair.channel
    assert (channel.source_host, channel.source_port) == pair.address
    assert (channel.source_user, channel.source_uuid, channel.flusher) == (FEED_USER, SHIPPER_UUID, False)


def test_tagged_gtids_are_asked_for_and_arrive(pair: Pair) -> None:
    if ServerVersion.parse(pair.conn.scalar("SELECT VERSION()")) < (8, 3, 0):
        pytest.skip("tags exist from MySQL 8.3 on")
    pair.write("SET gtid_next = 'AUTOMATIC:early'", INSERT)
    pair.catch_up()
    has = gtid_executed(pair.conn)
    pair.write("SET gtid_next = 'AUTOMATIC:late'", INSERT, INSERT)
    pair.ship()
    pair.start()
    pair.wait_equal()
    assert "early" in {interval.tag for interval in has.intervals()}
    assert pair.witness.fetches == [Fetch(LOG, has)]


@pytest.mark.parametrize("is_compressed", [False, True])
def test_an_event_is_split_into_packets(pair: Pair, is_compressed: bool) -> None:
    pair.conn.execute("SET GLOBAL replica_compressed_protocol = %s", (int(is_compressed),))
    pair.write(big(1000))
    overhead = max(map(len, pair.events())) - 1000
    sizes = [PACKET_BYTES_MAX - 2, PACKET_BYTES_MAX - 1, PACKET_BYTES_MAX, 2 * PACKET_BYTES_MAX - 1]
    pair.write(*(big(size - overhead) for size in sizes), INSERT)
    events = pair.events()
    assert [len(event) for event in events if len(event) > RECORD_BYTES] == sizes
    pair.ship(events, AWKWARD)
    pair.start()
    pair.wait_equal()
    assert len(pair.witness.fetches) == 1


@pytest.mark.parametrize("own", ["CRC32", "NONE"])
@pytest.mark.parametrize("logged", [("NONE", "CRC32"), ("CRC32", "NONE")], ids="-".join)
def test_checksums_may_differ_and_a_slow_witness_is_bridged(pair: Pair, own: str, logged: Sequence[str]) -> None:
    pair.conn.execute(f"SET GLOBAL binlog_checksum = {own}")
    pair.write(f"SET GLOBAL binlog_checksum = {logged[0]}", INSERT)
    pair.catch_up()
    pair.write(INSERT, INSERT, f"SET GLOBAL binlog_checksum = {logged[1]}", INSERT)
    events = pair.events()
    pair.ship(events, [len(event) for event in events if event[4] != EventType.FORMAT_DESCRIPTION])
    allowed = threading.Semaphore(0)
    pair.witness.at_once, pair.witness.before = 3, lambda _: allowed.acquire(timeout=DEADLINE_S) and None
    pair.start()
    for _ in range(0, len(events) + 3, 3):
        pair.wait_for_heartbeats()
        allowed.release()
    pair.wait_equal()
    pair.wait_for_heartbeats()
    assert len(pair.witness.fetches) == 1


def test_known_transactions_are_skipped_and_descriptions_may_repeat(pair: Pair) -> None:
    """The second description has the member's own server id, and no position."""
    before = gtid_executed(pair.conn)
    pair.write(INSERT, "CREATE TABLE t.d (id INT PRIMARY KEY)", "DROP TABLE t.d")
    pair.write("XA START 'a'", INSERT, "XA END 'a'", "XA PREPARE 'a'", "XA COMMIT 'a'")
    pair.catch_up()
    pair.write(INSERT)
    first = pair.events(before)
    pair.write("FLUSH LOCAL BINARY LOGS", "SET GLOBAL binlog_checksum = NONE", INSERT)
    *_, description = (event for event in pair.events() if event[4] == EventType.FORMAT_DESCRIPTION)
    own = bytearray(description[:-4])
    struct.pack_into("<III", own, 5, pair.conn.scalar("SELECT @@server_id"), len(description), 0)
    rest = pair.events(before | gtids_of(first))
    rest = [event for event in rest if event[4] != EventType.FORMAT_DESCRIPTION]
    pair.ship([first[0], *first, bytes(own) + zlib.crc32(own).to_bytes(4, "little"), *rest])
    pair.start()
    pair.wait_equal()


def test_an_empty_answer_is_no_error(pair: Pair) -> None:
    pair.start()
    pair.wait_for_heartbeats()
    assert (len(pair.witness.fetches), pair.feed.trouble) == (1, "")


@pytest.mark.parametrize("how", ["restart", "timeout", "point again"])
def test_a_receiver_that_reconnects_within_a_transaction_gets_the_rest(pair: Pair, how: str) -> None:
    pair.write(INSERT, INSERT)
    whole = gtid_executed(pair.writer)
    pair.write("BEGIN", *[big(5000)] * 40, "COMMIT", INSERT)
    pair.ship(cuts=[50_000])
    witness = pair.witness

    def stall(index: int) -> None:
        if index == 3 and len(witness.sides) == 1:
            witness.sides[0].hung_up.wait(DEADLINE_S)
            raise ConnectionResetError

    witness.at_once, witness.before = 1, stall
    pair.start()
    if how != "timeout":  # the stall is within an event, so no heartbeat prevents `replica_net_timeout`
        wait_until(lambda: pair.channel.is_in_transaction and whole <= gtid_executed(pair.conn), what="a part")
        pair.conn.execute(replica.STOP_RECEIVER)
        pair.start() if how == "point again" else pair.resume()
    pair.wait_received()
    pair.wait_equal()
    assert ([fetch.has for fetch in witness.fetches[1:]], pair.feed.trouble) == ([whole], "")


def _refuse(pair: Pair) -> str:
    pair.witness.before = lambda _: Refused("no such log")
    return "cannot fetch the log of w1: no such log"


def _break_off_within_an_event(pair: Pair) -> str:
    def before(index: int) -> None:
        if index == 3:
            raise ConnectionResetError("gone")

    pair.witness.before = before
    return "cannot fetch the log of w1: gone"


def _lose_the_key(pair: Pair) -> str:
    pair.keys = Keys(pair.directory, Secret("another"))
    return "this host lacks a key of the witness's log"


def _damage_a_record(pair: Pair) -> str:
    record = pair.witness.records[3]
    pair.witness.records[3] = Record(record.kind, record.logged, record.sealed[:-1])
    return "a record of the witness's log is damaged"


def _end_early(pair: Pair) -> str:
    del pair.witness.records[3:]
    return "cannot serve the log of w1: it ends within a transaction"


def _lose_the_description(pair: Pair) -> str:
    del pair.witness.records[0]
    return "cannot serve the log of w1: events come before their format description"


@pytest.mark.parametrize(
    "fault", [_refuse, _break_off_within_an_event, _lose_the_key, _damage_a_record, _end_early, _lose_the_description]
)
def test_trouble_stops_the_receiver_until_the_next_attempt(pair: Pair, fault: Callable[[Pair], str]) -> None:
    pair.write(big(300_000))
    pair.ship(cuts=[50_000])
    pair.witness.at_once = 1
    expected = fault(pair)
    pair.start()
    channel = pair.wait_stopped()
    assert pair.feed.trouble.startswith(expected)
    assert (channel.receiver_error_code, expected in channel.receiver_error) == (STOPPED_BY_SOURCE, True)
    assert len(pair.witness.fetches) == 1

    pair.witness.before = lambda _: None
    pair.ship()
    pair.start()
    pair.wait_equal()
    assert pair.feed.trouble == ""


def test_a_wrong_password_gets_nothing(pair: Pair) -> None:
    pair.point()
    for password in ("", "wrong"):
        with pytest.raises(pymysql.OperationalError) as refusal:
            pymysql.connect(host=pair.address[0], port=PORT, user=FEED_USER, password=password, ssl=unverified_tls())
        assert refusal.value.args[0] == 1045
    pair.conn.execute("CHANGE REPLICATION SOURCE TO SOURCE_PASSWORD = 'wrong'")
    pair.resume()
    wait_until(lambda: pair.channel.receiver_error_code == 1045, what="the refusal")
    assert (pair.witness.sides, pair.feed.trouble) == ([], "")


def test_mysqld_takes_nothing_from_a_stranger_at_the_address(pair: Pair) -> None:
    pair.write(INSERT)
    pair.ship()
    pair.tls = certified(pair.directory)
    pair.start()
    wait_until(lambda: pair.channel.receiver_error_code == 2026, what="the certificate to be refused")
    assert (pair.witness.sides, replica.unapplied(pair.conn)) == ([], GTIDSet())
    assert gtid_executed(pair.conn) < gtid_executed(pair.writer)


def read_to_end(connection: socket.socket) -> bytes:
    return b"".join(iter(lambda: connection.recv(4096), b""))


def test_idle_clients_do_not_keep_mysqld_out(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(feed_module, "LOGIN_SECONDS", 10 * DEADLINE_S)
    pair.write(INSERT)
    pair.ship()
    pair.point()
    with contextlib.ExitStack() as stack:
        idle = [stack.enter_context(socket.create_connection(pair.address, DEADLINE_S)) for _ in range(LOGINS_MAX + 5)]
        idle[-1].sendall(b"\x50\0")
        pair.resume()
        pair.wait_equal()
        assert read_to_end(idle[0]).endswith(b"caching_sha2_password\0")


def test_a_login_has_a_deadline_and_a_size_limit(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    pair.point()
    with socket.create_connection(pair.address, DEADLINE_S) as plain:
        assert plain.recv(4096).endswith(b"caching_sha2_password\0")
        plain.sendall(bytes(TLS_REQUEST_BYTES))
        with unverified_tls().wrap_socket(plain) as long:
            long.sendall(b"\xff\xff\xff\2")
            assert read_to_end(long).endswith(b"Access denied")
    monkeypatch.setattr(feed_module, "LOGIN_SECONDS", 0.1)
    with socket.create_connection(pair.address, DEADLINE_S) as idle:
        assert read_to_end(idle).endswith(b"caching_sha2_password\0")


def test_a_taken_address_leaves_the_channel_alone(pair: Pair) -> None:
    before = pair.conn.query(OPTIONS)
    with socket.create_server(pair.address), pytest.raises(HostError, match="cannot listen"):
        pair.point()
    assert pair.conn.query(OPTIONS) == before


def test_after_close_the_receiver_tells_of_it_and_the_feed_can_start_again(pair: Pair) -> None:
    pair.start()
    pair.wait_for_heartbeats()
    pair.feed.close()
    pair.feed.close()
    wait_until(lambda: pair.channel.receiver_error_code == 2003, what="the failed reconnection")
    pair.write(INSERT)
    pair.ship()
    pair.point()
    pair.feed.close()
    pair.start()
    pair.wait_equal()


def test_an_unapplied_relay_log_is_refused_and_the_earlier_password_stays(pair: Pair) -> None:
    pair.write(INSERT)
    pair.ship()
    pair.point()
    replica.start_receiver(pair.conn, timeout=DEADLINE_S)
    pair.wait_received()
    with pytest.raises(NotApplied):
        pair.point()
    pair.resume()
    pair.wait_equal()
    pair.wait_for_heartbeats()


@pytest.mark.parametrize("algorithms", ["zstd", "zlib"])
def test_a_delay_and_compression_stay(pair: Pair, algorithms: str) -> None:
    pair.conn.execute(
        "CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 3600, SOURCE_COMPRESSION_ALGORITHMS = %s", (algorithms,)
    )
    pair.write(INSERT, big(300_000))
    pair.ship()
    pair.start()
    pair.wait_received()
    assert (replica.read_delay(pair.conn), replica.unapplied(pair.conn).count()) == (3600, 2)
    assert set(pair.conn.query(OPTIONS)[0]["COMPRESSION_ALGORITHM"].split(",")) == {algorithms, "uncompressed"}
    replica.clear_delay(pair.conn, timeout=DEADLINE_S)
    pair.wait_equal()


@pytest.mark.parametrize("way", ["point_to", "forget_source", "point_receiver_to"])
def test_the_channel_returns_to_a_real_source(pair: Pair, way: str) -> None:
    source, before = pair.source.as_source_of(pair.member), pair.conn.query(OPTIONS)
    pair.write(INSERT, INSERT)
    pair.ship()
    if way == "point_receiver_to":
        with pair.member.root() as blocker:
            blocker.execute("LOCK TABLES t.t READ")
            pair.start()
            pair.wait_received()
            replica.point_receiver_to(pair.conn, source, timeout=DEADLINE_S)
            assert replica.unapplied(pair.conn).count() == 2
        pair.wait_equal()  # from the relay log, because the receiver is stopped
    else:
        pair.start()
        pair.wait_equal()
        if way == "forget_source":
            replica.forget_source(pair.conn, timeout=DEADLINE_S)
            assert pair.conn.query(OPTIONS) == []
        replica.point_to(pair.conn, source, timeout=DEADLINE_S)
    pair.feed.close()
    assert pair.conn.query(OPTIONS) == before
    assert before[0]["SSL_ALLOWED"] == "YES"
    pair.resume()
    pair.write(INSERT)
    pair.wait_equal()
