"""Read and change InnoDB Cluster's metadata, in the versions 2.x of their schema. Nothing here creates the schema."""

# ruff: noqa: S608 (the statements contain only constants and placeholders)

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Final

from raftctl.errors import MySQLError
from raftctl.mysql.accounts import ROUTER_PRIVILEGES
from raftctl.mysql.connection.client import Argument, Connection
from raftctl.mysql.connection.variables import column
from raftctl.reports.router_metadata import SCHEMA, Changes, Instance, Metadata, Unsupported

_MAJOR: Final = 2
_MINOR_WITH_TYPES: Final = 2
_SELECT: Final = "SELECT /*+ MAX_EXECUTION_TIME(1000) */"
# A statement that waits for a lock keeps super_read_only from being set, and fencing waits only a second for that.
_SELECT_AT_ONCE: Final = "SELECT /*+ MAX_EXECUTION_TIME(200) */"
# With `wait_timeout`, the transaction ends even if the controller freezes.
_IMPATIENT: Final = "SET SESSION lock_wait_timeout = 1, innodb_lock_wait_timeout = 1, wait_timeout = 2"
_INSTANCES: Final = f"{SCHEMA}.instances"
_CLUSTERS: Final = f"{SCHEMA}.clusters"
_ONE_INSTANCE: Final = "WHERE instance_id = %s AND cluster_id = %s"


def exists(conn: Connection) -> bool:
    """Whether the schema exists. An account without any privilege on it, or on all schemas, does not see it."""
    return bool(conn.scalar("SELECT COUNT(*) FROM information_schema.SCHEMATA WHERE SCHEMA_NAME = %s", (SCHEMA,)))


def is_granted(conn: Connection) -> bool:
    """Whether the session of raftctl's account has the privileges that `accounts.create_admin` gives on the schema."""
    query = "SELECT PRIVILEGE_TYPE FROM information_schema.SCHEMA_PRIVILEGES WHERE TABLE_SCHEMA = %s"
    return set(ROUTER_PRIVILEGES) <= column(conn, query, (SCHEMA,))


def unsupported(conn: Connection) -> Unsupported | None:
    """Say why raftctl would leave the metadata alone. None also if they cannot be read: the controller reports that."""
    try:
        found = read(conn)
    except MySQLError:
        if not conn.is_open:
            raise
        return None
    return found if isinstance(found, Unsupported) else None


def read(conn: Connection) -> Metadata | Unsupported | None:
    """Return None if the schema describes no cluster. Raises MySQLError."""
    version = conn.query(f"{_SELECT} * FROM {SCHEMA}.schema_version")[0]
    if version["major"] != _MAJOR:  # it is 0 while MySQL Shell upgrades the schema
        return Unsupported.OTHER_VERSION
    # The columns differ by version.
    clusters = conn.query(f"{_SELECT} *, attributes->>'$.group_replication_group_name' AS group_name FROM {_CLUSTERS}")
    if not clusters:
        return None
    cluster = clusters[0]
    if len(clusters) > 1 or cluster.get("clusterset_id"):
        return Unsupported.CLUSTER_SET
    if cluster["cluster_type"] != "gr":
        return Unsupported.REPLICA_SET
    rows = conn.query(
        f"{_SELECT} *, addresses->>'$.mysqlClassic' AS classic, addresses->>'$.mysqlX' AS x,"
        " attributes->>'$.tags._hidden' AS hidden, attributes->>'$.tags.hidden_by_raftctl' AS ours"
        f" FROM {_INSTANCES} ORDER BY instance_id"
    )
    return Metadata(
        cluster_id=cluster["cluster_id"],
        group_name=cluster["group_name"] or "",
        is_multi_primary=cluster["primary_mode"] == "mm",
        instances=tuple(
            Instance(
                id=row["instance_id"],
                server_uuid=row["mysql_server_uuid"],
                address=row["classic"] or "",
                x_address=row["x"] or "",
                is_read_replica=row.get("instance_type") == "read-replica",
                is_hidden=row["hidden"] == "true",
                is_ours_to_show=row["ours"] == "true",
            )
            for row in rows
        ),
        has_routers=bool(conn.scalar(f"{_SELECT} COUNT(*) FROM {SCHEMA}.routers")),
        has_instance_types=version["minor"] >= _MINOR_WITH_TYPES,
    )


