"""Bootstrap whole sandboxes with real servers and controllers."""

from __future__ import annotations

import itertools
import json
import shutil
import signal
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
import yaml

from raftctl.bootstrap import formation
from raftctl.bootstrap.checks import host_facts
from raftctl.bootstrap.checks.host_facts import HostFacts
from raftctl.bootstrap.primary import PrimaryRefusal
from raftctl.bootstrap.run import BootstrapReport, bootstrap
from raftctl.bootstrap.set_up import PreflightError
from raftctl.client.api import ApiClient
from raftctl.cluster.state import Phase
from raftctl.controller.mysqld_unit import pre_start_protocol
from raftctl.errors import NoQuorumError, RaftctlError, RefusedError
from raftctl.hosts.services import Unit
from raftctl.inventory.load import load_inventory
from raftctl.inventory.model import ClusterInventory, InventoryHost
from raftctl.mysql.connection.client import Endpoint, connect, unverified_tls
from raftctl.mysql.connection.errors import OfflineMode
from raftctl.reports.facts import MemberFacts
from raftctl.sandbox.cluster import Sandbox, Target
from raftctl.sandbox.distribution import MySQLDistribution
from raftctl.sandbox.layout import CLUSTER, Shape
from raftctl.sandbox.mysqld import greets
from raftctl.sandbox.up import create_application
from raftctl.secret import Secret
from tests.support import other_engines
from tests.support.program import run_program
from tests.support.sandboxes import CALM_SETTINGS, mysqld_socket, planned_sandbox, query, wait_for_mysqld
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql


@contextmanager
def fresh_sandbox(**shape: int) -> Iterator[Sandbox]:
    """Start servers without controllers, and write their inventory."""
    with planned_sandbox(Shape(**shape, settings=CALM_SETTINGS)) as sandbox:
        sandbox.write_inventory()
        sandbox.start_all()
        yield sandbox


@pytest.fixture
def sandbox(distribution: MySQLDistribution) -> Iterator[Sandbox]:
    """Three servers without controllers."""
    with fresh_sandbox() as sandbox:
        yield sandbox


@pytest.fixture(scope="module")
def running(distribution: MySQLDistribution) -> Iterator[Sandbox]:
    """A bootstrapped cluster without data. Each test leaves it unchanged."""
    with fresh_sandbox() as sandbox:
        run(sandbox)
        yield sandbox


@pytest.fixture(scope="module")
def untouched(distribution: MySQLDistribution) -> Iterator[Sandbox]:
    """Three servers for the tests in which bootstrap refuses to change anything."""
    with fresh_sandbox() as sandbox:
        yield sandbox


def cluster_of(sandbox: Sandbox) -> ClusterInventory:
    return load_inventory(sandbox.inventory).cluster()


def run(sandbox: Sandbox, *, dry_run: bool = False) -> BootstrapReport:
    return bootstrap(cluster_of(sandbox), dry_run=dry_run, timeout=90)


def execute(sandbox: Sandbox, name: str, *statements: str) -> None:
    """Run a statement as root, with super_read_only off meanwhile."""
    endpoint = Endpoint(user="root", password=Secret(""), unix_socket=str(mysqld_socket(sandbox, name)))
    with connect(endpoint, connect_timeout=10.0, timeout=60) as conn:
        for statement in ("SET GLOBAL super_read_only = OFF", *statements):
            conn.execute(statement)


@pytest.mark.quick
def test_from_nothing_to_healthy_and_then_nothing_to_do(sandbox: Sandbox) -> None:
    planned = run(sandbox, dry_run=True)
    assert list(sandbox.directory.glob("*/controller.yaml")) == [], "a dry run changes nothing"
    assert not cluster_of(sandbox).credentials.exists()
    report = run_two_at_once(sandbox)
    assert report.changed == planned.changed
    assert report.changed[-2].endswith("writes stop (durability_policy: strict)")
    assert report.changed[-1].endswith("(acknowledge_from: disk)")
    assert (report.primary, planned.primary) == ("db1", "db1")
    again = run(sandbox)
    assert (again.changed, again.primary) == ([], "db1")
    assert run(sandbox, dry_run=True).changed == []

    create_application(cluster_of(sandbox), database="app", user="app", password=Secret("app-Pw-1"))
    create_application(cluster_of(sandbox), database="app", user="app", password=Secret("app-Pw-2"))
    member = sandbox.layout.member("db1")
    app = Endpoint(
        user="app", password=Secret("app-Pw-2"), host=member.address, port=member.mysql_port, tls=unverified_tls()
    )
    with connect(app, connect_timeout=10.0, timeout=60) as conn:
        conn.execute("CREATE TABLE app.t (id INT PRIMARY KEY)")
        conn.execute("INSERT INTO app.t VALUES (1)")
        with pytest.raises(RaftctlError):
            conn.execute("SET GLOBAL super_read_only = ON")
    for name in ("db2", "db3"):
        wait_until(lambda n=name: has_row(sandbox, n), what=f"{name} has the row")


