"""The bundle: the directory of a package, with raftctl, its libraries and its own Python. It runs from any place.

If this program runs from one, it lends that Python to a host that has none."""

from __future__ import annotations

import functools
import io
import re
import threading
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import msgspec

from raftctl import presence
from raftctl.errors import HostError
from raftctl.hosts.base import BUNDLE_PYTHON, BUNDLED_PYTHONS, Host, python_command
from raftctl.hosts.scratch import Archive, stage
from raftctl.waiting import COMMAND_SECONDS

ROOT: Final = Path(__file__).resolve().parents[3]  # of the bundle, if this file is in one
MANIFEST: Final = "bundle.json"
_BLOCK_BYTES: Final = 4096
_PACKING: Final = threading.Lock()

_IS_USABLE: Final = "import json, socket, subprocess, sys; sys.exit(sys.version_info < (3, 6))"
# Prints a Python of raftctl's that starts. If there is none, it prints the processor and the C library.
_FIND: Final = f"""for python in {BUNDLED_PYTHONS}; do
  case $python in /*) "$python" -I -B -c "$1" 2>/dev/null && echo "$python" && exit ;; esac
done
echo "$(uname -m) $(getconf GNU_LIBC_VERSION 2>/dev/null)"
"""


class Bundle(msgspec.Struct, frozen=True):
    """The content of bundle.json. `path`: where a host has this bundle; "" for the one that runs here."""

    release: str
    machine: str
    glibc: str
    path: str = ""

    @property
    def version(self) -> str:
        return self.release.rpartition("-")[0]

    def misfit(self, machine: str, libc: str) -> str:
        """Return why it cannot run with this processor and C library, such as `glibc 2.28`; "" if it may."""
        if machine != self.machine:
            return (
                f"the host's processor is {machine}, and this package is for {self.machine}. "
                f"Install the .deb or .rpm of raftctl {self.version} for {machine} there, or run raftctl from its wheel"
            )
        if libc and not (libc.startswith("glibc ") and libc_version(libc) >= libc_version(self.glibc)):
            return f"the host has {libc}, and this package needs glibc {self.glibc}. Run raftctl from its wheel"
        return ""


def libc_version(libc: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"\d+", libc)[:2]))


@functools.cache
def own_bundle() -> Bundle | None:
    """Return the bundle that this program runs from, None if it was installed in another way. Raises HostError."""
    return _read_manifest() if presence.is_dir(ROOT / "lib" / "raftctl") and presence.exists(ROOT / MANIFEST) else None


def _read_manifest() -> Bundle:
    try:
        return msgspec.json.decode((ROOT / MANIFEST).read_bytes(), type=Bundle)
    except (OSError, msgspec.DecodeError) as error:
        raise HostError(f"cannot read {ROOT / MANIFEST}", causes=[error], hint="install the package again") from None


def find_python(machine: Host, named: str) -> str:
    """Return a Python for small scripts: `named` if it works, else one of raftctl's. Raises HostError."""
    if (own := own_bundle()) is None:
        return named
    if machine.run(python_command(named, _IS_USABLE), timeout=COMMAND_SECONDS, check=False).status == 0:
        return named
    said = machine.run(["sh", "-c", _FIND, "sh", _IS_USABLE], timeout=COMMAND_SECONDS).stdout
    found = said.decode(errors="replace").strip().rpartition("\n")[2]
    if found.startswith("/"):
        return found
    processor, _, libc = found.partition(" ")
    if problem := own.misfit(processor, libc):
        raise HostError(f"{machine.name}: {problem}", hint="docs/start/install.md lists what hosts need")
    return lend_python(machine, own)


def lend_python(machine: Host, own: Bundle) -> str:
    """Return the Python of this program's bundle on the host. It stays until this command ends. Raises HostError."""
    python = f"{stage(machine, own.release, own_archive())}/{BUNDLE_PYTHON}"
    done = machine.run(python_command(python, _IS_USABLE), timeout=COMMAND_SECONDS, check=False)
    if done.status != 0:
        raise does_not_start(machine, done.last_error or f"exit status {done.status}")
    return python


def does_not_start(machine: Host, why: str) -> HostError:
    hint = "docs/start/install.md lists what hosts need. If the host has raftctl's package, install that again"
    return HostError(f"{machine.name}: raftctl does not start there", causes=[why], hint=hint)


def own_archive() -> Archive:
    """Return this program's bundle. Raises HostError."""
    with _PACKING:
        return _own_archive()


@functools.cache
def _own_archive() -> Archive:
    # Only these: people keep inventories and credentials in an unpacked tarball.
    tops = [ROOT / name for name in (MANIFEST, "raftctl", "python", "lib", "licenses", "share")]
    paths = sorted(
        path for top in tops for path in (top, *top.rglob("*")) if path.is_symlink() or presence.is_file(path)
    )
    archive = pack((str(path.relative_to(ROOT)), path) for path in paths)
    if _read_manifest() != own_bundle():
        raise HostError("raftctl's package was replaced while this command ran", hint="run the same command again")
    return archive


def pack(files: Iterable[tuple[str, Path | bytes]]) -> Archive:
    """Pack files and links under these names, for root and readable by all. Bytes are a program. Raises HostError."""
    import tarfile

    buffer, disk_bytes = io.BytesIO(), 0
    with tarfile.open(fileobj=buffer, mode="w:gz", compresslevel=3) as archive:
        for name, source in files:
            info, data = tarfile.TarInfo(name), b""
            try:
                if isinstance(source, bytes):
                    info.mode, data = 0o755, source
                elif source.is_symlink():
                    info.type, info.linkname = tarfile.SYMTYPE, str(source.readlink())
                else:
                    status, data = source.stat(), source.read_bytes()
                    info.mode, info.mtime = 0o755 if status.st_mode & 0o100 else 0o644, int(status.st_mtime)
            except OSError as error:
                raise HostError("cannot read raftctl's own files", causes=[error], hint="install it again") from None
            info.size = len(data)
            disk_bytes += len(data) + _BLOCK_BYTES
            archive.addfile(info, io.BytesIO(data))
    return Archive(buffer.getvalue(), disk_bytes)
