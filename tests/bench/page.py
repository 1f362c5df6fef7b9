"""The figures in the manual and the READMEs, generated from the samples of one run, and of those in `APART`.

A page has a pair of comments for each table: `<!-- NAME -->` and `<!-- end -->`."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from tests.bench import manual_tables, names, plots, tables
from tests.bench.choices import CASES, DISKS, WAYS, Choices
from tests.bench.results import Cell, Results, Run, load, save
from tests.support.drivers.programs import DRIVERS

ROOT: Final = Path(__file__).resolve().parents[2]
_FOLDER: Final = "docs/understand"
PAGE: Final = f"{_FOLDER}/performance.md"
SAMPLES: Final = f"{_FOLDER}/performance.json"
PAGES: Final = (PAGE, "README.md", "README.zh-CN.md")

# What `--docs` measures. It is small, so that all figures can be renewed together.
_ENGINES: Final = (names.RAFTCTL, names.ENGINE_GROUP)
COMPARED: Final = (*_ENGINES, names.GROUP_TUNED, names.GROUP)
PUBLISHED: Final = {
    "idle": _ENGINES,
    "commands": _ENGINES,
    "switchover": COMPARED,
    "killed": (*COMPARED, names.OLD_KERNEL),
    "host-lost": COMPARED,
    "address": (names.WITH_VIP,),
    "production": (names.RAFTCTL, names.SCRIPT),
}
CHOICES: Final = Choices(
    rounds=2,
    faults=3,
    idle_seconds=10,
    dead_seconds=15,
    cases=tuple(case for case in CASES if case != "last-write"),
)
# These parts take long, so each has its own run, file and table. It needs these samples, by system.
APART: Final = {
    "throughput": dict.fromkeys(
        (names.RAFTCTL, names.FROM_MEMORY, names.PLAIN, names.EACH_EVENT),
        tuple(Cell("oltp_write_only", disk, 16).key("tps") for disk in DISKS),
    ),
    "flusher": {names.RAFTCTL: ("killed", "catch-up flusher"), names.WITHOUT_FLUSHER: ("killed",)},
    "drivers": dict.fromkeys(
        (names.WITH_VIP, names.GROUP_WITH_VIP), tuple(f"{driver} {way} lost" for driver in DRIVERS for way in WAYS)
    ),
    "backups": {names.RAFTCTL: ("plan", "tps on", "tps off")},
    "verification": {names.RAFTCTL: ("tps base", "tps verification")},
    "comparisons": {names.RAFTCTL: ("found", "tps with", "seconds percona", "memory tables")},
    "source": {names.RAFTCTL: ("killed with", "killed without", "seconds copy", "seconds pipe")},
    "replica-loss": dict.fromkeys((names.TWO, names.TWO_AVAILABLE), ("killed", "host_lost", "replica_killed")),
    "witness": {
        names.TWO: ("recovery", "catch-up"),
        names.TWO_AVAILABLE: ("needless stand-ins",),
        names.TWO_EARLIER: ("witness_mb",),
    },
    "slow-primary": dict.fromkeys(_ENGINES, ("ratio",)),
    "zones": {
        names.PLAIN_ZONED: ("commit",),
        names.ZONED: ("zone_lost",),
        names.WITH_REGION: ("host_lost", "leader_ms 30"),
    },
}

_BLOCK: Final = re.compile(r"<!-- ([\w-]+) -->\n.*?<!-- end -->", re.DOTALL)
_OUTAGES: Final = {
    "killed": "mysqld killed",
    "frozen": "mysqld frozen",
    "host_lost": "host frozen",
    "isolated": "network partition",
    "switchover": "planned switchover",
}
_OUTAGE_PARTS: Final = ("killed", "frozen", "host-lost", "isolated", "switchover")


class Block(NamedTuple):
    """`table` gets the runs of those `parts` that were measured."""

    parts: tuple[str, ...]
    table: Callable[[Sequence[Run]], str]


def _columns(*parts: str, corner: str = "", **columns: str) -> Block:
    return Block(parts, partial(tables.by_system, columns=columns, corner=corner))


def _figure(figure: str) -> Block:
    return Block(("throughput",), partial(tables.by_load, figure=figure))


BLOCKS: Final = {
    "ratios": Block(("throughput",), tables.ratios),
    "transactions-per-second": _figure("tps"),
    "p99-ms": _figure("p99"),
    "replica-lag-ms": _figure("lag"),
    "settings": Block(("throughput",), tables.settings),
    "group-commits": _columns(
        "group-commits", corner="commits per second", commits_1="1 client", commits_8="8", commits_64="64"
    ),
    "address": Block(("address",), tables.address),
    "address-errors": Block(("address",), tables.address_errors),
    "drivers": Block(("drivers",), tables.drivers),
    "bare-switchover": Block(("bare-switchover",), tables.bare_switchover),
    "new-login": Block(("new-login",), tables.new_login),
    "outages": _columns(*_OUTAGE_PARTS, corner="no writes for (s)", **_OUTAGES),
    "production": Block(("production",), tables.production),
    "busy": Block(("busy",), tables.busy),
    "slow-primary": Block(("slow-primary",), tables.slow_primary),
    "flusher": Block(("flusher",), tables.flusher),
    "aged": Block(("aged",), tables.aged),
    "recovery": _columns(
        "outage",
        "majority-lost",
        "returned",
        corner="seconds",
        outage="blackout",
        outage_after_start="of this, after a mysqld is up",
        majority_lost="majority lost",
        returned="old primary returns",
        own_start="of this, mysqld's start",
    ),
    "idle": _columns(
        "idle",
        controller_cpu="controller (% of a core)",
        controller_mb="controller (MB)",
        watchdog_cpu="watchdog (% of a core)",
        watchdog_mb="watchdog (MB more)",
    ),
    "commands": _columns(
        "commands",
        "clusters",
        status="`status` (s)",
        check="`check` (s)",
        clusters="`status` of 200 clusters (s)",
        clusters_mb="the memory that this adds (MB)",
    ),
    "package": Block(("package",), tables.package),
    "replica-loss": Block(("replica-loss",), tables.replica_loss),
    "policies": Block(("replica-loss",), tables.policies),
    "witness": Block(("witness",), tables.witness),
    "purge": Block(("purge",), tables.purge),
    "zones": Block(("zones",), tables.zones),
    "backups": Block(("backups",), tables.backups),
    "verification": Block(("verification",), tables.verification),
    "comparisons": Block(("comparisons",), tables.comparisons),
    "outside-source": Block(("source",), tables.outside_source),
}
_OF_FAILOVERS: Final = ("killed", "host-lost", "switchover", "address", "production")
_IN_ENGLISH: Final = partial(
    manual_tables.comparison,
    systems=("raftctl", "raftctl, large and busy", "Group Replication, tuned", "Group Replication, default"),
    cases=(
        "primary's mysqld killed",
        "killed, all replicas 6,000 transactions behind",
        "primary's host frozen",
        "planned switchover",
    ),
)
_IN_CHINESE: Final = partial(
    manual_tables.comparison,
    systems=("raftctl", "大库且有负载的 raftctl", "调优的组复制", "默认的组复制"),
    cases=(
        "主库的 mysqld 被杀",
        "被杀且所有从库落后 6000 个事务",
        "主库的服务器卡死",
        "计划内切换",
    ),
)
IN_MANUAL: Final = {
    "comparison": Block(_OF_FAILOVERS, _IN_ENGLISH),
    "comparison-zh": Block(_OF_FAILOVERS, _IN_CHINESE),
    "outages": Block(_OF_FAILOVERS, manual_tables.outages),
    "backlog": Block(("production",), manual_tables.backlog),
    "drivers": Block(("drivers",), manual_tables.drivers),
    "slow-primary": BLOCKS["slow-primary"],
    "replica-loss": Block(("replica-loss",), lambda runs: tables.without(tables.policies(runs), "target")),
    "witness": Block(("witness",), lambda runs: tables.without(tables.witness(runs), "target")),
    "throughput": Block(("throughput",), manual_tables.throughput),
    "ratios": Block(("throughput",), manual_tables.ratios),
    "flusher": BLOCKS["flusher"],
    "footprint": Block(("idle", "commands"), manual_tables.footprint),
    "zones": Block(("zones",), manual_tables.zones),
    "backup-times": Block(("backups",), manual_tables.backup_times),
    "backup-costs": Block(("backups", "verification"), manual_tables.backup_costs),
    "comparisons": Block(("comparisons",), lambda runs: tables.without(tables.comparisons(runs), "target")),
    "move": Block(("source",), manual_tables.move),
}


def block(name: str, results: Results, blocks: Mapping[str, Block] = BLOCKS) -> str:
    """Return a table, "" if nothing of it was measured."""
    parts, table = blocks[name]
    runs = [results[part] for part in parts if part in results]
    return table(runs) if runs else ""


def sources(results: Results) -> list[str]:
    """Return each command that measured these parts, with its machine."""
    return list(dict.fromkeys(f"{run.method}. {run.machine}." for run in results.values()))


def _sources_by_machine(results: Results) -> str:
    commands: dict[str, list[str]] = {}
    for machine, method in dict.fromkeys((run.machine, run.method) for run in results.values()):
        commands.setdefault(machine, []).append(f"- {method}")
    return "\n\n".join("\n".join([f"{machine}:", "", *lines]) for machine, lines in commands.items())


def report(results: Results) -> str:
    """Return all tables of these parts, for a terminal."""
    found = [f"## {name}\n\n{text}" for name in BLOCKS if (text := block(name, results))]
    return "\n\n".join(["", *found, *sources(results)])


def generated(results: Results, root: Path = ROOT) -> dict[str, str]:
    """Return the pages with these results, and the plots, by their paths below `root`."""
    every = results | {part: run for name in APART for part, run in load(_samples_of(name, root)).items()}
    texts = {name: block(name, every, IN_MANUAL) for name in IN_MANUAL}
    texts["source"] = _sources_by_machine(every)

    def filled(found: re.Match[str]) -> str:
        return f"<!-- {found[1]} -->\n{texts[found[1]]}\n<!-- end -->"

    outages = [results[part] for part in _OUTAGE_PARTS if part in results]
    files = {name: _BLOCK.sub(filled, (root / name).read_text()) for name in PAGES}
    if "throughput" in every:
        files[f"{_FOLDER}/throughput.svg"] = plots.throughput(every["throughput"])
    return files | {f"{_FOLDER}/performance.svg": plots.outages(outages, _OUTAGES)}


def _samples_of(part: str, root: Path) -> Path:
    return root / _FOLDER / f"performance-{part}.json"


def publish_apart(part: str, stored: Results, root: Path = ROOT) -> None:
    """Replace samples and table of a part in `APART`. Raises SystemExit, before any change, if it lacks some."""
    run = stored.get(part)
    if run is None or not all(run.of(key, system) for system, keys in APART[part].items() for key in keys):
        raise SystemExit(f"the docs are unchanged, because the part {part} lacks samples: measure the rest with --add")
    save(_samples_of(part, root), {part: run.without(set(run.systems) - set(APART[part]))})
    for name, text in generated(load(root / SAMPLES), root).items():
        (root / name).write_text(text)


def publish(stored: Results, root: Path = ROOT) -> None:
    """Replace all published samples, tables and plots. Other parts and systems are left out.

    Raises SystemExit, before any change, unless one command has measured everything on one machine."""
    results = {
        part: stored[part].without(set(stored[part].systems) - set(systems))
        for part, systems in PUBLISHED.items()
        if part in stored
    }
    missing = [
        part for part, systems in PUBLISHED.items() if part not in results or set(systems) - set(results[part].systems)
    ]
    if missing:
        raise SystemExit(f"the docs are unchanged, because these parts lack samples: {', '.join(missing)}")
    if len(found := sources(results)) > 1:
        raise SystemExit("\n".join(["the docs are unchanged, because the samples are from different runs:", *found]))
    files = generated(results, root)
    save(root / SAMPLES, results)
    for name, text in files.items():
        (root / name).write_text(text)
