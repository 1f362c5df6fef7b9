"""The list of libraries for hosts with another Python version is complete and agrees with pyproject.toml."""

from __future__ import annotations

import importlib.metadata
import re
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from raftctl.bootstrap.install.runtime import LOCK

PROJECT = Path(__file__).resolve().parents[3] / "pyproject.toml"
HOST = {"sys_platform": "linux", "platform_python_implementation": "CPython", "extra": ""}
PINNED = [Requirement(line.removesuffix("\\")) for line in LOCK.read_text().splitlines() if re.match(r"\w", line)]
VERSIONS = {canonicalize_name(pin.name): str(pin.specifier).removeprefix("==") for pin in PINNED}


def test_the_lock_agrees_with_the_project() -> None:
    """If this fails, run `make lock`."""
    wanted = [Requirement(text) for text in tomllib.loads(PROJECT.read_text())["project"]["dependencies"]]
    assert wanted
    disagreeing = [str(w) for w in wanted if not w.specifier.contains(VERSIONS.get(canonicalize_name(w.name), "0"))]
    assert disagreeing == []


@pytest.mark.parametrize("python", ["3.15", "3.16"])
def test_the_lock_contains_the_dependencies_of_each_library(python: str) -> None:
    host = HOST | {"python_version": python, "python_full_version": f"{python}.0"}
    missing, checked = [], 0
    for name in VERSIONS:
        try:
            needed = importlib.metadata.requires(name) or []
        except importlib.metadata.PackageNotFoundError:
            continue  # not needed with this Python version
        for requirement in map(Requirement, needed):
            applies = requirement.marker is None or requirement.marker.evaluate(host)
            checked += applies
            if applies and canonicalize_name(requirement.name) not in VERSIONS:
                missing.append(f"{name} needs {requirement}")
    assert checked
    assert missing == []


def test_each_library_has_hashes_and_no_source() -> None:
    text = LOCK.read_text()
    blocks = re.split(r"\n(?=\w)", text)[1:]
    assert len(blocks) == len(PINNED) > 20
    assert all("--hash=sha256:" in block for block in blocks)
    assert "://" not in text
    assert "index" not in text


def test_no_library_depends_on_the_version_of_python() -> None:
    """pip would compare with its own Python version, not with the host's."""
    assert [str(pin) for pin in PINNED if "python_version" in str(pin.marker) or "python_full" in str(pin.marker)] == []
