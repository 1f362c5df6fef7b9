"""Each command that `status` advises is accepted as printed, in the situation that advises it, and helps."""

from __future__ import annotations

import datetime as dt
import shutil
from collections.abc import Iterator
from pathlib import Path

import pymysql
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from raftctl.member_files.layout import HostLayout
from raftctl.sandbox.base import Target
from raftctl.sandbox.distribution import MySQLDistribution
from raftctl.sandbox.mysqld import greets, write_private
from raftctl.status.model import ClusterStatus, IssueCode, MemberRow
from raftctl.waiting import in_background
from tests.support.advised import commands_in, follow, on_the_screen, shows
from tests.support.as_root import codes, holding, roles, sql
from tests.support.sandboxes import mysqld_socket, wait_for_mysqld
from tests.support.stage import CALM, WAIT_SECONDS, Stage, reopened, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql]


@pytest.fixture(scope="module")
def shared(distribution: MySQLDistribution) -> Iterator[Stage]:
    settings = (*CALM, "failover.when_slow=warn", "failover.cooldown=1s")
    with start_stage(namespaces=False, settings=settings) as made:
        yield made


@pytest.fixture
def stage(shared: Stage) -> Stage:
    """An earlier test may have replaced the certificates."""
    return reopened(shared)


def succeeds(stage: Stage, line: str) -> None:
    done = stage.raftctl(*line.split())
    assert done.returncode == 0, done


def row_of(status: ClusterStatus, name: str) -> MemberRow:
    return next(row for row in status.members if row.name == name)


def test_the_commands_that_only_show_something(stage: Stage) -> None:
    primary, replicas = roles(stage)
    assert "--fence" in shows(stage, "force-members --help")
    assert "--accept-data-loss" in shows(stage, "failover --help")
    assert "--latest" in shows(stage, "restore --help")
    assert "--env-file" in shows(stage, "backup expire --help")
    assert "durability_policy" in shows(stage, "config show")
    assert primary in shows(stage, "history --steps")
    assert primary in shows(stage, "explain")
    assert replicas[0] in shows(stage, "explain *", replicas[0])
    assert replicas[0] in shows(stage, "logs *", *replicas)
    shows(stage, "doctor")
    shows(stage, "checksum")


def test_failover_and_resume_during_a_pause(stage: Stage) -> None:
    old = stage.healthy_primary()
    succeeds(stage, "pause --reason test")
    stage.sandbox.kill(old, Target.HOST)
    follow(stage, IssueCode.PRIMARY_UNREACHABLE, "failover", until=lambda now: now.primary not in (None, old))
    stage.sandbox.start(old, Target.HOST)
    follow(stage, IssueCode.PAUSED, "resume")
    assert stage.takes_a_write(stage.healthy_primary())


def test_writes_go_on_without_the_replicas(stage: Stage) -> None:
    primary, replicas = roles(stage)
    for name in replicas:
        stage.sandbox.kill(name, Target.MYSQLD, restart=False)
    follow(stage, IssueCode.ACKS_SHORT, "config set durability_policy=available")
    wait_until(lambda: stage.takes_a_write(primary), what="a write", timeout=WAIT_SECONDS)
    for name in replicas:
        stage.sandbox.start(name, Target.MYSQLD)
    stage.wait_healthy()
    succeeds(stage, "config undo --yes")


def test_a_lost_host_is_removed_and_added_again(stage: Stage) -> None:
    _, (lost, _) = roles(stage)
    stage.sandbox.kill(lost, Target.HOST)
    status = follow(
        stage, IssueCode.MEMBER_UNREACHABLE, "member remove *", until=lambda now: IssueCode.NOT_A_MEMBER in codes(now)
    )
    assert status.quorum.voters == 2
    assert f"member remove {lost}" not in commands_in(stage.raftctl("status", "--all").stdout)
    stage.sandbox.start(lost, Target.HOST)
    wait_for_mysqld(stage.sandbox, lost)
    follow(stage, IssueCode.NOT_A_MEMBER, "member add *")
    stage.wait(lambda now: now.health == "ok" and now.quorum.voters == 3, "it is a member again")


def test_a_member_that_is_leaving_is_kept(stage: Stage) -> None:
    """A client's lock keeps the primary from locking the member's account, so the removal does not end."""
    primary, (leaving, _) = roles(stage)

    def hold_the_removal_up() -> None:
        with holding(stage, primary, "LOCK TABLES mysql.user READ"):
            stage.cluster.post(stage.status(), "/v1/members/remove", {"name": leaving, "by": "a test"}, 30.0)
            stage.wait(lambda now: IssueCode.LEAVING in codes(now), "the removal has begun")
            stage.wait(lambda now: IssueCode.LEAVING not in codes(now), "the removal is over")

    held = in_background(hold_the_removal_up)
    follow(stage, IssueCode.LEAVING, "member rejoin *")
    held.result(WAIT_SECONDS)
    assert leaving in stage.wait_healthy().durability.sync_set


