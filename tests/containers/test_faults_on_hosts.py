"""Faults on hosts with systemd and MySQL's own unit, reached over SSH with sudo."""

from __future__ import annotations

import datetime as dt
import json

import pytest

from raftctl.hosts.services import FLUSHER_UNIT, UNIT_DIRECTORY
from tests.support.hosts.container_hosts import ContainerHosts
from tests.support.stage import Stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.docker, pytest.mark.timeout(1200)]

# The same program, under the name of another release.
ANOTHER_RELEASE = """set -e
cd /opt/raftctl
cp -a "$(dirname "$(readlink -f raftctl)")" 1.6.0-0
ln -sfn 1.6.0-0/raftctl raftctl
systemctl restart raftctl-controller
"""


def primary_of(stage: Stage) -> str:
    primary = stage.wait_healthy().primary
    assert primary is not None
    return primary


@pytest.mark.core
def test_status_through_ssh_alone(hosts: ContainerHosts, orders: Stage) -> None:
    status = json.loads(hosts.raftctl("--via", "ssh", "status", "-o", "json"))
    assert {member["via"] for member in status["members"]} == {"ssh"}


@pytest.mark.core
def test_status_on_a_database_host_needs_no_inventory(hosts: ContainerHosts, orders: Stage) -> None:
    """The environment is cron's."""
    status = json.loads(hosts.sh("db2", "cd / && env -i PATH=/usr/bin:/bin raftctl status -o json --timeout 30s"))
    assert (status["cluster"], status["health"], len(status["members"])) == ("orders", "ok", 3)


def test_logs_show_why_debians_mysqld_does_not_start(hosts: ContainerHosts, orders: Stage) -> None:
    """It writes to a file, so the journal has only the exit status."""
    replica, options = next(name for name in ("db2", "db3") if name != primary_of(orders)), "/etc/mysql/conf.d/typo.cnf"
    hosts.sh(replica, f"cat > {options}", data=b"[mysqld]\nmax_conections = 5\n")
    try:
        hosts.sh(replica, "systemctl restart --no-block mysql")
        wait_until(lambda: "max_conections" in hosts.raftctl("logs", replica), what="MySQL's error", timeout=120)
        assert "max_conections" not in hosts.sh(replica, "journalctl -u mysql")
    finally:
        hosts.sh(replica, f"rm {options}")
    orders.wait_healthy()

    def lines(*flags: str) -> list[dict[str, str]]:
        return json.loads(hosts.raftctl("logs", replica, *flags, "-o", "json"))

    everything = lines("--since", "1h")
    at = next(line["at"] for line in everything if "max_conections" in line["text"])
    before = [line for line in everything if dt.datetime.fromisoformat(line["at"]) <= dt.datetime.fromisoformat(at)]
    hosts.sh(replica, "cd /var/log/mysql && gzip -c error.log > error.log.1.gz && : > error.log")
    assert lines("--since", "1h", "--until", at) == before
    assert lines("--since", "1h", "--until", at, "-n", "30") == lines("--until", at, "-n", "30") == before[-30:]


@pytest.mark.core
def test_a_stop_of_mysqld_by_systemctl_acknowledges_nothing_falsely(hosts: ContainerHosts, orders: Stage) -> None:
    old = primary_of(orders)
    with orders.writing() as writer:
        hosts.sh(old, "systemctl stop mysql", timeout=300)
        orders.wait_new_primary(old)
        assert writer.wait_for(20, 120), orders.story()
    hosts.sh(old, "systemctl start mysql", timeout=300)
    orders.verify(writer)
    assert not [entry for entry in orders.history() if entry.kind == "unacknowledged-removed"], "it was stopped cleanly"


