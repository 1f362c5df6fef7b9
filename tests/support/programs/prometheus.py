"""A real Prometheus with the output of `raftctl generate prometheus` and `raftctl generate alerts`."""

from __future__ import annotations

import contextlib
import dataclasses
import functools
import json
import os
import shutil
import subprocess
import sys
import tempfile
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raftctl.errors import HostError
from raftctl.hosts.local import cache_directory
from raftctl.sandbox import apt
from raftctl.sandbox.network import free_ports
from tests.support.program import run_program
from tests.support.waiting import wait_until

PROGRAMS = ("prometheus", "promtool")
_DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


@functools.cache
def program(name: str) -> str:
    """Return the path of an installed program, else of the distribution's package in the cache.

    Skips the test if there is none, or fails it with RAFTCTL_REQUIRE_PROMETHEUS."""
    try:
        return shutil.which(name) or str(_fetched() / name)
    except HostError as error:
        give_up = pytest.fail if os.environ.get("RAFTCTL_REQUIRE_PROMETHEUS") else pytest.skip
        give_up(f"{name} is not installed, and cannot be fetched: {error}")


def _fetched() -> Path:
    root = cache_directory() / "prometheus"
    if not root.is_dir():
        if not shutil.which("apt-get"):
            raise HostError("there is no apt")
        root.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=root.parent) as work:
            private = apt.PrivateApt(Path(work, "apt"), apt.AptSource("this machine's apt sources"))
            private.update()
            if not (packages := [one for one in private.resolve(["prometheus"]) if one.name in PROGRAMS]):
                raise HostError("apt finds no package prometheus")
            private.download(packages, lambda _: None)
            private.unpack(Path(work, "root"), lambda _: None)
            with contextlib.suppress(OSError):  # another worker was faster
                Path(work, "root").rename(root)
    return root / "usr/bin"


def promtool(*arguments: str | Path, given: str = "") -> subprocess.CompletedProcess[str]:
    command = [program("promtool"), *map(str, arguments)]
    return subprocess.run(command, input=given, capture_output=True, text=True, timeout=120, check=False)


def generated(*arguments: str | Path) -> str:
    done = run_program("generate", *map(str, arguments), timeout=60)
    assert done.returncode == 0, done
    return done.stdout


def write_files(inventory: Path, directory: Path) -> Path:
    """Write the rules and the configuration as docs/operate/monitoring.md does. Return the configuration."""
    rules, configuration = directory / "raftctl-alerts.yml", directory / "prometheus.yml"
    rules.write_text(generated("alerts"))
    configuration.write_text(generated("prometheus", "-i", inventory, "--rules", rules))
    return configuration


@dataclasses.dataclass(frozen=True)
class Prometheus:
    address: str

    def get(self, path: str, **parameters: str | float) -> Any:
        url = f"http://{self.address}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
        try:
            with _DIRECT.open(url, timeout=30) as answer:
                return json.load(answer)["data"]
        except urllib.error.HTTPError as error:
            with error:
                raise AssertionError(f"{path} {parameters}: {error.read().decode()}") from None

    def values(self, query: str) -> list[float]:
        return [float(series["value"][1]) for series in self.get("query", query=query)["result"]]

    def alerts(self) -> list[dict[str, Any]]:
        """Return the pending and the firing alerts."""
        return self.get("alerts")["alerts"]

    def firing(self) -> list[tuple[str, str]]:
        """Return the name and the member of each firing alert. Duplicates stay."""
        labels = [alert["labels"] for alert in self.alerts() if alert["state"] == "firing"]
        return sorted((one["alertname"], one.get("member", "")) for one in labels)


@contextlib.contextmanager
def start_prometheus(inventory: Path) -> Iterator[Prometheus]:
    """Run Prometheus for the inventory's clusters, on a free port of 127.0.0.1."""
    server = Prometheus(f"127.0.0.1:{free_ports(1)[0]}")
    with tempfile.TemporaryDirectory(prefix="prometheus-") as name:
        directory, log = Path(name), Path(name, "log")
        configuration = write_files(inventory, directory)
        command = [program("prometheus"), f"--config.file={configuration}", f"--web.listen-address={server.address}"]
        with log.open("wb") as output:
            process = subprocess.Popen(
                [*command, f"--storage.tsdb.path={directory}/data"],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )

        def is_ready() -> bool:
            assert process.poll() is None
            with contextlib.suppress(OSError), _DIRECT.open(f"http://{server.address}/-/ready", timeout=5):
                return True
            return False

        try:
            wait_until(is_ready, what="Prometheus is ready", timeout=60)
            yield server
        finally:
            process.kill()
            process.wait()
            print(log.read_text()[-4000:], file=sys.stderr)  # pytest shows it if the test fails
