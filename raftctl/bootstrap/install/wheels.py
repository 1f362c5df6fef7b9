"""Choose raftctl's libraries for a host's own Python.

A host gets the local libraries if their wheels suit its Python, processor and C library. Otherwise pip downloads
suitable ones on this machine, and checks them against the hashes in `libraries.txt`. Hosts need no package index."""

from __future__ import annotations

import contextlib
import functools
import hashlib
import importlib.metadata
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec

from raftctl import presence
from raftctl.errors import HostError
from raftctl.hosts.bundle import libc_version
from raftctl.inventory.model import PYTHON

LOCK: Final = Path(__file__).with_name("libraries.txt")  # all libraries, also indirect ones; `make lock` writes it
PIP_SECONDS: Final = 300.0
_OLD_TAGS: Final = {"manylinux_2_17": "manylinux2014", "manylinux_2_12": "manylinux2010", "manylinux_2_5": "manylinux1"}


class TargetPython(msgspec.Struct, frozen=True):
    """A host's Python version, processor (`x86_64`) and C library (`glibc 2.28`, `musl 1.2`; "" if it is unknown).

    `program` starts this Python on the host."""

    python: tuple[int, int]
    machine: str
    libc: str
    program: str = PYTHON

    @property
    def platforms(self) -> list[str]:
        """The platform tags of the wheels that it can load, the best first (PEP 600, PEP 656).

        Never `linux_x86_64`: a wheel that was built locally may need any library of its machine."""
        if len(version := libc_version(self.libc)) != 2:
            return ["any"]
        family = "musllinux" if self.libc.startswith("musl") else "manylinux"
        tags = [f"{family}_{version[0]}_{minor}" for minor in range(version[1], -1, -1)]
        return [*(f"{name}_{self.machine}" for tag in tags for name in (tag, _OLD_TAGS.get(tag)) if name), "any"]

    def can_load(self, tag: str) -> bool:
        """Whether a wheel for its Python version suits it. `tag` is like `cp311-abi3-manylinux_2_28_x86_64`."""
        abi, _, platforms = tag.partition("-")[2].partition("-")
        abis = {"none", "abi3", f"cp{self.python[0]}{self.python[1]}"}
        return bool(abis.intersection(abi.split(".")) and set(self.platforms).intersection(platforms.split(".")))


def local_versions(target: TargetPython) -> list[str]:
    """Return `name==version` for each local library, or nothing unless all of them suit `target`."""
    tags = (re.findall(r"(?m)^Tag: *(\S+)", one.read_text("WHEEL") or "") for one in _libraries().values())
    if target.python != sys.version_info[:2] or not all(any(map(target.can_load, own)) for own in tags):
        return []
    return [f"{name}=={one.version}" for name, one in sorted(_libraries().items())]


def files_for(target: TargetPython) -> list[tuple[str, Path]]:
    """Return the files of all libraries, each with its name in `lib/`. Raises HostError."""
    if local_versions(target):
        return list(_library_files())
    try:
        directory = _fetched(target)
    except OSError as error:
        hint = "set XDG_CACHE_HOME to a directory that you can write to"
        raise HostError("cannot store the hosts' libraries on this machine", causes=[error], hint=hint) from None
    return [(str(path.relative_to(directory)), path) for path in sorted(directory.rglob("*")) if presence.is_file(path)]


@functools.cache
def _libraries() -> dict[str, importlib.metadata.Distribution]:
    """Return the libraries from `libraries.txt` that are installed on this machine.

    A missing library is not an error: only other Python versions need it."""
    found = {}
    for name in re.findall(r"(?m)^([\w.-]+)==", LOCK.read_text()):
        with contextlib.suppress(importlib.metadata.PackageNotFoundError):
            found[name] = importlib.metadata.distribution(name)
    return found


def _library_files() -> Iterator[tuple[str, Path]]:
    for distribution in _libraries().values():
        for file in distribution.files or ():
            path = Path(str(file.locate()))
            if ".." not in file.parts and "__pycache__" not in file.parts and presence.is_file(path):
                yield str(file), path


def _fetched(target: TargetPython) -> Path:
    """Return a directory with the libraries for `target`.

    Downloads them if they are not in the cache. Raises HostError."""
    cache = Path(os.environ.get("XDG_CACHE_HOME") or "~/.cache").expanduser() / "raftctl" / "libraries"
    key = hashlib.sha256(LOCK.read_bytes() + target.platforms[0].encode()).hexdigest()[:12]
    directory = cache / f"{dotted(target.python)}-{key}"
    if not presence.exists(directory):
        cache.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=cache) as parent:
            draft = Path(parent) / "new"
            _fetch(target, draft)
            with contextlib.suppress(OSError):  # another process was faster
                draft.rename(directory)
    return directory


def _fetch(target: TargetPython, directory: Path) -> None:
    command = [sys.executable, "-P", "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-compile"]
    command += ["--target", str(directory), "--only-binary=:all:", "--implementation", "cp"]
    command += ["--python-version", dotted(target.python)]
    for tag in target.platforms:
        command += ["--platform", tag]
    command += ["--no-deps", "--require-hashes", "--requirement", str(LOCK)]
    environment = os.environ | {"PIP_ROOT_USER_ACTION": "ignore"}
    try:
        done = subprocess.run(command, env=environment, capture_output=True, timeout=PIP_SECONDS, check=False)
    except subprocess.TimeoutExpired:
        raise HostError(f"pip did not download raftctl's libraries within {PIP_SECONDS:g} s") from None
    if done.returncode != 0:
        lines = done.stderr.decode(errors="replace").strip().splitlines()
        said = [line.removeprefix("ERROR: ") for line in lines if line.startswith("ERROR: ")] or lines or ["pip failed"]
        raise HostError(
            f"cannot download the libraries for Python {dotted(target.python)} on {target.machine} "
            f"with {target.libc or 'an unknown C library'}",
            causes=said[-1:],
            hint="run raftctl from its package, which needs no index, or set up a package index that pip can use",
        )


def dotted(version: tuple[int, ...]) -> str:
    return ".".join(map(str, version))
