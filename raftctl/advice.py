"""Advice as a value: its words, and the commands and the SQL in them.

    Advice("renew the certificate, and run ", Verbatim("ALTER INSTANCE RELOAD TLS"))
    Steps("check its host", Advice("If it is lost, run ", Command("failover")))

Each value is also the string that people read, so it fits wherever a text does. An f-string, `+`, `join` and the codec
keep only these words: compose with `Advice` or `joined` instead. A plain string has no commands, whatever it says.
So a table's name or an error of MySQL cannot become one."""

from __future__ import annotations

import string
from collections.abc import Iterable, Iterator
from typing import Self


class Advice(str):  # noqa: SLOT000 (a subclass of str cannot have slots)
    """A text of plain words and other `Advice`."""

    parts: tuple[str, ...]

    def __new__(cls, *parts: str) -> Self:
        self = super().__new__(cls, "".join(parts))
        self.parts = parts
        return self


class Verbatim(Advice):
    """SQL or a shell command. No view breaks it across lines, or cuts it."""


class Command(Advice):
    """A command of raftctl, by its `words` after `raftctl`. The views add the user's -i and -c."""

    words: str

    def __new__(cls, words: str) -> Self:
        self = super().__new__(cls, f"`raftctl {words}`")
        self.words = words
        return self

    def __getnewargs__(self) -> tuple[str]:
        return (self.words,)

    def about(self, member: str) -> Command:
        return Command(self.words.format(member=member))


class Steps(Advice):
    """Sentences, of which each can be left out."""

    steps: tuple[str, ...]

    def __new__(cls, *steps: str) -> Self:
        self = super().__new__(cls, joined(". ", steps))
        self.steps = steps
        return self


def joined(separator: str, texts: Iterable[str]) -> Advice:
    """Join the texts that are not empty."""
    return Advice(*[part for text in texts if text for part in (separator, text)][1:])


def pieces(text: str) -> Iterator[str]:
    """Yield the plain words, each `Command` and each `Verbatim`, in their order."""
    if isinstance(text, Advice) and not isinstance(text, Command | Verbatim):
        for part in text.parts:
            yield from pieces(part)
    elif text:
        yield text


def commands_of(text: str) -> set[Command]:
    return {piece for piece in pieces(text) if isinstance(piece, Command)}


def filled(template: str, **values: str) -> Advice:
    """Like `str.format`, but the template and the values keep their commands."""
    match template:
        case Command():
            return Command(template.words.format(**values))
        case Verbatim():
            return Verbatim(template.format(**values))
        case Steps():
            return Steps(*(filled(step, **values) for step in template.steps))
        case Advice():
            return Advice(*(filled(part, **values) for part in template.parts))
    fields = string.Formatter().parse(template)
    return Advice(*(part for words, name, _, _ in fields for part in (words, values[name] if name else "")))


def restored(text: str, known: Iterable[Command | Verbatim]) -> str:
    """Put values back in the place of their words, if they have travelled beside the text."""
    for value in sorted(known, key=len, reverse=True):
        if value and value in text:
            text = Advice(*(one if isinstance(one, Advice) else _around(one, value) for one in pieces(text)))
    return text


def _around(words: str, value: Advice) -> Advice:
    return Advice(*[part for between in words.split(value) for part in (value, between)][1:])


def encoded(value: object) -> str:
    """An `enc_hook` for msgspec, which takes no subclass of str by itself."""
    if isinstance(value, Advice):
        return str(value)
    raise NotImplementedError(f"no encoding for {type(value).__name__}")
