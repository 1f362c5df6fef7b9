"""The quick start on fresh hosts, command by command. Then a rolling upgrade, and uninstalling.

A second run of a playbook changes nothing. At the end, the same hosts become a MySQL group, which is upgraded, too. The
tests use one set of hosts, in this order."""

from __future__ import annotations

import json
import os
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftctl.controller import kept_files
from raftctl.sandbox.distribution import MySQLDistribution
from tests.support.container_image import BARE_IMAGE
from tests.support.hosts.container_hosts import ContainerHosts, container_hosts
from tests.support.programs.page_commands import page_commands
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.docker, pytest.mark.timeout(1800)]

PROJECT = Path(__file__).resolve().parents[2]
PAGE = PROJECT / "docs/start/quick-start.md"
MEMBERS = ("db1", "db2", "db3")
VERSION = "dpkg-query --show --showformat '${Version}' mysql-server"
PAGE_SECONDS = 600.0  # as the page promises
BUILD_SECONDS = 300.0
PLAYBOOK_SECONDS = 1200.0  # beside three busy clusters, the rolling upgrade takes ten minutes

# The default `python3` becomes one that says it is 3.10 and lacks what came with 3.11. The newer one stays beside it.
MAKE_PYTHON_OLD = """set -e
mkdir /usr/local/lib/old
cat > /usr/local/lib/old/sitecustomize.py <<'END'
import enum, sys
sys.version_info = (3, 10, 12, "final", 0)
del enum.StrEnum
END
cat > /usr/local/bin/python3 <<'END'
#!/bin/sh
[ "$1" != -I ] || shift  # with -I, Python ignores PYTHONPATH
PYTHONPATH=/usr/local/lib/old exec /usr/bin/python3 "$@"
END
chmod +x /usr/local/bin/python3
"""


def build_wheel(directory: Path) -> None:
    """Put raftctl's wheel into the directory."""
    copy = directory / "source"  # setuptools leaves files where it builds
    copy.mkdir()
    for name in ("pyproject.toml", "README.md", "LICENSE"):
        shutil.copy(PROJECT / name, copy)
    shutil.copytree(PROJECT / "raftctl", copy / "raftctl", ignore=shutil.ignore_patterns("__pycache__"))
    command = [sys.executable, "-m", "pip", "wheel", "--quiet", "--no-deps", "--wheel-dir", str(directory), str(copy)]
    subprocess.run(command, check=True, timeout=BUILD_SECONDS)


def write_program(path: Path, *command: str) -> None:
    path.parent.mkdir(exist_ok=True)
    path.write_text(f'#!/bin/sh\nexec {shlex.join(command)} "$@"\n')
    path.chmod(0o755)


@pytest.fixture(scope="module")
def installed(tmp_path_factory: pytest.TempPathFactory, distribution: MySQLDistribution) -> Iterator[ContainerHosts]:
    """db1 to db3, set up by the quick start, which also kills the primary."""
    directory = tmp_path_factory.mktemp("bare")
    build_wheel(directory)
    write_program(directory / "bin" / "mysql", *distribution.client_argv)
    with container_hosts(directory, subnet="192.0.2", image=BARE_IMAGE) as hosts:
        hosts.command_seconds = PLAYBOOK_SECONDS
        hosts.sh("db2", MAKE_PYTHON_OLD)
        ssh = directory / "ssh"
        ssh.mkdir(mode=0o700)
        shutil.copy(directory / "key", ssh / "id_ed25519")
        environment = {
            "PATH": f"{directory}/bin:{Path(sys.executable).parent}:{os.environ['PATH']}:/usr/sbin",
            "PIPX_HOME": f"{directory}/pipx",
            "PIPX_BIN_DIR": f"{directory}/bin",
        }
        with page_commands(PAGE, directory, environment, home_ssh=ssh, seconds=PAGE_SECONDS) as page:
            page.run_until("while sleep")
            servers = "SELECT COUNT(DISTINCT server) FROM shop.orders"
            wait_until(lambda: hosts.sql("db1", servers) == "1", what="writes on the first primary", timeout=60)
            page.run_until("systemctl kill")
            wait_until(lambda: hosts.sql("db2", servers) == "2", what="writes on another server", timeout=60)
            print(page.run_until("kill %1"))
        hosts.write_inventory(MEMBERS)  # the page's one needs ~/.ssh
        hosts.create_application()
        yield hosts


