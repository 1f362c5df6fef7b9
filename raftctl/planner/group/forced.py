"""The rules of `raftctl force-members` for a MySQL group (rule R10).

The command also lets an operator choose whose data to keep, when raftctl cannot restart a failed group by itself."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from raftctl.advice import Advice
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.rules.group import needed_reporters
from raftctl.cluster.state import ClusterState
from raftctl.planner.disaster.forced import choose_data, continue_without
from raftctl.planner.evidence.trust import Use, refuse_promotion
from raftctl.planner.semi_sync import forced as semi_sync
from raftctl.planner.view import ClusterView
from raftctl.reports.facts import MemberReport
from raftctl.reports.group_view import GroupState
from raftctl.reports.observation import MySQLObservation

_SHOWN = 200  # a message shows at most this many characters of a GTID set


def hears_mysqld(seen: MySQLObservation, address: str) -> str:
    """Describe the observed server's connection to `address`. Return "" if there is none.

    A lost group member still counts as connected for 5 to 6 seconds, until MySQL notices the loss."""
    present = [m.address for m in (seen.group.members if seen.group else ()) if m.state is not GroupState.UNREACHABLE]
    return "still sees that host in the MySQL group" if address in present else semi_sync.hears_mysqld(seen, address)


def continues_by_itself(state: ClusterState, reports: Mapping[str, MemberReport]) -> bool:
    """Whether the members recover without an operator once Raft has a majority.

    They do if the MySQL group still has its majority, or if raftctl can choose a member to bootstrap it again."""
    groups = [report.observation.group for report in reports.values() if report.observation]
    if any(group and group.has_majority for group in groups):
        return True
    needed = needed_reporters(state)
    held = {name: report.transactions for name, report in reports.items() if name in needed and not report.damage}
    able = founders(state, held) if len(held) == len(needed) else []
    return any(refuse_promotion(state, reports[m], Use.FOUNDING, accepts_loss=False) is None for m in able)


def founders(state: ClusterState, held: Mapping[str, GTIDSet]) -> list[str]:
    """Return the members that may bootstrap the lost MySQL group again (rule R4).

    `held` maps each member of that group to its GTIDs. A member qualifies if it has the union of these sets, and also
    `state.required_gtids`. If any member has lost its data, the list is empty. That member may have been the primary,
    and may have had the only copy of some writes."""
    held = _without_new(state, held)
    if _emptied(state, held):
        return []
    everything = GTIDSet.union_of(held.values()) | state.required_gtids
    return [name for name, own in held.items() if everything <= own]


def _without_new(state: ClusterState, held: Mapping[str, GTIDSet]) -> Mapping[str, GTIDSet]:
    """Leave out the members that are new and have received nothing from the group yet.

    The last primary never counts as new, even if its data are gone."""
    new = {name for name in held if name in state.joining and name != state.last_primary}
    known = GTIDSet.union_of(own for name, own in held.items() if name not in new) | state.required_gtids
    return {name: own for name, own in held.items() if name not in new or known & own}


def _emptied(state: ClusterState, held: Mapping[str, GTIDSet]) -> list[str]:
    """Return the members that share no transaction with the others, for example after a new installation."""
    known = {name: _without(held, name) | state.required_gtids for name in held}
    return [name for name, own in held.items() if known[name] and not known[name] & own]


def _without(held: Mapping[str, GTIDSet], name: str) -> GTIDSet:
    return GTIDSet.union_of(own for other, own in held.items() if other != name)


def proves_all_acknowledged(state: ClusterState, replicas: Collection[str]) -> bool:
    """Return False: the replicas of a MySQL group cannot prove that they have every write.

    A group member acknowledges a write before the write is on its disk."""
    del state, replicas
    return False


# --- what `status` says -----------------------------------------------------------------------------


def explain_missing(state: ClusterState, view: ClusterView, missing: Collection[str]) -> str:
    """Say that the leader waits for the `missing` members, and what to run if they are lost."""
    return Advice(f"{', '.join(missing)} must report first", continue_without(state, view, missing))


def explain_damaged(state: ClusterState, complete: Collection[str]) -> str:
    """Return advice for the operator when only damaged members have all transactions."""
    names, has = ", ".join(complete), "has" if len(complete) == 1 else "have"
    return Advice(f"only {names} {has} all transactions, but InnoDB reports damaged data there", choose_data(state))


def explain_diverged(state: ClusterState, held: Mapping[str, GTIDSet]) -> str:
    """Say how the members' data differ, and what to run to choose between them."""
    parts = []
    held = _without_new(state, held)
    emptied = _emptied(state, held)
    for name, own in held.items():
        if name in emptied:
            parts.append(f"the data of {name} are gone, perhaps with acknowledged writes")
        elif alone := own - _without(held, name):
            listed = str(alone) if len(str(alone)) <= _SHOWN else f"{str(alone)[:_SHOWN]}..."
            parts.append(f"{alone.count()} transactions are only on {name} ({listed})")
    if gone := state.required_gtids - GTIDSet.union_of(held.values()):
        parts.append(f"{gone.count()} acknowledged transactions are missing on all members")
    return Advice(f"no member is known to have all transactions: {'; '.join(parts)}", choose_data(state))
