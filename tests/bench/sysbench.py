"""Run sysbench and read its report."""

from __future__ import annotations

import re
import subprocess
import tempfile
from typing import Final, NamedTuple

from raftctl.mysql.connection.client import Endpoint
from tests.bench.unmanaged import DATABASE

# The rows fit into the sandbox's buffer pool. With sysbench's default distribution, 64 clients would mostly measure
# their waits for a few hot rows.
TABLES, ROWS = 4, 10_000
DATA: Final = (f"--tables={TABLES}", "--rand-type=uniform")
SPARE_SECONDS: Final = 120


class Report(NamedTuple):
    transactions: int
    tps: float
    p99_ms: float


def prepare(endpoint: Endpoint) -> None:
    _sysbench(endpoint, "oltp_write_only", f"--table-size={ROWS}", "prepare", timeout=SPARE_SECONDS)


def run(
    endpoint: Endpoint, workload: str, *, clients: int, seconds: int, transactions: int = 0, rows: int = ROWS
) -> Report:
    """Run for `seconds`, or until there are so many `transactions`, unless that is 0. `rows`: of each table."""
    limits = (f"--threads={clients}", f"--time={seconds}", f"--events={transactions}", f"--table-size={rows}")
    return parse(_sysbench(endpoint, workload, *limits, "--percentile=99", "run", timeout=seconds + SPARE_SECONDS))


def parse(output: str) -> Report:
    found = re.search(r"transactions: +(\d+) +\(([\d.]+) per sec.*99th percentile: +([\d.]+)", output, re.DOTALL)
    if not found or found[1] == "0":
        raise RuntimeError(f"sysbench reports no transactions:\n{output}")
    return Report(int(found[1]), float(found[2]), float(found[3]))


def _sysbench(endpoint: Endpoint, *arguments: str, timeout: float) -> str:
    password = endpoint.password() if callable(endpoint.password) else endpoint.password
    login = {"host": endpoint.host, "port": endpoint.port, "user": endpoint.user, "db": DATABASE}
    with tempfile.NamedTemporaryFile("w") as secret:
        print(f"mysql-password={password.reveal()}", file=secret, flush=True)
        options = (f"--config-file={secret.name}", *(f"--mysql-{key}={value}" for key, value in login.items()), *DATA)
        done = subprocess.run(
            ["sysbench", *options, *arguments], capture_output=True, text=True, timeout=timeout, check=False
        )
    if done.returncode or "FATAL" in done.stdout:
        raise RuntimeError(f"sysbench failed:\n{done.stdout[-1000:]}{done.stderr[-1000:]}")
    return done.stdout
