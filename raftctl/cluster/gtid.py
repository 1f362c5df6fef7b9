"""GTID sets: parsing, canonical text and set algebra, without asking a server.

A GTID names one transaction: the committing server's UUID, an optional tag (MySQL 8.3+) and a positive number.
A GTID set looks like `uuid:1-5:7:tag:1-3,uuid2:1` (MySQL 8.4 Reference Manual, 19.1.3.1 "GTID Format and Storage").
Safety decisions depend on these sets, so the tests compare the algebra with plain Python sets, and with GTID_SUBSET()
and GTID_SUBTRACT() of a real server.

An old cluster's sets have thousands of UUIDs, and differ in only a few. So a set consists of immutable blocks of UUIDs,
and sets share their equal blocks. An operation skips the blocks that both operands share, and its result shares the
blocks that it leaves unchanged. Where the blocks begin affects only the speed, never a result.
"""

from __future__ import annotations

import functools
import itertools
import re
import weakref
import zlib
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from raftctl.errors import RaftctlError

NUMBER_MAX = 2**63 - 2  # MySQL's GNO_END is 2^63 - 1, exclusive
BLOCK_UUIDS = 16  # the average size of a block
_SHORT_LENGTH = 200  # a shorter text is not worth sharing
_UUID_LENGTH = 36
_REPR_LENGTH_MAX = 2000

_UUID = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}")
_TAG = re.compile(r"[a-z_][a-z0-9_]{0,31}")
_INTERVAL = re.compile(r"([0-9]{1,20})(?:\s*-\s*([0-9]{1,20}))?")

# Intervals of transaction numbers: sorted, disjoint, never adjacent. (first, end) holds first to end - 1.
_Spans = tuple[tuple[int, int], ...]
_Source = tuple[str, str]  # UUID and tag


class GTIDSyntaxError(RaftctlError, ValueError):
    """The text is not a GTID set. The message quotes the wrong part."""


class Interval(NamedTuple):
    """Transactions `first` to `last`, both included, of one server and one tag.

    The tag "" means no tag."""

    uuid: str
    tag: str
    first: int
    last: int


class _Block(dict[_Source, _Spans]):
    """The transactions of neighbouring UUIDs. The sources are sorted and have spans. Never change a block."""

    __slots__ = ("__weakref__", "_count", "_text")

    def __init__(self, spans: Mapping[_Source, _Spans]) -> None:
        super().__init__(sorted(item for item in spans.items() if item[1]))
        self._count, self._text = 0, ""

    def count(self) -> int:
        self._count = self._count or sum(end - first for spans in self.values() for first, end in spans)
        return self._count

    def text(self) -> str:
        self._text = self._text or _format(self)
        return self._text


_NO_BLOCK = _Block({})
# An entry of these two lasts only while a set has its block.
_block_of_text: weakref.WeakValueDictionary[str, _Block] = weakref.WeakValueDictionary()
_last_block_at: weakref.WeakValueDictionary[str, _Block] = weakref.WeakValueDictionary()  # by its first UUID


