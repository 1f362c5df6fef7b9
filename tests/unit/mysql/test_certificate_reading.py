"""Which connection tells what certificate a mysqld shows to replicas."""

from __future__ import annotations

import pytest

from raftctl.errors import MySQLError
from raftctl.mysql.connection import certificates
from raftctl.mysql.connection.client import Connection, Endpoint
from raftctl.secret import Secret


def test_the_administrative_port_is_not_asked(monkeypatch: pytest.MonkeyPatch) -> None:
    """It may show another certificate, and a login there verifies none."""
    asked: list[Endpoint] = []

    def connect(endpoint: Endpoint, **_: float) -> Connection:
        asked.append(endpoint)
        raise MySQLError("too many connections")

    monkeypatch.setattr(certificates, "connect", connect)
    own = Endpoint(user="raftctl", password=Secret(""), host="127.0.0.1", admin_port=lambda: 33062)
    with pytest.raises(MySQLError):
        certificates.read_certificate(own, None, timeout=1.0)
    assert {endpoint.admin_port for endpoint in asked} == {None}