def test_systemctl_stop_of_the_controller_hands_over_and_a_restart_does_not(
    hosts: ContainerHosts, orders: Stage
) -> None:
    old, since = primary_of(orders), orders.history()[-1].index
    both = "raftctl-controller raftctl-watchdog"
    with orders.writing() as writer:
        hosts.sh(old, "systemctl restart raftctl-controller", timeout=120)
        assert primary_of(orders) == old
        hosts.sh(old, f"systemctl mask --now {both} && systemctl unmask {both} && systemctl start {both}", timeout=200)
        assert primary_of(orders) == old
        hosts.sh(old, "systemctl stop raftctl-controller", timeout=120)
        assert hosts.sh(old, "systemctl show --property=Result --value raftctl-controller").strip() == "success"
        assert not orders.takes_a_write(old), orders.story()
        assert writer.wait_for(20, 120), orders.story()
    hosts.sh(old, "systemctl start raftctl-controller", timeout=120)
    orders.verify(writer)
    begun = [entry.kind for entry in orders.history() if entry.index > since and entry.kind.startswith("begin-")]
    assert begun == ["begin-switchover"]


def test_unlogged_rows_are_kept_with_the_rights_of_mysqlds_user(hosts: ContainerHosts, orders: Stage) -> None:
    old = primary_of(orders)
    hosts.sql(old, "SET sql_log_bin = 0; CREATE DATABASE alone; CREATE TABLE alone.t (id INT PRIMARY KEY)")
    hosts.raftctl("switchover", "--yes")
    orders.wait_healthy()
    hosts.sql(old, "RESET BINARY LOGS AND GTIDS")

    def copies(status):
        return [
            one for row in status.members if row.name == old for one in row.mysql.kept if one.path.endswith("-data")
        ]

    kept = copies(orders.wait(lambda s: s.health == "ok" and copies(s), "it is kept and rebuilt", timeout=300))[-1]
    assert hosts.sh(old, f"stat -c %U {kept.path}/alone/t.ibd; stat -c %a {kept.path}").split() == ["mysql", "700"]
    hosts.sh(old, kept.remove)
    orders.wait(lambda s: kept not in copies(s), "it is no longer listed")


def test_a_rolling_restart_stops_at_a_bad_option_and_continues(hosts: ContainerHosts, orders: Stage) -> None:
    old, since = primary_of(orders), orders.history()[-1].index
    pids = {row.name: hosts.main_pid(row.name, "mysql") for row in orders.status().members}
    first, second = (name for name in pids if name != old)
    options = hosts.layout(second).option_file

    def restart_with(line: str) -> str:
        hosts.sh(second, f"cp -p {options} /root/options && cat >> {options}", data=f"\n[mysqld]\n{line}\n".encode())
        try:
            done = hosts.attempt("restart", "--yes")
        finally:
            hosts.sh(second, f"mv /root/options {options}")
        assert done.returncode == 1, done
        return done.stderr

    with orders.writing() as writer:
        assert "(invalid-options)" in restart_with("no_such_option = 1")
        errors = restart_with("innodb_page_size = 4096")  # valid, but not for these files
        assert f"restarted: {first}; left: {second}, {old}" in errors
        assert "[ERROR]" in errors
        assert hosts.main_pid(old, "mysql") == pids[old]
        hosts.raftctl("restart", "--yes", second, old)
        assert writer.wait_for(20, 120), orders.story()
    assert all(hosts.main_pid(name, "mysql") not in ("0", pid) for name, pid in pids.items())
    begun = [entry.kind for entry in orders.history() if entry.index > since and entry.kind.startswith("begin-")]
    assert begun == ["begin-switchover"]
    orders.verify(writer)


def test_the_sandbox_of_the_units_lets_them_hold_mysqlds_process(hosts: ContainerHosts, orders: Stage) -> None:
    """With this handle, fencing kills mysqld without systemd."""
    primary = primary_of(orders)
    for unit in ("raftctl-controller", "raftctl-watchdog"):
        held = f"grep -h ^Pid: /proc/{hosts.main_pid(primary, unit)}/fdinfo/* || true"
        wait_until(
            lambda held=held: hosts.main_pid(primary, "mysql") in hosts.sh(primary, held).split(),
            what=f"{unit} holds mysqld's process",
        )


