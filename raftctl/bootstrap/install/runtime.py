"""Pack raftctl with its libraries on the local machine, and install it on hosts.

Hosts need no package index. If a host has the same Python version and CPU type, it gets the local libraries.
Otherwise pip downloads suitable libraries locally, and checks them against the hashes in `libraries.txt`.

    /opt/raftctl/<version>-<id>/lib/      raftctl and its libraries
    /opt/raftctl/<version>-<id>/raftctl   the program
    /opt/raftctl/raftctl                  a symbolic link to the current program"""

from __future__ import annotations

import contextlib
import functools
import hashlib
import importlib.metadata
import io
import os
import platform
import re
import shlex
import subprocess
import sys
import tarfile
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec

import raftctl
from raftctl.errors import HostError
from raftctl.hosts.base import Host
from raftctl.inventory.model import PYTHON

DIRECTORY: Final = "/opt/raftctl"
PROGRAM: Final = f"{DIRECTORY}/raftctl"
COMMAND: Final = "/usr/bin/raftctl"  # a link to PROGRAM; cron, and sudo on RHEL, do not search /usr/local/bin
PYTHON_MIN: Final = (3, 11)
LOCK: Final = Path(__file__).with_name("libraries.txt")  # all libraries, also indirect ones; `make lock` writes it
INSTALL_SECONDS: Final = 300.0
_NOT_ON_HOSTS: Final = (
    "sandbox",
    "share",
    "cli/commands/sandbox.py",
    "cli/commands/demo.py",
    "cli/sandbox_programs.py",
)
_PIP_SECONDS: Final = 300.0
_GLIBC_TAGS: Final = ("manylinux_2_34", "manylinux_2_28", "manylinux_2_17", "manylinux2014")

_PACKING: Final = threading.Lock()

# The script compiles the Python files, because raftctl cannot write to this directory when it runs. That halves the
# time of each start, also of the pre-start check. -I: import nothing from the current directory. -x: leave out most of
# Pygments, which raftctl does not use.
_INSTALL: Final = """set -eu
umask 022
final="$1/$2"
new="$1/.new-$$"
mkdir -p "$new"
trap 'rm -rf "$new"' EXIT
tar -xz -C "$new" -f -
"$3" -I -m compileall -qq -x '/pygments/(lexers|styles)/(?!__init__|_mapping)' "$new/lib" || :
rm -rf "$final"
mv -T "$new" "$final"
sync  # a power cut must not leave the link to a program that is not on disk
ln -sfn "$2/raftctl" "$1/.link-$$"
mv -T "$1/.link-$$" "$1/raftctl"
sync
"""


class TargetPython(msgspec.Struct, frozen=True):
    """A host's Python version and CPU architecture, for example `x86_64`.

    `program` starts this Python on the host."""

    python: tuple[int, int]
    machine: str
    program: str = PYTHON

    @property
    def is_like_here(self) -> bool:
        return (self.python, self.machine) == (sys.version_info[:2], platform.machine())


def unsuitable(target: TargetPython) -> str:
    """Return why raftctl cannot run with this Python, "" if it can."""
    if target.python < PYTHON_MIN:
        needed = _dotted(PYTHON_MIN)
        return (
            f"Python there is {_dotted(target.python)}, and raftctl needs {needed}. Install it beside the old one: "
            f"apt-get install python{needed} (Ubuntu 22.04) or dnf install python{needed} (RHEL 8 and 9)"
        )
    return ""


def release(target: TargetPython) -> str:
    """Return the installation's directory name: raftctl's version and a hash of its files."""
    return f"{raftctl.__version__}-{_digest(target)}"


def install(machine: Host, target: TargetPython, *, directory: str = DIRECTORY) -> None:
    """Install raftctl on the host, and make this version the active one. Raises HostError."""
    with _PACKING:  # hosts are set up in parallel, and most of them need the same package
        data = _pack(target)
    argv = ["sh", "-c", _INSTALL, "sh", directory, release(target), target.program]
    machine.run(argv, data=data, timeout=INSTALL_SECONDS)


