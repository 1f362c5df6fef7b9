"""How long the dry run of a move takes with many tables: `python -m tests.bench.definitions`.

It is measured against `mysqldump --no-data` piped into the primary of the same cluster. The dry run includes all its
other checks. The two take turns in each round. The exit code is 1 if the medians miss the target."""

from __future__ import annotations

import argparse
import statistics
import subprocess
import sys
import time
from shlex import join
from typing import Final

from raftctl.sandbox.distribution import find_or_fetch
from raftctl.sandbox.layout import Shape
from tests.bench import machine
from tests.bench.choices import in_turn
from tests.bench.sandboxes import place, planned
from tests.support.outside_source import OutsideSource, outside_source
from tests.support.stage import Stage, stage_of

TARGET: Final = 2.0
GIVE_UP_SECONDS: Final = 3600
_COLUMNS: Final = "id INT PRIMARY KEY, k INT NOT NULL, c VARCHAR(120), at TIMESTAMP DEFAULT CURRENT_TIMESTAMP, KEY (k)"


def rehearse(stage: Stage, source: OutsideSource) -> None:
    options = "--defaults-file", str(source.defaults_file), "--copy", "many", "--dry-run"
    done = stage.raftctl("source", "add", "old", *options, timeout=GIVE_UP_SECONDS)
    assert (done.returncode, "not rehearsed" in done.stderr) == (0, False), done.stderr


def dump_and_load(stage: Stage, source: OutsideSource) -> None:
    *loader, mysql = find_or_fetch().client_argv
    dump = [*loader, f"{mysql}dump", f"--defaults-file={source.defaults_file}", "--no-data", "--single-transaction"]
    socket = place(stage.sandbox, stage.healthy_primary()).socket
    load = [*loader, mysql, "--no-defaults", "--user=root", f"--socket={socket}"]
    pipe = f"{join(dump)} --set-gtid-purged=OFF -B many | {join(load)}"
    subprocess.run(["bash", "-o", "pipefail", "-c", pipe], check=True, timeout=GIVE_UP_SECONDS)


def measure(tables: int, rounds: int) -> dict[str, float]:
    """Each sample gets a new cluster."""
    cases = {"dry run": rehearse, "mysqldump": dump_and_load}
    seconds: dict[str, list[float]] = {name: [] for name in cases}
    with outside_source() as source:
        source.sql("CREATE DATABASE many", *(f"CREATE TABLE many.t{number} ({_COLUMNS})" for number in range(tables)))
        for number in range(rounds):
            for name in in_turn(list(cases), number):
                with planned(Shape(3)) as sandbox:
                    stage = stage_of(sandbox)
                    stage.healthy_primary()
                    began = time.monotonic()
                    cases[name](stage, source)
                    seconds[name].append(time.monotonic() - began)
                print(f"{name}: {seconds[name][-1]:.1f} s", flush=True)
    return {name: statistics.median(found) for name, found in seconds.items()}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tables", type=int, default=10_000)
    parser.add_argument("--rounds", type=int, default=3)
    chosen = parser.parse_args()
    print(machine.describe())
    rehearsed, loaded = measure(chosen.tables, chosen.rounds).values()
    ratio = rehearsed / loaded
    print(f"dry run / mysqldump: {ratio:.2f} (target {TARGET:g}): {'met' if ratio <= TARGET else 'MISSED'}")
    sys.exit(ratio > TARGET)


if __name__ == "__main__":
    main()
