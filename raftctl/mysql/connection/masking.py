"""Remove passwords from the server's error messages.

A message may quote a part of the statement: escaped, cut anywhere, and with `?` for characters that it cannot show."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from itertools import groupby
from typing import Final

from raftctl.mysql.connection.driver import pymysql
from raftctl.secret import Secret

_PIECE: Final = 4  # shorter pieces of a password also occur in ordinary words


def masked(text: str, secrets: Iterable[Secret]) -> str:
    """Return `text` with `***` for each secret, and for each piece of one."""
    hidden = {place for secret in secrets if secret for span in _spans(text, secret) for place in range(*span)}
    runs = groupby(enumerate(text), key=lambda found: found[0] in hidden)
    return "".join("***" if is_hidden else "".join(char for _, char in run) for is_hidden, run in runs)


def _spans(text: str, secret: Secret) -> Iterator[tuple[int, int]]:
    plain = secret.reveal()
    for form in {plain, pymysql.converters.escape_string(plain)}:
        size = min(_PIECE, len(form))
        patterns = {_pattern(form[start : start + size]) for start in range(len(form) - size + 1)}
        for length in range(1, size):  # what a cut leaves of either end, between quotes
            patterns |= {f"(?<='){_pattern(end)}(?='|$)" for end in (form[:length], form[-length:])}
        for pattern in patterns:
            yield from (found.span(1) for found in re.finditer(f"(?=({pattern}))", text))


def _pattern(piece: str) -> str:
    return "".join(re.escape(char) if char.isascii() else f"[{char}?]" for char in piece)
