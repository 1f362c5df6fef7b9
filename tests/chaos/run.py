"""A chaos run: a cluster, clients, faults, a recovery and the checks."""

from __future__ import annotations

import contextlib
import itertools
import math
import random
import shutil
import sys
import time
import traceback
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from raftctl.errors import RaftctlError
from raftctl.sandbox.cluster import Target
from tests.bench.aged import PRODUCTION, Crowd, furnish
from tests.bench.production import load
from tests.bench.slow_disk import slow_disk
from tests.chaos import address, backups, checker, claims, event, habits, outcome, production, timeline
from tests.chaos.absence import Stalled
from tests.chaos.clients import BALANCE, TABLES, Appender, Auditor, Changer, Client, Marker, RootJob, Teller
from tests.chaos.dba import Dba
from tests.chaos.journal import Journal, Operation, Work, read_deeds, read_operations
from tests.chaos.nemesis import Nemesis, sleep
from tests.chaos.power import HOSTS, LOST
from tests.chaos.schedule import (
    ALL_THE_TIME,
    DESTRUCTIONS,
    NEED_THE_LOG,
    NOT_IN_A_GROUP,
    OUTSIDERS,
    WITH_WITNESS,
    Act,
    Habit,
    Kind,
    Round,
    directed,
    schedule,
)
from tests.chaos.summary import Result
from tests.chaos.trials import Trials
from tests.support import vip
from tests.support.programs.outside_replica import OutsideReplica, outside_replica
from tests.support.stage import Stage, connect_soon, start_stage

PROGRESS_SECONDS: Final = 90.0  # after healing, until clients that follow the primary get on
GIVES_WAY_SECONDS: Final = 20.0  # of these; then the DBA ends all habits
THOROUGH_MINUTES: Final = 15.0  # in such a run, every habit must take effect, and claims must be judged
PROGRESS: Final = 20  # acknowledgements
SLOWNESS: Final = 20.0
HEALTHY_SECONDS: Final = 180.0  # after healing, until the whole cluster is well; on a slow machine a CLONE takes long
VIP_SECONDS: Final = 20.0  # in a healthy cluster, until the VIP is in its place and its clients get on
CLIENT_SECONDS: Final = 30.0  # for a client to end


class Plan(msgspec.Struct, frozen=True, kw_only=True):
    """What to run. Everything random follows from `seed`.

    `settings`: cluster settings as KEY=VALUE. `pause`: seconds between two operations of a client, on average."""

    seed: int
    minutes: float
    nodes: int = 3
    witnesses: int = 0
    settings: tuple[str, ...] = ()
    disks: bool = True  # each member has one of its own, which can stall and be slow
    power_cuts: bool = False  # a host that is killed loses what it has not synced; this needs `disks`
    keep_disks: bool = False  # no power cut destroys one
    only: tuple[Kind, ...] = ()  # no faults but these destructions; the run ends at the first lost write
    pause: float = 0.03
    habits: tuple[Habit, ...] = tuple(Habit)
    vip: bool = False  # some clients know only a VIP, and controllers stay dead for long
    backups: bool = False  # they have faults too, and the run ends with restores
    zones: tuple[str, ...] = ()  # of each member; whole zones are lost too
    production: bool = False  # the shape of the benchmark; replicas fall far behind too

    @property
    def is_group(self) -> bool:
        return "engine=group" in self.settings

    @property
    def is_thorough(self) -> bool:
        return self.minutes >= THOROUGH_MINUTES and not self.only

    @property
    def has_default_safety(self) -> bool:
        return not any(setting.startswith(("durability", "failover")) for setting in self.settings)

    @property
    def destroys(self) -> bool:
        """Whether the run holds raftctl to its promise: all hosts may lose power, and any one disk may be destroyed."""
        is_promised = self.has_stand_in or (self.has_default_safety and not self.is_group and self.nodes >= 3)
        return self.power_cuts and is_promised and not self.keep_disks

    @property
    def has_stand_in(self) -> bool:
        """Whether a witness acknowledges when replicas are away, and no setting weakens that."""
        chosen = {setting for setting in self.settings if setting.startswith(("durability", "failover"))}
        is_safe = chosen <= {"durability=zone", "durability_policy=strict"}
        return is_safe and not self.is_group and self.nodes >= 2 and self.witnesses > 0

    @property
    def moments(self) -> list[Kind]:
        """The destructions that this layout can have."""
        lacks = [] if self.has_stand_in else [*WITH_WITNESS]
        lacks += [] if self.zones else [Kind.DESTROY_WITHOUT_ZONE]
        lacks += [] if self.nodes >= 3 else [Kind.DESTROY_IN_SHRINK]
        return [kind for kind in DESTRUCTIONS if kind not in lacks]

    @property
    def needs_the_log(self) -> bool:
        """Whether the run, however short, proves nothing without a recovery from a witness's log."""
        return self.destroys and self.has_stand_in and bool(set(self.only or self.moments) & set(NEED_THE_LOG))

    @property
    def possible_habits(self) -> list[Habit]:
        return [habit for habit in self.habits if not (self.is_group and habit in NOT_IN_A_GROUP)]

    @property
    def command(self) -> str:
        words = [f"--seed {self.seed} --minutes {self.minutes:g} --nodes {self.nodes}"]
        words += [f"--witnesses {self.witnesses}"] if self.witnesses else []
        words += [f"--zones {','.join(self.zones)}"] if self.zones else []
        words += [f"--set {setting}" for setting in self.settings]
        words += [] if self.disks else ["--no-disks"]
        words += ["--power-cuts"] if self.power_cuts else []
        words += ["--keep-disks"] if self.keep_disks else []
        words += [f"--only {','.join(self.only)}"] if self.only else []
        words += ["--shape production"] if self.production else []
        words += ["--vip"] if self.vip else []
        words += ["--backups"] if self.backups else []
        words += [] if self.habits == tuple(Habit) else [f"--dba {','.join(self.habits) or 'none'}"]
        return f"python -m tests.chaos {' '.join(words)}"


