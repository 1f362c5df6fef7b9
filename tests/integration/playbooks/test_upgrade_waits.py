"""No wait of an upgrade is endless or silent. Each case is a host of one run, with a script for systemctl."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest

from tests.integration.playbooks.test_shared_tasks import play, script

# What `systemctl show` says after a start.
STARTED = {
    "works": "ActiveState=active",
    "hangs": "ActiveState=activating Job=7 StatusText=recovering",
    "loops": "ActiveState=activating SubState=auto-restart NRestarts=5",
    "unproven": "ActiveState=active",
    "slow-package": "ActiveState=active",
    "tarball": "ActiveState=active",
}
STATUS = '{"primary": "another"}'
SYSTEMCTL = """cd "$(dirname "$0")"
case "$*" in
  *--value*) ;;
  *show*) echo LoadState=loaded; printf '%s\\n' $(cat state) ;;
  *stop*) echo stop >> calls; echo ActiveState=inactive ExecMainCode=1 ExecMainStatus=0 > state ;;
  *start*) echo start >> calls; echo {} > state ;;
esac"""
PACKAGE_MANAGER = """#!/bin/sh
# WANT_JSON
case $PATH in */slow-package/wrapper:*) sleep 20 ;; esac
echo '{"changed": true}'
"""


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, str]:
    directory = tmp_path_factory.mktemp("upgrade")
    for name, state in STARTED.items():
        script(directory / name / "systemctl", SYSTEMCTL.format(state))
        script(directory / name / "journalctl", "echo from-the-journal")
        for program in ("dpkg-query", "rpm"):
            script(directory / name / program, f"exit {int(name == 'tarball')}")
        (directory / name / "state").write_text("ActiveState=active")
        (directory / name / "calls").touch()
    (directory / "library").mkdir()
    (directory / "library" / "manager").write_text(PACKAGE_MANAGER)
    rehearse = 'case "$*" in *"rehearse unproven") echo not-proven >&2; exit 1 ;; esac'
    script(directory / "raftctl", f"{rehearse}; mkdir {directory}/asked && echo WARNING-lag && exit 1; echo '{STATUS}'")
    hosts = {name: {"ansible_package_use": "manager"} for name in STARTED}
    variables = {
        "raftctl_command": [str(directory / "raftctl")],
        "mysql_packages": ["mysql-server"],
        "mysql_package_state": "latest",
        "mysql_unit": "test.service",
        "mysqld_program": "/usr/local/mysql/bin/mysqld",
        "script_programs": "{{ raftctl_dir }}/wrapper",
        "mysql_wait_seconds": "{{ 3 if inventory_hostname == 'hangs' else 3600 }}",
        "package_seconds": "{{ 2 if inventory_hostname == 'slow-package' else 3600 }}",
    }
    facts = {"setup": {"gather_subset": ["!all", "!min", "env"]}}
    return directory, play(directory, hosts, [facts, {"set_fact": variables}, "find_upgrade.yml", "upgrade_member.yml"])


def failure(said: str, host: str) -> str:
    """Return the last one."""
    return said.rpartition(f"fatal: [{host}]")[2].partition("\n}")[0] if f"fatal: [{host}]" in said else ""


def calls(directory: Path, host: str) -> list[str]:
    return (directory / host / "calls").read_text().split()


def test_a_good_host_is_upgraded(run: tuple[Path, str]) -> None:
    assert (failure(run[1], "works"), calls(run[0], "works")) == ("", ["stop", "start"])
    assert not (run[0] / "works" / "wrapper").exists()


def test_a_member_that_fails_its_rehearsal_stops_the_upgrade(run: tuple[Path, str]) -> None:
    assert calls(run[0], "unproven") == ["stop", "start"]
    assert "not-proven" in failure(run[1], "unproven -> localhost")


def test_it_shows_why_it_waits_for_the_cluster(run: tuple[Path, str]) -> None:
    assert "WARNING-lag" in run[1].partition("TASK [Say what the playbook waits for]")[2].partition("TASK [")[0]


@pytest.mark.parametrize(("host", "state"), [("hangs", "StatusText=recovering"), ("loops", "NRestarts=5")])
def test_a_start_that_does_not_end_is_reported(run: tuple[Path, str], host: str, state: str) -> None:
    assert state in failure(run[1], host)
    assert "from-the-journal" in failure(run[1], host)


def test_a_package_manager_that_still_runs_keeps_the_wrapper_and_the_data(run: tuple[Path, str]) -> None:
    assert "may still run" in failure(run[1], "slow-package")
    assert calls(run[0], "slow-package") == ["stop"]
    assert (run[0] / "slow-package" / "wrapper" / "mysqld").exists()


def test_a_mysql_without_a_package_is_left_alone(run: tuple[Path, str]) -> None:
    assert "no package has" in failure(run[1], "tarball")
    assert calls(run[0], "tarball") == []


def test_a_start_may_take_as_long_as_mysqld_reads(tmp_path: Path) -> None:
    """The unit is active from the ninth look on, and 3 s without progress are allowed."""
    reading = ["sh", "-c", "while sleep 0.2; do head -c 20M /dev/zero >/dev/null; done"]
    with subprocess.Popen(reading) as busy, subprocess.Popen(["sleep", "600"]) as idle:
        try:
            for name, process in {"busy": busy, "idle": idle}.items():
                state = '$([ "$(wc -l < "$0.n")" -gt 8 ] && echo active || echo activating)'
                shown = f"LoadState=loaded MainPID={process.pid} ActiveState={state}"
                script(tmp_path / name / "systemctl", f"echo >> \"$0.n\"; printf '%s\\n' {shown}")
                script(tmp_path / name / "journalctl", "true")
            variables = {"mysql_unit": "test.service", "unit_state": "started", "mysql_still_seconds": 3}
            said = play(tmp_path, {"busy": {}, "idle": {}}, [{"set_fact": variables}, "change_unit.yml"])
        finally:
            busy.kill()
            idle.kill()
    assert failure(said, "busy") == ""
    assert "ActiveState=activating" in failure(said, "idle")


def test_an_upgrade_waits_for_a_replica_only_while_it_applies(tmp_path: Path) -> None:
    """The cluster is healthy once its status has been read twice."""
    for name, still in {"busy": 0.0, "idle": 500.0}.items():
        members = [{"name": "db2", "mysql": {"still_seconds": still}}]
        status = json.dumps({"issues": [{"code": "replica-lagging", "member": "db2"}], "members": members})
        answer = f"if mkdir $0.1; then echo '{status}'; else mkdir $0.2; echo {{}}; fi"
        script(tmp_path / name / "raftctl", f'case "$*" in *status) {answer} ;; *) echo lag; test -d $0.2 ;; esac')
    variables = {"raftctl_command": [f"{tmp_path}/{{{{ inventory_hostname }}}}/raftctl"], "first_health_retries": 1}
    said = play(tmp_path, {"busy": {}, "idle": {}}, [{"set_fact": variables}, "wait_healthy.yml"])
    assert [name for name in ("busy", "idle") if f"fatal: [{name}" in said] == ["idle"]
    assert (tmp_path / "busy" / "raftctl.2").exists()
