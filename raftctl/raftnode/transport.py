"""Authenticated connections between controllers: one TCP connection per pair.

In each pair, the node with the smaller id *dials*: it opens the connection, and retries after a pause if that fails.
The node with the larger id only *knocks*, for example when it starts: it connects, identifies itself and disconnects.
The knock tells the first node to dial at once, and shows which process is at that node's address (`instances.py`).

Both directions share the connection, so a peer is either connected or not. Sharing also halves the number of packets,
because replies carry TCP's acknowledgements.

`send` never blocks. Without a connection it drops the message; Raft repeats important messages."""

from __future__ import annotations

import asyncio
import contextlib
import random
import secrets
import socket
import ssl
import weakref
from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftctl.backoff import Backoff
from raftctl.listener import CLOSE_SECONDS, Listener, listen_at
from raftctl.raftnode.addresses import AddressBook, HostAddress
from raftctl.raftnode.connection import EOF, RESET, PeerConnection
from raftctl.raftnode.events import NodeEvent, NodeEventKind
from raftctl.raftnode.following import Link, NameFollower, Reply
from raftctl.raftnode.instances import Caller, Instances, Refusals, one_more
from raftctl.raftnode.side_connection import AcceptedSide, SideRoute
from raftctl.raftnode.wire import (
    AcceptorHandshake,
    DiallerHandshake,
    Handshake,
    Identity,
    NonceHandshake,
    PeerMessage,
    PeerRefusal,
    Refused,
    encode_message,
)
from raftctl.tls import FilePath, Subject, client_context, server_context, why_not_accepted

CONNECT_TIMEOUT: Final = 1.0
BACKOFF_MIN: Final = 0.020
BACKOFF_MAX: Final = 1.0
BACKOFF_MIN_KNOCKING: Final = 0.100  # longer than the dialling node needs to reconnect without a knock
CALL_BACK_SECONDS: Final = 10.0  # between the attempts to find a connected peer at its address
RENEWAL_SECONDS_MAX: Final = 5.0  # how long `set_tls` waits for one peer to reconnect before it goes to the next
# Why a connection ended. After RENEWED and REPLACED, the peer's process still runs.
RENEWED: Final = "certificates-changed"  # this node closed it, to reconnect with the new certificates
REPLACED: Final = "replaced"  # the peer noticed first that the connection was dead, and opened another one
RESTARTED: Final = "restarted"  # the peer has restarted; this connection led to its earlier process
_REPORT_INTERVAL: Final = 60.0
_REPORTS_REMEMBERED: Final = 1000


class Address(NamedTuple):
    """The address on which a controller listens."""

    host: str
    port: int


class TLSContexts(NamedTuple):
    """The TLS contexts for both sides of mutual TLS between controllers."""

    server: ssl.SSLContext
    client: ssl.SSLContext

    @classmethod
    def load(cls, *, cert: FilePath, key: FilePath, ca: FilePath) -> TLSContexts:
        """Load the certificate, its key and the CAs from PEM files. Raises UsageError."""
        return cls(server_context(cert, key, ca, mutual=True), client_context(ca, cert, key))


class _Peer:
    def __init__(self, node_id: str, address: Address, uid: str, ip: HostAddress) -> None:
        self.node_id = node_id
        self.address = address
        self.ip = ip
        self.instances = Instances()
        self.connected_from = ""
        self.subject = Subject(node_id, uid)  # the subject that the peer's certificate must have
        self.connection: PeerConnection | None = None
        self.link: Link | None = None  # of that connection
        self.hung_up_at: float | None = None
        self.connected = asyncio.Event()
        self.disconnected = asyncio.Event()
        self.disconnected.set()
        self.asked = asyncio.Event()  # set after the first connection attempt, whatever its result
        self.knocked = asyncio.Event()
        self.tasks: list[asyncio.Task[None]] = []

    def is_connected_to(self, instance: bytes) -> bool:
        """Whether there is a connection to exactly this process of the peer."""
        connected = self.connection.peer if self.connection is not None else None
        return connected is not None and connected.instance == instance


