"""A forced membership begins a new log for each incarnation, and keeps the old ones."""

from __future__ import annotations

import errno
import shutil
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import msgspec
import pytest

from raftctl.cluster.apply import apply
from raftctl.cluster.codec import unpack
from raftctl.cluster.commands import AnyCommand, ForceMembers
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState, Member, MemberRole
from raftctl.cluster.versions import unwrap, wrap
from raftctl.consensus.membership import Membership
from raftctl.consensus.types import Entry, EntryKind, HardState
from raftctl.errors import CorruptLogError, HostError
from raftctl.member_files import config as c
from raftctl.member_files import incarnation
from raftctl.member_files.forced_log import LogEnd, become_sole_voter, join_with_empty_log, log_end, logged_state
from raftctl.raftnode.forced_membership import sole_voter
from raftctl.raftnode.wal import LogInUseError, Wal
from tests.support.builders.planner_builders import an_init
from tests.support.syncs import recorded_syncs

IDENTITY = {"cluster_id": "c1", "node_id": "db1"}
INIT = an_init()
COMMAND = ForceMembers(
    incarnation=2, survivors=("db1",), learners=("db2", "db3"), target="db1", target_gtids=GTIDSet(), at_ms=1, by="dba"
)


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    """A controller's directory with a log of two entries, beside its configuration."""
    state = tmp_path / "state"
    wal, _ = Wal.open(state / "raft", **IDENTITY)
    wal.append(HardState(3, "db2"), [Entry(1, 2, EntryKind.COMMAND, wrap(INIT)), Entry(2, 3, EntryKind.NOOP, b"")])
    wal.close()
    settings = c.ControllerConfig(
        cluster="orders",
        cluster_id="c1",
        node="db1",
        directory=str(state),
        secrets_file="",
        raft=c.RaftConfig(listen="127.0.0.1:1"),
        api=c.ApiConfig(listen="127.0.0.1:2", cert="", key="", ca=""),
        peers={"db1": Member(name="db1", role=MemberRole.DATA, raft="127.0.0.1:1", api="127.0.0.1:2")},
        services=c.ServicesConfig(kind="systemd"),
    )
    (tmp_path / "controller.yaml").write_bytes(c.dump(settings))
    return state


@pytest.fixture
def config(directory: Path) -> Path:
    return directory.parent / "controller.yaml"


def entries(directory: Path) -> tuple[Entry, ...]:
    wal, recovered = Wal.open(directory, **IDENTITY)
    wal.close()
    return tuple(recovered.entries)


def test_the_survivor_continues_with_a_copy_of_its_log(directory: Path, config: Path) -> None:
    before = (directory / "raft" / "raft.wal").read_bytes()
    assert log_end(config) == LogEnd(1, 3, 2)
    assert become_sole_voter(config, COMMAND) == LogEnd(2, 4, 4)
    assert incarnation.current(directory) == 2
    first, second, membership, decision = entries(directory / "raft-2")
    assert (first.data, second.data) == (wrap(INIT), b"")
    assert Membership.decode(membership.data) == Membership(("db1",), ("db2", "db3"))
    assert unpack(unwrap(decision.data).content, AnyCommand) == COMMAND
    assert (directory / "raft" / "raft.wal").read_bytes() == before, "the old log is kept"


def test_the_new_log_is_on_disk_before_the_host_switches_to_it(directory: Path, config: Path) -> None:
    with recorded_syncs() as synced:
        become_sole_voter(config, COMMAND)
    draft, log = directory / ".raft-2.draft", directory / "raft-2"
    steps = [one for one in synced if one.path in (draft, directory)]
    assert steps == [
        (draft, {entry.name for entry in log.iterdir()}),
        (directory, {"raft", "raft-2"}),
        (directory, {"raft", "raft-2", incarnation.FILE}),
    ]
    written = [one.content for one in synced[: synced.index(steps[0])] if one.path == draft / "raft.wal"]
    assert written[-1].startswith((log / "raft.wal").read_bytes())


def test_a_repetition_changes_nothing(directory: Path, config: Path) -> None:
    assert become_sole_voter(config, COMMAND) == become_sole_voter(config, COMMAND)
    assert len(entries(directory / "raft-2")) == 4


