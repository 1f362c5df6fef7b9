"""Run one shard, on a machine that `.ci/shard` has prepared, and record its result."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping
from pathlib import Path

from tests.shards import lines, results
from tests.shards.digest import digest_of
from tests.shards.table import Shard, files_of

# Such variables choose tests, seeds or a MySQL, or rewrite the expected results.
_CHOICES = ("PYTEST_", "RAFT_", "RAFTCTL_")
_PLACES = ("RAFTCTL_CACHE",)


def run(shard: Shard, project: Path, workers: int | None = None) -> results.Result:
    started, digest = time.monotonic(), digest_of(shard, project)
    results.record(shard, project, results.Result(digest, 0, 0, ["the run has not ended"]))
    environment = {
        name: value for name, value in os.environ.items() if name in _PLACES or not name.startswith(_CHOICES)
    }
    problems = [
        f"failure: make {target}"
        for target in shard.targets
        if subprocess.run(["make", target], cwd=project, env=environment, check=False).returncode != 0
    ]
    with lines.measuring(project, results.path_of(shard, project, "coverage")) as variables:
        tests, not_passed = _run_tests(shard, project, workers or shard.workers, environment | variables)
    problems += not_passed
    if digest_of(shard, project) != digest:
        problems.append("the code changed during the run")
    result = results.Result(digest, round(time.monotonic() - started), tests, problems)
    results.record(shard, project, result)
    return result


def _run_tests(shard: Shard, project: Path, workers: int, environment: Mapping[str, str]) -> tuple[int, list[str]]:
    with tempfile.TemporaryDirectory() as directory:
        report = Path(directory, "report.xml")
        options = ["-v", "-n", str(workers), "--dist", "loadgroup", "--no-loadscope-reorder", f"--junitxml={report}"]
        command = [sys.executable, "-m", "pytest", *options, *map(str, files_of(shard, project))]
        status = subprocess.run(command, cwd=project, env=environment, check=False).returncode
        tests, problems = results.read_report(report) if report.exists() else (0, [])
    return tests, problems or ([f"pytest ended with {status}"] if status else [])