class PeerTransport:
    """Keeps a connection to every other controller and delivers incoming messages.

    Callbacks run on the event loop:
    - `on_connected(peer)` and `on_disconnected(peer, reason)` strictly alternate for each peer.
    - `on_messages(peer, messages)` gets incoming messages, and `on_event(event)` gets events to log.
    - `on_side(side)` gets each side connection that a peer opens, and must close it.
    - `on_superseded` runs if a handshake shows that this node missed a `raftctl force-members`.
    - `settled(peer)` waits until a new connection to `peer` works. `set_tls` awaits it, to reconnect peers one by one.

    `dead_after`: a connection counts as dead after this many seconds without progress.
    `uids`: the unique id of each host, including this one. A peer with the wrong id is refused."""

    def __init__(
        self,
        *,
        cluster_id: str,
        incarnation: int,
        node_id: str,
        listen: Address,
        tls: TLSContexts,
        peers: Mapping[str, Address],
        on_connected: Callable[[str], None],
        on_disconnected: Callable[[str, str], None],
        on_messages: Callable[[str, list[PeerMessage]], None],
        on_event: Callable[[NodeEvent], None],
        on_superseded: Callable[[int, str], None] = lambda _incarnation, _branch: None,
        on_side: Callable[[AcceptedSide], None] = AcceptedSide.close,
        rng: random.Random,
        dead_after: float = 2.0,
        uids: Mapping[str, str] | None = None,
        branch: str = "",
        settled: Callable[[str], Awaitable[None]] = lambda _peer: asyncio.sleep(0),
        addresses: AddressBook | None = None,
    ) -> None:
        self._addresses = addresses or AddressBook()
        self._own_ip = self._addresses.of(peers.get(node_id, listen).host)
        self._called_a_copy: Refusals | None = None
        self._nonces: dict[str, bytes] = {}
        uids = uids or {}
        self._settled = settled
        self._me = Identity(cluster_id, incarnation, node_id, secrets.token_bytes(8), uids.get(node_id, ""), branch)
        self._later: Identity | None = None  # once superseded: with the incarnation that it has heard of
        self._listen = listen
        self._on_connected = on_connected
        self._on_disconnected = on_disconnected
        self._on_messages = on_messages
        self._on_event = on_event
        self._on_superseded = on_superseded
        self._on_side = on_side
        self._sides: dict[PeerConnection, AcceptedSide] = {}
        self._rng = rng
        self._tls = tls
        self._dead_after = dead_after
        self._peers = {
            peer: _Peer(peer, address, uids.get(peer, ""), self._addresses.of(address.host))
            for peer, address in peers.items()
            if peer != node_id
        }
        self._connections: weakref.WeakSet[PeerConnection] = weakref.WeakSet()  # including failed attempts
        self._listener: Listener | None = None
        self._reported: dict[tuple[NodeEventKind, str, str], float] = {}
        self._renewing: asyncio.Task[None] | None = None

    # --- use ------------------------------------------------------------------------------------------

    async def start(self) -> None:
        """Listen, and start connecting to the peers. Raises OSError if it cannot listen."""
        loop = asyncio.get_running_loop()
        found = await loop.getaddrinfo(*self._listen, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
        listening = listen_at(str(found[0][4][0]), self._listen.port)
        self._listener = Listener(listening, protocol=self._accepted, tls=self._tls.server, refused=self._not_accepted)
        for peer in self._peers.values():
            self._begin_dialling(peer)

    async def asked_everybody(self, timeout: float) -> None:
        """Wait until this node has tried to connect to each peer, at most `timeout` seconds."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout):
                for peer in list(self._peers.values()):
                    await peer.asked.wait()

    async def stop(self) -> None:
        """Send what is queued, and close all connections. No callback runs afterwards."""
        tasks = [self._renewing, *(task for peer in self._peers.values() for task in peer.tasks)]
        for task in tasks:
            if task is not None:
                task.cancel()
        await asyncio.gather(*(t for t in tasks if t is not None), return_exceptions=True)
        if self._listener is not None:
            await self._listener.stop()
        self._peers.clear()
        for connection in list(self._connections):
            connection.close("stopped")
        await asyncio.sleep(0)  # transports close their sockets in the next iteration of the loop

    @property
    def connected(self) -> frozenset[str]:
        return frozenset(p.node_id for p in self._peers.values() if p.connection is not None)

    @property
    def hung_up(self) -> dict[str, float]:
        """Return the peers that closed their connection, and how many seconds ago.

        A timeout or a close by this node does not count, because the peer may still be healthy."""
        now = asyncio.get_running_loop().time()
        return {p.node_id: now - p.hung_up_at for p in self._peers.values() if p.hung_up_at is not None}

    @property
    def copies(self) -> dict[str, tuple[str, ...]]:
        """By peer, the addresses of the other machines that call in its name."""
        now = asyncio.get_running_loop().time()
        return {name: hosts for name, peer in self._peers.items() if (hosts := peer.instances.copies(now))}

    @property
    def is_copy(self) -> bool:
        """Whether the peers keep refusing this process, because another one answers at its address."""
        refusals = self._called_a_copy
        return refusals is not None and not self.connected and refusals.lasts(asyncio.get_running_loop().time())

    def send(self, peer_id: str, message: PeerMessage) -> bool:
        """Send at the end of this iteration of the event loop.

        Returns False if there is no connection. The message is then lost."""
        peer = self._peers.get(peer_id)
        if peer is None or peer.connection is None:
            return False
        return peer.connection.send(encode_message(message))

    def queue(self, peer_id: str, message: PeerMessage) -> None:
        """Send with the next `flush`. Without a connection the message is lost."""
        peer = self._peers.get(peer_id)
        if peer is not None and peer.connection is not None:
            peer.connection.queue(encode_message(message))

    def flush(self, first: Iterable[str] = ()) -> None:
        """Write all queued messages now, beginning with those for the peers in `first`."""
        for name in (*first, *self._peers):
            if (peer := self._peers.get(name)) is not None and peer.connection is not None:
                peer.connection.flush()

    def side_route(self, peer_id: str) -> SideRoute | None:
        """Return the way to open a side connection to this peer, None while it is not connected."""
        peer = self._peers.get(peer_id)
        if peer is None or peer.connection is None:
            return None
        host = peer.ip.current
        return SideRoute(host, peer.address.port, self._tls.client, self._me, peer.subject)

    def drop(self, peer_id: str, reason: str) -> None:
        """Close the connection to a peer that violates the protocol. The nodes reconnect later."""
        peer = self._peers.get(peer_id)
        if peer is not None and peer.connection is not None:
            peer.connection.abort(reason)

    def set_peers(self, peers: Mapping[str, Address], uids: Mapping[str, str] | None = None) -> None:
        """Connect to exactly these peers after the membership changed."""
        uids = uids or {}
        wanted = {peer: address for peer, address in peers.items() if peer != self._me.node_id}
        for peer in list(self._peers.values()):
            if (wanted.get(peer.node_id), uids.get(peer.node_id, "")) != (peer.address, peer.subject.uid):
                self._forget(peer)
        for node_id, address in wanted.items():
            if node_id not in self._peers:
                self._peers[node_id] = peer = _Peer(
                    node_id, address, uids.get(node_id, ""), self._addresses.of(address.host)
                )
                if self._listener is not None:
                    self._begin_dialling(peer)

    def set_tls(self, contexts: TLSContexts) -> None:
        """Replace the certificates, and reconnect to each peer in the background.

        New connections use the new certificates at once. Old connections are replaced one at a time, to avoid a Raft
        election. A peer that is no longer trusted cannot reconnect."""
        self._tls = contexts
        if self._listener is not None:
            self._listener.tls = contexts.server
        if self._renewing is not None:
            self._renewing.cancel()
        self._renewing = asyncio.create_task(self._renew_connections())

    async def renewed(self) -> None:
        """Wait until all connections use the certificates of the last `set_tls`."""
        while self._renewing is not None and not self._renewing.done():  # another `set_tls` may replace the task
            await asyncio.wait([self._renewing])

    async def _renew_connections(self) -> None:
        for connection in list(self._connections):
            if connection.peer is None or connection in self._sides:
                connection.abort(RENEWED)  # its handshake may use the old certificates
        for peer in list(self._peers.values()):
            if peer.connection is None:
                continue
            peer.connection.close(RENEWED)
            await peer.disconnected.wait()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(RENEWAL_SECONDS_MAX):
                    await peer.connected.wait()
                    await self._settled(peer.node_id)

    # --- dialling -------------------------------------------------------------------------------------

    def _begin_dialling(self, peer: _Peer) -> None:
        peer.tasks.append(asyncio.create_task(self._dial_forever(peer)))
        if peer.ip.is_name:
            peer.tasks.append(asyncio.create_task(self._follow_name(peer)))

    def _dials(self, peer_id: str) -> bool:
        """Whether this node opens the connection to the peer. Otherwise the peer opens it."""
        return self._me.node_id < peer_id

    async def _dial_forever(self, peer: _Peer) -> None:
        backoff = Backoff(BACKOFF_MIN if self._dials(peer.node_id) else BACKOFF_MIN_KNOCKING, BACKOFF_MAX)
        while self._later is None:
            if peer.connection is None:
                peer.knocked.clear()
                await self._call(peer)
                peer.asked.set()
            if peer.connection is not None:
                backoff.reset()
                if peer.instances.at_address is None:  # it has called first
                    await self._call(peer)
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(None if peer.instances.at_address else CALL_BACK_SECONDS):
                        await peer.disconnected.wait()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(backoff.failed() * self._rng.uniform(0.5, 1.0)):
                    await peer.knocked.wait()

    async def _call(self, peer: _Peer) -> None:
        """Dial or knock once, at each address that the peer may have."""
        with contextlib.suppress(TimeoutError):
            for host in await peer.ip.candidates():
                try:
                    if await self._dial(peer, host):
                        return
                except ssl.SSLCertVerificationError as error:
                    detail = f"{peer.node_id}: {why_not_accepted(error)}"
                    kind = NodeEventKind.CONNECTION_REFUSED
                    self._report(kind, peer.address.host, detail, reason=PeerRefusal.CERTIFICATE)
                except OSError:
                    pass
        peer.instances.at_address = None

    async def _dial(self, peer: _Peer, host: str) -> bool:
        """Return whether the peer answers at `host`. Raises OSError."""
        ended, handshake = asyncio.Event(), DiallerHandshake(me=self._me, peer=peer.subject)

        def opened(connection: PeerConnection) -> None:
            self._found(peer, host, handshake.answered)
            self._opened(connection)
            ended.set()

        def closed(connection: PeerConnection, reason: str) -> None:
            if handshake.answered and connection.peer is None:
                self._found(peer, host, handshake.answered)
            self._closed(connection, reason, peer.address.host)
            ended.set()

        await self._connect(self._connection(handshake, opened, closed), peer, host)
        await ended.wait()
        return bool(handshake.answered)

    async def _connect(self, connection: PeerConnection, peer: _Peer, host: str) -> None:
        """Raises OSError."""
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT):
                await asyncio.get_running_loop().create_connection(
                    lambda: connection,
                    host,
                    peer.address.port,
                    ssl=self._tls.client,
                    server_hostname=peer.node_id,
                    ssl_shutdown_timeout=CLOSE_SECONDS,
                )
        except BaseException:
            connection.abort("not-connected")
            raise

    def _found(self, peer: _Peer, host: str, instance: bytes) -> None:
        """Record which process answers at the peer's address. A connection to another one ends."""
        if peer.connection is not None and not peer.is_connected_to(instance):
            self._lost(peer, RESTARTED)
        peer.instances.at_address = instance
        peer.ip.reached(host)

    # --- following a name -----------------------------------------------------------------------------

    async def _follow_name(self, peer: _Peer) -> None:
        """This has a task of its own, so that a silent address never delays a reconnection."""
        await NameFollower(
            ip=peer.ip,
            link=lambda: peer.link if peer.instances.at_address else None,
            swap=partial(self._swap_nonce, peer),
            dead_link_seconds=2 * self._dead_after,  # an idle connection needs its keep-alive probes on top
        ).run()

    async def _swap_nonce(self, peer: _Peer, host: str, nonce: bytes) -> Reply | None:
        ended, handshake = asyncio.Event(), NonceHandshake(me=self._me, peer=peer.subject, nonce=nonce)
        connection = self._connection(handshake, lambda opened: opened.close("nonce"), lambda *_: ended.set())
        try:
            await self._connect(connection, peer, host)
        except OSError:
            return None
        await ended.wait()
        return Reply(handshake.answered, handshake.previous) if handshake.answered else None

    # --- accepting ------------------------------------------------------------------------------------

    def _accepted(self, host: str) -> PeerConnection:
        def closed(connection: PeerConnection, reason: str) -> None:
            self._closed(connection, reason, host)

        def opened(connection: PeerConnection) -> None:
            if handshake.nonce is None:
                (self._side_opened if handshake.is_side else self._opened)(connection)
                return
            if handshake.nonce:  # the caller finds this member's name at this address
                self._own_ip.reached(connection.own_host, is_same_machine=True)
            connection.close("nonce")

        objection = partial(self._objection, host)
        handshake = AcceptorHandshake(
            me=self._me, is_peer=self._is_peer, later=self._later, objection=objection, nonces=self._nonces
        )
        return self._connection(handshake, opened, closed)

    def _side_opened(self, connection: PeerConnection) -> None:
        assert connection.peer is not None
        peer = self._peers.get(connection.peer.node_id)
        if peer is None or not peer.is_connected_to(connection.peer.instance):
            connection.close("not-the-peer")
            return
        self._sides[connection] = AcceptedSide(peer.node_id, connection)
        self._on_side(self._sides[connection])

    def _end_sides(self, peer: _Peer, reason: str, *, but: bytes | None = None) -> None:
        """A side connection outlasts a reconnection, but not its process's right to speak as that peer (rule R24)."""
        for connection, side in list(self._sides.items()):
            if connection.peer is not None and side.peer == peer.node_id and connection.peer.instance != but:
                side.closed(reason)
                connection.abort(reason)

    def _objection(self, host: str, identity: Identity) -> PeerRefusal | None:
        peer, now = self._peers[identity.node_id], asyncio.get_running_loop().time()
        caller, is_usual = Caller(identity.instance, host), peer.ip.is_usual(host)
        reason = peer.instances.objection(caller, now, is_from_address=is_usual, connected_from=peer.connected_from)
        if reason is None:
            if is_usual:
                peer.ip.reached(host)
        elif peer.instances.is_new(caller):
            peer.knocked.set()  # look at once who is at the address now
        elif peer.instances.is_known_copy(caller, now):
            peer.ip.copies.add(host)
        return reason

    def _not_accepted(self, host: str, error: OSError) -> None:
        if not host:
            self._report(NodeEventKind.ACCEPT_FAILED, "", str(error.strerror))
        elif isinstance(error, ssl.SSLError):
            self._report(NodeEventKind.CONNECTION_REFUSED, host, str(error), reason=PeerRefusal.CERTIFICATE)
        elif isinstance(error, TimeoutError):
            self._report(NodeEventKind.CONNECTION_REFUSED, host, str(error), reason=PeerRefusal.SLOW)

    # --- connections ----------------------------------------------------------------------------------

    def _connection(
        self,
        handshake: Handshake,
        on_opened: Callable[[PeerConnection], None],
        on_closed: Callable[[PeerConnection, str], None],
    ) -> PeerConnection:
        connection = PeerConnection(
            handshake,
            dead_after=self._dead_after,
            on_opened=on_opened,
            on_messages=self._received,
            on_closed=on_closed,
        )
        self._connections.add(connection)
        return connection

    def _is_peer(self, subject: Subject) -> bool:
        peer = self._peers.get(subject.name)
        return peer is not None and peer.subject == subject and self._later is None

    def _opened(self, connection: PeerConnection) -> None:
        identity = connection.peer
        assert identity is not None
        assert self._listener is not None
        self._listener.know(connection.host)
        peer = self._peers.get(identity.node_id)
        if peer is None or not self._is_peer(identity.subject):  # that has changed during the handshake
            connection.abort("no-longer-a-peer")
            return
        if not connection.dialled:
            self._own_ip.reached(connection.own_host, is_same_machine=True)
        if connection.dialled != self._dials(peer.node_id):
            connection.close("knock")
            if not connection.dialled:
                self._knocked(peer, identity.instance)
        else:
            if peer.connection is not None:
                self._lost(peer, REPLACED if peer.is_connected_to(identity.instance) else RESTARTED)
            self._end_sides(peer, RESTARTED, but=identity.instance)
            peer.connection, peer.hung_up_at = connection, None
            peer.link = Link(connection.host, identity.instance, connection.host == peer.ip.proven)
            peer.connected_from = "" if connection.dialled else connection.host
            peer.disconnected.clear()
            peer.connected.set()
            self._on_connected(peer.node_id)

    def _knocked(self, peer: _Peer, instance: bytes) -> None:
        if peer.is_connected_to(instance):
            return
        if peer.connection is not None:
            self._lost(peer, RESTARTED)
        peer.knocked.set()

    def _lost(self, peer: _Peer, reason: str) -> None:
        connection, peer.connection, peer.link = peer.connection, None, None
        assert connection is not None
        connection.abort(reason)
        peer.hung_up_at = asyncio.get_running_loop().time() if reason in (EOF, RESET) else None
        peer.instances.at_address, peer.connected_from = None, ""
        peer.ip.left()
        peer.connected.clear()
        peer.disconnected.set()
        self._on_disconnected(peer.node_id, reason)

    def _received(self, connection: PeerConnection, messages: list[PeerMessage]) -> None:
        assert connection.peer is not None
        if side := self._sides.get(connection):
            side.arrived(messages)
        elif connection.peer.node_id in self._peers:
            self._on_messages(connection.peer.node_id, messages)

    def _closed(self, connection: PeerConnection, reason: str, host: str) -> None:
        self._connections.discard(connection)
        if side := self._sides.pop(connection, None):
            side.closed(reason)
        if connection.failure is not None:
            by_peer = isinstance(connection.failure, Refused) and connection.failure.by_peer
            kind = NodeEventKind.REFUSED_BY_PEER if by_peer else NodeEventKind.CONNECTION_REFUSED
            self._report(kind, host, str(connection.failure), reason=connection.failure.reason)
            if isinstance(connection.failure, Refused):
                self._heed(connection.failure)
            if by_peer and connection.failure.reason is PeerRefusal.DUPLICATE:
                self._called_a_copy = one_more(self._called_a_copy, asyncio.get_running_loop().time())
        peer = self._peers.get(connection.peer.node_id) if connection.peer is not None else None
        if peer is not None and peer.connection is connection:
            self._lost(peer, reason)

    def _heed(self, refused: Refused) -> None:
        """Call `on_superseded` if `refused` shows that this node missed a `raftctl force-members`.

        Then pass the news on, because it may have come over the only link that works: hang up on all peers, and refuse
        them with the later incarnation when they dial again. Else they would replace this node and go on (rule R10)."""
        stale = PeerRefusal.STALE_INCARNATION if refused.by_peer else PeerRefusal.NEWER_INCARNATION
        if refused.reason is not stale or refused.incarnation <= self._me.incarnation or self._later is not None:
            return
        self._later = replace(self._me, incarnation=refused.incarnation, branch=refused.branch)
        self._on_superseded(refused.incarnation, refused.branch)
        for peer in self._peers.values():
            self._end_sides(peer, "superseded")
            if peer.connection is not None:
                self._lost(peer, "superseded")

    def _forget(self, peer: _Peer) -> None:
        for task in peer.tasks:
            task.cancel()
        self._end_sides(peer, "no-longer-a-peer")
        if peer.connection is not None:
            self._lost(peer, "no-longer-a-peer")
        del self._peers[peer.node_id]
        if peer.ip not in (self._own_ip, *(other.ip for other in self._peers.values())):
            self._addresses.forget(peer.address.host)

    def _report(self, kind: NodeEventKind, host: str, detail: str, *, reason: str = "") -> None:
        """Report each (host, reason) at most once a minute, to prevent log flooding."""
        now = asyncio.get_running_loop().time()
        key = (kind, host, reason)
        if now - self._reported.get(key, -_REPORT_INTERVAL) < _REPORT_INTERVAL:
            return
        if len(self._reported) >= _REPORTS_REMEMBERED:
            self._reported.clear()
        self._reported[key] = now
        self._on_event(NodeEvent(kind, {"host": host, "reason": reason, "detail": detail}))
