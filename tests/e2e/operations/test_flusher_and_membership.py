"""A replica goes through its flusher as long as it is a data member, and names its source itself afterwards."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftctl.bootstrap.install.units import flusher_orders
from raftctl.bootstrap.run import bootstrap
from raftctl.bootstrap.set_up import stop_units
from raftctl.bootstrap.undo import restore_settings
from raftctl.client.waiting import on_all
from raftctl.hosts.services import Unit
from raftctl.member_files.layout import HostLayout
from raftctl.mysql.replication.flusher_address import PORT
from raftctl.sandbox.base import Target
from tests.support.as_root import roles, sql
from tests.support.flushers import SECONDS, THROUGH_FLUSHER, wait_for_way
from tests.support.stage import CALM, Stage, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.timeout(900)]


@pytest.fixture
def cluster(distribution) -> Iterator[Stage]:
    with start_stage(namespaces=False, settings=CALM) as stage:
        yield stage


def run(stage: Stage, *arguments: str) -> None:
    done = stage.raftctl(*arguments, "--yes", timeout=400)
    assert done.returncode == 0, done.stdout + done.stderr


def source_port(stage: Stage, name: str) -> int:
    return sql(stage, name, "SELECT PORT FROM performance_schema.replication_connection_configuration")[0][0]


def has_flusher(stage: Stage, name: str) -> bool:
    host = stage.sandbox.host(name)
    orders = Path(flusher_orders(HostLayout(str(host.directory))))
    return orders.exists() or host.services.is_active(Unit.FLUSHER, timeout=10.0)


def test_a_member_leaves_its_flusher_with_its_role(cluster: Stage) -> None:
    primary, (name, other) = roles(cluster)
    direct = cluster.endpoint(primary).port
    assert [source_port(cluster, one) for one in (name, other)] == [PORT, PORT], "`sandbox up` has waited for this"
    with cluster.writing(patience=30.0) as writer:
        run(cluster, "member", "set", name, "role=async")
        wait_until(lambda: source_port(cluster, name) == direct, what="a direct connection", timeout=SECONDS)
        run(cluster, "member", "set", name, "role=data")
        wait_for_way(cluster, [name], THROUGH_FLUSHER)

        cluster.sandbox.kill(name, Target.CONTROLLER)  # so that it cannot change the channel itself
        run(cluster, "member", "remove", name)
        assert (source_port(cluster, name), has_flusher(cluster, name)) == (direct, False)
        assert sql(cluster, name, "SELECT @@GLOBAL.sync_relay_log") == ((1,),)
        run(cluster, "member", "add", name)
        assert source_port(cluster, name) == PORT
    cluster.verify(writer)


def test_servers_with_flushers_are_adopted_anew_and_given_back(cluster: Stage) -> None:
    primary, replicas = roles(cluster)
    inventory = cluster.cluster.inventory
    on_all(stop_units, inventory.hosts)
    assert [cluster.sandbox.host(name).services.is_active(Unit.FLUSHER, timeout=10.0) for name in replicas] == [
        True
    ] * 2
    assert cluster.takes_a_write(primary)

    shutil.rmtree(inventory.credentials)
    for host in inventory.hosts:
        Path((layout := HostLayout(host.directory)).config).unlink()
        Path(layout.certificate).unlink()
    report = bootstrap(inventory)
    assert (report.primary, [source_port(cluster, name) for name in replicas]) == (primary, [PORT, PORT])

    on_all(stop_units, inventory.hosts)
    for host in inventory.hosts:
        restore_settings(Path(HostLayout(host.directory).config), is_primary=host.name == primary)
    assert [has_flusher(cluster, name) for name in (primary, *replicas)] == [False] * 3
    assert [source_port(cluster, name) for name in replicas] == [cluster.endpoint(primary).port] * 2
    sql(cluster, primary, "CREATE DATABASE later")
    for name in replicas:
        wait_until(lambda name=name: ("later",) in sql(cluster, name, "SHOW DATABASES"), what=f"replication to {name}")
