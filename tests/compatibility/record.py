"""Add a release to the compatibility tests: `make add-release COMMIT=v1.2.0`. Starts a sandbox of that release.

It writes to releases/VERSION/:

    source.tar.xz   the program and the playbooks
    surface.txt.xz  commands, flags, JSON fields, routes, metrics, keys and variables (see `describe`)
    schema.txt.xz   the encoding of all that is stored or sent
    answers.txt.xz  what a real cluster answered (see `tour`)
    files.tar.xz    that cluster's files without MySQL's data, and the state that the release read from each log.
                    Its keys and passwords belong to a sandbox that no longer exists.

Only programs for the last release must keep working, so this deletes the surface and the answers of the others."""

from __future__ import annotations

import io
import lzma
import re
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Iterable
from pathlib import Path

from tests.compatibility.tour import Tour
from tests.support.releases import RELEASES, Release

PLACE = b"/SANDBOX"  # stands for the sandbox's directory in text files
_KEPT = (
    *("sandbox.json", "inventory.yaml", "*.msgpack", ".raftctl/*/*"),
    *("*/controller.yaml", "*/secrets.json", "*/tls/*", "*/state/**/*", "*/log-state.json"),
)


def record(commit: str) -> Path:
    version = _store_source(commit)
    target = RELEASES / version
    with tempfile.TemporaryDirectory(prefix="release-") as temporary:
        release, sandbox = Release(version, Path(temporary)), Path(temporary).resolve() / "s"
        tour = Tour(release.attempt, sandbox)
        try:
            tour.take()
        finally:
            release.attempt("sandbox", "down", str(sandbox))
        script = [sys.executable, str(Path(__file__).with_name("describe.py")), str(sandbox)]
        subprocess.run(script, env=release.environment, cwd=release.tree, check=True, timeout=300)
        for config in sandbox.glob("*/controller.yaml"):
            state = release.run("controller", "log-state", "--config", str(config))
            config.with_name("log-state.json").write_text(state)
        _store_files(sandbox, target / "files.tar.xz")
        for name in ("surface", "schema"):
            _store_lines((sandbox / f"{name}.txt").read_text().splitlines(), target / f"{name}.txt.xz")
    _store_lines(tour.seen, target / "answers.txt.xz")
    for path in (*RELEASES.glob("*/surface.txt.xz"), *RELEASES.glob("*/answers.txt.xz")):
        if path.parent != target:
            path.unlink()
    return target


def _store_lines(lines: Iterable[str], target: Path) -> None:
    target.write_bytes(lzma.compress("".join(f"{line}\n" for line in sorted(lines)).encode()))


def _git(*arguments: str) -> bytes:
    return subprocess.run(["git", *arguments], cwd=RELEASES.parents[2], stdout=subprocess.PIPE, check=True).stdout


def _store_source(commit: str) -> str:
    """Return the commit's version. A version that is recorded with other source is refused."""
    (version,) = re.findall(r'__version__ = "(.+)"', _git("show", f"{commit}:raftctl/__init__.py").decode())
    source, path = _git("archive", commit, "raftctl", "playbooks"), RELEASES / version / "source.tar.xz"
    if not path.exists():
        path.parent.mkdir(exist_ok=True)
        path.write_bytes(lzma.compress(source))
    elif lzma.decompress(path.read_bytes()) != source:
        sys.exit(f"{path} is from another commit. If {version} is not published yet, remove {path.parent} first")
    return version


def _store_files(sandbox: Path, target: Path) -> None:
    paths = sorted({path for pattern in _KEPT for path in sandbox.glob(pattern) if path.is_file()})
    with tarfile.open(target, "w:xz") as archive:
        for path in paths:
            data = path.read_bytes()
            if path.suffix in (".json", ".yaml") and path.name != "log-state.json":  # which must equal the log
                data = data.replace(bytes(sandbox), PLACE)
            entry = tarfile.TarInfo(str(path.relative_to(sandbox)))
            entry.size, entry.mode = len(data), path.stat().st_mode & 0o777
            archive.addfile(entry, io.BytesIO(data))


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("name one commit or tag: make add-release COMMIT=v1.2.0")
    print(f'recorded {record(sys.argv[1])}: go on with "Make a release" in CONTRIBUTING.md')
