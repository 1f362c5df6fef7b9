"""What each replication engine needs from a server, and the actions that differ between the engines."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final

from raftctl.cluster.state import Engine
from raftctl.mysql import accounts, fencing, server_config
from raftctl.mysql.connection import version
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.group import plugin
from raftctl.mysql.replication import semisync
from raftctl.mysql.server_config import Setting, When
from raftctl.reports.group_view import GroupView


@dataclass(frozen=True, kw_only=True)
class EngineProfile:
    engine: Engine
    minimum_version: version.ServerVersion
    minimum_version_has: str  # the feature that older versions lack
    plugins: Mapping[str, str]  # plugin name -> library file
    options: tuple[Setting, ...]  # in addition to those that `member_settings` gives every server
    address_options: Callable[[str], tuple[Setting, ...]]  # those that depend on the host's address
    admin_privileges: tuple[str, ...]
    replication_privileges: tuple[str, ...]
    refuses_unsafe_tables: bool  # writes fail unless the table uses InnoDB and has a primary key
    certifies: bool  # the other members accept a transaction before this one commits it
    prepare_session: Callable[[Connection], None]  # for a session that runs the planner's actions
    read_group: Callable[[Connection], GroupView | None]
    enable_writes: Callable[[Connection, int, float], None]  # arguments: required acknowledgements, timeout


def _enable_semi_sync_writes(conn: Connection, acks: int, timeout: float) -> None:
    semisync.require_acks(conn, acks, timeout=timeout)
    fencing.allow_writes(conn)


def _report_host(address: str) -> tuple[Setting, ...]:
    why = "the other members of the group know this one by its address"
    return (Setting("report_host", address, why, When.RESTART, outlives=True),)


_SEMI_SYNC: Final = EngineProfile(
    engine=Engine.SEMI_SYNC,
    minimum_version=version.MINIMUM,
    minimum_version_has="the semi-sync plugins under their new names",
    plugins=server_config.PLUGINS,
    options=(),
    address_options=lambda _address: (),
    admin_privileges=accounts.ADMIN_PRIVILEGES,
    replication_privileges=accounts.REPLICATION_PRIVILEGES,
    refuses_unsafe_tables=False,
    certifies=False,
    prepare_session=lambda _conn: None,
    read_group=lambda _conn: None,
    enable_writes=_enable_semi_sync_writes,
)
_GROUP: Final = EngineProfile(
    engine=Engine.GROUP,
    minimum_version=version.ServerVersion(8, 0, 27),
    minimum_version_has="group_replication_communication_stack",
    plugins=server_config.PLUGINS | {"group_replication": "group_replication.so"},
    options=(
        Setting("plugin_load_add", "group_replication.so", "Group Replication", outlives=True),
        Setting(
            "loose_group_replication_start_on_boot",
            "OFF",
            "after a start it joins the group only when its controller says so",
            outlives=True,
        ),
        *server_config.info_repositories(When.RESTART),  # Group Replication does not start without them
    ),
    address_options=_report_host,
    admin_privileges=accounts.ADMIN_PRIVILEGES + accounts.GROUP_ADMIN_PRIVILEGES,
    replication_privileges=accounts.REPLICATION_PRIVILEGES + accounts.GROUP_MEMBER_PRIVILEGES,
    refuses_unsafe_tables=True,
    certifies=True,
    prepare_session=plugin.never_wait,
    read_group=plugin.read_view,
    enable_writes=lambda conn, _acks, timeout: plugin.enable_writes(conn, timeout=timeout),
)


def profile_for(engine: Engine) -> EngineProfile:
    return {Engine.SEMI_SYNC: _SEMI_SYNC, Engine.GROUP: _GROUP}[engine]
