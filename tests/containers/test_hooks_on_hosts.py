"""Hooks under systemd, started by the controller's hardened unit."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator

import pytest
import yaml

from tests.support.hosts.container_hosts import ContainerHosts
from tests.support.stage import Stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.docker, pytest.mark.timeout(1200)]

NAMES = ("db1", "db2", "db3")
PROGRAM = "/root/a $HOME %n hook"
# Each hook does what the file of its name says.
DISPATCH = '#!/bin/sh\nset -e\n[ ! -e "/root/$RAFTCTL_EVENT" ] || . "/root/$RAFTCTL_EVENT"\n'
LIMITS = (
    "grep -E '^(CapEff|CapBnd|NoNewPrivs|Seccomp_filters|Umask)' /proc/self/status; nice; cat /proc/self/oom_score_adj"
)
AS_ROOT = f"""
({LIMITS}) > /tmp/limits
ip address show > /dev/null
sudo -u dba true
touch /etc/from-hook "$HOME/from-hook"
(while sleep 1; do echo running; done) &
echo $! > /tmp/daemon
"""
CALLER = """import sys
sys.path.insert(0, sys.argv[1])
from raftctl.hosts.hook_launcher import RUN_DIRECTORY, HookLauncher
HookLauncher(RUN_DIRECTORY, with_systemd=True).run("hangs", sys.argv[2], {"RAFTCTL_EVENT": "hangs"}, 3)
"""


@pytest.fixture(scope="module")
def hooked(hosts: ContainerHosts) -> Iterator[None]:
    plain = hosts.inventory.read_text()
    document = yaml.safe_load(plain)
    events = ("before_switchover", "after_demote", "after_promote")
    document["orders"]["vars"]["raftctl"]["hooks"] = dict.fromkeys(events, PROGRAM)
    for name in NAMES:
        hosts.sh(name, f"cat > '{PROGRAM}' && chmod 755 '{PROGRAM}'", data=DISPATCH.encode())
    hosts.inventory.write_text(yaml.safe_dump(document))
    try:
        hosts.raftctl("bootstrap", "--yes")
        yield
    finally:
        hosts.inventory.write_text(plain)
        hosts.raftctl("bootstrap", "--yes")


def let(hosts: ContainerHosts, name: str, event: str, script: str) -> None:
    hosts.sh(name, f"cat > /root/{event}", data=script.encode())


def wait_for_result(stage: Stage, member: str, event: str) -> str:
    def results() -> list[str]:
        return [e.why for e in stage.history() if e.member == member and e.why.startswith(f"{event}: ")]

    return wait_until(results, what=f"{event} of {member} is in the history", timeout=60)[-1]


def test_hooks_run_as_any_service_of_root_does(hosts: ContainerHosts, hooked: None, orders: Stage) -> None:
    old = orders.healthy_primary()
    new = next(name for name in NAMES if name != old)
    let(hosts, old, "before_switchover", "rm /root/before_switchover; echo '100% $busy'; exit 7")
    refused = hosts.attempt("switchover", "--to", new, "--yes")
    assert (refused.returncode, "exit status 7: 100% $busy" in refused.stderr) == (1, True), refused
    let(hosts, new, "after_promote", f"rm /root/after_promote\n{AS_ROOT}")
    hosts.raftctl("switchover", "--to", new, "--yes")
    assert wait_for_result(orders, old, "after_demote") == "after_demote: exit status 0"
    assert wait_for_result(orders, new, "after_promote") == "after_promote: exit status 0"
    usual = hosts.sh(new, f"systemd-run --quiet --wait --pipe sh -c {shlex.quote(LIMITS)}")
    assert hosts.sh(new, "cat /tmp/limits") == usual
    hosts.sh(new, "rm /etc/from-hook /root/from-hook && sleep 2 && kill $(cat /tmp/daemon)")


def test_the_deadline_ends_all_children_without_the_caller(hosts: ContainerHosts, hooked: None) -> None:
    let(hosts, "db1", "hangs", "setsid sh -c 'trap \"\" TERM; echo $$ > /tmp/child; sleep 100' & sleep 100")
    python = "$(realpath /proc/$(systemctl show -p MainPID --value raftctl-controller)/exe)"
    caller = f"{python} -c {shlex.quote(CALLER)} $(dirname $(realpath /opt/raftctl/raftctl))/lib '{PROGRAM}'"
    hosts.sh("db1", f"systemd-run --quiet --collect --unit=caller --expand-environment=no {caller}")
    wait_until(lambda: hosts.sh("db1", "cat /tmp/child || true"), what="the hook runs")
    hosts.sh("db1", "systemctl kill --signal=KILL caller || true")
    wait_until(lambda: not hosts.sh("db1", "ls -d /proc/$(cat /tmp/child) || true"), what="its child has ended")
    assert json.loads(hosts.sh("db1", "cat /run/raftctl-hooks/hangs.result"))["text"] == "killed after 3 s"


def test_after_demote_runs_while_the_host_shuts_down(hosts: ContainerHosts, hooked: None, orders: Stage) -> None:
    old = orders.healthy_primary()
    let(hosts, old, "after_demote", "sleep 3; systemctl is-system-running >> /root/demoted || true")
    with orders.writing() as writer:
        hosts.reboot(old)
        orders.wait_new_primary(old)
        assert writer.wait_for(20, 120), orders.story()
    orders.verify(writer)
    assert hosts.sh(old, "rm /root/after_demote; cat /root/demoted") == "stopping"
