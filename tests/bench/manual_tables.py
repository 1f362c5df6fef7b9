"""The manual's tables: one for each question of a user, without targets or earlier releases."""

from __future__ import annotations

import itertools
import statistics
from collections.abc import Sequence

from tests.bench import names
from tests.bench.results import Cell, Run, cells
from tests.bench.tables import in_order, markdown, median_and_worst_ms, number, share_of_clients, sizes_of, spread
from tests.support.drivers.programs import DRIVERS


def _of(runs: Sequence[Run], key: str, system: str = names.RAFTCTL) -> list[float]:
    return [sample for run in runs for sample in run.of(key, system)]


def outages(runs: Sequence[Run]) -> str:
    faults = {"killed": "mysqld killed", "host_lost": "host frozen", "switchover": "planned switchover"}
    setups = (
        (names.RAFTCTL, names.RAFTCTL, ""),
        (names.OLD_KERNEL, names.OLD_KERNEL, ""),
        ("raftctl, at the VIP", names.WITH_VIP, f" {names.VIP}"),
        ("raftctl, through HAProxy", names.WITH_VIP, f" {names.HAPROXY}"),
        ("raftctl, large and busy", names.RAFTCTL, " production"),
        (names.ENGINE_GROUP, names.ENGINE_GROUP, ""),
        (names.GROUP_TUNED, names.GROUP_TUNED, ""),
        (names.GROUP, names.GROUP, ""),
    )
    rows = ([title, *(spread(_of(runs, fault + how, system)) for fault in faults)] for title, system, how in setups)
    return markdown(["no writes for (s)", *faults.values()], rows)


def comparison(runs: Sequence[Run], *, systems: Sequence[str], cases: Sequence[str]) -> str:
    """Return the READMEs' table. `systems` and `cases` are the titles of its columns and rows."""

    def of_all(fault: str) -> list[list[float]]:
        groups = (_of(runs, fault, system) for system in (names.GROUP_TUNED, names.GROUP))
        return [_of(runs, fault), _of(runs, f"{fault} production"), *groups]

    figures = (
        of_all("killed"),
        [_of(runs, "all_behind"), [], [], []],
        of_all("host_lost"),
        of_all("switchover"),
    )
    rows = (
        [case, *(number(statistics.median(samples)) if samples else "" for samples in row)]
        for case, row in zip(cases, figures, strict=True)
    )
    return markdown(["", *systems], rows)


def backlog(runs: Sequence[Run]) -> str:
    cases = (
        ("one replica, two minutes of slow updates", "one_behind", names.RAFTCTL),
        ("all replicas, about 6 s of slow updates", "all_slow", names.RAFTCTL),
        ("all replicas, 6,000 small transactions", "all_behind", names.RAFTCTL),
        ("the same, applied by hand", "by_hand", names.SCRIPT),
    )
    rows = (
        [title, spread(_of(runs, key, system)), spread(_of(runs, f"{key} forecast_ratio", system))]
        for title, key, system in cases
    )
    return markdown(["backlog", "no writes for (s)", "forecast / outage"], rows)


def footprint(runs: Sequence[Run]) -> str:
    titles = {
        "controller_cpu": "controller (% of a core)",
        "controller_mb": "controller (MB)",
        "watchdog_cpu": "watchdog (% of a core)",
        "watchdog_mb": "watchdog (MB more)",
        "status": "`raftctl status` (s)",
        "check": "`raftctl check` (s)",
    }
    systems = (names.RAFTCTL, names.ENGINE_GROUP)
    rows = ([title, *(spread(_of(runs, key, system)) for system in systems)] for key, title in titles.items())
    return markdown(["", "semi-sync", "group"], rows)


def backup_times(runs: Sequence[Run]) -> str:
    (run,) = runs
    titles = {
        "base_total": "base backup with its checks (s)",
        "base_by_hand": "base backup by hand, unchecked (s)",
        "restore_total": "whole restore (s)",
        "replay": "of this, the replay (s)",
        "replay_relaxed": "the replay by `mysqlbinlog` (s)",
    }
    for program, job in itertools.product(("raftctl", "restic"), ("base", "restore")):
        titles[f"{job}_{program}_mb"] = f"{program}'s memory in a {job.replace('base', 'backup')} (MB)"
    sizes = sizes_of(run)
    rows = ([title, *(spread(_of(runs, f"{key} {size}")) for size in sizes)] for key, title in titles.items())
    return markdown(["", *(f"{size} GB" for size in sizes)], rows)


