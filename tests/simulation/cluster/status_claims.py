"""Hold the real `status` against the truth of a simulated cluster. One seed is one incident.

`python -m tests.simulation.cluster.status_claims SEED` replays a seed with all that `status` said."""

from __future__ import annotations

import random
import re
import sys
from typing import Final

from raftctl.cluster import request_bodies as bodies
from raftctl.cluster.events import Severity
from raftctl.controller.api.role import is_healthy_replica
from raftctl.planner.evidence.trust import READERS_LAG_SECONDS
from raftctl.planner.local.stalls import Stopwatch
from raftctl.status.advice import Problem, problems
from raftctl.status.headline import Writes, headline
from raftctl.status.model import ClusterStatus, Health
from tests.simulation.cluster.lasting import FAULTS, Fault, LastingWorld, Undo, lose_host

OK, WAIT, ADVICE = "ok-is-true", "waiting-heals", "advice-helps"

LOOK_SECONDS: Final = 2.0
NOTICE_SECONDS: Final = 8.0  # a claim may be false for so long, because reports take time
LAG_SLACK_SECONDS: Final = 3.0
PATIENCE_SECONDS: Final = 60.0
STEP_SECONDS: Final = 20.0  # the person looks again so long after each step
STEPS_MAX: Final = 25

_WAITS: Final = re.compile(r"wait\b|let |look again|it returns")
_STARTS: Final = re.compile(r"\bstart\b|host is up")
_REMOVES_CAUSE: Final = re.compile(r"remove the cause|\bcheck\b|look for|\brepair\b")
_COMMAND: Final = re.compile(r"`raftctl ([^`]+)`")


def _request(command: str) -> bodies.PlannedRequest | None:
    """Return what the command asks of the leader. None if it only shows something, or the model lacks it."""
    match command.split():
        case ["failover"]:
            return bodies.FailoverRequest()
        case ["switchover"]:
            return bodies.SwitchoverRequest()
        case ["member", "rebuild", name]:
            return bodies.RebuildRequest(name=name)
        case ["member", "rejoin", name]:
            return bodies.RejoinRequest(name=name)
        case ["member", "remove", name]:
            return bodies.RemoveRequest(name=name)
    return None


def _says_wait(problem: Problem) -> bool:
    return bool(_WAITS.match(problem.step))


