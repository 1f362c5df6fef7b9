"""The faults of a run and what its DBA does: an endless sequence that depends only on the seed and the habits.

A fault names a role, not a member. The run decides who has that role."""

from __future__ import annotations

import enum
import itertools
import random
from collections.abc import Collection, Iterator, Sequence
from typing import Final

import msgspec

from raftctl.sandbox.cluster import Target


class Kind(enum.StrEnum):
    KILL = "kill"
    FREEZE = "freeze"
    STOP = "stop"  # a flusher, as by `systemctl stop`
    KILL_ALL = "kill-all"
    KILL_BOTH = "kill-both"  # controller and watchdog of one host
    RESTART_ALL = "restart-all"  # all controllers at the same time
    ISOLATE = "isolate"  # one member from all others
    SPLIT = "split"  # two sides, at random
    ONE_WAY = "one-way"  # what one member sends to the others is lost
    DEAF = "deaf"  # what the others send to one member is lost
    BRIDGE = "bridge"  # two sides, and one member that both of them reach
    SWITCHOVER = "switchover"
    PAUSE = "pause"  # no automatic failover until the round's end
    DDL = "ddl"
    REMOVE = "remove"  # out of the cluster; back before the cluster must be well
    REBUILD = "rebuild"  # a replica's data replaced by a CLONE
    STALL_DISK = "stall-disk"  # no write of a member returns, controller and logs included
    SLOW_DISK = "slow-disk"  # each may take a quarter of a second
    SLOW_FSYNC = "slow-fsync"  # each takes 50 to 500 ms more
    PACKET_LOSS = "packet-loss"  # 5 to 40 % of what a member sends to one or all others
    SETTINGS = "settings"  # what acknowledgements rest on, changed by hand on the primary
    BLACKOUT = "blackout"  # all hosts lose power, and all but one return at once
    POWER_CYCLE = "power-cycle"  # a host loses power, and returns at once
    DESTROY = "destroy"  # all hosts lose power, and one its disk
    DESTROY_IN_SYNC = "destroy-in-sync"  # the same, while no sync of a replica ends
    DESTROY_IN_ROTATION = "destroy-in-rotation"  # of a relay log
    DESTROY_IN_SWITCHOVER = "destroy-in-switchover"
    DESTROY_IN_FAILOVER = "destroy-in-failover"
    DESTROY_IN_SHRINK = "destroy-in-shrink"  # one replica cannot sync, and the other one has failed
    DESTROY_IN_ABSENCE = "destroy-in-absence"  # a witness has stood in for a while
    DESTROY_AFTER_FAILOVER = "destroy-after-failover"  # it stands in for the former primary
    DESTROY_IN_WITNESS_SYNC = "destroy-in-witness-sync"  # it stands in, and none of its syncs ends
    DESTROY_AS_WITNESS_BEGINS = "destroy-as-witness-begins"
    DESTROY_AS_WITNESS_ENDS = "destroy-as-witness-ends"
    DESTROY_IN_RETURN = "destroy-in-return"  # the absent member has a part of what it missed
    DESTROY_WITHOUT_ZONE = "destroy-without-zone"
    REPLICAS_AWAY = "replicas-away"  # so many that a witness must stand in
    REPLICAS_CUT_OFF = "replicas-cut-off"
    PRIMARY_AWAY = "primary-away"  # until another one takes writes
    ZONE_AWAY = "zone-away"  # until the others take writes
    KILL_JOB = "kill-job"  # the archiver, a base backup, or a program of theirs
    REPOSITORY_AWAY = "repository-away"
    REPOSITORY_HANGS = "repository-hangs"
    ZONE_POWER = "zone-power"  # all hosts of a zone lose power
    ZONE_FREEZE = "zone-freeze"
    ZONE_ISOLATE = "zone-isolate"  # its members still reach each other
    ZONE_ONE_WAY = "zone-one-way"
    ZONE_DEAF = "zone-deaf"
    DURABILITY_OFF = "durability-off"  # from `zone` to `majority`
    DURABILITY_ON = "durability-on"
    ONE_BEHIND = "one-behind"  # a replica has thousands of transactions to apply
    ALL_BEHIND = "all-behind"
    CUT_IN_CATCH_UP = "cut-in-catch-up"  # such a replica loses power, sometimes with all other hosts
    CUT_AFTER_CATCH_UP = "cut-after-catch-up"


