"""Collect the facts about a server that the table of requirements judges. Changes nothing."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence

import msgspec

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ServerCertificate
from raftctl.errors import MySQLError
from raftctl.mysql.accounts import ADMIN_PRIVILEGES, OPTIONAL_PRIVILEGES, ROUTER_PRIVILEGES, is_own, policy_privileges
from raftctl.mysql.client_sessions import not_recorded
from raftctl.mysql.connection.certificates import read_certificate
from raftctl.mysql.connection.client import Connection, connect
from raftctl.mysql.connection.errors import AccessDenied, StatementTimeout
from raftctl.mysql.connection.variables import column, global_privileges, gtid_executed, gtid_purged, pairs
from raftctl.mysql.connection.version import ServerVersion
from raftctl.mysql.connection.watching import scan
from raftctl.mysql.group import router_metadata
from raftctl.mysql.group.plugin import read_view
from raftctl.mysql.observe.client_usage import users_without_tls
from raftctl.mysql.observe.file_waits import not_measured
from raftctl.mysql.observe.readers import read_all
from raftctl.mysql.observe.server_objects import read_objects
from raftctl.mysql.replication.clone import is_cloning
from raftctl.mysql.replication.flusher_address import source_behind
from raftctl.mysql.replication.replica import replica_status
from raftctl.mysql.server_config import METADATA_LOCKS
from raftctl.mysql.sources.threads import IS_SOURCE
from raftctl.reports.group_view import GroupState, GroupView
from raftctl.reports.observation import Reader
from raftctl.reports.router_metadata import Unsupported
from raftctl.reports.server_objects import ServerObjects

_SYSTEM_SCHEMAS = frozenset({"mysql", "sys", "performance_schema", "information_schema"})
_INSTALLED_ACCOUNTS = frozenset({"root", "debian-sys-maint"})
# A server's internal accounts are local, and named after its maker: mysql.session, percona.telemetry.
_ACCOUNTS = """SELECT user AS user FROM mysql.user
WHERE NOT (host = 'localhost' AND (user LIKE 'mysql.%' OR user LIKE 'percona.%'))"""
_READS_ACCOUNTS = re.compile(r"GRANT .*\bSELECT\b.* ON \W?mysql\W?\.\W?user\W? TO ")
REPLICATION_FILTERS = frozenset(
    f"replicate_{kind}"
    for kind in ("do_db", "ignore_db", "do_table", "ignore_table", "wild_do_table", "wild_ignore_table", "rewrite_db")
)
_WITHOUT_DATA = _SYSTEM_SCHEMAS - {"mysql"}
_BINLOG_STATUS_SECONDS = 2.0
_RULE = re.compile(r"\([^)]*\)|[^,]+")  # a rule of replicate_rewrite_db is a pair: (from,to)
_STATUS = """('Ssl_server_not_after', 'Innodb_redo_log_enabled',
  'Rpl_semi_sync_source_clients', 'Rpl_semi_sync_master_clients',
  'Rpl_semi_sync_replica_status', 'Rpl_semi_sync_slave_status')"""
_PLUGINS = """SELECT PLUGIN_NAME AS name, PLUGIN_TYPE AS kind, PLUGIN_LIBRARY AS `library`
FROM information_schema.PLUGINS WHERE PLUGIN_STATUS = 'ACTIVE'"""
_CHANNELS = f"""SELECT CHANNEL_NAME, HOST, PORT, PUBLIC_KEY_PATH, COALESCE(DESIRED_DELAY, 0), COALESCE(SOURCE_UUID, '')
FROM performance_schema.replication_connection_configuration
LEFT JOIN performance_schema.replication_applier_configuration USING (CHANNEL_NAME)
LEFT JOIN performance_schema.replication_connection_status USING (CHANNEL_NAME)
WHERE LEFT(CHANNEL_NAME, 18) <> 'group_replication_' AND NOT {IS_SOURCE}"""  # noqa: S608 (only constants)
_TABLESPACES = """SELECT COALESCE(SUM(FILE_SIZE), 0) AS bytes, COALESCE(SUM(ENCRYPTION = 'Y'), 0) AS encrypted
FROM information_schema.INNODB_TABLESPACES"""
_EVENTS = """SELECT CONCAT(EVENT_SCHEMA, '.', EVENT_NAME) AS name FROM information_schema.EVENTS
WHERE STATUS = 'ENABLED' ORDER BY name LIMIT 5"""


class ReplicationChannel(msgspec.Struct, frozen=True):
    name: str
    source_host: str
    source_port: int
    delay_seconds: int = 0
    source_uuid: str = ""  # "" if it has never connected
    runs: bool | None = None  # one of its threads is started; None if unknown


class Plugin(msgspec.Struct, frozen=True):
    kind: str  # as in information_schema.PLUGINS
    library: str = ""  # empty if it is built in


class UserTables(msgspec.Struct, frozen=True):
    """The number of non-system tables, and the names of some that are unsafe to replicate."""

    total: int
    not_innodb: tuple[str, ...] = ()
    uncopyable: tuple[str, ...] = ()
    without_key: tuple[str, ...] = ()  # without a primary key, and without a unique key that replaces it


class ServerFacts(msgspec.Struct, frozen=True, kw_only=True):
    """The state of one MySQL server."""

    version: str
    server_uuid: str
    variables: dict[str, str]  # system variables, by name in lower case
    dynamic: frozenset[str]  # the variables set at run time: their value at the next start is unknown
    plugins: frozenset[str]
    gtid_executed: GTIDSet
    gtid_purged: GTIDSet
    tables: UserTables | None  # None if only raftctl's account could log in: that account cannot see user tables
    tls: bool
    verifiable: bool = True  # replicas can verify its certificate
    certificate: ServerCertificate = ServerCertificate(b"")
    channels: tuple[ReplicationChannel, ...] = ()
    missing_privileges: tuple[str, ...] = ()  # privileges that the DBA's account lacks to create raftctl's account
    own_account: bool = False  # raftctl's account works
    cloning: bool = False  # a running CLONE is replacing this server's data
    unused: bool = False  # it contains nothing except what its installation created
    data_bytes: int = 0  # estimated size of a CLONE from this server; 0 if unknown
    group: GroupView | None = None  # the MySQL group that it is in
    group_received: GTIDSet = GTIDSet()  # GTIDs received from a MySQL group, even if the server has left the group
    plugin_details: dict[str, Plugin] = {}  # of the active plugins
    plugin_files: frozenset[str] | None = None  # the files in plugin_dir; None if unknown: SQL cannot list them
    disabled_plugins: frozenset[str] = frozenset()  # loaded, but turned off or failed
    # Filters are pairs of option and rule, such as ("replicate_do_db", "app"). None if unknown.
    replication_filters: tuple[tuple[str, str], ...] | None = ()
    binlog_filters: tuple[tuple[str, str], ...] | None = ()
    readers: tuple[Reader, ...] = ()
    semi_sync_clients: int = 0  # how many replicas acknowledge to this server
    acknowledges: bool = False  # this server acknowledges to its source
    has_grant_tables: bool = True
    has_redo_log: bool = True
    has_encrypted_tablespaces: bool = False
    has_keyring: bool | None = False  # None if unknown
    outside_directories: tuple[str, ...] = ()  # hold tablespaces, and are not in the data directory
    anonymous_hosts: tuple[str, ...] = ()  # the hosts of accounts without a user name
    users_without_tls: tuple[str, ...] = ()  # connected now, and may have caching_sha2_password
    enabled_events: tuple[str, ...] = ()  # at most five; needs the privilege EVENT
    prepared_xa: int = 0
    has_router_metadata: bool = False  # MySQL Shell's schema exists
    unsupported_metadata: Unsupported | None = None
    exempting_roles: tuple[str, ...] = ()  # mandatory roles with CONNECTION_ADMIN or SUPER; only the DBA sees them
    not_recorded: tuple[str, ...] = ()  # what a switchover reads in performance_schema, if it is turned off
    not_measured: tuple[str, ...] = ()  # the same for the gauge of the disk
    objects: ServerObjects | None = None  # None if unknown


def mysql_facts(
    conn: Connection,
    *,
    is_admin: bool,
    own_account: bool,
    needed: Collection[str] = ADMIN_PRIVILEGES,
    advances: Callable[[], object] = lambda: None,
) -> ServerFacts:
    """Collect the facts about one server. Also works with performance_schema = OFF. Raises MySQLError.

    Set `is_admin` if `conn` uses the DBA's account, which must be able to grant the `needed` privileges.
    Set `own_account` if raftctl's MySQL account works. `advances` is called while a long scan makes progress."""
    version = conn.scalar("SELECT VERSION()")
    try:
        ServerVersion.parse(version)
    except MySQLError:
        return _of_unsupported(conn, version)
    missing = missing_privileges(conn, needed) if is_admin else ()
    try:
        facts = _read(conn, is_admin=is_admin, own_account=own_account, advances=advances)
    except AccessDenied as error:
        if not missing:
            raise
        what = f"the DBA's account cannot inspect the server, and cannot grant {', '.join(missing)}: {error}"
        raise MySQLError(what, hint="set mysql.admin_user to an account such as root") from None
    return msgspec.structs.replace(facts, missing_privileges=missing)


