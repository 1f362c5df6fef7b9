"""The SQL for InnoDB Cluster's metadata, with raftctl's account."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from raftctl.cluster.state import Engine
from raftctl.errors import MySQLError
from raftctl.mysql import accounts
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.errors import AccessDenied, ConnectionLost
from raftctl.mysql.group import router_metadata as sql
from raftctl.mysql.observe.server_facts import awaits_router_privileges, mysql_facts
from raftctl.mysql.profile import profile_for
from raftctl.reports.router_metadata import Changes, Instance, Metadata, Unsupported
from tests.support.innodb_cluster import SCHEMA, Version, add_instance, create_metadata, instances, listed
from tests.support.mysql_members import PASSWORD, MySQLMember, start_members
from tests.support.mysqld import MySQLFactory
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql

MEMBERS = {"a": "db1:3306", "b": "db2:3306", "c": "db3:3306"}
NEW = Instance(server_uuid="d", address="o'db4:3306", x_address="o'db4:33060")
FOR_GROUP = profile_for(Engine.GROUP).admin_privileges
NO_WAIT, TOO_LONG = 3572, 3024  # ER_LOCK_NOWAIT, ER_QUERY_TIMEOUT


@pytest.fixture
def dba(standing: MySQLMember) -> Iterator[Connection]:
    with standing.root() as root:
        accounts.create_admin(root, PASSWORD, FOR_GROUP)
        yield root
        root.execute(f"DROP DATABASE IF EXISTS {SCHEMA}")


def read(member: MySQLMember) -> Metadata:
    with member.admin() as conn:
        found = sql.read(conn)
    assert isinstance(found, Metadata)
    return found


@pytest.mark.parametrize("version", [(2, 0, 0), (2, 1, 0), (2, 2, 0), (2, 4, 0)], ids=str)
def test_all_changes_are_one_transaction_and_keep_the_rest(
    standing: MySQLMember, dba: Connection, version: Version
) -> None:
    create_metadata(dba, "g", MEMBERS, version)
    dba.execute("""UPDATE instances SET attributes = '{"tags": {"_hidden": true}}'""")
    before, executed = instances(dba), dba.scalar("SELECT @@GLOBAL.gtid_executed")
    first, second, third = read(standing).instances
    changes = Changes(
        added=(NEW,),
        updated=(replace(first, server_uuid="rebuilt"), replace(second, address="moved:3307")),
        removed=(third,),
        group_name="new",
        is_multi_primary=True,
    )
    assert sql.change(standing.admin(), lambda _: changes) == changes

    after = read(standing)
    assert after.instances == (*changes.updated, replace(NEW, id=after.instances[-1].id))
    assert (after.group_name, after.is_multi_primary, after.has_routers) == ("new", True, False)
    assert listed(dba) == [("b", "moved:3307"), ("d", NEW.address), ("rebuilt", "db1:3306")]
    assert instances(dba)[0] == before[0] | {"mysql_server_uuid": "rebuilt"}
    assert "-" not in dba.scalar("SELECT GTID_SUBTRACT(@@GLOBAL.gtid_executed, %s)", (executed,)).partition(":")[2]


def test_a_member_is_hidden_and_shown_again_beside_other_tags(standing: MySQLMember, dba: Connection) -> None:
    create_metadata(dba, "g", {"a": "db1:3306"})
    dba.execute("""UPDATE instances SET attributes = '{"tags": {"rack": "7"}}'""")
    before, (shown,) = instances(dba), read(standing).instances
    for row in (replace(shown, is_hidden=True, is_ours_to_show=True), shown):
        sql.change(standing.admin(), lambda _, row=row: Changes(updated=(row,)))
        assert read(standing).instances == (row,)
    assert instances(dba) == before


def test_read_replicas_and_routers_are_seen(standing: MySQLMember, dba: Connection) -> None:
    create_metadata(dba, "g", {"a": "db1:3306"})
    add_instance(dba, "r", "r1:3306", "read-replica")
    dba.execute("INSERT INTO routers (address, router_name, product_name) VALUES ('app1', '', 'MySQL Router')")
    found = read(standing)
    assert ([row.is_read_replica for row in found.instances], found.has_routers) == ([False, True], True)


@pytest.mark.parametrize(
    ("statement", "kind"),
    [
        ("DO 0", None),
        ("DROP TABLE instances", None),
        ("UPDATE clusters SET cluster_type = 'ar'", Unsupported.REPLICA_SET),
        ("UPDATE clusters SET clusterset_id = 'set'", Unsupported.CLUSTER_SET),
        ("INSERT INTO clusters (cluster_id, cluster_name, cluster_type) VALUES (2, 2, 'gr')", Unsupported.CLUSTER_SET),
        ("ALTER VIEW schema_version AS SELECT 1 AS major, 0 AS minor, 1 AS patch", Unsupported.OTHER_VERSION),
    ],
)
def test_doctor_learns_whose_metadata_they_are(dba: Connection, statement: str, kind: Unsupported | None) -> None:
    assert not mysql_facts(dba, is_admin=True, own_account=True).has_router_metadata
    create_metadata(dba, "g", MEMBERS)
    dba.execute(statement)
    facts = mysql_facts(dba, is_admin=True, own_account=True)
    assert (facts.has_router_metadata, facts.unsupported_metadata) == (True, kind)


@pytest.mark.parametrize(
    ("lock", "code"), [("SELECT * FROM instances FOR SHARE", NO_WAIT), ("LOCK TABLES instances READ", TOO_LONG)]
)
def test_a_change_gives_up_at_a_lock(standing: MySQLMember, dba: Connection, lock: str, code: int) -> None:
    """Waiting for it would keep the server from becoming read-only."""
    create_metadata(dba, "g", MEMBERS)
    with standing.root() as locker:
        locker.execute(f"USE {SCHEMA}")
        locker.execute("START TRANSACTION")
        locker.execute(lock)
        with pytest.raises(MySQLError) as raised:
            sql.change(standing.admin(), lambda _: Changes(added=(NEW,)))
    assert raised.value.code == code
    assert listed(dba) == sorted(MEMBERS.items())


def test_a_controller_that_freezes_in_a_change_holds_nothing_up(standing: MySQLMember, dba: Connection) -> None:
    create_metadata(dba, "g", MEMBERS)

    def frozen(_: Metadata) -> Changes:
        dba.execute("SET GLOBAL super_read_only = ON")
        dba.execute("SET GLOBAL read_only = OFF")
        free = "SELECT COUNT(*) FROM instances FOR UPDATE SKIP LOCKED"
        wait_until(lambda: dba.scalar(free) == len(MEMBERS), what="mysqld ends the transaction")
        return Changes(added=(NEW,))

    with pytest.raises(ConnectionLost):
        sql.change(standing.admin(), frozen)
    assert listed(dba) == sorted(MEMBERS.items())


@pytest.mark.parametrize("partial_revokes", ["OFF", "ON"])
def test_an_earlier_account_is_due_for_the_privileges_only_if_the_schema_exists(
    mysqld_factory: MySQLFactory, partial_revokes: str
) -> None:
    [member] = start_members(mysqld_factory, "db1")
    with member.root() as root:
        root.execute("REVOKE SELECT ON *.* FROM raftctl@localhost")
    with member.root() as root, member.admin() as own:
        root.execute(f"SET GLOBAL partial_revokes = {partial_revokes}")
        assert not awaits_router_privileges(own, root)
        create_metadata(root, "g", MEMBERS)
        assert awaits_router_privileges(own, root)
        with pytest.raises(AccessDenied):
            sql.read(own)

        accounts.create_admin(root, PASSWORD, FOR_GROUP)
        with member.admin() as renewed:
            assert not awaits_router_privileges(renewed, root)
            with pytest.raises(AccessDenied):
                renewed.execute("DELETE FROM t.t")
        sql.change(member.admin(), lambda _: Changes(added=(NEW,)))
        assert len(listed(root)) == len(MEMBERS) + 1