def run_two_at_once(sandbox: Sandbox) -> BootstrapReport:
    """Check that only one of them works at a time, and return the report of the first."""
    with ThreadPoolExecutor(2) as pool:
        both = [pool.submit(run, sandbox) for _ in range(2)]
    refused = [str(future.exception()) for future in both if future.exception()]
    assert [text for text in refused if not text.startswith("another raftctl command uses ")] == []
    return max((future.result() for future in both if not future.exception()), key=lambda report: len(report.changed))


def has_row(sandbox: Sandbox, name: str) -> bool:
    tables = query(sandbox, name, "SELECT COUNT(*) FROM information_schema.tables WHERE table_schema = 'app'")
    return tables == "1" and query(sandbox, name, "SELECT COUNT(*) FROM app.t") == "1"


def test_an_existing_primary_is_adopted_and_copied_while_an_application_writes(
    sandbox: Sandbox, monkeypatch: pytest.MonkeyPatch
) -> None:
    """db1 replicates from it already. db3 is empty, and needs transactions that are in no binary log any more."""
    execute(
        sandbox,
        "db2",
        "SET GLOBAL read_only = OFF",
        "CREATE DATABASE app",
        "CREATE TABLE app.t (id INT PRIMARY KEY)",
        "CREATE USER app IDENTIFIED BY 'app-Pw-1'",
        "GRANT ALL ON app.* TO app",
        "GRANT REPLICATION SLAVE ON *.* TO app",
    )
    member = sandbox.layout.member("db2")
    app = Endpoint(
        user="app", password=Secret("app-Pw-1"), host=member.address, port=member.mysql_port, tls=unverified_tls()
    )
    source = f"SOURCE_HOST = '{member.address}', SOURCE_PORT = {member.mysql_port}, SOURCE_USER = 'app'"
    source += ", SOURCE_PASSWORD = 'app-Pw-1', SOURCE_SSL = 1, SOURCE_AUTO_POSITION = 1"
    execute(
        sandbox, "db1", f"CHANGE REPLICATION SOURCE TO {source}", "START REPLICA", "SET GLOBAL super_read_only = ON"
    )
    wait_until(lambda: "app" in query(sandbox, "db1", "SELECT GROUP_CONCAT(user) FROM mysql.user"), what="db1 follows")

    def purge() -> str:  # MySQL keeps a file that a replica still reads
        execute(sandbox, "db2", "FLUSH BINARY LOGS", "PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY")
        return query(sandbox, "db2", "SELECT @@gtid_purged")

    other_engines.create(sandbox, "db2")
    wait_until(purge, what="purged binary logs")
    with writer(app) as acknowledged, other_engines.writing(sandbox, "db2"):
        wait_until(lambda: len(acknowledged) > 10, what="rows before the adoption")
        with monkeypatch.context() as patch:
            patch.setattr(host_facts, "gather_facts", first_of("db2", acknowledged))
            report = run(sandbox)
        before = len(acknowledged)
        wait_until(lambda: len(acknowledged) > before + 10, what="rows after the adoption")
    assert report.primary == "db2"
    assert [line for line in report.changed if "data replaced" in line] == ["db3: data replaced by a copy of db2's"]
    for name in ("db2", "db1", "db3"):
        wait_for_rows(sandbox, name, set(acknowledged))
    written = other_engines.rows(sandbox, "db2")
    wait_until(lambda: other_engines.rows(sandbox, "db3") == written, what="db3 has the rows outside InnoDB")
    assert query(sandbox, "db2", "SELECT @@super_read_only") == "0"
    assert run(sandbox).changed == []


def first_of(source: str, acknowledged: list[int]) -> Callable[..., HostFacts]:
    """Return a `gather_facts` that looks at the source first, and at the others when they have newer rows."""
    gather, done = host_facts.gather_facts, threading.Event()

    def in_order(cluster: ClusterInventory, host: InventoryHost, *login: Any) -> HostFacts:
        if host.name != source:
            assert done.wait(60)
            before = len(acknowledged)
            wait_until(lambda: len(acknowledged) > before + 20, what="rows that the source did not have")
        found = gather(cluster, host, *login)
        if host.name == source:
            done.set()
        return found

    return in_order


