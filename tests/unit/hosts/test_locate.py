"""Which mysqld is the member's, where the inventory names no unit, socket or port."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest
import yaml

from raftctl.bootstrap.existing_cluster import check_members
from raftctl.errors import RefusedError
from raftctl.hosts.local import LocalHost
from raftctl.hosts.locate import UNIT_HINT, NotLocated, Server, choose, locate
from raftctl.inventory.load import parse_inventory
from raftctl.inventory.model import MYSQL_SOCKET, ClusterInventory, InventoryHost
from raftctl.member_files import config
from tests.support.builders.bootstrap_builders import configuration

DEBIAN = Server(pid=1, user=27, unit="mysql.service", sockets=(MYSQL_SOCKET,))
RPM = Server(pid=2, user=27, unit="mysqld.service", sockets=("/var/lib/mysql/mysql.sock",))
SECOND = Server(pid=3, user=27, unit="mysqld@b.service", sockets=("/tmp/b.sock",))
STRAY = Server(pid=4, user=1000)


def cluster(mysql: dict | None = None, **variables: object) -> ClusterInventory:
    hosts = {"db1": {"ansible_host": "192.0.2.1"} | {f"raftctl_{key}": value for key, value in variables.items()}}
    text = yaml.safe_dump({"orders": {"vars": {"raftctl": {"mysql": mysql or {}}}, "hosts": hosts}})
    return parse_inventory(text.encode()).cluster()


def host(mysql: dict | None = None, **variables: object) -> InventoryHost:
    return cluster(mysql, **variables).host("db1")


def refusal(member: InventoryHost, *servers: Server) -> NotLocated:
    with pytest.raises(NotLocated) as raised:
        choose(member, servers)
    return raised.value


def test_only_what_the_inventory_leaves_out_is_looked_for() -> None:
    assert host().unnamed == {"mysql_service", "mysql_socket", "mysql_port"}
    assert host({"port": 3306}, mysql_service="mysql").unnamed == {"mysql_socket"}
    assert host(services="/s").unnamed == set()


def test_a_host_that_is_set_up_tells_all_three_and_the_inventory_wins(tmp_path: Path) -> None:
    mysql = config.MySQLConfig(socket="/tmp/mysql.sock", host="192.0.2.1", port=3307)
    services = config.ServicesConfig(kind="systemd", mysqld_unit="mysqld.service")
    (tmp_path / "controller.yaml").write_bytes(
        config.dump(msgspec.structs.replace(configuration(), mysql=mysql, services=services))
    )
    found = locate(LocalHost("db1"), host(dir=str(tmp_path)))
    assert (found.mysql_service, found.mysql_socket, found.mysql_port) == ("mysqld.service", "/tmp/mysql.sock", 3307)
    found = locate(LocalHost("db1"), host({"port": 3306}, dir=str(tmp_path), mysql_socket="/s"))
    assert (found.mysql_service, found.mysql_socket, found.mysql_port) == ("mysqld.service", "/s", 3306)
    assert not found.unnamed


def test_a_users_process_is_never_chosen() -> None:
    assert choose(host(), [STRAY, RPM]) == RPM
    assert refusal(host(), STRAY).hint == UNIT_HINT
    assert refusal(host(mysql_socket="/tmp/mysql.sock"), STRAY).hint == UNIT_HINT
    assert refusal(host()).hint != UNIT_HINT


def test_one_of_several_must_be_named() -> None:
    assert "raftctl_mysql_service" in refusal(host(), RPM, SECOND).hint
    assert choose(host(mysql_socket="/tmp/b.sock"), [RPM, SECOND]) == SECOND
    named = msgspec.structs.replace(RPM, is_named=True)
    assert choose(host(mysql_service="mysql"), [SECOND, named]) == named


def test_debians_server_stays_the_default_beside_others() -> None:
    assert choose(host(), [SECOND, DEBIAN]) == DEBIAN


@pytest.mark.parametrize("named", [{"mysql_service": "mysql"}, {"mysql_socket": "/s"}])
def test_another_server_never_stands_in_for_the_named_one(named: dict) -> None:
    assert SECOND.unit in str(refusal(host(**named), SECOND))


@pytest.mark.parametrize("named", [{}, {"mysql_socket": "/tmp/mysql.sock"}])
def test_a_socket_in_a_private_tmp_is_explained(named: dict) -> None:
    assert "PrivateTmp" in refusal(host(**named), msgspec.structs.replace(RPM, sockets=(), private_tmp=True)).hint


def test_a_second_way_to_the_socket_may_be_somebodys_link() -> None:
    server = msgspec.structs.replace(RPM, sockets=("/home/eve/x/mysql.sock", "/tmp/mysql.sock"))
    assert "raftctl_mysql_socket" in refusal(host(), server).hint


def test_only_a_port_that_the_inventory_names_must_be_the_clusters() -> None:
    running = cluster({"port": 3307}).members()
    check_members(cluster(), running)
    with pytest.raises(RefusedError) as raised:
        check_members(cluster({"port": 3306}), running)
    assert raised.value.reason == "members-differ"
