"""DNS, Consul and a program lead to the primary, and pools that came by the name follow it."""

from __future__ import annotations

import contextlib
import json
import stat
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftctl.bootstrap.publishing import PublishSurvey
from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection, connect
from raftctl.mysql.connection.errors import ReadOnly
from raftctl.reports.publishing import Stamp
from raftctl.sandbox.cluster import Target
from raftctl.sandbox.distribution import MySQLDistribution
from raftctl.sandbox.layout import CLUSTER
from raftctl.status.model import ClusterStatus, IssueCode
from tests.support.advised import follow
from tests.support.drivers.programs import DRIVERS
from tests.support.drivers.run import run_driver
from tests.support.programs.hook_programs import lines_of
from tests.support.programs.name_servers import READING_KEY, caching_resolver
from tests.support.published import NAME, Estate, start_estate
from tests.support.stage import CALM, WAIT_SECONDS, Stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]
once = pytest.mark.only_engine("semi-sync")


@pytest.fixture(scope="module", params=["semi-sync", "group"])
def estate(request: pytest.FixtureRequest, distribution: MySQLDistribution) -> Iterator[Estate]:
    with start_estate(f"engine={request.param}", "failover.cooldown=1s", *CALM) as made:
        yield made


@pytest.fixture
def stage(estate: Estate) -> Stage:
    return estate.stage


@pytest.fixture
def old(estate: Estate) -> str:
    return estate.published_primary()


def codes(status: ClusterStatus) -> set[IssueCode]:
    return {issue.code for issue in status.issues}


def runs(pid: str) -> bool:
    with contextlib.suppress(OSError):
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    return False


def test_a_switchover_a_crash_and_a_frozen_host(estate: Estate, stage: Stage, old: str) -> None:
    with estate.watched():
        done = stage.raftctl("switchover", "--yes", "-o", "json")
        second = json.loads(done.stdout)["primary"]
        assert (done.stderr, estate.leads_to()) == ("", [[estate.ip(second)]] * 4)
        stage.wait_healthy()
        stage.sandbox.kill(second, Target.MYSQLD)
        stage.wait_new_primary(second)
        third = estate.published_primary()
        stage.sandbox.freeze(third, Target.HOST)
        last = stage.wait_new_primary(third).primary
        estate.wait_for(last)
        stage.sandbox.thaw(third, Target.HOST)
        assert estate.published_primary() == last


@once
def test_a_wrong_record_is_corrected(estate: Estate, old: str) -> None:
    estate.dns.set(NAME, "TXT")
    estate.dns.set(NAME, "A", "192.0.2.9")
    estate.consul.call("PUT", f"kv/mysql/master/{CLUSTER}", "192.0.2.9:3306")
    estate.consul.call("PUT", "catalog/deregister", {"Node": f"raftctl-{CLUSTER}"})
    estate.wait_for(old)
    assert estate.dns.stamp(NAME) == estate.consul.stamp(CLUSTER)


def test_no_failover_waits_for_silent_servers(estate: Estate, stage: Stage, old: str) -> None:
    with estate.watched(), stage.writing() as writer, estate.dns.silent(), estate.consul.silent():
        stage.wait(lambda status: codes(status) == {IssueCode.CANNOT_PUBLISH}, "the silence is noticed")
        assert [stage.raftctl("check", topic).returncode for topic in ("all", "availability")] == [1, 0]
        stage.sandbox.kill(old, Target.MYSQLD)
        new = stage.wait_new_primary(old).primary
        assert writer.wait_for(20, WAIT_SECONDS)
        stage.wait(lambda status: codes(status) == {IssueCode.NOT_PUBLISHED}, "only the records are wrong")
        assert stage.raftctl("check", "primary").returncode == 2
        done = stage.raftctl("switchover", "--to", old, "--yes", "-o", "json")
        assert [(one["kind"], one["member"]) for one in json.loads(done.stdout)["went_wrong"]] == [
            ("not-published", old)
        ]
        assert (done.returncode, new != old) == (0, True)
    assert estate.published_primary() == old


@once
def test_the_name_outlasts_the_controllers(estate: Estate, stage: Stage, old: str) -> None:
    names = stage.sandbox.layout.names
    assert stage.raftctl("pause", "--yes").returncode == 0
    for name in names:
        stage.sandbox.stop(name, Target.CONTROLLER)
    assert (estate.leads_to(), stage.takes_a_write(old)) == ([[estate.ip(old)]] * 4, True)
    for name in names:
        stage.sandbox.start(name, Target.CONTROLLER)
    wait_until(lambda: stage.raftctl("resume", "--yes").returncode == 0, what="it resumes", timeout=WAIT_SECONDS)
    assert estate.published_primary() == old


