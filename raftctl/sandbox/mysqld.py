"""Option file and command of a sandbox mysqld.

The server has production settings but uses little memory and processor time."""

from __future__ import annotations

import socket
from collections.abc import Mapping
from pathlib import Path

import msgspec

from raftctl.mysql.server_config import Setting, member_settings, render
from raftctl.sandbox.distribution import MySQLDistribution

_GREETING_S = 5.0


class MySQLPlace(msgspec.Struct, frozen=True):
    """The directory and addresses of one mysqld on this machine."""

    directory: Path  # holds my.cnf, data/, run/ and log/
    server_id: int
    address: str  # mysqld listens on this address, and other members connect to it
    port: int
    admin_port: int

    @property
    def datadir(self) -> Path:
        return self.directory / "data"

    @property
    def socket(self) -> Path:
        return self.directory / "run" / "mysqld.sock"

    @property
    def option_file(self) -> Path:
        return self.directory / "my.cnf"

    @property
    def error_log(self) -> Path:
        return self.directory / "log" / "mysqld.err"


def prepare(
    place: MySQLPlace,
    distribution: MySQLDistribution,
    *,
    engine_options: tuple[Setting, ...] = (),
    overrides: Mapping[str, str] | None = None,
) -> tuple[str, ...]:
    """Prepare the files of a mysqld and return the command that runs it.

    Creates the data directory if there is none. `overrides`: mysqld settings by name, which replace ours.
    """
    for directory in (place.directory, place.socket.parent, place.error_log.parent):
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    if not place.datadir.exists():
        distribution.initialize(place.datadir)
    settings = [
        *member_settings(
            version=distribution.version,
            server_id=place.server_id,
            report_host=place.address,
            report_port=place.port,
            admin_port=place.admin_port,
            engine_options=engine_options,
        ),
        *_place_settings(place),
        *_small_memory(distribution.version),
    ]
    place.option_file.write_text(render(settings, overrides))
    place.option_file.chmod(0o600)
    return distribution.mysqld_argv(defaults_file=place.option_file)


def greets(socket_path: Path) -> bool:
    """Whether mysqld accepts a connection on its unix socket and sends a first packet."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(_GREETING_S)
        try:
            connection.connect(str(socket_path))
            return len(connection.recv(64)) > 4  # more than a packet's header
        except OSError:
            return False


def _place_settings(place: MySQLPlace) -> list[Setting]:
    return [
        Setting("datadir", str(place.datadir)),
        Setting("socket", str(place.socket)),
        Setting("pid_file", str(place.socket.with_name("mysqld.pid"))),
        Setting("log_error", str(place.error_log)),
        Setting("bind_address", place.address),
        Setting("port", str(place.port)),
        Setting("loose_mysqlx", "OFF", "the X plugin would need another port; some builds lack this plugin"),
        Setting("skip_name_resolve", "ON", "no DNS; root@localhost can only log in through the socket"),
        Setting("max_connections", "500"),
    ]


# Statement digests, memory statistics and event histories use 230 MB of a server's 480 MB, and a sandbox does not need
# them. Threads, stages (the State column of SHOW PROCESSLIST) and the replication tables stay, because raftctl reads
# them.
_PERFORMANCE_SCHEMA_OFF = (
    "accounts_size",
    "digests_size",
    "error_size",
    "events_stages_history_long_size",
    "events_stages_history_size",
    "events_statements_history_long_size",
    "events_statements_history_size",
    "events_transactions_history_long_size",
    "events_transactions_history_size",
    "events_waits_history_long_size",
    "events_waits_history_size",
    "hosts_size",
    "max_digest_length",
    "max_memory_classes",
    "max_sql_text_length",
    "max_statement_classes",
    "users_size",
)


def _small_memory(version: tuple[int, int, int]) -> list[Setting]:
    redo = ("innodb_redo_log_capacity", "64M") if version >= (8, 0, 30) else ("innodb_log_file_size", "32M")
    return [
        Setting("innodb_buffer_pool_size", "64M", "several servers share this machine's memory"),
        Setting("innodb_log_buffer_size", "4M"),
        Setting("innodb_log_writer_threads", "OFF", "with few clients, these threads only cost processor time"),
        Setting(*redo),
        Setting("table_open_cache", "512"),
        Setting("table_definition_cache", "512"),
        *(Setting(f"performance_schema_{name}", "0") for name in _PERFORMANCE_SCHEMA_OFF),
    ]
