"""`bootstrap` migrates a cluster that raftctl 0.1.0 installed, under a writer and with an interruption."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftctl.bootstrap.run import bootstrap
from raftctl.cluster.state import CLUSTER_VERSION
from raftctl.inventory.load import load_inventory
from raftctl.migrations import run as migrations
from tests.support.hosts.container_hosts import container_hosts
from tests.support.old_clusters import history_by, history_of, with_application
from tests.support.releases import Release

pytestmark = [pytest.mark.docker, pytest.mark.timeout(1200)]

NAMES = ("db1", "db2", "db3")
FILES = "cd /var/lib/raftctl && ls . /opt/raftctl && cat controller.yaml secrets.json tls/* | sha256sum"


class CtrlC(Exception):
    pass


def interrupt(step: str) -> None:
    if step == "enabling the new controllers":
        raise CtrlC


def test_cluster_of_0_1_0_is_migrated_without_a_lost_write_or_a_restart_of_mysqld(tmp_path: Path) -> None:
    release = Release("0.1.0", tmp_path)
    with container_hosts(tmp_path, subnet="10.213.91") as hosts:
        for name in NAMES:
            hosts.wait_for_units(name, "mysql")
        release.bootstrap(hosts.inventory)
        stage = with_application(hosts, release)
        history = history_by(release, hosts.inventory)

        def on_hosts(script: str) -> list[str]:
            return [hosts.sh(name, script) for name in NAMES]

        pids = "systemctl show --property=MainPID --value mysql"
        mysqlds, untouched = on_hosts(pids), f"{FILES}; {pids} raftctl-controller"
        before, certificates = on_hosts(untouched), on_hosts("cat /var/lib/raftctl/tls/*.crt")

        assert "db3: migrated from raftctl 0.1.0" in hosts.raftctl("bootstrap", "--dry-run")
        hosts.sh("db3", "mv /home/dba/.ssh /home/dba/away")
        refused = hosts.attempt("bootstrap", "--yes")
        hosts.sh("db3", "mv /home/dba/away /home/dba/.ssh")
        assert (refused.returncode, "not-reporting" in refused.stderr) == (1, True), refused.stderr
        assert on_hosts(untouched) == before

        with stage.writing() as writer:
            with pytest.raises(CtrlC):
                bootstrap(load_inventory(hosts.inventory).cluster(), progress=interrupt, migrations=migrations)
            assert [hosts.sql(name, "SELECT @@super_read_only") for name in NAMES] == ["1"] * 3
            hosts.raftctl("bootstrap", "--yes")
            assert writer.wait_for(20, 90)
            assert on_hosts(pids) == mysqlds
            assert on_hosts("cat /var/lib/raftctl/tls/*.crt") == certificates
            assert history_of(stage)[: len(history)] == history
            assert stage.wait_healthy().cluster_version == CLUSTER_VERSION
            assert on_hosts("systemctl is-active raftctl-guard raftctl-watchdog") == ["inactive\nactive"] * 3
            assert "nothing to do" in hosts.raftctl("bootstrap", "--dry-run")

            primary = stage.healthy_primary()
            hosts.sh(primary, "systemctl stop mysql")  # through the new drop-in
            stage.wait_new_primary(primary)
            hosts.sh(primary, "systemctl start mysql")
            assert writer.wait_for(20, 90)
        stage.verify(writer)
