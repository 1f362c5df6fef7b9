"""Add time to each fsync and fdatasync of running processes, with the library in slow_disk.c. This needs no root.

A fetched mysqld starts through its own dynamic loader, which honours LD_PRELOAD, too."""

from __future__ import annotations

import contextlib
import hashlib
import mmap
import os
import re
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from raftctl.errors import HostError
from raftctl.hosts.local import cache_directory

_SOURCE: Final = Path(__file__).with_suffix(".c")
_CONTROLS: Final = "RAFTCTL_SANDBOX_DISKS"
_CONTROL_BYTES: Final = 16  # its `struct control`
_COMPILE_SECONDS: Final = 60.0


def library() -> Path:
    """Return the library in the cache, compiled at the first call. Raises HostError."""
    digest = hashlib.sha256(_SOURCE.read_bytes()).hexdigest()[:12]
    path = cache_directory().absolute() / "slow-disk" / f"{os.uname().machine}-{digest}.so"
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        if re.search(r"[\s:]", str(path)) or os.statvfs(path.parent).f_flag & os.ST_NOEXEC:
            hint = "set RAFTCTL_CACHE to a path without spaces and colons that is not mounted noexec"
            raise HostError(f"the library for a slow disk cannot be preloaded from {path.parent}", hint=hint)
        if not path.exists():
            with tempfile.TemporaryDirectory(dir=path.parent) as work:
                draft = Path(work, path.name)
                command = ["cc", "-O2", "-shared", "-fPIC", "-o", str(draft), str(_SOURCE), "-ldl"]
                subprocess.run(command, capture_output=True, timeout=_COMPILE_SECONDS, check=True)
                draft.replace(path)
    except (OSError, subprocess.SubprocessError) as error:
        hint = "install a C compiler (apt-get install gcc libc6-dev), then take the sandbox down and bring it up"
        raise HostError("cannot compile the library for a slow disk", causes=[error], hint=hint) from None
    return path


class SlowDisk:
    """Controls the processes that started with its `environment`. They share the file `control`."""

    def __init__(self, control: Path) -> None:
        self._control = control.resolve()

    def environment(self) -> dict[str, str]:
        """Return the variables to add to this process's own. Raises HostError.

        Our library comes first, because one that is already preloaded need not pass the call on."""
        preloaded = f"{library()} {os.environ.get('LD_PRELOAD', '')}"
        with self._fields():  # creates the file
            return {"LD_PRELOAD": preloaded.strip(), _CONTROLS: f"{self._control}\n{os.environ.get(_CONTROLS, '')}"}

    def add(self, seconds: float) -> None:
        """Let each sync take so much longer from now on. 0 ends that."""
        if seconds or self._control.exists():
            with self._fields() as fields:
                fields[0] = round(seconds * 1e9)

    @contextlib.contextmanager
    def skipping(self) -> Iterator[None]:
        """Sync nothing until the end, which shortens a preparation."""
        with self._fields() as fields:
            before, fields[0] = fields[0], 2**64 - 1
            try:
                yield
            finally:
                fields[0] = before
                os.sync()

    @property
    def delayed_calls(self) -> int:
        with self._fields() as fields:
            return fields[1]

    def controls(self, pid: int) -> bool:
        return os.fsencode(self._control) in Path(f"/proc/{pid}/maps").read_bytes()

    @contextlib.contextmanager
    def _fields(self) -> Iterator[memoryview]:
        with os.fdopen(os.open(self._control, os.O_RDWR | os.O_CREAT, 0o600), "r+b") as file:
            os.posix_fallocate(file.fileno(), 0, _CONTROL_BYTES)  # on a full disk, a hole would cause SIGBUS
            with mmap.mmap(file.fileno(), 0) as mapped, memoryview(mapped).cast("Q") as fields:
                yield fields
