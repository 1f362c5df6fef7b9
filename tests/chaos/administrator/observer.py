"""The observer: cause a fault, hold `status` against a client's view while it lasts, and then follow the advice."""

from __future__ import annotations

import contextlib
import dataclasses
import itertools
import random
import re
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from raftctl.cluster.state import HistoryEntry
from raftctl.status.history import changes_in
from tests.chaos.administrator.faults import READER, faults_of
from tests.chaos.administrator.looking import RECEIVER_SETTING, receivers, take_look
from tests.chaos.administrator.person import Step, demands_restart, heal
from tests.chaos.administrator.promises import Problem, Promise, Violation, check_advice, check_attempts, check_rows
from tests.chaos.administrator.run import Plan, Run
from tests.chaos.administrator.scene import Fault, Kind, Scene
from tests.chaos.administrator.trial import FAILURES, RESUME_SECONDS, Bench, ClusterTerminal, Trial
from tests.chaos.claims import LAG_LIMIT_SECONDS, NOTICE_SECONDS, Look, check_looks, is_settled, owes_writes
from tests.support.faults.name_service import NameService, stage_with_names
from tests.support.mysql_series import NEW, OLD, old_series
from tests.support.programs.receivers import Webhook
from tests.support.stage import Stage, start_stage

NO_FAILURE: Final = "none"
FAILURE_SHARE: Final = 0.25  # of the trials, which end with the failure that "OK" promises to survive
LOOK_SECONDS: Final = 2.5
SHORT_FAULT_SECONDS: Final = (5.0, 25.0)
IDLE_SECONDS: Final = NOTICE_SECONDS + LAG_LIMIT_SECONDS
RETURN_SECONDS: Final = 45.0  # after a short fault, the person leaves the cluster alone for so long
EFFECT_SECONDS: Final = 45.0  # a fault that shows no harm for so long has none
WELL_SECONDS: Final = 5.0
HOLD_SECONDS_MAX: Final = 240.0


