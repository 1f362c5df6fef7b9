"""Map the cluster's status to a Nagios state, text and performance data. Does no I/O.

If the quorum is lost or unknown, every kind of check is CRITICAL, because no member's answer can be trusted."""

from __future__ import annotations

import dataclasses
import enum
import math
from collections.abc import Iterable, Sequence

from raftctl.client.wording import backup_text, source_text, zones_text
from raftctl.errors import UsageError
from raftctl.escaping import printable
from raftctl.reports.facts import MySQLState
from raftctl.status import advice
from raftctl.status.entry import Topic
from raftctl.status.model import ClusterStatus, Issue, IssueCode, MemberRow
from raftctl.status.waiting import belongs_to
lazy from raftctl.durations import parse_duration

TEXTS_MAX = 3  # problems to list at most, because an alert shows only one line
_BROAD = (Topic.ALL, Topic.AVAILABILITY)


class Level(enum.IntEnum):
    """Nagios states; the values are the exit codes."""

    OK = 0
    WARNING = 1
    CRITICAL = 2
    UNKNOWN = 3


@dataclasses.dataclass(frozen=True)
class Range:
    """A Nagios range. A value outside the range causes an alert; `inside` reverses this."""

    text: str
    low: float
    high: float
    inside: bool = False

    @classmethod
    def parse(cls, text: str) -> Range:
        """Read `10`, `10:`, `~:10`, `10:60` or `@10:60`. A number may have a unit: `90s`, `2m`. Raises UsageError."""

        def number(part: str) -> float:
            return parse_duration(part if part[-1:].isalpha() else part + "s")

        low, colon, high = text.removeprefix("@").rpartition(":")
        try:
            start = -math.inf if low == "~" else number(low) if colon else 0.0
            end = math.inf if colon and not high else number(high)
        except ValueError:
            start, end = 1.0, 0.0
        if start > end:
            raise UsageError(f"{text!r} is not a Nagios range", hint="use for example 10, 10:60 or 2m")
        return cls(text, start, end, text.startswith("@"))

    def alerts(self, value: float) -> bool:
        return (self.low <= value <= self.high) is self.inside

    def __str__(self) -> str:
        """Format for performance data, in seconds."""
        ends = "" if self.high == math.inf else f"{self.high:g}"
        starts = "~:" if self.low == -math.inf else f"{self.low:g}:" if self.low or not ends else ""
        return f"{'@' if self.inside else ''}{starts}{ends}"


LAG_WARNING = Range("10", 0.0, 10.0)
LAG_CRITICAL = Range("60", 0.0, 60.0)


@dataclasses.dataclass(frozen=True)
class CheckResult:
    """One line of output and the exit code."""

    level: Level
    text: str
    perfdata: tuple[str, ...] = ()
    cluster: str = ""

    def line(self) -> str:
        """Format as `RAFTCTL OK - text|perfdata`. A `|` in the text becomes `/`."""
        text = printable(" ".join(self.text.replace("|", "/").split()))
        return f"RAFTCTL {self.level.name} - {text}" + (f"|{' '.join(self.perfdata)}" if self.perfdata else "")


def lines(results: Sequence[CheckResult]) -> str:
    """Format one line for each cluster, in the order of `results`.

    Nagios reads everything after a `|` in the last line as performance data, so that line holds the data of all
    clusters. With several clusters, each label starts with its cluster's name."""
    if len(results) == 1:
        return results[0].line()
    perfdata = tuple(f"{result.cluster}_{value}" for result in results for value in result.perfdata)
    *others, last = (dataclasses.replace(result, perfdata=()) for result in results)
    return "\n".join(result.line() for result in (*others, dataclasses.replace(last, perfdata=perfdata)))


