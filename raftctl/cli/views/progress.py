"""Show progress on stderr: one line for each phase, which updates in place on a terminal.

Callers report a phase (`checking the hosts`), a phase on one host (`db1: starting the controller`), or a detail of the
current phase (`waiting: db2 is joining`). Only terminals show details. From the fraction done comes the time left,
which a file or pipe gets now and then."""

from __future__ import annotations

import contextlib
import sys
import threading
import time
from collections.abc import Callable, Iterator
from typing import Protocol

lazy from rich.text import Text

from raftctl.cli.views.advised import before_command
from raftctl.cli.views.render import console

_DETAIL = "waiting: "
_MEASURE_SECONDS = 2.0  # before the first estimate
_LOG_SECONDS = 30.0
_SPINNER_COLUMNS = 2


class Report(Protocol):
    def __call__(self, what: str, done: float | None = None, /) -> None: ...


class Pace:
    """Estimates the time left of each phase from its average speed."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._phases: dict[str, tuple[float, float, float]] = {}  # when it began, its first fraction, and its last

    def left(self, what: str, done: float) -> str:
        """Return words to append, "" if it is too early to tell."""
        now = self._clock()
        began, first, last = self._phases.get(what, (now, done, done))
        if done < last:  # it has begun again
            began, first = now, done
        self._phases[what] = began, first, done
        if now - began < _MEASURE_SECONDS or not first < done < 1:
            return ""
        seconds = max((now - began) * (1 - done) / (done - first), 1)
        if seconds >= 7200:
            return f", about {seconds / 3600:.1f} h left"
        return f", about {seconds / 60:.0f} min left" if seconds >= 120 else f", about {seconds:.0f} s left"


@contextlib.contextmanager
def shown(*, lines: bool = True) -> Iterator[Report]:
    """Show progress during the `with` block. Yields `report(what)`, which also takes the fraction done.

    If `lines` is false, a terminal shows only a temporary status line, and a file or pipe gets nothing."""
    if not sys.stderr.isatty():
        yield for_a_log(lambda text: sys.stderr.write(f"{text}\n")) if lines else lambda *_: None
        return
    screen, pace = console(sys.stderr), Pace()
    with screen.status("") as status:
        keep = _each_once(lambda text: screen.print(text, style="dim")) if lines else lambda *_: None

        def report(what: str, done: float | None = None) -> None:
            host, _, phase = what.partition(": ")
            keep(phase if phase and " " not in host and not what.startswith(_DETAIL) else what, done)
            text = what.removeprefix(_DETAIL) + ("" if done is None else f" {done:4.0%}{pace.left(what, done)}")
            if len(text) > (room := screen.width - _SPINNER_COLUMNS):
                text = f"{text[: before_command(text, room - 1)]}…"
            status.update(Text(text, no_wrap=True, overflow="ellipsis"))

        yield report


def for_a_log(write: Callable[[str], object], clock: Callable[[], float] = time.monotonic) -> Report:
    """Return a function that writes each phase when it begins, and from time to time with the time left."""
    once, pace = _each_once(write), Pace(clock)
    due: dict[str, float] = {}

    def report(what: str, done: float | None = None) -> None:
        once(what)
        if done is not None and (left := pace.left(what, done)) and clock() >= due.get(what, 0.0):
            due[what] = clock() + _LOG_SECONDS
            once(f"{what} {done:.0%}{left}")

    return report


def _each_once(write: Callable[[str], object]) -> Report:
    """Return a function that writes each phase once. Several threads may call it."""
    written: set[str] = set()
    lock = threading.Lock()

    def report(what: str, done: float | None = None) -> None:  # noqa: ARG001
        with lock:
            if what not in written and not what.startswith(_DETAIL):
                written.add(what)
                write(what)
                sys.stderr.flush()

    return report
