"""Carry out the schedule on a sandbox, and undo it."""

from __future__ import annotations

import contextlib
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Final

from msgspec.structs import replace

from raftctl.cluster.request_bodies import SettingsRequest
from raftctl.cluster.settings.zones import by_zone
from raftctl.cluster.state import ClusterState
from raftctl.errors import HostError, MySQLError, NoQuorumError, RaftctlError, RefusedError
from raftctl.mysql.connection.client import connect
from raftctl.operations.newcomer import retire
from raftctl.reports.facts import MemberFacts
from raftctl.sandbox.cluster import Target
from raftctl.status.model import ClusterStatus
from tests.chaos import backups
from tests.chaos.checker import Lapse
from tests.chaos.destruction import Destruction
from tests.chaos.journal import DETECTED_SECONDS, HEALED, NOTICED_SECONDS, Happened, Journal
from tests.chaos.outcome import describe
from tests.chaos.power import Power
from tests.chaos.production import Backlogs
from tests.chaos.schedule import DESTRUCTIONS, ZONE_LOSSES, Fault, Kind, Whom
from tests.chaos.settings import Settings
from tests.support.faults.disk import Disk
from tests.support.faults.power_cuts import power_on
from tests.support.stage import Stage

STATUS_SECONDS: Final = 1.5  # a fault does not wait long to learn who has which role
SWITCHOVER_SECONDS: Final = 5.0
DDL_SECONDS: Final = 5.0
REMOVAL_SECONDS: Final = 5.0  # then the host is left as it is, as one that nobody can reach
RETURN_SECONDS: Final = 90.0
BY: Final = "chaos"
_ONLY_WITH_DATA: Final = (Target.MYSQLD, Target.WATCHDOG, Target.FLUSHER)

_DDL: Final = (
    "CREATE TABLE IF NOT EXISTS scratch (n INT PRIMARY KEY) ENGINE=InnoDB",
    "INSERT IGNORE INTO scratch VALUES (1)",
    "ALTER TABLE appended ADD COLUMN spare INT",
    "ALTER TABLE appended DROP COLUMN spare",
    "ALTER TABLE ledger ADD COLUMN spare INT, ALGORITHM=COPY",
    "ALTER TABLE ledger DROP COLUMN spare, ALGORITHM=COPY",
    "DROP TABLE IF EXISTS scratch",
)


