"""Observations from recorded rows, without a server."""

from __future__ import annotations

import json
from decimal import Decimal
from typing import Any
from unittest import mock

import pytest

from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import MySQLError
from raftctl.mysql.observe.probe import PurgedCache, observe, parse_observation, parse_owned
from raftctl.planner.local.pacing import STEADY_SECONDS
from raftctl.reports.observation import Channel, ReceiverState

DB1 = "f8adc571-e672-11f1-b496-02fc00000001"
DB2 = "f91fdc33-e672-11f1-8c3d-02fc00000001"

NOW = Decimal("1795351693.345118")

# Recorded from MySQL 9.7.4.
NO_CHANNEL = {
    "gtid_owned": "",
    "now_s": NOW,
    "source_user": None,
    "source_host": None,
    "source_port": None,
    "source_uuid": None,
    "receiver_state": None,
    "receiver_error_code": None,
    "receiver_error": None,
    "gtid_received": None,
    "queued_s": None,
    "heard_s": None,
    "heard_mark": "",
    "applier_state": None,
    "coordinator_error_code": None,
    "coordinator_error": None,
    "processing_s": None,
    "worker_error_code": None,
    "worker_error": None,
    "applying_s": None,
}
IDLE_WORKER = {
    "gtid_owned": "",
    "now_s": NOW,
    "source_user": "raftctl_repl_db2",
    "source_host": "127.0.0.1",
    "source_port": 53511,
    "source_uuid": DB1,
    "receiver_state": "ON",
    "receiver_error_code": 0,
    "receiver_error": "",
    "gtid_received": f"{DB1}:1-5",
    "queued_s": Decimal("1795351691.704041"),
    "heard_s": NOW - Decimal("0.5"),
    "heard_mark": "",
    "applier_state": "ON",
    "coordinator_error_code": 0,
    "coordinator_error": "",
    "processing_s": None,
    "worker_error_code": 0,
    "worker_error": "",
    "applying_s": None,
}
STATUS = {
    "Rpl_semi_sync_replica_status": "ON",
    "Rpl_semi_sync_source_clients": "0",
    "Rpl_semi_sync_source_status": "OFF",
    "Rpl_semi_sync_source_wait_sessions": "0",
    "Threads_connected": "7",
    "Uptime": "12",
}
SETTINGS = {
    "server_uuid": DB2,
    "server_id": 2,
    "version": "9.7.4-2",
    "read_only": 1,
    "super_read_only": 1,
    "offline_mode": 0,
    "relay_log_synced": 1,
    "connections_max": 500,
    "gtid_purged": "",
    "gtid_executed": f"{DB1}:1-5",
    "source_enabled": 0,
    "required_acks": 1,
    "replica_enabled": 1,
}


def status_rows(dump_threads: tuple[str, ...] = (), **changes: str) -> list[dict[str, Any]]:
    rows = [{"name": name, "value": value} for name, value in (STATUS | changes).items()]
    return rows + [
        {"name": "dump thread", "value": user, "id": n, "host": "::1:7"} for n, user in enumerate(dump_threads)
    ]


def channel_of(*workers: dict[str, Any], executed: str = f"{DB1}:1-5") -> Channel:
    rows = [IDLE_WORKER | worker for worker in workers]
    channel = parse_observation(rows, status_rows(), SETTINGS | {"gtid_executed": executed}).channel
    assert channel is not None
    return channel


def test_a_replica() -> None:
    seen = parse_observation([IDLE_WORKER] * 4, status_rows(), SETTINGS)
    assert (seen.server_uuid, seen.server_id, seen.uptime_seconds) == (DB2, 2, 12)
    assert (seen.connections, seen.connections_max) == (7, 500)
    assert (seen.read_only, seen.super_read_only, seen.offline_mode) == (True, True, False)
    assert seen.gtid_received == seen.gtid_executed == GTIDSet.parse(f"{DB1}:1-5")
    assert (seen.semi_sync.replica_enabled, seen.semi_sync.replica_status) == (True, True)
    assert seen.channel == Channel(
        source_host="127.0.0.1",
        source_port=53511,
        source_uuid=DB1,
        receiver=ReceiverState.ON,
        applier_running=True,
        apply_lag_seconds=0.0,
        heard_seconds=0.5,
        source_user="raftctl_repl_db2",
        received_age_seconds=1.641077,
    )


