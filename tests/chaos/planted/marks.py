"""Search texts for the values of rows, and for passwords."""

from __future__ import annotations

import base64
import contextlib
import re
import threading
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from tests.chaos.planted.ledger import Finding

_PREFIX: Final = b"mArK000"
_CONTEXT_BYTES: Final = 160


def spellings(value: bytes) -> list[bytes]:
    """Return the value as MySQL may quote it: plain, in hexadecimal, and at each offset in a BINLOG statement."""
    in_base64 = [base64.b64encode(value[start:][: (len(value) - start) // 3 * 3]) for start in range(3)]
    return [value, value.hex().encode(), value.hex().upper().encode(), *in_base64]


class Marks:
    """Remembers the first leak of each kind of value at each outlet."""

    def __init__(self) -> None:
        self._patterns = {"a marked value": _pattern(_PREFIX + b"0", _PREFIX + b"1")}
        self._lock = threading.Lock()
        self._new: list[Finding] = []
        self._known: set[tuple[str, str]] = set()
        self.searched: dict[str, int] = {}  # the bytes of each outlet

    def add_password(self, name: str, password: str) -> None:
        self._patterns = self._patterns | {name: _pattern(password.encode())}

    def search(self, outlet: str, text: str | bytes, *, allows_rows: bool = False) -> None:
        """`allows_rows`: for a host's own log, which may quote a row, but no password."""
        data = text.encode(errors="replace") if isinstance(text, str) else text
        with self._lock:
            self.searched[outlet] = self.searched.get(outlet, 0) + len(data)
            for name, pattern in list(self._patterns.items())[allows_rows:]:
                if (outlet, name) not in self._known and (found := pattern.search(data)):
                    self._known.add((outlet, name))
                    around = data[max(found.start() - _CONTEXT_BYTES, 0) : found.end() + _CONTEXT_BYTES // 4]
                    self._new.append(Finding("nothing-leaks", f"{name} is in {outlet}: {around!r}"))

    def search_files(self, outlet: str, paths: Iterable[Path], *, allows_rows: bool = False) -> None:
        for path in paths:
            with contextlib.suppress(FileNotFoundError):
                if path.is_file():
                    self.search(outlet, path.read_bytes(), allows_rows=allows_rows)

    def take_findings(self) -> list[Finding]:
        with self._lock:
            found, self._new = self._new, []
        return found


def _pattern(*values: bytes) -> re.Pattern[bytes]:
    return re.compile(b"|".join(re.escape(one) for value in values for one in spellings(value)))
