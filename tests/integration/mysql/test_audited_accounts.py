"""raftctl's accounts on a real server, after an audit has renamed, shadowed or narrowed them."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from raftctl.cluster.names import ADMIN_USER
from raftctl.errors import MySQLError
from raftctl.mysql import accounts
from raftctl.mysql.account_hosts import ADMIN_HOSTS, AccountHosts
from raftctl.mysql.accounts import REPLICATION_PRIVILEGES
from raftctl.mysql.connection.client import Connection, Endpoint, connect, unverified_tls
from raftctl.mysql.connection.errors import LACKS_PRIVILEGE
from raftctl.mysql.observe.server_facts import may_read_accounts
from raftctl.reports.facts import PathFailure
from raftctl.secret import Secret
from tests.support.as_root import INSTALL_SECOND_FACTOR, WITH_SECOND_FACTOR
from tests.support.mysql_members import DEADLINE_S, PASSWORD, MySQLMember
from tests.support.mysqld import MySQLFactory

pytestmark = pytest.mark.mysql

USER, SUBNET, NEXT = accounts.replication_user("db2"), "127.%", Secret("The-next-1")
DENIED, LOCKED = 1045, 3118
RENAME = f"RENAME USER {USER}@'%' TO {USER}@'{SUBNET}'"


@pytest.fixture(scope="module")
def server(module_mysqld_factory: MySQLFactory) -> MySQLMember:
    member = MySQLMember("db1", module_mysqld_factory("db1"))
    with member.root() as root:
        accounts.create_admin(root, PASSWORD)
    return member


@pytest.fixture
def admin(server: MySQLMember) -> Iterator[Connection]:
    """The controller's session on a replica that has only the account of db2."""
    audit(server, f"DROP USER IF EXISTS ''@'{SUBNET}'")
    with server.admin() as conn:
        accounts.drop_remote_account(conn, USER)
        keep(conn)
        yield conn
        assert conn.scalar("SELECT @@GLOBAL.gtid_executed") == "", "no errant transaction"
        assert conn.scalar("SELECT @@GLOBAL.super_read_only") == 1


def audit(server: MySQLMember, *statements: str) -> None:
    with server.root() as root, accounts.unlogged_and_writable(root):
        for statement in statements:
            root.execute(statement)


def keep(admin: Connection, *locked: str) -> None:
    accounts.keep_accounts(admin, {USER: PASSWORD}, locked=locked, timeout=DEADLINE_S)


def log_in(member: MySQLMember, password: Secret = PASSWORD) -> Connection:
    server = member.server
    there = Endpoint(user=USER, password=password, host=server.address, port=server.port, tls=unverified_tls())
    return connect(there, connect_timeout=DEADLINE_S, timeout=DEADLINE_S)


def refusal(member: MySQLMember, password: Secret = PASSWORD) -> int | None:
    """Return the error of a rehearsal's login, None if it passes."""
    try:
        with log_in(member, password) as conn:
            return LACKS_PRIVILEGE if accounts.missing_grants(conn, REPLICATION_PRIVILEGES) else None
    except MySQLError as error:
        return error.code


@pytest.mark.parametrize("is_made_again", [False, True], ids=["renamed", "shadowed"])
def test_the_lock_covers_a_renamed_account(server: MySQLMember, admin: Connection, is_made_again: bool) -> None:
    audit(server, RENAME)
    if is_made_again:
        keep(admin)
    with log_in(server) as replica:
        assert replica.scalar("SELECT CURRENT_USER()") == f"{USER}@{SUBNET}"
        accounts.lock_exactly(admin, ["db2"], known=["db2"], timeout=DEADLINE_S)
        assert replica.has_hung_up()
    assert refusal(server) == LOCKED
    accounts.lock_exactly(admin, [], known=["db2"], timeout=DEADLINE_S)
    assert refusal(server) is None


def test_a_host_that_is_added_after_the_lock_stays_out(server: MySQLMember, admin: Connection) -> None:
    accounts.lock_exactly(admin, ["db2"], known=["db2"], timeout=DEADLINE_S)
    audit(server, f"CREATE USER {USER}@'{SUBNET}' IDENTIFIED BY 'Other-1'")
    accounts.add_passwords(admin, {USER: NEXT})
    assert refusal(server, NEXT) == DENIED
    accounts.extend_locks(admin, ["db2"], timeout=DEADLINE_S)
    assert refusal(server, Secret("Other-1")) == LOCKED
    audit(server, f"ALTER USER {USER}@'{SUBNET}' ACCOUNT UNLOCK")
    keep(admin, "db2")
    assert refusal(server) == LOCKED


