"""What raftctl costs, and how long clients cannot write: `make bench`.

docs/understand/performance.md has the method."""

from __future__ import annotations

import argparse
import dataclasses
import os
import re
import shlex
import shutil
import tempfile
from collections.abc import Sequence
from pathlib import Path

import msgspec
import pytest

from raftctl import __version__
from raftctl.sandbox.distribution import find_or_fetch
from tests.bench import comparisons, machine, names, page, parts, results
from tests.bench.choices import BACKUP_STEPS, CASES, DISKS, SHAPES, WAYS, WORKLOADS, Choices
from tests.bench.results import Results, Run
from tests.support.drivers.programs import DRIVERS, built
from tests.support.faults.delay import TUN
from tests.support.heavy_work import KINDS
from tests.support.programs.haproxy import haproxy_command


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m tests.bench", description=__doc__)
    add, default = parser.add_argument, Choices()
    several = {"action": "extend", "nargs": "+"}
    add("--part", **several, choices=parts.PARTS, metavar="PART", help=f"only these of: {', '.join(parts.PARTS)}")
    add("--system", **several, choices=names.ALL, metavar="NAME", help=f"only these of: {'; '.join(names.ALL)}")
    add("--rounds", type=_count, help=f"default: {default.rounds}. With 0, show the results of --json")
    add("--faults", type=_positive, help=f"of each kind, in a round; default: {default.faults}")
    add("--idle-seconds", type=_positive, help=f"to watch an idle cluster; default: {default.idle_seconds}")
    add("--dead-seconds", type=_positive, help=f"without controllers, in `address`; default: {default.dead_seconds}")
    add("--json", type=Path, default=Path("build/bench.json"), help="the measured parts replace those in this file")
    add("--add", action="store_true", help="add the samples to those in --json instead")
    add("--docs", action="store_true", help="default to the short run that the docs show, and rewrite their figures")
    add = parser.add_argument_group("the part throughput").add_argument
    add("--workload", **several, dest="workloads", choices=WORKLOADS)
    add("--clients", **several, type=_positive, help=f"default: {' '.join(map(str, default.clients))}")
    add("--disk", **several, dest="disks", choices=DISKS)
    add("--seconds", type=_positive, help=f"of each sample, also in `zones`; default: {default.seconds}")
    add("--turns", type=_positive, help=f"of each system, in a round; default: {default.turns}")
    add(
        "--candidate",
        action="append",
        nargs="+",
        default=[],
        type=_option,
        metavar="OPTION=VALUE",
        help="one more system: raftctl with these options of mysqld, or with acknowledge_from=memory. May be repeated",
    )
    add = parser.add_argument_group("the part backups").add_argument
    add("--steps", **several, choices=BACKUP_STEPS, help="only `archive` has rounds")
    add("--gigabytes", **several, type=_size, help=f"of data; default: {_words(default.gigabytes)}")
    add("--transactions", type=_positive, help=f"to replay; default: {default.transactions}")
    add("--archive-seconds", type=_positive, help=f"its interval, and a sample; default: {default.archive_seconds}")
    add = parser.add_argument_group("the part drivers").add_argument
    add("--drivers", **several, choices=DRIVERS)
    add("--ways", **several, choices=WAYS)
    add("--switchovers", type=_positive, help=f"for each driver and way, in a round; default: {default.switchovers}")
    add("--think-ms", type=_count, help=f"a client's mean time between transactions; default: {default.think_ms}")
    add = parser.add_argument_group("the part production").add_argument
    add("--cases", **several, choices=CASES)
    add("--shapes", **several, choices=SHAPES, help="only the first three cases run in production shape")
    add("--rate", type=_positive, help=f"updates a second of the steady load; default: {default.rate}")
    add("--log-files", type=_count, help="earlier binary logs; from 1280 on, raftctl rotates no more. Default: 1")
    add("--log-megabytes", type=_count, help=f"of binary log before the faults; default: {default.log_megabytes}")
    add("--behind-seconds", type=_positive, help=f"in `one-behind`; default: {default.behind_seconds}")
    add("--backlog", type=_positive, help=f"transactions in `all-behind`; default: {default.backlog}")
    add = parser.add_argument_group("the part witness; it also has --clients, --disk, --seconds, --turns").add_argument
    add("--witness-megabytes", type=_positive, help=f"of log in a recovery; default: {default.witness_megabytes}")
    add = parser.add_argument_group("the part busy").add_argument
    add("--minutes", type=_size, help=f"for each engine; it has no rounds. Default: {default.minutes:g}")
    add("--work", **several, type=_work, metavar="KIND[+KIND]", help=f"only these, in turn: {', '.join(KINDS)}")
    return parser


