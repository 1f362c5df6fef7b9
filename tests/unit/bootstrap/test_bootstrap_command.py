"""`raftctl bootstrap` and `raftctl doctor` on hosts that fail the checks."""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path

import pytest

from raftctl.bootstrap.checks.finding import warning
from raftctl.bootstrap.run import BootstrapReport
from raftctl.cli.app import Output
from raftctl.cli.commands.bootstrap import _conclude
from raftctl.cli.options import Options
from tests.support.program import run_program


@pytest.fixture
def inventory(tmp_path: Path) -> Path:
    """Two servers that do not run and a host behind SSH."""
    path = tmp_path / "inventory.yaml"
    path.write_text(f"""
orders:
  vars: {{raftctl: , ansible_connection: local}}
  hosts:
    db1: {{raftctl_dir: {tmp_path}/1, raftctl_mysql_socket: {tmp_path}/1.sock, raftctl_services: {tmp_path}/1.s}}
    db2: {{raftctl_dir: {tmp_path}/2, raftctl_mysql_socket: {tmp_path}/2.sock, raftctl_services: {tmp_path}/2.s}}
    db3: {{ansible_connection: ssh, ansible_host: 127.0.0.1, ansible_port: 1, raftctl_address: db3}}
""")
    return path


def raftctl(inventory: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    return run_program("-i", str(inventory), *arguments, env={**os.environ, "COLUMNS": "200"}, timeout=120)


@pytest.mark.parametrize("flags", [["--yes"], ["--dry-run"], []], ids=" ".join)
def test_failed_checks_are_listed_and_nothing_changes(inventory: Path, flags: list[str]) -> None:
    """db1's mysqld may be starting, but nobody waits for it: db3 has failed already."""
    done = raftctl(inventory, "bootstrap", *flags)
    lines = done.stderr.splitlines()
    assert done.returncode == 1
    assert [line for line in lines if line.startswith("fail: db1: mysql: ")]
    assert [line for line in lines if line.startswith("fail: db2: services: the host's supervisor does not answer")]
    assert [line for line in lines if line.startswith("fail: db3: host: no SSH connection to 127.0.0.1")]
    assert lines[-3] == "error: db1 failed the checks, so no host was set up (preflight)"
    assert [line.partition(": ")[0] for line in lines[-2:]] == ["cause", "hint"]
    assert "waiting for mysqld" not in done.stderr
    assert done.stdout == ""
    assert not (inventory.parent / "1").exists()


def test_doctor_breaks_no_command_on_a_narrow_screen(inventory: Path) -> None:
    findings = json.loads(raftctl(inventory, "doctor", "-o", "json").stdout)["findings"]
    commands = [command for finding in findings for command in finding["fix"].split("`")[1::2]]
    narrow = run_program("-i", str(inventory), "doctor", env={**os.environ, "COLUMNS": "50"}, timeout=120)
    assert [command for command in commands if command in narrow.stdout] == commands != []


def test_doctor_reports_the_same_failures(inventory: Path) -> None:
    done = raftctl(inventory, "doctor", "-o", "json")
    assert done.returncode == 1
    findings = json.loads(done.stdout)["findings"]
    assert {(f["host"], f["check"], f["severity"]) for f in findings if f["severity"] == "fail"} == {
        ("db1", "services", "fail"),
        ("db1", "mysql", "fail"),
        ("db2", "services", "fail"),
        ("db2", "mysql", "fail"),
        ("db3", "host", "fail"),
    }
    assert f"error: 5 of {len(findings)} checks failed (preflight)" in done.stderr
    table = raftctl(inventory, "doctor")
    assert table.returncode == 1
    assert table.stdout.split()[:3] == ["RESULT", "HOST", "CHECK"]
    (row,) = [line for line in table.stdout.splitlines() if "no SSH connection" in line]
    assert row.split()[:3] == ["fail", "db3", "host"]
    fixes = [line for line in table.stdout.splitlines() if line.lstrip().startswith("-> ")]
    assert len(fixes) == sum(bool(finding["fix"]) for finding in findings) > 0
    assert "\\n" not in table.stdout
    assert not (inventory.parent / ".raftctl").exists()


@pytest.mark.parametrize("command", [["doctor"], ["bootstrap", "--dry-run"], ["logs"]], ids=" ".join)
def test_nothing_reachable_exits_3(tmp_path: Path, command: list[str]) -> None:
    path = tmp_path / "inventory.yaml"
    hosts = ", ".join(f"db{i}: {{ansible_host: 127.0.0.{i}, raftctl_address: db{i}}}" for i in (1, 2, 3))
    path.write_text(f"orders: {{vars: {{raftctl: , ansible_port: 1}}, hosts: {{{hosts}}}}}")
    done = raftctl(path, *command)
    assert (done.returncode, "any host of orders" in done.stderr) == (3, True), done.stderr


HOSTS = "hosts: {db1: {ansible_host: 192.0.2.1}, db2: {ansible_host: 192.0.2.2}, db3: {ansible_host: 192.0.2.3}}"

REFUSALS = {
    "an invalid inventory": (
        f"orders: {{vars: {{raftctl: {{durabilty: all}}}}, {HOSTS}}}",
        2,
        "error: orders -> raftctl -> durabilty: is not a setting",
        "hint: did you mean durability?",
    ),
    "an even number of voters": (
        "orders: {vars: {raftctl: }, hosts: {db1: {ansible_host: 192.0.2.1}, db2: {ansible_host: 192.0.2.2}}}",
        2,
        "error: orders: has 2 voters, which is no safer than 1: both sizes tolerate no failure",
        "hint: add a host (raftctl_role: witness needs no MySQL) or remove one",
    ),
}


@pytest.mark.parametrize("flag", ["--yes", "--dry-run"])
@pytest.mark.parametrize(("text", "status", "error", "hint"), REFUSALS.values(), ids=REFUSALS)
def test_it_refuses_before_it_asks_any_host(
    tmp_path: Path, text: str, status: int, error: str, hint: str, flag: str
) -> None:
    path = tmp_path / "inventory.yaml"
    path.write_text(text)
    done = raftctl(path, "bootstrap", flag)
    assert (done.returncode, done.stderr.splitlines()) == (status, [error, hint])
    assert [file for file in (tmp_path / ".raftctl").rglob("*") if file.is_file()] == []


def test_it_ends_with_its_warnings_and_the_next_step(capsys: pytest.CaptureFixture[str]) -> None:
    changed, warnings = ["db1: files written", "version raised"], [warning("db1", "clock", "is wrong", "set it")]
    report = BootstrapReport(cluster="orders", dry_run=False, changed=changed, on_hosts=changed[:1], warnings=warnings)
    for verbose, shown in ((False, changed[1:]), (True, changed)):
        _conclude(report, Options(verbose=verbose), is_new=False)
        out, err = capsys.readouterr()
        assert (out.splitlines()[:-1], [line.split()[0] for line in err.splitlines()]) == (shown, ["warn:", "next:"])
    _conclude(report, Options(output=Output.JSON), is_new=False)
    document = json.loads(capsys.readouterr().out)
    assert (document["changed"], "on_hosts" in document) == (changed, False)
