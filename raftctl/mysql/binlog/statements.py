"""Split the beginning of a logged SQL statement into words and names. Pure.

This is no SQL parser. It reads only statements that MySQL has accepted, and a binary log has one statement in each
event. So the first words say what a statement does."""

from __future__ import annotations

import re
from typing import Final, NamedTuple

_OLDEST_SERVER: Final = 80026  # every supported server executes a version comment up to this number
_USE: Final = re.compile(r"use `((?:[^`]|``)*)`; ")  # SHOW BINLOG EVENTS puts the default schema first
_TOKEN: Final = re.compile(
    r"""(?P<opens>/\*!(?P<version>[0-9]*))
      | (?P<closes>\*/)
      | (?P<skipped>[ \t\r\n\f\v]+ | /\*.*?\*/ | (?:\#|--(?=[\x00-\x20]|\Z))[^\n]*)
      | (?P<quoted>`(?:[^`]|``)*` | "[^"]*(?:""[^"]*)*" | '[^'\\]*(?:(?:\\.|'')[^'\\]*)*')
      | (?P<word>[0-9A-Za-z_$\x80-\U0010ffff]+)
      | (?P<sign>.)""",
    re.VERBOSE | re.DOTALL,
)


class Name(NamedTuple):
    """The name of a table or an event."""

    schema: str
    name: str


class _Token(NamedTuple):
    kind: str
    text: str


_END: Final = _Token("end", "")
# A version comment that may or may not have been executed. Nothing follows it.
_UNDECIDED: Final = _Token("undecided", "")


class Statement:
    """Reads a statement from left to right, without its comments. `info` is the column of SHOW BINLOG EVENTS."""

    def __init__(self, info: str, *, schema: str = "", checks_versions: bool = True) -> None:
        """Without `checks_versions`, every version comment counts as executed."""
        use = _USE.match(info)
        self.schema = use[1].replace("``", "`") if use else schema
        self._checks_versions = checks_versions
        self.text = info[use.end() :] if use else info
        self._at = 0
        self._next = self._read()

    @property
    def has_ended(self) -> bool:
        return self._next == _END

    @property
    def upcoming(self) -> str:
        """The next word, name, string or sign, as it is written."""
        return self._next.text

    @property
    def offset(self) -> int:
        """Where `upcoming` begins in `text`."""
        return self._at - len(self._next.text)

    def take(self, *words: str) -> bool:
        """Go past these keywords or signs if they come next. Write keywords in upper case."""
        before = self._at, self._next
        for word in words:
            kind, text = self._next
            if kind not in ("word", "sign") or not text.isascii() or text.upper() != word:
                self._at, self._next = before
                return False
            self.skip()
        return True

    def skip(self) -> bool:
        """Go past one word, name, string or sign. Return False if there is none."""
        if self._next in (_END, _UNDECIDED):
            return False
        self._next = self._read()
        return True

    def identifier(self) -> str | None:
        kind, text = self._next
        if kind not in ("word", "quoted"):
            return None
        self.skip()
        return text if kind == "word" else text[1:-1].replace(text[0] * 2, text[0])

    def name(self) -> Name | None:
        """Read `name` or `schema.name`."""
        schema, name = self.schema, self.identifier()
        if name is not None and self.take("."):
            schema, name = name, self.identifier()
        return None if name is None else Name(schema, name)

    def _read(self) -> _Token:
        while match := _TOKEN.match(self.text, self._at):
            self._at = match.end()
            if self._checks_versions and match["opens"] and int(match["version"][:7] or 0) > _OLDEST_SERVER:
                return _UNDECIDED
            if match.lastgroup in ("quoted", "word", "sign"):
                return _Token(match.lastgroup, match[0])
        return _END
