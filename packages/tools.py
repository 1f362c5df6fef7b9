"""The programs that the build runs."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from raftctl.errors import HostError

ROOT: Final = Path(__file__).resolve().parents[1]
FILES: Final = ROOT / "packages" / "files"
_SECONDS: Final = 900.0
_SOURCES: Final = {
    "micromamba": "micromamba from conda-forge",
    "strip": "the package binutils",
    "aarch64-linux-gnu-strip": "the package binutils-aarch64-linux-gnu",
    "x86_64-linux-gnu-strip": "the package binutils-x86-64-linux-gnu",
    "dpkg-deb": "the package dpkg",
    "rpmbuild": "the package rpm (Debian, Ubuntu) or rpm-build (RHEL)",
    "tar": "the package tar",
}


def require(*programs: str) -> None:
    """Raises HostError, which names all that are missing."""
    if missing := [name for name in programs if not shutil.which(name)]:
        raise HostError(
            f"cannot build the packages: the PATH has no {', '.join(missing)}",
            hint=f"install {'; '.join(_SOURCES[name] for name in missing)}",
        )


def run(*command: str | Path, variables: Mapping[str, str] | None = None) -> str:
    """Return the output. Raises HostError."""
    environment = {**os.environ, **(variables or {})}
    try:
        done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=_SECONDS, check=False)
    except subprocess.TimeoutExpired:
        raise HostError(f"{command[0]} did not finish within {_SECONDS:g} s") from None
    if done.returncode:
        raise HostError(f"{command[0]} failed", causes=(done.stdout + done.stderr).strip().splitlines()[-10:])
    return done.stdout


def write(path: Path, content: str | bytes, *, mode: int = 0o644) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content.encode() if isinstance(content, str) else content)
    path.chmod(mode)


def files_in(directory: Path) -> list[Path]:
    return sorted(path for path in directory.rglob("*") if path.is_file() and not path.is_symlink())


def remove(directory: Path, *patterns: str) -> None:
    for pattern in patterns:
        for path in list(directory.glob(pattern)):
            if path.is_dir():
                shutil.rmtree(path)
            else:
                path.unlink()
