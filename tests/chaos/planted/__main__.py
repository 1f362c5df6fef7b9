"""Plant rows and marks, draw commands and faults that accept no loss, and search for both.

Run `python -m tests.chaos.planted --minutes 30 --seed 7` as root. Exit codes: 1 if a promise is violated, 3 if only
the checker itself failed."""

from __future__ import annotations

import argparse
import dataclasses
import itertools
import json
import os
import random
import signal
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

from tests.chaos.planted.run import CHECKOUT, PROGRAM, Outcome, Plan, live
from tests.chaos.planted.steps import STEPS
from tests.chaos.run import tell


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog=PROGRAM, description=__doc__)
    parser.add_argument("--minutes", type=float, default=30.0, help="no step begins after this time")
    parser.add_argument("--seed", type=int, help="of the first cluster; the next ones count on from it [random]")
    parser.add_argument("--engine", choices=("semi-sync", "group"), default=Plan.engine)
    parser.add_argument("--lives", type=int, help="at most so many clusters")
    parser.add_argument("--steps", type=int, help="at most so many steps for each cluster")
    parser.add_argument("--only", default="", metavar="STEP,...", help="one cluster, with these steps")
    parser.add_argument("--checkout", type=Path, default=CHECKOUT, help="run the raftctl of this source tree")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a cluster setting")
    parser.add_argument("--list", action="store_true", help="print the kinds of step, or those that --seed draws")
    parser.add_argument("--directory", type=Path, help="a new one for result.json and logs [a temporary one]")
    return parser


def summary(outcomes: Sequence[Outcome]) -> str:
    def counted(counts: Counter[str]) -> str:
        return "; ".join(f"{name}: {count}" for name, count in sorted(counts.items()) if count)

    outlets = {name for one in outcomes for name, size in one.searched.items() if size}
    lines = [
        f"steps: {counted(Counter(name for one in outcomes for name in one.steps))}",
        f"effects: {counted(sum((one.effects for one in outcomes), Counter()))}",
        f"rows found: {counted(sum((one.rows for one in outcomes), Counter()))}",
        f"outlets searched: {len(outlets)}",
    ]
    for one in outcomes:
        if one.findings or one.error:
            lines += ["", one.replay, *(f"  {f.promise} after {f.step}: {f.text}" for f in one.findings)]
            lines += [f"  THE CHECKER FAILED: {one.error.splitlines()[-1]}"] if one.error else []
    return "\n".join([*lines, f"{len(outcomes)} clusters, {sum(len(one.findings) for one in outcomes)} findings"])


def main() -> int:
    parser = _parser()
    options = parser.parse_args()
    only = tuple(filter(None, options.only.split(",")))
    if unknown := set(only) - STEPS.keys():
        parser.error(f"{', '.join(sorted(unknown))} is no step; see --list")
    if not (options.checkout / "raftctl" / "__main__.py").exists():
        parser.error(f"{options.checkout} is no source tree of raftctl")
    first = random.randrange(10**6) if options.seed is None else options.seed
    plan = Plan(first, options.engine, options.checkout.resolve(), only, tuple(options.set), options.steps)
    if options.list:
        print(
            *(f"{name:18} {STEPS[name].__doc__}" for name in (STEPS if options.seed is None else plan.steps)), sep="\n"
        )
        return 0
    if os.geteuid() != 0:
        parser.error("network namespaces need root")
    directory = options.directory or Path(tempfile.mkdtemp(prefix="rc-chaos-planted-"))
    if directory.exists() and any(directory.iterdir()):
        parser.error(f"{directory} is not empty")
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # remove the cluster then, too
    tell(f"seed {first}, engine {plan.engine}, raftctl of {plan.checkout}, results in {directory}")
    until, outcomes = time.monotonic() + 60 * options.minutes, []
    for seed in itertools.islice(itertools.count(first), 1 if only else options.lives):
        outcomes.append(live(dataclasses.replace(plan, seed=seed), directory / str(seed), tell, until))
        results = [vars(one) | {"findings": list(map(vars, one.findings))} for one in outcomes]
        (directory / "result.json").write_text(json.dumps(results, indent=1))
        if time.monotonic() > until:
            break
    print(summary(outcomes))
    if any(one.findings for one in outcomes):
        return 1
    return 3 if any(one.error or not one.steps for one in outcomes[:-1] or outcomes) or outcomes[-1].error else 0


if __name__ == "__main__":
    sys.exit(main())
