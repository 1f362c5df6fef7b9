"""The scripts that run before raftctl is installed work with RHEL 8's Python 3.6.

RAFTCTL_TEST_PYTHON_3_6 names a real one, for example from conda-forge. Without it, only their source is checked."""

from __future__ import annotations

import ast
import os
import pkgutil
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from raftctl.bootstrap.checks.host_facts import measure, own_addresses
from raftctl.hosts import programs
from raftctl.hosts.base import python_command
from raftctl.hosts.local import LocalHost
from raftctl.hosts.locate import survey
from raftctl.inventory.load import parse_inventory

FETCHED = Path(__file__).resolve().parents[3] / "build" / "python-3.6" / "bin" / "python"
OLD = os.environ.get("RAFTCTL_TEST_PYTHON_3_6") or shutil.which(FETCHED)
NEWER = re.compile(
    r"\b(capture_output|text|missing_ok|user|group|extra_groups|dirs_exist_ok)=|__future__|shlex\.join|nullcontext"
    r"|\.(removeprefix|removesuffix|isascii|is_relative_to|fromisoformat|time_ns|pidfd_open|create_server)\("
)


SCRIPTS = {module.name: programs.program_source(module.name) for module in pkgutil.iter_modules(programs.__path__)}


def test_the_scripts_are_found() -> None:
    assert {"read_platform", "relay", "find_servers", "hold_lock"} <= SCRIPTS.keys()


@pytest.mark.parametrize("name", sorted(SCRIPTS))
def test_a_script_needs_only_the_standard_library(name: str) -> None:
    nodes = list(ast.walk(ast.parse(SCRIPTS[name])))
    modules = [alias.name for node in nodes if isinstance(node, ast.Import) for alias in node.names]
    modules += [node.module for node in nodes if isinstance(node, ast.ImportFrom)]
    sent_along = {"raftctl"} if name in {"kill_mysqld", "survey_vip"} else set()
    assert {module.partition(".")[0] for module in modules} - sys.stdlib_module_names == sent_along


@pytest.mark.parametrize("name", sorted(SCRIPTS))
def test_a_script_uses_nothing_newer(name: str) -> None:
    tree = ast.parse(SCRIPTS[name], feature_version=(3, 6))
    keywords = {f"{node.arg}=" for node in ast.walk(tree) if isinstance(node, ast.keyword)}
    calls = {f"{ast.unparse(node)}(" for node in ast.walk(tree) if isinstance(node, ast.Attribute | ast.ImportFrom)}
    assert [word for word in keywords | calls if NEWER.search(word)] == []
    assert not any(isinstance(node, ast.NamedExpr) for node in ast.walk(tree))


@pytest.mark.skipif(not OLD, reason="no Python 3.6: run `make older`, or set RAFTCTL_TEST_PYTHON_3_6")
def test_they_run_with_a_real_one(tmp_path: Path) -> None:
    machine = LocalHost("db1", python=OLD)
    for script in SCRIPTS.values():  # this runs imports and annotations, but not main()
        machine.run(python_command(OLD, "import sys; exec(sys.argv[1], {})", script), timeout=30)
    assert measure(machine, [str(tmp_path)]).spaces[0].total_bytes > 0
    assert own_addresses(machine, "127.0.0.1", []) == ()
    host = parse_inventory(b"c: {vars: {raftctl: {}}, hosts: {db1: {}}}").cluster().host("db1")
    (tmp_path / "mysqld").symlink_to(shutil.which("sh"))
    with subprocess.Popen([tmp_path / "mysqld", "-c", "echo; read x"], stdin=-1, stdout=-1) as stray:
        stray.stdout.readline()
        assert [server.unit for server in survey(machine, host) if server.pid == stray.pid] == [""]


def test_python3_is_preferred(tmp_path: Path) -> None:
    (tmp_path / "python3").symlink_to(sys.executable)
    command = python_command("python3", "import sys; print(sys.executable, *sys.argv[1:])", "a b")
    done = subprocess.run(command, env={"PATH": f"{tmp_path}:/bin"}, capture_output=True, text=True, check=True)
    assert done.stdout == f"{tmp_path}/python3 a b\n"
