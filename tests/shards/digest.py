"""A digest of all that a shard's tests depend on. A result counts only while this stays the same.

Every file of the project counts, with two exceptions. A Python file below tests/, the manual's pages, pictures and
samples, and `.ci/run`, which no shard starts, count only if the shard's tests import or name them, directly or through
others. And no test depends on `_IRRELEVANT`."""

from __future__ import annotations

import ast
import functools
import hashlib
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

from tests.shards.table import Shard, files_of

_IRRELEVANT = {Path("tests/durations.tsv")}  # it only orders the tests
_CI_SCRIPT = ".ci/run"
_FIGURES = (".json", ".svg", ".png")
_MODULE = re.compile(r"\btests(?:\.\w+)+")


def digest_of(shard: Shard, project: Path) -> str:
    digest = hashlib.sha256()
    for file in dependencies(shard, project):
        path = project / file
        content = bytes(path.readlink()) if path.is_symlink() else path.read_bytes()
        digest.update(b"%s\0%s" % (bytes(file), hashlib.sha256(content).digest()))
    return digest.hexdigest()


def dependencies(shard: Shard, project: Path) -> list[Path]:
    files = _project_files(project) - _IRRELEVANT
    if shard.reads_everything:
        return sorted(files)
    optional = set(filter(_counts_only_if_used, files))
    own = files_of(shard, project)
    used: set[Path] = set()
    waiting = {*own, *(directory / "conftest.py" for file in own for directory in file.parents)} & optional
    while waiting:
        used.add(file := waiting.pop())
        if file.suffix == ".py":
            waiting |= _used_by((project / file).read_text(), optional) - used
    return sorted(files - optional | used)


def _project_files(project: Path) -> set[Path]:
    """Return what git tracks or would track."""
    # Shards run as root, often in another user's checkout.
    command = ["git", "-c", f"safe.directory={project}", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    listed = subprocess.run(command, cwd=project, stdout=subprocess.PIPE, text=True, timeout=60, check=True).stdout
    files = {Path(name) for name in listed.split("\0") if name}
    return {file for file in files if (project / file).is_file() or (project / file).is_symlink()}


def _counts_only_if_used(file: Path) -> bool:
    is_figure = file.parts[0] == "docs" and file.suffix in _FIGURES
    is_test_code = file.parts[0] == "tests" and file.suffix == ".py"
    return is_figure or is_test_code or file.suffix == ".md" or file == Path(_CI_SCRIPT)


def _used_by(source: str, candidates: set[Path]) -> set[Path]:
    endings = _names_in(source)
    return {file for file in candidates if f"/{file}".endswith(endings)}


@functools.cache
def _names_in(source: str) -> tuple[str, ...]:
    """Return how the paths end of the files that this source may import, run or read."""
    return tuple(f"/{name.lstrip('/')}" for node in ast.walk(ast.parse(source)) for name in _names_at(node))


def _names_at(node: ast.AST) -> Iterator[str]:
    modules = []
    match node:
        case ast.Import(names=names):
            modules = [alias.name for alias in names]
        case ast.ImportFrom(module=str(module), names=names):
            modules = [module, *(f"{module}.{alias.name}" for alias in names)]
        case ast.Constant(value=str(text)):
            modules = _MODULE.findall(text)  # as in `python -m`
            if text.endswith((".md", ".py", _CI_SCRIPT, *_FIGURES)):
                yield text
    for module in modules:
        path = module.replace(".", "/")
        yield from (f"{path}.py", f"{path}/__init__.py", f"{path}/__main__.py")