class Stuck(Exception):
    """The cluster did not recover by itself after all faults were undone."""


class Run:
    """`directory` must be empty. It keeps journals and logs."""

    def __init__(self, plan: Plan, directory: Path, say: Callable[[str], None]) -> None:
        self._plan = plan
        self._directory = directory
        self._say = say

    def run(self) -> Result:
        """Start a cluster, cause faults, check the result and remove the cluster."""
        plan = self._plan
        self._say(f"a cluster of {plan.nodes} data members and {plan.witnesses} witnesses")
        settings = (*(backups.prepare(self._directory) if plan.backups else ()), *plan.settings)
        with contextlib.ExitStack() as stack:
            disk = stack.enter_context(slow_disk()) if plan.production else None
            made = stack.enter_context(
                start_stage(
                    nodes=plan.nodes,
                    witnesses=plan.witnesses,
                    zones=plan.zones,
                    settings=settings,
                    disks=plan.disks,
                    vip=plan.vip,
                    furnish=partial(furnish, age=PRODUCTION) if plan.production else None,
                )
            )
            stack.callback(_keep_logs, made, self._directory)
            if disk:
                self._say("writing a large binary log")
                production.prepare(made)
                disk.add(load.FSYNC_SECONDS)
            outsider = None
            if set(OUTSIDERS) & set(plan.habits):
                # It never connects by itself: that could be in a partition, before a controller can count it.
                outsider = stack.enter_context(
                    outside_replica(made, None, semi_sync=False, applies=False, reconnects=False)
                )
            return _Course(plan, self._directory, self._say, made, outsider).run()