def wait_for_rows(sandbox: Sandbox, name: str, expected: set[int]) -> None:
    """Wait until a member has all expected rows of app.t. A slow replica may need a while to apply them."""
    try:
        wait_until(lambda: expected <= rows(sandbox, name), what=f"{name} has every acknowledged row", timeout=90)
    except AssertionError as error:
        missing = sorted(expected - rows(sandbox, name))
        executed = {n: query(sandbox, n, "SELECT @@gtid_executed") for n in ("db1", "db2", "db3")}
        replication = query(sandbox, name, "SHOW REPLICA STATUS")
        text = f"{error}; missing: {len(missing)} of {len(expected)}, first {missing[:3]}, last {missing[-3:]}"
        raise AssertionError(f"{text}; {executed}; {replication}") from None


@contextmanager
def writer(app: Endpoint) -> Iterator[list[int]]:
    """Insert rows into app.t all the time. Yields the acknowledged ones."""
    acknowledged: list[int] = []
    done = threading.Event()

    def write() -> None:
        numbers = itertools.count()
        while not done.is_set():
            try:
                with connect(app, connect_timeout=30, timeout=30) as conn:
                    while not done.wait(0.002):  # without pauses, replicas on a slow disk would lag ever more
                        number = next(numbers)
                        conn.execute(f"INSERT INTO app.t VALUES ({number})")
                        acknowledged.append(number)
            except RaftctlError:
                done.wait(0.01)

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield acknowledged
    finally:
        done.set()
        thread.join()


def rows(sandbox: Sandbox, name: str) -> set[int]:
    text = query(sandbox, name, "SELECT JSON_ARRAYAGG(id) FROM app.t")
    return set(json.loads(text))


def test_diverged_members_are_refused_untouched(untouched: Sandbox) -> None:
    execute(untouched, "db1", "CREATE DATABASE one")
    execute(untouched, "db2", "CREATE DATABASE two")
    with pytest.raises(RefusedError) as caught:
        run(untouched)
    assert caught.value.reason == PrimaryRefusal.DIVERGED
    assert list(untouched.directory.glob("*/controller.yaml")) == []
    assert query(untouched, "db1", "SELECT COUNT(*) FROM mysql.user WHERE user LIKE 'raftctl%'") == "0"
    assert list(cluster_of(untouched).credentials.iterdir()) == []


def test_an_unfit_host_is_named_and_nothing_is_changed(untouched: Sandbox) -> None:
    untouched.host("db3").services.mask(Unit.MYSQLD, timeout=10)
    untouched.host("db3").services.kill(Unit.MYSQLD, timeout=30)
    with pytest.raises(PreflightError) as caught:
        run(untouched)
    assert "db3 failed the checks, so no host was set up" in str(caught.value)
    assert {f.host for f in caught.value.findings if f.severity == "fail"} == {"db3"}
    assert list(untouched.directory.glob("*/controller.yaml")) == []
    untouched.start("db3", Target.MYSQLD)
    wait_for_mysqld(untouched, "db3")


def test_the_accounts_are_in_no_binary_log(running: Sandbox) -> None:
    assert query(running, "db1", "SELECT COUNT(*) FROM mysql.user WHERE user LIKE 'raftctl%'") == "7"
    assert query(running, "db1", "SELECT @@gtid_executed") == ""


def test_files_that_were_lost_are_written_again_and_the_controller_restarted(running: Sandbox) -> None:
    (running.directory / "db2" / "tls" / "node.key").unlink()
    report = run(running)
    assert report.changed == [
        f"db2: files written to {running.directory.resolve()}/db2: tls/node.key, tls/node.crt",
        "db2: controller restarted with its new files",
    ]
    assert run(running).changed == []


def test_a_cluster_that_lost_only_its_configurations_keeps_its_log(running: Sandbox) -> None:
    for name in running.layout.names:
        (running.directory / name / "controller.yaml").unlink()
    changed = run(running).changed
    assert f"db3: files written to {running.directory.resolve()}/db3: controller.yaml" in changed
    assert [line for line in changed if "deleted" in line or "initialized" in line] == []
    assert run(running).changed == []


def test_other_credentials_cannot_take_the_hosts_over(running: Sandbox) -> None:
    credentials = cluster_of(running).credentials
    kept = credentials.rename(credentials.with_name("kept"))
    with pytest.raises(PreflightError, match="but your credentials are for another cluster"):
        run(running)
    shutil.rmtree(credentials)
    kept.rename(credentials)
    assert run(running).changed == []


