"""The life of one cluster of each engine. A stage begins and ends with three healthy members, so it can run alone."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
from collections.abc import Iterator

import pytest
import yaml

from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Endpoint, connect
from raftctl.sandbox.cluster import Target
from raftctl.status.model import IssueCode
from tests.journeys.journey import SECONDS, Journey, stage, start_journey
from tests.support import vip
from tests.support.backups import restored_into
from tests.support.outside_source import outside_source
from tests.support.program import run_program
from tests.support.programs.hook_programs import a_program
from tests.support.sandboxes import mysqld_pid
from tests.support.sources import assert_same_rows, create_ledger, wait_followed, writing_to

pytestmark = [pytest.mark.mysql, pytest.mark.core, pytest.mark.timeout(1200)]

WRONG_PASSWORD = 1045
CHECK_OK, CHECK_UNKNOWN = 0, 3


@pytest.fixture(scope="module", params=["semi-sync", "group"])
def journey(request, distribution, tmp_path_factory) -> Iterator[Journey]:
    with start_journey(request.param, tmp_path_factory.mktemp("journey")) as started:
        yield started


@contextlib.contextmanager
def clients_leave(journey: Journey, old: str) -> Iterator[None]:
    """Require that the old primary's idle clients are told, and that its host gives the VIP up by itself."""
    with contextlib.ExitStack() as stack:
        idle = [stack.enter_context(journey.through_proxy(journey.proxy.primary_port))]
        if journey.has_vip:
            idle.append(stack.enter_context(vip.session(journey.cluster)))
            stack.enter_context(vip.released_by(journey.cluster.sandbox, old))
        yield
        for session in idle:
            vip.wait_until_ended(session)


def assert_password_is_void(login: Endpoint) -> None:
    with pytest.raises(MySQLError) as refused:
        connect(login, connect_timeout=30.0, timeout=30.0)
    assert refused.value.code == WRONG_PASSWORD


@stage("bootstrap")
def test_bootstrap_repairs_a_host(journey: Journey) -> None:
    file = journey.cluster.sandbox.directory / journey.roles()[1] / "backup.json"
    before = file.read_bytes()
    with journey.undisturbed():
        assert journey.run("bootstrap --yes")["changed"] == []
        file.unlink()
        assert journey.run("bootstrap --yes")["changed"]
    assert file.read_bytes() == before


@stage("config set", "config edit", "config undo", "config diff")
def test_settings(journey: Journey, monkeypatch) -> None:
    def cooldown() -> str:
        return journey.run("config show")["settings"]["failover.cooldown"]

    def slow_after() -> set[str]:
        return {journey.sql(member, "SELECT @@GLOBAL.long_query_time") for member in journey.roles()}

    monkeypatch.setenv(
        "VISUAL", a_program(journey.directory, 'sed -i "s/cooldown: 2s/cooldown: 7s/; /^mysqld/d" "$1"', "editor")
    )
    with journey.undisturbed():
        journey.run("config set failover.cooldown=2s mysqld.long_query_time=2 --yes")
        journey.run("config edit --yes")
        assert (cooldown(), slow_after()) == ("7s", {"10.0"})
        journey.run("config undo --yes")
        assert (cooldown(), slow_after()) == ("2s", {"2.0"})
        assert journey.run("config diff")["variables"] == []


@stage("config apply")
def test_inventory(journey: Journey) -> None:
    file = journey.cluster.sandbox.inventory
    inventory = yaml.safe_load(file.read_text())
    (cluster,) = inventory["all"]["children"].values()
    cluster["vars"]["raftctl"] |= {"mysqld": {"max_connect_errors": 555}, "switchover": {"grace": "4s"}}
    file.write_text(yaml.safe_dump(inventory, sort_keys=False))
    with journey.undisturbed():
        assert {"mysqld.max_connect_errors", "switchover.grace"} <= set(journey.run("status")["inventory_differs"])
        assert journey.run("config apply --yes")["settings"]["switchover.grace"] == "4s"
        assert {journey.sql(member, "SELECT @@GLOBAL.max_connect_errors") for member in journey.roles()} == {"555"}
        assert journey.run("status")["inventory_differs"] == []
        assert not journey.run("config apply")["changed"]


@stage("switchover")
def test_switchover(journey: Journey) -> None:
    old, _, new = members = journey.roles()

    def asked() -> int:
        return sum(journey.hooks_of(member).count("before_switchover") for member in members)

    before = asked()
    with clients_leave(journey, old):
        told = journey.run_when_allowed(f"switchover --to {new} --yes")
    assert (told["before"], told["primary"], journey.roles()[0], asked()) == (old, new, new, before + 1)