def _of_unsupported(conn: Connection, version: str) -> ServerFacts:
    """Return enough to name the version as the cause. The other queries would fail with misleading errors."""
    facts = bare_facts(version, pairs(conn, "SHOW GLOBAL VARIABLES"))
    return msgspec.structs.replace(facts, tls=False, own_account=False)


def bare_facts(version: str, variables: dict[str, str]) -> ServerFacts:
    """Return facts of which only the variables are known."""
    return ServerFacts(
        version=version,
        server_uuid=variables.get("server_uuid", ""),
        variables=variables,
        dynamic=frozenset(),
        plugins=frozenset(),
        gtid_executed=GTIDSet(),
        gtid_purged=GTIDSet(),
        tables=None,
        tls=True,
        own_account=True,
    )


def _channel(name: str, host: str, port: int, note: str, delay_seconds: int, source_uuid: str) -> ReplicationChannel:
    host, port = source_behind(host, port, note) or (host, port)
    return ReplicationChannel(name, host, port, delay_seconds, source_uuid)


def _read(conn: Connection, *, is_admin: bool, own_account: bool, advances: Callable[[], object]) -> ServerFacts:
    variables = global_variables(conn)
    # The scans come first: they may take long, and the GTIDs must be fresh.
    tablespaces = scan(conn, _TABLESPACES, advances)[0]
    tables = user_tables(conn, advances) if is_admin else None
    outside_directories = _outside_directories(conn, variables["datadir"], advances)
    status = pairs(conn, f"SHOW GLOBAL STATUS WHERE Variable_name IN {_STATUS}")
    plugins = {row["name"]: Plugin(row["kind"], row["library"] or "") for row in conn.query(_PLUGINS)}
    channels = tuple(_channel(*row.values()) for row in conn.query(_CHANNELS))
    versions = variables["tls_version"].lower()
    tls = bool(status["Ssl_server_not_after"]) and ("tlsv1.2" in versions or "tlsv1.3" in versions)
    certificate = read_certificate(conn.endpoint, None, timeout=conn.timeout) if tls else ServerCertificate(b"")
    view, has_router_metadata = read_view(conn), router_metadata.exists(conn)
    return ServerFacts(
        version=variables["version"],
        server_uuid=variables["server_uuid"],
        variables=variables,
        dynamic=column(
            conn, "SELECT VARIABLE_NAME FROM performance_schema.variables_info WHERE VARIABLE_SOURCE = 'DYNAMIC'"
        ),
        plugins=frozenset(plugins),
        # SHOW GLOBAL VARIABLES truncates values to 1024 characters
        gtid_executed=gtid_executed(conn),
        gtid_purged=gtid_purged(conn),
        tables=tables,
        tls=tls,
        verifiable=bool(certificate.authority),
        certificate=certificate,
        channels=channels,
        own_account=own_account,
        has_grant_tables=_has_grant_tables(conn),
        cloning="clone" in plugins and is_cloning(conn),
        unused=is_admin and not channels and _is_unused(conn),
        data_bytes=int(tablespaces["bytes"]) if is_admin else 0,
        group=None if view.state is GroupState.OFFLINE else view,
        group_received=view.gtid_received,
        plugin_details=plugins,
        disabled_plugins=column(
            conn, "SELECT PLUGIN_NAME FROM information_schema.PLUGINS WHERE PLUGIN_STATUS = 'DISABLED'"
        ),
        replication_filters=_replication_filters(conn, variables),
        binlog_filters=binlog_filters(conn, variables),
        readers=read_all(conn),
        semi_sync_clients=sum(int(status.get(f"Rpl_semi_sync_{role}_clients", 0)) for role in ("source", "master")),
        acknowledges=any(status.get(f"Rpl_semi_sync_{role}_status") == "ON" for role in ("replica", "slave")),
        has_redo_log=status.get("Innodb_redo_log_enabled") != "OFF",
        has_encrypted_tablespaces=bool(tablespaces["encrypted"]),
        # Without a keyring, this question leaves a warning in the error log. So members are not asked again.
        has_keyring=None if own_account else _has_keyring(conn, plugins, variables),
        outside_directories=outside_directories,
        anonymous_hosts=tuple(sorted(column(conn, "SELECT host FROM mysql.user WHERE user = ''"))),
        users_without_tls=users_without_tls(conn),
        enabled_events=tuple(row["name"] for row in scan(conn, _EVENTS, advances)),
        prepared_xa=_prepared_xa(conn) if is_admin else 0,
        has_router_metadata=has_router_metadata,
        unsupported_metadata=router_metadata.unsupported(conn) if has_router_metadata else None,
        exempting_roles=_exempting_roles(conn, variables.get("mandatory_roles", "")) if is_admin else (),
        not_recorded=not_recorded(conn),
        not_measured=not_measured(conn),
        objects=_objects(conn),
    )


