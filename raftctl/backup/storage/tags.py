"""Write what `stored.py` describes as the tags of a snapshot, such as `kind=base`, and read it back.

A value is percent-encoded. A list is one tag for each item, and a GTID set one for each server UUID."""

from __future__ import annotations

import collections
from collections.abc import Iterable, Iterator
from typing import Any, Final
from urllib.parse import quote, unquote

import msgspec

from raftctl import __version__
from raftctl.backup.storage.stored import AnyStored
from raftctl.cluster.codec import dec_hook, enc_hook
from raftctl.errors import LaterFormatError

FORMAT: Final = 1
_SETS: Final = ("gtids", "before")
_LISTS: Final = ("options", "emptied", "uncopyable", "tables")
_ROWS: Final = ("clock_errors", "unrepeatable")  # lists whose items have several fields, with spaces between them


def tags_of(stored: AnyStored) -> Iterator[str]:
    fields = {"format": FORMAT, "written_by": __version__} | msgspec.to_builtins(stored, enc_hook=enc_hook)
    fields |= {name: [" ".join(map(str, row)) for row in fields.get(name, ())] for name in _ROWS}
    for name, value in fields.items():
        items = value.split(",") if name in _SETS else value if name in (*_LISTS, *_ROWS) else [value]
        yield from (f"{name}={quote(str(item), safe=':=/')}" for item in items if item != "")


def from_tags(snapshot: str, tags: Iterable[str]) -> AnyStored | None:
    """Return None if somebody has changed the tags beyond recognition. Raises LaterFormatError."""
    items = collections.defaultdict(list)
    for tag in tags:
        name, _, value = tag.partition("=")
        items[name].append(unquote(value))
    fields: dict[str, Any] = {name: values if name in _LISTS else ",".join(values) for name, values in items.items()}
    fields |= {name: [row.split(" ") for row in items[name]] for name in _ROWS}
    if (number := fields.get("format", "")).isdecimal() and int(number) > FORMAT:
        raise LaterFormatError("a backup", written_by=fields.get("written_by", ""), number=int(number))
    try:
        found: AnyStored = msgspec.convert(fields | {"snapshot": snapshot}, AnyStored, strict=False, dec_hook=dec_hook)
    except msgspec.ValidationError:
        return None
    return found
