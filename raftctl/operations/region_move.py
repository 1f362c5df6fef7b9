"""`raftctl switchover --zone` and `--region`: move the primary to a zone, or the whole cluster to a region.

A move consists of the requests of `config set`, `member set` and `switchover`. So the leader checks each step, no write
is lost, and the cluster works wherever the move stops. Everything here raises RaftctlError."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from functools import partial
from typing import Final

from raftctl.client.cluster import Cluster, requester
from raftctl.cluster.request_bodies import SetRequest, SettingsRequest, SwitchoverRequest
from raftctl.cluster.settings.defaults import chosen_by_a_move
from raftctl.cluster.settings.timers import asked_for
from raftctl.cluster.settings.zones import rank
from raftctl.cluster.state import CLUSTER_VERSION, ClusterState, Member, MemberRole, Settings
from raftctl.errors import RefusedError, UsageError
from raftctl.operations.requests import DECISION_SECONDS, MemberRequest, PrimaryChange
from raftctl.planner.disaster import region
from raftctl.planner.refusal import Reason
from raftctl.reports.facts import MemberFacts
from raftctl.runner.steps import Progress, Step
from raftctl.status.model import ClusterStatus
from raftctl.waiting import Deadline, Patience

STEP_SECONDS: Final = Patience(3600.0)
_REFUSED_SECONDS: Final = 60.0  # the last step's effects may keep the leader from accepting the next one
_POLL_SECONDS: Final = 0.5


def _look(cluster: Cluster, timeout: float | None) -> tuple[ClusterStatus, MemberFacts]:
    """Return the status, and what the leader knows."""
    now = cluster.require_quorum(timeout and min(timeout, DECISION_SECONDS))
    return now, cluster.api.fetch(cluster.in_order(now), "/v1/member", DECISION_SECONDS, MemberFacts)


def best_in_zone(cluster: Cluster, zone: str, timeout: float | None) -> str:
    """Return the best member of the zone to which the leader would switch over now."""
    now, facts = _look(cluster, timeout)
    state = facts.state
    names = [name for name in region.members_in(state.members.values(), [zone]) if name in state.data_members]
    if not names:
        hint = f"to move the data members and the votes there, see `{region.move_command([zone])} --dry-run`"
        raise RefusedError(f"the zone {zone} has no data member", reason=Reason.NO_TARGET, hint=hint)
    if state.primary in names:
        text = f"the primary, {state.primary}, is in the zone {zone} already"
        raise RefusedError(text, reason=Reason.ALREADY_PRIMARY, hint="to choose another member there, use --to")
    return _first_accepted(cluster, now, sorted(names, key=partial(rank, state)), timeout).target or ""


def _first_accepted(cluster: Cluster, now: ClusterStatus, names: Sequence[str], timeout: float | None) -> PrimaryChange:
    """Return the planned switchover to the first of `names` that can take over."""
    refusals = []
    for name in names:
        change = PrimaryChange(cluster, now, "switchover", SwitchoverRequest(target=name), timeout)
        try:
            change.plan()
        except RefusedError as error:
            refusals.append(error)
        else:
            return change
    text = f"cannot switch over to {' or '.join(names)}"
    raise RefusedError(text, reason=refusals[0].reason, causes=refusals, hint=refusals[0].hint)


class RegionMove:
    """One run: `prepare` returns the steps that are left. `timeout` is for each step."""

    def __init__(self, cluster: Cluster, progress: Progress, *, timeout: float | None) -> None:
        self._cluster, self._progress, self._timeout = cluster, progress, timeout
        self._status, facts = _look(cluster, timeout)
        self.before = facts.state
        self._voters = facts.raft.voters
        self.swap = region.Swap()

    def state(self) -> ClusterState:
        self._status, facts = _look(self._cluster, self._timeout)
        return facts.state

    def prepare(self, zones: Sequence[str], *, target: str = "", keep_async: Collection[str] = ()) -> list[Step]:
        """Check the cluster, and change nothing."""
        state = self.before
        inside = region.members_in(state.members.values(), zones)
        for name in keep_async:
            if name not in inside or state.members[name].role is not MemberRole.ASYNC:
                raise UsageError(f"{name} is no async member of this region", hint=f"omit --keep-async {name}")
        delayed = [row.name for row in self._status.members if row.mysql and row.mysql.delay_seconds]
        kept = [m for m in inside if m in (*keep_async, *delayed) and m not in (target, *state.data_members)]
        # An interrupted run may have left a member on its way.
        unsettled = {*state.retiring, *(set(state.voting_members) ^ set(self._voters))}
        unsettled |= set(state.joining) & set(state.data_members)
        promoted = [m for m in inside if m not in kept and (m in unsettled or not state.members[m].vote)]
        demoted = [m for m in state.members if m not in inside and (m in unsettled or state.members[m].vote)]
        data = [m for m in inside if m in (*promoted, *state.data_members) and state.members[m].mysql]
        candidates = self._candidates(data, zones, target)
        if promoted or demoted:
            self.swap = region.plan_swap(state, promoted=promoted, demoted=demoted)
        self._check(data)
        return self._steps(candidates)

    def _steps(self, candidates: list[str]) -> list[Step]:
        """Promote the new region's members, switch over to one of the `candidates`, and demote the others."""
        steps = [
            *(self._step_for(member) for member in self.swap.promoted),
            Step(
                partial(self._switch_over, candidates),
                "switching over",
                plan=[f"{' or '.join(candidates)} becomes the primary, by a switchover that loses no write"],
                is_done=lambda: self.state().primary in candidates,
            ),
            *(self._step_for(member) for member in self.swap.demoted),
        ]
        if settings := self.swap.settings:  # first, or `failover.prefer_zone` would take the primary back
            steps.insert(0, Step(partial(self._configure, settings), "changing the settings", plan=self.swap.changes))
        return steps

    def _candidates(self, data: Sequence[str], zones: Sequence[str], target: str) -> list[str]:
        """Return those of the future data members that may become the primary, the best first."""
        state = self.before
        names = [name for name in data if target in ("", name)]
        if not names:
            text = f"{target} would not be a data member" if target else "there would be no data member"
            hint = "name a zone with a replica that has no vote and no delay: see `raftctl member list`"
            raise RefusedError(f"{text} in {', '.join(zones)}", reason=Reason.NO_TARGET, hint=hint)
        return sorted(names, key=lambda name: (zones.index(state.members[name].zone), rank(state, name)))

    def _check(self, data: Collection[str]) -> None:
        """Refuse now what would stop the move halfway."""
        state, swap = self.before, self.swap
        if not state.engine.traits.uses_channel and len({*data, *state.data_members}) > region.GROUP_MEMBERS_MAX:
            text = f"during the move, the MySQL group would have more than {region.GROUP_MEMBERS_MAX} members"
            raise RefusedError(text, reason=Reason.NOT_SUPPORTED, hint="leave some out with --keep-async NAME")
        silent = {row.name for row in self._status.members if row.raft.state is None}
        for member in swap.demoted:
            if member.name in silent and member.name in state.data_members:
                text = f"{member.name} does not answer, so it cannot give up the role data"
                hint = f"start it. If it is lost for good, run `raftctl member remove {member.name}`"
                raise RefusedError(text, reason=Reason.NOT_REPORTING, hint=hint)
        for member in swap.promoted:
            try:
                self._request(member).plan()
            except RefusedError as error:
                if state.members[member.name].role is MemberRole.ASYNC:
                    error.add_note(f"to move without this member, add --keep-async {member.name}")
                raise

    def _configure(self, settings: Settings) -> None:
        state = self.before
        chosen = chosen_by_a_move(asked_for(state), settings) if state.cluster_version >= CLUSTER_VERSION else None
        body = SettingsRequest(by=requester(), replaces=state.settings_number, settings=settings, chosen=chosen)
        self._cluster.post(self._status, "/v1/settings", body, DECISION_SECONDS)

    def _step_for(self, member: Member) -> Step:
        return Step(partial(self._set, member), region.describe(member), plan=[region.describe(member)])

    def _request(self, member: Member) -> MemberRequest:
        body = SetRequest(name=member.name, role=member.role, vote=member.vote)
        return MemberRequest(self._cluster, self._status, "set", body, self._timeout)

    def _set(self, member: Member) -> None:
        name, request = member.name, self._request(member)

        def under_way(state: ClusterState) -> bool:
            return name in (*state.joining, *state.retiring)

        def done(state: ClusterState) -> bool:
            return name in state.members and state.members[name].role is member.role and not under_way(state)

        self._when_accepted(request.send)
        request.wait(done, under_way, STEP_SECONDS, self._progress)
        request.wait_for_vote(STEP_SECONDS, self._progress)

    def _switch_over(self, candidates: Sequence[str]) -> None:
        plan = partial(_first_accepted, self._cluster, self._status, candidates, self._timeout)
        self._when_accepted(plan).carry_out(self._progress)

    def _when_accepted[T](self, ask: Callable[[], T]) -> T:
        for _ in Deadline(self._timeout or _REFUSED_SECONDS).tries(_POLL_SECONDS):
            try:
                return ask()
            except RefusedError as error:
                refusal = error
                self._progress(f"waiting: {error}")
        raise refusal
