"""What a controller reports about the requirements that its mysqld meets. A filter is a text: `option = rule`."""

from __future__ import annotations

import msgspec


class OtherChannel(msgspec.Struct, frozen=True):
    """A named replication channel. raftctl uses only the default one. `runs`: one of its threads is started."""

    name: str
    source: str
    runs: bool


class ByHand(msgspec.Struct, frozen=True):
    """The parts of replication that a DBA can change online. Every probe reads them.

    `filters`: the settings with which the applier records a GTID without all of its rows.
    `delay_seconds`: the default channel's SOURCE_DELAY."""

    filters: tuple[str, ...] = ()
    delay_seconds: int = 0
    channels: tuple[OtherChannel, ...] = ()


class Violated(msgspec.Struct, frozen=True):
    """A row of the table of requirements, by its name. `text` says what was seen, why it matters, and what to do."""

    name: str
    text: str


class Shared(msgspec.Struct, frozen=True):
    """The few facts about a mysqld that the other members compare with their own.

    `uncopied_tables`: some tables that have rows, but do not use InnoDB. CLONE copies them empty.
    `filters` is None until all of them are known."""

    version: str
    filters: tuple[str, ...] | None = None
    variables: dict[str, str] = {}
    uncopied_tables: tuple[str, ...] = ()
    read_only_schemas: int | None = None  # None if its release does not tell


class Fitness(msgspec.Struct, frozen=True):
    """A controller's verdict on its mysqld. The texts are "" if all is well.

    `unfit`: why it neither acknowledges nor is promoted.
    `unfit_as_data`: why this async member would be unfit with the role data.
    `missing_rows`: which unprotected rows it lacks. A failover promotes it only if no other member can take over.
    `unprotected`: which writes of this primary no replica gets.
    `violations`: the other rows that it violates. `shared` is None until mysqld has been checked."""

    unfit: str = ""
    missing_rows: str = ""
    unprotected: str = ""
    violations: tuple[Violated, ...] = ()
    shared: Shared | None = None
    unfit_as_data: str = ""