def _objects(conn: Connection) -> ServerObjects | None:
    """A locked table must not stop a command for what is only a warning."""
    try:
        return read_objects(conn)
    except MySQLError:
        if not conn.is_open:
            raise
        return None


def global_variables(conn: Connection) -> dict[str, str]:
    """Return all global variables, and the effect of two options of performance_schema that have no variable."""
    found = pairs(conn, "SHOW GLOBAL VARIABLES")
    row = conn.query(  # without performance_schema, both tables are empty
        "SELECT (SELECT ENABLED FROM performance_schema.setup_instruments WHERE NAME = %s) AS locks,"
        " (SELECT ENABLED FROM performance_schema.setup_consumers WHERE NAME = 'global_instrumentation') AS anything",
        (METADATA_LOCKS,),
    )[0]
    locks, anything = ("ON" if row[name] == "YES" else "OFF" for name in ("locks", "anything"))
    return found | {
        "performance_schema_instrument": f"{METADATA_LOCKS}={locks}",
        "performance_schema_consumer_global_instrumentation": anything,
    }


def _replication_filters(conn: Connection, variables: Mapping[str, str]) -> tuple[tuple[str, str], ...] | None:
    """Return the global filters and those of the default channel. None if nothing shows them."""
    if variables.get("performance_schema") == "ON":
        columns = "SELECT FILTER_NAME, FILTER_RULE FROM performance_schema"
        rows = conn.query(f"{columns}.replication_applier_global_filters")
        rows += conn.query(f"{columns}.replication_applier_filters WHERE CHANNEL_NAME = ''")
        lists = [(row["FILTER_NAME"], row["FILTER_RULE"]) for row in rows]
    elif channel := replica_status(conn):
        lists = [(name, rules) for name, rules in channel.items() if name.lower() in REPLICATION_FILTERS]
    else:
        return None
    return split_rules(lists)


