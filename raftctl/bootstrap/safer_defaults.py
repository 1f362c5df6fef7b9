"""Move a running cluster to defaults that are safer than those with which it began.

This is the only change of the settings that `bootstrap` makes, after the cluster version has risen."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping
from functools import partial
from typing import Final

import msgspec
from msgspec.structs import replace

from raftctl.bootstrap import flushers, formation
from raftctl.bootstrap.checks.finding import Finding, warning
from raftctl.client import stand_ins
from raftctl.client.api import ApiClient
from raftctl.client.waiting import FIRST_CALL_SECONDS, wait_for_member
from raftctl.cluster.request_bodies import SettingsRequest
from raftctl.cluster.settings.defaults import USUAL
from raftctl.cluster.settings.durability import needs_choice
from raftctl.cluster.settings.timers import asked_for
from raftctl.cluster.state import ClusterState, HistoryEntry, Member
from raftctl.errors import NoQuorumError
from raftctl.inventory.load import changeable
from raftctl.inventory.model import ClusterInventory
from raftctl.migrations.log.edge import chosen_before_rise, has_risen
from raftctl.reports.facts import MemberFacts, MemberReport
from raftctl.runner.steps import Step
from raftctl.status.catalogue import IssueCode
from raftctl.status.model import ClusterStatus
from raftctl.waiting import ANSWER_SECONDS, Deadline

# A controller that has just restarted reports its flusher a moment later, and a flusher's trouble after 10 s.
SETTLE_SECONDS: Final = 20.0


class Ranking(msgspec.Struct, frozen=True):
    """A setting whose default has become safer. `key`: as in the inventory. `values`: from the weakest to the safest.

    The default itself stands in `Settings`. `suits`: whether this layout gets it.
    `lacks`, `waits_for`: what the cluster still needs for the safer value, "" if nothing. They read its status and the
    members' own reports."""

    key: str
    values: tuple[str, ...]
    lacks: Callable[[ClusterStatus], str] = lambda _status: ""
    suits: Callable[[ClusterState], bool] = lambda _state: True
    waits_for: Callable[[ClusterState, Mapping[str, MemberReport]], str] | None = None


def why_no_stand_in(state: ClusterState, reports: Mapping[str, MemberReport]) -> str:
    """Return why `strict` could stop the writes of a cluster that depends on a witness, "" if it could not."""
    if not needs_choice(state, counts_witnesses=False):
        return ""
    if silent := [name for name in state.data_members if name not in reports]:
        return f"{silent[0]} does not answer"
    strict = replace(state, settings=replace(state.settings, durability_policy="strict"))
    troubles = {name: why for name, why in stand_ins.troubles(strict, reports).items() if why}
    able = replace(state, members={name: member for name, member in state.members.items() if name not in troubles})
    return "; ".join(dict.fromkeys(troubles.values())) if needs_choice(able) else ""


RANKINGS: Final[tuple[Ranking, ...]] = (
    Ranking("acknowledge_from", ("memory", "disk"), flushers.why_not_all_work),
    Ranking(
        "durability_policy",
        ("available", "strict"),
        suits=lambda state: not needs_choice(state),
        waits_for=why_no_stand_in,
    ),
    Ranking("group.exit_state_action", ("READ_ONLY", "OFFLINE_MODE")),
    Ranking("group.consistency", ("EVENTUAL", "BEFORE_ON_PRIMARY_FAILOVER")),
)


class Move(msgspec.Struct, frozen=True):
    """`field`: of `Settings`. `is_certain`: the cluster knows that nobody has set the `old` value."""

    ranking: Ranking
    field: str
    old: str
    new: str
    is_certain: bool

    def __str__(self) -> str:
        key = self.ranking.key
        doubt = "" if self.is_certain else f"The history is too short to tell whether somebody chose {self.old}. "
        keep = f"To keep {self.old}, write it into the inventory"
        return f"{key}: {self.old} -> {self.new}, the safer default, if the cluster is healthy. {doubt}{keep}"


def moves(state: ClusterState, named: Mapping[str, object], rankings: Collection[Ranking]) -> list[Move]:
    """Return the defaults that the cluster should take. `named`: the inventory's values, by field of `Settings`."""
    fields, found = changeable(state.engine), []
    for ranking in (one for one in rankings if one.key in fields and one.suits(state)):
        field = fields[ranking.key]
        old, new = getattr(state.settings, field), getattr(USUAL, field)
        is_safer = {old, new} <= set(ranking.values) and ranking.values.index(new) > ranking.values.index(old)
        if is_safer and named.get(field, new) == new and field not in state.chosen.names:
            found.append(Move(ranking, field, old, new, state.chosen.is_complete))
    return found


def why_not_now(move: Move, state: ClusterState, named: Mapping[str, object], status: ClusterStatus) -> str:
    """Return what keeps the cluster from a planned `move`, "" if nothing does."""
    if not has_risen(state):
        return "the cluster version has not risen"
    if (move.old, move.new) not in [(one.old, one.new) for one in moves(state, named, [move.ranking])]:
        return "the settings or members have changed since the plan"
    if any(issue.code is not IssueCode.SINGLE_POINT_OF_FAILURE for issue in status.availability_issues):
        return "the cluster is not healthy"
    return move.ranking.lacks(status)


class SaferDefaults(msgspec.Struct, frozen=True):
    """`changed`, `warnings`: those of bootstrap's report. A move that must wait goes from the first to the second."""

    cluster: ClusterInventory
    api: ApiClient
    members: Mapping[str, Member]
    by: str
    timeout: float
    changed: list[str]
    warnings: list[Finding]

    def steps(self, state: ClusterState) -> Iterator[Step]:
        """`state`: before this run, whose earlier steps may raise the version. Only what is planned here is moved."""
        if not has_risen(state) and moves(state, self.cluster.named_settings, RANKINGS):
            state = replace(state, chosen=chosen_before_rise(state, self._history()))
        for move in moves(state, self.cluster.named_settings, RANKINGS):
            yield Step(partial(self._move, move), f"setting {move.ranking.key} to {move.new}", plan=[str(move)])

    def _history(self) -> list[HistoryEntry]:
        try:
            return self.api.fetch(self.members, "/v1/history", FIRST_CALL_SECONDS, list[HistoryEntry])
        except NoQuorumError:
            return []  # then the plan says that it cannot tell

    def _awaited(self, move: Move) -> str:
        return move.ranking.waits_for(*stand_ins.ask(self.api, self.members)) if move.ranking.waits_for else ""

    def _move(self, move: Move) -> None:
        for _ in Deadline(min(self.timeout, SETTLE_SECONDS)).gentle_tries():
            state = formation.wait_for_leader(self.api, self.members, timeout=self.timeout).state
            status = formation.read_status(self.api, self.members)
            if not (why := why_not_now(move, state, self.cluster.named_settings, status) or self._awaited(move)):
                break
        else:
            self.changed.remove(str(move))
            what = f"{move.ranking.key} has not moved to its default, {move.new}: {why}"
            self.warnings.append(warning(self.cluster.name, "settings", what, "run `raftctl bootstrap` again later"))
            return
        settings = replace(asked_for(state), **{move.field: move.new})
        body = SettingsRequest(by=self.by, replaces=state.settings_number, settings=settings, chosen=())
        self.api.post(self.members, "/v1/settings", body, self.timeout)

        def lacks_it(facts: MemberFacts) -> str:
            return "" if facts.state.settings_number > state.settings_number else "it has the earlier settings"

        for member in self.members.values():  # so that the next step gets one answer from all of them
            wait_for_member(self.api, member, timeout=ANSWER_SECONDS, problem=lacks_it)
