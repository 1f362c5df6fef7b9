"""The tasks that all playbooks share. Each case is a host of one run, with scripts for systemctl and mysql."""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

PLAYBOOKS = Path(__file__).resolve().parents[3] / "playbooks"
LOCAL = {"ansible_connection": "local", "ansible_python_interpreter": sys.executable, "ansible_pipelining": True}
SECRET = """ s3cret {{ 1 }} "#'\\ü """
IN_OPTION_FILE = """password=" s3cret {{ 1 }} \\"#'\\\\ü \""""
CONTROLLER = {"mysql": {"socket": "found.sock"}, "services": {"kind": "systemd", "mysqld_unit": "found.service"}}


def script(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)


def play(directory: Path, hosts: dict[str, dict[str, Any]], tasks: list[Any], **environment: str) -> str:
    """Run the tasks with all output that Ansible has. A host's directory has its programs and raftctl's files."""
    hosts = {name: LOCAL | {"raftctl_dir": str(directory / name)} | own for name, own in hosts.items()}
    (directory / "hosts.yaml").write_text(json.dumps({"all": {"hosts": hosts}}))
    (directory / "files").symlink_to(PLAYBOOKS / "files")
    one = {
        "hosts": "all",
        "gather_facts": False,
        "vars_files": [str(PLAYBOOKS / "vars" / "common.yml")],
        "environment": {"PATH": "{{ raftctl_dir }}:/usr/bin:/bin"},
        "tasks": [{"import_tasks": str(PLAYBOOKS / "tasks" / t)} if isinstance(t, str) else t for t in tasks],
    }
    (directory / "play.yml").write_text(json.dumps([one]))
    command = [str(Path(sys.executable).with_name("ansible-playbook")), "-vvv", "-i", "hosts.yaml", "play.yml"]
    inherited = {name: value for name, value in os.environ.items() if name != "RAFTCTL_MYSQL_PASSWORD"}
    done = subprocess.run(
        command, cwd=directory, env=inherited | environment, capture_output=True, text=True, timeout=240, check=False
    )
    return done.stdout + done.stderr


def log_in(directory: Path, hosts: dict[str, dict[str, Any]], **environment: str) -> str:
    """A host's `mysql` is in a directory that only its unit names. It writes its arguments and input to `asked`."""
    for name in hosts:
        home = directory / name
        script(home / "systemctl", f'case "$*" in *ExecStart*) echo "{{ path={home}/bin/mysqld ; argv[]=x }}" ;; esac')
        denied = "echo 'ERROR 1045 (28000): Access denied' >&2; exit 1" if name == "denied" else ""
        script(home / "bin" / "mysql", f'printf "%s\\n" "$@" > {home}/asked; cat >> {home}/asked; {denied}')
        (home / "controller.yaml").write_text(json.dumps(CONTROLLER))
    note = {"shell": "echo unit={{ mysql_service }} >> {{ raftctl_dir }}/asked"}
    return play(directory, hosts, ["find_mysql.yml", "log_in.yml", note], **environment)


def password_file(path: Path, text: str, mode: int = 0o600) -> dict[str, Any]:
    path.write_text(f"{text}\n")
    path.chmod(mode)
    return {"raftctl": {"mysql": {"admin_password_file": str(path)}}}


def asked(directory: Path, host: str) -> set[str]:
    return set((directory / host / "asked").read_text().splitlines())


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, str]:
    directory = tmp_path_factory.mktemp("shared")
    hosts = {
        "db1.example.com": {"raftctl": None},
        "named": {"raftctl": '{"mysql": {"socket": "named.sock"}}', "raftctl_mysql_service": "named.service"},
        "file": password_file(directory / "closed", SECRET),
        "from-windows": password_file(directory / "windows", f"\ufeff{SECRET}\r"),
        "open": password_file(directory / "readable", SECRET, 0o644),
        "missing": {"raftctl": {"mysql": {"admin_password_file": str(directory / "absent")}}},
        "denied": password_file(directory / "wrong", SECRET),
    }
    return directory, log_in(directory, hosts)


def test_unit_and_socket_are_those_that_bootstrap_found(run: tuple[Path, str]) -> None:
    assert asked(run[0], "db1.example.com") >= {"--socket=found.sock", "unit=found.service"}


def test_the_inventory_comes_first(run: tuple[Path, str]) -> None:
    assert asked(run[0], "named") >= {"--socket=named.sock", "unit=named.service"}


@pytest.mark.parametrize("host", ["file", "from-windows"])
def test_the_password_comes_from_the_file_and_is_never_shown(run: tuple[Path, str], host: str) -> None:
    assert asked(run[0], host) >= {IN_OPTION_FILE, "--defaults-file=/dev/stdin"}
    assert "s3cret" not in run[1]


@pytest.mark.parametrize(("host", "why"), [("open", "other users can read"), ("missing", "cannot read it")])
def test_an_unsuitable_password_file_is_refused(run: tuple[Path, str], host: str, why: str) -> None:
    assert not (run[0] / host / "asked").exists()
    assert why in run[1].partition(f"fatal: [{host}]")[2].partition("\n}")[0]


def test_a_failed_login_shows_the_servers_error(run: tuple[Path, str]) -> None:
    assert "ERROR 1045" in run[1].partition("fatal: [denied]")[2].partition("\n}")[0]


def test_the_variable_comes_before_the_environment_and_that_before_the_file(tmp_path: Path) -> None:
    hosts = {"variable": {"mysql_admin_password": 1234}, "environment": password_file(tmp_path / "file", "other")}
    said = log_in(tmp_path, hosts, RAFTCTL_MYSQL_PASSWORD=SECRET)
    assert 'password="1234"' in asked(tmp_path, "variable")
    assert IN_OPTION_FILE in asked(tmp_path, "environment")
    assert "s3cret" not in said


@pytest.fixture
def short_directory() -> Iterator[Path]:
    with tempfile.TemporaryDirectory() as name:  # a socket's path has at most 107 bytes
        yield Path(name)


def test_a_host_without_raftctl_is_searched(short_directory: Path) -> None:
    """The unit is mysqld.service, with the alias mysql.service. Its one process is this test."""
    home = short_directory
    script(home / "grep", f"echo /proc/{os.getpid()}/cgroup")
    answers = "*ActiveState*) echo active ;; *Id*) echo mysqld.service ;; *ControlGroup*) echo /mysqld.service ;;"
    script(home / "systemctl", f'case "$*" in {answers} esac')
    with socket.socket(socket.AF_UNIX) as x_protocol, socket.socket(socket.AF_UNIX) as classic:
        for listener, name in ((x_protocol, "mysqlx.sock"), (classic, "my.sock")):
            listener.bind(str(home / name))
            listener.listen()
        command = ["sh", str(PLAYBOOKS / "files" / "find_mysql.sh"), "", ""]
        said = subprocess.check_output(command, env={"PATH": f"{home}:/usr/bin:/bin"}, text=True, timeout=30)
    assert said.splitlines()[:2] == ["service=mysqld.service", f"socket={home}/my.sock"]