class ObservedTrial(Trial):
    """One fault. The observer looks from its start until the cluster is well again."""

    def __init__(self, bench: Bench, fault: Fault, seed: int, hooks: Sequence[Webhook], plan: Plan) -> None:
        draws = random.Random(f"{seed}/failure")
        fails = draws.random() < FAILURE_SHARE and not fault.needs_old_series  # 8.0 cannot follow a newer primary
        failure = plan.failure or (draws.choice(FAILURES) if fails else NO_FAILURE)
        super().__init__(bench, fault, seed, whom=plan.whom, failure=failure)
        self._fault, self._hooks = fault, hooks
        self._looks: list[Look] = []
        self._status = self._told = ""
        self._is_healed = False

    def run(self, notice_seconds: float) -> None:
        """Each claim has its own time to come true, so `notice_seconds` does not matter here."""
        self._bench.writer.is_idle = self._fault.is_idle
        epoch = self._stage.wait_healthy().epoch
        if (scene := self._act()) is None:
            return
        if self._fault.is_short:
            self._outlast(scene)
        else:
            self._hold()
        self._await_writes()
        found = self._repair(scene)
        if self._fault.is_orderly:
            found += failovers_after(epoch, self._stage.history())
        if self._is_healed and self.outcome.failure != NO_FAILURE:
            found += self._prove_tolerance(scene)
        self.outcome.notified = sorted({code for look in self._looks for code in look.notified})
        self.outcome.violations = [*check_looks(self._looks), *found, *check_rows(self._rows())]

    def look(self) -> Look:
        look, self._status = take_look(self._bench, self._hooks, self._began)
        look = replace(look, are_writes_barred=self._fault.bars_writes)
        self._looks.append(look)
        told = f"{look}; writes: {look.headline or '-'}; notified: {', '.join(sorted(look.notified)) or '-'}"
        if (kind := re.sub(r"[\d.]+ ", "", told)) != self._told:  # a new number alone is no news
            self._told = kind
            self.say("\n    ".join([told, *map(str, look.problems)]))
        return look

    def _watch(self, seconds: float, is_over: Callable[[], bool] = lambda: False) -> None:
        end = time.monotonic() + seconds
        while (began := time.monotonic()) < end:
            self.look()
            if is_over():
                return
            time.sleep(max(began + LOOK_SECONDS - time.monotonic(), 0.0))

    def _well_seconds(self) -> float:
        well = list(itertools.takewhile(lambda look: look.is_well, reversed(self._looks)))
        return well[0].at - well[-1].at if well else 0.0

    def _outlast(self, scene: Scene) -> None:
        self._watch(IDLE_SECONDS if self._fault.is_idle else scene.draws("seconds").uniform(*SHORT_FAULT_SECONDS))
        self._await_writes()
        self._bench.writer.is_idle = False
        scene.undo()
        self.say("the fault has ended")
        if self._fault.acts_late:
            self._watch(NOTICE_SECONDS)
        self._watch(RETURN_SECONDS, lambda: self._looks[-1].is_well)

    def _await_writes(self) -> None:
        """Neither the end of the fault nor the person may bring writes back that raftctl owes by itself."""
        if owes_writes(self._looks):
            self._watch(HOLD_SECONDS_MAX, lambda: not owes_writes(self._looks))

    def _hold(self) -> None:
        """Leave the fault alone until the claims are settled, or until raftctl has overcome it."""

        def is_over() -> bool:
            was_harmed = any(look.harm for look in self._looks)
            return is_settled(self._looks) or self._well_seconds() >= (WELL_SECONDS if was_harmed else EFFECT_SECONDS)

        self._watch(HOLD_SECONDS_MAX, is_over)
        if all(look.is_well for look in self._looks):
            self.outcome.without_effect = [self._fault.name]

    def _repair(self, scene: Scene) -> list[Violation]:
        terminal = _ObservedTerminal(scene, self.look)
        healing = heal(terminal)
        self._is_healed = healing.healed
        self.outcome.steps += healing.steps
        self.say("the cluster is well" if healing.healed else f"the person gives up:\n{self._status}")
        return [*check_attempts(terminal.attempts), *check_advice(healing)]

    def _prove_tolerance(self, scene: Scene) -> list[Violation]:
        """Cause the failure as soon as `check` is OK again: that is when the claim is most likely to be premature."""
        before, victim = self._looks[-1].check, self._stage.status().primary or scene.primary
        resumed = self._fail(victim, RESUME_SECONDS)
        self.outcome.check_before, self.outcome.resumed = before.line, resumed
        self._bring_back(scene, victim)
        self._watch(RETURN_SECONDS, lambda: self._looks[-1].is_well)
        text = f"writes did not resume in {RESUME_SECONDS:g} s when the primary failed after: {before.line}"
        return [*([] if resumed else [Violation(Promise.OK_IS_TRUE, text)]), *self._repair(scene)]

    def _has_left_harm(self) -> bool:
        """A false claim does not spoil a cluster that has become well."""
        return not self._is_healed

    def _targets(self, primary: str) -> list[str]:
        members = self._stage.sandbox.layout.members
        readers = [member.name for member in members if not member.vote]
        replicas = [member.name for member in members if member.vote and member.name != primary]
        one = replicas[int(self._pick * len(replicas))]
        whom = {"primary": [primary], "replica": [one], "replicas": replicas, "all": [*replicas, primary]}
        return (whom | {READER: readers})[self.outcome.whom]


class _ObservedTerminal(ClusterTerminal):
    """Each time the person asks, the observer looks too. The person is content only when the clients are."""

    command_seconds = 180.0  # here a command must end, because its exit code is judged

    def __init__(self, scene: Scene, look: Callable[[], Look]) -> None:
        super().__init__(scene)
        self._look = look
        self._problems: Sequence[Problem] = ()

    def is_ok(self) -> bool:
        look = self._look()
        self._problems = look.problems
        return look.is_well

    def status(self) -> str:
        """Show the problems of the last look in the form of `status --all`, so that both judge the same answer."""
        lines = (f"{one.member}: {one.text} ({one.code})\n  -> {one.advice}" for one in self._problems)
        return "\n".join(lines)

    def do(self, step: Step) -> str | None:
        """A restart on mere suspicion would hide whether the advised command works."""
        return None if step.verb == "restart" and not demands_restart(self._problems) else super().do(step)


