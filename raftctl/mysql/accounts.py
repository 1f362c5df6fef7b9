"""The cluster's MySQL accounts. Each has only the privileges that it needs.

    raftctl               the controller's account; local logins only
    raftctl_fence         lets another member stop writes on a failed primary
    raftctl_read          lets `raftctl status --via direct` read the server's state
    raftctl_repl_MEMBER   for replication and CLONE; locking it stops this member from acknowledging writes (rule R6)

Account changes are not replicated (`sql_log_bin = 0`), for two reasons. The accounts must exist before replication
starts. And raftctl locks a replication account only on the primary.

A change goes to every host at which the user name has an account (`account_hosts.py`)."""

from __future__ import annotations

import contextlib
import hashlib
import os
import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import Final

from raftctl.cluster.names import ADMIN_USER, FENCER_USER, READER_USER, REPLICATION_USER_PREFIX
from raftctl.cluster.names import replication_user as replication_user  # noqa: PLC0414 (offered here, too)
from raftctl.errors import MySQLError
from raftctl.mysql.account_hosts import ADMIN_HOSTS, ANYWHERE, Account, AccountHosts, listed
from raftctl.mysql.connection.client import Connection, temporarily
from raftctl.mysql.connection.errors import AccessDenied, NotVerified
from raftctl.mysql.connection.session_settings import LOCK_WAIT_SECONDS
from raftctl.mysql.connection.sessions import end_sessions_of
from raftctl.mysql.scheduled_events import scheduler_paused
from raftctl.mysql.write_gate import CLOSE, WriteGate, plugin_gate, write_gate
from raftctl.reports.router_metadata import SCHEMA as ROUTER_SCHEMA
from raftctl.secret import Secret

Changes = Connection | WriteGate  # runs account statements

# Account hosts for the unix socket and the administrative port. With skip_name_resolve, 127.0.0.1 is not localhost.

# The comments say what needs each privilege. tests/integration/mysql/test_accounts.py revokes them one by one.
ADMIN_PRIVILEGES = (
    "SYSTEM_VARIABLES_ADMIN",  # SET GLOBAL: read-only, offline mode, semi-sync; sql_log_bin
    "PERSIST_RO_VARIABLES_ADMIN",  # RESET PERSIST of unsafe settings
    "CONNECTION_ADMIN",  # KILL; offline_mode; login in offline_mode or when max_connections is reached
    "SERVICE_CONNECTION_ADMIN",  # login at the administrative port, beyond max_connections
    "SYSTEM_USER",  # KILL of sessions with this privilege, such as root's; offline_mode does not end them
    "REPLICATION_SLAVE_ADMIN",  # START, STOP, CHANGE and RESET REPLICA
    "REPLICATION CLIENT",  # SHOW BINARY LOGS
    "RELOAD",  # RESET REPLICA ALL; FLUSH
    "PROCESS",  # other accounts' sessions
    "CREATE USER",  # creating and locking replication accounts
    "REPLICATION SLAVE",  # to grant it to replication accounts
    "BACKUP_ADMIN",  # to grant it to replication accounts, which CLONE from a donor
    "CLONE_ADMIN",  # CLONE INSTANCE
)
# The controller works without these. It gets each one that the DBA's account can grant and the server knows.
OPTIONAL_PRIVILEGES = (
    "EVENT",  # see scheduled events, and enable them on a new primary
    "SET_USER_ID",  # keep an event's definer; before 8.2
    "SET_ANY_DEFINER",  # the same, from 8.2
    "ALLOW_NONEXISTENT_DEFINER",
    "REFERENCES",  # see a table's engine, to judge an errant transaction
    "SELECT",  # both: lock the tables outside InnoDB while their files are copied
    "LOCK TABLES",
    "XA_RECOVER_ADMIN",  # list the prepared XA transactions that block a CLONE
    "CREATE TEMPORARY TABLES",  # test whether InnoDB still takes writes
    "BINLOG_ADMIN",  # purge expired binary logs while MySQL's own expiry waits for the archive
    "TRIGGER",  # see the triggers, to compare the members
    "RESOURCE_GROUP_USER",  # see the resource groups, to compare the members
)
REPLICATION_PRIVILEGES = ("REPLICATION SLAVE", "BACKUP_ADMIN")
# With Group Replication, the admin account and the replication accounts need these in addition.
GROUP_ADMIN_PRIVILEGES = (
    "GROUP_REPLICATION_ADMIN",  # START and STOP GROUP_REPLICATION; changing the primary
    "GROUP_REPLICATION_STREAM",  # to grant it to the members' accounts
)
# In a group, the admin account gets these on InnoDB Cluster's metadata, if the DBA's account can grant them.
ROUTER_PRIVILEGES = ("SELECT", "INSERT", "UPDATE", "DELETE")
GROUP_MEMBER_PRIVILEGES = (
    "GROUP_REPLICATION_STREAM",  # the group's connections
    "CONNECTION_ADMIN",  # joining while max_connections is used up
)
FENCER_PRIVILEGES = (
    "SYSTEM_VARIABLES_ADMIN",  # SET GLOBAL offline_mode, super_read_only
    "CONNECTION_ADMIN",  # SET GLOBAL offline_mode, login afterwards; KILL
    "SYSTEM_USER",  # KILL of sessions with this privilege, such as root's
    "PROCESS",  # to find the sessions
)
FENCER_TABLES = (  # in performance_schema; to find the threads of a source's channel
    "replication_connection_status",
    "replication_applier_status",
    "replication_applier_status_by_coordinator",
    "replication_applier_status_by_worker",
    "threads",
)
READER_TABLES = (  # in performance_schema; `observe` reads them
    "replication_connection_configuration",
    "replication_connection_status",
    "replication_applier_status",
    "replication_applier_status_by_coordinator",
    "replication_applier_status_by_worker",
    "metadata_locks",
)

