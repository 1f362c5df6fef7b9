"""Run raftctl in a process of its own, without the time that Python takes to start and to import.

A server imports the program once, and forks for every command. A test of the start itself runs `python -m raftctl`."""

from __future__ import annotations

import contextlib
import dataclasses
import functools
import gc
import importlib
import io
import json
import os
import pkgutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import IO

import typer.main

from raftctl import bootstrap, cli, hosts, operations, sandbox
from raftctl.cli.main import main

ROOT = Path(__file__).resolve().parents[2]


@functools.cache
def _server(_names: str | None) -> socket.socket:
    """Start the server. It ends with this process.

    A test's name service is a library that only a new process loads, so each one needs a server of its own."""
    ours, theirs = socket.socketpair()
    with theirs:
        subprocess.Popen([sys.executable, "-m", "tests.support.program"], cwd=ROOT, stdin=theirs)
    return ours


def run_program(
    *arguments: str, timeout: float, env: Mapping[str, str] | None = None, cwd: Path | None = None
) -> subprocess.CompletedProcess[str]:
    """Run raftctl without a terminal, as `subprocess.run` would."""
    with tempfile.TemporaryFile("w+") as output, tempfile.TemporaryFile("w+") as errors:
        with start_program(*arguments, output=output, errors=errors, timeout=timeout, env=env, cwd=cwd) as running:
            status = running.wait()
        if status == -signal.SIGALRM:
            raise subprocess.TimeoutExpired(["raftctl", *arguments], timeout)
        output.seek(0)
        errors.seek(0)
        return subprocess.CompletedProcess(["raftctl", *arguments], status, output.read(), errors.read())


@dataclasses.dataclass(frozen=True)
class Running:
    """A command under way."""

    pid: int
    answers: IO[str]

    def wait(self) -> int:
        """Wait until it ends, and return its exit code, or the signal that ended it as a negative number."""
        return int(self.answers.readline())


@contextlib.contextmanager
def start_program(
    *arguments: str,
    output: IO[str],
    errors: IO[str],
    timeout: float,
    env: Mapping[str, str] | None = None,
    cwd: Path | None = None,
    line_by_line: bool = False,
) -> Iterator[Running]:
    """Start raftctl without a terminal. SIGALRM ends it after `timeout` seconds.

    With `line_by_line`, `errors` must be a socket. After each line there, the program waits for one byte."""
    request = {
        "arguments": arguments,
        "environment": dict(os.environ if env is None else env),
        "directory": str(cwd or Path.cwd()),
        "timeout": timeout,
        "line_by_line": line_by_line,
    }
    ours, theirs = socket.socketpair()
    with ours, ours.makefile() as answers:
        with theirs:
            socket.send_fds(
                _server(os.environ.get("TEST_NAMES")), [b"."], [theirs.fileno(), output.fileno(), errors.fileno()]
            )
        ours.sendall(json.dumps(request).encode())
        ours.shutdown(socket.SHUT_WR)
        yield Running(int(answers.readline()), answers)


def _serve() -> None:
    """Return in each process that is to run a command."""
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    requests = socket.socket(fileno=os.dup(0))
    while True:
        descriptors = socket.recv_fds(requests, 1, 3)[1]
        if not descriptors:
            os._exit(0)  # the tests have ended
        if os.fork() == 0:
            break
        for descriptor in descriptors:
            os.close(descriptor)
    requests.close()
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    with socket.socket(fileno=descriptors[0]) as test:
        request = json.load(test.makefile())
        if pid := os.fork():
            for descriptor in descriptors[1:]:
                os.close(descriptor)  # who reads a pipe sees its end when the command has ended
            test.sendall(b"%d\n" % pid)
            test.sendall(b"%d\n" % os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
            os._exit(0)
    # Linux divides the processors among sessions (sched(7), "The autogroup feature"), and each mysqld and controller
    # of a sandbox has one. In pytest's session, a command would share one part with all workers and their writers.
    os.setsid()
    signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell makes background jobs, and so us, ignore it
    signal.setitimer(signal.ITIMER_REAL, request["timeout"])
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    for stream, descriptor in enumerate(descriptors[1:], start=1):
        os.dup2(descriptor, stream)
        os.close(descriptor)
    os.environ.clear()
    os.environ.update(request["environment"])
    time.tzset()
    os.chdir(request["directory"])
    sys.argv = ["raftctl", *request["arguments"]]
    if request["line_by_line"]:
        sys.stderr = _LineByLine(os.fdopen(os.dup(2), "wb"), line_buffering=True)


class _LineByLine(io.TextIOWrapper):
    def write(self, text: str) -> int:
        written = super().write(text)
        for _ in range(text.count("\n")):
            os.read(self.fileno(), 1)
        return written


def _import_everything() -> None:
    for package in (cli, bootstrap, hosts, operations, sandbox):
        for module in pkgutil.walk_packages(package.__path__, f"{package.__name__}."):
            importlib.import_module(module.name)
    typer.main.get_command = functools.cache(typer.main.get_command)  # it takes longer than most commands
    # The libraries of the command line import more when they first need it.
    sys.argv = ["raftctl", "no such command"]
    with contextlib.redirect_stderr(io.StringIO()), contextlib.suppress(SystemExit):
        main()
    gc.freeze()


if __name__ == "__main__":
    _import_everything()
    _serve()
    main()