class Habit(enum.StrEnum):
    OUTSIDER = "outsider"  # a replica that is no member
    ACKING_OUTSIDER = "acking-outsider"  # the same with semi-sync
    BACKUP_LOCK = "backup-lock"
    READ_LOCK = "read-lock"
    LOG_ROTATION = "log-rotation"
    XA = "xa"
    LONG_DDL = "long-ddl"
    GLOBALS = "globals"
    STOPPED_APPLIER = "stopped-applier"
    DELAY = "delay"
    FILTER = "filter"
    ROOT_JOB = "root-job"
    EVENT = "event"


OUTSIDERS: Final = (Habit.OUTSIDER, Habit.ACKING_OUTSIDER)
ALL_THE_TIME: Final = (Habit.ROOT_JOB, Habit.EVENT)
NOT_IN_A_GROUP: Final = (Habit.DELAY, Habit.FILTER)  # MySQL refuses them on a group's channels
NEED_CALM: Final = (*OUTSIDERS, Habit.DELAY, Habit.FILTER)  # no fault until a controller can have seen them


class Whom(enum.StrEnum):
    PRIMARY = "primary"
    LEADER = "leader"
    OTHER = "other"  # neither; of zones, one with data and without the primary
    ANYBODY = "anybody"
    ABSENT = "absent"  # a member that is away, or else a replica
    WITNESS = "witness"


class Fault(msgspec.Struct, frozen=True):
    """`after`: seconds since the previous fault. `draw` (0 to 1) decides the rest."""

    kind: Kind
    whom: Whom
    target: Target
    after: float
    draw: float
    restarts: bool = True  # a killed mysqld, by its service manager
    tears: bool = True  # a destruction may leave a part of what was not synced; else all of that is lost


class Act(msgspec.Struct, frozen=True):
    """The DBA begins a habit, before the faults of a round or `amid` them. It lasts for `rounds`."""

    habit: Habit
    draw: float
    rounds: int
    amid: bool


class Round(msgspec.Struct, frozen=True):
    """Faults one after the other, then `hold` seconds, then all are undone.

    Then clients must be able to write. With `until_healthy` the whole cluster must be healthy, and `calm` seconds
    pass. In a round of trials, each fault takes one member away, and tests what `status` claimed before it.
    A round that `outlasts_leases` begins in a healthy cluster, and holds its one fault for more than two leases.
    A trial `of_zone` ends with the loss of a zone, as soon as `status` claims that it can be lost.
    The last fault of a round that `destroys` takes a disk, which is replaced only after writes have resumed."""

    faults: tuple[Fault, ...]
    hold: float
    until_healthy: bool
    calm: float
    acts: tuple[Act, ...] = ()
    is_trial: bool = False
    outlasts_leases: bool = False
    of_zone: bool = False
    from_health: bool = False  # it waits for a healthy cluster first

    @property
    def destroys(self) -> bool:
        return self.faults[-1].kind in DESTRUCTIONS