NO_EXPIRY_OR_HISTORY = (
    "PASSWORD EXPIRE NEVER PASSWORD HISTORY 0 PASSWORD REUSE INTERVAL 0 DAY PASSWORD REQUIRE CURRENT OPTIONAL"
)
# 100000 is the largest max_connections; 0 would mean the global limit.
_NO_CONNECTION_LIMIT = (
    "WITH MAX_USER_CONNECTIONS 100000 MAX_CONNECTIONS_PER_HOUR 0 MAX_QUERIES_PER_HOUR 0 MAX_UPDATES_PER_HOUR 0"
)
_POLICY_PRIVILEGE = "AUTHENTICATION_POLICY_ADMIN"  # from 8.0.27; see `policy_privileges`
_UNKNOWN_PRIVILEGE = (1064, 1149, 3619)  # ER_PARSE_ERROR, ER_SYNTAX_ERROR, ER_ILLEGAL_PRIVILEGE_LEVEL
_NO_MORE_SESSIONS = (1040, 1203, 1226)  # ER_CON_COUNT_ERROR, ER_TOO_MANY_USER_CONNECTIONS, ER_USER_LIMIT_REACHED
_IS_CLOSED = "SELECT @@GLOBAL.read_only AND @@GLOBAL.super_read_only"
_IS_SOURCE = """SELECT COUNT(*) FROM performance_schema.session_status
WHERE VARIABLE_NAME = 'Rpl_semi_sync_source_status' AND VARIABLE_VALUE = 'ON'
"""
_MAY_NOT_LOCK = (1044, 1142)  # the account lacks LOCK TABLES or SELECT
_WEAK_PASSWORD = 1819  # ER_NOT_VALID_PASSWORD
_RESTRICTS_SESSIONS = """
SELECT IFNULL(@@GLOBAL.init_connect, '') <> ''
  /*!80028 OR LEAST(@@GLOBAL.connection_memory_limit, @@GLOBAL.global_connection_memory_limit) < 1 << 62 */
"""

_ROUNDS: Final = 5000
_SALT_BYTES: Final = 20
_DIGITS: Final = "./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"


