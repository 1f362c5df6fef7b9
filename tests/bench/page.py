"""docs/performance.md and its plots, generated from docs/performance.json.

The page has a pair of comments for each block: `<!-- NAME -->` and `<!-- end -->`."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from tests.bench import names, plots, tables
from tests.bench.results import Results, Run, load, save

DOCS: Final = Path(__file__).resolve().parents[2] / "docs"
PAGE: Final = "performance.md"
SAMPLES: Final = "performance.json"
_BLOCK: Final = re.compile(r"<!-- ([\w-]+) -->\n.*?<!-- end -->", re.DOTALL)
_FAULTS: Final = {
    "killed": "mysqld killed",
    "frozen": "mysqld frozen",
    "host_lost": "host frozen",
    "isolated": "network partition",
}
_FAULT_PARTS: Final = ("killed", "frozen", "host-lost", "isolated")


class Block(NamedTuple):
    """`table` gets the runs of those `parts` that were measured. `has_source`: command and machine follow it."""

    parts: tuple[str, ...]
    table: Callable[[Sequence[Run]], str]
    has_source: bool = True


def _columns(*parts: str, corner: str = "", **columns: str) -> Block:
    return Block(parts, partial(tables.by_system, columns=columns, corner=corner))


def _figure(figure: str) -> Block:
    return Block(("throughput",), partial(tables.by_load, figure=figure), has_source=False)


BLOCKS: Final = {
    "against-plain": Block(("throughput",), tables.against_plain),
    "transactions-per-second": _figure("tps"),
    "p99-ms": _figure("p99"),
    "replica-lag-ms": _figure("lag"),
    "settings": Block(("throughput",), tables.settings, has_source=False),
    "group-commits": _columns(
        "group-commits", corner="commits per second", commits_1="1 client", commits_8="8", commits_64="64"
    ),
    "address": Block(("address",), tables.address),
    "address-errors": Block(("address",), tables.address_errors, has_source=False),
    "faults": _columns(*_FAULT_PARTS, corner="no writes for (s)", **_FAULTS),
    "switchover": _columns("switchover", switchover="no writes for (s)"),
    "modes": Block(("modes",), tables.modes),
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
    # `make bench` does not measure these. Each has its method in the file of samples.
    "compression": _columns(
        "compression", corner="transactions per second, slow disk", tps_1="1 client", tps_64="64 clients"
    ),
    "switchover-steps": _columns("steps", corner="planned switchover, 3 members", switchover="ms"),
    "failover-steps": _columns("steps", corner="mysqld of the primary killed, 9 members", killed="ms"),
}


def block(name: str, results: Results) -> str:
    """Return a table and its source, "" if nothing of it was measured."""
    parts, table, has_source = BLOCKS[name]
    runs = {part: results[part] for part in parts if part in results}
    text = table(list(runs.values())) if runs else ""
    methods: dict[str, dict[str, None]] = {}
    for run in runs.values() if text and has_source else ():
        methods.setdefault(run.machine, {})[run.method] = None
    return "\n\n".join([text, *(f"From {', '.join(found)}. {machine}." for machine, found in methods.items())])


def report(results: Results) -> str:
    """Return all tables of these parts, for a terminal."""
    return "".join(f"\n## {name}\n\n{text}\n" for name in BLOCKS if (text := block(name, results)))


def generated(page: str, results: Results) -> dict[str, str]:
    """Return the page with these results, and the plots, by the names of their files."""

    def filled(found: re.Match[str]) -> str:
        missing = f"Not measured yet: `make bench PART={BLOCKS[found[1]].parts[0]}`."
        return f"<!-- {found[1]} -->\n{block(found[1], results) or missing}\n<!-- end -->"

    outages = [results[part] for part in (*_FAULT_PARTS, "switchover") if part in results]
    return {
        PAGE: _BLOCK.sub(filled, page),
        "performance.svg": plots.outages(outages, _FAULTS | {"switchover": "planned switchover"}),
        "throughput.svg": plots.throughput(results["throughput"]),
    }


def publish(runs: Results, docs: Path = DOCS) -> None:
    """Replace these parts in the samples, the page and the plots. Tuning candidates are left out."""
    known = {part: run.without(set(run.systems) - set(names.ALL)) for part, run in runs.items()}
    results = load(docs / SAMPLES) | known
    files = generated((docs / PAGE).read_text(), results)
    save(docs / SAMPLES, results)
    for name, text in files.items():
        (docs / name).write_text(text)