_WEIGHTS: Final = {
    Kind.KILL: 10,
    Kind.FREEZE: 5,
    Kind.KILL_ALL: 1,
    Kind.RESTART_ALL: 2,
    Kind.ISOLATE: 3,
    Kind.SPLIT: 2,
    Kind.ONE_WAY: 2,
    Kind.DEAF: 2,
    Kind.BRIDGE: 2,
    Kind.SWITCHOVER: 3,
    Kind.PAUSE: 1,
    Kind.DDL: 2,
    Kind.REMOVE: 3,
    Kind.REBUILD: 1,
    Kind.STALL_DISK: 2,
    Kind.SLOW_DISK: 2,
    Kind.SETTINGS: 5,
}
_WHOM: Final = {Whom.PRIMARY: 5, Whom.LEADER: 2, Whom.OTHER: 2, Whom.ANYBODY: 2}
_TARGETS: Final = {Target.MYSQLD: 4, Target.CONTROLLER: 3, Target.HOST: 3}
_FAULTS: Final = {1: 6, 2: 3, 3: 1}
_LOSSES: Final = {
    (Kind.KILL, Target.HOST): 4,
    (Kind.KILL, Target.MYSQLD): 3,
    (Kind.KILL, Target.CONTROLLER): 1,
    (Kind.FREEZE, Target.HOST): 2,
    (Kind.FREEZE, Target.MYSQLD): 1,
    (Kind.ISOLATE, Target.HOST): 3,
}
_DEATHS: Final = (
    (Kind.KILL_ALL, Whom.ANYBODY, Target.CONTROLLER),
    (Kind.KILL_BOTH, Whom.PRIMARY, Target.WATCHDOG),
    (Kind.KILL_BOTH, Whom.OTHER, Target.WATCHDOG),
    (Kind.KILL, Whom.PRIMARY, Target.CONTROLLER),
    (Kind.KILL, Whom.LEADER, Target.CONTROLLER),
    (Kind.KILL, Whom.PRIMARY, Target.WATCHDOG),
)
_OF_BACKUPS: Final = {Kind.KILL_JOB: 3, Kind.REPOSITORY_AWAY: 2, Kind.REPOSITORY_HANGS: 2}
ZONE_LOSSES: Final = {
    Kind.ZONE_POWER: 6,
    Kind.ZONE_FREEZE: 1,
    Kind.ZONE_ISOLATE: 3,
    Kind.ZONE_ONE_WAY: 2,
    Kind.ZONE_DEAF: 2,
}
WITH_WITNESS: Final = (
    Kind.DESTROY_IN_ABSENCE,
    Kind.DESTROY_AFTER_FAILOVER,
    Kind.DESTROY_IN_WITNESS_SYNC,
    Kind.DESTROY_AS_WITNESS_BEGINS,
    Kind.DESTROY_AS_WITNESS_ENDS,
    Kind.DESTROY_IN_RETURN,
    Kind.DESTROY_WITHOUT_ZONE,
)
NEED_THE_LOG: Final = WITH_WITNESS[:3]  # if the primary's disk is destroyed
DESTRUCTIONS: Final = (
    Kind.DESTROY,
    Kind.DESTROY_IN_SYNC,
    Kind.DESTROY_IN_ROTATION,
    Kind.DESTROY_IN_SWITCHOVER,
    Kind.DESTROY_IN_FAILOVER,
    Kind.DESTROY_IN_SHRINK,
    *WITH_WITNESS,
)
_WHOSE_DISK_WITH_WITNESS: Final = {Whom.PRIMARY: 4, Whom.ABSENT: 1, Whom.WITNESS: 2}
_ABSENCES: Final = (
    (Kind.REPLICAS_AWAY, Target.HOST),
    (Kind.REPLICAS_AWAY, Target.MYSQLD),
    (Kind.REPLICAS_CUT_OFF, Target.HOST),
)
_WHOSE_DISK: Final = {Whom.PRIMARY: 4, Whom.OTHER: 1, Whom.ANYBODY: 1}
_OF_FLUSHERS: Final = {Kind.KILL: 2, Kind.FREEZE: 2, Kind.STOP: 1, Kind.KILL_ALL: 2}
_WHOSE_ZONE: Final = {Whom.PRIMARY: 6, Whom.OTHER: 3, Whom.LEADER: 1, Whom.ANYBODY: 1}
_ACTS: Final = {0: 3, 1: 5, 2: 2}
TRIAL_SHARE: Final = 0.3
HOLD_SECONDS: Final = 8.0
CALM_SECONDS: Final = 5.0
SICK_SHARE: Final = 0.15
SICK_SECONDS: Final = (20.0, 50.0)  # from just before raftctl moves a slow primary until well after it
POWER_SHARE: Final = 0.4
DESTROY_SHARE: Final = 0.7
FLUSHER_SHARE: Final = 0.25
FLUSHER_SECONDS: Final = 6.0  # a replica has left its flusher by then, and may be returning
ABSENCE_SECONDS: Final = 12.0  # the absent members have left the sync set long before
BEHIND_SHARE: Final = 0.7
DEATH_SHARE: Final = 0.3
BACKUP_SHARE: Final = 0.5
DURABILITY_OFF_SHARE: Final = 0.3
BACKLOG_SECONDS: Final = 12.0
BOOT_SECONDS: Final = 15.0  # until a host that has returned may take part in a failover


