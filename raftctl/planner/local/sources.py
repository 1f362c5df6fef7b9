"""Rule R22: only an open primary follows an outside source. For both engines; times are monotonic seconds.

A source's applier is a writer that super_read_only does not stop. So it starts last, as an opening action, and ends
first. Its transactions keep their GTIDs: what a failover cuts comes again, and nothing is applied twice.
A channel goes only when its backlog, which it has received and not applied, is executed, kept or at the source
(rule R15)."""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator, Mapping
from itertools import takewhile
from typing import Final

from msgspec.structs import replace

from raftctl.backoff import Backoff
from raftctl.cluster.rules.sources import source_with
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.local import actions as do
from raftctl.planner.local.pacing import closes
from raftctl.planner.plans import Commits, Data, LocalContext, LocalPlan
from raftctl.planner.semi_sync.replica import READING_ERRORS
from raftctl.reports.facts import MemberReport
from raftctl.reports.observation import MySQLObservation, SourceChannel

RETRY_SECONDS: Final = 4.0
RETRY_SECONDS_MAX: Final = 60.0
# Semi-sync has one state for all of a server's receivers, and a group refuses a member on which a channel runs.
_AFTER_THE_END: Final = (do.SetAcknowledging, do.JoinGroup, do.FoundGroup, do.Rebuild)


class Following:
    """Adds the sources' channels to an engine's plan. What fails is repeated at its own pace, and delays nothing."""

    def __init__(self, me: str) -> None:
        self._me = me
        self._starts: dict[str, Backoff] = {}
        self._recorded_at = self._forgot_at = -math.inf

    def begins(self, action: do.Action, now: float) -> None:
        match action:
            case do.FollowSource(channel):
                pauses = self._starts.setdefault(channel, Backoff(RETRY_SECONDS, RETRY_SECONDS_MAX))
                if now > pauses.not_before + RETRY_SECONDS_MAX:
                    pauses.reset()
                pauses.failed(now)
            case do.ForgetChannels():
                self._forgot_at = now
            case do.RecordCopy():
                self._recorded_at = now

    def amend(
        self,
        plan: LocalPlan,
        state: ClusterState,
        seen: MySQLObservation,
        context: LocalContext,
        heard: Mapping[str, MemberReport],
        now: float,
    ) -> LocalPlan:
        if _lacks_copy(state, seen, context) and now - self._recorded_at >= RETRY_SECONDS:
            # The rest of the plan has compared an incomplete GTID set, and may be a needless rebuild.
            plan = LocalPlan((*takewhile(closes, plan.actions), do.RecordCopy(state.copied_gtids)), note=plan.note)
        allowed = allowed_channels(state, self._me, seen, context)
        self._starts = {name: pauses for name, pauses in self._starts.items() if name in allowed}
        actions = plan.actions
        if any(channel.runs and channel.name not in allowed for channel in seen.sources):
            actions = tuple(takewhile(lambda action: not isinstance(action, _AFTER_THE_END), actions))
            first = tuple(takewhile(lambda action: isinstance(action, do.Fence | do.RaiseAcks), actions))
            actions = (*first, do.EndChannels(keep=allowed), *actions[len(first) :])
        elif do.BecomePrimary() in actions and _still_follows(heard.get(state.previous_primary)):
            actions = actions[: actions.index(do.BecomePrimary())]  # MySQL would refuse it
        elif state.phase is Phase.STEADY and context.authority.is_confirmed:
            actions += tuple(self._keep(state, seen, context, allowed, now))
        return plan if actions == plan.actions else replace(plan, actions=actions)

    def _keep(
        self, state: ClusterState, seen: MySQLObservation, context: LocalContext, allowed: Collection[str], now: float
    ) -> Iterator[do.Action]:
        left = tuple(channel.name for channel in seen.sources if self._is_over(channel, state, seen, context))
        if left and now - self._forgot_at >= RETRY_SECONDS:
            yield do.ForgetChannels(left)
        if seen.semi_sync.replica_enabled or seen.channel is not None or context.commits is not Commits.FLOWING:
            return  # with the flag of its time as a replica, it would acknowledge to the source
        if not state.copied_gtids <= seen.gtid_executed:
            return
        for name in allowed:
            found = next((channel for channel in seen.sources if channel.name == name), None)
            is_due = name not in self._starts or self._starts[name].is_due(now)
            if is_due and name not in context.unchecked_sources and not (found and found.is_started):
                is_spent = found is not None and _is_spent(found, seen, context)
                may_connect = found is None or not _lacks_pin(state, found) or (is_spent and not found.runs)
                answers = may_connect and name in context.answering_sources
                yield from _start(name, found, answers=answers, is_spent=is_spent)

    def _is_over(
        self, channel: SourceChannel, state: ClusterState, seen: MySQLObservation, context: LocalContext
    ) -> bool:
        """A former primary leaves even a kept backlog in its channel, and applies it if it gets the role back."""
        if source_with(state, channel.name) is None:
            return channel.received <= seen.gtid_executed | context.kept_backlog
        return state.primary != self._me and channel.received <= seen.gtid_executed


def _lacks_pin(state: ClusterState, channel: SourceChannel) -> bool:
    """Whether the channel is older than its source's authorities. It is made again when its backlog is applied."""
    source = source_with(state, channel.name)
    return not channel.verifies and source is not None and bool(source.login.authorities)


def _is_spent(channel: SourceChannel, seen: MySQLObservation, context: LocalContext) -> bool:
    """Whether a followed channel has nothing to apply. A kept copy does not count: only a person can apply that."""
    return channel.received <= seen.gtid_executed | context.spare_backlog


def _start(name: str, found: SourceChannel | None, *, answers: bool, is_spent: bool) -> Iterator[do.Action]:
    """The relay log of a channel that has ended may be torn, so it goes if it can. Else its backlog is applied.

    MySQL stops a receiver for good if the source's history does not fit. A retry would succeed once the source has
    used the same GTIDs for other rows, so there is none (rule R23)."""
    is_refused = found is not None and found.receiver_error_code in READING_ERRORS
    if answers and not is_refused:
        if found is not None and not found.runs and is_spent:
            yield do.ForgetChannels((name,))
        yield do.FollowSource(name)
    elif found is not None and not found.applies and not is_spent:
        yield do.FollowSource(name, receives=False)


def allowed_channels(state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> tuple[str, ...]:
    """Return the channels that may run on this mysqld.

    A restarted controller may know only an old state. It leaves a writable server to the lease and the failsafe."""
    if not seen.writable or (seen.group is not None and not seen.group.is_primary):
        return ()
    if not context.authority.is_confirmed:
        return tuple(channel.name for channel in seen.sources)
    sources = state.sources.values() if state.primary == me else ()
    ending = [one.name for one in seen.sources if one.runs and _lacks_pin(state, one) and _is_spent(one, seen, context)]
    return tuple(one.channel for one in sources if one.is_loaded_in(seen.gtid_executed) and one.channel not in ending)


def _lacks_copy(state: ClusterState, seen: MySQLObservation, context: LocalContext) -> bool:
    """A server without data must go on looking empty, so that it is rebuilt."""
    has_data = context.data is Data.WHOLE and bool(seen.gtid_executed) and not context.lost
    return has_data and context.authority.is_confirmed and not state.copied_gtids <= seen.gtid_executed


def _still_follows(report: MemberReport | None) -> bool:
    seen = report.observation if report else None
    return seen is not None and any(channel.runs for channel in seen.sources)
