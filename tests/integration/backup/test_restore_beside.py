"""`backup list`, `find`, `verify` and `restore --into` with only an inventory, the repository and its password."""

from __future__ import annotations

import contextlib
import dataclasses
import json
import os
import pwd
import re
import shlex
import shutil
import signal
import socket
import subprocess
import tempfile
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from raftctl.backup.restoring.side_server import RestoreInto, installed_mysqld
from raftctl.errors import HostError, RefusedError
from raftctl.mysql.connection.client import Endpoint, connect
from raftctl.mysql.connection.errors import ReadOnly
from raftctl.secret import Secret
from tests.support.backups import PASSWORD, BackedUp, silent
from tests.support.mysql_members import start_members
from tests.support.program import run_program, start_program
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql]

TABLE = "-it's $x"


@pytest.fixture(scope="module")
def lost(module_mysqld_factory, tmp_path_factory):
    """The backups of a table with the rows 1 and 2, which was then dropped."""
    with BackedUp(start_members(module_mysqld_factory, "db1")[0], tmp_path_factory.mktemp("lost")) as one:
        one.sql(f"CREATE TABLE t.`{TABLE}` LIKE t.t", f"INSERT INTO t.`{TABLE}` (v) VALUES (1)")
        base = one.back_up()
        packs = set(one.directory.glob("repository/data/*/*"))
        one.sql(f"INSERT INTO t.`{TABLE}` (v) VALUES (2)")
        drop = one.sql(f"DROP TABLE t.`{TABLE}`")
        one.archive()
        packs = set(one.directory.glob("repository/data/*/*")) - packs
        yield SimpleNamespace(one=one, base=base, drop=str(drop), packs_of_segment=packs)


@pytest.fixture
def home(lost, monkeypatch):
    """A directory with a short path, and the inventory of a sandbox that is gone."""
    with tempfile.TemporaryDirectory(prefix="rc-") as name:
        home = Path(name)
        (home / "password").touch(0o600)
        (home / "password").write_text(PASSWORD)
        backup = {"repository": str(lost.one.directory / "repository"), "password_file": str(home / "password")}
        host = {"ansible_host": "127.0.0.1", "raftctl_dir": f"{home}/gone", "raftctl_services": f"{home}/gone/s.sock"}
        cluster = {"vars": {"ansible_connection": "local", "raftctl": {"backup": backup}}, "hosts": {"db1": host}}
        (home / "inventory.yaml").write_text(json.dumps({"all": {"children": {"orders": cluster}}}))
        monkeypatch.setenv("RAFTCTL_INVENTORY", str(home / "inventory.yaml"))
        yield home
        for file in home.rglob("mysqld.pid"):
            with contextlib.suppress(ProcessLookupError):
                os.kill(int(file.read_text()), signal.SIGKILL)


def raftctl(*arguments):
    return run_program(*map(str, arguments), timeout=300)


def value_of(*arguments):
    done = raftctl(*arguments, "-o", "json")
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def refusal(*arguments):
    done = raftctl(*arguments)
    assert done.returncode == 1, done
    return re.search(r"(?m)^error: .*?(?: \(([a-z-]+)\))?$", done.stderr)[1]


def test_the_ends_of_a_listed_window_can_be_restored(lost, home):
    listing = value_of("backup", "list")
    assert [(one["id"], one["verified"]) for one in listing["backups"]] == [(lost.base.copy[:8], True)]
    (window,) = listing["windows"]
    for end in ("from", "to"):
        assert value_of("restore", "--to-time", window[end], "--into", home / "copy", "--dry-run")["plan"]
    assert not (home / "copy").exists()
    assert value_of("backup", "verify")["gtid_set"] == listing["archived_gtid_set"]


