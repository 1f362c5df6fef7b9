"""The command line says when it meets a controller that is older than the previous release."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from msgspec.structs import replace

from raftctl import __version__
from raftctl.cluster.codec import to_json
from raftctl.reports.facts import MemberReport
from raftctl.status.build import build_status
from raftctl.status.model import Health, IssueCode
from raftctl.status.releases import is_too_old
from tests.compatibility.recorded import VERSIONS
from tests.support.builders.member_facts import healthy
from tests.support.releases import Release

*OLDER, PREVIOUS = (version for version in VERSIONS if version != __version__)


def test_only_the_previous_release_is_a_peer() -> None:
    others = [PREVIOUS, __version__, f"{__version__}.dev1", "99.0.0", ""]
    assert [version for version in (*OLDER, *others) if is_too_old(version)] == OLDER


def test_an_older_controller_is_a_problem_that_does_not_hold_up_its_upgrade() -> None:
    answers = healthy()
    answers["db3"] = replace(answers["db3"], version=OLDER[-1])
    status = build_status(members={}, answers=answers)
    assert (status.health, [issue.code for issue in status.issues]) == (Health.DEGRADED, [IssueCode.CONTROLLER_TOO_OLD])
    assert status.availability_issues == ()


def test_the_previous_release_does_not_take_this_one_for_older(tmp_path: Path) -> None:
    """It concludes that from fields of a report which this release need not set."""
    code = (
        "from raftctl.cluster import codec, facts, peer_releases as peer;"
        "report = codec.from_json(input(), facts.MemberReport);"
        "print(peer.accepts_long_names(report), peer.knows_harmless_transactions(report))"
    )
    report, environment = to_json(MemberReport("w1", 1, 1, 1)), Release("1.5.0", tmp_path).environment
    said = subprocess.check_output([sys.executable, "-c", code], input=report, env=environment, cwd=tmp_path)
    assert said.split() == [b"True", b"True"]
