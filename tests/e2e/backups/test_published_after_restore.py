"""After a restore of the whole cluster, DNS, Consul and a program lead to its primary, and go on following it."""

from __future__ import annotations

import pytest

from raftctl.sandbox.layout import CLUSTER
from tests.support.backups import answer, sandbox_settings, wait_idle, write
from tests.support.published import NAME, start_estate
from tests.support.stage import CALM

pytestmark = [pytest.mark.mysql, pytest.mark.netns, pytest.mark.timeout(1500)]


def test_the_records_follow_a_restore(distribution, tmp_path):
    """A restore begins a new branch of the log, whose primary must not take the records for another cluster's."""
    with start_estate(*CALM, *sandbox_settings(tmp_path)) as estate, estate.watched():
        stage = estate.stage
        wait_idle(stage)
        write(stage, "CREATE TABLE app.t (id INT PRIMARY KEY)")
        stage.switch_over()
        estate.published_primary()
        before = estate.dns.stamp(NAME)

        answer(stage, "restore", "--latest", "--yes")
        restored = estate.published_primary()
        after = estate.dns.stamp(NAME)
        assert after == estate.consul.stamp(CLUSTER)
        assert (after.incarnation > before.incarnation, after.branch != before.branch) == (True, True)

        stage.switch_over()
        assert estate.published_primary() != restored
