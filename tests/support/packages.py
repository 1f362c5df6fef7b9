"""Packages of the source tree as it is now. Each process builds them once, and removes them when it ends."""

from __future__ import annotations

import atexit
import functools
import os
import shutil
import tempfile
from pathlib import Path

import pytest

from packages import archives, bundle


def need(*programs: str) -> None:
    """Skip the test without them; fail with RAFTCTL_REQUIRE_PACKAGES."""
    if missing := [name for name in programs if not shutil.which(name)]:
        (pytest.fail if os.environ.get("RAFTCTL_REQUIRE_PACKAGES") else pytest.skip)(f"needs {', '.join(missing)}")


@functools.cache
def built_bundle() -> Path:
    """Do not change it: the packages are made of it."""
    need("micromamba", "strip")
    directory = Path(tempfile.mkdtemp(prefix="raftctl-packages-"))
    atexit.register(shutil.rmtree, directory, ignore_errors=True)
    directory.chmod(0o755)
    return bundle.build(directory / "bundle")


@functools.cache
def built_deb(revision: int = 1) -> Path:
    need("dpkg-deb")
    return archives.deb(built_bundle(), built_bundle().parent, revision=revision, fast=True)


@functools.cache
def built_rpm(revision: int = 1) -> Path:
    need("rpmbuild")
    return archives.rpm(built_bundle(), built_bundle().parent, revision=revision, fast=True)


@functools.cache
def built_tarball() -> Path:
    return archives.tarball(built_bundle(), built_bundle().parent, fast=True)