def test_a_primary_with_waiting_commits() -> None:
    rows = [NO_CHANNEL | {"gtid_owned": f"{DB1}:8#16:7#17:6#15"}]
    status = status_rows(
        ("raftctl_repl_db3", "raftctl_repl_db2"),
        Rpl_semi_sync_source_status="ON",
        Rpl_semi_sync_source_clients="2",
        Rpl_semi_sync_source_wait_sessions="1",
    )
    writable = {"read_only": 0, "super_read_only": 0, "source_enabled": 1, "required_acks": 2}
    seen = parse_observation(rows, status, SETTINGS | writable)
    assert seen.writable
    assert seen.channel is None
    assert not seen.gtid_received
    assert seen.gtid_owned == GTIDSet.parse(f"{DB1}:6-8")
    assert seen.receivers == ("raftctl_repl_db2", "raftctl_repl_db3")
    semi_sync = seen.semi_sync
    assert (semi_sync.source_status, semi_sync.required_acks) == (True, 2)
    assert (semi_sync.clients, semi_sync.wait_sessions) == (2, 1)


def test_a_server_without_the_semi_sync_plugins() -> None:
    settings = {
        name: value
        for name, value in SETTINGS.items()
        if name not in ("source_enabled", "required_acks", "replica_enabled")
    }
    semi_sync = parse_observation([NO_CHANNEL], [{"name": "Uptime", "value": "12"}], settings).semi_sync
    assert not any((semi_sync.source_enabled, semi_sync.source_status, semi_sync.replica_enabled))
    assert (semi_sync.required_acks, semi_sync.clients, semi_sync.wait_sessions) == (0, 0, 0)


def test_lag_is_the_age_of_the_oldest_transaction_in_progress() -> None:
    behind = f"{DB1}:1-3"
    assert channel_of({"applying_s": NOW - 4}, {"applying_s": NOW - 9}, executed=behind).apply_lag_seconds == 9.0
    assert channel_of({"applying_s": NOW - 4, "processing_s": NOW - 2}, executed=behind).apply_lag_seconds == 4.0
    assert channel_of({"processing_s": NOW - 2}, executed=behind).apply_lag_seconds == 2.0
    assert channel_of({"queued_s": NOW - 1}, executed=behind).apply_lag_seconds == 1.0


@pytest.mark.parametrize(
    ("worker", "executed", "lag"),
    [
        ({"applying_s": NOW - 4}, f"{DB1}:1-6", 0.0),
        ({"applier_state": "OFF"}, f"{DB1}:1-6", 0.0),
        ({"applier_state": "OFF", "applying_s": NOW - 4}, f"{DB1}:1-3", None),
        ({"queued_s": None}, f"{DB1}:1-3", None),
        ({"queued_s": Decimal("0.000000")}, f"{DB1}:1-3", None),
        ({"applying_s": NOW + 5}, f"{DB1}:1-3", 0.0),
    ],
    ids=["all applied", "stopped but all applied", "stopped", "after a restart", "zero timestamp", "clocks differ"],
)
def test_lag_is_zero_when_all_is_applied_and_none_when_unknown(
    worker: dict[str, Any], executed: str, lag: float | None
) -> None:
    assert channel_of(worker, executed=executed).apply_lag_seconds == lag


def test_an_appliers_error_shows_no_hash_of_a_password() -> None:
    failed = {"worker_error_code": 1396, "worker_error": "Query: 'CREATE USER a IDENTIFIED WITH 'x' AS '$A$\nhash''"}
    assert "IDENTIFIED" not in repr(channel_of(failed))