def _work(text: str) -> str:
    if not set(text.split("+")) <= set(KINDS):
        raise argparse.ArgumentTypeError(f"the kinds of work are {', '.join(KINDS)}")
    return text


def _words(value: object) -> str:
    return " ".join(map(str, value)) if isinstance(value, list | tuple) else str(value)


def _size(text: str) -> float:
    if not re.fullmatch(r"\d*\.?\d+", text) or not float(text):
        raise argparse.ArgumentTypeError(f"{text!r} is not a number above 0")
    return float(text)


def _count(text: str) -> int:
    if not text.isdecimal():
        raise argparse.ArgumentTypeError(f"{text!r} is not a whole number")
    return int(text)


def _positive(text: str) -> int:
    if not _count(text):
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def _option(text: str) -> tuple[str, str]:
    if not (found := re.fullmatch(r"([\w-]+)=(.+)", text)):
        raise argparse.ArgumentTypeError(f"{text!r} is not OPTION=VALUE")
    return found[1].replace("-", "_"), found[2]


def _choices(options: argparse.Namespace) -> Choices:
    given = {field.name: getattr(options, field.name, None) for field in dataclasses.fields(Choices)}
    given["candidates"] = {" ".join(map("=".join, pairs)): dict(pairs) for pairs in options.candidate}
    defaults = page.CHOICES if options.docs and set(options.part or page.PUBLISHED) - set(page.APART) else Choices()
    return dataclasses.replace(defaults, **{name: value for name, value in given.items() if value is not None})


def _systems(options: argparse.Namespace) -> dict[str, list[str]]:
    """Return the parts to measure, each with its systems."""
    published, found = page.PUBLISHED | page.APART if options.docs else {}, {}
    for part in options.part or (page.PUBLISHED if options.docs else parts.PARTS):
        wanted = options.system or published.get(part, names.ALL)
        if systems := [name for name in parts.PARTS[part].systems if name in wanted]:
            found[part] = systems
    return found


def _machine() -> str:
    return f"{machine.describe()}; MySQL {'.'.join(map(str, find_or_fetch().version))}; raftctl {__version__}"


def method(part: str, choices: Choices) -> str:
    """Return the command that measures a part like this. The tables show the systems and the loads."""
    words = ["make", "bench", f"PART={part}", f"ROUNDS={choices.rounds}"]
    lengths = ("seconds", "turns", "workloads") if part == parts.THROUGHPUT else ("faults", "idle_seconds")
    lengths += ("dead_seconds",) if part == parts.ADDRESS else ()
    if part == parts.ZONES:
        lengths = ("faults", "seconds")
    if part == parts.DRIVERS:
        lengths = ("switchovers", "think_ms")
    if part == parts.PRODUCTION:
        lengths = ("cases", "shapes", "rate", "log_megabytes", "log_files", "behind_seconds", "backlog")
    if part == parts.WITNESS:
        lengths = ("seconds", "turns", "idle_seconds", "witness_megabytes")
    if part == parts.BUSY:
        lengths = ("minutes", "work")
    if part in (parts.PACKAGE, parts.SLOW_PRIMARY):
        lengths = ()
    if part == parts.VERIFICATION:
        lengths = ("gigabytes",)
    if part == parts.COMPARISONS:
        lengths = ("faults", "seconds", "gigabytes")
    if part == parts.SOURCE:
        lengths = ("faults", "gigabytes")
    if part == parts.BACKUPS:
        lengths = ("faults", "steps", "gigabytes", "transactions", "archive_seconds")
    changed = [name for name in lengths if getattr(choices, name) != getattr(Choices(), name)]
    more = " ".join(
        f"--{name.replace('_', '-').replace('workloads', 'workload')} {_words(getattr(choices, name))}"
        for name in changed
    )
    return f"`{' '.join(words)}{f' ARGS={shlex.quote(more)}' if more else ''}`"