@functools.cache
def _digest(target: TargetPython) -> str:
    digest = hashlib.sha256(f"{target.python} {target.machine} {target.program}".encode())
    for path in _own_files():
        digest.update(f"{path.name}\0".encode() + path.read_bytes())
    if target.is_like_here:  # otherwise the library versions come from LOCK, which the loop above has hashed
        for name, distribution in sorted(_libraries().items()):
            digest.update(f"{name}=={distribution.version}\n".encode())
    return digest.hexdigest()[:12]


@functools.cache
def _pack(target: TargetPython) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w:gz", compresslevel=3) as archive:
        root = Path(raftctl.__file__).parent
        for path in _own_files():
            _add(archive, path, f"lib/raftctl/{path.relative_to(root)}")
        if target.is_like_here:
            for name, path in _library_files():
                _add(archive, path, f"lib/{name}")
        else:
            directory = _fetched(target)
            for path in sorted(path for path in directory.rglob("*") if path.is_file()):
                _add(archive, path, f"lib/{path.relative_to(directory)}")
        _add_program(archive, target.program)
    return buffer.getvalue()


def _add(archive: tarfile.TarFile, path: Path, name: str) -> None:
    info = archive.gettarinfo(path, name)
    info.uid = info.gid = 0
    info.uname = info.gname = "root"
    info.mode = 0o644
    with path.open("rb") as file:
        archive.addfile(info, file)


def _add_program(archive: tarfile.TarFile, python: str) -> None:
    """Add the shell script that starts raftctl.

    The script uses environment variables, not options, so that Python processes started by raftctl inherit them."""
    script = f"""#!/bin/sh
export PYTHONPATH="$(dirname "$(readlink -f "$0")")/lib" PYTHONSAFEPATH=1 PYTHONNOUSERSITE=1
exec {shlex.quote(python)} -m raftctl "$@"
"""
    info = tarfile.TarInfo("raftctl")
    info.mode, info.size = 0o755, len(script)
    archive.addfile(info, io.BytesIO(script.encode()))


@functools.cache
def _own_files() -> tuple[Path, ...]:
    """Return the files of raftctl's own package that hosts need."""
    root = Path(raftctl.__file__).parent
    left_out = {root / name for name in _NOT_ON_HOSTS}
    return tuple(
        sorted(
            path
            for path in root.rglob("*")
            if path.is_file() and "__pycache__" not in path.parts and left_out.isdisjoint({path, *path.parents})
        )
    )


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
            if ".." not in file.parts and "__pycache__" not in file.parts and path.is_file():
                yield str(file), path


def _fetched(target: TargetPython) -> Path:
    """Return a directory with the libraries for `target`.

    Downloads them if they are not in the cache. Raises HostError."""
    cache = Path(os.environ.get("XDG_CACHE_HOME") or "~/.cache").expanduser() / "raftctl" / "libraries"
    key = hashlib.sha256(LOCK.read_bytes()).hexdigest()[:12]
    directory = cache / f"{_dotted(target.python)}-{target.machine}-{key}"
    if not directory.exists():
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
    command += ["--python-version", _dotted(target.python)]
    for tag in _GLIBC_TAGS:
        command += ["--platform", f"{tag}_{target.machine}"]
    command += ["--no-deps", "--require-hashes", "--requirement", str(LOCK)]
    environment = os.environ | {"PIP_ROOT_USER_ACTION": "ignore"}
    try:
        done = subprocess.run(command, env=environment, capture_output=True, timeout=_PIP_SECONDS, check=False)
    except subprocess.TimeoutExpired:
        raise HostError(f"pip did not download raftctl's libraries within {_PIP_SECONDS:g} s") from None
    if done.returncode != 0:
        lines = done.stderr.decode(errors="replace").strip().splitlines()
        said = [line.removeprefix("ERROR: ") for line in lines if line.startswith("ERROR: ")] or lines or ["pip failed"]
        raise HostError(
            f"cannot download the libraries for Python {_dotted(target.python)} on {target.machine}",
            causes=said[-1:],
            hint=f"run raftctl with Python {_dotted(target.python)} here, or set up a package index that pip can use",
        )


def _dotted(version: tuple[int, ...]) -> str:
    return ".".join(map(str, version))
