"""What `bootstrap` and `member add` say about acknowledging from disk (rule R13). None of this makes them fail."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from raftctl.bootstrap import formation
from raftctl.bootstrap.checks.finding import Finding, warning
from raftctl.client.api import ApiClient
from raftctl.cluster.state import CLUSTER_VERSION, Member, MemberRole
from raftctl.inventory.model import ClusterInventory
from raftctl.status.model import ClusterStatus, FlusherState, MySQLRow
from raftctl.waiting import Deadline

CHECK: Final = "flusher"
WAIT_SECONDS: Final = 30.0  # by then, a member has reported why its flusher does not work


def check_named_memory(cluster: ClusterInventory) -> list[Finding]:
    """Warn of `acknowledge_from: memory`, unless no commit waits for a replica anyway."""
    if cluster.named_settings.get("acknowledge_from") != "memory" or cluster.settings.durability == "async":
        return []
    what = "the inventory names `acknowledge_from: memory`, so a power cut on all hosts can lose acknowledged writes"
    fix = "remove that line. In a running cluster, also run `raftctl config set acknowledge_from=disk`"
    return [warning(cluster.name, "durability", what, fix)]


def why_not_all_work(status: ClusterStatus) -> str:
    """Return which data members have no working flusher, "" if all have one. The primary may become a replica."""
    return "; ".join(
        f"the flusher of {name} does not work: {mysql.flusher_error or 'it has not answered yet'}"
        for name, mysql in _data_members(status).items()
        if mysql.flusher not in (FlusherState.IN_USE, FlusherState.READY)
    )


def not_through_flusher(status: ClusterStatus) -> dict[str, MySQLRow]:
    """Return the replicas that should receive through their flushers, and do not."""
    durability = status.durability
    if durability.acknowledge_from != "disk" or durability.mode == "async" or status.cluster_version != CLUSTER_VERSION:
        return {}
    return {
        name: mysql
        for name, mysql in _data_members(status).items()
        if name != status.primary and not (mysql.flusher is FlusherState.IN_USE and mysql.replicating_from)
    }


def wait_until_in_use(
    api: ApiClient,
    members: Mapping[str, Member],
    *,
    timeout: float,
    progress: Callable[[str], None],
    only: str = "",
) -> list[Finding]:
    """Wait until the replicas, or `only` this one, receive through their flushers. Return a warning for each other.

    A replica connects directly until its flusher answers, and then connects again. That should not surprise whatever
    runs after this command."""
    late: dict[str, MySQLRow] = {}
    for _ in Deadline(min(timeout, WAIT_SECONDS)).gentle_tries():
        before, status = late, formation.read_status(api, members)
        late = {name: mysql for name, mysql in not_through_flusher(status).items() if only in ("", name)}
        if all(mysql.flusher is FlusherState.DOWN for mysql in late.values()):
            break
        if late.keys() != before.keys():
            progress(f"waiting: {', '.join(late)}: not connected through the flusher yet")
    return [_not_in_use(name, mysql) for name, mysql in late.items()]


def _not_in_use(name: str, mysql: MySQLRow) -> Finding:
    why = mysql.flusher_error or mysql.error or "it has not connected in time"
    what = f"it does not replicate through its flusher, so commits that wait for it are slow, but safe: {why}"
    return warning(name, CHECK, what, f"see `raftctl logs {name}`. It connects through its flusher once that works")


def _data_members(status: ClusterStatus) -> dict[str, MySQLRow]:
    return {row.name: row.mysql for row in status.members if row.role == MemberRole.DATA and row.mysql}