def test_a_rotation_reaches_a_renamed_account(server: MySQLMember, admin: Connection) -> None:
    audit(server, RENAME)
    assert accounts.missing_accounts(admin, [USER], timeout=DEADLINE_S) == [USER]
    assert not accounts.are(admin, [USER], timeout=DEADLINE_S)
    keep(admin)
    assert accounts.are(admin, [USER], timeout=DEADLINE_S)
    accounts.add_passwords(admin, {USER: NEXT})
    assert (refusal(server), refusal(server, NEXT)) == (None, None)
    accounts.drop_earlier_passwords(admin, [USER])
    assert (refusal(server), refusal(server, NEXT)) == (DENIED, None)


@pytest.mark.parametrize(
    "statements",
    [
        (RENAME, f"REVOKE REPLICATION SLAVE ON *.* FROM {USER}@'{SUBNET}'"),
        (RENAME, f"ALTER USER {USER}@'{SUBNET}' REQUIRE X509"),
        (RENAME, f"ALTER USER {USER}@'{SUBNET}' PASSWORD EXPIRE"),
        (RENAME, f"ALTER USER {USER}@'{SUBNET}' ACCOUNT LOCK"),
        (f"RENAME USER {USER}@'%' TO {USER}@'it''s %s'",),
        (f"CREATE USER {USER}@'{SUBNET}' IDENTIFIED BY 'Other-1'",),
        (f"CREATE USER ''@'{SUBNET}'",),
    ],
    ids=["revoked", "X509", "expired", "locked", "elsewhere", "another password", "anonymous"],
)
def test_a_refused_account_is_repaired(server: MySQLMember, admin: Connection, statements: tuple[str, ...]) -> None:
    audit(server, *statements)
    before = AccountHosts.read(admin).is_locked.keys()
    assert PathFailure(refusal(server) or 0, "").is_about_account
    accounts.repair_remote_account(admin, USER, PASSWORD, REPLICATION_PRIVILEGES)
    assert refusal(server) is None
    assert before <= AccountHosts.read(admin).is_locked.keys(), "nothing is dropped"


def test_a_former_member_keeps_no_renamed_account(server: MySQLMember, admin: Connection) -> None:
    audit(server, RENAME)
    assert not accounts.are(admin, [], timeout=DEADLINE_S)
    with log_in(server) as replica:
        accounts.keep_accounts(admin, {}, timeout=DEADLINE_S)
        assert replica.has_hung_up()
    assert AccountHosts.read(admin).of(USER) == []


def test_the_controller_loses_only_its_account_for_any_host(server: MySQLMember, admin: Connection) -> None:
    audit(server, f"CREATE USER {ADMIN_USER}@'%', {ADMIN_USER}@'192.0.2.%'")
    accounts.drop_remote_account(admin, ADMIN_USER)
    left = admin.query("SELECT host AS host FROM mysql.user WHERE user = %s", (ADMIN_USER,))
    assert {row["host"] for row in left} == {*ADMIN_HOSTS, "192.0.2.%"}
    assert {host for _, host in AccountHosts.read(admin).of(ADMIN_USER)} == set(ADMIN_HOSTS), "these get its password"


def test_a_controller_that_cannot_see_the_hosts_knows_it_and_claims_no_lock(server: MySQLMember) -> None:
    audit(server, f"REVOKE SELECT (user, host, account_locked) ON mysql.user FROM {ADMIN_USER}@localhost")
    audit(server, f"REVOKE SELECT ON *.* FROM {ADMIN_USER}@localhost")
    with server.admin() as admin:
        assert not may_read_accounts(admin)
        with pytest.raises(MySQLError) as refused:
            accounts.lock_exactly(admin, ["db2"], known=["db2"], timeout=DEADLINE_S)
    assert refused.value.code == 1142
    with server.root() as root:
        accounts.create_admin(root, PASSWORD)
    with server.admin() as admin:
        assert may_read_accounts(admin)


def test_a_second_factor_stays_and_the_refusal_lasts(server: MySQLMember, admin: Connection) -> None:
    """`status` then names it, as it does every rehearsal that keeps failing."""
    audit(server, INSTALL_SECOND_FACTOR, f"CREATE USER {USER}@'{SUBNET}' {WITH_SECOND_FACTOR}")
    accounts.repair_remote_account(admin, USER, PASSWORD, REPLICATION_PRIVILEGES)
    assert refusal(server) == DENIED