@stage("source add", "source remove", "source cutover")
def test_source(journey: Journey) -> None:
    with outside_source(journey.cluster.sandbox) as source:
        create_ledger(source, "moved")
        can_copy = journey.cluster.wait_healthy().engine != "group"  # a running group cannot record a copy's GTIDs
        if can_copy:
            source.sql("INSERT INTO moved.t (v) VALUES (-1)", "FLUSH BINARY LOGS")
            source.sql("PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY")  # so only the copy can bring that row
        add = f"source add old --defaults-file {source.defaults_file} --yes"
        with writing_to(source, "moved", pause=0.2):  # on a busy machine, a group applies only 25 transactions a second
            journey.run(f"{add} --copy moved" if can_copy else add)
            journey.run("source remove old --yes")
            assert journey.cluster.status().sources == ()
            journey.run(f"{add} --database moved" if can_copy else add)
            assert journey.run_when_allowed("switchover --yes")["primary"] == wait_followed(journey.cluster, source)
        source.sql("SET GLOBAL super_read_only = ON")
        wait_followed(journey.cluster, source)
        journey.run("checksum --source old")
        journey.run("source cutover old --yes")
        assert_same_rows(journey.cluster, source, "moved.t")


@stage("member drain", "member undrain")
def test_drain(journey: Journey) -> None:
    _, drained, other = journey.roles()
    with journey.undisturbed():
        journey.run(f"member drain {drained}")
        journey.wait_for_readers(other)
        assert journey.cluster.raftctl("switchover", "--to", drained, "--yes").returncode == 1
        journey.run(f"member undrain {drained}")


@stage("access grant", "access revoke")
def test_credentials(journey: Journey, tmp_path) -> None:
    def as_viewer(command: str) -> int:
        environment = {**os.environ, "RAFTCTL_CREDENTIALS": str(tmp_path / "nagios")}
        return run_program("--timeout", "60s", command, env=environment, cwd=tmp_path, timeout=SECONDS).returncode

    journey.run(f"access grant nagios --role viewer --out {tmp_path}/nagios --yes")
    journey.wait_until(lambda: as_viewer("check") == CHECK_OK, "the viewer sees a healthy cluster")
    assert (as_viewer("pause"), journey.cluster.status().pause) == (1, None)
    assert journey.run("access revoke nagios --yes")["not_applied"] == []
    assert as_viewer("check") == CHECK_UNKNOWN


@stage("rotate passwords", "rotate certificates")
def test_rotations(journey: Journey) -> None:
    logins = [journey.cluster.own_endpoint(member) for member in journey.roles()]
    files = [file for file in journey.cluster.sandbox.directory.glob("db?/tls/*.crt") if file.name != "ca.crt"]
    before = {file.read_bytes() for file in files}
    with journey.undisturbed():
        journey.run("rotate passwords --yes")
        journey.run("rotate certificates --yes")
    for login in logins:
        assert_password_is_void(login)
    assert len({file.read_bytes() for file in files} - before) == 3


@stage("access recover")
def test_lost_admin_directory(journey: Journey) -> None:
    login = journey.cluster.own_endpoint(journey.roles()[0])
    with journey.undisturbed():
        shutil.rmtree(journey.cluster.cluster.inventory.credentials)
        journey.run("access recover --prepare --yes")
        journey.proxy.load()  # it needs the new CA before the hosts use it
        assert journey.run("access recover --yes")["still_trust_old"] == []
    assert_password_is_void(login)


@stage("backup create")
def test_backup(journey: Journey) -> None:
    """It comes early, so that the restore must replay the archive across all later changes of primary."""
    before = journey.run("backup list")["backups"]
    with journey.undisturbed():
        journey.run("backup create --yes")
    assert journey.run("backup list")["backups"][-1] not in before


@stage()
def test_lost_host(journey: Journey) -> None:
    old, sandbox = journey.roles()[0], journey.cluster.sandbox
    sandbox.kill(old, Target.HOST)
    new = journey.cluster.wait_new_primary(old).primary
    journey.wait_for_writes()
    journey.wait_for_page(new, is_healthy=False)
    sandbox.start(old, Target.HOST)
    assert journey.roles()[0] == new


@stage("pause", "failover", "resume")
def test_failover_by_hand(journey: Journey) -> None:
    """A group replaces a dead mysqld whatever raftctl says. So there, the primary loses its controller."""
    (old, *_), sandbox = journey.roles(), journey.cluster.sandbox
    part = Target.CONTROLLER if journey.engine == "group" else Target.MYSQLD
    journey.run("pause --reason journey")
    journey.cluster.wait(lambda now: now.pause, "the pause shows")
    with clients_leave(journey, old):
        sandbox.kill(old, part, restart=False)
        new = journey.run_when_allowed("failover --yes")["primary"]
    journey.wait_for_writes()
    sandbox.start(old, part)
    journey.run("resume")
    assert journey.roles()[0] == new != old