class Incident:
    """Draws one or two faults, watches `status`, and then does what it says.

    With `only`, that one fault lasts."""

    def __init__(self, seed: int, *, only: Fault | None = None) -> None:
        self._only = only
        self.world, self._draws = LastingWorld(seed), random.Random(f"incident {seed}")
        self.faults: list[str] = []
        self.story: list[str] = []
        self.violations: list[tuple[str, str]] = []  # each claim, and what was false
        self.has_proven_survival = False
        self.commands: list[str] = []
        self._lasting: list[tuple[Fault, Undo]] = []
        self._false: dict[str, Stopwatch] = {}
        self._shown = ""

    def run(self) -> None:
        self._watch(6.0)
        hit = [self._cause_fault() for _ in range(1 if self._only else self._draws.choice((1, 1, 2)))]
        self._watch(self._draws.choice((2.0, 8.0, 20.0)))
        for fault, undo in filter(None, hit):
            if fault.may_heal and not self._only and self._draws.random() < 0.25:
                undo()
            else:
                self._lasting.append((fault, undo))
        if self._watch(PATIENCE_SECONDS + NOTICE_SECONDS, until_ok=not self._lasting).health is not Health.OK:
            self._follow_advice()
        self._prove_survival()

    def _cause_fault(self) -> tuple[Fault, Undo] | None:
        world, fault = self.world, self._only or self._draws.choice(FAULTS)
        names = [name for name in world.mysqlds if fault.hits_primary or name != world.state.primary]
        name = self._draws.choice([name for name in names if not any(name in one for one in self.faults)])
        self.faults.append(f"{fault.name} of {name}")
        self.story.append(f"{world.now:6.1f} FAULT {self.faults[-1]}; the primary is {world.state.primary}")
        undo = fault.cause(world, name)
        return (fault, undo) if undo else None

    # --- each look ------------------------------------------------------------------------------------

    def _watch(self, seconds: float, *, until_ok: bool = False) -> ClusterStatus:
        end, oks = self.world.now + seconds, 0
        while True:
            self.world.pass_time(LOOK_SECONDS)
            status = self.world.status()
            found = problems(status)
            self._tell(found)
            self._check_ok(status)
            self._check_waiting(status, found)
            self._check_commands(found)
            oks = oks + 1 if status.health is Health.OK else 0
            if self.world.now >= end or (until_ok and oks * LOOK_SECONDS > NOTICE_SECONDS + READERS_LAG_SECONDS):
                return status

    def _tell(self, found: list[Problem]) -> None:
        shown = " | ".join(f"{[f'{i.code} {i.member}' for i in one.issues]} -> {one.advice}" for one in found) or "OK"
        if re.sub(r"\b\d+", "", shown) != re.sub(r"\b\d+", "", self._shown):
            self.story.append(f"{self.world.now:6.1f} {shown}")
        self._shown = shown

    def _holds(self, claim: str, what: str, *, is_false: bool, seconds: float = NOTICE_SECONDS) -> None:
        if self._false.setdefault(what, Stopwatch()).note(is_false, self.world.now) >= seconds:
            self._violates(claim, what)

    def _violates(self, claim: str, what: str) -> None:
        if (claim, what) not in self.violations:
            self.violations.append((claim, what))
            self.story.append(f"{self.world.now:6.1f} VIOLATION of {claim}: {what}")

    def _check_ok(self, status: ClusterStatus) -> None:
        world, is_ok = self.world, status.health is Health.OK
        claims_writes = is_ok or headline(status).writes is Writes.WORK
        self._holds(OK, "writes are said to work", is_false=claims_writes and world.now - world.last_write > 6.0)
        has_reports = world.state.primary in world.controllers and world.controllers[world.state.primary].running
        for row in status.members:
            controller, stale = world.controllers[row.name], world.staleness(row.name)
            is_behind = stale > READERS_LAG_SECONDS + LAG_SLACK_SECONDS
            self._holds(OK, f"all is OK, but {row.name} is behind", is_false=is_ok and is_behind)
            hears = has_reports and controller.running and world.reachable(row.name, world.state.primary)
            serves = hears and is_healthy_replica(controller.memory.report)
            self._holds(OK, f"{row.name} serves stale reads", is_false=serves and is_behind)
            lag = row.mysql.lag_seconds if row.mysql and hears else None
            is_wrong = lag is not None and abs(lag - stale) > LAG_SLACK_SECONDS
            self._holds(OK, f"the lag of {row.name} is wrong", is_false=is_wrong)

    def _check_waiting(self, status: ClusterStatus, found: list[Problem]) -> None:
        is_at_work = self.world.copies_steadily()
        waits = bool(found) and _says_wait(found[0]) and not is_at_work
        self._holds(WAIT, "the next step is to wait", is_false=waits, seconds=PATIENCE_SECONDS)
        warns = any(issue.code.entry.severity is not Severity.INFO for one in found for issue in one.causes)
        is_quiet = status.health is not Health.OK and not warns and not is_at_work
        self._holds(WAIT, "no cause is a warning", is_false=is_quiet, seconds=PATIENCE_SECONDS)
        for name in self.world.mysqlds:
            is_alone = self.faults == [f"long copy of {name}"] and name in self.world.cloning
            self._holds(WAIT, f"the copy to {name} advances, but is a warning", is_false=is_alone and warns)

    def _check_commands(self, found: list[Problem]) -> None:
        """Each advised command would be accepted, and a cause names none but those of its advice."""
        advised = {command for problem in found for command in _COMMAND.findall(problem.advice)}
        others = {
            command
            for problem in found
            for issue in problem.causes
            for command in _COMMAND.findall(issue.text)
            if problem.step and f"`raftctl {command}`" not in problem.advice
        }
        self._holds(ADVICE, "a cause and its advice name different commands", is_false=bool(others))
        for command in advised | {what.removeprefix("refused: ") for what in self._false if "refused: " in what}:
            self._holds(ADVICE, f"refused: {command}", is_false=command in advised and self._is_refused(command))

    def _is_refused(self, command: str) -> bool:
        request = _request(command)
        return request is not None and isinstance(self.world.plan(request), list)

    # --- the person -----------------------------------------------------------------------------------

    def _follow_advice(self) -> None:
        for _ in range(STEPS_MAX):
            if found := problems(self.world.status()):
                self._take_step(found[0])
            if self._watch(STEP_SECONDS).health is Health.OK:
                return
        self._violates(ADVICE, "the advice does not heal the cluster")

    def _take_step(self, problem: Problem) -> None:
        """Do what the step says, and nothing else. A command counts if no cause is left to remove."""
        step = problem.step or problem.causes[0].text
        if _WAITS.match(step):
            return
        prose = _COMMAND.sub("", step)
        for fault, undo in self._lasting:
            if (_STARTS if fault.is_hardware else _REMOVES_CAUSE).search(prose):
                self.story.append(f"{self.world.now:6.1f} PERSON ends the {fault.name}")
                self._lasting.remove((fault, undo))
                undo()
                return
        for command in _COMMAND.findall(step):
            if not command.startswith("member remove") and self._run(command):
                return

    def _run(self, command: str) -> bool:
        request = _request(command)
        if request is None or not self.world.request(request):
            return False
        self.story.append(f"{self.world.now:6.1f} PERSON runs {command}")
        self.commands.append(command)
        return True

    def _prove_survival(self) -> None:
        world, status = self.world, self.world.status()
        if status.health is not Health.OK or not status.failures_tolerated:
            return
        victim = self._draws.choice([world.state.primary, *world.mysqlds])
        self.story.append(f"{world.now:6.1f} PROOF {victim} is lost")
        lose_host(world, victim)
        counts_from, end = world.now + 2.0, world.now + PATIENCE_SECONDS
        while world.last_write <= counts_from:
            if world.now > end:
                self._violates(OK, f"all was OK, but no write works without {victim}")
                return
            world.pass_time(1.0)
        self.has_proven_survival = True


if __name__ == "__main__":
    incident = Incident(int(sys.argv[1]))
    try:
        incident.run()
    finally:
        print(*incident.story, sep="\n")
