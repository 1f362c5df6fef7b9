"""`raftctl access recover` under a writer, with each engine."""

from __future__ import annotations

import contextlib
import dataclasses
import itertools
import json
import re
import shutil
from collections.abc import Collection, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from raftctl import tls
from raftctl.bootstrap.credentials.files import NEXT_SECRETS, new_key
from raftctl.client.api import ApiClient, CallError
from raftctl.client.mysql_login import log_in, own_endpoint
from raftctl.cluster.events import Event
from raftctl.cluster.names import ADMIN_USER
from raftctl.errors import MySQLError
from raftctl.member_files.config import load_secrets
from raftctl.mysql.accounts import add_passwords, remote_users
from raftctl.mysql.connection.client import Endpoint
from raftctl.reports.facts import MemberFacts
from raftctl.sandbox.base import Target
from tests.support.backups import as_root
from tests.support.faults.cut_command import cut_at_every_step
from tests.support.paced_writer import PacedWriter
from tests.support.program import run_program
from tests.support.programs.haproxy import start_haproxy
from tests.support.stage import WAIT_SECONDS, Stage, connect_soon, reopened
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql]

HOSTS = ("db1", "db2", "db3")
USERS = remote_users(dict.fromkeys(HOSTS, ""))
RECOVER = ("access", "recover", "--yes")
WRONG_PASSWORD = 1045
GATES = "SELECT IS_USED_LOCK('raftctl write gate')"
BACKUP_SECONDS = 20


@pytest.fixture
def stage(either: Stage) -> Stage:
    """Each test leaves another CA behind."""
    stage = reopened(either)
    stage.wait_healthy()
    return stage


def lose(stage: Stage, place: Path) -> Path:
    return Path(shutil.move(stage.cluster.inventory.credentials, place))


def recover(inventory: Path, *flags: str) -> dict[str, Any]:
    done = run_program("-i", str(inventory), *RECOVER, "-o", "json", *flags, timeout=300)
    assert done.returncode == 0, done.stderr
    print(done.stderr, done.stdout)  # pytest shows it if the test fails
    return json.loads(done.stdout)


def out_of_reach(stage: Stage, *names: str) -> Path:
    """Return an inventory with which raftctl finds no files of these hosts, although they run."""
    text = stage.sandbox.inventory.read_text()
    text, count = re.subn(rf"(raftctl_dir: \S+/(?:{'|'.join(names)}))\b", r"\1-nowhere", text)
    assert count == len(names)
    path = stage.sandbox.inventory.with_name("partial.yaml")
    path.write_text(text)
    return path


def secret_files(stage: Stage) -> dict[Path, bytes]:
    patterns = ("*/tls/*", "*/secrets.json", ".raftctl/*/c*", ".raftctl/*/secrets*")
    return {path: path.read_bytes() for pattern in patterns for path in stage.sandbox.directory.glob(pattern)}


def logins(stage: Stage, directory: Path, name: str) -> list[Endpoint]:
    secrets = load_secrets(directory / "secrets.json")
    remote = [dataclasses.replace(stage.endpoint(name), user=user, password=secrets.password(user)) for user in USERS]
    return [own_endpoint(stage.cluster.inventory.host(name), secrets), *remote]


def assert_void(stage: Stage, old: Path, names: Collection[str] = HOSTS) -> None:
    inventory = stage.cluster.inventory
    api = ApiClient(tls.client_context(inventory.credentials / "ca.crt", old / "client.crt", old / "client.key"))
    for name in names:
        member = inventory.host(name).member
        assert reopened(stage).cluster.ask(member, 30).node == name
        with pytest.raises(CallError):
            api.get(member, "/v1/member", 30, MemberFacts)
        for login in logins(stage, old, name):
            with pytest.raises(MySQLError) as refused:
                log_in(login)
            assert refused.value.code == WRONG_PASSWORD, login.user


