"""Check the clients' histories and the final data. Pure functions.

Only acknowledged operations must have taken effect. If the commit failed, both results are possible. Operations that
were refused earlier must not have taken effect. In a violation's text, `@` marks a time."""

from __future__ import annotations

import bisect
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence

import msgspec

from tests.chaos.journal import Operation, Outcome, Work

ENABLED_EVENT = "tick"
TRIES_ENOUGH = 4  # a habit that was tried so often must have taken effect


class Final(msgspec.Struct, frozen=True):
    """The primary's final data."""

    appended: list[int]
    ledger: list[tuple[int, int, int, int]]  # number, payer, payee, amount
    balances: dict[int, int]
    registers: dict[int, int]
    prepared: list[int] = []


class Sighting(msgspec.Struct, frozen=True, kw_only=True):
    """The `numbers` of the appended rows and transfers on a member that must have all writes up to `since`."""

    member: str
    since: float
    numbers: Collection[int]


class Ticks(msgspec.Struct, frozen=True, kw_only=True):
    """The scheduled events that each member ran from the time `at` on, in a healthy cluster."""

    at: float
    primary: str
    ran: Mapping[str, Collection[str]]


Tables = Mapping[str, Sequence[tuple[object, ...]]]  # the rows of each table of a member


class PrimaryPeriod(msgspec.Struct, frozen=True):
    """`member` became primary in `epoch`, not before `since` (monotonic seconds)."""

    epoch: int
    member: str
    since: float


class Lapse(msgspec.Struct, frozen=True, kw_only=True):
    """A time in which acknowledgements of `member` do not count.

    Somebody did `what` there from `since` to `until`."""

    member: str
    since: float
    until: float = float("inf")
    what: str = ""


class Counts(msgspec.Struct):
    """`surprising`: operations whose commit failed, but that took effect. That is allowed.

    `forgiven`: operations acknowledged in a lapse that did not take effect."""

    acknowledged: int = 0
    unpromised: int = 0
    forgiven: int = 0
    failed: int = 0
    unknown: int = 0
    surprising: int = 0
    lost: int = 0
    duplicates: int = 0
    reads: int = 0


def excuse(operations: Iterable[Operation], lapses: Sequence[Lapse]) -> list[Operation]:
    """Return the operations. Those sent or acknowledged in a lapse need not have an effect."""

    def promised_nothing(op: Operation) -> bool:
        return any(op.member == at.member and op.began <= at.until and at.since <= op.ended for at in lapses)

    return [
        msgspec.structs.replace(op, outcome=Outcome.UNPROMISED)
        if op.outcome is Outcome.OK and op.work is not Work.TOTAL and promised_nothing(op)
        else op
        for op in operations
    ]


def count(operations: Iterable[Operation]) -> Counts:
    counts = Counts()
    for op in operations:
        if op.work is Work.TOTAL:
            counts.reads += op.outcome is Outcome.OK
        elif op.outcome is Outcome.OK:
            counts.acknowledged += 1
        elif op.outcome is Outcome.UNPROMISED:
            counts.unpromised += 1
        elif op.outcome is Outcome.FAILED:
            counts.failed += 1
        else:
            counts.unknown += 1
    return counts


def check_rows(operations: Sequence[Operation], work: Work, present: Iterable[int], counts: Counts) -> list[str]:
    """Every acknowledged number exists once, and no refused or unknown one exists."""
    copies = Counter(present)
    outcomes = {op.number: op for op in operations if op.work is work}
    found = []
    for number, op in outcomes.items():
        if op.outcome is Outcome.OK and number not in copies:
            counts.lost += 1
            found.append(f"lost: {_named(op)}")
        elif op.outcome is Outcome.UNPROMISED:
            counts.forgiven += number not in copies
        elif op.outcome is Outcome.FAILED and number in copies:
            found.append(f"refused and present: {_named(op)}")
        elif op.outcome is Outcome.UNKNOWN and number in copies:
            counts.surprising += 1
    for number, times in copies.items():
        if times > 1:
            counts.duplicates += 1
            found.append(f"{work} {number} is there {times} times")
        if number not in outcomes:
            found.append(f"{work} {number} is there and nobody wrote it")
    return found


def check_bank(operations: Iterable[Operation], final: Final, *, balance: int) -> list[str]:
    """Every read saw the same total, and the final balances match the ledger."""
    total = balance * len(final.balances)
    found = [
        f"a total of {op.saw} instead of {total}: {_named(op)}"
        for op in operations
        if op.work is Work.TOTAL and op.outcome is Outcome.OK and op.saw != total
    ]
    expected = dict.fromkeys(final.balances, balance)
    for _, payer, payee, amount in final.ledger:
        expected[payer] -= amount
        expected[payee] += amount
    if expected != final.balances:
        found.append(f"balances {final.balances} do not agree with the ledger, which makes them {expected}")
    return found


def check_registers(operations: Iterable[Operation], final: Mapping[int, int], counts: Counts) -> list[str]:
    """The changes of each register are linearizable.

    Values are unique, and each change names the value that it replaced. So there is one possible order: the chain that
    ends with the final value."""
    by_key: dict[int, list[Operation]] = defaultdict(list)
    for op in operations:
        if op.work is Work.CHANGE:
            by_key[op.key].append(op)
    found = []
    for key, changes in sorted(by_key.items()):
        found += [f"register {key}: {text}" for text in check_register(changes, final[key], counts)]
    return found