def test_other_members_than_the_clusters_are_refused(running: Sandbox) -> None:
    text = running.inventory.read_text()
    document = yaml.safe_load(text)
    hosts = document["all"]["children"]["sandbox"]["hosts"]
    del hosts["db2"], hosts["db3"]
    running.inventory.write_text(yaml.safe_dump(document))
    try:
        with pytest.raises(RefusedError, match="db2 is not in the inventory; db3 is not in the inventory") as caught:
            run(running)
    finally:
        running.inventory.write_text(text)
    assert caught.value.reason == "members-differ"
    assert run(running).changed == []


def test_a_removed_member_founds_another_cluster(sandbox: Sandbox) -> None:
    """Its controller would not start with the log of the old cluster."""
    run(sandbox)
    kept = sandbox.directory / "db3" / "state" / pre_start_protocol.SAVED / "db1.binlog"
    kept.parent.mkdir(exist_ok=True)
    kept.touch()
    done = run_program("-i", str(sandbox.inventory), "member", "remove", "db3", "--yes", timeout=120)
    assert done.returncode == 0, done.stderr
    execute(sandbox, "db3", "STOP REPLICA", "RESET REPLICA ALL")
    document = yaml.safe_load(sandbox.inventory.read_text())
    hosts = document["all"]["children"]["sandbox"]["hosts"]
    del hosts["db1"], hosts["db2"]
    other = sandbox.directory / "other"
    other.mkdir()
    (other / "inventory.yaml").write_text(yaml.safe_dump(document))
    report = bootstrap(load_inventory(other / "inventory.yaml").cluster(), timeout=90)
    assert report.primary == "db3"
    assert "db3: log of its former cluster deleted" in report.changed
    assert kept.exists(), "somebody may still need these transactions"


def test_a_removed_member_serves_nobody_until_it_seeds_another_cluster(sandbox: Sandbox) -> None:
    def serves(name: str) -> bool:
        endpoint = Endpoint(user="reader", password=Secret(""), unix_socket=str(mysqld_socket(sandbox, name)))
        try:
            with connect(endpoint, connect_timeout=30.0, timeout=30.0) as conn:
                return conn.scalar("SELECT COUNT(*) FROM shop.t") == 0
        except OfflineMode:
            return False

    def restart(name: str) -> None:
        sandbox.kill(name, Target.MYSQLD, restart=False)
        sandbox.start(name, Target.MYSQLD)
        wait_until(lambda: greets(mysqld_socket(sandbox, name)), what="its mysqld is up", timeout=120)

    table = "CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY)"
    execute(sandbox, "db1", *table, "CREATE USER reader", "GRANT SELECT ON shop.* TO reader")
    run(sandbox)
    assert serves("db3")
    done = run_program("-i", str(sandbox.inventory), "member", "remove", "db3", "--yes", timeout=180)
    assert (done.returncode, "SET PERSIST offline_mode = OFF" in done.stdout + done.stderr) == (0, True), done
    assert not serves("db3")
    restart("db3")
    assert not serves("db3")

    execute(sandbox, "db3", "RESET REPLICA ALL", "SET GLOBAL super_read_only = ON")
    assert [sandbox.add(witness=witness) for witness in (False, True)] == ["db4", "w1"]
    document = yaml.safe_load(sandbox.inventory.read_text())
    hosts = document["all"]["children"]["sandbox"]["hosts"]
    del hosts["db1"], hosts["db2"]
    (other := sandbox.directory / "other").mkdir()
    (other / "inventory.yaml").write_text(yaml.safe_dump(document))
    report = bootstrap(load_inventory(other / "inventory.yaml").cluster(), timeout=180)
    assert report.primary == "db3"
    wait_until(lambda: serves("db3") and serves("db4"), what="both serve applications", timeout=60)
    assert "offline_mode" not in (sandbox.directory / "db3" / "data" / "mysqld-auto.cnf").read_text()


@contextmanager
def without_raftctl(sandbox: Sandbox, *names: str) -> Iterator[None]:
    """Stop these hosts' controllers and hide their files, as if raftctl had been uninstalled there."""
    files = [sandbox.directory / name / file for name in names for file in ("controller.yaml", "state")]
    services = [sandbox.host(name).services for name in names]
    for service in services:
        service.kill(Unit.WATCHDOG, signal.SIGSTOP, timeout=10)  # it would start the controller again
        service.mask(Unit.CONTROLLER, timeout=10)
        service.kill(Unit.CONTROLLER, timeout=30)
    for file in files:
        file.rename(f"{file}.kept")
    yield
    assert [file for file in files if file.exists()] == []
    for file in files:
        Path(f"{file}.kept").rename(file)
    for service in services:
        service.unmask(Unit.CONTROLLER, timeout=10)
    assert run(sandbox).changed == [f"{name}: controller started" for name in names]
    for service in services:
        service.kill(Unit.WATCHDOG, signal.SIGCONT, timeout=10)


