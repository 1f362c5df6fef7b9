"""The protocol between controllers, without sockets.

Each side sends one hello, then frames of messages.

    dialler                            acceptor
      Hello(identity)   ------>
                        <------   Hello(identity)   or   Refused(reason, incarnation, branch, instance)
      frames            <----->   frames

Mutual TLS keeps all traffic secret and unchanged. The *dialler*, which opens the connection, checks that the other
side's certificate belongs to the expected host. It does so before it sends or reads anything, so it can trust a
refusal. The *acceptor* checks that the dialler's certificate matches the identity in its hello.

A dialler may send a Nonce instead of its hello. The acceptor answers with the previous nonce that it got from
that member, and hangs up. So a dialler can tell whether two addresses lead to one process (rule R24).
With a Side instead, it opens a further connection (`side_connection.py`).

A frame is `length u32 | body`. The length is checked before memory is allocated for the body.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Iterator
from typing import Any, Final

import msgspec

from raftctl.consensus.types import AnyMessage
from raftctl.tls import Subject

PROTOCOL: Final = 4  # the one that this program speaks; a hello names a range, so that a peer may speak several
MAX_FRAME_BYTES: Final = 16 << 20
MAX_HANDSHAKE_BYTES: Final = 4096
_LENGTH_BYTES: Final = 4


class PeerRefusal(enum.StrEnum):
    """Why a connection was refused or closed."""

    VERSION = "protocol-version"
    CLUSTER = "wrong-cluster"
    STALE_INCARNATION = "stale-incarnation"  # the refused node missed a `force-members` (rule R10)
    NEWER_INCARNATION = "newer-incarnation"  # the node that refuses missed a `force-members`
    OTHER_BRANCH = "other-branch"  # the nodes follow different `force-members` runs with the same incarnation
    UNKNOWN_PEER = "unknown-peer"
    DUPLICATE = "duplicate-member"  # another process answers at the member's address (rule R24)
    NOT_AT_ADDRESS = "not-at-its-address"  # the caller is somewhere else, and nobody answers at the member's address
    MALFORMED = "malformed"
    OVERSIZED = "oversized-frame"
    SLOW = "handshake-timeout"
    CERTIFICATE = "certificate"  # it is not from the cluster's authority, has expired, or belongs to another host


class ProtocolViolation(Exception):
    """The other side broke the protocol. The connection ends."""

    def __init__(self, reason: PeerRefusal, detail: str = "") -> None:
        super().__init__(f"{reason}: {detail}" if detail else str(reason))
        self.reason = reason


class Refused(ProtocolViolation):
    """One side refused the other during the handshake between two controllers.

    `reply`: the bytes to send to the peer before closing. `by_peer`: True if the peer refused this node.
    `incarnation` and `branch` tell the peer's generation of the cluster (see `Identity`), if the peer is a member."""

    def __init__(
        self,
        reason: PeerRefusal,
        detail: str = "",
        *,
        reply: bytes = b"",
        by_peer: bool = False,
        incarnation: int = 0,
        branch: str = "",
    ) -> None:
        super().__init__(reason, detail)
        self.reply = reply
        self.by_peer = by_peer
        self.incarnation = incarnation
        self.branch = branch


class Identity(msgspec.Struct, frozen=True, array_like=True):
    """The identity of a controller.

    `incarnation`: a counter that grows with each run of `raftctl force-members`.
    `branch`: a random id of that run. Two independent runs can have the same counter, but not the same id.
    `instance`: a random id of the process. It changes when the controller restarts.
    `uid`: the unique id of the host. A new host that reuses a name has another uid."""

    cluster_id: str
    incarnation: int
    node_id: str
    instance: bytes
    uid: str = ""
    branch: str = ""

    @property
    def subject(self) -> Subject:
        """The subject that this controller's certificate must have."""
        return Subject(self.node_id, self.uid)


# --- handshake ------------------------------------------------------------------------------------


class _Hello(msgspec.Struct, frozen=True, array_like=True, tag="hello"):
    oldest: int  # of the protocols that the sender speaks
    identity: Identity
    newest: int = 0  # 0: only `oldest`. A reader ignores further fields, so they can be added here


class _Refused(msgspec.Struct, frozen=True, array_like=True, tag="refused"):
    reason: str
    incarnation: int  # the incarnation of the node that refuses
    branch: str  # the branch of the node that refuses
    # Without it, two members that both call from another address than their own would refuse each other for ever.
    instance: bytes = b""


class _Nonce(msgspec.Struct, frozen=True, array_like=True, tag="nonce"):
    hello: _Hello
    nonce: bytes  # empty if the dialler only asks for the previous one, or the acceptor has none


class _Side(msgspec.Struct, frozen=True, array_like=True, tag="side"):
    hello: _Hello


_encode = msgspec.msgpack.Encoder().encode
# Errors from decoding untrusted bytes: malformed, wrong type, not UTF-8, or nested thousands of levels deep.
_UNREADABLE = (msgspec.MsgspecError, UnicodeDecodeError, RecursionError)


