"""An empty restic repository that opens quickly.

`restic init` makes a key whose derivation takes half a second of processor time, and a test calls restic a hundred
times. This one differs only in that cost. https://restic.readthedocs.io/en/stable/100_references.html"""

from __future__ import annotations

import base64
import hashlib
import json
import os
from pathlib import Path

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.poly1305 import Poly1305


def create_repository(directory: Path, password: str) -> None:
    """Does nothing if the directory exists."""
    if directory.exists():
        return
    for name in ("", "data", "index", "keys", "locks", "snapshots"):
        (directory / name).mkdir(mode=0o700)
    master, salt = os.urandom(64), os.urandom(64)
    parts = {"encrypt": _text(master[:32]), "mac": {"k": _text(master[32:48]), "r": _text(master[48:])}}
    sealed = _sealed(hashlib.scrypt(password.encode(), salt=salt, n=128, r=1, p=1), parts)
    key = json.dumps({"kdf": "scrypt", "N": 128, "r": 1, "p": 1, "salt": _text(salt), "data": _text(sealed)}).encode()
    (directory / "keys" / hashlib.sha256(key).hexdigest()).write_bytes(key)
    config = {"version": 2, "id": os.urandom(32).hex(), "chunker_polynomial": "3da3358b4dc173"}
    (directory / "config").write_bytes(_sealed(master, config))


def _text(data: bytes) -> str:
    return base64.b64encode(data).decode()


def _sealed(key: bytes, value: dict) -> bytes:
    """AES-256-CTR and Poly1305-AES."""
    nonce = os.urandom(16)
    data = Cipher(algorithms.AES(key[:32]), modes.CTR(nonce)).encryptor().update(json.dumps(value).encode())
    pad = Cipher(algorithms.AES(key[32:48]), modes.CTR(nonce)).encryptor().update(bytes(16))
    return nonce + data + Poly1305.generate_tag(key[48:] + pad, data)
