"""The form in which caching_sha2_password stores a password.

It is SHA-crypt with SHA-256 (https://www.akkadia.org/drepper/SHA-crypt.txt), but with 20 bytes of salt. The C library
and Python's libraries cut the salt to 16 bytes."""

from __future__ import annotations

import hashlib
import os
from typing import Final

from raftctl.secret import Secret

_ROUNDS: Final = 5000
_SALT_BYTES: Final = 20
_DIGITS: Final = "./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"


def stored_form(password: Secret) -> Secret:
    """Return the value for `IDENTIFIED WITH caching_sha2_password AS`, with a new salt."""
    salt = os.urandom(_SALT_BYTES // 2).hex()
    return Secret(f"$A${_ROUNDS // 1000:03X}${salt}{sha_crypt(password.reveal().encode(), salt.encode())}")


def sha_crypt(key: bytes, salt: bytes) -> str:
    """Return the 43 characters of the hash."""
    alternate = _sha(key + salt + key)
    bits = b"".join(alternate if bit == "1" else key for bit in reversed(f"{len(key):b}"))
    digest = _sha(key + salt + _repeated(alternate, len(key)) + bits)
    key_part = _repeated(_sha(key * len(key)), len(key))
    salt_part = _repeated(_sha(salt * (16 + digest[0])), len(salt))
    for number in range(_ROUNDS):
        middle = (salt_part if number % 3 else b"") + (key_part if number % 7 else b"")
        digest = _sha(key_part + middle + digest if number % 2 else digest + middle + key_part)
    groups = [bytes(digest[(21 * group + 10 * place) % 30] for place in range(3)) for group in range(10)]
    return "".join(map(_encoded, (*groups, digest[:29:-1])))


def _sha(data: bytes) -> bytes:
    return hashlib.sha256(data).digest()


def _repeated(data: bytes, length: int) -> bytes:
    return (data * (length // len(data) + 1))[:length]


def _encoded(group: bytes) -> str:
    value = int.from_bytes(group, "big")
    return "".join(_DIGITS[value >> 6 * place & 63] for place in range(len(group) + 1))
