"""The ways in which MySQL is installed on hosts: Debian's package, Oracle's and Percona's RPMs, and a tarball.

Each layout is a small layer on the hosts' image. The RPM layouts have the paths and the unit's settings of the vendors'
public packaging files, around Debian's mysqld. They have no SELinux."""

from __future__ import annotations

import fcntl
import hashlib
import os
import shutil
import subprocess
import tempfile
from dataclasses import dataclass, replace
from pathlib import Path

from tests.support.container_image import BUILD_SECONDS, IMAGE, docker, is_there

ROOT_PASSWORD = "root-Pass.1"  # in every layout but Debian's, whose root logs in by the socket and ignores a password
_MOUNT = "/opt/mysql-8.0"


@dataclass(frozen=True, kw_only=True)
class Layout:
    """`option_file` is the one that the DBA edits. `install` is a shell script that makes the layout from Debian's."""

    name: str
    unit: str
    socket: str
    datadir: str
    option_file: str
    error_log: str
    programs: str = "/usr/bin"
    install: str = ""
    is_8_0: bool = False

    @property
    def mounts(self) -> list[str]:
        """Arguments for `docker run`."""
        return ["--volume", f"{mysql_8_0()}:{_MOUNT}:ro"] if self.is_8_0 else []


_WITHOUT_DEBIAN = """
systemctl disable --quiet mysql.service
rm -r /usr/lib/systemd/system/mysql.service /etc/mysql /etc/logrotate.d/mysql-server /var/log/mysql /var/lib/mysql
"""
# $1 is mysqld, the other arguments come first on its command line
_INITIALIZE = f"""
initialize() {{
  echo "ALTER USER root@localhost IDENTIFIED BY '{ROOT_PASSWORD}';" > /tmp/init.sql
  "$@" --initialize-insecure --user=mysql --init-file=/tmp/init.sql --innodb-redo-log-capacity=8M \\
    || {{ cat "$error_log"; exit 1; }}
  rm /tmp/init.sql "$datadir/auto.cnf"
}}
"""


def _unit(command: str, *, before: str = "", alias: str = "") -> str:
    return f"""\
[Unit]
Description=MySQL Server
After=network-online.target
Wants=network-online.target

[Service]
Type=notify
User=mysql
Group=mysql
{before}
ExecStart={command} $MYSQLD_OPTS
EnvironmentFile=-/etc/sysconfig/mysql
Environment=MYSQLD_PARENT_PID=1
TimeoutSec=0
Restart=on-failure
RestartPreventExitStatus=1
LimitNOFILE=10000
PrivateTmp=false

[Install]
WantedBy=multi-user.target
{alias}
"""


def _rpm(*, alias: str = "") -> str:
    unit = _unit("/usr/sbin/mysqld", before="ExecStartPre=+/usr/bin/mysqld_pre_systemd", alias=alias)
    return f"""{_WITHOUT_DEBIAN}
mkdir /etc/my.cnf.d  # the package has it, but /etc/my.cnf does not include it
cat > /etc/my.cnf <<'END'
[mysqld]
datadir=/var/lib/mysql
socket=/var/lib/mysql/mysql.sock
log-error=/var/log/mysqld.log
pid-file=/var/run/mysqld/mysqld.pid
skip_name_resolve=ON
END
cat > /usr/lib/systemd/system/mysqld.service <<'END'
{unit}
END
printf '#!/bin/sh\\ntest -d /var/lib/mysql/mysql\\n' > /usr/bin/mysqld_pre_systemd
chmod +x /usr/bin/mysqld_pre_systemd
echo 'd /run/mysqld 0755 mysql mysql -' > /usr/lib/tmpfiles.d/mysql.conf
install -d -o mysql -g mysql -m 751 /var/lib/mysql /run/mysqld
install -o mysql -g mysql -m 640 /dev/null /var/log/mysqld.log
initialize /usr/sbin/mysqld
systemctl enable --quiet mysqld.service
"""


