"""Serve a witness's log to this member's own mysqld, as a source on loopback would (rule R26).

So mysqld writes its relay log and applies it as always, and raftctl puts no readable event on a disk.

Any local user can connect, and could listen here once the controller has died. So mysqld verifies the controller's
certificate, and one thread handles all logins without blocking. The client that proves the password gets two threads:
one fetches records from the witness, and the other unseals and sends them."""

from __future__ import annotations

import contextlib
import dataclasses
import logging
import queue
import secrets
import select
import socket
import ssl
import threading
import zlib
from collections.abc import Callable
from pathlib import Path
from typing import Final

import msgspec

from raftctl.cluster import codec
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.names import FEED_USER, SHIPPER_SERVER_ID, SHIPPER_UUID
from raftctl.controller.witness_log.keys import Keys, Unsealer
from raftctl.controller.witness_log.messages import Fetch, FromWitness, Kind, More, Record, Records, Refused
from raftctl.errors import HostError
from raftctl.mysql.binlog.events import MalformedEvent
from raftctl.mysql.connection import variables
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.replication import replica
from raftctl.mysql.replication.flusher_address import PORT
from raftctl.mysql.replication.log_source import LOGIN_BYTES_MAX, TLS_REQUEST_BYTES, Identity, Login, Receiver
from raftctl.raftnode.side_connection import DialledSide
from raftctl.secret import Secret
from raftctl.waiting import Deadline

LOGIN_SECONDS: Final = 10.0
LOGINS_MAX: Final = 64  # a further client displaces the one that has waited longest
_AHEAD: Final = 2  # answers of the witness that wait for mysqld
_POLL_SECONDS: Final = 0.5

_log = logging.getLogger(__name__)


def address_for(directory: Path) -> str:
    """Return the loopback address of the feed with this `directory`. Flushers use 127.128.0.0 and above."""
    number = zlib.crc32(bytes(directory))
    return f"127.{1 + (number >> 16) % 127}.{number >> 8 & 255}.{1 + (number & 255) % 254}"


@dataclasses.dataclass(kw_only=True)
class _Offer:
    """What one call of `point_to` serves. `is_untold`: mysqld has yet to hear of the `trouble`."""

    witness: str
    log: int
    identity: Identity
    password: Secret
    tls: ssl.SSLContext
    keys: Callable[[], Keys]
    dial: Callable[[str], DialledSide]
    trouble: str = ""
    is_untold: bool = False


class Feed:
    """`dial(witness)` raises OSError. It and `keys` are called in the feed's own threads."""

    def __init__(self, *, directory: Path, keys: Callable[[], Keys], dial: Callable[[str], DialledSide]) -> None:
        self._address, self._keys, self._dial = address_for(directory), keys, dial
        self._listener: _Listener | None = None

    @property
    def trouble(self) -> str:
        """Why mysqld's last request since `point_to` has failed, "" if it has not."""
        offer = listener.offer if (listener := self._listener) else None
        return offer.trouble if offer else ""

    def point_to(
        self, conn: Connection, witness: str, log: int, *, tls: ssl.SSLContext, authority: str, timeout: float
    ) -> None:
        """Listen, and point the default channel here, as `replica.point_to` does. Blocks; one call at a time.

        The receiver stays stopped. `authority`: mysqld's CA file for `tls`. Raises MySQLError and HostError."""
        listener = self._listener
        if listener is None or listener.is_closed:
            listener = self._listener = _Listener(self._address)
        password = Secret(secrets.token_urlsafe(24))  # replication accepts at most 32 characters
        identity = Identity(variables.read(conn, "version"), SHIPPER_SERVER_ID, SHIPPER_UUID)
        source = replica.Source(host=self._address, port=PORT, user=FEED_USER, password=password, authority=authority)
        replica.point_to(conn, source, timeout=timeout)
        # Only now, because after a refusal the channel still has the earlier password.
        listener.offer = _Offer(
            witness=witness, log=log, identity=identity, password=password, tls=tls, keys=self._keys, dial=self._dial
        )
        listener.hang_up()

    def close(self) -> None:
        """Stop listening, and hang up. For any thread; never blocks. `point_to` may follow."""
        if listener := self._listener:
            listener.close()


