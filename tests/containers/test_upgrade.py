"""`raftctl bootstrap` upgrades a running cluster of an earlier release, while an application writes."""

from __future__ import annotations

import json
import re
import shutil
from pathlib import Path

import pytest

import raftctl
from raftctl.bootstrap.run import bootstrap
from raftctl.cluster.versions import CLUSTER_VERSION
from tests.support.hosts.container_hosts import container_hosts
from tests.support.releases import Release

pytestmark = [pytest.mark.docker, pytest.mark.timeout(1200)]

OLD, NEW, MEMBERS = "1.0.0", raftctl.__version__, ("db1", "db2", "db3")


class Interrupted(Exception):
    pass


def install(hosts, release, *, engine):
    for name in MEMBERS:
        hosts.wait_for_units(name, "mysql")
    hosts.write_inventory(MEMBERS, engine=engine)
    run_bootstrap(hosts, release)
    hosts.create_application()
    return hosts.stage()


def run_bootstrap(hosts, release):
    release.bootstrap(hosts.inventory)


def running(stage):
    return {row.name: row.raftctl_version for row in stage.wait_healthy().members}


def undisturbed(hosts, stage):
    """Return what changes if a mysqld restarts, or the primary changes."""
    return stage.wait_healthy().epoch, [hosts.main_pid(name, "mysql") for name in MEMBERS]


@pytest.mark.parametrize(("version", "subnet"), [(OLD, 94), ("1.2.0", 92), ("1.3.0", 90), ("1.4.0", 89)])
def test_a_half_upgraded_cluster_fails_over_and_the_upgrade_goes_on(tmp_path, version, subnet):
    old = Release(version, tmp_path)
    with container_hosts(tmp_path, subnet=f"10.213.{subnet}") as hosts:
        stage = install(hosts, old, engine="semi-sync")
        primary, history, begun = stage.healthy_primary(), stage.history(), []

        def stop_at_the_second_host(line):
            if line.endswith(": installing raftctl"):
                begun.append(line.partition(":")[0])
                if len(begun) == 2:
                    raise Interrupted

        with stage.writing(patience=30) as writer:
            with pytest.raises(Interrupted):
                bootstrap(stage.cluster.inventory, progress=stop_at_the_second_host)
            half = {name: NEW if name == begun[0] else version for name in MEMBERS}
            assert (running(stage), half[primary], writer.errors) == (half, version, [])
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
        assert running(stage) == dict.fromkeys(MEMBERS, NEW)
        assert stage.history()[: len(history)] == history
        assert bootstrap(stage.cluster.inventory, dry_run=True).changed == []
        assert stage.verify(writer).acknowledged >= 60


def a_later_release(directory):
    """Return today's program as release 99.0.0, in which `durability_policy` needs one more cluster version."""
    package = directory / "raftctl-99.0.0" / "raftctl"
    shutil.copytree(Path(raftctl.__file__).parent, package, ignore=shutil.ignore_patterns("__pycache__"))
    for file, name, value in [
        ("__init__.py", "__version__", '"99.0.0"'),
        ("cluster/versions.py", "CLUSTER_VERSION: Final", CLUSTER_VERSION + 1),
        ("cluster/state.py", "SETTING_VERSIONS", {"durability_policy": CLUSTER_VERSION + 1}),
    ]:
        text, count = re.subn(rf"(?m)^{name} = (?:{{[^}}]*}}|.*)", f"{name} = {value}", (package / file).read_text())
        assert count == 1
        (package / file).write_text(text)
    return Release("99.0.0", directory)


def test_a_group_goes_back_until_the_cluster_version_rises(tmp_path):
    old, later = Release(OLD, tmp_path), a_later_release(tmp_path)
    with container_hosts(tmp_path, subnet="10.213.93") as hosts:
        stage = install(hosts, old, engine="group")
        before = undisturbed(hosts, stage)
        with stage.writing(patience=30) as writer:
            hosts.raftctl("bootstrap", "--yes")
            assert running(stage) == dict.fromkeys(MEMBERS, NEW)
            run_bootstrap(hosts, old)
            assert running(stage) == dict.fromkeys(MEMBERS, OLD)
            run_bootstrap(hosts, later)
            assert stage.wait_healthy().cluster_version == 2, "an upgrade alone leaves the way back open"
            later.run("-i", str(hosts.inventory), "config", "set", "durability_policy=available", "--yes")
            stage.wait(lambda status: status.cluster_version == CLUSTER_VERSION + 1, "the cluster version rises")
            refused = hosts.attempt("bootstrap", "--yes")
            assert (refused.returncode, "raftctl 99.0.0" in refused.stderr) == (2, True)
            assert running(stage) == dict.fromkeys(MEMBERS, "99.0.0")
        assert (undisturbed(hosts, stage), writer.errors) == (before, [])
        assert stage.verify(writer).acknowledged >= 20