def remote_users(members: Mapping[str, str]) -> dict[str, str]:
    """Return {account: host id} for the MySQL accounts that log in over the network.

    `members` is {name: host id} for the members that run MySQL. An account's password depends on the id.
    For accounts that all members share, the id is an empty string."""
    return {FENCER_USER: "", READER_USER: ""} | {replication_user(name): uid for name, uid in members.items()}


def is_own(user: str) -> bool:
    return user in (ADMIN_USER, FENCER_USER, READER_USER) or user.startswith(REPLICATION_USER_PREFIX)


def create_admin(conn: Connection, password: Secret, privileges: Collection[str] = ADMIN_PRIVILEGES) -> None:
    """Create the controller's account, or set its password and privileges.

    `conn` is a DBA's connection. A new account stays locked until it has all privileges.
    So the next bootstrap notices an interrupted call and repeats it."""
    with changing_accounts(conn) as change:
        for host in ADMIN_HOSTS:
            account = (ADMIN_USER, host)
            _create(change, [account], password, require="NONE", options="ACCOUNT LOCK")
            change.execute(f"GRANT {', '.join(privileges)} ON *.* TO %s@%s WITH GRANT OPTION", account)
            change.execute("GRANT SELECT ON performance_schema.* TO %s@%s WITH GRANT OPTION", account)
            change.execute("GRANT SELECT (user, host, account_locked) ON mysql.user TO %s@%s", account)
            for privilege in (_POLICY_PRIVILEGE, *OPTIONAL_PRIVILEGES):
                _grant_if_possible(change, privilege, account)
            if is_for_group(privileges):  # the schema need not exist yet
                _grant_if_possible(change, ", ".join(ROUTER_PRIVILEGES), account, on=ROUTER_SCHEMA)
        for host in ADMIN_HOSTS:
            change.execute("ALTER USER %s@%s ACCOUNT UNLOCK", (ADMIN_USER, host))


def is_for_group(admin_privileges: Collection[str]) -> bool:
    return set(GROUP_ADMIN_PRIVILEGES) <= set(admin_privileges)


def missing_grants(conn: Connection, replication_privileges: Collection[str]) -> list[str]:
    """Return what the session's remote account lacks: privileges, or tables that it must read."""
    needed = {FENCER_USER: FENCER_PRIVILEGES, READER_USER: READER_TABLES}.get(conn.endpoint.user)
    grants = " ".join(str(line) for row in conn.query("SHOW GRANTS") for line in row.values())
    return [name for name in needed or replication_privileges if not re.search(rf"\b{name}\b", grants)]


def repair_remote_account(conn: Connection, user: str, password: Secret, privileges: Collection[str]) -> None:
    """Make the account as `keep_accounts` does, and unlock it.

    An anonymous account belongs to the DBA and stays. `user` gets an account at the same host, which MySQL prefers."""
    hidden = AccountHosts.read(conn).hidden_by_anonymous(user)
    create_remote_account(conn, user, password, privileges=privileges, also=hidden)
    _unlock(conn, user)
    conn.execute("SET GLOBAL host_cache_size = @@GLOBAL.host_cache_size")  # this unblocks all hosts


def _grant_if_possible(conn: Changes, privilege: str, account: tuple[str, str], *, on: str = "*") -> None:
    """Grant `privilege` on a schema, unless the DBA's account lacks it or the server does not know it."""
    try:
        conn.execute(f"GRANT {privilege} ON {on}.* TO %s@%s WITH GRANT OPTION", account)
    except MySQLError as error:
        if not isinstance(error, AccessDenied) and error.code not in _UNKNOWN_PRIVILEGE:
            raise


def policy_privileges(conn: Connection) -> tuple[str, ...]:
    """Return what an account needs in addition to create raftctl's accounts under `authentication_policy`."""
    policy = conn.scalar("SELECT COALESCE(/*!80027 @@GLOBAL.authentication_policy, */ '*')")
    first, *others = (factor.strip().partition(":")[0].lower() for factor in policy.split(","))
    return () if first in ("*", "caching_sha2_password") and not any(others) else (_POLICY_PRIVILEGE,)