class Nemesis:
    """`done` counts the faults by kind and target. `has_outsider`: see Settings.

    With `power_cuts`, a host that is killed loses all that it has not synced."""

    def __init__(
        self, stage: Stage, journal: Journal, has_outsider: Callable[[str], bool], *, power_cuts: bool = False
    ) -> None:
        self._stage = stage
        self._sandbox = stage.sandbox
        self._journal = journal
        self._names = stage.sandbox.layout.names
        self._data = [n for n in self._names if not stage.sandbox.layout.member(n).witness]
        self.done: Counter[str] = Counter()
        self._has_outsider = has_outsider
        self._by_hand = Settings(stage, journal, has_outsider, power_cuts=power_cuts)
        self._power_cuts = power_cuts
        self.power = Power(stage)
        self.destruction = Destruction(stage, self.power, self.state, self._switch_to)
        self.backlogs = Backlogs(stage)
        self.backups = backups.Faults(stage, journal.directory)
        self._bad_disks: set[str] = set()
        self._disk_faults = contextlib.ExitStack()
        self.zones = by_zone(stage.cluster.inventory.members().values())

    # --- one round -------------------------------------------------------------------------------------

    def strike(self, faults: Iterable[Fault], *, until: float) -> None:
        """Cause the faults of a round. No pause between them lasts beyond the monotonic time `until`."""
        for fault in faults:
            sleep(fault.after, until)
            self.cause(fault, self._stage.cluster.status(STATUS_SECONDS))

    def cause(self, fault: Fault, status: ClusterStatus, *, unsettles: float = DETECTED_SECONDS) -> Happened | None:
        """Returns the journal's entry, or None if the fault could not be caused."""
        victim = self.zone_for(fault, status) if fault.kind in ZONE_LOSSES else self._victim(fault, status)
        victim = "" if fault.kind in _OF_SEVERAL else victim
        name = f"{fault.kind} {fault.target}" if fault.kind in _WITH_TARGET else fault.kind.value
        deed = self._journal.note(name, victim, f"status before: {describe(status)}", unsettles=unsettles)
        try:
            detail = DEEDS[fault.kind](self, fault, victim)
        except RaftctlError as error:
            self._journal.note(f"{name} not done", victim, str(error))
            return None
        self._journal.note(f"{name} done", victim, detail or "")
        self.done[name] += 1
        if fault.kind is Kind.ISOLATE and victim == status.primary and self._has_outsider(victim):
            self.done["isolate with an acking outsider"] += 1
        return deed

    def _victim(self, fault: Fault, status: ClusterStatus) -> str:
        names = self._data if fault.target in _ONLY_WITH_DATA else self._names
        if fault.whom is Whom.WITNESS:
            names = [name for name in self._names if name not in self._data]
        if fault.whom is Whom.ABSENT:
            names = self.destruction.absence.members or [name for name in self._data if name != status.primary]
        special = {Whom.PRIMARY: status.primary, Whom.LEADER: status.leader}
        wanted = special.get(fault.whom)
        if wanted in names:
            return str(wanted)
        if fault.whom is Whom.OTHER:
            names = [n for n in names if n not in special.values()] or names
        return names[int(fault.draw * len(names))]

    # --- faults ----------------------------------------------------------------------------------------

    def _kill(self, fault: Fault, victim: str) -> str:
        if self._power_cuts and fault.target is Target.HOST:
            return self._cut_power([victim], fault)
        self._sandbox.kill(victim, fault.target, restart=fault.restarts)
        return ""

    def _freeze(self, fault: Fault, victim: str) -> None:
        self._sandbox.freeze(victim, fault.target)

    def _stop(self, fault: Fault, victim: str) -> None:
        self._sandbox.stop(victim, fault.target)

    def _kill_all(self, fault: Fault, _: str) -> str:
        if self._power_cuts and fault.target is Target.HOST:
            return self._cut_power(self._names, fault)
        has_it = self._data if fault.target in _ONLY_WITH_DATA else self._names
        restart = fault.restarts or fault.target is not Target.FLUSHER
        _at_once([partial(self._sandbox.kill, name, fault.target, restart=restart) for name in has_it])
        return ""

    def _kill_both(self, _: Fault, victim: str) -> None:
        targets = (Target.CONTROLLER, Target.WATCHDOG)
        _at_once([partial(self._sandbox.kill, victim, target, restart=False) for target in targets])

    def _blackout(self, fault: Fault, victim: str) -> str:
        detail = self._cut_power(self._names, fault)
        power_on(self._stage, self._others(victim))
        return detail

    def _destroy(self, fault: Fault, victim: str) -> str:
        return self.destruction.strike(fault, victim, self._stage.status())

    def _power_cycle(self, fault: Fault, victim: str) -> str:
        detail = self._cut_power([victim], fault)
        power_on(self._stage, [victim])
        return detail

    def _fall_behind(self, fault: Fault, _: str) -> str:
        return self.backlogs.build(fault.draw, everywhere=fault.kind is Kind.ALL_BEHIND)

    def _cut_catch_up(self, fault: Fault, _: str) -> str:
        victim = self.backlogs.await_victim(fault.draw, has_caught_up=fault.kind is Kind.CUT_AFTER_CATCH_UP)
        names = self._names if fault.draw * 10 % 1 < 0.25 else [victim]
        detail = self.power.cut(names, fault.draw, may_lag=False)
        power_on(self._stage, names)
        return f"the catch-up of {victim}: {detail}"

    def _cut_power(self, names: list[str], fault: Fault) -> str:
        if self._bad_disks.intersection(names):
            self._mend_disks()
        return self.power.cut(names, fault.draw)

    def _restart_all(self, fault: Fault, _: str) -> str:
        """Restart all controllers at once, like an upgrade or a bug."""
        self._mend_disks()  # else a stop would hold the round, and its faults, for minutes
        end = self._sandbox.stop if fault.draw < 0.5 else self._sandbox.kill

        def restart(name: str) -> None:
            end(name, Target.CONTROLLER)
            self._sandbox.start(name, Target.CONTROLLER)

        _at_once([partial(restart, name) for name in self._names])
        return "stopped" if fault.draw < 0.5 else "killed"

    def _isolate(self, _: Fault, victim: str) -> None:
        self._sandbox.partition([[victim]], one_way=False)

    def _split(self, fault: Fault, victim: str) -> str:
        side = self._with_some(victim, fault.draw)
        self._sandbox.partition([side], one_way=False)
        return f"{','.join(side)} from the others"

    def _one_way(self, _: Fault, victim: str) -> None:
        self._sandbox.partition([[victim]], one_way=True)

    def _deaf(self, _: Fault, victim: str) -> None:
        self._sandbox.partition([self._others(victim), [victim]], one_way=True)

    def _bridge(self, fault: Fault, victim: str) -> str:
        others = self._others(victim)
        cut = 1 + int(fault.draw * (len(others) - 1))
        left, right = others[:cut], others[cut:]
        self._sandbox.partition([left, right], one_way=True)
        self._sandbox.partition([right, left], one_way=True)
        return f"{','.join(left)} | {victim} | {','.join(right)}"

    def _lose_packets(self, fault: Fault, victim: str) -> str:
        share, others = 0.05 + 0.35 * fault.draw, self._others(victim)
        peer = others[int(fault.draw * 1000) % len(others)] if fault.draw * 10 % 1 < 0.4 else None
        self._sandbox.lose_packets(victim, share, peer)
        return f"{share:.0%} to {peer or 'all others'}"

    def _switchover(self, fault: Fault, victim: str) -> str:
        return self._switch_to(victim if fault.draw < 0.3 else None)

    def _switch_to(self, target: str | None) -> str:
        return str(self._post("/v1/switchover", {"by": BY, "target": target}))

    def _pause(self, _: Fault, __: str) -> str:
        return str(self._post("/v1/pause", {"by": BY, "reason": "maintenance"}))

    def _ddl(self, fault: Fault, _: str) -> str:
        endpoint = self._stage.primary_endpoint()
        if endpoint is None:
            return "no primary"
        statement = _DDL[int(fault.draw * len(_DDL))]
        try:
            with connect(endpoint, connect_timeout=1.0, timeout=DDL_SECONDS) as conn:
                conn.execute(f"USE `{self._stage.database}`")
                conn.execute("SET SESSION lock_wait_timeout = 2")
                conn.execute(statement)
        except MySQLError as error:
            return f"{statement}: {error}"
        return statement

    def _settings(self, fault: Fault, _: str) -> str:
        status = self._stage.cluster.status(STATUS_SECONDS)
        if status.primary is None:
            raise RefusedError("there is no primary", reason="no-primary")
        if status.engine != "semi-sync":
            raise RefusedError("the settings are those of semi-sync", reason="not-supported")
        statement = self._by_hand.change(status.primary, status.durability.required_acks or 0, fault.draw)
        return f"{status.primary}: {statement}"

    def lapses(self) -> list[Lapse]:
        """Return when and where acknowledgements did not count. The cluster must be healthy."""
        return self._by_hand.lapses()

    def _stall_disk(self, _: Fault, victim: str) -> None:
        self._disk_faults.enter_context(self._good_disk(victim).stalled())

    def _slow_disk(self, _: Fault, victim: str) -> None:
        self._disk_faults.enter_context(self._good_disk(victim).slow())

    def _slow_fsync(self, fault: Fault, victim: str) -> str:
        seconds = 0.05 + 0.45 * fault.draw
        self._sandbox.slow_disk(victim, seconds)
        return f"{seconds * 1000:.0f} ms more"

    def _good_disk(self, victim: str) -> Disk:
        if victim not in self._stage.disks:
            raise HostError("no member has a disk of its own here")
        if victim in self._bad_disks:
            raise HostError("its disk is slow or stalled already")
        self._bad_disks.add(victim)
        return self._stage.disks[victim]

    # --- zones -----------------------------------------------------------------------------------------

    def zone_for(self, fault: Fault, status: ClusterStatus) -> str:
        """Return the zone that the fault would hit now."""
        others = [z for z, names in self.zones.items() if status.primary not in names and set(names) & set(self._data)]
        if fault.whom is Whom.OTHER and others:
            return others[int(fault.draw * len(others))]
        return self._sandbox.layout.member(self._victim(fault, status)).zone

    def _lose_zone(self, fault: Fault, zone: str) -> str:
        inside = list(self.zones[zone])
        outside = [name for name in self._names if name not in inside]
        match fault.kind:
            case Kind.ZONE_POWER if self._power_cuts:
                return self._cut_power(inside, fault)
            case Kind.ZONE_POWER:
                self._mend_disks()
                self._sandbox.power_off(inside)
            case Kind.ZONE_FREEZE:
                self._mend_disks()
                self._sandbox.freeze_hosts(inside)
            case _:
                sides = [outside, inside] if fault.kind is Kind.ZONE_DEAF else [inside, outside]
                self._sandbox.partition(sides, one_way=fault.kind is not Kind.ZONE_ISOLATE)
        return ",".join(inside)

    def _set_durability(self, fault: Fault, _: str) -> str:
        """Do what `raftctl config set` does, without waiting until it is in force: the next fault hits the change."""
        state, first = self.state(), self._stage.cluster.inventory.settings
        durability, policy = first.durability, first.durability_policy
        if fault.kind is Kind.DURABILITY_OFF:
            durability, policy = "majority", "strict" if fault.draw < 0.3 else policy
        wanted = replace(state.settings, durability=durability, durability_policy=policy)
        if wanted == state.settings:
            raise RefusedError("it is set already", reason="nothing-to-do")
        self._post("/v1/settings", SettingsRequest(by=BY, replaces=state.settings_number, settings=wanted))
        return f"{durability}, {policy}"

    # --- membership ------------------------------------------------------------------------------------

    def _remove(self, fault: Fault, victim: str) -> str:
        """Remove one member, if none is removed now.

        Some removals are cancelled at once, and some hosts are not cleaned up."""
        if missing := self._not_members(self.state()):
            raise RefusedError(f"{', '.join(missing)} is out already", reason="one-at-a-time")
        self._post("/v1/members/remove", {"by": BY, "name": victim})
        if fault.draw < 0.2:
            return f"called off: {self._post('/v1/members/rejoin', {'by': BY, 'name': victim})}"
        deadline = time.monotonic() + REMOVAL_SECONDS
        while victim in self.state().members:
            if time.monotonic() > deadline:
                return "is under way"
            time.sleep(0.1)
        if fault.draw > 0.7:
            return "its host is left as it is"
        retire(self._stage.cluster.inventory, victim)
        return "its host is cleaned up"

    def _rebuild(self, fault: Fault, victim: str) -> str:
        replicas = [name for name in self._data if name != self.state().primary]
        name = victim if victim in replicas else replicas[int(fault.draw * len(replicas))]
        return f"{name}: {self.rebuild(name)}"

    def rebuild(self, name: str) -> object:
        """Do what `raftctl member rebuild` does, without waiting for the end."""
        return self._post("/v1/members/rebuild", {"by": BY, "name": name})

    def bring_back(self) -> str:
        """Replace a destroyed disk, and add removed members again. Returns what was necessary, or "".

        Repeat it until it returns ""."""
        try:
            state = self.state()
        except RaftctlError as error:
            return str(error)
        if state.leaving:
            return f"{state.leaving} is being removed"
        if (destroyed := self.destruction.member) in state.members:
            try:
                self._post("/v1/members/remove", {"by": BY, "name": destroyed})
            except RaftctlError as error:
                return f"{destroyed} has lost its disk, and cannot be removed: {error}"
            return f"{destroyed} is being removed"
        if destroyed:
            self._journal.note("new disk", destroyed)
            self.destruction.replace()
        missing = self._not_members(state)
        for name in missing:
            self._journal.note("add", name)
            self._journal.note("added" if (text := self._add(name)) == "" else "not added", name, text)
        if missing:
            return f"{', '.join(missing)} had to be added"
        return ""

    def _add(self, name: str) -> str:
        """Add a member. Returns why that failed, or ""."""
        command = [sys.executable, "-m", "raftctl", "-i", str(self._sandbox.inventory)]
        command += ["member", "add", name, "--force-rebuild", name, "--yes"]
        try:
            done = subprocess.run(command, capture_output=True, text=True, timeout=RETURN_SECONDS, check=False)
        except subprocess.TimeoutExpired:
            return "takes long"
        return done.stderr if done.returncode else ""

    def state(self) -> ClusterState:
        """Return the newest state by Raft's order. Raises NoQuorumError if no member answers.

        A removed member answers with an old state."""
        cluster = self._stage.cluster
        answers = cluster.api.fetch_all(cluster.inventory.members(), "/v1/member", STATUS_SECONDS, MemberFacts)
        facts = [answer for answer in answers.values() if isinstance(answer, MemberFacts)]
        if not facts:
            raise NoQuorumError("no controller answers")
        return max(facts, key=lambda f: (f.state.incarnation, f.raft.term, f.raft.applied_index)).state

    def _not_members(self, state: ClusterState) -> list[str]:
        return [name for name in self._names if name not in state.members or name in state.joining]

    def _post(self, path: str, body: object) -> object:
        cluster = self._stage.cluster
        return cluster.post(cluster.status(STATUS_SECONDS), path, body, SWITCHOVER_SECONDS)

    def _others(self, victim: str) -> list[str]:
        return [n for n in self._names if n != victim]

    def _with_some(self, victim: str, draw: float) -> list[str]:
        """Return the victim and some of the others, but not all members."""
        others = self._others(victim)
        return [victim, *others[: int(draw * len(others))]]

    # --- healing ---------------------------------------------------------------------------------------

    def heal(self) -> None:
        """Undo all faults. A host without a disk stays off until `bring_back`."""
        self._journal.note("heal")
        self.backups.mend()
        self._mend_disks()
        self._sandbox.heal()
        self.destruction.absence.members.clear()
        _at_once([partial(self._restart_controller, name) for name in self._others(self.destruction.member)])
        self._journal.note(HEALED, unsettles=NOTICED_SECONDS)

    def _mend_disks(self) -> None:
        """This comes first: whoever waits for a disk cannot even be killed."""
        self._disk_faults.close()
        self._bad_disks.clear()

    def _restart_controller(self, name: str) -> None:
        host = self._sandbox.host(name)
        if host.is_on():
            self._sandbox.thaw(name, Target.HOST)
            present = host.units()
            for target in (Target.CONTROLLER, *_ONLY_WITH_DATA):
                if target.value in present:
                    self._sandbox.thaw(name, target)
        self._sandbox.start(name, Target.HOST)

    def resume(self) -> None:
        """Switch automatic failover on again, if the cluster can decide that."""
        with contextlib.suppress(RaftctlError):
            if self._stage.cluster.status(STATUS_SECONDS).paused:
                self._post("/v1/resume", {"by": BY})


