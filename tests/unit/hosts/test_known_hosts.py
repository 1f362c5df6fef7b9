"""Host keys are always checked, so an option that discards them must not lock raftctl out."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftctl.hosts.ssh.route import resolve
from raftctl.inventory.model import SSHAccess


@pytest.mark.parametrize("nothing", ["/dev/null", "none"])
def test_the_usual_file_counts_instead(nothing):
    route = resolve(SSHAccess(host="192.0.2.1", known_hosts=nothing, config_file="/dev/null"))
    assert Path(route.known_hosts[0]).expanduser() == Path("~/.ssh/known_hosts").expanduser()
