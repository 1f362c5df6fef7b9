"""Whoever waits for a switchover waits longer than it can take."""

from __future__ import annotations

import inspect
import re

from raftctl.bootstrap.install.units import mysqld_drop_in
from raftctl.cli.commands.controller import pre_stop
from raftctl.member_files.layout import HostLayout
from raftctl.operations.requests import CHANGE_SECONDS
from raftctl.planner.semi_sync.switchover import PREPARE_SECONDS, SWITCHOVER_SECONDS


def test_the_default_timeouts_cover_the_slowest_switchover():
    (in_unit,) = re.findall(r"pre-stop .*? --timeout (\d+)", mysqld_drop_in(HostLayout("/var/lib/raftctl"), "raftctl"))
    by_hand = inspect.signature(pre_stop).parameters["timeout"].default
    assert min(int(in_unit), by_hand, CHANGE_SECONDS) > PREPARE_SECONDS + SWITCHOVER_SECONDS + 1
