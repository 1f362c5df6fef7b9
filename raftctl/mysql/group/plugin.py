"""Group Replication: read a member's view of its group, and change the group.

The group elects its primary and decides about data by itself. Each function here changes one server or the membership,
and verifies its result. If a call times out, repeat the call: it continues from the server's current state.

Manual: https://dev.mysql.com/doc/refman/8.4/en/group-replication.html"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass
from typing import Any, Final

import msgspec

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.names import FENCER_USER
from raftctl.errors import MySQLError
from raftctl.host_port import join_address
from raftctl.mysql.accounts import changing_plugins
from raftctl.mysql.binlog.events import EMPTY_TRANSACTION
from raftctl.mysql.connection.client import Connection, Endpoint, Row, connect
from raftctl.mysql.connection.errors import NotVerified
from raftctl.mysql.fencing import allow_writes
from raftctl.mysql.group.logs import explained, read_errors
from raftctl.mysql.observe.probe import ACCOUNTS_LOCKED
from raftctl.mysql.replication.relay_log import UNSYNCED_EVENTS
from raftctl.reports.group_view import GroupMember, GroupState, GroupView
from raftctl.secret import Secret

_NONE: Final[Mapping[str, str]] = {}
RECOVERY_PAUSE_SECONDS = 5  # a joining member waits this long after all donors have failed; MySQL's default is 60
_CHECKS: Final = "enforce_update_everywhere_checks"
_FORBID_FOUNDING = "SET GLOBAL group_replication_bootstrap_group = OFF"

SHOWN_SETTINGS: Final = (
    "group_name",
    "communication_stack",
    "local_address",
    "group_seeds",
    "single_primary_mode",
    "member_weight",
    "member_expel_timeout",
    "unreachable_majority_timeout",
    "exit_state_action",
    "consistency",
    "start_on_boot",
    "autorejoin_tries",
    "ssl_mode",
    "recovery_ssl_ca",
)

# ALTER TABLE and OPTIMIZE TABLE hold one of the first two locks while they work. An idle session with such a lock has
# run FLUSH TABLES ... FOR EXPORT. Most statements that need the third lock end at once.
_SCHEMA_CHANGE = """
SELECT MAX(CONCAT(held.OBJECT_SCHEMA, '.', held.OBJECT_NAME)) FROM performance_schema.metadata_locks AS held
STRAIGHT_JOIN performance_schema.threads AS thread ON thread.THREAD_ID = held.OWNER_THREAD_ID
WHERE held.OBJECT_TYPE = 'TABLE' AND held.LOCK_STATUS = 'GRANTED' AND thread.PROCESSLIST_COMMAND <> 'Sleep'
  AND held.LOCK_TYPE IN ('SHARED_UPGRADABLE', 'SHARED_NO_WRITE', 'EXCLUSIVE')
  AND (held.LOCK_TYPE <> 'EXCLUSIVE' OR thread.PROCESSLIST_TIME >= 2)
"""

# An outside source's transaction tells only when the source committed it. So its wait here gives a lower bound.
_OWN = f"""
SELECT @@server_uuid AS server_uuid, own.VIEW_ID AS view_id, own.COUNT_TRANSACTIONS_IN_QUEUE AS certifier_queue,
       own.COUNT_TRANSACTIONS_REMOTE_IN_APPLIER_QUEUE AS applier_queue, own.COUNT_CONFLICTS_DETECTED AS conflicts,
       channel.RECEIVED_TRANSACTION_SET AS gtid_received, UNIX_TIMESTAMP(NOW(6)) AS now_s,
       @@GLOBAL.read_only AS read_only,
       IF({ACCOUNTS_LOCKED}, NULL,
          (SELECT JSON_OBJECTAGG(SUBSTRING(VARIABLE_NAME, 19), VARIABLE_VALUE) FROM performance_schema.global_variables
           WHERE VARIABLE_NAME IN ({", ".join(f"'group_replication_{name}'" for name in SHOWN_SETTINGS)}))) AS settings,
       (SELECT UNIX_TIMESTAMP(MIN(IF(LEFT(APPLYING_TRANSACTION, 36) = LOWER(channel.GROUP_NAME),
                 APPLYING_TRANSACTION_ORIGINAL_COMMIT_TIMESTAMP,
                 LEAST(APPLYING_TRANSACTION_START_APPLY_TIMESTAMP,
                       channel.LAST_QUEUED_TRANSACTION_END_QUEUE_TIMESTAMP))))
        FROM performance_schema.replication_applier_status_by_worker
        WHERE CHANNEL_NAME = 'group_replication_applier' AND APPLYING_TRANSACTION <> '') AS applying_s,
       (SELECT GROUP_CONCAT(DISTINCT LAST_ERROR_NUMBER) FROM performance_schema.replication_applier_status_by_worker
        WHERE CHANNEL_NAME IN ('group_replication_applier', 'group_replication_recovery') AND LAST_ERROR_NUMBER <> 0)
        AS applier_errors,
       ({_SCHEMA_CHANGE}) AS schema_change