@contextlib.contextmanager
def undisturbed(stage: Stage, *, port: int = 0) -> Iterator[None]:
    """Require that no write fails or is lost, and that the primary and the cluster version stay. `port`: HAProxy's."""
    before = stage.wait_healthy()
    with connect_soon(stage) as conn:
        conn.execute("DROP TABLE IF EXISTS raftctl_written")
    way = dataclasses.replace(stage.login, host="127.0.0.1", port=port) if port else stage.primary_endpoint()
    writer = PacedWriter(lambda: way, database=stage.database, patience=60)
    writer.start(WAIT_SECONDS)
    try:
        yield
        assert writer.wait_for(20, WAIT_SECONDS)
    finally:
        writer.stop()
    assert not writer.errors
    reopened(stage).verify(writer)
    after = reopened(stage).status()
    assert (after.epoch, after.cluster_version) == (before.epoch, before.cluster_version)


@pytest.mark.only_engine("semi-sync")
def test_a_lost_directory_is_replaced_behind_haproxy(stage: Stage, tmp_path: Path) -> None:
    with start_haproxy(stage.sandbox.inventory) as proxy, undisturbed(stage, port=proxy.primary_port):
        old, before = lose(stage, tmp_path), secret_files(stage)
        assert run_program("-i", str(out_of_reach(stage, "db2", "db3")), *RECOVER, timeout=120).returncode == 3
        assert recover(stage.sandbox.inventory, "--dry-run")["plan"]
        assert secret_files(stage) == before
        sessions = [log_in(login) for name in HOSTS for login in logins(stage, old, name)]
        assert recover(stage.sandbox.inventory)["still_trust_old"] == []
        assert_void(stage, old)
        for session in sessions:
            with session, pytest.raises(MySQLError):
                session.scalar("SELECT 1")
        log_in(dataclasses.replace(stage.login, host="127.0.0.1", port=proxy.primary_port)).close()
    assert Event.RECOVER_ACCESS in {entry.kind for entry in reopened(stage).history()}


@pytest.mark.only_engine("semi-sync")
def test_it_waits_for_a_host_whose_accounts_cannot_be_changed_for_a_while(stage: Stage, tmp_path: Path) -> None:
    replica = min(set(HOSTS) - {stage.healthy_primary()})
    with undisturbed(stage), ThreadPoolExecutor(1) as thread, as_root(stage, replica) as backup:
        backup.execute("LOCK INSTANCE FOR BACKUP")
        old = lose(stage, tmp_path)
        recovering = thread.submit(recover, stage.sandbox.inventory)
        wait_until(lambda: backup.scalar(GATES), what="an attempt to change the accounts", timeout=120)
        backup.execute("DO SLEEP(%s)", (BACKUP_SECONDS,))
        backup.execute("UNLOCK INSTANCE")
        assert recovering.result()["still_trust_old"] == []
    assert_void(stage, old)


def test_a_replica_that_was_down_is_brought_in(stage: Stage, tmp_path: Path) -> None:
    *others, away = sorted(HOSTS, key=stage.healthy_primary().__ne__)
    authority = stage.cluster.inventory.credentials / "ca.crt"
    with undisturbed(stage):
        old = lose(stage, tmp_path)
        stage.sandbox.kill(away, Target.HOST)
        assert recover(stage.sandbox.inventory)["still_trust_old"] == [away]
        assert_void(stage, old, others)
        made = authority.read_bytes()
        stage.sandbox.start(away, Target.HOST)
        stage.wait(lambda now: any(row.name == away and row.via == "api" for row in now.members), f"{away} runs")
        assert recover(stage.sandbox.inventory)["still_trust_old"] == []
    assert authority.read_bytes() == made
    assert_void(stage, old)


