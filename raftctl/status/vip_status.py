"""The virtual IP in `status`: who holds it, and what keeps it from working."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from raftctl.cluster.facts import MemberFacts, MySQLState, VipReport
from raftctl.cluster.state import ClusterState, Phase
from raftctl.status.model import Issue, IssueCode, VipRow


def vip_row(state: ClusterState | None, facts: Mapping[str, MemberFacts]) -> VipRow | None:
    if state is None or not state.settings.vip_address:
        return None
    holders = [name for name, report in _reports(state, facts).items() if report.is_held]
    return VipRow(state.settings.vip_address, state.primary if state.primary in holders else next(iter(holders), None))


def vip_issues(state: ClusterState | None, facts: Mapping[str, MemberFacts]) -> Iterator[Issue]:
    """A primary that is not writable has another issue, and a silent controller too."""
    if state is None or not (address := state.settings.vip_address):
        return
    reports = _reports(state, facts)
    for name in sorted(facts.keys() & state.members.keys()):
        mysql, report = facts[name].report.mysql, reports.get(name, VipReport(address))
        is_open = mysql is not None and mysql.state is MySQLState.PRIMARY
        if name == state.primary and state.phase is Phase.STEADY and is_open and (report.problem or not report.is_held):
            why = report.problem or "it has not taken the address yet"
            yield Issue(IssueCode.VIP_MISSING, name, f"applications cannot reach the primary at {address}: {why}")
        elif report.problem:
            yield Issue(IssueCode.VIP_NOT_READY, name, f"the VIP {address} would not work here: {report.problem}")


def _reports(state: ClusterState, facts: Mapping[str, MemberFacts]) -> dict[str, VipReport]:
    told = {name: facts[name].report.vip for name in sorted(facts)}
    return {name: report for name, report in told.items() if report and report.address == state.settings.vip_address}
