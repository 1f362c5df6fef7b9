"""The administrative port is used only if mysqld's user listens there."""

from __future__ import annotations

import os
import socket
from pathlib import Path

import pytest

from raftctl.controller.mysqld_unit import pre_start_protocol
from raftctl.mysql.connection import admin_port
from raftctl.mysql.observe.files import ServerFiles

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


@pytest.mark.parametrize(("owner", "is_mysqld"), [(ME, True), (ME + 1, False)])
def test_only_a_listener_of_mysqlds_user_is_a_sign_of_life(tmp_path: Path, owner: int, is_mysqld: bool) -> None:
    files = ServerFiles(datadir="/d", binlog_index="/d/i", system_tablespace="/d/t", owner=owner)
    pre_start_protocol.remember(tmp_path, files)
    with socket.socket(socket.AF_INET6 if socket.has_dualstack_ipv6() else socket.AF_INET) as server:
        server.bind(("", 0))
        port = server.getsockname()[1]
        assert not admin_port.mysqld_listens(tmp_path, port)
        server.listen()
        assert admin_port.mysqld_listens(tmp_path, port) == is_mysqld


@pytest.mark.parametrize("content", [None, "", "{}"])
def test_any_listener_is_a_sign_of_life_if_mysqlds_user_is_unknown(tmp_path: Path, content: str | None) -> None:
    if content is not None:
        (tmp_path / admin_port.FILES).write_text(content)
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        assert admin_port.mysqld_listens(tmp_path, port)
    assert not admin_port.mysqld_listens(tmp_path, port)


@pytest.mark.parametrize(("own", "is_mysqld"), [("127.0.0.1", True), ("127.0.0.2", False), ("::1", False)])
def test_another_server_of_the_same_user_is_no_sign_of_life(tmp_path: Path, own: str, is_mysqld: bool) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        files = ServerFiles("/d", "/d/i", "/d/t", owner=ME, listeners=((own, port), ("127.0.0.1", port + 1)))
        pre_start_protocol.remember(tmp_path, files)
        assert admin_port.mysqld_listens(tmp_path, port) == is_mysqld


@pytest.mark.skipif(not socket.has_dualstack_ipv6(), reason="needs IPv6")
def test_a_listener_on_an_ipv6_address_is_found(tmp_path: Path) -> None:
    with socket.create_server(("::1", 0), family=socket.AF_INET6) as server:
        port = server.getsockname()[1]
        pre_start_protocol.remember(tmp_path, ServerFiles("/d", "/d/i", "/d/t", owner=ME, listeners=(("::1", port),)))
        assert admin_port.mysqld_listens(tmp_path, port)
