"""`doctor` warns where an automatic update would stop writes, and its advice fits the host's packages."""

from __future__ import annotations

import re
import shlex
import shutil
import subprocess
from types import SimpleNamespace

import pytest

from raftctl.bootstrap.checks import updates
from raftctl.bootstrap.checks.updates import AutomaticUpdates, check_updates, read_updates
from raftctl.cluster.state import Engine
from raftctl.hosts.local import LocalHost
from raftctl.hosts.programs import automatic_updates as program
from tests.support.builders.planner_builders import a_state
from tests.support.builders.settings import some_settings

ON = 'APT::Periodic::Unattended-Upgrade "1";\nUnattended-Upgrade::Package-Blacklist "";\n'
HOOK = 'DPkg::Post-Invoke:: "test -x /usr/lib/needrestart/apt-pinvoke && /usr/lib/needrestart/apt-pinvoke{} || true";\n'
UBUNTU_22, UBUNTU_24 = ON + HOOK.format(""), ON + HOOK.format(" -m u")
UBUNTU = ("mysql-server-8.0", "mysql-server-core-8.0")
ORACLE = ("mysql-community-server", "mysql-community-server-core")
PERCONA = ("percona-server-common", "percona-server-server")
OTHERS = ("mysql-client-8.0", "zabbix-server-mysql", "percona-toolkit")
ORACLE_RPMS = ("mysql-community-client", "mysql-community-common", "mysql-community-server")
needs_perl = pytest.mark.skipif(not shutil.which("perl"), reason="needrestart's configuration is Perl")


class Machine:
    """A host as the program sees it. Only Perl is real."""

    def __init__(self, directory, monkeypatch):
        self.apt, self.selections, self.timers, self.rpms, self.files = "", {}, (), {}, {}
        self._really_printed = program.printed
        for name in ("NEEDRESTART_CONF", "DNF_CONF", "AUTOMATIC_CONF", "VERSION_LOCKS"):
            self.files[name] = directory / name
            monkeypatch.setattr(program, name, str(directory / name))
        monkeypatch.setattr(updates, "_NEEDRESTART_FILE", program.NEEDRESTART_CONF)
        monkeypatch.setattr(program, "shutil", SimpleNamespace(which=lambda name: name))
        monkeypatch.setattr(program, "printed", self._printed)

    def _printed(self, name, *arguments):
        if name == "perl":
            return self._really_printed(name, *arguments)
        return {
            "apt-config": self.apt,
            "dpkg": "".join(f"{package}\t\t{state}\n" for package, state in self.selections.items()),
            "systemctl": "active\n" if arguments[-1] in self.timers else "inactive\n",
            "rpm": "".join(f"{package} {source}\n" for package, source in self.rpms.items()),
        }[name]

    def advice(self, unit="mysql.service"):
        """Return what `doctor` puts in backticks, for a host that writes need."""
        findings = check_updates(a_cluster(data=1), {"db1": AutomaticUpdates(**program.find(unit))})
        return [re.search("`(.+)`", finding.fix)[1] for finding in findings]


@pytest.fixture
def machine(tmp_path, monkeypatch):
    return Machine(tmp_path, monkeypatch)


def a_cluster(*, data, engine=Engine.SEMI_SYNC, policy="strict"):
    members, settings = a_state(data=data).members, some_settings(durability_policy=policy)
    return SimpleNamespace(name="test", engine=engine, members=lambda: members, settings=settings)


@pytest.mark.parametrize("packages", [UBUNTU, ORACLE, PERCONA])
def test_the_advice_holds_the_packages_that_the_host_has(machine, packages):
    machine.apt, machine.selections = ON, dict.fromkeys((*packages, *OTHERS), "install")
    assert [shlex.split(command) for command in machine.advice()] == [["apt-mark", "hold", *packages]]
    machine.selections |= dict.fromkeys(packages, "hold")
    assert machine.advice() == []


@pytest.mark.parametrize(
    "settings", ["", UBUNTU_24.replace('"1"', '"0"'), ON + 'Unattended-Upgrade::Package-Blacklist:: "mysql-";\n']
)
def test_no_advice_if_apt_leaves_the_server_alone(machine, settings):
    machine.apt, machine.selections = settings, dict.fromkeys(UBUNTU, "install")
    assert machine.advice() == []


