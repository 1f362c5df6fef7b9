"""Try raftctl on a host, and install it there: a bundle, or this program with libraries for the host's own Python.

Nothing runs from the files of a host's package, so that can be upgraded or removed at any time.

    /opt/raftctl/<version>-<id>/lib/      raftctl and its libraries
    /opt/raftctl/<version>-<id>/python/   only in a bundle
    /opt/raftctl/<version>-<id>/raftctl   the program
    /opt/raftctl/raftctl                  a symbolic link to the current program"""

from __future__ import annotations

import contextlib
import functools
import hashlib
import shlex
import threading
from pathlib import Path
from typing import Final

import raftctl
from raftctl import presence
from raftctl.bootstrap.install import wheels
from raftctl.bootstrap.install.wheels import TargetPython
from raftctl.errors import HostError
from raftctl.hosts import bundle, scratch
from raftctl.hosts.base import BUNDLE_PYTHON, OPEN_TO_OTHERS, RUNTIME_DIRECTORY, Host, python_command
from raftctl.hosts.bundle import Bundle
from raftctl.hosts.programs import program_source
from raftctl.waiting import COMMAND_SECONDS

Target = TargetPython | Bundle

DIRECTORY: Final = RUNTIME_DIRECTORY
PROGRAM: Final = f"{DIRECTORY}/raftctl"
COMMAND: Final = "/usr/bin/raftctl"  # a link to PROGRAM; cron, and sudo on RHEL, do not search /usr/local/bin
PYTHON_MIN: Final = (3, 15)
LOCK: Final = wheels.LOCK
PREPARE_SECONDS: Final = wheels.PIP_SECONDS + scratch.SEND_SECONDS
INSTALL_SECONDS: Final = 300.0
_NOT_ON_HOSTS: Final = (
    "sandbox",
    "share",
    "cli/commands/sandbox.py",
    "cli/commands/demo.py",
    "cli/sandbox_programs.py",
    "migrations/sandboxes.py",
)

_PACKING: Final = threading.Lock()
_STARTED: Final[set[str]] = set()  # the temporary directories, all with random names, whose release has started

# The script compiles the Python files, because raftctl cannot write to this directory when it runs. That halves the
# time of each start, also of the pre-start check. -I: import nothing from the current directory. -x: leave out most of
# Pygments, which raftctl does not use. A bundle is compiled already.
_INSTALL: Final = """set -eu
umask 022
final="$1/$2"
new="$1/.new-$$"
old="$1/.old-$$"
mkdir -p "$1"
rm -rf "$new" "$old"
trap 'rm -rf "$new" "$old"' EXIT
cp -al "$4" "$new" 2>/dev/null || { rm -rf "$new"; cp -a "$4" "$new"; }
[ -z "$3" ] || "$3" -I -m compileall -qq -x '/pygments/(lexers|styles)/(?!__init__|_mapping)' "$new/lib" || :
[ ! -e "$final" ] || { sync; mv -T "$final" "$old"; }  # the same release, perhaps damaged, perhaps in use
mv -T "$new" "$final"
sync  # a power cut must not leave the link to a program that is not on disk
ln -sfn "$2/raftctl" "$1/.link-$$"
mv -T "$1/.link-$$" "$1/raftctl"
sync
"""
_TRY: Final = program_source("try_release")
_PRUNE: Final = program_source("prune_releases")


def release(target: Target) -> str:
    """Return the installation's directory name: raftctl's version and a hash of its files."""
    return target.release if isinstance(target, Bundle) else f"{raftctl.__version__}-{_digest(target)}"


def require_closed(machine: Host, directory: str = DIRECTORY) -> None:
    """Raise HostError if another user could have put a program into `directory`: root would run it."""
    script = f'[ ! -e "$1" ] || find -H "$1" {OPEN_TO_OTHERS}'
    if directory.encode() in machine.run(["sh", "-c", script, "sh", directory], timeout=COMMAND_SECONDS).stdout:
        hint = "check what is in it; then give it to root, with mode 755"
        raise HostError(f"{machine.name}: other users can write to {directory}", hint=hint)


def start_error(machine: Host, target: Target, path: str) -> str:
    """Start the release in the host's directory `path`. Return why that fails, "" if it works. Raises HostError."""
    python = f"{path}/{BUNDLE_PYTHON}" if isinstance(target, Bundle) else target.program
    done = machine.run([python, "-I", "-S", "-c", _TRY, path], timeout=COMMAND_SECONDS, check=False)
    return (done.last_error or f"exit status {done.status}") if done.status else ""