def test_a_replica_gets_the_accounts_that_it_lacks(stage: Stage) -> None:
    primary, replicas = roles(stage)
    sql(stage, primary, "SET sql_log_bin = 0", "CREATE USER shop")
    with pymysql.connect(unix_socket=str(mysqld_socket(stage.sandbox, primary)), user="shop"):
        follow(stage, IssueCode.CANNOT_SERVE, "member rebuild * --from-primary", member=replicas[0])
    assert sql(stage, replicas[0], "SELECT COUNT(*) FROM mysql.user WHERE user = 'shop'") == ((1,),)
    sql(stage, primary, "DROP USER IF EXISTS shop")


def test_a_damaged_replica_on_a_new_data_directory(stage: Stage, distribution: MySQLDistribution) -> None:
    """These are the steps of docs/operate/recovery.md."""
    primary, (damaged, _) = roles(stage)
    stage.sandbox.stop(damaged, Target.MYSQLD)
    shutil.rmtree(stage.data_directory(damaged))
    distribution.initialize(stage.data_directory(damaged))
    stage.sandbox.start(damaged, Target.MYSQLD)
    wait_until(lambda: greets(mysqld_socket(stage.sandbox, damaged)), what="the empty mysqld", timeout=WAIT_SECONDS)
    wait_until(lambda: "bootstrap" in commands_in(on_the_screen(stage, "next")), what="the step", timeout=WAIT_SECONDS)
    assert commands_in(on_the_screen(stage, "cause")) <= commands_in(on_the_screen(stage, "next")) == {"bootstrap"}
    follow(stage, IssueCode.MYSQLD_UNKNOWN, "bootstrap", until=lambda now: now.health == "ok")
    stage.wait_equal(primary)


def expiring(path: Path, authority_key: Path) -> str:
    """Return the first certificate in this file, signed again so that it has 30 days left."""
    old = x509.load_pem_x509_certificate(path.read_bytes())
    end = dt.datetime.now(dt.UTC) + dt.timedelta(days=30)
    builder = x509.CertificateBuilder(
        old.issuer, old.subject, old.public_key(), x509.random_serial_number(), extensions=list(old.extensions)
    )
    key = serialization.load_pem_private_key(authority_key.read_bytes(), password=None)
    new = builder.not_valid_before(old.not_valid_before_utc).not_valid_after(end).sign(key, hashes.SHA256())
    return new.public_bytes(serialization.Encoding.PEM).decode()


def test_certificates_that_expire_are_replaced(stage: Stage) -> None:
    _, (name, _) = roles(stage)
    directory = stage.cluster.inventory.credentials
    files = {host.name: HostLayout(host.directory) for host in stage.cluster.inventory.hosts}
    own = Path(files[name].certificate)
    write_private(own, expiring(own, directory / "ca.key"))
    follow(stage, IssueCode.CERTIFICATE_EXPIRES, "rotate certificates", member=name)
    authority = expiring(directory / "ca.crt", directory / "ca.key")
    for path in (directory / "ca.crt", *(Path(one.authority) for one in files.values())):
        write_private(path, authority)
    follow(reopened(stage), IssueCode.CERTIFICATE_EXPIRES, "rotate certificates --authority")
    assert authority not in (directory / "ca.crt").read_text()


def test_the_work_is_taken_off_a_slow_member(stage: Stage) -> None:
    slow = stage.healthy_primary()
    stage.slow_disk(slow, 0.3)
    follow(stage, IssueCode.MEMBER_SLOW, "switchover", member=slow, until=lambda now: now.primary not in (None, slow))
    follow(stage, IssueCode.MEMBER_SLOW, "member drain *", member=slow, until=lambda s: row_of(s, slow).drained_until)
    stage.slow_disk(slow, 0)
    succeeds(stage, f"member undrain {slow} --yes")
    assert stage.healthy_primary() != slow


def test_the_hosts_that_force_members_has_excluded_are_removed(stage: Stage) -> None:
    """This is the last test: it leaves one member."""
    survivor, lost = roles(stage)
    stage.sandbox.power_off(lost)
    stage.wait(lambda now: not now.quorum.ok, "the quorum is lost")
    assert survivor in shows(stage, "force-members * --dry-run", survivor)
    succeeds(stage, f"force-members {survivor} --confirm {stage.cluster.name}")
    for name in lost:
        follow(
            stage,
            IssueCode.MEMBER_UNREACHABLE,
            "member remove *",
            member=name,
            until=lambda now, name=name: IssueCode.NOT_A_MEMBER in codes(now, name),
        )
    assert codes(stage.status(), survivor) == set()
    assert stage.takes_a_write(survivor)
