"""The format of stored files, and the refusal of files that a later raftctl wrote.

A file names its format in the key `format`, and its writer in `written_by`. A file without these keys has format 2."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from raftctl import __version__, advice
from raftctl.errors import LaterFormatError

FORMAT: Final = 2


def require_readable(document: object, *, name: str) -> None:
    """Raise LaterFormatError if the decoded content of the file `name` has a later format."""
    if isinstance(document, dict) and isinstance(number := document.get("format"), int) and number > FORMAT:
        raise LaterFormatError(name, written_by=str(document.get("written_by", "")), number=number)


def to_stored(value: msgspec.Struct) -> bytes:
    """Return `value` as JSON, with the keys that name its format."""
    fields: dict[str, Any] = msgspec.to_builtins(value, enc_hook=advice.encoded)
    return msgspec.json.encode({"format": FORMAT, "written_by": __version__} | fields)


def from_stored[T](data: bytes, kind: type[T], *, name: str) -> T:
    """Decode the JSON file `name`. Raises LaterFormatError, and msgspec.DecodeError if the file is damaged."""
    try:
        require_readable(msgspec.json.decode(data), name=name)
        return msgspec.json.decode(data, type=kind)
    except (UnicodeDecodeError, RecursionError) as error:
        raise msgspec.DecodeError(str(error)) from error