FROM performance_schema.session_status AS one_row
LEFT JOIN performance_schema.replication_group_member_stats AS own ON own.MEMBER_ID = @@server_uuid
LEFT JOIN performance_schema.replication_connection_status AS channel
       ON channel.CHANNEL_NAME = 'group_replication_applier'
WHERE one_row.VARIABLE_NAME = 'Uptime'
"""  # noqa: S608 (contains only constants)

_MEMBERS = """
SELECT MEMBER_ID AS member_uuid, MEMBER_HOST AS host, MEMBER_PORT AS port, MEMBER_STATE AS state, MEMBER_ROLE AS role
FROM performance_schema.replication_group_members
"""

# In a group, only a member that is about to stop uses the fencer's account (`controller.mysqld_unit.pre_stop`).
_CLOSED_BY = "SELECT SET_USER FROM performance_schema.variables_info WHERE VARIABLE_NAME = 'read_only'"

# No row if the server is outside a group, or has begun to leave it.
_INSIDE = "SELECT COUNT(*) FROM performance_schema.replication_group_communication_information"


@dataclass(frozen=True, kw_only=True)
class GroupSettings:
    """One member's settings, named as in MySQL but without `group_replication_`.

    `local_address`: where the other members reach this one. With the stack MYSQL, mysqld must listen there.
    `group_seeds`: a comma list of the other members' addresses.
    `recovery_ssl_ca`: a file that mysqld can read, with the issuers of all members' certificates."""

    group_name: str
    local_address: str
    group_seeds: str
    recovery_ssl_ca: str
    communication_stack: str = "MYSQL"
    single_primary_mode: str = "ON"


@dataclass(frozen=True)
class GroupAccount:
    """The account with which a member connects to the others and to itself."""

    user: str
    password: Secret


def read_view(conn: Connection, *, timeout: float | None = None) -> GroupView:
    """Read the server's view of its group, even if the group is blocked or starting.

    While a server leaves its group, MySQL briefly lists that server as the only member. But the real group continues
    without it. So this function returns a view without members in that case."""
    own = conn.query(_OWN, timeout=timeout)[0]
    # Read the members in a separate query: `_OWN` blocks while the server leaves, and would then miss some members.
    view = parse_view(own, conn.query(_MEMBERS, timeout=timeout))
    if view.is_primary and not view.view_id:  # a group has begun between the two queries
        view = parse_view(conn.query(_OWN, timeout=timeout)[0], conn.query(_MEMBERS, timeout=timeout))
    if view.state is not GroupState.ONLINE:
        view = read_errors(conn, view, timeout=timeout)
    if view.is_primary and own["read_only"] and view.settings:  # without settings, reading variables would block
        view = msgspec.structs.replace(view, was_held=conn.scalar(_CLOSED_BY, timeout=timeout) == FENCER_USER)
    is_leaving = view.has_majority and len(view.members) == 1 and not conn.scalar(_INSIDE, timeout=timeout)
    return msgspec.structs.replace(view, members=()) if is_leaving else view