def create_remote_account(
    conn: Connection,
    user: str,
    password: Secret,
    *,
    locked: bool = False,
    privileges: Collection[str] = REPLICATION_PRIVILEGES,
    also: Collection[Account] = (),
) -> None:
    """Create an account for other hosts, or set its password and privileges.

    `user`: FENCER_USER, READER_USER or a `replication_user`. The account requires TLS. `locked` applies to a new
    account and to further hosts; an existing account at `%` stays locked or unlocked. `privileges` apply only to a
    replication account. `also`: accounts of `user` to create besides the one at `%`."""
    grants = {
        FENCER_USER: (
            f"{', '.join(FENCER_PRIVILEGES)} ON *.*",
            *(f"SELECT ON performance_schema.{table}" for table in FENCER_TABLES),
        ),
        READER_USER: tuple(f"SELECT ON performance_schema.{table}" for table in READER_TABLES),
    }
    further = AccountHosts.read(conn).further(user)
    every = [(user, ANYWHERE), *further, *also]
    names, values = listed(every)
    with changing_accounts(conn) as change:
        if locked:  # first: with the password, a locked member could log in there (rule R6)
            _alter(change, further, "ACCOUNT LOCK")
        _create(change, every, password, require="SSL", options="ACCOUNT LOCK" if locked else "")
        for what in grants.get(user, (f"{', '.join(privileges)} ON *.*",)):
            change.execute(f"GRANT {what} TO {names}", values)


def drop_remote_account(conn: Connection, user: str) -> None:
    """Drop `user` at every host. ADMIN_USER is dropped only at `%`: the controller needs its local accounts."""
    further = [] if user == ADMIN_USER else AccountHosts.read(conn).further(user)
    names, values = listed([(user, ANYWHERE), *further])
    with changing_accounts(conn) as change:
        change.execute(f"DROP USER IF EXISTS {names}", values)


def admit(conn: Connection, *members: str) -> None:
    """Unlock the replication accounts of `members`."""
    _unlock(conn, *map(replication_user, members))


def _unlock(conn: Connection, *users: str) -> None:
    every = AccountHosts.read(conn).of(*users)
    with changing_accounts(conn) as change:
        _alter(change, every, "ACCOUNT UNLOCK")


def _alter(conn: Changes, accounts: Collection[Account], what: str, *, timeout: float | None = None) -> None:
    """Run one ALTER USER for all `accounts`: separate statements would each wait for the disk.

    Accounts that do not exist are skipped. That is safe, because nobody can log in with them.
    If such an account must be locked, `keep_accounts` can later create it as a locked account."""
    if accounts:
        names, values = listed(accounts)
        conn.execute(f"ALTER USER IF EXISTS {names} {what}", values, timeout=timeout)


def lock_exactly(
    conn: Connection, members: Collection[str], *, known: Collection[str], timeout: float, hurry: bool = False
) -> None:
    """Lock the replication accounts of `members`; unlock those of the other `known` members.

    Call this on the current or next primary. It also ends the sessions of `members`, and raises NotVerified if a
    session or an unlocked host remains. It never unlocks an account outside `known`: a removed member could then
    acknowledge writes (rule R6). This works even while commits wait for an acknowledgement."""
    found = AccountHosts.read(conn)
    users = [replication_user(name) for name in sorted(members)]
    admitted = [user for user in map(replication_user, known) if user not in users and found.has_lock(user)]
    if not users and not admitted:
        return
    with changing_accounts(conn, hurry=hurry) as change:
        _alter(change, found.of(*admitted), "ACCOUNT UNLOCK")
        _alter(change, found.of(*users), "ACCOUNT LOCK", timeout=timeout)
    if users:
        _prove_lock(conn, users, timeout=timeout)


