"""What bootstrap asks of `raftctl.migrations`. Callers pass that in, because it builds on this package."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Protocol

from raftctl.bootstrap.checks.finding import Finding
from raftctl.bootstrap.checks.host_facts import HostFacts
from raftctl.bootstrap.set_up import HostPlan
from raftctl.cluster.state import ClusterState, Member
from raftctl.errors import RefusedError
from raftctl.inventory.model import ClusterInventory
from raftctl.runner.steps import Runner, Step


class Replacement(Protocol):
    """Controllers that cannot talk to this program's, so that they cannot be replaced one at a time.

    `versions`: their releases, by member. `hosts`: these members, and those that must start with them.
    `state`: the newest that they report, None if none does."""

    versions: Mapping[str, str]
    hosts: Sequence[str]
    state: ClusterState | None

    def findings(self, state: ClusterState | None) -> list[Finding]:
        """Return what stands in the way, or changes for the worse."""

    def describe(self, state: ClusterState | None) -> list[str]:
        """Return the lines for the plan."""

    def steps(
        self, plans: Sequence[HostPlan], state: ClusterState | None, set_up: Callable[[HostPlan], None], timeout: float
    ) -> Iterator[Step]:
        """Carry out the `plans` of `hosts` with `set_up`, and restart their controllers."""


class Migrations(Protocol):
    """Everything here raises RaftctlError."""

    def must_convert(self, cluster: ClusterInventory, refusal: RefusedError | None = None) -> bool:
        """Whether bootstrap cannot read the operator's files, or has raised `refusal` because of a host's files."""

    def convert(
        self,
        cluster: ClusterInventory,
        runner: Runner,
        *,
        progress: Callable[[str], None],
        dry_run: bool,
        timeout: float,
    ) -> list[str]:
        """Convert these files, and return the changes."""

    def replacement(
        self, cluster: ClusterInventory, facts: Mapping[str, HostFacts], members: Mapping[str, Member]
    ) -> Replacement | None:
        """Return None if a rolling upgrade can replace every controller. Changes nothing."""
