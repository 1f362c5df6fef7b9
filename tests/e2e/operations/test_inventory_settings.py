"""A DBA's edits of the inventory and of the option files, on a running cluster and until raftctl leaves."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pymysql
import pytest
import yaml

from raftctl.bootstrap.set_up import stop_units
from raftctl.bootstrap.undo import restore_settings
from raftctl.client.waiting import on_all
from raftctl.member_files.layout import HostLayout
from raftctl.operations.waiting_writes import WRITES_WOULD_WAIT
from raftctl.sandbox.base import Target
from raftctl.waiting import in_background
from tests.support.as_root import roles, sql
from tests.support.stage import CALM, Stage, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.timeout(900)]


@pytest.fixture
def cluster(distribution) -> Iterator[Stage]:
    with start_stage(namespaces=False, settings=(*CALM, "failover.when_slow=warn")) as stage:
        yield stage


def run(stage: Stage, command: str) -> Any:
    done = stage.raftctl(*command.split(), "-o", "json", timeout=400)
    assert done.returncode == 0, done
    return json.loads(done.stdout)


def write(stage: Stage, **settings: object) -> None:
    inventory = yaml.safe_load(stage.sandbox.inventory.read_text())
    (group,) = inventory["all"]["children"].values()
    group["vars"]["raftctl"] |= settings
    stage.sandbox.inventory.write_text(yaml.safe_dump(inventory, sort_keys=False))


def values(stage: Stage, query: str) -> set[tuple[Any, ...]]:
    return {sql(stage, name, query) for name in stage.sandbox.layout.names}


def answers(stage: Stage, name: str) -> bool:
    try:
        return bool(sql(stage, name, "SELECT 1"))
    except pymysql.OperationalError:
        return False


def test_an_emergencys_setting_lasts_until_a_replica_is_back(cluster: Stage) -> None:
    primary, (first, second) = roles(cluster)
    write(cluster, durability_policy="strict")
    cluster.sandbox.kill(first, Target.HOST)
    cluster.sandbox.kill(second, Target.MYSQLD, restart=False)
    run(cluster, "config set durability_policy=available --yes")
    wait_until(lambda: cluster.takes_a_write(primary), what="writes go on", timeout=120)
    refused = cluster.raftctl("config", "apply", "--yes")
    assert (refused.returncode, WRITES_WOULD_WAIT in refused.stderr, cluster.takes_a_write(primary)) == (1, True, True)

    rehearsal = in_background(lambda: run(cluster, f"member rehearse {first} --timeout 5m"))
    cluster.sandbox.start(second, Target.MYSQLD)
    cluster.wait(lambda now: second in now.durability.sync_set, f"{second} is back")
    assert not rehearsal.done()
    cluster.sandbox.start(first, Target.HOST)
    assert rehearsal.result()["rehearsed"]
    assert run(cluster, "config apply --yes")["settings"]["durability_policy"] == "strict"


def test_edited_variables_are_applied_and_an_uninstall_gives_them_back(cluster: Stage) -> None:
    primary, (replica, _) = roles(cluster)
    running, persisted = "SELECT @@GLOBAL.wait_timeout", "SELECT * FROM performance_schema.persisted_variables"
    sql(cluster, replica, "SET PERSIST wait_timeout = 777")
    before = values(cluster, running), values(cluster, persisted)
    write(cluster, mysqld={"wait-timeout": 900, "back_log": 123})
    done = cluster.raftctl("bootstrap", "--yes", timeout=400)
    assert (done.returncode, "`raftctl config apply" in done.stdout + done.stderr) == (0, True), done
    assert run(cluster, "config apply --yes")["restart_pending"][replica] == ["back_log"]
    assert (values(cluster, running), run(cluster, "status")["inventory_differs"]) == ({((900,),)}, [])

    hosts = cluster.cluster.inventory.hosts
    on_all(stop_units, hosts)
    for host in (*hosts, *hosts):
        assert restore_settings(Path(HostLayout(host.directory).config), is_primary=host.name == primary) == []
    assert (values(cluster, running), values(cluster, persisted)) == before


def test_a_new_place_for_the_relay_log_is_reported_and_can_be_reached(cluster: Stage) -> None:
    (_, replicas), leader = roles(cluster), cluster.status().leader
    name = next(one for one in replicas if one != leader)  # a follower may never hear of its removal
    home = cluster.data_directory(name).parent
    (home / "conf.d" / "dba.cnf").write_text("[mysqld]\nrelay_log = moved-relay\n")
    for command in ("bootstrap", "restart"):
        done = cluster.raftctl(command, "--dry-run")
        assert (done.returncode, "relay_log = moved-relay" in done.stdout + done.stderr) == (0, True), done

    run(cluster, f"member remove {name} --yes")
    assert sql(cluster, name, "SELECT @@GLOBAL.offline_mode") == ((1,),)
    own = home / "conf.d" / "zz-raftctl.cnf"
    own.write_text("".join(line for line in own.read_text().splitlines(True) if not line.startswith("relay_log =")))
    sql(cluster, name, "RESET REPLICA ALL")
    cluster.sandbox.stop(name, Target.MYSQLD)
    cluster.sandbox.start(name, Target.MYSQLD)
    wait_until(lambda: answers(cluster, name), what="mysqld answers", timeout=120)
    run(cluster, f"member add {name} --yes")
    cluster.wait_healthy()
    assert sql(cluster, name, "SELECT @@GLOBAL.relay_log") == (("moved-relay",),)
