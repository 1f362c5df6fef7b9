"""Clusters that an earlier release runs. Only that release's own command line is asked about them."""

from __future__ import annotations

import contextlib
import dataclasses
import json
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import raftctl
from raftctl.bootstrap.run import BootstrapReport, bootstrap
from raftctl.cli.options import Options
from raftctl.client.cluster import open_cluster
from raftctl.client.dial import api_of
from raftctl.errors import MySQLError
from raftctl.hosts.services import Unit
from raftctl.migrations import run as migrations
from raftctl.migrations.full_restart import running_versions
from raftctl.mysql.connection.client import Endpoint, connect
from raftctl.sandbox import layout
from raftctl.sandbox.cluster import Target, open_sandbox
from tests.support.cluster_logs import watched_sandbox
from tests.support.hosts.container_hosts import APPLICATION, PASSWORD, ContainerHosts
from tests.support.releases import Release
from tests.support.sandboxes import mysqld_pid
from tests.support.stage import CALM, Stage, stage_as_it_runs
from tests.support.waiting import wait_until

TODAY = Path(raftctl.__file__).parents[1]
GETS_ITS_FILES = ": writing the controller's files"
_CHOOSE_PROGRAM = """import json, os, sys
host = os.path.basename(os.environ.get("RAFTCTL_SANDBOX_HOST", ""))
link = os.path.join(os.path.dirname(__file__), host)
if os.path.islink(link):
    sys.path.insert(0, os.readlink(link))


def add_flusher(event, arguments):
    # An upgrade installs this unit on a real host. A sandbox's supervisor reads its units only when it starts.
    if event == "subprocess.Popen" and str(path := arguments[1][-1]).endswith("supervisor.json"):
        with open(path) as file:
            config = json.load(file)
        if watchdog := config["units"].get("watchdog"):
            config["units"]["flusher"] = json.loads(json.dumps(watchdog).replace("watchdog", "flusher"))
            config["units"]["flusher"]["condition"] = os.path.join(os.path.dirname(path), "state", "flusher.json")
        with open(path, "w") as file:
            json.dump(config, file)


if not host:
    sys.addaudithook(add_flusher)
"""


class AnyReleaseStage(Stage):
    """Its writer finds the primary without a controller, as an application with a list of servers does."""

    def primary_endpoint(self) -> Endpoint | None:
        for name, member in self.cluster.inventory.members().items():
            if member.mysql and self.is_writable(name):
                return self.endpoint(name)
        return None

    def is_writable(self, name: str) -> bool:
        with contextlib.suppress(MySQLError), connect(self.endpoint(name), connect_timeout=5.0, timeout=5.0) as conn:
            return not int(conn.scalar("SELECT @@read_only"))
        return False

    def versions(self) -> dict[str, str]:
        """Return the release of each controller that answers."""
        inventory = self.cluster.inventory
        return running_versions(inventory, inventory.members(), 30)

    def state_on(self, name: str) -> dict[str, Any]:
        inventory = self.cluster.inventory
        return api_of(inventory).get(inventory.members()[name], "/v1/member", 30, dict)["state"]


def status_by(release: Release, inventory: Path) -> dict[str, Any]:
    """Wait until `release` calls the cluster healthy, and return its status."""

    def healthy() -> dict[str, Any] | None:
        status = json.loads(release.attempt("-i", str(inventory), "-o", "json", "status").stdout or "{}")
        return status if status.get("health") == "ok" else None

    return wait_until(healthy, what=f"raftctl {release.version} reports a healthy cluster", timeout=180)


def history_by(release: Release, inventory: Path) -> list[tuple[int, str, int]]:
    entries = json.loads(release.run("-i", str(inventory), "-o", "json", "history", "--last=0"))
    return [(entry["index"], entry["kind"], entry["at_ms"]) for entry in entries]


def history_of(stage: Stage) -> list[tuple[int, str, int]]:
    return [(entry.index, entry.kind, entry.at_ms) for entry in stage.history()]