def judge(
    status: ClusterStatus, topic: Topic, *, warning: Range = LAG_WARNING, critical: Range = LAG_CRITICAL
) -> CheckResult:
    """Evaluate one Nagios check. `warning` and `critical` are limits for the lag, in seconds."""
    problems = list(_issues(status, topic))
    cause = problems[:1]
    if topic in (*_BROAD, Topic.QUORUM):
        problems += _thin_quorum(status)
    if topic in (*_BROAD, Topic.LAG):
        problems += _lagging(status, warning, critical, unknown_is_problem=topic is Topic.LAG)
    for name, lag in _source_lags(status, topic).items():
        if critical.alerts(lag) or warning.alerts(lag):
            problems.append((Level.CRITICAL if critical.alerts(lag) else Level.WARNING, f"{lag:.1f} s behind {name}"))
    if topic is Topic.BACKUP and status.backup is None and status.quorum.ok:
        problems.append((Level.WARNING, "backups are off: set backup.repository, and run `raftctl bootstrap`"))
    problems.sort(key=lambda problem: -problem[0])
    problems = list(dict.fromkeys([*problems[:1], *cause, *problems]))  # as in `status`: the effect, then its cause
    level = max((found for found, _ in problems), default=Level.OK)
    texts = [text for _, text in problems[:TEXTS_MAX]]
    if len(problems) > TEXTS_MAX:
        texts.append(f"and {len(problems) - TEXTS_MAX} more")
    text = "; ".join(texts) or _healthy_text(status, topic)
    perfdata = tuple(_perfdata(status, topic, warning, critical))
    return CheckResult(level, f"{status.cluster}: {text}", perfdata, status.cluster)


def _cause_first(status: ClusterStatus) -> list[Issue]:
    return [issue for problem in advice.problems(status) for issue in problem.issues]


def _issues(status: ClusterStatus, topic: Topic) -> Iterable[tuple[Level, str]]:
    for issue in _cause_first(status):
        if issue.code in (IssueCode.REPLICA_LAGGING, IssueCode.SOURCE_LAGGING):  # -w and -c decide about lag
            continue
        lacks_quorum = issue.code in (IssueCode.NO_QUORUM, IssueCode.QUORUM_UNKNOWN)
        if lacks_quorum or belongs_to(issue, topic, status):
            level = Level.CRITICAL if lacks_quorum or issue.code.critical else Level.WARNING
            yield level, f"{issue.member}: {issue.text}" if issue.member else issue.text


def _thin_quorum(status: ClusterStatus) -> list[tuple[Level, str]]:
    quorum = status.quorum
    if quorum.ok and quorum.reachable == quorum.required < quorum.voters:
        return [(Level.WARNING, f"quorum {quorum.reachable}/{quorum.voters}: no further voter may be lost")]
    return []


def _replicas(status: ClusterStatus) -> list[MemberRow]:
    return [row for row in status.members if row.mysql is not None and row.name != status.primary]


def _lagging(
    status: ClusterStatus, warning: Range, critical: Range, *, unknown_is_problem: bool
) -> Iterable[tuple[Level, str]]:
    for row in _replicas(status):
        if row.drained_until:
            continue
        lag = row.mysql.lag_seconds if row.mysql else None
        if lag is not None and row.mysql and row.mysql.delay_seconds:
            lag = max(lag - row.mysql.delay_seconds, 0.0)  # a delayed replica is meant to be that far behind
        if lag is not None and (critical.alerts(lag) or warning.alerts(lag)):
            yield Level.CRITICAL if critical.alerts(lag) else Level.WARNING, f"{row.name}: {lag:.1f} s behind"
        elif unknown_is_problem and lag is None:
            yield Level.WARNING, f"{row.name}: replication lag unknown"
        elif unknown_is_problem and lag and not _replicates(row):
            yield Level.WARNING, f"{row.name}: {lag:.1f} s behind, and does not replicate"


def _replicates(row: MemberRow) -> bool:
    return row.mysql is not None and row.mysql.replicating_from is not None and row.mysql.applier_running is not False