def _shut_down(connection: socket.socket) -> None:
    """Wake up the thread that owns the socket, which then closes it."""
    with contextlib.suppress(OSError):
        socket.socket.shutdown(connection, socket.SHUT_RDWR)  # TLS's own method would change that thread's state


@dataclasses.dataclass
class _Client:
    """One that has not logged in yet. `before_tls`: how many plain bytes it has yet to send."""

    connection: socket.socket
    offer: _Offer
    login: Login
    deadline: Deadline
    before_tls: int = TLS_REQUEST_BYTES

    def hear(self) -> bool:
        """Take what has arrived, and return whether the login goes on. Raises OSError."""
        if self.before_tls:
            data = self.connection.recv(self.before_tls)
            self.before_tls -= len(data)
            if not self.before_tls:
                self.connection = self.offer.tls.wrap_socket(
                    self.connection, server_side=True, do_handshake_on_connect=False
                )
            return bool(data)
        try:
            while data := self.connection.recv(LOGIN_BYTES_MAX):  # this also advances the handshake
                if (answer := self.login.add(data)) is not None:
                    self.connection.sendall(answer)
                    break
        except ssl.SSLWantReadError:
            return True
        return False


class _Listener:
    """Raises HostError if it cannot listen."""

    def __init__(self, address: str) -> None:
        try:
            self._socket = socket.create_server((address, PORT))
        except OSError as error:
            hint = f"`ss -ltnp 'sport = {PORT}'` shows which process listens there"
            raise HostError(f"cannot listen on {address}:{PORT}", causes=[error], hint=hint) from None
        self._socket.setblocking(False)
        self.offer: _Offer | None = None
        self.is_closed = False
        self._session: _Session | None = None
        self._clients: dict[int, _Client] = {}  # by their descriptors, the oldest first
        self._poll = select.poll()
        self._poll.register(self._socket, select.POLLIN)
        threading.Thread(target=self._run, name="feed-logins", daemon=True).start()

    def close(self) -> None:
        self.is_closed = True
        _shut_down(self._socket)
        self.hang_up()

    def hang_up(self) -> None:
        if session := self._session:
            session.hang_up()

    def _run(self) -> None:
        try:
            while not self.is_closed:
                ready = {descriptor for descriptor, _ in self._poll.poll(_POLL_SECONDS * 1000)}
                for descriptor, client in list(self._clients.items()):
                    if client.deadline.has_passed:
                        self._take(descriptor).close()
                    elif descriptor in ready:
                        self._hear(descriptor, client)
                if self._socket.fileno() in ready:
                    self._accept()
        finally:
            self.close()
            self._socket.close()
            for client in self._clients.values():
                client.connection.close()

    def _accept(self) -> None:
        with contextlib.suppress(OSError), contextlib.ExitStack() as failing:
            connection = failing.enter_context(self._socket.accept()[0])
            if (offer := self.offer) is None:
                return
            login = Login(offer.identity, FEED_USER, offer.password)
            connection.setblocking(False)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            connection.sendall(login.greeting)
            if len(self._clients) >= LOGINS_MAX:
                self._take(next(iter(self._clients))).close()
            self._clients[connection.fileno()] = _Client(connection, offer, login, Deadline(LOGIN_SECONDS))
            self._poll.register(connection, select.POLLIN)
            failing.pop_all()

    def _hear(self, descriptor: int, client: _Client) -> None:
        with contextlib.suppress(OSError):
            if client.hear():
                return
        connection = self._take(descriptor)
        if not client.login.is_proven or client.offer is not self.offer:
            connection.close()
            return
        self.hang_up()  # mysqld has one receiver, so it has given up the earlier connection
        self._session = _Session(connection, client.offer, is_compressed=client.login.is_compressed)

    def _take(self, descriptor: int) -> socket.socket:
        self._poll.unregister(descriptor)
        return self._clients.pop(descriptor).connection


