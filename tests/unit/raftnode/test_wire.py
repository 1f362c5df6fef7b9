"""The wire protocol without sockets: handshakes, refusals and frames."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from raftctl.consensus.types import AppendEntries, Entry, EntryKind, RequestVote
from raftctl.raftnode.wire import (
    MAX_HANDSHAKE_BYTES,
    AcceptorHandshake,
    AppMessage,
    DiallerHandshake,
    FrameReader,
    Identity,
    NonceHandshake,
    PeerRefusal,
    ProtocolViolation,
    ReadIndexReply,
    Refused,
    encode_message,
    frame,
    pack,
    unpack,
)
from raftctl.tls import Subject

DB1, DB2 = Subject("db1"), Subject("db2")
MEMBERS = (DB1, DB2)


def identity(
    node_id: str, *, cluster_id: str = "orders", incarnation: int = 1, branch: str = "", uid: str = ""
) -> Identity:
    return Identity(cluster_id, incarnation, node_id, node_id.encode(), uid=uid, branch=branch)


def bodies(data: bytes) -> list[bytes]:
    return list(FrameReader(MAX_HANDSHAKE_BYTES).feed(data))


def handshake(
    *,
    dialler: Identity | None = None,
    acceptor: Identity | None = None,
    shown_by_dialler: Subject | None = None,
    shown_by_acceptor: Subject = DB2,
) -> tuple[Identity, Identity]:
    """Let db1 dial db2, and return the identity that each side learns.

    Raises what the dialler raises."""
    d = DiallerHandshake(me=dialler or identity("db1"), peer=DB2)
    a = AcceptorHandshake(me=acceptor or identity("db2"), is_peer=MEMBERS.__contains__)
    assert a.begin(shown_by_dialler or (dialler or identity("db1")).subject) == b"", "the dialler speaks first"
    [hello] = bodies(d.begin(shown_by_acceptor))
    try:
        reply, seen_by_acceptor = a.answer(hello)
    except Refused as refused:
        d.answer(bodies(refused.reply)[0])
        raise AssertionError("the dialler accepted a refusal as a hello") from None
    nothing, seen_by_dialler = d.answer(bodies(reply)[0])
    assert nothing == b""
    return seen_by_dialler, seen_by_acceptor


def test_both_sides_learn_the_others_identity() -> None:
    assert handshake() == (identity("db2"), identity("db1"))


@pytest.mark.parametrize("shown", [Subject("db3"), Subject("db2", "earlier"), None])
def test_the_dialler_sends_nothing_to_an_unexpected_host(shown: Subject | None) -> None:
    """Otherwise an earlier host of that name could believe that it is a member."""
    with pytest.raises(Refused) as caught:
        DiallerHandshake(me=identity("db1"), peer=DB2).begin(shown)
    assert caught.value.reason is PeerRefusal.CERTIFICATE
    assert caught.value.reply == b""


@pytest.mark.parametrize("incarnation", [1, 9])
def test_a_hello_with_another_hosts_identity_is_refused(incarnation: int) -> None:
    for shown in (Subject("db2"), Subject("db1", "earlier")):
        with pytest.raises(Refused) as caught:
            handshake(dialler=identity("db1", incarnation=incarnation), shown_by_dialler=shown)
        assert (caught.value.reason, caught.value.by_peer) == (PeerRefusal.CERTIFICATE, True)
    with pytest.raises(Refused) as caught:  # the acceptor's certificate is correct, but its hello names another host
        handshake(acceptor=identity("db2", uid="later", incarnation=1))
    assert (caught.value.reason, caught.value.by_peer) == (PeerRefusal.CERTIFICATE, False)


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        ({"dialler": identity("db1", cluster_id="billing")}, PeerRefusal.CLUSTER),
        ({"dialler": identity("db1", incarnation=0)}, PeerRefusal.STALE_INCARNATION),
        ({"dialler": identity("db1", incarnation=2)}, PeerRefusal.NEWER_INCARNATION),
        (
            {"dialler": identity("db1", branch="a"), "acceptor": identity("db2", branch="b")},
            PeerRefusal.OTHER_BRANCH,
        ),
        ({"dialler": identity("db1", branch="a")}, PeerRefusal.OTHER_BRANCH),
        ({"dialler": identity("db9")}, PeerRefusal.UNKNOWN_PEER),
    ],
)
def test_a_mismatch_is_refused_by_the_acceptor(arguments: dict[str, Any], reason: PeerRefusal) -> None:
    with pytest.raises(Refused) as caught:
        handshake(**arguments)
    assert caught.value.reason is reason
    assert caught.value.by_peer


def test_only_a_member_can_leave_a_nonce_or_learn_one() -> None:
    nonces = {"db1": b"first"}

    def swap(name: str, certified: Subject) -> bytes:
        dialler = NonceHandshake(me=identity(name), peer=DB2, nonce=b"second")
        acceptor = AcceptorHandshake(me=identity("db2"), is_peer=MEMBERS.__contains__, nonces=nonces)
        acceptor.begin(certified)
        dialler.answer(*bodies(acceptor.answer(*bodies(dialler.begin(DB2)))[0]))
        return dialler.previous

    for name in ("db1", "db9"):
        with pytest.raises(Refused):
            swap(name, Subject("db9"))
    assert (swap("db1", DB1), nonces) == (b"first", {"db1": b"second"})


def test_a_later_protocol_version_is_refused_by_reason() -> None:
    acceptor = AcceptorHandshake(me=identity("db2"), is_peer=MEMBERS.__contains__)
    acceptor.begin(DB1)
    hello = ["hello", 99, list(msgspec.structs.astuple(identity("db1"))), 100, "a new field"]
    with pytest.raises(Refused) as caught:
        acceptor.answer(msgspec.msgpack.encode(hello))
    assert caught.value.reason is PeerRefusal.VERSION


def hello_of(oldest: int, *newest: int) -> bytes:
    return msgspec.msgpack.encode(["hello", oldest, msgspec.structs.astuple(identity("db1")), *newest])


@pytest.mark.parametrize("theirs", [(3, 4), (4,), (4, 4), (4, 9)])
def test_a_peer_that_speaks_our_protocol_among_others_is_accepted(theirs) -> None:
    acceptor = AcceptorHandshake(me=identity("db2"), is_peer=MEMBERS.__contains__)
    acceptor.begin(DB1)
    [reply] = bodies(acceptor.answer(hello_of(*theirs))[0])
    assert msgspec.msgpack.decode(reply)[1::2] == [4, 4]
    assert DiallerHandshake(me=identity("db2"), peer=DB1).answer(hello_of(*theirs))[1] == identity("db1")


@pytest.mark.parametrize("theirs", [(3,), (3, 3)])
def test_a_peer_with_only_an_older_protocol_learns_why_it_is_refused(theirs) -> None:
    acceptor = AcceptorHandshake(me=identity("db2"), is_peer=MEMBERS.__contains__)
    acceptor.begin(DB1)
    with pytest.raises(Refused) as caught:
        acceptor.answer(hello_of(*theirs))
    [reply] = bodies(caught.value.reply)
    assert msgspec.msgpack.decode(reply)[:2] == ["refused", "protocol-version"]


@given(st.binary(max_size=300))
@example(b"\x91\xa2\x00\x80")  # text that is not UTF-8
@example(b"\x94\xa5hello\x03\x94\xa1c\x01\xa1n\xc4\x01i" + b"\x91" * 4000)  # nested too deeply
def test_garbage_in_the_handshake_is_malformed(body: bytes) -> None:
    acceptor = AcceptorHandshake(me=identity("db2"), is_peer=MEMBERS.__contains__)
    acceptor.begin(DB1)
    with pytest.raises(Refused):
        acceptor.answer(body)
    with pytest.raises(Refused):
        DiallerHandshake(me=identity("db1"), peer=DB2).answer(body)


@given(st.lists(st.binary(max_size=50), max_size=10), st.lists(st.integers(1, 30), max_size=50))
def test_frames_do_not_depend_on_how_the_stream_is_split(sent: list[bytes], cuts: list[int]) -> None:
    stream = b"".join(frame(body) for body in sent)
    reader = FrameReader(100)
    received: list[bytes] = []
    for size in [*cuts, len(stream)]:
        received += reader.feed(stream[:size])
        stream = stream[size:]
    assert received == sent


def test_a_frame_above_the_limit_is_refused_before_it_arrives() -> None:
    reader = FrameReader(4096)
    with pytest.raises(ProtocolViolation) as caught:
        list(reader.feed((1 << 30).to_bytes(4, "little")))
    assert caught.value.reason is PeerRefusal.OVERSIZED


def test_messages_are_decoded_as_they_were_encoded() -> None:
    messages = [
        RequestVote(sender="db1", to="db2", term=3, last_log_index=7, last_log_term=2),
        AppendEntries("db1", "db2", 3, 6, 2, (Entry(7, 3, EntryKind.COMMAND, b"\x00\xff"),), 6, 9),
        AppMessage(b"report"),
        ReadIndexReply(4, None),
    ]
    assert unpack(pack([encode_message(m) for m in messages])) == messages


@given(st.binary(max_size=100))
@example(pack([encode_message(AppMessage(b"report"))]))
def test_garbage_in_a_session_is_a_violation(body: bytes) -> None:
    try:
        messages = unpack(body)
    except ProtocolViolation:
        return
    assert unpack(pack([encode_message(message) for message in messages])) == messages
