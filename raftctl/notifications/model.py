"""Events, messages and their plain text. Other programs read events as JSON: add fields, never rename them."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Sequence
from typing import Final

import msgspec

from raftctl.cluster.codec import to_plain
from raftctl.cluster.events import Severity
from raftctl.cluster.rules.maintenance import utc
from raftctl.status.advice import Problem

# Kinds besides those of the history and the codes of the issues
FAILOVER: Final = "failover"
SWITCHOVER: Final = "switchover"
TEST: Final = "test"

RANK: Final = {Severity.INFO: 0, Severity.WARNING: 1, Severity.CRITICAL: 2}

TITLE_LENGTH_MAX: Final = 200
LINE_LENGTH_MAX: Final = 500
EVENTS_LENGTH_MAX: Final = 1400  # WeCom takes 2048 bytes in all


class Occurrence(msgspec.Struct, frozen=True, kw_only=True):
    """One event: something has happened, or a problem has begun or ended.

    `resolved`: the problem `kind` has ended. It keeps its severity, so whoever heard of it also hears of its end."""

    id: str
    kind: str
    severity: Severity
    resolved: bool = False
    member: str | None = None
    at: str
    summary: str
    text: str = ""
    advice: str = ""
    previous_primary: str | None = None
    writes_stopped_seconds: float | None = None


class Situation(msgspec.Struct, frozen=True, kw_only=True):
    """The cluster when a message was written, as the member `reported_by` saw it. None: unknown."""

    cluster: str
    reported_by: str
    primary: str | None = None
    accepts_writes: bool | None = None
    failures_tolerated: int | None = None
    transactions_at_risk: int | None = None


class Message(msgspec.Struct, frozen=True):
    """Events that are told together, the most important first. `problems`: all that the status had then."""

    events: tuple[Occurrence, ...]
    situation: Situation
    problems: Sequence[Problem] = ()

    @property
    def id(self) -> str:
        return self.events[0].id if len(self.events) == 1 else make_id(*sorted(event.id for event in self.events))

    @property
    def severity(self) -> Severity | None:
        """None if the message only says that problems have ended."""
        news = [event.severity for event in self.events if not event.resolved]
        worst = max(news, key=RANK.__getitem__, default=Severity.INFO)
        return None if worst is Severity.INFO and len(news) < len(self.events) else worst

    def documents(self) -> list[dict[str, object]]:
        """Return each event with the situation, as `hooks.on_event` gets it."""
        return [to_plain(event) | to_plain(self.situation) for event in self.events]


def make_id(*parts: object) -> str:
    return hashlib.sha256("\0".join(map(str, parts)).encode()).hexdigest()[:12]


# --- as plain text ------------------------------------------------------------------------------------


def title(message: Message) -> str:
    first = dict.fromkeys(event.summary for event in message.events[:2])
    more = f" (+{len(message.events) - 2})" if len(message.events) > 2 else ""
    label = (message.severity or "resolved").upper()
    return _line(f"[{message.situation.cluster}] {label}: {'; '.join(first)}{more}", TITLE_LENGTH_MAX)


def body(message: Message) -> str:
    """Say what has happened, how things stand, and what to do."""
    happened: list[str] = []
    to_do: list[str] = []
    lines = list(_lines(message, with_context=True))
    if sum(len("".join((line, *advice))) for line, advice in lines) > EVENTS_LENGTH_MAX:
        lines = list(_lines(message, with_context=False))
    for number, (line, advice) in enumerate(lines):
        if sum(map(len, (*happened, *to_do, line, *advice))) > EVENTS_LENGTH_MAX:
            happened.append(f"- and {len(lines) - number} more: see `raftctl status` and `raftctl history`")
            break
        happened.append(line)
        to_do += advice
    signature = f"{message.events[0].at}, from {message.situation.reported_by}, id {message.id}"
    now = [] if message.events[0].kind == TEST else [f"Now: {' '.join(_standing(message.situation))}"]
    return "\n".join([*happened, "", *now, *to_do, signature])


def _lines(message: Message, *, with_context: bool) -> Iterator[tuple[str, list[str]]]:
    """Yield each line with its advice. The events of one problem stand together, and have its advice once.

    `with_context`: add the problem's other issues."""

    def told(event: Occurrence) -> str:
        return _line(f"- {event.summary}: {event.text}" if event.text else f"- {event.summary}")

    def to_do(members: str | None, advice: str) -> list[str]:
        return [_line(f"To do ({members or 'cluster'}): {advice}")] if advice else []

    begun: dict[object, Occurrence] = {(one.kind, one.member): one for one in message.events if not one.resolved}

    def together(problem: Problem) -> Iterator[tuple[str, list[str]]]:
        advice = to_do(problem.members, problem.advice)
        for issue in problem.issues:
            event = begun.pop((issue.code, issue.member), None)
            if event or (with_context and not issue.code.critical):  # the scheduler times a critical one
                line = told(event) if event else _line(f"- {issue.code.entry.summary(issue.member)}")
                yield ("  " if issue in problem.consequences else "") + line, advice
                advice = []

    grouped = [problem for problem in message.problems if problem.consequences or problem.way_out]
    problem_of: dict[object, Problem] = {(i.code, i.member): problem for problem in grouped for i in problem.issues}
    for event in message.events:
        key = event.kind, event.member
        if event.resolved or key not in problem_of:
            yield told(event), to_do(event.member, event.advice)
        elif key in begun:
            yield from together(problem_of[key])


def trial(cluster: str, sender: str, at_ms: int) -> Message:
    """Return the message of `raftctl notify test`."""
    event = Occurrence(
        id=make_id(TEST, cluster, sender, at_ms),
        kind=TEST,
        severity=Severity.INFO,
        at=utc(at_ms),
        summary=f"test message from {sender}",
        text="somebody ran `raftctl notify test`. There is nothing to do",
    )
    return Message((event,), Situation(cluster=cluster, reported_by=sender))


def _standing(situation: Situation) -> Iterator[str]:
    primary, at_risk, tolerated = situation.primary, situation.transactions_at_risk, situation.failures_tolerated
    if situation.accepts_writes is None:
        yield f"{situation.reported_by} cannot tell whether {primary or 'a primary'} accepts writes."
    else:
        yield f"{primary} is the primary and accepts writes." if situation.accepts_writes else "Writes have stopped."
    if at_risk is not None:
        yield f"Transactions at risk if {primary} is lost: {at_risk}." if at_risk else "No transaction is at risk."
    if tolerated == 0:
        yield "One more failure can stop writes."
    elif tolerated is not None:
        yield f"The cluster tolerates {tolerated} more failure{'' if tolerated == 1 else 's'}."


def _line(text: str, length_max: int = LINE_LENGTH_MAX) -> str:
    """Servers and users write parts of the text. They cannot add lines, or a chat's markup such as `<!channel>`."""
    text = " ".join("".join(c if c.isprintable() else " " for c in text).replace("<", "< ").split())
    return text if len(text) <= length_max else f"{text[: length_max - 3]}..."
