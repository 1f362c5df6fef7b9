"""How long each test takes, with its set-up. Every run appends to `MEASURED`; `KNOWN` decides the order of the tests.

As a program, this updates `KNOWN` from `MEASURED`, and prints the files that take longest."""

from __future__ import annotations

import collections
import re
from pathlib import Path

import pytest

PROJECT = Path(__file__).resolve().parents[2]
MEASURED = PROJECT / "build" / "durations.tsv"
KNOWN = PROJECT / "tests" / "durations.tsv"
KNOWN_SECONDS_MIN = 1.0
_RECORDED_SECONDS_MIN = 0.1


def read(path: Path) -> dict[str, float]:
    """Return the seconds by test. The last line for a test counts."""
    lines = path.read_text().splitlines() if path.exists() else []
    return {test: float(seconds) for seconds, _, test in (line.partition("\t") for line in lines)}


class Recorder:
    """A plugin for the process that gets all reports. A test that fails or is skipped leaves no time."""

    def __init__(self) -> None:
        self._seconds: dict[str, float] = collections.defaultdict(float)
        self._not_passed: set[str] = set()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        test = re.sub(r"@[\w-]+$", "", report.nodeid)  # pytest-xdist appends the queue
        self._seconds[test] += report.duration
        if not report.passed:
            self._not_passed.add(test)
        if report.when == "teardown" and test not in self._not_passed and self._seconds[test] >= _RECORDED_SECONDS_MIN:
            MEASURED.parent.mkdir(exist_ok=True)
            with MEASURED.open("a") as file:
                file.write(f"{self._seconds[test]:.1f}\t{test}\n")


def _exists(test: str) -> bool:
    file, *_, name = test.partition("[")[0].split("::")
    return (PROJECT / file).exists() and f"def {name}(" in (PROJECT / file).read_text()


def main() -> None:
    tests = {test: seconds for test, seconds in sorted((read(KNOWN) | read(MEASURED)).items()) if _exists(test)}
    KNOWN.write_text("".join(f"{took:.0f}\t{test}\n" for test, took in tests.items() if took >= KNOWN_SECONDS_MIN))
    files = collections.Counter()
    for test, seconds in tests.items():
        files[test.partition("::")[0]] += seconds
    for file, seconds in [*files.most_common(40), ("all", files.total())]:
        print(f"{seconds:6.0f} s  {file}")


if __name__ == "__main__":
    main()
