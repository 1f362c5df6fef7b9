"""Earlier releases of raftctl, as programs that tests can run.

Their source is stored beside the tests, so these work without git history. They use the libraries of this Python."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

from raftctl.hosts import pidfds

RELEASES = Path(__file__).resolve().parents[1] / "compatibility" / "releases"
LAST_RELEASE = max((path.name for path in RELEASES.iterdir()), key=lambda name: [*map(int, name.split("."))])


class Release:
    """The release `version`, unpacked below `directory`."""

    def __init__(self, version: str, directory: Path) -> None:
        self.version = version
        self.tree = directory / f"raftctl-{version}"
        if not self.tree.exists():
            shutil.unpack_archive(RELEASES / version / "source.tar.xz", self.tree)
            shutil.copy(pidfds.__file__, self.tree / "sitecustomize.py")  # they expect a Python with these calls

    @property
    def environment(self) -> dict[str, str]:
        """In it, `python -m raftctl` is this release."""
        return os.environ | {"PYTHONPATH": str(self.tree), "PYTHONSAFEPATH": "1", "COLUMNS": "200"}

    def attempt(self, *arguments: str, timeout: float = 300) -> subprocess.CompletedProcess[str]:
        """Run this release's command line. It may fail."""
        command = [sys.executable, "-m", "raftctl", *arguments]
        return subprocess.run(
            command,
            env=self.environment,
            cwd=self.tree,
            capture_output=True,
            text=True,
            timeout=timeout,
            check=False,
            start_new_session=True,  # for a share of the processors of its own, as in tests.support.program
        )

    def bootstrap(self, inventory: Path) -> None:
        """Earlier releases can close an SSH channel before its EOF, and sshd then hangs up. People run them again."""
        arguments = ("-i", str(inventory), "bootstrap", "--yes")
        done = self.attempt(*arguments, timeout=600)
        if done.returncode != 0:
            hung_up = "the connection ended" in done.stderr or "status -1" in done.stderr  # before or in a command
            assert hung_up, f"raftctl {self.version}: {done.stdout}{done.stderr}"
            self.run(*arguments, timeout=600)

    def run(self, *arguments: str, timeout: float = 300) -> str:
        done = self.attempt(*arguments, timeout=timeout)
        assert done.returncode == 0, f"raftctl {self.version} {' '.join(arguments)}: {done.stdout}{done.stderr}"
        return done.stdout