def _healthy_text(status: ClusterStatus, topic: Topic) -> str:
    quorum = status.quorum
    vip = f", VIP {status.vip.address} on {status.vip.holder or 'no known host'}" if status.vip else ""
    match topic:
        case Topic.QUORUM:
            return f"quorum {quorum.reachable}/{quorum.voters}, leader {status.leader}, term {status.term}"
        case Topic.PRIMARY:
            return f"primary {status.primary} is writable, epoch {status.epoch}{vip}"
        case Topic.REPLICATION:
            return f"{len(_working(status))} of {len(_replicas(status))} replicas replicate"
        case Topic.LAG:
            return _lag_text(status)
        case Topic.CONTROLLERS:
            return f"{_controllers(status)} of {len(status.members)} controllers answer"
        case Topic.SOURCE:
            return "; ".join(map(source_text, status.sources)) or "no source"
        case Topic.BACKUP if status.backup:
            return backup_text(status.backup)
        case _:
            backup = f"; {backup_text(status.backup)}" if status.backup and topic is Topic.ALL else ""
            zones = f"; {zones_text(status)}" if status.zones else ""
            return (
                f"primary {status.primary}, quorum {quorum.reachable}/{quorum.voters}, "
                f"can lose {status.failures_tolerated} of its members{vip}{zones}{backup}"
            )


def _lag_text(status: ClusterStatus) -> str:
    """The limits do not apply to a drained replica, nor to a delay. So these replicas are named beside the others."""
    lags, notes = _lags(status), []
    for row in _replicas(status):
        delay = row.mysql.delay_seconds if row.mysql else None
        if row.drained_until or delay:
            why = "is drained" if row.drained_until else f"is delayed by {delay} s"
            lag = lags.pop(row.name, None)
            notes.append(f"{row.name} {why}, " + ("lag unknown" if lag is None else f"{lag:.1f} s behind"))
    largest = [f"largest lag {max(lags.values(), default=0.0):.1f} s"] if lags or not notes else []
    return "; ".join([*largest, *notes])


def _working(status: ClusterStatus) -> list[MemberRow]:
    return [row for row in _replicas(status) if row.mysql and row.mysql.state == MySQLState.REPLICA]


def _lags(status: ClusterStatus) -> dict[str, float]:
    """Return the lag of each replica for which it is known."""
    found = {row.name: row.mysql.lag_seconds for row in _replicas(status) if row.mysql is not None}
    return {name: lag for name, lag in found.items() if lag is not None}


def _source_lags(status: ClusterStatus, topic: Topic) -> dict[str, float]:
    rows = status.sources if IssueCode.SOURCE_LAGGING.entry.belongs_to(topic) else ()
    return {row.name: row.lag_seconds for row in rows if row.lag_seconds is not None}


def _controllers(status: ClusterStatus) -> int:
    return sum(1 for row in status.members if row.via is not None and row.raft.state is not None)


def _perfdata(status: ClusterStatus, topic: Topic, warning: Range, critical: Range) -> Iterable[str]:
    """Yield the values as label=value[unit];warning;critical;min;max."""
    quorum = status.quorum
    every = topic in _BROAD
    if every or topic is Topic.QUORUM:
        yield f"voters={quorum.reachable};;{quorum.required}:;0;{quorum.voters}"
        yield f"failures_tolerated={status.failures_tolerated};;;0"
    if every or topic is Topic.PRIMARY:
        yield f"waiting_commits={_or_unknown(status.at_risk.waiting_commits)};;;0"
        yield f"epoch={_or_unknown(status.epoch)};;;0"
    if every or topic is Topic.REPLICATION:
        yield f"replicas={len(_working(status))};;;0;{len(_replicas(status))}"
        yield f"transactions_at_risk={_or_unknown(status.at_risk.transactions)};;;0"
    if every or topic is Topic.LAG:
        for name, lag in _lags(status).items():
            yield f"{name}_lag={lag:.3f}s;{warning};{critical};0"
    if every:
        forecast = status.failover_forecast_seconds
        yield f"failover_forecast={'U' if forecast is None else f'{forecast:.1f}s'};;;0"
    if every or topic is Topic.CONTROLLERS:
        yield f"controllers={_controllers(status)};;;0;{len(status.members)}"
    for name, lag in _source_lags(status, topic).items():
        yield f"source_{name}_behind={lag:.3f}s;{warning};{critical};0"
    if status.backup and topic in (Topic.ALL, Topic.BACKUP):
        behind = status.backup.archive_lag_seconds
        yield f"archive_behind={'U' if behind is None else f'{behind:.3f}s'};;;0"  # NAME_lag is a member's


def _or_unknown(value: int | None) -> str:
    return "U" if value is None else str(value)
