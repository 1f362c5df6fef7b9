"""The commands of the log. `needs_version`: the cluster version without which a command is rejected."""

from __future__ import annotations

import enum
from collections.abc import Callable
from typing import Any

import msgspec

from raftctl.cluster.commands import Cause, Rejection
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import Credential, Engine, Member, MemberRole, ServerCertificate
from raftctl.migrations.log.version5.state import (
    ACCESS_VERSION,
    FIRST_CLUSTER_VERSION,
    MAINTENANCE_VERSION,
    SOURCES_VERSION,
    TIMERS_VERSION,
    ZONES_VERSION,
    ClusterState,
    OutsideSource,
    Settings,
)


def _version_for(member: Member) -> int:
    return FIRST_CLUSTER_VERSION if member.vote else ZONES_VERSION


class Proof(enum.StrEnum):
    REPLICAS_FENCED = "replicas-fenced"
    PRIMARY_FENCED = "primary-fenced"
    ASYNC_MAJORITY = "async-majority"


class Command(msgspec.Struct, frozen=True, kw_only=True, tag_field="command"):
    at_ms: int = 0
    by: str = "raftctl"

    @property
    def needs_version(self) -> int:
        return FIRST_CLUSTER_VERSION


class Decision(Command, frozen=True, kw_only=True):
    based_on: int


class InitCluster(Command, frozen=True, kw_only=True, tag="init-cluster"):
    cluster: str
    engine: Engine
    members: tuple[Member, ...]
    settings: Settings
    primary: str
    required_gtids: GTIDSet
    sync_set: tuple[str, ...]
    required_acks: int
    adopts_group: bool = False
    xcom_addresses: dict[str, str] = {}
    program: str = ""

    @property
    def needs_version(self) -> int:
        return max([self.settings.needs_version, *(_version_for(member) for member in self.members)])


class BeginFailover(Decision, frozen=True, kw_only=True, tag="begin-failover"):
    cause: Cause
    why: str = ""
    target: str = ""


class BeginSwitchover(Decision, frozen=True, kw_only=True, tag="begin-switchover"):
    target: str
    early: tuple[str, ...] = ()
    why: str = ""


class StopWrites(Decision, frozen=True, kw_only=True, tag="stop-writes"):
    why: str = ""


class Promote(Decision, frozen=True, kw_only=True, tag="promote"):
    target: str
    certificate: GTIDSet
    sync_set: tuple[str, ...]
    required_acks: int
    locked: tuple[str, ...]
    proof: Proof
    reporters: tuple[str, ...]
    why: str = ""
    passive: tuple[str, ...] = ()

    @property
    def needs_version(self) -> int:
        return ZONES_VERSION if self.passive else FIRST_CLUSTER_VERSION


class AbortSwitchover(Decision, frozen=True, kw_only=True, tag="abort-switchover"):
    why: str


class CompletePromotion(Decision, frozen=True, kw_only=True, tag="complete-promotion"):
    pass


class FollowGroup(Decision, frozen=True, kw_only=True, tag="group-elected"):
    primary: str
    why: str = ""


class Lockout(Decision, frozen=True, kw_only=True, tag="lockout"):
    member: str
    why: str


class ShrinkSyncSet(Decision, frozen=True, kw_only=True, tag="shrink-sync-set"):
    members: tuple[str, ...]
    required_acks: int
    why: str = ""
    required_gtids: GTIDSet = GTIDSet()


class Admit(Decision, frozen=True, kw_only=True, tag="admit"):
    member: str


class GrowSyncSet(Decision, frozen=True, kw_only=True, tag="grow-sync-set"):
    member: str
    passive: bool = False
    why: str = ""

    @property
    def needs_version(self) -> int:
        return ZONES_VERSION if self.passive else FIRST_CLUSTER_VERSION


class ChangeAcks(Decision, frozen=True, kw_only=True, tag="change-acks"):
    required_acks: int
    source_acks: int
    why: str = ""


class ForceMembers(Command, frozen=True, kw_only=True, tag="force-members"):
    incarnation: int
    survivors: tuple[str, ...]
    learners: tuple[str, ...]
    target: str
    certificate: GTIDSet
    why: str = ""
    branch: str = ""
    promoted: tuple[str, ...] = ()
    demoted: tuple[str, ...] = ()
    settings: Settings | None = None
    revoked: tuple[str, ...] = ()
    is_restore: bool = False

    @property
    def needs_version(self) -> int:
        if self.settings:
            return max(ZONES_VERSION, self.settings.needs_version)
        return ZONES_VERSION if self.promoted or self.demoted else FIRST_CLUSTER_VERSION


class ChangeSettings(Command, frozen=True, kw_only=True, tag="change-settings"):
    replaces: int
    settings: Settings

    @property
    def needs_version(self) -> int:
        return self.settings.needs_version


class AdvanceTimers(Command, frozen=True, kw_only=True, tag="change-timers"):
    serial: int
    why: str = ""

    @property
    def needs_version(self) -> int:
        return TIMERS_VERSION


