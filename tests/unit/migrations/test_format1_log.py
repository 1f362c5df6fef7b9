"""A Raft log of 0.1.0 gives the state that 0.1.0 had."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
import pytest

from raftctl.cluster.codec import pack, to_json, unpack
from raftctl.cluster.state import ClusterState
from raftctl.consensus.membership import Membership
from raftctl.consensus.types import Snapshot
from raftctl.migrations.format1_log import converted, state_of
from raftctl.raftnode.wal_records import ReadLog, Recovered, read_log

History = tuple[ReadLog, dict[str, Any]]
OLD_NAMES = {"required_gtids": "floor", "member_changes": "roster"}


@pytest.fixture(scope="module")
def histories(written_by_0_1_0: Callable[..., Path]) -> list[History]:
    """Random commands, half of the logs with a snapshot."""
    return [
        (read_log(one, (one / "raft.wal").read_bytes()), json.loads((one / "states.json").read_bytes()))
        for one in sorted(written_by_0_1_0("histories", "20").iterdir())
    ]


def shaped(new: Any, old: Any) -> Any:
    """Return `new` without the fields that `old` lacks, also in the settings and the pause."""
    new = {OLD_NAMES.get(name, name): value for name, value in json.loads(to_json(new)).items()}
    for name in ("settings", "settings_before", "paused"):
        new[name] = new[name] and {key: new[name][key] for key in old[name]}
    assert all(member.pop("vote") for member in new["members"].values())
    return {name: new[name] for name in old}


def test_histories_apply_every_command_of_the_release(histories: list[History]) -> None:
    applied = {step["command"] for _, expected in histories for step in expected["steps"] if step["applied"]}
    assert len(applied) == 25


def test_each_entry_has_the_effect_that_it_had(histories: list[History]) -> None:
    for log, expected in histories:
        snapshot = log.recovered.snapshot
        for entry in log.recovered.entries:
            state = state_of(Recovered(snapshot=snapshot, entries=(entry,)))
            state = msgspec.structs.replace(state, history=state.history[-1:])
            step = expected["steps"][entry.index - 1]
            assert shaped(state, step["state"]) == step["state"], step["command"]
            snapshot = Snapshot(entry.index, entry.term, Membership.of(["db1"]), pack(state))


def test_converted_log_has_the_whole_state_and_history(histories: list[History]) -> None:
    for log, expected in histories:
        new = read_log(Path("new"), converted([log], founders=["db1", "db2", "db3"])[0])
        snapshot, old = new.recovered.snapshot, log.recovered
        assert snapshot is not None
        assert shaped(unpack(snapshot.data, ClusterState), expected["last"]) == expected["last"]
        assert (snapshot.index, snapshot.term, new.recovered.entries) == (old.entries[-1].index, 1, ())
        assert snapshot.membership == (
            old.snapshot.membership if old.snapshot else Membership.of(["db1", "db2", "db3"])
        )
        assert (new.header, new.recovered.hard_state) == (log.header, old.hard_state)


def test_empty_log_stays_empty(histories: list[History]) -> None:
    empty = histories[0][0]._replace(recovered=Recovered())
    assert read_log(Path("new"), converted([empty], founders=["db1"])[0]).recovered == Recovered()
