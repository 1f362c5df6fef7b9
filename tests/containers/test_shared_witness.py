"""Two pairs share the witness host db0. Release 1.4.0 has installed the first of them."""

from __future__ import annotations

import copy
import json
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from raftctl.status.model import IssueCode
from tests.support.hosts.container_hosts import ContainerHosts, container_hosts
from tests.support.releases import LAST_RELEASE, Release

pytestmark = [pytest.mark.docker, pytest.mark.timeout(1800)]

WITNESS = "db0"
PAIRS = {"orders": ("db1", "db2"), "billing": ("db3", "db4")}
OWN = {"raftctl_dir": "/var/lib/raftctl-billing", "raftctl_raft_port": 8017, "raftctl_api_port": 8018}
PLACES = {
    "orders": ("raftctl-controller", "/opt/raftctl", "/var/lib/raftctl"),
    "billing": ("raftctl-controller-billing", "/opt/raftctl-billing", OWN["raftctl_dir"]),
}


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

    before = on_the_witness(hosts, "billing")
    orders.play("uninstall.yml", uninstall_confirm="orders")
    assert (on_the_witness(hosts, "billing"), hosts.sh(WITNESS, "ls /opt").split()) == (before, ["raftctl-billing"])
    assert json.loads(billing.raftctl("bootstrap", "--yes", "-o", "json"))["changed"] == []
    billing.play("uninstall.yml", cluster="billing", uninstall_confirm="billing")
    assert hosts.sh(WITNESS, "find /opt /usr/local/lib/systemd/system /var/lib -name 'raftctl*'").split() == []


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
