"""A simulated cluster that sometimes loses hosts for good (rule R10).

A person forces the survivors to continue. Decisions and writes that no survivor has are then lost. The model checks
that `judge_force` reports this correctly. If it says that force is not needed, the survivors must accept writes
without it. The lost hosts return later with their old data, and the cluster must become healthy again.
"""

from __future__ import annotations

from collections.abc import Collection

import msgspec

from raftctl.cluster import commands as c
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner import semi_sync
from raftctl.planner.disaster.forced import ForcePlan, ForceReason, judge_force
from raftctl.planner.disaster.survivor_probe import SurvivorProbe
from raftctl.reports.facts import MemberFacts, MemberReport, MySQLFacts, MySQLState, RaftFacts
from tests.simulation.cluster.members import MemberWorld
from tests.simulation.cluster.mysqld import Violation
from tests.simulation.cluster.world import HEAL_TICKS_MAX

SILENT = SurvivorProbe(facts_error="no answer", mysql_error="no answer", host_error="no route")
FORCED_MAX = 2


class ForcedWorld(MemberWorld):
    loss_rate = 0.02
    forced = 0
    not_needed = 0
    lost = 0  # acknowledged writes that forced memberships lost

    def _initialize(self, names: list[str]) -> None:
        self._away: list[str] = []
        super()._initialize(names)

    def tick(self) -> None:
        super().tick()
        if not self.healing and self.forced < FORCED_MAX and self.rng.random() < self.loss_rate:
            self._lose_hosts()
        if self._away and self.rng.random() < 0.03:
            self.boot(self._away.pop())

    def _lose_hosts(self) -> None:
        members = sorted(self.state.members)
        most = self.rng.choice((len(members) // 2, len(members) - 1))
        survivors = self.rng.sample(members, self.rng.randint(1, max(1, most)))
        if self.config.power_cut_rate and self.power_rng.random() < 0.5:
            self.blackout(survivors)
        self.continue_with(survivors)

    def blackout(self, survivors: Collection[str]) -> None:
        for name in self.mysqlds:
            self.cut_power(name, tears=self.power_rng.random() < self.config.tear_probability)
        for name in survivors:
            applied = self.controllers[name].applied
            self.boot(name)
            self.controllers[name].advance(applied)

    def continue_with(self, survivors: list[str]) -> None:
        """Lose the other hosts, and let a person run `force-members`."""
        self._kill_all_but(survivors)
        for _ in range(self.rng.choice((0, 4, 40))):
            super().tick()
        if not all(self.controllers[m].alive and self.mysqlds[m].answers for m in survivors):
            return
        donor = max(survivors, key=lambda m: self.controllers[m].applied)
        before = self.state_at(self.controllers[donor].applied)
        if before.phase is Phase.UNINITIALIZED or not set(survivors) <= set(before.members):
            return
        for name in survivors:
            self.mysqlds[name].sync_relay_log()  # a person takes longer than that
        probes = {m: self._probes(m, before) if m in survivors else SILENT for m in before.members}
        plan = judge_force(semi_sync, before.members, probes, survivors=survivors)
        if isinstance(plan, ForcePlan):
            self.trace(lambda: f"FORCED: {survivors}, log of {donor}, {plan.target}, {plan.losses}")
            self._lose(plan, before, is_newest=before is self.state)
            self._go_on(plan, before, donor)
        elif before is self.state and ForceReason.NOT_NEEDED in [refusal.reason for refusal in plan]:
            self._go_on_without_force(survivors)

    def _probes(self, member: str, state: ClusterState) -> SurvivorProbe:
        seen = self.observe(self.mysqlds[member])
        told = MySQLFacts(MySQLState.FENCED, seen, incomplete=member in self.incomplete)
        mark = self.controllers[member].mark
        report = MemberReport(
            member, 1, state.version, state.epoch, mysql=told, unsynced=mark.unsynced, forgot=self.has_forgotten(member)
        )
        raft = RaftFacts("follower", 1, "", 0, 0, 0, self.voters, self.learners)
        facts = MemberFacts(node=member, version="", raft=raft, report=report, state=state)
        return SurvivorProbe(facts=facts, mysql=seen, mysql_answers=True)

    def has_forgotten(self, member: str) -> bool:
        return self.controllers[member].mark.forgot

    def _lose(self, plan: ForcePlan, before: ClusterState, *, is_newest: bool) -> None:
        target = self.mysqlds[plan.target]
        held = [t for t in self.acknowledged if target.has(t)]
        lost = len(self.acknowledged) - len(held)
        # Look for the warning, not for the promise: then a new wording cannot silently turn this check off.
        warned = any("acknowledged may be lost" in text for text in plan.losses)
        if lost and not warned and is_newest and self.config.acks:
            raise Violation("lost-write", f"{lost} writes are lost, but the reported losses are {plan.losses}")
        self.lost += lost
        self.acknowledged, self._not_yet_required = held, []
        self._kill_all_but(plan.survivors)
        for name in plan.survivors:
            self.controllers[name].kill()

    def _kill_all_but(self, survivors: Collection[str]) -> None:
        self._away = [m for m in self.controllers if m not in survivors]
        for name in self._away:
            self.controllers[name].kill()
            if name not in self.cloning:
                self.mysqlds[name].kill()

    def _go_on_without_force(self, survivors: Collection[str]) -> None:
        """Let the survivors work until their primary accepts writes.

        With the policy `strict`, it may wait for lost replicas until a person changes the policy."""
        self.trace(lambda: f"NO FORCE: {survivors} continue")
        self.not_needed += 1
        self.healing = True
        self.cut.clear()
        for _ in range(HEAL_TICKS_MAX):
            for name in survivors:
                self.apply_rate[name] = self.receive_rate[name] = 0.9
                self.controllers[name].paused_until = 0.0
                self.controllers[name].start()
                self.mysqlds[name].frozen = False
                if name not in self.cloning:
                    self.mysqlds[name].start()
            super().tick()
            state = self.state
            if state.primary in survivors and self.mysqlds[state.primary].writable:
                break
            if state.primary and self.leader and state.settings.durability_policy == "strict":
                settings = msgspec.structs.replace(state.settings, durability_policy="available")
                self.commit(c.ChangeSettings(replaces=state.settings_number, settings=settings))
        else:
            raise Violation("liveness", f"{survivors} do not continue without force: {self.unhealed()}")
        self.healing = False

    def _go_on(self, plan: ForcePlan, before: ClusterState, donor: str) -> None:
        length = self.controllers[donor].applied
        del self.log[length:], self._states[length + 1 :]
        self._pending, self._messages, self.stray = [], [], []
        self._newest_open, self._opened, self._promised = 0, {}, {}
        self.leader = ""
        self.voters, self.learners = (donor,), tuple(m for m in before.members if m != donor)
        decision = c.ForceMembers(
            incarnation=plan.incarnation,
            survivors=plan.survivors,
            learners=self.learners,
            target=plan.target,
            target_gtids=plan.target_gtids,
            required_acks=plan.copies.acks,
        )
        self.commit(decision)
        assert self.state.incarnation == plan.incarnation, "the log rejected it"
        for name in self.state.members:
            if name not in self.controllers:
                self._arrive(name)
        for name in plan.survivors:
            self.controllers[name].start()
        self.forced += 1
