"""Each power-on of a sandbox host is a new boot, and a shutdown stops the controller after mysqld."""

from __future__ import annotations

import shlex
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from raftctl.sandbox.cluster import Sandbox, Target, open_or_plan
from raftctl.sandbox.layout import Shape
from tests.support.waiting import wait_until

_BOOT_ID = shlex.join([sys.executable, "-c", "from raftctl.hosts.boot import boot_id; print(boot_id())"])
_CONTROLLER = f"""
trap 'if test -d /proc/$(cat "$0/pid"); then echo before; else echo after; fi > "$0/stopped"; exit' TERM
{_BOOT_ID} >> "$0/boots"
while :; do sleep 1000 & wait; done"""


@pytest.fixture
def sandbox() -> Iterator[Sandbox]:
    """One host. Its controller notes each start's boot, and whether it was stopped before or after mysqld."""
    with tempfile.TemporaryDirectory(prefix="sb-") as home:
        planned = open_or_plan(Path(home), Shape(nodes=1))
        assert isinstance(planned, Sandbox)
        planned.host("db1").configure(
            {
                "mysqld": {"argv": ["sh", "-c", 'echo $$ > "$0/pid"; exec sleep 1000', home]},
                "controller": {"argv": ["sh", "-c", _CONTROLLER, home], "restart": "always"},
            }
        )
        Path(home, "boots").touch()
        try:
            yield planned
        finally:
            planned.down(purge=False)


def _start(sandbox: Sandbox, target: Target) -> str:
    """Start the controller or its host, and return the boot that the controller sees."""
    boots = sandbox.directory / "boots"
    before = boots.read_text()
    sandbox.start("db1", target)
    wait_until(lambda: boots.read_text().count("\n") > before.count("\n"), what="the controller has started")
    return boots.read_text().splitlines()[-1]


def test_only_a_power_off_changes_the_boot(sandbox: Sandbox) -> None:
    first = _start(sandbox, Target.HOST)
    sandbox.freeze("db1", Target.HOST)
    sandbox.thaw("db1", Target.HOST)
    sandbox.kill("db1", Target.CONTROLLER)
    assert _start(sandbox, Target.HOST) == first  # the host is on
    sandbox.kill("db1", Target.HOST)
    second = _start(sandbox, Target.HOST)
    sandbox.down(purge=False)
    assert len({first, second, _start(sandbox, Target.HOST)}) == 3
    assert not (sandbox.directory / "stopped").exists()


@pytest.mark.parametrize(
    "stop", [lambda sandbox: sandbox.stop("db1", Target.HOST), Sandbox.shut_down], ids=["one host", "all hosts"]
)
def test_a_shutdown_stops_the_controller_after_mysqld(sandbox: Sandbox, stop: Callable[[Sandbox], None]) -> None:
    first = _start(sandbox, Target.HOST)
    stop(sandbox)
    assert (sandbox.directory / "stopped").read_text() == "after\n"
    assert sandbox.host("db1").pids() == []
    assert _start(sandbox, Target.HOST) != first


def test_a_frozen_host_does_not_hold_up_a_shutdown(sandbox: Sandbox) -> None:
    _start(sandbox, Target.HOST)
    sandbox.freeze("db1", Target.HOST)
    sandbox.shut_down()
    assert sandbox.host("db1").pids() == []
    sandbox.shut_down()  # it is off
