"""A cluster that publishes its primary in all three ways, and the checker of that promise."""

from __future__ import annotations

import contextlib
import dataclasses
import http.client
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import dns.exception

from raftctl.reports.publishing import Stamp
from raftctl.sandbox.layout import CLUSTER
from raftctl.sandbox.up import bring_up
from tests.support.programs.consul import Consul, consul
from tests.support.programs.hook_programs import a_program, lines_of
from tests.support.programs.name_servers import ZONE, NameServer, name_server
from tests.support.stage import WAIT_SECONDS, Stage, reopened, start_stage
from tests.support.waiting import wait_until

NAME = f"db.{ZONE}"
# A member's run waits while its file `hold-MEMBER` exists. `timeout` gives the waiting a process group of its own.
_PROGRAM = """\
cd {files}; echo $$ > began-$RAFTCTL_MEMBER
test -e fail && echo the API is down && exit 3
timeout 100 sh -c 'while [ -e hold-$RAFTCTL_MEMBER ]; do sleep 0.02; done; echo $RAFTCTL_PRIMARY_ADDRESS >> {result}'"""


@dataclasses.dataclass(frozen=True)
class Estate:
    """`files`: the directory of `publish.program`, whose result is the last line of the file `result`."""

    stage: Stage
    dns: NameServer
    consul: Consul
    files: Path

    def ip(self, member: str) -> str:
        return self.stage.sandbox.layout.member(member).address

    def leads_to(self) -> list[list[str]]:
        """Return the addresses in DNS, in Consul's key and service, and by the program."""
        in_key, by_program = self.consul.keys(CLUSTER).get("", ""), "".join(lines_of(self.files / "result")[-1:])
        hosts = [[address.rpartition(":")[0]] for address in (in_key, by_program)]
        return [self.dns.records(NAME), self.consul.resolve(CLUSTER), *hosts]

    def wait_for(self, member: str) -> None:
        try:
            wanted = [[self.ip(member)]] * 4
            wait_until(lambda: self.leads_to() == wanted, what=f"all lead to {member}", timeout=WAIT_SECONDS)
        except AssertionError as error:
            raise AssertionError(f"{error}: {self.leads_to()}; {self.stage.status().issues}") from None

    def published_primary(self) -> str:
        primary = self.stage.healthy_primary()
        self.wait_for(primary)
        return primary

    @contextlib.contextmanager
    def file(self, name: str) -> Iterator[None]:
        (self.files / name).touch()
        try:
            yield
        finally:
            (self.files / name).unlink(missing_ok=True)

    @contextlib.contextmanager
    def watched(self, pause_seconds: float = 0.02) -> Iterator[dict[str, list[tuple[float, Stamp]]]]:
        """Yield each stamp of each server with the time at which it was first seen. None may go back."""
        readers = {"dns": lambda: self.dns.stamp(NAME), "consul": lambda: self.consul.stamp(CLUSTER)}
        seen: dict[str, list[tuple[float, Stamp]]] = {server: [] for server in readers}
        stop = threading.Event()

        def watch(read: Callable[[], Stamp | None], stamps: list[tuple[float, Stamp]]) -> None:
            while not stop.wait(pause_seconds):
                with contextlib.suppress(OSError, EOFError, dns.exception.DNSException, http.client.HTTPException):
                    if (stamp := read()) and (not stamps or stamps[-1][1] != stamp):
                        stamps.append((time.monotonic(), stamp))

        threads = [threading.Thread(target=watch, args=(read, seen[server])) for server, read in readers.items()]
        for thread in threads:
            thread.start()
        try:
            yield seen
        finally:
            stop.set()
            for thread in threads:
                thread.join()
        for server, stamps in seen.items():
            positions = [stamp.position for _, stamp in stamps]
            assert positions, f"{server} never had a stamp"
            assert positions == sorted(positions), f"{server} went back: {positions}"


@contextlib.contextmanager
def start_estate(*settings: str) -> Iterator[Estate]:
    """The servers listen on this machine's address in the members' network."""
    with start_stage(settings=settings) as stage, tempfile.TemporaryDirectory(prefix="publish-") as name:
        network, files = stage.sandbox.layout.network(), Path(name)
        assert network is not None
        with name_server("knot", network.outside_address) as server, consul(network.outside_address) as agent:
            program = a_program(files, _PROGRAM.format(files=files, result="result"), "publish")
            changes = server.settings(NAME) | agent.settings(CLUSTER) | {"publish.program": program}
            sandbox = bring_up(stage.sandbox.directory, changes=changes)
            yield Estate(reopened(dataclasses.replace(stage, sandbox=sandbox)), server, agent, files)
