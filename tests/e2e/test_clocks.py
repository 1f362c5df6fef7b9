"""One host's clock is wrong: `status` names it, and lag and pauses stay right. One cluster for each engine."""

from __future__ import annotations

import contextlib
import time
from functools import partial

import pytest

from raftctl import tls
from raftctl.client.api import ApiClient
from raftctl.sandbox.cluster import Target
from raftctl.status.advice import problems
from raftctl.status.model import ClusterStatus, IssueCode
from tests.support.backups import answer, as_root, write
from tests.support.faults.wrong_clock import Clocks
from tests.support.programs.receivers import a_webhook
from tests.support.stage import CALM, reopened, start_stage
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql

DAY = 86400
YEAR = 365 * DAY
STANDS_SECONDS = 6.0


@pytest.fixture(scope="module")
def clocks(tmp_path_factory):
    return Clocks(tmp_path_factory.mktemp("clocks"))


@pytest.fixture(scope="module")
def chat():
    with a_webhook() as hook:
        yield hook


@pytest.fixture(scope="module", params=["semi-sync", "group"])
def stage(request, distribution, clocks, chat):
    settings = (f"engine={request.param}", f"notify.urls={chat.url}", *CALM)
    with clocks.installed(), start_stage(namespaces=False, settings=settings) as made:
        write(made, "CREATE TABLE app.t (id SERIAL PRIMARY KEY)")
        yield made


def named(status):
    return [issue.member for issue in status.issues if issue.code is IssueCode.CLOCK_WRONG]


@contextlib.contextmanager
def wrong(stage, clocks, member, seconds):
    with clocks.ahead(member, seconds):
        stage.wait(lambda now: named(now) == [member], f"the clock of {member} is named")
        yield
    stage.wait(lambda now: not named(now), "no clock is named")


def primary_and_replica(stage):
    primary = stage.healthy_primary()
    stage.wait_equal(primary)
    return primary, min(set(stage.sandbox.layout.names) - {primary})


def assert_true_lag(stage, replica, commit):
    def lag(status):
        return next(row.mysql.lag_seconds or 0.0 for row in status.members if row.name == replica)

    stage.wait(lambda now: lag(now) == 0, "the controller has seen the end of an earlier lag")
    with as_root(stage, replica) as blocker:
        blocker.execute("LOCK TABLES app.t READ")
        began = time.monotonic()
        commit()
        shown = stage.wait(lambda now: lag(now) >= STANDS_SECONDS, "the lag shows", timeout=60)
        assert lag(shown) <= time.monotonic() - began + 3


@pytest.mark.parametrize("seconds", [-90, 90])
def test_the_lag_of_a_replica_with_a_wrong_clock_is_true(stage, clocks, seconds):
    _, replica = primary_and_replica(stage)
    with wrong(stage, clocks, replica, seconds):
        assert_true_lag(stage, replica, lambda: write(stage, "INSERT INTO app.t VALUES ()"))


def test_the_lag_is_true_after_the_primarys_clock_was_wrong(stage, clocks):
    primary, replica = primary_and_replica(stage)

    def commit():
        with wrong(stage, clocks, primary, -90):
            write(stage, "INSERT INTO app.t VALUES ()")

    assert_true_lag(stage, replica, commit)


def test_a_current_replica_whose_clock_is_ahead_can_take_over(stage, clocks):
    _, replica = primary_and_replica(stage)
    with wrong(stage, clocks, replica, 90):
        stage.wait(lambda now: len(now.issues) == 1, "only the clock is wrong")
        with stage.writing() as writer:
            assert stage.raftctl("check", "lag").returncode == 0
            answer(stage, "switchover", "--to", replica, "--yes")
            assert stage.status().primary == replica
    stage.verify(writer)


def test_a_pause_lasts_as_long_as_it_was_meant_to(stage, clocks):
    leader = stage.wait_healthy().leader
    answer(stage, "pause", "--for", "1h", "--yes")
    with wrong(stage, clocks, leader, 7200):
        assert clocks.answer_from_ahead(DAY, stage.sandbox.inventory, "history", "--since", "1h")
        assert stage.status().paused
        answer(stage, "pause", "--for", "5s", "--yes")
    stage.wait(lambda now: now.paused is False, "the pause ends")


def seen_by(stage, controller):
    """Return the status from which this controller makes its metrics and messages."""
    return stage.cluster.api.get(stage.cluster.inventory.members()[controller], "/v1/status", 10, ClusterStatus)


def knows_the_wrong_clock(stage, controller):
    facts = stage.cluster.ask(stage.cluster.inventory.members()[controller], 10)
    return facts.clocks and facts.clocks.wrong


def names_its_own_clock(stage, member):
    client = ApiClient(tls.context_without_dates(stage.cluster.inventory.credentials / "ca.crt"))
    metrics = client.call(stage.cluster.inventory.members()[member], "GET", "/metrics", timeout=10).body.decode()
    return any('"clock-wrong"' in line and f'"{member}"' in line for line in metrics.splitlines())


def assert_the_clock_comes_first(status, member):
    assert named(status) == [member]
    assert not {IssueCode.CERTIFICATE_EXPIRES, IssueCode.MYSQLD_CERTIFICATE} & {issue.code for issue in status.issues}
    assert problems(status)[0].causes[0].code == "clock-wrong"


def wait_until_healed(stage):
    stage.wait(lambda now: now.health == "ok" and all(row.certificate_days_left for row in now.members), "all is well")


@pytest.mark.parametrize("seconds", [-5 * YEAR, 30 * YEAR], ids=["behind", "ahead"])
def test_a_host_returns_with_a_clock_for_which_no_certificate_is_valid(stage, clocks, chat, seconds):
    primary, replica = primary_and_replica(stage)
    stage.sandbox.kill(replica, Target.HOST)
    chat.accepted.clear()
    with clocks.ahead(replica, seconds):
        stage.sandbox.start(replica, Target.HOST)
        status = stage.wait(lambda now: named(now) and now.quorum.ok, "the command names the clock")
        assert_the_clock_comes_first(status, replica)
        wait_until(lambda: named(seen_by(stage, primary)), what="a controller names the clock", timeout=60)
        assert_the_clock_comes_first(seen_by(stage, primary), replica)
        told = wait_until(lambda: chat.events("clock-wrong"), what="a message", timeout=90)
        assert [event["member"] for event in told] == [replica]
        wait_until(lambda: names_its_own_clock(stage, replica), what="the member's own metrics name it", timeout=60)
    if seconds > 0:  # as advised: after 2037, mysqld starts without the plugins for CLONE and Group Replication
        stage.sandbox.stop(replica, Target.MYSQLD)
        stage.sandbox.start(replica, Target.MYSQLD)
    wait_until_healed(stage)
    wait_until(lambda: chat.events("clock-wrong", resolved=True), what="a message about the end", timeout=90)


def test_the_clock_of_a_running_host_jumps_past_the_end_of_the_certificates(stage, clocks):
    primary, replica = primary_and_replica(stage)
    with wrong(stage, clocks, replica, 30 * YEAR):
        # So far, only the member itself may know. A new connection does not reach it, so wait for its next report.
        for other in set(stage.sandbox.layout.names) - {replica}:
            wait_until(partial(knows_the_wrong_clock, stage, other), what=f"{other} compares the clocks", timeout=60)
        assert_the_clock_comes_first(reopened(stage).status(), replica)
        assert_the_clock_comes_first(seen_by(stage, primary), replica)
    wait_until_healed(stage)
