"""A real MySQL Router, set up by its own `--bootstrap`."""

from __future__ import annotations

import contextlib
import dataclasses
import getpass
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftctl.errors import HostError, MySQLError
from raftctl.hosts.local import cache_directory
from raftctl.mysql.connection.client import Endpoint, connect
from raftctl.sandbox import apt
from raftctl.sandbox.network import free_ports

_SECONDS = 120.0
_ROUTES = ("rw", "ro", "x_rw", "x_ro")


def _fetched() -> Path:
    """Return the directory with Debian's package and its libraries.

    Skips the test if there is none, or fails it with RAFTCTL_REQUIRE_ROUTER."""
    root = cache_directory() / "mysql-router"
    if root.is_dir():
        return root
    root.parent.mkdir(parents=True, exist_ok=True)
    try:
        with tempfile.TemporaryDirectory(dir=root.parent) as work:
            _unpack(Path(work))
            with contextlib.suppress(OSError):  # another worker was faster
                Path(work, "root").rename(root)
    except HostError as error:
        give_up = pytest.fail if os.environ.get("RAFTCTL_REQUIRE_ROUTER") else pytest.skip
        give_up(f"MySQL Router cannot be fetched: {error}")
    return root


def _unpack(work: Path) -> None:
    source = apt.sources()[0]
    private = apt.PrivateApt(work / "apt", source)
    private.update()
    if not (packages := private.resolve(["mysql-router"])):
        raise HostError(f"apt finds none in {source.name}")
    private.download(packages, lambda _: None)
    private.unpack(work / "root", lambda _: None)


def _command(root: Path) -> list[str]:
    patterns = ("usr/lib/*-linux-gnu*", "lib/*-linux-gnu*", "usr/lib/mysql-router", "usr/lib/mysqlrouter/plugin")
    libraries = [path for pattern in patterns for path in root.glob(pattern)]
    loader = next(found for path in libraries for found in path.glob("ld-linux*.so.*"))
    return [str(loader), "--library-path", ":".join(map(str, libraries)), str(root / "usr/bin/mysqlrouter")]


@dataclasses.dataclass
class Router:
    """It listens on 127.0.0.1, and sends connections at `write_port` to the primary."""

    root: Path
    directory: Path
    write_port: int
    process: subprocess.Popen[bytes] | None = None
    read_port: int = 0

    def bootstrap(self, dba: Endpoint) -> None:
        """Register with the cluster, and write the configuration. It may replace an earlier one."""
        self.read_port, *others = free_ports(len(_ROUTES) - 1, taken=[self.write_port])
        ports = zip(_ROUTES, (self.write_port, self.read_port, *others), strict=True)
        options = {f"routing:bootstrap_{route}.bind_port": str(port) for route, port in ports}
        options["DEFAULT.plugin_folder"] = str(self.root / "usr/lib/mysqlrouter/plugin")
        done = subprocess.run(
            [
                *_command(self.root),
                *("--bootstrap", f"{dba.user}@{dba.host}:{dba.port}", "--directory", str(self.directory), "--force"),
                *("--user", getpass.getuser()) * (os.geteuid() == 0),
                *("--name", self.directory.parent.name, "--report-host", "router.test"),
                *("--conf-bind-address", "127.0.0.1", "--disable-rest", "--disable-rw-split"),
                *(f"--conf-set-option={name}={value}" for name, value in options.items()),
            ],
            input=f"{dba.password.reveal()}\n",
            capture_output=True,
            text=True,
            timeout=_SECONDS,
            start_new_session=True,  # without a terminal, it reads the password from its input
            check=False,
        )
        assert done.returncode == 0, done

    def start(self) -> None:
        with (self.directory / "output.log").open("ab") as log:
            command = [*_command(self.root), "--config", str(self.directory / "mysqlrouter.conf")]
            streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            self.process = subprocess.Popen(command, start_new_session=True, **streams)

    def stop(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.wait(_SECONDS)

    def writes(self, login: Endpoint) -> Endpoint:
        return dataclasses.replace(login, host="127.0.0.1", port=self.write_port)

    def reads(self, login: Endpoint) -> Endpoint:
        return dataclasses.replace(login, host="127.0.0.1", port=self.read_port)


def server_behind(endpoint: Endpoint) -> str:
    """Return the UUID of the server that a new connection reaches, "" if it reaches none."""
    try:
        with connect(endpoint, connect_timeout=5.0, timeout=5.0) as conn:
            return str(conn.scalar("SELECT @@server_uuid"))
    except MySQLError:
        return ""


@contextlib.contextmanager
def start_router(dba: Endpoint) -> Iterator[Router]:
    """Bootstrap a Router against the member at `dba`, and run it. It listens once it has found a destination."""
    root = _fetched()
    with tempfile.TemporaryDirectory(prefix="router-") as parent:
        router = Router(root, Path(parent, "r"), *free_ports(1))
        try:
            router.bootstrap(dba)
            router.start()
            yield router
        finally:
            router.stop()
            for log in router.directory.rglob("*.log"):
                print(log.read_text()[-4000:], file=sys.stderr)  # pytest shows it if the test fails
