"""The package against the wheel: the time of `raftctl check`, and the memory of a controller."""

from __future__ import annotations

import contextlib
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from packages.third_party import WHEEL_LOCK
from packages.tools import ROOT
from raftctl.hosts.services import Unit
from raftctl.sandbox.layout import Shape
from tests.bench import sandboxes
from tests.bench.choices import Choices, in_turn
from tests.bench.footprint import resident_mb
from tests.bench.results import Samples
from tests.support.packages import built_bundle

CHECKS: Final = 4  # of each program, in a round


def measure(choices: Choices) -> Iterator[Samples]:
    with contextlib.ExitStack() as stack:
        scratch = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        programs = {"package": built_bundle() / "raftctl", "wheel": _install_wheel(scratch)}
        clusters = {}
        for name, program in programs.items():
            clusters[name] = stack.enter_context(sandboxes.planned(Shape()))
            _run(program, "sandbox", "up", clusters[name].directory)
        for _ in range(choices.rounds):
            for name in (name for turn in range(CHECKS) for name in in_turn(list(programs), turn)):
                began = time.monotonic()
                _run(programs[name], "check", "-i", clusters[name].directory / "inventory.yaml")
                yield {f"check {name}": [time.monotonic() - began]}
            for name, sandbox in clusters.items():
                hosts = map(sandbox.host, sandbox.layout.names)
                pids = (host.services.main_pid(Unit.CONTROLLER, timeout=5.0) for host in hosts)
                yield {f"controller_mb {name}": [statistics.mean(map(resident_mb, pids))]}


def _install_wheel(scratch: Path) -> Path:
    """Return the program in an environment with nothing but the locked libraries."""
    shutil.copytree(ROOT / "raftctl", scratch / "source/raftctl", ignore=shutil.ignore_patterns("__pycache__"))
    for name in ("pyproject.toml", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, scratch / "source")
    _run(sys.executable, "-m", "venv", "--without-pip", scratch / "venv")
    install = (sys.executable, "-m", "pip", "--python", scratch / "venv/bin/python", "install", "--no-deps")
    _run(*install, "--requirement", WHEEL_LOCK)
    _run(*install, scratch / "source")
    return scratch / "venv/bin/raftctl"


def _run(*command: str | Path) -> None:
    """Neither a variable nor the current directory may lead the wheel's Python to the source tree."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTHON")}
    done = subprocess.run(command, cwd="/", env=environment, capture_output=True, text=True, timeout=300)
    assert done.returncode == 0, done.stdout + done.stderr
