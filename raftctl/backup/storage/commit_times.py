"""Tell when the archive's transactions were committed, by the cluster's time, and which came before a time. No I/O.

The order of the log is certain. A transaction's *stamp* is only what the primary's clock showed. Each segment lists
the periods in which the controllers found that clock wrong, so most stamps can be corrected. Where that leaves a
doubt, or the stamps contradict the order, a restore is refused (rule R19)."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from raftctl.backup.storage.catalog import Catalog, timestamp
from raftctl.backup.storage.stored import Segment
from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import RefusedError
from raftctl.mysql.binlog.segments import GTIDCollector, Logged
from raftctl.reports.clocks import CLOCKS_APART_SECONDS

NOTICE_SECONDS: Final = 2.0  # the ends of a period and of a segment are known this exactly


class Dated(NamedTuple):
    """The transaction was committed between these times. They are equal unless a clock was wrong."""

    logged: Logged
    earliest: float
    latest: float


def dated(catalog: Catalog, segment: Segment, transactions: Iterable[Logged]) -> Iterator[Dated]:
    """`transactions`: all of the segment, in order."""
    began, ended = catalog.began(segment), max(segment.to, segment.last) + NOTICE_SECONDS
    previous, has_begun = began, False
    for logged in transactions:
        possible = [time for time in _readings(segment, logged.time) if time <= ended]
        if has_begun and logged.is_local:  # the first ones may have waited long for an acknowledgement
            possible = [time for time in possible if time >= began - NOTICE_SECONDS]
        if not possible:
            yield Dated(logged, previous, ended)
            continue
        likely = [time for time in possible if time > previous - CLOCKS_APART_SECONDS] or possible
        previous = min(likely)
        has_begun |= logged.is_local and previous >= began
        yield Dated(logged, previous, max(likely))


def _readings(segment: Segment, stamp: float) -> list[float]:
    """Return the times at which the primary's clock may have shown `stamp`. After a step back, there are two."""
    times, was_right = [], True
    for error in segment.clock_errors:
        if error.after - NOTICE_SECONDS <= stamp - error.ahead_seconds <= error.until + NOTICE_SECONDS:
            times.append(stamp - error.ahead_seconds)
        if error.seen <= stamp <= error.until - NOTICE_SECONDS:
            was_right = False
    return [*times, stamp] if was_right else times


def state_at(catalog: Catalog, segments: Iterable[tuple[Segment, Iterable[Logged]]], time: float) -> GTIDSet | None:
    """Return the state before the first commit after `time`, None if there is none. Raises RefusedError."""
    doubt: tuple[Segment, Dated] | None = None  # the first transaction that may be on either side
    for segment, transactions in segments:
        passed, commits = GTIDCollector(), dated(catalog, segment, transactions)
        for commit in commits:
            if commit.latest <= time:
                doubt = None  # all that precedes it in the log is earlier still
            elif commit.earliest <= time:
                doubt = doubt or (segment, commit)
            elif doubt:
                raise _undecided(*doubt, time)
            elif any(_contradicts(later, commit, time) for later in commits):
                raise _undecided(segment, commit, time)
            else:
                return catalog.start_of(segment) | (passed.gtids & segment.gtids)
            passed.add(commit.logged.gtid)
    if doubt:
        raise _undecided(*doubt, time)
    return None


def corrections(catalog: Catalog, history: str, time: float) -> list[str]:
    """Return a warning if the primary's clock was wrong at `time`: the operator may have read the time from it."""
    errors = (error for segment in catalog.segments(history) for error in segment.clock_errors)
    if error := next((error for error in errors if error.seen <= time <= error.until), None):
        shown = timestamp(time + error.ahead_seconds)
        return [f"the clock of {error.member} was wrong: at that time, its NOW() and binary log showed {shown}"]
    return []


def _contradicts(later: Dated, first_after: Dated, time: float) -> bool:
    """Whether a clock went back over `time`. Another server's stamp may be old for a good reason, such as lag."""
    return later.logged.is_local and later.latest <= min(time, first_after.earliest - CLOCKS_APART_SECONDS)


def _undecided(segment: Segment, commit: Dated, time: float) -> RefusedError:
    whose = " or ".join(sorted({error.member for error in segment.clock_errors}))
    whose = whose or (segment.member if commit.logged.is_local else f"a server that {segment.member} replicated from")
    gtid = GTIDSet([commit.logged.gtid])
    return RefusedError(
        f"the clock of {whose} was wrong, so it is unknown what was committed until {timestamp(time)}",
        reason="clock-wrong",
        causes=[f"the first transaction in doubt is {gtid}, which that clock dated {timestamp(commit.logged.time)}"],
        hint="choose another time, or a transaction for --before-gtid: `raftctl backup find` lists them in their order",
    )
