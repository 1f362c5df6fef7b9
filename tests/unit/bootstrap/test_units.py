"""raftctl's units on hosts with other paths, and what `doctor` says about mysqld's unit."""

from __future__ import annotations

import os
import re
import shlex
import signal
import subprocess
from pathlib import Path
from typing import Any

import pytest

from raftctl.bootstrap.checks.finding import Severity
from raftctl.bootstrap.checks.service import ServiceFacts, check_apparmor, check_service
from raftctl.bootstrap.install import units
from raftctl.bootstrap.install.units import Needs
from raftctl.errors import HostError
from raftctl.hosts import hook_launcher, job_launcher
from raftctl.inventory.load import parse_inventory
from raftctl.member_files.layout import HostLayout

LAYOUT = HostLayout("/var/lib/raftctl")
HOST = parse_inventory(b"orders: {vars: {raftctl: {}}, hosts: {db1: {ansible_host: 192.0.2.1}}}").cluster().host("db1")
PASS, WARN, FAIL = Severity.PASS, Severity.WARN, Severity.FAIL
PORTS = "mysqld_port_t    tcp    1186, 3306, 63132-63164\nmysqlmanagerd_port_t    tcp    2273\n"
# Each is in doc/TRANSIENT-SETTINGS.md of RHEL 8's systemd 239, and not among its "Resource Control Settings".
HARMLESS_ON_RHEL_8 = """
After CapabilityBoundingSet ConditionPathExists DefaultDependencies Description Environment ExecStart ExecStartPre
ExecStop GuessMainPID KillMode LimitMEMLOCK LimitNOFILE LockPersonality Nice NoNewPrivileges NotifyAccess OOMScoreAdjust
PrivateDevices PrivateTmp ProtectControlGroups ProtectHome ProtectKernelModules ProtectKernelTunables ProtectSystem
ReadOnlyPaths ReadWritePaths Restart RestartPreventExitStatus RestartSec RestrictAddressFamilies RestrictNamespaces
RestrictRealtime RestrictSUIDSGID StartLimitIntervalSec SystemCallArchitectures SystemCallErrorNumber SystemCallFilter
TimeoutStartSec TimeoutStopSec Type UMask User WantedBy Wants WatchdogSec Before Conflicts Requires
RuntimeDirectory RuntimeDirectoryPreserve
"""


@pytest.mark.parametrize(
    ("path", "opened"),
    [
        ("/var/lib/mysql", set()),
        ("/tmpfs/homework", set()),
        ("/tmp/mysql.sock", {"PrivateTmp=no"}),
        ("/var/tmp", {"PrivateTmp=no"}),
        ("/home/mysql", {"ProtectHome=no"}),
        ("/usr/local/mysql/data", {"ReadWritePaths=/usr/local"}),
        ("/usr/local/lib/data", {"ReadWritePaths=/usr/local", "ReadWritePaths=-/usr/local/lib/data"}),
        ('/usr/my "data" 100%', {r'ReadWritePaths="-/usr/my \"data\" 100%%"'}),
    ],
)
@pytest.mark.parametrize("unit", [units.controller_unit, units.watchdog_unit])
def test_only_what_is_needed_is_opened(unit, path: str, opened: set[str]) -> None:
    usual = set(unit(LAYOUT, "raftctl").splitlines())
    assert {"PrivateTmp=yes", "ProtectHome=yes", "ProtectSystem=full"} <= usual
    lines = set(unit(LAYOUT, "raftctl", Needs(reads=(path,), writes=(path,))).splitlines())
    assert {line for line in lines - usual if not line.startswith("ReadOnlyPaths=")} == opened


def test_rhel_8_knows_each_setting_and_none_affects_other_services() -> None:
    def others(*texts: str) -> set[str]:
        return set(re.findall(r"(?m)^(\w+)=", "\n".join(texts))) - set(HARMLESS_ON_RHEL_8.split())

    needs = Needs(writes=("/usr/local/mysql/data",))
    files = (units.controller_unit, units.watchdog_unit, units.mysqld_drop_in)
    # In a file, systemd 239 skips this one with a warning, and behaves as it asks. systemd-run would fail.
    assert others(*(text(LAYOUT, "raftctl", needs) for text in files)) == {"OOMPolicy"}
    assert others(*hook_launcher._UNIT_PROPERTIES, *job_launcher._PROPERTIES) == set()


def test_mysqlds_paths_cannot_add_a_setting() -> None:
    with pytest.raises(HostError):
        units.controller_unit(LAYOUT, "raftctl", Needs(writes=("/usr/x\nExecStartPre=/bin/evil",)))


def test_the_controller_outlives_a_child_that_the_kernel_kills_for_its_memory() -> None:
    service = units.controller_unit(LAYOUT, "raftctl").partition("[Service]")[2].partition("[Install]")[0]
    assert re.findall(r"(?m)^OOMPolicy=(.*)", service) == ["continue"]


def test_nothing_ends_mysqld_before_the_switchover_or_during_its_shutdown() -> None:
    stop = re.findall(r"(?m)^(?:ExecStop|TimeoutStopSec)=.*", units.mysqld_drop_in(LAYOUT, "raftctl"))
    assert (stop[0], stop[2]) == ("ExecStop=", "TimeoutStopSec=2h")


