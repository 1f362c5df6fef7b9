"""What members know and tell each other about MySQL's scheduled events (CREATE EVENT)."""

from __future__ import annotations

import enum

import msgspec

from raftctl.cluster.gtid import GTIDSet

EventName = tuple[str, str]  # schema and name


class EventStatus(enum.StrEnum):
    ENABLED = "enabled"
    DISABLED = "disabled"
    REPLICA_SIDE = "replica-side-disabled"  # what a replica makes of every CREATE EVENT and ALTER EVENT


class EventList(msgspec.Struct, frozen=True, kw_only=True):
    """A primary's events, after at least the transactions `gtids`. The default is a list that says nothing.

    `scheduler`: the value of `event_scheduler`. `server_uuid` and `started` (Unix time) name the mysqld process."""

    gtids: GTIDSet = GTIDSet()
    events: tuple[tuple[EventName, EventStatus], ...] = ()
    scheduler: str = ""
    server_uuid: str = ""
    started: int = 0


class EventChange(msgspec.Struct, frozen=True):
    """A logged statement about the event `name`, which was called `renamed_from` before.

    `status`: None if it stays. `if_new`: CREATE EVENT IF NOT EXISTS, which is logged even if it does nothing.
    `drops`: the event is gone; with an empty name, its whole schema."""

    name: EventName
    status: EventStatus | None = None
    renamed_from: EventName | None = None
    if_new: bool = False
    drops: bool = False