def schedule(
    seed: int,
    *,
    targets: tuple[Target, ...] = (),
    habits: Collection[Habit] = (),
    power_cuts: bool = False,
    destroys: bool = False,
    moments: Sequence[Kind] = DESTRUCTIONS,
    flushers: bool = False,
    vip: bool = False,
    backups: bool = False,
    zones: bool = False,
    zone_durability: bool = False,
    production: bool = False,
) -> Iterator[Round]:
    """Yield rounds without end. The first one is a trial. Other habits leave the faults outside trials as they are.

    `targets`: more targets than mysqld, controller and host, for example a watchdog.
    `power_cuts`, `destroys`, `flushers` and `vip` add rounds. `moments`: the DESTRUCTIONS that suit the layout.
    With `vip`, one without controllers comes before the first trial.
    `backups` puts a fault of the backups at the start of some rounds.
    `zones` adds rounds in which zones are lost. With `zone_durability`, these also turn that setting off and on.
    `production` adds rounds in which replicas fall behind, and begins with one."""
    choose, acts = random.Random(f"{seed} trials"), _acts(seed, habits)
    power, jobs = random.Random(f"{seed} power"), random.Random(f"{seed} backups")
    deaths, when = _death_rounds(seed), random.Random(f"{seed} when")
    of_zones = _zone_rounds(seed, targets, toggles=zone_durability)
    behind, lags = _behind_rounds(seed, power_cuts=power_cuts), random.Random(f"{seed} lags")
    sick, ails = _sick_rounds(seed), random.Random(f"{seed} ails")
    destructions, burns = _destroying_rounds(seed, moments), random.Random(f"{seed} burns")
    of_flushers = random.Random(f"{seed} flushers")
    for number, plan in enumerate(_rounds(seed, targets)):
        if production and (lags.random() < BEHIND_SHARE or not number):
            yield next(behind)
        if zones:
            yield from next(of_zones)
        if vip and (when.random() < DEATH_SHARE or not number):
            yield next(deaths)
        trial = _trial(choose)
        if choose.random() < TRIAL_SHARE or not number:
            yield from _with_acts(trial, next(acts))
        if power_cuts and (power.random() < POWER_SHARE or not number):
            yield _power_round(power)
        if destroys and (burns.random() < DESTROY_SHARE or not number):
            yield next(destructions)
        if flushers and of_flushers.random() < FLUSHER_SHARE:
            yield _flusher_round(of_flushers)
        hits_backups = backups and (jobs.random() < BACKUP_SHARE or not number)
        yield from _with_acts(_with_backlog(plan, jobs) if hits_backups else plan, next(acts))
        if ails.random() < SICK_SHARE:
            yield next(sick)


def directed(seed: int, kinds: Sequence[Kind]) -> Iterator[Round]:
    """Yield only these DESTRUCTIONS, in turns and without end. Each takes the primary's disk, and all unsynced data."""
    choose = random.Random(f"{seed} directed")
    for kind in itertools.cycle(kinds):
        cut = Fault(kind, Whom.PRIMARY, Target.HOST, 0.0, choose.random(), tears=False)
        yield _destroying_round(*_absences(cut, choose), cut)


def _with_backlog(plan: Round, choose: random.Random) -> Round:
    """The round's own faults then find transactions that are not archived."""
    fault = Fault(_pick(choose, _OF_BACKUPS), Whom.PRIMARY, Target.HOST, 0.0, choose.random())
    first = msgspec.structs.replace(plan.faults[0], after=choose.uniform(0, BACKLOG_SECONDS))
    return msgspec.structs.replace(plan, faults=(fault, first, *plan.faults[1:]))


