"""Do what an administrator can do, let the primary fail, and check raftctl's promises.

Run `python -m tests.chaos.administrator --minutes 20 --seed 7` as root. It creates its own network namespaces and
removes them. Exit codes: 1 if a promise is violated, 3 if only the test itself failed."""

from __future__ import annotations

import argparse
import dataclasses
import json
import os
import random
import signal
import sys
import tempfile
from pathlib import Path

import raftctl
from tests.chaos.administrator.faults import READER, faults_of
from tests.chaos.administrator.observer import NO_FAILURE, ObservedRun, missing_servers
from tests.chaos.administrator.overlap import run_overlapping
from tests.chaos.administrator.routine import run_routine
from tests.chaos.administrator.run import PROGRAM, Plan, Run, kind_named, listed_kinds, summary
from tests.chaos.administrator.sessions import run_sessions
from tests.chaos.administrator.trial import FAILURES, WHOM
from tests.chaos.run import tell


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog=PROGRAM, description=__doc__)
    parser.add_argument("--minutes", type=float, default=Plan.minutes, help="no trial begins after this time")
    parser.add_argument("--seed", type=int, help="of the run; with --only, of the trial [random]")
    parser.add_argument("--engine", choices=("semi-sync", "group"), default=Plan.engine)
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a cluster setting")
    parser.add_argument("--notice", type=float, default=Plan.notice_seconds, help="seconds from action to failure")
    parser.add_argument("--only", action="append", default=[], metavar="KIND", help="one trial; also variable:A,B")
    parser.add_argument("--matching", default="", metavar="REGEX", help="draw only kinds with such a name")
    parser.add_argument("--whom", choices=(*WHOM, READER), default="", help="whom the action hits [drawn]")
    parser.add_argument("--failure", choices=(*FAILURES, NO_FAILURE), default="", help="how the primary fails [drawn]")
    parser.add_argument("--no-failures", action="store_true", help="only ordinary tasks, which must do no harm")
    parser.add_argument(
        "--observe", action="store_true", help="cause faults, and hold `status` against a client's view"
    )
    parser.add_argument(
        "--overlap", action="store_true", help="no faults, but commands that overlap or are interrupted"
    )
    parser.add_argument("--sessions", action="store_true", help="sessions in odd states, while the primary's role ends")
    parser.add_argument("--list", action="store_true", help="print the kinds, except the variables")
    parser.add_argument("--directory", type=Path, help="an empty or new one for result.json and logs [a temporary one]")
    return parser


def _listed(options: argparse.Namespace) -> list[str]:
    return [kind.name for kind in (faults_of if options.observe else listed_kinds)(options.engine)]


def _check_options(parser: argparse.ArgumentParser, options: argparse.Namespace) -> None:
    for name in options.only:
        if not (name in _listed(options) if options.observe else kind_named(name, options.engine)):
            parser.error(f"{name} is no kind of action with the engine {options.engine}; see --list")
    if options.observe and options.no_failures:
        parser.error("--observe causes faults, so it does not go with --no-failures")
    if options.overlap and (options.observe or options.no_failures or options.only):
        parser.error("--overlap does not go with --observe, --no-failures or --only; --matching chooses its rounds")
    if options.sessions and (options.observe or options.no_failures or options.overlap or options.only):
        parser.error("--sessions is a run of its own; --matching chooses its states")
    if not options.observe and (options.whom == READER or options.failure == NO_FAILURE):
        parser.error(f"--whom {READER} and --failure {NO_FAILURE} need --observe")


def main() -> int:
    parser = _parser()
    options = parser.parse_args()
    if options.list:
        print("\n".join(_listed(options)))
        return 0
    _check_options(parser, options)
    if os.geteuid() != 0:
        parser.error("network namespaces need root")
    plan = Plan(
        seed=random.randrange(10**6) if options.seed is None else options.seed,
        minutes=options.minutes,
        engine=options.engine,
        settings=tuple(options.set),
        notice_seconds=options.notice,
        only=tuple(options.only),
        matching=options.matching,
        whom=options.whom,
        failure=options.failure,
        observe=options.observe,
    )
    if plan.observe and (missing := missing_servers(plan)):
        parser.error(missing)
    directory = options.directory or Path(tempfile.mkdtemp(prefix="rc-chaos-admin-"))
    directory.mkdir(parents=True, exist_ok=True)
    if (directory / "result.json").exists():
        parser.error(f"{directory} has the result of another run; choose an empty directory")
    # The controllers start in another directory, and must run the same raftctl as this program.
    checkout = str(Path(raftctl.__file__).resolve().parents[1])
    os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, (checkout, os.environ.get("PYTHONPATH"))))
    os.environ.pop("COLUMNS", None)  # `status` would wrap the advice
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # remove the cluster then, too
    tell(f"seed {plan.seed}, engine {plan.engine}, raftctl of {checkout}, results in {directory}")
    if options.no_failures or options.overlap or options.sessions:
        harm = (run_sessions if options.sessions else run_overlapping if options.overlap else run_routine)(plan, tell)
        print(*harm, f"{len(harm)} broken promises", sep="\n")
        (directory / "result.json").write_text(json.dumps({"plan": dataclasses.asdict(plan), "harm": harm}, indent=1))
        return 1 if harm else 0
    run = (ObservedRun if plan.observe else Run)(plan, directory, tell)
    try:
        run.run()
    finally:
        print(summary(run.outcomes))
    if any(outcome.violations for outcome in run.outcomes):
        return 1
    return 3 if not run.outcomes or any(outcome.error for outcome in run.outcomes) else 0


if __name__ == "__main__":
    sys.exit(main())
