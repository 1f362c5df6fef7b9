"""Who reads a server's binary log, and which of these readers are outsiders: no members."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

import msgspec

from raftctl.cluster.names import replication_user


class Reader(msgspec.Struct, frozen=True):
    """A replica, a CDC tool or `mysqlbinlog`, as its source sees it.

    `session`: the id of its dump thread. `address`: where it connects from, without the port.
    `server_uuid` and `server_id` are known only if it tells them. `acknowledges`: it has asked for semi-sync."""

    session: int
    user: str
    address: str
    server_uuid: str = ""
    server_id: int | None = None
    acknowledges: bool = False

    def __str__(self) -> str:
        return reader_text(self.user, self.address, self.server_id)


def reader_text(user: str, address: str, server_id: int | None) -> str:
    """Name a reader for people, by what is known of it."""
    server = f" (server_id {server_id})" if server_id is not None else ""
    return f"{user}@{address}{server}".lstrip("@ ")


def outsiders(readers: Iterable[Reader], members: Mapping[str, str | None]) -> list[Reader]:
    """Return the readers that are none of `members`, given as {name: server UUID, or None if that is unknown}.

    The account does not prove much: a server that was copied from a member logs in with that member's account."""
    accounts = {replication_user(name) for name, uuid in members.items() if uuid is None}
    found = []
    for reader in readers:
        # A controller's rehearsal has a member's account, and tells no UUID (rule R17).
        is_rehearsal = reader.user in map(replication_user, members) and not (reader.server_uuid or reader.acknowledges)
        if reader.server_uuid in members.values() or is_rehearsal:
            continue
        if reader.user in accounts:
            accounts.remove(reader.user)
        else:
            found.append(reader)
    return found
