"""The commands of "A distant region" in docs/operate/zones.md as they stand there: there, back, and there again."""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import sys

import pytest

from raftctl.sandbox.cluster import Target
from tests.support.program import ROOT
from tests.support.programs.page_commands import page_commands
from tests.support.stage import CALM, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns, pytest.mark.timeout(1200)]

FAR = ["r1", "r2"]
SHAPES = {
    "semi-sync": {"nodes": 2, "witnesses": 1, "settings": ("durability=zone", "failover.prefer_zone=a", *CALM)},
    "group": {"settings": ("engine=group", *CALM)},
}


@pytest.fixture(params=SHAPES)
def stage(request, distribution):
    with start_stage(non_voters=2, zones=("a", "b", "c", "far", "far"), **SHAPES[request.param]) as made:
        yield made


@pytest.fixture
def page(stage, tmp_path):
    program = shlex.join([sys.executable, "-m", "raftctl", "-i", str(stage.sandbox.inventory)])
    (tmp_path / "raftctl").write_text(f'#!/bin/sh\nexec {program} "$@"\n')
    (tmp_path / "raftctl").chmod(0o755)
    section = (ROOT / "docs/operate/zones.md").read_text().split("\n## A distant region\n")[1].split("\n## ")[0]
    (tmp_path / "page.md").write_text(section.replace("--confirm orders", "--confirm sandbox"))
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    with page_commands(tmp_path / "page.md", tmp_path, environment, home_ssh=tmp_path, seconds=1100) as commands:
        yield commands


def wait_until_in(stage, region):
    """Wait until exactly these members have the role data, only their region votes, and all replicate."""

    def is_there(status):
        layout = {row.name: (row.role, row.vote, bool(row.in_sync_set)) for row in status.members}
        wanted = {name: ("data", "voter", True) if name in region else ("async", "learner", False) for name in layout}
        if "w1" in wanted:
            wanted["w1"] = ("witness", "learner" if region is FAR else "voter", False)
        states = {row.mysql.state for row in status.members if row.mysql}
        return layout == wanted and states == {"primary", "replica"}

    return stage.wait(is_there, f"the cluster is in {region}", timeout=180)


def heal_link(sandbox, one, other):
    network = sandbox.layout.network()
    for sender, receiver in ((one, other), (other, one)):
        command = ["ip", "-n", network.namespace(sender), "neigh", "del", network.address(receiver), "dev", "eth0"]
        subprocess.run(command, check=True, timeout=20)


def test_there_and_back(stage, page):
    sandbox = stage.sandbox
    hosts = [name for name in sandbox.layout.names if name not in FAR]
    home = [name for name in hosts if name != "w1"]
    with stage.writing() as writer:
        pass
    stage.verify(writer)

    # The home region is cut off, takes a write that only it has, and is lost.
    old = stage.healthy_primary()
    sandbox.partition([FAR], one_way=False)
    assert stage.takes_a_write(old)
    only_home = stage.executed(old) - stage.executed("r1")
    assert only_home
    sandbox.power_off(hosts)
    wait_until(
        lambda: stage.raftctl("force-members", *FAR, "--dry-run").returncode == 0,
        what="the region has noticed the loss",
        timeout=90,
    )
    page.run_until("--dry-run")
    assert stage.status().incarnation == 1
    page.run_until("--confirm")
    promoted = stage.wait(lambda s: s.primary in FAR and s.quorum.voters == 2, "the region has both votes")
    assert promoted.durability.policy == "available"
    assert writer.tally(stage.endpoint(promoted.primary)).lost == 0

    with stage.writing() as writer:
        # It starts again with its own majority. Then one link heals: from its primary to a follower of the region.
        for name in hosts:
            sandbox.start(name, Target.HOST)
        old = wait_until(
            lambda: next(filter(stage.takes_a_write, home), None), what="the old majority accepts writes", timeout=120
        )
        follower = next(name for name in FAR if name != stage.status().leader)
        heal_link(sandbox, old, follower)
        marks = [f"{stage.cluster.inventory.host(name).directory}/state/incarnation.json" for name in hosts]
        wait_until(lambda: all(map(os.path.exists, marks)), what="all old controllers have heard", timeout=60)
        assert not any(map(stage.takes_a_write, home))

        sandbox.heal()
        assert wait_until_in(stage, FAR).primary == promoted.primary
        assert not any(only_home & stage.executed(name) for name in (*home, *FAR))
        rows = {row.name: row for row in stage.status().members}
        saved = [kept.path for kept in rows[old].mysql.kept if kept.until is None]
        assert saved[0] in page.run_until("raftctl status --all")
        assert "(members-differ)" in stage.raftctl("bootstrap", "--dry-run").stderr

        # As if an earlier move had been interrupted after its first step.
        assert stage.raftctl("member", "set", "db1", "role=data", "--yes").returncode == 0
        page.run_until("--region a")
        back = wait_until_in(stage, home)
        assert (back.primary in home, back.durability.policy) == (True, "strict")
        assert writer.wait_for(20, 60)
        assert "(no-target)" in stage.raftctl("switchover", "--zone", "far", "--yes").stderr
        zone, name = ("a", "db1") if stage.status().primary == "db2" else ("b", "db2")
        wait_until(
            lambda: stage.raftctl("switchover", "--zone", zone, "--yes").returncode == 0,
            what="a switchover",
            timeout=90,
        )
        assert wait_until_in(stage, home).primary == name

        page.run_until("--region far")
        after = wait_until_in(stage, FAR)
        again = stage.raftctl("switchover", "--region", "far", "-o", "json")
        assert json.loads(again.stdout)["epoch"] == after.epoch
        assert writer.wait_for(20, 60)
    tally = writer.tally(stage.endpoint(after.primary))
    assert (tally.lost, tally.twice) == (0, 0)
    stage.wait_equal(after.primary)
