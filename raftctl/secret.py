"""Keep passwords and keys out of logs, error messages and tables."""

from __future__ import annotations

import base64
import hashlib
import hmac
import re
from typing import Final, NoReturn

_LOGIN: Final = re.compile(r"(://[^/:@]*:)(.*)@")  # up to the last @: a password may have an unescaped / or @


class Secret:
    """Text that prints as `***`.

    Only `reveal()` returns the text, so its uses are easy to find."""

    __slots__ = ("_text",)

    def __init__(self, text: str) -> None:
        self._text = text

    def reveal(self) -> str:
        return self._text

    def __repr__(self) -> str:
        return "***"

    __str__ = __repr__

    def __format__(self, spec: str) -> str:
        return format("***", spec)

    def __bool__(self) -> bool:
        return bool(self._text)

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Secret):
            return NotImplemented
        return hmac.compare_digest(self._text.encode(), other._text.encode())

    def __hash__(self) -> int:
        return hash((Secret, self._text))

    def __reduce__(self) -> NoReturn:
        raise TypeError("a Secret cannot be pickled")


def url_password(url: str) -> str:
    """Return what `masked_url` hides, "" if nothing."""
    return login[2] if (login := _LOGIN.search(url)) else ""


def masked_url(url: str) -> str:
    """Return the URL without the password that it may have."""
    return _LOGIN.sub(r"\1***@", url)


def derive_password(key: Secret, user: str, uid: str = "") -> Secret:
    """Derive the password of the MySQL account `user` from `key`.

    `uid` is the unique id of the host that logs in. So a new host gets a new password, even if it reuses a name."""
    digest = hmac.digest(key.reveal().encode(), f"{user} {uid}".encode(), "sha256")
    # 31 characters, as replication accepts at most 32. The suffix satisfies validate_password.
    return Secret(base64.urlsafe_b64encode(digest[:20]).decode().rstrip("=") + "-aA1")


def fingerprint(secrets_file: bytes) -> str:
    """Return a hash to compare secrets files without showing their content.

    Nobody can guess passwords from the hash, because each file also contains a random 256-bit key."""
    return hashlib.sha256(b"raftctl secrets\0" + secrets_file).hexdigest()[:32]
