"""Strangers connect to every port, and controllers have few or no free descriptors.

No controller restarts, no election starts, writes continue, and a restarted member can join."""

from __future__ import annotations

import contextlib
import datetime as dt
import json
import resource
import subprocess
import sys
import time
from collections.abc import Iterator

import pytest

from raftctl.hosts.services import Unit
from raftctl.sandbox.cluster import Target
from tests.support.faults import strangers
from tests.support.stage import Stage
from tests.support.waiting import wait_until

DESCRIPTORS = 1024
WITHOUT_SECONDS = 10.0
# A visit lasts longer than both. On a busy machine, writes pause for two seconds without any strangers.
PAUSE_SECONDS_MAX = 6.0
JOIN_SECONDS_MAX = 6.0

pytestmark = [pytest.mark.mysql, pytest.mark.netns, pytest.mark.timeout(300)]

SETTINGS = ()  # the default timeouts: detection is the subject here


@pytest.fixture(scope="module")
def strangers_address(stage: Stage) -> str:
    """Add an address for strangers to this machine's interface to the members."""
    network = stage.sandbox.layout.network()
    assert network
    ours = network.outside_address
    found = subprocess.run(["ip", "-json", "addr", "show", "to", ours], check=True, capture_output=True, timeout=10)
    address = ours.rpartition(".")[0] + ".200"
    command = ["ip", "addr", "add", f"{address}/24", "dev", json.loads(found.stdout)[0]["ifname"]]
    subprocess.run(command, check=True, timeout=10)
    return address


@pytest.fixture(scope="module", autouse=True)
def few_descriptors(stage: Stage) -> None:
    """Limit the descriptors of the controllers and of their successors."""
    for name in stage.sandbox.layout.names:
        host = stage.sandbox.host(name)
        controller = host.services.main_pid(Unit.CONTROLLER, timeout=10)
        for pid in (host.pids()[0], controller):
            resource.prlimit(pid, resource.RLIMIT_NOFILE, (DESCRIPTORS, DESCRIPTORS))


def controllers(stage: Stage) -> dict[str, int | None]:
    return {
        name: stage.sandbox.host(name).services.main_pid(Unit.CONTROLLER, timeout=10)
        for name in stage.sandbox.layout.names
    }


@contextlib.contextmanager
def visited(what: str, source: str, seconds: float, addresses: list[str]) -> Iterator[subprocess.Popen[str]]:
    command = [sys.executable, strangers.__file__, what, source, str(seconds), *addresses]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def restart(stage: Stage, member: str) -> float:
    """Kill a member's controller.

    Returns how many seconds the next one needs from its first line to a confirmed state."""
    log = stage.sandbox.directory / member / "log" / "controller.log"
    before = log.stat().st_size
    stage.sandbox.kill(member, Target.CONTROLLER)
    stage.sandbox.start(member, Target.CONTROLLER)

    def joined() -> float | None:
        lines = log.read_text()[before:].splitlines()
        at = [said_at(line) for line in lines]
        confirmed = [said_at(line) for line in lines if "caught up with the leader" in line]
        return (confirmed[0] - at[0]).total_seconds() if confirmed else None

    return wait_until(joined, what=f"{member} is back", timeout=60)


def said_at(line: str) -> dt.datetime:
    return dt.datetime.strptime(line[:23], "%Y-%m-%d %H:%M:%S,%f")  # noqa: DTZ007


def errors(stage: Stage) -> list[str]:
    logs = [stage.sandbox.directory / name / "log" / "controller.log" for name in stage.sandbox.layout.names]
    return [line for log in logs for line in log.read_text().splitlines() if "Error" in line][-20:]


VISITS = [
    ("idle", 30.0, ("raft", "api", "mysql")),
    ("flood", 10.0, ("raft",)),
    ("handshakes", 10.0, ("raft", "api")),
    ("requests", 10.0, ("api",)),
]


@pytest.mark.parametrize(("what", "seconds", "ports"), VISITS, ids=[what for what, *_ in VISITS])
def test_strangers_disturb_nobody(
    stage: Stage, strangers_address: str, what: str, seconds: float, ports: tuple[str, ...]
) -> None:
    before = stage.wait_healthy()
    running = controllers(stage)
    members = stage.cluster.inventory.members()
    addresses = [getattr(member, port) for member in members.values() for port in ports]
    bystander = next(name for name in members if name not in (before.primary, before.leader))
    with stage.writing(patience=30.0) as writer:
        with visited(what, strangers_address, seconds, addresses) as strangers_there:
            assert writer.wait_for(500, 60), stage.story()
            joined = restart(stage, bystander)
            said, _ = strangers_there.communicate(timeout=seconds + 60)
        assert writer.wait_for(20, 60), stage.story()
    print(said, f"joined after {joined} s, longest pause {writer.longest_pause:.3f} s")
    after = stage.wait_healthy()
    assert {**controllers(stage), bystander: None} == {**running, bystander: None}, errors(stage)
    assert (after.primary, after.epoch, after.term) == (before.primary, before.epoch, before.term), stage.story()
    assert writer.errors == []
    assert writer.longest_pause < PAUSE_SECONDS_MAX
    assert joined < JOIN_SECONDS_MAX
    stage.verify(writer)


def test_a_primary_is_watched_without_a_free_descriptor(stage: Stage) -> None:
    """Controller and watchdog cannot open anything for a while.

    Afterwards they still notice the death of mysqld."""
    before = stage.wait_healthy()
    assert before.primary
    services = stage.sandbox.host(before.primary).services
    watching = {unit: services.main_pid(unit, timeout=10) for unit in (Unit.CONTROLLER, Unit.WATCHDOG)}
    with stage.writing(patience=30.0) as writer:
        for pid in watching.values():
            resource.prlimit(pid, resource.RLIMIT_NOFILE, (3, DESCRIPTORS))
        time.sleep(WITHOUT_SECONDS)  # what must not happen would happen meanwhile
        for pid in watching.values():
            resource.prlimit(pid, resource.RLIMIT_NOFILE, (DESCRIPTORS, DESCRIPTORS))
        assert {unit: services.main_pid(unit, timeout=10) for unit in watching} == watching, errors(stage)
        assert writer.errors == []
        assert stage.wait_healthy().epoch == before.epoch
        stage.sandbox.kill(before.primary, Target.MYSQLD)
        stage.wait_new_primary(before.primary)
        assert writer.wait_for(20, 60), stage.story()
    stage.verify(writer)