def _with_acts(plan: Round, acts: tuple[Act, ...]) -> Iterator[Round]:
    """Chance alone would rarely leave an acknowledging outsider alone with the primary. So that gets its own round."""
    if alone := tuple(act for act in acts if act.habit is Habit.ACKING_OUTSIDER and act.draw < 0.5):
        isolate = Fault(Kind.ISOLATE, Whom.PRIMARY, Target.HOST, 0.0, 0.0)
        yield Round((isolate,), hold=0.0, until_healthy=False, calm=0.0, acts=alone, is_trial=True)
    yield msgspec.structs.replace(plan, acts=tuple(act for act in acts if act not in alone))


def _trial(choose: random.Random) -> Round:
    faults = []
    for _ in range(_pick(choose, {1: 3, 2: 1})):
        kind, target = _pick(choose, _LOSSES)
        faults.append(Fault(kind, _pick(choose, _WHOM), target, 0.0, choose.random(), restarts=False))
    return Round(tuple(faults), hold=0.0, until_healthy=choose.random() < 0.3, calm=0.0, is_trial=True)


def _power_round(choose: random.Random) -> Round:
    """Chance alone would rarely lose the primary while a replica has forgotten (rule R13)."""

    def fault(kind: Kind, whom: Whom, after: float = 0.0) -> Fault:
        target = _pick(choose, {Target.HOST: 2, Target.MYSQLD: 1}) if kind is Kind.KILL else Target.HOST
        return Fault(kind, whom, target, after, choose.random(), restarts=False)

    share, until_healthy = choose.random(), choose.random() < 0.5
    if share < 0.4:
        return Round((fault(Kind.BLACKOUT, Whom.PRIMARY),), 0.0, until_healthy, calm=0.0, is_trial=True)
    if share < 0.55:
        faults = (fault(Kind.BLACKOUT, _pick(choose, _WHOM)),)
    else:
        pause = choose.choice((0.0, choose.uniform(0, BOOT_SECONDS)))
        faults = (fault(Kind.POWER_CYCLE, Whom.OTHER), fault(Kind.KILL, Whom.PRIMARY, pause))
    return Round(faults, choose.uniform(0, BOOT_SECONDS), until_healthy, calm=0.0)


def _destroying_round(*faults: Fault) -> Round:
    return Round(faults, hold=0.0, until_healthy=True, calm=0.0, from_health=True)


def _destroying_rounds(seed: int, moments: Sequence[Kind]) -> Iterator[Round]:
    """Each moment gets its turn. Some find a replica on its way from its flusher to a direct connection, or back.

    With a witness, the first round needs its log, so that a short run has such a recovery too."""
    choose = random.Random(f"{seed} destructions")
    for number in itertools.count():
        first = None if number else Kind.DESTROY_IN_ABSENCE
        for kind in sorted(choose.sample(moments, len(moments)), key=lambda kind: kind is not first):
            if kind in WITH_WITNESS:
                whom = Whom.PRIMARY if kind is first else _pick(choose, _WHOSE_DISK_WITH_WITNESS)
                after = choose.uniform(0, ABSENCE_SECONDS)
                cut = Fault(kind, whom, Target.HOST, after, choose.random(), tears=choose.random() < 0.7)
                yield _destroying_round(*_absences(cut, choose), cut)
                continue
            whom, after = _pick(choose, _WHOSE_DISK), choose.uniform(0, FLUSHER_SECONDS)
            cut = Fault(kind, whom, Target.HOST, after, choose.random(), tears=choose.random() < 0.7)
            yield _destroying_round(*([_flusher_fault(choose)] if choose.random() < 0.35 else []), cut)


