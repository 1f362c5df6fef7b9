"""Changes that the leader carries out: ask for its plan, request the change, and wait for the end.

The Raft log puts them in order, so they take no lock and need no SSH. Everything here raises RaftctlError."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any, ClassVar, Final, Self

from msgspec.structs import replace

from raftctl.client.api import CallError
from raftctl.client.catching_up import CatchUp, backlog
from raftctl.client.cluster import Cluster, open_cluster, requester
from raftctl.client.selection import Selection
from raftctl.client.waiting import wait_for_durability
from raftctl.cluster.events import Event
from raftctl.cluster.request_bodies import AddRequest, RebuildRequest, SwitchoverRequest
from raftctl.cluster.settings.zones import is_zoned
from raftctl.cluster.state import ClusterState, HistoryEntry, Member, Phase
from raftctl.errors import NoQuorumError, RaftctlError, RefusedError, of_member
from raftctl.reports.facts import MemberFacts, MySQLState
from raftctl.status.model import ClusterStatus, IssueCode
from raftctl.waiting import ANSWER_SECONDS, POLL_SECONDS, Deadline, Patience

DECISION_SECONDS: Final = 10.0
CHANGE_SECONDS: Final = Patience(60.0)  # for a change of the primary
_LOOK_SECONDS: Final = 2.0  # between two looks at how far the members are
_ONE_LOOK_SECONDS: Final = 1.0
_FOLLOW: Final = "follow it with `raftctl status --watch` and `raftctl history`"

Until = Callable[[ClusterState], bool]


class Request:
    """A POST of `body` to the route `kind`. `before`: the status at the start. `timeout`: as the operator gave it."""

    routes: ClassVar[str] = "/v1"
    default_seconds: ClassVar[float] = DECISION_SECONDS
    is_urgent: ClassVar[bool] = False  # whether it is sent without waiting for a slow member's status

    def __init__(self, cluster: Cluster, before: ClusterStatus, kind: str, body: Any, timeout: float | None) -> None:
        self.cluster = cluster
        self.before = before
        self.kind = kind
        self.body = replace(body, by=requester())
        self.timeout = timeout
        self.seconds = timeout or self.default_seconds
        self.target: str | None = None  # after `plan`: who changes or takes over; nobody if there is nothing to do
        self.hook_seconds = 0.0  # after `plan`: how long `before_switchover` may take
        self._delay = 0.0  # the same for all that the leader waits for before it decides
        self.index = 0  # after `send`: the entry in the Raft log

    @classmethod
    def open(cls, options: Selection, kind: str, body: Any) -> Self:
        """Require a quorum of the selected cluster, and complete the member's name in `body`."""
        cluster = open_cluster(options)
        now = cluster.require_quorum(options.timeout, is_urgent=cls.is_urgent)
        for field in ("name", "target"):
            if typed := getattr(body, field, None):
                body = replace(body, **{field: cluster.inventory.full_name(typed, (row.name for row in now.members))})
        return cls(cluster, now, kind, body, options.timeout)

    def plan(self) -> list[str]:
        answer = self.cluster.post(self.before, f"{self.routes}/{self.kind}?dry_run=1", self.body, self.seconds)
        self.target, self.hook_seconds = answer.get("target"), float(answer.get("hook_seconds", 0))
        self._delay = self.hook_seconds + float(answer.get("grace_seconds", 0))
        return list(answer.get("plan", ()))

    def send(self) -> None:
        path, seconds = f"{self.routes}/{self.kind}", self.seconds + self._delay
        self.index = int(self.cluster.post(self.before, path, self.body, seconds).get("index", 0))

    def _not_achieved(self, what: str, *, otherwise: str) -> RefusedError:
        """Return an error with the reason for which the leader gave the change up. `otherwise`: if it names none."""
        answers = self.cluster.fetch_all("/v1/history", None, list[HistoryEntry])
        if histories := [answer for answer in answers.values() if not isinstance(answer, str)]:
            later = (entry for history in histories for entry in history if entry.index > self.index)
            given_up = (entry.why for entry in later if entry.kind in (Event.ABORT_SWITCHOVER, Event.CANCEL_REMOVAL))
            causes = [next(given_up, "") or otherwise]
        else:
            causes = ["the reason is unknown, because raftctl cannot read the history from any controller"]
            causes += [of_member(name, str(answer)) for name, answer in answers.items()]
        hint = "see `raftctl history` and `raftctl status`"
        return RefusedError(what, causes=filter(None, causes), reason="not-achieved", hint=hint)


