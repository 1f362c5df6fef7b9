"""Extra membership rules for Group Replication. See also `raftctl.planner.membership`.

During a removal, the member first leaves the group and compares its transactions with the primary's.
Then raftctl locks the member's account. Until the account is locked, a failover waits for this member.
The reason: the member may have a write that no other member has on disk."""

from __future__ import annotations

from typing import Final

from raftctl.cluster.commands import Admit, Lockout
from raftctl.cluster.facts import MySQLState
from raftctl.cluster.group import lacks_members, members_needed, needs_others
from raftctl.cluster.state import ClusterState
from raftctl.planner.group.requests import request_switchover
from raftctl.planner.group.views import has_left, is_ready_primary
from raftctl.planner.membership import Membership
from raftctl.planner.refusal import Reason, Refusal
from raftctl.planner.view import ClusterView

_ONLINE: Final = frozenset({MySQLState.PRIMARY, MySQLState.REPLICA})


def let_go(state: ClusterState, view: ClusterView) -> Lockout | None:
    """Lock a member's account, but only after the member has left the group.

    This applies to a member that raftctl is removing or changing to the role `async`."""
    for name in (state.leaving, *state.retiring):
        if name in state.sync_set and name != state.primary and has_left(state, view, name):
            why = f"{name} {'is removed' if name == state.leaving else 'becomes async'}"
            return Lockout(based_on=state.version, member=name, why=why)
    return None


def admit(state: ClusterState, view: ClusterView, name: str) -> Admit | None:
    """Return a command that unlocks `name`'s account, so that it can join the group.

    Return None if `name` may still be in an old group, is being removed, or is changing its role to `async`."""
    if name in (state.leaving, *state.retiring) or not has_left(state, view, name):
        return None
    return Admit(based_on=state.version, member=name)


def _may_retire(state: ClusterState, view: ClusterView, name: str) -> bool:
    return name in state.locked and has_left(state, view, name)


def _leaves_too_few(state: ClusterState, view: ClusterView, name: str) -> Refusal | None:
    """Refuse to remove or rebuild `name` if too few other members are in the group.

    A majority of the other data members must be online. With fewer, one more failure could lose acknowledged writes."""
    if name not in state.data_members:
        return None
    others = [m for m in state.lasting_data_members if m != name]
    online = [m for m in others if _is_online(state, view, m)]
    needed = len(others) // 2 + 1
    if len(online) >= needed or not _is_online(state, view, name):
        return None
    away = ", ".join(m for m in others if m not in online)
    text = f"without {name} only {len(online)} of {len(others)} data members would be in the group (missing: {away})"
    return Refusal(Reason.WOULD_LOSE_DURABILITY, text, name, f"bring {away} back, or remove {away} first")


def _needed_meanwhile(state: ClusterState, view: ClusterView, name: str) -> Refusal | None:
    """Also refuse a rebuild if the policy `strict` would stop all writes for as long as the CLONE takes."""
    if refusal := _leaves_too_few(state, view, name):
        return refusal
    report = view.up(state, name)
    group = report.observation.group if report and report.observation else None
    online = [m for m in state.data_members if _is_online(state, view, m)]
    if group is None or not needs_others(state, group) or name not in online or len(online) != members_needed(state):
        return None
    text = f"`durability_policy: strict` needs {len(online)} members in the group: writes would stop without {name}"
    hint = "bring another data member into the group, or run `raftctl config set durability_policy=available`"
    return Refusal(Reason.WOULD_LOSE_DURABILITY, text, name, hint)


def _is_online(state: ClusterState, view: ClusterView, name: str) -> bool:
    report = view.up(state, name)
    if report is None or report.mysql is None:
        return False
    seen = report.observation
    is_held = seen is not None and seen.group is not None and lacks_members(state, seen.group)
    return report.mysql.state in _ONLINE or (is_held and is_ready_primary(state, seen))


membership_rules: Final = Membership(
    circle="the group",
    request_switchover=request_switchover,
    may_retire=_may_retire,
    admit=admit,
    refuse_removal=_leaves_too_few,
    refuse_rebuild=_needed_meanwhile,
)
