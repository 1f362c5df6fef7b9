"""A simulated cluster in which members are drained and their appliers stopped, while all other faults happen."""

from __future__ import annotations

from raftctl.cluster import commands as c
from raftctl.cluster.request_bodies import DrainRequest
from raftctl.planner.local import actions as do
from raftctl.planner.requests import request_drain
from raftctl.planner.semi_sync import membership_rules
from tests.simulation.cluster.controller import Controller
from tests.simulation.cluster.members import MemberWorld
from tests.simulation.cluster.mysqld import Mysqld


class DrainWorld(MemberWorld):
    backlogs_kept = 0  # how often a member changed its source with transactions left to apply

    def _change(self, controller: Controller) -> c.AnyCommand | None:
        state, chance = controller.state, self.rng.random()
        if chance < 0.1 or not state.members:
            return super()._change(controller)
        name = self.rng.choice(sorted(state.members))
        if name not in state.drains:
            drain = request_drain(state, controller.view(), membership_rules, DrainRequest(name=name))
            return None if isinstance(drain, list) else drain
        if chance < 0.2:
            return c.Undrain(member=name)
        self.mysqlds[name].applier_running = False
        return None

    def _lead(self) -> None:
        if self.healing and self.state.drains:
            self.commit(c.Undrain(member=min(self.state.drains)))
        super()._lead()

    def carry_out(self, mysqld: Mysqld, action: do.Action, epoch: int) -> None:
        self.backlogs_kept += isinstance(action, do.PointTo) and action.keeps_relay_log and bool(mysqld.relay)
        super().carry_out(mysqld, action, epoch)