class GTIDSet:
    """An immutable set of GTIDs.

    The operators are those of `frozenset`: `a | b`, `a - b`, `a & b`, `a <= b` (is a in b?), `a < b`. The empty set is
    false. `str(a)` is MySQL's canonical form on one line (MySQL adds a line feed after each comma); `GTIDSet.parse`
    reads both. Operations take about linear time in the number of intervals that are not in shared blocks.
    """

    # `_blocks` maps each block's first UUID to it. No block is empty, and its UUIDs sort before those of the next one.
    __slots__ = ("_blocks", "_starts")

    def __init__(self, intervals: Iterable[Interval] = ()) -> None:
        """Build the union of non-empty `intervals`, which may overlap or be unsorted."""
        self._blocks: dict[str, _Block] = {}
        self._starts: tuple[str, ...] = ()
        if intervals:
            self._keep((_collect(intervals),))

    def _keep(self, blocks: Iterable[_Block]) -> None:
        self._blocks = {next(iter(block))[0]: block for block in blocks if block}
        self._starts = tuple(self._blocks)

    @classmethod
    def _of(cls, blocks: Iterable[_Block]) -> GTIDSet:
        result = cls.__new__(cls)
        result._keep(blocks)
        return result

    @classmethod
    @functools.lru_cache(maxsize=16)  # in an idle cluster, all reports and observations repeat the same few sets
    def parse(cls, text: str) -> GTIDSet:
        """Parse a GTID set in MySQL's text format. Raises GTIDSyntaxError.

        The text may be empty. It may contain upper-case letters, white space and unsorted intervals."""
        if len(text) < _SHORT_LENGTH:
            return cls(_parse_intervals(text))
        blocks = [block for block in _parse_blocks(text) if block]
        if all(next(reversed(one))[0] < next(iter(following))[0] for one, following in itertools.pairwise(blocks)):
            return cls._of(blocks)
        return cls(interval for block in blocks for interval in _intervals(block))

    # --- blocks -----------------------------------------------------------------------------------

    def _start_for(self, uuid: str) -> str:
        """Return the key of the block that has `uuid`, or to which it would be added. The set must not be empty."""
        return self._starts[max(bisect_right(self._starts, uuid) - 1, 0)]

    def _block_for(self, uuid: str) -> _Block:
        return self._blocks[self._start_for(uuid)] if self._blocks else _NO_BLOCK

    def _differences(self, other: GTIDSet) -> Iterator[tuple[_Source, _Spans, _Spans]]:
        """Yield each source of this set for which `other` has different spans, with the own spans and those."""
        for start, block in self._blocks.items():
            likely = other._blocks.get(start, _NO_BLOCK)
            if likely is not block:
                for source, own in block.items():
                    theirs = likely.get(source) or other._block_for(source[0]).get(source, ())
                    if theirs != own:
                        yield source, own, theirs

    def _with(self, changes: dict[_Source, _Spans]) -> GTIDSet:
        """Return this set with other spans for some sources. It must not be empty, unless `changes` is."""
        if not changes:
            return self
        if len(self._starts) == 1:
            return self._of((_Block(self._blocks[self._starts[0]] | changes),))
        by_start: dict[str, dict[_Source, _Spans]] = {}
        for source, spans in changes.items():
            by_start.setdefault(self._start_for(source[0]), {})[source] = spans
        changed = {start: _Block(self._blocks[start] | new) for start, new in by_start.items()}
        return self._of((self._blocks | changed).values())

    # --- algebra ----------------------------------------------------------------------------------

    @classmethod
    def union_of(cls, sets: Iterable[GTIDSet]) -> GTIDSet:
        return functools.reduce(cls.__or__, sets, cls())

    def __or__(self, other: GTIDSet) -> GTIDSet:
        small, large = (self, other) if len(self._blocks) < len(other._blocks) else (other, self)
        changes = {}
        for source, own, theirs in small._differences(large):
            if (united := _coalesce([*own, *theirs])) != theirs:
                changes[source] = united
        return large._with(changes)

    def __sub__(self, other: GTIDSet) -> GTIDSet:
        if not other._blocks or not self._blocks:
            return self
        if 2 * len(other._blocks) >= len(self._blocks):  # probably little is left
            left = {source: _subtract(own, theirs) for source, own, theirs in self._differences(other)}
            return self._of((_Block(left),))
        removed = (item for block in other._blocks.values() for item in block.items())
        return self._with({s: _subtract(own, spans) for s, spans in removed if (own := self._block_for(s[0]).get(s))})

    def __and__(self, other: GTIDSet) -> GTIDSet:
        small, large = (self, other) if len(self._blocks) <= len(other._blocks) else (other, self)
        return small._with({s: _subtract(own, _subtract(own, theirs)) for s, own, theirs in small._differences(large)})

    def __le__(self, other: GTIDSet) -> bool:
        return all(_within(own, theirs) for _, own, theirs in self._differences(other))

    def __lt__(self, other: GTIDSet) -> bool:
        return self != other and self <= other

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, GTIDSet):
            return NotImplemented
        if self._starts == other._starts:
            return self._blocks == other._blocks
        return self.count() == other.count() and self <= other

    def __hash__(self) -> int:
        return hash(str(self))

    def __bool__(self) -> bool:
        return bool(self._blocks)

    # --- questions --------------------------------------------------------------------------------

    def count(self) -> int:
        """Return the number of transactions."""
        return sum(map(_Block.count, self._blocks.values()))

    def has(self, uuid: str, number: int, tag: str = "") -> bool:
        """Whether the set contains `uuid[:tag]:number`.

        `uuid` and `tag` must be in lower case."""
        spans = self._block_for(uuid).get((uuid, tag), ())
        return _within(((number, number + 1),), spans)

    def restrict(self, uuid: str) -> GTIDSet:
        """Return the transactions that originate from server `uuid`, with any tag."""
        uuid = uuid.lower()
        return self._of((_Block({s: spans for s, spans in self._block_for(uuid).items() if s[0] == uuid}),))

    def next_of(self, uuid: str) -> GTIDSet:
        """Return the GTID that server `uuid` would use next. `self` is that server's GTID set."""
        used = next((span.last for span in self.restrict(uuid).intervals() if span.first == 1 and not span.tag), 0)
        return GTIDSet.parse(f"{uuid}:{used + 1}")

    def intervals(self) -> Iterator[Interval]:
        """Yield disjoint intervals in canonical order."""
        for block in self._blocks.values():
            yield from _intervals(block)

    # --- text -------------------------------------------------------------------------------------

    def __str__(self) -> str:
        return ",".join(map(_Block.text, self._blocks.values()))

    def __repr__(self) -> str:
        text = str(self)
        if len(text) > _REPR_LENGTH_MAX:  # commands and actions are logged
            return f"<GTIDSet of {self.count()} transactions under {text.count(',') + 1} UUIDs>"
        return f"GTIDSet.parse({text!r})"