def backup_costs(runs: Sequence[Run]) -> str:
    return _pairs(
        runs,
        ("16 clients, with the archive (transactions/s)", "tps on", "without", "tps off"),
        ("4 clients, during a verification (transactions/s)", "tps verification", "a base backup", "tps base"),
        ("a verification's room in `backup.work_dir` (MB)", "room verification", "a base backup", "room base"),
    )


def move(runs: Sequence[Run]) -> str:
    return _pairs(
        runs,
        ("`source add --copy` (s)", "seconds copy", "`mysqldump` piped into `mysql`", "seconds pipe"),
        ("its memory (MB)", "memory copy", "with 10 MB", "memory small"),
        ("`source cutover` (s)", "cutover copy", "with 10 MB", "cutover small"),
    )


def _pairs(runs: Sequence[Run], *figures: tuple[str, str, str, str]) -> str:
    rows = ([title, spread(_of(runs, key)), f"{other}: {spread(_of(runs, its))}"] for title, key, other, its in figures)
    return markdown(["", "measured", "against"], rows)


def drivers(runs: Sequence[Run]) -> str:
    """Return the errors of each driver, then the times and the worse kinds of error of all drivers."""
    (run,) = runs
    setups = {
        f"{engine}, {title}": (system, way)
        for engine, system in (("semi-sync", names.WITH_VIP), ("group", names.GROUP_WITH_VIP))
        for way, title in ((names.HAPROXY, "HAProxy"), (names.VIP, "VIP"))
    }

    def of(key: str, *drivers: str) -> list[list[float]]:
        return [
            [one for driver in drivers for one in run.of(f"{driver} {way} {key}", system)]
            for system, way in setups.values()
        ]

    errors = (
        [f"errors, {driver.title} (%)", *map(share_of_clients, of("errors", name))] for name, driver in DRIVERS.items()
    )
    times = {"pause": "no client commits for (ms)", "wait": "longest transaction (ms)"}
    counts = {
        "read_only": "error 1290",
        "refused": "connections refused",
        "in_doubt": "commits in doubt",
        "lost": "acknowledged rows lost",
    }
    rows = [[title, *map(median_and_worst_ms, of(key, *DRIVERS))] for key, title in times.items()]
    rows += [[title, *(f"{sum(found):.0f}" for found in of(key, *DRIVERS))] for key, title in counts.items()]
    return markdown(["", *setups], [*errors, *rows])


def _load(cell: Cell) -> str:
    return f"{cell.disk} disk, {cell.clients} client{'s' * (cell.clients > 1)}"


def throughput(runs: Sequence[Run]) -> str:
    (run,) = runs
    systems = in_order(run.systems)
    rows = ([_load(cell), *(spread(run.of(cell.key("tps"), system)) for system in systems)] for cell in cells(run))
    return markdown(["transactions a second", *systems], rows)


def ratios(runs: Sequence[Run]) -> str:
    (run,) = runs
    columns = {system: ("tps", system) for system in in_order(run.systems) if system != names.RAFTCTL}
    columns[f"p99 latency: {names.PLAIN}"] = ("p99", names.PLAIN)

    def ratio(cell: Cell, figure: str, system: str) -> str:
        found = run.paired_ratio(cell.key(figure), names.RAFTCTL, system)
        return "" if found is None else number(found)

    rows = ([_load(cell), *(ratio(cell, *column) for column in columns.values())] for cell in cells(run))
    return markdown(["raftctl, divided by", *columns], rows)


def zones(runs: Sequence[Run]) -> str:
    (run,) = runs
    systems = {names.ZONED: "raftctl", names.WITH_REGION: "with a region", names.PLAIN_ZONED: names.PLAIN}
    titles = {
        "zone_trip": "round trip between zones (ms)",
        "region_trip": "round trip to the region (ms)",
        "commit": "commit (ms)",
        "host_lost": "primary's host lost: no writes for (s)",
        "zone_lost": "primary's zone lost (s)",
        "leader_lost": "the same, with the Raft leader in it (s)",
        "other_zone_lost": "other data zone lost (s)",
    }
    rows = ([title, *(spread(run.of(key, system)) for system in systems)] for key, title in titles.items())
    return markdown(["", *systems.values()], rows)
