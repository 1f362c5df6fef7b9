"""The last release's rebuilds have left the tables outside InnoDB empty."""

from __future__ import annotations

import pytest

from raftctl.sandbox.base import Target
from tests.support import other_engines
from tests.support.old_clusters import sandbox_of
from tests.support.releases import LAST_RELEASE
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.timeout(900), pytest.mark.usefixtures("distribution")]

TABLES = tuple(other_engines.ENGINES)


def lacking(status):
    return {issue.member for issue in status.issues if issue.code == "rows-missing"}


def emptied_replicas(old):
    """Return the primary, and its replicas."""
    stage, primary = old.stage, old.status()["primary"]
    other_engines.create(stage.sandbox, primary, TABLES)
    stage.wait(lambda s: any(one.requirement == "innodb-tables" and primary in one.members for one in s.notices), "it")
    replicas = [name for name in stage.sandbox.layout.names if name != primary]
    for name in replicas:
        wait_until(
            lambda name=name: not old.release.attempt(*inventory(old), "member", "rebuild", name, "--yes").returncode,
            what=f"the rebuild of {name}",
            timeout=180,
        )
        stage.wait(lambda s, name=name: name in lacking(s), "the loss is on record")
        assert other_engines.counts(stage.sandbox, name, TABLES[:2]) == {0}  # an ARCHIVE table has no file at all
    return primary, replicas


def inventory(old):
    return "-i", str(old.stage.sandbox.inventory)


def rebuild(stage, name, *flags):
    return stage.raftctl("member", "rebuild", name, "--yes", *flags, timeout=300)


def test_the_upgrade_names_them_no_failover_takes_them_and_a_rebuild_cures_them(tmp_path):
    with sandbox_of(LAST_RELEASE, tmp_path) as old:
        stage, (primary, replicas) = old.stage, emptied_replicas(old)
        named = {
            finding.host for finding in old.upgrade().warnings if TABLES[0] in finding.what and not finding.requirement
        }
        assert named == set(replicas)

        stage.sandbox.kill(primary, Target.MYSQLD, restart=False)

        def is_refused():
            done = stage.raftctl("failover", "--yes")
            return done.returncode == 1 and "would-lose-writes" in done.stderr

        wait_until(is_refused, what="the refusal", timeout=60)
        assert stage.status().primary in (None, primary)
        stage.sandbox.start(primary, Target.MYSQLD)
        stage.wait(lambda s: s.primary == primary and s.phase == "steady" and stage.is_writable(primary), "it is back")

        for name in replicas:
            wait_until(lambda name=name: rebuild(stage, name).returncode == 0, what="its rebuild", timeout=180)
            assert other_engines.counts(stage.sandbox, name, TABLES) == {other_engines.ROWS}
        assert stage.healthy_primary() == primary


def test_after_its_failover_the_last_member_with_the_rows_is_not_rebuilt(tmp_path):
    with sandbox_of(LAST_RELEASE, tmp_path) as old:
        stage, (holder, _) = old.stage, emptied_replicas(old)
        stage.sandbox.kill(holder, Target.MYSQLD, restart=False)
        primary = stage.wait_new_primary(holder).primary
        stage.sandbox.start(holder, Target.MYSQLD)
        stage.wait(lambda s: holder in (s.durability.sync_set or ()), "the old primary follows")
        assert primary in {finding.host for finding in old.upgrade().warnings if not finding.requirement}

        refused = rebuild(stage, holder)
        assert (refused.returncode, "would-lose-writes" in refused.stderr) == (1, True), refused
        assert other_engines.counts(stage.sandbox, holder, TABLES) == {other_engines.ROWS}
        assert rebuild(stage, holder, "--accept-data-loss").returncode == 0
        stage.wait(lambda s: primary not in lacking(s), "no member has more rows than the primary")
