"""A planned switchover, as clients of HAProxy and of the VIP see it, with each engine."""

from __future__ import annotations

import contextlib
import dataclasses
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftctl.cluster.events import Event
from raftctl.cluster.request_bodies import SwitchoverRequest
from raftctl.cluster.state import Engine
from raftctl.controller.mysqld_unit.pre_stop import pre_stop
from raftctl.errors import MySQLError, RaftctlError, RefusedError
from raftctl.hosts import tcp_sockets
from raftctl.mysql.connection.client import connect
from raftctl.mysql.connection.errors import ConnectionLost
from raftctl.operations.requests import PrimaryChange
from raftctl.sandbox.cluster import Target
from raftctl.waiting import retry
from tests.support import vip
from tests.support.drivers.programs import DRIVERS
from tests.support.drivers.run import CLIENTS, READ_ONLY, run_driver
from tests.support.namespaces import inside
from tests.support.programs.haproxy import start_haproxy
from tests.support.releases import LAST_RELEASE, Release
from tests.support.stage import CALM, clients_of, connect_soon, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]

SECONDS = 60.0
QUERY_INTERRUPTED = 1317


class Site:
    def __init__(self, stage, proxy, ways, closing):
        self.stage, self.proxy, self.ways, self.closing = stage, proxy, ways, closing
        self.primary = stage.healthy_primary()
        self.target = next(name for name in stage.sandbox.layout.names if name != self.primary)
        self.threads = closing.enter_context(ThreadPoolExecutor(4))
        self.insert = f"INSERT INTO `{stage.database}`.drained VALUES ()"

    def set_grace(self, text):
        done = self.stage.raftctl("config", "set", f"switchover.grace={text}", "--yes")
        assert done.returncode == 0, done

    def session(self, way):
        return self.closing.enter_context(connect(way, connect_timeout=SECONDS, timeout=SECONDS))

    def begin(self, conn):
        conn.execute("BEGIN")
        conn.execute(self.insert)
        return conn

    def request(self, way):
        """Connect and write once, without a second try. Return the member that took the write."""
        with connect(way, connect_timeout=SECONDS, timeout=SECONDS) as conn:
            self.begin(conn)
            host = conn.scalar("SELECT @@report_host")
            conn.execute("COMMIT")
        return next(one.name for one in self.stage.sandbox.layout.members if one.address == host)

    def change(self, timeout=None):
        body = SwitchoverRequest(target=self.target)
        return PrimaryChange(self.stage.cluster, self.stage.status(), "switchover", body, timeout)

    def is_holding(self):
        with inside(vip.space(self.stage.sandbox, self.primary)):
            return vip.address_of(self.stage.sandbox) in map(str, tcp_sockets.listeners(3306))

    def hold(self, begin=None):
        """Begin a switchover, and keep it in its drain. Return the open transaction, and the waiting requests."""
        first = self.begin(self.session(self.ways[0]))
        self.switching = self.threads.submit(begin or self.change().send)

        def has_begun():
            first.execute("COMMIT AND CHAIN")  # always in a transaction, but never in the same one
            return self.is_holding()

        wait_until(has_begun, what="the hold", timeout=SECONDS, pause_max=0.02)
        return first, [self.threads.submit(self.request, way) for way in self.ways]


@pytest.fixture(scope="module", params=["semi-sync", "group"])
def behind(request, distribution):
    settings = (*CALM, f"engine={request.param}", "failover.cooldown=0s")
    with start_stage(settings=settings, vip=True) as stage, start_haproxy(stage.sandbox.inventory) as proxy:
        with connect_soon(stage) as conn:
            conn.execute("CREATE TABLE drained (n BIGINT AUTO_INCREMENT PRIMARY KEY)")
        through_proxy = dataclasses.replace(stage.login, host="127.0.0.1", port=proxy.primary_port)
        yield stage, proxy, [through_proxy, vip.endpoint(stage)]


@pytest.fixture
def site(behind):
    with contextlib.ExitStack() as closing:
        made = Site(*behind, closing)
        made.set_grace("10m")
        # A member that has announced its stop is no target for some seconds.
        retry(lambda: made.change().plan(), RefusedError, timeout=SECONDS, every=0.2)
        yield made


def test_new_connections_wait_for_an_open_transaction_and_reach_the_new_primary(site):
    idle = [site.session(way) for way in site.ways]
    transaction, waiting = site.hold()
    transaction.execute(site.insert)
    transaction.execute("COMMIT")
    assert [one.result() for one in waiting] == [site.target] * 2
    assert all(one.has_hung_up() for one in (*idle, transaction))
    # A client that repeats its SYN can reach the new primary a moment before the old one ends its hold.
    wait_until(lambda: not site.is_holding(), what="the end of the hold", timeout=5.0)