def split_rules(lists: Iterable[Sequence[str]]) -> tuple[tuple[str, str], ...]:
    """Turn pairs of an option and its list of rules into pairs of an option and one rule."""
    return tuple(sorted({(name.lower(), rule) for name, rules in lists for rule in _RULE.findall(rules)}))


def filter_texts(filters: Iterable[tuple[str, str]]) -> set[str]:
    """Return the filters as `option = rule`, except those that only ignore a schema without data."""
    return {
        f"{option} = {rule}"
        for option, rule in filters
        if "ignore" not in option or rule.replace("\\", "").partition(".")[0] not in _WITHOUT_DATA
    }


def binlog_filters(conn: Connection, variables: Mapping[str, str]) -> tuple[tuple[str, str], ...] | None:
    """Return None if the server does not answer in time.

    Only this statement shows them, and it hangs while commits wait for a replica. So it gets a session of its own."""
    statement = (
        "SHOW BINARY LOG STATUS" if ServerVersion.parse(variables["version"]) >= (8, 2, 0) else "SHOW MASTER STATUS"
    )
    try:
        with connect(conn.endpoint, connect_timeout=conn.timeout, timeout=_BINLOG_STATUS_SECONDS) as own:
            rows = own.query(statement)
    except StatementTimeout:
        return None
    columns = ("Binlog_Do_DB", "Binlog_Ignore_DB")
    return tuple((name.lower(), rule) for row in rows for name in columns for rule in _RULE.findall(row[name]))


def _has_keyring(conn: Connection, plugins: Mapping[str, Plugin], variables: Mapping[str, str]) -> bool | None:
    if any(plugin.kind == "KEYRING" for plugin in plugins.values()):
        return True
    if variables.get("performance_schema") != "ON":
        return None
    status = pairs(conn, "SELECT STATUS_KEY, STATUS_VALUE FROM performance_schema.keyring_component_status")
    return status.get("Component_status") == "Active"


def _outside_directories(conn: Connection, datadir: str, advances: Callable[[], object]) -> tuple[str, ...]:
    """Undo tablespaces do not count: CLONE puts them into the recipient's own directory."""
    rows = scan(conn, "SELECT PATH FROM information_schema.INNODB_DATAFILES WHERE PATH LIKE '/%.ibd'", advances)
    paths = [row["PATH"] for row in rows]
    return tuple(sorted({posixpath.dirname(path) for path in paths if not path.startswith(datadir)}))