def test_the_quick_start_gives_a_cluster_that_survives_its_primary(installed: ContainerHosts) -> None:
    status = installed.stage().wait_healthy()
    assert (status.quorum.voters, status.primary != "db1") == (3, True)


def upgrade(installed: ContainerHosts) -> None:
    """Upgrade MySQL while an application writes.

    Debian's scripts start their own mysqld on every host and write with it."""
    stage = installed.stage()
    before = stage.wait_healthy()
    began = {name: installed.main_pid(name, "mysql") for name in MEMBERS}
    with stage.writing() as writer:
        assert installed.play("upgrade.yml") > 0
        assert writer.wait_for(20, 60), stage.story()
    assert all(installed.sh(name, VERSION).endswith("+newer") for name in MEMBERS)
    assert all(installed.main_pid(name, "mysql") != began[name] for name in MEMBERS)
    assert stage.wait_healthy().primary != before.primary
    planned = {entry.kind for entry in stage.history() if entry.epoch > before.epoch}
    assert "begin-failover" not in planned, stage.story()
    stage.verify(writer)


def test_a_rolling_upgrade_loses_no_write_and_changes_nothing_the_second_time(installed: ContainerHosts) -> None:
    for name in MEMBERS:
        installed.sh(name, "echo 'deb [trusted=yes] file:/srv/newer ./' >> /etc/apt/sources.list && apt-get update -qq")
    installed.raftctl("member", "set", installed.stage().healthy_primary(), "zone=a", "--yes")
    installed.raftctl("config", "set", "failover.prefer_zone=a", "failover.cooldown=1h", "--yes")
    upgrade(installed)
    assert json.loads(installed.raftctl("-o", "json", "config", "show"))["switches_back"]
    assert installed.play("upgrade.yml") == 0


def test_uninstall_leaves_plain_replication(installed: ContainerHosts) -> None:
    """It works after a restart of every server."""
    stage = installed.stage()
    primary = stage.healthy_primary()
    kept = sorted(f"/var/lib/raftctl/state/{name}/copy" for name in kept_files.WITH_ROWS)
    for path in kept:
        installed.sh(primary, f"mkdir -p {path}/empty && touch {path}/rows")
    for name in set(MEMBERS) - {primary}:
        wait_until(lambda name=name: installed.goes_through_flusher(name), what=f"the flusher of {name}", timeout=120)
    installed.play("uninstall.yml", uninstall_confirm="orders")
    assert installed.play("uninstall.yml", uninstall_confirm="orders") == 0
    left = sorted(installed.sh(primary, "find /var/lib/raftctl -type f -o -empty").split())
    assert left == [f"{path}/{name}" for path in kept for name in ("empty", "rows")]
    installed.sh(primary, "rm -r /var/lib/raftctl")
    for name in MEMBERS:
        files = "/usr/bin/raftctl /opt/raftctl /var/lib/raftctl /etc/systemd/system/mysql.service.d/*"
        left = installed.sh(name, f"ls -d {files} 2>&1 || true")
        assert left.count("No such file") == 4, left
        units = installed.sh(name, "systemctl is-active raftctl-controller raftctl-watchdog raftctl-flusher || true")
        assert units.split() == ["inactive"] * 3
        assert installed.sh(name, "find /usr/local/lib/systemd -name 'raftctl*'") == ""
        installed.sh(name, "systemctl restart mysql")
    installed.sql(primary, "CREATE DATABASE later")
    for name in MEMBERS:
        wait_until(lambda name=name: "later" in installed.sql(name, "SHOW DATABASES"), what=f"replication to {name}")
        assert installed.sql(name, "SELECT @@GLOBAL.super_read_only") == str(int(name != primary))


@pytest.mark.long
def test_the_same_hosts_become_a_mysql_group_that_is_upgraded(installed: ContainerHosts) -> None:
    installed.write_inventory(MEMBERS, engine="group")
    installed.raftctl("bootstrap", "--yes")
    for name in MEMBERS:
        installed.sh(name, "sed -i 's/+newer$//' /var/lib/dpkg/status")  # so there is a newer package again
    upgrade(installed)
