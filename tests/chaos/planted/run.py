"""Live one cluster's life, and keep what explains its findings."""

from __future__ import annotations

import contextlib
import dataclasses
import random
import shutil
import time
import traceback
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Final

from raftctl.errors import MySQLError
from tests.chaos.planted import steps
from tests.chaos.planted.ledger import Finding
from tests.chaos.planted.life import PATIENCE_SECONDS, Life
from tests.chaos.planted.site import Application, Site, Stuck, a_site, in_background, soon

PROGRAM: Final = "python -m tests.chaos.planted"
CHECKOUT: Final = Path(__file__).resolve().parents[3]


@dataclasses.dataclass(frozen=True)
class Plan:
    """`only`: these steps in place of the drawn ones. With every third seed, one of the three hosts is a witness."""

    seed: int
    engine: str = "semi-sync"
    checkout: Path = CHECKOUT
    only: tuple[str, ...] = ()
    settings: tuple[str, ...] = ()
    steps_max: int | None = None

    @property
    def steps(self) -> list[str]:
        return (list(self.only) or steps.drawn(self.seed))[: self.steps_max]

    @property
    def has_witness(self) -> bool:
        return self.seed % 3 == 0

    @property
    def flags(self) -> list[str]:
        hosts = ["--nodes=2", "--witnesses=1"] if self.has_witness else []
        return [f"--engine={self.engine}", *hosts, *(f"--set={one}" for one in self.settings)]

    @property
    def replay(self) -> str:
        words = [f"--engine {self.engine} --seed {self.seed} --lives 1", *(f"--set {one}" for one in self.settings)]
        words += [f"--only {','.join(self.only)}"] if self.only else []
        words += [f"--checkout {self.checkout}"] if self.checkout != CHECKOUT else []
        return " ".join((PROGRAM, *words))


@dataclasses.dataclass
class Outcome:
    """`error`: the checker itself has failed. `rows`: how many of each kind were found in each kind of place.

    `searched`: the bytes of each outlet."""

    replay: str
    findings: list[Finding] = dataclasses.field(default_factory=list)
    error: str = ""
    steps: list[str] = dataclasses.field(default_factory=list)
    effects: Counter[str] = dataclasses.field(default_factory=Counter)
    rows: Counter[str] = dataclasses.field(default_factory=Counter)
    searched: dict[str, int] = dataclasses.field(default_factory=dict)


def live(plan: Plan, directory: Path, tell: Callable[[str], None], until: float = float("inf")) -> Outcome:
    """No step begins after `until`. `directory` gets the story, and after a finding the logs."""
    outcome = Outcome(plan.replay)
    directory.mkdir(parents=True)

    def say(text: str) -> None:
        with (directory / "story.txt").open("a") as story:
            print(time.strftime("%H:%M:%S"), text, file=story)
        tell(text)

    say(f"{plan.replay}: {' '.join(plan.flags)}")
    try:
        with a_site(plan.checkout, plan.flags) as site:
            life = Life(site, Application(site), say, effects=outcome.effects)
            try:
                _take_steps(plan, life, outcome, until)
            finally:
                rows = ((site.ledger.rows.get(marker), place) for marker, place in life.places.items())
                outcome.rows.update(f"{row.origin} {row.engine} in {place}" for row, place in rows if row)
                outcome.searched = site.marks.searched
                _keep_logs(site, directory)
    except Exception:  # noqa: BLE001 (it is reported, and the other lives still run)
        outcome.error = traceback.format_exc()
        say(outcome.error)
    if not outcome.findings and not outcome.error:
        shutil.rmtree(directory / "logs")
    return outcome


def _take_steps(plan: Plan, life: Life, outcome: Outcome, until: float) -> None:
    site, step = life.site, "the start"

    def report(findings: list[Finding]) -> None:
        for finding in findings:
            outcome.findings.append(dataclasses.replace(finding, step=step))
            life.say(f"FINDING {finding.promise}: {finding.text}")

    assert soon(lambda: [site.sql(site.status().get("primary") or "db1", steps.CREATE_TABLE)], PATIENCE_SECONDS)
    try:
        with in_background(life.application.run):
            life.settle()
            soon(lambda: (site.status().get("backup") or {}).get("last_backup"), PATIENCE_SECONDS)
            for number, name in enumerate(plan.steps, start=1):
                if time.monotonic() > until:
                    break
                site.ledger.step, life.draws = number, random.Random(f"{plan.seed}/{number}")
                life.say(f"{(step := f'step {number}, {name}')}; the primary is {life.primary}")
                try:
                    steps.STEPS[name](life)
                    outcome.steps.append(name)
                except MySQLError as error:  # a busy machine may cause a failover at any time
                    life.say(f"the step is cut short: {error}")
                    life.effects[f"{name} cut short"] += 1
                report(life.census())
                site.look()
                report(site.marks.take_findings())
    except Stuck as stuck:
        report([Finding("cluster-recovers", str(stuck)), *life.census(is_stuck=True)])
    site.look_closely()
    report(site.marks.take_findings())


def _keep_logs(site: Site, directory: Path) -> None:
    (logs := directory / "logs").mkdir()
    for log in site.directory.glob("*/log/*"):
        shutil.copy(log, logs / f"{log.parents[1].name}-{log.name}")
    files = (path for path in sorted(site.directory.glob("*/state/*/*")) if "backup" not in path.parts)
    (logs / "files.txt").write_text("".join(f"{path}\n" for path in files))
    for command in ("status --all", "history -n 0 -o wide"):
        with contextlib.suppress(Stuck):
            (logs / f"{command.split()[0]}.txt").write_text(site.program.run(*command.split())[1])