def prepare(machine: Host, target: Target, *, directory: str = DIRECTORY) -> str:
    """Put the release into a temporary directory of the host, start it, and return its path. Raises HostError."""
    if isinstance(target, Bundle):
        source = target.path or bundle.own_archive()
    else:
        with _PACKING:  # hosts are set up in parallel, and most of them need the same archive
            source = _pack(target)
    path = scratch.stage(machine, release(target), source, near=directory)
    if path not in _STARTED:
        if isinstance(source, str) and release(target).encode() not in _manifest(machine, path):
            what = f"{machine.name}: its package of raftctl was replaced while this command ran"
            raise HostError(what, hint="run the same command again")
        if problem := start_error(machine, target, path):
            raise bundle.does_not_start(machine, problem)
        _STARTED.add(path)
    return path


def _manifest(machine: Host, path: str) -> bytes:
    return machine.read_file(f"{path}/{bundle.MANIFEST}") or b""


def install(machine: Host, target: Target, *, directory: str = DIRECTORY) -> None:
    """Make this release the active one, if it starts on the host. Raises HostError.

    The release before it stays, and so does each one that a process runs from. The others are deleted."""
    staged = prepare(machine, target, directory=directory)
    machine.run(["sh", "-c", 'umask 022; mkdir -p "$1"', "sh", directory], timeout=COMMAND_SECONDS)
    require_closed(machine, directory)
    link = machine.run(["readlink", f"{directory}/raftctl"], timeout=COMMAND_SECONDS, check=False).stdout
    compiler = "" if isinstance(target, Bundle) else target.program
    machine.run(["sh", "-c", _INSTALL, "sh", directory, release(target), compiler, staged], timeout=INSTALL_SECONDS)
    before = Path(link.decode(errors="replace")).parent.name
    if before == release(target):  # a repair, which does not know the release before
        return
    with contextlib.suppress(HostError):  # the next upgrade tries again
        machine.run(python_command(machine.python, _PRUNE, directory, before), timeout=COMMAND_SECONDS)


def remove(machine: Host, *, directory: str = DIRECTORY) -> None:
    """Delete all releases, but no temporary directory: scripts may still need its Python. Raises HostError."""
    script = '[ -d "$1" ] || exit 0; find -H "$1" -mindepth 1 -maxdepth 1 ! -name "$2*" -exec rm -rf {} +'
    machine.run(["sh", "-c", script, "sh", directory, scratch.PREFIX], timeout=COMMAND_SECONDS)
    machine.run(["rmdir", directory], timeout=COMMAND_SECONDS, check=False)


@functools.cache
def _digest(target: TargetPython) -> str:
    digest = hashlib.sha256(f"{target.python} {target.machine} {target.libc} {target.program}".encode())
    for path in _own_files():
        digest.update(f"{path.name}\0".encode() + path.read_bytes())
    digest.update("\n".join(wheels.local_versions(target)).encode())  # other versions come from LOCK, an own file
    return digest.hexdigest()[:12]


@functools.cache
def _pack(target: TargetPython) -> scratch.Archive:
    root = Path(raftctl.__file__).parent
    files = [(f"raftctl/{path.relative_to(root)}", path) for path in _own_files()] + wheels.files_for(target)
    in_lib = [(f"lib/{name}", path.resolve()) for name, path in files]
    return bundle.pack([*in_lib, ("raftctl", _program(target.program))])


def _program(python: str) -> bytes:
    """Return the shell script that starts raftctl.

    The script uses environment variables, not options, so that Python processes started by raftctl inherit them."""
    script = f"""#!/bin/sh
export PYTHONPATH="$(dirname "$(readlink -f "$0")")/lib" PYTHONSAFEPATH=1 PYTHONNOUSERSITE=1
exec {shlex.quote(python)} -m raftctl "$@"
"""
    return script.encode()


@functools.cache
def _own_files() -> tuple[Path, ...]:
    """Return the files of raftctl's own package that hosts need."""
    root = Path(raftctl.__file__).parent
    left_out = {root / name for name in _NOT_ON_HOSTS}
    return tuple(
        sorted(
            path
            for path in root.rglob("*")
            if presence.is_file(path) and "__pycache__" not in path.parts and left_out.isdisjoint({path, *path.parents})
        )
    )
