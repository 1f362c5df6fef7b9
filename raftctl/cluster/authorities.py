"""Decide whether one CA file can verify the mysqlds of all members, as a MySQL group needs it.

OpenSSL looks an issuer up by its name and, if both certificates have one, by its key identifier. It tries only the
first match. The CAs that one version of MySQL generates all have the same name and no key identifier, so one of them
hides the others."""

from __future__ import annotations

import functools
from collections import Counter
from collections.abc import Collection
from typing import Final

from raftctl.cluster.state import ServerCertificate

# The object identifiers of two extensions, in DER.
_SUBJECT_KEY_ID: Final = bytes.fromhex("0603551d0e")
_AUTHORITY_KEY_ID: Final = bytes.fromhex("0603551d23")
_VERSION_TAG: Final = b"\xa0"


def conflict(one: ServerCertificate, other: ServerCertificate) -> bool:
    """Whether OpenSSL may take the CA of one server for the CA of the other."""
    if not one.authority or not other.authority:
        return False
    (name, key), (other_name, other_key) = _name_and_key(one.authority), _name_and_key(other.authority)
    has_ids = all(_SUBJECT_KEY_ID in s.authority and _AUTHORITY_KEY_ID in s.certificate for s in (one, other))
    return name == other_name and key != other_key and not has_ids


def are_verifiable(servers: Collection[ServerCertificate]) -> bool:
    """Whether one CA file can verify all these servers."""
    return all(one.authority and not any(conflict(one, other) for other in servers) for one in servers)


def usable_authorities(servers: Collection[ServerCertificate]) -> list[bytes]:
    """Return the CAs for that file. Of CAs that conflict, it gets the one that most servers have.

    A running group goes on verifying until its members join again, so a new CA must not hide the one in use."""
    users = Counter(server.authority for server in servers)
    chosen: list[ServerCertificate] = []
    for server in sorted(servers, key=lambda one: (-users[one.authority], one.authority)):
        if server.authority and not any(conflict(server, other) for other in chosen):
            chosen.append(server)
    return sorted({server.authority for server in chosen})


@functools.lru_cache(maxsize=64)
def _name_and_key(certificate: bytes) -> tuple[bytes, bytes]:
    """Return the subject and the public key of a DER certificate (RFC 5280, 4.1). Other bytes equal only themselves."""
    try:
        signed_part = _children(certificate)[0]
        fields = [field for field in _children(signed_part) if not field.startswith(_VERSION_TAG)]
        return fields[4], fields[5]  # after serial number, algorithm, issuer and validity
    except IndexError:
        return certificate, certificate


def _children(sequence: bytes) -> list[bytes]:
    found, (position, end) = [], _content(sequence, 0)
    while position < end:
        _, after = _content(sequence, position)
        found.append(sequence[position:after])
        position = after
    return found


def _content(data: bytes, position: int) -> tuple[int, int]:
    """Return where the content of the DER element at `position` starts and ends."""
    start, length = position + 2, data[position + 1]
    if length >= 0x80:  # the rest of this byte counts the bytes of the length
        start += length - 0x80
        length = int.from_bytes(data[position + 2 : start])
    return start, start + length
