"""A run: draw kinds of action, give each a trial on a healthy cluster, and report."""

from __future__ import annotations

import contextlib
import dataclasses
import itertools
import json
import random
import re
import shlex
import time
import traceback
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, Final

from raftctl.mysql.connection.client import connect
from tests.chaos.administrator import access, files, statements, variables
from tests.chaos.administrator.rows import CREATE_TABLE, Ledger, MarkingWriter
from tests.chaos.administrator.scene import Kind
from tests.chaos.administrator.statement_table import SPARE_TABLES
from tests.chaos.administrator.trial import Bench, Outcome, Trial
from tests.chaos.outcome import root_of
from tests.support.cluster_logs import commands, files_below
from tests.support.stage import CALM, WAIT_SECONDS, Stage, connect_soon, start_stage
from tests.support.waiting import wait_until

PROGRAM: Final = "python -m tests.chaos.administrator"
VARIABLES_AT_ONCE: Final = 24
# One turn of the draw. Statements and files have the most kinds that need a trial of their own.
FAMILIES: Final = ("statement", "variable", "file", "account", "statement", "variable", "file", "port", "statement")
# Trials follow each other faster than the default cooldown allows, and other programs share the machine.
SETTINGS: Final = ("failover.cooldown=1s", *CALM)


@dataclasses.dataclass(frozen=True)
class Plan:
    """`only`: one trial for each of these kinds, with `seed` itself. `matching`: a regular expression for kinds."""

    seed: int
    minutes: float = 10.0
    engine: str = "semi-sync"
    settings: tuple[str, ...] = ()
    notice_seconds: float = 20.0  # more than the time between two rehearsals
    only: tuple[str, ...] = ()
    matching: str = ""
    whom: str = ""
    failure: str = ""
    observe: bool = False

    def replay(self, outcome: Outcome) -> str:
        words = ["--observe"] if self.observe else []
        words += ["--engine", self.engine, "--only", outcome.kind, "--seed", str(outcome.seed)]
        words += ["--whom", outcome.whom, "--failure", outcome.failure]
        words += [word for setting in self.settings for word in ("--set", setting)]
        if self.notice_seconds != Plan.notice_seconds:
            words += ["--notice", f"{self.notice_seconds:g}"]
        return f"{PROGRAM} {shlex.join(words)}"


def listed_kinds(engine: str) -> list[Kind]:
    """Return all kinds except the variables, which only a server knows."""
    kinds = [*statements.kinds(), *files.kinds(), *access.account_kinds(), *access.port_kinds()]
    return [kind for kind in kinds if kind.engine in ("", engine)]


def kind_named(name: str, engine: str) -> Kind | None:
    if re.fullmatch(rf"{variables.PREFIX}[\w.,]+", name):
        return variables.kind_of(name.removeprefix(variables.PREFIX).split(","))
    return next((kind for kind in listed_kinds(engine) if kind.name == name), None)


def drawn(plan: Plan, variable_names: Sequence[str]) -> Iterator[tuple[Kind, int]]:
    """Yield kinds and the seeds of their trials. No kind repeats before all of its family have had their turn."""
    draws = random.Random(plan.seed)
    names = [name for name in variable_names if re.search(plan.matching, variables.PREFIX + name)]
    listed = [kind for kind in listed_kinds(plan.engine) if re.search(plan.matching, kind.name)]

    def shuffled(family: str) -> list[Kind]:
        if family != "variable":
            kinds = [kind for kind in listed if kind.name.startswith(f"{family}:")]
            return draws.sample(kinds, len(kinds))
        order = draws.sample(names, len(names))
        return [variables.kind_of(order[at : at + VARIABLES_AT_ONCE]) for at in range(0, len(order), VARIABLES_AT_ONCE)]

    decks: dict[str, list[Kind]] = {}
    for family in itertools.cycle(FAMILIES) if names or listed else ():
        decks[family] = decks.get(family) or shuffled(family)
        if decks[family]:
            yield decks[family].pop(), draws.randrange(10**6)


