"""The medians as SVG bar charts."""

from __future__ import annotations

import math
import statistics
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from tests.bench import names
from tests.bench.results import Cell, Run, cells
from tests.bench.tables import in_order, number

WIDTH: Final = 860
ROW, BAR, LEFT = 16, 12, 250
PANEL_WIDTH, PANEL_HEIGHT, BAR_HEIGHT_MAX = WIDTH // 2, 210, 140


def _colour(system: str) -> str:
    if own := {names.RAFTCTL: "#1b7837", names.EACH_EVENT: "#cccccc"}.get(system):
        return own
    return "#7fbf7b" if system.startswith(names.RAFTCTL) else "#762a83" if "group" in system else "#888888"


def _text(x: float, y: float, text: str, anchor: str = "start", weight: str = "normal") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}" font-weight="{weight}">{text}</text>'


def _bar(x: float, y: float, width: float, height: float, system: str) -> str:
    return f'<rect x="{x:.0f}" y="{y:.0f}" width="{width:.0f}" height="{height:.0f}" fill="{_colour(system)}"/>'


def _svg(height: int, parts: Sequence[str]) -> str:
    size = f'width="{WIDTH}" height="{height}"'
    head = f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="12">'
    return "\n".join([head, f'<rect {size} fill="white"/>', *parts, "</svg>", ""])


def outages(runs: Sequence[Run], titles: Mapping[str, str]) -> str:
    """Return one bar for each median, on a logarithmic scale from 1 ms to 100 s."""
    samples = {key: found for run in runs for key, found in run.samples.items()}
    parts, y = [], 8
    for key in (key for key in titles if key in samples):
        parts.append(_text(8, y + BAR - 2, titles[key], weight="bold"))
        y += ROW
        for system in in_order(samples[key]):
            seconds = statistics.median(samples[key][system])
            length = (WIDTH - LEFT - 80) * (math.log10(max(seconds, 0.001)) + 3) / 5
            parts.append(_text(LEFT - 8, y + BAR - 2, system, "end"))
            parts.append(_bar(LEFT, y, length, BAR, system))
            parts.append(_text(LEFT + length + 6, y + BAR - 2, f"{number(seconds)} s"))
            y += ROW
        y += ROW // 2
    return _svg(y, parts)


def throughput(run: Run) -> str:
    """Return a panel for each workload and disk. Each has its own linear scale."""
    systems, panels, parts = in_order(run.systems), {}, []
    for cell in cells(run):
        panels.setdefault((cell.workload, cell.disk), []).append(cell)
    for place, system in enumerate(systems):
        parts += [_bar(20 + 160 * place, 10, BAR, BAR, system), _text(38 + 160 * place, 20, system)]
    for place, loads in enumerate(panels.values()):
        parts += _panel(run, systems, loads, PANEL_WIDTH * (place % 2) + 20, PANEL_HEIGHT * (place // 2) + 50)
    return _svg(PANEL_HEIGHT * math.ceil(len(panels) / 2) + 40, parts)


def _panel(run: Run, systems: Sequence[str], loads: Sequence[Cell], left: int, top: int) -> Iterator[str]:
    found = {(cell, system): run.of(cell.key("tps"), system) for cell in loads for system in systems}
    medians = {key: statistics.median(samples) for key, samples in found.items() if samples}
    base, group = top + BAR_HEIGHT_MAX + 24, (PANEL_WIDTH - 40) / len(loads)
    width = group / (len(systems) + 1)
    yield _text(left, top, f"{loads[0].workload}, {loads[0].disk} disk: transactions per second", weight="bold")
    for place, cell in enumerate(loads):
        label = "1 client" if cell.clients == 1 else f"{cell.clients} clients"
        yield _text(left + group * place + width * len(systems) / 2, base + ROW, label, "middle")
    for (cell, system), median in medians.items():
        x = left + group * loads.index(cell) + width * systems.index(system)
        height = BAR_HEIGHT_MAX * median / max(medians.values())
        yield _bar(x, base - height, width - 2, height, system)
        yield _text(x + width / 2 - 1, base - height - 3, number(median), "middle")
