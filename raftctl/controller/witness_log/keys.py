"""The keys of a witness's log. Only data hosts have them.

Each key is derived from the cluster's secrets, so nobody has to hand it over. A log outlasts a rotation of the secrets,
so each data host also keeps the keys of its earlier ones."""

from __future__ import annotations

import hmac
import os
from collections.abc import Collection
from compression import zstd
from pathlib import Path
from typing import Final

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from raftctl.controller.witness_log.messages import Kind, Record
from raftctl.errors import HostError
from raftctl.member_files.state_file import StateFile
from raftctl.secret import Secret

KEYS_MAX: Final = 20
_NAME_BYTES: Final = 8
_SALT_BYTES: Final = 16
_HEAD_BYTES: Final = _NAME_BYTES + _SALT_BYTES
_NONCE_BYTES: Final = 12


class _Stored(msgspec.Struct, frozen=True):
    """`keys`: the oldest first. `in_use`: the one with which this host seals."""

    keys: tuple[bytes, ...]
    in_use: bytes

    def __repr__(self) -> str:
        return "***"


FILE: Final = StateFile("log-keys.json", _Stored, mode=0o600, must_be_readable=True)


def _name(key: bytes) -> bytes:
    return hmac.digest(key, b"name", "sha256")[:_NAME_BYTES]


def _cipher(key: bytes, salt: bytes) -> AESGCM:
    return AESGCM(hmac.digest(key, b"stream" + salt, "sha256"))


def _in_the_clear(kind: Kind, logged: str) -> bytes:
    return f"{kind:d} {logged}".encode()


class Keys:
    """This host's keys. `secret`: derived from its present secrets. Raises OSError if the file cannot be read."""

    def __init__(self, directory: Path, secret: Secret) -> None:
        self._directory = directory
        self._saved = FILE.load(directory)
        key = _derived(secret)
        self._stored = self._saved or _Stored((key,), key)
        self.update(secret, others=())

    @property
    def newest(self) -> str:
        """The name of the newest key, for this member's report."""
        return _name(self._stored.keys[-1]).hex()

    def update(self, secret: Secret, *, others: Collection[str]) -> None:
        """Add the key of the present secrets. `others`: the newest keys of the data members that answer.

        A rotation reaches the primary first. So a new key is used only when somebody else could read its records."""
        key = _derived(secret)
        keys = (*(one for one in self._stored.keys if one != key), key)
        in_use = key if set(others) == {_name(key).hex()} else self._stored.in_use
        self._stored = _Stored(keys[-KEYS_MAX:], in_use if in_use in keys[-KEYS_MAX:] else key)

    @property
    def is_saved(self) -> bool:
        return self._saved == self._stored

    def save(self) -> None:
        """Blocks. Raises OSError."""
        stored = self._stored
        FILE.save(self._directory, stored)
        self._saved = stored

    @property
    def in_use(self) -> bytes:
        return self._stored.in_use

    def named(self, name: bytes) -> bytes | None:
        return next((key for key in self._stored.keys if _name(key) == name), None)


def _derived(secret: Secret) -> bytes:
    return hmac.digest(secret.reveal().encode(), b"witness log", "sha256")


class Sealer:
    """Compresses and encrypts the records of one stream, in one thread. A salt gives each stream a key of its own."""

    def __init__(self, keys: Keys) -> None:
        self._keys = keys
        self._compressor = zstd.ZstdCompressor(level=1)
        self._count = 0
        self._use(keys.in_use)

    def _use(self, key: bytes) -> None:
        salt = os.urandom(_SALT_BYTES)
        self._key, self._head, self._cipher = key, _name(key) + salt, _cipher(key, salt)

    @property
    def is_outdated(self) -> bool:
        """Whether the next description changes the key."""
        return self._keys.in_use != self._key

    def seal(self, kind: Kind, logged: str, events: bytes) -> Record:
        if kind is Kind.DESCRIPTION and self.is_outdated:  # a reader of the new key alone needs a description too
            self._use(self._keys.in_use)
        self._count += 1
        nonce = self._count.to_bytes(_NONCE_BYTES)
        packed = self._compressor.compress(events, zstd.ZstdCompressor.FLUSH_FRAME)
        return Record(
            kind, logged, self._head + nonce + self._cipher.encrypt(nonce, packed, _in_the_clear(kind, logged))
        )


class Unsealer:
    """Reads records, in one thread."""

    def __init__(self, keys: Keys) -> None:
        self._keys = keys
        self._last: tuple[bytes, AESGCM] | None = None

    def events(self, record: Record) -> bytes:
        """Raises HostError if the key is missing, or the record is not as it was sealed."""
        sealed = memoryview(record.sealed)
        head, nonce = bytes(sealed[:_HEAD_BYTES]), sealed[_HEAD_BYTES : _HEAD_BYTES + _NONCE_BYTES]
        if self._last is None or self._last[0] != head:
            if (key := self._keys.named(head[:_NAME_BYTES])) is None:
                text = "this host lacks a key of the witness's log: it has missed a rotation of the passwords"
                raise HostError(text, hint="run `raftctl bootstrap`, which gives it the present secrets")
            self._last = head, _cipher(key, head[_NAME_BYTES:])
        try:
            rest = sealed[_HEAD_BYTES + _NONCE_BYTES :]
            return zstd.decompress(self._last[1].decrypt(nonce, rest, _in_the_clear(record.kind, record.logged)))
        except InvalidTag, ValueError:
            raise HostError("a record of the witness's log is damaged") from None
