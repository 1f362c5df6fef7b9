"""`backup.yml` as root on a host whose mysqld runs as another user, first a friendly and then a hostile one."""

from __future__ import annotations

import contextlib
import json
import os
import pwd
import shutil
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raftctl.sandbox.distribution import MySQLDistribution
from tests.e2e.operations.test_playbooks import PLAYBOOKS, programs, restored
from tests.support.mysql_members import start_members
from tests.support.mysqld import for_every_user, mysqld_maker

pytestmark = [
    pytest.mark.mysql,
    pytest.mark.skipif(os.geteuid() != 0, reason="a mysqld of another user needs root"),
]

USER = "nobody"
NAME = "db1-now"
PASSWORD = """ s3cret "#'\\n% """
PLUGINS = Path(__file__).resolve().parents[2] / "support" / "ansible"

# What the attacker puts in the place of what, and before which task: `outside` is closed to it.
SWAPS = {
    "Create the directory for the copy": "ln -s $outside $work",
    "Start a separate mysqld on the copy, without network": "ln -s $outside/file $work/copy.log",
    "Describe the backup in a file": "ln -s $outside/file $work/data/raftctl-backup.json",
    "Pack the copy under a temporary name": "mv $work/data $work/was; ln -s $outside $work/data",
    "Remove the directory of the copy": "mv $work $work.was; ln -s $outside $work",
}
# As much of MySQL's programs as the playbook needs.
FAKES = {
    "mysql": f"""cat > /dev/null
case "$*" in
  *CLONE*) runuser -u {USER} mkdir "$(echo "$*" | cut -d "'" -f 2)" ;;
  *) echo 'aaaaaaaa-0000-0000-0000-000000000001:1-5' ;;
esac""",
    "mysqld": """
for option; do
  case "$option" in --log-error=*) echo starts >> "${option#*=}" || exit 1 ;; esac
done""",
    "mysqladmin": "cat > /dev/null",
    "mysqlcheck": "cat > /dev/null",
}


@pytest.fixture
def home() -> Iterator[Path]:
    """Everybody may go through it; pytest keeps its own directories closed. `parent` belongs to mysqld's user."""
    with tempfile.TemporaryDirectory(prefix="backup-") as name:
        directory = Path(name)
        directory.chmod(0o711)
        (directory / "parent").mkdir()
        shutil.chown(directory / "parent", USER)
        yield directory


def back_up(
    home: Path, commands: dict[str, str], socket: Path, *, user: str = "root", password: str = "", **attack: str
) -> subprocess.CompletedProcess[str]:
    hosts = {"db1": {"ansible_connection": "local", "ansible_user": "root"}}
    variables = {
        "raftctl": {"mysql": {"socket": str(socket), "admin_user": user}},
        "mysql_admin_password": password,
    }
    inventory = home / "inventory.yaml"
    inventory.write_text(json.dumps({"all": {"children": {"test": {"vars": variables, "hosts": hosts}}}}))
    status = {"members": [{"name": "db1", "role": "data", "mysql": {"state": "replica", "lag_seconds": 0}}]}
    script(home / "bin" / "raftctl", f"echo '{json.dumps(status)}'")
    extra: dict[str, Any] = {
        "ansible_python_interpreter": sys.executable,
        "backup_name": NAME,
        "backup_owner": USER,
        "backup_parent": str(home / "parent"),
        "backup_archives": str(home / "archives"),
        "backup_programs": commands,
        "backup_start_seconds": 60,
    }
    environment = os.environ | attack | {"PATH": f"{home}/bin:{Path(sys.executable).parent}:{os.environ['PATH']}"}
    command = ["ansible-playbook", "-i", str(inventory), str(PLAYBOOKS / "backup.yml"), "-e", json.dumps(extra)]
    return subprocess.run(command, capture_output=True, text=True, timeout=300, env=environment, check=False)


