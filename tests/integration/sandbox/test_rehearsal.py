"""`sandbox up --mysql-options --no-bootstrap` on real servers."""

from __future__ import annotations

import contextlib
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftctl.errors import UsageError
from raftctl.hosts.services import Unit
from raftctl.sandbox.cluster import Target, open_sandbox
from raftctl.sandbox.distribution import MySQLDistribution
from tests.support.program import run_program
from tests.support.sandboxes import query, wait_for_mysqld

pytestmark = pytest.mark.mysql

FOR_ALL = """\
[client]
password = secret
[mysqld]
user = mysql
daemonize
port = 3306
bind-address = 192.0.2.1
mysqlx-bind-address = 192.0.2.1
mysqlx_max_connections = 20
basedir = {real}
datadir = {real}/data
socket = {real}/mysql.sock
pid-file = {real}/mysql.pid
log-error = {real}/error.log
tmpdir = {real}/tmp
secure_file_priv = NULL
ssl_cert = {real}/cert.pem
ssl_key = {real}/key.pem
auto_generate_certs = OFF
init_file = {real}/init.sql
slow_query_log = 1
slow_query_log_file = {real}/slow.log
innodb_buffer_pool_size = 32M
plugin-load = "rpl_semi_sync_source=semisync_source.so"
rpl_semi_sync_source_timeout = 1234
!includedir {real}/conf.d
"""
INCLUDED = "[mysqld]\nlog-bin = {real}/binlog/mysql-bin\nmax_connections = 77\n"
FOR_DB2 = """\
[mysqld]
server-id = 1
skip-log-bin
admin_address = 192.0.2.1
lower_case_table_names = 1
innodb_page_size = 64K
innodb_data_home_dir = {real}/innodb
innodb_data_file_path = ibdata1:48M;ibdata2:16M:autoextend
innodb_undo_directory = undo
innodb_log_group_home_dir = {real}/redo
"""


@pytest.fixture
def directory(distribution: MySQLDistribution) -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="sb-") as parent:  # short enough for unix sockets
        yield Path(parent, "s")
        with contextlib.suppress(UsageError):
            open_sandbox(Path(parent, "s")).down(purge=True)


def up(directory: Path, *flags: str) -> tuple[int, str]:
    result = run_program("sandbox", "up", str(directory), *flags, timeout=240)
    return result.returncode, result.stdout + result.stderr


def contents(directory: Path) -> dict[Path, bytes | None]:
    return {path: path.read_bytes() if path.is_file() else None for path in directory.rglob("*")}


def test_servers_run_with_the_dbas_options_and_leave_the_real_server_alone(directory: Path, tmp_path: Path) -> None:
    real = tmp_path
    for name in ("conf.d", "data", "tmp", "binlog", "innodb", "redo"):
        (real / name).mkdir()
    for name, text in {"my.cnf": FOR_ALL, "conf.d/more.cnf": INCLUDED}.items():
        (real / name).write_text(text.format(real=real))
    flags = ["--no-bootstrap", "--nodes=2", "--witnesses=1"]
    flags += [f"--mysql-options=db2:{real}/db2.cnf", f"--mysql-options={real}/my.cnf"]

    (real / "db2.cnf").write_text("[mysqld]\nno_such_option = 1\n")
    code, output = up(directory, *flags)
    assert (code, "no_such_option" in output, directory.exists()) == (1, True, False), output

    (real / "db2.cnf").write_text(FOR_DB2.format(real=real))
    before = contents(real)
    code, output = up(directory, *flags)
    assert code == 0, output
    assert f"{directory}/db1/run/mysqld.sock" in output
    sandbox = open_sandbox(directory)

    def values(variable: str) -> list[str]:
        return [query(sandbox, name, f"SELECT @@GLOBAL.{variable}") for name in ("db1", "db2")]

    expected = {
        "server_id": ["101", "1"],
        "log_bin_basename": [f"{directory}/db1/files{real}/binlog/mysql-bin", "None"],
        "admin_address": ["None", "127.0.0.1"],
        "lower_case_table_names": ["0", "1"],
        "innodb_page_size": ["16384", "65536"],
        "innodb_buffer_pool_size": [str(32 << 20)] * 2,
        "max_connections": ["77"] * 2,
        "rpl_semi_sync_source_timeout": ["1234"] * 2,
        "secure_file_priv": ["NULL"] * 2,
        "ssl_cert": ["server-cert.pem"] * 2,
        "super_read_only": ["0"] * 2,
    }
    assert {variable: values(variable) for variable in expected} == expected

    sandbox.host("db1").services.restart(Unit.MYSQLD, timeout=120)
    wait_for_mysqld(sandbox, "db1")
    assert "Shutdown complete" in (directory / "db1/log/mysqld.err").read_text()

    with (directory / "db1/dba-1.cnf").open("a") as copy:
        copy.write("max_connections = 88\n")
    sandbox.kill("db1", Target.HOST)
    sandbox.kill("db2", Target.MYSQLD, restart=False)
    code, output = up(directory)
    assert code == 0, output
    assert values("max_connections") == ["88", "77"]
    assert not sandbox.has_cluster()
    assert list(directory.glob("*/conf.d/*")) == []

    assert query(sandbox, sandbox.add(witness=False), "SELECT @@max_connections") == "77"
    assert contents(real) == before
