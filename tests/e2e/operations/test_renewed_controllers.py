"""The controllers get new certificates and passwords, or all of them restart. Writes continue."""

from __future__ import annotations

import dataclasses
import shutil
from pathlib import Path

import pytest
import yaml

from raftctl.client.api import ApiClient
from raftctl.client.mysql_login import own_endpoint
from raftctl.cluster.state import HistoryEntry
from raftctl.controller.watchdog.protocol import WatchdogFiles
from raftctl.errors import MySQLError
from raftctl.hosts.services import Unit
from raftctl.member_files.config import Secrets, load_secrets
from raftctl.member_files.layout import HostLayout
from raftctl.mysql.accounts import remote_users
from raftctl.mysql.connection.client import Connection, Endpoint, connect
from raftctl.mysql.connection.errors import AccessDenied
from raftctl.mysql.connection.sessions import kill
from raftctl.reports.facts import MemberFacts
from raftctl.sandbox.cluster import Target
from raftctl.status.model import ClusterStatus
from tests.support.stage import Stage, reopened
from tests.support.waiting import at_once, wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]

SETTINGS = ("raft.election_timeout=4s",)  # restarting a controller must not take longer than a lease


def rotate(stage: Stage, *arguments: str) -> None:
    done = stage.raftctl("rotate", *arguments, "--yes", timeout=180.0)
    assert done.returncode == 0, (done, stage.story())


def failovers(stage: Stage) -> int:
    return sum(entry.kind in ("begin-failover", "fence") for entry in stage.history())


def pids(stage: Stage) -> dict[tuple[str, Unit], int | None]:
    """Return the pids of all controllers and watchdogs."""
    return {
        (name, unit): stage.sandbox.host(name).services.main_pid(unit, timeout=10.0)
        for name in stage.sandbox.layout.names
        for unit in (Unit.CONTROLLER, Unit.WATCHDOG)
    }


def refusals(stage: Stage, credentials: Path) -> set[str]:
    """Return what the members answer to a client with these files."""
    api = ApiClient.from_directory(credentials)
    answers = api.fetch_all(stage.cluster.inventory.members(), "/v1/member", 5.0, MemberFacts)
    return {answer if isinstance(answer, str) else "" for answer in answers.values()}


def test_certificates_and_their_authority_under_load(stage: Stage, tmp_path: Path) -> None:
    before = stage.wait_healthy()
    failed, directory = failovers(stage), stage.cluster.inventory.credentials
    with stage.writing(patience=30.0) as writer:
        rotate(stage, "certificates")
        stage = reopened(stage)
        assert refusals(stage, directory) == {""}
        stolen = tmp_path / "stolen"
        shutil.copytree(directory, stolen)
        rotate(stage, "certificates", "--authority")
        stage = reopened(stage)
        after = stage.wait_healthy()
        assert writer.wait_for(20, 60)
        assert (after.primary, after.epoch, after.term) == (before.primary, before.epoch, before.term), stage.story()
        assert failovers(stage) == failed
        # The members accept the old certificate no more, with or without the new authority beside it.
        assert "" not in refusals(stage, stolen)
        shutil.copy(directory / "ca.crt", stolen / "ca.crt")
        assert "" not in refusals(stage, stolen)
        assert refusals(stage, directory) == {""}
    tally = stage.verify(writer)
    assert tally.errors == 0, tally


def test_passwords_under_load(stage: Stage) -> None:
    stage = reopened(stage)
    before, processes = stage.wait_healthy(), pids(stage)
    failed, earlier = failovers(stage), secrets_of(stage)
    with stage.writing(patience=30.0) as writer:
        rotate(stage, "passwords")
        after = stage.wait_healthy()
        assert writer.wait_for(20, 60)
        assert (after.primary, after.epoch, after.term) == (before.primary, before.epoch, before.term), stage.story()
        assert failovers(stage) == failed
        assert pids(stage) == processes
        for name in stage.sandbox.layout.names:
            assert_only_the_new_ones_count(stage, name, earlier)
        assert writer.errors == []
        fenced = fenced_by_its_watchdog(stage, after)
        assert fenced.member == after.primary
        assert {"connect", "offline-mode", "end-sessions", "super-read-only", "killed"} <= fenced.detail.keys()
        assert fenced.detail["connect"].startswith("ok"), fenced
        assert fenced.detail["offline-mode"].startswith("ok"), fenced
        # What was configured with new passwords works after a change of primary, too.
        stage.switch_over()
        assert writer.wait_for(20, 60)
    stage.verify(writer)


def secrets_of(stage: Stage) -> Secrets:
    return load_secrets(stage.cluster.inventory.credentials / "secrets.json")


def assert_only_the_new_ones_count(stage: Stage, name: str, earlier: Secrets) -> None:
    """Check that this member's mysqld accepts only the new passwords."""
    for secrets, check in ((earlier, is_refused), (secrets_of(stage), is_let_in)):
        assert check(own_endpoint(stage.cluster.inventory.host(name), secrets))
        for user in remote_users(dict.fromkeys(stage.sandbox.layout.names, "")):
            there = dataclasses.replace(stage.endpoint(name), user=user, password=secrets.password(user))
            assert check(there), (name, user)