@pytest.mark.only_engine("semi-sync")
def test_a_long_transaction_gets_its_grace_while_others_go_on(site):
    long = [site.begin(site.session(way)) for way in site.ways]
    running = site.threads.submit(site.change().carry_out)
    for _ in range(10):
        assert [site.request(way) for way in site.ways] == [site.primary] * 2
    for one in long:
        one.execute("COMMIT")
    assert running.result().primary == site.target


def test_a_transaction_that_is_too_long_is_named_and_then_ended(site):
    site.set_grace("1s")
    long = [site.begin(site.session(way)) for way in site.ways]

    def names_all(text):
        return all(f"session {one.thread_id} " in text for one in long)

    wait_until(lambda: names_all(site.stage.raftctl("switchover", "--dry-run", "-o", "json").stdout), what="the plan")
    assert not site.is_holding()
    assert site.change().carry_out().primary == site.target
    for one in long:
        with pytest.raises(ConnectionLost):
            one.execute("COMMIT")
    assert any(names_all(entry.why) for entry in site.stage.wait_for_entries(Event.SESSIONS_ENDED, site.primary))


@pytest.mark.only_engine("semi-sync")
def test_writes_go_on_if_the_quorum_is_lost_during_the_drain(site):
    stage, others = site.stage, [name for name in site.stage.sandbox.layout.names if name != site.primary]
    assert stage.raftctl("config", "set", "raft.election_timeout=1500ms", "--yes").returncode == 0
    with clients_of(stage, site.primary) as client:
        site.hold()
        for name in others:
            stage.sandbox.kill(name, Target.CONTROLLER)
        end = time.monotonic() + 12.0  # two leases
        wait_until(lambda: client.acknowledged[-1] > end, what="writes go on", timeout=SECONDS)
        assert [site.request(way) for way in site.ways] == [site.primary] * 2
    for name in others:
        stage.sandbox.start(name, Target.CONTROLLER)
    stage.wait_healthy()
    assert stage.raftctl("config", "set", *CALM, "--yes").returncode == 0


def test_a_long_read_is_interrupted_in_the_drain_if_the_stop_would_wait_for_it(site):
    """A group needs no FLUSH TABLES, so there the read goes on."""
    site.set_grace("1s")
    site.request(site.ways[0])
    direct = site.stage.endpoint(site.primary)
    reader = site.session(direct)
    running = f"SELECT TIME FROM performance_schema.processlist WHERE ID = {reader.thread_id} AND COMMAND = 'Query'"
    reading = site.threads.submit(reader.execute, f"SELECT n FROM `{site.stage.database}`.drained WHERE SLEEP(50)")
    admin = site.session(site.stage.own_endpoint(site.primary))
    wait_until(lambda: (admin.scalar(running) or 0) > 1, what="a long read")
    count, is_group = len(site.stage.history()), site.stage.status().engine is Engine.GROUP
    assert site.change().carry_out().primary == site.target
    if is_group:
        assert not reading.done()
        site.session(direct).execute("KILL QUERY %s", (reader.thread_id,))
    else:
        site.stage.wait_for_entries(Event.QUERIES_ENDED, site.primary)
        (entry,) = [one for one in site.stage.history()[count:] if one.kind == Event.QUERIES_ENDED]
        assert f"session {reader.thread_id} " in entry.why
    assert reading.exception().code == QUERY_INTERRUPTED


@pytest.mark.only_engine("semi-sync")
def test_a_command_that_ends_during_the_grace_changes_nothing(site):
    epoch, long = site.stage.status().epoch, site.begin(site.session(site.ways[0]))
    with pytest.raises(RaftctlError):
        site.change(timeout=1.0).send()
    long.execute("COMMIT")
    assert {site.request(way) for way in site.ways * 10} == {site.primary}
    assert site.stage.status().epoch == epoch


@pytest.mark.only_engine("semi-sync")
def test_a_schema_change_is_not_ended_for_a_switchover(site):
    site.set_grace("1s")
    blocker, changer = site.begin(site.session(site.ways[0])), site.session(site.ways[1])
    altering = site.threads.submit(changer.execute, f"ALTER TABLE `{site.stage.database}`.drained FORCE")
    wait_until(lambda: f"session {changer.thread_id} " in " ".join(site.change().plan()), what="the ALTER in the plan")
    with pytest.raises(RefusedError) as refused:
        site.change().send()
    blocker.execute("COMMIT")
    assert (refused.value.reason, altering.result(), site.stage.healthy_primary()) == (
        "change-under-way",
        0,
        site.primary,
    )


@pytest.mark.only_engine("semi-sync")
def test_haproxy_holds_connections_with_the_configuration_of_the_last_release(site, tmp_path):
    """The controller tells proxies apart by their addresses, so the other one must not answer for this one."""
    site.proxy.processes[-1].kill()
    site.closing.callback(site.proxy.load)
    site.proxy.processes.pop().wait()
    with start_haproxy(site.stage.sandbox.inventory, release=Release(LAST_RELEASE, tmp_path)) as proxy:
        site.ways = [dataclasses.replace(site.ways[0], port=proxy.primary_port)]
        transaction, (waiting,) = site.hold()
        transaction.execute("COMMIT")
        assert waiting.result() == site.target


