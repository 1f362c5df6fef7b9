"""Map each replication engine (semi-sync or Group Replication) to its rules."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final, Protocol

from raftctl.cluster.commands import BeginFailover, BeginSwitchover
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState, Engine
from raftctl.planner import group, semi_sync
from raftctl.planner.disaster.forced import ForceRules
from raftctl.planner.members.membership import Membership
from raftctl.planner.plans import Compare, LocalContext, LocalPlan, Start, Verdict, Wait
from raftctl.planner.prediction.explanation import Explanation
from raftctl.planner.refusal import Refusal
from raftctl.planner.view import ClusterView
from raftctl.reports.facts import MySQLState
from raftctl.reports.observation import MySQLObservation


class MysqldRules(Protocol):
    """The rules by which a controller manages its own mysqld and reports on it."""

    needs_lease: bool

    def decide_local(
        self, state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext
    ) -> LocalPlan: ...

    def describe(self, state: ClusterState, me: str, seen: MySQLObservation) -> MySQLState: ...

    def holdings(self, seen: MySQLObservation) -> GTIDSet | None: ...

    def promised_epoch(self, state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> int: ...

    def proven_acks(
        self, state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext
    ) -> int | None: ...


class EngineRules(MysqldRules, ForceRules, Protocol):
    """The interface of a replication engine. Packages `semi_sync` and `group` implement it."""

    checks_start: bool  # `decide_start` needs a state that a majority has confirmed

    @property
    def membership_rules(self) -> Membership: ...

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict: ...

    def decide_start(
        self, state: ClusterState, me: str, view: ClusterView, *, waited: float
    ) -> Start | Wait | Compare: ...

    def request_switchover(
        self, state: ClusterState, view: ClusterView, *, target: str = "", by: str
    ) -> BeginSwitchover | list[Refusal]: ...

    def request_failover(
        self,
        state: ClusterState,
        view: ClusterView,
        *,
        target: str = "",
        by: str,
        accepts_loss: bool = False,
        even_if_healthy: bool = False,
    ) -> BeginFailover | BeginSwitchover | list[Refusal]: ...

    def steps_of_change(self, state: ClusterState, change: BeginSwitchover | BeginFailover) -> tuple[str, ...]: ...

    def explain_loss(
        self, state: ClusterState, view: ClusterView, member: str, *, leader: str
    ) -> Explanation | list[Refusal]: ...

    def explain_losses(self, state: ClusterState, view: ClusterView, lost: tuple[str, ...]) -> Explanation: ...

    def detection_seconds(self, state: ClusterState, view: ClusterView, /) -> float:
        """Return the time from the silence of the primary's host until another member may take over."""

    def awaited_appliers(self, state: ClusterState, view: ClusterView, loss: Explanation, /) -> Collection[str]:
        """Return the members whose backlog delays the first write after this loss."""

    def should_survive(self, state: ClusterState, name: str, *, voters: int) -> bool:
        """Whether the configuration promises that writes survive the loss of `name`, if all others are well."""

    def successors(self, state: ClusterState, view: ClusterView) -> Collection[str]: ...


_RULES: Final[Mapping[Engine, EngineRules]] = {Engine.SEMI_SYNC: semi_sync, Engine.GROUP: group}


def rules_for(engine: Engine) -> EngineRules:
    return _RULES[engine]
