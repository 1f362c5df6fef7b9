"""Root backs up and restores a server of another user, with encryption and with files in several places."""

from __future__ import annotations

import dataclasses
import json
import os
import pwd
import shutil
import subprocess
import tempfile
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftctl.backup.restoring.restore import require_fit
from raftctl.backup.restoring.search import Find
from raftctl.errors import RefusedError
from raftctl.mysql import copies
from raftctl.mysql.accounts import create_admin
from raftctl.sandbox.mysqld import greets
from tests.support.backups import BackedUp
from tests.support.mysql_members import PASSWORD, MySQLMember
from tests.support.mysqld import for_every_user
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]

USER = "nobody"


@pytest.fixture
def home():
    with tempfile.TemporaryDirectory(prefix="odd-") as name:
        Path(name).chmod(0o711)
        (made := Path(name, "home")).mkdir()
        shutil.chown(made, USER)
        yield made


@pytest.fixture
def member(distribution, home):
    installed = for_every_user(distribution, home)
    *loader, original = installed.mysqld
    base = Path(original).resolve().parents[1]
    for name in ("sbin", "plugin", "system", "undo", "redo"):
        (home / name).mkdir()
        shutil.chown(home / name, USER)
    shutil.copy(original, home / "sbin")
    (home / "lib").symlink_to(base / "lib")
    (home / "sbin/mysqld.my").write_text('{"components": "file://component_keyring_file"}')
    for library in next(base.glob("lib*/**/mysql_clone.so")).parent.glob("*.so"):
        (home / "plugin" / library.name).symlink_to(library)
    (home / "plugin/component_keyring_file.cnf").write_text(json.dumps({"path": f"{home}/keys", "read_only": False}))
    mysqld = [*loader, f"{home}/sbin/mysqld", "--no-defaults", f"--basedir={base}", *installed.options]
    mysqld += [f"--plugin-dir={home}/plugin", f"--datadir={home}/data", "--secure-file-priv=NULL"]
    mysqld += ["--lower-case-table-names=1", "--innodb-page-size=8k", "--innodb-data-home-dir="]
    mysqld += [f"--innodb-data-file-path={home}/system/a:12M;{home}/system/b:12M:autoextend"]
    mysqld += [f"--innodb-undo-directory={home}/undo", f"--innodb-log-group-home-dir={home}/redo"]
    subprocess.run([*mysqld, "--initialize-insecure"], check=True, timeout=300, user=USER)
    mysqld += ["--plugin-load-add=mysql_clone.so", "--gtid-mode=ON", "--enforce-gtid-consistency=ON"]
    mysqld += ["--innodb-undo-log-encrypt=ON", "--innodb-redo-log-encrypt=ON", "--binlog-encryption=ON"]
    mysqld += [f"--socket={home}/my.sock", "--skip-networking", "--loose-mysqlx=OFF", "--partial-revokes=ON"]
    with subprocess.Popen(mysqld, user=USER) as process:
        try:
            wait_until(lambda: greets(home / "my.sock"), what="mysqld starts", timeout=120)
            made = MySQLMember("db1", SimpleNamespace(socket=home / "my.sock"))
            with made.root() as root:
                create_admin(root, PASSWORD)
            yield made
        finally:
            process.kill()


def test_encrypted_events_reach_no_disk_in_plain_text(member, home, monkeypatch):
    mark, seen = b"a customer's address", []

    def look(*_):
        """Files without a name are found through the descriptors of this process."""
        unnamed = [path for path in Path("/proc/self/fd").iterdir() if str(path.resolve()).startswith(str(home))]
        named = [path for path in home.glob("work/*/data/relay*") if not path.is_symlink()]
        seen.extend(mark in path.read_bytes() for path in (*unnamed, *named) if path.is_file())

    begin = copies.begin_replay
    monkeypatch.setattr(copies, "begin_replay", lambda *args, **how: (look(), begin(*args, **how)))
    with BackedUp(member, home) as one:
        one.sql("CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY, v BLOB) ENCRYPTION = 'Y'")
        one.back_up()
        one.sql(f"INSERT INTO shop.t VALUES (1, X'{mark.hex()}')")
        one.archive()
        look()
        assert Find(limit=5).run(one.site, look).matches
        assert one.restored(lambda conn: conn.scalar("SELECT v FROM shop.t")) == mark
    assert set(seen) == {False}


def test_it_is_restored_without_touching_its_keyring_and_without_roots_rights(member, home):
    with BackedUp(member, home) as one:
        one.sql("CREATE DATABASE Shop")
        one.back_up()  # only its logs are encrypted so far
        with pytest.raises(RefusedError) as refused:
            require_fit(one.plan().route, dataclasses.replace(one.site.mysqld, keyring=None), home)
        assert refused.value.reason == "no-keyring"

        one.sql("CREATE TABLE Shop.Orders (n INT PRIMARY KEY) ENCRYPTION = 'Y'")
        one.sql("INSERT INTO Shop.Orders VALUES (1)", "INSTALL COMPONENT 'file://component_validate_password'")
        keys = (home / "keys").read_bytes()
        assert one.back_up().needs_keys
        assert (home / "keys").read_bytes() == keys
        one.sql("ALTER INSTANCE ROTATE INNODB MASTER KEY", "INSERT INTO Shop.Orders VALUES (2)")
        one.archive()
        keys = (home / "keys").read_bytes()

        def read(conn):
            owners = {path.lstat().st_uid for path in (home / "work").rglob("*")}
            return conn.scalar("SELECT SUM(n) FROM shop.orders"), owners

        assert one.restored(read) == (3, {pwd.getpwnam(USER).pw_uid})
        assert (home / "keys").read_bytes() == keys

        (home / "roots").mkdir()
        (home / "roots/file").write_text("kept")
        (home / "work/raftctl-base").symlink_to(home / "roots")
        with pytest.raises(PermissionError):
            one.back_up()
        assert [path.name for path in (home / "roots").iterdir()] == ["file"]
