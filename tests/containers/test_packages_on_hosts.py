"""raftctl runs from its .deb, on hosts without any Python. The tests of `site` use the same hosts, in this order."""

from __future__ import annotations

import json
import shlex
import subprocess

import pytest

import raftctl
from tests.support import hand_made
from tests.support.container_image import NO_PYTHON_IMAGE
from tests.support.hosts.container_hosts import COMMAND_SECONDS, container_hosts
from tests.support.old_clusters import status_by, with_application
from tests.support.packages import built_bundle, built_deb
from tests.support.releases import LAST_RELEASE, Release
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.docker, pytest.mark.timeout(1800)]

MEMBERS, OPERATOR = ("db1", "db2", "db3"), "db4"
UNITS = ("mysql", "raftctl-controller", "raftctl-watchdog", "raftctl-flusher")
TRACES = "find /opt /var/lib /run /etc/mysql /etc/systemd -name '*raftctl*' -prune ! -path '/var/lib/dpkg/*'"
HOOK = b"#!/bin/sh\ncat >> /root/events\n"
LIBRARY = "lib/msgspec/_core*.so"


def install_package(hosts, name, revision=1):
    script = "cat > /root/p.deb && dpkg --force-unsafe-io --install /root/p.deb && rm /root/p.deb"
    hosts.sh(name, script, data=built_deb(revision).read_bytes())


def release():
    return json.loads((built_bundle() / "bundle.json").read_text())["release"]


def operate(hosts, *arguments, status=0):
    """Run the package's raftctl as a plain user of the operator's host. Return what it prints."""
    command = shlex.join(["runuser", "-u", "dba", "--", "raftctl", "-i", str(hosts.inventory), *arguments])
    said = hosts.sh(OPERATOR, f"COLUMNS=300 {command} 2>&1; echo $?", timeout=COMMAND_SECONDS)
    text, _, code = said.rpartition("\n")
    assert int(code) == status, text
    return text


def give_to_operator(hosts):
    files = subprocess.check_output(["tar", "-c", "-C", hosts.directory, "key", "known_hosts", "inventory.yaml"])
    place = shlex.quote(str(hosts.directory))
    hosts.sh(OPERATOR, f"mkdir -p {place} && tar -x -C {place} && chown -R dba {place}", data=files)


def take_credentials(hosts):
    files = hosts.sh(OPERATOR, f"tar -c -C {shlex.quote(str(hosts.directory))} .raftctl | base64")
    subprocess.run(["sh", "-c", "base64 -d | tar -xo"], input=files, text=True, cwd=hosts.directory, check=True)


def received_bytes(hosts, name):
    return int(hosts.sh(name, "cat /sys/class/net/eth0/statistics/rx_bytes"))


def runs_from(hosts, name, unit):
    return hosts.sh(name, f"readlink /proc/{hosts.main_pid(name, unit)}/exe").partition("/python/")[0]


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """db2 and db3 replicate from db1. Only db2 and the operator have the package."""
    built_deb()
    directory = tmp_path_factory.mktemp("packages")
    with container_hosts(directory, subnet="10.213.83", names=(*MEMBERS, OPERATOR), image=NO_PYTHON_IMAGE) as hosts:
        hosts.sh(OPERATOR, "systemctl stop --no-block mysql")
        for name in (OPERATOR, "db2"):
            install_package(hosts, name)
        hosts.write_inventory(MEMBERS, hooks={"on_event": "/srv/hook"})
        give_to_operator(hosts)
        hosts.wait_for_mysqld(*MEMBERS)
        for number, name in enumerate(MEMBERS, 1):
            hosts.sh(name, "cat > /srv/hook && chmod 700 /srv/hook", data=HOOK)
            hosts.add_options(name, f"{hand_made.SEMI_SYNC}\nserver-id = {number}\nbind-address = 0.0.0.0")
        hand_made.replicate(hosts.sql, "db1", MEMBERS[1:], host=hosts.address("db1"), port=3306)
        yield hosts


def test_a_runtime_that_cannot_start_is_found_and_nothing_is_left(site):
    site.sh("db2", f"mv /usr/lib/raftctl/{LIBRARY} /root")
    site.sh("db3", "ln -s /run /opt/raftctl")  # a mount with noexec
    try:
        findings = json.JSONDecoder().raw_decode(operate(site, "doctor", "-o", "json", status=1))[0]["findings"]
        failed = {one["host"]: one["what"] for one in findings if one["severity"] == "fail"}
        assert sorted(failed) == ["db2", "db3"], failed
        assert ("msgspec" in failed["db2"], "noexec" in failed["db3"]) == (True, True), failed
        site.sh("db3", "rm /opt/raftctl")
        assert "msgspec" in operate(site, "bootstrap", "--yes", status=1)
    finally:
        site.sh("db2", "mv /root/*.so /usr/lib/raftctl/lib/msgspec")
        site.sh("db3", "rm -f /opt/raftctl")
    assert [site.sh(name, TRACES) for name in MEMBERS] == [""] * 3


