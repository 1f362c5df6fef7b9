"""Events and messages. Other programs read them as JSON: add fields, never rename them."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from typing import Final

import msgspec

from raftctl.cluster.events import Severity
from raftctl.status.advice import Problem

# Kinds besides those of the history and the codes of the issues
FAILOVER: Final = "failover"
SWITCHOVER: Final = "switchover"
TEST: Final = "test"

RANK: Final = {Severity.INFO: 0, Severity.WARNING: 1, Severity.CRITICAL: 2}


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
        return [msgspec.to_builtins(event) | msgspec.to_builtins(self.situation) for event in self.events]


class ToldIssue(msgspec.Struct, frozen=True, array_like=True):
    """An issue of `status` that has been told, and has not ended. `member` is "" for the whole cluster."""

    code: str
    member: str
    since_ms: int


class Bookmark(msgspec.Struct, frozen=True, kw_only=True):
    """What a receiver has been told. The history stores it, so that the next leader goes on from there.

    `index`: of the last history entry that is dealt with. `serial`: grows with each message. `at_ms`: of the last."""

    index: int
    serial: int
    at_ms: int
    problems: tuple[ToldIssue, ...] = ()


def make_id(*parts: object) -> str:
    return hashlib.sha256("\0".join(map(str, parts)).encode()).hexdigest()[:12]


def span(seconds: float) -> str:
    """Write a duration for people."""
    for unit, size in (("days", 86400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * size:
            return f"{seconds / size:.0f} {unit}"
    return f"{max(seconds, 0.1):.1f} s" if seconds < 10 else f"{seconds:.0f} s"
