"""The cluster state, as a snapshot stores it. A key that is missing there has the default that stands here."""

from __future__ import annotations

from typing import Final

import msgspec

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import (
    Credential,
    Drain,
    Engine,
    HistoryEntry,
    Member,
    MemberRole,
    Pause,
    Phase,
    ServerCertificate,
    SourceTLS,
    Timers,
)
from raftctl.host_port import join_address

FIRST_CLUSTER_VERSION = 2
TIMERS_VERSION = 3
MAINTENANCE_VERSION = 3
ZONES_VERSION = 4
ACCESS_VERSION = 4
SOURCES_VERSION = 5
ZONE_DURABILITY: Final = "zone"
SETTING_VERSIONS = {
    "acknowledge_from": 3,
    "vip_address": 3,
    "vip_interface": 3,
    "failover_prefer_zone": 4,
    "switchover_grace": 4,
    "max_outage": 5,
    "fast_catch_up": 5,
    "rebuild_max_bandwidth": 5,
    "when_slow": 5,
    "mysqld": 5,
}


class Settings(msgspec.Struct, frozen=True):
    durability: str = "majority"
    durability_policy: str = "strict"
    failover_automatic: bool = True
    failover_cooldown: float = 60.0
    election_timeout: float = 1.0
    heartbeat_interval: float = 0.3
    acknowledge_from: str = "disk"
    group_name: str = ""
    group_single_primary_mode: bool = True
    group_member_expel_timeout: int = 0
    group_unreachable_majority_timeout: int = 0
    group_exit_state_action: str = "READ_ONLY"
    group_consistency: str = "BEFORE_ON_PRIMARY_FAILOVER"
    vip_address: str = ""
    vip_interface: str = ""
    failover_prefer_zone: str = ""
    switchover_grace: float = 3.0
    max_outage: float = 0.0
    fast_catch_up: bool = True
    rebuild_max_bandwidth: int = 0
    when_slow: str = "warn"
    mysqld: dict[str, str] = {}

    @property
    def needs_version(self) -> int:
        usual = Settings()
        needed = (number for name, number in SETTING_VERSIONS.items() if getattr(self, name) != getattr(usual, name))
        return max((*needed, ZONES_VERSION if self.durability == ZONE_DURABILITY else FIRST_CLUSTER_VERSION))


HISTORY_LIMIT = 1000


class SourceLogin(msgspec.Struct, frozen=True):
    host: str
    port: int
    user: str
    tls: SourceTLS = SourceTLS.REQUIRED
    authorities: str = ""


class OutsideSource(msgspec.Struct, frozen=True):
    name: str
    uid: str
    login: SourceLogin
    databases: tuple[str, ...] = ()
    loaded: GTIDSet | None = GTIDSet()
    server_id: int = 0
    server_uuid: str = ""

    @property
    def address(self) -> str:
        return join_address(self.login.host, self.login.port)


class ClusterState(msgspec.Struct, frozen=True):
    cluster: str = ""
    engine: Engine = Engine.SEMI_SYNC
    incarnation: int = 1
    branch: str = ""
    version: int = 0
    phase: Phase = Phase.UNINITIALIZED
    epoch: int = 0
    primary: str = ""
    failover_cause: str = ""
    previous_primary: str = ""
    target: str = ""
    early: tuple[str, ...] = ()
    required_gtids: GTIDSet = GTIDSet()
    sync_set: tuple[str, ...] = ()
    held: dict[str, GTIDSet] = {}
    required_acks: int = 0
    source_acks: int = 0
    locked: tuple[str, ...] = ()
    members: dict[str, Member] = {}
    member_changes: int = 0
    joining: tuple[str, ...] = ()
    leaving: str = ""
    retiring: tuple[str, ...] = ()
    rebuilds: dict[str, str] = {}
    certificates: dict[str, ServerCertificate] = {}
    xcom_addresses: dict[str, str] = {}
    lone_foundings: int = 0
    settings: Settings = Settings()
    settings_number: int = 0
    settings_before: Settings | None = None
    timers: Timers | None = None
    paused: Pause | None = None
    history: tuple[HistoryEntry, ...] = ()
    cluster_version: int = FIRST_CLUSTER_VERSION
    raised_by: str = ""
    drains: dict[str, Drain] = {}
    passive: tuple[str, ...] = ()
    credentials: dict[str, Credential] = {}
    sources: dict[str, OutsideSource] = {}
    copied_gtids: GTIDSet = GTIDSet()
    followed: dict[str, tuple[str, ...]] = {}

    @property
    def last_primary(self) -> str:
        return self.primary or self.previous_primary

    @property
    def data_members(self) -> tuple[str, ...]:
        return tuple(sorted(m.name for m in self.members.values() if m.role is MemberRole.DATA))

    @property
    def lasting_data_members(self) -> tuple[str, ...]:
        return tuple(m for m in self.data_members if m not in (*self.joining, *self.retiring, self.leaving))

    @property
    def acknowledgers(self) -> tuple[str, ...]:
        return tuple(m for m in self.sync_set if m != self.last_primary and m not in self.passive)

    @property
    def unlocked_acknowledgers(self) -> tuple[str, ...]:
        return tuple(m for m in self.acknowledgers if m not in self.locked)

    def is_short_of_replicas(self) -> bool:
        return len(self.sync_set) - len(self.passive) - 1 < self.required_acks

    @property
    def is_async(self) -> bool:
        return self.settings.durability == "async" and self.required_acks == 0

    def fence_quorum(self) -> int:
        if self.is_async:
            data = len(self.lasting_data_members)
            return min(data // 2 + 1, max(data - 1, 1))
        return len(self.sync_set) - len(self.passive) - self.required_acks
