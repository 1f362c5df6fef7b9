"""Find restic on this machine, or fetch it into the cache. As a program, this prints its path."""

from __future__ import annotations

import shutil
import sys
import tempfile
from pathlib import Path

from raftctl.bootstrap.backups import RESTIC_MIN
from raftctl.errors import HostError
from raftctl.member_files.backup import restic_version
from raftctl.sandbox.apt import AptSource, PrivateApt, Progress, ignore_progress, sources
from raftctl.sandbox.distribution import locked_cache, output_of

_HINT = "install restic 0.14 or later, and run this again"


def find_or_fetch_restic(progress: Progress = ignore_progress) -> str:
    """Return the absolute path of restic 0.14 or later. One on PATH is preferred. Raises HostError."""
    if (installed := shutil.which("restic")) and _is_suitable(Path(installed)):
        return str(Path(installed).absolute())
    with locked_cache("restic", progress) as cache:
        program = cache.absolute() / "restic"
        if not _is_suitable(program):
            _fetch(program, progress)
    return str(program)


def _is_suitable(program: Path) -> bool:
    return restic_version(output_of([str(program), "version"])) >= RESTIC_MIN


def _fetch(program: Path, progress: Progress) -> None:
    """restic needs only a C library, so a later distribution's usually runs here. If not, take this machine's own."""
    if shutil.which("apt-get") is None or shutil.which("dpkg") is None:
        raise HostError("no suitable restic is on PATH, and there is no apt here to fetch one", hint=_HINT)
    failures = []
    for source in dict.fromkeys([*sources(), AptSource("this machine's apt sources")]):
        with tempfile.TemporaryDirectory(prefix="apt-", dir=program.parent) as work:
            try:
                _unpacked(source, Path(work), progress).replace(program)
            except HostError as error:
                failures.append(error)
            else:
                return
    raise HostError("no suitable restic is on PATH, and none can be fetched", causes=failures, hint=_HINT)


def _unpacked(source: AptSource, work: Path, progress: Progress) -> Path:
    apt, program = PrivateApt(work, source), work / "root/usr/bin/restic"
    progress(f"looking for restic in {source.name}", None)
    apt.update()
    if packages := [package for package in apt.resolve(["restic"]) if package.name == "restic"]:
        apt.download(packages, lambda done: progress("downloading restic", done))
        apt.unpack(work / "root", lambda _: None)
    if not _is_suitable(program):
        raise HostError(f"apt finds none in {source.name} that is new enough and runs here")
    return program


if __name__ == "__main__":
    try:
        sys.stdout.write(f"{find_or_fetch_restic()}\n")
    except HostError as failure:
        sys.exit(f"{failure}; {failure.hint}")
