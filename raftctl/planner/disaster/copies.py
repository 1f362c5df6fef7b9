"""How many copies the writes have after `force-members` or a restore, and whether they must wait for them.

The policy `strict` holds from the first write on, as far as the remaining data members can meet it. A witness may stand
in for one of these while it is rebuilt, but never for a member that is gone (rule R26)."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

import msgspec
from msgspec.structs import replace

from raftctl.cluster.rules.stand_in import may_stand_in
from raftctl.cluster.settings.durability import wanted_acks
from raftctl.cluster.settings.zones import is_too_near
from raftctl.cluster.state import CLUSTER_VERSION, ClusterState

GO_ON: Final = "To write at once, with fewer copies, run `raftctl config set durability_policy=available`"


class Copies(msgspec.Struct, frozen=True, kw_only=True):
    """`acks`: what each commit waits for from the start. `promised`: what the setting `durability` asks for.

    `possible`: how many of the promised replicas remain. `witness`: it can stand in for one, "" if none can."""

    acks: int = 0
    promised: int = 0
    possible: int = 0
    witness: str = ""

    @property
    def awaited(self) -> int:
        """How many replicas must join before the first write."""
        return self.acks - bool(self.witness)

    @property
    def warnings(self) -> list[str]:
        found = []
        if self.awaited:
            who = "a replica has" if self.awaited == 1 else f"{self.awaited} replicas have"
            found.append(f"writes wait until {who} joined, which can take a full copy of the data. {GO_ON}")
        if self.acks < self.possible:
            found.append("until a replica has joined, new writes are only on the primary")
        if self.possible < self.promised:
            copies = f"have {self.possible + 1} copies" if self.possible else "are only on the primary"
            if self.possible or self.acks:
                copies += f" instead of {self.promised + 1}"
            found.append(f"too few data members remain for the durability: until more have joined, new writes {copies}")
        return found


def plan_copies(state: ClusterState, primary: str, remaining: Collection[str]) -> Copies:
    """`state` has the future roles and settings. `remaining`: the members that can work with the new `primary`."""
    state = replace(state, leaving="", joining=tuple(m for m in state.joining if m != primary))
    promised = wanted_acks(state, state.data_members)
    replicas = [m for m in state.data_members if m in remaining and m != primary]
    far = [m for m in replicas if not is_too_near(state, m, primary)]
    copies = Copies(promised=promised, possible=min(promised, len(far)))
    is_strict = state.settings.durability_policy == "strict" and state.engine.traits.counts_acks
    if not (is_strict and copies.possible) or state.cluster_version < CLUSTER_VERSION:
        return copies
    witness = next((m for m in sorted(remaining) if may_stand_in(state, m, primary)), "")
    return replace(copies, acks=copies.possible, witness=witness)