class _Course:
    """A run on a cluster that has started."""

    def __init__(
        self, plan: Plan, directory: Path, say: Callable[[str], None], made: Stage, outsider: OutsideReplica | None
    ) -> None:
        self._plan, self._directory, self._say, self._made = plan, directory, say, made
        self._began, self._wall_ahead = time.monotonic(), time.time() - time.monotonic()
        self._journal = Journal(directory / "nemesis.jsonl")
        self._historian = outcome.Historian(made)
        self._nemesis = Nemesis(
            made, self._journal, lambda member: self._dba.acknowledges_for(member), power_cuts=plan.power_cuts
        )
        self._desk = habits.Desk(
            made, Journal(directory / "client-dba.jsonl"), outsider, self._nemesis.rebuild, plan.power_cuts
        )
        self._dba = Dba(self._desk, self._journal)
        self._clients = _clients(plan, made, directory)
        self._at_vip = [client for client in self._clients if client.name.endswith(address.VIP)]
        self._vip_checks = 0
        self._trials = Trials(made, self._journal, self._nemesis, self._clients, default_safety=plan.has_default_safety)
        self._sightings: list[checker.Sighting] = []
        self._ticks: list[checker.Ticks] = []
        self._rounds = 0
        self._crowd = Crowd(made, PRODUCTION.connections if plan.production else 0)
        self._skipped: list[str] = []
        self._restores: backups.Restores | None = None

    def run(self) -> Result:
        _prepare(self._made)
        if self._plan.power_cuts:
            self._nemesis.destruction.rotate_often()
        if Habit.EVENT in self._plan.habits:
            event.create(self._desk)
        if self._plan.backups:
            self._restores = backups.Restores(
                self._made, self._journal, seed=self._plan.seed, wall_ahead=self._wall_ahead
            )
        violations: list[str] = []
        contents: checker.Final | None = None
        try:
            busy = production.steady(self._made) if self._plan.production else contextlib.nullcontext()
            with _working(self._clients), busy, contextlib.closing(self._crowd):
                self._break()
            violations += self._recovered()
            contents = outcome.contents(self._made)
        except Stuck as error:
            violations.append(str(error))
            outcome.snapshot(self._made, self._directory / "stuck.json")
        except Exception:  # noqa: BLE001 (what has happened so far must still be judged and told)
            violations.append(f"the run cannot go on: {traceback.format_exc()}")
        return self._result(violations + self._restored(has_recovered=not violations), contents)

    # --- breaking --------------------------------------------------------------------------------------

    def _break(self) -> None:
        until, sandbox = time.monotonic() + 60 * self._plan.minutes, self._made.sandbox
        targets = (Target.WATCHDOG,) if "watchdog" in sandbox.host(sandbox.layout.names[0]).units() else ()
        rounds = schedule(
            self._plan.seed,
            targets=targets,
            habits=self._plan.possible_habits,
            power_cuts=self._plan.power_cuts,
            destroys=self._plan.destroys,
            moments=self._plan.moments,
            flushers=not self._plan.is_group,
            vip=self._plan.vip,
            backups=self._plan.backups,
            zones=bool(self._plan.zones),
            zone_durability="durability=zone" in self._plan.settings,
            production=self._plan.production,
        )
        try:
            for plan in directed(self._plan.seed, self._plan.only) if self._plan.only else rounds:
                if time.monotonic() > until:
                    break
                self._play(plan, until)
            if self._plan.is_thorough:
                self._make_up(rounds)
        finally:
            self._nemesis.heal()
            self._nemesis.resume()
        self._await_health()

    def _play(self, plan: Round, until: float) -> None:
        if plan.from_health:
            self._await_health()
        with contextlib.suppress(RaftctlError, OSError):  # a member is down
            self._crowd.fill()
        self._rounds += 1
        self._journal.note("round", str(self._rounds), "of trials" if plan.is_trial else "")
        self._strike(plan, until)
        self._nemesis.heal()
        self._await_progress()
        self._dba.end_round()
        if plan.until_healthy:
            self._await_health()
        self._historian.look()
        self._say(f"round {self._rounds}: {self._acknowledged()} acknowledged")
        sleep(plan.calm, until)

    def _make_up(self, rounds: Iterator[Round]) -> None:
        """Give more rounds to the habits that have had no effect: on a slow machine, each may get only one turn."""
        choose = random.Random(f"{self._plan.seed} more")
        for plan in itertools.islice(
            (plan for plan in rounds if not (plan.is_trial or plan.outlasts_leases or plan.from_health)),
            checker.TRIES_ENOUGH,
        ):
            self._await_health()
            effects = self._effects()
            idle = [one for one in self._plan.possible_habits if one not in ALL_THE_TIME and not effects.get(one)]
            if not idle:
                return
            acts = tuple(Act(habit, choose.random(), rounds=1, amid=False) for habit in sorted(idle))
            self._play(msgspec.structs.replace(plan, acts=acts), time.monotonic() + PROGRESS_SECONDS)

    def _strike(self, plan: Round, until: float) -> None:
        if plan.outlasts_leases:
            self._await_health()
            self._trials.outlast(*plan.faults)
            return
        if plan.destroys:
            self._destroy(plan)
            return
        if plan.of_zone:
            self._trials.lose_zone(plan.faults, until=until)
            return
        if plan.is_trial:
            self._trials.await_claim(until)
            self._dba.begin(plan.acts)
            for fault in plan.faults:
                self._trials.hold(fault, until=until)
            return
        self._dba.begin(act for act in plan.acts if not act.amid)
        self._nemesis.strike(plan.faults, until=until)
        self._dba.begin(act for act in plan.acts if act.amid)
        sleep(plan.hold, until)

    def _destroy(self, plan: Round) -> None:
        try:
            disk = self._trials.destroy(plan.faults)
        except Stalled as error:
            outcome.snapshot(self._made, self._directory / "stalled.json")
            raise Stuck(f"{error}: {outcome.describe(self._made.status())}") from None
        if disk is None:
            return
        if disk.sighting is None:
            raise Stuck(f"no writes without the disk of {disk.victim}: {outcome.describe(self._made.status())}")
        if self._plan.only and checker.check_sighting(disk.sighting, read_operations(self._directory)):
            raise Stuck(f"acknowledged writes are lost with the disk of {disk.victim}")

    def _acknowledged(self) -> int:
        return sum(client.acknowledged for client in self._clients)

    def _await_progress(self) -> None:
        goal, gives_way_at = self._acknowledged() + PROGRESS, time.monotonic() + GIVES_WAY_SECONDS

        def complaint() -> str:
            self._nemesis.resume()
            if time.monotonic() > gives_way_at:
                self._dba.end_all()
            return "" if self._acknowledged() >= goal else "clients do not get on"

        self._await(complaint, PROGRESS_SECONDS)

    def _await_health(self) -> None:
        self._journal.note("await health")
        slow_from = time.monotonic() + HEALTHY_SECONDS / 3

        def complaint() -> str:
            # A member that is set up or catches up shares the processors with all clients.
            if self._nemesis.destruction.member or time.monotonic() > slow_from:
                self._slow_down(SLOWNESS)
            self._nemesis.resume()
            unfinished = self._dba.end_all()
            return self._nemesis.bring_back() or unfinished or outcome.ill(self._made)

        # A CLONE first drops the tables one by one, which takes minutes for 10,000.
        self._await(complaint, HEALTHY_SECONDS * (4 if self._plan.production else 1))
        self._slow_down(1.0)
        self._journal.note("healthy")
        if self._plan.vip:
            self._await_vip()
        self._sightings += outcome.sightings(self._made)
        if self._plan.production:
            self._skipped += production.skipped_rows(self._made)
        if Habit.EVENT in self._plan.habits and not any(map(checker.check_events, self._ticks)):
            self._ticks += filter(None, [event.watch(self._desk)])

    def _slow_down(self, factor: float) -> None:
        for client in self._clients:
            client.slowness = factor

    def _await_vip(self) -> None:
        before = {client: client.acknowledged for client in self._at_vip}

        def complaint() -> str:
            idle = [client.name for client, count in before.items() if client.acknowledged == count]
            return address.misplaced(self._made.status().primary, vip.holders(self._made.sandbox), idle)

        self._await(complaint, VIP_SECONDS)
        self._vip_checks += 1

    def _await(self, complaint: Callable[[], str], seconds: float) -> None:
        since = time.monotonic()
        if text := outcome.wait(complaint, seconds):
            raise Stuck(f"stuck for {seconds:g} s after everything was healed @{since:.3f}: {text}")

    # --- judging ---------------------------------------------------------------------------------------

    def _recovered(self) -> list[str]:
        """Wait until the cluster is healthy and all members are equal, without clients."""
        made = self._made
        self._await(lambda: event.drop(self._desk), PROGRESS_SECONDS)
        found = [outcome.wait(lambda: outcome.ill(made), HEALTHY_SECONDS)]
        found.append(outcome.wait(lambda: outcome.unequal(made), outcome.EQUAL_SECONDS))
        large = load.TABLES if self._plan.production else ()
        complaints = [text for text in found if text] or outcome.different_rows(made, large)
        if complaints:
            outcome.snapshot(made, self._directory / "unequal.json")
        return complaints

    def _restored(self, *, has_recovered: bool) -> list[str]:
        try:
            return self._restores.check(has_recovered=has_recovered) if self._restores else []
        except Exception:  # noqa: BLE001 (the rest must still be judged and told)
            return [f"the restores cannot be judged: {traceback.format_exc()}"]

    def _result(self, violations: list[str], contents: checker.Final | None) -> Result:
        made, directory = self._made, self._directory
        self._historian.look()
        _keep_logs(made, directory)
        outcome.snapshot(made, directory / "last.json")
        lapses = self._nemesis.lapses()
        violations += [f"{lapse.member}: {lapse.what} was not put back" for lapse in lapses if lapse.until == math.inf]
        operations = checker.excuse(read_operations(directory), lapses)
        deeds, history = read_deeds(directory / "nemesis.jsonl"), self._historian.in_order()
        counts, judged = checker.count(operations), claims.Judged()
        violations += claims.check_claims(self._trials.held, operations, deeds, judged)
        violations += claims.check_destroyed(self._trials.destroyed, operations, judged)
        violations += [text for seen in self._sightings for text in checker.check_sighting(seen, operations)]
        violations += [text for ticks in self._ticks for text in checker.check_events(ticks)]
        violations += [text for spell in self._trials.spells for text in address.check_spell(spell, operations)]
        violations += self._skipped
        violations += outcome.crashes(made.sandbox.directory, made.sandbox.layout.names, has_jobs=self._plan.backups)
        if not self._plan.is_group:  # a group elects its primary before the log knows
            periods = outcome.periods(history, wall_ahead=self._wall_ahead)
            violations += checker.check_primary_periods(operations, periods)
        violations += _judge(operations, contents, counts)
        effects = self._effects()
        witness = outcome.witness_work(history) if self._plan.witnesses else {}
        if not violations:
            proved = effects | {"claims": judged.tolerated} | self._power_effects() | self._backup_effects()
            proved |= {"destroyed disks": judged.destroyed} if self._plan.destroys else {}
            proved |= {"zone claims": judged.zones} if self._plan.zones else {}
            if self._plan.production:
                proved[production.BACKLOGS] = self._nemesis.backlogs.done[production.BACKLOGS]
            required = proved if self._plan.is_thorough else ()
            violations += checker.check_effort(self._dba.tried, proved, required=required)
            violations += checker.check_effort({}, witness, required=witness if self._plan.needs_the_log else ())
        excerpt = timeline.write(
            directory / "timeline.txt",
            began=self._began,
            wall_ahead=self._wall_ahead,
            deeds=deeds,
            history=history,
            operations=operations,
            logs=directory / "logs",
            violations=violations,
        )
        result = Result(
            command=self._plan.command,
            violations=[timeline.since(self._began, text) for text in violations],
            counts=counts,
            faults=dict(sorted(self._nemesis.done.items())),
            decisions=dict(sorted(Counter(entry.kind for entry in history).items())),
            rounds=self._rounds,
            minutes=round((time.monotonic() - self._began) / 60, 1),
            longest_gap=_longest_gap(operations),
            tried=dict(self._dba.tried),
            effects=effects,
            claims=judged,
            sightings=len(self._sightings),
            last_status=outcome.describe(made.status()),
            excerpt=excerpt if violations else [],
            power=dict(sorted(self._nemesis.power.done.items())),
            vip=self._vip_counts(),
            backups=dict(self._restores.done) if self._restores else {},
            witness=witness,
            behind=dict(self._nemesis.backlogs.done),
            copies=[timeline.since(self._began, text) for text in outcome.copies(history, wall_ahead=self._wall_ahead)],
        )
        (directory / "result.json").write_bytes(
            msgspec.json.format(msgspec.json.encode(result, enc_hook=str), indent=1)
        )
        return result

    def _vip_counts(self) -> dict[str, int]:
        counts = {
            "acknowledged": sum(client.acknowledged for client in self._at_vip),
            "holder checked": self._vip_checks,
            "writes judged without controllers": len(self._trials.spells),
        }
        return counts if self._plan.vip else {}

    def _power_effects(self) -> dict[str, int]:
        """Power cuts show nothing about `memory` unless a replica has lost what it had received."""
        if not self._plan.power_cuts:
            return {}
        forgets = self._trials.from_memory and not self._plan.is_group
        return {"power cuts": self._nemesis.power.done[LOST if forgets else HOSTS]}

    def _backup_effects(self) -> dict[str, int]:
        if self._restores is None:
            return {}
        done = self._restores.done
        return {"base backups amid faults": done["base backups"] - 1, "restores to a GTID": done["to a GTID"]}

    def _effects(self) -> dict[str, int]:
        """The root job shows something only if it is both acknowledged and refused."""
        jobs = [client for client in self._clients if isinstance(client, RootJob)]
        effects = self._dba.effects + Counter(
            {
                Habit.ROOT_JOB: min(sum(job.acknowledged for job in jobs), sum(job.refused for job in jobs)),
                Habit.EVENT: sum(not checker.check_events(ticks) for ticks in self._ticks),
            }
        )
        return {habit.value: effects[habit] for habit in self._plan.possible_habits}


