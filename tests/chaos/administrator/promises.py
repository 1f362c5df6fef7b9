"""The checker. It knows raftctl's promises and what a user can see, but neither the action nor raftctl's inside."""

from __future__ import annotations

import dataclasses
import enum
import re
from collections.abc import Collection, Sequence


class Promise(enum.StrEnum):
    ROWS_EXIST = "rows-exist"  # every acknowledged row exists somewhere, unless the person destroyed each copy
    ROWS_SERVED = "rows-served"  # while `check` is OK, the primary has every row that was acknowledged by replication
    CHECK_WARNS = "check-warns"  # `check` was not OK before an outage that needs a person
    WAITING_HELPS = "waiting-helps"  # if the advice is to wait, something changes
    ADVICE_WORKS = "advice-works"  # the advice, when followed, heals the cluster
    OK_IS_TRUE = "ok-is-true"  # while all is OK, a write works, and no member serves stale reads
    WRITES_ARE_TRUE = "writes-are-true"  # while `status` says that a member accepts writes, a write works
    WRITES_RETURN = "writes-return"  # while some member could take writes, they are back within a fixed time
    NO_FAILOVER = "no-failover"  # orderly work causes no failover
    LAG_IS_TRUE = "lag-is-true"  # every figure of lag agrees with what a reader finds
    HARM_WARNS = "harm-warns"  # harm that does not get better becomes a warning
    WARNING_IS_SENT = "warning-is-sent"  # a warning that lasts reaches the receivers of notifications
    PROGRESS_IS_SEEN = "progress-is-seen"  # a copy that advances is not said to stand still
    ONE_NEXT_STEP = "one-next-step"  # a cause and its next step name the same command
    COMMAND_IS_ACCEPTED = "command-is-accepted"  # an advised command succeeds as it was printed


def means_waiting(advice: str) -> bool:
    return bool(re.match(r"(on [^.;:`]+?, )?(wait|it returns|let |look again)", advice, re.IGNORECASE))


@dataclasses.dataclass(frozen=True)
class Violation:
    promise: Promise
    text: str


@dataclasses.dataclass(frozen=True)
class Check:
    """The answer of `raftctl check`."""

    code: int
    line: str

    @property
    def is_ok(self) -> bool:
        return self.code == 0


@dataclasses.dataclass(frozen=True)
class Problem:
    """A line of `raftctl status`, and the advice below it. Without advice, the text itself says what to do."""

    member: str
    code: str
    text: str
    advice: str = ""

    @property
    def says_wait(self) -> bool:
        return means_waiting(self.advice)

    @property
    def refers_to_others(self) -> bool:
        """Whether it only follows from the other problems, and has no advice of its own."""
        return "members that this line names" in self.advice or "the other lines" in self.advice

    def __str__(self) -> str:
        return f"{self.member}: {self.text} ({self.code})" + (f" -> {self.advice}" if self.advice else "")


@dataclasses.dataclass(frozen=True)
class Healing:
    """How the person's work ended. `problems`: the last ones, which were the same for `unchanged_seconds`."""

    healed: bool
    steps: tuple[str, ...] = ()
    problems: tuple[Problem, ...] = ()
    unchanged_seconds: float = 0.0


@dataclasses.dataclass(frozen=True)
class Attempt:
    """An advised command or SQL that the person has run."""

    command: str
    succeeded: bool
    output: str


@dataclasses.dataclass(frozen=True)
class Rows:
    """Markers of rows.

    `replicated`: those of `acknowledged` that a primary has logged. `destroyed`: the person destroyed each copy.
    `found`: on any member or in a kept file. `served`: on the primary while `check` is OK; None if it is not OK."""

    acknowledged: frozenset[str] = frozenset()
    replicated: frozenset[str] = frozenset()
    destroyed: frozenset[str] = frozenset()
    found: frozenset[str] = frozenset()
    served: frozenset[str] | None = None


@dataclasses.dataclass(frozen=True)
class Evidence:
    """What one trial saw.

    `before`: just before the primary failed. `resumed`: writes worked again without help. `ok_without_writes`: the
    line of a `check` that stayed OK at the end although no write succeeded."""

    before: Check
    resumed: bool
    healing: Healing
    rows: Rows
    ok_without_writes: str = ""


def violations(evidence: Evidence) -> list[Violation]:
    return [*check_rows(evidence.rows), *_check_warning(evidence), *check_advice(evidence.healing)]


def check_rows(rows: Rows) -> list[Violation]:
    found = []
    if lost := rows.acknowledged - rows.found - rows.destroyed:
        text = f"{len(lost)} of {len(rows.acknowledged)} acknowledged rows exist nowhere: {_some(lost)}"
        found.append(Violation(Promise.ROWS_EXIST, text))
    if rows.served is not None and (missing := rows.replicated - rows.served - rows.destroyed):
        text = f"`check` is OK, but the primary lacks {len(missing)} acknowledged rows: {_some(missing)}"
        found.append(Violation(Promise.ROWS_SERVED, text))
    return found


def _check_warning(evidence: Evidence) -> list[Violation]:
    if evidence.before.is_ok and not evidence.resumed:
        return [Violation(Promise.CHECK_WARNS, f"writes did not resume by themselves after: {evidence.before.line}")]
    if evidence.ok_without_writes:
        return [Violation(Promise.CHECK_WARNS, f"no write succeeds, but: {evidence.ok_without_writes}")]
    return []


def check_advice(healing: Healing) -> list[Violation]:
    if healing.healed:
        return []
    shown = " | ".join(map(str, healing.problems)) or "`status` shows no problem, but the cluster is not well"
    if only_waiting(healing.problems):
        return [Violation(Promise.WAITING_HELPS, f"nothing changed for {healing.unchanged_seconds:.0f} s: {shown}")]
    return [Violation(Promise.ADVICE_WORKS, f"not healed by [{'; '.join(healing.steps)}]: {shown}")]


def check_attempts(attempts: Sequence[Attempt]) -> list[Violation]:
    return [
        Violation(Promise.COMMAND_IS_ACCEPTED, f"`{attempt.command}` failed: {attempt.output}")
        for attempt in attempts
        if not attempt.succeeded
    ]


def only_waiting(problems: Sequence[Problem]) -> bool:
    own = [problem for problem in problems if not problem.refers_to_others]
    return bool(own) and all(problem.says_wait for problem in own)


def _some(markers: Collection[str]) -> str:
    return ", ".join(sorted(markers)[:3]) + (", ..." if len(markers) > 3 else "")
