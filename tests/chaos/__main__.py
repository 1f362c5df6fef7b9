"""Cause random faults for a while, and prove that no acknowledged write is lost.

Run `python -m tests.chaos --minutes 10 --seed 7` as root. It creates its own network namespaces and removes them."""

from __future__ import annotations

import argparse
import random
import shutil
import sys
import tempfile
from pathlib import Path

from tests.bench.choices import SHAPES
from tests.chaos.run import Plan, Run, tell
from tests.chaos.schedule import DESTRUCTIONS, Habit, Kind
from tests.chaos.summary import summary


def habits(text: str) -> tuple[Habit, ...]:
    if text in ("all", "none"):
        return tuple(Habit) if text == "all" else ()
    try:
        return tuple(Habit(name) for name in text.split(","))
    except ValueError as error:
        raise argparse.ArgumentTypeError(f"{error}; choose from {', '.join(Habit)}, or say all or none") from None


def destructions(text: str) -> tuple[Kind, ...]:
    if not set(names := text.split(",")) <= set(DESTRUCTIONS):
        raise argparse.ArgumentTypeError(f"choose from {', '.join(DESTRUCTIONS)}")
    return tuple(map(Kind, names))


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.chaos", description=__doc__)
    parser.add_argument("--minutes", type=float, default=5.0)
    parser.add_argument("--seed", type=int, help="what the nemesis and the clients do depends on it [random]")
    parser.add_argument("--nodes", type=int, default=3, help="members with a MySQL server")
    parser.add_argument("--witnesses", type=int, default=0)
    parser.add_argument(
        "--zones",
        type=lambda text: tuple(text.split(",")),
        default=(),
        metavar="A,B...",
        help="of each member, witnesses last. Implies --power-cuts; with semi-sync, durability defaults to zone",
    )
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a cluster setting")
    parser.add_argument(
        "--dba", type=habits, default="all", metavar="HABIT,...", help=f"none, or some of: {', '.join(Habit)} [all]"
    )
    parser.add_argument("--vip", action="store_true", help="adds clients at a VIP, and controllers that stay dead")
    parser.add_argument("--backups", action="store_true", help="adds backups, their faults, and restores at the end")
    parser.add_argument("--shape", choices=SHAPES, default="empty", help="production: large, busy, with lag [empty]")
    disks = parser.add_mutually_exclusive_group()
    disks.add_argument("--no-disks", action="store_true", help="where no file system on a loop device can be mounted")
    disks.add_argument("--power-cuts", action="store_true", help="hosts lose what they have not synced; adds blackouts")
    promise = parser.add_mutually_exclusive_group()
    promise.add_argument("--keep-disks", action="store_true", help="no blackout destroys a disk")
    promise.add_argument(
        "--only",
        type=destructions,
        default=(),
        metavar="KIND,...",
        help=f"no faults but some of: {', '.join(DESTRUCTIONS)}",
    )
    parser.add_argument("--directory", type=Path, help="an empty or new one for the journals; kept [a temporary one]")
    options = parser.parse_args()
    if options.zones and len(options.zones) != options.nodes + options.witnesses:
        parser.error("--zones needs one zone for each member, as in --nodes 4 --witnesses 1 --zones a,a,b,b,c")
    if options.zones and not any(setting.startswith(("durability=", "engine=group")) for setting in options.set):
        options.set.append("durability=zone")
    plan = Plan(
        seed=random.randrange(10**6) if options.seed is None else options.seed,
        minutes=options.minutes,
        nodes=options.nodes,
        witnesses=options.witnesses,
        settings=tuple(options.set),
        disks=not options.no_disks,
        power_cuts=options.power_cuts or (bool(options.zones) and not options.no_disks),
        keep_disks=options.keep_disks,
        only=options.only,
        zones=options.zones,
        habits=options.dba,
        vip=options.vip,
        backups=options.backups,
        production=options.shape == "production",
    )
    if plan.only and not plan.destroys:
        parser.error("--only needs --power-cuts, the default engine and durability, and a witness or a spare replica")
    if unfit := [kind for kind in plan.only if kind not in plan.moments]:
        parser.error(f"this layout cannot have {', '.join(unfit)}; choose from {', '.join(plan.moments)}")
    directory = options.directory or Path(tempfile.mkdtemp(prefix="rc-chaos-"))
    directory.mkdir(parents=True, exist_ok=True)
    if any(directory.glob("*.jsonl")):
        parser.error(f"{directory} has the journals of another run; choose an empty directory")
    tell(f"{plan.command}, in {directory}")
    result = Run(plan, directory, tell).run()
    print(summary(result, directory))
    if not result.violations and options.directory is None:
        shutil.rmtree(directory)
    return 1 if result.violations else 0


if __name__ == "__main__":
    sys.exit(main())
