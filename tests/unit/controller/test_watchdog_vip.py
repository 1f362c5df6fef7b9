"""The watchdog restarts a silent controller that holds connections at the VIP. The API's socket there is no hold."""

from __future__ import annotations

import math
from unittest.mock import Mock

import pytest

from raftctl.cluster.settings.vip import Vip, parse_address
from raftctl.controller.vip import in_watchdog
from raftctl.controller.vip.files import Note, VipFiles
from raftctl.listener import listen_ahead_at
from raftctl.mysql.connection.client import Endpoint
from raftctl.secret import Secret


@pytest.mark.parametrize("is_mysqls_port", [True, False])
def test_only_a_socket_at_mysqls_port_is_a_hold(tmp_path, monkeypatch, is_mysqls_port: bool) -> None:
    monkeypatch.setattr(in_watchdog, "Holder", Mock())
    monkeypatch.setattr(in_watchdog.WatchdogVip, "_claim", Mock())
    (files := VipFiles(tmp_path)).write_note(Note(Vip(parse_address("192.0.2.50/24")), is_group=True, is_holder=True))
    times, endpoint = Mock(heard_at=lambda: -math.inf), Endpoint(user="raftctl", password=Secret(""))
    with listen_ahead_at("192.0.2.50", 0) as listening:
        in_watchdog.WatchdogVip(endpoint, files, listening.getsockname()[1] if is_mysqls_port else 1)._tend(times)
    assert times.holds_connections.called is is_mysqls_port