def _absences(cut: Fault, choose: random.Random) -> list[Fault]:
    """Return the faults that must come before this destruction."""

    def fault(kind: Kind, target: Target, whom: Whom = Whom.ABSENT) -> Fault:
        return Fault(kind, whom, target, 0.0, choose.random(), restarts=False, tears=cut.tears)

    match cut.kind:
        case Kind.DESTROY_IN_ABSENCE | Kind.DESTROY_IN_WITNESS_SYNC:
            return [fault(*choose.choice(_ABSENCES))]
        case Kind.DESTROY_AS_WITNESS_ENDS | Kind.DESTROY_IN_RETURN:  # a cut takes only hosts that were on before it
            return [fault(*choose.choice(_ABSENCES[1:]))]
        case Kind.DESTROY_AFTER_FAILOVER:  # a larger cluster still has enough replicas after the first fault
            target = choose.choice((Target.HOST, Target.MYSQLD))
            return [fault(Kind.PRIMARY_AWAY, target, Whom.PRIMARY), fault(Kind.REPLICAS_AWAY, target)]
        case Kind.DESTROY_WITHOUT_ZONE:
            return [fault(Kind.ZONE_AWAY, Target.HOST)]
        case _:
            return []


def _flusher_fault(choose: random.Random) -> Fault:
    whom = choose.choice((Whom.OTHER, Whom.ANYBODY))  # the primary's flusher is idle
    return Fault(
        _pick(choose, _OF_FLUSHERS), whom, Target.FLUSHER, 0.0, choose.random(), restarts=choose.random() < 0.5
    )


def _flusher_round(choose: random.Random) -> Round:
    """A flusher fails. In half of these rounds, the primary is then lost."""
    faults = [_flusher_fault(choose)]
    if choose.random() < 0.5:
        loss, target = _pick(choose, _LOSSES)
        faults.append(Fault(loss, Whom.PRIMARY, target, choose.uniform(0, FLUSHER_SECONDS), choose.random()))
    return Round(tuple(faults), choose.uniform(0, HOLD_SECONDS), until_healthy=choose.random() < 0.3, calm=0.0)


def _sick_rounds(seed: int) -> Iterator[Round]:
    """A member is slow for so long that raftctl may switch over. In half of these rounds, a member is then lost."""
    choose = random.Random(f"{seed} sick")
    while True:
        for kind in choose.sample((Kind.SLOW_FSYNC, Kind.PACKET_LOSS), 2):
            faults = [Fault(kind, _pick(choose, _WHOM), Target.HOST, 0.0, choose.random())]
            hold = choose.uniform(*SICK_SECONDS)
            if choose.random() < 0.5:
                loss, target = _pick(choose, _LOSSES)
                faults.append(Fault(loss, _pick(choose, _WHOM), target, hold, choose.random()))
                hold = choose.uniform(0, HOLD_SECONDS)
            yield Round(tuple(faults), hold, until_healthy=True, calm=0.0)


def _behind_rounds(seed: int, *, power_cuts: bool) -> Iterator[Round]:
    """Replicas fall behind. Then the primary fails, or the catch-up loses power, or both. Each case gets its turn."""
    choose = random.Random(f"{seed} behind")
    cases = [(Kind.ONE_BEHIND, Kind.KILL), (Kind.ALL_BEHIND, Kind.KILL)]
    for cut in (Kind.CUT_IN_CATCH_UP, Kind.CUT_AFTER_CATCH_UP) if power_cuts else ():
        cases += [(Kind.ONE_BEHIND, cut), (Kind.ALL_BEHIND, Kind.KILL, cut), (Kind.ALL_BEHIND, cut, Kind.KILL)]
    while True:
        for kinds in choose.sample(cases, len(cases)):
            # To cut a host's power takes seconds, in which the catch-up could end.
            target = choose.choice((Target.HOST, Target.MYSQLD)) if kinds[-1] is Kind.KILL else Target.MYSQLD
            faults = tuple(Fault(kind, Whom.PRIMARY, target, 0.0, choose.random(), restarts=False) for kind in kinds)
            yield Round(faults, choose.uniform(0, BOOT_SECONDS), until_healthy=True, calm=0.0, from_health=True)