def failovers_after(epoch: int, history: Sequence[HistoryEntry]) -> list[Violation]:
    """A group's election that only completes a switchover is no failover."""
    failures = [change.failure for change in changes_in(history) if change.failure]
    return [
        Violation(Promise.NO_FAILOVER, f"epoch {entry.epoch} began with a failover: {entry.why}")
        for entry in failures
        if entry.epoch > epoch
    ]


def drawn_faults(plan: Plan) -> Iterator[tuple[Kind, int]]:
    """Yield faults and the seeds of their trials. None repeats before all have had their turn."""
    faults = {fault.name: fault for fault in faults_of(plan.engine)}
    yield from ((faults[name], plan.seed) for name in plan.only)
    deck = [] if plan.only else [fault for fault in faults.values() if re.search(plan.matching, fault.name)]
    draws = random.Random(plan.seed)
    while deck:
        for fault in draws.sample(deck, len(deck)):
            yield fault, draws.randrange(10**6)


class ObservedRun(Run):
    """Its clusters have a read replica and send notifications. The next fault decides on the rest."""

    def __init__(self, plan: Plan, directory: Path, tell: Callable[[str], None]) -> None:
        super().__init__(plan, directory, tell)
        self._queue = drawn_faults(plan)
        self._next = next(self._queue, None)
        self._hooks: list[Webhook] = []
        self._names: NameService | None = None

    def _next_fault(self) -> Fault | None:
        return self._next[0] if self._next is not None and isinstance(self._next[0], Fault) else None

    @contextlib.contextmanager
    def _cluster(self, settings: tuple[str, ...]) -> Iterator[Stage]:
        fault, shape = self._next_fault(), {"non_voters": 1, "settings": (*settings, RECEIVER_SETTING)}
        with contextlib.ExitStack() as running:
            if fault and fault.needs_old_series:
                running.enter_context(old_series())
            if fault and fault.needs_names:
                directory = Path(running.enter_context(tempfile.TemporaryDirectory(prefix="rc-names-")))
                stage, self._names = running.enter_context(stage_with_names(directory, **shape))
            else:
                stage, self._names = running.enter_context(start_stage(**shape)), None
            self._hooks = running.enter_context(receivers(stage))
            versions = {row.mysql.version for row in stage.status().members if row.mysql and row.mysql.version}
            self.mysql = self.mysql or min(versions)
            self._tell(f"a new cluster with MySQL {min(versions)}")
            yield stage

    def _trial(self, bench: Bench, kind: Kind, seed: int) -> Trial:
        assert isinstance(kind, Fault)
        return ObservedTrial(dataclasses.replace(bench, names=self._names), kind, seed, self._hooks, self._plan)

    def _try(self, bench: Bench, kind: Kind, seed: int, earlier: tuple[str, ...]) -> bool:
        is_fit, fault = super()._try(bench, kind, seed, earlier), self._next_fault()
        return is_fit and not (fault and (fault.needs_old_series or fault.needs_names))


def missing_servers(plan: Plan) -> str:
    """Return what to fetch before this plan can run, or ""."""
    drawn = itertools.islice(drawn_faults(plan), len(plan.only) + len(faults_of(plan.engine)))
    needed = [kind.name for kind, _ in drawn if isinstance(kind, Fault) and kind.needs_old_series]
    if needed and not (OLD.exists() and NEW.exists()):
        return f"{needed[0]} needs MySQL 8.0 and 8.4: run `make server` with MYSQL=8.0 and with MYSQL=8.4"
    return ""