class PrimaryChange(Request):
    """A switchover or a failover."""

    default_seconds = CHANGE_SECONDS
    is_urgent = True

    def carry_out(self, progress: Callable[[str], None] = lambda _: None) -> ClusterState:
        """After `plan`: request the change, and return the state once another primary accepts writes."""
        began, deadline, named = time.monotonic(), Deadline(self.seconds), self.body.target
        if isinstance(self.body, SwitchoverRequest):  # a request that arrives twice must not change the primary twice
            self.body = replace(self.body, target=named or self.target)
        self.send()
        after = self._wait(Deadline(self.seconds) if self._delay else deadline, progress)
        may_stay = getattr(self.body, "accept_data_loss", False)  # a primary that has lost writes may still be the best
        if (after.primary == self.before.primary and not may_stay) or (named and after.primary != named):
            what = f"{self.kind} to {self.body.target}" if self.body.target else self.kind
            text = f"the {what} failed: after {time.monotonic() - began:.2f} s, the primary is {after.primary}"
            raise self._not_achieved(text, otherwise="raftctl chose another member")
        return after

    def _wait(self, deadline: Deadline, progress: Callable[[str], None]) -> ClusterState:
        """Wait until the change has failed or the new primary is writable."""
        members = self.cluster.in_order(self.before)
        order, look = list(members.values()), Deadline(_LOOK_SECONDS)
        time.sleep(POLL_SECONDS)  # most changes finish within this time; asking would take CPU time from them
        for _ in deadline.tries():
            try:
                facts = self.cluster.ask(order[0], min(deadline.left, _ONE_LOOK_SECONDS))
            except CallError:  # this may be the failed primary: ask another member
                order.append(order.pop(0))
                continue
            if look.has_passed:
                self._note_backlogs(facts, deadline, progress)
                look.restart(_LOOK_SECONDS)
            if facts.raft.applied_index < self.index or facts.state.phase is not Phase.STEADY:
                continue
            primary = facts.state.primary
            if primary == self.before.primary or _is_writable(self.cluster, members.get(primary), facts, deadline.left):
                return facts.state
        what = f"the {self.kind} of {self.cluster.name} has not finished after {deadline}"
        raise RaftctlError(f"{what}; it continues in the background", hint=_FOLLOW)

    def _note_backlogs(self, told: MemberFacts, deadline: Deadline, progress: Callable[[str], None]) -> None:
        """Renew the deadline while the new primary applies its relay log, or any member until one is chosen."""
        is_chosen = told.state.phase in (Phase.PROMOTING, Phase.STEADY)
        names = [told.state.primary] if is_chosen else [told.node, *told.connected]
        members = {name: one for name, one in self.cluster.in_order(self.before).items() if name in names}
        answers = self.cluster.api.fetch_all(members, "/v1/member", min(deadline.left, _ONE_LOOK_SECONDS), MemberFacts)
        for name, facts in answers.items():
            if isinstance(facts, str) or (seen := facts.report.observation) is None:
                continue
            if left := (seen.holds - seen.gtid_executed).count():
                deadline.note_backlog(left, of=name)
                if facts.still_seconds is not None:  # it also moves within a large transaction
                    deadline.renew(ago=facts.still_seconds)
                progress(f"waiting: {name} has {left} transactions to apply")


def _is_writable(cluster: Cluster, primary: Member | None, told: MemberFacts, seconds: float) -> bool:
    """Whether the primary that `told` names accepts writes. One that cannot apply its relay log stays read-only."""
    if primary is None:  # it was added after the change began
        return True
    if told.node != told.state.primary:
        try:
            told = cluster.ask(primary, min(seconds, _ONE_LOOK_SECONDS))
        except CallError:  # perhaps only this host cannot reach it. A call that the deadline has cut says nothing
            return seconds >= _ONE_LOOK_SECONDS and told.state.primary in told.connected
    mysql, seen = told.report.mysql, told.report.observation
    return mysql is not None and mysql.state is MySQLState.PRIMARY and seen is not None and seen.writable