def test_no_controller_starts_before_the_incarnation_is_adopted(
    directory: Path, config: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It would use the old log until its next start, and then lose what it has acknowledged there."""
    adopt = incarnation.adopt

    def adopt_while_locked(*arguments: Any) -> None:
        with pytest.raises(LogInUseError):
            Wal.open(directory / "raft", **IDENTITY)
        adopt(*arguments)

    monkeypatch.setattr(incarnation, "adopt", adopt_while_locked)
    assert become_sole_voter(config, COMMAND) == LogEnd(2, 4, 4)


def test_leftovers_of_an_interrupted_attempt_are_deleted(directory: Path, config: Path) -> None:
    """It ended before the incarnation was adopted, so no controller ever used that log."""
    wal, _ = Wal.open(directory / "raft-2", **IDENTITY)
    wal.append(HardState(9, "db9"), [Entry(1, 9, EntryKind.COMMAND, b"stray")])
    wal.close()
    (directory / ".raft-2.draft").mkdir()
    assert become_sole_voter(config, COMMAND) == LogEnd(2, 4, 4)


def test_all_entries_count_while_the_controller_runs(directory: Path, config: Path) -> None:
    init = INIT
    shutil.rmtree(directory / "raft")
    wal, _ = Wal.open(directory / "raft", **IDENTITY)  # locked, as by a running controller
    wal.append(HardState(1, "db1"), [Entry(1, 1, EntryKind.COMMAND, wrap(init))])
    try:
        assert logged_state(config) == apply(ClusterState(), init, 1)[0]
    finally:
        wal.close()
    assert [path.name for path in directory.iterdir()] == ["raft"]


def test_an_excluded_host_begins_with_an_empty_log(directory: Path, config: Path) -> None:
    join_with_empty_log(config, 2, "a")
    assert (incarnation.current(directory), log_end(config)) == (2, LogEnd(2, 0, 0, "a"))
    assert entries(directory / "raft"), "the old log is kept"
    join_with_empty_log(config, 2, "a")


def test_a_person_can_return_to_the_old_log(directory: Path, config: Path) -> None:
    """As docs/operate/recovery.md says, if the survivor with the full log is lost for good."""
    join_with_empty_log(config, 2, "a")
    file = directory / "incarnation.json"
    file.write_text(file.read_text().replace('"incarnation":2', '"incarnation":1'))
    assert log_end(config) == LogEnd(1, 3, 2, "a")
    assert become_sole_voter(config, COMMAND) == LogEnd(2, 4, 4)


def test_no_host_returns_to_an_earlier_incarnation(directory: Path, config: Path) -> None:
    join_with_empty_log(config, 3, "a")
    with pytest.raises(HostError, match=r"another run of `force-members` \(run 3\)"):
        join_with_empty_log(config, 2, "a")
    assert become_sole_voter(config, COMMAND) == LogEnd(3, 0, 0, "a")


def test_a_host_of_another_branch_is_not_taken_for_one_that_has_joined(directory: Path, config: Path) -> None:
    """Another person forced this host into an incarnation of the same number. It would continue as a second cluster."""
    assert become_sole_voter(config, COMMAND).incarnation == 2
    with pytest.raises(HostError, match=r"another run of `force-members` \(run 2\)"):
        join_with_empty_log(config, 2, "b")


def test_a_running_controller_is_refused(directory: Path, config: Path) -> None:
    wal, _ = Wal.open(directory / "raft", **IDENTITY)
    for step in (lambda: log_end(config), lambda: become_sole_voter(config, COMMAND)):
        with pytest.raises(LogInUseError):
            step()
    assert incarnation.current(directory) == 1
    wal.close()


def test_only_a_survivor_continues(directory: Path, config: Path) -> None:
    with pytest.raises(HostError, match="db1 is not one of the surviving members: db2"):
        become_sole_voter(config, msgspec.structs.replace(COMMAND, survivors=("db2",)))
    assert incarnation.current(directory) == 1


@pytest.mark.parametrize("change", [{"survivors": ("db1", "db9")}, {"target": "w1", "survivors": ("db1", "w1")}])
def test_an_incarnation_needs_an_accepted_first_decision(directory: Path, config: Path, change: dict[str, Any]) -> None:
    """If the log rejected it, the single voter would continue without any decision."""
    with pytest.raises(HostError, match="does not allow `force-members`"):
        become_sole_voter(config, msgspec.structs.replace(COMMAND, **change))
    assert incarnation.current(directory) == 1
    assert sorted(path.name for path in directory.iterdir()) == ["raft"]


def test_a_damaged_incarnation_file_is_an_error(directory: Path) -> None:
    (directory / "incarnation.json").write_text("{")
    with pytest.raises(CorruptLogError, match=r"incarnation\.json"):
        incarnation.current(directory)


def test_a_log_that_ends_in_a_snapshot_is_as_long_as_that() -> None:
    """Otherwise `force-members` would prefer a shorter log, and continue below decisions that were committed."""
    recovered = SimpleNamespace(entries=[], snapshot=SimpleNamespace(term=3, index=70), hard_state=HardState(3, "db2"))
    hard_state, (membership,) = sole_voter(recovered, node_id="db1")
    assert (hard_state.term, membership.index) == (4, 71)


@pytest.mark.parametrize(
    "step",
    [log_end, logged_state, lambda at: become_sole_voter(at, COMMAND), lambda at: join_with_empty_log(at, 2, "b")],
    ids=["log-end", "log-state", "become-sole-voter", "join-with-empty-log"],
)
def test_a_failing_disk_is_an_error_of_the_host(directory: Path, config: Path, monkeypatch, step) -> None:
    with monkeypatch.context() as failing:
        failing.setattr(incarnation, "read", mock.Mock(side_effect=OSError(errno.EIO, "Input/output error")))
        with pytest.raises(HostError, match="Input/output error"):
            step(config)
    assert log_end(config) == LogEnd(1, 3, 2)
