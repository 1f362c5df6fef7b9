"""Keep and print the logs of the clusters and servers of a failed test. tests/conftest.py has the hooks."""

from __future__ import annotations

import contextlib
import dataclasses
import functools
import re
import shutil
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

import pytest

from tests.support.program import run_program

KEPT = Path(__file__).resolve().parents[2] / "build" / "failed"
KEPT_BYTES = 1 << 20  # of each log
PRINTED_LINES, PRINTED_COLUMNS = 40, 300
CALL_SECONDS = 20.0

Readers = Mapping[str, Callable[[], str]]  # by the name of the log


@dataclasses.dataclass(frozen=True, eq=False)
class _Watched:
    readers: Callable[[], Readers]
    is_cluster: bool


_running: list[_Watched] = []
_of_removed: list[dict[str, str]] = []


@contextlib.contextmanager
def watched(readers: Callable[[], Readers], *, is_cluster: bool = True) -> Iterator[None]:
    """Have these logs in the report of each test that fails meanwhile.

    Leave this block before the logs are removed: if it ends with an exception, they are read at once."""
    _running.append(entry := _Watched(readers, is_cluster))
    try:
        yield
    except Exception, pytest.fail.Exception:
        _of_removed.append(_read(entry))
        raise
    finally:
        _running.remove(entry)


def running_clusters() -> int:
    return sum(entry.is_cluster for entry in _running)


def add_logs(report: pytest.TestReport) -> None:
    """If the test failed, store the logs in `KEPT`, and add the end of each to the report."""
    found = _of_removed.copy()
    _of_removed.clear()
    if not report.failed:
        return
    found += map(_read, _running)
    directory = KEPT / re.sub(r"[^\w.-]+", "-", f"{report.nodeid.rpartition('/')[2]:.200}-{report.when}")
    shutil.rmtree(directory, ignore_errors=True)
    if any(found):  # pytest prints this only when the whole run has ended
        directory.mkdir(parents=True)
        (directory / "failure").write_text(report.longreprtext, errors="replace")
    for number, logs in enumerate(found, start=1):
        for name, text in logs.items():
            path = directory / str(number) / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
            end = "\n".join(line[:PRINTED_COLUMNS] for line in text.splitlines()[-PRINTED_LINES:])
            # pytest does not print a section of a failure whose title has the word "teardown"
            report.sections.append((f"end of {path.relative_to(directory)}", end))
    if any(found):
        report.sections.append(("logs kept", str(directory)))


def _read(entry: _Watched) -> dict[str, str]:
    logs = {}
    for name, read in entry.readers().items():
        try:
            logs[name] = read()[-KEPT_BYTES:]
        except Exception as error:  # noqa: BLE001 (it must not hide the test's own failure)
            logs[name] = f"cannot be read: {error}"
    return {name: text for name, text in logs.items() if text}


def files_below(directory: Path) -> Readers:
    """The logs of local hosts or servers: each has its own directory in `directory`."""
    paths = sorted(directory.glob("*/log/*"))
    return {f"{path.parents[1].name}/{path.name}": functools.partial(_end_of, path) for path in paths}


def _end_of(path: Path) -> str:
    with path.open("rb") as file:
        file.seek(max(0, path.stat().st_size - KEPT_BYTES))
        return file.read().decode(errors="replace")


def commands(inventory: Path, *more: str) -> Readers:
    """What `status`, `history` and the `more` commands say. Each of `more` takes `-n`."""

    def output(*arguments: str) -> str:
        done = run_program("-i", str(inventory), "--timeout", "5s", "-o", "wide", *arguments, timeout=CALL_SECONDS)
        return done.stdout + done.stderr

    if not inventory.exists():
        return {}
    lists = {name: functools.partial(output, *name.split(), "-n", "5000") for name in ("history --steps", *more)}
    return {"status": functools.partial(output, "status"), **lists}


def watched_sandbox(directory: Path, *, in_containers: bool = False) -> contextlib.AbstractContextManager[None]:
    more = ("logs",) if in_containers else ()
    return watched(lambda: {**files_below(directory), **commands(directory / "inventory.yaml", *more)})
