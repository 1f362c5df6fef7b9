"""Wait until `acknowledge_from: disk` holds on the replicas."""

from __future__ import annotations

from collections.abc import Mapping

from raftctl.client.api import ApiClient
from raftctl.client.waiting import CALL_SECONDS, poll
from raftctl.cluster.facts import MemberFacts
from raftctl.cluster.state import ClusterState


def not_yet_synced(before: ClusterState, answers: Mapping[str, MemberFacts | str]) -> list[str]:
    """Return the acknowledging replicas that do not report a synced relay log. `before`: the earlier state."""
    changed = {
        name: facts
        for name, facts in answers.items()
        if isinstance(facts, MemberFacts)
        and facts.state.settings_number >= before.settings_number
        and facts.state.settings.acknowledge_from == "disk"
    }
    state = max((facts.state for facts in changed.values()), key=lambda one: one.version, default=before)
    synced = {name for name, facts in changed.items() if (seen := facts.report.observation) and seen.relay_log_synced}
    return sorted(set(state.sync_set) - {state.primary} - synced) if state.source_acks else []


def wait_until_synced(api: ApiClient, before: ClusterState, *, timeout: float) -> list[str]:
    """Return the replicas that may still acknowledge from memory after `timeout` seconds."""
    members = {name: before.members[name] for name in before.data_members}
    late: list[str] = []

    def ask() -> str | None:
        late[:] = not_yet_synced(before, api.fetch_all(members, "/v1/member", CALL_SECONDS, MemberFacts))
        return ", ".join(late) or None

    poll(ask, timeout=timeout)
    return late
