"""A bundle's Python runs this at its start. It finds raftctl, and isolates the Pythons that raftctl starts.

This Python was compiled against the headers of an old kernel, so it lacks the calls for pidfds. Without them, a
controller would notice a crash of mysqld later. A kernel that lacks them too answers ENOSYS, as to any other Python."""

import _signal  # type: ignore[import-not-found]
import ctypes  # now, because fencing must not wait for a disk
import os
import sys

_PIDFD_SEND_SIGNAL, _PIDFD_OPEN = 424, 434  # the same on x86, Arm and POWER
_syscall = ctypes.CDLL(None, use_errno=True).syscall


def _call(*numbers: int) -> int:
    result: int = _syscall(*map(ctypes.c_long, numbers))
    if result < 0:
        error = ctypes.get_errno()
        raise OSError(error, os.strerror(error))
    return result


def _pidfd_open(pid: int, flags: int = 0) -> int:
    return _call(_PIDFD_OPEN, pid, flags)


def _pidfd_send_signal(pidfd: int, number: int) -> None:
    _call(_PIDFD_SEND_SIGNAL, pidfd, number, 0, 0)


vars(os).setdefault("pidfd_open", _pidfd_open)
vars(_signal).setdefault("pidfd_send_signal", _pidfd_send_signal)  # `signal` takes all names from there
sys.path.append(f"{sys.prefix.rpartition('/')[0]}/lib")
sys.executable = f"{sys.prefix}/bin/python3"
