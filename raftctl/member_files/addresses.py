"""`addresses.json`: the IP addresses at which this controller last found the members that have host names."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec

from raftctl.cluster.codec import from_json
from raftctl.member_files.state_file import StateFile
from raftctl.raftnode.addresses import AddressBook


class ProvenAddresses(msgspec.Struct, frozen=True):
    """`of_mysqld` has only the names that have moved to an address at which no login to mysqld has worked yet."""

    by_name: dict[str, str] = {}
    copies: dict[str, list[str]] = {}
    of_mysqld: dict[str, str] = {}


FILE: Final = StateFile("addresses.json", ProvenAddresses, names_format=False)


def load_addresses(directory: str | Path, *, with_ipv6: bool = False) -> AddressBook:
    return _book_of(FILE.load(Path(directory)) or ProvenAddresses(), with_ipv6=with_ipv6)


def stored_addresses(data: bytes | None) -> AddressBook:
    """Parse another host's file. A damaged one counts as empty, as it does for that host's controller."""
    try:
        return _book_of(from_json(data or b"{}", ProvenAddresses))
    except ValueError, msgspec.DecodeError:
        return AddressBook()


def _book_of(saved: ProvenAddresses, *, with_ipv6: bool = False) -> AddressBook:
    book = AddressBook(saved.by_name, with_ipv6=with_ipv6)
    for host, copies in saved.copies.items():
        book.of(host).copies.update(copies)
    for host, former in saved.of_mysqld.items():
        book.of(host).former, book.of(host).mysqld_lags = former, True
    return book
