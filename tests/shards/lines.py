"""Which lines of raftctl a shard executes, and which lines no shard did."""

from __future__ import annotations

import collections
import contextlib
import re
import sysconfig
import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path

import coverage

from tests.shards import tracer

# These run without the project's libraries, and so without coverage.py.
NOT_MEASURED = ("hosts/programs/*", "hosts/hook_process.py", "sandbox/supervisor.py", "share/*")
_WHOLE_RECORD = re.compile(r"(?P<file>[^\t]+)\t(?P<lines>[0-9 ]*);")  # a kill can cut a write short
_HOOK = (
    f"import os; {tracer.LINES_VARIABLE!r} in os.environ and "
    f"exec(compile(open({tracer.__file__!r}).read() + 'install()', {tracer.__file__!r}, 'exec'), {{}})\n"
)


@contextlib.contextmanager
def measuring(project: Path, target: Path) -> Iterator[dict[str, str]]:
    """Yield the environment variables that make this Python's processes record their lines. `target` gets them all."""
    hook = Path(sysconfig.get_path("purelib"), "raftctl_shards.pth")
    if not hook.exists() or hook.read_text() != _HOOK:  # every Python that starts meanwhile reads it
        hook.write_text(_HOOK)
    with tempfile.NamedTemporaryFile("r", prefix="raftctl-lines-") as appended:
        Path(appended.name).chmod(0o622)  # some processes run as mysqld's user
        yield {tracer.LINES_VARIABLE: appended.name, tracer.PACKAGE_VARIABLE: str(project / "raftctl")}
        executed: dict[str, set[int]] = collections.defaultdict(set)
        for record in filter(None, map(_WHOLE_RECORD.match, set(appended))):
            executed[str(Path(record["file"]).relative_to(project))].update(map(int, record["lines"].split()))
    data = coverage.CoverageData(target)  # with relative paths: hosted CI reads it on another machine
    data.erase()
    data.add_lines(executed)
    data.close()


def missing(project: Path, recorded: Iterable[Path]) -> dict[Path, tuple[int, int, str]]:
    """Return, by source file, the number of statements and of those that no run executed, and the latter's lines."""
    together = coverage.Coverage(data_file=None, config_file=False)
    together.exclude(r"^\s*assert_never\(")
    for path in recorded:
        data = coverage.CoverageData(path)
        data.read()
        together.get_data().add_lines({str(project / file): data.lines(file) or () for file in data.measured_files()})
        data.close()
    package = project / "raftctl"
    left_out = {path for pattern in NOT_MEASURED for path in package.glob(pattern)}
    found = {}
    for path in sorted(set(package.rglob("*.py")) - left_out):
        _, statements, _, missed, text = together.analysis2(str(path))
        found[path.relative_to(project)] = (len(statements), len(missed), text)
    return found


def package_of(file: Path) -> str:
    return "/".join(file.parent.parts[:2])
