"""The package that bootstrap installs on hosts needs no other installed libraries."""

from __future__ import annotations

import contextlib
import os
import platform
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import raftctl
from raftctl.bootstrap.checks.script import run_python
from raftctl.bootstrap.install import runtime
from raftctl.bootstrap.install.system import Platform, read_platform
from raftctl.bootstrap.install.wheels import TargetPython
from raftctl.hosts import scratch
from raftctl.hosts.local import LocalHost
from raftctl.inventory.load import parse_inventory

HERE = TargetPython((sys.version_info[0], sys.version_info[1]), platform.machine(), " ".join(platform.libc_ver()))


@pytest.fixture(scope="module")
def foreign(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the directory of another user, who waits for somebody to import his files."""
    directory = tmp_path_factory.mktemp("foreign")
    for name in ("compileall", "json"):
        (directory / f"{name}.py").write_text("raise SystemExit('imported')")
    return directory


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory, foreign: Path) -> Path:
    """Return the directory where raftctl was installed twice."""
    directory = tmp_path_factory.mktemp("opt")
    with contextlib.chdir(foreign):
        for _ in range(2):
            runtime.install(LocalHost("db1"), HERE, directory=str(directory))
    scratch.remove_all()
    return directory


def test_scripts_import_nothing_from_the_current_directory(foreign: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(foreign)
    assert run_python(LocalHost("db1"), "import json; print(json.dumps(1))", [], int) == 1


def run(*command: Path | str, **environment: str) -> str:
    """Run a program without the libraries of this environment. Return its output."""
    done = subprocess.run(
        command, env={"PATH": os.defpath} | environment, cwd="/", capture_output=True, text=True, timeout=120
    )
    assert done.stderr == ""
    return done.stdout


def test_the_package_runs_alone(directory: Path, tmp_path: Path) -> None:
    assert sorted(entry.name for entry in directory.iterdir()) == sorted([runtime.release(HERE), "raftctl"])
    python = tmp_path / "python3"
    python.symlink_to(os.path.realpath(sys.executable))
    path = f"{tmp_path}:{os.defpath}"
    assert run(directory / "raftctl", "--version", PATH=path) == f"raftctl {raftctl.__version__}\n"
    libraries = directory / runtime.release(HERE) / "lib"
    compiled, sources = compiled_and_sources(libraries / "raftctl")
    assert compiled == sources != set(), "every start compiles what is missing"
    controller = "import raftctl.controller.main as m, pymysql; print(m.__file__); print(pymysql.__file__)"
    files = run(python, "-S", "-c", controller, PYTHONPATH=str(libraries)).splitlines()
    assert len(files) == 2
    assert all(file.startswith(str(libraries)) for file in files)


def test_hosts_get_the_commands_without_the_sandbox(directory: Path, tmp_path: Path) -> None:
    package = directory / runtime.release(HERE) / "lib" / "raftctl"
    assert list(package.rglob("*sandbox*")) == []
    assert [path for path in package.rglob("*.py") if "from raftctl.sandbox" in path.read_text()] == []
    (tmp_path / "python3").symlink_to(os.path.realpath(sys.executable))
    text = run(directory / "raftctl", "--help", PATH=f"{tmp_path}:{os.defpath}")
    assert "status" in text
    assert "sandbox" not in text


def compiled_and_sources(package: Path) -> tuple[set[Path], set[Path]]:
    compiled = {path.parent.parent / path.name.split(".")[0] for path in package.rglob("__pycache__/*.pyc")}
    return compiled, {path.parent / path.stem for path in package.rglob("*.py")}


def test_each_python_version_and_processor_has_its_own_release() -> None:
    assert runtime.release(HERE) == runtime.release(HERE)
    others = [
        TargetPython((3, HERE.python[1] + 1), HERE.machine, HERE.libc),
        TargetPython(HERE.python, "aarch64", HERE.libc),
        TargetPython(HERE.python, HERE.machine, "musl 1.2"),
    ]
    assert len({runtime.release(target) for target in [HERE, *others]}) == 4


def test_a_newer_python_beside_the_usual_one_is_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """This machine's Python plays the usual one, which is too old."""
    usual = HERE.python[1]
    for name in ("systemctl", f"python3.{usual + 2}", f"python3.{usual + 3}"):
        (tmp_path / name).write_text("#!/bin/sh\n")
        (tmp_path / name).chmod(0o755)
    for name in ("sh", "realpath", "cat", "tr", "sed"):
        (tmp_path / name).symlink_to(str(shutil.which(name)))
    monkeypatch.setenv("PATH", str(tmp_path))
    variables = f"ansible_connection: local, ansible_python_interpreter: {sys.executable}"
    inventory = parse_inventory(f"orders: {{vars: {{raftctl: }}, hosts: {{db1: {{{variables}}}}}}}".encode())
    host = inventory.cluster().host("db1")
    machine = LocalHost("db1", python=host.python)
    assert read_platform(machine, host).target == TargetPython(HERE.python, HERE.machine, HERE.libc, sys.executable)
    monkeypatch.setattr(runtime, "PYTHON_MIN", (3, usual + 1))
    newer = read_platform(machine, host).target
    assert newer == TargetPython((3, usual + 2), HERE.machine, HERE.libc, str(tmp_path / f"python3.{usual + 2}"))


@pytest.mark.parametrize(
    ("version", "is_suitable"), [((3, 9), False), ((3, 14), False), ((3, 15), True), ((3, 16), True)]
)
def test_old_python_versions_are_refused(version: tuple[int, int], is_suitable: bool) -> None:
    found = Platform(python=version, machine="x86_64", release="", mysqld_unit="", option_directory="")
    assert (found.misfit == "") is is_suitable
