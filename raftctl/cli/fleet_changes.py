"""Change several clusters, one after the other.

All are planned at once, so that dead sites cost their timeout only once. A cluster that cannot be planned has failed,
and is not changed. Nothing is stored: a command can be repeated because each cluster's change can."""

from __future__ import annotations

import dataclasses
import enum
import sys
from collections.abc import Callable, Sequence
from typing import NamedTuple

from raftctl.cli.app import Output
from raftctl.cli.confirmation import approved, say_plan, show_plan, warn
from raftctl.cli.fleet import advising, ask_each, failure_of, require_all, say_failure
from raftctl.cli.options import Options, telling_warnings_of
from raftctl.cli.views import render
from raftctl.errors import RaftctlError
from raftctl.waiting import ANSWER_SECONDS, Patience
lazy from raftctl.client.fleet_queries import ClusterAnswer


class Plan(NamedTuple):
    """One cluster's steps; none if there is nothing to do.

    `if_idle`: replaces `Change.carry_out` if there are no steps. A new plan might have some that nobody has seen."""

    steps: Sequence[str]
    warnings: Sequence[str] = ()
    if_idle: Callable[[], object] | None = None


@dataclasses.dataclass(frozen=True)
class Change:
    """A command's work on one cluster. Both functions raise RaftctlError.

    `plan` prints nothing, because it runs beside the others. `carry_out` prints the result, as for a single cluster.
    `question`: for the confirmation; None if there is none. `plan_seconds`: None if the plan only asks controllers.
    `skips_unplanned`: `stops_at_failure` does not count a cluster that cannot be planned, such as one at a dead site.
    `way_on`: the advice for the clusters that are not done, if the same command would repeat the work on the others."""

    plan: Callable[[Options], Plan]
    carry_out: Callable[[Options], object]
    question: str | None = None
    stops_at_failure: bool = False
    plan_seconds: float | None = None
    skips_unplanned: bool = False
    way_on: Callable[[Sequence[str]], str] = lambda _names: "run the same command again"

    def stops_at(self, plan: ClusterAnswer[Plan]) -> bool:
        """Whether a failure of the cluster with this plan ends the command."""
        return self.stops_at_failure and not (self.skips_unplanned and plan.error)


class State(enum.StrEnum):
    DONE = "done"
    FAILED = "failed"
    NOT_TRIED = "not-tried"


def change_in_turn(each: Sequence[Options], change: Change, *, dry_run: bool, yes: bool) -> None:
    """Show the plan, ask once, and change the clusters. Raises RaftctlError at the end if one has failed."""
    output, timeout = each[0].output, each[0].timeout
    seconds = change.plan_seconds or Patience(2 * timeout if timeout else ANSWER_SECONDS)  # a plan takes several calls
    plans = ask_each(each, change.plan, seconds)
    lines = [line for one, plan in zip(each, plans, strict=True) for line in _lines(one, plan, change)]
    if dry_run:
        show_plan(lines, output)
        require_all(each, [plan.error for plan in plans], hint="nothing was changed. Each error above says what to do")
        return
    if change.question and not yes and any(plan.answer and plan.answer.steps for plan in plans):
        approved(change.question, lines, output, yes=False)
    else:
        say_plan(lines, output)
    _carry_out(each, plans, change)


def _lines(one: Options, plan: ClusterAnswer[Plan], change: Change) -> list[str]:
    """Return the cluster's lines of the plan, and print its warnings."""
    if plan.answer is None:
        what = "the command stops here" if change.stops_at(plan) else "left out"
        return [f"{one.cluster}: {what}: {plan.error.what if plan.error else ''}"]
    with advising(one):
        for text in plan.answer.warnings:
            warn(f"{one.cluster}: {text}")
    return [f"{one.cluster}: {step}" for step in plan.answer.steps or ["nothing to do"]]


def _carry_out(each: Sequence[Options], plans: Sequence[ClusterAnswer[Plan]], change: Change) -> None:
    results = [{"cluster": one.cluster, "state": State.NOT_TRIED, "error": None} for one in each]
    failures: dict[str, RaftctlError] = {}
    for number, (one, plan, result) in enumerate(zip(each, plans, results, strict=True), start=1):
        render.line(f"[{number}/{len(each)}] {one.cluster}", "bold", file=sys.stderr)
        with render.taken_documents() as fields:
            error = plan.error or _error_of(one, plan.answer, change)
        result |= {**fields, "state": State.FAILED if error else State.DONE, "error": str(error) if error else None}
        if error:
            say_failure(one, error)
            failures[str(one.cluster)] = error
            if change.stops_at(plan):
                break
    if each[0].output is not Output.TABLE:
        render.emit(results, each[0].output)
    if failures:
        states = {state: [str(one["cluster"]) for one in results if one["state"] is state] for state in State}
        hint = f"fix that, and {change.way_on([*failures, *states[State.NOT_TRIED]])}"
        end = failure_of(failures, len(each), hint=hint, has_changed=bool(states[State.DONE]))
        if states[State.NOT_TRIED]:
            end.add_note(f"not tried: {', '.join(states[State.NOT_TRIED])}")
        raise end


def _error_of(one: Options, plan: Plan | None, change: Change) -> RaftctlError | None:
    try:
        with advising(one):
            if plan and plan.if_idle and not plan.steps:
                plan.if_idle()
            else:
                with telling_warnings_of(one):
                    change.carry_out(one)
    except RaftctlError as error:
        return error
    return None
