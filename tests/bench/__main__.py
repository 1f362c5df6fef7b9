"""How long clients cannot write, and what raftctl costs: `make bench`, or `python -m tests.bench --help`.

Each kind of fault gets new clusters, one system after the other, `--rounds` times. So what disturbs the machine
disturbs all systems alike. The client is outside of the clusters and tries to write to every member all the time. The
gap is the time from the last write that the old primary acknowledged to the first one that another member acknowledged.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import os
import random
import shutil
import signal
import socket
import statistics
import subprocess
import time
import traceback
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any, Final
from unittest import mock

from msgspec.structs import replace

from raftctl.cli.options import Options
from raftctl.client.cluster import status_of_all
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.status_model import Health
from raftctl.errors import MySQLError
from raftctl.hosts.services import Unit
from raftctl.mysql.client import Connection, Endpoint, connect
from raftctl.sandbox.base import AnySandbox
from raftctl.sandbox.cluster import Target
from raftctl.sandbox.distribution import find_or_fetch
from raftctl.sandbox.mysqld import greets
from tests.bench import figures, machine
from tests.bench.unmanaged import DATABASE, GroupAlone, GroupTuned, Script, Unmanaged, start_unmanaged
from tests.support.sandboxes import mysqld_pid
from tests.support.stage import SideClient, Stage, start_stage
from tests.support.waiting import wait_until

GIVE_UP_SECONDS: Final = 90.0
PATIENCE_SECONDS: Final = 20.0
SETTLE_SECONDS: Final = 1.0  # a cluster that has just started still works
IDLE_SECONDS: Final = 30.0
SLICES: Final = 30
SLICE_SECONDS: Final = 0.5  # a controller that is frozen for longer has lost its leader
FAULTS: Final = 5  # of each kind in one cluster
CLUSTERS: Final = 200
WRITES: Final = {1: 1000, 8: 3000, 64: 6000}  # by number of clients
RECEIVES: Final = "SELECT COUNT(*) FROM performance_schema.replication_connection_status WHERE SERVICE_STATE = 'ON'"
Samples = dict[str, list[float]]


class System:
    """A running cluster, with or without raftctl."""

    def __init__(self, running: Stage | Unmanaged) -> None:
        self.running = running
        self.stage = running if isinstance(running, Stage) else None
        self.sandbox: AnySandbox = running.sandbox
        self.names = self.sandbox.layout.names
        with connect(self.endpoint(self.primary), timeout=30.0) as conn:
            conn.execute(f"CREATE TABLE {DATABASE}.side (id BIGINT AUTO_INCREMENT PRIMARY KEY)")
        time.sleep(SETTLE_SECONDS)

    @property
    def primary(self) -> str:
        return self.stage.healthy_primary() if self.stage else self.running.primary

    def endpoint(self, name: str) -> Endpoint:
        return self.running.endpoint(name)

    def switch_over(self, target: str) -> None:
        if self.stage is None:
            self.running.switch_over(target)
            return
        done = self.stage.raftctl("switchover", "--to", target, "--yes")
        assert done.returncode == 0, done.stderr

    @contextlib.contextmanager
    def writing(self) -> Iterator[dict[str, list[float]]]:
        """Write to all members. Yields the times of the acknowledged writes by member; the lists grow."""
        with contextlib.ExitStack() as stack:
            clients = {
                name: stack.enter_context(
                    SideClient(self.endpoint(name), DATABASE, time.monotonic, patience=PATIENCE_SECONDS)
                )
                for name in self.names
            }
            stack.callback(lambda: [client.leave() for client in clients.values()])
            acknowledged = {name: client.acknowledged for name, client in clients.items()}
            wait_until(lambda: len(acknowledged[self.primary]) > 20, what="writes", timeout=30)
            yield acknowledged


def gap(system: System, fault: Callable[[], object]) -> float:
    """Return the seconds without an acknowledged write while another member becomes the primary."""
    old = system.primary
    with system.writing() as acknowledged:
        fault()

        def first() -> float | None:
            return min((times[0] for name, times in acknowledged.items() if name != old and times), default=None)

        again = wait_until(first, what="writes to another member", timeout=GIVE_UP_SECONDS)
        return again - max(at for at in acknowledged[old] if at < again)


# --- the parts ----------------------------------------------------------------------------------------


def _faults(system: System, fault: Callable[[str], object], end: Callable[[str], object]) -> list[float]:
    """Let the primary fail several times, once without raftctl: such servers do not repair themselves.

    `end` ends the fault. Returns the gaps."""
    gaps = []
    for _ in range(FAULTS if system.stage else 1):
        old = system.primary
        gaps.append(gap(system, partial(fault, old)))
        if system.stage:
            end(old)
            system.stage.wait_healthy()
            time.sleep(SETTLE_SECONDS)
    return gaps


def killed(system: System) -> Samples:
    if isinstance(system.running, Script):
        system.running.fail_over_when_it_dies()
    return {"killed": _faults(system, lambda old: system.sandbox.kill(old, Target.MYSQLD), lambda _: None)}


def frozen(system: System) -> Samples:
    """raftctl kills the frozen mysqld and starts it again."""
    return {"frozen": _faults(system, lambda old: system.sandbox.freeze(old, Target.MYSQLD), lambda _: None)}


def host_lost(system: System) -> Samples:
    """The host stops without a word: no connection is closed."""
    sandbox = system.sandbox
    gaps = _faults(system, lambda old: sandbox.freeze(old, Target.HOST), lambda old: sandbox.thaw(old, Target.HOST))
    return {"host_lost": gaps}


def isolated(system: System) -> Samples:
    sandbox = system.sandbox
    gaps = _faults(system, lambda old: sandbox.partition([[old]], one_way=False), lambda _: sandbox.heal())
    return {"isolated": gaps}


def returned(system: System) -> Samples:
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

    _faults(system, crash, start)
    assert sum(entry.kind == "unacknowledged-removed" for entry in stage.history()) == FAULTS, stage.story()
    return found


def switchover(system: System) -> Samples:
    gaps = []
    for _ in range(FAULTS):
        target = next(name for name in system.names if name != system.primary)
        gaps.append(gap(system, lambda target=target: system.switch_over(target)))
    return {"switchover": gaps}


def outage(system: System) -> Samples:
    """All hosts lose power. Counts from the moment when they have it again, and from the first mysqld that listens."""
    totals, after_start = zip(*(_outage(system) for _ in range(FAULTS)), strict=True)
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


def majority_lost(system: System) -> Samples:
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


def throughput(system: System) -> Samples:
    """Single-row transactions."""
    found = {}
    for clients, writes in WRITES.items():
        began = time.monotonic()
        assert _start_clients(system, clients, writes).wait(timeout=GIVE_UP_SECONDS) == 0
        rate = writes / (time.monotonic() - began)
        found[f"commits_{clients}"] = [rate]
        found[f"latency_{clients}"] = [1000 * clients / rate]  # each client always waits for one commit
    return found


def _start_clients(system: System, clients: int, writes: int) -> subprocess.Popen[bytes]:
    """Start `mysqlslap`."""
    endpoint = system.endpoint(system.primary)
    *run, client = find_or_fetch().client_argv
    command = [
        *run,
        str(Path(shutil.which(client) or client).with_name("mysqlslap")),
        "--no-defaults",
        f"--host={endpoint.host}",
        f"--port={endpoint.port}",
        f"--user={endpoint.user}",
        f"--create-schema={DATABASE}",
        f"--query=INSERT INTO {DATABASE}.side VALUES ()",
        f"--concurrency={clients}",
        f"--number-of-queries={writes}",
        "--no-drop",
    ]
    password = endpoint.password() if callable(endpoint.password) else endpoint.password
    environment = os.environ | {"MYSQL_PWD": password.reveal()}
    return subprocess.Popen(command, env=environment, stdout=subprocess.DEVNULL)


def overhead(system: System) -> Samples:
    """Commits of the same servers under the same load, with raftctl divided by without it.

    Its processes are frozen every other moment, so whatever else the machine does disturbs both alike."""
    assert system.stage
    found = {}
    with connect(system.stage.own_endpoint(system.primary), timeout=PATIENCE_SECONDS) as conn:
        for clients in WRITES:
            running = _start_clients(system, clients, 10**9)
            try:
                time.sleep(SETTLE_SECONDS)
                rounds = [_commits_with_and_without(system, conn) for _ in range(SLICES)]
            finally:
                running.kill()
                running.wait()
            managed, alone = (sum(commits) for commits in zip(*rounds, strict=True))
            found[f"managed_{clients}"] = [managed / alone]
    return found


def _commits_with_and_without(system: System, conn: Connection) -> tuple[float, float]:
    """Return the commits per second while raftctl runs, and while its processes are frozen."""

    def rate() -> float:
        commits, began = _commits(conn), time.monotonic()
        time.sleep(SLICE_SECONDS)
        return (_commits(conn) - commits) / (time.monotonic() - began)

    def frozen() -> float:
        pids = [pid for found in _processes(system).values() for pid in found]
        try:
            for pid in pids:
                os.kill(pid, signal.SIGSTOP)
            return rate()
        finally:
            for pid in pids:
                os.kill(pid, signal.SIGCONT)
            time.sleep(SLICE_SECONDS)  # for the work that has waited

    if random.random() < 0.5:
        alone = frozen()
        return rate(), alone
    return rate(), frozen()


def _commits(conn: Connection) -> int:
    return GTIDSet.parse(conn.scalar("SELECT @@GLOBAL.gtid_executed")).count()


def _processes(system: System) -> dict[str, list[int]]:
    """Return the pids of raftctl's processes on all hosts."""
    units = {"watchdog": Unit.WATCHDOG, "controller": Unit.CONTROLLER}
    return {
        what: [system.sandbox.host(name).services.main_pid(unit, timeout=5.0) for name in system.names]
        for what, unit in units.items()
    }