def extend_locks(conn: Connection, members: Collection[str], *, timeout: float) -> None:
    """Lock the hosts that somebody has added to the account of one of `members` since this server locked it."""
    if not members:
        return
    found = AccountHosts.read(conn, timeout=timeout)
    if users := [user for user in map(replication_user, members) if found.has_lock(user) and found.unlocked(user)]:
        with changing_accounts(conn) as change:
            _alter(change, found.of(*users), "ACCOUNT LOCK")
        _prove_lock(conn, users, timeout=conn.timeout)


def _prove_lock(conn: Connection, users: Collection[str], *, timeout: float) -> None:
    """Look again, because a RENAME USER may have come between the first look and the lock. Then end the sessions."""
    if still_open := AccountHosts.read(conn, timeout=timeout).unlocked(*users):
        raise NotVerified(f"{conn.endpoint}: {still_open[0][0]} got another host while raftctl locked it")
    end_sessions_of(conn, *users, timeout=timeout)


def keep_accounts(
    conn: Connection,
    passwords: Mapping[str, Secret],
    *,
    locked: Collection[str] = (),
    privileges: Collection[str] = REPLICATION_PRIVILEGES,
    timeout: float,
) -> None:
    """Create the accounts in `passwords`. Drop all other remote accounts of raftctl.

    `locked` names the members whose new replication accounts start with ACCOUNT LOCK.
    Every replication account gets `privileges`.
    `timeout` applies to each account. Raises NotVerified if a session of a dropped account does not end."""
    for user in sorted(AccountHosts.read(conn, timeout=timeout).remote_users - passwords.keys()):
        drop_remote_account(conn, user)
        end_sessions_of(conn, user, timeout=timeout)
    locked_users = {replication_user(member) for member in locked}
    for user, password in passwords.items():
        create_remote_account(conn, user, password, locked=user in locked_users, privileges=privileges)
    lift_limits(conn, restricted=restricts_sessions(conn), privileges=privileges, timeout=timeout)


def restricts_sessions(conn: Connection) -> bool:
    """Whether the server has `init_connect` or a memory limit for accounts without CONNECTION_ADMIN."""
    return bool(conn.scalar(_RESTRICTS_SESSIONS))


def lift_limits(conn: Connection, *, restricted: bool, privileges: Collection[str], timeout: float) -> None:
    """Exempt raftctl's accounts from what the server imposes on applications. Changes no password.

    `restricted`: the result of `restricts_sessions`. `privileges`: those that replication accounts always have.

    An `init_connect` that fails keeps a replica out. One that writes waits for that very replica's acknowledgement.
    Only CONNECTION_ADMIN skips it. But offline_mode does not disconnect an account with that privilege, so replicas
    still hear a fenced primary, and `failover.cooldown` applies. No safety rule depends on that: replicas stop by
    themselves (rule R3), and ACCOUNT LOCK holds for everybody (rule R6). Still, accounts have it only while needed."""
    found = AccountHosts.read(conn, timeout=timeout)
    remote = found.remote_users
    always = {FENCER_USER} | (remote - {READER_USER} if "CONNECTION_ADMIN" in privileges else set())
    others = found.of(*(remote - always))
    verb = "GRANT CONNECTION_ADMIN ON *.* TO" if restricted else "REVOKE CONNECTION_ADMIN ON *.* FROM"
    with changing_accounts(conn) as change:
        _alter(change, found.of(ADMIN_USER, *remote), _NO_CONNECTION_LIMIT)
        if others:
            names, values = listed(others)
            change.execute(f"{verb} {names}", values)


def missing_accounts(conn: Connection, users: Collection[str], *, timeout: float) -> list[str]:
    """Return those of the remote accounts `users` that do not exist at `%`, sorted.

    Hangs while a CREATE USER or similar statement waits for a semi-sync acknowledgement. Logins hang then too."""
    return AccountHosts.read(conn, timeout=timeout).missing(users)


def are(conn: Connection, users: Collection[str], *, timeout: float) -> bool:
    """Whether exactly these remote accounts exist."""
    found = AccountHosts.read(conn, timeout=timeout)
    return found.remote_users == set(users) and not found.missing(users)


