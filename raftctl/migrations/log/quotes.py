"""Take the rows and statements out of the texts that 1.5.0 has stored, or that it sends as a peer.

It passed MySQL's messages on whole, inside notes, errors and reasons. Nothing marks where such a message ends, so the
rest of that text goes with it."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any, Final, TypeVar

import msgspec

from raftctl.migrations.log.phrases import ENDINGS
from raftctl.reports.error_texts import applier_failure

T = TypeVar("T")

_OF_APPLIER: Final = re.compile(
    r"Coordinator stopped because|Worker \d+ failed executing transaction|Could not execute \w+ event on table"
    r"|Error '(?=(?s:.){0,600}?' on query\. )"
)
_OF_INNODB: Final = re.compile(r"DATA TUPLE|PHYSICAL RECORD|(?:TUPLE |RECORD)\(info_bits")
_SIGNS: Final = (
    *(b"failed executing transaction", b" event on table", b"' on query. "),
    *(b"DATA TUPLE", b"PHYSICAL RECORD", b"(info_bits"),
)
_NUMBER: Final = re.compile(r"(?:Error_code: (?:MY-)?|\(MySQL error )(\d+)")


def without_quotes(value: T, encoded: bytes) -> T:
    """Return `value` with what today's release would tell. `encoded`: its bytes, which are quicker to search."""
    cleaned: T = rewritten(value, str, _text) if any(sign in encoded for sign in _SIGNS) else value
    return cleaned


def rewritten(value: Any, kind: type[T], change: Callable[[T], T]) -> Any:
    """Return `value` with `change` applied to each part of the type `kind`."""
    if type(value) is kind:
        return change(value)
    if isinstance(value, msgspec.Struct):
        fields = {name: rewritten(getattr(value, name), kind, change) for name in value.__struct_fields__}
        return msgspec.structs.replace(value, **fields)
    if isinstance(value, dict):
        return {key: rewritten(one, kind, change) for key, one in value.items()}
    return type(value)(rewritten(one, kind, change) for one in value) if type(value) in (list, tuple) else value


def _text(text: str) -> str:
    ending = next((one for one in ENDINGS if text.endswith(one)), "")
    if found := _OF_APPLIER.search(text):
        number = _NUMBER.search(text, found.start())
        failure = applier_failure(int(number[1]) if number else 0, text[found.start() :])
        return f"{text[: found.start()]}{failure}{ending}"
    return f"{text[: found.start()]}...{ending}" if (found := _OF_INNODB.search(text)) else text