def test_a_switchover_that_is_given_up_lets_the_waiting_connections_in(site):
    transaction, waiting = site.hold()
    site.stage.sandbox.kill(site.target, Target.CONTROLLER)
    try:
        assert [one.result() for one in waiting] == [site.primary] * 2
    finally:
        transaction.close()
        site.stage.sandbox.start(site.target, Target.CONTROLLER)


@pytest.mark.only_engine("semi-sync")
@pytest.mark.parametrize(
    ("fault", "what"), [("kill", Target.CONTROLLER), ("freeze", Target.CONTROLLER), ("kill", Target.MYSQLD)]
)
def test_no_fault_of_the_primary_leaves_a_hold_behind(site, fault, what):
    site.hold()
    getattr(site.stage.sandbox, fault)(site.primary, what)
    wait_until(lambda: not site.is_holding(), what="the end of the hold", timeout=SECONDS)
    for way in site.ways:
        retry(lambda way=way: site.request(way), MySQLError, timeout=SECONDS)
    site.stage.sandbox.start(site.primary, what)
    site.stage.wait_healthy()


@pytest.mark.parametrize("is_given_up", [False, True])
def test_a_planned_stop_waits_for_the_switchover_that_is_under_way(site, is_given_up):
    sandbox, count = site.stage.sandbox, len(site.stage.history())
    transaction, _ = site.hold()
    if is_given_up:
        sandbox.kill(site.target, Target.CONTROLLER)
    try:
        assert list(pre_stop(sandbox.directory / site.primary / "controller.yaml", stop=False, timeout=SECONDS))
        assert site.stage.status().primary not in (None, site.primary)
    finally:
        transaction.close()
        sandbox.start(site.target, Target.CONTROLLER)
    site.stage.wait_healthy()
    assert not {entry.kind for entry in site.stage.history()[count:]} & {"begin-failover", "fenced"}, site.stage.story()


@pytest.mark.only_engine("semi-sync")
def test_a_planned_stop_takes_the_next_successor_if_its_own_crashes_in_the_drain(site):
    sandbox, count = site.stage.sandbox, len(site.stage.history())
    config = sandbox.directory / site.primary / "controller.yaml"
    transaction, _ = site.hold(lambda: list(pre_stop(config, stop=False, timeout=SECONDS)))
    chosen = next(entry.member for entry in site.stage.history()[count:] if entry.kind == "begin-switchover")
    sandbox.kill(chosen, Target.HOST)
    try:
        transaction.close()
        site.switching.result(2 * SECONDS)
        assert site.stage.status().primary not in (None, site.primary, chosen)
    finally:
        sandbox.start(chosen, Target.HOST)
    site.stage.wait_healthy()
    assert not {entry.kind for entry in site.stage.history()[count:]} & {"begin-failover", "fenced"}, site.stage.story()


@pytest.mark.only_engine("semi-sync")
def test_a_failover_does_not_wait_for_the_grace(site):
    site.begin(site.session(site.ways[0]))
    running = site.threads.submit(site.change().send)
    assert {site.request(way) for way in site.ways * 3} == {site.primary}
    site.stage.sandbox.kill(site.primary, Target.MYSQLD)
    site.stage.wait_new_primary(site.primary)
    running.exception(SECONDS)


@pytest.mark.parametrize(
    "driver",
    [one if one in ("php", "go") else pytest.param(one, marks=pytest.mark.only_engine("semi-sync")) for one in DRIVERS],
)
def test_what_a_real_driver_sees(site, driver):
    with contextlib.ExitStack() as stack:
        loads = [stack.enter_context(run_driver(driver, way, site.stage.database, think_ms=200)) for way in site.ways]
        old = loads[0].commits()[0].server
        site.stage.make_primary(site.target)
        for load in loads:
            load.wait_for_all(other_than=old)
    for load in loads:
        errors = load.errors()
        assert [one for one in errors if one.is_in_doubt or one.code == READ_ONLY] == []
        assert len(errors) <= (0 if driver == "php" else CLIENTS), errors
        assert not load.lost(site.stage.endpoint(site.target))


@pytest.mark.only_engine("group")
def test_multi_primary_mode_waits_for_the_drain_too(site):
    assert site.stage.raftctl("config", "set", "group.single_primary_mode=false", "--yes").returncode == 0
    wait_until(lambda: site.stage.takes_a_write(site.target), what="several primaries", timeout=SECONDS)
    assert site.stage.healthy_primary() == site.primary
    transaction, waiting = site.hold()
    transaction.execute(site.insert)
    transaction.execute("COMMIT")
    assert [one.result() for one in waiting] == [site.target] * 2