def change(conn: Connection, decide: Callable[[Metadata], Changes]) -> Changes:
    """Lock the metadata, and make the changes that `decide` returns for them, in one transaction. Closes `conn`.

    Raises MySQLError. It fails instead of waiting for a lock. Its commit can wait for the group, as any other does; the
    rows stay locked meanwhile, so a second attempt fails, and adds nothing twice."""
    with conn:
        conn.execute(_IMPATIENT)
        conn.execute("START TRANSACTION")
        for table in (_CLUSTERS, _INSTANCES):
            conn.query(f"{_SELECT_AT_ONCE} cluster_id FROM {table} FOR UPDATE NOWAIT")
        metadata = read(conn)
        if not isinstance(metadata, Metadata):
            return Changes()
        changes = decide(metadata)
        _change_instances(conn, metadata, changes)
        _change_cluster(conn, metadata.cluster_id, changes)
        conn.execute("COMMIT")
        return changes


def _change_instances(conn: Connection, metadata: Metadata, changes: Changes) -> None:
    before = {row.id: row for row in metadata.instances}
    for row in changes.removed:
        conn.execute(f"DELETE FROM {_INSTANCES} {_ONE_INSTANCE}", (row.id, metadata.cluster_id))
    for row in changes.updated:  # the label and a person's tags stay
        values: dict[str, Argument] = {"mysql_server_uuid": row.server_uuid}
        if row.address != before[row.id].address:
            values |= _addresses(row)
        sql = f"UPDATE {_INSTANCES} SET {_assignments(values)} {_ONE_INSTANCE}"
        conn.execute(sql, (*values.values(), row.id, metadata.cluster_id))
        if (row.is_hidden, row.is_ours_to_show) != (before[row.id].is_hidden, before[row.id].is_ours_to_show):
            tags = json.dumps({"tags": dict.fromkeys(("_hidden", "hidden_by_raftctl"), row.is_hidden or None)})
            sql = f"UPDATE {_INSTANCES} SET attributes = JSON_MERGE_PATCH(IFNULL(attributes, '{{}}'), %s)"
            conn.execute(f"{sql} {_ONE_INSTANCE}", (tags, row.id, metadata.cluster_id))
    for row in changes.added:
        values = {"cluster_id": metadata.cluster_id, "mysql_server_uuid": row.server_uuid, **_addresses(row)}
        values |= {"instance_name": row.address, "attributes": "{}"}
        if metadata.has_instance_types:
            values["instance_type"] = "group-member"
        conn.execute(f"INSERT INTO {_INSTANCES} SET {_assignments(values)}", tuple(values.values()))


def _change_cluster(conn: Connection, cluster_id: str, changes: Changes) -> None:
    if changes.group_name is not None:
        conn.execute(
            f"UPDATE {_CLUSTERS} SET attributes = JSON_SET(IFNULL(attributes, '{{}}'),"
            " '$.group_replication_group_name', %s) WHERE cluster_id = %s",
            (changes.group_name, cluster_id),
        )
    if changes.is_multi_primary is not None:
        mode = "mm" if changes.is_multi_primary else "pm"
        conn.execute(f"UPDATE {_CLUSTERS} SET primary_mode = %s WHERE cluster_id = %s", (mode, cluster_id))


def _addresses(row: Instance) -> dict[str, Argument]:
    addresses = {"mysqlClassic": row.address} | ({"mysqlX": row.x_address} if row.x_address else {})
    return {"address": row.address, "addresses": json.dumps(addresses)}


def _assignments(values: dict[str, Argument]) -> str:
    return ", ".join(f"{name} = %s" for name in values)
