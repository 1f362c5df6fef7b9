"""Ask the controllers whether a witness could stand in for a replica (rule R26), before a command relies on that."""

from __future__ import annotations

from collections.abc import Mapping

from raftctl.client.api import ApiClient
from raftctl.client.waiting import FIRST_CALL_SECONDS
from raftctl.cluster.settings.durability import stand_ins
from raftctl.cluster.state import ClusterState, Member
from raftctl.reports.facts import MemberFacts, MemberReport


def ask(api: ApiClient, members: Mapping[str, Member]) -> tuple[ClusterState, dict[str, MemberReport]]:
    """Return the newest state, and the reports of those that answer."""
    answers = api.fetch_all(members, "/v1/member", FIRST_CALL_SECONDS, MemberFacts)
    facts = {name: answer for name, answer in answers.items() if isinstance(answer, MemberFacts)}
    states = (one.state for one in facts.values())
    newest = max(states, key=lambda state: (state.incarnation, state.version), default=ClusterState())
    return newest, {name: one.report for name, one in facts.items()}


def troubles(state: ClusterState, reports: Mapping[str, MemberReport]) -> dict[str, str]:
    """Return each witness that may stand in, with the reason why it cannot now. That is "" if it can."""
    keys = {reports[name].log_key for name in state.data_members if name in reports}
    shared = "" if len(keys) == 1 and "" not in keys else "the data members do not share a key for a witness's log yet"

    def trouble(name: str) -> str:
        log = reports[name].witness_log if name in reports else None
        if log is None:
            return f"{name} has not reported that it can keep a log"
        return f"{name} cannot keep a log: {log.trouble}" if log.trouble else shared

    return {name: trouble(name) for name in stand_ins(state)}