class DiallerHandshake:
    """The handshake on the side that opened the connection.

    The dialler sends the first hello, once the certificate has proved that the other side is `peer`."""

    dialled: Final = True
    answered = b""  # the instance that has accepted or refused the hello, if it tells

    def __init__(self, *, me: Identity, peer: Subject) -> None:
        self._me = me
        self._peer = peer

    def begin(self, certified: Subject | None) -> bytes:
        """Check the peer's certificate and return the first message to send. Raises Refused."""
        if certified != self._peer:
            raise Refused(PeerRefusal.CERTIFICATE, _whose(certified, self._peer))
        return _hello(self._me)

    def answer(self, body: bytes) -> tuple[bytes, Identity]:
        """Check the peer's reply, which ends the handshake. Raises Refused.

        Return the bytes to send next (always empty) and the peer's identity."""
        return self._check(_decode(body, _Hello | _Refused))

    def _check(self, reply: _Hello | _Refused) -> tuple[bytes, Identity]:
        if isinstance(reply, _Refused):
            self.answered = reply.instance
            raise Refused(
                _reason(reply.reason),
                f"node {self._peer.name!r}",
                by_peer=True,
                incarnation=reply.incarnation,
                branch=reply.branch,
            )
        if (reason := _objection(self._me, reply, self._peer)) is not None:
            raise Refused(reason, _whose(self._peer, reply.identity.subject))
        self.answered = reply.identity.instance
        return b"", reply.identity


class NonceHandshake(DiallerHandshake):
    """Hands `nonce` to the process at one address. `previous`: the one that it got from this member before."""

    previous = b""

    def __init__(self, *, me: Identity, peer: Subject, nonce: bytes) -> None:
        super().__init__(me=me, peer=peer)
        self._nonce = nonce

    def begin(self, certified: Subject | None) -> bytes:
        super().begin(certified)
        return frame(_encode(_Nonce(_own_hello(self._me), self._nonce)))

    def answer(self, body: bytes) -> tuple[bytes, Identity]:
        reply = _decode(body, _Nonce | _Refused)
        if isinstance(reply, _Refused):
            return self._check(reply)
        checked = self._check(reply.hello)
        self.previous = reply.nonce
        return checked


class SideHandshake(DiallerHandshake):
    def begin(self, certified: Subject | None) -> bytes:
        super().begin(certified)
        return frame(_encode(_Side(_own_hello(self._me))))


class AcceptorHandshake:
    """The handshake on the side that accepted the connection.

    The constructor takes a callback `is_peer`. It says whether a certificate belongs to a member of the cluster.
    `later`: this node's identity in a later incarnation that it has heard of. It tells those who have not.
    `objection` says why a caller with a member's certificate is not that member.
    `nonces`: by member, the last nonce that it has sent to this process. The handshake updates it."""

    dialled: Final = False
    nonce: bytes | None = None  # what the caller has sent instead of a hello. Such a connection carries no messages
    is_side = False

    def __init__(
        self,
        *,
        me: Identity,
        is_peer: Callable[[Subject], bool],
        later: Identity | None = None,
        objection: Callable[[Identity], PeerRefusal | None] = lambda _caller: None,
        nonces: dict[str, bytes] | None = None,
    ) -> None:
        self._nonces = {} if nonces is None else nonces
        self._me, self._later = me, later
        self._is_peer, self._objection = is_peer, objection
        self._certified: Subject | None = None

    def begin(self, certified: Subject | None) -> bytes:
        """Remember the certificate. There is nothing to send yet."""
        self._certified = certified
        return b""

    def answer(self, body: bytes) -> tuple[bytes, Identity]:
        """Check the connecting peer's hello. Return our own hello and the peer's identity.

        Raises Refused. The caller must then send `Refused.reply` before it closes the connection."""
        first = _decode(body, _Hello | _Nonce | _Side)
        hello = first if isinstance(first, _Hello) else first.hello
        self.nonce, self.is_side = first.nonce if isinstance(first, _Nonce) else None, isinstance(first, _Side)
        me = self._later if self._later and hello.identity.incarnation < self._later.incarnation else self._me
        reason = _objection(me, hello, self._certified)
        if reason is None and not self._is_peer(hello.identity.subject):
            reason = PeerRefusal.UNKNOWN_PEER
        if reason is None and first is hello:  # the others may come from a second address, and make nobody a peer
            reason = self._objection(hello.identity)
        if reason is not None:
            reply = frame(_encode(_Refused(reason, me.incarnation, me.branch, me.instance)))
            refused = Refused(reason, _whose(self._certified, hello.identity.subject), reply=reply)
            if reason is PeerRefusal.NEWER_INCARNATION and self._is_peer(hello.identity.subject):
                refused.incarnation, refused.branch = hello.identity.incarnation, hello.identity.branch
            raise refused
        if self.nonce is None:
            return _hello(self._me), hello.identity
        previous = self._nonces.get(hello.identity.node_id, b"")
        self._nonces[hello.identity.node_id] = self.nonce
        return frame(_encode(_Nonce(_own_hello(self._me), previous))), hello.identity


