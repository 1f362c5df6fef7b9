"""The lock files have what pyproject.toml asks for. If not, run `make lock UPGRADE=`."""

from __future__ import annotations

import re
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

PROJECT = Path(__file__).resolve().parents[3]
DECLARED = tomllib.loads((PROJECT / "pyproject.toml").read_text())
EXTRAS = DECLARED["project"]["optional-dependencies"]
WANTED = {
    "dev": DECLARED["build-system"]["requires"]
    + DECLARED["project"]["dependencies"]
    + EXTRAS["dev"]
    + EXTRAS["docker"],
    "docs": EXTRAS["docs"],
    "release": DECLARED["dependency-groups"]["release"],
}


@pytest.mark.parametrize("name", WANTED)
def test_every_dependency_is_locked_with_a_hash_and_without_an_index(name: str) -> None:
    text = (PROJECT / f"requirements/{name}.txt").read_text()
    assert "://" not in text
    locked = re.findall(r"(?m)^(\S+)==(\S+) .*\n +--hash=", text)
    for wanted in map(Requirement, WANTED[name]):
        versions = [version for package, version in locked if package == canonicalize_name(wanted.name)]
        assert versions or wanted.name == "raftctl", wanted
        assert all(version in wanted.specifier for version in versions), wanted
