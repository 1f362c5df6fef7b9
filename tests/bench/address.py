"""What an application with one address sees, at the VIP and through HAProxy.

The client that tries every member ("direct") measures the same faults at the same time."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import itertools
import math
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Final

from raftctl.mysql.connection.client import Endpoint
from raftctl.sandbox.cluster import Target
from raftctl.sandbox.network import LOOPBACK
from tests.bench.application import Application, Write, hanging
from tests.bench.choices import Choices
from tests.bench.clusters import GIVE_UP_SECONDS, System
from tests.bench.names import DIRECT, HAPROXY, SEARCHING, VIP
from tests.bench.results import Samples
from tests.support import vip
from tests.support.programs.haproxy import start_haproxy
from tests.support.waiting import wait_until

TIMEOUT_SECONDS: Final = 1.0
SHORT_TIMEOUT_SECONDS: Final = 0.25
CONNECTIONS: Final = 1000
WARM_WRITES: Final = 20

Addresses = Mapping[str, Endpoint]
Action = Callable[[str], object]  # gets the primary


def outage(writes: Sequence[Write], old: str) -> float | None:
    """Return the seconds from the last write on `old` to the first one elsewhere, None before there is one."""
    again = min((write.at for write in writes if write.member != old), default=None)
    return None if again is None else again - max(write.at for write in writes if write.at < again)


def longest_pause(writes: Sequence[Write], since: float, until: float) -> float:
    times = [since, *sorted(write.at for write in writes if since < write.at < until), until]
    return max(after - before for before, after in itertools.pairwise(times))


@dataclasses.dataclass(frozen=True)
class _Clients:
    direct: Mapping[str, Sequence[float]]
    applications: Mapping[str, Application]

    def writes(self) -> dict[str, list[Write]]:
        direct = [Write(at, member) for member, times in self.direct.items() for at in times]
        return {DIRECT: direct} | {way: list(one.writes) for way, one in self.applications.items()}

    def errors(self, since: float) -> dict[str, int]:
        return {way: sum(at > since for at in one.errors) for way, one in self.applications.items()}

    def have_left(self, old: str) -> bool:
        """This is cheap, so that the question does not delay the clients."""
        is_direct_done = any(times for member, times in self.direct.items() if member != old)
        return is_direct_done and all(one.writes[-1].member != old for one in self.applications.values())


@contextlib.contextmanager
def both_addresses(system: System) -> Iterator[Addresses]:
    assert system.stage
    with start_haproxy(system.sandbox.inventory, release=system.release) as proxy:
        proxied = dataclasses.replace(system.stage.login, host=LOOPBACK, port=proxy.primary_port)
        yield {VIP: vip.endpoint(system.stage), HAPROXY: proxied}


@contextlib.contextmanager
def _writing(system: System, addresses: Addresses, timeout: float, *, searching: bool = False) -> Iterator[_Clients]:
    ways = {way: [at] for way, at in addresses.items()}
    if searching:
        ways[SEARCHING] = [system.endpoint(name) for name in system.names]
    members = {member.address: member.name for member in system.sandbox.layout.members}
    with contextlib.ExitStack() as stack:
        applications = {way: stack.enter_context(Application(at, members, timeout)) for way, at in ways.items()}
        direct = stack.enter_context(system.writing(patience=timeout))
        for way, one in applications.items():
            wait_until(lambda one=one: len(one.writes) > WARM_WRITES, what=f"writes: {way}", timeout=GIVE_UP_SECONDS)
        yield _Clients(direct, applications)


def _changes(
    system: System,
    choices: Choices,
    name: str,
    fault: Action,
    end: Action,
    timeout: float = TIMEOUT_SECONDS,
    *,
    searching: bool = False,
) -> Samples:
    """Change the primary by `fault`. Each change adds one sample to each key, so their positions pair them."""
    found: Samples = defaultdict(list)
    with both_addresses(system) as addresses:
        for _ in range(choices.faults):
            old = system.primary
            with _writing(system, addresses, timeout, searching=searching) as clients:
                fault(old)
                wait_until(partial(clients.have_left, old), what="writes to another member", timeout=GIVE_UP_SECONDS)
            for way, writes in clients.writes().items():
                found[f"{name} {way}"].append(outage(writes, old))
            end(old)
            system.settle()
    return found


def killed(system: System, choices: Choices) -> Samples:
    return _changes(system, choices, "killed", system.kill_mysqld, system.start_mysqld)


def killed_while_searching(system: System, choices: Choices) -> Samples:
    """One more client logs in to one member after the other. Its logins take processor time from the failover."""
    return _changes(system, choices, "killed", system.kill_mysqld, system.start_mysqld, searching=True)


def host_lost(system: System, choices: Choices, name: str = "host_lost", timeout: float = TIMEOUT_SECONDS) -> Samples:
    freeze, thaw = (partial(action, target=Target.HOST) for action in (system.sandbox.freeze, system.sandbox.thaw))
    return _changes(system, choices, name, freeze, thaw, timeout)


def host_lost_impatient(system: System, choices: Choices) -> Samples:
    """Nobody resets a connection to a frozen host's VIP, so the client's timeout decides the outage."""
    return host_lost(system, choices, "host_lost_impatient", SHORT_TIMEOUT_SECONDS)


def isolated(system: System, choices: Choices) -> Samples:
    sandbox = system.sandbox
    return _changes(
        system, choices, "isolated", lambda old: sandbox.partition([[old]], one_way=False), lambda _: sandbox.heal()
    )


def without_controllers(system: System, choices: Choices) -> Samples:
    """Counts until the controllers are back and the cluster is healthy."""
    sandbox = system.sandbox
    with (
        both_addresses(system) as addresses,
        _writing(system, addresses, TIMEOUT_SECONDS) as clients,
        ThreadPoolExecutor(len(system.names)) as pool,
    ):
        began = time.monotonic()
        list(pool.map(partial(sandbox.kill, target=Target.CONTROLLER), system.names))
        time.sleep(choices.dead_seconds)
        list(pool.map(partial(sandbox.start, target=Target.CONTROLLER), system.names))
        system.settle()
        ended = time.monotonic()
    found = {f"dead {way}": [longest_pause(writes, began, ended)] for way, writes in clients.writes().items()}
    found |= {f"dead_errors {way}": [count] for way, count in clients.errors(began).items()}
    return found | {"dead_seconds": [choices.dead_seconds]}


def hangs(system: System, choices: Choices) -> Samples:
    """Open CONNECTIONS at each address, spread over the kills."""
    found: Samples = defaultdict(list)
    count = math.ceil(CONNECTIONS / choices.faults)
    with both_addresses(system) as addresses:
        places = {way: (at.host, at.port) for way, at in addresses.items()}
        for _ in range(choices.faults):
            old = system.primary
            with _writing(system, addresses, TIMEOUT_SECONDS) as clients:
                hung = asyncio.run(hanging(places, count, partial(system.kill_mysqld, old)))
                wait_until(partial(clients.have_left, old), what="writes to another member", timeout=GIVE_UP_SECONDS)
            for way, number in hung.items():
                found[f"hanging {way}"].append(number)
            found["opened"].append(count)
            system.start_mysqld(old)
            system.settle()
    return found