def with_application(hosts: ContainerHosts, release: Release) -> AnyReleaseStage:
    """Create the application's account in the cluster that `release` has set up."""
    user = f"CREATE USER {APPLICATION} IDENTIFIED BY '{PASSWORD}'; GRANT ALL ON {APPLICATION}.* TO {APPLICATION}"
    hosts.sql(status_by(release, hosts.inventory)["primary"], f"CREATE DATABASE {APPLICATION}; {user}")
    return AnyReleaseStage(**vars(hosts.stage()))


class _OnHosts(Release):
    """The hosts of its sandboxes take their program from `programs`, at each start of a process."""

    def __init__(self, version: str, directory: Path) -> None:
        super().__init__(version, directory)
        self.programs = directory / "programs"
        self.programs.mkdir()
        (self.programs / "sitecustomize.py").write_text((self.tree / "sitecustomize.py").read_text() + _CHOOSE_PROGRAM)

    @property
    def environment(self) -> dict[str, str]:
        return super().environment | {"PYTHONPATH": f"{self.programs}:{self.tree}"}


@dataclasses.dataclass(frozen=True)
class OldSandbox:
    """Nobody installs anything on a sandbox's hosts. `install` does for one of them what the link in /opt does."""

    release: _OnHosts
    stage: AnyReleaseStage

    def install(self, tree: Path, *names: str) -> None:
        """Let these hosts, or all, start the program in `tree` from now on."""
        for name in names or self.stage.sandbox.layout.names:
            (new := self.release.programs / f".{name}").symlink_to(tree)
            new.replace(self.release.programs / name)

    def upgrade(self, watch: Callable[[str], None] = lambda _: None, **options: Any) -> BootstrapReport:
        """Run today's bootstrap. `watch` gets each line of its progress, before that step."""

        def progress(line: str) -> None:
            watch(line)
            if line.endswith(GETS_ITS_FILES):
                self.install(TODAY, line.removesuffix(GETS_ITS_FILES))

        cluster = open_cluster(Options(inventory=self.stage.sandbox.inventory)).inventory
        return bootstrap(cluster, progress=progress, migrations=migrations, **options)

    def run(self, *arguments: str) -> Any:
        """Run the old command line, and return its JSON."""
        return json.loads(self.release.run("-i", str(self.stage.sandbox.inventory), *arguments, "-o", "json"))

    def status(self) -> dict[str, Any]:
        return status_by(self.release, self.stage.sandbox.inventory)

    def history(self) -> list[tuple[int, str, int]]:
        return history_by(self.release, self.stage.sandbox.inventory)

    def mysqlds(self) -> list[int | None]:
        members = self.stage.cluster.inventory.members()
        return [mysqld_pid(self.stage.sandbox, name) for name, member in members.items() if member.mysql]

    def pid(self, name: str, unit: Unit) -> int | None:
        return self.stage.sandbox.host(name).services.main_pid(unit, timeout=30)

    def crash_the_primary(self) -> None:
        """Kill its mysqld, and start it again after the failover. Today's command line must know the cluster."""
        primary = self.stage.healthy_primary()
        self.stage.sandbox.kill(primary, Target.MYSQLD, restart=False)
        self.stage.wait_new_primary(primary)
        self.stage.sandbox.start(primary, Target.MYSQLD)
        self.stage.wait_healthy()


@contextlib.contextmanager
def sandbox_of(version: str, tmp_path: Path, *flags: str, settings: tuple[str, ...] = ()) -> Iterator[OldSandbox]:
    """Let the release `version` start a local sandbox, and remove it at the end."""
    release = _OnHosts(version, tmp_path)
    with tempfile.TemporaryDirectory(prefix="rc-") as parent:  # a unix socket's path must stay short
        directory = Path(parent, "s")
        try:
            with watched_sandbox(directory):
                chosen = (f"--set={one}" for one in (*CALM, "failover.cooldown=0s", *settings))
                release.run("sandbox", "up", str(directory), *flags, *chosen)
                yield OldSandbox(release, AnyReleaseStage(**vars(stage_as_it_runs(open_sandbox(directory)))))
        finally:
            if layout.exists(directory):
                open_sandbox(directory).down(purge=True)