def _clients(plan: Plan, made: Stage, directory: Path) -> list[Client]:
    data = outcome.data_members(made)
    members, roots = {name: made.endpoint(name) for name in data}, {name: outcome.root_of(made, name) for name in data}
    kinds: list[tuple[type[Client], str]] = [(Appender, "")] * 2 + [(Teller, "")] * 2 + [(Changer, "")] * 3
    kinds += [(Auditor, ""), *((Appender, name) for name in data)]
    kinds += [(RootJob, name) for name in data if Habit.ROOT_JOB in plan.habits]
    kinds += [(Marker, "")] if plan.backups else []
    behind = {member.address: member.name for member in made.sandbox.layout.members}
    if plan.vip:
        kinds += [(kind, address.VIP) for kind in (Appender, Teller, Changer)]
    known = {address.VIP: {address.VIP: vip.endpoint(made)}} if plan.vip else {}
    clients = [
        kind(
            number=number,
            members=roots if kind is RootJob else known.get(stuck, members),
            database=made.database,
            directory=directory,
            seed=plan.seed,
            stuck=stuck,
            pause=plan.pause,
            behind=behind if stuck == address.VIP else None,
        )
        for number, (kind, stuck) in enumerate(kinds, start=1)
    ]
    for client in clients:
        if isinstance(client, Marker):
            client.others = clients
    return clients


