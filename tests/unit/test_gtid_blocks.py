"""Sets with many UUIDs share blocks. That must change no result, and must make their cost independent of their size."""

from __future__ import annotations

import gc
import random
import tracemalloc
import uuid
from collections.abc import Iterator

import pytest

from raftctl.cluster import gtid
from raftctl.cluster.gtid import GTIDSet, GTIDSyntaxError
from tests.unit.test_gtid import Twin, assert_canonical, gtid_set, twin_of

UUIDS = sorted(str(uuid.UUID(int=random.Random(n).getrandbits(128))) for n in range(40))
TAGS = ("", "", "", "blue")


@pytest.fixture
def small_blocks(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(gtid, "BLOCK_UUIDS", 4)
    yield
    GTIDSet.parse.cache_clear()


def drawn(rng: random.Random, size: int) -> Twin:
    return frozenset((rng.choice(UUIDS), rng.choice(TAGS), rng.choice((1, 2, 3, 4, 12))) for _ in range(size))


def changed(rng: random.Random, twin: Twin) -> Twin:
    """Return a similar set: some transactions more or less, or a range of UUIDs less."""
    first = rng.randrange(len(UUIDS))
    gone = UUIDS[first : first + rng.choice((0, 0, 1, 8, 30))]
    return frozenset(one for one in twin ^ drawn(rng, rng.randrange(3)) if one[0] not in gone)


def read(rng: random.Random, twin: Twin) -> GTIDSet:
    """Make the set in one of the ways that give different blocks."""
    parts = str(gtid_set(twin)).split(",")
    match rng.randrange(8):
        case 0:
            return gtid_set(twin)
        case 1:
            rng.shuffle(parts)
        case 2:
            parts = sorted([*parts, *(str(gtid_set(frozenset({one}))) for one in sorted(twin)[::9])])
        case 3:
            return GTIDSet.parse(" , ".join(parts).upper() + ",")
    return GTIDSet.parse(rng.choice((",", ",\n")).join(parts))


def assert_same(ours: GTIDSet, twin: Twin) -> None:
    whole = gtid_set(twin)
    assert twin_of(ours) == twin
    assert (ours, hash(ours), str(ours)) == (whole, hash(whole), str(whole))
    assert (ours.count(), bool(ours)) == (len(twin), bool(twin))
    assert_canonical(ours)


@pytest.mark.usefixtures("small_blocks")
@pytest.mark.parametrize("seed", range(8))
def test_sets_that_share_blocks_agree_with_plain_sets(seed: int) -> None:
    """Results become operands, and all sets stay alive, so that each parse finds similar blocks."""
    rng = random.Random(seed)
    base = drawn(rng, 120)
    known = [(read(rng, base), base)]
    for _ in range(40):
        twin = changed(rng, rng.choice((base, rng.choice(known)[1]))) if rng.random() < 0.8 else drawn(rng, 3)
        known.append((read(rng, twin), twin))
        (a, left), (b, right) = rng.sample([known[-1], rng.choice(known)], 2)
        assert (a <= b, a < b, a >= b, a == b) == (left <= right, left < right, left >= right, left == right)
        known += [(a | b, left | right), (a - b, left - right), (a & b, left & right)]
        server = rng.choice(UUIDS)
        assert twin_of(a.restrict(server)) == {one for one in left if one[0] == server}
        for one in drawn(rng, 20):
            assert a.has(one[0], one[2], one[1]) == (one in left)
    for ours, twin in known:  # at the end, because no operation may change an operand
        assert_same(ours, twin)


@pytest.mark.usefixtures("small_blocks")
@pytest.mark.parametrize(("end", "last"), [("0", 120), (":13", 13)])
def test_a_known_block_is_not_taken_for_a_text_that_only_begins_with_it(end: str, last: int) -> None:
    parts = [f"{server}:1-12" for server in UUIDS]
    for at, server in enumerate(UUIDS):
        GTIDSet.parse.cache_clear()
        known = GTIDSet.parse(",".join(parts))
        longer = GTIDSet.parse(",".join([*parts[:at], parts[at] + end, *parts[at + 1 :]]))
        assert str(longer - known) == (f"{server}:13-{last}" if last > 13 else f"{server}:13")


@pytest.mark.parametrize("fault", ["x", ":", ":0", ",nonsense", ",\udc80", ",é"])
def test_a_fault_between_known_blocks_is_found(fault: str) -> None:
    parts = [f"{server}:1-12" for server in UUIDS]
    known = GTIDSet.parse(",".join(parts))
    for at in range(len(parts)):
        with pytest.raises(GTIDSyntaxError):
            GTIDSet.parse(",".join([*parts[:at], parts[at] + fault, *parts[at + 1 :]]))
    assert known.count() == 12 * len(parts)


class OldServer:
    """The texts of `gtid_executed` on a server with 2,000 UUIDs, of which one still writes."""

    def __init__(self, pattern: str = "{0:08x}-71ca-11e1-9e33-c80aa9429562") -> None:
        self.uuids = [pattern.format(n) for n in range(2000)]
        self.own = self.uuids[700]

    def executed(self, last: int) -> str:
        return ",\n".join(f"{server}:1-{last if server == self.own else 99}" for server in self.uuids)


@pytest.mark.parametrize("pattern", ["{0:08x}-71ca-11e1-9e33-c80aa9429562", "00000000-0000-0000-0000-{0:012d}"])
def test_only_the_blocks_that_differ_are_parsed_built_or_printed(pattern: str, monkeypatch: pytest.MonkeyPatch) -> None:
    server = OldServer(pattern)
    earlier, sources = GTIDSet.parse(server.executed(100)), []
    str(earlier)
    build, write = gtid._Block.__init__, gtid._format
    monkeypatch.setattr(gtid._Block, "__init__", lambda block, spans: (sources.extend(spans), build(block, spans))[1])
    monkeypatch.setattr(gtid, "_format", lambda block: (sources.extend(block), write(block))[1])

    executed, received = GTIDSet.parse(server.executed(110)), GTIDSet.parse(f"{server.own}:105-120")
    holds = GTIDSet.parse(str(received | executed))

    assert str(holds - earlier) == f"{server.own}:101-120"
    assert holds & earlier == earlier < holds - received
    assert len(list(holds._differences(earlier))) == 1
    assert len(sources) < len(server.uuids) / 2  # without sharing, each of these ten steps would handle all of them


def test_similar_sets_share_their_memory_and_leave_nothing_behind() -> None:
    server = OldServer("{0:08x}-0000-11e1-9e33-c80aa9429562")
    texts = [server.executed(last) for last in range(100, 121)]
    GTIDSet.parse.cache_clear()
    gc.collect()
    cached = len(gtid._block_of_text), len(gtid._last_block_at)
    tracemalloc.start()
    try:
        kept = [GTIDSet.parse(texts[0])]
        str(kept[0])
        first = tracemalloc.get_traced_memory()[0]
        kept += map(GTIDSet.parse, texts[1:])
        assert tracemalloc.get_traced_memory()[0] < 2 * first
    finally:
        tracemalloc.stop()
    kept.clear()
    GTIDSet.parse.cache_clear()
    assert (len(gtid._block_of_text), len(gtid._last_block_at)) == cached


def test_a_log_line_counts_a_long_set_and_shows_a_short_one() -> None:
    server = OldServer()
    executed = GTIDSet.parse(server.executed(99))
    assert repr(executed) == "<GTIDSet of 198000 transactions under 2000 UUIDs>"
    assert repr(executed.restrict(server.own)) == f"GTIDSet.parse('{server.own}:1-99')"
