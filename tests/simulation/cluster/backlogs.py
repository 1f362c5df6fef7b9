"""A simulated cluster whose replicas lag, follow a new primary with their backlog, and skip fsyncs (rules R5, R21).

A power cut takes the rows of what was applied without fsyncs, and leaves the GTIDs, as in MySQL's bug 70659."""

from __future__ import annotations

from collections import Counter

from msgspec.structs import replace

from raftctl.planner.local import actions as do
from raftctl.planner.local.memory import Memory
from raftctl.planner.semi_sync.catch_up import Limits
from tests.simulation.cluster.controller import Controller
from tests.simulation.cluster.mysqld import Violation
from tests.simulation.cluster.world import Rules, World

LIMITS = Limits(promotion=2, replica=3, lag_seconds=0.0, caught_up=1)


class BacklogRules(Rules):
    marks_relaxed = True
    syncs_commits = True

    def memory(self, me, now, held):
        return Memory(me, now, held=held, rules=lambda _: self, limits=LIMITS)


class BacklogController(Controller):
    """Its two marks are on disk. They stand for `watchers/data/relaxed.py` and `member_files/clone_mark.py`."""

    relaxed_boot = None
    is_incomplete = False

    def start(self):
        if self.relaxed_boot not in (None, self.mysqld.boot):
            self.relaxed_boot, self.is_incomplete = None, self._world.rules.marks_relaxed
            self._world.counted["spoiled"] += 1
        super().start()

    def stop(self):
        if self.running and not self.mysqld.alive:
            self._after_statement(do.ResumeFsyncs())
        super().stop()

    def circumstances(self):
        view = self.view()
        silent = frozenset(name for name in view.members if view.report(self.state, name) is None)
        relaxed = self.relaxed_boot is not None
        return replace(super().circumstances(), relaxed=relaxed, incomplete=self.is_incomplete, silent=silent)

    def _before_statement(self, action):
        if action == do.SkipFsyncs():
            self.relaxed_boot = self.mysqld.boot
        super()._before_statement(action)

    def _after_statement(self, action):
        if action == do.ResumeFsyncs():
            self.relaxed_boot = None
            if self._world.rules.syncs_commits:
                self.mysqld.unflushed = []
        super()._after_statement(action)


class BacklogWorld(World):
    def __init__(self, seed, *, rules=None, focus=None):
        self.counted = Counter()
        super().__init__(seed, rules=rules or BacklogRules(), focus=focus)

    def _initialize(self, names):
        self.controllers = {name: BacklogController(name, self, self.rng) for name in names}
        super()._initialize(names)

    def carry_out(self, mysqld, action, epoch):
        match action:
            case do.SkipFsyncs():
                mysqld.skips_fsyncs = True
                self.counted["primary relaxed" if mysqld.name == self.state.primary else "replica relaxed"] += 1
            case do.ResumeFsyncs():
                mysqld.skips_fsyncs = False
            case do.Rebuild(donor) if self.controllers[donor].is_incomplete or not self.controllers[donor].running:
                pass  # the donor's controller must agree
            case do.EnableWrites() if mysqld.skips_fsyncs:
                raise Violation("R21", f"{mysqld.name} opens without fsyncs")
            case _:
                self.counted["backlog kept"] += isinstance(action, do.PointTo) and bool(mysqld.relay)
                super().carry_out(mysqld, action, epoch)

    def cloned(self, name, donor):
        super().cloned(name, donor)
        self.controllers[name].is_incomplete = False

    def _finish_clones(self):
        for name, (at, donor) in self.cloning.items():
            if not self.mysqlds[donor].alive:  # a CLONE does not outlive its donor's process
                self.cloning[name] = (min(at, self.now), donor)
        super()._finish_clones()

    def cut_power(self, name, **how):
        super().cut_power(name, **how)
        self._finish_clones()

    def unhealed(self):
        left = [name for name, one in self.controllers.items() if one.relaxed_boot is not None or one.is_incomplete]
        return super().unhealed() or (f"{left} still have a mark" if left else "")
