"""Which terms of the failsafe (rule R14) a controller stores for itself, its watchdog and its next process."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from raftctl.cluster.state import ClusterState
from raftctl.planner.primary.failsafe import Terms
from raftctl.planner.semi_sync.primary import terms_for
from raftctl.reports.facts import MemberReport


class Agreement(NamedTuple):
    """Without `terms`, this member is fenced when its lease ends."""

    terms: Terms | None


class TermsKeeper:
    """`is_inherited`: the last process ended as the primary's, and its terms are still the stored ones."""

    def __init__(self, me: str, *, is_inherited: bool) -> None:
        self._me, self.is_inherited = me, is_inherited
        self.agreed: Agreement | None = None  # None unless this process knows what is stored
        self._uuids: dict[str, str] = {}  # a replica goes on receiving while its controller cannot observe it

    @property
    def has_terms(self) -> bool:
        return self.agreed.terms is not None if self.agreed else self.is_inherited

    def to_store(self, state: ClusterState, reports: Mapping[str, MemberReport]) -> Agreement | None:
        """Return None if nothing is to change. A majority must have confirmed `state`."""
        if state.serving == self._me:
            self._uuids |= {
                name: report.observation.server_uuid for name, report in reports.items() if report.observation
            }
        else:
            self._uuids = {}
        wanted = Agreement(terms_for(state, self._me, self._uuids))
        unheard = set(state.sync_set) - {*state.locked, *self._uuids}
        if wanted.terms is not None and unheard and self.is_inherited:
            return None  # the last process knew the UUIDs of members whose controllers are still down
        return None if wanted == self.agreed else wanted

    def stored(self, agreement: Agreement | None) -> None:
        """Pass None after a failure. Earlier terms are still safe."""
        self.agreed = agreement
        self.is_inherited &= agreement is None