def test_several_clusters_are_listed_beside_one_without_backups(lost, home):
    inventory = json.loads((home / "inventory.yaml").read_text())
    clusters, alone = inventory["all"]["children"], value_of("backup", "list")
    for number, (name, section) in enumerate({"new": clusters["orders"]["vars"]["raftctl"], "off": {}}.items(), 2):
        host = {
            "ansible_host": f"127.0.0.{number}",
            "raftctl_dir": f"{home}/{name}",
            "raftctl_mysql_socket": f"/{name}",
        }
        host["raftctl_services"] = f"{home}/{name}/s.sock"  # a sandbox has its own restic
        clusters[name] = {"vars": {"ansible_connection": "local", "raftctl": section}, "hosts": {f"db{number}": host}}
    (home / "inventory.yaml").write_text(json.dumps(inventory))
    first, second = value_of("backup", "list", "-c", "orders,new")
    assert (first, second["cluster"], second["backups"]) == ({"cluster": "orders", "error": None, **alone}, "new", [])
    done = raftctl("backup", "list", "-c", "*")
    counts = [text.split()[:2] for text in done.stdout.splitlines()[1:]]
    assert (done.returncode, counts) == (2, [["orders", "1"], ["new", "0"], ["off", "unknown"]])


def test_a_repository_without_this_cluster_is_no_error(home):
    inventory = home / "inventory.yaml"
    inventory.write_text(inventory.read_text().replace('"orders"', '"other"'))
    unknown = dict.fromkeys(("history", "last_verified", "verify_seconds", "verify_error"))
    assert value_of("backup", "list") == {"backups": [], "windows": [], "archived_gtid_set": "", **unknown}
    assert value_of("backup", "find")["transactions"] == []
    assert refusal("backup", "verify") == "no-backup"


@contextlib.contextmanager
def paused_at(phase, *arguments):
    ours, theirs = socket.socketpair()
    with ours, tempfile.TemporaryFile("w") as output:
        program = start_program(*map(str, arguments), output=output, errors=theirs, timeout=300, line_by_line=True)
        with theirs, program as running, ours.makefile() as lines:
            theirs.close()
            while not next(lines).startswith(phase):
                ours.sendall(b".")
            yield running


def test_the_printed_command_takes_over_from_a_killed_one(lost, home):
    found = raftctl("backup", "find", f"--table=t.{TABLE}", "--since", "1h")
    copy = home / "new" / "a b"
    command = [*shlex.split(re.search(r"Run: raftctl (.* --into) ", found.stdout)[1]), copy]
    assert lost.drop in command
    with paused_at("replaying", *command) as running:
        assert refusal(*command) == "directory-in-use"
        os.kill(running.pid, signal.SIGKILL)
        running.wait()
    (copy / "notes").touch()
    assert refusal(*command) == "not-empty"
    (copy / "notes").unlink()
    with paused_at("starting the read-only", *command) as running:
        os.kill(running.pid, signal.SIGKILL)
        running.wait()

    commands = value_of(*command)["commands"]
    assert refusal(*command) == "not-empty"
    (copy / "raftctl-restore.json").write_text("{}")  # as if the command had died while the server started
    assert refusal(*command) == "directory-in-use"
    root = Endpoint(user="root", password=Secret(""), unix_socket=f"{copy}/mysqld.sock")
    with connect(root, connect_timeout=30, timeout=30) as conn:
        assert conn.server_pid() == int((copy / "mysqld.pid").read_text())
        assert conn.scalar("SELECT CONCAT(@@event_scheduler, @@skip_networking)") == "OFF1"
        assert not conn.query("SHOW REPLICA STATUS")
        with pytest.raises(ReadOnly):
            conn.execute("DELETE FROM t.t")
    script = f"{commands['log_in']} </dev/null && {commands['copy_back'].partition(' | ')[0]} && {commands['stop']}"
    assert "(1,1),(2,2)" in subprocess.check_output(["sh", "-c", script], text=True, timeout=120)
    wait_until(lambda: not (copy / "mysqld.pid").exists(), what="the server to stop")