def parse_view(own: Row, members: Sequence[Row]) -> GroupView:
    """Convert the rows of the queries `_OWN` and `_MEMBERS` into a GroupView."""
    return GroupView(
        server_uuid=own["server_uuid"],
        view_id=own["view_id"] or "",
        members=tuple(
            GroupMember(
                server_uuid=row["member_uuid"],
                address=join_address(row["host"], row["port"]),
                state=GroupState(row["state"]),
                is_primary=row["role"] == "PRIMARY",
            )
            for row in members
            if row["member_uuid"] and row["state"] != GroupState.OFFLINE  # MySQL still lists a server that has left
        ),
        certifier_queue=own["certifier_queue"] or 0,
        applier_queue=own["applier_queue"] or 0,
        apply_lag_seconds=max(0.0, float(own["now_s"] - own["applying_s"])) if own["applying_s"] else 0.0,
        conflicts=own["conflicts"] or 0,
        gtid_received=GTIDSet.parse(own["gtid_received"] or ""),
        settings=msgspec.json.decode(own["settings"] or "{}"),
        applier_errors=tuple(sorted(int(code) for code in (own["applier_errors"] or "").split(",") if code)),
        schema_change=own["schema_change"] or "",
    )


def never_wait(conn: Connection) -> None:
    """Keep MySQL from delaying this session's queries on a new primary.

    MySQL delays most queries until a new primary has applied its backlog. That can take hours if a client locks a
    table. This function does nothing without the Group Replication plugin."""
    with contextlib.suppress(MySQLError):
        conn.execute("SET SESSION group_replication_consistency = 'EVENTUAL'")


def avoid_privilege_lock(conn: Connection) -> None:
    """Keep this session's probes from waiting for a statement like CREATE USER, which cannot commit without a majority.

    Such a statement locks MySQL's privileges, but a session has its own copy of those for its default database."""
    conn.execute("USE performance_schema")


def schema_change(conn: Connection) -> str:
    """Return a table that a statement is altering, "" if there is none. It needs no group."""
    return str(conn.scalar(_SCHEMA_CHANGE) or "")


def has_flow_control(conn: Connection) -> bool:
    return bool(conn.scalar("SELECT @@GLOBAL.group_replication_flow_control_mode = 'QUOTA'"))


def set_flow_control(conn: Connection, *, on: bool) -> None:
    conn.execute("SET GLOBAL group_replication_flow_control_mode = %s", ("QUOTA" if on else "DISABLED",))


def configure(conn: Connection, settings: GroupSettings, online: Mapping[str, str] = _NONE, *, timeout: float) -> None:
    """Set the variables of the Group Replication plugin before the plugin starts.

    `online` contains additional variables, which may also change in a running group.
    Variables that already have the wanted value are skipped: MySQL refuses to set some in a running group."""
    # With XCOM, leave ssl_mode unchanged: it must be the same on all members.
    mode = {"ssl_mode": "VERIFY_CA"} if settings.communication_stack == "MYSQL" else {}
    wanted: dict[str, Any] = asdict(settings) | {
        **mode,
        "recovery_use_ssl": "ON",
        "recovery_reconnect_interval": RECOVERY_PAUSE_SECONDS,
        **online,
    }
    if settings.single_primary_mode == "ON":
        wanted = {_CHECKS: "OFF"} | wanted  # set this first: MySQL refuses single_primary_mode while it is ON
    else:
        wanted[_CHECKS] = "ON"
    rows = conn.query(
        "SELECT VARIABLE_NAME AS name, VARIABLE_VALUE AS value FROM performance_schema.global_variables"
        " WHERE VARIABLE_NAME LIKE 'group_replication_%'",
        timeout=timeout,
    )
    present = {row["name"].removeprefix("group_replication_"): row["value"] for row in rows}
    for name, value in wanted.items():
        if present.get(name) != str(value):
            conn.execute(f"SET GLOBAL group_replication_{name} = %s", (_typed(value),), timeout=timeout)
    change_settings(conn, {"start_on_boot": "OFF"}, timeout=timeout)
    # In a group, no commit waits for the relay log's sync. With sync_relay_log = 1, a member under load falls further
    # and further behind, and a failover must wait until that member has applied everything.
    conn.execute("SET GLOBAL sync_relay_log = %s", (UNSYNCED_EVENTS,), timeout=timeout)


def change_settings(conn: Connection, settings: Mapping[str, str], *, timeout: float) -> None:
    """Change group settings with SET PERSIST. Also works while Group Replication runs."""
    for name, value in settings.items():
        conn.execute(f"SET PERSIST group_replication_{name} = %s", (_typed(value),), timeout=timeout)


