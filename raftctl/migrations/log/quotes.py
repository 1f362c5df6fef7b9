"""Take the rows, statements and hooks' output out of the texts that 1.5.0 has stored, or that it sends as a peer.

It passed MySQL's messages on whole, inside notes, errors and reasons. Nothing marks where such a message ends, so the
rest of that text goes with it."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any, Final

import msgspec

from raftctl.cluster.events import Event
from raftctl.cluster.state import HistoryEntry
from raftctl.migrations.log.phrases import ENDINGS
from raftctl.migrations.log.version5.commands import Record
from raftctl.reports.error_texts import applier_failure
from raftctl.reports.hook_facts import HookFailure
from raftctl.reports.publishing import Publication

_OF_APPLIER: Final = re.compile(
    r"Coordinator stopped because|Worker \d+ failed executing transaction|Could not execute \w+ event on table"
    r"|Error '(?=(?s:.){0,600}?' on query\. )"
)
_OF_INNODB: Final = re.compile(r"DATA TUPLE|PHYSICAL RECORD|(?:TUPLE |RECORD)\(info_bits")
_SIGNS: Final = (
    *(b"failed executing transaction", b" event on table", b"' on query. "),
    *(b"DATA TUPLE", b"PHYSICAL RECORD", b"(info_bits"),
)
_HOOK_ENDED: Final = r"(exit status -?\d+|killed after \S+ s|this member is no longer the primary): "
_OF_HOOK: Final = re.compile(_HOOK_ENDED + "(?s:.*)")
_SIGN_OF_HOOK: Final = re.compile(_HOOK_ENDED.encode())
_NUMBER: Final = re.compile(r"(?:Error_code: (?:MY-)?|\(MySQL error )(\d+)")


def without_quotes[T](value: T, encoded: bytes) -> T:
    """Return `value` with what today's release would tell. `encoded`: its bytes, which are quicker to search."""
    cleaned: T = rewritten(value, str, _text) if any(sign in encoded for sign in _SIGNS) else value
    if _SIGN_OF_HOOK.search(encoded):  # a refusal keeps the output: it goes only to whoever has asked
        for kind, cut in ((Record, _entry), (HistoryEntry, _entry), (HookFailure, _failure), (Publication, _failure)):
            cleaned = rewritten(cleaned, kind, cut)
    return cleaned


def rewritten[T](value: Any, kind: type[T], change: Callable[[T], T]) -> Any:
    """Return `value` with `change` applied to each part of the type `kind`."""
    if type(value) is kind:
        return change(value)
    if isinstance(value, msgspec.Struct):
        fields = {name: rewritten(getattr(value, name), kind, change) for name in value.__struct_fields__}
        return msgspec.structs.replace(value, **fields)
    if isinstance(value, dict):
        return {key: rewritten(one, kind, change) for key, one in value.items()}
    return type(value)(rewritten(one, kind, change) for one in value) if type(value) in (list, tuple) else value


def _entry(entry: Any) -> Any:
    is_of_hook = entry.kind in (Event.HOOK, Event.FENCE_FROM_OUTSIDE)
    return msgspec.structs.replace(entry, why=_OF_HOOK.sub(r"\1", entry.why)) if is_of_hook else entry


def _failure(failure: Any) -> Any:
    return msgspec.structs.replace(failure, text=_OF_HOOK.sub(r"\1", failure.text))


def _text(text: str) -> str:
    ending = next((one for one in ENDINGS if text.endswith(one)), "")
    if found := _OF_APPLIER.search(text):
        number = _NUMBER.search(text, found.start())
        failure = applier_failure(int(number[1]) if number else 0, text[found.start() :])
        return f"{text[: found.start()]}{failure}{ending}"
    return f"{text[: found.start()]}...{ending}" if (found := _OF_INNODB.search(text)) else text