Handshake = DiallerHandshake | AcceptorHandshake


def _own_hello(me: Identity) -> _Hello:
    return _Hello(PROTOCOL, me, PROTOCOL)


def _hello(me: Identity) -> bytes:
    return frame(_encode(_own_hello(me)))


def _objection(me: Identity, hello: _Hello, certified: Subject | None) -> PeerRefusal | None:
    """Check the peer's first message, `hello`. Return the reason to refuse the peer, or None."""
    if not hello.oldest <= PROTOCOL <= (hello.newest or hello.oldest):
        return PeerRefusal.VERSION
    if hello.identity.subject != certified:
        return PeerRefusal.CERTIFICATE
    return _mismatch(me, hello.identity)


def _mismatch(me: Identity, peer: Identity) -> PeerRefusal | None:
    if peer.cluster_id != me.cluster_id:
        return PeerRefusal.CLUSTER
    if peer.incarnation < me.incarnation:
        return PeerRefusal.STALE_INCARNATION
    if peer.incarnation > me.incarnation:
        return PeerRefusal.NEWER_INCARNATION
    return None if peer.branch == me.branch else PeerRefusal.OTHER_BRANCH


def _whose(certified: Subject | None, said: Subject) -> str:
    """Describe the sender of a handshake for a log message.

    `said` is who the sender claims to be. If its certificate (`certified`) disagrees, describe the difference."""
    if certified == said:
        return f"node {said.name!r}"
    if certified is not None and certified.name == said.name:
        return f"the certificate belongs to another host with the name {said.name!r}"
    return f"expected a certificate for {said.name!r}, but got one for {certified.name if certified else 'nobody'!r}"


def _reason(text: str) -> PeerRefusal:
    try:
        return PeerRefusal(text)
    except ValueError:  # a reason that only a newer raftctl version knows
        return PeerRefusal.VERSION


def _decode(body: bytes, expected: Any) -> Any:
    try:
        return msgspec.msgpack.decode(body, type=expected)
    except _UNREADABLE as error:
        raise Refused(PeerRefusal.MALFORMED) from error


# --- frames ---------------------------------------------------------------------------------------


def frame(body: bytes) -> bytes:
    """Build a frame: the length of `body`, followed by `body`."""
    return len(body).to_bytes(_LENGTH_BYTES, "little") + body


class FrameReader:
    """Splits a byte stream into frame bodies. A body may have at most `limit` bytes."""

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self._buffer = bytearray()

    def feed(self, data: bytes | memoryview) -> Iterator[bytes]:
        """Add `data` to the buffer, and yield the body of each complete frame.

        Raises ProtocolViolation as soon as a frame's header gives a length above the limit."""
        buffer = self._buffer
        buffer += data
        while len(buffer) >= _LENGTH_BYTES:
            length = int.from_bytes(buffer[:_LENGTH_BYTES], "little")
            if length > self.limit:
                raise ProtocolViolation(PeerRefusal.OVERSIZED, f"{length} bytes")
            end = _LENGTH_BYTES + length
            if len(buffer) < end:
                return
            body = bytes(memoryview(buffer)[_LENGTH_BYTES:end])
            del buffer[:end]
            yield body


# --- messages -------------------------------------------------------------------------------------


class AppMessage(msgspec.Struct, frozen=True, array_like=True, tag_field="type", tag=100):
    """A message between controllers that is not part of Raft, such as a status report."""

    body: bytes


class ReadIndexRequest(msgspec.Struct, frozen=True, array_like=True, tag_field="type", tag=101):
    """A follower's request for a read index, so that it can serve reads (Raft thesis 6.4)."""

    request_id: int


class ReadIndexReply(msgspec.Struct, frozen=True, array_like=True, tag_field="type", tag=102):
    """The answer to ReadIndexRequest.

    `index` is None if the node is not the leader, or lost its leadership."""

    request_id: int
    index: int | None


PeerMessage = AnyMessage | AppMessage | ReadIndexRequest | ReadIndexReply

_decoder = msgspec.msgpack.Decoder(list[PeerMessage])


def encode_message(message: PeerMessage) -> bytes:
    return _encode(message)


def pack(messages: list[bytes]) -> bytes:
    """Combine encoded messages into one frame body: a msgpack array (type `array 32`)."""
    return b"\xdd" + len(messages).to_bytes(4, "big") + b"".join(messages)


def unpack(body: bytes | memoryview) -> list[PeerMessage]:
    """Decode a frame body. Raises ProtocolViolation if it is not a list of messages."""
    try:
        return _decoder.decode(body)
    except _UNREADABLE as error:
        raise ProtocolViolation(PeerRefusal.MALFORMED, str(error)) from error
