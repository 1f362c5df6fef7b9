"""Give `os` and `signal` the calls for pidfds, if this Python lacks them. Standard library only.

A Python that was compiled against the headers of an old kernel, as the packages' is, lacks them. A controller would
then notice a crash of mysqld later. A kernel that lacks them too answers ENOSYS, as to any other Python."""

from __future__ import annotations

import os
import signal
import sys

_PIDFD_SEND_SIGNAL, _PIDFD_OPEN = 424, 434  # the same on x86, Arm and POWER


def _add() -> None:
    import ctypes  # now, because fencing must not wait for a disk

    syscall = ctypes.CDLL(None, use_errno=True).syscall

    def call(*numbers: int) -> int:
        result: int = syscall(*map(ctypes.c_long, numbers))
        if result < 0:
            error = ctypes.get_errno()
            raise OSError(error, os.strerror(error))
        return result

    vars(os)["pidfd_open"] = lambda pid, flags=0: call(_PIDFD_OPEN, pid, flags)
    vars(signal)["pidfd_send_signal"] = lambda pidfd, number: call(_PIDFD_SEND_SIGNAL, pidfd, number, 0, 0)


if sys.platform == "linux" and not hasattr(os, "pidfd_open"):
    _add()