def test_a_member_that_was_installed_again_keeps_its_data_and_does_not_vote(running: Sandbox) -> None:
    """With an empty log it could vote twice, and the cluster would replace its data."""
    with without_raftctl(running, "db3"):
        execute(running, "db3", "SET sql_log_bin = 0", "CREATE DATABASE other")
        with pytest.raises(RefusedError, match="db3 has no controller, but the cluster already exists on db1, db2"):
            run(running)
        execute(running, "db3", "SET sql_log_bin = 0", "DROP DATABASE other", "SET GLOBAL super_read_only = ON")


def test_a_host_that_was_off_when_raftctl_was_uninstalled_cannot_bring_the_old_cluster_back(running: Sandbox) -> None:
    """Its log may name it as the primary. Then its old data would replace that of the others."""
    cluster = cluster_of(running)
    api = ApiClient.from_directory(cluster.credentials)

    def phase() -> Phase | None:
        answer = api.fetch_all({"db3": cluster.members()["db3"]}, "/v1/member", 5, MemberFacts)["db3"]
        return None if isinstance(answer, str) else answer.state.phase

    with without_raftctl(running, "db1", "db2"):
        running.host("db3").services.kill(Unit.CONTROLLER, timeout=30)
        running.host("db3").services.start(Unit.CONTROLLER, timeout=30)
        wait_until(lambda: phase() is Phase.UNINITIALIZED, what="db3's controller runs, and knows no state")
        with pytest.raises(RefusedError, match="db1 has no controller, but the cluster already exists on db3"):
            run(running, dry_run=True)


def test_a_deleted_account_is_created_again(running: Sandbox) -> None:
    """The controller cannot log in, so it kills mysqld once: it might be writable. The next one must stay up."""
    services = running.host("db3").services
    before = services.main_pid(Unit.MYSQLD, timeout=10)
    execute(
        running,
        "db3",
        "SET sql_log_bin = 0",
        "DROP USER raftctl@localhost, raftctl@'127.0.0.1'",
        "SET GLOBAL super_read_only = ON",
    )
    services.kill(Unit.CONTROLLER, timeout=30)
    services.start(Unit.CONTROLLER, timeout=30)
    wait_for_mysqld(running, "db3", other_than=before)
    assert run(running).changed == ["db3: MySQL account created: raftctl"]


def test_settings_that_only_the_log_can_change_are_pointed_out(running: Sandbox) -> None:
    text = running.inventory.read_text()
    changed = yaml.safe_load(text)
    changed["all"]["children"][CLUSTER]["vars"]["raftctl"]["durability"] = "all"
    running.inventory.write_text(yaml.safe_dump(changed))
    try:
        (warning,) = [found for found in run(running, dry_run=True).warnings if found.check == "settings"]
    finally:
        running.inventory.write_text(text)
    assert warning.what == "durability is majority, but the inventory has all"
    assert warning.fix == "run `raftctl config apply`"


def test_why_there_is_no_leader_is_said_for_each_member(running: Sandbox) -> None:
    cluster = cluster_of(running)
    api = ApiClient.from_directory(cluster.credentials)
    wait_until(
        lambda: (
            not isinstance(
                formation.leader_among(api.fetch_all(cluster.members(), "/v1/member", 2.0, MemberFacts)), str
            )
        ),
        what="a leader",
    )
    services = [running.host(name).services for name in ("db1", "db2")]
    for service in services:
        service.kill(Unit.WATCHDOG, signal.SIGSTOP, timeout=10)  # it would start the controller before bootstrap does
        service.mask(Unit.CONTROLLER, timeout=10)
        service.kill(Unit.CONTROLLER, timeout=30)

    def complaint() -> str | None:
        found = formation.leader_among(api.fetch_all(cluster.members(), "/v1/member", 2.0, MemberFacts))
        # while it still leads it may have an entry that it cannot commit any more
        return found if isinstance(found, str) and not found.startswith("the leader") else None

    found = wait_until(complaint, what="the third controller no longer leads")
    with pytest.raises(NoQuorumError) as caught:
        formation.wait_for_leader(api, cluster.members(), timeout=0)
    for service in services:
        service.unmask(Unit.CONTROLLER, timeout=10)
    assert found.startswith("too few controllers answer")
    assert caught.value.causes[1:] == ("db1: connection refused", "db2: connection refused")
    assert sorted(run(running).changed) == ["db1: controller started", "db2: controller started"]
    for service in services:
        service.kill(Unit.WATCHDOG, signal.SIGCONT, timeout=10)
