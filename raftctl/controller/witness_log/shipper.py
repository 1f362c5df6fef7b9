"""One stream from the primary's binary log to the witness. It acknowledges only what the witness has synced (rule R26).

One thread reads mysqld, sends, and replies. It does not wait for a sync before it sends the next records, so commits
share the witness's syncs, and a distant witness costs each commit one round trip."""

from __future__ import annotations

import contextlib
import select
import socket
from collections import deque
from collections.abc import Callable
from typing import Final, NamedTuple

from raftctl.cluster.codec import pack, unpack
from raftctl.cluster.gtid import GTIDSet
from raftctl.controller.witness_log import messages
from raftctl.controller.witness_log.keys import Sealer
from raftctl.controller.witness_log.messages import RECORD_BYTES, WINDOW_BYTES, Kind
from raftctl.errors import HostError
from raftctl.mysql.binlog.search import Position
from raftctl.mysql.binlog.segments import GTIDCollector
from raftctl.mysql.binlog.semi_sync_stream import Description, Events, StreamCutter
from raftctl.mysql.connection import variables
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.observe.probe import parse_owned
from raftctl.mysql.replication.dump_request import acknowledging_dump
from raftctl.raftnode.side_connection import DialledSide

SILENT_SECONDS: Final = 60.0  # mysqld sends heartbeats, except while it holds its binary log for a large commit
_READ_BYTES: Final = 256 << 10


class Order(NamedTuple):
    """`log`, `version`: as in `messages.Open`. `required`: the cluster's required GTIDs.

    `replicated`: where a new log begins (`planner/local/replicated.py`), None if that is unknown.
    `reserved`: the GTIDs that idle sessions own.
    `landmark` returns a place in the binary log with only these transactions before it, if it knows one."""

    log: int
    version: int
    required: GTIDSet
    replicated: GTIDSet | None
    reserved: GTIDSet
    landmark: Callable[[GTIDSet], Position | None]


class Shipper:
    """`attached` is called in the stream's thread, once mysqld counts this reader."""

    def __init__(self, order: Order, sealer: Sealer, *, attached: Callable[[], object]) -> None:
        self.order = order
        self._sealer, self._attached = sealer, attached
        self.is_stopped = False
        self._ends: list[Connection | DialledSide] = []
        self._logged = GTIDCollector()
        self._description: Description | None = None
        self._unsynced: deque[tuple[int, bytes]] = deque()  # each record's size, and the reply that it earns
        self._unsynced_bytes = self._synced = 0

    def stop(self) -> None:
        """Make `run` end soon. Any thread may call this."""
        self.is_stopped = True
        for end in self._ends:
            end.hang_up()

    def run(self, connect: Callable[[], Connection], dial: Callable[[], DialledSide]) -> None:
        """Ship until stopped. Raises RaftctlError, OSError, MalformedEvent and DecodeError, also after `stop`."""
        with contextlib.closing(dial()) as witness, connect() as conn:
            self._ends = [witness, conn]
            if self.is_stopped:
                return
            opened = self._open(conn, witness)
            self._logged = GTIDCollector(opened.logged)
            known = opened.start | opened.logged
            self._relay(acknowledging_dump(conn, known, self.order.landmark(known)), witness)

    def _open(self, conn: Connection, witness: DialledSide) -> messages.Opened:
        """Read no table: that would wait for an account statement, which may wait for this very stream."""
        order = self.order
        committing = parse_owned(variables.read(conn, "gtid_owned")) - order.reserved  # first: they become executed
        kept, purged = variables.gtid_executed(conn) | order.required, variables.gtid_purged(conn)
        start = kept if order.replicated is None else order.replicated & kept
        witness.send(pack(messages.Open(order.log, order.version, start=start, purged=purged, has=kept | committing)))
        return _expected(witness.receive(), messages.Opened)

    def _relay(self, source: socket.socket, witness: DialledSide) -> None:
        cutter, ready, is_attached = StreamCutter(RECORD_BYTES), select.poll(), False
        ready.register(source, select.POLLIN)
        ready.register(witness, select.POLLIN)
        while not self.is_stopped:
            if not (found := [descriptor for descriptor, _ in ready.poll(1000 * SILENT_SECONDS)]):
                raise TimeoutError("mysqld sends no heartbeats")
            if witness.fileno() in found:
                self._reply(source, witness)
            if source.fileno() in found:
                if not (data := source.recv(_READ_BYTES)):
                    raise ConnectionResetError("mysqld has closed the connection")
                for part in cutter.feed(data):
                    self._ship(part, source, witness)
                if not is_attached:
                    is_attached = True
                    self._attached()

    def _ship(self, part: Description | Events, source: socket.socket, witness: DialledSide) -> None:
        if isinstance(part, Description):
            self._description = part
            record, reply = self._sealer.seal(Kind.DESCRIPTION, "", part.event), b""
        elif not part.gtids:
            record, reply = self._sealer.seal(Kind.PIECE, "", part.data), b""
        else:
            for gtid in part.gtids:
                self._logged.add(gtid)
            record, reply = self._sealer.seal(Kind.WHOLE, str(self._logged.gtids), part.data), part.reply
        while self._unsynced_bytes >= WINDOW_BYTES:
            self._reply(source, witness)
        witness.send(body := pack(record))
        self._unsynced.append((len(body), reply))
        self._unsynced_bytes += len(body)
        if record.kind is Kind.WHOLE and self._sealer.is_outdated and self._description is not None:
            self._ship(self._description, source, witness)

    def _reply(self, source: socket.socket, witness: DialledSide) -> None:
        """Read from the witness once, and acknowledge what it has synced."""
        last = b""
        for body in witness.read():
            count = _expected(body, messages.Synced).count
            if not 0 <= count - self._synced <= len(self._unsynced):
                raise HostError(f"the witness confirms {count} records, which it has not got")
            for _ in range(count - self._synced):
                size, reply = self._unsynced.popleft()
                self._unsynced_bytes, last = self._unsynced_bytes - size, reply or last
            self._synced = count
        if last:
            source.sendall(last)


def _expected[T: messages.Message](body: bytes, kind: type[T]) -> T:
    answer: messages.FromWitness = unpack(body, messages.FromWitness)
    if isinstance(answer, kind):
        return answer
    raise HostError(f"the witness refuses: {answer.why}" if isinstance(answer, messages.Refused) else "a wrong answer")
