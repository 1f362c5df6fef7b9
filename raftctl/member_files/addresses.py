"""`addresses.json`: the IP addresses at which this controller last found the members that have host names."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec

from raftctl.member_files.state_file import StateFile
from raftctl.raftnode.addresses import AddressBook


class ProvenAddresses(msgspec.Struct, frozen=True):
    by_name: dict[str, str] = {}
    copies: dict[str, list[str]] = {}


FILE: Final = StateFile("addresses.json", ProvenAddresses, names_format=False)


def load_addresses(directory: str | Path) -> AddressBook:
    saved = FILE.load(Path(directory)) or ProvenAddresses()
    book = AddressBook(saved.by_name)
    for host, copies in saved.copies.items():
        book.of(host).copies.update(copies)
    return book
