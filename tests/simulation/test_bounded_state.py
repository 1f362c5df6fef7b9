"""The cluster state stays bounded, whatever texts people give. Beyond a snapshot's limit, no log is compacted."""

from __future__ import annotations

import random

import pytest
from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.apply import apply
from raftctl.cluster.codec import pack
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.history import ENTRY_BYTES_MAX, GTID_BYTES_MAX, HISTORY_LIMIT
from raftctl.cluster.rules.access import CREDENTIALS_MAX
from raftctl.cluster.rules.losses import KEPT_BYTES_MAX, LOSSES_MAX
from raftctl.cluster.state import AccessRole, ClusterState, Credential, MemberRole
from raftctl.migrations.log.edge import read_snapshot, write_snapshot
from raftctl.raftnode.raft_node import MAX_SNAPSHOT_BYTES
from tests.support.builders.drawn_commands import Drawing, founding
from tests.support.builders.planner_builders import a_member, a_state

TEXTS = ("x" * (2 << 20), "\N{ELEPHANT}" * (1 << 18), "ü" * 10_000, "y" * 2399 + "€€", "z" * 1900)
TEXT_FIELDS = ("by", "why", "reason", "loss")
FIELD_BYTES_MAX = 3000  # one reason and its author, or what a field has about one member
MEMBERS = 60


class Life:
    """Applies each command with the longest texts that it can carry."""

    def __init__(self, state: ClusterState, rng: random.Random) -> None:
        self.state, self.index, self._rng = state, 0, rng

    def tries(self, command: c.AnyCommand) -> bool:
        rng = self._rng
        texts = {name: rng.choice(TEXTS) for name in TEXT_FIELDS if name in command.__struct_fields__}
        if isinstance(command, c.Record) and not command.detail.keys() & {"certificate"}:
            detail = {rng.choice(TEXTS): 1, "output": rng.choice(TEXTS)} | {str(n): n for n in range(600)}
            command = replace(command, kind=rng.choice(TEXTS), detail=detail)
        self.index += 1
        self.state, outcome = apply(self.state, replace(command, **texts), self.index)
        return outcome.applied

    def does(self, kind: type, /, **fields: object) -> None:
        based_on = {"based_on": self.state.version} if issubclass(kind, c.Decision) else {}
        assert self.tries(kind(**based_on, **fields)), kind

    def sizes(self) -> dict[str, int]:
        return {name: len(pack(getattr(self.state, name))) for name in ClusterState.__struct_fields__}


@pytest.mark.parametrize("seed", range(4))
def test_no_field_and_no_entry_keeps_a_long_text(seed: int) -> None:
    rng, drawing = random.Random(seed), Drawing()
    life = Life(ClusterState(), rng)
    assert life.tries(founding(rng))
    for _ in range(120):
        life.tries(drawing.command(life.state, rng, life.index + 1))
        life.state = replace(life.state, history=life.state.history[-2:])
        assert all(len(pack(entry)) <= ENTRY_BYTES_MAX + 100 for entry in life.state.history)  # a short GTID set
        for name, size in life.sizes().items():
            value = getattr(life.state, name)
            assert name == "history" or size <= FIELD_BYTES_MAX * (len(value) or 1 if isinstance(value, dict) else 1), (
                name
            )


def _members_come(life: Life, names: list[str]) -> None:
    for name in names:
        life.does(c.AddMember, member=a_member(name, role=MemberRole.ASYNC))
        life.does(c.CompleteJoin, member=name)
        life.does(c.DrainMember, member=name)
        life.does(c.AnnounceStop, member=name, is_restart=True)
        life.does(c.BeginRebuild, member=name, server_uuid="old", is_accepted=True, from_primary=True)
    for name in names[::2]:
        life.does(c.CancelRebuild, member=name)


def _members_go(life: Life, names: list[str]) -> None:
    for name in names:
        life.does(c.BeginRemoval, member=name)
        life.does(c.RemoveMember, member=name)


def test_members_that_have_gone_leave_nothing_behind() -> None:
    life = Life(a_state(), random.Random(0))
    first = life.state
    for cycle in range(3):
        names = [f"new{cycle}-{n}" for n in range(10)]
        _members_come(life, names)
        _members_go(life, names)
    assert replace(life.state, history=(), version=first.version, member_changes=0) == first


def test_a_witness_that_has_stood_in_leaves_nothing_behind() -> None:
    members = [a_member("db1"), a_member("db2"), a_member("w1", role=MemberRole.WITNESS)]
    life = Life(a_state(members=members), random.Random(0))
    first = life.state
    for kind in (c.BeginStandIn, c.StopStandIn, c.EndStandIn) * 3:
        life.does(kind, member="w1")
        assert life.sizes()["stand_in"] < 100
        assert len(pack(life.state.history[-1])) <= ENTRY_BYTES_MAX
    assert replace(life.state, history=(), version=first.version) == first


def test_a_state_that_is_full_of_long_texts_fits_into_a_snapshot() -> None:
    life = Life(a_state(), random.Random(0))
    many = GTIDSet.parse(",".join(f"{n:08x}-71ca-11e1-9e33-c80aa9429562:1-123456" for n in range(200)))
    for incarnation in range(2, LOSSES_MAX + 10):
        life.does(
            c.ForceMembers, incarnation=incarnation, survivors=("db1",), learners=(), target="db1", target_gtids=many
        )
    life.does(c.CompletePromotion)
    _members_come(life, [f"new{n}" for n in range(MEMBERS)])
    life.does(c.PauseFailover, reason="")
    for n in range(CREDENTIALS_MAX):
        life.does(c.GrantAccess, credential=Credential(f"user{n}", f"{n:032x}", AccessRole.VIEWER, 10**12, "01"))
    while life.index < HISTORY_LIMIT + 100:
        life.does(c.DrainMember, member="db2")
    for _ in range(10):  # the history does not shorten this detail, because it takes it for a GTID set
        life.does(c.Record, kind="hook", member="db1", epoch=1, detail={"certificate": TEXTS[1]})
    life.does(c.BeginFailover, cause=c.Cause.REQUESTED, accepts_loss=True)

    assert (len(life.state.history), len(life.state.losses)) == (HISTORY_LIMIT, LOSSES_MAX)
    assert life.sizes()["losses"] < KEPT_BYTES_MAX + LOSSES_MAX * 50
    assert life.sizes()["history"] < HISTORY_LIMIT * ENTRY_BYTES_MAX + GTID_BYTES_MAX
    snapshot = write_snapshot(life.state)
    assert len(snapshot) < MAX_SNAPSHOT_BYTES
    assert read_snapshot(snapshot) == life.state
