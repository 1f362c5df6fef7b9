"""The virtual IP follows the primary, and outlasts a failure of raftctl alone."""

from __future__ import annotations

import time
from collections.abc import Iterator

import pytest

from raftctl.cluster.settings.vip import Claim, Vip, parse_address
from raftctl.controller.vip import holder
from raftctl.controller.vip.files import VipFiles
from raftctl.hosts import tcp_sockets
from raftctl.hosts.services import Unit
from raftctl.sandbox.cluster import Target
from tests.support import vip
from tests.support.namespaces import entries, inside, ip
from tests.support.stage import Stage, start_stage
from tests.support.waiting import at_once, wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]

LEASE_SECONDS = 8
SETTINGS = (f"raft.election_timeout={LEASE_SECONDS // 4}s", "failover.cooldown=0s")


@pytest.fixture(scope="module")
def stage(distribution) -> Iterator[Stage]:
    with start_stage(settings=SETTINGS, vip=True) as made:
        yield made


def settled(stage: Stage) -> str:
    """Wait until the primary, and only that, has the address."""
    primary = stage.healthy_primary()
    vip.wait_for_holders(stage.sandbox, primary)
    return primary


def test_a_switchover_moves_it_and_ends_idle_connections(stage: Stage) -> None:
    old = settled(stage)
    shown = stage.printed_status()["vip"]
    assert shown == {"address": f"{vip.address_of(stage.sandbox)}/24", "holder": old}
    with (
        vip.writing(stage) as writer,
        vip.session(stage) as idle,
        vip.session(stage, stage.endpoint(old).host) as direct,
    ):
        stage.switch_over()
        vip.wait_until_ended(idle)
        assert direct.scalar("SELECT 1") == 1
    assert stage.status().vip.holder == settled(stage) != old
    stage.verify(writer)


def test_it_follows_a_killed_mysqld(stage: Stage) -> None:
    old = settled(stage)
    with vip.writing(stage, patience=30.0) as writer, vip.session(stage) as idle:
        stage.sandbox.kill(old, Target.MYSQLD)
        vip.wait_until_ended(idle)
        stage.wait_new_primary(old)
    assert settled(stage) != old
    assert [error for error in writer.errors if "timed out" in error or "no answer" in error] == []
    stage.verify(writer)


def test_the_kernel_takes_it_from_a_frozen_host(stage: Stage) -> None:
    old = settled(stage)
    with vip.writing(stage) as writer:
        stage.sandbox.freeze(old, Target.HOST)
        try:
            vip.wait_for_holders(stage.sandbox, stage.wait_new_primary(old).primary)
            assert writer.wait_for(5, vip.SECONDS)
        finally:
            stage.sandbox.thaw(old, Target.HOST)
    assert settled(stage) != old
    stage.verify(writer)


def test_a_primary_that_is_cut_off_gives_it_up(stage: Stage) -> None:
    old = settled(stage)
    with vip.writing(stage) as writer, vip.session(stage) as idle:
        stage.sandbox.partition([[old]], one_way=False)
        try:
            vip.wait_for_holders(stage.sandbox, stage.wait_new_primary(old).primary)
            vip.wait_until_ended(idle)
            assert writer.wait_for(5, vip.SECONDS)
        finally:
            stage.sandbox.heal()
    assert settled(stage) != old
    stage.verify(writer)


def test_it_comes_back_and_corrects_a_neighbour(stage: Stage) -> None:
    primary, address = settled(stage), vip.address_of(stage.sandbox)
    ip(vip.space(stage.sandbox, primary), f"address del {address}/24 dev eth0")
    vip.wait_for_holders(stage.sandbox, primary)
    other = vip.space(stage.sandbox, next(name for name in stage.sandbox.layout.names if name != primary))
    ip(other, f"neigh replace {address} lladdr 02:00:00:00:00:99 dev eth0 nud stale")
    wait_until(lambda: "00:99" not in ip(other, f"neigh show {address}"), what="an announcement")


def test_neither_a_restart_nor_the_death_of_all_controllers_drops_it(stage: Stage) -> None:
    primary, sandbox = settled(stage), stage.sandbox
    with vip.writing(stage, patience=30.0) as writer, vip.session(stage) as idle:
        for unit in (Unit.WATCHDOG, Unit.CONTROLLER):
            sandbox.host(primary).services.restart(unit, timeout=60)
        assert settled(stage) == primary
        at_once(*(lambda name=name: sandbox.kill(name, Target.CONTROLLER) for name in sandbox.layout.names))
        try:
            end = time.monotonic() + 2 * LEASE_SECONDS
            while time.monotonic() < end:
                assert writer.wait_for(10, vip.SECONDS), writer.errors
                assert vip.address_of(sandbox) in entries(vip.space(sandbox, primary))
        finally:
            for name in sorted(sandbox.layout.names, key=lambda name: name != primary):
                sandbox.start(name, Target.CONTROLLER)
        assert settled(stage) == primary
        assert (idle.scalar("SELECT 1"), writer.errors) == (1, [])


