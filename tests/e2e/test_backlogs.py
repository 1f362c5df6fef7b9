"""Replicas that lag: they acknowledge before they have applied (rule R5), and catch up without fsyncs (rule R21).

The backlogs are updates of a table without a key, so a replica scans it for each of them. Power cuts are real ones."""

from __future__ import annotations

import contextlib
import dataclasses

import pytest

from raftctl.cluster.events import Event
from raftctl.mysql.connection.client import connect
from raftctl.mysql.connection.sessions import WATCHER
from raftctl.mysql.observe.probe import observe
from raftctl.sandbox.cluster import Target
from tests.support.dba import dba_of
from tests.support.faults.disk import can_be_had
from tests.support.faults.locks import writes_held
from tests.support.faults.power import unavailable
from tests.support.faults.power_cuts import cut_power, power_on
from tests.support.hand_made import sandbox_sql
from tests.support.stage import CALM, WAIT_SECONDS, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns, pytest.mark.timeout(1200)]

NAMES = ("db1", "db2", "db3")
UPDATES = 1800
DOUBLINGS = 12
BACKLOG_SECONDS = 600  # guards against a hang: a busy machine needs over two minutes for one backlog
DURABLE, RELAXED = "1\t1", "0\t2"


@pytest.fixture(scope="module")
def stage(distribution):
    if unavailable() or not can_be_had():
        pytest.skip(unavailable() or "no file system on a loop device can be mounted here")
    with start_stage(settings=(*CALM, "failover.cooldown=1s"), disks=True) as made:
        yield made


class Scene:
    """A healthy cluster with the tables `gate`, `scanned` and `added`."""

    def __init__(self, stage):
        stage.acknowledge_from("disk")
        self.stage, self.primary = stage, stage.healthy_primary()
        self.first, self.second = (name for name in NAMES if name != self.primary)
        self._since = stage.history()[-1].index
        self.sql(
            self.primary,
            "DROP TABLE IF EXISTS gate, scanned, added; CREATE TABLE gate (n INT); CREATE TABLE added (n INT);"
            "CREATE TABLE scanned (id INT, n INT); INSERT INTO scanned VALUES (0, 0);"
            + "INSERT INTO scanned SELECT * FROM scanned;" * DOUBLINGS
            + "INSERT INTO scanned VALUES (1, 0); SET sql_log_bin = 0; CREATE INDEX only_here ON scanned (id)",
        )
        stage.wait_equal(self.primary)

    def sql(self, member, statements):
        return sandbox_sql(self.stage.sandbox)(member, f"USE `{self.stage.database}`; {statements}")

    def seen(self, member):
        """A promotion ends the other sessions of the controller's account, except a watcher's."""
        endpoint = dataclasses.replace(self.stage.own_endpoint(member), program=WATCHER)
        with connect(endpoint, connect_timeout=10.0, timeout=10.0) as conn:
            return observe(conn)

    def fsyncs(self, member):
        return self.sql(member, "SELECT @@sync_binlog, @@innodb_flush_log_at_trx_commit")

    def is_marked(self, member):
        return (self.stage.sandbox.directory / member / "state" / "relaxed").exists()

    def wait_fsyncs(self, member, wanted):
        wait_until(lambda: self.fsyncs(member) == wanted, what=f"{member} has {wanted!r}", timeout=WAIT_SECONDS)

    def wait_received(self):
        written = self.stage.executed(self.primary)
        wait_until(lambda: all(written <= self.seen(name).holds for name in NAMES), what="all have received")

    @contextlib.contextmanager
    def backlog_on(self, *members):
        """Hold the appliers in front of a backlog. A lost row of `added` would stop no applier."""
        with contextlib.ExitStack() as close:
            locks = {
                name: close.enter_context(connect(self.stage.endpoint(name), connect_timeout=10.0, timeout=60.0))
                for name in members
            }
            for conn in locks.values():
                conn.execute(f"LOCK TABLES `{self.stage.database}`.gate READ")
            one = "BEGIN; UPDATE scanned SET n = n + 1 WHERE id = 1; INSERT INTO added VALUES (1); COMMIT;"
            self.sql(self.primary, "INSERT INTO gate VALUES (1);" + one * UPDATES)
            self.wait_received()
            yield locks

    def relaxed_replica(self):
        """With `disk`, a replica of the sync set skips no fsync."""
        self.stage.acknowledge_from("memory")
        with self.backlog_on(self.first):
            wait_until(lambda: self.seen(self.first).apply_lag_seconds > 5, what="it lags", timeout=WAIT_SECONDS)
            wait_until(
                lambda: not self.seen(self.second).backlog,
                what="the other one has had its turn",
                timeout=BACKLOG_SECONDS,
            )
            assert self.fsyncs(self.first) == DURABLE, "an applier that stands still gains nothing"
        return self._applying_relaxed(self.first)

    @contextlib.contextmanager
    def relaxed_primary(self):
        """The other replica stays behind: if it were ready first, it would take over."""
        with self.backlog_on(self.first, self.second) as locks:
            cut_power(self.stage, [self.primary])
            chosen = self.stage.wait(lambda s: s.primary not in (None, self.primary), "a promotion").primary
            locks[chosen].close()
            yield self._applying_relaxed(chosen)

    def _applying_relaxed(self, member):
        self.wait_fsyncs(member, RELAXED)
        before = self.stage.executed(member).count()
        wait_until(lambda: self.stage.executed(member).count() > before + 20, what="it applies")
        assert self.fsyncs(self.second if member == self.first else self.first) == DURABLE
        return member

    def members_with(self, kind):
        return {entry.member for entry in self.stage.history() if entry.index > self._since and entry.kind == kind}

    def wait_for_appliers(self, condition, what):
        """A backlog takes as long as the machine is slow. So the deadline begins anew whenever one has changed."""

        def backlogs(status):
            return [row.mysql and row.mysql.backlog for row in status.members]

        status = self.stage.status()
        while not condition(status):
            before = backlogs(status)
            status = self.stage.wait(lambda s, before=before: condition(s) or backlogs(s) != before, what, 180)

    def wait_applied(self):
        def is_done(status):
            return status.health == "ok" and not any(row.mysql.backlog for row in status.members)

        self.wait_for_appliers(is_done, "all backlogs are applied")

    def verify(self, *, rebuilt=()):
        self.wait_applied()
        self.stage.wait_equal(self.stage.healthy_primary())
        for name in NAMES:
            assert self.sql(name, "SELECT SUM(n) FROM scanned; SELECT SUM(n) FROM added").split() == [str(UPDATES)] * 2
            self.wait_fsyncs(name, DURABLE)
        assert self.members_with(Event.REBUILD_STARTED) == set(rebuilt), self.stage.story()
        assert not self.members_with(Event.SETTINGS_RESTORED)


