"""Ask the members' controllers about the variables of their mysqlds."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from raftctl.client.api import ApiClient, in_parallel
from raftctl.cluster.facts import MemberFacts, MySQLState
from raftctl.cluster.request_bodies import VariablesRequest
from raftctl.cluster.state import Member
from raftctl.cluster.variables import UNSET, VariablesReport
from raftctl.errors import RaftctlError, RefusedError, of_member
from raftctl.waiting import Deadline

PATH: Final = "/v1/variables"
SET_SECONDS: Final = 30.0
_ANSWER_SECONDS: Final = 3.0
_POLL_SECONDS: Final = 0.1
_AWAY: Final = (MySQLState.DOWN, MySQLState.UNRESPONSIVE, MySQLState.REBUILDING)


def ask(api: ApiClient, members: Mapping[str, Member], request: VariablesRequest) -> list[dict[str, Any]]:
    """Send `request` to each of `members`. Raises RefusedError unless all of them agree."""

    def post(member: Member) -> dict[str, Any] | str:
        try:
            return api.post({member.name: member}, PATH, request, SET_SECONDS)
        except RaftctlError as error:
            return str(error)

    answers = in_parallel(members, post, SET_SECONDS)
    if errors := {name: answer for name, answer in answers.items() if isinstance(answer, str)}:
        causes = {of_member(", ".join(name for name in errors if errors[name] == why), why) for why in errors.values()}
        hint = f"correct the name or the value. The value {UNSET} ends raftctl's care for a variable"
        raise RefusedError("no setting was changed", reason="invalid-settings", causes=sorted(causes), hint=hint)
    return [answer for answer in answers.values() if not isinstance(answer, str)]


def wait_for_reports(
    api: ApiClient, members: Mapping[str, Member], number: int, timeout: float = SET_SECONDS
) -> dict[str, VariablesReport]:
    """Wait until each mysqld that answers has the settings with this `number`. Return the reports of those that do."""
    waiting, reports = {name: member for name, member in members.items() if member.mysql}, {}
    for _ in Deadline(timeout).tries(_POLL_SECONDS):
        for name, facts in api.fetch_all(waiting, "/v1/member", _ANSWER_SECONDS, MemberFacts).items():
            if isinstance(facts, str) or (facts.report.mysql and facts.report.mysql.state in _AWAY):
                del waiting[name]
            elif (told := facts.report.variables) and told.number >= number:
                reports[name] = told
                del waiting[name]
        if not waiting:
            break
    return dict(sorted(reports.items()))
