"""Ask the members' controllers about the variables of their mysqlds."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

from raftctl.client.api import ApiClient, in_parallel
from raftctl.client.cluster import SLOW_MEMBER_SECONDS
from raftctl.client.rehearsed import require_proof
from raftctl.cluster.request_bodies import VariablesRequest
from raftctl.cluster.settings.variables import UNSET
from raftctl.cluster.state import ClusterState, Member
from raftctl.errors import RaftctlError, RefusedError, of_member
from raftctl.reports.facts import MemberFacts, MySQLState
from raftctl.reports.variables import VariablesReport
from raftctl.waiting import Deadline, wait_until

PATH: Final = "/v1/variables"
SET_SECONDS: Final = 30.0
FIRST_TRIAL_SECONDS: Final = 10.0
NEXT_TRIAL_SECONDS: Final = 2.0  # the trials before it go on meanwhile
_WATCH_SECONDS: Final = 1.0
_POLL_SECONDS: Final = 0.1
_AWAY: Final = (MySQLState.DOWN, MySQLState.UNRESPONSIVE, MySQLState.REBUILDING)


def ask(
    api: ApiClient, members: Mapping[str, Member], request: VariablesRequest, *, what: str = "no setting was changed"
) -> list[dict[str, Any]]:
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
        raise RefusedError(what, reason="invalid-settings", causes=sorted(causes), hint=hint)
    return [answer for answer in answers.values() if not isinstance(answer, str)]


@contextlib.contextmanager
def on_trial(
    api: ApiClient,
    in_order: Mapping[str, Member],
    values: dict[str, str],
    progress: Callable[[str], None],
    rehearsing: ClusterState,
) -> Iterator[None]:
    """Give one member after the other these values, while all before it stay well (rule R23). Raises RefusedError.

    Each member of `rehearsing.sync_set` must also pass a rehearsal with them.
    The block puts them into the log. Until then, a crash of mysqld or the end of this command takes them away."""
    holders: dict[str, Member] = {}
    try:
        for name, member in in_order.items():
            seconds = NEXT_TRIAL_SECONDS if holders else FIRST_TRIAL_SECONDS
            progress(f"trying the new values on {name} for {seconds:g} s")
            holders[name] = member
            ask(api, {name: member}, VariablesRequest(values=values, action="hold"))
            in_force_at = _watch(api, holders, seconds)
            require_proof(api, rehearsing, name, changed_at=in_force_at, progress=progress)
            _watch(api, holders, 0.0)  # a rehearsal after the trial had ended would prove nothing
        yield
    except BaseException:
        with contextlib.suppress(RaftctlError):  # a member that does not hear this ends its trial within a minute
            ask(api, holders, VariablesRequest(values={}, action="hold"))
        raise


def _watch(api: ApiClient, holders: Mapping[str, Member], seconds: float) -> float:
    """Return since when the values are known to be in force."""
    what = f"no setting was changed: the new values have failed their trial on {', '.join(holders)}"

    def are_in_force() -> bool:
        return all(one["in_force"] for one in ask(api, holders, VariablesRequest(values={}, action="watch"), what=what))

    if not wait_until(are_in_force, timeout=SET_SECONDS, every=_POLL_SECONDS):
        causes = [f"they were not in force after {SET_SECONDS:g} s"]
        raise RefusedError(what, causes=causes, reason="invalid-settings", hint="see `raftctl status`")
    in_force_at = time.monotonic()
    for _ in Deadline(seconds).tries(_WATCH_SECONDS):
        are_in_force()
    return in_force_at


def wait_for_reports(
    api: ApiClient, members: Mapping[str, Member], number: int, timeout: float = SET_SECONDS
) -> dict[str, VariablesReport]:
    """Wait until each running mysqld has the settings with this `number`. Return the reports of those that do.

    A silent controller may only be slow, so it is asked until the `timeout`."""
    waiting, reports = {name: member for name, member in members.items() if member.mysql}, {}
    for _ in Deadline(timeout).tries(_POLL_SECONDS):
        for name, facts in api.fetch_all(waiting, "/v1/member", SLOW_MEMBER_SECONDS, MemberFacts).items():
            if isinstance(facts, str):
                continue
            if facts.report.mysql and facts.report.mysql.state in _AWAY:
                del waiting[name]
            elif (told := facts.report.variables) and told.number >= number:
                reports[name] = told
                del waiting[name]
        if not waiting:
            break
    return dict(sorted(reports.items()))
