"""One trial: an action, a failure of the primary, the repair, and the search for every acknowledged row."""

from __future__ import annotations

import contextlib
import dataclasses
import random
import subprocess
import time
from collections.abc import Callable, Sequence
from typing import Final

from raftctl.errors import HostError, MySQLError, RaftctlError
from raftctl.hosts.services import Unit
from raftctl.sandbox.base import Target
from raftctl.sandbox.layout import CLUSTER
from tests.chaos.administrator.person import Step, arguments_for, heal, only_shows, parse_status, statements_of
from tests.chaos.administrator.promises import (
    Attempt,
    Check,
    Evidence,
    Healing,
    Rows,
    Violation,
    check_rows,
    violations,
)
from tests.chaos.administrator.rows import COMMAND_SECONDS, Ledger, MarkingWriter, census, note_destruction, run_check
from tests.chaos.administrator.scene import Kind, Refused, Scene
from tests.chaos.outcome import data_members, wait
from tests.support.faults.name_service import NameService
from tests.support.stage import Stage

FAILURES: Final = ("mysqld-crashed", "mysqld-killed", "host-killed", "host-frozen")  # only the first restarts at once
WHOM: Final = ("primary", "replica", "replicas", "all")
STEADY_SECONDS: Final = 3.0  # a warning that passes at once must not excuse an outage
RESUME_SECONDS: Final = 60.0
WARNED_RESUME_SECONDS: Final = 15.0  # `check` has warned, so the result breaks no promise
WRITE_SECONDS: Final = 20.0
ADVISED_COMMAND_SECONDS: Final = 60.0


@dataclasses.dataclass(frozen=True)
class Bench:
    """A healthy cluster under a writer."""

    stage: Stage
    ledger: Ledger
    writer: MarkingWriter
    names: NameService | None = None


@dataclasses.dataclass
class Outcome:
    """`refused`: why the action changed nothing. `error`: the test itself failed. `after`: this cluster's past.

    `notified`: the warnings that a receiver got, if the observer watched."""

    kind: str
    seed: int
    whom: str = ""
    failure: str = ""
    check_before: str = ""
    resumed: bool | None = None
    steps: tuple[str, ...] = ()
    violations: list[Violation] = dataclasses.field(default_factory=list)
    without_effect: list[str] = dataclasses.field(default_factory=list)
    notified: list[str] = dataclasses.field(default_factory=list)
    refused: str = ""
    error: str = ""
    seconds: float = 0.0
    after: tuple[str, ...] = ()
    replay: str = ""
    logs: str = ""
    story: list[str] = dataclasses.field(default_factory=list)


