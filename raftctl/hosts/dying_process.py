"""Notice at once that a process has died.

Linux first frees the memory of a dead process. Only then does it close the process's sockets and report the exit. For
mysqld that takes a tenth of a second, and with a large buffer pool many seconds."""

from __future__ import annotations

import contextlib
import os
import signal
from pathlib import Path
from typing import Final

_PIDFD_THREAD: Final = os.O_EXCL  # pidfd_open(2), since Linux 6.9
_FLAGS, _PENDING_SIGNALS = 6, 28  # field indexes in proc_pid_stat(5); 0 is the field after the process name
_EXITING: Final = 0x4 | 0x400  # PF_EXITING, PF_SIGNALED


def is_dying(pid: int) -> bool:
    """Whether the process has been killed or has begun to exit. False if that is unknown."""
    try:
        fields = Path(f"/proc/{pid}/task/{pid}/stat").read_bytes().rpartition(b")")[2].split()
        return bool(int(fields[_FLAGS]) & _EXITING or int(fields[_PENDING_SIGNALS]) & 1 << signal.SIGKILL - 1)
    except (OSError, ValueError, IndexError):
        return False


def watch_threads(pid: int) -> list[int]:
    """Return file descriptors that signal a process's death early. The caller closes them.

    Each descriptor becomes readable when one thread of the process ends. Before Linux 6.9, the list is empty."""
    descriptors = []
    with contextlib.suppress(OSError, AttributeError):  # Python may be built without pidfd_open
        # The list is sorted oldest first. Skip the main thread: Linux reports its end only after all other threads.
        # The last thread ends late, because it frees the memory. Of two threads, at least one is not the last.
        for thread in list(Path(f"/proc/{pid}/task").iterdir())[1:3]:
            descriptors.append(os.pidfd_open(int(thread.name), _PIDFD_THREAD))  # noqa: PERF401 (keeps partial results)
    return descriptors
