"""A cluster with one virtual machine, and a writer that knows only the VIP."""

from __future__ import annotations

import contextlib
import dataclasses
import json
import os
import shlex
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

from raftctl.sandbox.distribution import MySQLDistribution
from raftctl.sandbox.writer import Writer
from raftctl.status.model import ClusterStatus
from tests.support import vip
from tests.support.hosts.machine_hosts import COMMAND_SECONDS, MACHINE, MEMBERS, MachineHosts, machine_hosts
from tests.support.hosts.virtual_machine import SECONDS
from tests.support.programs.page_commands import page_commands
from tests.support.programs.s3 import s3_server
from tests.support.stage import Stage
from tests.support.waiting import wait_until

PAGE = Path(__file__).resolve().parents[2] / "docs/start/quick-start.md"
ELECTION_TIMEOUT = "10s"
HOOK = "/root/hook"
# The controller's own unit could write to neither place.
HOOK_TEXT = b'#!/bin/sh\necho "$RAFTCTL_EVENT" | tee -a /etc/events >> /root/events\n'


@dataclasses.dataclass(frozen=True)
class Life:
    hosts: MachineHosts
    cluster: Stage
    writer: Writer

    def run(self, command: str) -> dict:
        return json.loads(self.hosts.raftctl("-o", "json", *shlex.split(command)))

    def wait(self, condition: Callable[[ClusterStatus], object], what: str) -> ClusterStatus:
        """Ask seldom: each status is work for the machine."""

        def probe() -> ClusterStatus | None:
            status = self.cluster.status()
            return status if condition(status) else None

        return wait_until(probe, what=what, timeout=SECONDS, pause_max=3.0)

    def healthy(self) -> ClusterStatus:
        return self.wait(lambda now: now.health == "ok", "the cluster is healthy")

    def make_primary(self, member: str) -> None:
        if self.healthy().primary != member:
            self.run(f"switchover --to {member} --yes")
            assert self.healthy().primary == member
        self.wait_for_writes()

    def wait_for_writes(self) -> None:
        assert self.writer.wait_for(5, SECONDS), self.writer.errors[-3:]

    def require_all_rows(self) -> None:
        self.wait_for_writes()
        acknowledged = set(self.writer.acknowledged)
        for member in MEMBERS:
            wait_until(
                lambda member=member: acknowledged <= self._rows_of(member),
                what=f"{member} has every acknowledged row",
                timeout=SECONDS,
                pause_max=3.0,
            )

    def _rows_of(self, member: str) -> set[int]:
        rows = self.hosts.sql(member, "SELECT n FROM app.raftctl_written").split()
        assert len(rows) == len(set(rows)), f"{member} has a row twice"
        return set(map(int, rows))

    def check_stage(self, stage: Callable[[Life], None]) -> None:
        """Run the stage, and fail if a row is lost or something was denied."""
        self.healthy()
        stage(self)
        self.require_all_rows()
        self.hosts.require_confinement_without_denials()


def vip_of(hosts: MachineHosts) -> str:
    return hosts.address("db4")


def write_inventory(hosts: MachineHosts, **settings: object) -> None:
    """The machine is always slower than the containers, and would otherwise hand over to one of them."""
    failover = {"cooldown": "0s", "when_slow": "warn"}
    address = {"address": f"{vip_of(hosts)}/29"}
    hosts.write_inventory(
        MEMBERS, vip=address, raft={"election_timeout": ELECTION_TIMEOUT}, failover=failover, **settings
    )


@contextlib.contextmanager
def repository(hosts: MachineHosts) -> Iterator[dict[str, str]]:
    """Yield `backup` for the inventory."""
    password = hosts.directory / "password"
    password.touch(0o600)
    password.write_text("of the repository")
    with s3_server(hosts.directory / "s3", hosts.gateway) as s3:
        yield s3 | {"password_file": str(password), "schedule": "7d", "verify_schedule": "never"}


def label_the_work_directory(hosts: MachineHosts) -> None:
    """Debian's policy knows only the data directory. Do what `doctor` says, which needs backups in the inventory."""
    if hosts.security == "selinux":
        findings = json.loads(hosts.raftctl("doctor", "-o", "json"))["findings"]
        (finding,) = (found for found in findings if (found["check"], found["severity"]) == ("work_dir", "warn"))
        hosts.run_as_dba(finding["fix"].split("`")[1])


@contextlib.contextmanager
def writing(hosts: MachineHosts) -> Iterator[Life]:
    hosts.create_application()
    cluster = hosts.stage()
    endpoint = vip.endpoint(cluster, vip_of(hosts))
    writer = Writer(lambda: endpoint, database=cluster.database, patience=30.0, pause=0.3, retry=1.0)
    writer.start(SECONDS)
    try:
        yield Life(hosts, cluster, writer)
    finally:
        writer.stop()


def follow_quick_start(hosts: MachineHosts, distribution: MySQLDistribution) -> None:
    """Run its steps 2 to 5, with these hosts' addresses. The machine is the first primary, and is killed."""
    directory, subnet = hosts.directory, hosts.gateway.rpartition(".")[0]
    steps = PAGE.read_text().partition("### 2. ")[2]
    (directory / "page").write_text(steps.replace("192.0.2.", f"{subnet}.").replace("/24", "/29"))
    for name in ("bin", "ssh"):
        (directory / name).mkdir(mode=0o700)
    shutil.copy(directory / "key", directory / "ssh/id_ed25519")
    (directory / "bin/raftctl").symlink_to(hosts.program)
    (directory / "bin/mysql").write_text(f'#!/bin/sh\nexec {shlex.join(distribution.client_argv)} "$@"\n')
    (directory / "bin/mysql").chmod(0o700)
    path = {"PATH": f"{directory}/bin:{os.environ['PATH']}"}

    def wait_for_rows(where: str) -> None:
        rows = f"SELECT COUNT(*) > 0 FROM shop.orders WHERE {where}"
        wait_until(lambda: hosts.sql("db2", rows) == "1", what=f"a row with {where}", timeout=SECONDS, pause_max=2.0)

    with page_commands(
        directory / "page", directory, path, home_ssh=directory / "ssh", seconds=COMMAND_SECONDS
    ) as page:
        page.run_until("while sleep")
        wait_until(
            lambda: "shop" in hosts.sql("db2", "SELECT user FROM mysql.user"), what="replication", timeout=SECONDS
        )
        wait_for_rows(f"server = '{MACHINE}'")
        page.run_until("systemctl kill")
        wait_for_rows(f"server <> '{MACHINE}'")
        print(page.run_until("kill %1"))


@contextlib.contextmanager
def after_quick_start(
    directory: Path, distribution: MySQLDistribution, *, subnet: str, security: str
) -> Iterator[Life]:
    """The cluster of the quick start, which then gets backups and a hook."""
    with machine_hosts(directory, subnet=subnet, security=security) as hosts, repository(hosts) as backup:
        follow_quick_start(hosts, distribution)
        write_inventory(hosts, backup=backup, hooks={"after_promote": HOOK, "after_demote": HOOK})
        for member in MEMBERS:
            hosts.sh(member, f"cat > {HOOK} && chmod 700 {HOOK}", data=HOOK_TEXT)
        with writing(hosts) as life:
            calm = f"raft.election_timeout={ELECTION_TIMEOUT} failover.cooldown=0s failover.when_slow=warn"
            life.run(f"config set {calm} --yes")
            life.healthy()
            label_the_work_directory(hosts)
            life.run("bootstrap --yes")
            yield life
