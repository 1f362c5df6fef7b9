"""Two pairs share the witness host db0. Release 1.4.0 has installed the first of them."""

from __future__ import annotations

import copy
import json
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from raftctl.cluster.commands import Proof
from raftctl.cluster.events import Event
from raftctl.member_files.layout import HostLayout
from raftctl.mysql.connection.client import connect
from raftctl.mysql.connection.errors import StatementTimeout
from raftctl.status.model import ClusterStatus, IssueCode
from tests.support.hosts.container_hosts import ContainerHosts, container_hosts
from tests.support.releases import LAST_RELEASE, Release
from tests.support.stage import Stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.docker, pytest.mark.timeout(2400)]

WITNESS = "db0"
PAIRS = {"orders": ("db1", "db2"), "billing": ("db3", "db4")}
OWN = {"raftctl_dir": "/var/lib/raftctl-billing", "raftctl_raft_port": 8017, "raftctl_api_port": 8018}
PLACES = {
    "orders": ("raftctl-controller", "/opt/raftctl", "/var/lib/raftctl"),
    "billing": ("raftctl-controller-billing", "/opt/raftctl-billing", OWN["raftctl_dir"]),
}
LIMIT_BYTES = 4 << 20  # of the log of orders
ROW_KILOBYTES = 64
SECONDS = 120.0


def view(hosts: ContainerHosts, cluster: str, **witness: object) -> ContainerHosts:
    """Return the hosts with an inventory of only this cluster: then no check of the inventory protects the other."""
    one = copy.copy(hosts)
    one.inventory = hosts.directory / f"{cluster}.yaml"
    one.write_inventory(PAIRS[cluster])
    group = yaml.safe_load(one.inventory.read_text())["orders"]
    group["hosts"][f"w-{cluster}"] = {"ansible_host": hosts.address(WITNESS), "raftctl_role": "witness", **witness}
    one.inventory.write_text(yaml.safe_dump({cluster: group}))
    return one


def on_the_witness(hosts: ContainerHosts, cluster: str) -> tuple[str, str]:
    """Return the cluster's process, and a digest of its unit, program, configuration and certificates."""
    unit, runtime, directory = PLACES[cluster]
    files = (
        f"/usr/local/lib/systemd/system/{unit}.service {runtime}/raftctl {directory}/controller.yaml {directory}/tls/*"
    )
    return hosts.main_pid(WITNESS, unit), hosts.sh(WITNESS, f"set -e; readlink {runtime}/raftctl; sha256sum {files}")


def logged_bytes(hosts: ContainerHosts, cluster: str) -> int:
    logs = f"{HostLayout(PLACES[cluster][2]).state}/witness-log"
    return sum(map(int, hosts.sh(WITNESS, f"find {logs} -type f -printf '%s '").split()))


def log_limit(status: ClusterStatus) -> int:
    """Return how large the log may become, 0 while the witness does not say."""
    log = status.witness_log
    return (log.size_bytes or 0) + (log.room_bytes or 0) if log else 0


