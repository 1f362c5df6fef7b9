"""Read what `record` has written about each release."""

from __future__ import annotations

import json
import lzma
import shutil
from pathlib import Path

from tests.compatibility.record import PLACE
from tests.support.releases import RELEASES

VERSIONS = sorted(path.name for path in RELEASES.iterdir())


def lines(version: str, name: str) -> set[str]:
    return set(lzma.decompress((RELEASES / version / f"{name}.txt.xz").read_bytes()).decode().splitlines())


def starting(word: str, among: set[str]) -> set[str]:
    """The lines that begin with `word`, without it."""
    return {line.removeprefix(f"{word} ") for line in among if line.startswith(f"{word} ")}


def number(word: str, among: set[str]) -> int:
    (text,) = starting(word, among)
    return int(text)


def unpack_files(version: str, directory: Path) -> Path:
    """Put the release's sandbox into `directory`, as if it had been created there."""
    shutil.unpack_archive(RELEASES / version / "files.tar.xz", directory)
    for path in (*directory.rglob("*.json"), *directory.rglob("*.yaml")):
        path.write_bytes(path.read_bytes().replace(PLACE, bytes(directory)))
    for path in directory.glob("*/state/mysqld.json"):
        Path(json.loads(path.read_bytes())["datadir"]).mkdir(parents=True)  # MySQL's data is not recorded
    return directory


def lost(before: set[str], now: set[str]) -> set[str]:
    """The facts that no longer hold. A field may stop being required, and may come to accept any type."""
    return {
        line
        for line in before - now
        if not line.endswith(" is required") and f"{line.rpartition(' is ')[0]} is any" not in now
    }


def newly_required(before: set[str], now: set[str]) -> set[str]:
    """What is required now, but could be left out before. Parts of something new do not count."""
    known = {line.rpartition(" is ")[0] or line for line in before}
    names = {line.removesuffix(" is required") for line in now - before if line.endswith(" is required")}
    return {name for name in names if _owner(name) in known}


def _owner(name: str) -> str:
    kind, _, rest = name.partition(" ")
    if kind in ("flag", "argument"):
        return f"command {rest.removesuffix(' VALUE').rpartition(' ')[0]}"
    return name.rpartition(".")[0]
