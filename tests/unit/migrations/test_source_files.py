"""Findings about a source pass between the files and reports of 1.4.0 and 1.5.0 and today's, and then into the log."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.codec import pack, unpack
from raftctl.cluster.rules.sources import findings_of
from raftctl.cluster.source_findings import Compared, SourceFindings, Stamp
from raftctl.cluster.state import CLUSTER_VERSION
from raftctl.reports.facts import MemberReport
from tests.support.builders.finding_members import CHANNEL, SOURCE, Members
from tests.support.builders.planner_builders import a_report, a_state
from tests.support.releases import Release

FILES = ["source-comparisons.json", "source-histories.json"]
FOUND = SourceFindings("lost", Stamp("uuid:7", 1), Compared(2, ("shop.t",), ("shop.u",)))
HISTORY = replace(FOUND, compared=Compared())
RISE = c.RaiseVersion(version=CLUSTER_VERSION, program="test")

_PRELUDE = f"""
import sys
from pathlib import Path
from raftctl.cluster.codec import pack, unpack
from raftctl.cluster.facts import MemberReport
from raftctl.cluster.source_findings import Compared, SourceHistory, Stamp
from raftctl.controller.watchers.source_history import FILE
from raftctl.controller.watchers.sources import COMPARISONS
directory, given = Path(sys.argv[1]), sys.stdin.buffer.read()
histories = FILE.kind({{{CHANNEL!r}: SourceHistory("lost", Stamp("uuid:7", 1))}})
comparisons = COMPARISONS.kind({{{CHANNEL!r}: Compared(2, ("shop.t",), ("shop.u",))}})
"""
WRITE = "FILE.save(directory, histories); COMPARISONS.save(directory, comparisons)"
READ = "sys.stdout.buffer.write(pack((FILE.load(directory), COMPARISONS.load(directory)) == (histories, comparisons)))"
PASS_ON = "sys.stdout.buffer.write(pack(unpack(given, MemberReport)))"

Old = Callable[..., bytes]


@pytest.fixture(scope="module", params=["1.4.0", "1.5.0"])
def old(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Old:
    """Run a statement with the release's own code."""
    release = Release(request.param, tmp_path_factory.mktemp("release"))

    def run(statement: str, directory: Path, given: bytes = b"") -> bytes:
        directory.mkdir(exist_ok=True)
        command = [sys.executable, "-c", _PRELUDE + statement, str(directory)]
        return subprocess.check_output(command, env=release.environment, cwd=directory, input=given, timeout=240)

    return run


async def test_the_files_hold_until_the_log_has_their_findings(old: Old, tmp_path: Path) -> None:
    old(WRITE, tmp_path / "db1")
    members = Members(tmp_path, version=5)
    await members.start("db1").check()
    assert (members.files("db1"), members.log.entries) == (FILES, [])

    await members.log.propose(RISE)
    members.has_leader = False
    await members.start("db1").check()
    assert (members.start("db1").known(CHANNEL), members.files("db1")) == (FOUND, FILES)

    members.has_leader = True
    await members.start("db1").check()
    assert (findings_of(members.log.state, CHANNEL), members.files("db1")) == (FOUND, [])


async def test_a_member_that_has_not_caught_up_with_the_log_forgets_nothing(old: Old, tmp_path: Path) -> None:
    old(WRITE, tmp_path / "db1")
    members = Members(tmp_path, version=5)
    await members.log.propose(c.RemoveSource(name=SOURCE.name))  # like a state from before the source
    await members.start("db1", confirmed=False).check()
    assert msgspec.msgpack.decode(old(READ, tmp_path / "db1")) is True


async def test_the_old_release_reads_what_is_found_before_the_rise(old: Old, tmp_path: Path) -> None:
    members = Members(tmp_path, version=5)
    finder = members.start("db1")
    finder.learn(CHANNEL, HISTORY)
    assert await finder.keep_compared(CHANNEL, FOUND.compared)
    await finder.check()
    assert (msgspec.msgpack.decode(old(READ, tmp_path / "db1")), members.log.entries) == (True, [])


async def test_a_changed_history_passes_through_the_report_of_an_old_peer(old: Old, tmp_path: Path) -> None:
    members = Members(tmp_path, version=5)
    finder, hearer = members.start("db1"), members.start("db3")
    finder.learn(CHANNEL, FOUND)
    sent = a_report("db1", state=a_state(), source_histories=finder.report)
    hearer.heard(unpack(old(PASS_ON, tmp_path / "db2", pack(sent)), MemberReport))
    await hearer.check()
    assert members.start("db3").known(CHANNEL) == HISTORY


async def test_a_finding_about_a_source_that_is_gone_leaves_no_file(old: Old, tmp_path: Path) -> None:
    old(WRITE, tmp_path / "db1")
    members = Members(tmp_path, version=5)
    await members.log.propose(c.RemoveSource(name=SOURCE.name))
    await members.log.propose(RISE)
    await members.start("db1").check()
    assert (members.files("db1"), members.log.state.findings) == ([], {})
