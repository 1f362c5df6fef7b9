"""Tables of random column types, character sets and values. A seed always gives the same statements."""

from __future__ import annotations

import math
import random
import struct
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

# Without a strict mode, MySQL makes something storable of any value. A copy must keep whatever that is.
LENIENT = "SET sql_mode = 'ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO', time_zone = '+05:30'"
_WORDS = (
    "",
    "NULL",
    "end",
    "a'b",
    '"',
    "\\",
    "\\n",
    "\t",
    "\r\n",
    "\0",
    "\x1a",
    " x ",
    "%s",
    "ä",
    "表",
    "😀",
    "?",
    ";",
)
_LABELS = ("a", "B c", "it''s", "2", "1", "?", "ä", "表", "ソ", "😀", "😁", "x\\\\y", ")")


class Drawn(NamedTuple):
    type: str
    value: Callable[[], object]


class Tables:
    def __init__(self, seed: int, charsets: Sequence[str]) -> None:
        self._random, self._charsets = random.Random(seed), sorted(charsets)

    def statements(self, name: str, rows: int = 40) -> Iterator[str]:
        draw = self._random
        kinds = (self._number, self._float, self._time, self._text, self._text, self._labelled, self._other, self._json)
        columns = [draw.choice(kinds)() for _ in range(draw.randint(1, 12))]
        defined = [f"c{at} {one.type} {draw.choice(['NULL', 'NULL INVISIBLE'])}" for at, one in enumerate(columns)]
        key = draw.choice(["PRIMARY KEY", "AUTO_INCREMENT PRIMARY KEY", ""])
        yield f"CREATE TABLE {name} (id INT {key}, {', '.join(defined)})"
        names = ", ".join(f"c{at}" for at in range(len(columns)))
        for row in range(rows):
            values = ("NULL" if draw.random() < 0.1 else str(one.value()) for one in columns)
            yield f"INSERT IGNORE INTO {name} (id, {names}) VALUES ({row}, {', '.join(values)})"

    def _number(self) -> Drawn:
        draw = self._random
        size, sign = draw.choice(["TINY", "SMALL", "MEDIUM", "", "BIG"]), draw.choice(["", "UNSIGNED", "ZEROFILL"])
        digits = draw.randint(1, 65)
        scale = draw.randint(0, min(digits, 30))
        integer = Drawn(f"{size}INT {sign}", self._integer)
        decimal = Drawn(f"DECIMAL({digits}, {scale}) {sign}", lambda: self._decimal(digits - scale, scale))
        return draw.choice([integer, decimal, Drawn(f"BIT({min(digits, 64)})", self._integer)])

    def _float(self) -> Drawn:
        kind = self._random.choice(["FLOAT", "FLOAT", "DOUBLE", "DOUBLE", "FLOAT(12, 4)", "DOUBLE(30, 12)"])
        return Drawn(kind, lambda: self._real("d" if kind == "DOUBLE" else "f"))

    def _time(self) -> Drawn:
        draw, digits = self._random, self._random.randint(0, 6)

        def moment() -> str:
            year = draw.choice([0, 1970, 2024, 2037, 9999])
            day = f"{year:04}-{draw.randint(0, 12):02}-{draw.choice([0, 1, 30, 31]):02}"
            return f"'{day} 02:30:{draw.uniform(0, 59):09.6f}'"

        span = Drawn(f"TIME({digits})", lambda: f"'{draw.randint(-838, 838)}:00:{draw.uniform(0, 59):09.6f}'")
        year = Drawn("YEAR", lambda: draw.choice([0, 1901, 2000, 2155]))
        dates = [Drawn(kind, moment) for kind in ("DATE", f"DATETIME({digits})", f"TIMESTAMP({digits})")]
        return draw.choice([span, year, *dates])

    def _text(self) -> Drawn:
        draw = self._random
        kind = draw.choice(["CHAR(12)", "VARCHAR(40)", "TINYTEXT", "TEXT", "LONGTEXT"])
        return Drawn(f"{kind} CHARSET {draw.choice(self._charsets)}", lambda: draw.choice([self._bytes, self._word])())

    def _labelled(self) -> Drawn:
        draw = self._random
        labels = [f"'{one}'" for one in draw.sample(_LABELS, draw.randint(1, 6))]
        kind, last = draw.choice([("ENUM", len(labels)), ("SET", 2 ** len(labels) - 1)])
        charset = draw.choice(["utf8mb4", draw.choice(self._charsets)])
        return Drawn(f"{kind}({', '.join(labels)}) CHARSET {charset}", lambda: draw.randint(0, last))

    def _other(self) -> Drawn:
        point = Drawn("GEOMETRY", lambda: f"POINT({self._real('d')}, {self._real('d')})")
        return self._random.choice([point, *(Drawn(kind, self._bytes) for kind in ("BINARY(9)", "BLOB"))])

    def _json(self) -> Drawn:
        return Drawn("JSON", lambda: f"JSON_EXTRACT(JSON_ARRAY({self._document(3)}), '$[0]')")

    def _document(self, depth: int) -> str:
        draw = self._random
        if depth and draw.random() < 0.6:
            parts = [self._document(depth - 1) for _ in range(draw.randint(0, 4))]
            pairs = [f"{self._word()}, {one}" for one in parts]
            return draw.choice([f"JSON_ARRAY({', '.join(parts)})", f"JSON_OBJECT({', '.join(pairs)})"])
        numbers = (self._integer(), self._real("d"), self._decimal(30, 20), "1.50", "CAST(7 AS DECIMAL)")
        times = ("DATE '2024-02-29'", "'2024-02-29'", "TIME '-12:00:00.5'", "TIMESTAMP '2024-02-29 01:02:03'")
        others = ("NULL", "TRUE", "CAST(7 AS UNSIGNED)", self._word(), self._word(), f"_binary {self._bytes()}")
        return str(draw.choice([*numbers, *times, *others]))

    def _integer(self) -> int:
        return self._random.choice([1, -1]) * self._random.getrandbits(self._random.choice([1, 7, 16, 32, 40, 64]))

    def _decimal(self, before: int, after: int) -> str:
        draw = self._random
        return f"{draw.choice('+-')}{draw.randrange(10**before)}.{draw.randrange(10**after):0{after}}"

    def _real(self, form: str) -> str:
        (any_bits,) = struct.unpack(form, self._random.randbytes(struct.calcsize(form)))
        edge = self._random.choice([-0.0, 5e-324, 1e-45, 3.4028234663852886e38, -1.7976931348623157e308, 1e15])
        usual = self._random.uniform(-1, 1) * 10 ** self._random.randint(-16, 18)
        return f"{self._random.choice([any_bits if math.isfinite(any_bits) else 0, edge, usual]):.17e}"

    def _bytes(self) -> str:
        """Many of these pairs are valid in GBK or Shift JIS, end with a backslash, or have no place in Unicode."""
        draw = self._random
        pairs = (bytes([draw.randint(0x81, 0xFE), draw.choice([0x5C, draw.randint(0x40, 0xFE)])]) for _ in range(4))
        return f"X'{draw.choice([b''.join(pairs), draw.randbytes(draw.choice([0, 4, 8, 80]))]).hex()}'"

    def _word(self) -> str:
        return f"_utf8mb4 X'{''.join(self._random.choices(_WORDS, k=self._random.randint(1, 3))).encode().hex()}'"
