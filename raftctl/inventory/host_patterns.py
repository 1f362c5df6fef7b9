"""Ansible's host patterns: `db[01:12]`, `db[a:c]`, `db[0:10:2]`, `r[1:2]-db[1:3]`, each also with `:port`."""

from __future__ import annotations

import itertools
import math
import re
import string
from collections.abc import Iterator
from typing import Final

from raftctl.inventory.fields import fault
from raftctl.inventory.limits import PATTERN_LENGTH_MAX, RANGE_MAX

_RANGE: Final = re.compile(r"\[([^\[\]:]*):([^\[\]:]*)(?::([^\[\]:]*))?\]")
_WITH_PORT: Final = re.compile(
    r"(?:\[([^\[\]:]*:[^\[\]:]*:[^\[\]]*|[\w.-]+)\]|((?:[^:\[\]]|\[[^\]]*\])++)):([0-9]{1,9})"
)


def without_port(pattern: str) -> tuple[str, int | None]:
    if ":" in pattern and (found := _WITH_PORT.fullmatch(pattern)):
        return found[1] or found[2], int(found[3])
    return pattern, None


def fixed_ends(pattern: str) -> tuple[str, str | None]:
    """Return what stands before the first range and after the last, also if they are invalid. None: it has no range."""
    pattern = without_port(pattern)[0]
    start, bracket, rest = pattern.partition("[")
    return start, (rest.rpartition("]")[2] if "]" in rest else "") if bracket else None


def expand(pattern: str, path: tuple[str, ...]) -> list[str]:
    """Return the names of a pattern without a port. Raises UsageError."""
    if "[" not in pattern:
        return [pattern]
    if len(pattern) > PATTERN_LENGTH_MAX:
        fault((*path, f"{pattern[:40]}..."), f"is longer than {PATTERN_LENGTH_MAX} characters")
    parts: list[Iterator[str] | list[str]] = []
    counts, end = [], 0
    for match in _RANGE.finditer(pattern):
        count, names = _range(match, (*path, pattern))
        parts += [[pattern[end : match.start()]], names]
        counts.append(count)
        end = match.end()
    if math.prod(counts) > RANGE_MAX:
        fault((*path, pattern), f"expands to more than {RANGE_MAX:,} hosts", hint="correct the range, or split it")
    return ["".join(pieces) for pieces in itertools.product(*parts, [pattern[end:]])]


def _range(match: re.Match[str], where: tuple[str, ...]) -> tuple[int, Iterator[str]]:
    first, last, step_text = match[1] or "0", match[2], match[3] or "1"
    letters = string.ascii_letters
    step = int(step_text) if re.fullmatch(r"[0-9]{1,9}", step_text) else 0
    if step and re.fullmatch(r"[0-9]{1,18}", first) and re.fullmatch(r"[0-9]{1,18}", last):
        numbers = range(int(first), int(last) + 1, step)
        width = len(first) if first.startswith("0") and len(first) > 1 else 0
        if width and len(last) != width:
            fault(where, "both ends of a zero-padded range must have the same number of digits")
        names = (str(number).zfill(width) for number in numbers)
    elif step and len(first) == len(last) == 1 and first in letters and last in letters:
        numbers = range(letters.index(first), letters.index(last) + 1, step)
        names = (letters[number] for number in numbers)
    else:
        fault(where, "contains an invalid range", hint="write db[1:3], db[01:12] or db[a:c]")
    if len(numbers) == 0:
        fault(where, "the end of the range is before its start")
    return len(numbers), names
