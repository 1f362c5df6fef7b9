"""Keep a step back of the wall clock from lengthening the timed waits of threads.

A Python that is built for glibc before 2.30, as the packages' is, gives the kernel a lock's deadline as a wall time.
Events, queues and futures rest on locks, also inside libraries. After a signal, Python computes the time that is left
from the monotonic clock. So each thread gets a signal when the clock has gone back."""

from __future__ import annotations

import contextlib
import os
import signal
import threading
import time
from typing import Final

_LOOK_SECONDS: Final = 0.25  # also the smallest step that counts
_SIGNAL: Final = signal.SIGURG  # nothing else uses it, and it ends no process
# glibc has tgkill() from 2.30 on. pthread_kill() can crash on a thread that has just ended.
_TGKILL: Final = {"x86_64": 234, "aarch64": 131}.get(os.uname().machine) if os.uname().sysname == "Linux" else None


def guard_timed_waits() -> None:
    """Call this once, from the main thread."""
    if _TGKILL is None:
        return
    signal.signal(_SIGNAL, lambda *_: None)
    signal.siginterrupt(_SIGNAL, False)
    with contextlib.suppress(RuntimeError):  # a host that is out of threads must still start and stop mysqld
        threading.Thread(target=_watch_clock, args=(_TGKILL, _wall_offset()), name="clock-steps", daemon=True).start()


def _wall_offset() -> float:
    return time.time() - time.monotonic()


def _watch_clock(tgkill: int, offset: float) -> None:
    signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())  # they are for the other threads
    while True:
        time.sleep(_LOOK_SECONDS)
        before, offset = offset, _wall_offset()
        if offset < before - _LOOK_SECONDS:
            try:
                _interrupt_threads(tgkill)
            except ImportError, OSError:  # out of descriptors, or acting as another user: the next look tries again
                offset = before


def _interrupt_threads(tgkill: int) -> None:
    import ctypes  # it would slow down the start of each command

    libc = ctypes.CDLL(None)
    for thread in threading.enumerate():
        if thread.native_id is not None:
            libc.syscall(*map(ctypes.c_long, (tgkill, os.getpid(), thread.native_id, _SIGNAL)))
