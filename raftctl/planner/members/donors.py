"""Choose whose data a rebuild copies, with both engines: a replica in the member's own zone, or else the primary.

The rebuild is cleared against the primary (rule R15). A replica may stand in once it has *applied* all that the primary
had then, so its copy is no older than the primary's would be (rules R5, R16). It may also have writes that nobody has
acknowledged yet. So the CLONE ends with the epoch, and the copy is compared with the primary before it replicates.

A donor goes on receiving and acknowledging. Commits do not wait for its CLONE, even if no other replica is left."""

from __future__ import annotations

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.backup_duties import Reports, whole_replicas
from raftctl.planner.evidence.trust import Use
from raftctl.planner.view import version_of
from raftctl.reports.facts import MemberReport
from raftctl.reports.observation import CLIENT_ERRORS


def neighbours(state: ClusterState, me: str) -> list[str]:
    """Return the members that are nearer to `me` than the primary is, and that the log has nothing against."""
    zone = state.members[me].zone if me in state.members else ""
    if not zone or state.phase is not Phase.STEADY or state.members[state.primary].zone == zone:
        return []
    if me in state.rebuilds_from_primary:  # no GTID shows that rows differ
        return []
    # An async member beside a MySQL group is not set up like the members in it.
    takes_async = state.engine.traits.uses_channel or me not in state.data_members
    return [
        name
        for name, member in state.members.items()
        if member.zone == zone and member.mysql and name not in (me, *state.locked, *state.joining, *state.drains)
        if name in state.sync_set or (takes_async and name not in state.data_members)
    ]


def near_donor(state: ClusterState, me: str, reports: Reports, held: GTIDSet) -> str:
    """Return the neighbour to copy now, "" if there is none. `held`: what the primary had after the clearance."""
    failed = reports[me].failed_paths if me in reports else {}
    near = [m for m in neighbours(state, me) if not (m in failed and failed[m].code in CLIENT_ERRORS)]
    if own := version_of(reports[me].observation if me in reports else None)[:2]:  # CLONE needs the same series
        near = [m for m in near if m in reports and version_of(reports[m].observation)[:2] == own]
    whole = whole_replicas(state, reports, Use.DONOR)
    return next((m for m in whole if m in near and _can_give(reports[m], me, held)), "")


def _can_give(report: MemberReport, me: str, held: GTIDSet) -> bool:
    seen, shared = report.observation, report.fitness.shared
    if seen is None or shared is None or shared.filters != () or seen.by_hand.channels:
        return False
    is_busy = seen.donates or (report.backup is not None and report.backup.base.runs)  # MySQL gives one CLONE at a time
    is_doubtful = report.forgot or report.needs_rebuild or report.member in report.failed_paths
    # Without the donor's binary log, nobody could prove again that an errant transaction is harmless.
    own = report.harmless | seen.gtid_executed.restrict(seen.server_uuid)
    return not (is_busy or is_doubtful or me in report.locked) and own <= held <= seen.gtid_executed
