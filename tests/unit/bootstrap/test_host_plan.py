"""The plan for a host contains only what is missing or changed."""

from __future__ import annotations

import datetime as dt
import stat
from pathlib import Path

import msgspec
import pytest
from cryptography import x509

from raftctl.bootstrap.checks.host_facts import HostFacts
from raftctl.bootstrap.credentials.files import Credentials, prepare
from raftctl.bootstrap.credentials.member_names import shared_names
from raftctl.bootstrap.set_up import HostPlan, controller_config, plan_host, write_files
from raftctl.inventory.load import parse_inventory
from raftctl.inventory.model import ClusterInventory, Publish
from raftctl.member_files import config as c
from tests.support.builders.bootstrap_builders import a_mysql_facts
from tests.support.builders.settings import some_settings

NOW = dt.datetime.now(dt.UTC)


def cluster_in(directory: Path, *, address: str = "192.0.2.1") -> ClusterInventory:
    return parse_inventory(
        f"""
orders:
  vars: {{raftctl: {{raft: {{election_timeout: 2s}}, hooks: {{after_promote: /h}}}}, ansible_connection: local}}
  hosts:
    db1: {{ansible_host: {address}, raftctl_dir: {directory}/db1, raftctl_services: /run/s, raftctl_mysql_socket: /m}}
    db2: {{raftctl_dir: {directory}/db2}}
    w1: {{raftctl_dir: {directory}/w1, raftctl_role: witness}}
""".encode()
    ).cluster()


@pytest.fixture
def cluster(tmp_path: Path) -> ClusterInventory:
    return cluster_in(tmp_path)


@pytest.fixture
def credentials(tmp_path: Path) -> Credentials:
    return prepare(tmp_path / "none", "orders", now=NOW)[0]


def plan(cluster: ClusterInventory, credentials: Credentials, found: HostFacts, *, name: str = "db1") -> HostPlan:
    return plan_host(cluster, cluster.host(name), found, credentials, now=NOW)


def names(plan: HostPlan) -> list[str]:
    return [Path(file.path).name for file in plan.files]


def test_a_new_host_gets_all_files_the_configuration_last(cluster: ClusterInventory, credentials: Credentials) -> None:
    fresh = plan(cluster, credentials, HostFacts(name="db1", mysql=a_mysql_facts()))
    assert names(fresh) == ["secrets.json", "ca.crt", "node.key", "node.crt", "controller.yaml"]
    assert (fresh.admin_account, fresh.start, fresh.restart) == (True, True, False)
    assert fresh.changes[0] == "db1: MySQL account created: raftctl"


def test_a_complete_host_needs_nothing(cluster: ClusterInventory, credentials: Credentials) -> None:
    write_files(plan(cluster, credentials, HostFacts(name="db1")))
    server = a_mysql_facts(own_account=True)
    again = plan(cluster, credentials, HostFacts(name="db1", mysql=server, controller_active=True))
    assert again.changes == []


def test_the_times_of_a_running_cluster_win_over_the_inventory(
    cluster: ClusterInventory, credentials: Credentials
) -> None:
    """Leases depend on the times in the log, so all controllers must use them."""
    host, found = cluster.host("db1"), HostFacts(name="db1")
    times = some_settings(election_timeout=3.0, heartbeat_interval=0.2)
    planned = plan_host(cluster, host, found, credentials, now=NOW, settings=times)
    config = c.parse_config(planned.files[-1].data, name="controller.yaml")
    assert (config.raft.election_timeout, config.raft.heartbeat_interval) == (3.0, 0.2)
    assert cluster.settings.election_timeout == 2.0


def test_a_pending_restart_of_an_interrupted_bootstrap_is_done(
    cluster: ClusterInventory, credentials: Credentials
) -> None:
    write_files(plan(cluster, credentials, HostFacts(name="db1")))
    again = plan(cluster, credentials, HostFacts(name="db1", controller_active=True, restart_pending=True))
    assert again.changes == ["db1: controller restarted with its new files"]


def test_the_files_on_the_host_are_private_and_valid(cluster: ClusterInventory, credentials: Credentials) -> None:
    write_files(plan(cluster, credentials, HostFacts(name="db1")))
    home = Path(cluster.host("db1").directory)
    modes = {path.name: stat.S_IMODE(path.stat().st_mode) for path in home.rglob("*")}
    assert {name for name, mode in modes.items() if mode & 0o077} == {"ca.crt", "node.crt"}
    config = c.load(home / "controller.yaml")
    assert config == controller_config(cluster, cluster.host("db1"), cluster_id=credentials.secrets.cluster_id)
    assert c.load_secrets(config.secrets_file) == credentials.secrets


def test_a_controller_listens_on_ipv6_once_a_members_name_has_had_no_other_address(cluster, credentials):
    def planned(**found):
        files = plan(cluster, credentials, HostFacts(name="w1", **found), name="w1").files
        return c.parse_config(files[-1].data, name="controller.yaml")

    config = planned(ipv6_names=("db2",))
    assert (config.raft.listen, config.api.listen) == ("[::]:8007", "[::]:8008")
    assert config.member_here.api == "127.0.0.1:8008"
    assert planned(config=config) == config
    assert planned(config=planned()).raft.listen == "0.0.0.0:8007"