def stop_through_the_unit(tmp_path, pre_stop: str, *, copies_proc: bool = False) -> int:
    """Run ExecStop with this script as raftctl, and then send SIGTERM as systemd does. Return the fatal signal.

    `copies_proc`: the command reads a copy of mysqld's entry in /proc, which the script can change."""
    program = tmp_path / "raftctl"
    program.write_text(f"#!/bin/sh\n{pre_stop}\n")
    program.chmod(0o700)
    (line,) = re.findall(r"(?m)^ExecStop=\+(.*)", units.mysqld_drop_in(LAYOUT, str(program)))
    with subprocess.Popen(["sleep", "120"]) as mysqld:
        try:
            if copies_proc:
                (tmp_path / str(mysqld.pid)).mkdir()
                (tmp_path / f"{mysqld.pid}/stat").write_text(Path(f"/proc/{mysqld.pid}/stat").read_text())
                line = line.replace("/proc/", f"{tmp_path}/")
            environment = os.environ | {"MAINPID": str(mysqld.pid)}
            subprocess.run(shlex.split(line.replace("$$", "$")), env=environment, cwd=tmp_path, check=True, timeout=60)
        finally:
            mysqld.terminate()
    return -mysqld.returncode


def test_the_pre_stop_command_gets_the_controllers_priority_as_far_as_the_host_allows(tmp_path) -> None:
    allowed = subprocess.run(["nice", "-n", str(units.NICE), "nice"], capture_output=True, check=True, timeout=60)
    assert stop_through_the_unit(tmp_path, "nice > priority") == signal.SIGTERM
    assert int((tmp_path / "priority").read_text()) == int(allowed.stdout)


@pytest.mark.parametrize("pre_stop", ["exit 1", "exec sleep 120"])
def test_mysqld_gets_no_sigterm_if_the_pre_stop_command_fails_or_hangs(tmp_path, monkeypatch, pre_stop) -> None:
    monkeypatch.setattr(units, "STOP_SECONDS", 1)
    assert stop_through_the_unit(tmp_path, pre_stop) == signal.SIGKILL


@pytest.mark.parametrize(
    ("change", "fatal"),
    [
        pytest.param("$22 += 1", signal.SIGTERM, id="another process has the pid"),
        pytest.param("$14 += 9; $20 += 1; $21 += 1; $23 += 1", signal.SIGKILL, id="mysqld has worked on"),
        pytest.param('$2 = "(my) sqld)"', signal.SIGKILL, id="mysqld has another name"),
    ],
)
def test_the_last_kill_hits_only_the_process_that_had_the_pid_at_first(tmp_path, change, fatal) -> None:
    script = f"awk '{{ {change}; print }}' $MAINPID/stat > changed && mv changed $MAINPID/stat; exit 1"
    assert stop_through_the_unit(tmp_path, script, copies_proc=True) == fatal


def test_mysqld_is_killed_if_its_start_time_cannot_be_read_again(tmp_path) -> None:
    assert stop_through_the_unit(tmp_path, "rm $MAINPID/stat; exit 1", copies_proc=True) == signal.SIGKILL


def test_a_unit_that_always_restarts_keeps_doing_so() -> None:
    assert "\nRestart=" not in units.mysqld_drop_in(LAYOUT, "raftctl", Needs(restarts_always=True))


def results(*, is_new: bool = True, port: int = 33062, file: str = "/etc/mysql/z.cnf", **facts: Any) -> list[Severity]:
    service = ServiceFacts(**{"unit": "mysql.service", "is_main": True, **facts})
    found = check_service(HOST, service, {"admin_port": str(port)}, is_new=is_new)
    return [finding.severity for finding in (*found, *check_apparmor("db1", service, file))]


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        ({"kind": "forking"}, [PASS]),
        ({"is_main": False}, [FAIL]),
        ({"is_main": False, "is_new": False}, [WARN]),
        ({"kill_mode": "none"}, [FAIL]),
        ({"own_stop": True}, [PASS, WARN]),
        ({"unit": "mysqld.service"}, [PASS, WARN]),
        ({"is_new": False, "controller_unit": units.controller_unit(LAYOUT, "r")}, [PASS]),
        (
            {"is_new": False, "controller_unit": units.controller_unit(LAYOUT, "r"), "needs": Needs(reads=("/home",))},
            [PASS, WARN],
        ),
        ({"selinux_ports": PORTS}, [PASS, PASS]),
        ({"selinux_ports": PORTS, "port": 63140}, [PASS, PASS]),
        ({"selinux_ports": PORTS, "port": 2273}, [PASS, FAIL]),
        ({"selinux_ports": PORTS, "local_ports": (40000, 60000)}, [PASS, FAIL]),
        ({"selinux_ports": "", "port": 3307}, [PASS, WARN]),
        ({"apparmor": True}, [PASS]),
        ({"apparmor": True, "file": "/etc/raftctl.cnf"}, [PASS, WARN]),
    ],
)
def test_findings(facts: dict[str, Any], expected: list[Severity]) -> None:
    assert results(**facts) == expected
