"""Ask many clusters at once, under one deadline. A cluster that fails or stays silent costs the others nothing."""

from __future__ import annotations

import contextlib
import dataclasses
import resource
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from raftctl.client.api import in_parallel
from raftctl.errors import NoQuorumError, RaftctlError
from raftctl.waiting import Deadline

BUSY_MAX: Final = 16  # with more, this machine's own TLS work takes longer than a member has for its answer
_LOOKS: Final = 4
_LOOK_SECONDS: Final = 0.02
_WAKING_SECONDS: Final = 0.01
_IDLE_SHARE: Final = 0.5  # of a processor
_TURN_SECONDS: Final = 3.0  # the longest wait for a place, even if this process never looks idle
_OPEN_FILES: Final = 16384
_LATE_START_SECONDS: Final = 1.0  # a cluster that is asked late loses at most this much of its time
_AFTER_ANSWER_SECONDS: Final = 3.0


@dataclasses.dataclass(frozen=True)
class ClusterAnswer[T]:
    """One cluster's answer, or why there is none."""

    answer: T | None = None
    error: RaftctlError | None = None


class TooLateError(NoQuorumError):
    """The deadline passed before the cluster had answered."""


class _Places:
    """Limits how many clusters keep this process busy. Those that only wait for their hosts do not count."""

    def __init__(self) -> None:
        self._queue = threading.Lock()
        self._freed = threading.Condition()
        self._holders: set[object] = set()

    @contextlib.contextmanager
    def taken(self) -> Iterator[None]:
        holder = object()
        with self._queue, self._freed:
            turn = Deadline(_TURN_SECONDS)
            while len(self._holders) >= BUSY_MAX:
                if turn.has_passed or all(self._stays_idle() for _ in range(_LOOKS)):
                    self._holders.clear()
            self._holders.add(holder)
        try:
            yield
        finally:
            with self._freed:
                self._holders.discard(holder)
                self._freed.notify()

    def _stays_idle(self) -> bool:
        """Wait a moment for a place. A process that wakes up late is not idle, but short of processor time."""
        began, used = time.monotonic(), time.process_time()
        self._freed.wait(_LOOK_SECONDS)
        is_punctual = time.monotonic() - began < _LOOK_SECONDS + _WAKING_SECONDS
        has_computed = time.process_time() - used >= _IDLE_SHARE * _LOOK_SECONDS
        return len(self._holders) >= BUSY_MAX and is_punctual and not has_computed


_PLACES: Final = _Places()


def ask_at_once[C, T](
    clusters: Sequence[C],
    ask: Callable[[C], T],
    seconds: float,
    *,
    on_answer: Callable[[int], object] = int,
    at_most: int | None = None,
) -> list[ClusterAnswer[T]]:
    """Call `ask` for all clusters, and return the outcomes in the same order, within `seconds`.

    If those are a `Patience`, they last longer while clusters are yet to be asked, or answers keep coming. So a slow
    machine does not take working clusters for silent ones. `on_answer` gets the number of those that are done.
    `at_most`: how many calls may run at a time, if each starts a program whose work this process cannot see."""
    _allow_open_files()
    deadline, done, ended = Deadline(seconds), list[C](), threading.Event()
    running = threading.Semaphore(at_most or len(clusters))

    def ask_one(cluster: C) -> ClusterAnswer[T] | str:
        with running, _PLACES.taken():
            if ended.is_set():
                return "not asked"
            deadline.renew(ago=_LATE_START_SECONDS)
            outcome = _outcome(ask, cluster)
        deadline.renew(ago=max(0.0, seconds - _AFTER_ANSWER_SECONDS))
        done.append(cluster)
        if not ended.is_set():
            on_answer(len(done))
        return outcome

    found = in_parallel({str(at): cluster for at, cluster in enumerate(clusters)}, ask_one, deadline)
    ended.set()
    late = TooLateError(f"no answer within {seconds:g} s", hint="see `raftctl status`; --timeout allows more time")
    return [ClusterAnswer(error=late) if isinstance(one, str) else one for one in found.values()]


def _outcome[C, T](ask: Callable[[C], T], cluster: C) -> ClusterAnswer[T]:
    try:
        return ClusterAnswer(ask(cluster))
    except RaftctlError as error:
        return ClusterAnswer(error=error)
    except Exception as error:  # noqa: BLE001 (the outermost edge of one cluster's work)
        hint = "run the command for this cluster alone with -v, and report its output"
        return ClusterAnswer(error=RaftctlError("internal error", causes=[repr(error)], hint=hint))


def _allow_open_files() -> None:
    """Each silent host holds several sockets, and the usual limit is 1024."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = _OPEN_FILES if hard == resource.RLIM_INFINITY else min(hard, _OPEN_FILES)
    if 0 <= soft < wanted:
        with contextlib.suppress(ValueError, OSError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
