"""`backup.yml` on one server with all kinds of settings that a copy needs in order to start."""

from __future__ import annotations

import contextlib
import json
import os
import pwd
import re
import shlex
import shutil
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftctl.mysql import copies
from raftctl.mysql.connection.client import Connection, Endpoint, connect
from raftctl.sandbox.distribution import MySQLDistribution
from raftctl.sandbox.mysqld import greets
from raftctl.secret import Secret
from tests.e2e.operations.test_playbooks import PLAYBOOKS, programs
from tests.integration.playbooks.test_shared_tasks import LOCAL, script
from tests.support.awkward_data import awkward_tables, dropped_database
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql]

MEMBER = "db1.orders.a-long-name-of-a-data-centre.eu-central.example.com"
USER = pwd.getpwuid(os.geteuid()).pw_name
PASSWORD = "s3cret"
# raftctl's command, with root's login in place of a controller's configuration
COMPLETE = f"""from raftctl.backup import host_process as job
from raftctl.cli.main import main
from raftctl.mysql.connection.client import Endpoint, Secret, connect
root = Endpoint(user="root", password=Secret("{PASSWORD[:3]}" "{PASSWORD[3:]}"), unix_socket=sys.argv.pop(1))
job.load, job.connect_to_member = str, lambda _: connect(root, connect_timeout=30, timeout=60)
main()"""


@pytest.fixture
def home() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="backup-") as name:  # a socket's path has at most 107 bytes
        yield Path(name)


def install_with_keyring(distribution: MySQLDistribution, home: Path) -> dict[str, str]:
    """Install MySQL below `home`, with a keyring component. Return its programs."""
    *loader, original = distribution.mysqld
    base = Path(original).resolve().parents[1]
    (home / "sbin").mkdir()
    shutil.copy(original, home / "sbin")
    (home / "lib").symlink_to(base / "lib")
    (home / "sbin" / "mysqld.my").write_text('{"components": "file://component_keyring_file"}')
    (home / "plugin").mkdir()
    for library in next(base.glob("lib*/**/mysql_clone.so")).parent.glob("*.so"):
        (home / "plugin" / library.name).symlink_to(library)
    (home / "plugin" / "component_keyring_file.cnf").write_text(
        json.dumps({"path": f"{home}/keys", "read_only": False})
    )
    found = programs(distribution, home)
    mysqld = shlex.join([*loader, f"{home}/sbin/mysqld", "--no-defaults", f"--basedir={base}", *distribution.options])
    script(home / "mysqld", f'shift; exec {mysqld} "$@"')  # the caller's options come last, and win
    return found


@contextlib.contextmanager
def running(command: list[str], home: Path, password: str = "") -> Iterator[Connection]:
    process = subprocess.Popen([*command, f"--socket={home}/my.sock", "--skip-networking", "--mysqlx=OFF"])
    try:
        wait_until(lambda: process.poll() is not None or greets(home / "my.sock"), what="mysqld", timeout=120)
        assert process.poll() is None
        endpoint = Endpoint(user="root", password=Secret(password), unix_socket=f"{home}/my.sock")
        with connect(endpoint, connect_timeout=30.0, timeout=60.0) as conn:
            yield conn
    finally:
        process.kill()
        process.wait()


def back_up(home: Path, installed: dict[str, str], **more: object) -> subprocess.CompletedProcess[str]:
    (home / "controller.yaml").write_text(json.dumps({"mysql": {"socket": f"{home}/my.sock"}}))
    (home / "hosts.yaml").write_text(json.dumps({"all": {"hosts": {MEMBER: LOCAL | {"raftctl_dir": str(home)}}}}))
    status = {"members": [{"name": MEMBER, "role": "data", "mysql": {"state": "replica", "lag_seconds": 0}}]}
    variables = {
        "raftctl_command": ["sh", "-c", f"echo '{json.dumps(status)}'"],
        "backup_become": False,
        "backup_owner": USER,
        "backup_parent": f"{home}/copies",
        "backup_archives": f"{home}/archives",
        "backup_programs": installed,
        "backup_raftctl": [sys.executable, "-c", f"import sys; {COMPLETE}", f"{home}/my.sock"],
    }
    command = [str(Path(sys.executable).with_name("ansible-playbook")), "-v", "-i", f"{home}/hosts.yaml"]
    command += [str(PLAYBOOKS / "backup.yml"), "-e", json.dumps(variables | more)]
    environment = os.environ | {"RAFTCTL_MYSQL_PASSWORD": PASSWORD}
    return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=300, check=False)


