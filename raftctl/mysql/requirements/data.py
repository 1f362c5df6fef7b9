"""Rows on what a server stores: tables, tablespaces, events and prepared transactions."""

from __future__ import annotations

import posixpath
from typing import Final

from raftctl.advice import Advice, Verbatim
from raftctl.cluster.state import Engine
from raftctl.mysql.observe.server_facts import ServerFacts
from raftctl.mysql.requirements.row import REFUSE, WARN, Others, Section, Server

ROWS: Final = Section("Data")


def _would_break_writes(server: Server, others: Others) -> bool:
    """Whether writes that work today would fail, because a group is about to begin. One that runs has its own data."""
    is_running = any(one.facts.group is not None for one in (server, *others.servers))
    return server.profile.refuses_unsafe_tables and not server.is_set_up and not is_running


def _not_innodb(server: Server) -> str | None:
    tables = server.facts.tables.not_innodb if server.facts.tables else ()
    return f"tables that do not use InnoDB: {', '.join(tables)}" if tables else None


def _unsafe_in_group(server: Server) -> str | None:
    tables = server.facts.tables.without_key if server.facts.tables else ()
    without_key = f"tables without a primary key: {', '.join(tables)}" if tables else None
    return "; ".join(filter(None, (_not_innodb(server), without_key))) or None


@ROWS.row(
    "innodb-tables",
    WARN,
    "data",
    engine=Engine.SEMI_SYNC,
    violated_if="a table uses another engine, such as MyISAM or MyRocks",
    why="a crash can damage them, and leave other rows in them than the binary log has",
    fix=Verbatim("ALTER TABLE ... ENGINE=InnoDB"),
)
def _innodb_tables(server: Server, _: Others) -> str | None:
    return _not_innodb(server)


@ROWS.row(
    "tables-for-group",
    REFUSE,
    "data",
    engine=Engine.GROUP,
    violated_if="a server of a new group has a table without InnoDB or without a primary key",
    why="a MySQL group refuses to write to them",
    fix=Advice(Verbatim("ALTER TABLE ... ENGINE=InnoDB"), ", or ADD PRIMARY KEY ..."),
)
def _tables_for_group(server: Server, others: Others) -> str | None:
    return _unsafe_in_group(server) if _would_break_writes(server, others) else None


@ROWS.row(
    "tables-in-group",
    WARN,
    "data",
    engine=Engine.GROUP,
    violated_if="a member of a group has such a table",
    why="a MySQL group refuses to write to them",
    fix=Advice(Verbatim("ALTER TABLE ... ENGINE=InnoDB"), ", or ADD PRIMARY KEY ..."),
)
def _tables_in_group(server: Server, others: Others) -> str | None:
    return None if _would_break_writes(server, others) else _unsafe_in_group(server)


@ROWS.row(
    "default-engine",
    WARN,
    "settings",
    violated_if="`default_storage_engine` is not InnoDB",
    why="new tables get an engine that is not safe in a crash",
    fix="set `default_storage_engine = InnoDB`",
)
def _default_engine(server: Server, _: Others) -> str | None:
    engine = server.value("default_storage_engine", "InnoDB")
    return None if engine.lower() == "innodb" else f"default_storage_engine is {engine}"


@ROWS.row(
    "scheduled-events",
    WARN,
    "data",
    compares=True,
    violated_if="another member has an ENABLED event, and `event_scheduler` is DISABLED here",
    why="raftctl cannot start the scheduler, so no event runs while this server is the primary",
    fix="set `event_scheduler` to ON or OFF in the option file, and restart mysqld",
)
def _scheduled_events(server: Server, others: Others) -> str | None:
    events = sorted({event for one in others.servers for event in one.facts.enabled_events})
    is_disabled = server.value("event_scheduler").upper() == "DISABLED"
    return f"event_scheduler is DISABLED, but there are events: {', '.join(events)}" if events and is_disabled else None


@ROWS.row(
    "router-without-group",
    WARN,
    "data",
    engine=Engine.SEMI_SYNC,
    violated_if="the schema `mysql_innodb_cluster_metadata` exists, for example from an InnoDB ReplicaSet",
    why="raftctl does not record a change of primary there, so MySQL Router would stay with the old primary",
    fix="connect applications in another way than by Router, and drop the schema",
)
def _router_without_group(server: Server, _: Others) -> str | None:
    return "MySQL Shell's metadata exist" if server.facts.has_router_metadata else None


@ROWS.row(
    "router-metadata",
    WARN,
    "data",
    engine=Engine.GROUP,
    violated_if="`mysql_innodb_cluster_metadata` describes a ReplicaSet or a ClusterSet, or is not of version 2.x",
    why="raftctl does not keep them current, so MySQL Router may not find the primary",
    fix="connect applications in another way than by Router, and drop the schema. Metadata of version 1 only need "
    "dba.upgradeMetadata() in MySQL Shell",
)
def _router_metadata(server: Server, _: Others) -> str | None:
    whose = server.facts.unsupported_metadata
    return f"MySQL Shell's metadata are those of {whose}" if whose else None


@ROWS.row(
    "prepared-xa",
    WARN,
    "data",
    violated_if="XA RECOVER lists a transaction",
    why="they keep their locks on every member, also after a failover or a rebuild",
    fix=Advice("if they stay, end them on the primary with ", Verbatim("XA COMMIT"), " or ", Verbatim("XA ROLLBACK")),
)
def _prepared_xa(server: Server, _: Others) -> str | None:
    return f"prepared XA transactions: {count}" if (count := server.facts.prepared_xa) else None


def _is_below(path: str, directory: str) -> bool:
    return f"{posixpath.normpath(path)}/".startswith(f"{posixpath.normpath(directory).rstrip('/')}/")


@ROWS.row(
    "tablespace-directories",
    REFUSE,
    "data",
    compares=True,
    violated_if="another member has a tablespace outside its data directory, in a directory that InnoDB does not know "
    "here",
    why="CLONE and replication create such files at the same path",
    fix="create the directory, add it to `innodb_directories`, and restart mysqld",
)
def _tablespace_directories(server: Server, others: Others) -> str | None:
    datadir = server.value("datadir")
    listed = (server.value("innodb_data_home_dir"), server.value("innodb_undo_directory"))
    known = [posixpath.join(datadir, one) for one in (*listed, *server.value("innodb_directories").split(";"))]
    for other in others.servers:
        for directory in other.facts.outside_directories:
            if not any(_is_below(directory, one) for one in known):
                return f"{other.name} has tablespaces in {directory}"
    return None


def encrypts(facts: ServerFacts) -> bool:
    switches = ("default_table_encryption", "innodb_redo_log_encrypt", "innodb_undo_log_encrypt")
    return facts.has_encrypted_tablespaces or any(facts.variables.get(name) in ("ON", "1") for name in switches)


@ROWS.row(
    "keyring",
    REFUSE,
    "data",
    compares=True,
    violated_if="another member encrypts tablespaces, redo or undo logs, and this server has no keyring",
    why="it can neither replicate nor copy encrypted data",
    fix="load a keyring component or plugin, and restart mysqld",
)
def _keyring(server: Server, others: Others) -> str | None:
    encrypting = [other.name for other in others.servers if encrypts(other.facts)]
    if encrypting and server.facts.has_keyring is False:
        return f"{encrypting[0]} encrypts its data, but this server has no keyring"
    return None