def _collect(intervals: Iterable[Interval]) -> _Block:
    collected: dict[_Source, list[tuple[int, int]]] = {}
    for uuid, tag, first, last in intervals:
        assert 1 <= first <= last <= NUMBER_MAX, (uuid, tag, first, last)
        collected.setdefault((uuid, tag), []).append((first, last + 1))
    return _Block({source: _coalesce(spans) for source, spans in collected.items()})


def _intervals(block: _Block) -> Iterator[Interval]:
    for (uuid, tag), spans in block.items():
        for first, end in spans:
            yield Interval(uuid, tag, first, end - 1)


def _format(block: _Block) -> str:
    by_uuid: dict[str, list[str]] = {}
    for (uuid, tag), spans in block.items():
        words = by_uuid.setdefault(uuid, [uuid])
        if tag:
            words.append(tag)
        words.extend(str(first) if end == first + 1 else f"{first}-{end - 1}" for first, end in spans)
    return ",".join(":".join(words) for words in by_uuid.values())


# --- parsing ----------------------------------------------------------------------------------------


def _parse_blocks(text: str) -> Iterator[_Block]:
    """Cut `text` at some of its commas, and yield a block for each piece.

    Whether a piece begins at a UUID depends only on that UUID. So a change leaves all other pieces as they were."""
    text, at = text.replace(",\n", ","), 0
    while at < len(text):
        start = text[at : at + _UUID_LENGTH]
        guess = _last_block_at.get(start)
        if guess and text.startswith(guess.text(), at) and _ends_piece(text, end := at + len(guess.text())):
            yield guess
        else:
            end = _next_comma(text, at)
            while not _ends_piece(text, end):
                end = _next_comma(text, end + 1)
            block = _last_block_at[start] = _parse_block(text[at:end])
            yield block
        at = end + 1


