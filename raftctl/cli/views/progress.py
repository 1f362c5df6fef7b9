"""Show progress on stderr: one line for each phase, which updates in place on a terminal.

Callers report a phase (`checking the hosts`), a phase on one host (`db1: starting the controller`), or a detail of the
current phase (`waiting: db2 is joining`). Only terminals show details."""

from __future__ import annotations

import contextlib
import sys
import threading
from collections.abc import Callable, Iterator
from typing import Protocol

from raftctl.cli.views.render import console

_DETAIL = "waiting: "


class Report(Protocol):
    def __call__(self, what: str, done: float | None = None, /) -> None: ...


@contextlib.contextmanager
def shown(*, lines: bool = True) -> Iterator[Report]:
    """Show progress during the `with` block. Yields `report(what)`, which also takes the fraction done.

    If `lines` is false, a terminal shows only a temporary status line, and a file or pipe gets nothing."""
    if not sys.stderr.isatty():
        yield _each_once(lambda text: sys.stderr.write(f"{text}\n")) if lines else lambda *_: None
        return
    from rich.text import Text

    screen = console(sys.stderr)
    with screen.status("") as status:
        keep = _each_once(lambda text: screen.print(text, style="dim")) if lines else lambda *_: None

        def report(what: str, done: float | None = None) -> None:
            host, _, phase = what.partition(": ")
            keep(phase if phase and " " not in host and not what.startswith(_DETAIL) else what, done)
            text = what.removeprefix(_DETAIL) + ("" if done is None else f" {done:4.0%}")
            status.update(Text(text, no_wrap=True, overflow="ellipsis"))

        yield report


def _each_once(write: Callable[[str], object]) -> Report:
    """Return a function that writes each phase once. Several threads may call it."""
    written: set[str] = set()
    lock = threading.Lock()

    def report(what: str, done: float | None = None) -> None:  # noqa: ARG001 (a log needs no percentage)
        with lock:
            if what not in written and not what.startswith(_DETAIL):
                written.add(what)
                write(what)
                sys.stderr.flush()

    return report
