"""Whoever waits for a switchover waits longer than it can take."""

from __future__ import annotations

import inspect
import re

from raftctl.bootstrap.install.units import STOP_SECONDS, mysqld_drop_in
from raftctl.cli.commands.controller import pre_stop
from raftctl.controller.mysqld_unit.pre_stop import KILL_SECONDS, LEAVE_SECONDS, TURN_SECONDS
from raftctl.member_files.layout import HostLayout
from raftctl.operations.requests import CHANGE_SECONDS
from raftctl.planner.semi_sync.switchover import PREPARE_SECONDS, SWITCHOVER_SECONDS


def test_the_default_timeouts_cover_the_slowest_switchover():
    (in_unit,) = re.findall(r"pre-stop .*? --timeout (\d+)", mysqld_drop_in(HostLayout("/var/lib/raftctl"), "raftctl"))
    by_hand = inspect.signature(pre_stop).parameters["timeout"].default
    assert min(int(in_unit), by_hand, CHANGE_SECONDS) > PREPARE_SECONDS + SWITCHOVER_SECONDS + 1


def test_the_unit_leaves_a_slow_host_as_long_again_as_the_pre_stop_commands_own_deadlines():
    (in_unit,) = re.findall(r"pre-stop .*? --timeout (\d+)", mysqld_drop_in(HostLayout("/var/lib/raftctl"), "raftctl"))
    own_deadlines = TURN_SECONDS + 2 * int(in_unit) + LEAVE_SECONDS + KILL_SECONDS
    assert 2 * own_deadlines < STOP_SECONDS