def test_bad_input_changes_nothing(lost, home):
    into, before = ("restore", "--into", home / "a" / "b"), set(home.iterdir())
    for wrong in (
        *([], ["--latest", "--before-gtid", lost.drop], ["--before-gtid", f"{lost.drop}-99"], ["--before-gtid", "7"]),
        *(["--to-time", "01/02/2030"], ["--latest", "--into", ""], ["--latest", "--on", "db9"]),
    ):
        assert raftctl(*into, *wrong).returncode == 2, wrong
    assert refusal(*into, "--to-time", "2001-01-01 10:00") == "outside-window"
    assert refusal(*into, "--before-gtid", f"{lost.drop}00") == "unknown-gtid"
    assert refusal("restore", "--latest", "--into", home) == "not-empty"
    assert refusal(*into, "--latest", "--mysqld-option", "no_such_option=1") is None
    (home / "password").write_text("wrong")
    assert refusal(*into, "--latest") == "wrong-password"
    assert set(home.iterdir()) == before


def test_a_directory_or_a_backup_that_does_not_fit_is_refused(lost, home):
    site, route = lost.one.site, lost.one.plan().route

    def reason(directory, **of_base):
        job = RestoreInto(route=replace(route, base=replace(route.base, **of_base)), directory=str(directory))
        with pytest.raises(RefusedError) as refused:
            job.run(site, silent)
        return refused.value.reason

    (home / "data").mkdir()
    (home / "data" / "mysql.ibd").touch()
    (home / "link").symlink_to("data")
    before = set(home.rglob("*"))
    for name in ("x" * 100, "a:b", "password", "password/a", "link", "link/a", site.settings.work_dir):
        assert reason(home / name) == "bad-directory", name
    assert reason(home / "a", bytes=1 << 60) == "no-room"
    assert reason(home / "a", mysql="99.0.0") == "mysql-version"
    assert set(home.rglob("*")) == before


def test_a_damaged_segment_leaves_the_directory_as_it_was(lost, home):
    original, inventory = lost.one.directory / "repository", home / "inventory.yaml"
    shutil.copytree(original, home / "repository")
    inventory.write_text(inventory.read_text().replace(str(original), str(home / "repository")))
    for pack in lost.packs_of_segment:
        (damaged := home / pack.relative_to(original.parent)).chmod(0o600)
        damaged.write_bytes(bytes(pack.stat().st_size))
    (copy := home / "copy").mkdir()
    copy.chmod(0o751)
    assert refusal("restore", "--latest", "--into", copy) == "damaged"
    assert (list(copy.iterdir()), copy.stat().st_mode & 0o777) == ([], 0o751)
    assert refusal("backup", "find") == "damaged"


@pytest.mark.skipif(os.geteuid() != 0, reason="only root runs mysqld as another user")
def test_root_lends_the_directory_only_to_a_user_who_can_reach_it(lost, home, monkeypatch):
    site, nobody = lost.one.site, pwd.getpwnam("nobody").pw_uid
    monkeypatch.setattr(site, "mysqld", dataclasses.replace(site.mysqld, command=("false",), owner=nobody))
    (copy := home / "copy").mkdir()
    job, owners = RestoreInto(route=lost.one.plan().route, directory=str(copy)), set()
    with pytest.raises(RefusedError) as refused:
        job.run(site, silent)
    assert refused.value.reason == "bad-directory"
    home.chmod(0o755)
    with pytest.raises(HostError):
        job.run(site, lambda *_: owners.add(copy.stat().st_uid))
    assert (owners, copy.stat().st_uid, list(copy.iterdir())) == ({nobody}, 0, [])


def test_a_mysqld_with_a_global_keyring_is_not_used(distribution, tmp_path, monkeypatch):
    (tmp_path / "mysqld").write_text(f'#!/bin/sh\nexec {shlex.join(distribution.mysqld)} "$@"\n')
    (tmp_path / "mysqld").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    assert installed_mysqld().version == distribution.version
    (tmp_path / "mysqld.my").touch()
    with pytest.raises(HostError):
        installed_mysqld()