def _tarball(unpack: str) -> str:
    unit = _unit("/usr/local/mysql/bin/mysqld --defaults-file=/usr/local/mysql/etc/my.cnf")
    return f"""{_WITHOUT_DEBIAN}
mkdir /usr/local/mysql-linux && ln -s mysql-linux /usr/local/mysql && cd /usr/local/mysql
{unpack}
rm -rf /usr/sbin/mysqld /usr/bin/mysql* /usr/bin/my_print_defaults /usr/lib/mysql /usr/share/mysql
mkdir etc && install -d -o mysql -g mysql -m 750 data mysql-files
cat > etc/my.cnf <<'END'
[mysqld]
basedir=/usr/local/mysql
plugin_dir=/usr/local/mysql/lib/plugin
lc_messages_dir=/usr/local/mysql/share/mysql
datadir=/usr/local/mysql/data
socket=/tmp/mysql.sock
mysqlx_socket=/tmp/mysqlx.sock
log-error=/usr/local/mysql/data/mysqld.err
secure_file_priv=/usr/local/mysql/mysql-files
skip_name_resolve=ON
END
cat > /etc/systemd/system/mysqld.service <<'END'
{unit}
END
initialize bin/mysqld --defaults-file=/usr/local/mysql/etc/my.cnf
systemctl enable --quiet mysqld.service
"""


DEBIAN = Layout(
    name="debian",
    unit="mysql.service",
    socket="/run/mysqld/mysqld.sock",
    datadir="/var/lib/mysql",
    option_file="/etc/mysql/mysql.conf.d/mysqld.cnf",
    error_log="/var/log/mysql/error.log",
)
ORACLE_RPM = Layout(
    name="oracle-rpm",
    unit="mysqld.service",
    socket="/var/lib/mysql/mysql.sock",
    datadir="/var/lib/mysql",
    option_file="/etc/my.cnf",
    error_log="/var/log/mysqld.log",
    install=_rpm(),
)
PERCONA_RPM = replace(ORACLE_RPM, name="percona-rpm", install=_rpm(alias="Alias=mysql.service"))
TARBALL = Layout(
    name="tarball",
    unit="mysqld.service",
    socket="/tmp/mysql.sock",
    datadir="/usr/local/mysql/data",
    option_file="/usr/local/mysql/etc/my.cnf",
    error_log="/usr/local/mysql/data/mysqld.err",
    programs="/usr/local/mysql/bin",
    install=_tarball(
        "mkdir bin lib share && cp -a /usr/lib/mysql/plugin lib && cp -a /usr/share/mysql share\n"
        "cp /usr/sbin/mysqld /usr/bin/my_print_defaults /usr/bin/mysql /usr/bin/mysqladmin /usr/bin/mysqlbinlog \\\n"
        "  /usr/bin/mysqld_safe /usr/bin/mysqldump bin"
    ),
)
# It has the old semi-sync plugins, semisync_master.so and semisync_slave.so, beside the new ones.
TARBALL_8_0 = replace(
    TARBALL, name="tarball-8.0", install=_tarball(f"ln -s {_MOUNT}/bin {_MOUNT}/lib {_MOUNT}/share ."), is_8_0=True
)


def mysql_8_0() -> Path | None:
    """Find MySQL 8.0 from conda-forge: where RAFTCTL_TEST_MYSQL_8_0 says, or where `make server MYSQL=8.0` puts it."""
    built = Path(__file__).resolve().parents[3] / "build" / "mysql-8.0"
    prefix = Path(os.environ.get("RAFTCTL_TEST_MYSQL_8_0") or built)
    return prefix.resolve() if shutil.which("mysqld", path=prefix / "bin") else None


def image_of(layout: Layout) -> str:
    """Return the layout's image, and make it if it is missing. The hosts' own image must exist."""
    if not layout.install:
        return IMAGE
    script = f"set -eu\ndatadir={layout.datadir} error_log={layout.error_log}\n{_INITIALIZE}{layout.install}"
    builds = sorted(path.name for path in mysql_8_0().glob("conda-meta/mysql-server-*")) if layout.is_8_0 else []
    image = f"raftctl-test-{layout.name}:{hashlib.sha256(f'{IMAGE}{builds}{script}'.encode()).hexdigest()[:12]}"
    with Path(tempfile.gettempdir(), f"raftctl-test-{layout.name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not is_there(image):
            name = f"raftctl-test-{layout.name}-{os.getpid()}"
            try:
                run = ["run", "--name", name, "--network", "none", *layout.mounts, IMAGE, "sh", "-c", script]
                docker(*run, timeout=BUILD_SECONDS)
                docker("commit", "--change", 'CMD ["/sbin/init"]', name, image, timeout=BUILD_SECONDS)
            finally:
                subprocess.run(["docker", "rm", "--force", name], capture_output=True, check=False)
    return image
