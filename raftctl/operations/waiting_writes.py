"""Whether new settings would make commits wait, with the members as they are now. No I/O.

In an emergency, a DBA lowers the durability so that writes go on. The inventory still has the usual value, and a
routine `config apply` must not bring it back before the replicas have returned."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from raftctl.cluster.settings.durability import can_commit, wanted_acks
from raftctl.cluster.state import ClusterState, Settings
from raftctl.errors import RefusedError
from raftctl.planner.view import LAG_SECONDS_MAX
from raftctl.reports.facts import MySQLState
from raftctl.status.model import ClusterStatus, MemberRow

WRITES_WOULD_WAIT: Final = "writes-would-wait"


def require_no_wait(now: ClusterStatus, state: ClusterState, wanted: Settings) -> None:
    """Raise RefusedError if commits would have to wait because of the change to `wanted`."""
    if causes := _lacking_replicas(now, state, wanted) or _lacking_space(now, state, wanted):
        hint = "repeat this when `raftctl status` shows a healthy cluster. `raftctl config set` changes single settings"
        raise RefusedError(
            "writes would wait with the inventory's settings", reason=WRITES_WOULD_WAIT, causes=causes, hint=hint
        )


def _lacking_replicas(now: ClusterStatus, state: ClusterState, wanted: Settings) -> list[str]:
    """A witness counts only if it acknowledges already: until it has the log, commits wait."""
    able = {state.primary, now.acknowledging_witness, *(row.name for row in now.members if _can_acknowledge(row))}
    able = (able & state.members.keys()) - set(state.locked)
    after, data = replace(state, settings=wanted), able & set(state.data_members)
    asks_for_more = can_commit(state, able) or wanted_acks(after, data) > wanted_acks(state, data)
    if can_commit(after, able) or not asks_for_more:
        return []
    away = ", ".join(name for name in state.lasting_data_members if name not in able)
    rule = f"durability: {wanted.durability} with durability_policy: {wanted.durability_policy}"
    return [f"{rule} needs more replicas than can acknowledge now, without {away}"]


def _can_acknowledge(row: MemberRow) -> bool:
    mysql = row.mysql
    if mysql is None or not row.in_sync_set or mysql.state != MySQLState.REPLICA:
        return False
    # A replica acknowledges what it receives, so a lag counts only if most of it has not arrived.
    is_behind = (mysql.lag_seconds or 0.0) > LAG_SECONDS_MAX and (mysql.receive_gap or 0) > (mysql.backlog or 0)
    return not (is_behind or mysql.disk_full)


def _lacking_space(now: ClusterStatus, state: ClusterState, wanted: Settings) -> list[str]:
    """Only the witness knows its share of the disk, so `auto` may be too little as well."""
    log, limit = now.witness_log, wanted.witness_max_log
    if log is None or not log.stands_in or wanted.durability_policy != "strict":
        return []
    if limit == state.settings.witness_max_log or limit > (log.size_bytes or 0):
        return []
    return [f"{log.witness} stands in for a replica, and its log may not fit into the new witness.max_log"]