@pytest.mark.skipif(os.geteuid() != 0, reason="the archives belong to root")
def test_an_unusual_server_is_backed_up_and_restored(distribution: MySQLDistribution, home: Path) -> None:
    installed = install_with_keyring(distribution, home)
    mysqld = [installed["mysqld"], "--no-defaults", f"--user={USER}", f"--plugin-dir={home}/plugin"]
    mysqld += ["--secure-file-priv=NULL"]
    for name in ("system", "undo", "redo"):
        (home / name).mkdir()
    member = [*mysqld, f"--datadir={home}/data", "--lower-case-table-names=1", "--innodb-page-size=8k"]
    member += ["--innodb-data-home-dir=", f"--innodb-data-file-path={home}/system/a:12M;{home}/system/b:12M:autoextend"]
    member += [f"--innodb-undo-directory={home}/undo", f"--innodb-log-group-home-dir={home}/redo"]
    subprocess.run([*member, "--initialize-insecure"], check=True, timeout=180)
    member += ["--plugin-load-add=mysql_clone.so", "--innodb-undo-log-encrypt=ON", "--innodb-redo-log-encrypt=ON"]
    with running(member, home) as conn:
        conn.execute("CREATE DATABASE Shop")
        conn.execute("CREATE TABLE Shop.Orders (n INT PRIMARY KEY) ENCRYPTION = 'Y'")
        conn.execute("INSERT INTO Shop.Orders VALUES (7)")
        conn.execute("ALTER USER root@localhost IDENTIFIED BY %s", [PASSWORD])
        conn.execute("COMMIT")
        keys = (home / "keys").stat().st_mtime_ns
        (home / "archives").mkdir()
        others = [home / "archives" / f"another-2026010{day}T000000Z.tar.gz" for day in range(1, 10)]
        for path in others:
            path.touch()
        done = back_up(home, installed)
        assert done.returncode == 0, done.stdout[-4000:] + done.stderr
        assert (home / "keys").stat().st_mtime_ns == keys, "the copy has written to the member's keyring"
        assert list((home / "copies").iterdir()) == []
        for path in others:  # another host's archives are all still there
            path.unlink()

        conn.execute("UNINSTALL PLUGIN clone")
        failed = back_up(home, installed)
        assert failed.returncode != 0
        assert "ERROR 1524" in failed.stdout, "the server's error is shown, although its task has the password"
    assert PASSWORD not in done.stdout + done.stderr + failed.stdout + failed.stderr

    (archive,) = (home / "archives").iterdir()
    with tarfile.open(archive) as packed:
        assert [name for name in packed.getnames() if name.endswith(("keys", ".my", "file.cnf"))] == []
    shutil.unpack_archive(archive, home / "restored")
    told = json.loads((home / "restored" / "raftctl-backup.json").read_text())
    assert told["needs_keyring"] is True
    with running([*mysqld, f"--datadir={home}/restored", *told["mysqld_options"]], home, PASSWORD) as conn:
        assert conn.scalar("SELECT n FROM shop.orders") == 7


@pytest.mark.skipif(os.geteuid() != 0, reason="the archives belong to root")
def test_an_incomplete_archive_displaces_only_incomplete_ones(distribution: MySQLDistribution, home: Path) -> None:
    installed = programs(distribution, home)
    member = [installed["mysqld"], "--no-defaults", f"--user={USER}", f"--datadir={home}/data"]
    member += ["--secure-file-priv=NULL"]
    subprocess.run([*member, "--initialize-insecure"], check=True, timeout=180)
    (home / "archives").mkdir()
    older = [home / "archives" / f"{MEMBER}-20260101T000000Z{kind}.tar.gz" for kind in ("", ".incomplete")]
    for path in older:
        path.touch()
    with running([*member, "--plugin-load-add=mysql_clone.so"], home) as conn:
        conn.execute("CREATE DATABASE shop")
        conn.execute("CREATE TABLE shop.legacy (n INT) ENGINE = MyISAM")
        conn.execute("ALTER USER root@localhost IDENTIFIED BY %s", [PASSWORD])
        done = back_up(home, installed, backup_keep=1, backup_raftctl=["sh", "-c", "echo shop.legacy"])
    assert (done.returncode != 0, [path.exists() for path in older]) == (True, [True, False]), done.stdout[-4000:]
    assert len(list(home.glob("archives/*.incomplete.tar.gz"))) == 1