def add_passwords(conn: Connection, passwords: Mapping[str, Secret]) -> None:
    """Add a second password to each account, atomically. `passwords` is keyed by user name.

    Never call this twice for one change: MySQL keeps only two passwords, so it would drop the one still in use. Manual:
    https://dev.mysql.com/doc/refman/8.4/en/password-management.html#dual-passwords"""
    found = AccountHosts.read(conn)
    accounts = [(user, host, passwords[user]) for user, host in _to_rotate(found, passwords)]
    with changing_accounts(conn) as change:
        set_passwords(change, "ALTER USER", accounts, each="RETAIN CURRENT PASSWORD")


def drop_earlier_passwords(conn: Connection, users: Collection[str]) -> None:
    """Discard the old passwords that `add_passwords` kept. Safe to repeat."""
    names, values = listed(AccountHosts.read(conn).of(*users), "DISCARD OLD PASSWORD")
    with changing_accounts(conn) as change:
        change.execute(f"ALTER USER {names}", values)


def _to_rotate(found: AccountHosts, users: Collection[str]) -> list[Account]:
    """Return the accounts that get a new password. One that is missing at `%` is among them, so the statement fails.

    A host that the lock of a replication account has yet to reach gets none: it would let the member in (rule R6)."""
    locked = [u for u in users if u.startswith(REPLICATION_USER_PREFIX) and found.is_locked.get((u, ANYWHERE))]
    missing = [(user, ANYWHERE) for user in found.missing(users) if user != ADMIN_USER]
    return [account for account in found.of(*users) if account not in found.unlocked(*locked)] + missing


def _create(conn: Changes, accounts: Sequence[Account], password: Secret, *, require: str, options: str = "") -> None:
    """Create `accounts`, or set their password.

    `options` apply only to a new account. The password never expires, because that would stop replication."""
    rules = f"REQUIRE {require} {_NO_CONNECTION_LIMIT} {NO_EXPIRY_OR_HISTORY}"
    logins = [(*account, password) for account in accounts]
    set_passwords(conn, "CREATE USER IF NOT EXISTS", logins, end=f"{rules} {options}")
    set_passwords(conn, "ALTER USER", logins, end=rules)


def set_passwords(
    conn: Changes, verb: str, accounts: Sequence[tuple[str, str, Secret]], *, each: str = "", end: str = ""
) -> None:
    """Run CREATE USER or ALTER USER for `accounts` (user, host, password). `each` follows every password.

    The passwords are random, but validate_password may ask for more than the 32 characters that replication accepts,
    or find a word in them. Then this sends their hashes, which it does not check."""

    def send(keyword: str, form: Callable[[Secret], Secret]) -> None:
        names = ", ".join([f"%s@%s IDENTIFIED WITH caching_sha2_password {keyword} %s {each}"] * len(accounts))
        values = [part for user, host, password in accounts for part in (user, host, form(password))]
        conn.execute(f"{verb} {names} {end}", values)

    try:
        send("BY", lambda password: password)
    except MySQLError as error:
        if error.code != _WEAK_PASSWORD:
            raise
        send("AS", stored_form)


def _unlogged(conn: Connection) -> contextlib.AbstractContextManager[None]:
    """Keep the statements of the `with` block out of the binary log.

    Also set lock_wait_timeout below the connection's timeout. Otherwise a statement that waits for a backup lock could
    still run after raftctl has given up on it."""
    sql = "SET SESSION sql_log_bin = %s, SESSION lock_wait_timeout = %s"
    return temporarily(conn, sql, (0, max(int(conn.timeout) - 1, 1)), (1, LOCK_WAIT_SECONDS))


