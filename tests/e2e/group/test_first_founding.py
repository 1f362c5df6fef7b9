"""A MySQL group on empty servers, before its members have joined."""

from __future__ import annotations

import pytest

from raftctl.bootstrap import formation
from raftctl.bootstrap.run import bootstrap
from raftctl.cluster.events import Event
from raftctl.cluster.state import Phase
from raftctl.inventory.load import load_inventory
from raftctl.sandbox.cluster import Target
from tests.support import vip
from tests.support.namespaces import ip
from tests.support.stage import stage_of, start_servers
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]

SECONDS = 120.0


def test_a_founder_that_fails_before_the_others_have_joined_needs_no_person(distribution, monkeypatch):
    initialize, wait_until_healthy = formation.initialize, formation.wait_until_healthy

    def block_joins(verb):
        for name in ("db2", "db3"):
            ip(vip.space(sandbox, name), f"rule {verb} ipproto tcp dport 3306 prohibit")

    def initialize_without_joins(*arguments, **options):
        block_joins("add")
        initialize(*arguments, **options)

    def lose_the_founder(api, members, **options):
        def are_all_admitted():
            state = formation.wait_for_leader(api, members, timeout=SECONDS).state
            return state.phase is Phase.STEADY and not state.locked

        wait_until(are_all_admitted, what="the others are admitted", timeout=SECONDS)
        sandbox.kill("db1", Target.MYSQLD)
        block_joins("del")
        return wait_until_healthy(api, members, **options)

    with start_servers(namespaces=True, settings={"engine": "group"}) as sandbox:
        with monkeypatch.context() as patch:
            patch.setattr(formation, "initialize", initialize_without_joins)
            patch.setattr(formation, "wait_until_healthy", lose_the_founder)
            bootstrap(load_inventory(sandbox.inventory).cluster(), progress=print)
        stage = stage_of(sandbox)
        assert stage.takes_a_write(stage.healthy_primary())
        assert Event.PROMOTE in [entry.kind for entry in stage.history()]