def _exempting_roles(conn: Connection, mandatory_roles: str) -> tuple[str, ...]:
    found = []
    for role in filter(None, map(str.strip, mandatory_roles.split(","))):
        user, _, host = (part.strip("`'\"") for part in role.partition("@"))
        try:
            held = global_privileges(conn, (user, host or "%"))
        except MySQLError:  # the role does not exist, or the DBA's account may not look
            if not conn.is_open:
                raise
            continue
        if held.keys() & {"CONNECTION_ADMIN", "SUPER"}:
            found.append(role)
    return tuple(found)


def _prepared_xa(conn: Connection) -> int:
    may_list = _has_grant_tables(conn) and "XA_RECOVER_ADMIN" in global_privileges(conn)
    return len(conn.query("XA RECOVER CONVERT XID")) if may_list else 0


_USER_TABLES = (
    "information_schema.TABLES WHERE TABLE_TYPE = 'BASE TABLE'"
    " AND TABLE_SCHEMA NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema')"
)
_NOT_INNODB = "ENGINE <> 'InnoDB'"
_UNCOPYABLE = "ENGINE NOT IN ('InnoDB', 'MyISAM', 'CSV', 'ARCHIVE', 'MEMORY', 'BLACKHOLE', 'FEDERATED')"
_WITHOUT_KEY = """(TABLE_SCHEMA, TABLE_NAME) NOT IN (
  SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.STATISTICS WHERE NON_UNIQUE = 0
  GROUP BY TABLE_SCHEMA, TABLE_NAME, INDEX_NAME HAVING SUM(NULLABLE = 'YES') = 0)"""


def user_tables(conn: Connection, advances: Callable[[], object] = lambda: None) -> UserTables:
    """Count and check the non-system tables. `conn` must use the DBA's account to see them."""

    def some(condition: str) -> tuple[str, ...]:
        names = f"SELECT CONCAT(TABLE_SCHEMA, '.', TABLE_NAME) AS name FROM {_USER_TABLES}"  # noqa: S608
        return tuple(row["name"] for row in scan(conn, f"{names} AND {condition} ORDER BY name LIMIT 5", advances))

    total = int(scan(conn, f"SELECT COUNT(*) AS n FROM {_USER_TABLES}", advances)[0]["n"])  # noqa: S608
    not_innodb = some(_NOT_INNODB)
    return UserTables(total, not_innodb, uncopyable=not_innodb and some(_UNCOPYABLE), without_key=some(_WITHOUT_KEY))


def _is_unused(conn: Connection) -> bool:
    """Whether the server contains only what its installation created.

    A new server can have GTIDs: MySQL 9.7 starts with gtid_mode ON, and a package's script creates an account."""
    schemas = column(conn, "SELECT SCHEMA_NAME FROM information_schema.SCHEMATA")
    users = column(conn, _ACCOUNTS)
    return schemas <= _SYSTEM_SCHEMAS and {user for user in users if not is_own(user)} <= _INSTALLED_ACCOUNTS


def missing_privileges(conn: Connection, needed: Collection[str]) -> tuple[str, ...]:
    """Return the `needed` global privileges that this session cannot grant. Its active roles count."""
    if not _has_grant_tables(conn):
        return ()
    held = global_privileges(conn)
    return tuple(privilege for privilege in (*needed, *policy_privileges(conn)) if not held.get(privilege))


def may_read_accounts(conn: Connection) -> bool:
    """Whether the controller's session still has its grant on mysql.user, without which it cannot lock an account."""
    return not _has_grant_tables(conn) or any(map(_READS_ACCOUNTS.match, column(conn, "SHOW GRANTS")))


def optional_privileges(conn: Connection) -> tuple[str, ...]:
    """Return the optional privileges of raftctl's account that this session can grant."""
    missing = missing_privileges(conn, OPTIONAL_PRIVILEGES)
    return tuple(privilege for privilege in OPTIONAL_PRIVILEGES if privilege not in missing)


def awaits_router_privileges(own: Connection, dba: Connection) -> bool:
    """Whether the server has Router's metadata, and raftctl's account lacks privileges there that the DBA can grant."""
    is_needed = router_metadata.exists(dba) and not router_metadata.is_granted(own)
    return is_needed and _has_grant_tables(dba) and not missing_privileges(dba, ROUTER_PRIVILEGES)


def _has_grant_tables(conn: Connection) -> bool:
    return not str(conn.scalar("SELECT CURRENT_USER()")).startswith("skip-grants")