class MemberRequest(Request):
    """A change of one member."""

    routes = "/v1/members"

    @property
    def name(self) -> str:
        return str(self.body.member.name if isinstance(self.body, AddRequest) else self.body.name)

    def plan(self) -> list[str]:
        plan = super().plan()
        if isinstance(self.body, RebuildRequest) and not self.body.cancel:
            self._delay += ANSWER_SECONDS  # the leader waits this long for the member's check of the CLONE
        return plan

    def state(self) -> ClusterState:
        """Return the newest cluster state. Raises NoQuorumError if no controller answers."""
        facts = self._newest()
        if facts is None:
            raise NoQuorumError(f"no controller answers in cluster {self.cluster.name}", hint="see `raftctl status`")
        return facts.state

    def facts(self) -> dict[str, MemberFacts]:
        members = self.cluster.in_order(self.before)
        answers = self.cluster.api.fetch_all(members, "/v1/member", _ONE_LOOK_SECONDS, MemberFacts)
        return {name: answer for name, answer in answers.items() if isinstance(answer, MemberFacts)}

    def wait(self, done: Until, under_way: Until, seconds: float, progress: Callable[[str], None]) -> None:
        """Wait until `done(state)`. If `under_way(state)` becomes false first, the change was cancelled.

        `seconds` is the default of `--timeout`. A timeout does not cancel the change."""
        self._wait(lambda facts: done(facts.state), under_way, seconds, progress)

    def wait_for_rebuild(self, seconds: float, progress: Callable[[str], None]) -> str | None:
        """Wait until the member's rebuild has ended. Return why it was cancelled, None if the member has new data."""
        name = self.name

        def has_ended(state: ClusterState) -> bool:
            return name not in state.rebuilds and state.primary != name

        self.wait(has_ended, lambda state: state.primary != name, seconds, progress)
        last = {entry.kind: entry for entry in self.cluster.history(DECISION_SECONDS) if entry.member == name}
        end, cancellation = last.get(Event.COMPLETE_REBUILD), last.get(Event.REBUILD_CANCELLED)
        return cancellation.why if cancellation and end and "cancelled" in end.detail else None

    def wait_for_rows(self, seconds: float, progress: Callable[[str], None]) -> None:
        """Wait until the member has the rows that its CLONE has left out. Raises RaftctlError if they do not come."""
        name, deadline = self.name, Deadline(self.timeout or seconds)
        for _ in deadline.gentle_tries():
            own = {one.code: one.text for one in self.cluster.status().issues if one.member == name}
            deadline.note(own.get(IssueCode.REBUILDING))
            # A controller that does not answer has not said that the rows are there.
            if (fetching := own.get(IssueCode.REBUILDING) or own.get(IssueCode.MEMBER_UNREACHABLE)) is None:
                break
            progress(f"waiting: {name}: {fetching}")
        if why := fetching or own.get(IssueCode.ROWS_MISSING):
            raise RaftctlError(f"{name} has its copy, but may lack rows", causes=[why], hint=_FOLLOW)

    def wait_for_vote(self, seconds: float, progress: Callable[[str], None]) -> None:
        """Wait until Raft has committed the vote that the request asks for, and a voter leads."""
        name, vote = self.name, self.body.vote

        def done(facts: MemberFacts) -> bool:
            raft = facts.raft
            return (name in raft.voters) == vote and raft.leader in raft.voters and raft.commit_index == raft.log_index

        self._wait(done, lambda state: (name in state.voting_members) == vote, seconds, progress)

    def wait_for_zones(self, seconds: float) -> None:
        """With `durability: zone`, wait until the right replicas acknowledge after a data member's change of zone."""
        state = self.state()
        if not is_zoned(state) or self.name not in state.data_members:
            return
        if late := wait_for_durability(self.cluster.api, state, timeout=self.timeout or seconds):
            what = f"{self.name} has its new zone, but durability: zone is not in force yet"
            raise RaftctlError(what, causes=[late], hint=_FOLLOW)

    def _wait(
        self, done: Callable[[MemberFacts], bool], under_way: Until, seconds: float, progress: Callable[[str], None]
    ) -> None:
        name, command = self.name, f"`member {self.kind} {self.name}`"
        deadline, look = Deadline(self.timeout or seconds), Deadline(_LOOK_SECONDS)
        catch_up, left = CatchUp(deadline), 0
        for _ in deadline.tries():
            facts = self._newest()
            if facts is None or facts.raft.applied_index < self.index:
                continue
            if done(facts):
                return
            if not under_way(facts.state):
                seen = f"{name} has become the primary meanwhile" if facts.state.primary == name else ""
                raise self._not_achieved(f"{command} was cancelled", otherwise=seen)
            if look.has_passed:
                status = self.cluster.status(self.timeout and min(deadline.left, DECISION_SECONDS))
                catch_up.note(status, [None if name in (facts.state.leaving, *facts.state.retiring) else name])
                left = sum(backlog(row.mysql) for row in status.members if row.name == name and row.mysql)
                look.restart(_LOOK_SECONDS)
            behind = f" ({left} transactions behind)" if left else ""
            progress(f"waiting: {name}: {_doing(self.cluster, facts, name)}{behind}")
        raise RaftctlError(f"{command} has not finished after {deadline}; it continues in the background", hint=_FOLLOW)

    def _newest(self) -> MemberFacts | None:
        """Return the answer of the most up-to-date controller, None if none answers.

        A former member may still answer with an old state."""
        facts = self.facts().values()
        return max(facts, key=lambda f: (f.state.incarnation, f.raft.term, f.raft.applied_index), default=None)


def _doing(cluster: Cluster, newest: MemberFacts, name: str) -> str:
    """Describe the current step for the progress line."""
    state = newest.state
    if newest.held_back:
        return newest.held_back[0]
    if name == state.leaving:
        return "another member takes over as primary" if name == state.primary else "is leaving the cluster"
    member = state.members.get(name)
    if member is None:
        return "is not a member yet"
    try:
        note = cluster.ask(member, _ONE_LOOK_SECONDS).report.note
    except CallError as error:
        return f"its controller does not answer: {error}"
    if not member.vote and name not in state.retiring:
        return note or ("gives up its vote" if name in newest.raft.voters else "catches up")
    if name in newest.raft.learners:
        return note or "catches up with the Raft log"
    return note or "waits until it is allowed to acknowledge writes"
