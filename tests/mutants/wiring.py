"""Remove each call from the controller's loops in turn, and list the removals that no test notices.

A call is a statement that only calls something, or that refines a value, as in `seen = corrected(seen)`. The simulation
has loops of its own, so it cannot notice that the controller forgets one.

pytest collects the tests once. They run once on the sound code, which tells the calls that each one reaches. Then, for
each call, a forked process drops it in memory and runs the tests that reach it, the quickest first, until one fails."""

from __future__ import annotations

import argparse
import ast
import dataclasses
import functools
import gc
import importlib
import inspect
import itertools
import os
import pickle
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from types import CodeType, FunctionType

import pytest
from _pytest.runner import runtestprotocol

from raftctl.sandbox import network

ROOT = Path(__file__).resolve().parents[2]
MODULES = (
    "raftctl.controller.mysqld.reconciler",
    "raftctl.controller.coordination.leader",
    "raftctl.controller.coordination.reporting",
    "raftctl.controller.node",
    "raftctl.planner.leader_step",
)
TESTS = (
    "tests/unit/controller/wiring/test_leader_wiring.py",
    "tests/unit/controller/wiring/test_node_wiring.py",
    "tests/unit/controller/wiring/test_reconciler_wiring.py",
    "tests/unit/controller/coordination/test_leader_after_a_pause.py",
    "tests/unit/controller/coordination/test_reporting.py",
    "tests/unit/controller/test_fencing_retries.py",
    "tests/unit/controller/test_probe_and_report_timing.py",
)
# A loop without its wait spins or hangs, and its test would fail only at pytest's timeout. So a test also fails when
# it takes SLOWDOWN times as long as on the sound code, and these seconds more.
SLOWDOWN, SPIN_SECONDS, HANG_SECONDS = 4, 1.0, 60.0
_TOOL = 4  # an id of sys.monitoring that debuggers, profilers and coverage.py leave free

Function = ast.FunctionDef | ast.AsyncFunctionDef


@dataclasses.dataclass(frozen=True)
class Call:
    """`function` is the qualified name of the outermost function around `statement`."""

    module: str
    function: str
    statement: ast.stmt

    @property
    def place(self) -> tuple[str, int]:
        return _path(self.module), self.statement.lineno

    def __str__(self) -> str:
        path, line = self.place
        return f"{Path(path).relative_to(ROOT)}:{line} {self.function}: {ast.unparse(self.statement)[:80]}"

    def remove(self) -> None:
        """Give the function the code without this statement. Objects and bound methods that exist get it too."""
        for node in ast.walk(_tree(self.module)):
            for _, block in ast.iter_fields(node):
                if isinstance(block, list) and self.statement in block:
                    block[block.index(self.statement)] = ast.copy_location(ast.Pass(), self.statement)
        module = compile(_tree(self.module), _path(self.module), "exec", dont_inherit=True)
        self.target().__code__ = next(code for code in _codes(module) if code.co_qualname == self.function)

    def target(self) -> FunctionType:
        found = functools.reduce(getattr, self.function.split("."), importlib.import_module(self.module))
        return inspect.unwrap(found.fget if isinstance(found, property) else found)


@functools.cache
def _path(module: str) -> str:
    return inspect.getfile(importlib.import_module(module))


@functools.cache
def _tree(module: str) -> ast.Module:
    return ast.parse(Path(_path(module)).read_text())


def _codes(code: CodeType) -> Iterator[CodeType]:
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _codes(constant)


def is_call(statement: ast.AST) -> bool:
    """Whether the function could go on without this statement, which does more than to log."""
    match statement:
        case ast.Expr(ast.Call(func=ast.Attribute(value=ast.Name("logger")))):
            return False
        case ast.Expr(ast.Call(func=ast.Attribute(attr=method))) if method.startswith("_log_"):
            return False
        case ast.Expr(ast.Call() | ast.Await(ast.Call() | ast.IfExp())):
            return True
        case ast.Assign([ast.Name(name)], ast.Call(args=arguments)):
            return any(isinstance(one, ast.Name) and one.id == name for one in arguments)
    return False


def calls_in(module: str) -> list[Call]:
    found = []
    for top in _tree(module).body:
        prefix, members = (f"{top.name}.", top.body) if isinstance(top, ast.ClassDef) else ("", [top])
        for function in (one for one in members if isinstance(one, Function)):
            found += [Call(module, prefix + function.name, one) for one in ast.walk(function) if is_call(one)]
    return sorted(found, key=lambda call: call.place)


@dataclasses.dataclass(frozen=True)
class Run:
    """A test on the sound code. `reached` has the file and number of each line that it has run."""

    test: str
    passed: bool
    seconds: float
    cpu_seconds: float
    reached: frozenset[tuple[str, int]]


def _passes(item: pytest.Item) -> bool:
    return all(report.passed for report in runtestprotocol(item, log=False))