def idle(system: System) -> Samples:
    """Processor time and memory of raftctl's own processes, the mean of the three hosts.

    For the watchdog, only the memory that it does not share with the controller beside it."""
    pids = _processes(system)
    before = {what: sum(map(_cpu_seconds, found)) for what, found in pids.items()}
    time.sleep(IDLE_SECONDS)
    result: Samples = {}
    for what, found in pids.items():
        used = sum(map(_cpu_seconds, found)) - before[what]
        result[f"{what}_cpu"] = [100 * used / IDLE_SECONDS / len(found)]
        result[f"{what}_mb"] = [statistics.mean(map(_resident_mb if what == "controller" else _private_mb, found))]
    return result


def _cpu_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def _resident_mb(pid: int) -> float:
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") / 1e6


def _private_mb(pid: int) -> float:
    lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
    return sum(int(line.split()[1]) for line in lines if line.startswith("Private_")) * 1024 / 1e6


def commands(system: System) -> Samples:
    """Wall time of the program, from its start to its end."""
    assert system.stage
    found: Samples = {"status": [], "check": []}
    for _ in range(5):
        for command, samples in found.items():
            began = time.monotonic()
            assert system.stage.raftctl(command).returncode == 0
            samples.append(time.monotonic() - began)
    return found


def clusters(system: System) -> Samples:
    """The time to ask many clusters. Each is this one, with another of its members as the first."""
    assert system.stage
    inventory = system.stage.cluster.inventory
    hosts = inventory.hosts * 2
    starts = (number % len(inventory.hosts) for number in range(CLUSTERS))
    copies = [replace(inventory, hosts=hosts[start : start + len(inventory.hosts)]) for start in starts]
    with mock.patch("raftctl.client.cluster.known_clusters", return_value=copies):
        Path("/proc/self/clear_refs").write_text("5")  # resets the peak of this process's memory
        began, before = time.monotonic(), _resident_mb(os.getpid())
        found = status_of_all(Options())()
        seconds = time.monotonic() - began
    assert {status.health for status in found} == {Health.OK}
    peak_kb = int(Path("/proc/self/status").read_text().partition("VmHWM:")[2].split()[0])
    return {"clusters": [seconds], "clusters_mb": [peak_kb * 1024 / 1e6 - before]}