def _typed(value: str | int) -> str | int:
    """Convert digits to a number, because MySQL refuses a number in quotes."""
    return int(value) if str(value).isdigit() else value


def use_account(conn: Connection, account: GroupAccount, *, timeout: float) -> None:
    """Let this member connect to the others with `account` from now on. Open connections stay."""
    conn.execute(
        "CHANGE REPLICATION SOURCE TO SOURCE_USER = %s, SOURCE_PASSWORD = %s FOR CHANNEL 'group_replication_recovery'",
        (account.user, account.password),
        timeout=timeout,
    )


def take_over(conn: Connection, account: GroupAccount, *, is_xcom: bool, timeout: float = 10.0) -> None:
    """Prepare a running group member for its controller. Can be repeated.

    `conn` is logged in as the DBA. The group's `account` must already exist on all members. Raises MySQLError."""
    if not conn.scalar("SELECT COUNT(*) FROM information_schema.PLUGINS WHERE PLUGIN_NAME = 'clone'"):
        with changing_plugins(conn):
            conn.execute("INSTALL PLUGIN clone SONAME 'mysql_clone.so'")
    for name in ("sync_binlog", "innodb_flush_log_at_trx_commit"):
        conn.execute(f"SET GLOBAL {name} = 1")
    settings = {"start_on_boot": "OFF", "autorejoin_tries": "0", "bootstrap_group": "OFF"}
    if is_xcom:  # persist the current ssl_mode: the next start needs it, and it may be in no option file
        settings["ssl_mode"] = str(conn.scalar("SELECT @@GLOBAL.group_replication_ssl_mode"))
    else:
        settings["ssl_mode"] = "REQUIRED"  # the replication account needs TLS
    change_settings(conn, settings, timeout=timeout)
    use_account(conn, account, timeout=timeout)


def found(conn: Connection, account: GroupAccount, *, timeout: float) -> None:
    """Bootstrap a new group with this server as its only member.

    The caller must make sure of three things:
    - This server has executed or received every transaction of every member.
    - Members that might still run in an earlier group cannot log in to this server, or to any server that joins later.
      Otherwise MySQL could mix up the two groups and lose writes.
    - No other server is bootstrapped until this mysqld exits. Even a failed call may have bootstrapped the group."""
    if _must_start(conn, timeout=timeout):
        with _bootstrapping(conn, timeout=timeout):
            _start(conn, account, timeout=timeout)
    _require_majority(conn, timeout=timeout)


def join(conn: Connection, account: GroupAccount, *, clone: bool = False, timeout: float) -> None:
    """Join the group through `group_seeds`. The member is then ONLINE or RECOVERING.

    CLONE replaces the member's data if `clone` is set or the other members have purged binary logs that it needs.
    mysqld then exits; after its restart, call `configure` and `join` again. MySQL gives up after 60 seconds if no seed
    accepts the member, and earlier if the member has transactions that the group lacks."""
    if _must_start(conn, timeout=timeout):
        threshold = "1" if clone else "DEFAULT"
        conn.execute(f"SET GLOBAL group_replication_clone_threshold = {threshold}", timeout=timeout)
        conn.execute(_FORBID_FOUNDING, timeout=timeout)
        _start(conn, account, timeout=timeout)
    _require_majority(conn, timeout=timeout)


def prove_commit(endpoint: Endpoint, *, timeout: float) -> None:
    """Commit an empty transaction to prove that a primary can commit. Raises MySQLError.

    MySQL's list of group members is no such proof. After a reconnect, an expelled member briefly shows the old list."""
    with connect(endpoint, connect_timeout=timeout, timeout=timeout) as conn:
        never_wait(conn)
        conn.execute(EMPTY_TRANSACTION, timeout=timeout)


def leave(conn: Connection, *, timeout: float) -> None:
    """Leave the group; the server becomes read-only.

    This takes 3 seconds, or more than 30 if the group has no majority."""
    # If this server's account is locked, the other member of a group of two may lose its majority now.
    conn.execute("STOP GROUP_REPLICATION", timeout=timeout)
    conn.wait_until("the member to leave its group", lambda: read_view(conn).state is GroupState.OFFLINE, timeout)


