"""The samples of the benchmark, by part, and their file."""

from __future__ import annotations

import re
import statistics
from pathlib import Path
from typing import NamedTuple

import msgspec

Samples = dict[str, list[float]]  # of one system, by what was measured


class Run(msgspec.Struct, omit_defaults=True):
    """The results of one part. Ratios are only formed within a run.

    `samples`: by what was measured, then by system. `settings`: mysqld's variables, by system."""

    machine: str
    method: str
    samples: dict[str, dict[str, list[float]]] = {}
    settings: dict[str, dict[str, str]] = {}

    def add(self, system: str, samples: Samples) -> None:
        for key, values in samples.items():
            self.samples.setdefault(key, {}).setdefault(system, []).extend(round(value, 6) for value in values)

    def of(self, key: str, system: str) -> list[float]:
        return self.samples.get(key, {}).get(system, [])

    def paired_ratio(self, key: str, system: str, base: str) -> float | None:
        """Return the median of the ratios within a round, None without samples. Each round has one sample of each.

        The speed of a shared machine drifts, and two medians may come from different rounds."""
        pairs = zip(self.of(key, system), self.of(key, base), strict=False)
        ratios = [mine / its for mine, its in pairs if its]
        return statistics.median(ratios) if ratios else None

    def paired_difference(self, key: str, base: str, system: str) -> float | None:
        """Return the median of the differences between two keys within a fault, None without samples."""
        differences = [mine - its for mine, its in zip(self.of(key, system), self.of(base, system), strict=True)]
        return statistics.median(differences) if differences else None

    def ratio(self, key: str, system: str, base: str) -> float | None:
        """Return the ratio of the medians, None if one is missing."""
        above, below = self.of(key, system), self.of(key, base)
        return statistics.median(above) / statistics.median(below) if above and below else None

    @property
    def systems(self) -> list[str]:
        return list(dict.fromkeys(system for found in self.samples.values() for system in found))

    def without(self, systems: set[str]) -> Run:
        samples = {
            key: {name: values for name, values in found.items() if name not in systems}
            for key, found in self.samples.items()
        }
        settings = {name: found for name, found in self.settings.items() if name not in systems}
        return Run(self.machine, self.method, samples, settings)


Results = dict[str, Run]  # by part


class Cell(NamedTuple):
    """One load of the part `throughput`."""

    workload: str
    disk: str
    clients: int

    def key(self, figure: str) -> str:
        return f"{figure} {self.workload} {self.disk} {self.clients}"


def cells(run: Run) -> list[Cell]:
    """Return the loads that `run` has measured, in its order."""
    words = (key.split() for key in run.samples if key.startswith("tps "))
    return [Cell(workload, disk, int(clients)) for _, workload, disk, clients in words]


def load(path: Path) -> Results:
    """Raises msgspec.DecodeError if the file holds something else."""
    return msgspec.json.decode(path.read_bytes(), type=Results) if path.exists() else {}


def save(path: Path, results: Results) -> None:
    text = msgspec.json.format(msgspec.json.encode(results), indent=1).decode()
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(re.sub(r"\[\n[^\]]*\]", lambda found: "".join(found[0].split()), text) + "\n")  # a list is a line
