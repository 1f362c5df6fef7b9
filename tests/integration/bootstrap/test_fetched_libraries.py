"""A host with another Python gets only libraries with a hash in the lock file."""

from __future__ import annotations

import platform
import re
import subprocess
import sys
from pathlib import Path

import pytest

from raftctl.bootstrap.install import wheels
from raftctl.bootstrap.install.wheels import LOCK, TargetPython
from raftctl.errors import HostError

OTHER = TargetPython((3, sys.version_info[1] + 1), platform.machine(), "glibc 2.28")
LIBRARY = "mdurl"  # a small one without libraries of its own


@pytest.fixture(scope="module", autouse=True)
def index():
    command = [sys.executable, "-m", "pip", "index", "versions", LIBRARY]
    if (done := subprocess.run(command, capture_output=True, text=True, timeout=200, check=False)).returncode:
        pytest.skip(f"no package index: {done.stderr}")


@pytest.fixture
def lock(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a lock file with one library."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    (block,) = re.findall(rf"^{LIBRARY}==[^\n]*\n(?: +--hash[^\n]*\n)+", LOCK.read_text(), re.MULTILINE)
    written = tmp_path / "libraries.txt"
    written.write_text(block)
    monkeypatch.setattr(wheels, "LOCK", written)
    return written


def test_a_file_with_another_hash_is_refused(lock: Path) -> None:
    directory = wheels._fetched(OTHER)
    assert (directory / LIBRARY / "__init__.py").exists()
    lock.write_text(re.sub(r"sha256:\w+", f"sha256:{'0' * 64}", lock.read_text()))
    with pytest.raises(HostError, match="HASH"):
        wheels._fetched(OTHER)


@pytest.mark.parametrize(
    ("machine", "libc", "tag"),
    [
        ("x86_64", "glibc 2.28", "manylinux_2_28_x86_64"),
        ("aarch64", "glibc 2.17", "manylinux_2_17_aarch64"),
        ("x86_64", "musl 1.2", "musllinux_1_2_x86_64"),
    ],
)
def test_the_wheel_is_for_the_hosts_libc_and_processor(lock: Path, machine: str, libc: str, tag: str) -> None:
    lock.write_text(re.search(r"(?m)^bcrypt==.*\n(?: +--hash.*\n)+", LOCK.read_text())[0])
    files = wheels.files_for(TargetPython(OTHER.python, machine, libc))
    assert [tag in path.read_text() for name, path in files if name.endswith("/WHEEL")] == [True]
