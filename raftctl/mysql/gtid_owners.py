"""Find out which session owns which GTID.

A session owns a GTID while it commits, but also from `SET gtid_next = 'GTID'` on. If it then does nothing, no commit
is in progress, and an applier that needs this GTID waits for ever."""

from __future__ import annotations

import re
from collections.abc import Collection

from raftctl.cluster.gtid import GTIDSet

# `@@GLOBAL.gtid_owned` looks like `uuid:8#16:7#17uuid:tag:3#18`. No separator follows a thread id.
_SOURCE = re.compile(r"(?=[0-9a-f]{8}-[0-9a-f]{4}-)", re.IGNORECASE)
_OWNED = re.compile(r":([0-9]+)#([0-9]+)")


def owned_by(gtid_owned: str, sessions: Collection[int]) -> GTIDSet:
    """Return the GTIDs in the text of `@@GLOBAL.gtid_owned` that belong to one of `sessions`."""
    return GTIDSet.parse(",".join(gtid for session, gtid in owners(gtid_owned).items() if session in sessions))


def owners(gtid_owned: str) -> dict[int, str]:
    """Return {thread id: GTID} for the text of `@@GLOBAL.gtid_owned`."""
    found = {}
    for part in _SOURCE.split(gtid_owned):
        for owned in (matches := list(_OWNED.finditer(part))):
            found[int(owned[2])] = f"{part[: matches[0].start()]}:{owned[1]}"
    return found