@pytest.fixture
def scene(stage):
    return Scene(stage)


@pytest.mark.parametrize("change", ["failover", "switchover"])
def test_a_replica_acknowledges_to_a_new_primary_while_it_applies_nothing(stage, scene, change):
    """Its name would win the tie. A backup holds its applier, and is left alone."""
    login = dba_of(stage, scene.first)
    with stage.writing() as writer, connect(login, connect_timeout=10.0, timeout=60.0) as backup:
        backup.execute("FLUSH TABLES WITH READ LOCK")
        wait_until(lambda: scene.seen(scene.first).apply_lag_seconds > 6, what="it lags", timeout=WAIT_SECONDS)
        applied = stage.executed(scene.first)
        if change == "switchover":
            assert stage.raftctl("switchover", "--yes").returncode == 0
            stage.sandbox.kill(scene.primary, Target.HOST)
        else:
            with writes_held(stage, scene.primary):
                scene.wait_received()
                stage.sandbox.kill(scene.primary, Target.HOST)
        assert stage.wait_new_primary(scene.primary).primary == scene.second
        assert writer.wait_for(50, WAIT_SECONDS), stage.story()
        assert stage.executed(scene.first) == applied
        backup.execute("UNLOCK TABLES")
        power_on(stage, [scene.primary])
    stage.verify(writer)
    assert scene.members_with(Event.PROMOTE) == {scene.second}


