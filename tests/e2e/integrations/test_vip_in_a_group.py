"""The virtual IP follows the primary of a MySQL group, also without any controller."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from raftctl.sandbox.cluster import Target
from tests.support import vip
from tests.support.stage import CALM, Stage, start_stage
from tests.support.waiting import at_once

pytestmark = [pytest.mark.mysql, pytest.mark.netns]


@pytest.fixture(scope="module")
def stage(distribution) -> Iterator[Stage]:
    with start_stage(settings=(*CALM, "engine=group"), vip=True) as made:
        yield made


def test_the_watchdogs_move_it_without_controllers(stage: Stage) -> None:
    old, sandbox = stage.healthy_primary(), stage.sandbox
    with vip.writing(stage, patience=30.0) as writer, vip.session(stage) as idle:
        at_once(*(lambda name=name: sandbox.kill(name, Target.CONTROLLER) for name in sandbox.layout.names))
        try:
            assert writer.wait_for(300, vip.SECONDS)  # longer than the address's lifetime
            assert (idle.scalar("SELECT 1"), writer.errors) == (1, [])
            sandbox.kill(old, Target.MYSQLD)
            assert writer.wait_for(20, vip.SECONDS), writer.errors[-3:]
            assert old not in vip.holders(sandbox)
        finally:
            for name in sandbox.layout.names:
                sandbox.start(name, Target.CONTROLLER)
    stage.verify(writer)


def test_one_member_has_it_in_multi_primary_mode(stage: Stage) -> None:
    primary = stage.healthy_primary()
    with vip.session(stage) as idle:
        assert stage.raftctl("config", "set", "group.single_primary_mode=false", "--yes").returncode == 0
        now = stage.wait(lambda s: s.group_mode == "multi-primary" and s.health == "ok", "multi-primary mode")
        assert (now.vip.holder, vip.holders(stage.sandbox), idle.scalar("SELECT 1")) == (primary, [primary], 1)