@contextlib.contextmanager
def changing_accounts(conn: Connection, *, hurry: bool = False) -> Iterator[Changes]:
    """Yield what runs account statements on this server only. On a read-only server, no client can write meanwhile.

    `hurry`: a failover must not take longer, so a new primary goes without the gate if its commits wait for replicas.
    An administrator's write then blocks the end of the change until a replica acknowledges it."""
    with contextlib.ExitStack() as stack:
        # Ask only once. Another session's gate turns super_read_only off for a moment, and a second answer could
        # lead to a change without any gate.
        gate, is_closed = None, bool(conn.scalar(_IS_CLOSED))
        if is_closed and not (hurry and conn.scalar(_IS_SOURCE)):
            try:
                gate = stack.enter_context(write_gate(conn))
            except MySQLError as error:
                # Only the DBA's account has such limits, during bootstrap. And raftctl may be repairing its own login.
                if error.code not in _NO_MORE_SESSIONS and not isinstance(error, AccessDenied):
                    raise
        stack.enter_context(_unlogged(conn) if gate or not is_closed else unlogged_and_writable(conn))
        yield gate or conn


@contextlib.contextmanager
def changing_plugins(conn: Connection, gate: WriteGate | None = None) -> Iterator[None]:
    """Let `conn` install and uninstall plugins on this server only. On a replica, no client can write meanwhile.

    `gate`: one that was opened for `conn` beforehand, to save time now."""
    with contextlib.ExitStack() as stack:
        stack.enter_context(_unlogged(conn))
        try:
            if conn.scalar(_IS_CLOSED):
                stack.enter_context(plugin_gate(conn, gate))
        except MySQLError as error:
            if error.code not in (*_NO_MORE_SESSIONS, *_MAY_NOT_LOCK):  # limits of the DBA's account
                raise
            stack.enter_context(unlogged_and_writable(conn))
        yield


@contextlib.contextmanager
def unlogged_and_writable(conn: Connection) -> Iterator[None]:
    """Turn off binary logging and super_read_only for the `with` block.

    read_only is not changed, so applications still cannot write, for example while a new primary applies its backlog.
    Afterwards super_read_only is restored, except if Group Replication has turned read_only off in the meantime."""
    was_closed = bool(conn.scalar(_IS_CLOSED))
    with scheduler_paused(conn) if was_closed else contextlib.nullcontext():
        if was_closed:
            conn.execute("SET GLOBAL super_read_only = OFF")
        try:
            with _unlogged(conn):
                yield
        finally:
            if was_closed and conn.is_open:
                conn.execute(f"SET {CLOSE}")


# --- password hashes ----------------------------------------------------------------------------------


def stored_form(password: Secret) -> Secret:
    """Return the value for `IDENTIFIED WITH caching_sha2_password AS`, with a new salt.

    It is SHA-crypt with SHA-256 (https://www.akkadia.org/drepper/SHA-crypt.txt), but with 20 bytes of salt. The C
    library and Python's libraries cut the salt to 16 bytes."""
    salt = os.urandom(_SALT_BYTES // 2).hex()
    return Secret(f"$A${_ROUNDS // 1000:03X}${salt}{sha_crypt(password.reveal().encode(), salt.encode())}")


def sha_crypt(key: bytes, salt: bytes) -> str:
    """Return the 43 characters of the hash."""
    alternate = _sha(key + salt + key)
    bits = b"".join(alternate if bit == "1" else key for bit in reversed(f"{len(key):b}"))
    digest = _sha(key + salt + _repeated(alternate, len(key)) + bits)
    key_part = _repeated(_sha(key * len(key)), len(key))
    salt_part = _repeated(_sha(salt * (16 + digest[0])), len(salt))
    for number in range(_ROUNDS):
        middle = (salt_part if number % 3 else b"") + (key_part if number % 7 else b"")
        digest = _sha(key_part + middle + digest if number % 2 else digest + middle + key_part)
    groups = [bytes(digest[(21 * group + 10 * place) % 30] for place in range(3)) for group in range(10)]
    return "".join(map(_encoded, (*groups, digest[:29:-1])))


def _sha(data: bytes) -> bytes:
    return hashlib.sha256(data).digest()


def _repeated(data: bytes, length: int) -> bytes:
    return (data * (length // len(data) + 1))[:length]


def _encoded(group: bytes) -> str:
    value = int.from_bytes(group, "big")
    return "".join(_DIGITS[value >> 6 * place & 63] for place in range(len(group) + 1))
