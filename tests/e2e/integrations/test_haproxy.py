"""Applications behind HAProxy 2.6 and 3.0 at once, on a real cluster of each engine."""

from __future__ import annotations

import contextlib
import dataclasses
import itertools
import time
from collections.abc import Iterator

import pytest

from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection, connect
from raftctl.mysql.connection.errors import ConnectionLost
from raftctl.sandbox.cluster import Target
from raftctl.sandbox.distribution import MySQLDistribution
from tests.support.hand_made import sandbox_sql
from tests.support.programs.haproxy import VERSIONS, HAProxy, start_haproxy
from tests.support.stage import CALM, Stage, connect_soon, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql]

SECONDS = 60.0
WITHOUT_CONTROLLERS_SECONDS = 15.0  # longer than the lease, and than every time limit of HAProxy's script


@dataclasses.dataclass(frozen=True)
class Proxied:
    stage: Stage
    proxies: list[HAProxy]

    def connect(self, port: int) -> Connection:
        endpoint = dataclasses.replace(self.stage.login, host="127.0.0.1", port=port)
        return connect(endpoint, connect_timeout=SECONDS, timeout=SECONDS)

    def member_of(self, client: Connection) -> str:
        port = int(client.scalar("SELECT @@port"))
        return next(name for name in self.stage.sandbox.layout.names if self.stage.endpoint(name).port == port)

    def writes(self, client: Connection) -> bool:
        try:
            client.execute(f"INSERT INTO `{self.stage.database}`.proxied VALUES ()")
        except MySQLError:
            return False
        return True

    @contextlib.contextmanager
    def clients_of(self, member: str, *, reads: bool = False) -> Iterator[list[Connection]]:
        """One connection through each proxy, as soon as it leads to this member."""

        def attempt(port: int) -> Connection | None:
            with contextlib.suppress(MySQLError):
                client = stack.enter_context(self.connect(port))
                return client if self.member_of(client) == member else None
            return None

        with contextlib.ExitStack() as stack:
            ports = [proxy.replicas_port if reads else proxy.primary_port for proxy in self.proxies]
            yield [wait_until(lambda port=port: attempt(port), what=member, timeout=SECONDS) for port in ports]


def is_closed(client: Connection) -> bool:
    try:
        client.scalar("SELECT 1", timeout=20.0)
    except ConnectionLost:  # one that hangs raises StatementTimeout
        return True
    return False


@pytest.fixture(scope="module", params=["semi-sync", "group"])
def proxied(request: pytest.FixtureRequest, distribution: MySQLDistribution) -> Iterator[Proxied]:
    with contextlib.ExitStack() as stack:
        stage = stack.enter_context(start_stage(namespaces=False, settings=(*CALM, f"engine={request.param}")))
        with connect_soon(stage) as conn:
            conn.execute("CREATE TABLE proxied (n BIGINT AUTO_INCREMENT PRIMARY KEY)")
        inventory = stage.sandbox.inventory
        yield Proxied(stage, [stack.enter_context(start_haproxy(inventory, version=one)) for one in VERSIONS])


@pytest.mark.only_engine("semi-sync")
def test_a_switchover_closes_the_old_connections(proxied: Proxied) -> None:
    stage = proxied.stage
    with proxied.clients_of(stage.healthy_primary()) as clients:
        stage.switch_over()
        assert all(is_closed(client) for client in clients), "the old primary would answer, read-only"
    for proxy in proxied.proxies:
        with proxied.connect(proxy.primary_port) as client:
            assert proxied.writes(client)


def test_restarts_of_the_controllers_disconnect_nobody(proxied: Proxied) -> None:
    stage = proxied.stage
    primary = stage.healthy_primary()
    replica = next(name for name in stage.sandbox.layout.names if name != primary)
    with proxied.clients_of(primary) as writers, proxied.clients_of(replica, reads=True) as readers:
        for name in (replica, primary):
            stage.stop_controller_for_upgrade(name)
            stage.sandbox.start(name, Target.CONTROLLER)
            assert stage.healthy_primary() == primary
        assert all(proxied.writes(client) for client in writers)
        assert not any(is_closed(client) for client in readers)