@pytest.mark.skipif(os.geteuid() != 0, reason="the archives belong to root")
def test_the_recipe_of_the_manual_replays_encrypted_binary_logs(distribution: MySQLDistribution, home: Path) -> None:
    installed = install_with_keyring(distribution, home)
    mysqld = [installed["mysqld"], "--no-defaults", f"--user={USER}", f"--plugin-dir={home}/plugin"]
    (var := home / "var").mkdir()
    mysqld += ["--secure-file-priv=NULL", f"--datadir={var}/mysql"]
    subprocess.run([*mysqld, "--initialize-insecure"], check=True, timeout=180)
    mysqld += ["--plugin-load-add=mysql_clone.so", "--gtid-mode=ON", "--enforce-gtid-consistency=ON"]
    mysqld += ["--binlog-encryption=ON", "--innodb-undo-log-encrypt=ON", "--innodb-redo-log-encrypt=ON"]

    (home / "bin").mkdir()
    *loader, client = distribution.client_argv
    for name in ("mysql", "mysqlbinlog"):
        login = [*loader, str(Path(client).with_name(name)), "--no-defaults", "-uroot", f"--socket={home}/my.sock"]
        script(home / "bin" / name, f'MYSQL_PWD={PASSWORD} exec {shlex.join(login)} "$@"')
    script(home / "bin/restorecon", f'test -f "$2/mysql.ibd" && touch {home}/relabelled')
    page = (PLAYBOOKS.parent / "docs/reference/backups.md").read_text().partition("## Archives of backup.yml")[2]
    recipe = "".join(re.findall(r"(?s)```\n(.*?)```", page)[:2]).replace("/var/lib", str(var))
    recipe = re.sub(r"/var/backups/\S+", f"{home}/archives/*", re.sub(r"( -[ogu]) mysql", rf"\1 {USER}", recipe))
    fetch, unpack, replay = re.split(r"systemctl \w+ mysql", recipe)

    def run(commands: str) -> None:
        environment = os.environ | {"PATH": f"{home}/bin:{os.environ['PATH']}:/usr/sbin"}
        subprocess.run(["bash", "-eo", "pipefail", "-c", commands], cwd=var, env=environment, check=True, timeout=180)

    with running(mysqld, home) as conn:
        conn.execute("SET sql_log_bin = 1, timestamp = UNIX_TIMESTAMP('2030-12-01')")
        conn.execute("ALTER USER root@localhost IDENTIFIED BY %s", [PASSWORD])
        conn.execute("CREATE DATABASE shop")
        conn.execute("CREATE TABLE shop.orders (n INT PRIMARY KEY)")
        conn.execute("CREATE TABLE shop.old (n INT) ENGINE = MyISAM")
        conn.execute("INSERT INTO shop.old VALUES (5)")
        conn.execute("SET gtid_next = '11111111-1111-1111-1111-111111111111:1'")
        for statement in ("BEGIN", "COMMIT", "SET gtid_next = AUTOMATIC", *dropped_database("gone")):
            conn.execute(statement)
        done = back_up(home, installed)
        assert done.returncode == 0, done.stdout[-4000:] + done.stderr
        conn.execute("FLUSH BINARY LOGS")
        for statement in awkward_tables("odd"):
            conn.execute(statement)
        checksums = f"CHECKSUM TABLE {', '.join(str(one) for one in copies.tables(conn) if one.db == 'odd')}"
        expected = conn.query(checksums)
        conn.execute("INSERT INTO shop.orders VALUES (7)")
        conn.execute("SET timestamp = UNIX_TIMESTAMP('2031-02-01')")
        conn.execute("DROP TABLE shop.orders")
        with pytest.raises(subprocess.CalledProcessError):
            run("mysqlbinlog mysql/binlog.0*")
        run(fetch)
    run(unpack)
    assert (home / "relabelled").exists()
    with running(mysqld, home, PASSWORD) as conn:
        run(replay)
        assert conn.scalar("SELECT n FROM shop.old") == 5
        assert conn.scalar("SELECT n FROM shop.orders") == 7
        assert conn.query(checksums) == expected


@pytest.mark.parametrize("keep", [0, -1, "14d"])
def test_a_backup_keep_that_could_delete_every_archive_is_refused(home: Path, keep: object) -> None:
    (home / "archives").mkdir()
    (archive := home / "archives" / f"{MEMBER}-20260101T000000Z.tar.gz").touch()
    done = back_up(home, {}, backup_keep=keep)
    assert (done.returncode, '"assertion": "backup_keep' in done.stdout, archive.exists()) == (2, True, True), done
