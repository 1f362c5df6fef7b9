"""What bootstrap refuses in a cluster that exists."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest

from raftctl.bootstrap import existing_cluster
from raftctl.bootstrap.checks.host_facts import HostFacts
from raftctl.bootstrap.existing_cluster import check_passwords, check_passwords_in_use
from raftctl.cluster.codec import to_json
from raftctl.cluster.state import ClusterState, Phase
from raftctl.errors import RefusedError
from raftctl.inventory.load import load_inventory, parse_inventory
from raftctl.inventory.model import ClusterInventory
from raftctl.member_files.config import Secrets, dump_secrets
from raftctl.operations import force_members
from raftctl.planner.disaster.forced import SurvivorProbe
from raftctl.secret import Secret, fingerprint
from tests.support.builders.bootstrap_builders import configuration
from tests.support.builders.member_facts import healthy

STATE = ClusterState(phase=Phase.STEADY)
CLUSTER = parse_inventory(b"orders: {vars: {raftctl: }, hosts: {db1: {}, db2: {}, db3: {}}}").cluster()


def facts(*configured: str) -> dict[str, HostFacts]:
    config = configuration()
    return {
        name: HostFacts(name=name, config=config, has_log=True) if name in configured else HostFacts(name=name)
        for name in ("db1", "db2", "db3")
    }


REFUSED: dict[str, tuple[dict[str, HostFacts], ClusterState | None, str]] = {
    "replaced": (facts("db1", "db2"), STATE, "run `raftctl member remove db3`, then `raftctl member add db3`"),
    "joining": (facts("db1", "db2"), ClusterState(joining=frozenset({"db3"})), "run `raftctl member add db3` again"),
    "joining one host": (facts("db1"), ClusterState(joining=frozenset({"db2"})), "run `raftctl member add db2` again"),
    "not uninstalled": (facts("db1"), STATE, "playbooks/uninstall.yml with `--limit db1`"),
    "no majority": (facts("db1"), None, "playbooks/uninstall.yml with `--limit db1`"),
}


@pytest.mark.parametrize(("found", "state", "hint"), REFUSED.values(), ids=REFUSED)
def test_it_is_refused(
    monkeypatch: pytest.MonkeyPatch, found: dict[str, HostFacts], state: ClusterState | None, hint: str
) -> None:
    monkeypatch.setattr(existing_cluster, "run_on_host", lambda *_: to_json(STATE))
    with pytest.raises(RefusedError) as caught:
        existing_cluster.check_configured(CLUSTER, found, state)
    assert (caught.value.reason, hint in caught.value.hint) == ("not-set-up", True)


def test_an_interrupted_first_bootstrap_goes_on(monkeypatch: pytest.MonkeyPatch) -> None:
    """Only the log on the host tells it from a cluster that has lost its majority."""
    logged = ClusterState()
    monkeypatch.setattr(existing_cluster, "run_on_host", lambda *_: to_json(logged))
    existing_cluster.check_configured(CLUSTER, facts("db1"), None)
    logged = STATE
    with pytest.raises(RefusedError):
        existing_cluster.check_configured(CLUSTER, facts("db1"), None)


def with_secrets(directory: Path, ours: Secrets) -> ClusterInventory:
    path = directory / "inventory.yaml"
    path.write_text("orders: {vars: {raftctl: }, hosts: {db1: {}, db2: {}}}")
    cluster = load_inventory(path).cluster()
    cluster.credentials.mkdir(parents=True)
    secrets = cluster.credentials / "secrets.json"
    secrets.touch(mode=0o600)
    secrets.write_bytes(dump_secrets(ours))
    return cluster


OLD, NEW = (Secrets(cluster_id="abc", mysql_key=Secret(key)) for key in ("old", "new"))


@pytest.mark.parametrize(
    ("ours", "begun", "theirs", "is_refused"),
    [
        (OLD, None, OLD, False),
        (OLD, None, NEW, True),
        (NEW, NEW, OLD, False),  # an interrupted rotation: the hosts get the new passwords now
        (OLD, NEW, OLD, False),
        (OLD, Secrets(cluster_id="abc", mysql_key=Secret("x")), NEW, True),  # one that began with an old copy
        (OLD, None, Secrets(cluster_id="other", mysql_key=Secret("x")), False),
        (OLD, None, None, False),
    ],
)
def test_an_old_copy_of_the_passwords_is_refused(
    tmp_path: Path, ours: Secrets, begun: Secrets | None, theirs: Secrets | None, is_refused: bool
) -> None:
    cluster = with_secrets(tmp_path, ours)
    if begun is not None:
        (cluster.credentials / "secrets-next.json").write_bytes(dump_secrets(begun))
    found = {"db1": HostFacts(name="db1", secrets=theirs)}
    in_use = fingerprint(dump_secrets(theirs)) if theirs and theirs.cluster_id == ours.cluster_id else ""
    answer = msgspec.structs.replace(healthy()["db1"], secrets=in_use)
    if not is_refused:
        check_passwords(cluster, found, ours)
        check_passwords_in_use(cluster, [answer], ours)
        return
    with pytest.raises(RefusedError, match="MySQL passwords on db1 differ"):
        check_passwords_in_use(cluster, [answer], ours)
    with pytest.raises(RefusedError) as caught:
        check_passwords(cluster, found, ours)
    assert caught.value.reason == "other-passwords"
    restored = [HostFacts(name=name, secrets=ours) for name in ("db2", "db3")]
    check_passwords(cluster, found | {host.name: host for host in restored}, ours)


def test_only_the_survivors_passwords_count_for_a_forced_membership(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An excluded host may have missed the last rotation."""
    in_use = {"db1": fingerprint(dump_secrets(NEW)), "db2": fingerprint(dump_secrets(OLD))}
    facts = {name: msgspec.structs.replace(healthy()[name], secrets=secrets) for name, secrets in in_use.items()}
    monkeypatch.setattr(
        force_members,
        "_ask",
        lambda _, host, __: SurvivorProbe(facts=facts[host.name], host_error="SSH does not answer"),
    )
    cluster = with_secrets(tmp_path, NEW)
    assert force_members.probe_survivors(cluster, ["db1"]).keys() == facts.keys()
    with pytest.raises(RefusedError, match="MySQL passwords on db2 differ"):
        force_members.probe_survivors(cluster, ["db2"])
