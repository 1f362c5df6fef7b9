"""The package has all that raftctl needs and names, also outside the source tree."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from raftctl.bootstrap.install import runtime

PROJECT = Path(__file__).resolve().parents[3]
SOURCES = ("pyproject.toml", "MANIFEST.in", "README.md", "LICENSE", "inventory.example.yaml")


def build(kind: str, source: Path, into: Path) -> Path:
    code = f"import sys, setuptools.build_meta as backend; backend.build_{kind}(sys.argv[1])"
    done = subprocess.run([sys.executable, "-c", code, into], cwd=source, capture_output=True, text=True, timeout=200)
    assert done.returncode == 0, done.stderr[-3000:]
    (built,) = into.iterdir()
    return built


@pytest.fixture(scope="module")
def installed(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Build the source package from a tree like a git clone's, the wheel from that, and install the wheel."""
    home = tmp_path_factory.mktemp("package")
    for name in ("raftctl", "playbooks", "docs"):
        shutil.copytree(PROJECT / name, home / "clone" / name, symlinks=True, ignore=shutil.ignore_patterns("__py*"))
    for name in SOURCES:
        shutil.copy(PROJECT / name, home / "clone")
    shutil.unpack_archive(build("sdist", home / "clone", home / "sdist"), home / "unpacked")
    shutil.rmtree(home / "clone")
    wheel = build("wheel", next((home / "unpacked").iterdir()), home / "wheel")
    shutil.rmtree(home / "unpacked")
    install = [sys.executable, "-m", "pip", "install", "--quiet", "--no-index", "--no-deps", "--no-compile"]
    subprocess.run([*install, "--target", home / "lib", wheel], check=True, timeout=120)
    return home / "lib"


def python(installed: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    environment = os.environ | {"PYTHONPATH": str(installed), "PYTHONDONTWRITEBYTECODE": "1"}
    command = [sys.executable, *arguments]
    return subprocess.run(command, cwd=installed.parent, env=environment, capture_output=True, text=True, timeout=60)


def files(directory: Path) -> set[Path]:
    found = {path.relative_to(directory) for path in directory.rglob("*") if path.is_file()}
    return {path for path in found if not any(part.startswith((".", "__pycache__")) for part in path.parts)}


def test_it_has_every_file_of_the_playbooks(installed: Path) -> None:
    directory = Path(python(installed, "-m", "raftctl", "playbooks").stdout.strip())
    assert directory.is_relative_to(installed)
    assert files(directory) == files(PROJECT / "playbooks")


def test_it_has_every_file_of_the_program(installed: Path) -> None:
    assert files(PROJECT / "raftctl") - files(installed / "raftctl") == set()


def test_an_error_says_where_the_file_is_that_it_names(installed: Path) -> None:
    (installed.parent / "empty.yaml").touch()
    said = python(installed, "-m", "raftctl", "-i", "empty.yaml", "doctor").stderr
    (named,) = [Path(word) for word in said.split() if word.endswith("inventory.example.yaml")]
    assert named.is_relative_to(installed)
    assert named.read_text() == (PROJECT / "inventory.example.yaml").read_text()


def test_it_has_every_page_and_playbook_that_a_message_names(installed: Path) -> None:
    code = """if True:
        from raftctl.cli import shipped
        text = "".join(path.read_text() for path in shipped.SHARE.parent.rglob("*.py"))
        print(len(set(shipped._NAME.findall(text))), len(shipped.locations(text)))"""
    named, found = map(int, python(installed, "-c", code).stdout.split())
    assert named == found > 5


def test_hosts_get_the_same_files_as_from_the_source_tree(installed: Path) -> None:
    code = "from raftctl.bootstrap.install import runtime; print(*runtime._own_files(), sep='\\n')"
    packed = {Path(line).relative_to(installed) for line in python(installed, "-c", code).stdout.splitlines()}
    assert packed == {path.relative_to(PROJECT) for path in runtime._own_files()}
    assert not any("share" in path.parts for path in packed)
