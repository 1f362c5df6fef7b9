"""A reply must name the end of a transaction that has arrived whole, however the bytes are split."""

from __future__ import annotations

import random
import struct
import uuid
import zlib

import pytest

from raftctl.errors import MySQLError
from raftctl.mysql.binlog.events import EventType, MalformedEvent
from raftctl.mysql.binlog.segments import HEADER
from raftctl.mysql.binlog.semi_sync_stream import Description, Events, StreamCutter

SERVER = uuid.UUID(int=7)
PACKET_MAX = 0xFFFFFF
ROWS, HEARTBEAT = 30, 27


def event(kind, body, end=0):
    data = HEADER.pack(0, kind, 1, HEADER.size + len(body) + 4, end & 0xFFFFFFFF, 0) + body
    return data + zlib.crc32(data).to_bytes(4, "little")


def packets(data, *, flag=0):
    payload = bytes([0, 0xEF, flag]) + data
    parts = [payload[at : at + PACKET_MAX] for at in range(0, len(payload) + 1, PACKET_MAX)]
    return b"".join(len(part).to_bytes(4, "little") + part for part in parts)


def rotation(name):
    return packets(event(EventType.ROTATE, struct.pack("<Q", 4) + name))


DESCRIPTION = event(EventType.FORMAT_DESCRIPTION, bytes(60) + b"\1")
BEGINNING = rotation(b"binlog.000001") + packets(DESCRIPTION)


def transaction(number, size, end):
    def gtid(length):
        fixed = struct.pack("<B16sQBqq", 0, SERVER.bytes, number, 2, 0, 1) + bytes(7)
        return event(EventType.GTID, fixed + b"\xfe" + struct.pack("<Q", length), end - size - 100)

    rest = [event(ROWS, b"r" * size, end - 31), event(EventType.XID, bytes(8), end)]
    return [gtid(len(gtid(0)) + sum(map(len, rest))), *rest]


def sent(events, *, flag=1):
    return b"".join(map(packets, events[:-1])) + packets(events[-1], flag=flag)


def reply(position, name=b"binlog.000001"):
    return (9 + len(name)).to_bytes(4, "little") + struct.pack("<BQ", 0xEF, position) + name


@pytest.mark.parametrize("seed", range(20))
def test_any_split_gives_the_same_events_in_bounded_parts(seed):
    rng, cutter = random.Random(seed), StreamCutter(500)
    written = [transaction(n, rng.choice((1, 100, 2000)), 10_000 * n) for n in range(1, 20)]
    beat = packets(event(HEARTBEAT, b"binlog.000001", 1 << 30))
    stream, parts = BEGINNING + beat.join(map(sent, written)), []
    while stream:
        size = rng.choice((1, 7, 300, 5000))
        parts += cutter.feed(stream[:size])
        stream = stream[size:]
    assert parts[0] == Description(DESCRIPTION)
    data = b""
    for part in parts[1:]:
        data += part.data
        assert len(part.data) <= 500
        last = part.gtids[-1].first if part.gtids else 0
        assert part.reply == (reply(10_000 * last) if last else b"")
        assert not last or data == b"".join(one for events in written[:last] for one in events)
    assert [gtid.first for part in parts[1:] for gtid in part.gtids] == list(range(1, 20))


@pytest.mark.parametrize("more", [-1, 0, 1])
def test_an_event_that_fills_a_packet(more):
    events = transaction(1, PACKET_MAX - 3 - HEADER.size - 4 + more, 1 << 25)
    parts = list(StreamCutter(1 << 20).feed(BEGINNING + sent(events)))[1:]
    assert b"".join(part.data for part in parts) == b"".join(events)
    assert [part.reply for part in parts if part.reply] == [reply(1 << 25)]


def test_a_reply_names_its_own_file_and_a_position_beyond_32_bits():
    first, second = transaction(1, 1, 3 << 30), transaction(2, 1, 5 << 30)
    stream = BEGINNING + sent(first) + sent(second) + rotation(b"binlog.000002") + packets(DESCRIPTION)
    parts = list(StreamCutter(1 << 20).feed(stream + sent(transaction(3, 1, 900))))
    assert [part.reply for part in parts if isinstance(part, Events)] == [reply(5 << 30), reply(900, b"binlog.000002")]


def test_no_reply_is_made_unasked():
    (_, part) = StreamCutter(1 << 20).feed(BEGINNING + sent(transaction(1, 1, 900), flag=0))
    assert (len(part.gtids), part.reply) == (1, b"")


def test_a_damaged_event_is_never_acknowledged():
    with pytest.raises(MalformedEvent):
        list(StreamCutter(1 << 20).feed(BEGINNING + sent(transaction(1, 10, 900)).replace(b"rrrr", b"rrxr")))


def test_an_error_of_the_source_keeps_its_number():
    error = b"\xff" + struct.pack("<H", 1236) + b"#HY000purged"
    with pytest.raises(MySQLError) as raised:
        list(StreamCutter(100).feed(len(error).to_bytes(4, "little") + error))
    assert raised.value.code == 1236
