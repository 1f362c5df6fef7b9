"""Count the rows of a row event. Pure.

An event states neither their number nor their lengths, so we step over each value by the type of its column."""

from __future__ import annotations

import functools
from typing import Final, NamedTuple

from pymysql.constants import FIELD_TYPE

from raftctl.mysql.binlog.events import MalformedEvent, Reader, Stream

_FIRST_OF_VERSION_2, _PARTIAL_UPDATE = 30, 39
_UPDATES: Final = (24, 31, _PARTIAL_UPDATE)
_TIMESTAMP2, _DATETIME2, _TIME2, _TYPED_ARRAY, _VECTOR = 17, 18, 19, 20, 242
_WITH_FRACTION: Final = {_TIMESTAMP2: 4, _DATETIME2: 5, _TIME2: 3}
_FIXED: Final = {
    FIELD_TYPE.TINY: 1,
    FIELD_TYPE.SHORT: 2,
    FIELD_TYPE.INT24: 3,
    FIELD_TYPE.LONG: 4,
    FIELD_TYPE.LONGLONG: 8,
    FIELD_TYPE.YEAR: 1,
    FIELD_TYPE.DATE: 3,
    FIELD_TYPE.NEWDATE: 3,
    FIELD_TYPE.NULL: 0,
    FIELD_TYPE.TIME: 3,
    FIELD_TYPE.TIMESTAMP: 4,
    FIELD_TYPE.DATETIME: 8,
}
_ELEMENT_METADATA: Final = {FIELD_TYPE.VARCHAR: 3, FIELD_TYPE.NEWDECIMAL: 2} | dict.fromkeys(_WITH_FRACTION, 1)


class _Width(NamedTuple):
    """`fixed` bytes, then a length of `prefix` bytes, then as many bytes as that says."""

    fixed: int = 0
    prefix: int = 0


def count_rows(kind: int, columns: bytes, body: Stream) -> int:
    """`columns`: what follows the names in the table's map event. Raises MalformedEvent, also for an unknown type."""
    widths, json_columns = _layout(columns)
    body.skip(8)  # the table's id, and flags
    if kind >= _FIRST_OF_VERSION_2:
        body.skip(max(body.fixed(2) - 2, 0))
    if body.packed() != len(widths):
        raise MalformedEvent("a row event has other columns than its table")
    images = [body.fixed(_bytes_for(len(widths))) & ~(-1 << len(widths)) for _ in range(1 + (kind in _UPDATES))]
    if not any(images):  # the minimal image of a row that has only defaults is empty
        return 1
    parts = [
        (present, _bytes_for(present.bit_count()), kind == _PARTIAL_UPDATE and at == 1)
        for at, present in enumerate(images)
    ]
    rows = 0
    while body:
        for present, null_bytes, has_options in parts:
            if has_options and body.packed() & 1:  # a bit for each JSON column: whether its value is a patch
                body.skip(_bytes_for(json_columns))
            for fixed, prefix in _steps(columns, present, body.take(null_bytes)):
                taken = body.take(fixed + prefix)
                if prefix:
                    body.skip(int.from_bytes(taken[fixed:], "little"))
        rows += 1
    return rows


def _bytes_for(bits: int) -> int:
    return (bits + 7) // 8


@functools.lru_cache(maxsize=256)
def _steps(columns: bytes, present: int, nulls: bytes) -> list[tuple[int, int]]:
    """Return the widths of a row's values, with neighbours of a fixed size joined. A NULL takes no room."""
    steps, fixed, is_null = [], 0, int.from_bytes(nulls, "little")
    for place, width in enumerate(one for at, one in enumerate(_layout(columns)[0]) if present >> at & 1):
        if not is_null >> place & 1:
            fixed += width.fixed
            if width.prefix:
                steps.append((fixed, width.prefix))
                fixed = 0
    return [*steps, (fixed, 0)] if fixed else steps


@functools.lru_cache(maxsize=64)
def _layout(columns: bytes) -> tuple[list[_Width], int]:
    """Return the width of each column, and how many have the type JSON."""
    reader = Reader(columns)
    types = reader.take(reader.packed())
    metadata = Reader(reader.take(reader.packed()))
    return [_width(one, metadata) for one in types], types.count(FIELD_TYPE.JSON)


def _width(kind: int, metadata: Reader) -> _Width:
    if kind in _FIXED:
        return _Width(_FIXED[kind])
    if kind in _WITH_FRACTION:
        return _Width(_WITH_FRACTION[kind] + (metadata.fixed(1) + 1) // 2)
    if kind in (FIELD_TYPE.FLOAT, FIELD_TYPE.DOUBLE):
        return _Width(metadata.fixed(1))
    if kind in (FIELD_TYPE.BLOB, FIELD_TYPE.GEOMETRY, FIELD_TYPE.JSON, _VECTOR):
        return _Width(prefix=metadata.fixed(1))
    if kind == _TYPED_ARRAY:  # the hidden column of a multi-valued index, stored like JSON
        metadata.take(_ELEMENT_METADATA.get(metadata.fixed(1), 0))
        return _Width(prefix=4)
    return _width_by_two_bytes(kind, *metadata.take(2))


def _width_by_two_bytes(kind: int, first: int, second: int) -> _Width:
    if kind == FIELD_TYPE.VARCHAR:  # the greatest length
        return _Width(prefix=2 if second else 1)
    if kind == FIELD_TYPE.BIT:  # odd bits, whole bytes
        return _Width(second + bool(first))
    if kind == FIELD_TYPE.NEWDECIMAL:  # precision, scale. On each side of the point, nine digits take four bytes
        return _Width(sum(digits // 9 * 4 + (digits % 9 + 1) // 2 for digits in (first - second, second)))
    if kind != FIELD_TYPE.STRING:
        raise MalformedEvent(f"a column has the unknown type {kind}")
    if first in (FIELD_TYPE.ENUM, FIELD_TYPE.SET):  # the real type, its size
        return _Width(second)
    return _Width(prefix=1 if first == FIELD_TYPE.STRING else 2)  # a length above 255 changes two bits of the type
