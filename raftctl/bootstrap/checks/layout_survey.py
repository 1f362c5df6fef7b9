"""What the checks of zones and of witnesses share: the cluster's layout, and the distances between its hosts."""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping
from functools import cached_property

from raftctl.bootstrap.checks.host_facts import HostFacts
from raftctl.bootstrap.checks.reachability import RoundTrips, measure_round_trips
from raftctl.client.dial import api_of
from raftctl.client.mysql_login import CALL_SECONDS
from raftctl.cluster.state import ClusterState
from raftctl.errors import RaftctlError
from raftctl.inventory.model import ClusterInventory, InventoryHost
from raftctl.reports.facts import MemberFacts


@dataclasses.dataclass
class LayoutSurvey:
    """Asks the hosts only when a check needs the answer, and then only once."""

    cluster: ClusterInventory
    facts: Mapping[str, HostFacts]
    has_cluster: bool

    @cached_property
    def answers(self) -> Mapping[str, MemberFacts]:
        if not self.has_cluster:
            return {}
        running = {name: one for name, one in self.cluster.members().items() if self.facts[name].controller_active}
        try:
            answers = api_of(self.cluster).fetch_all(running, "/v1/member", CALL_SECONDS, MemberFacts)
        except RaftctlError:
            return {}
        return {name: answer for name, answer in answers.items() if not isinstance(answer, str)}

    @cached_property
    def layout(self) -> ClusterState:
        """The members and settings of the running cluster, which the inventory need not show. Else the inventory's."""
        cluster, states = self.cluster, (answer.state for answer in self.answers.values())
        newest = max(states, key=lambda state: (state.incarnation, state.version), default=None)
        if newest is not None and newest.members:
            return newest
        return ClusterState(cluster.name, cluster.engine, members=cluster.members(), settings=cluster.settings)

    @property
    def hosts(self) -> list[InventoryHost]:
        """The members' hosts that can be reached."""
        return [one for one in self.cluster.hosts if one.name in self.layout.members and not self.facts[one.name].error]

    @cached_property
    def round_trips(self) -> RoundTrips:
        return measure_round_trips(self.hosts)
