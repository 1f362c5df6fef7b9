"""How long clients cannot write after a fault or a switchover.

The client is outside of the cluster and tries to write to every member all the time."""

from __future__ import annotations

import contextlib
import socket
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Final

from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import connect
from raftctl.sandbox.cluster import Target
from raftctl.sandbox.mysqld import greets
from tests.bench.choices import Choices
from tests.bench.clusters import GIVE_UP_SECONDS, PATIENCE_SECONDS, SETTLE_SECONDS, System
from tests.bench.results import Samples
from tests.bench.unmanaged import DATABASE, Script
from tests.support.sandboxes import mysqld_pid
from tests.support.waiting import wait_until

RECEIVES: Final = "SELECT COUNT(*) FROM performance_schema.replication_connection_status WHERE SERVICE_STATE = 'ON'"


def gap(system: System, fault: Callable[[], object]) -> float:
    """Return the seconds without an acknowledged write while another member becomes the primary."""
    old = system.primary
    with system.writing() as acknowledged:
        fault()

        def first() -> float | None:
            return min((times[0] for name, times in acknowledged.items() if name != old and times), default=None)

        again = wait_until(first, what="writes to another member", timeout=GIVE_UP_SECONDS)
        return again - max(at for at in acknowledged[old] if at < again)


def _faults(system: System, count: int, fault: Callable[[str], object], end: Callable[[str], object]) -> list[float]:
    """Let the primary fail `count` times, once without raftctl: such servers do not repair themselves.

    `end` ends the fault. Returns the gaps."""
    gaps = []
    for _ in range(count if system.stage else 1):
        old = system.primary
        gaps.append(gap(system, partial(fault, old)))
        if system.stage:
            end(old)
            system.settle()
    return gaps


def killed(system: System, choices: Choices) -> Samples:
    if isinstance(system.running, Script):
        system.running.fail_over_when_it_dies()
    return {"killed": _faults(system, choices.faults, system.kill_mysqld, system.start_mysqld)}


def frozen(system: System, choices: Choices) -> Samples:
    """raftctl kills the frozen mysqld and starts it again."""
    freeze = partial(system.sandbox.freeze, target=Target.MYSQLD)
    return {"frozen": _faults(system, choices.faults, freeze, lambda _: None)}


def host_lost(system: System, choices: Choices) -> Samples:
    """The host stops without a word: no connection is closed."""
    sandbox = system.sandbox
    gaps = _faults(
        system, choices.faults, lambda old: sandbox.freeze(old, Target.HOST), lambda old: sandbox.thaw(old, Target.HOST)
    )
    return {"host_lost": gaps}


def isolated(system: System, choices: Choices) -> Samples:
    sandbox = system.sandbox
    gaps = _faults(
        system, choices.faults, lambda old: sandbox.partition([[old]], one_way=False), lambda _: sandbox.heal()
    )
    return {"isolated": gaps}


def returned(system: System, choices: Choices) -> Samples:
    """The primary has crashed with a write that nobody acknowledged. Counts from the start of its service."""
    stage, sandbox = system.stage, system.sandbox
    assert stage
    found: Samples = {"returned": [], "own_start": []}
    watch = partial(wait_until, timeout=GIVE_UP_SECONDS, pause_max=0.02)

    def crash(old: str) -> None:
        with connect(system.endpoint(old), timeout=PATIENCE_SECONDS) as conn, contextlib.suppress(MySQLError):
            sandbox.partition([[old]], one_way=False)
            conn.execute(f"INSERT INTO {DATABASE}.side VALUES ()", timeout=0.2)
        sandbox.kill(old, Target.MYSQLD, restart=False)

    def start(old: str) -> None:
        sandbox.heal()
        time.sleep(3 * SETTLE_SECONDS)  # the controllers connect again
        own, began = stage.own_endpoint(old), time.monotonic()
        with ThreadPoolExecutor(1) as pool:
            starting = pool.submit(sandbox.start, old, Target.MYSQLD)
            watch(lambda: mysqld_pid(sandbox, old), what="the pre-start check to end")
            checked = time.monotonic()
            watch(lambda: greets(Path(own.unix_socket)), what="mysqld to answer")
            found["own_start"].append(time.monotonic() - checked)
            with connect(own, timeout=PATIENCE_SECONDS) as conn:
                watch(lambda: conn.scalar(RECEIVES), what="replication")
            found["returned"].append(time.monotonic() - began)
            starting.result()

    _faults(system, choices.faults, crash, start)
    assert sum(entry.kind == "unacknowledged-removed" for entry in stage.history()) == choices.faults, stage.story()
    return found


def switchover(system: System, choices: Choices) -> Samples:
    """Without the drain: this client has no connection that could wait."""
    if system.stage:
        system.run("config", "set", "switchover.grace=0s", "--yes")
    gaps = []
    for _ in range(choices.faults):
        target = next(name for name in system.names if name != system.primary)
        gaps.append(gap(system, lambda target=target: system.switch_over(target)))
    return {"switchover": gaps}


def outage(system: System, choices: Choices) -> Samples:
    """All hosts lose power. Counts from the moment when they have it again, and from the first mysqld that listens."""
    totals, after_start = zip(*(_outage(system) for _ in range(choices.faults)), strict=True)
    return {"outage": list(totals), "outage_after_start": list(after_start)}


def _outage(system: System) -> tuple[float, float]:
    assert system.stage
    system.stage.wait_healthy()

    def listens() -> bool:
        for name in system.names:
            endpoint = system.endpoint(name)
            with contextlib.suppress(OSError), socket.create_connection((endpoint.host, endpoint.port), timeout=0.2):
                return True
        return False

    with ThreadPoolExecutor(len(system.names)) as pool:
        list(pool.map(lambda name: system.sandbox.kill(name, Target.HOST), system.names))
        began = time.monotonic()
        starts = pool.map(lambda name: system.sandbox.start(name, Target.HOST), system.names)
        wait_until(listens, what="a mysqld that listens", timeout=GIVE_UP_SECONDS)
        up = time.monotonic() - began
        total = _writable_after(system, system.names, began)
        list(starts)  # raises what went wrong
    return total, total - up


def majority_lost(system: System, choices: Choices) -> Samples:
    """Two of three hosts are lost for good. Counts from the command that goes on with the third."""
    survivor = system.names[2]
    for name in system.names[:2]:
        system.sandbox.kill(name, Target.HOST)
    time.sleep(6)  # MySQL refuses force_members earlier
    began = time.monotonic()
    if system.stage:
        done = system.stage.raftctl("force-members", survivor, "--confirm", "sandbox")
        assert done.returncode == 0, done.stderr
    else:
        address = "{}:{}".format(*system.running.address(survivor))
        with contextlib.suppress(MySQLError):  # it may return long after it took effect
            system.running.admin[survivor].execute("SET GLOBAL group_replication_force_members = %s", (address,))
    return {"majority_lost": [_writable_after(system, [survivor], began)]}


def _writable_after(system: System, names: list[str], began: float) -> float:
    def written() -> bool:
        for name in names:
            endpoint = system.endpoint(name)
            with (
                contextlib.suppress(MySQLError),
                connect(endpoint, connect_timeout=0.5, timeout=PATIENCE_SECONDS) as conn,
            ):
                conn.execute(f"INSERT INTO {DATABASE}.side VALUES ()")
                return True
        return False

    wait_until(written, what="a write", timeout=GIVE_UP_SECONDS)
    return time.monotonic() - began