def test_old_and_new_connections_work_without_any_controller(proxied: Proxied) -> None:
    stage = proxied.stage
    primary = stage.healthy_primary()
    replicas = [name for name in stage.sandbox.layout.names if name != primary]
    with proxied.clients_of(primary) as writers, proxied.clients_of(replicas[0], reads=True) as readers:
        for name in (*replicas, primary):
            stage.sandbox.kill(name, Target.CONTROLLER)
        end = time.monotonic() + WITHOUT_CONTROLLERS_SECONDS
        for proxy, writer in itertools.cycle(zip(proxied.proxies, writers, strict=True)):
            with proxied.connect(proxy.primary_port) as client, proxied.connect(proxy.replicas_port) as reader:
                assert (proxied.writes(client), proxied.writes(writer), is_closed(reader)) == (True, True, False)
            if time.monotonic() > end:
                break
            time.sleep(0.25)  # the application's pace
        for name in (primary, *replicas):
            stage.sandbox.start(name, Target.CONTROLLER)
        assert stage.healthy_primary() == primary
        assert all(proxied.writes(client) for client in writers)
        assert not any(is_closed(client) for client in readers)


@pytest.mark.only_engine("semi-sync")
def test_a_frozen_host(proxied: Proxied) -> None:
    stage = proxied.stage
    old = stage.healthy_primary()
    with proxied.clients_of(old) as clients:
        stage.sandbox.freeze(old, Target.HOST)
        new = str(stage.wait_new_primary(old).primary)
        assert all(is_closed(client) for client in clients)
    with proxied.clients_of(new) as clients:
        stage.sandbox.thaw(old, Target.HOST)
        assert stage.healthy_primary() == new
        assert all(proxied.writes(client) for client in clients)


@pytest.mark.only_engine("semi-sync")
def test_replicas_with_wrong_rows_get_no_reads_and_the_primary_takes_the_last(proxied: Proxied) -> None:
    stage, sql = proxied.stage, sandbox_sql(proxied.stage.sandbox)
    primary = stage.healthy_primary()
    errant, skipping = (name for name in stage.sandbox.layout.names if name != primary)
    source = sql(primary, "SELECT @@server_uuid")

    def served_by(proxy: HAProxy) -> set[str]:
        with contextlib.ExitStack() as stack, contextlib.suppress(MySQLError):  # open ones, because of `leastconn`
            return {proxied.member_of(stack.enter_context(proxied.connect(proxy.replicas_port))) for _ in range(4)}
        return set()

    def wait_for_readers_on(*members: str) -> None:
        wait_until(lambda: all(served_by(one) == set(members) for one in proxies), what=str(members), timeout=SECONDS)

    with start_haproxy(stage.sandbox.inventory, "--health-checks", version=VERSIONS[0]) as checking:
        proxies = [*proxied.proxies, checking]
        with proxied.clients_of(errant, reads=True) as readers:
            write = f"INSERT INTO `{stage.database}`.proxied VALUES (-1)"
            sql(errant, f"SET GLOBAL super_read_only = OFF; {write}; SET GLOBAL super_read_only = ON")
            wait_for_readers_on(skipping)
            wait_until(lambda: all(map(is_closed, readers)), what="its readers are disconnected", timeout=SECONDS)
        sql(skipping, f"SET GLOBAL gtid_purged = '+{source}:{stage.executed(primary).restrict(source).count() + 1}'")
        with proxied.connect(proxies[0].primary_port) as client:
            assert proxied.writes(client)
        wait_for_readers_on(primary)
        for name in (errant, skipping):
            done = stage.raftctl("member", "rebuild", name, "--yes")
            assert done.returncode == 0, done
        wait_for_readers_on(errant, skipping)


@pytest.mark.only_engine("semi-sync")
def test_health_checks_serve_a_haproxy_without_the_script(proxied: Proxied) -> None:
    stage = proxied.stage
    with start_haproxy(stage.sandbox.inventory, "--health-checks", version=VERSIONS[0]) as proxy:
        assert "lua" not in proxy.configuration.read_text()
        with Proxied(stage, [proxy]).clients_of(stage.healthy_primary()) as (client,):
            stage.switch_over()
            wait_until(client.has_hung_up, what="the old connection ends", timeout=SECONDS)
        with Proxied(stage, [proxy]).clients_of(stage.healthy_primary()) as (client,):
            assert proxied.writes(client)
