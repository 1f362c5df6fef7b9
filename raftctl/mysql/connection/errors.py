"""The errors of a call to MySQL. Each says whether the statement was executed.

A plain MySQLError means that the server refused the statement and did not execute it."""

from __future__ import annotations

from raftctl.errors import MySQLError


class ConnectFailed(MySQLError):
    """No session could be opened, so nothing was executed."""


class ServerGone(ConnectFailed):
    """Nobody listens at the address: connection refused, or no such socket."""


class ConnectTimeout(ConnectFailed):
    """mysqld may be running, but no session was opened within the connect timeout."""


class OfflineMode(ConnectFailed):
    """The server is in offline mode and the account does not have CONNECTION_ADMIN."""


class TooManyConnections(ConnectFailed):
    """The server or the account has no connection left."""


class UnknownServer(ConnectFailed):
    """The server did not present the expected certificate, so raftctl sent no password."""


class AccessDenied(MySQLError):
    """The account, its password or its privileges do not allow the call."""


class ConnectionLost(MySQLError):
    """The session ended: EOF, reset, KILL or shutdown.

    A running statement may or may not have taken effect."""


class StatementTimeout(MySQLError):
    """No answer before the deadline.

    The session is closed, but the server may still execute the statement."""


class LockWaitTimeout(MySQLError):
    """The server gave up after lock_wait_timeout or innodb_lock_wait_timeout.

    The statement was not executed."""


class ReadOnly(MySQLError):
    """The server refused the statement because it is read-only."""


class PrimaryChanges(MySQLError):
    """A group's primary refused the statement, because group_replication_set_as_primary() is running."""


class NotApplied(MySQLError):
    """Changing the source was refused: it would discard unapplied relay logs (rule R5)."""


class NotVerified(MySQLError):
    """The server accepted the statements, but their effect did not show in time."""


LACKS_PRIVILEGE = 1227  # ER_SPECIFIC_ACCESS_DENIED_ERROR
UNKNOWN_SYSTEM_VARIABLE = 1193  # ER_UNKNOWN_SYSTEM_VARIABLE

# https://dev.mysql.com/doc/mysql-errors/8.4/en/server-error-reference.html and client-error-reference.html
KIND_BY_CODE: dict[int, type[MySQLError]] = {
    0: ConnectionLost,  # PyMySQL: the socket was closed earlier
    2006: ConnectionLost,  # CR_SERVER_GONE_ERROR
    2013: ConnectionLost,  # CR_SERVER_LOST
    1053: ConnectionLost,  # ER_SERVER_SHUTDOWN
    3169: ConnectionLost,  # ER_SESSION_WAS_KILLED
    4031: ConnectionLost,  # ER_CLIENT_INTERACTION_TIMEOUT
    1040: TooManyConnections,  # ER_CON_COUNT_ERROR
    1203: TooManyConnections,  # ER_TOO_MANY_USER_CONNECTIONS
    1226: TooManyConnections,  # ER_USER_LIMIT_REACHED
    3032: OfflineMode,  # ER_SERVER_OFFLINE_MODE
    6400: OfflineMode,  # ER_SERVER_OFFLINE_MODE_REASON: MySQL 9, as after a failure of the group's applier
    6401: OfflineMode,  # ER_SERVER_OFFLINE_MODE_USER: earlier releases of MySQL 9
    1044: AccessDenied,  # ER_DBACCESS_DENIED_ERROR
    1045: AccessDenied,  # ER_ACCESS_DENIED_ERROR
    1095: AccessDenied,  # ER_KILL_DENIED_ERROR
    1142: AccessDenied,  # ER_TABLEACCESS_DENIED_ERROR
    LACKS_PRIVILEGE: AccessDenied,
    1524: AccessDenied,  # ER_PLUGIN_IS_NOT_LOADED: MySQL 8.4 returns this for some accounts that do not exist
    1698: AccessDenied,  # ER_ACCESS_DENIED_NO_PASSWORD_ERROR
    3630: AccessDenied,  # ER_PERSIST_ONLY_ACCESS_DENIED_ERROR
    1820: AccessDenied,  # ER_MUST_CHANGE_PASSWORD
    3118: AccessDenied,  # ER_ACCOUNT_HAS_BEEN_LOCKED
    1205: LockWaitTimeout,  # ER_LOCK_WAIT_TIMEOUT
    1290: ReadOnly,  # ER_OPTION_PREVENTS_STATEMENT
    1836: ReadOnly,  # ER_READ_ONLY_MODE
    4094: PrimaryChanges,  # "All queries have been blocked while function ..."
}
