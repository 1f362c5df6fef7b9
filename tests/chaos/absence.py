"""Members are away until a witness must stand in for them (rule R26). A destruction follows, and ends that."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Sequence
from typing import Final

from raftctl.client.waiting import on_all
from raftctl.cluster.settings.zones import is_zoned
from raftctl.cluster.state import ClusterState, Phase
from raftctl.errors import RaftctlError, RefusedError
from raftctl.sandbox.cluster import Target
from raftctl.waiting import Deadline
from tests.chaos.power import Power
from tests.chaos.schedule import Fault, Kind
from tests.support.stage import Stage

GOES_ON_SECONDS: Final = 90.0  # more than failover.cooldown
COMMITS: Final = 50  # that the absent members surely lack


class Absence:
    """`members`: who is away now. `state` returns the cluster's state."""

    def __init__(self, stage: Stage, power: Power, state: Callable[[], ClusterState]) -> None:
        self._stage = stage
        self._power = power
        self._state = state
        self.members: list[str] = []

    def needed_replicas(self, state: ClusterState) -> list[str]:
        """Return the replicas without which commits lack exactly one acknowledgement."""
        replicas = [name for name in state.data_members if name not in (state.primary, *self.members)]
        if is_zoned(state):
            return [name for name in replicas if state.members[name].zone != state.members[state.primary].zone]
        return replicas[max(state.required_acks - 1, 0) :]

    def of_replicas(self, fault: Fault) -> str:
        self._leave(self.needed_replicas(self._steady()), fault)
        return self._await_commits(by_witness=True)

    def of_primary(self, fault: Fault) -> str:
        """With `durability: zone`, its whole zone is away."""
        state = self._steady()
        self._leave(self._zone(state.members[state.primary].zone) if is_zoned(state) else [state.primary], fault)
        return self._await_commits(by_witness=False)

    def of_zone(self, fault: Fault) -> str:
        """It may be the witness's."""
        zones = sorted({member.zone for member in self._stage.sandbox.layout.members})
        self._leave(self._zone(zones[int(fault.draw * len(zones))]), fault)
        return self._await_commits(by_witness=False)

    def end(self) -> list[str]:
        """Let the members return, and name them."""
        sandbox, members, self.members = self._stage.sandbox, self.members, []
        sandbox.heal()
        on_all(lambda name: sandbox.start(name, Target.HOST), members)
        return members

    def _steady(self) -> ClusterState:
        if (state := self._state()).phase is not Phase.STEADY:
            raise RefusedError("there is no primary", reason="no-primary")
        return state

    def _zone(self, zone: str) -> list[str]:
        return [member.name for member in self._stage.sandbox.layout.members if member.zone == zone]

    def _leave(self, names: Sequence[str], fault: Fault) -> None:
        sandbox = self._stage.sandbox
        if 2 * (len(self.members) + len(names)) >= len(sandbox.layout.names):
            raise RefusedError(f"no majority is left without {', '.join(names)}", reason="no-majority")
        if not names:
            return
        self.members += names
        with_data = [name for name in names if not sandbox.layout.member(name).witness]
        if fault.kind is Kind.REPLICAS_CUT_OFF:
            sandbox.partition([names], one_way=False)
        elif fault.target is Target.HOST:
            self._power.cut(names, fault.draw, may_tear=fault.tears)
        elif fault.kind is Kind.REPLICAS_AWAY and fault.draw < 0.4:
            on_all(lambda name: sandbox.stop(name, Target.MYSQLD), with_data)
        else:
            on_all(lambda name: sandbox.kill(name, Target.MYSQLD, restart=False), with_data)

    def _await_commits(self, *, by_witness: bool) -> str:
        """Return when a present member has committed enough. Raises Stalled."""
        first: dict[str, int] = {}
        for _ in Deadline(GOES_ON_SECONDS).tries(0.2):
            with contextlib.suppress(RaftctlError):
                state = self._steady()
                if state.primary not in self.members and (state.acting_witness or not by_witness):
                    count = self._stage.executed(state.primary).count()
                    if count >= first.setdefault(state.primary, count) + COMMITS:
                        helper = f" with {state.acting_witness}" if state.acting_witness else ""
                        return f"{state.primary} goes on{helper}, without {','.join(self.members)}"
        raise Stalled(f"no writes for {GOES_ON_SECONDS:g} s without {','.join(self.members)} @{time.monotonic():.3f}")


class Stalled(Exception):
    """A majority was left of a healthy cluster, and it did not go on."""