@stage("member set", "restart")
def test_restart(journey: Journey) -> None:
    (old, _, preferred), sandbox = journey.roles(), journey.cluster.sandbox
    pids = {name: mysqld_pid(sandbox, name) for name in sandbox.layout.names}
    journey.run(f"member set {preferred} priority=9 --yes")
    journey.wait_until(lambda: journey.row(preferred).priority == 9, "the priority shows")
    told = journey.run(f"restart {old} --yes")
    assert [name for name, pid in pids.items() if mysqld_pid(sandbox, name) != pid] == told["restarted"] == [old]
    assert journey.roles()[0] == told["primary"] != old
    journey.run(f"member set {preferred} priority=0 --yes")


@stage("checksum", "member rebuild")
def test_rebuild(journey: Journey) -> None:
    """A row changes on the primary alone, which then becomes a replica."""
    odd, cluster = journey.roles()[0], journey.cluster
    change = f"UPDATE {journey.table} SET n = -1 WHERE n = {journey.writer.acknowledged[0]}"
    journey.sql(odd, "SET sql_log_bin = 0", change, "COMMIT")
    found = json.loads(cluster.raftctl("checksum", journey.table, "-o", "json").stdout)
    assert [one["member"] for one in found["differences"]] == [odd]
    journey.run_when_allowed("switchover --yes")

    def differs_alone(status) -> bool:
        """The new primary may make the new base backup, and gives its trial up once a replica is found equal."""
        found = [(one.member, one.code) for one in status.issues if one.code != "verification-skipped"]
        return found == [(odd, "data-differs")]

    cluster.wait(differs_alone, "it alone differs", timeout=400)  # two base backups, each with its trial
    journey.run_when_allowed(f"member rebuild {odd} --yes")
    journey.roles()
    assert journey.run(f"checksum {journey.table}")["differences"] == []


@pytest.mark.only_engine("group")
@stage("member rejoin")
def test_cancelled_removal(journey: Journey) -> None:
    """A removal from a group waits for the member's controller, so there is time to cancel it."""
    cluster, leader = journey.cluster, journey.cluster.status().leader
    name = next(name for name in journey.roles()[1:] if name != leader)
    with journey.undisturbed():
        cluster.sandbox.kill(name, Target.CONTROLLER)
        cluster.cluster.post(cluster.status(), "/v1/members/remove", {"name": name, "by": "journey"}, 60.0)
        cluster.wait(lambda now: IssueCode.LEAVING in {issue.code for issue in now.issues}, "the removal has begun")
        journey.run(f"member rejoin {name} --yes")
        cluster.sandbox.start(name, Target.CONTROLLER)
    assert journey.row(name).vote == "voter"


@stage("member remove", "member add")
def test_replaced_host(journey: Journey) -> None:
    (_, name, other), sandbox = journey.roles(), journey.cluster.sandbox
    journey.run(f"member remove {name} --yes")
    journey.cluster.wait(lambda now: now.quorum.voters == 2, "two voters")
    sandbox.kill(name, Target.HOST)
    shutil.rmtree(sandbox.directory / name)
    journey.wait_for_readers(other)
    journey.wait_for_writes()
    sandbox.start_all()
    journey.run(f"member add {name} --yes")


@stage("backup find", "restore")
def test_restore(journey: Journey) -> None:
    """Without its table, no write of the writer succeeds. So the restore must bring back all that ever did.

    It does so first beside the cluster, which that leaves alone."""
    primary = journey.roles()[0]
    journey.sql(primary, f"DROP TABLE {journey.table}")
    journey.sql(primary, "CREATE DATABASE too_late")
    mistake = journey.run(f"backup find --table {journey.table} --ddl")["transactions"][-1]
    beside = restored_into(journey.cluster, f"SELECT n FROM {journey.table}", "--before-gtid", mistake["gtid"])
    assert set(journey.writer.acknowledged) <= beside
    assert journey.sql(primary, "SHOW DATABASES LIKE 'too_late'") == "too_late"
    journey.run(f"restore --before-gtid {mistake['gtid']} --yes")
    assert [journey.sql(member, "SHOW DATABASES LIKE 'too_late'") for member in journey.roles()] == ["", "", ""]


@stage("force-members")
def test_lost_majority(journey: Journey) -> None:
    (survivor, *lost), sandbox = journey.roles(), journey.cluster.sandbox
    incarnation = journey.cluster.status().incarnation
    for member in lost:
        sandbox.kill(member, Target.HOST)
    journey.cluster.wait(lambda now: not now.quorum.ok, "the quorum is lost")
    journey.run_when_allowed(f"force-members {survivor} --confirm sandbox")
    journey.wait_for_writes()
    for member in lost:
        sandbox.start(member, Target.HOST)
    assert (journey.roles()[0], journey.cluster.status().incarnation) == (survivor, incarnation + 1)