def test_replication_is_adopted_the_package_comes_and_goes_and_a_failover_loses_nothing(site):
    mysqld, before = site.main_pid("db1", "mysql"), {name: received_bytes(site, name) for name in MEMBERS}
    with hand_made.Shop(site.address("db1"), 3306).writing() as shop:
        operate(site, "bootstrap", "--yes")
        shop.wait_for_writes()
    assert (site.main_pid("db1", "mysql"), shop.connections) == (mysqld, 1)
    size = len(subprocess.check_output(["tar", "-c", "-I", "gzip -3", "-C", built_bundle(), "."]))
    with_package, without = (received_bytes(site, name) - before[name] for name in ("db2", "db3"))
    assert round((without - with_package) / size) == 1, "the bundle is sent once, and not to a host that has it"
    assert {runs_from(site, name, unit) for name in MEMBERS for unit in UNITS[1:]} == {f"/opt/raftctl/{release()}"}
    assert {site.sh(name, "find /opt -name '.raftctl*'") for name in MEMBERS} == {""}

    take_credentials(site)
    site.create_application()  # this test's own raftctl has no Python to lend: it uses the installed one
    stage = site.stage()
    with stage.writing(patience=30) as writer:
        pids = [site.main_pid("db2", unit) for unit in UNITS]
        install_package(site, "db2", revision=2)
        site.sh("db2", "dpkg --purge raftctl && test ! -e /usr/lib/raftctl && raftctl --version")
        assert ([site.main_pid("db2", unit) for unit in UNITS], writer.errors) == (pids, [])
        site.sh("db1", f"kill -KILL {mysqld}")
        stage.wait_new_primary("db1")
        assert writer.wait_for(20, 120), stage.story()
    stage.verify(writer)
    shop.verify(site.sql, MEMBERS)
    wait_until(
        lambda: any(site.sh(name, "cat /root/events || :") for name in MEMBERS),
        what="a hook reads its input",
        timeout=90,
    )


def test_a_new_host_joins_and_later_commands_work(site):
    operate(site, "bootstrap", "--yes")  # if this test runs alone
    take_credentials(site)
    stage = site.stage()
    primary = stage.healthy_primary()
    new, other = (name for name in MEMBERS if name != primary)
    operate(site, "member", "remove", new, "--yes")
    site.remove(new)
    site.add(new, image=NO_PYTHON_IMAGE)
    site.sh(new, "cat > /srv/hook && chmod 700 /srv/hook", data=HOOK)
    give_to_operator(site)
    install_package(site, new)
    site.sh(new, f"rm /usr/lib/raftctl/{LIBRARY}")
    site.wait_for_mysqld(new)
    assert "msgspec" in operate(site, "member", "add", new, "--yes", status=1)
    assert (site.sh(new, TRACES), stage.status().quorum.voters) == ("", 2)
    site.sh(new, "dpkg --purge raftctl")
    operate(site, "member", "add", new, "--yes")
    assert stage.wait_healthy().quorum.voters == 3

    site.sh(other, f"rm /opt/raftctl/*/{LIBRARY}")
    operate(site, "bootstrap", "--yes")
    site.sh(other, f"ls /opt/raftctl/*/{LIBRARY}")
    operate(site, "logs", new)
    operate(site, "--via", "ssh", "status")

    mysqld = site.main_pid(other, "mysql")
    for name in (new, other):
        site.sh(name, "systemctl stop raftctl-controller")
    stage.wait(lambda status: not status.quorum.ok, "the quorum is lost")
    operate(site, "force-members", primary, "--fence", "--confirm", "orders")
    assert site.main_pid(other, "mysql") != mysqld


def test_an_old_cluster_moves_to_the_package_and_back_to_the_last_release(tmp_path):
    old, last, program = Release("1.1.0", tmp_path), Release(LAST_RELEASE, tmp_path), built_bundle() / "raftctl"
    with container_hosts(tmp_path, subnet="10.213.84") as hosts:
        hosts.wait_for_mysqld(*MEMBERS)
        old.bootstrap(hosts.inventory)
        stage, before = with_application(hosts, old), status_by(old, hosts.inventory)

        def pids():
            return [hosts.main_pid(name, "mysql") for name in MEMBERS]

        def look():
            status = stage.wait_healthy()
            return {row.raftctl_version for row in status.members}, (status.epoch, pids())

        def bootstrap():
            command = [program, "-i", hosts.inventory, "-o", "json", "bootstrap", "--yes", "--keep-way-back"]
            return json.loads(subprocess.check_output(command, timeout=COMMAND_SECONDS))["changed"]

        undisturbed = before["epoch"], pids()
        with stage.writing(patience=30) as writer:
            install_package(hosts, "db2")
            assert bootstrap() != []
            assert look() == ({raftctl.__version__}, undisturbed)
            assert {runs_from(hosts, name, "raftctl-controller") for name in MEMBERS} == {f"/opt/raftctl/{release()}"}
            assert bootstrap() == []
            last.bootstrap(hosts.inventory)
            assert look() == ({last.version}, undisturbed)
        assert writer.errors == []
        assert stage.verify(writer).acknowledged >= 20
