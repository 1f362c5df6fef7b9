"""Tell from the sizes of their files which server lacks rows of a table outside InnoDB. No I/O.

Servers that have applied the same writes have files of the same size. But each reads its sizes at another moment, so a
difference counts only if the smaller side has not reached, much later, what the larger one had."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

LASTING_SECONDS: Final = 12.5  # each side has read its sizes twice since
NAMED_MAX: Final = 50
REST: Final = "further tables"


def summary(sizes: Mapping[str, int]) -> dict[str, int]:
    """Return what a member reports of its tables' sizes."""
    names = sorted(sizes)
    rest = {REST: sum(sizes[name] for name in names[NAMED_MAX:])} if names[NAMED_MAX:] else {}
    return {name: sizes[name] for name in names[:NAMED_MAX]} | rest


class Shortfall:
    """Finds the tables in which one server lastingly has less than another."""

    def __init__(self) -> None:
        self._pair: object = None
        self._since: dict[str, tuple[float, int]] = {}  # when a table was first smaller, and the larger size then

    def note(self, pair: object, small: Mapping[str, int], large: Mapping[str, int], now: float) -> set[str] | None:
        """Return those tables. None while it is too early to tell. `pair` names the two servers.

        At the first look, a table of less than half the size counts at once: that is no matter of seconds."""
        is_first, self._pair = pair != self._pair, pair
        earlier, self._since = {} if is_first else self._since, {}
        for name, size in large.items():
            if (own := small.get(name, size)) >= size:
                continue
            if name in earlier and own < earlier[name][1]:
                self._since[name] = earlier[name]
            else:
                self._since[name] = (float("-inf") if is_first and 2 * own < size else now, size)
        lasting = {name for name, (at, _) in self._since.items() if now - at >= LASTING_SECONDS}
        return lasting if lasting or not self._since else None
