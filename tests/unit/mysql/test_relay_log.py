"""The relay logs are found even while the server replaces their index."""

from __future__ import annotations

import os
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from raftctl.errors import MySQLError
from raftctl.mysql.replication.relay_log import sync_relay_logs
from tests.support.syncs import Synced, recorded_syncs


class Server:
    """The part of a connection that these tests need."""

    endpoint = "db1"

    def __init__(self, datadir: Path) -> None:
        self._row = {"datadir": str(datadir), "place": "relay-bin.index"}

    def query(self, _statement: str, _args: Sequence[Any] = ()) -> list[dict[str, str]]:
        return [self._row]

    def server_user(self) -> int:
        return os.getuid()


def sync(datadir: Path) -> list[Synced]:
    with recorded_syncs() as synced:
        sync_relay_logs(Server(datadir), timeout=10.0)  # type: ignore[arg-type]
    return synced


def test_a_server_that_never_was_a_replica_has_nothing_to_sync(tmp_path: Path) -> None:
    (tmp_path / "binlog.index").write_text("./binlog.000001\n")
    assert [synced.path for synced in sync(tmp_path)] == [tmp_path]


def test_an_index_that_is_being_replaced_is_waited_for(tmp_path: Path) -> None:
    """The new index names a missing log, so the error proves that it was read."""
    draft = tmp_path / "relay-bin.index_crash_safe"
    draft.write_text("./relay-bin.000001\n")
    with ThreadPoolExecutor(1) as other:
        syncing = other.submit(sync, tmp_path)
        draft.rename(tmp_path / "relay-bin.index")
        with pytest.raises(MySQLError, match=r"lists missing relay logs: \./relay-bin\.000001"):
            syncing.result(10)


def test_a_missing_index_is_an_error(tmp_path: Path) -> None:
    (tmp_path / "relay-bin.000001").write_bytes(b"events")
    with pytest.raises(MySQLError, match="is missing, but relay logs exist"):
        sync(tmp_path)


def test_all_relay_logs_in_the_index_are_synced(tmp_path: Path) -> None:
    first, second, index = (tmp_path / f"relay-bin.{suffix}" for suffix in ("000001", "000002", "index"))
    first.write_bytes(b"events")
    second.write_bytes(b"more events")
    index.write_text("./relay-bin.000001\n./relay-bin.000002\n")
    names = {first.name, second.name, index.name}
    assert sync(tmp_path) == [
        (first, b"events"),
        (second, b"more events"),
        (index, index.read_bytes()),
        (tmp_path, names),
    ]
