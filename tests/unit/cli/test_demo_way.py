"""The demo's application gets one address where this machine allows it."""

from __future__ import annotations

import shlex
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftctl.cli.commands import demo
from raftctl.errors import HostError
from raftctl.inventory.load import load_inventory
from raftctl.sandbox import layout as layouts
from raftctl.sandbox import one_address
from raftctl.sandbox.cluster import Sandbox
from raftctl.sandbox.network import LOOPBACK, is_free
from raftctl.secret import Secret
from tests.support.builders.peer_certificates import write_certificates
from tests.support.programs.haproxy import haproxy_command
from tests.support.programs.hook_programs import a_program
from tests.support.waiting import wait_until

LOGIN = demo.Login("app", Secret("secret"), "app")


@pytest.fixture
def directory() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="d-") as name:  # short enough for a sandbox
        yield Path(name)


def way_of(directory: Path, layout: layouts.Layout, authority: Path | None = None):
    """No controller runs, so whoever asks them finds no primary."""
    sandbox = Sandbox(directory, layout)
    sandbox.write_inventory()
    inventory = load_inventory(sandbox.inventory).cluster(layouts.CLUSTER)
    if authority:
        assert inventory.credentials.is_relative_to(directory)
        inventory.credentials.mkdir(parents=True, exist_ok=True)
        shutil.copy(authority, inventory.credentials / "ca.crt")
    cluster = SimpleNamespace(inventory=inventory, status=lambda: SimpleNamespace(members=(), primary=None))
    return demo.way_to_primary(sandbox, cluster, LOGIN)


def test_a_vip_comes_first(directory: Path) -> None:
    layout = layouts.Layout((), {}, "abcdef", "10.64.0.0/24", vip=True)
    with way_of(directory, layouts.extend(layout, witness=False)) as way:
        assert str(way.endpoint()) == "10.64.0.100:3306"


def test_haproxy_comes_next_and_ends_with_the_demo(directory: Path, tmp_path: Path, monkeypatch) -> None:
    a_program(tmp_path, f'exec {shlex.join(haproxy_command())} "$@"', "haproxy")
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    layout = layouts.plan(directory, layouts.Shape())
    with way_of(directory, layout, authority=Path(write_certificates(directory, "db1")["ca"])) as way:
        endpoint = way.endpoint()
        listening = f":{endpoint.port:04X} 00000000:0000 0A"  # to bind the port as a probe could keep HAProxy from it
        wait_until(lambda: listening in Path("/proc/net/tcp").read_text(), what="HAProxy listens")
    assert (endpoint.host, is_free(endpoint.port)) == (LOOPBACK, True)


@pytest.mark.parametrize("program", [None, shutil.which("false"), "/no/haproxy"])
def test_without_a_usable_haproxy_the_controllers_are_asked(directory: Path, program: str | None, monkeypatch) -> None:
    monkeypatch.setattr(demo, "find_haproxy", lambda: program)
    with way_of(directory, layouts.plan(directory, layouts.Shape())) as way:
        assert way.endpoint() is None


def test_neither_another_user_nor_root_without_the_capability_has_namespaces(monkeypatch) -> None:
    def refuse(*arguments: str) -> str:
        if "add" in arguments:
            raise HostError("Operation not permitted")
        return ""

    monkeypatch.setattr("raftctl.sandbox.network._ip", refuse)
    for user in (0, 1000):
        monkeypatch.setattr("os.geteuid", lambda user=user: user)
        assert not one_address.has_namespaces()
