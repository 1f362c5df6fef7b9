"""Wait until members use a change, and work on several hosts at once."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from typing import Final

from raftctl.client.api import ApiClient
from raftctl.cluster.state import ClusterState, Member
from raftctl.errors import RaftctlError
from raftctl.planner.settings.zone_settings import why_not_in_force
from raftctl.reports.facts import MemberFacts
from raftctl.waiting import Deadline

CALL_SECONDS: Final = 2.0  # for one answer of a controller
FIRST_CALL_SECONDS: Final = 15.0  # for the first answer, which may include an SSH login


def on_all[T](work: Callable[[T], object], items: Sequence[T]) -> None:
    """Call `work` for all items in parallel. When all calls have ended, raise the first error, if any."""
    with ThreadPoolExecutor(max_workers=max(1, len(items))) as pool:
        futures = [pool.submit(work, item) for item in items]
        wait(futures)  # after a Ctrl-C in here, leaving the pool still waits: the caller may undo the work
    for future in futures:
        future.result()


def wait_for_member(
    api: ApiClient, member: Member, *, timeout: float, problem: Callable[[MemberFacts], str] = lambda _: ""
) -> str:
    """Ask the member's controller until it answers and `problem` returns "".

    Return "" on success, or the last problem after `timeout` seconds."""
    for _ in Deadline(timeout).tries():
        answer = api.fetch_all({member.name: member}, "/v1/member", CALL_SECONDS, MemberFacts)[member.name]
        if not (last := answer if isinstance(answer, str) else problem(answer)):
            break
    return last


def wait_until_used(
    api: ApiClient, member: Member, what: str, *, timeout: float, problem: Callable[[MemberFacts], str]
) -> None:
    """Wait until the member uses its new passwords or certificates (`what`).

    The wait ends when `problem` returns "". Raises RaftctlError after `timeout` seconds."""
    if last := wait_for_member(api, member, timeout=timeout, problem=problem):
        raise RaftctlError(
            f"{member.name} does not use its new {what} after {timeout:g} s",
            causes=[last],
            hint=f"see `raftctl status` and `raftctl logs {member.name}`; run the same command again to continue",
        )


def not_yet_synced(before: ClusterState, answers: Mapping[str, MemberFacts | str]) -> list[str]:
    """Return the acknowledging replicas that may still acknowledge from memory. `before`: the earlier state."""
    changed = {
        name: facts
        for name, facts in answers.items()
        if isinstance(facts, MemberFacts)
        and facts.state.settings_number >= before.settings_number
        and facts.state.settings.acknowledge_from == "disk"
    }
    state = max((facts.state for facts in changed.values()), key=lambda one: one.version, default=before)
    synced = {
        name
        for name, facts in changed.items()
        if (seen := facts.report.observation) and seen.syncs_before_ack and not facts.report.unsynced
    }
    return sorted(set(state.acknowledgers) - synced) if state.source_acks else []


def wait_for_durability(api: ApiClient, before: ClusterState, *, timeout: float) -> str:
    """After a change of `durability` or of a zone, wait until the right replicas acknowledge.

    Return "" then, or what is still missing after `timeout` seconds. States older than `before` do not count."""
    members = {name: before.members[name] for name in before.voting_members}
    for _ in Deadline(timeout).tries():
        answers = api.fetch_all(members, "/v1/member", CALL_SECONDS, MemberFacts)
        heard = {name: facts for name, facts in answers.items() if isinstance(facts, MemberFacts)}
        states = [facts.state for facts in heard.values() if _position(facts.state) >= _position(before)]
        reports = {name: facts.report for name, facts in heard.items()}
        missing = why_not_in_force(max(states, key=_position), reports) if states else "no controller confirms it"
        if not missing:
            break
    return missing


def _position(state: ClusterState) -> tuple[int, int, int]:
    return state.incarnation, state.settings_number, state.version


def wait_until_synced(api: ApiClient, before: ClusterState, *, timeout: float) -> list[str]:
    """Return the replicas that may still acknowledge from memory after `timeout` seconds."""
    members = {name: before.members[name] for name in before.data_members}
    for _ in Deadline(timeout).tries():
        if not (late := not_yet_synced(before, api.fetch_all(members, "/v1/member", CALL_SECONDS, MemberFacts))):
            break
    return late