def add_random_rows(stage: Stage, primary: str, total_bytes: int) -> None:
    """Raises StatementTimeout if a commit waits."""
    table, value = f"{stage.database}.filler", f"CONCAT({', '.join(['RANDOM_BYTES(1024)'] * ROW_KILOBYTES)})"
    with connect(stage.endpoint(primary), connect_timeout=30.0, timeout=20.0) as conn:
        conn.execute(f"CREATE TABLE {table} (id INT PRIMARY KEY AUTO_INCREMENT, a MEDIUMBLOB)")
        for _ in range(total_bytes // (ROW_KILOBYTES << 10)):
            conn.execute(f"INSERT INTO {table} (a) VALUES ({value})")


def the_witness_stands_in_for_both(hosts: ContainerHosts, stages: dict[str, Stage]) -> None:
    """Both replicas are away. The log of orders gets full, and billing loses its primary. Both end healthy."""
    orders, billing = stages["orders"], stages["billing"]
    primaries = {cluster: stage.healthy_primary() for cluster, stage in stages.items()}
    replicas = {cluster: next(name for name in PAIRS[cluster] if name != primaries[cluster]) for cluster in stages}
    assert [stage.status().durability.policy for stage in stages.values()] == ["strict", "strict"]

    def has_only_its_share() -> bool:
        """Other tests use this disk too, so the witness's figure and this one may disagree for a moment."""
        free = int(hosts.sh(WITNESS, f"df --output=avail --block-size=1 {OWN['raftctl_dir']}").split()[-1])
        return 2 * LIMIT_BYTES < log_limit(billing.status()) <= (free + logged_bytes(hosts, "billing")) // len(PAIRS)

    with orders.writing(patience=30) as to_orders, billing.writing(patience=30) as to_billing:
        for name in replicas.values():
            hosts.cut_power(name)
        for cluster, writer in (("orders", to_orders), ("billing", to_billing)):
            stages[cluster].wait(lambda now: now.acknowledging_witness, f"the witness stands in for {cluster}")
            assert writer.wait_for(50, SECONDS), stages[cluster].story()
        orders.wait(lambda now: log_limit(now) == LIMIT_BYTES, "orders has its own limit")
        wait_until(has_only_its_share, what="billing has its share of the disk", timeout=SECONDS)

        with pytest.raises(StatementTimeout):
            add_random_rows(orders, primaries["orders"], 2 * LIMIT_BYTES)
        orders.wait(lambda now: now.witness_log and now.witness_log.is_full, "the log of orders is full")
        stopped_at = len(to_orders.acknowledged)
        add_random_rows(billing, primaries["billing"], 2 * LIMIT_BYTES)
        assert to_billing.wait_for(50, SECONDS), billing.story()
        assert len(to_orders.acknowledged) == stopped_at
        assert 0 < logged_bytes(hosts, "orders") <= LIMIT_BYTES < logged_bytes(hosts, "billing")

        hosts.cut_power(primaries["billing"])
        for name in replicas.values():
            hosts.power_on(name)
        hosts.wait_for_mysqld(*replicas.values())
        assert billing.wait_new_primary(primaries["billing"]).primary == replicas["billing"]
        assert to_billing.wait_for(20, SECONDS), billing.story()
        to_billing.stop()
        tally = to_billing.tally(billing.endpoint(replicas["billing"]))
        rows = int(hosts.sql(replicas["billing"], f"SELECT COUNT(*) FROM {billing.database}.filler"))
        assert (tally.lost, tally.twice, rows * ROW_KILOBYTES << 10) == (0, 0, 2 * LIMIT_BYTES), billing.story()
        proofs = [entry.detail["proof"] for entry in billing.history() if entry.kind == Event.PROMOTE]
        assert proofs[-1] == Proof.WITNESS_FENCED

        hosts.power_on(primaries["billing"])
        assert to_orders.wait_for(20, SECONDS), orders.story()
        hosts.wait_for_mysqld(primaries["billing"])
    orders.verify(to_orders)
    billing.verify(to_billing)
    wait_until(lambda: not any(logged_bytes(hosts, one) for one in PAIRS), what="the logs are gone", timeout=SECONDS)


@pytest.fixture(scope="module")
def hosts(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ContainerHosts]:
    names = [WITNESS, *PAIRS["orders"], *PAIRS["billing"]]
    with container_hosts(tmp_path_factory.mktemp("hosts"), subnet="10.213.185", names=names) as running:
        running.sh(WITNESS, "systemctl disable --now mysql")
        yield running


def test_two_pairs_and_one_witness(hosts: ContainerHosts, tmp_path: Path) -> None:
    earlier, orders = Release("1.4.0", tmp_path), view(hosts, "orders")
    earlier.bootstrap(orders.inventory)
    before = on_the_witness(hosts, "orders")

    for clash in ({}, {"raftctl_dir": OWN["raftctl_dir"]}, OWN | {"raftctl_dir": "/var/lib/raftctl/billing"}):
        refused = view(hosts, "billing", **clash).attempt("bootstrap", "--yes")
        assert (refused.returncode, "cluster orders" in " ".join(refused.stderr.split())) == (1, True), refused
    with pytest.raises(AssertionError, match="belongs to the cluster orders"):
        view(hosts, "billing").play("uninstall.yml", cluster="billing", uninstall_confirm="billing")
    assert hosts.sh("db3", "ls /opt").split() == []

    billing = view(hosts, "billing", **OWN)
    billing.raftctl("bootstrap", "--yes")
    billing.raftctl("rotate", "certificates", "--authority", "--yes")
    rollback = earlier.attempt("-i", str(billing.inventory), "bootstrap", "--yes")
    assert (rollback.returncode, "controller_unit" in rollback.stderr) == (1, True), rollback
    assert on_the_witness(hosts, "orders") == before
    assert (
        json.loads(hosts.sh(WITNESS, "/opt/raftctl-billing/raftctl -c billing status -o json"))["cluster"] == "billing"
    )

    before = on_the_witness(hosts, "billing")
    hosts.inventory.write_text(billing.inventory.read_text() + orders.inventory.read_text())
    results = json.loads(hosts.raftctl("bootstrap", "-c", "*", "--yes", "--keep-way-back", "-o", "json", timeout=900))
    assert [(one["cluster"], bool(one["changed"])) for one in results] == [("billing", False), ("orders", True)]
    Release(LAST_RELEASE, tmp_path).bootstrap(orders.inventory)
    assert on_the_witness(hosts, "billing") == before

    for one in (orders, billing):
        one.create_application()
        stage = one.stage()
        old = stage.healthy_primary()
        with stage.writing(patience=30) as writer:
            hosts.cut_power(old)
            stage.wait_new_primary(old)
            assert writer.wait_for(20, 120), stage.story()
            hosts.power_on(old)
        stage.verify(writer)

    hosts.cut_power(WITNESS)
    for stage in (orders.stage(), billing.stage()):
        status = stage.wait(
            lambda now: IssueCode.SINGLE_POINT_OF_FAILURE in {one.code for one in now.issues}, "it tells"
        )
        assert (status.health, stage.takes_a_write(status.primary)) == ("degraded", True)
    hosts.power_on(WITNESS)
    for one in (orders, billing):
        one.stage().wait_healthy()

    orders.raftctl("bootstrap", "--yes", timeout=900)  # it has never chosen a policy, so it gets the new default
    orders.raftctl("config", "set", f"witness.max_log={LIMIT_BYTES >> 20}M", "--yes")
    the_witness_stands_in_for_both(hosts, {"orders": orders.stage(), "billing": billing.stage()})

    before = on_the_witness(hosts, "billing")
    orders.play("uninstall.yml", uninstall_confirm="orders")
    assert (on_the_witness(hosts, "billing"), hosts.sh(WITNESS, "ls /opt").split()) == (before, ["raftctl-billing"])
    assert json.loads(hosts.sh(WITNESS, "raftctl status -o json"))["cluster"] == "billing"
    assert json.loads(billing.raftctl("bootstrap", "--yes", "-o", "json"))["changed"] == []
    billing.play("uninstall.yml", cluster="billing", uninstall_confirm="billing")
    assert hosts.sh(WITNESS, "find /opt /usr/bin /usr/local/lib/systemd/system /var/lib -name 'raftctl*'").split() == []


def test_a_second_instance_that_reads_the_same_option_files(hosts: ContainerHosts) -> None:
    def findings() -> list[tuple[str, str]]:
        found = json.loads(view(hosts, "billing", **OWN).attempt("doctor", "-o", "json").stdout)["findings"]
        return [(one["host"], one["severity"]) for one in found if one["check"] == "second-instance"]

    def start(first_option: str) -> None:
        own = "--datadir=/srv/second --socket=/srv/second/s.sock --pid-file=/srv/second/pid --log-error=/srv/second/log"
        command = f"/usr/sbin/mysqld {first_option} {own} --skip-networking --loose-mysqlx=OFF --admin-port=33099"
        hosts.sh("db3", f"systemd-run --collect --unit=mysql-second --uid=mysql {command}")
        hosts.sh("db3", "until mysqladmin --no-defaults -S /srv/second/s.sock ping; do sleep 0.5; done", timeout=180)

    make = (
        "install -d -o mysql /srv/second; mysqld --no-defaults --initialize-insecure --user=mysql --datadir=/srv/second"
    )
    hosts.sh("db3", make, timeout=180)
    start("")
    assert findings() == [("db3", "fail")]
    hosts.sh("db3", "systemctl stop mysql-second", timeout=180)
    start("--no-defaults")
    assert findings() == []
