"""The steps of a long operation, and their runner. `operations/password_rotation.py` is an example.

    with operation(cluster, "rotate passwords", dry_run=dry_run) as runner:
        steps = ...  # look at the cluster only now: no other operation can make the plan stale
        if the operator confirms plan_of(steps):
            runner.run(steps, show)

The runner stores nothing. A killed operation resumes because its steps look at what is there."""

from __future__ import annotations

import contextlib
import dataclasses
import os
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence

from raftctl.errors import RaftctlError
from raftctl.inventory.model import ClusterInventory
from raftctl.runner.lock import FORCE_FILE, Lock, lock_hosts, lock_this_machine

Progress = Callable[[str], None]
Undo = Callable[[BaseException], None]


@dataclasses.dataclass(frozen=True)
class Step:
    """`do` raises RaftctlError. If it is a generator, it yields further steps, each chosen when its turn has come.

    `description`: the line of progress before it. `plan`: its lines for --dry-run and the confirmation.
    `is_done`: whether to skip it. Without that, `do` must be safe to repeat.
    `undo`: called if this step or a later one fails or is interrupted. It adds notes to the error: what is left.
    `is_final`: the point of no return. Once this step is reached, those before it are not undone."""

    do: Callable[[], object]
    description: str = ""
    _: dataclasses.KW_ONLY
    plan: Sequence[str] = ()
    is_done: Callable[[], bool] = lambda: False
    undo: Undo | None = None
    is_final: bool = False


def plan_of(steps: Iterable[Step]) -> list[str]:
    return [line for step in steps if step.plan and not step.is_done() for line in step.plan]


@contextlib.contextmanager
def operation(cluster: ClusterInventory, command: str, *, dry_run: bool = False) -> Iterator[Runner]:
    """Keep other long operations away, unless this is a dry run. Raises RefusedError if one runs."""
    if dry_run:
        yield Runner()
        return
    if os.path.lexists(cluster.credentials / FORCE_FILE):
        with lock_this_machine(cluster, command, file=FORCE_FILE):
            pass  # refuse beside `force-members`, but never keep that one waiting
    # The first lock guards the operator's directory, and decides between two commands of one machine.
    with lock_this_machine(cluster, command), lock_hosts(cluster, command) as lock:
        yield Runner(lock)


class Runner:
    def __init__(self, lock: Lock | None = None) -> None:
        self._lock = lock
        self._show: Progress = lambda _: None

    def progress(self, text: str) -> None:
        """Show a line from inside a step."""
        self._show(text)

    def run(self, steps: Iterable[Step], show: Progress) -> None:
        """Do the steps that are not done yet. If one raises, undo in reverse order, and raise its error."""
        self._show = show
        undos: list[Undo] = []
        try:
            self._do(steps, undos)
        except BaseException as error:
            self._undo(undos, error)
            raise

    def _do(self, steps: Iterable[Step], undos: list[Undo]) -> None:
        for step in steps:
            if step.is_final:
                undos.clear()
            if step.is_done():
                continue
            if step.description:
                self._show(step.description)
            if self._lock is not None:
                self._lock.require()
            if step.undo is not None:
                undos.append(step.undo)
            if isinstance(further := step.do(), Generator):
                self._do(further, undos)

    def _undo(self, undos: Sequence[Undo], error: BaseException) -> None:
        for undo in reversed(undos):
            if self._lock is not None and self._lock.is_lost():
                error.add_note("not undone: the lock is lost, so another command may have continued the work")
                break
            try:
                undo(error)
            except RaftctlError as failure:
                error.add_note(f"not undone: {failure}")
                break  # the earlier steps count on it
        if not isinstance(error, RaftctlError):  # nobody shows its notes
            with contextlib.suppress(Exception):  # for example a closed terminal
                for note in getattr(error, "__notes__", ()):
                    self._show(note)