@once
def test_only_a_flag_of_bootstrap_takes_the_record_of_another_cluster(estate: Estate, stage: Stage, old: str) -> None:
    theirs = Stamp("billing", "c0ffee", 1, "", 1)
    estate.dns.set(NAME, "TXT", f'"{theirs}"')
    estate.dns.set(NAME, "A", "192.0.2.9")
    stage.wait(lambda status: codes(status) == {IssueCode.NOT_PUBLISHED}, "the record is reported")
    findings = json.loads(stage.raftctl("doctor", "-o", "json").stdout)["findings"]
    assert sorted(one["severity"] for one in findings if one["check"] == "publish") == ["pass"] * 6 + ["warn"]
    repaired = json.loads(stage.raftctl("bootstrap", "--yes", "-o", "json").stdout)
    assert (repaired["changed"], "publish" in [one["check"] for one in repaired["warnings"]]) == ([], True)
    inventory = stage.cluster.inventory
    copied = replace(
        inventory, hosts=tuple(replace(host, directory=f"{host.directory}-new") for host in inventory.hosts)
    )
    for cluster, cluster_id, severities in (
        (copied, "new", ["fail"]),  # not Consul's record too, which leads to a host of that inventory
        (inventory, "c0ffee", []),  # a repair while no controller answers
    ):
        found = PublishSurvey(cluster, inventory.hosts).spare_other_clusters(cluster_id, None)
        assert [one.severity for one in found] == severities
    unconfirmed = stage.raftctl("bootstrap", "--take-over-name")
    assert (unconfirmed.returncode, "billing" in unconfirmed.stdout) == (2, True), unconfirmed
    assert (estate.dns.records(NAME), estate.dns.stamp(NAME)) == (["192.0.2.9"], theirs)
    follow(stage, IssueCode.NOT_PUBLISHED, "bootstrap --take-over-name")
    estate.wait_for(old)
    assert json.loads(stage.raftctl("bootstrap", "--yes", "-o", "json").stdout)["changed"] == []


@once
def test_a_refused_key_reaches_no_host_and_secrets_stay_secret(estate: Estate, stage: Stage, old: str) -> None:
    publish, serial = stage.cluster.inventory.publish, estate.dns.serial()
    key_file, token = Path(publish.dns_key_file), Path(publish.consul_token_file).read_text().strip()
    good = key_file.read_text()
    key_file.write_text(estate.dns.key_file(READING_KEY).read_text())
    try:
        said = [stage.raftctl(*words) for words in (["doctor"], ["bootstrap", "--yes"])]
    finally:
        key_file.write_text(good)
    said += [stage.raftctl(*words) for words in (["doctor", "--all"], ["inventory", "-o", "json"], ["logs"])]
    assert ([done.returncode for done in said], estate.dns.serial()) == ([1, 1, 0, 0, 0], serial), said
    assert not any(secret in done.stdout + done.stderr for done in said for secret in (token, estate.dns.secret))
    files = [path for path in stage.sandbox.directory.rglob("*") if path.is_file() and "data" not in path.parts]
    holders = [path for path in files if any(one.encode() in path.read_bytes() for one in (token, estate.dns.secret))]
    assert [(path.name, stat.S_IMODE(path.stat().st_mode)) for path in holders] == [("publish.json", 0o600)] * 3
    assert not any(READING_KEY in path.read_text() for path in holders)


@once
def test_a_failing_program_is_repeated(estate: Estate, stage: Stage, old: str) -> None:
    with estate.file("fail"):
        assert stage.raftctl("switchover", "--yes").returncode == 0
        stage.wait(lambda status: any("exit status 3" in one.text for one in status.issues), "the error is shown")
        status = stage.wait(lambda status: codes(status) == {IssueCode.NOT_PUBLISHED}, "the former primary is back")
        assert "the API is down" not in status.issues[0].text  # a program's output stays on its host
        assert "the API is down" in stage.raftctl("logs", status.primary).stdout
    assert estate.published_primary() != old


