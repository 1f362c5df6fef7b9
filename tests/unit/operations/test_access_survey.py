"""`access recover` cuts off no host that writes need, mixes no clusters, and revives no void CA."""

from __future__ import annotations

import datetime as dt
from pathlib import Path

import pytest

from raftctl.bootstrap.credentials import files, recovery
from raftctl.bootstrap.credentials.cluster_ca import KeyPair, bundle, create_authority, first, issue_node
from raftctl.cluster.state import Drain, Phase
from raftctl.errors import RefusedError
from raftctl.inventory.load import load_inventory
from raftctl.inventory.model import ClusterInventory
from raftctl.member_files.config import Secrets, dump
from raftctl.operations.access_survey import Reached, Survey, _inside, survey, why_writes_would_stop
from raftctl.reports.facts import MemberFacts, MySQLState
from tests.support.builders.bootstrap_builders import configuration
from tests.support.builders.member_facts import (
    cut_off,
    healthy,
    healthy_group,
    leaderless,
    replace,
    with_mysql_state,
    with_state,
)

NOW = dt.datetime.now(dt.UTC)
HOSTS = ("db1", "db2", "db3")
OLD, NEW = create_authority("orders", now=NOW - dt.timedelta(days=1)), create_authority("orders", now=NOW)


@pytest.fixture
def cluster(tmp_path: Path) -> ClusterInventory:
    hosts = "".join(
        f"    {name}: {{ansible_host: 127.0.0.{n}, ansible_connection: local, raftctl_dir: {tmp_path / name},"
        f" raftctl_mysql_socket: /nowhere/{name}.sock, raftctl_mysql_service: {name}.service}}\n"
        for n, name in enumerate(HOSTS, start=1)
    )
    (tmp_path / "inventory.yaml").write_text("orders:\n  vars: {raftctl: {}}\n  hosts:\n" + hosts)
    return load_inventory(tmp_path / "inventory.yaml").cluster()


def goes_on(answers: dict[str, MemberFacts], without: str, *, may_switch: bool = True) -> bool:
    facts = {m: replace(one, raft=replace(one.raft, voters=HOSTS)) for m, one in answers.items() if m != without}
    return not why_writes_would_stop(answers["db1"].state, facts, may_switch=may_switch)


@pytest.mark.parametrize("answers", [healthy(), healthy_group(), healthy_group(primaries=HOSTS)])
def test_one_of_three_may_be_cut_off_but_the_primary_hands_over_first(answers: dict[str, MemberFacts]) -> None:
    answers = {name: replace(one, connected=HOSTS) for name, one in answers.items()}
    assert all(goes_on(answers, name) for name in HOSTS)
    assert not goes_on(answers, "db1", may_switch=False)


@pytest.mark.parametrize(
    ("answers", "without"),
    [
        ({name: replace(one, connected=HOSTS) for name, one in healthy(leader="db1").items()}, "db1"),
        (with_state(healthy(), required_acks=2), "db1"),
        (with_state(healthy(), required_acks=2), "db3"),
        (with_state(healthy(), source_acks=2), "db3"),
        (with_state(healthy(), passive=("db2",)), "db3"),
        (with_state(healthy(), locked=("db2",)), "db3"),
        (with_state(healthy(), sync_set=("db1", "db3")), "db3"),
        (with_state(healthy(), drains={"db2": Drain("", "", 0)}), "db3"),
        (with_state(healthy(), phase=Phase.PROMOTING), "db3"),
        (healthy() | {"db2": with_mysql_state(healthy()["db2"], MySQLState.DOWN)}, "db3"),
        (cut_off(healthy(leader="db3"), "db2"), "db3"),
        (leaderless(healthy()), "db3"),
    ],
)
def test_a_host_that_writes_need_is_not_cut_off(answers: dict[str, MemberFacts], without: str) -> None:
    assert not goes_on(answers, without)


@pytest.mark.parametrize("wrong", [{"cluster_id": "other"}, {"cluster": "billing"}, {"node": "db1"}])
def test_a_foreign_host_is_refused(cluster: ClusterInventory, wrong: dict[str, str]) -> None:
    for host in cluster.hosts:
        config = replace(configuration(node="db1"), cluster="orders", peers=cluster.members(), node=host.name)
        Path(host.directory).mkdir()
        Path(host.directory, "controller.yaml").write_bytes(
            dump(replace(config, **wrong) if host.name == "db3" else config)
        )
    with pytest.raises(RefusedError) as refused:
        survey(cluster, {})
    assert refused.value.reason == "other-cluster"


def reached(issuer: KeyPair, *trusted: KeyPair) -> Reached:
    certificate = issue_node(issuer, "db", "127.0.0.1", now=NOW).certificate
    return Reached(None, None, bundle(*(one.certificate for one in trusted)), certificate, None, None, None)


@pytest.mark.parametrize("returned", [reached(OLD, OLD), reached(OLD, OLD, NEW), reached(NEW, OLD, NEW)])
@pytest.mark.parametrize("others", [("db1",), ("db1", "db2")])
def test_a_returning_host_does_not_bring_the_old_authority_back(cluster, returned, others) -> None:
    hosts = {"db3": returned} | dict.fromkeys(others, reached(NEW, NEW))
    assert Survey(cluster, _inside(hosts, HOSTS), {}, {}).issuers == NEW.certificate


def test_only_an_intact_directory_of_the_latest_recovery_goes_on(cluster: ClusterInventory) -> None:
    directory = cluster.credentials
    directory.mkdir(parents=True)
    recovery.create(cluster, OLD.certificate, Secrets(cluster_id="abc", mysql_key=files.new_key()), NOW)
    assert not recovery.load(directory, "abc", OLD.certificate)
    recovery.save(directory, "today", HOSTS)
    assert recovery.load(directory, "abc", OLD.certificate)
    assert recovery.load(directory, "abc", first((directory / "ca.crt").read_bytes()))
    assert not recovery.load(directory, "abc", NEW.certificate)
    assert not recovery.load(directory, "other", OLD.certificate)
    (directory / "ca.key").write_text("damaged")
    assert not recovery.load(directory, "abc", OLD.certificate)
    before = {path.name: path.read_bytes() for path in directory.iterdir()}
    (directory / "operation.lock").touch()
    assert {path.name: path.read_bytes() for path in recovery.set_aside(directory, NOW).iterdir()} == before
