"""The whole suite in shards. CONTRIBUTING.md describes the targets of the Makefile that call this."""

from __future__ import annotations

import argparse
import collections
import json
import os
import sys

from tests.shards import results
from tests.shards.table import PROJECT, SHARDS


def show() -> int:
    """List the shards, each with its last result."""
    for shard in SHARDS:
        print(f"{shard.number:<3}{results.describe(shard, PROJECT):<46}{shard.title}")
    return 0


def numbers() -> int:
    """Print the shards' numbers as JSON, for the matrix of hosted CI."""
    print(json.dumps([shard.number for shard in SHARDS]))
    return 0


def machines() -> int:
    """Print the numbers of the shards with virtual machines."""
    print(*(shard.number for shard in SHARDS if shard.patterns[0].startswith("machines/")))
    return 0


def pending() -> int:
    """Print the numbers of the shards that have not passed on this code."""
    print(*(shard.number for shard in SHARDS if not results.has_passed_on_this_code(shard, PROJECT)))
    return 0


def run(number: int) -> int:
    """Run one shard."""
    from tests.shards import run as running

    (shard,) = (shard for shard in SHARDS if shard.number == number)
    result = running.run(shard, PROJECT, int(os.environ.get("WORKERS") or 0))
    print(*result.problems, f"shard {number}: {results.describe(shard, PROJECT)}", sep="\n")
    return 0 if result.has_passed else 1


def coverage() -> int:
    """Report the lines that the recorded runs did not execute."""
    from tests.shards import lines

    recorded = {shard: path for shard in SHARDS if (path := results.path_of(shard, PROJECT, "coverage")).exists()}
    if not recorded:
        print("no shard has run here yet: run `make shard N=1` or `make test-all` first", file=sys.stderr)
        return 1
    statements, missed = collections.Counter(), collections.Counter()
    for file, (all_statements, not_executed, where) in lines.missing(PROJECT, recorded.values()).items():
        for part in (lines.package_of(file), "all"):
            statements[part] += all_statements
            missed[part] += not_executed
        if not_executed:
            print(f"{file}: {where}")
    print(f"\n{'package':<24}{'statements':>11}{'missed':>8}{'executed':>10}")
    for part in sorted(+statements, key=lambda name: (name == "all", name)):
        print(f"{part:<24}{statements[part]:>11}{missed[part]:>8}{1 - missed[part] / statements[part]:>10.1%}")
    print(f"\nnot measured: {', '.join(lines.NOT_MEASURED)}")
    if doubtful := [str(shard.number) for shard in SHARDS if not results.has_passed_on_this_code(shard, PROJECT)]:
        print(f"warning: lines may be missing or shifted: shards {', '.join(doubtful)} have not passed on this code")
    return 0


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.shards", description=__doc__)
    commands = parser.add_subparsers(required=True)
    for command in (show, numbers, machines, pending, run, coverage):
        own = commands.add_parser(command.__name__, help=command.__doc__)
        own.set_defaults(command=command)
        if command is run:
            own.add_argument("number", type=int, choices=[shard.number for shard in SHARDS])
    arguments = vars(parser.parse_args())
    return arguments.pop("command")(**arguments)


if __name__ == "__main__":
    sys.exit(main())
