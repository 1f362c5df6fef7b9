"""The results as Markdown tables."""

from __future__ import annotations

import itertools
import math
import statistics
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

from tests.bench import names
from tests.bench.results import Cell, Run, cells
from tests.support.drivers.programs import DRIVERS
from tests.support.drivers.run import CLIENTS

_LOAD: Final = ("workload", "disk", "clients")
_ONE_ADDRESS: Final = {names.VIP: "at the VIP", names.HAPROXY: "through HAProxy"}
_CHANGES: Final = {
    "killed": "mysqld killed",
    "host_lost": "host frozen",
    "host_lost_impatient": "host frozen, timeout 0.25 s",
    "isolated": "host cut off",
}
_REPLICA_FAULTS: Final = {
    "killed": "mysqld killed",
    "frozen": "mysqld frozen",
    "host_frozen": "host frozen",
    "isolated": "cut off",
    "flusher_killed": "flusher killed",
    "flusher_frozen": "flusher frozen",
}
_AT_EACH_SIZE: Final = (
    ("base backup, copying and storing (s)", "base", "by hand", "base_by_hand", "≤ 1.2"),
    ("base backup with its check (s)", "base_total", "by hand, unchecked", "base_by_hand", ""),
    ("replay (s)", "replay", "mysqlbinlog, durable", "replay_durable", "≤ 0.5"),
    ("replay (s)", "replay", "mysqlbinlog, relaxed", "replay_relaxed", ""),
    ("whole restore (s)", "restore_total", "", "", ""),
)