class Trial:
    """`whom` and `failure` replace the drawn ones. The draws do not depend on the kind's name."""

    def __init__(self, bench: Bench, kind: Kind, seed: int, *, whom: str = "", failure: str = "") -> None:
        self._bench, self._stage, self._kind = bench, bench.stage, kind
        self._began = time.monotonic()
        draws = random.Random(seed)
        drawn_whom, drawn_failure, self._pick = draws.choice(kind.whom), draws.choice(FAILURES), draws.random()
        self.outcome = Outcome(kind.name, seed, whom or drawn_whom, failure or drawn_failure)
        self._scene: Scene | None = None

    def say(self, text: str) -> None:
        self.outcome.story.append(f"{time.strftime('%H:%M:%S')} +{time.monotonic() - self._began:5.1f} {text}")

    def _act(self) -> Scene | None:
        """Do the action on a healthy cluster. Returns None if it has changed nothing."""
        primary = self._stage.healthy_primary()
        self._bench.ledger.local.clear()  # raftctl keeps such rows for a while, not through any number of trials
        scene = Scene(self._stage, self._bench.ledger, self.outcome.seed, primary, self._targets(primary), self.say)
        scene.names, self._scene = self._bench.names, scene
        self.say(f"{self._kind.name} on {', '.join(scene.targets)}; the primary is {primary}")
        try:
            self._kind.act(scene)
        except Refused as refusal:
            self.outcome.refused = str(refusal)
            return None
        self.outcome.without_effect = scene.without_effect
        return scene

    def run(self, notice_seconds: float) -> None:
        if (scene := self._act()) is None:
            return
        before = self._notice(notice_seconds)
        victim = self._stage.status().primary or scene.primary
        resumed = self._fail(victim, RESUME_SECONDS if before.is_ok else WARNED_RESUME_SECONDS)
        self._bring_back(scene, victim)
        healing, ok_without_writes = self._heal(scene)
        evidence = Evidence(before, resumed, healing, self._rows(), ok_without_writes)
        self.outcome.check_before, self.outcome.resumed, self.outcome.steps = before.line, resumed, healing.steps
        self.outcome.violations = violations(evidence)

    def tidy_up(self) -> bool:
        """Undo the action. Returns whether the cluster is fit for another trial."""
        outcome = self.outcome
        is_spoilt = (self._kind.lasting and not outcome.refused) or self._bench.ledger.all_destroyed
        if self._scene is None or is_spoilt or self._has_left_harm() or outcome.error:
            return False
        self._scene.undo()
        is_well = not self._scene.can_undo and _comes_true(lambda: run_check(self._stage).is_ok, WRITE_SECONDS)
        return is_well and self._writes_within(WRITE_SECONDS)

    def _has_left_harm(self) -> bool:
        return bool(self.outcome.violations)

    def close(self) -> None:
        """Close the sessions that the action has left open."""
        if self._scene is not None:
            self._scene.sessions.close()

    def _targets(self, primary: str) -> list[str]:
        replicas = [name for name in data_members(self._stage) if name != primary]
        one = replicas[int(self._pick * len(replicas))]
        return dict(zip(WHOM, ([primary], [one], replicas, [*replicas, primary]), strict=True))[self.outcome.whom]

    def _notice(self, seconds: float) -> Check:
        """Give raftctl time to notice the action. Returns the last `check`."""
        began = last_ok = time.monotonic()
        while True:
            check, now = run_check(self._stage), time.monotonic()
            last_ok = now if check.is_ok else last_ok
            if now - began >= seconds or (now - last_ok >= STEADY_SECONDS and not self._is_passing()):
                self.say(f"check: {check.line}")
                return check
            time.sleep(STEADY_SECONDS)

    def _is_passing(self) -> bool:
        """Whether `status` says to wait, as it does while a mysqld that the action restarted joins again."""
        return any(
            problem.says_wait for problem in parse_status(ClusterTerminal.output_of(self._stage, "status", "--all"))
        )

    def _fail(self, victim: str, seconds: float) -> bool:
        """Let the primary fail. Returns whether writes resume by themselves."""
        sandbox, failure = self._stage.sandbox, self.outcome.failure
        self.say(f"{victim}: {failure}")
        if failure == "host-frozen":
            sandbox.freeze(victim, Target.HOST)
        elif failure == "host-killed":
            sandbox.kill(victim, Target.HOST)
        else:
            with contextlib.suppress(HostError):  # the action may have ended it already
                sandbox.kill(victim, Target.MYSQLD, restart=failure == "mysqld-crashed")
        resumed = self._writes_within(seconds)
        self.say("writes resume" if resumed else f"no write for {seconds:g} s: {self._bench.writer.last_error}")
        if not resumed:
            self.say(f"status:\n{ClusterTerminal.output_of(self._stage, 'status')}")
        return resumed

    def _bring_back(self, scene: Scene, victim: str) -> None:
        if self.outcome.failure == "host-frozen":
            self._stage.sandbox.thaw(victim, Target.HOST)
        elif self.outcome.failure != "mysqld-crashed":
            scene.start(victim)
        self.say(f"{victim} is back")

    def _heal(self, scene: Scene) -> tuple[Healing, str]:
        """Returns the healing, and the line of a `check` that is OK although writes do not work."""
        steps: tuple[str, ...] = ()
        for _ in range(2):  # `check` may be OK for a moment, before raftctl notices the next problem
            healing = heal(ClusterTerminal(scene))
            healing = dataclasses.replace(healing, steps=(steps := steps + healing.steps))
            self.say("check is OK" if healing.healed else "the person gives up")
            if not healing.healed or self._bench.ledger.all_destroyed:  # with the application's account and table
                break
            has_writes, check = self._writes_within(WRITE_SECONDS), run_check(self._stage)
            if check.is_ok:
                return healing, "" if has_writes else f"{check.line} ({self._bench.writer.last_error})"
        return healing, ""

    def _rows(self) -> Rows:
        """Look twice: a row may be on its way into a file while its member is rebuilt."""
        rows = census(self._stage, self._bench.ledger)
        if check_rows(rows):
            time.sleep(STEADY_SECONDS)
            rows = census(self._stage, self._bench.ledger)
        self.say(f"{len(rows.acknowledged)} rows acknowledged, {len(rows.acknowledged & rows.found)} found")
        return rows

    def _writes_within(self, seconds: float) -> bool:
        since = time.monotonic()
        return _comes_true(lambda: self._bench.writer.last_began > since, seconds)