@pytest.mark.parametrize("target", [Target.MYSQLD, Target.CONTROLLER])
def test_a_late_program_is_ended(estate: Estate, stage: Stage, old: str, target: Target) -> None:
    late = next(name for name in stage.sandbox.layout.names if name != old)
    began = estate.files / f"began-{late}"
    began.unlink(missing_ok=True)
    with estate.file(f"hold-{late}"):
        assert stage.raftctl("switchover", "--to", late, "--yes").returncode == 0
        (pid,) = wait_until(lambda: lines_of(began), what="the program runs")
        stage.wait(lambda status: codes(status) == {IssueCode.NOT_PUBLISHED}, "only the program is missing")
        stage.sandbox.kill(late, target)
        if target is Target.CONTROLLER:
            stage.sandbox.kill(late, Target.MYSQLD, restart=False)
            stage.wait_new_primary(late)
            stage.sandbox.start(late, Target.CONTROLLER)
            stage.sandbox.start(late, Target.MYSQLD)
        new = stage.wait_new_primary(late).primary
        wait_until(lambda: not runs(pid), what="the program is ended", timeout=30)
        estate.wait_for(new)
        count = len(lines_of(estate.files / "result"))
    assert estate.published_primary() == new
    assert {line.rpartition(":")[0] for line in lines_of(estate.files / "result")[count - 1 :]} == {estate.ip(new)}


def is_open(conn: Connection) -> bool:
    try:
        return conn.scalar("SELECT 1") == 1
    except MySQLError:
        return False


def test_a_former_primary_closes_only_writers(stage: Stage, old: str) -> None:
    assert stage.takes_a_write(old)
    write = f"DELETE FROM {stage.database}.stray"
    with contextlib.ExitStack() as stack:
        reader, in_transaction, writer, scheduler = (
            stack.enter_context(connect(stage.endpoint(old), connect_timeout=30, timeout=30)) for _ in range(4)
        )
        assert scheduler.scalar("SELECT GET_LOCK('scheduler', 0)") == 1
        stage.switch_over()
        stage.sandbox.kill(old, Target.CONTROLLER)  # the next one must know that the member has served
        stage.sandbox.start(old, Target.CONTROLLER)
        stage.wait_healthy()
        in_transaction.execute("BEGIN")
        for conn in (in_transaction, writer):
            with pytest.raises(ReadOnly):
                conn.execute(write)
        wait_until(writer.has_hung_up, what="the writer is closed")
        late = stack.enter_context(connect(stage.endpoint(old), connect_timeout=30, timeout=30))
        with pytest.raises(ReadOnly):
            late.execute(write)
        wait_until(late.has_hung_up, what="a writer from a stale cache is closed")
        wait_until(in_transaction.has_hung_up, what="a writer that never rolls back is closed")
        wait_until(scheduler.has_hung_up, what="the holder of a lock is closed")
        assert is_open(reader)


@pytest.mark.parametrize("driver", [pytest.param(name, marks=() if name == "go" else once) for name in DRIVERS])
def test_a_pool_that_came_by_the_name_follows(estate: Estate, stage: Stage, old: str, driver: str) -> None:
    with (
        caching_resolver(estate.dns) as prefix,
        run_driver(driver, stage.endpoint(old), stage.database, name=NAME, prefix=prefix) as load,
    ):
        for change in (stage.switch_over, lambda: stage.sandbox.kill(stage.healthy_primary(), Target.MYSQLD)):
            last = load.commits()[-1]
            change()
            moved = load.wait_for_all(last.at, other_than=last.server)
            wait_until(
                lambda load=load, moved=moved: (
                    len(newest := load.attempts()[-200:]) == 200
                    and all(one.at > moved and not one.code for one in newest)
                ),
                what="no connection to the former primary is left",
                timeout=WAIT_SECONDS,
            )
    assert load.lost(stage.endpoint(stage.healthy_primary())) == set()


def test_it_follows_forced_membership(estate: Estate, stage: Stage, old: str) -> None:
    survivor, other = (name for name in stage.sandbox.layout.names if name != old)
    stage.wait_equal(old)
    with estate.watched():
        stage.sandbox.power_off([old, other])
        stage.wait(lambda status: not status.quorum.ok, "the quorum is lost")
        plan = ("force-members", survivor, "--dry-run")  # a group needs some seconds to miss its members
        wait_until(lambda: stage.raftctl(*plan).returncode == 0, what="it is accepted", timeout=WAIT_SECONDS)
        done = stage.raftctl("force-members", survivor, "--confirm", CLUSTER)
        assert done.returncode == 0, done
        estate.wait_for(survivor)
        assert estate.dns.stamp(NAME).incarnation == 2
        for name in (old, other):
            stage.sandbox.start(name, Target.HOST)
        stage.wait(lambda status: len(status.members) == 3 and status.health == "ok", "all have returned", 240)
        assert estate.published_primary() == survivor