def is_let_in(endpoint: Endpoint) -> bool:
    connect(endpoint, connect_timeout=10.0, timeout=10.0).close()
    return True


def is_refused(endpoint: Endpoint) -> bool:
    try:
        return not is_let_in(endpoint)
    except AccessDenied:
        return True


def fenced_by_its_watchdog(stage: Stage, status: ClusterStatus) -> HistoryEntry:
    """End the watchdog's session, which is older than the passwords.

    Then leave the primary to the watchdog alone, and return what it does."""
    old, count = status.primary, len(stage.history())
    assert old
    watchdog = stage.sandbox.host(old).services.main_pid(Unit.WATCHDOG, timeout=10.0)
    with connect(stage.own_endpoint(old), connect_timeout=10.0, timeout=10.0) as conn:
        session = wait_until(lambda: session_of(conn, watchdog), what="the watchdog has a session")
        kill(conn, session)
        wait_until(lambda: session_of(conn, watchdog) not in (None, session), what="the watchdog has logged in again")
    for name in stage.sandbox.layout.names:
        stage.sandbox.kill(name, Target.CONTROLLER)
    stage.sandbox.partition([[old]], one_way=False)  # else the failsafe would keep it writable
    noted = WatchdogFiles(HostLayout(stage.cluster.inventory.host(old).directory).state).fencings
    wait_until(lambda: noted.exists() and '"fenced"' in noted.read_text(), what="its watchdog has fenced", timeout=60)
    stage.sandbox.heal()
    for name in stage.sandbox.layout.names:
        stage.sandbox.start(name, Target.CONTROLLER)
    stage.wait_healthy()

    def in_history() -> HistoryEntry | None:
        fencings = [entry for entry in stage.history()[count:] if entry.kind == "fenced"]
        return next((e for e in fencings if (e.member, e.detail["program"]) == (old, "watchdog")), None)

    found = wait_until(in_history, what="the history says so", timeout=60)
    assert found is not None
    return found


def session_of(conn: Connection, pid: int | None) -> int | None:
    """Return the session of the client with this pid."""
    found = conn.scalar(
        "SELECT ID FROM performance_schema.processlist"
        " JOIN performance_schema.session_connect_attrs ON ID = PROCESSLIST_ID"
        " WHERE COMMAND = 'Sleep' AND ATTR_NAME = '_pid' AND ATTR_VALUE = %s",  # who is still logging in does not sleep
        (str(pid),),
    )
    return int(found) if found is not None else None


def test_all_controllers_killed_at_once(stage: Stage) -> None:
    stage = reopened(stage)
    before = stage.wait_healthy()
    names = stage.sandbox.layout.names
    history = stage.history()
    with stage.writing() as writer:
        at_once(*(lambda n=n: stage.sandbox.kill(n, Target.CONTROLLER) for n in names))
        at_once(*(lambda n=n: stage.sandbox.start(n, Target.CONTROLLER) for n in names))
        after = stage.wait_healthy()
        assert writer.wait_for(20, 60)
    assert (after.primary, after.epoch) == (before.primary, before.epoch)
    assert stage.history()[: len(history)] == history
    assert after.term is not None
    assert before.term is not None
    assert after.term > before.term
    stage.verify(writer)


# --- without a member ---------------------------------------------------------------------------------


def test_a_dead_member_is_left_out_and_taken_in_again(stage: Stage) -> None:
    stage = reopened(stage)
    primary = stage.wait_healthy().primary
    gone = next(name for name in stage.sandbox.layout.names if name != primary)
    inventory, earlier = stage.sandbox.inventory, secrets_of(stage)
    listed = inventory.read_text()
    with stage.writing(patience=30.0) as writer:
        stage.sandbox.kill(gone, Target.HOST)
        stage.wait(lambda s: s.leader not in (None, gone), "another controller leads")
        refused = stage.raftctl("rotate", "passwords", "--yes")
        assert (refused.returncode, "not-reporting" in refused.stderr) == (1, True), refused
        assert stage.raftctl("member", "remove", gone, "--yes").returncode == 0
        inventory.write_text(without(listed, gone))
        try:
            rotate(stage, "passwords")
        finally:
            inventory.write_text(listed)
        stage.sandbox.start(gone, Target.HOST)
        host = stage.cluster.inventory.host(gone)
        wait_until(lambda: takes_logins(own_endpoint(host, earlier)), what=f"mysqld of {gone} is up", timeout=90)
        added = stage.raftctl("member", "add", gone, "--yes", timeout=180.0)
        assert added.returncode == 0, (added, stage.story())
        stage.wait_healthy()
        assert is_refused(own_endpoint(host, earlier))
        assert is_let_in(own_endpoint(host, secrets_of(stage)))
        rotate(stage, "passwords")  # its own for replication is made from the cluster key now
        stage.wait_healthy()
        assert writer.wait_for(20, 60)
    assert stage.verify(writer).errors == 0


def without(inventory: str, name: str) -> str:
    document = yaml.safe_load(inventory)
    for group in document["all"]["children"].values():
        group["hosts"].pop(name)
    return yaml.safe_dump(document)


def takes_logins(endpoint: Endpoint) -> bool:
    try:
        return is_let_in(endpoint)
    except MySQLError:
        return False
