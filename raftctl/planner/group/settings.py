"""Derive the settings of MySQL's group_replication plugin from the cluster state.

The names here are MySQL's, without the prefix `group_replication_`."""

from __future__ import annotations

from typing import Final

from raftctl.cluster.authorities import are_verifiable
from raftctl.cluster.settings.zones import rank
from raftctl.cluster.state import ClusterState, Phase
from raftctl.reports.group_view import GroupView

AUTHORITIES: Final = "raftctl-all-members.pem"  # the CA file with which a member verifies the other members
WEIGHT: Final = 50  # MySQL's default
WEIGHT_MAX: Final = 100
WEIGHT_AVOIDED: Final = 1  # of a member that is drained, slow or stalled, but has all rows
WEIGHT_IN_DOUBT: Final = 0  # only of a member whose rows are in doubt (rule R25)
QUEUE_MAX: Final = 500_000  # all members keep the write sets of a queue's transactions in memory
CAUGHT_UP_QUEUE: Final = 1000


def member_weight(state: ClusterState, name: str) -> int:
    """Return the member's weight: MySQL elects the member with the highest one.

    Where zones make a difference between the primary's successors, the weight is the place in `zones.rank`."""
    if name in state.drains:
        return WEIGHT_AVOIDED
    ranks = {m: rank(state, m) for m in state.data_members}
    if len({(outside, far) for m, (outside, _, far) in ranks.items() if m != state.last_primary}) > 1:
        return WEIGHT + sum(other > rank(state, name) for other in set(ranks.values()))
    return min(max(WEIGHT + state.members[name].priority, WEIGHT_AVOIDED + bool(state.drains)), WEIGHT_MAX)


def online_settings(state: ClusterState, me: str) -> dict[str, str]:
    """Return the settings of the member `me` that can change while it is in the group."""
    settings = state.settings
    return _verification(state) | {
        "member_weight": str(member_weight(state, me)),
        "member_expel_timeout": str(settings.group_member_expel_timeout),
        "unreachable_majority_timeout": str(settings.group_unreachable_majority_timeout),
        "exit_state_action": settings.group_exit_state_action,
        "consistency": settings.group_consistency,
        "start_on_boot": "OFF",  # only the controller knows whether this member may join
        "autorejoin_tries": "0",  # for the same reason
    }


def _verification(state: ClusterState) -> dict[str, str]:
    """Return the TLS settings. Verification is on only if one CA file can verify all members."""
    known = [state.certificates[name] for name in state.data_members if name in state.certificates]
    is_possible = are_verifiable(known)
    if is_possible and len(known) < len(state.data_members):
        return {}
    found = {"recovery_ssl_ca": AUTHORITIES if is_possible else ""}
    if not state.xcom_addresses:  # XCOM needs the same mode on all members
        found["ssl_mode"] = "VERIFY_CA" if is_possible else "REQUIRED"
    return found


def missing_certificates(state: ClusterState) -> list[str]:
    """Return the members whose certificates must be known before a new cluster starts its group.

    MySQL reads `ssl_mode` only when a member starts, so the first member could not correct a wrong guess."""
    is_new = state.epoch == 1 and state.phase is Phase.PROMOTING
    return [name for name in state.data_members if is_new and name not in state.certificates]


def single_primary_mode(state: ClusterState) -> str:
    return "ON" if state.settings.group_single_primary_mode else "OFF"


def wrong_settings(
    state: ClusterState, me: str, group: GroupView, *, weight: int | None
) -> tuple[tuple[str, str], ...]:
    """Return the group settings that are wrong on this server, with their right values.

    `weight`, if given, replaces the member's usual one."""
    wanted = online_settings(state, me)
    if weight is not None:
        wanted["member_weight"] = str(weight)
    return tuple((name, value) for name, value in wanted.items() if group.settings.get(name, value) != value)


def may_fall_behind(state: ClusterState, group: GroupView, *, is_slow: bool, already: bool) -> bool:
    """Whether flow control should not wait for this member: while it is slow, and then until it has caught up."""
    queue = group.certifier_queue + group.applier_queue
    if state.settings.when_slow != "switchover" or group.is_primary:
        return False
    if already:
        return queue < QUEUE_MAX and (is_slow or queue > CAUGHT_UP_QUEUE)
    return is_slow and state.is_failover_automatic and queue < QUEUE_MAX // 2


def group_addresses(state: ClusterState) -> dict[str, str]:
    """Return the address of each data member in the group, by name.

    With the communication stack MYSQL, the group uses mysqld's own address. XCOM needs another port."""
    own = {name: address for name in state.data_members if (address := state.members[name].mysql)}
    if not state.xcom_addresses:
        return own
    port = next(iter(state.xcom_addresses.values())).rpartition(":")[2]
    guessed = {name: f"{address.rpartition(':')[0]}:{port}" for name, address in own.items()}
    return guessed | {name: address for name, address in state.xcom_addresses.items() if name in own}
