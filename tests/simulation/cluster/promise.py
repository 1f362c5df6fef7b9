"""The promise of `acknowledge_from: disk`: every acknowledged write is on two disks."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.simulation.cluster.mysqld import Mysqld, Transaction, Violation

if TYPE_CHECKING:
    from tests.simulation.cluster.world import World


class TwoDisks:
    """Follows each write from its acknowledgement until two members have applied it. `promised` counts the writes."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._followed: list[Transaction] = []
        self._has_used_memory = False
        self._knows_of_tear: dict[str, bool] = {}
        self.promised = 0

    def acknowledged(self, source: Mysqld, transaction: Transaction) -> None:
        if source.wait_for and not self._has_used_memory:
            self._followed.append(transaction)
            self.promised += 1

    def destroyed(self, mysqld: Mysqld) -> None:
        """A rebuild or a setback is about to take this copy, which counts as the one disk that may be lost."""
        self._followed = [t for t in self._followed if not mysqld.has(t, in_memory=True)]

    def loses_power(self, name: str) -> None:
        if self._world.mysqlds[name].tear is None:
            self._knows_of_tear[name] = self._world.controllers[name].mark.tells_of_power_cut

    def check(self) -> None:
        world = self._world
        if world.state.settings.acknowledge_from == "memory":
            self._has_used_memory, self._followed = True, []
        elif self._has_used_memory:
            self._has_used_memory = not self._has_left_memory()
        if not self._followed:
            return
        mysqlds = world.mysqlds.values()
        self._followed = [t for t in self._followed if self._is_to_be_followed(t)]
        for transaction in self._followed:
            disks = [m.name for m in mysqlds if m.has(transaction) and not _is_behind_tear(m, transaction)]
            disks += [one.name for one in world.controllers.values() if one.has_logged(transaction)]
            if len(disks) < 2:
                raise Violation("two-disks", f"{transaction} is only on the disk of {disks}")

    def _is_to_be_followed(self, transaction: Transaction) -> bool:
        """A member whose disk was too full for a mark may acknowledge a write behind a tear."""
        mysqlds = self._world.mysqlds.values()
        if any(_is_behind_tear(m, transaction) and not self._knows_of_tear[m.name] for m in mysqlds):
            return False
        return sum(m.executed.get(transaction.gtid) == transaction.content for m in mysqlds) < 2

    def _has_left_memory(self) -> bool:
        """Whether every controller acts on the new setting, and no member relies on its memory any longer."""
        world = self._world
        return not world.stray and all(
            one.confirmed
            and one.memory.report.version == world.state.version
            and one.state.settings == world.state.settings
            and not (one.task and one.task.actions)
            and not (one.mark.unsynced or one.mark.forgot or one.mysqld.waiting)
            for one in world.controllers.values()
        )


def _is_behind_tear(mysqld: Mysqld, transaction: Transaction) -> bool:
    return mysqld.tear is not None and transaction in mysqld.relay[mysqld.tear :]
