"""Stop one thread of a process, as a fault inside of it would. Linux only; needs root or the process's user."""

from __future__ import annotations

import contextlib
import ctypes
import os
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

_SEIZE, _INTERRUPT, _DETACH = 0x4206, 0x4207, 17
_ALL_THREADS = 0x40000000  # __WALL
_PAUSE_SECONDS = 0.1
_ATTEMPTS = 200
_SLEEPS = {"23", "35", "219", "230", "270"}  # on x86_64: select, nanosleep, restart_syscall, clock_nanosleep, pselect6


@contextlib.contextmanager
def frozen(thread: int) -> Iterator[None]:
    """Stop the thread with this id of the operating system. The others run on, and the process can be killed."""
    is_frozen, over = threading.Event(), threading.Event()
    with ThreadPoolExecutor(1) as tracer:  # Linux accepts all these requests from the same thread only
        tracing = tracer.submit(_freeze, thread, is_frozen, over)
        try:
            while not is_frozen.wait(_PAUSE_SECONDS) and not tracing.done():
                pass
            yield
        finally:
            over.set()
            tracing.result()


@contextlib.contextmanager
def frozen_asleep(thread: int) -> Iterator[None]:
    """Stop a thread that polls, between two of its rounds. During one, it may hold a lock that all others need."""
    for _ in range(_ATTEMPTS):
        with frozen(thread):
            if Path(f"/proc/{thread}/syscall").read_text().split()[0] in _SLEEPS:
                yield
                return
    raise AssertionError(f"thread {thread} was never found asleep")


def _freeze(thread: int, is_frozen: threading.Event, over: threading.Event) -> None:
    _trace(_SEIZE, thread)
    _trace(_INTERRUPT, thread)
    os.waitpid(thread, _ALL_THREADS)
    is_frozen.set()
    while not over.wait(_PAUSE_SECONDS):
        ended, _ = os.waitpid(thread, _ALL_THREADS | os.WNOHANG)  # without this, a killed process would not end
        if ended:
            return
    try:
        _trace(_DETACH, thread)
    except ProcessLookupError:  # it has just been killed
        os.waitpid(thread, _ALL_THREADS)


def _trace(request: int, thread: int) -> None:
    libc, none = ctypes.CDLL(None, use_errno=True), ctypes.c_void_p(None)
    if libc.ptrace(ctypes.c_long(request), ctypes.c_long(thread), none, none) != 0:
        error = ctypes.get_errno()
        raise OSError(error, os.strerror(error))