_WITH_TARGET: Final = (Kind.KILL, Kind.FREEZE, Kind.STOP, Kind.KILL_ALL, Kind.REPLICAS_AWAY, Kind.PRIMARY_AWAY)
_OF_SEVERAL: Final = (Kind.REPLICAS_AWAY, Kind.REPLICAS_CUT_OFF, Kind.ZONE_AWAY)  # their end names them
DEEDS: Final[dict[Kind, Callable[[Nemesis, Fault, str], str | None]]] = {
    Kind.KILL: Nemesis._kill,
    Kind.FREEZE: Nemesis._freeze,
    Kind.STOP: Nemesis._stop,
    Kind.KILL_ALL: Nemesis._kill_all,
    Kind.KILL_BOTH: Nemesis._kill_both,
    Kind.RESTART_ALL: Nemesis._restart_all,
    Kind.ISOLATE: Nemesis._isolate,
    Kind.SPLIT: Nemesis._split,
    Kind.ONE_WAY: Nemesis._one_way,
    Kind.DEAF: Nemesis._deaf,
    Kind.BRIDGE: Nemesis._bridge,
    Kind.SWITCHOVER: Nemesis._switchover,
    Kind.PAUSE: Nemesis._pause,
    Kind.DDL: Nemesis._ddl,
    Kind.REMOVE: Nemesis._remove,
    Kind.REBUILD: Nemesis._rebuild,
    Kind.STALL_DISK: Nemesis._stall_disk,
    Kind.SLOW_DISK: Nemesis._slow_disk,
    Kind.SLOW_FSYNC: Nemesis._slow_fsync,
    Kind.PACKET_LOSS: Nemesis._lose_packets,
    Kind.SETTINGS: Nemesis._settings,
    Kind.BLACKOUT: Nemesis._blackout,
    Kind.POWER_CYCLE: Nemesis._power_cycle,
    Kind.KILL_JOB: lambda nemesis, fault, _: nemesis.backups.kill_job(fault.draw),
    Kind.REPOSITORY_AWAY: lambda nemesis, *_: nemesis.backups.take_away(),
    Kind.REPOSITORY_HANGS: lambda nemesis, *_: nemesis.backups.hang(),
    Kind.DURABILITY_OFF: Nemesis._set_durability,
    Kind.DURABILITY_ON: Nemesis._set_durability,
    Kind.ONE_BEHIND: Nemesis._fall_behind,
    Kind.ALL_BEHIND: Nemesis._fall_behind,
    Kind.CUT_IN_CATCH_UP: Nemesis._cut_catch_up,
    Kind.CUT_AFTER_CATCH_UP: Nemesis._cut_catch_up,
    Kind.REPLICAS_AWAY: lambda nemesis, fault, _: nemesis.destruction.absence.of_replicas(fault),
    Kind.REPLICAS_CUT_OFF: lambda nemesis, fault, _: nemesis.destruction.absence.of_replicas(fault),
    Kind.PRIMARY_AWAY: lambda nemesis, fault, _: nemesis.destruction.absence.of_primary(fault),
    Kind.ZONE_AWAY: lambda nemesis, fault, _: nemesis.destruction.absence.of_zone(fault),
    **dict.fromkeys(DESTRUCTIONS, Nemesis._destroy),
    **dict.fromkeys(ZONE_LOSSES, Nemesis._lose_zone),
}


def _at_once(actions: list[Callable[[], object]]) -> None:
    """Run all actions in parallel. When all have ended, raise the first failure."""
    with ThreadPoolExecutor(max_workers=len(actions)) as pool:
        futures = [pool.submit(action) for action in actions]
    for future in futures:
        future.result()


def sleep(seconds: float, until: float) -> None:
    time.sleep(max(0.0, min(seconds, until - time.monotonic())))