class AddMember(Decision, frozen=True, kw_only=True, tag="add-member"):
    member: Member
    why: str = ""

    @property
    def needs_version(self) -> int:
        return _version_for(self.member)


class CompleteJoin(Decision, frozen=True, kw_only=True, tag="complete-join"):
    member: str


class BeginRemoval(Decision, frozen=True, kw_only=True, tag="begin-removal"):
    member: str
    why: str = ""


class CancelRemoval(Decision, frozen=True, kw_only=True, tag="cancel-removal"):
    member: str
    why: str = ""


class RemoveMember(Decision, frozen=True, kw_only=True, tag="remove-member"):
    member: str


class SetMember(Decision, frozen=True, kw_only=True, tag="set-member"):
    member: str
    role: MemberRole | None = None
    zone: str | None = None
    priority: int | None = None
    why: str = ""
    vote: bool | None = None

    @property
    def needs_version(self) -> int:
        return FIRST_CLUSTER_VERSION if self.vote is None else ZONES_VERSION


class CompleteRetirement(Decision, frozen=True, kw_only=True, tag="complete-retirement"):
    member: str


class BeginRebuild(Decision, frozen=True, kw_only=True, tag="begin-rebuild"):
    member: str
    server_uuid: str
    why: str = ""


class CompleteRebuild(Decision, frozen=True, kw_only=True, tag="complete-rebuild"):
    member: str


class RaiseVersion(Command, frozen=True, kw_only=True, tag="raise-version"):
    version: int
    program: str
    why: str = ""

    @property
    def needs_version(self) -> int:
        return self.version


class PauseFailover(Command, frozen=True, kw_only=True, tag="pause"):
    reason: str
    seconds: float = 0.0

    @property
    def needs_version(self) -> int:
        return MAINTENANCE_VERSION if self.seconds else FIRST_CLUSTER_VERSION


class ResumeFailover(Command, frozen=True, kw_only=True, tag="resume"):
    due_ms: int = 0

    @property
    def needs_version(self) -> int:
        return MAINTENANCE_VERSION if self.due_ms else FIRST_CLUSTER_VERSION


class DrainMember(Decision, frozen=True, kw_only=True, tag="drain"):
    member: str
    seconds: float = 0.0
    reason: str = ""

    @property
    def needs_version(self) -> int:
        return MAINTENANCE_VERSION


class Undrain(Command, frozen=True, kw_only=True, tag="undrain"):
    member: str
    due_ms: int = 0

    @property
    def needs_version(self) -> int:
        return MAINTENANCE_VERSION


class LearnCertificate(Command, frozen=True, kw_only=True, tag="learn-certificate"):
    member: str
    certificate: ServerCertificate


class GrantAccess(Command, frozen=True, kw_only=True, tag="grant-access"):
    credential: Credential
    replaces: str = ""

    @property
    def needs_version(self) -> int:
        return ACCESS_VERSION


class RevokeAccess(Command, frozen=True, kw_only=True, tag="revoke-access"):
    name: str

    @property
    def needs_version(self) -> int:
        return ACCESS_VERSION


class SetSource(Command, frozen=True, kw_only=True, tag="set-source"):
    source: OutsideSource
    replaces: str = ""
    copied: GTIDSet = GTIDSet()

    @property
    def needs_version(self) -> int:
        return SOURCES_VERSION

    @property
    def why(self) -> str:
        one = self.source
        what = f"{('copies' if one.loaded is None else 'follows')} {', '.join(one.databases) or 'all databases'}"
        return f"the cluster {what} of the source {one.name} ({one.address})"


class RemoveSource(Command, frozen=True, kw_only=True, tag="remove-source"):
    name: str
    epoch: int | None = None

    @property
    def needs_version(self) -> int:
        return SOURCES_VERSION

    @property
    def why(self) -> str:
        return (
            f"the cluster {('no longer follows' if self.epoch is None else 'has cut over from')} the source {self.name}"
        )


class Record(Command, frozen=True, kw_only=True, tag="record"):
    kind: str
    member: str
    epoch: int
    why: str = ""
    detail: dict[str, str | int | float | bool] = {}


AnyCommand = (
    InitCluster
    | BeginFailover
    | BeginSwitchover
    | StopWrites
    | Promote
    | AbortSwitchover
    | CompletePromotion
    | FollowGroup
    | Lockout
    | ShrinkSyncSet
    | Admit
    | GrowSyncSet
    | ChangeAcks
    | ForceMembers
    | ChangeSettings
    | AdvanceTimers
    | AddMember
    | CompleteJoin
    | BeginRemoval
    | CancelRemoval
    | RemoveMember
    | SetMember
    | CompleteRetirement
    | BeginRebuild
    | CompleteRebuild
    | RaiseVersion
    | PauseFailover
    | ResumeFailover
    | DrainMember
    | Undrain
    | LearnCertificate
    | GrantAccess
    | RevokeAccess
    | SetSource
    | RemoveSource
    | Record
)
Handler = Callable[[ClusterState, Any], ClusterState | Rejection]