def _zone_rounds(seed: int, targets: tuple[Target, ...], *, toggles: bool) -> Iterator[list[Round]]:
    """Yield a few rounds at a time: a zone is lost among other faults, and trials follow without a rest.

    So most trials find a cluster that is just recovering, or has just changed its primary or its durability."""
    choose = random.Random(f"{seed} zones")

    def fault(kind: Kind) -> Fault:
        after = choose.choice((0.0, choose.uniform(0, 0.5), choose.uniform(0, 3)))
        whom = _pick(choose, _WHOSE_ZONE)
        return Fault(kind, Whom.OTHER if kind is Kind.SWITCHOVER else whom, Target.HOST, after, choose.random())

    def trial(*before: Kind) -> Round:
        faults = tuple(map(fault, (*before, _pick(choose, ZONE_LOSSES))))
        return Round(faults, hold=0.0, until_healthy=False, calm=0.0, is_trial=True, of_zone=True)

    on = [Kind.DURABILITY_ON] if toggles else []  # in every batch: a cluster amid faults may have refused it
    for plain in _rounds(choose.getrandbits(64), targets):
        other = choose.choice((plain.faults[0], fault(Kind.SWITCHOVER), fault(_pick(choose, ZONE_LOSSES))))
        faults = choose.sample((other, fault(_pick(choose, ZONE_LOSSES))), 2)
        last = [trial(*on, *choose.choice(([], [], [Kind.SWITCHOVER])))]
        if toggles and choose.random() < DURABILITY_OFF_SHARE:
            faults.insert(0, fault(Kind.DURABILITY_OFF))
            last.insert(0, trial())
        mixed = Round(tuple(faults), choose.uniform(0, HOLD_SECONDS), until_healthy=False, calm=0.0)
        yield [trial(), trial(), mixed, *last]


def _death_rounds(seed: int) -> Iterator[Round]:
    """Other rounds rarely leave raftctl's programs dead for longer than a lease. Each case gets its turn."""
    choose, (first, *others) = random.Random(f"{seed} deaths"), _DEATHS
    while True:
        for kind, whom, target in (first, *choose.sample(others, len(others))):
            fault = Fault(kind, whom, target, 0.0, choose.random(), restarts=False)
            yield Round((fault,), hold=0.0, until_healthy=True, calm=0.0, outlasts_leases=True)


def _acts(seed: int, habits: Collection[Habit]) -> Iterator[tuple[Act, ...]]:
    """Yield the acts of each round. They come from a shuffled deck, so every habit gets its turn."""
    choose = random.Random(f"{seed} DBA")
    cards = [habit for habit in Habit if habit in habits and habit not in ALL_THE_TIME]
    deck: list[Habit] = []
    while True:
        acts = []
        for _ in range(_pick(choose, _ACTS) if cards else 0):
            deck = deck or choose.sample(cards, len(cards))
            habit = deck.pop()
            amid = choose.random() < 0.25 and habit not in NEED_CALM
            acts.append(Act(habit, choose.random(), rounds=choose.randint(1, 3), amid=amid))
        yield tuple(acts)


def _rounds(seed: int, targets: tuple[Target, ...]) -> Iterator[Round]:
    choose = random.Random(seed)
    targets_and_weights = _TARGETS | dict.fromkeys(targets, 1)
    while True:
        faults = tuple(
            Fault(
                kind=_pick(choose, _WEIGHTS),
                whom=_pick(choose, _WHOM),
                target=_pick(choose, targets_and_weights),
                after=choose.choice((0.0, choose.uniform(0, 0.5), choose.uniform(0, 3))) if number else 0.0,
                draw=choose.random(),
            )
            for number in range(_pick(choose, _FAULTS))
        )
        yield Round(
            faults=faults,
            hold=choose.choice((0.0, choose.uniform(0, 2), choose.uniform(0, HOLD_SECONDS))),
            until_healthy=choose.random() < 0.3,
            calm=choose.choice((0.0, choose.uniform(0, CALM_SECONDS))),
        )


def _pick[T](choose: random.Random, weights: dict[T, int]) -> T:
    return choose.choices(list(weights), weights=list(weights.values()))[0]