# --- running ------------------------------------------------------------------------------------------

MANAGED: Final = ("raftctl", "raftctl, engine group")
VARIANTS: Final = ("raftctl, 5 members", "raftctl, 200 ms", "raftctl, 9 members")
# Within the cooldown, a second failover for the same cause waits a second longer.
REPEATED: Final = "failover.cooldown=0s"
SHAPES: Final[dict[str, dict[str, Any]]] = {
    MANAGED[0]: {"settings": (REPEATED,)},
    MANAGED[1]: {"settings": (REPEATED, "engine=group")},
    VARIANTS[0]: {"settings": (REPEATED,), "nodes": 5},
    VARIANTS[1]: {"settings": (REPEATED, "raft.election_timeout=200ms")},
    VARIANTS[2]: {"settings": (REPEATED,), "nodes": 9},
}
GROUPS: Final = ("MySQL group, default", "MySQL group, tuned")
SCRIPT: Final = "bare SQL"
SCRIPT_OF_9: Final = "bare SQL, 9 members"
UNMANAGED: Final[dict[str, Callable[[], contextlib.AbstractContextManager[Unmanaged]]]] = {
    GROUPS[0]: partial(start_unmanaged, GroupAlone),
    GROUPS[1]: partial(start_unmanaged, GroupTuned),
    SCRIPT: partial(start_unmanaged, Script),
    SCRIPT_OF_9: partial(start_unmanaged, Script, nodes=9),
}
SYSTEMS: Final = (*MANAGED, *UNMANAGED, *VARIANTS)
PARTS: Final[dict[str, tuple[Callable[[System], Samples], tuple[str, ...]]]] = {
    "idle": (idle, MANAGED),
    "commands": (commands, MANAGED),
    "clusters": (clusters, VARIANTS[:1]),
    "switchover": (switchover, (*MANAGED, *GROUPS, SCRIPT)),
    "throughput": (throughput, (*MANAGED, *GROUPS, SCRIPT)),
    "overhead": (overhead, MANAGED),
    "killed": (killed, (*MANAGED, *UNMANAGED, VARIANTS[2])),
    "frozen": (frozen, (*MANAGED, *GROUPS, *VARIANTS[:2])),
    "host-lost": (host_lost, (*MANAGED, *GROUPS, *VARIANTS[:2])),
    "isolated": (isolated, (*MANAGED, *GROUPS, *VARIANTS[:2])),
    "returned": (returned, MANAGED[:1]),
    "outage": (outage, MANAGED),
    "majority-lost": (majority_lost, (*MANAGED, GROUPS[0])),
}
HARMLESS: Final = (
    "idle",
    "commands",
    "clusters",
    "switchover",
    "throughput",
    "overhead",
)  # the next part can use their cluster


