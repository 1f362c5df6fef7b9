"""Hand-made semi-sync replication with accounts, data and a writer is adopted in each layout."""

from __future__ import annotations

import contextlib
import os
import shutil
import sys
from pathlib import Path

import pytest

from tests.support import hand_made
from tests.support.hosts.container_hosts import container_hosts
from tests.support.hosts.layouts import DEBIAN, ORACLE_RPM, PERCONA_RPM, TARBALL, TARBALL_8_0
from tests.support.programs.page_commands import page_commands
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.docker, pytest.mark.timeout(1800)]

PAGE = Path(__file__).resolve().parents[2] / "docs/start/move-a-cluster.md"
MEMBERS = ("db1", "db2", "db3")
KEPT = "SELECT @@server_id, @@binlog_expire_logs_seconds, @@replica_parallel_workers"
INSTALL = """INSTALL PLUGIN rpl_semi_sync_master SONAME 'semisync_master.so';
INSTALL PLUGIN rpl_semi_sync_slave SONAME 'semisync_slave.so'"""


@contextlib.contextmanager
def replicating(directory, layouts):
    """Yield hosts on which db1 is the primary, and an application that writes to it."""
    with container_hosts(directory, subnet="198.51.100", layouts=dict(zip(MEMBERS, layouts, strict=True))) as hosts:
        hosts.wait_for_mysqld(*MEMBERS)
        options, word = hand_made.SEMI_SYNC, "source"
        if layouts[0].is_8_0:  # as MySQL's manual had it
            options, word = hand_made.OLD_SEMI_SYNC.replace("plugin-load", "# plugin-load"), "master"
            for name in MEMBERS:
                hosts.sql(name, INSTALL)
        for number, name in enumerate(MEMBERS, 1):
            hosts.add_options(name, f"{options}\nserver-id = {number}\nbind-address = 0.0.0.0")
        hand_made.replicate(hosts.sql, "db1", MEMBERS[1:], host=hosts.address("db1"), port=3306, semi_sync=word)
        with hand_made.Shop(hosts.address("db1"), 3306).writing() as shop:
            yield hosts, shop
        shop.verify(hosts.sql, MEMBERS)


@contextlib.contextmanager
def without_harm(hosts, shop, record_property):
    def look():
        logs = [hosts.sql(name, "SHOW BINARY LOGS").split()[0] for name in MEMBERS]
        return hosts.main_pid("db1", hosts.layout("db1").unit), logs, [hosts.sql(name, KEPT) for name in MEMBERS]

    before = look()
    yield
    shop.wait_for_writes()
    record_property("longest pause", shop.longest_pause)
    assert (look(), shop.connections) == (before, 1)
    assert not any(hand_made.was_cloned(hosts.sql, name) for name in MEMBERS)
    assert hosts.stage().wait_healthy().primary == "db1"


def require_plain_replication(hosts, shop):
    """The DBA's values are back, also after a restart of every server."""
    given = "SELECT @@sync_binlog, @@rpl_semi_sync_source_timeout, @@read_only"
    assert hosts.sql("db1", f"{given}, @@rpl_semi_sync_source_enabled") == "0\t30000\t0\t1"
    for name in MEMBERS:
        hosts.sh(name, f"systemctl restart {hosts.layout(name).unit}")
        assert hosts.sql(name, given) == f"0\t30000\t{int(name != 'db1')}"
    for name in MEMBERS[1:]:
        wait_until(lambda name=name: hand_made.replicates(hosts.sql, name), what=f"{name} replicates", timeout=60)
    shop.wait_for_writes()


def test_the_guide_on_debians_package(tmp_path, record_property):
    with replicating(tmp_path, [DEBIAN] * 3) as (hosts, shop):
        (ssh := tmp_path / "ssh").mkdir(mode=0o700)
        shutil.copy(tmp_path / "key", ssh / "id_ed25519")
        shutil.copy(tmp_path / "known_hosts", ssh)
        environment = {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}", "ANSIBLE_PIPELINING": "true"}
        with page_commands(PAGE, tmp_path, environment, home_ssh=ssh, seconds=1500) as page:
            with without_harm(hosts, shop, record_property):
                page.run_until("raftctl status")
            page.run_until("raftctl check")
            assert hosts.sql("db1", "SELECT @@admin_address") == "127.0.0.1"
            page.run_until("uninstall.yml")
        require_plain_replication(hosts, shop)


@pytest.mark.parametrize(
    "layouts",
    [[ORACLE_RPM, TARBALL, PERCONA_RPM], [TARBALL_8_0] * 3],
    ids=["rpm-and-tarball", "tarball-of-8.0-with-old-plugins"],
)
def test_other_layouts(tmp_path, layouts, record_property):
    with replicating(tmp_path, layouts) as (hosts, shop):
        with without_harm(hosts, shop, record_property):
            hosts.raftctl("doctor")
            hosts.raftctl("bootstrap", "--yes")

        killed = hosts.main_pid("db1", layouts[0].unit)
        hosts.sh("db1", f"kill -KILL {killed}")
        wait_until(lambda: hosts.stage().wait_healthy().primary != "db1", what="a failover", timeout=180)
        assert hosts.sql("db1", "SELECT @@admin_address") == "127.0.0.1", "it has read raftctl's option file"
        hosts.raftctl("switchover", "--to", "db1", "--yes")
        shop.wait_for_writes()

        hosts.play("uninstall.yml", uninstall_confirm="orders")
        require_plain_replication(hosts, shop)