def test_the_old_primary_takes_over_again_from_a_lagging_replica_that_alone_had_the_last_write(stage, scene):
    slow, quick = scene.first, scene.second
    scene.sql(scene.primary, "CREATE TABLE naps (n INT)")
    nap = f"INSERT INTO naps VALUES (SLEEP(IF(@@server_id = {scene.seen(slow).server_id}, 0.2, 0)));"
    scene.sql(scene.primary, "SET binlog_format = STATEMENT;" + nap * 200)
    scene.wait_received()
    stage.sandbox.freeze(quick, Target.CONTROLLER)  # it would start the receiver again
    scene.sql(quick, "STOP REPLICA IO_THREAD")
    scene.sql(scene.primary, "INSERT INTO added VALUES (1)")
    stage.sandbox.kill(scene.primary, Target.MYSQLD, restart=False)
    stage.sandbox.thaw(quick, Target.CONTROLLER)
    stage.wait(lambda s: s.primary == slow, "the replica with the last write is promoted")
    assert scene.fsyncs(slow) == DURABLE, "it has the last sound copy"
    stage.sandbox.start(scene.primary, Target.MYSQLD)
    wait_until(lambda: stage.takes_a_write(scene.primary), what="the old primary takes writes", timeout=WAIT_SECONDS)
    stage.wait_equal(stage.healthy_primary())
    assert {scene.sql(name, "SELECT COUNT(*) FROM added") for name in NAMES} == {"1"}
    assert scene.members_with(Event.OPENED) == {scene.primary}
    assert not scene.members_with(Event.REBUILD_STARTED)


def test_a_replica_that_loses_power_in_a_catch_up_is_rebuilt(stage, scene):
    replica = scene.relaxed_replica()
    cut_power(stage, [replica])
    power_on(stage, [replica])
    scene.verify(rebuilt=[replica])


def test_a_crash_of_mysqld_in_a_catch_up_and_a_power_cut_just_after_it_cost_nothing(stage, scene):
    replica = scene.relaxed_replica()
    stage.sandbox.kill(replica, Target.MYSQLD)
    scene.wait_applied()
    wait_until(lambda: not scene.is_marked(replica), what="the mark goes")
    cut_power(stage, [replica])
    power_on(stage, [replica])
    scene.verify()


def test_the_fsyncs_come_back_without_the_controller(stage, scene):
    replica = scene.relaxed_replica()
    assert scene.is_marked(replica)
    stage.sandbox.kill(replica, Target.CONTROLLER)
    scene.wait_fsyncs(replica, DURABLE)
    stage.sandbox.start(replica, Target.CONTROLLER)
    scene.verify()


def test_a_catch_up_ends_beside_a_backup(stage, scene):
    login = dba_of(stage, scene.first)
    replica = scene.relaxed_replica()
    with connect(login, connect_timeout=10.0, timeout=60.0) as backup:
        backup.execute("FLUSH TABLES WITH READ LOCK")
        wait_until(lambda: not scene.is_marked(replica), what="the mark goes", timeout=WAIT_SECONDS)
        assert scene.fsyncs(replica) == DURABLE
        assert scene.seen(replica).backlog
        backup.execute("UNLOCK TABLES")
    scene.verify()


def test_after_a_blackout_in_a_promotion_the_other_replica_takes_over(stage, scene):
    with scene.relaxed_primary() as chosen:
        cut_power(stage, NAMES)
    power_on(stage, [scene.first, scene.second])
    scene.wait_for_appliers(lambda s: s.primary not in (None, chosen) and s.phase == "steady", "writes resume")
    other = scene.second if chosen == scene.first else scene.first
    wait_until(lambda: stage.takes_a_write(other), what="a write is acknowledged", timeout=BACKLOG_SECONDS)
    assert scene.sql(other, "SELECT SUM(n) FROM added") == str(UPDATES)
    power_on(stage, [scene.primary])
    scene.verify(rebuilt=[chosen])


def test_a_new_primary_has_synced_its_backlog_when_it_opens(stage, scene):
    with scene.relaxed_primary() as chosen:
        seen = wait_until(
            lambda: (s := scene.seen(chosen)).writable and s, what="it opens", timeout=BACKLOG_SECONDS, pause_max=0.01
        )
        cut_power(stage, [chosen])
    assert not seen.changed_settings
    power_on(stage, [chosen, scene.primary])
    scene.verify()
