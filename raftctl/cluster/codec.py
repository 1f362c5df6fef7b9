"""Encode and decode the types of this package with msgspec.

MessagePack in the log and between controllers, JSON in the API."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Any

import msgspec

from raftctl.advice import encoded
from raftctl.cluster.gtid import GTIDSet


def enc_hook(value: object) -> Any:
    return str(value) if isinstance(value, GTIDSet) else encoded(value)


def dec_hook(kind: type, value: Any) -> Any:
    if kind is GTIDSet:
        if not isinstance(value, str):
            raise TypeError(f"a GTID set must be a string, not {type(value).__name__}")
        return GTIDSet.parse(value)
    raise NotImplementedError(f"no decoding for {kind.__name__}")


_msgpack = msgspec.msgpack.Encoder(enc_hook=enc_hook)
_json = msgspec.json.Encoder(enc_hook=enc_hook)
_msgpack_decoders: dict[Any, msgspec.msgpack.Decoder[Any]] = {}
_json_decoders: dict[Any, msgspec.json.Decoder[Any]] = {}
# msgspec 0.22 crashes the interpreter or hangs if two threads use a type for the first time at the same moment. Code
# that calls msgspec's own decode or convert functions from several threads must hold this lock.
first_look = threading.Lock()


def pack(value: object) -> bytes:
    return _msgpack.encode(value)


def unpack[T](data: bytes, kind: type[T] | Any) -> T:
    """Decode MessagePack.

    Raises msgspec.DecodeError for invalid data, or msgspec.ValidationError, which names the bad field."""
    value: T = _decode(_decoder(_msgpack_decoders, msgspec.msgpack.Decoder, kind).decode, data)
    return value


def to_json(value: object) -> bytes:
    return _json.encode(value)


def to_plain(value: object) -> Any:
    """Return `value` as dicts, lists and scalars, for JSON or YAML."""
    return msgspec.to_builtins(value, enc_hook=enc_hook)


def from_json[T](data: bytes | str, kind: type[T] | Any) -> T:
    """Decode JSON. Raises the same errors as `unpack`."""
    value: T = _decode(_decoder(_json_decoders, msgspec.json.Decoder, kind).decode, data)
    return value


def _decode(decode: Callable[[Any], Any], data: bytes | str) -> Any:
    try:
        return decode(data)
    except (UnicodeDecodeError, RecursionError) as error:  # invalid UTF-8 or deep nesting: msgspec does not wrap these
        raise msgspec.DecodeError(str(error)) from error


def _decoder[D](known: dict[Any, D], make: Callable[..., D], kind: Any) -> D:
    decoder = known.get(kind)
    if decoder is None:
        with first_look:
            decoder = known.setdefault(kind, make(kind, dec_hook=dec_hook))
    return decoder
