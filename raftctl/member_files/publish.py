"""Read and write `publish.json`, which has a data host's settings and secrets of `publish`."""

from __future__ import annotations

from pathlib import Path

import msgspec

from raftctl.errors import UsageError
from raftctl.formats import from_stored, to_stored
from raftctl.inventory.publish_settings import Publishing
from raftctl.secret import Secret


class _Stored(msgspec.Struct, frozen=True):
    publish: object


def dump_publishing(settings: Publishing) -> bytes:
    """Return the content of the file, which must have the mode 0600. It is empty if nothing is published."""
    return to_stored(_Stored(msgspec.to_builtins(settings, enc_hook=Secret.reveal))) if settings else b""


def load_publishing(path: str) -> Publishing:
    """Publishes nothing if the file does not exist. Raises UsageError."""
    try:
        if not (data := Path(path).read_bytes()):
            return Publishing()
        return _parse(data, path)
    except FileNotFoundError:
        return Publishing()
    except OSError as error:
        raise UsageError(f"cannot read {path}: {error.strerror}", hint="check its owner and its disk") from None
    except msgspec.DecodeError:
        raise UsageError(f"{path} is damaged", hint="run `raftctl bootstrap`") from None


def program_in(data: bytes) -> str:
    """Return the `publish.program` of the file's content, "" if it has none or is unreadable."""
    try:
        return _parse(data, "publish.json").program or ""
    except msgspec.DecodeError, UsageError:
        return ""


def _parse(data: bytes, path: str) -> Publishing:
    return msgspec.convert(from_stored(data, _Stored, name=path).publish, Publishing, dec_hook=_secret)


def _secret(_: type, value: object) -> Secret:
    if not isinstance(value, str):
        raise TypeError("not a text")
    return Secret(value)
