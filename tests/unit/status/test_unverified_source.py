"""A source that the primary could not pin is followed, and `status` says so."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.cluster.state import CLUSTER_VERSION, OutsideSource, SourceLogin, SourceTLS
from raftctl.reports.observation import ReceiverState, SourceChannel
from raftctl.status.build import build_status
from raftctl.status.model import IssueCode
from tests.support.builders.member_facts import cluster_state, healthy, with_mysql


@pytest.mark.parametrize(
    ("login", "expected"),
    [
        ({}, [IssueCode.SOURCE_UNVERIFIED]),
        ({"authorities": "its CA"}, []),
        ({"tls": SourceTLS.VERIFY_CA}, []),
        ({"is_unverified": True}, []),
    ],
    ids=["no pin", "pinned", "pinned, as a member's status tells it", "the DBA's choice"],
)
def test_a_source_without_an_authority_is_reported(login, expected):
    source = OutsideSource("old", "0123abcd", SourceLogin("old", 3306, "move", **login))
    answers = healthy(state=cluster_state(sources={"old": source}, cluster_version=CLUSTER_VERSION))
    mysql, channel = answers["db1"].report.mysql, SourceChannel(source.channel, ReceiverState.ON, applies=True)
    seen = replace(mysql.observation, sources=(channel,))
    answers["db1"] = with_mysql(answers["db1"], replace(mysql, observation=seen))
    assert [
        issue.code for issue in build_status(members=answers["db1"].state.members, answers=answers).issues
    ] == expected
