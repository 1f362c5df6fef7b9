"""The administrative port is used only if mysqld's user listens there."""

from __future__ import annotations

import os
import socket
from pathlib import Path

import pytest

from raftctl.controller.mysqld_unit import pre_start_protocol
from raftctl.controller.shared import admin_port
from raftctl.mysql.unacknowledged import ServerFiles

ME = os.geteuid()


@pytest.mark.parametrize(("owner", "trusted"), [(ME, True), (ME + 1, False)])
def test_only_a_port_of_mysqlds_user_is_used(tmp_path: Path, owner: int, trusted: bool) -> None:
    assert admin_port.remembered(tmp_path) == 0
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
        files = ServerFiles(datadir="/d", binlog_index="/d/i", system_tablespace="/d/t", owner=owner, admin_port=port)
        pre_start_protocol.remember(tmp_path, files)
        assert admin_port.remembered(tmp_path) == (port if trusted else 0)
    assert admin_port.remembered(tmp_path) == 0, "nobody listens"


def test_a_file_without_a_port(tmp_path: Path) -> None:
    (tmp_path / admin_port.FILES).write_text("{}")
    assert admin_port.remembered(tmp_path) == 0


def test_a_listener_is_seen_at_any_address() -> None:
    address = ("::", 0) if socket.has_dualstack_ipv6() else ("0.0.0.0", 0)
    with socket.create_server(address, family=socket.AF_INET6 if ":" in address[0] else socket.AF_INET) as server:
        assert admin_port.is_listened_on(server.getsockname()[1])


def test_a_port_that_is_only_reserved_has_no_listener() -> None:
    with socket.socket() as reserved:
        reserved.bind(("0.0.0.0", 0))
        assert not admin_port.is_listened_on(reserved.getsockname()[1])
