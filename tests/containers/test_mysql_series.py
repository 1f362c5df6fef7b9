"""upgrade.yml takes a group from MySQL 8.0 to 8.4 with apt and systemd, although it fails at the worst moment.

The packages have Percona's name, and only start conda-forge's servers. Debian's mysql-server is on offer, too."""

from __future__ import annotations

import dataclasses
import os
import subprocess
import sys
from pathlib import Path

import pytest

from raftctl.client.waiting import on_all
from tests.e2e.operations.test_mysql_upgrade import NAMES, NEW, OLD
from tests.support.container_image import BARE_IMAGE
from tests.support.hosts.container_hosts import PLAYBOOKS, container_hosts
from tests.support.hosts.layouts import DEBIAN, Layout

pytestmark = [
    pytest.mark.docker,
    pytest.mark.timeout(1800),
    pytest.mark.skipif(not (OLD.exists() and NEW.exists()), reason="run `make server` with MYSQL=8.0 and MYSQL=8.4"),
]

INSTALL = r"""set -e
mkdir -p /srv/vendor /tmp/p/DEBIAN /tmp/p/usr/sbin /tmp/p/usr/bin /etc/mysql/conf.d && cd /srv/vendor
for series in 8.0 8.4; do
  printf '#!/bin/sh\nexec /opt/mysql-%s/bin/mysqld "$@"\n' $series > /tmp/p/usr/sbin/mysqld
  chmod +x /tmp/p/usr/sbin/mysqld && ln -sf /opt/mysql-$series/bin/mysql /tmp/p/usr/bin
  printf '%s\n' 'Package: percona-server-server' "Version: $series.1-1" 'Architecture: all' 'Maintainer: tests' \
    'Conflicts: mysql-server, mysql-server-core' 'Description: a server' > /tmp/p/DEBIAN/control
  dpkg-deb --build /tmp/p $series.deb
done
dpkg --install 8.0.deb
{ dpkg-deb --field 8.4.deb; echo 'Filename: ./8.4.deb'; stat -c 'Size: %s' 8.4.deb; } > Packages
echo "SHA256: $(sha256sum < 8.4.deb | cut -d' ' -f1)" >> Packages
echo 'deb [trusted=yes] file:/srv/vendor ./' >> /etc/apt/sources.list && apt-get update -qq
id mysql || useradd --system mysql
install -d -o mysql -g mysql /var/lib/mysql /var/log/mysql && find /var/lib/mysql -mindepth 1 -delete
printf '%s\n' '[mysqld]' datadir=/var/lib/mysql socket=/run/mysqld/mysqld.sock log_error=/var/log/mysql/error.log \
  skip_name_resolve innodb_redo_log_capacity=16M skip-host-cache '!includedir /etc/mysql/conf.d' > /etc/mysql/my.cnf
printf '%s\n' '[Service]' User=mysql RuntimeDirectory=mysqld ExecStart=/usr/sbin/mysqld \
  '[Install]' WantedBy=multi-user.target > /usr/lib/systemd/system/mysql.service
mysqld --initialize-insecure --user=mysql
systemctl unmask mysql && systemctl daemon-reload && systemctl enable --now mysql
until mysql --socket=/run/mysqld/mysqld.sock --execute='DO 1'; do sleep 0.5; done
"""
BREAK_APT = """echo 'DPkg::Pre-Invoke {"false";};' > /etc/apt/apt.conf.d/broken"""


class TwoSeries(Layout):
    @property
    def mounts(self):
        return [f"--volume={prefix.resolve()}:/opt/{prefix.name}:ro" for prefix in (OLD, NEW)]


def upgrade(hosts):
    """Run the playbook with its defaults. Return whether it has succeeded, and each member's series."""
    environment = os.environ | {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    command = ["ansible-playbook", "-i", hosts.inventory, PLAYBOOKS / "upgrade.yml", "-e", "ansible_pipelining=true"]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, timeout=900, env=environment, check=False)
    return done.returncode == 0, [hosts.sh(name, "mysqld --version").partition("Ver ")[2][:3] for name in NAMES]


def test_a_group_of_another_vendor_goes_from_8_0_to_8_4(tmp_path):
    layouts = dict.fromkeys(NAMES, TwoSeries(**dataclasses.asdict(DEBIAN)))
    with container_hosts(tmp_path, subnet="10.213.184", image=BARE_IMAGE, layouts=layouts) as hosts:
        on_all(lambda name: hosts.sh(name, INSTALL, timeout=300), NAMES)
        hosts.write_inventory(NAMES, engine="group")
        hosts.raftctl("bootstrap", "--yes")
        hosts.create_application()
        stage = hosts.stage()
        assert stage.healthy_primary() == "db1"
        with stage.writing() as writer:
            began = [hosts.main_pid(name, "mysql") for name in NAMES]
            assert upgrade(hosts) == (False, ["8.0", "8.0", "8.0"])
            assert [hosts.main_pid(name, "mysql") for name in NAMES] == began
            for name in NAMES:
                hosts.sh(name, "sed -i /skip-host-cache/d /etc/mysql/my.cnf")

            hosts.sh("db1", BREAK_APT)
            assert upgrade(hosts) == (False, ["8.0", "8.4", "8.4"])
            stage.wait_new_primary("db1")
            stage.wait(lambda now: any("8.4." in issue.text for issue in now.issues), "status names the version")
            hosts.sh(
                "db1", "rm /etc/apt/apt.conf.d/broken; install -D /bin/false /usr/local/lib/raftctl-upgrade/mysqld"
            )
            assert upgrade(hosts) == (True, ["8.4", "8.4", "8.4"])
            assert writer.wait_for(20, 60)
        assert not {entry.kind for entry in stage.history()} & {"begin-failover", "fenced"}, stage.story()
        print(stage.verify(writer), f"longest pause: {writer.longest_pause:.1f} s")
