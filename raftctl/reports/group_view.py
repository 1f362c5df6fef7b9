"""What one member knows about its MySQL group, and whether that group has enough members."""

from __future__ import annotations

import enum
from collections.abc import Iterable

import msgspec

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.rules.group import members_needed
from raftctl.cluster.state import ClusterState
from raftctl.reports.applier_failure import ApplierFailure


class GroupState(enum.StrEnum):
    """MEMBER_STATE in performance_schema.replication_group_members.

    A member reports OFFLINE and ERROR only about itself, UNREACHABLE only about others."""

    ONLINE = "ONLINE"
    RECOVERING = "RECOVERING"
    OFFLINE = "OFFLINE"
    ERROR = "ERROR"
    UNREACHABLE = "UNREACHABLE"


class GroupMember(msgspec.Struct, frozen=True):
    """A member of the group. `address`: its report_host and report_port."""

    server_uuid: str
    address: str
    state: GroupState
    is_primary: bool


class GroupView(msgspec.Struct, frozen=True):
    """The group as the server `server_uuid` sees it.

    The server notices the loss of another member only after 5 to 6 seconds. Outside a group, `members` is empty."""

    server_uuid: str
    view_id: str = ""  # MySQL's id for this set of members, as GROUP_START:CHANGE_COUNTER; "" outside a group
    members: tuple[GroupMember, ...] = ()
    certifier_queue: int = 0  # transactions that wait for the check for conflicts
    applier_queue: int = 0  # transactions of other members that are not applied yet
    apply_lag_seconds: float = 0.0  # age of the oldest transaction that is being applied; 0 if there is none
    conflicts: int = 0  # transactions refused because of a conflict, since this member joined
    gtid_received: GTIDSet = GTIDSet()
    settings: dict[str, str] = {}  # this server's `group_replication_*` variables, named without that prefix
    applier_errors: tuple[int, ...] = ()  # codes of the errors with which this server's applier has stopped
    schema_change: str = ""  # a table that a running statement changes here, also in the applier
    # The next three fields are read only on a server that is not ONLINE.
    error: str = ""  # what has stopped the applier or the recovery
    failure: ApplierFailure | None = None
    failed_at: str = ""  # when the applier stopped with an error, by the server's clock
    # The server's controller completes the next field, and adds the other three (`planner.group.record`).
    was_held: bool = False  # if this primary is read-only, raftctl has made it so: its group had too few members
    is_foreign: bool = False  # the server is or was in a second group, which somebody bootstrapped by hand
    foreign_gtids: GTIDSet | None = None  # the transactions of that group; None until the server has left it
    was_whole: bool = False  # since the cluster began or `force-members` ran, the group has had enough members

    @property
    def origin(self) -> int:
        """When the group was bootstrapped, as a number. 0 outside a group."""
        start = self.view_id.partition(":")[0]
        return int(start) if self.members and start.isdigit() else 0

    @property
    def is_first_view(self) -> bool:
        """Whether this server has bootstrapped the group, and no other one has joined it yet."""
        return self.view_id.endswith(":1")

    @property
    def changes(self) -> int:
        """How often the members of the group have changed since it was bootstrapped."""
        return int(self.view_id.rpartition(":")[2] or 0)

    @property
    def state(self) -> GroupState:
        return next((member.state for member in self.members if self._is_own(member)), GroupState.OFFLINE)

    @property
    def is_primary(self) -> bool:
        return any(member.is_primary for member in self.members if self._is_own(member))

    @property
    def has_several_primaries(self) -> bool:
        """Whether the group is in multi-primary mode."""
        return sum(member.is_primary for member in self.members) > 1

    @property
    def primary(self) -> GroupMember | None:
        """The primary; the first one if there are several. It may be unreachable."""
        return next((member for member in self.members if member.is_primary), None)

    @property
    def is_electing(self) -> bool:
        """Whether the group has lost its primary, and can elect another one."""
        return self.has_majority and (self.primary is None or self.primary.state is GroupState.UNREACHABLE)

    @property
    def has_majority(self) -> bool:
        """Whether this server sees a majority of the cluster's group.

        If False, commits hang, although the server still shows ONLINE, PRIMARY and super_read_only = OFF.
        True does not prove that the server can commit. After a network failure ends, an expelled server still
        sees a full group for some seconds. Only its outdated `view_id` shows that it was expelled."""
        if self.is_foreign or self.state not in (GroupState.ONLINE, GroupState.RECOVERING):
            return False
        return 2 * self.reachable > len(self.members)

    @property
    def reachable(self) -> int:
        return sum(member.state is not GroupState.UNREACHABLE for member in self.members)

    def lists(self, address: str | None) -> bool:
        """Whether the mysqld at this address is in the group.

        A killed mysqld stays listed until the group expels it, and cannot rejoin while it is listed."""
        return any(member.address == address for member in self.members)

    def _is_own(self, member: GroupMember) -> bool:
        return member.server_uuid == self.server_uuid


def is_expelled(own: GroupView, others: Iterable[GroupView]) -> bool:
    """Whether another member is in a later view of the same group, and that view lacks this server."""
    later = (one for one in others if one.has_majority and one.origin == own.origin and one.changes > own.changes)
    return any(own.server_uuid not in {member.server_uuid for member in one.members} for one in later)


def is_vouched_for(own: GroupView, others: Iterable[GroupView]) -> bool:
    """Whether a majority of the group, this server included, has the same view of it."""
    return 2 * (1 + sum(one.has_majority and one.view_id == own.view_id for one in others)) > len(own.members)


def present_members(group: GroupView) -> int:
    """Count the members that have caught up. An unreachable one counts until it is expelled: commits may need it."""
    return sum(member.state in (GroupState.ONLINE, GroupState.UNREACHABLE) for member in group.members)


def needs_others(state: ClusterState, group: GroupView) -> bool:
    """Whether the policy `strict` forbids writes in a group that is too small.

    It does so only after the group has had enough members: a new or forced cluster begins with fewer."""
    return state.settings.durability_policy == "strict" and group.was_whole and members_needed(state) > 1


def shows_invalid_certificate(state: ClusterState, name: str, group: GroupView | None) -> bool:
    """Whether a data member is outside its group with a certificate that the others cannot verify.

    MySQL reads `group_replication_ssl_mode` only when a member joins. So those that are inside may reject it."""
    shown = state.certificates.get(name)
    is_outside = group is not None and not group.members and name in state.data_members and name != state.primary
    return is_outside and shown is not None and not shown.authority


def lacks_members(state: ClusterState, group: GroupView) -> bool:
    """Whether the group could commit, but must not. MySQL's majority shrinks with each member that leaves."""
    return needs_others(state, group) and group.has_majority and present_members(group) < members_needed(state)