def test_a_new_controller_listens_on_ipv6_beside_a_member_with_an_ipv6_address(cluster, credentials):
    def planned(cluster, **found):
        files = plan(cluster, credentials, HostFacts(name="w1", **found), name="w1").files
        return c.parse_config(files[-1].data, name="controller.yaml")

    first, *others = cluster.hosts
    mixed = msgspec.structs.replace(cluster, hosts=(msgspec.structs.replace(first, address="2001:db8::1"), *others))
    assert planned(mixed).raft.listen == "[::]:8007"
    assert planned(mixed, config=planned(cluster)).raft.listen == "0.0.0.0:8007"


def test_the_configuration_follows_the_inventory(cluster: ClusterInventory) -> None:
    config = controller_config(cluster, cluster.host("db1"), cluster_id="id")
    assert (config.cluster, config.node, config.cluster_id) == ("orders", "db1", "id")
    assert config.raft == c.RaftConfig(listen="192.0.2.1:8007", election_timeout=2.0)
    assert config.api.listen == "192.0.2.1:8008"
    assert config.peers == cluster.members()
    assert config.mysql == c.MySQLConfig(socket="/m", host="192.0.2.1", port=3306)
    assert config.services == c.ServicesConfig(kind="supervisor", socket="/run/s")
    assert config.hooks == {"after_promote": "/h"}
    witness = controller_config(cluster, cluster.host("w1"), cluster_id="id")
    assert (witness.mysql, witness.services) == (None, c.ServicesConfig(kind="systemd"))
    assert witness.raft.listen == "0.0.0.0:8007", "its name may mean a loopback address on the host"


def test_a_changed_setting_restarts_the_controller(
    cluster: ClusterInventory, credentials: Credentials, tmp_path: Path
) -> None:
    write_files(plan(cluster, credentials, HostFacts(name="db1")))
    changed = msgspec.structs.replace(cluster, log_batch_size=7)
    again = plan(changed, credentials, HostFacts(name="db1", controller_active=True))
    assert (names(again), again.start, again.restart) == (["controller.yaml"], False, True)


def test_a_changed_address_needs_a_new_certificate(
    cluster: ClusterInventory, credentials: Credentials, tmp_path: Path
) -> None:
    write_files(plan(cluster, credentials, HostFacts(name="db1")))
    moved = plan(cluster_in(tmp_path, address="192.0.2.9"), credentials, HostFacts(name="db1"))
    assert names(moved) == ["node.key", "node.crt", "controller.yaml"]


@pytest.mark.parametrize("written", range(5))
def test_files_are_completed_after_an_interruption(
    cluster: ClusterInventory, credentials: Credentials, written: int
) -> None:
    whole = plan(cluster, credentials, HostFacts(name="db1"))
    write_files(msgspec.structs.replace(whole, files=whole.files[:written]))
    write_files(plan(cluster, credentials, HostFacts(name="db1")))
    assert names(plan(cluster, credentials, HostFacts(name="db1"))) == []


def test_a_witness_gets_no_passwords(cluster: ClusterInventory, credentials: Credentials) -> None:
    planned = plan(cluster, credentials, HostFacts(name="w1"), name="w1")
    assert names(planned) == ["ca.crt", "node.key", "node.crt", "controller.yaml"]
    assert not planned.admin_account
    assert credentials.secrets.mysql_key.reveal().encode() not in b"".join(file.data for file in planned.files)


def test_a_plan_shows_no_secret(cluster: ClusterInventory, credentials: Credentials) -> None:
    shown = repr(plan(cluster, credentials, HostFacts(name="db1", mysql=a_mysql_facts())))
    assert "PRIVATE" not in shown
    assert credentials.secrets.mysql_key.reveal() not in shown


def test_a_running_data_host_gets_the_names_that_lead_to_the_primary(
    cluster: ClusterInventory, credentials: Credentials, tmp_path: Path
) -> None:
    (key := tmp_path / "key").touch(0o600)
    key.write_text('key "orders" { algorithm hmac-sha256; secret "c2VjcmV0"; };')

    def certified(name: str, publish: Publish) -> list[str] | None:
        """Return the names in the host's new certificate, None if it needs none."""
        publish = msgspec.structs.replace(publish, dns_key_file=str(key))
        one, settings = msgspec.structs.replace(cluster, publish=publish), some_settings(vip_address="192.0.2.50/24")
        planned = plan_host(one, one.host(name), HostFacts(name=name), credentials, now=NOW, settings=settings)
        write_files(planned)
        for file in (file for file in planned.files if file.path.endswith("node.crt")):
            found = x509.load_pem_x509_certificate(file.data).extensions
            return [str(one.value) for one in found.get_extension_for_class(x509.SubjectAlternativeName).value]
        return None

    write_files(plan(cluster, credentials, HostFacts(name="db1")))
    both, own = Publish(dns_name="db.example.com", consul_address="http://127.0.0.1:8500"), ["db1", "192.0.2.1"]
    assert certified("db1", both) == [*own, "192.0.2.50", "db.example.com", "orders-primary.service.consul"]
    assert certified("db1", both) is None
    assert certified("db1", Publish(dns_name="db2")) == [*own, "192.0.2.50"]  # it must not pass for another member
    witness = cluster.host("w1")
    assert shared_names(msgspec.structs.replace(cluster, publish=both), witness, "192.0.2.50/24") == ()
