"""The results as a Markdown table and as a plot."""

from __future__ import annotations

import json
import math
import re
import statistics
from collections.abc import Sequence
from pathlib import Path
from typing import Final

Results = dict[str, dict[str, list[float]]]
TITLES: Final = {
    "killed": "mysqld of the primary killed: no writes for (s)",
    "frozen": "mysqld of the primary frozen (s)",
    "host_lost": "host of the primary frozen (s)",
    "isolated": "network partition isolates the primary (s)",
    "switchover": "planned switchover (s)",
    "outage": "all hosts lost power: from power-on to the first write (s)",
    "outage_after_start": "the part of this after the first mysqld has started (s)",
    "majority_lost": "two of three hosts lost: from the recovery command to the first write (s)",
    "returned": "crashed primary: from the start of its service until it replicates (s)",
    "own_start": "the part of this that mysqld needs to start (s)",
    "commits_1": "commits per second, 1 client",
    "commits_8": "commits per second, 8 clients",
    "commits_64": "commits per second, 64 clients",
    "latency_1": "mean time of a commit, 1 client (ms)",
    "latency_8": "the same, 8 clients (ms)",
    "latency_64": "the same, 64 clients (ms)",
    "managed_1": "commits with raftctl's processes running / paused, 1 client",
    "managed_8": "the same, 8 clients",
    "managed_64": "the same, 64 clients",
    "controller_cpu": "processor time of an idle controller (% of a core)",
    "controller_mb": "memory of a controller (MB)",
    "watchdog_cpu": "processor time of an idle watchdog (% of a core)",
    "watchdog_mb": "memory that a watchdog adds (MB)",
    "status": "`raftctl status` (s)",
    "check": "`raftctl check` (s)",
    "clusters": "status of 200 clusters of five members each (s)",
    "clusters_mb": "the memory that this adds to the command (MB)",
}
PLOTTED: Final = ("killed", "frozen", "host_lost", "isolated", "switchover")
PAGE: Final = Path("docs/performance.md")
PLOT: Final = Path("docs/performance.svg")
SAMPLES: Final = Path("docs/performance.json")
MACHINE: Final = "machine"  # in a file of samples, the key of the machine that they are from
BY_HAND: Final = "outage"  # without raftctl a person has to start the group again
COLOURS: Final = ("#1b7837", "#7fbf7b", "#762a83", "#af8dc3", "#888888", "#bbbbbb", "#4d9221", "#a1d76a", "#b8e186")
ROW, BAR, LEFT, WIDTH = 16, 12, 250, 860


def load(path: Path) -> tuple[Results, str | None]:
    """Return the samples in a file, and the machine that they are from, if the file says."""
    results = json.loads(path.read_text()) if path.exists() else {}
    return results, results.pop(MACHINE, None)


def save(path: Path, results: Results, machine: str | None) -> None:
    path.parent.mkdir(exist_ok=True)
    path.write_text(json.dumps(({MACHINE: machine} if machine else {}) | results, indent=1) + "\n")


def report(results: Results, systems: Sequence[str], machine: str | None) -> str:
    """Return the table, below the machine that it is from."""
    return f"Machine: {machine or 'CPU, disk and kernel were not recorded'}.\n\n{table(results, systems)}"


def table(results: Results, systems: Sequence[str]) -> str:
    """Return medians with the smallest and the largest sample."""
    lines = ["| | " + " | ".join(systems) + " |", "|---" * (len(systems) + 1) + "|"]
    for key, title in TITLES.items():
        if found := results.get(key):
            cells = (_cell(found.get(name)) or _nothing(key, name) for name in systems)
            lines.append(f"| {title} | " + " | ".join(cells) + " |")
    return "\n".join(lines)


def _nothing(key: str, system: str) -> str:
    return "by hand" if key == BY_HAND and not system.startswith("raftctl") else ""


def _cell(samples: list[float] | None) -> str:
    if not samples:
        return ""
    median, low, high = (_number(value) for value in (statistics.median(samples), min(samples), max(samples)))
    return f"**{median}** ({low} to {high})" if len(samples) > 1 else f"**{median}**"


def _number(value: float) -> str:
    digits = 0 if value >= 100 else max(0, 1 - math.floor(math.log10(value))) if value > 0.001 else 3
    return f"{value:.{digits}f}"


def plot(results: Results, systems: Sequence[str]) -> str:
    """Return an SVG with one bar for each median, on a logarithmic scale from 1 ms to 100 s."""
    parts, y = [], 24
    for key in PLOTTED:
        found = results.get(key, {})
        parts.append(f'<text x="8" y="{y + BAR - 2}" font-weight="bold">{TITLES[key].partition(" (s)")[0]}</text>')
        y += ROW
        for name, colour in zip(systems, COLOURS, strict=False):
            if name not in found:
                continue
            seconds = statistics.median(found[name])
            length = (WIDTH - LEFT - 80) * (math.log10(max(seconds, 0.001)) + 3) / 5
            parts.append(f'<text x="{LEFT - 8}" y="{y + BAR - 2}" text-anchor="end">{name}</text>')
            parts.append(f'<rect x="{LEFT}" y="{y}" width="{length:.0f}" height="{BAR}" fill="{colour}"/>')
            parts.append(f'<text x="{LEFT + length + 6:.0f}" y="{y + BAR - 2}">{_number(seconds)} s</text>')
            y += ROW
        y += ROW // 2
    head = (
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{y}" font-family="sans-serif" font-size="12">'
    )
    return "\n".join([head, f'<rect width="{WIDTH}" height="{y}" fill="white"/>', *parts, "</svg>", ""])


def write(results: Results, systems: Sequence[str], machine: str | None) -> None:
    """Replace the table in the page, and the plot and the samples beside it."""
    page = PAGE.read_text()
    block = f"<!-- results -->\n{report(results, systems, machine)}\n<!-- end -->"
    PAGE.write_text(re.sub(r"<!-- results -->.*<!-- end -->", lambda _: block, page, flags=re.DOTALL))
    PLOT.write_text(plot(results, systems))
    save(SAMPLES, results, machine)
