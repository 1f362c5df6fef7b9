"""The history learns when a new primary has committed its first write."""

from __future__ import annotations

import asyncio
import time
from unittest import mock

import pytest

from raftctl.controller.watchers.health import progress
from raftctl.mysql.connection.client import Endpoint, connect
from raftctl.mysql.observe.probe import observe
from raftctl.secret import Secret
from tests.support.mysqld import MySQLFactory
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql

WAITS = "SELECT COUNT(*) FROM performance_schema.processlist WHERE INFO LIKE 'SELECT WAIT_FOR_EXECUTED%'"


async def test_only_a_new_write_is_recorded(mysqld_factory: MySQLFactory, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(progress, "WAIT_SECONDS", 60.0)
    monkeypatch.setattr(progress, "_CALL_SECONDS", 30.0)
    root = Endpoint(user="root", password=Secret(""), unix_socket=str(mysqld_factory("db1").socket))
    context = mock.Mock(endpoint=root, clock=time.monotonic)
    context.log.state.epoch = 2
    with connect(root, connect_timeout=30.0, timeout=30.0) as conn:
        conn.execute("SET GLOBAL read_only = OFF")
        conn.execute("CREATE DATABASE earlier")
        recording = asyncio.create_task(progress.record_first_write(context, observe(conn), 2))
        await asyncio.to_thread(wait_until, lambda: conn.scalar(WAITS), what="the controller to wait for a write")
        context.history.add.assert_not_called()
        conn.execute("CREATE DATABASE later")
        await recording
    context.history.add.assert_called_once_with("first-write", "", epoch=2)
