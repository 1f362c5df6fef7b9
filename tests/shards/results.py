"""The last result of each shard. They are in .shards/, which neither git nor a release touches."""

from __future__ import annotations

import dataclasses
import json
from pathlib import Path
from xml.etree import ElementTree as ET

from tests.shards.digest import digest_of
from tests.shards.table import Shard


@dataclasses.dataclass(frozen=True)
class Result:
    """`problems`: each test that failed or was skipped, and whatever else went wrong."""

    digest: str
    seconds: int
    tests: int
    problems: list[str]

    @property
    def has_passed(self) -> bool:
        return self.tests > 0 and not self.problems


def path_of(shard: Shard, project: Path, suffix: str) -> Path:
    return project / ".shards" / f"{shard.number}.{suffix}"


def record(shard: Shard, project: Path, result: Result) -> None:
    path = path_of(shard, project, "json")
    path.parent.mkdir(exist_ok=True)
    path.write_text(json.dumps(dataclasses.asdict(result), indent=1) + "\n")


def last_result(shard: Shard, project: Path) -> Result | None:
    try:
        return Result(**json.loads(path_of(shard, project, "json").read_text()))
    except FileNotFoundError, ValueError, TypeError:  # the last two: its run was cut short, or had another format
        return None


def has_passed_on_this_code(shard: Shard, project: Path) -> bool:
    result = last_result(shard, project)
    return result is not None and result.has_passed and result.digest == digest_of(shard, project)


def describe(shard: Shard, project: Path) -> str:
    result = last_result(shard, project)
    if result is None:
        return "not run"
    outcome = "passed" if result.has_passed else "FAILED"
    code = "" if result.digest == digest_of(shard, project) else " on other code"
    return f"{outcome}{code}, {result.tests} tests in {result.seconds / 60:.0f} min"


def read_report(path: Path) -> tuple[int, list[str]]:
    """Return the number of tests in pytest's JUnit report, and those that did not pass. A skipped test did not."""
    cases = list(ET.parse(path).iter("testcase"))
    problems = [
        f"{outcome.tag}: {case.get('classname')} {case.get('name')}: {outcome.get('message', '')[:200]!r}"
        for case in cases
        for outcome in case
        if outcome.tag in ("failure", "error", "skipped")
    ]
    return len(cases), problems