def test_it_goes_from_a_host_without_controller_and_watchdog(stage: Stage) -> None:
    old = settled(stage)
    with vip.writing(stage) as writer:
        stage.sandbox.host(old).services.mask(Unit.WATCHDOG, timeout=10)
        stage.sandbox.kill(old, Target.CONTROLLER)
        stage.sandbox.kill(old, Target.WATCHDOG, restart=False)
        try:
            vip.wait_for_holders(stage.sandbox, stage.wait_new_primary(old).primary)
            assert writer.wait_for(5, vip.SECONDS)
        finally:
            stage.sandbox.start(old, Target.HOST)
    stage.verify(writer)


def test_mysql_ends_the_sessions_if_the_kernel_cannot(stage: Stage, tmp_path, monkeypatch) -> None:
    primary = settled(stage)
    address = Vip(parse_address(vip.address_of(stage.sandbox).replace(".100", ".101") + "/24"))
    ip(vip.space(stage.sandbox, primary), f"address add {address.address} dev eth0")
    monkeypatch.setattr(tcp_sockets, "reset", lambda _: False)
    monkeypatch.setattr(holder, "CALL_SECONDS", vip.SECONDS)  # this holder lacks a controller's priority
    with vip.session(stage, str(address.ip)) as idle, vip.session(stage) as other:
        with inside(vip.space(stage.sandbox, primary)):
            holder.Holder(stage.own_endpoint(primary), VipFiles(tmp_path)).tend(address, Claim(linger_seconds=0))
        vip.wait_until_ended(idle)
        assert (other.scalar("SELECT 1"), vip.holders(stage.sandbox, str(address.ip))) == (1, [])


def test_it_is_changed_to_ipv6_and_removed_online(stage: Stage) -> None:
    old, sandbox, six = settled(stage), stage.sandbox, "fd00:7e57::100"
    change = ("config", "set", f"vip.address={six}/64", "--yes")
    refused = stage.raftctl(*change)
    assert (refused.returncode, "no interface" in refused.stderr) == (1, True), refused
    for number, name in enumerate(sandbox.layout.names, 1):
        ip(vip.space(sandbox, name), f"address add fd00:7e57::{number}/64 dev eth0 nodad")
    switch = f"rc{sandbox.layout.tag}-switch"
    ip(switch, "address add fd00:7e57::fe/64 dev br0 nodad")
    with vip.session(stage) as idle:
        assert (done := stage.raftctl(*change)).returncode == 0, done
        vip.wait_until_ended(idle)
    assert (vip.holders(sandbox), vip.holders(sandbox, six)) == ([], [old])
    with inside(switch):
        idle = vip.session(stage, six)
    with idle:
        stage.switch_over()
        vip.wait_until_ended(idle)
    with inside(switch), vip.session(stage, six) as conn:
        assert conn.scalar("SELECT @@read_only") == 0
    assert stage.raftctl("config", "set", "vip.address=none", "--yes").returncode == 0
    vip.wait_for_holders(sandbox, address=six)
    assert stage.wait_healthy().vip is None
    assert stage.raftctl("config", "set", f"vip.address={vip.address_of(sandbox)}/24", "--yes").returncode == 0
    assert settled(stage) != old


def test_a_new_member_gets_it_on_its_own_interface_even_by_force(stage: Stage) -> None:
    """The last test: it leaves the cluster with one member."""
    settled(stage)
    sandbox = stage.sandbox
    others, name = sandbox.layout.names, sandbox.add(witness=False)
    text = sandbox.inventory.read_text()
    sandbox.inventory.write_text(text.replace(f"{name}:\n", f"{name}:\n          raftctl_vip_interface: eth0.v\n"))
    refused = stage.raftctl("member", "add", name, "--yes")
    assert (refused.returncode, "no interface eth0.v" in refused.stderr) == (1, True), refused
    ip(vip.space(sandbox, name), "link add eth0.v up type veth peer name other-end")
    ip(vip.space(sandbox, name), "link set other-end up")
    assert (done := stage.raftctl("member", "add", name, "--yes")).returncode == 0, done
    stage.wait_healthy()
    at_once(*(lambda other=other: sandbox.kill(other, Target.HOST) for other in others))
    assert (done := stage.raftctl("force-members", name, "--confirm", "sandbox")).returncode == 0, done
    vip.wait_for_holders(sandbox, name)
    assert entries(vip.space(sandbox, name))[vip.address_of(sandbox)]["dev"] == "eth0.v"