def _next_comma(text: str, at: int) -> int:
    found = text.find(",", at)
    return found if found >= 0 else len(text)


def _ends_piece(text: str, at: int) -> bool:
    following = text[at : at + 1 + _UUID_LENGTH].encode(errors="replace")
    return not following or (following.startswith(b",") and not zlib.crc32(following) % BLOCK_UUIDS)


def _parse_block(piece: str) -> _Block:
    block = _block_of_text.get(piece)
    if block is None:
        block = _block_of_text[piece] = _collect(_parse_intervals(piece))
    return block


def _parse_intervals(text: str) -> Iterator[Interval]:
    for part in text.lower().split(","):
        yield from _parse_part(part.strip())


def _parse_part(part: str) -> Iterator[Interval]:
    """Parse one `uuid[:tag]:interval[:interval]...`.

    A tag applies to the intervals after it."""
    if not part:
        return
    uuid, *words = (word.strip() for word in part.split(":"))
    if not _UUID.fullmatch(uuid):
        raise GTIDSyntaxError(f"GTID set: {_clip(uuid)} is not a server UUID")
    tag, tag_is_used = "", False
    for word in words:
        if _TAG.fullmatch(word):
            if tag and not tag_is_used:
                break
            tag, tag_is_used = word, False
        else:
            yield Interval(uuid, tag, *_parse_numbers(uuid, word))
            tag_is_used = True
    if not tag_is_used:
        raise GTIDSyntaxError(f"GTID set: {uuid}{':' + tag if tag else ''} has no interval")


def _parse_numbers(uuid: str, word: str) -> tuple[int, int]:
    match = _INTERVAL.fullmatch(word)
    if match is None:
        raise GTIDSyntaxError(f"GTID set: {_clip(word)} after {uuid} is neither a tag nor an interval")
    first = int(match[1])
    last = int(match[2]) if match[2] else first
    if not 1 <= first <= last <= NUMBER_MAX:
        raise GTIDSyntaxError(f"GTID set: interval {_clip(word)} of {uuid} must be ascending and within 1 to 2^63-2")
    return first, last


def _clip(text: str) -> str:
    return repr(text if len(text) <= 50 else text[:47] + "...")


# --- algebra of _Spans --------------------------------------------------------------------------------


def _coalesce(spans: list[tuple[int, int]]) -> _Spans:
    spans.sort()  # takes linear time for a union, whose input is two sorted lists
    result: list[tuple[int, int]] = []
    first, end = spans[0]
    for next_first, next_end in spans:
        if next_first <= end:
            end = max(end, next_end)
        else:
            result.append((first, end))
            first, end = next_first, next_end
    result.append((first, end))
    return tuple(result)


def _subtract(minuend: _Spans, subtrahend: _Spans) -> _Spans:
    result: list[tuple[int, int]] = []
    at = 0
    for first, end in minuend:
        while at < len(subtrahend) and subtrahend[at][1] <= first:
            at += 1
        probe = at
        while probe < len(subtrahend) and subtrahend[probe][0] < end:
            hole_first, hole_end = subtrahend[probe]
            if first < hole_first:
                result.append((first, hole_first))
            first = max(first, hole_end)
            probe += 1
        if first < end:
            result.append((first, end))
        at = max(at, probe - 1)  # the last subtracted span may also overlap the next span of `minuend`
    return tuple(result)


def _within(inner: _Spans, outer: _Spans) -> bool:
    """Whether `outer` contains `inner`.

    Spans of a set are never adjacent, so each inner span must lie in a single outer one."""
    for first, end in inner:
        at = bisect_right(outer, first, key=lambda span: span[0]) - 1
        if at < 0 or outer[at][1] < end:
            return False
    return True