@contextlib.contextmanager
def started(name: str) -> Iterator[System]:
    running = UNMANAGED[name]() if name in UNMANAGED else start_stage(**SHAPES[name])
    with running as cluster:
        yield System(cluster)


def lives(parts: list[str]) -> list[list[str]]:
    """Return which parts share a cluster: all harmless ones. A fault needs a cluster without work left to do."""
    harmless = [part for part in HARMLESS if part in parts]
    return [life for life in (harmless, *([part] for part in parts if part not in HARMLESS)) if life]


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.bench", description=__doc__)
    parser.add_argument("--part", action="append", choices=PARTS, help="only this part; may be repeated")
    parser.add_argument("--system", action="append", choices=SYSTEMS, help="only this system; may be repeated")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument(
        "--json", type=Path, default=Path("build/bench.json"), help="the samples are added to this file"
    )
    parser.add_argument("--docs", action="store_true", help="write the results of this file to docs/performance.*")
    options = parser.parse_args()
    results, measured_on = figures.load(options.json)
    if options.rounds:
        here = _machine()
        if results and measured_on != here:
            parser.error(f"{options.json} has samples that may be from another machine: delete it, or use --json")
        measured_on = here
    chosen, failed = [name for name in SYSTEMS if name in (options.system or SYSTEMS)], []
    for number, life in itertools.product(range(options.rounds), lives(options.part or list(PARTS))):
        for name in chosen[number % len(chosen) :] + chosen[: number % len(chosen)]:
            parts = [PARTS[part][0] for part in life if name in PARTS[part][1]]
            try:
                for key, samples in _measured(name, parts):
                    print(f"{name}, {key}:", *(f"{sample:.3f}" for sample in samples), flush=True)
                    results.setdefault(key, {}).setdefault(name, []).extend(samples)
                    figures.save(options.json, results, measured_on)
            except Exception:  # noqa: BLE001 (the samples of the other clusters still count)
                traceback.print_exc()
                failed.append(f"{name}: {', '.join(life)}")
    print(figures.report(results, SYSTEMS, measured_on))
    if options.docs:
        figures.write(results, SYSTEMS, measured_on)
    if failed:
        raise SystemExit("not measured completely: " + "; ".join(failed))


def _machine() -> str:
    return f"{machine.describe()}; MySQL {'.'.join(map(str, find_or_fetch().version))}"


def _measured(name: str, parts: list[Callable[[System], Samples]]) -> Iterator[tuple[str, list[float]]]:
    if not parts:
        return
    # The script survives only one fault. It is the yardstick, so it needs as many samples as raftctl.
    for _ in range(FAULTS if (name, parts) == (SCRIPT, [killed]) else 1):
        with started(name) as system:
            for measure in parts:
                yield from measure(system).items()


if __name__ == "__main__":
    main()
