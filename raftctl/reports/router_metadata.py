"""InnoDB Cluster's metadata, from which MySQL Router takes a group's members. It asks MySQL for their roles."""

from __future__ import annotations

import enum
from typing import Final

import msgspec

SCHEMA: Final = "mysql_innodb_cluster_metadata"


class Instance(msgspec.Struct, frozen=True, kw_only=True):
    """A row of the table `instances`. Addresses are `host:port`. `x_address` is for the X protocol, or empty.

    `is_hidden`: Routers send it no clients. `is_ours_to_show`: raftctl has hidden it, and not a person."""

    id: int = 0  # 0 until it is stored
    server_uuid: str
    address: str
    x_address: str = ""
    is_read_replica: bool = False
    is_hidden: bool = False
    is_ours_to_show: bool = False


class Metadata(msgspec.Struct, frozen=True, kw_only=True):
    """The description of one group. `has_routers`: a Router has registered in it."""

    cluster_id: str
    group_name: str
    is_multi_primary: bool = False
    instances: tuple[Instance, ...] = ()
    has_routers: bool = False
    has_instance_types: bool = True  # from version 2.2 of the schema


class Unsupported(enum.StrEnum):
    """Metadata that raftctl leaves alone. The value says whose they are."""

    REPLICA_SET = "a ReplicaSet"
    CLUSTER_SET = "a ClusterSet"
    OTHER_VERSION = "a schema version other than 2.x"


class Changes(msgspec.Struct, frozen=True, kw_only=True):
    """What makes the metadata match the group. None stands for a value that stays."""

    added: tuple[Instance, ...] = ()
    updated: tuple[Instance, ...] = ()
    removed: tuple[Instance, ...] = ()
    group_name: str | None = None
    is_multi_primary: bool | None = None

    def __bool__(self) -> bool:
        return self != Changes()


class Trouble(msgspec.Struct, frozen=True):
    """Why a Router may not follow the group, as the primary's controller reports it.

    `lacks_privilege`: raftctl's account may not use the schema. `is_unsupported`: see `Unsupported`.
    `group_name`: the name that the metadata should have, if only a person can decide when to change it."""

    text: str
    lacks_privilege: bool = False
    is_unsupported: bool = False
    group_name: str = ""