def check_register(changes: Sequence[Operation], final: int, counts: Counts) -> list[str]:
    """Check a register that started with 0.

    The chain holds every acknowledged change and no refused one, and its order agrees with real time."""
    by_value = {op.number: op for op in changes}
    chain: list[Operation] = []
    value = final
    while value:
        op = by_value.get(value)
        if op is None or len(chain) > len(changes):
            return [f"the value {value} was written by nobody"]
        chain.append(op)
        value = op.saw
    chain.reverse()
    members = {op.number for op in chain}
    found = []
    for op in changes:
        if op.outcome is Outcome.OK and op.number not in members:
            counts.lost += 1
            found.append(f"lost: {_named(op)}")
    counts.forgiven += sum(op.outcome is Outcome.UNPROMISED and op.number not in members for op in changes)
    found += [f"refused and present: {_named(op)}" for op in chain if op.outcome is Outcome.FAILED]
    counts.surprising += sum(op.outcome is Outcome.UNKNOWN for op in chain)
    return found + _out_of_order(chain)


def _out_of_order(chain: Sequence[Operation]) -> list[str]:
    """Find a change that ended before an earlier one in the chain started.

    A change without an answer never ended."""
    found = []
    latest: Operation | None = None  # of those so far, the one that began last
    for op in chain:
        if latest and op.outcome is Outcome.OK and op.ended < latest.began:
            found.append(f"{_named(op)} follows {_named(latest)}, which began after it had ended")
        if latest is None or op.began > latest.began:
            latest = op
    return found


def check_primary_periods(operations: Iterable[Operation], periods: Sequence[PrimaryPeriod]) -> list[str]:
    """Every acknowledgement fits into a period of its member, in the order of the epochs.

    An operation that started after another one was acknowledged belongs to the same period or a later one. It ended
    after its period had started, and started before the next period did, because by then its member was fenced. So give
    each operation its earliest possible period. If two members acknowledge at the same time, that fails."""
    acknowledged = [op for op in operations if op.work is not Work.TOTAL and op.outcome is Outcome.OK]
    ordered = sorted(periods, key=lambda period: period.epoch)
    ends = [*(period.since for period in ordered[1:]), float("inf")]
    ended: list[float] = []  # of operations placed so far, ascending, with the latest epoch up to there beside it
    latest: list[int] = []
    found = []
    for op in sorted(acknowledged, key=lambda op: op.began):
        position = bisect.bisect_left(ended, op.began)
        floor = latest[position - 1] if position else 0
        possible = (
            period.epoch
            for period, end in zip(ordered, ends, strict=True)
            if period.member == op.member and period.epoch >= floor and period.since <= op.ended and op.began <= end
        )
        epoch = next(possible, 0)
        if not epoch:
            found.append(f"acknowledged outside of {op.member}'s period, at epoch {floor} or later: {_named(op)}")
            continue
        _place(ended, latest, op.ended, epoch)
    return found


def _place(ended: list[float], latest: list[int], end: float, epoch: int) -> None:
    position = bisect.bisect_right(ended, end)
    before = latest[position - 1] if position else 0
    ended.insert(position, end)
    latest.insert(position, max(before, epoch))
    for later in range(position + 1, len(latest)):
        if latest[later] >= epoch:
            break
        latest[later] = epoch


def check_sighting(sighting: Sighting, operations: Iterable[Operation]) -> list[str]:
    """The member has every row and transfer that was acknowledged before."""
    present = set(sighting.numbers)
    missing = [
        op
        for op in operations
        if op.work in (Work.APPEND, Work.TRANSFER) and op.outcome is Outcome.OK
        if op.ended < sighting.since and op.number not in present
    ]
    if not missing:
        return []
    return [
        f"{sighting.member} lacks {len(missing)} acknowledged writes @{sighting.since:.3f}, first {_named(missing[0])}"
    ]


def check_tables(members: Mapping[str, Tables], primary: str) -> list[str]:
    """Every member has the primary's tables, with the same rows."""
    wanted = {table: Counter(rows) for table, rows in members[primary].items()}
    found = []
    for member, tables in members.items():
        lonely = sorted(wanted.keys() ^ tables.keys())
        found += [f"of {member} and the primary {primary}, only one has the table {table}" for table in lonely]
        for table in sorted(wanted.keys() & tables.keys()):
            rows = Counter(tables[table])
            less, more = wanted[table] - rows, rows - wanted[table]
            if less or more:
                found.append(
                    f"{table} differs: {member} lacks {less.total()} rows of the primary {primary} {list(less)[:3]},"
                    f" and has {more.total()} others {list(more)[:3]}"
                )
    return found


def check_events(ticks: Ticks) -> list[str]:
    """The enabled event runs on the primary, and nothing else runs anywhere."""
    ran = {(member, event) for member, events in ticks.ran.items() for event in events}
    wanted = {(ticks.primary, ENABLED_EVENT)}
    when = f"while {ticks.primary} is the primary @{ticks.at:.3f}"
    found = [f"the event {event} does not run on {member} {when}" for member, event in wanted - ran]
    return found + [f"the event {event} runs on {member} {when}" for member, event in sorted(ran - wanted)]


def check_effort(tried: Mapping[str, int], effects: Mapping[str, int], *, required: Collection[str]) -> list[str]:
    """A run proves nothing about what never took effect. `required`: what it was long enough for."""
    return [
        f"nothing is proved about {name}: tried {tried.get(name, 0)} times, never with effect"
        for name in sorted({*required, *(name for name, times in tried.items() if times >= TRIES_ENOUGH)})
        if not effects.get(name)
    ]


def _named(op: Operation) -> str:
    return f"{op.work} {op.number} of {op.client} at {op.member}, @{op.began:.3f} to @{op.ended:.3f}"
