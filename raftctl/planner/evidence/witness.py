"""What the reports say of the witness that stands in for a replica, or could (rule R26)."""

from __future__ import annotations

from collections.abc import Iterable

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.rules.stand_in import may_stand_in
from raftctl.cluster.settings.durability import stand_ins
from raftctl.cluster.state import ClusterState
from raftctl.planner.view import ClusterView
from raftctl.reports.facts import MemberReport
from raftctl.reports.witness_log import WitnessLog


def log_in(state: ClusterState, report: MemberReport | None) -> WitnessLog | None:
    """Return what `report` says of the present log. None if it is another member's, or about an earlier log."""
    stand_in, log = state.stand_in, report.witness_log if report else None
    if stand_in is None or report is None or log is None:
        return None
    return log if (report.member, log.log) == (stand_in.witness, stand_in.log) else None


def present_log(state: ClusterState, view: ClusterView) -> WitnessLog | None:
    """Return the log of the witness that stands in, if that answers."""
    return log_in(state, view.report(state, state.stand_in.witness)) if state.stand_in else None


def final_log(state: ClusterState, report: MemberReport | None) -> WitnessLog | None:
    """Return the log of a witness that is fenced, if its word counts in this failover (rules R3, R13)."""
    log = log_in(state, report)
    is_fenced = report is not None and report.fenced_epoch == state.epoch
    return log if log and is_fenced and (state.accepts_loss or not log.forgot) else None


def report_of(state: ClusterState, view: ClusterView, name: str) -> MemberReport | None:
    """Return the fresh report of a witness that knows what it has kept. None for any other member."""
    report = view.report(state, name)
    return report if report and report.witness_log else None


def is_able(state: ClusterState, view: ClusterView, witness: str) -> bool:
    report = view.report(state, witness)
    if report is None or report.witness_log is None or view.members[witness].hung_up_seconds is not None:
        return False
    return not report.witness_log.trouble and not view.keeps_crashing(witness)


def candidate(state: ClusterState, view: ClusterView, primary: str) -> str:
    """Return the witness that could stand in for a replica of `primary` now, "" for none. One that does so stays."""
    able = [m for m in stand_ins(state) if may_stand_in(state, m, primary) and is_able(state, view, m)]
    if state.stand_in is not None:
        return state.stand_in.witness if state.stand_in.witness in able else ""
    return max(
        able, key=lambda m: (log.room_bytes if (log := view.members[m].report.witness_log) else 0, m), default=""
    )


def with_witnesses(state: ClusterState, view: ClusterView, members: Iterable[str]) -> list[str]:
    """Add the witnesses that answer, for `can_commit`. A promotion gives a full one a new log."""
    reports = {m: view.report(state, m) for m in stand_ins(state)}
    logs = {m: report.witness_log for m, report in reports.items() if report and report.witness_log}
    return [*members, *(m for m, log in logs.items() if not log.trouble or (log.is_full and log.size_bytes))]


def acknowledges(state: ClusterState, view: ClusterView) -> bool:
    """Whether commits can rely on the witness now: it has its whole log, and the primary sends it the rest."""
    log, source = present_log(state, view), view.observation(state, state.primary)
    if not state.acting_witness or log is None or source is None or not is_able(state, view, state.acting_witness):
        return False
    return log.is_receiving and not log.forgot and any(reader.is_shipper for reader in source.readers)


def vouches_for(state: ClusterState, view: ClusterView, gtids: GTIDSet) -> bool:
    """Whether the witness is as good as a replica that has acknowledged `gtids` (rule R6)."""
    log = present_log(state, view)
    return bool(state.acting_witness) and log is not None and not log.forgot and gtids <= log.holds