def _trace(items: Sequence[pytest.Item], calls: Sequence[Call], result: Path) -> None:
    monitoring, reached, runs = sys.monitoring, set(), []

    def line(code: CodeType, number: int) -> object:
        reached.add((code.co_filename, number))
        return monitoring.DISABLE

    monitoring.use_tool_id(_TOOL, "wiring")
    monitoring.register_callback(_TOOL, monitoring.events.LINE, line)
    for code in {code for call in calls for code in _codes(call.target().__code__)}:
        monitoring.set_local_events(_TOOL, code, monitoring.events.LINE)
    for item in items:
        reached.clear()
        monitoring.restart_events()
        began, cpu = time.monotonic(), time.process_time()
        passed = _passes(item)
        runs.append(Run(item.nodeid, passed, time.monotonic() - began, time.process_time() - cpu, frozenset(reached)))
    result.write_bytes(pickle.dumps(runs))


def _judge(call: Call, judges: Sequence[tuple[Run, pytest.Item]], result: Path) -> None:
    """Leave the name of the test that fails in `result`, or None. The name is there first: a timer may end the test."""
    call.remove()
    for run, item in judges:
        result.write_bytes(pickle.dumps(run.test))
        signal.setitimer(signal.ITIMER_PROF, SPIN_SECONDS + SLOWDOWN * run.cpu_seconds)
        signal.setitimer(signal.ITIMER_REAL, HANG_SECONDS + SLOWDOWN * run.seconds)
        if not _passes(item):
            return
    result.write_bytes(pickle.dumps(None))


def _forked(works: Sequence[Callable[[Path], None]], jobs: int) -> Iterator[tuple[int, object]]:
    """Run each work in a process of its own, `jobs` at a time. Yield its number, and what it has left in its file."""
    waiting, free, running = list(enumerate(works)), list(range(jobs)), {}
    while waiting or running:
        if waiting and free:
            (number, work), slot, directory = waiting.pop(0), free.pop(), tempfile.TemporaryDirectory(prefix="w")
            if not (pid := os.fork()):
                network._PORTS = network._PORTS[slot::jobs]
                _work_and_exit(work, Path(directory.name))
            running[pid] = number, slot, directory
            continue
        pid, status = os.wait()
        number, slot, directory = running.pop(pid)
        free.append(slot)
        with directory:
            if os.waitstatus_to_exitcode(status) not in (0, -signal.SIGPROF, -signal.SIGALRM):
                raise RuntimeError(f"a forked process has failed:\n{Path(directory.name, 'output').read_text()}")
            yield number, pickle.loads(Path(directory.name, "result").read_bytes())


def _work_and_exit(work: Callable[[Path], None], directory: Path) -> None:
    try:
        os.environ["PYTEST_DEBUG_TEMPROOT"] = str(directory)
        output = os.open(directory / "output", os.O_WRONLY | os.O_CREAT)
        os.dup2(output, 1)
        os.dup2(output, 2)
        work(directory / "result")
        os._exit(0)
    finally:
        sys.excepthook(*sys.exc_info())
        os._exit(1)


@dataclasses.dataclass
class Removals:
    """A plugin that takes the place of pytest's own loop. `noticed` has the test for each call, None if all pass."""

    calls: Sequence[Call]
    jobs: int
    noticed: dict[Call, str | None] = dataclasses.field(default_factory=dict)

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        if session.testsfailed:
            raise session.Interrupted("the tests cannot be collected")
        gc.freeze()  # or each process would copy the pages of all objects when it looks for garbage
        items = {item.nodeid: item for item in session.items}
        files = [list(group) for _, group in itertools.groupby(session.items, lambda item: item.path)]
        traced = _forked([functools.partial(_trace, file, self.calls) for file in files], self.jobs)
        runs = sorted((run for _, runs in traced for run in runs), key=lambda run: run.seconds)
        if failed := [run.test for run in runs if not run.passed]:
            raise session.Interrupted(f"these tests fail on the sound code: {', '.join(failed)}")
        judges = [[(run, items[run.test]) for run in runs if call.place in run.reached] for call in self.calls]
        works = [functools.partial(_judge, *pair) for pair in zip(self.calls, judges, strict=True)]
        for number, test in _forked(works, self.jobs):
            call = self.calls[number]
            self.noticed[call] = test
            print(f"{call}\n    {test or f'UNNOTICED by the {len(judges[number])} tests that reach it'}", flush=True)
        return True


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.mutants.wiring", description=__doc__)
    parser.add_argument("tests", nargs="*", default=TESTS, help="the tests that must notice")
    parser.add_argument("--module", action="append", help="take the calls of this module instead")
    parser.add_argument("--only", default="", help="take only the calls whose line in the output contains this")
    parser.add_argument("--jobs", type=int, default=os.process_cpu_count())
    options = parser.parse_args()
    calls = [call for module in options.module or MODULES for call in calls_in(module) if options.only in str(call)]
    removals = Removals(calls, options.jobs)
    if pytest.main(["-qq", "--capture=no", "-p", "no:cacheprovider", *options.tests], plugins=[removals]):
        return 2
    unnoticed = [call for call in calls if removals.noticed[call] is None]
    print(f"\n{len(unnoticed)} of {len(calls)} removals went unnoticed, in {sum(os.times()[:4]):.0f} s of CPU time")
    print(*unnoticed, sep="\n")
    return 1 if unnoticed or not calls else 0


if __name__ == "__main__":
    sys.exit(main())
