"""A real HAProxy with the configuration of `raftctl generate haproxy`."""

from __future__ import annotations

import contextlib
import dataclasses
import functools
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NoReturn

import pytest

from raftctl.errors import HostError
from raftctl.hosts.local import cache_directory
from raftctl.sandbox import apt
from raftctl.sandbox.network import free_ports
from tests.support.program import run_program
from tests.support.releases import Release
from tests.support.waiting import wait_until

SUITES = {"2.2": "bullseye", "2.6": "bookworm", "3.0": "trixie", "newest": "unstable"}  # where Debian has each version
VERSIONS = ("2.6", "3.0")  # every test of the script runs on these


def haproxy_command(version: str = "") -> tuple[str, ...]:
    """Return how to run HAProxy: the installed one if it has this version, else Debian's from the cache.

    Without a version, any will do. Skips the test if there is none, or fails it with RAFTCTL_REQUIRE_HAPROXY."""
    try:
        return _installed(version) or _fetched(version or VERSIONS[-1])
    except HostError as error:
        missing(f"HAProxy {version} is not installed, and cannot be fetched: {error}")


def missing(why: str) -> NoReturn:
    if os.environ.get("RAFTCTL_REQUIRE_HAPROXY"):
        pytest.fail(why)
    pytest.skip(why)


@functools.cache
def _installed(version: str) -> tuple[str, ...]:
    program = shutil.which("haproxy", path=f"{os.environ['PATH']}:/usr/sbin")
    if program is None:
        return ()
    about = subprocess.run([program, "-vv"], capture_output=True, text=True, timeout=30, check=False).stdout
    return (program,) if f"version {version}" in about.partition("\n")[0] and "+LUA" in about else ()


def _fetched(version: str) -> tuple[str, ...]:
    root = cache_directory() / "haproxy" / version
    if not root.is_dir():
        root.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=root.parent) as work:
            _unpack(SUITES[version], Path(work))
            with contextlib.suppress(OSError):  # another worker was faster
                Path(work, "root").rename(root)
    libraries = [path for pattern in ("usr/lib/*-linux-gnu*", "lib/*-linux-gnu*") for path in root.glob(pattern)]
    loader = next(found for path in libraries for found in path.glob("ld-linux*.so.*"))
    return str(loader), "--library-path", ":".join(map(str, libraries)), str(root / "usr/sbin/haproxy")


def _unpack(suite: str, work: Path) -> None:
    source = apt.sources()[0]
    if not source.lines:
        raise HostError("this machine has no mirror of Debian")
    lines = tuple(line.replace(" unstable ", f" {suite} ") for line in source.lines)
    private = apt.PrivateApt(work / "apt", apt.AptSource(f"Debian {suite}", lines))
    private.update()
    if not (packages := private.resolve(["haproxy"])):
        raise HostError(f"apt finds none in Debian {suite}")
    private.download(packages, lambda _: None)
    private.unpack(work / "root", lambda _: None)


@dataclasses.dataclass
class HAProxy:
    """It listens on 127.0.0.1. `processes`: those from before each reload, then the current one."""

    command: Sequence[str]
    configuration: Path
    primary_port: int
    replicas_port: int
    processes: list[subprocess.Popen[bytes]] = dataclasses.field(default_factory=list)

    @property
    def log(self) -> Path:
        return self.configuration.with_suffix(".log")

    def load(self) -> None:
        """Start HAProxy, or reload it. Returns when it listens, which is before it knows the primary."""
        old = ["-sf", str(self.processes[-1].pid)] if self.processes else []
        with self.log.open("ab") as log:
            command = [*self.command, "-db", "-f", str(self.configuration), *old]
            streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            # A session has its own share of the processors, as a service has; see tests.support.program.
            self.processes.append(subprocess.Popen(command, start_new_session=True, **streams))
        wait_until(self._listens, what="HAProxy listens", timeout=30)

    def _listens(self) -> bool:
        """Look without connecting: MySQL would count a connection that ends before its login as an error."""
        process = self.processes[-1]
        assert process.poll() is None, self.log.read_text()
        own = set()
        for descriptor in Path(f"/proc/{process.pid}/fd").iterdir():
            with contextlib.suppress(FileNotFoundError):
                own.add(str(descriptor.readlink()))
        listening = re.findall(r":(\w{4}) \S+ 0A(?: +\S+){5} +(\d+)", Path("/proc/net/tcp").read_text())
        ports = {int(port, 16) for port, inode in listening if f"socket:[{inode}]" in own}
        return {self.primary_port, self.replicas_port} <= ports


@contextlib.contextmanager
def running(proxy: HAProxy) -> Iterator[HAProxy]:
    try:
        proxy.load()
        yield proxy
    finally:
        for process in proxy.processes:
            process.kill()
            process.wait()
        print(proxy.log.read_text()[-4000:], file=sys.stderr)  # pytest shows it if the test fails


@contextlib.contextmanager
def start_haproxy(inventory: Path, *flags: str, version: str = "", release: Release | None = None) -> Iterator[HAProxy]:
    """Run HAProxy for the inventory's cluster on free ports. `flags` and `release` are for `generate haproxy`."""
    command, (primary_port, replicas_port) = haproxy_command(version), free_ports(2)
    ports = ("--primary-port", str(primary_port), "--replicas-port", str(replicas_port))
    run = release.attempt if release else run_program
    done = run("-i", str(inventory), "generate", "haproxy", *ports, *flags, timeout=60)
    assert done.returncode == 0, done
    with tempfile.TemporaryDirectory(prefix="haproxy-") as directory:
        configuration = Path(directory, "haproxy.cfg")
        configuration.write_text(done.stdout)
        with running(HAProxy(command, configuration, primary_port, replicas_port)) as proxy:
            yield proxy