def test_controller_and_watchdog_of_the_primary_that_are_killed_come_back(hosts: ContainerHosts, orders: Stage) -> None:
    primary = primary_of(orders)
    with orders.writing() as writer:
        for unit in ("raftctl-controller", "raftctl-watchdog"):
            before = hosts.main_pid(primary, unit)
            hosts.sh(primary, f"kill -KILL {before}")
            wait_until(
                lambda u=unit, pid=before: hosts.main_pid(primary, u) not in ("0", pid),
                what=f"{unit} was started again",
                timeout=60,
            )
        assert writer.wait_for(20, 120), orders.story()
    orders.verify(writer)


def wait_for_flusher(hosts: ContainerHosts, name: str, *, other_than: str = "0") -> str:
    """Return the pid of the flusher through which this replica receives."""

    def in_use() -> str | None:
        pid = hosts.main_pid(name, FLUSHER_UNIT)
        return pid if pid not in ("0", other_than) and hosts.goes_through_flusher(name) else None

    return wait_until(in_use, what=f"{name} receives through its flusher", timeout=120)


def test_a_flusher_comes_back_after_a_kill_a_freeze_and_a_reboot(hosts: ContainerHosts, orders: Stage) -> None:
    primary = primary_of(orders)
    replica, other = (name for name in ("db1", "db2", "db3") if name != primary)
    wait_for_flusher(hosts, other)
    with orders.writing(patience=30) as writer:
        for signal in ("KILL", "STOP"):
            before = wait_for_flusher(hosts, replica)
            hosts.sh(replica, f"kill -{signal} {before}")
            wait_for_flusher(hosts, replica, other_than=before)
        hosts.reboot(replica)
        hosts.wait_for_mysqld(replica)
        wait_for_flusher(hosts, replica)
        hosts.sh(other, "systemctl stop mysql", timeout=300)  # now each commit needs that flusher
        assert writer.wait_for(20, 120), orders.story()
        hosts.sh(other, "systemctl start mysql", timeout=300)
    orders.verify(writer)
    assert (primary_of(orders), writer.errors) == (primary, [])
    lines = json.loads(hosts.raftctl("logs", replica, "--since", "20m", "-o", "json"))
    assert "flusher" in {line["unit"] for line in lines}


def test_bootstrap_replaces_a_flusher_with_another_unit_or_release(hosts: ContainerHosts, orders: Stage) -> None:
    primary = primary_of(orders)
    replica = next(name for name in ("db2", "db3") if name != primary)
    with orders.writing(patience=30) as writer:
        before = wait_for_flusher(hosts, replica)
        hosts.sh(replica, f"echo '# edited' >> {UNIT_DIRECTORY}/{FLUSHER_UNIT}")
        hosts.raftctl("bootstrap", "--yes")
        before = wait_for_flusher(hosts, replica, other_than=before)

        hosts.sh(replica, ANOTHER_RELEASE, timeout=200)
        before = wait_for_flusher(hosts, replica, other_than=before)
        hosts.raftctl("bootstrap", "--yes")
        assert hosts.main_pid(replica, FLUSHER_UNIT) != before
        assert {row.name: row.mysql.flusher for row in orders.status().members}[replica] == "in-use"
    orders.verify(writer)
    assert (primary_of(orders), writer.errors) == (primary, [])


def test_a_host_whose_network_is_cut_is_failed_over_and_comes_back(hosts: ContainerHosts, orders: Stage) -> None:
    old = primary_of(orders)
    with orders.writing() as writer:
        hosts.disconnect(old)
        try:
            orders.wait_new_primary(old)
            assert writer.wait_for(20, 120), orders.story()
        finally:
            hosts.connect(old)
    orders.verify(writer)


def test_a_controller_that_hangs_is_restarted(hosts: ContainerHosts, orders: Stage) -> None:
    replica = next(row.name for row in orders.wait_healthy().members if row.name != orders.status().primary)
    pid = hosts.main_pid(replica, "raftctl-controller")
    hosts.sh(replica, f"kill -STOP {pid}")
    orders.wait(
        lambda _: hosts.main_pid(replica, "raftctl-controller") not in ("0", pid),
        "the controller was replaced",
    )
    orders.wait_healthy()