@needs_perl
@pytest.mark.parametrize(
    ("settings", "configuration", "restarts"),
    [
        (UBUNTU_24, "#$nrconf{restart} = 'l';", True),
        (UBUNTU_24, "$nrconf{override_rc} = {qr(^dbus) => 0, qr(^mysql) => 1};", True),
        (UBUNTU_24, "$nrconf{restart} = 'l';", False),
        (UBUNTU_24, "$nrconf{blacklist_rc} = [qr(^mysql)];", False),
        (UBUNTU_22, "", False),
        (UBUNTU_22, "$nrconf{restart} = 'a';", True),
        (ON, "$nrconf{restart} = 'a';", False),
    ],
)
def test_whether_needrestart_restarts_mysqld(machine, settings, configuration, restarts):
    machine.apt = settings
    machine.files["NEEDRESTART_CONF"].write_text(configuration)
    assert program.find("mysql.service")["by_needrestart"] == ("mysql.service" if restarts else "")


@needs_perl
@pytest.mark.parametrize("unit", ["mysql.service", "mysql@shop-1.service", "mysql@a\\x2db.service"])
def test_the_advice_on_needrestart_works_as_printed_and_only_for_that_unit(machine, unit):
    machine.apt = UBUNTU_24
    (command,) = machine.advice(unit)
    subprocess.run(["sh", "-c", command], check=True, timeout=30)
    assert machine.advice(unit) == []
    assert len(machine.advice("mysqlrouter.service")) == 1


@pytest.fixture
def with_dnf(machine):
    machine.timers = ("dnf-automatic-install.timer",)
    machine.rpms = dict.fromkeys(ORACLE_RPMS, "mysql-community-8.4.3-1.el9.src.rpm")
    machine.rpms |= {"mysql-shell": "mysql-shell-8.4.3-1.el9.src.rpm", "gpg-pubkey": "(none)"}
    return machine


def test_the_advice_for_dnf_excludes_all_that_was_built_with_the_server(with_dnf):
    (line,) = with_dnf.advice()
    assert line.split() == ["excludepkgs", "=", *ORACLE_RPMS]
    with_dnf.files["AUTOMATIC_CONF"].write_text(f"[base]\n{line}\n")
    assert with_dnf.advice() == []


@pytest.mark.parametrize("server", ["mysql-server", "percona-server-server"])
def test_dnf_has_other_servers_too(with_dnf, server):
    with_dnf.rpms = {server: "one.src.rpm"}
    assert program.find("mysqld.service")["by_dnf"] == [server]


@pytest.mark.parametrize(
    ("timer", "file", "text", "warns"),
    [
        ("dnf-automatic.timer", "AUTOMATIC_CONF", "[commands]\napply_updates = yes\n", True),
        ("dnf-automatic.timer", "AUTOMATIC_CONF", "[commands]\napply_updates = no\n", False),
        ("dnf-automatic-download.timer", "AUTOMATIC_CONF", "[commands]\napply_updates = yes\n", False),
        ("dnf-automatic-install.timer", "DNF_CONF", "[main]\nexclude=kernel*, mysql*\n", False),
        ("dnf-automatic-install.timer", "DNF_CONF", "no section", True),
        ("dnf-automatic-install.timer", "VERSION_LOCKS", "# Added\nmysql-community-server-0:8.4.3-1.el9.*\n", False),
        ("dnf-automatic-install.timer", "VERSION_LOCKS", "!mysql-community-server-0:8.4.4-1.el9.*\n", True),
    ],
)
def test_whether_dnf_updates_the_server(with_dnf, timer, file, text, warns):
    with_dnf.timers = (timer,)
    with_dnf.files[file].write_text(text)
    assert bool(with_dnf.advice()) == warns


def test_the_program_runs_on_a_host(tmp_path, monkeypatch):
    scripts = {"unattended-upgrade": "", "apt-config": ON, "dpkg": "percona-server-server\tinstall", "systemctl": ""}
    for name, text in scripts.items():
        (tmp_path / name).write_text(f"#!/bin/sh\necho {shlex.quote(text)}\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    assert read_updates(LocalHost("db1"), "mysql") == AutomaticUpdates(by_apt=("percona-server-server",))


@pytest.mark.parametrize("engine", Engine)
@pytest.mark.parametrize(
    ("data", "policy", "warns"),
    [(1, "strict", True), (2, "strict", True), (2, "available", False), (3, "strict", False)],
)
def test_the_warning_is_for_members_that_writes_need(engine, data, policy, warns):
    found = {"db1": AutomaticUpdates(by_apt=UBUNTU), "db2": AutomaticUpdates()}
    findings = check_updates(a_cluster(data=data, engine=engine, policy=policy), found)
    assert [one.host for one in findings] == (["db1"] if warns else [])
