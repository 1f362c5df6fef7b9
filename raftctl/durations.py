"""Durations as text.

| for | use | gives |
|---|---|---|
| a setting, as people type it | `parse_duration`, `format_duration` | 100ms, 90s |
| a time that has passed | `span`; `whole_units` where tenths would flicker | 3.2 s, 14 min |
| an estimate | `about`; `hours_text` for how long a disk lasts | about 2.5 h |
| a round trip or an fsync | `milliseconds`; `rough_milliseconds` for a figure that varies | 0.25 ms |
"""

import re

_DURATION = re.compile(r"([0-9]{1,9}(?:\.[0-9]{1,6})?)\s*(ms|s|m|h|d)")
_SECONDS = {"ms": 0.001, "s": 1.0, "m": 60.0, "h": 3600.0, "d": 86400.0}


def parse_duration(text: str) -> float:
    """Return the seconds of "100ms", "1s", "1.5s", "2m", "1h" or "14d". Raises ValueError."""
    match = _DURATION.fullmatch(text.strip())
    if match is None:
        raise ValueError(f"{text!r} is not a duration")
    return round(float(match[1]) * _SECONDS[match[2]], 6)


def format_duration(seconds: float) -> str:
    """Format seconds as `parse_duration` reads them: 0.1 is "100ms", 60 is "1m"."""
    for unit in ("h", "m", "s"):
        if seconds >= _SECONDS[unit] and (seconds / _SECONDS[unit]).is_integer():
            return f"{seconds / _SECONDS[unit]:g}{unit}"
    if seconds >= 1:
        return f"{seconds:g}s"
    return f"{seconds * 1000:g}ms"


def whole_units(seconds: float) -> str:
    """Round to the largest unit of which there are at least two."""
    for unit, size in (("days", 86400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * size:
            return f"{seconds / size:.0f} {unit}"
    return f"{seconds:.0f} s"


def span(seconds: float) -> str:
    return f"{max(seconds, 0.1):.1f} s" if seconds < 10 else whole_units(seconds)


def about(seconds: float | None) -> str:
    if seconds is None:
        return "an unknown time"
    if seconds < 10:
        return f"about {round(seconds, 1):g} s"
    return f"about {whole_units(seconds)}" if seconds < 7200 else f"about {seconds / 3600:.1f} h"


def hours_text(seconds: float) -> str:
    if seconds < 3600:
        return f"less than an hour ({about(seconds)})"
    return f"about {seconds / 3600:,.{1 if seconds < 36_000 else 0}f} hours"


def milliseconds(seconds: float) -> str:
    return f"{1000 * seconds:.{2 if seconds < 0.001 else 1}f} ms"


def rough_milliseconds(seconds: float) -> str:
    return f"{1000 * seconds:.0f} ms" if seconds >= 0.01 else f"{max(1000 * seconds, 0.1):.1f} ms"
