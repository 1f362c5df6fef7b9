"""The programs of a backup job also run under the packages' Python, which lacks `os.memfd_create`."""

from __future__ import annotations

import os
from pathlib import Path

from raftctl.backup.programs import Child, in_memory


def test_input_and_output_need_no_memfd_and_have_no_name(monkeypatch):
    monkeypatch.delattr(os, "memfd_create", raising=False)
    with in_memory(b"text") as given, Child(["sh", "-c", "cat >&2"], stdin=given) as child:
        assert (child.wait(), child.errors, os.fstat(given.fileno()).st_nlink) == (0, "text", 0)
        assert Path(f"/proc/self/fd/{given.fileno()}").readlink().name.startswith("memfd:"), "/dev/shm may be full"
