"""The directories of a cluster of 0.1.0 are converted whole, also after an interruption."""

from __future__ import annotations

import contextlib
import itertools
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from raftctl.cluster.codec import unpack
from raftctl.cluster.state import ClusterState
from raftctl.consensus.membership import Membership
from raftctl.consensus.types import HardState
from raftctl.controller.mysqld_unit import pre_start_protocol
from raftctl.controller.watchdog.protocol import WatchdogFiles, take_fencings
from raftctl.errors import CorruptLogError, EarlierFormatError, HostError, RefusedError
from raftctl.hosts.local import LocalHost
from raftctl.member_files import config
from raftctl.migrations.format1_files import migrate_credentials
from raftctl.raftnode.wal import Wal
from raftctl.raftnode.wal_records import Recovered, read_log
from tests.support.builders.format1_members import migrate_members

NAMES = ("db1", "db2", "w1")


@pytest.fixture(scope="module")
def original(written_by_0_1_0: Callable[..., Path]) -> Path:
    return written_by_0_1_0("cluster")


@pytest.fixture
def old(original: Path, tmp_path: Path) -> Path:
    return shutil.copytree(original, tmp_path / "cluster")


@pytest.fixture(scope="module")
def new(original: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    return migrate(shutil.copytree(original, tmp_path_factory.mktemp("new") / "cluster"))


def migrate(cluster: Path) -> Path:
    migrate_members([cluster / name for name in NAMES])
    migrate_credentials(cluster / "credentials")
    return cluster


def content(directory: Path) -> dict[str, bytes]:
    return {str(path.relative_to(directory)): path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def log_of(cluster: Path, name: str, log: str = "raft-2") -> Recovered:
    path = cluster / name / "state" / log / "raft.wal"
    return read_log(path, path.read_bytes()).recovered


def state_in(log: Recovered) -> ClusterState:
    assert log.snapshot is not None
    return unpack(log.snapshot.data, ClusterState)


@pytest.mark.parametrize("name", NAMES)
def test_old_files_are_recognized(original: Path, name: str) -> None:
    with pytest.raises(EarlierFormatError):
        config.load(original / name / "controller.yaml")
    with pytest.raises(EarlierFormatError):
        config.load_secrets(original / name / "secrets.json")


def test_all_members_get_the_most_up_to_date_log(new: Path) -> None:
    """db1's log is longer, but of an earlier term."""
    (snapshot,) = {log_of(new, name).snapshot for name in NAMES}
    assert snapshot is not None
    assert (snapshot.index, snapshot.term, snapshot.membership) == (5, 3, Membership.of(NAMES))
    state = state_in(log_of(new, "db1"))
    assert (state.incarnation, state.required_gtids.count()) == (2, 9)
    assert [(entry.kind, entry.why) for entry in state.history][-1] == ("pause", "committed")


def test_no_vote_is_forgotten_and_no_term_is_behind_the_log(new: Path) -> None:
    assert [log_of(new, name).hard_state for name in NAMES] == [HardState(3), HardState(3, "db2"), HardState(4, "w1")]


def test_log_of_an_earlier_incarnation_opens(new: Path) -> None:
    assert state_in(log_of(new, "db1", "raft")).required_gtids.count() == 5


def test_excluded_member_keeps_its_own_incarnation(old: Path) -> None:
    (old / "db1/state/incarnation.json").unlink()
    migrate(old)
    assert [state_in(log_of(old, "db1", "raft")).incarnation, state_in(log_of(old, "db2")).incarnation] == [1, 2]


def test_configuration_keeps_its_values(new: Path) -> None:
    settings = config.load(new / "db1/controller.yaml")
    assert settings.mysql is not None
    assert (settings.mysql.pre_start_seconds, settings.raft.heartbeat_interval) == (7.0, 0.1)
    assert (tuple(settings.peers), settings.hooks) == (NAMES, {"fence": "/bin/true"})


def test_operator_and_hosts_agree_on_the_secrets_and_the_witness_has_none(new: Path) -> None:
    (secrets,) = {config.load_secrets(new / name / "secrets.json") for name in ("db1", "db2", "credentials")}
    witness = config.load(new / "w1/controller.yaml")
    assert (witness.cluster_id, witness.secrets_file) == (secrets.cluster_id, "")
    assert list((new / "w1").rglob("secrets*")) == []


def test_state_directory_is_found_by_todays_code(new: Path, tmp_path: Path) -> None:
    state = shutil.copytree(new / "db1/state", tmp_path / "state", symlinks=True)
    files = pre_start_protocol.remembered(state)
    assert files is not None
    assert (files.owner, files.admin_port) == (Path("/").stat().st_uid, 33062)
    for directory in (pre_start_protocol.SAVED, "tails"):
        assert (state / directory / "binlog.000002-at-4").read_bytes() == b"transactions"
    assert (state / pre_start_protocol.OPEN).exists()
    assert WatchdogFiles(state).memory.read_text() == '{"ttl": 4.0}'
    assert [note["why"] for note in take_fencings(WatchdogFiles(state))] == ["no lease (by the guard of db1)"]


def test_old_files_are_kept_for_their_owner_alone(original: Path, new: Path) -> None:
    names = ("controller.yaml", "secrets.json", "state/raft/raft.wal", "state/raft-2/raft.wal")
    assert content(new / "db1/format-1") == {n.replace("/", "-"): (original / "db1" / n).read_bytes() for n in names}
    assert {path.stat().st_mode & 0o777 for path in new.glob("*/format-1/*")} == {0o600}
    assert content(original / "credentials").items() - content(new / "credentials").items() == {
        ("secrets.json", (new / "credentials/format-1/secrets.json").read_bytes())
    }


def test_second_migration_changes_nothing(new: Path) -> None:
    before = content(new)
    assert content(migrate(new)) == before


@pytest.mark.search
def test_interruption_before_any_step_leads_to_the_same_files(original: Path, new: Path, tmp_path: Path) -> None:
    steps_left = 0

    def failing(method: Callable[..., Any]) -> Callable[..., Any]:
        def step(*arguments: Any, **options: Any) -> Any:
            nonlocal steps_left
            if (steps_left := steps_left - 1) < 0:
                raise HostError("interrupted")
            return method(*arguments, **options)

        return step

    for steps in itertools.count():
        cluster, steps_left = shutil.copytree(original, tmp_path / str(steps)), steps
        with pytest.MonkeyPatch.context() as patch, contextlib.suppress(HostError):
            for name in ("run", "write_file"):
                patch.setattr(LocalHost, name, failing(getattr(LocalHost, name)))
            migrate(cluster)
        if steps_left >= 0:
            break
        for name in NAMES:  # a controller that can start finds its own format, here and on all other members
            if (path := cluster / name / "controller.yaml").exists():
                kind = new if path.read_bytes() == (new / name / "controller.yaml").read_bytes() else original
                assert [log_of(cluster, other) for other in NAMES] == [log_of(kind, other) for other in NAMES]
        assert content(migrate(cluster)) == content(new), steps
    assert steps > 30


def test_log_in_use_is_not_replaced(old: Path) -> None:
    before, cluster_id = (
        log_of(old, "db1"),
        read_log(old, (old / "w1/state/raft/raft.wal").read_bytes()).header.cluster_id,
    )
    wal, _ = Wal.open(old / "w1/state/raft-2", cluster_id=cluster_id, node_id="w1")
    with contextlib.closing(wal), pytest.raises(RefusedError) as refused:
        migrate(old)
    assert (refused.value.reason, log_of(old, "db1")) == ("log-in-use", before)


def test_damaged_log_is_refused_before_any_change(old: Path) -> None:
    path = old / "w1/state/raft-2/raft.wal"
    path.write_bytes(path.read_bytes().replace(b"orders", b"others"))
    before = content(old)
    with pytest.raises(CorruptLogError):
        migrate(old)
    assert content(old) == before


def test_old_member_of_a_migrated_cluster_is_refused(old: Path) -> None:
    migrate_members([old / "db2", old / "w1"])
    with pytest.raises(RefusedError) as refused:
        migrate(old)
    assert refused.value.reason == "left-behind"


def test_member_without_a_branch_is_refused(old: Path) -> None:
    (old / "db1/state/incarnation.json").write_text('{"incarnation": 2, "branch": "?"}')
    with pytest.raises(RefusedError) as refused:
        migrate(old)
    assert refused.value.reason == "change-under-way"