@pytest.mark.only_engine("semi-sync")
def test_it_is_killed_at_each_step_after_an_interrupted_rotation(stage: Stage, tmp_path: Path) -> None:
    inventory = stage.cluster.inventory
    secrets = load_secrets(inventory.credentials / "secrets.json")
    begun = replace(secrets, mysql_key=new_key())
    with log_in(stage.own_endpoint(stage.healthy_primary())) as conn:
        add_passwords(conn, {user: begun.password(user) for user in (ADMIN_USER, *USERS)})
    old = shutil.copytree(inventory.credentials, tmp_path / "old")
    with undisturbed(stage):
        (inventory.credentials / "ca.key").write_text("damaged")
        cut_at_every_step(stage.sandbox.inventory, *RECOVER)
    # If the kill comes while the files are moved, the next run moves the rest into another directory.
    aside = {(file.name, file.read_bytes()) for file in inventory.credentials.parent.glob(f"{inventory.name}.old-*/*")}
    kept = {(name, (old / name).read_bytes()) for name in ("client.crt", "client.key", "secrets.json")}
    assert {("ca.key", b"damaged"), *kept} <= aside
    assert_void(stage, old)
    for host in inventory.hosts:
        with pytest.raises(MySQLError):
            log_in(own_endpoint(host, begun))


@pytest.mark.only_engine("semi-sync")
def test_a_copy_from_before_the_voiding_voids_its_successor(stage, tmp_path, monkeypatch):
    directory, inventory = stage.cluster.inventory.credentials, stage.sandbox.inventory
    monkeypatch.setenv("RAFTCTL_CREDENTIALS", str(directory))
    lose(stage, tmp_path)
    recover(inventory, "--prepare")
    assert not (directory / NEXT_SECRETS).exists(), "it would keep `member add` from repairing the cluster"
    for what in ("certificates", "passwords"):
        assert "(change-under-way)" in stage.raftctl("rotate", what, "--yes").stderr
    copy = shutil.copytree(directory, tmp_path / "copy")
    assert recover(inventory)["done"]
    stolen = lose(stage, tmp_path / "stolen")
    shutil.move(copy, directory)
    assert recover(inventory)["done"]
    assert_void(stage, stolen)


@pytest.mark.only_engine("semi-sync")
def test_a_running_leader_out_of_reach_is_cut_off_behind_health_checks(stage: Stage, tmp_path: Path) -> None:
    away = stage.status().leader
    if away == stage.healthy_primary():
        stage.switch_over()
    with start_haproxy(stage.sandbox.inventory, "--health-checks") as proxy:
        old, partial = lose(stage, tmp_path), out_of_reach(stage, away)
        assert recover(partial, "--prepare")["still_trust_old"] == list(HOSTS)
        proxy.load()
        proxy.processes[0].wait(WAIT_SECONDS)
        with undisturbed(stage, port=proxy.primary_port):
            assert recover(partial)["still_trust_old"] == [away]
            assert_void(stage, old, set(HOSTS) - {away})
            assert recover(stage.sandbox.inventory)["still_trust_old"] == []
    assert_void(stage, old)


def test_a_primary_out_of_reach_hands_over_and_a_failover_follows(stage: Stage, tmp_path: Path) -> None:
    if stage.status().leader == stage.healthy_primary():
        stage.switch_over()
    away = stage.healthy_primary()
    granted = stage.raftctl("access", "grant", "alice", "--role", "viewer", "--out", str(tmp_path / "alice"), "--yes")
    assert granted.returncode == 0, granted
    with connect_soon(stage) as conn:
        conn.execute("DROP TABLE IF EXISTS raftctl_written")
    ways = itertools.cycle([stage.endpoint(name) for name in HOSTS])
    writer = PacedWriter(lambda: next(ways), database=stage.database, patience=5)
    writer.start(WAIT_SECONDS)
    try:
        lose(stage, tmp_path)
        assert recover(out_of_reach(stage, away))["still_trust_old"] == [away]
        assert writer.wait_for(20, WAIT_SECONDS)
        assert recover(stage.sandbox.inventory)["done"]
        stage = reopened(stage)
        primary = stage.healthy_primary()
        assert primary != away
        listed = json.loads(stage.raftctl("access", "list", "-o", "json").stdout)
        assert [one["state"] for one in listed["credentials"]] == ["void"]
        assert json.loads(stage.raftctl("bootstrap", "--yes", "-o", "json").stdout)["changed"] == []
        stage.sandbox.kill(primary, Target.MYSQLD)
        stage.wait_new_primary(primary)
        assert writer.wait_for(20, WAIT_SECONDS)
    finally:
        writer.stop()
    stage.verify(writer)
