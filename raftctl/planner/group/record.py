"""Tell the cluster's MySQL group from a second one that somebody has bootstrapped by hand.

A second group has the same name, so it gives the same GTIDs to other transactions. MySQL would later let its member
join again, with other rows. What differs is the *origin*: the first part of the view ID, which is the time of the
bootstrap. So each controller keeps the origin of the group that its mysqld may be in."""

from __future__ import annotations

import enum

import msgspec

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.rules.group import members_needed
from raftctl.cluster.state import ClusterState, Phase
from raftctl.reports.group_view import GroupState, GroupView, lacks_members

replace = msgspec.structs.replace


class Entry(enum.StrEnum):
    """How the controller has told mysqld to enter a group."""

    BOOTSTRAP = "bootstrap"
    JOIN = "join"


class Foreign(msgspec.Struct, frozen=True):
    """The data with this `server_uuid` were in a second group. `gtids`: what they got there, None until it is known."""

    server_uuid: str
    origin: int
    gtids: str | None = None


class GroupRecord(msgspec.Struct, frozen=True):
    """What a controller keeps on disk about the groups that its mysqld was in. An origin of 0 means: none yet."""

    cluster_id: str = ""
    origin: int = 0  # of the cluster's group
    newest: int = 0  # the latest origin that was judged
    entry: Entry | None = None  # until mysqld is seen in the group
    foreign: Foreign | None = None
    whole_in: str | None = None  # the `branch` in which the group last had enough members for the setting `durability`
    held: bool = False  # see `GroupView.was_held`


def observed(
    record: GroupRecord, state: ClusterState, me: str, group: GroupView, *, confirmed: bool, origin_now: int = 0
) -> GroupRecord:
    """Return the record after mysqld has shown `group`. `origin_now`: the origin of a group that would begin now."""
    if record.foreign and record.foreign.server_uuid != group.server_uuid:
        record = replace(record, foreign=None)  # a rebuild has replaced the data
    if record.foreign and group.members:
        record = replace(record, foreign=replace(record.foreign, gtids=None))  # it may get more transactions
    if record.foreign or not group.origin or state.phase is Phase.UNINITIALIZED:
        return record
    if group.origin != record.origin:
        # The error log may show a bootstrap from before the first record. The DBA has dealt with that one.
        newest = max(record.newest, group.origin, 0 if record.origin else origin_now)
        if not _is_of_the_cluster(record, state, me, group):
            foreign = Foreign(group.server_uuid, group.origin)
            return replace(record, newest=newest, foreign=foreign) if confirmed else record
        record = replace(record, origin=group.origin, newest=newest)
    online = sum(member.state is GroupState.ONLINE for member in group.members)
    is_whole = confirmed and state.phase is Phase.STEADY and online >= members_needed(state)
    return replace(record, entry=None, whole_in=state.branch if is_whole else record.whole_in)


def _is_of_the_cluster(record: GroupRecord, state: ClusterState, me: str, group: GroupView) -> bool:
    """Whether a group with a new origin is the cluster's."""
    if not record.origin:
        return True  # the cluster is new, adopted or upgraded
    if record.entry is Entry.BOOTSTRAP or (state.phase is Phase.PROMOTING and state.primary == me):
        return True
    if group.is_first_view:
        return False
    if record.entry is Entry.JOIN:
        return True
    # Somebody has started it by hand. That does no harm in the group of the primary.
    primary = state.last_primary
    if primary == me:
        return 2 * len(group.members) > len(state.sync_set)
    return primary in state.members and group.lists(state.members[primary].mysql)


def bootstrapped(record: GroupRecord, server_uuid: str, origin: int) -> GroupRecord:
    """Return the record after mysqld's error log has shown that it last bootstrapped a group at `origin`.

    This finds a second group that began and ended while the controller was down."""
    if origin <= record.newest or not record.origin:
        return record
    if record.foreign:  # once more before the rebuild: the transactions since the first time count
        return replace(record, newest=origin, foreign=replace(record.foreign, gtids=None))
    foreign = None if record.entry is Entry.BOOTSTRAP else Foreign(server_uuid, origin)
    return replace(record, newest=origin, foreign=foreign)


def without_origins(record: GroupRecord) -> GroupRecord:
    """Return the record after a time in which nobody has kept it. The next group counts as the cluster's."""
    return replace(record, origin=0, newest=0, entry=None)


def with_hold(record: GroupRecord, state: ClusterState, group: GroupView, *, read_only: bool) -> GroupRecord:
    """Record whether it is raftctl that makes the primary read-only. `group` must be annotated.

    A writable primary that lacks members counts already, because its controller may end right after holding writes."""
    if read_only:
        return replace(record, held=record.held or group.was_held)
    return replace(record, held=group.is_primary and lacks_members(state, group))


def annotated(record: GroupRecord, state: ClusterState, group: GroupView) -> GroupView:
    """Add what the record says to mysqld's view. A group that is not judged yet counts as foreign."""
    is_unknown = bool(record.origin and group.origin) and group.origin != record.origin
    gtids = record.foreign.gtids if record.foreign else None
    return replace(
        group,
        is_foreign=record.foreign is not None or is_unknown,
        foreign_gtids=None if gtids is None else GTIDSet.parse(gtids),
        was_whole=record.whole_in == state.branch,
    )
