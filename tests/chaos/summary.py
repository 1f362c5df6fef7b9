"""The result of a run, for programs and for people."""

from __future__ import annotations

from pathlib import Path

import msgspec

from tests.chaos import checker
from tests.chaos.claims import Judged


class Result(msgspec.Struct):
    """`violations` is empty after a clean run.

    `faults` are counted by kind, `decisions` by kind of history entry, `tried` and `effects` by habit.
    `sightings`: how often a member's rows were checked in the course of the run.
    `power`: the cuts of hosts, how their relay logs were torn, and the received transactions that these lost.
    `vip`: what was acknowledged at the VIP, and how often its checks were made.
    `backups`: what the repository has, and what the restores have compared.
    `behind`: the backlogs, and the power cuts in their catch-ups. `copies`: each CLONE, with its reason.
    `witness`: how often one stood in, and how many recoveries used its log.
    `excerpt`: the story around the first violation."""

    command: str
    violations: list[str]
    counts: checker.Counts
    faults: dict[str, int]
    decisions: dict[str, int]
    rounds: int
    minutes: float
    longest_gap: float
    tried: dict[str, int]
    effects: dict[str, int]
    claims: Judged
    sightings: int
    last_status: str
    excerpt: list[str]
    power: dict[str, int] = {}
    vip: dict[str, int] = {}
    backups: dict[str, int] = {}
    behind: dict[str, int] = {}
    copies: list[str] = []
    witness: dict[str, int] = {}


def summary(result: Result, directory: Path) -> str:
    """Return a summary for people."""
    c, judged = result.counts, result.claims
    lines = [
        f"{result.rounds} rounds in {result.minutes} minutes, longest pause of all clients {result.longest_gap} s",
        (
            f"acknowledged {c.acknowledged}, refused {c.failed}, unsure {c.unknown} ({c.surprising} of them present),"
            f" totals read {c.reads}"
        ),
        (
            f"{c.unpromised} more were acknowledged while somebody had changed what an acknowledgement rests on,"
            f" {c.forgiven} of them are gone"
        ),
        "faults: " + ", ".join(f"{kind} {n}" for kind, n in result.faults.items()),
        "power: " + (", ".join(f"{kind} {n}" for kind, n in result.power.items()) or "no data were dropped"),
        "replicas behind: " + (", ".join(f"{what} {n}" for what, n in result.behind.items()) or "none"),
        "VIP: " + (", ".join(f"{what} {n}" for what, n in result.vip.items()) or "none"),
        "backups: " + (", ".join(f"{what} {n}" for what, n in result.backups.items()) or "none"),
        "DBA, with effect: " + (", ".join(_effect(result, habit) for habit in result.effects) or "none"),
        (
            f"claims judged in {judged.trials} trials ({judged.disturbed} disturbed): a failure is tolerated"
            f" {judged.tolerated}, nothing is at risk {judged.nothing_at_risk},"
            f" the cluster waits for its primary {judged.waited};"
            f" members read on the way {result.sightings}"
        ),
        (
            f"zone claims tried: can_be_lost {judged.zones} ({judged.fresh_zones} as soon as it turned true);"
            f" zones lost without that claim {judged.unclaimed_zones}"
        ),
        (
            f"disks destroyed in a blackout {judged.destroyed}: acknowledged writes were lost {judged.lost_writes},"
            f" writes did not resume {judged.stayed_closed}"
        ),
        ", ".join(f"{what} {n}" for what, n in result.witness.items()) or "no witness",
        "decisions: " + ", ".join(f"{kind} {n}" for kind, n in result.decisions.items()),
        f"full copies (CLONE) begun: {len(result.copies)}",
        *(f"  {copy}" for copy in result.copies),
        f"lost {c.lost}, duplicates {c.duplicates}, violations {len(result.violations)}",
    ]
    if result.violations:
        lines += [f"VIOLATION {text}" for text in result.violations[:20]]
        lines += ["", *result.excerpt, "", f"last status: {result.last_status}"]
        lines += [
            f"in {directory}: story.txt, timeline.txt (with the logs), last.json, logs/"
            + (", backups/ (the repository and its password), backups.json, final.json" if result.backups else ""),
            f"again: {result.command}",
        ]
    return "\n".join(lines)


def _effect(result: Result, habit: str) -> str:
    return f"{habit} {result.effects[habit]}" + (f" of {result.tried[habit]}" if habit in result.tried else "")