def set_primary(conn: Connection, server_uuid: str, *, running_transactions_seconds: int, timeout: float) -> None:
    """Make `server_uuid` the primary. `conn` may be a connection to any member.

    Running transactions have `running_transactions_seconds` to commit. Then MySQL ends their sessions.
    Before 8.0.29, MySQL has no such limit and waits until they have ended."""
    statement = "SELECT group_replication_set_as_primary(%s /*!80029 , %s */)"
    conn.execute(statement, (server_uuid, running_transactions_seconds), timeout=timeout)

    def is_primary() -> bool:
        primary = read_view(conn).primary
        return primary is not None and primary.server_uuid == server_uuid

    conn.wait_until(f"the server with UUID {server_uuid} to be the primary", is_primary, timeout)


def enable_writes(conn: Connection, *, timeout: float) -> None:
    """Turn read_only off. Raises MySQLError unless this server is the group's primary."""
    if not read_view(conn, timeout=timeout).is_primary:
        raise MySQLError(f"{conn.endpoint} is not the group's primary")
    allow_writes(conn, timeout=timeout)


def change_mode(conn: Connection, *, single_primary: bool, timeout: float) -> None:
    """Switch to multi-primary mode, or make this server the only primary. All members must be ONLINE."""
    if single_primary:
        conn.execute("SELECT group_replication_switch_to_single_primary_mode(@@server_uuid)", timeout=timeout)
    else:
        conn.execute("SELECT group_replication_switch_to_multi_primary_mode()", timeout=timeout)


def force_members(conn: Connection, addresses: Collection[str], *, timeout: float) -> None:
    """Shrink a group that has lost its majority to the members at `addresses`.

    These members must be reachable and include this server. Commits that wait on this server then succeed.
    The caller must ensure that all other members are dead or fenced, and that their accounts are locked. Otherwise they
    could form a second group, and both groups would accept writes.
    MySQL refuses the call until it notices the lost majority."""

    def is_done() -> bool:
        view = read_view(conn)
        return view.has_majority and len(view.members) == len(addresses)

    own = conn.scalar("SELECT @@GLOBAL.group_replication_local_address", timeout=timeout)
    members = ",".join(sorted(addresses))
    if own not in addresses:  # MySQL accepts a list without its own address, and then hangs
        raise MySQLError(f"{conn.endpoint}: its own address {own} is not among the forced members {members}")
    if not is_done():
        # This takes 3 seconds if MySQL has just noticed the lost majority, but over a minute if run seconds later.
        conn.execute("SET GLOBAL group_replication_force_members = %s", (members,), timeout=timeout)
        conn.wait_until("the group to have only the forced members", is_done, timeout)
    _clear_forced_members(conn, timeout=timeout)


def _clear_forced_members(conn: Connection, *, timeout: float) -> None:
    """Clear group_replication_force_members: the plugin does not start while it has a value."""
    conn.execute("SET GLOBAL group_replication_force_members = ''", timeout=timeout)


def _must_start(conn: Connection, *, timeout: float) -> bool:
    """Whether the plugin must be started. Stops the plugin if its state is ERROR."""
    state = read_view(conn, timeout=timeout).state
    if state is GroupState.ERROR:
        leave(conn, timeout=timeout)
    return state in (GroupState.ERROR, GroupState.OFFLINE)


def _start(conn: Connection, account: GroupAccount, *, timeout: float) -> None:
    _clear_forced_members(conn, timeout=timeout)
    use_account(conn, account, timeout=timeout)  # an account given to START could not be changed later
    with explained(conn):
        conn.execute("START GROUP_REPLICATION", timeout=timeout)


def _require_majority(conn: Connection, *, timeout: float) -> None:
    if not read_view(conn, timeout=timeout).has_majority:
        raise NotVerified(f"{conn.endpoint}: mysqld is not in a group that has a majority")


@contextlib.contextmanager
def _bootstrapping(conn: Connection, *, timeout: float) -> Iterator[None]:
    """Turn group_replication_bootstrap_group on in the block, and always off after it."""
    try:
        conn.execute("SET GLOBAL group_replication_bootstrap_group = ON", timeout=timeout)
        yield
    finally:
        if conn.is_open:
            conn.execute(_FORBID_FOUNDING, timeout=timeout)
        else:
            with connect(conn.endpoint, connect_timeout=timeout, timeout=timeout) as other:
                other.execute(_FORBID_FOUNDING)
