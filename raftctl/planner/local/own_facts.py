"""The parts of a member's report that follow from its last report and the probe alone."""

from __future__ import annotations

import msgspec

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState
from raftctl.planner.evidence.high_water import unreplicated
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.reports.facts import MemberReport, MySQLFacts, MySQLState
from raftctl.reports.observation import MySQLObservation


def unanswered_facts(state: ClusterState, report: MemberReport, probe: ProbeResult, known: Circumstances) -> MySQLFacts:
    """Describe a mysqld whose probe has failed. The facts keep the last observation, which `report` has."""
    before = report.mysql
    last = before.observation if before else None
    word = probe.state or (before.state if before else MySQLState.UNKNOWN)
    facts = MySQLFacts(word, last, error=probe.error, disk_full=known.disk_full, incomplete=known.incomplete)
    facts = msgspec.structs.replace(facts, rebuild_obstacle=known.rebuild_obstacle)
    if word is MySQLState.DOWN and known.note:
        facts = msgspec.structs.replace(facts, starting=True)
    if word is MySQLState.DOWN and before and (before.state is MySQLState.REBUILDING or before.restarts_for_rebuild):
        facts = msgspec.structs.replace(facts, restarts_for_rebuild=True)
    # These belong to `last`.
    return msgspec.structs.replace(
        facts, harmless=report.harmless, unreplicated=own_unreplicated(state, report.member, last, known)
    )


def own_unreplicated(state: ClusterState, me: str, seen: MySQLObservation | None, known: Circumstances) -> GTIDSet:
    if seen is None or seen.group is not None or me != state.last_primary:
        return GTIDSet()  # a MySQL group refuses SET GLOBAL gtid_purged
    return unreplicated(state, me, seen, known.reports) - known.findings.harmless