def back_up_attacked(home: Path, task: str, command: str) -> subprocess.CompletedProcess[str]:
    """Let mysqld's user run the command right before the task. `$work` is the directory of the copy."""
    return back_up(
        home,
        {name: script(home / name, text) for name, text in FAKES.items()},
        home / "no.sock",
        ANSIBLE_CALLBACK_PLUGINS=str(PLUGINS),
        ANSIBLE_CALLBACKS_ENABLED="attacker",
        ATTACK_BEFORE=task,
        ATTACK_AS=str(pwd.getpwnam(USER).pw_uid),
        ATTACK=f"work={home}/parent/{NAME}; {command}",
    )


@contextlib.contextmanager
def command_lines() -> Iterator[set[bytes]]:
    """Collect the command lines of all processes, as any user of the host can."""
    found, ended = set[bytes](), threading.Event()

    def watch() -> None:
        while not ended.wait(0.02):
            for path in Path("/proc").glob("[0-9]*/cmdline"):
                with contextlib.suppress(OSError):  # the process has ended
                    found.add(path.read_bytes())

    watching = threading.Thread(target=watch)
    watching.start()
    try:
        yield found
    finally:
        ended.set()
        watching.join()


def test_a_backup_is_made_with_the_rights_of_mysqlds_user(distribution: MySQLDistribution, home: Path) -> None:
    with mysqld_maker(distribution, user=USER) as make:
        (member,) = start_members(make, "db1")
        with member.root() as root:
            root.execute("CREATE USER keeper@localhost IDENTIFIED BY %s", [PASSWORD])
            root.execute("GRANT ALL ON *.* TO keeper@localhost")
        commands = programs(for_every_user(distribution, home), home)
        with command_lines() as shown:
            done = back_up(home, commands, member.server.socket, user="keeper", password=PASSWORD)
    assert done.returncode == 0, done.stdout[-4000:]
    assert [line for line in shown if b"CLONE LOCAL" in line]
    assert [line for line in shown if b"s3cret" in line] == []
    assert "s3cret" not in done.stdout
    (archive,) = (home / "archives").iterdir()
    assert (archive.stat().st_uid, archive.stat().st_mode & 0o777) == (0, 0o600)
    assert list((home / "parent").iterdir()) == []
    with restored(archive, home, commands["mysqld"]):
        pass


@pytest.mark.parametrize("task", SWAPS)
def test_a_link_that_its_user_plants_leads_nowhere(home: Path, task: str) -> None:
    outside = home / "outside"
    outside.mkdir(mode=0o700)
    (outside / "file").write_text("root's")
    before = [seen(path) for path in (outside, outside / "file")]
    done = back_up_attacked(home, task, f"outside={outside}; {SWAPS[task]}")
    assert [seen(path) for path in (outside, outside / "file")] == before
    if task == "Remove the directory of the copy":
        assert (home / "parent" / f"{NAME}.was").is_dir(), "the attacker was there"
        assert done.returncode == 0, done.stdout[-4000:]  # the link went, and nothing else
    else:
        assert done.returncode != 0
        assert f"{home}/parent/{NAME}" in done.stdout
        assert not list(home.glob("archives/*.tar.gz"))


def test_a_failed_backup_leaves_no_data(home: Path) -> None:
    """Otherwise, a backup that fails each night fills the disk."""
    unreadable = "touch $work/data/file; chmod 0 $work/data/file"
    done = back_up_attacked(home, "Pack the copy under a temporary name", unreadable)
    assert "file: Cannot open" in done.stdout, "tar has failed"
    assert done.returncode != 0
    assert list((home / "archives").iterdir()) == []
    assert [path.name for path in (home / "parent" / NAME).iterdir()] == ["copy.log"]


def seen(path: Path) -> tuple[int, ...]:
    found = path.stat()
    return found.st_mode, found.st_uid, found.st_gid, found.st_size, found.st_mtime_ns


def script(path: Path, text: str) -> str:
    path.parent.mkdir(exist_ok=True)
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)
    return str(path)