def test_a_workers_error_wins_over_the_coordinators() -> None:
    coordinator = {"coordinator_error_code": 1032, "coordinator_error": "Coordinator stopped because ..."}
    failed = {"worker_error_code": 1032, "worker_error": "Could not execute Update_rows event on table a.t; ..."}
    channel = channel_of(coordinator, coordinator | failed)
    assert (channel.applier_error_code, channel.failure.table) == (1032, "a.t")
    assert (channel_of(coordinator).failure.code, channel_of(coordinator).failure.table) == (1032, "")


@pytest.mark.parametrize(
    ("text", "owned"),
    [
        ("", ""),
        (f"{DB1}:7#17", f"{DB1}:7"),
        (f"{DB1}:11#21:10#20:9#19,\n{DB2}:1#4", f"{DB1}:9-11,{DB2}:1"),
        (f"{DB1}:red:3#5", f"{DB1}:red:3"),
        # recorded: there is no separator between the sources
        (f"{DB1}:385#53{DB2}:7#9", f"{DB1}:385,{DB2}:7"),
        (f"{DB1}:1#1:2#9{'9' + DB2[1:]}:7#9:8#10", f"{DB1}:1-2,{'9' + DB2[1:]}:7-8"),
    ],
)
def test_owned_transactions_carry_their_threads(text: str, owned: str) -> None:
    assert parse_owned(text) == GTIDSet.parse(owned)


def server(found: list[dict[str, Any]], settings: dict[str, Any]) -> mock.Mock:
    """Return a connection that answers the two queries. It gives `gtid_purged` only if it is asked for."""

    def query(sql: str, **_: Any) -> list[dict[str, str]]:
        asked = {name: value for name, value in settings.items() if name != "gtid_purged" or name in sql}
        return [{"found": json.dumps(row, default=float)} for row in (found if "gtid_owned" in sql else [asked])]

    return mock.Mock(query=mock.Mock(side_effect=query))


NOTHING = {"gtid_owned": "", "channel": None, "workers": None}


@pytest.mark.parametrize(("uuids", "reads"), [(3, 5), (200, 2)])
def test_quick_probes_read_a_long_gtid_purged_only_once(uuids: int, reads: int) -> None:
    old = ",".join(f"{number:08x}{DB1[8:]}:1-9" for number in range(uuids))
    settings = SETTINGS | {"status": status_rows(), "gtid_purged": old, "gtid_executed": f"{old},{DB1}:1-5"}
    conn, times = server([NOTHING], settings), iter([0.0, 0.02, 0.04, STEADY_SECONDS, 0.52, 0.54])
    cache = PurgedCache(lambda: next(times))

    assert {cache.observe(conn).gtid_purged for _ in range(3)} == {GTIDSet.parse(old)}
    settings["gtid_purged"] += f",{DB1}:1-2"
    assert {cache.observe(conn).gtid_purged for _ in range(2)} == {GTIDSet.parse(settings["gtid_purged"])}
    assert sum("gtid_purged" in call.args[0] for call in conn.query.call_args_list) == reads

    settings |= {"gtid_purged": "", "gtid_executed": ""}  # RESET BINARY LOGS AND GTIDS
    assert not cache.observe(conn).gtid_purged


@pytest.mark.parametrize(
    ("found", "status"),
    [
        ([], status_rows()),
        ([NOTHING | {"channel": NO_CHANNEL | {"source_host": "127.0.0.1", "source_port": 3306}}], status_rows()),
        ([NOTHING | {"gtid_owned": "no GTID"}], status_rows()),
        ([NOTHING], None),
    ],
    ids=["no row", "half a channel", "bad GTIDs", "no status"],
)
def test_a_strange_answer_is_an_error_of_mysqld_and_ends_no_controller(found: list[Any], status: Any) -> None:
    conn = server(found, SETTINGS | {"status": status})
    with pytest.raises(MySQLError, match="status is inconsistent"):
        observe(conn)
