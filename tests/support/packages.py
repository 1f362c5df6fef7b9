"""Packages of the source tree as it is now. Each process builds them once, and removes them when it ends."""

from __future__ import annotations

import atexit
import functools
import os
import shlex
import shutil
import tempfile
from pathlib import Path

import pytest

from packages import archives, bundle
from packages.machines import NATIVE, strip_for
from packages.third_party import INTERPRETER
from packages.tools import ROOT, run, write

_ARM_SYSTEM = ROOT / "build/glibc-2.17-aarch64/aarch64-conda-linux-gnu/sysroot"


def need(*programs: str) -> None:
    """Skip the test without them; fail with RAFTCTL_REQUIRE_PACKAGES."""
    if missing := [name for name in programs if not shutil.which(name)]:
        (pytest.fail if os.environ.get("RAFTCTL_REQUIRE_PACKAGES") else pytest.skip)(f"needs {', '.join(missing)}")


def built_bundle(machine: str = NATIVE) -> Path:
    """Do not change it: the packages are made of it."""
    need("micromamba", "strip", strip_for(machine))
    return _bundle(machine)


def built_deb(revision: int = 1, machine: str = NATIVE) -> Path:
    need("dpkg-deb")
    return _package(archives.deb, machine, revision=revision)


def built_rpm(revision: int = 1, machine: str = NATIVE) -> Path:
    need("rpmbuild")
    return _package(archives.rpm, machine, revision=revision)


def built_tarball(machine: str = NATIVE) -> Path:
    return _package(archives.tarball, machine)


@functools.cache
def emulated_bundle() -> Path:
    """The unpacked tarball for arm64. A script in the place of its interpreter starts that in QEMU, with glibc 2.17."""
    need("qemu-aarch64-static", str(_ARM_SYSTEM / "lib/ld-linux-aarch64.so.1"))  # the second is from `make older`
    root = built_bundle("aarch64").with_name("emulated")
    root.mkdir()
    run("tar", "-xpf", built_tarball("aarch64"), "--strip-components=1", "-C", root)
    (root / INTERPRETER).rename(root / f"{INTERPRETER}-arm")
    # The Cortex-A53 has only the instructions that every arm64 processor has.
    qemu = shlex.join([shutil.which("qemu-aarch64-static"), "-cpu", "cortex-a53", "-L", str(_ARM_SYSTEM)])
    write(root / INTERPRETER, f'#!/bin/sh\nexec {qemu} "$0-arm" "$@"\n', mode=0o755)
    return root


@functools.cache
def _bundle(machine: str) -> Path:
    directory = Path(tempfile.mkdtemp(prefix="raftctl-packages-"))
    atexit.register(shutil.rmtree, directory, ignore_errors=True)
    directory.chmod(0o755)
    return bundle.build(directory / "bundle", machine)


@functools.cache
def _package(pack, machine: str, **options: int) -> Path:
    return pack(built_bundle(machine), built_bundle(machine).parent, fast=True, **options)