class _Session:
    """One connection of mysqld's receiver."""

    def __init__(self, connection: socket.socket, offer: _Offer, *, is_compressed: bool) -> None:
        self._connection, self._offer = connection, offer
        self._receiver = Receiver(connection, offer.identity, is_compressed=is_compressed)
        self._fetched: queue.Queue[tuple[Record, ...] | HostError] = queue.Queue(_AHEAD)
        self._side: DialledSide | None = None
        self._has_ended = False
        threading.Thread(target=self._run, name="feed", daemon=True).start()

    def hang_up(self) -> None:
        """For any thread."""
        self._has_ended = True
        self._fetched.shutdown(immediate=True)
        _shut_down(self._connection)
        if side := self._side:
            side.hang_up()

    def _run(self) -> None:
        # If mysqld hangs up, it has stopped its receiver or will connect again. Neither is trouble.
        with self._connection, contextlib.suppress(OSError, queue.ShutDown):
            try:
                self._serve()
            except HostError as error:
                self._fail("; ".join(filter(None, (str(error), error.hint))))
            except MalformedEvent as error:
                self._fail(f"cannot serve the log of {self._offer.witness}: {error}")
            finally:
                self.hang_up()

    def _fail(self, why: str) -> None:
        if not self._has_ended:
            _log.warning("%s", why)
            self._offer.trouble = why
            # Within an event, the feed can only hang up. mysqld then connects again, and gets the error.
            self._offer.is_untold = not self._receiver.fail(why)

    def _serve(self) -> None:
        offer, receiver = self._offer, self._receiver
        has = receiver.wait_for_request()
        if offer.is_untold:
            offer.is_untold = not receiver.fail(offer.trouble)
            return
        offer.trouble = ""
        try:
            unsealer = Unsealer(offer.keys())
        except OSError as error:
            raise HostError("cannot read the keys of the witness's log", causes=[error]) from None
        threading.Thread(target=self._fetch, args=(has,), name="feed-fetch", daemon=True).start()
        last = Kind.WHOLE
        while records := self._next_records():
            for record in records:
                send = receiver.describe if record.kind is Kind.DESCRIPTION else receiver.add
                send(unsealer.events(record))
            receiver.flush()
            last = records[-1].kind
        if last is Kind.PIECE:
            raise MalformedEvent("it ends within a transaction")
        receiver.rotate()  # the last file may be too long for the position in a heartbeat
        self._next_records()  # none come, so this sends heartbeats until one side hangs up

    def _next_records(self) -> tuple[Record, ...]:
        while True:
            try:
                fetched = self._fetched.get(timeout=replica.HEARTBEAT_SECONDS)
            except queue.Empty:
                self._receiver.heartbeat()
                continue
            if isinstance(fetched, HostError):
                raise fetched
            return fetched

    def _fetch(self, has: GTIDSet) -> None:
        witness = self._offer.witness
        with contextlib.suppress(queue.ShutDown):
            try:
                with contextlib.closing(self._offer.dial(witness)) as self._side:
                    self._fetch_from(self._side, has)
            except (OSError, msgspec.DecodeError, HostError) as error:
                self._fetched.put(HostError(f"cannot fetch the log of {witness}", causes=[error]))
            except Exception:  # noqa: BLE001 (without an error, mysqld would get heartbeats for ever)
                _log.exception("cannot fetch the log of %s", witness)
                self._fetched.put(HostError(f"cannot fetch the log of {witness}: an internal error"))

    def _fetch_from(self, side: DialledSide, has: GTIDSet) -> None:
        """Ask for more only when the answer can be read at once: a peer that does not read is soon taken for dead."""
        request: Fetch | More = Fetch(self._offer.log, has)
        while not self._has_ended:
            side.send(codec.pack(request))
            answer: FromWitness = codec.unpack(side.receive(), FromWitness)
            if not isinstance(answer, Records):
                raise HostError(answer.why if isinstance(answer, Refused) else "its answer is out of turn")
            self._fetched.put(answer.records)
            if not answer.records:
                return
            request = More()