@contextlib.contextmanager
def _working(clients: Sequence[Client]) -> Iterator[None]:
    for client in clients:
        client.start()
    try:
        yield
    finally:
        for client in clients:
            client.end()
        for client in clients:
            client.join(CLIENT_SECONDS)
            assert not client.is_alive(), f"{client.name} does not end"


def _keep_logs(made: Stage, directory: Path) -> None:
    for name in made.sandbox.layout.names:
        shutil.copytree(made.sandbox.directory / name / "log", directory / "logs" / name / "log", dirs_exist_ok=True)


def _prepare(made: Stage) -> None:
    with connect_soon(made) as conn:
        for statement in (*TABLES, *habits.TABLES):
            conn.execute(statement)
    if text := outcome.wait(lambda: outcome.unequal(made), outcome.EQUAL_SECONDS):
        raise RaftctlError(f"the new cluster's members differ: {text}")


def _judge(operations: Sequence[Operation], contents: checker.Final | None, counts: checker.Counts) -> list[str]:
    """Return every operation whose effect is not what its client was told.

    Two primaries that acknowledge apart from each other show up here: one of them loses its writes."""
    if contents is None:
        return []
    found = checker.check_rows(operations, Work.APPEND, contents.appended, counts)
    found += checker.check_rows(operations, Work.TRANSFER, (row[0] for row in contents.ledger), counts)
    found += checker.check_rows(operations, Work.PREPARE, contents.prepared, counts)
    found += checker.check_bank(operations, contents, balance=BALANCE)
    found += checker.check_registers(operations, contents.registers, counts)
    return found


def _longest_gap(operations: Sequence[Operation]) -> float:
    times = [op.ended for op in operations if op.outcome == "ok" and op.work is not Work.TOTAL]
    return round(max((b - a for a, b in itertools.pairwise(times)), default=0.0), 1)


def tell(text: str) -> None:
    print(time.strftime("%H:%M:%S"), text, file=sys.stderr, flush=True)
