"""What `status` says about a running MySQL group."""

from __future__ import annotations

import pytest

from tests.support.stage import Stage

pytestmark = [pytest.mark.mysql]


def test_a_healthy_group_under_load_keeps_its_claims(group: Stage) -> None:
    group.wait_healthy()
    with group.writing() as writer:
        assert group.raftctl("config", "set", "raft.election_timeout=5s", "--yes").returncode == 0
        for _ in range(15):
            assert writer.wait_for(3, 30)
            status = group.status()
            assert (status.issues, status.failures_tolerated, status.at_risk.transactions) == ((), 1, 0)
    assert status.group_mode == "single-primary"


def test_multi_primary_mode_is_shown(group: Stage) -> None:
    assert group.raftctl("config", "set", "group.single_primary_mode=false", "--yes").returncode == 0
    status = group.wait(lambda s: s.health == "ok" and all(row.mysql.writable for row in s.members), "all write", 40)
    assert (status.group_mode, status.failures_tolerated) == ("multi-primary", 1)
    lines = [line.split() for line in group.raftctl("status").stdout.splitlines()]
    assert "multi-primary" in lines[0]
    assert ["primary" in words for words in lines if words[:1] in (["db1"], ["db2"], ["db3"])] == [True] * 3
    assert group.raftctl("config", "undo", "--yes").returncode == 0
    group.wait(lambda s: s.health == "ok" and sum(bool(row.mysql.writable) for row in s.members) == 1, "one writes")
