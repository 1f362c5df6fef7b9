"""`raftctl bootstrap` upgrades hosts with systemd while an application writes. `tests/compatibility` has more cases."""

from __future__ import annotations

import json

import pytest

import raftctl
from raftctl.bootstrap.run import bootstrap
from raftctl.cluster.state import CLUSTER_VERSION
from raftctl.errors import RaftctlError
from raftctl.migrations import run as migrations
from tests.support.hosts.container_hosts import container_hosts
from tests.support.old_clusters import history_by, history_of, status_by, with_application
from tests.support.releases import LAST_RELEASE, Release

pytestmark = [pytest.mark.docker, pytest.mark.timeout(1200)]

NEW, MEMBERS = raftctl.__version__, ("db1", "db2", "db3")


class Interrupted(Exception):
    pass


def install(hosts, release, *, engine):
    hosts.wait_for_mysqld(*MEMBERS)
    hosts.write_inventory(MEMBERS, engine=engine)
    release.bootstrap(hosts.inventory)
    return with_application(hosts, release)


def running(stage):
    return {row.name: row.raftctl_version for row in stage.wait_healthy().members}


def mysqlds(hosts, names=MEMBERS):
    return [hosts.main_pid(name, "mysql") for name in names]


def undisturbed(hosts, stage):
    """Return what changes if a mysqld restarts, or the primary changes."""
    return stage.wait_healthy().epoch, mysqlds(hosts)


def test_a_half_upgraded_cluster_fails_over_and_the_upgrade_goes_on(tmp_path):
    old = Release(LAST_RELEASE, tmp_path)
    with container_hosts(tmp_path, subnet="10.213.94") as hosts:
        stage = install(hosts, old, engine="semi-sync")
        primary, history, begun = stage.healthy_primary(), history_by(old, hosts.inventory), []

        def stop_at_the_second_host(line):
            if line.endswith(": installing raftctl"):
                begun.append(line.partition(":")[0])
                if len(begun) == 2:
                    raise Interrupted

        with stage.writing(patience=30) as writer:
            with pytest.raises(Interrupted):
                bootstrap(stage.cluster.inventory, progress=stop_at_the_second_host, migrations=migrations)
            half = {name: NEW if name == begun[0] else old.version for name in MEMBERS}
            assert (running(stage), half[primary], writer.errors) == (half, old.version, [])
            assert {name: hosts.sh(name, "raftctl --version").split()[1] for name in MEMBERS} == half
            assert f"{NEW} on {begun[0]}" in hosts.raftctl("status", "--all")
            assert json.loads(old.run("-i", str(hosts.inventory), "status", "-o", "json"))["health"] == "ok"

            hosts.sh(primary, f"kill -KILL {hosts.main_pid(primary, 'mysql')}")
            stage.wait_new_primary(primary)
            assert writer.wait_for(20, 120), stage.story()
            assert running(stage) == half

            before, errors = undisturbed(hosts, stage), len(writer.errors)
            hosts.raftctl("bootstrap", "--yes")
            assert writer.wait_for(20, 120), stage.story()
            assert (undisturbed(hosts, stage), writer.errors[errors:]) == (before, [])
        assert (running(stage), stage.status().cluster_version) == (dict.fromkeys(MEMBERS, NEW), CLUSTER_VERSION)
        now = stage.status()
        assert now.durability.acknowledge_from == "disk"
        assert [name for name in MEMBERS if not hosts.goes_through_flusher(name)] == [now.primary]
        assert history_of(stage)[: len(history)] == history
        assert bootstrap(stage.cluster.inventory, dry_run=True).changed == []
        assert stage.verify(writer).acknowledged >= 60


def test_a_host_that_dies_while_all_controllers_are_replaced_holds_up_no_other(tmp_path):
    old = Release("1.4.0", tmp_path)
    with container_hosts(tmp_path, subnet="10.213.89") as hosts:
        stage = install(hosts, old, engine="semi-sync")
        status = status_by(old, hosts.inventory)
        *survivors, victim = sorted(MEMBERS, key=lambda name: name != status["primary"])
        before = status["epoch"], mysqlds(hosts, survivors)

        def cut_power(line):
            if line == "stopping the old controllers":
                hosts.cut_power(victim)

        with stage.writing(patience=60) as writer:
            with pytest.raises(RaftctlError, match=f"does not run on {victim}"):
                bootstrap(stage.cluster.inventory, progress=cut_power, migrations=migrations)
            stage.wait(lambda now: now.quorum.ok, "the new controllers have a majority")
            assert stage.versions() == dict.fromkeys(survivors, NEW)
            assert hosts.attempt("bootstrap", "--yes").returncode == 1

            hosts.power_on(victim)
            hosts.wait_for_units(victim, "ssh", "mysql")
            hosts.raftctl("bootstrap", "--yes")
            assert writer.wait_for(20, 120), stage.story()
        assert (running(stage), stage.status().cluster_version) == (dict.fromkeys(MEMBERS, NEW), CLUSTER_VERSION)
        assert ((stage.status().epoch, mysqlds(hosts, survivors)), writer.errors) == (before, [])
        stage.verify(writer)


def test_an_old_group_goes_back_to_the_last_release_until_the_cluster_version_rises(tmp_path):
    old, last = Release("1.0.0", tmp_path), Release(LAST_RELEASE, tmp_path)
    with container_hosts(tmp_path, subnet="10.213.93") as hosts:
        stage = install(hosts, old, engine="group")
        before = status_by(old, hosts.inventory)["epoch"], mysqlds(hosts)
        with stage.writing(patience=30) as writer:
            hosts.raftctl("bootstrap", "--yes", "--keep-way-back")
            assert (running(stage), stage.status().cluster_version) == (dict.fromkeys(MEMBERS, NEW), 2)
            last.bootstrap(hosts.inventory)
            assert running(stage) == dict.fromkeys(MEMBERS, last.version)
            hosts.raftctl("bootstrap", "--yes")
            assert stage.wait_healthy().cluster_version == CLUSTER_VERSION
            refused = last.attempt("-i", str(hosts.inventory), "bootstrap", "--yes")
            assert (refused.returncode, f"raftctl {NEW}" in refused.stderr) == (2, True)
            assert running(stage) == dict.fromkeys(MEMBERS, NEW)
            assert {hosts.sh(name, "raftctl --version").split()[1] for name in MEMBERS} == {NEW}
        assert (undisturbed(hosts, stage), writer.errors) == (before, [])
        assert stage.verify(writer).acknowledged >= 20
