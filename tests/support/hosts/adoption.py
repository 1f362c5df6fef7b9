"""A server in use and two new ones become a cluster while an application writes."""

from __future__ import annotations

import subprocess
from dataclasses import dataclass

from raftctl.mysql.connection.client import Endpoint, unverified_tls
from raftctl.sandbox.writer import Writer
from raftctl.secret import Secret
from tests.support.hosts.container_hosts import APPLICATION, PASSWORD, ContainerHosts
from tests.support.paced_writer import PacedWriter

MEMBERS = ("db1", "db2", "db3")
ROW_BYTES = 8 << 10
CONTENT = f"SELECT COUNT(*), SUM(CRC32(pad)) FROM {APPLICATION}.filler"
DEFAULTS_WITH_GTIDS = """\
[mysqld]
bind_address = *
gtid_mode = ON
enforce_gtid_consistency = ON
"""


@dataclass(frozen=True)
class Adoption:
    """`written_meanwhile`: writes that db1 acknowledged while its data were copied."""

    hosts: ContainerHosts
    restarted: bool
    written_meanwhile: int
    content: str
    copies: dict[str, str]


def adopt(hosts: ContainerHosts, options: str, *, data_bytes: int) -> Adoption:
    """Start db1 with these options, an application and its data. Then bootstrap.

    Fails if a write is lost. Only the application's account and its empty database are left for later tests."""
    for name in MEMBERS:
        hosts.wait_for_units(name, "mysql")
    hosts.sh("db1", "cat > /etc/mysql/mysql.conf.d/site.cnf && systemctl restart mysql", data=options.encode())
    hosts.sql("db1", f"CREATE DATABASE {APPLICATION}; CREATE USER {APPLICATION}@'%' IDENTIFIED BY '{PASSWORD}';")
    hosts.sql("db1", f"GRANT ALL ON {APPLICATION}.* TO {APPLICATION}@'%'")
    hosts.sql("db1", _filling(data_bytes // ROW_BYTES), timeout=1800)
    mysqld, content = hosts.main_pid("db1", "mysql"), hosts.sql("db1", CONTENT, timeout=600)
    writer = _writer(hosts)
    writer.start(60)
    try:
        assert writer.wait_for(20, 60)
        written = _bootstrap_beside(hosts, writer)
        assert writer.wait_for(20, 60)
    finally:
        writer.stop()
    stage = hosts.stage()
    assert stage.wait_healthy().primary == "db1"
    stage.verify(writer)
    restarted = hosts.main_pid("db1", "mysql") != mysqld
    copies = {name: hosts.sql(name, CONTENT, timeout=600) for name in MEMBERS}
    hosts.sql("db1", f"DROP TABLE {APPLICATION}.filler")
    return Adoption(hosts, restarted, written, content, copies)


def _filling(rows: int) -> str:
    return f"""
SET sql_log_bin = 0, cte_max_recursion_depth = 1000000000;
CREATE TABLE {APPLICATION}.filler (id BIGINT PRIMARY KEY, pad VARBINARY({ROW_BYTES}));
INSERT INTO {APPLICATION}.filler
  WITH RECURSIVE numbers AS (SELECT 1 AS n UNION ALL SELECT n + 1 FROM numbers WHERE n < {rows})
  SELECT n, CONCAT({", ".join(["RANDOM_BYTES(1024)"] * (ROW_BYTES // 1024))}) FROM numbers;
"""


def _writer(hosts: ContainerHosts) -> Writer:
    """Return an application that knows only db1's address."""
    password = Secret(PASSWORD)
    login = Endpoint(user=APPLICATION, password=password, host=hosts.address("db1"), port=3306, tls=unverified_tls())
    return PacedWriter(lambda: login, database=APPLICATION, patience=30.0)


def _bootstrap_beside(hosts: ContainerHosts, writer: Writer) -> int:
    """Return how many writes were acknowledged between the first copy's beginning and the last one's end."""
    began, ended = 0, 0
    command = hosts.command("--timeout", "600s", "bootstrap", "--yes")
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as process:
        assert process.stderr
        said = []
        for line in process.stderr:
            said.append(line)
            if line.startswith("copying db1's data to db2"):
                began = len(writer.acknowledged)
            if line.startswith("initializing the cluster"):
                ended = len(writer.acknowledged)
    assert process.returncode == 0, "".join(said)
    return ended - began