def _docs_method(choices: Choices) -> str:
    lengths = f"--faults {choices.faults}"
    return f"`make bench ROUNDS={choices.rounds} ARGS='--docs {lengths} --idle-seconds {choices.idle_seconds}'`"


def _new_runs(chosen: Sequence[str], choices: Choices, earlier: Results, *, for_docs: bool) -> Results:
    """Return a run for each part. It goes on with the samples in `earlier`."""
    here, runs = _machine(), {}
    for part in chosen:
        run = runs[part] = Run(
            here, _docs_method(choices) if for_docs and part not in page.APART else method(part, choices)
        )
        if old := earlier.get(part):
            if old.machine != here:
                raise SystemExit(f"the samples of {part} are from another machine: omit --add, or use --json")
            run.method, run.samples, run.settings = f"{old.method} and {run.method}", old.samples, old.settings
    return runs


def _require_machine(chosen: Sequence[str], choices: Choices, *, for_docs: bool) -> None:
    if for_docs and machine.disk(Path(tempfile.gettempdir())).startswith("tmpfs"):
        raise SystemExit("$TMPDIR is in memory, where fsync costs nothing: for --docs, point it to a disk")
    if os.geteuid() != 0:
        raise SystemExit("the clusters need network namespaces: run this as root")
    loaded = [
        part
        for part in chosen
        if part
        in (parts.THROUGHPUT, parts.BACKUPS, parts.VERIFICATION, parts.PRODUCTION, parts.SLOW_PRIMARY, parts.WITNESS)
    ]
    if loaded and (missing := [tool for tool in ("sysbench", "cc") if not shutil.which(tool)]):
        raise SystemExit(f"the part {loaded[0]} needs {' and '.join(missing)}: install the packages sysbench and gcc")
    if parts.PACKAGE in chosen and not (shutil.which("micromamba") and shutil.which("strip")):
        raise SystemExit("the part package needs micromamba, and strip from the package binutils")
    if parts.COMPARISONS in chosen and not (shutil.which("sysbench") and shutil.which(comparisons.PERCONA)):
        raise SystemExit("the part comparisons needs the packages sysbench and percona-toolkit")
    if parts.ZONES in chosen and not TUN.exists():
        raise SystemExit(f"the part zones needs {TUN} for its delay: run `modprobe tun`")
    if proxied := [part for part in chosen if part in (parts.ADDRESS, parts.NEW_LOGIN, parts.DRIVERS)]:
        try:
            haproxy_command()
        except pytest.skip.Exception, pytest.fail.Exception:
            raise SystemExit(f"the part {proxied[0]} needs HAProxy with Lua: install the package haproxy") from None
    try:
        for driver in choices.drivers if parts.DRIVERS in chosen else ():
            built(driver)
    except pytest.skip.Exception as missing_driver:
        raise SystemExit(str(missing_driver)) from None


def main(arguments: Sequence[str] | None = None) -> None:
    parser = _parser()
    options = parser.parse_args(arguments)
    choices, systems, failed = _choices(options), _systems(options), set()
    chosen = list(systems)
    if not chosen:
        parser.error("none of these systems is in these parts")
    try:
        stored = results.load(options.json)
    except msgspec.DecodeError as error:
        parser.error(f"cannot read {options.json} ({error}): delete it, or use --json")
    if choices.rounds:
        runs = _new_runs(chosen, choices, stored if options.add else {}, for_docs=options.docs)
        _require_machine(chosen, choices, for_docs=options.docs)
        for part, system, samples in parts.measure(runs, systems, choices, failed):
            for key, values in samples.items():
                print(f"{system}, {key}:", *(f"{value:.3f}" for value in values), flush=True)
            runs[part].add(system, samples)
            stored[part] = runs[part]
            results.save(options.json, stored)
    else:
        runs = {part: stored[part] for part in chosen if part in stored}
    runs = {part: run for part, run in runs.items() if run.samples}
    print(page.report(runs))
    if failed:
        raise SystemExit(f"not measured completely: repeat the command with PART='{' '.join(sorted(failed))}'")
    for part in page.APART:
        if options.docs and part in chosen:
            page.publish_apart(part, stored)
    if options.docs and set(chosen) - set(page.APART):
        page.publish(stored)


if __name__ == "__main__":
    main()