class Run:
    def __init__(self, plan: Plan, directory: Path, tell: Callable[[str], None]) -> None:
        self._plan, self._directory, self._tell = plan, directory, tell
        self._queue: Iterator[tuple[Kind, int]] | None = None
        self._next: tuple[Kind, int] | None = None
        self.outcomes: list[Outcome] = []
        self.mysql = ""

    def run(self) -> None:
        deadline = time.monotonic() + 60 * self._plan.minutes

        def goes_on() -> bool:
            return self._next is not None and (bool(self._plan.only) or time.monotonic() < deadline)

        while self._queue is None or goes_on():
            with self._bench() as bench:
                if self._queue is None:
                    self._queue = self._draw(bench.stage)
                    self._next = next(self._queue, None)
                earlier: list[str] = []
                is_fit = True
                while is_fit and goes_on():
                    assert self._next
                    (kind, seed), self._next = self._next, next(self._queue, None)
                    is_fit = self._try(bench, kind, seed, tuple(earlier))
                    earlier.append(kind.name)

    @contextlib.contextmanager
    def _bench(self) -> Iterator[Bench]:
        with self._cluster((f"engine={self._plan.engine}", *SETTINGS, *self._plan.settings)) as stage:
            with connect_soon(stage) as conn:
                for statement in (CREATE_TABLE, *SPARE_TABLES):
                    conn.execute(statement)
            ledger = Ledger()
            with MarkingWriter(stage, ledger) as writer:
                wait_until(lambda: len(ledger.replicated) >= 10, what="the first rows", timeout=WAIT_SECONDS)
                yield Bench(stage, ledger, writer)

    def _cluster(self, settings: tuple[str, ...]) -> contextlib.AbstractContextManager[Stage]:
        return start_stage(settings=settings)

    def _trial(self, bench: Bench, kind: Kind, seed: int) -> Trial:
        return Trial(bench, kind, seed, whom=self._plan.whom, failure=self._plan.failure)

    def _draw(self, stage: Stage) -> Iterator[tuple[Kind, int]]:
        plan = self._plan
        with connect(root_of(stage, stage.healthy_primary()), connect_timeout=10.0) as conn:
            self.mysql, names = conn.scalar("SELECT VERSION()"), variables.dynamic_variables(conn)
        self._tell(f"MySQL {self.mysql}: {len(names)} variables and {len(listed_kinds(plan.engine))} other kinds")
        if plan.only:
            return iter([(kind, plan.seed) for name in plan.only if (kind := kind_named(name, plan.engine))])
        return drawn(plan, names)

    def _try(self, bench: Bench, kind: Kind, seed: int, earlier: tuple[str, ...]) -> bool:
        """Run one trial. Returns whether the cluster is fit for another."""
        began = time.monotonic()
        trial = self._trial(bench, kind, seed)
        outcome = trial.outcome
        outcome.after, outcome.replay = earlier, self._plan.replay(outcome)
        with contextlib.closing(trial):
            try:
                trial.run(self._plan.notice_seconds)
                is_fit = trial.tidy_up()
            except Exception:  # noqa: BLE001 (it is reported, and the other trials still run)
                outcome.error, is_fit = traceback.format_exc(), False
            outcome.seconds = round(time.monotonic() - began, 1)
            self.outcomes.append(outcome)
            if outcome.violations or outcome.error or outcome.steps:
                self._keep_logs(bench.stage, outcome)
        self._tell(f"{kind.name} on {outcome.whom}, {outcome.failure}: {_verdict(outcome)} ({outcome.seconds:.0f} s)")
        (self._directory / "result.json").write_text(json.dumps(self.result(), indent=1))
        return is_fit

    def _keep_logs(self, stage: Stage, outcome: Outcome) -> None:
        directory = self._directory / f"{len(self.outcomes):03d}-{re.sub(r'[^a-z0-9_]+', '-', outcome.kind)[:60]}"
        outcome.logs = str(directory)
        readers = {
            "story.txt": lambda: "\n".join([outcome.replay, *outcome.story, outcome.error]),
            "status.json": lambda: stage.raftctl("status", "-o", "json").stdout,
            **commands(stage.sandbox.inventory),
            **files_below(stage.sandbox.directory),
        }
        for name, read in readers.items():
            (directory / name).parent.mkdir(parents=True, exist_ok=True)
            with contextlib.suppress(Exception):  # one log that cannot be read must not cost the others
                (directory / name).write_text(read())

    def result(self) -> dict[str, Any]:
        return {
            "plan": dataclasses.asdict(self._plan),
            "mysql": self.mysql,
            "tried": tried_kinds(self.outcomes),
            "refused": sorted({one.kind for one in self.outcomes if one.refused}),
            "failed": [
                {"kind": one.kind, "promise": found.promise, "text": found.text, "replay": one.replay, "logs": one.logs}
                for one in self.outcomes
                for found in one.violations
            ],
            "trials": [dataclasses.asdict(one) for one in self.outcomes],
        }


def tried_kinds(outcomes: Sequence[Outcome]) -> list[str]:
    """Return the kinds that took effect and were judged. Each variable counts as a kind."""
    tried: set[str] = set()
    for outcome in outcomes:
        if not outcome.refused and not outcome.error:
            family, _, names = outcome.kind.partition(":")
            tried |= {f"{family}:{name}" for name in names.split(",")} - set(outcome.without_effect)
    return sorted(tried)


def _verdict(outcome: Outcome) -> str:
    if outcome.error:
        return f"THE TEST FAILED: {outcome.error.splitlines()[-1]}"
    if outcome.violations:
        return "VIOLATES " + ", ".join(found.promise for found in outcome.violations)
    return f"refused: {outcome.refused}" if outcome.refused else "ok"


def summary(outcomes: Sequence[Outcome]) -> str:
    tried = tried_kinds(outcomes)
    families = ", ".join(
        f"{family} {len(list(kinds))}" for family, kinds in itertools.groupby(tried, lambda one: one.partition(":")[0])
    )
    failed = [one for one in outcomes if one.violations or one.error]
    refused = sum(bool(one.refused) for one in outcomes)
    lines = [f"{len(outcomes)} trials, {refused} refused, {len(failed)} failed; {len(tried)} kinds tried: {families}"]
    for one in failed:
        lines += ["", f"{one.kind} on {one.whom}, {one.failure}: {_verdict(one)}"]
        lines += [f"  {found.promise}: {found.text}" for found in one.violations]
        lines += [f"  replay: {one.replay}", f"  logs: {one.logs}"]
    return "\n".join(lines)
