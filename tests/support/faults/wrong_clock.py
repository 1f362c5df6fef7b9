"""Shift the wall clock of a sandbox member's processes, with the library in wrong_clock.c. The machine's stays.

restic does not use the C library, so it keeps the true time."""

from __future__ import annotations

import contextlib
import json
import os
import struct
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

from raftctl.sandbox.host import SandboxHost


class Clocks:
    def __init__(self, directory: Path) -> None:
        self._directory, self._library = directory, directory / "wrong_clock.so"
        source = Path(__file__).with_suffix(".c")
        subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-o", self._library, source, "-ldl"], check=True)

    @contextlib.contextmanager
    def installed(self) -> Iterator[None]:
        """Each host that is powered on meanwhile gets a clock of its own."""
        power_on = SandboxHost.power_on

        def with_clock(host: SandboxHost, *, timeout: float, environment: dict[str, str]) -> None:
            own = self.environment(host.name, environment.get("LD_PRELOAD", ""))
            power_on(host, timeout=timeout, environment=environment | own)

        with mock.patch.object(SandboxHost, "power_on", with_clock):
            yield

    @contextlib.contextmanager
    def ahead(self, name: str, seconds: int) -> Iterator[None]:
        self._set(name, seconds)
        try:
            yield
        finally:
            self._set(name, 0)

    def answer_from_ahead(self, seconds: int, inventory: Path, *arguments: str) -> Any:
        """Run a command whose own clock is shifted, and return its JSON. A forked one would not load the library."""
        environment = os.environ | self.environment("administrator", "")
        command = [sys.executable, "-m", "raftctl", "-i", inventory, *arguments, "-o", "json"]
        with self.ahead("administrator", seconds):
            return json.loads(subprocess.check_output(command, env=environment, timeout=600))

    def environment(self, name: str, preloaded: str) -> dict[str, str]:
        if not (control := self._directory / name).exists():
            control.write_bytes(bytes(8))
        return {"LD_PRELOAD": f"{preloaded} {self._library}".strip(), "WRONG_CLOCK": str(control)}

    def _set(self, name: str, seconds: int) -> None:
        with (self._directory / name).open("r+b") as control:
            control.write(struct.pack("q", seconds))
