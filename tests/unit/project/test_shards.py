"""The shards hold every test, and a recorded pass means that all of a shard's tests passed on this code."""

from __future__ import annotations

import fnmatch
import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from tests.shards import digest, lines, results, run, tracer
from tests.shards.table import PROJECT, SHARDS, Shard, all_test_files, files_of, shard_of
from tests.support.waiting import wait_until

FIRST = SHARDS[0]
LOGIC = Shard(FIRST.number, "a shard without targets", FIRST.patterns, workers=0)
SMALL_PROJECT = {
    ".gitignore": ".shards/\n__pycache__/\n.pytest_cache/\n",
    "raftctl/__init__.py": "",
    "raftctl/daemon.py": "import time\ndef serve():\n    time.sleep(60)\ndef unused():\n    return 1\n",
    ".ci/run": "",
    ".ci/shard": "",
    "docs/guide.md": "",
    "docs/other.md": "",
    "tests/durations.tsv": "",
    "tests/conftest.py": "",
    "tests/support/imported.py": "COMMAND = 'python -m tests.support.started'\nPAGE = 'docs/guide.md'\n",
    "tests/support/started.py": "",
    "tests/support/unused.py": "",
    "tests/support/data.txt": "",
    "tests/unit/test_one.py": "def test_one():\n    pass\ndef helper():\n    from tests.support import imported\n",
    "tests/e2e/test_other.py": "",
}


def test_every_test_file_is_in_exactly_one_shard() -> None:
    files = all_test_files()
    assert Path(__file__).resolve().relative_to(PROJECT) in files
    assert sorted(file for shard in SHARDS for file in files_of(shard)) == files


def test_pytest_looks_for_tests_only_where_the_shards_do(pytestconfig: pytest.Config) -> None:
    looks = pytestconfig.getini("testpaths"), pytestconfig.getini("python_files")
    assert looks == (["tests"], ["test_*.py", "*_test.py"])


def test_every_pattern_gives_its_shard_a_file() -> None:
    for shard in SHARDS:
        names = [file.relative_to("tests").as_posix() for file in files_of(shard)]
        assert [pattern for pattern in shard.patterns if not fnmatch.filter(names, pattern)] == []
    assert [shard.number for shard in SHARDS] == list(range(1, len(SHARDS) + 1))


def test_a_file_in_a_new_directory_has_no_shard() -> None:
    assert shard_of(Path("tests/new/test_it.py")) is None


def test_hosted_ci_runs_every_shard_before_it_builds_a_release() -> None:
    command = [sys.executable, "-S", "-m", "tests.shards", "numbers"]  # the workflow has no libraries yet
    numbers = subprocess.run(command, cwd=PROJECT, capture_output=True, text=True, timeout=60, check=True).stdout
    assert json.loads(numbers) == [shard.number for shard in SHARDS]
    jobs = yaml.safe_load((PROJECT / ".github/workflows/shards.yml").read_text())["jobs"]
    assert jobs["shard"]["strategy"]["matrix"] == {"shard": "${{ fromJSON(needs.list.outputs.shards) }}"}
    assert jobs["release"]["needs"] == "shard"


@pytest.fixture
def project(tmp_path: Path) -> Path:
    for name, text in SMALL_PROJECT.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    subprocess.run(["git", "init", "--quiet"], cwd=tmp_path, check=True, timeout=30)
    return tmp_path


@pytest.mark.parametrize("name", SMALL_PROJECT)
def test_a_pass_counts_until_something_changes_that_its_tests_depend_on(project: Path, name: str) -> None:
    unrelated = {"docs/other.md", "tests/durations.tsv", "tests/support/unused.py", "tests/e2e/test_other.py"}
    unrelated.add(".ci/run")
    results.record(LOGIC, project, results.Result(digest.digest_of(LOGIC, project), 1, 1, []))
    assert results.has_passed_on_this_code(LOGIC, project)
    (project / name).write_text(SMALL_PROJECT[name] + "# changed\n")
    assert results.has_passed_on_this_code(LOGIC, project) == (name in unrelated)


def test_the_pages_whose_commands_a_shard_runs_are_among_its_dependencies() -> None:
    shard = shard_of(Path("tests/e2e/backups/test_backup_commands.py"))
    depends_on = set(map(str, digest.dependencies(shard, PROJECT)))
    assert {"docs/operate/backups.md", "tests/e2e/conftest.py"} <= depends_on
    assert not {"CHANGELOG.md", "docs/understand/performance.json", "docs/pictures/web.png"} & depends_on


@pytest.mark.parametrize(
    ("body", "passes"),
    [
        ("pass", True),
        ("assert False", False),
        ("__import__('pytest').skip('no such program')", False),
        ("open('raftctl/__init__.py', 'w').write('# changed')", False),
    ],
)
def test_a_shard_passes_only_if_every_test_ran_and_passed(project: Path, monkeypatch, body: str, passes: bool) -> None:
    monkeypatch.setenv("PYTEST_ADDOPTS", "-k test_one")
    (project / "tests/unit/test_two.py").write_text(f"def test_two():\n    {body}\n")
    result = run.run(LOGIC, project)
    assert (result.tests, result.has_passed, results.has_passed_on_this_code(LOGIC, project)) == (2, passes, passes)


def test_a_shard_without_tests_has_not_passed() -> None:
    assert not results.Result("digest", 1, 0, []).has_passed


def test_the_lines_of_a_process_that_is_killed_are_recorded(project: Path) -> None:
    recorded = project / "recorded"
    with lines.measuring(project, recorded) as variables:
        command = [sys.executable, "-c", "import raftctl.daemon; raftctl.daemon.serve()"]
        with subprocess.Popen(command, cwd=project, env=os.environ | variables) as daemon:
            try:
                appended = Path(variables[tracer.LINES_VARIABLE])
                wait_until(lambda: re.search(r"daemon.py\t.*3", appended.read_text()), what="it serves", timeout=50)
            finally:
                daemon.kill()
        with appended.open("a") as cut_short:
            cut_short.write(f"\n{project}/raftctl/daemon.py\t;\n{project}/raftctl/daemon.py\t5")
    assert lines.missing(project, [recorded])[Path("raftctl/daemon.py")] == (5, 1, "5")


FORKS = """
import coverage, os, subprocess, threading
collector = coverage.Coverage.current()._collector
for lock in (collector.data_lock, collector.tracers[0].lock):
    holder = threading.Thread(target=lock.acquire)
    holder.start()
    holder.join()
os._exit(subprocess.call(["true"], preexec_fn=lambda: None))  # an orderly exit would need the locks
"""


def test_a_measured_process_can_fork_while_another_thread_has_the_locks_of_coverage(project: Path) -> None:
    """As a backup job does, which starts restic beside the thread that reports to the controller."""
    (project / "raftctl/forks.py").write_text(FORKS)
    with lines.measuring(project, project / "recorded") as variables:
        command = ["timeout", "--signal=KILL", "60", sys.executable, "-c", "import raftctl.forks"]
        assert subprocess.run(command, cwd=project, env=os.environ | variables, check=False).returncode == 0
