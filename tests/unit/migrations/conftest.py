"""Files that raftctl 0.1.0 has written itself."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.releases import Release

WRITER = Path(__file__).resolve().parents[2] / "support" / "format1_writer.py"


@pytest.fixture(scope="session")
def written_by_0_1_0(tmp_path_factory: pytest.TempPathFactory) -> Callable[..., Path]:
    """Run a command of `format1_writer` in a new directory, and return that."""
    release = Release("0.1.0", tmp_path_factory.mktemp("release"))

    def write(what: str, *arguments: str) -> Path:
        directory = tmp_path_factory.mktemp(what)
        command = [sys.executable, str(WRITER), what, str(directory), *arguments]
        subprocess.run(command, env=release.environment, timeout=240, check=True)
        return directory

    return write
