"""What the cluster's findings mean for one member (rule R27). `planner/evidence/trust.py` says what they rule out."""

from __future__ import annotations

from typing import Final

import msgspec

from raftctl.cluster.comparisons import CERTAIN, Drift, listed
from raftctl.cluster.state import ClusterState

_FRESH: Final = frozenset({Drift.REWRITTEN, Drift.UNLOGGED})
_UNOPPOSED: Final = frozenset({Drift.UNSURE, Drift.PENDING})


class Differs(msgspec.Struct, frozen=True):
    """`tables`: the first few names. `has_rival`: another data replica is not known to differ."""

    tables: str
    drifts: frozenset[Drift]
    has_rival: bool

    @property
    def is_certain(self) -> bool:
        """Whether this member is the odd one in each of its tables."""
        return self.drifts <= CERTAIN

    @property
    def is_avoided(self) -> bool:
        """Whether others do its work. Old drift on every replica must cost a cluster no readers and no backups."""
        return bool(self.drifts & _FRESH) or (self.has_rival and not self.drifts <= _UNOPPOSED)

    @property
    def is_wrong(self) -> bool:
        """Whether it is avoided, and no person can have a reason to make it the primary."""
        return self.is_avoided and self.is_certain

    @property
    def has_other_rows(self) -> bool:
        return self.drifts != {Drift.DEFINED}


def differs(state: ClusterState, member: str, server_uuid: str) -> Differs | None:
    """Return None unless the member's present data are known to differ from the primary's."""
    differing = state.comparisons.differing
    if (own := differing.get(member)) is None or not own.holds_for(server_uuid):
        return None
    others = (m for m in state.lasting_data_members if m not in (member, state.last_primary, *state.rebuilds))
    has_rival = any(m not in differing or differing[m].is_rebuilt for m in others)
    return Differs(listed(own.tables), frozenset(own.tables.values()), has_rival)
