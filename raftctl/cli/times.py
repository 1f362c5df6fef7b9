"""Read the times that people type, and write times that they can paste. A time that could mean two is refused."""

from __future__ import annotations

import datetime as dt
import math
import re
import time
from typing import Annotated, Final

import typer

from raftctl.cli.confirmation import warn
from raftctl.errors import UsageError
lazy from raftctl.durations import parse_duration

_TIME: Final = re.compile(
    r"(\d{4}-\d\d-\d\d[T ]\d\d:\d\d(?::\d\d(?:[.,]\d+)?)?) ?(Z|UTC|[+-]\d\d(?::?[0-5]\d)?)?", re.ASCII
)
_EXAMPLES: Final = "'2030-12-31 14:59:00' in this machine's time zone, or 2030-12-31T14:59:00.25+01:00"

Since = Annotated[
    str | None, typer.Option("--since", metavar="TIME", help="From this time on, or for example 2h for two hours ago.")
]
Until = Annotated[str | None, typer.Option("--until", metavar="TIME", help="Up to this time.")]


def parse_window(since: str | None, until: str | None, now: float) -> tuple[float, float]:
    """Return the Unix seconds of `--since` and `--until`, infinite for one that is not given. Raises UsageError."""
    first = -math.inf if since is None else parse_time(since, "--since", now=now)
    last = math.inf if until is None else parse_time(until, "--until", now=now)
    if first > last:
        raise UsageError("--since is later than --until", hint="swap them")
    return first, last


def warn_of_future(since: float, now: float) -> None:
    if since > now:
        warn("--since is in the future: check its time zone")


def cluster_time_or_own(told: float | None) -> float:
    """Return the time that the cluster has told. If it has told none, warn and return this machine's."""
    if told is not None:
        return told
    warn("no controller tells the cluster's time, so this machine's clock stands in for it")
    return time.time()


def parse_time(text: str, flag: str, *, now: float | None = None) -> float:
    """Return Unix seconds. With `now`, a duration means that long ago. Raises UsageError."""
    try:
        if match := _TIME.fullmatch(text.strip().upper()):
            return _moment(dt.datetime.fromisoformat(match[1] + (match[2] or "").replace("UTC", "Z")), f"{flag} {text}")
        if now is not None:
            return now - parse_duration(text)
    except ValueError, OverflowError, OSError:
        pass
    hint = f"write for example {'' if now is None else '2h for two hours ago, '}{_EXAMPLES}"
    raise UsageError(f"{flag} {text!r} is ambiguous, or not a time", hint=hint)


def _moment(written: dt.datetime, given: str) -> float:
    first, second = (written.replace(fold=fold).timestamp() for fold in (0, 1))
    hint = f"add the offset: {local_time(first)} or {local_time(second)}"  # raises for a year that cannot be shown
    if first < second:
        raise UsageError(f"{given} is ambiguous: this machine's clocks were set back, so it came twice", hint=hint)
    if first > second:
        raise UsageError(f"{given} does not exist: this machine's clocks were set forward over it", hint=hint)
    return first


def local_time(moment: float, timespec: str = "auto") -> str:
    """Return it in this machine's zone, as in RFC 3339."""
    return dt.datetime.fromtimestamp(moment, dt.UTC).astimezone().isoformat(timespec=timespec)