def markdown(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    return "\n".join("| " + " | ".join(row) + " |" for row in (head, ["---"] * len(head), *rows))


def without(text: str, *titles: str) -> str:
    """Remove the columns with these titles from each table of the text."""

    def narrowed(table: str) -> str:
        head, _, *rows = (line[2:-2].split(" | ") for line in table.splitlines())
        kept = [at for at, title in enumerate(head) if title not in titles]
        return markdown([head[at] for at in kept], ([row[at] for at in kept] for row in rows))

    return "\n\n".join(narrowed(table) for table in text.split("\n\n") if table)


def number(value: float) -> str:
    """Return two digits, or all before the point."""
    digits = max(0, 1 - math.floor(math.log10(value))) if value > 0.001 else 3
    return f"{value:.{digits}f}"


def spread(samples: Sequence[float]) -> str:
    """Return the median, with the smallest and the largest sample."""
    if not samples:
        return ""
    median, low, high = (number(value) for value in (statistics.median(samples), min(samples), max(samples)))
    return f"**{median}** ({low} to {high})" if len(samples) > 1 else f"**{median}**"


def _ratio(value: float | None) -> str:
    return "" if value is None else f"{value:.2f}"


def in_order(systems: Iterable[str]) -> list[str]:
    """Sort as `names.ALL`. Other names come last."""
    return sorted(dict.fromkeys(systems), key=lambda name: (*names.ALL, name).index(name))


def by_system(runs: Sequence[Run], *, columns: Mapping[str, str], corner: str = "") -> str:
    """Return a row for each system. `columns`: their titles, by key."""
    samples = {key: found for run in runs for key, found in run.samples.items()}
    keys = [key for key in columns if key in samples]
    systems = in_order(system for key in keys for system in samples[key])
    rows = ([system, *(spread(samples[key].get(system, ())) for key in keys)] for system in systems)
    return markdown([corner, *(columns[key] for key in keys)], rows)


def flusher(runs: Sequence[Run]) -> str:
    (run,) = runs

    def row(title: str, own: Sequence[float], against: str, other: Sequence[float]) -> list[str]:
        ratio = statistics.median(own) / statistics.median(other) if own and other else None
        return [title, spread(own), f"{against}: {spread(other)}" if other else "", _ratio(ratio)]

    earlier = names.WITHOUT_FLUSHER
    outages = {"killed": "mysqld killed: no writes for (s)", "switchover": "switchover: no writes for (s)"}
    bulk = {"large": "commit of 50 MB (s)", "catch-up": "a replica fetches 1 GB (s)"}
    rows = [row(title, run.of(key, names.RAFTCTL), earlier, run.of(key, earlier)) for key, title in outages.items()]
    for key, title in bulk.items():
        through, direct = (run.of(f"{key} {way}", names.RAFTCTL) for way in ("flusher", "direct"))
        rows.append(row(title, through, "directly, from memory", direct))
    rows.append(row("the flusher's peak memory (MB)", run.of("flusher_mb", names.RAFTCTL), "", ()))
    return markdown(["", "with the flusher", "against", "ratio"], rows)


def aged(runs: Sequence[Run]) -> str:
    (run,) = runs
    titles = {
        "killed": "mysqld killed: no writes for (s)",
        "controller_cpu": "idle controller (% of a core)",
        "mysqld_cpu": "idle mysqld (% of a core)",
        "controller_mb": "memory of a controller (MB)",
    }
    old = (names.MEDIUM, names.LARGE)
    rows = (
        [
            title,
            *(spread(run.of(key, name)) for name in (names.RAFTCTL, *old)),
            *(_ratio(run.ratio(key, name, names.RAFTCTL)) for name in old),
        ]
        for key, title in titles.items()
    )
    return markdown(["", "new", "medium", "large", "medium / new", "large / new"], rows)


def address(runs: Sequence[Run]) -> str:
    """Return the outages at each address, and what it adds to that of the direct client."""
    (run,) = runs

    def added(fault: str, way: str) -> str:
        seconds = run.paired_difference(f"{fault} {way}", f"{fault} {names.DIRECT}", names.WITH_VIP)
        return "" if seconds is None else f"{round(1000 * seconds):+d}"

    rows = (
        [
            title,
            *(spread(run.of(f"{fault} {way}", names.WITH_VIP)) for way in _ONE_ADDRESS),
            *(added(fault, way) for way in _ONE_ADDRESS),
        ]
        for fault, title in _CHANGES.items()
    )
    head = ["no writes for (s)", *_ONE_ADDRESS.values(), "the VIP adds (ms)", "HAProxy adds (ms)"]
    return markdown(head, rows)


def address_errors(runs: Sequence[Run]) -> str:
    (run,) = runs

    def row(title: str, key: str, shown: Callable[[Sequence[float]], str]) -> list[str]:
        found = (run.of(f"{key} {way}", names.WITH_VIP) for way in (names.DIRECT, *_ONE_ADDRESS))
        return [title, *(shown(samples) if samples else "" for samples in found)]

    def total(samples: Sequence[float]) -> str:
        return f"**{sum(samples):.0f}**"

    dead = f"all controllers killed for {min(run.of('dead_seconds', names.WITH_VIP), default=0):g} s"
    opened = sum(run.of("opened", names.WITH_VIP))
    rows = (
        row(f"{dead}: longest pause (s)", "dead", lambda samples: spread([max(samples)])),
        row(f"{dead}: errors", "dead_errors", total),
        row(f"connections that hang, of {opened:,.0f} opened during kills", "hanging", total),
    )
    return markdown(
        ["", "connected to every member", *_ONE_ADDRESS.values()], (cells for cells in rows if any(cells[1:]))
    )


def drivers(runs: Sequence[Run]) -> str:
    """Return a row for each engine, way and driver. The earlier release's figures are in brackets."""
    (run,) = runs
    engines = {"semi-sync": (names.WITH_VIP, names.EARLIER), "group": (names.GROUP_WITH_VIP, names.EARLIER_GROUP)}
    ways = {names.HAPROXY: "HAProxy", names.VIP: "VIP"}
    rows = []
    for engine, way, driver in itertools.product(engines, ways, DRIVERS):
        now, earlier = (_driver_cells(run, f"{driver} {way}", system) for system in engines[engine])
        pairs = itertools.zip_longest((f"**{cell}**" for cell in now), (f"({cell})" for cell in earlier), fillvalue="")
        if both := [" ".join(pair).strip() for pair in pairs]:
            ratio = _ratio(run.ratio(f"{driver} {way} pause", *engines[engine]))
            rows.append([f"{engine}, {ways[way]}", DRIVERS[driver].title, *both, ratio])
    counts = ("errors by code", "errors (%)", "1290", "refused", "in doubt", "lost")
    return markdown(["", "driver", *counts, "wait (ms)", "pause (ms)", f"pause / {names.EARLIER}"], rows)


def share_of_clients(errors: Sequence[float]) -> str:
    return f"{100 * statistics.mean(errors) / CLIENTS:.1f}" if errors else ""


def median_and_worst_ms(seconds: Sequence[float]) -> str:
    return f"{1000 * statistics.median(seconds):.0f} / {1000 * max(seconds):.0f}" if seconds else ""


def _driver_cells(run: Run, load: str, system: str) -> list[str]:
    found = {key.removeprefix(f"{load} "): run.of(key, system) for key in run.samples if key.startswith(f"{load} ")}
    if not found.get("errors"):
        return []
    codes: Counter[str] = Counter()
    for key, samples in found.items():
        if key.startswith("error ") and samples:
            codes[key.split(maxsplit=2)[2]] += round(sum(samples))
    return [
        ", ".join(f"{code}: {count}" for code, count in codes.most_common()) or "none",
        share_of_clients(found["errors"]),
        *(f"{sum(found[key]):.0f}" for key in ("read_only", "refused", "in_doubt", "lost")),
        *(median_and_worst_ms(found[key]) for key in ("wait", "pause")),
    ]


def bare_switchover(runs: Sequence[Run]) -> str:
    (run,) = runs
    mine, its = (run.of("switchover", system) for system in (names.RAFTCTL, names.SCRIPT))
    return _with_targets([_row("switchover without the drain: no writes for (s)", mine, names.SCRIPT, its, "≤ 2.5")])


def new_login(runs: Sequence[Run]) -> str:
    (run,) = runs
    found = {way: run.of(f"killed {way}", names.WITH_VIP) for way in (*_ONE_ADDRESS, names.SEARCHING)}
    return _with_targets(
        _row(f"mysqld killed: no writes {title} for (s)", found[way], "searching", found[names.SEARCHING], "≤ 1.3")
        for way, title in _ONE_ADDRESS.items()
    )


def ratios(runs: Sequence[Run]) -> str:
    """Return raftctl's throughput, divided by that of each other system, and its p99 latency by plain semi-sync's."""
    (run,) = runs
    others = [system for system in in_order(run.systems) if system != names.RAFTCTL]
    columns = [("tps", "throughput", system) for system in others] + [("p99", "p99", names.PLAIN)]
    rows = (
        [*_load(cell), *(_ratio(run.paired_ratio(cell.key(figure), names.RAFTCTL, one)) for figure, _, one in columns)]
        for cell in cells(run)
    )
    return markdown([*_LOAD, *(f"{title} / {system}" for _, title, system in columns)], rows) if others else ""


def by_load(runs: Sequence[Run], *, figure: str) -> str:
    (run,) = runs
    systems = in_order(run.systems)
    measured = [cell for cell in cells(run) if cell.key(figure) in run.samples]
    rows = ([*_load(cell), *(spread(run.of(cell.key(figure), system)) for system in systems)] for cell in measured)
    return markdown([*_LOAD, *systems], rows) if measured else ""


def settings(runs: Sequence[Run]) -> str:
    (run,) = runs
    systems = in_order(run.settings)
    variables = dict.fromkeys(variable for found in run.settings.values() for variable in found)
    rows = ([f"`{name}`", *(run.settings[system].get(name, "") for system in systems)] for name in variables)
    return markdown(["", *systems], rows) if systems else ""


def backups(runs: Sequence[Run]) -> str:
    """Return a row for each figure that was measured, with its yardstick and its target."""
    (run,) = runs

    def row(title: str, key: str, against: str = "", base: str = "", target: str = "") -> list[str]:
        return _row(title, run.of(key, names.RAFTCTL), against, run.of(base, names.RAFTCTL), target)

    rows = [
        row("sysbench with the archive (transactions/s)", "tps on", "without", "tps off", "≥ 0.95"),
        row("the archiver and restic meanwhile (% of a core)", "archiver_cpu"),
        row("mysqld killed, repository hangs: no writes for (s)", "killed hanging", "no backups", "killed off", "1"),
    ]
    sizes = sizes_of(run)
    for size in sizes:
        rows += (
            row(f"{size} GB: {title}", f"{key} {size}", against, f"{base} {size}", target)
            for title, key, against, base, target in _AT_EACH_SIZE
        )
    for size, program, job in itertools.product(sizes[1:], ("raftctl", "restic"), ("base", "restore")):
        title, key = f"{size} GB: {program}'s memory in a {job.replace('base', 'backup')} (MB)", f"{job}_{program}_mb"
        target = "≤ 1.2" if program == "raftctl" else ""
        rows.append(row(title, f"{key} {size}", f"at {sizes[0]} GB", f"{key} {sizes[0]}", target))
    many = f"{max(run.of('snapshots', names.RAFTCTL), default=0):,.0f} snapshots"
    titles = {"list_first": "`backup list` without a cache", "list": "`backup list`", "plan": "planning a restore"}
    rows += (row(f"{many}: {title} (s)", key) for key, title in titles.items())
    return _with_targets(rows)


def sizes_of(run: Run) -> list[str]:
    return sorted((key.split()[1] for key in run.samples if key.startswith("base ")), key=float)


def purge(runs: Sequence[Run]) -> str:
    (run,) = runs
    rows = (
        ("a purge: the longest pause of commits (s)", "pause", "≤ 1.5, plus 1 s"),
        ("the purge itself (s)", "seconds", ""),
        ("binary logs of 30 days", "files", ""),
    )
    return _with_targets(
        _row(title, run.of(key, names.RAFTCTL), names.PLAIN, run.of(key, names.PLAIN), aim) for title, key, aim in rows
    )


def verification(runs: Sequence[Run]) -> str:
    (run,) = runs
    rows = (
        ("a verification, with its base backup (s)", "seconds", "`backup verify` and a base backup", "≤ 1.5"),
        ("its room in `backup.work_dir` (MB)", "room", "a base backup", "one copy"),
        ("sysbench meanwhile (transactions/s)", "tps", "during a base backup", "≥ 0.9"),
    )
    return _with_targets(
        [
            _row(
                title, run.of(f"{key} verification", names.RAFTCTL), against, run.of(f"{key} base", names.RAFTCTL), aim
            )
            for title, key, against, aim in rows
        ]
    )


def comparisons(runs: Sequence[Run]) -> str:
    (run,) = runs
    tenth = "a tenth of the rows", "memory tenth"
    rows = (
        ("from an `ALTER TABLE` of 100,000 rows to `data-differs` (s)", "found", "", "", "≤ 30 s"),
        ("16 clients, during a comparison (transactions/s)", "tps with", "without", "tps without", "≥ 0.95"),
        ("a comparison without rests (s)", "seconds raftctl", "pt-table-checksum", "seconds percona", "≤ 0.5"),
        ("the primary's controller, while it compares (MB)", "memory all", *tenth, "level"),
        ("the same with 10,000 tables (MB)", "memory tables", *tenth, "level"),
    )
    return _with_targets(
        _row(title, run.of(mine, names.RAFTCTL), against, run.of(its, names.RAFTCTL), aim)
        for title, mine, against, its, aim in rows
    )


def outside_source(runs: Sequence[Run]) -> str:
    (run,) = runs
    pipe = "`mysqldump` piped into `mysql`"
    rows = (
        ("mysqld killed, with a source: no writes for (s)", "killed with", "without", "killed without", "≤ 1.2"),
        ("`source add --copy` (s)", "seconds copy", pipe, "seconds pipe", "≤ 1.3"),
        ("until every replica has the copy (s)", "everywhere copy", pipe, "everywhere pipe", ""),
        ("memory of the copy (MB)", "memory copy", pipe, "memory pipe", "constant"),
        ("`source cutover` (s)", "cutover copy", "with 10 MB", "cutover small", "≤ 2"),
        ("memory of a copy of 10 MB (MB)", "memory small", "", "", ""),
    )
    return _with_targets(
        _row(title, run.of(mine, names.RAFTCTL), against, run.of(its, names.RAFTCTL), aim)
        for title, mine, against, its, aim in rows
    )


def package(runs: Sequence[Run]) -> str:
    (run,) = runs
    titles = {"check": "`check` from the package (s)", "controller_mb": "a controller from the package (MB)"}
    return _with_targets(
        _row(title, run.of(f"{key} package", names.RAFTCTL), "wheel", run.of(f"{key} wheel", names.RAFTCTL), "≤ 1")
        for key, title in titles.items()
    )


def replica_loss(runs: Sequence[Run]) -> str:
    (run,) = runs
    faults = _REPLICA_FAULTS
    against = ("primary's host frozen", run.of("host_lost", names.TWO), "≤ 1.3")
    rows = [
        _row(f"{title}: longest pause (s)", run.of(f"replica_{key}", names.TWO), *(against if key in faults else ()))
        for key, title in (faults | {"stopped": "planned stop", "back": "return"}).items()
    ]
    return _with_targets(rows)


def policies(runs: Sequence[Run]) -> str:
    """Return the pauses of a pair under the default policy and under `available`, and the difference of the medians."""
    (run,) = runs

    def row(title: str, key: str, target: str) -> list[str]:
        mine, its = run.of(key, names.TWO), run.of(key, names.TWO_AVAILABLE)
        more = f"{statistics.median(mine) - statistics.median(its):+.2f}" if mine and its else ""
        return [title, spread(mine), spread(its), more, target]

    losses = _REPLICA_FAULTS | {"stopped": "planned stop"}
    rows = [row(f"replica: {title}", f"replica_{key}", "≤ 0.3") for key, title in losses.items()]
    rows.append(row("replica: return", "replica_back", ""))
    rows += (row(f"primary: {_CHANGES[key]}", key, "≤ 0.1") for key in ("killed", "host_lost"))
    head = ["longest pause (s)", "`strict`", "`available`", "difference", "target"]
    return markdown(head, (cells for cells in rows if any(cells[1:3])))


def witness(runs: Sequence[Run]) -> str:
    """Return a table of throughputs, and one of the rest. Throughputs are compared within a round."""
    (run,) = runs
    two = names.TWO

    def paired(mine: Sequence[float], its: Sequence[float]) -> float | None:
        found = [one / other for one, other in zip(mine, its, strict=False)]
        return statistics.median(found) if found else None

    loads = [Cell(*key.split()[1:3], int(key.split()[3])) for key in run.samples if key.startswith("whole ")]
    rates = []
    for disk, of_disk in itertools.groupby(loads, key=lambda cell: cell.disk):
        columns = []
        for cell in of_disk:
            whole, standing_in = run.of(cell.key("whole"), two), run.of(cell.key("witness"), two)
            pair = paired(standing_in, whole), paired(whole, run.of(cell.key("whole"), names.TWO_AVAILABLE))
            columns.append(pair)
            rates.append([f"{disk} disk, {cell.clients}", spread(whole), *map(_ratio, pair), ""])
        means = (None if None in column else statistics.mean(column) for column in zip(*columns, strict=True))
        rates.append([f"{disk} disk, mean", "", *map(_ratio, means), "≥ 0.9 and 1"])
    head = ["clients", "whole pair (transactions/s)", "witness stands in / whole", "whole / `available`", "target"]
    earlier = run.of("witness_mb", names.TWO_EARLIER)
    needless = [_total(run, "needless stand-ins", two)] if run.of("needless stand-ins", two) else [""]
    rest = (
        _row(
            "recovery from the log (s)", run.of("recovery", two), "from the primary", run.of("catch-up", two), "≤ 1.5"
        ),
        _row("steps of its progress that `status` showed", run.of("progress", two)),
        _row("an idle witness (MB)", run.of("witness_mb", two), "1.5.0", earlier, "≤ 5 MB more"),
        _row("the same after all this (MB)", run.of("witness_mb afterwards", two), "1.5.0", earlier),
        ["stand-ins while both data hosts worked", *needless, "", "", "0"],
    )
    return f"{markdown(head, rates)}\n\n{_with_targets(rest)}"


def zones(runs: Sequence[Run]) -> str:
    """Like `backups`. Commits are compared within a round, because the speed of the disk drifts."""
    (run,) = runs
    zoned, distant = names.ZONED, names.WITH_REGION

    def commit(title: str, system: str, against: str, base: str) -> list[str]:
        figures = _row(title, run.of("commit", system), against, run.of("commit", base))[:3]
        return [*figures, _ratio(run.paired_ratio("commit", system, base)), "≤ 1.1"]

    host = run.of("host_lost", zoned)
    few, many = run.of("leader_ms 3", distant), run.of("leader_ms 30", distant)
    rows = (
        _row("round trip between zones (ms)", [ms for name in run.systems for ms in run.of("zone_trip", name)]),
        _row("round trip to the region (ms)", run.of("region_trip", distant)),
        commit("commit with `durability: zone` (ms)", zoned, "plain semi-sync", names.PLAIN_ZONED),
        _row("primary's zone lost: no writes for (s)", run.of("zone_lost", zoned), "its host", host, "≤ 1.3"),
        _row("the same, with the Raft leader in it (s)", run.of("leader_lost", zoned), "its host", host, "≤ 1.3"),
        _row("other data zone lost: no writes for (s)", run.of("other_zone_lost", zoned)),
        commit("with a region: commit (ms)", distant, "without", zoned),
        _row("with a region: primary's host lost (s)", run.of("host_lost", distant), "without", host, "≤ 1.1"),
        _row("the leader's CPU time with 30 non-voters (ms/s)", many, "with 3", few, "≤ 10"),
    )
    return _with_targets(rows)


def production(runs: Sequence[Run]) -> str:
    """Return the outages of busy clusters, then the conditions before the faults, and who had the last write."""
    (run,) = runs
    faults = {"killed": "mysqld killed", "host_lost": "host frozen", "switchover": "switchover"}
    mine = names.RAFTCTL

    def row(
        title: str, system: str, key: str, against: str = "", its: Sequence[float] = (), target: str = ""
    ) -> list[str]:
        return [
            *_row(title, run.of(key, system), against, its, target),
            spread(run.of(f"{key} forecast_ratio", system)),
        ]

    outages = [
        row(prefix + title, system, f"{key} production", "empty", run.of(f"{key} empty", system), target)
        for system, prefix, target in ((mine, "", "≤ 2"), (names.ENGINE_GROUP, "group: ", ""))
        for key, title in faults.items()
    ]
    outages += (
        row("one replica behind", mine, "one_behind", "none", run.of("none_behind", mine), "≤ 2"),
        row("all replicas behind", mine, "all_behind", "by hand", run.of("by_hand", names.SCRIPT), "≤ 1.2"),
        row("all replicas slow", mine, "all_slow"),
    )
    conditions = [
        [title, *(spread(run.of(f"{key} production {what}", mine)) for what in ("tps", "log_mb", "backlog"))]
        for key, title in faults.items()
    ]
    stops = [
        [
            load,
            str(len(leads)),
            *(f"{100 * sum(sign * lead > 0 for lead in leads) / len(leads):.1f}" for sign in (1, -1)),
        ]
        for load in ("light", "full")
        if (leads := run.of(f"lead {load}", names.SCRIPT))
    ]
    found = {
        ("no writes for (s)", "measured", "against", "ratio", "target", "forecast / outage"): outages,
        ("before the fault", "commits a second", "next primary's active log (MB)", "its backlog"): conditions,
        ("load", "stops of the source", "only replica 1 has the last write (%)", "only replica 2 (%)"): stops,
    }
    measured = {head: [cells for cells in rows if any(cells[1:3])] for head, rows in found.items()}
    return "\n\n".join(markdown(head, rows) for head, rows in measured.items() if rows)


def _row(
    title: str, mine: Sequence[float], against: str = "", its: Sequence[float] = (), target: str = ""
) -> list[str]:
    return [title, spread(mine), f"{against}: {spread(its)}" if its else "", _ratio(_of_medians(mine, its)), target]


def _of_medians(mine: Sequence[float], its: Sequence[float]) -> float | None:
    return statistics.median(mine) / statistics.median(its) if mine and its else None


def _with_targets(rows: Iterable[Sequence[str]]) -> str:
    return markdown(["", "measured", "against", "ratio", "target"], (cells for cells in rows if cells[1]))


def _load(cell: Cell) -> list[str]:
    return [f"`{cell.workload}`", cell.disk, str(cell.clients)]


def _total(run: Run, key: str, system: str) -> str:
    return f"{sum(run.of(key, system)):.0f}"


def busy(runs: Sequence[Run]) -> str:
    (run,) = runs
    systems = in_order(run.systems)
    titles = {"steps": "kinds and pairs of work", "errors": "errors of that work"}
    rows = [["minutes", *(number(sum(run.of("seconds", system)) / 60) for system in systems)]]
    keys = dict.fromkeys((*titles, *(key for key in run.samples if key != "seconds")))
    rows += [[titles.get(key, key), *(_total(run, key, system) for system in systems)] for key in keys]
    return markdown(["", *systems], rows)


def slow_primary(runs: Sequence[Run]) -> str:
    (run,) = runs
    systems = in_order(run.systems)
    titles = {
        "before": "transactions a second, before",
        "after": "a minute later",
        "ratio": "later / before",
        "named": "until `status` names the member (s)",
        "moved": "until another member is the primary (s)",
    }

    def cell(key: str, system: str) -> str:
        samples, rounds = run.of(key, system), len(run.of("ratio", system))
        return f"{spread(samples)} {f'in {len(samples)} of {rounds} rounds' if len(samples) < rounds else ''}".strip()

    rows = [[title, *(cell(key, system) for system in systems)] for key, title in titles.items()]
    keys = ("switchovers", "failovers", "kills")
    rows += [[f"{key} in all rounds", *(_total(run, key, system) for system in systems)] for key in keys]
    return markdown(["", *systems], rows)
