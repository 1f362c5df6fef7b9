"""The parent process of one hook: `python -I -S hook_process.py REQUEST`. Standard library only.

It runs the program that the JSON file REQUEST names, kills it at its deadline, and writes REQUEST.result. So none of
this depends on the controller, which may die meanwhile. REQUEST is locked for as long as the hook runs.
The file REQUEST.end asks it to kill the program now."""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import select
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import NamedTuple

RESULT_SUFFIX = ".result"
END_SUFFIX = ".end"
NO_STATUS = -1  # the program did not start, or did not end by itself
ENDED = -256  # on request. A program that a signal kills has minus its number
_OUTPUT_BYTES = 500
_CHANGE_USER = (b"su", b"runuser", b"sudo")
_MEMFD_CREATE = {"x86_64": 319, "aarch64": 279, "ppc64le": 360}
_CLOSE_ON_EXEC = 1
_PIPE_BYTES = 1 << 20  # one read empties a pipe
_POLL_SECONDS = 0.02


def main(path: str) -> int:
    """Return 1 if the hook met its deadline. systemd then ends all that it has started, also in other sessions."""
    with contextlib.suppress(OSError):  # systemd has done it
        os.setsid()
    with Path(path).open("rb") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        if Path(path + RESULT_SUFFIX).exists():
            return 0
        request = json.load(file)
        inherited = dict(os.environ) if request["inherits"] else {}
        if inherited.get("LC_CTYPE") == "C.UTF-8":  # Python sets it for itself
            del inherited["LC_CTYPE"]
        _write(path, NO_STATUS, "interrupted")
        try:
            environment = inherited | request["variables"]
            stdin, end = request.get("stdin", ""), Path(path + END_SUFFIX)
            status, output = _run(request["program"], environment, request["seconds"], stdin, end)
        except (OSError, ValueError) as error:
            _write(path, NO_STATUS, f"cannot run it: {getattr(error, 'strerror', None) or error}")
            return 0
        words = "".join(c if c.isprintable() else " " for c in output.decode(errors="replace")).split()
        last = f"\n{' '.join(words)}" if words and status != 0 else ""
        if status is None:
            _write(path, NO_STATUS, f"killed after {request['seconds']:g} s{last}")
            return 1
        how = "ended, because this member is no longer the primary" if status == ENDED else f"exit status {status}"
        _write(path, status, how + last)
        return 0


def _run(program: str, environment: dict[str, str], seconds: float, stdin: str, end: Path) -> tuple[int | None, bytes]:
    """Return the exit status, None after the deadline, and the end of the output."""
    if end.exists():
        return ENDED, b""
    deadline = time.monotonic() + seconds
    pipe, writing = os.pipe()
    process = subprocess.Popen(
        [program], env=environment, stdin=_file_with(stdin), stdout=writing, stderr=writing, start_new_session=True
    )
    output = b""
    while True:
        status = process.poll()
        if status is None and end.exists():
            _kill_session(process.pid)
            process.poll()
            status = ENDED
        if select.select([pipe], [], [], _POLL_SECONDS if status is None else 0)[0]:
            output = (output + os.read(pipe, _PIPE_BYTES))[-_OUTPUT_BYTES:]
        if status is not None:
            break
        if time.monotonic() >= deadline:
            os.killpg(process.pid, signal.SIGKILL)
            return None, output
    os.close(writing)
    if not select.select([pipe], [], [], 0)[0] or os.read(pipe, _PIPE_BYTES):
        # A daemon has inherited the pipe. Without a reader, its next line of output would end it.
        with contextlib.suppress(OSError):
            subprocess.Popen(["/bin/cat"], stdin=pipe, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    return status, output


class _Process(NamedTuple):
    name: bytes
    parent: int
    session: int


def _kill_session(session: int) -> None:
    """`timeout` and shells give a command a process group of its own. Only a daemon leaves the session, and `su`."""
    sessions, killed = {session}, set[int]()
    while True:
        found = _processes()
        changes_user = {pid for pid, one in found.items() if one.session in sessions and one.name in _CHANGE_USER}
        if more := {one.session for one in found.values() if one.parent in changes_user} - sessions:
            sessions |= more
            continue
        if not (left := {pid for pid, one in found.items() if one.session in sessions} - killed):
            return
        for pid in sorted(left, key=lambda pid: pid not in sessions):  # a script must not see its command fail
            with contextlib.suppress(OSError):
                os.kill(pid, signal.SIGKILL)
        killed |= left


def _processes() -> dict[int, _Process]:
    """See proc_pid_stat(5)."""
    found = {}
    for entry in Path("/proc").iterdir():
        with contextlib.suppress(OSError, ValueError):
            pid, (name, _, rest) = int(entry.name), (entry / "stat").read_bytes().partition(b"(")[2].rpartition(b")")
            _, parent, _, session = rest.split()[:4]
            found[pid] = _Process(name, int(parent), int(session))
    return found


def _file_with(text: str) -> int:
    """Return a file in memory. Writing to a pipe would block if the program does not read it."""
    return memory_file(text.encode()) if text else subprocess.DEVNULL


def memory_file(content: bytes) -> int:
    """Return the descriptor of a file that needs room on no file system. Raises OSError."""
    if hasattr(os, "memfd_create"):
        descriptor = os.memfd_create("raftctl")
    else:  # a Python for glibc 2.17, as in the packages
        import ctypes

        number = ctypes.c_long(_MEMFD_CREATE.get(os.uname().machine, -1))
        descriptor = ctypes.CDLL(None, use_errno=True).syscall(number, b"raftctl", _CLOSE_ON_EXEC)
        if descriptor < 0:
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    os.pwrite(descriptor, content, 0)
    return descriptor


def _write(path: str, status: int, text: str) -> None:
    """`text`: a line on how the hook ended, and perhaps a second one with the end of its output."""
    draft = Path(f"{path}.new")
    draft.write_text(json.dumps({"status": status, "text": text}))
    draft.replace(path + RESULT_SUFFIX)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