def _comes_true(condition: Callable[[], bool], seconds: float) -> bool:
    return not wait(lambda: "" if condition() else "not yet", seconds)


def _run(stage: Stage, arguments: Sequence[str], timeout: float) -> tuple[bool, str]:
    """Return whether the command has succeeded, and what it has printed."""
    try:
        done = stage.raftctl(*arguments, timeout=timeout)
    except subprocess.TimeoutExpired:
        return False, f"no end after {timeout:g} s"
    return done.returncode == 0, (done.stdout + done.stderr).rstrip()


class ClusterTerminal:
    """The person's terminal, at a real cluster. `attempts` has each command and each SQL that they have run."""

    now, sleep = staticmethod(time.monotonic), staticmethod(time.sleep)
    command_seconds = ADVISED_COMMAND_SECONDS

    def __init__(self, scene: Scene) -> None:
        self._scene, self._stage = scene, scene.stage
        self._codes = ""
        self.attempts: list[Attempt] = []

    @staticmethod
    def output_of(stage: Stage, *arguments: str, timeout: float = COMMAND_SECONDS) -> str:
        return _run(stage, arguments, timeout)[1]

    def is_ok(self) -> bool:
        return run_check(self._stage).is_ok

    def status(self) -> str:
        """Leave out the notices: they look like problems, but do not keep `check` from being OK."""
        lines = self.output_of(self._stage, "status", "--all").splitlines()
        notices = tuple(f"({notice.requirement})" for notice in self._stage.status().notices)
        text = "\n".join(line for line in lines if not line.rstrip().endswith(notices))
        codes = ", ".join(f"{problem.member} {problem.code}" for problem in parse_status(text))
        if codes != self._codes:
            self._codes = codes
            self._scene.say(f"status: {codes or 'no problem'}")
        return text

    def has_destroyed(self) -> bool:
        return self._scene.has_destroyed

    def do(self, step: Step) -> str | None:
        scene = self._scene
        if (step.verb == "undo" and not scene.can_undo) or (step.verb == "restart" and step.words[0] == CLUSTER):
            return None
        scene.say(f"the person: {step}")
        if step.verb == "raftctl":
            return self._command(step)
        if step.verb == "sql":
            return "\n".join(self._run_sql(member, step.words[0]) for member in step.words[1:])
        if step.verb == "undo":
            scene.undo()
        elif step.verb == "restart":
            with contextlib.suppress(RaftctlError):
                scene.restart(step.words[0], Unit.MYSQLD)
        else:
            for member in scene.members:
                scene.start(member)
        return ""

    def _command(self, step: Step) -> str:
        """`member rebuild` and `force-members` name their loss, so the person is the one who destroys."""
        named = [name for name in self._scene.members if name in step.words]
        if step.words[:2] == ("member", "rebuild"):
            note_destruction(self._stage, self._scene.ledger, named)
        elif step.words[0] == "force-members":
            note_destruction(self._stage, self._scene.ledger, set(self._scene.members) - set(named))
        succeeded, output = _run(self._stage, arguments_for(step, CLUSTER), self.command_seconds)
        if "no such option" in output.lower():  # it asks for no confirmation
            succeeded, output = _run(self._stage, step.words, self.command_seconds)
        self._scene.say(end := "\n".join(output.splitlines()[-8:]))
        if not only_shows(step):  # the exit code of such a command is about the cluster
            self.attempts.append(Attempt(str(step), succeeded, end))
        return output

    def _run_sql(self, member: str, sql: str) -> str:
        """Run the statements in one session and stop at the first error, as the `mysql` program does."""
        error = ""
        try:
            with self._scene.root(member) as conn:
                for statement in statements_of(sql):
                    conn.execute(statement, timeout=self.command_seconds)
        except MySQLError as failure:
            self._scene.say(error := f"{member}: {failure}")
        self.attempts.append(Attempt(sql, not error, error))
        return error
