"""Members of a MySQL group without controllers: real servers with the cluster's accounts."""

from __future__ import annotations

from raftctl.cluster.state import Engine
from raftctl.mysql.accounts import create_admin, keep_accounts, remote_users, replication_user
from raftctl.mysql.group.plugin import GroupAccount, GroupSettings, configure, found, join, read_view
from raftctl.mysql.profile import profile_for
from tests.support.mysql_members import DEADLINE_S, PASSWORD, MySQLMember
from tests.support.mysqld import MySQLFactory
from tests.support.waiting import wait_until

GROUP_NAME = "8a94f357-aab4-11f0-9a3c-02fc00000001"
_AUTHORITIES = "group-ca.pem"  # in each data directory
_PROFILE = profile_for(Engine.GROUP)
_PLUGINS = ";".join(_PROFILE.plugins.values())


def start_servers(make: MySQLFactory, *names: str) -> list[MySQLMember]:
    """Servers that can become a group."""
    members = [
        MySQLMember(name, make(name, plugin_load_add=_PLUGINS, loose_group_replication_start_on_boot="OFF"))
        for name in names
    ]
    authorities = "".join((member.server.datadir / "ca.pem").read_text() for member in members)
    users = remote_users(dict.fromkeys(names, ""))
    for member in members:
        (member.server.datadir / _AUTHORITIES).write_text(authorities)
        with member.root() as root:
            create_admin(root, PASSWORD, _PROFILE.admin_privileges)
            keep_accounts(
                root, dict.fromkeys(users, PASSWORD), privileges=_PROFILE.replication_privileges, timeout=DEADLINE_S
            )
    return members


def group_address(member: MySQLMember) -> str:
    return f"{member.server.address}:{member.server.port}"


def account(member: MySQLMember) -> GroupAccount:
    return GroupAccount(replication_user(member.name), PASSWORD)


def settings(member: MySQLMember, *seeds: MySQLMember) -> GroupSettings:
    return GroupSettings(
        group_name=GROUP_NAME,
        local_address=group_address(member),
        group_seeds=",".join(group_address(seed) for seed in seeds),
        recovery_ssl_ca=_AUTHORITIES,
    )


def found_group(founder: MySQLMember, *others: MySQLMember) -> None:
    """Found a group with an empty table `t.t (id, v)`, and let the `others` join."""
    with founder.admin() as admin:
        configure(admin, settings(founder, founder), timeout=DEADLINE_S)
        found(admin, account(founder), timeout=DEADLINE_S)
    create_table(founder)
    for member in others:
        join_group(member, founder)


def create_table(primary: MySQLMember) -> None:
    with primary.root() as root:
        wait_until(lambda: not root.scalar("SELECT @@GLOBAL.super_read_only"), what="the primary to be writable")
        root.execute("CREATE DATABASE IF NOT EXISTS t")
        root.execute("CREATE TABLE IF NOT EXISTS t.t (id INT PRIMARY KEY AUTO_INCREMENT, v INT)")
        root.execute("CREATE USER IF NOT EXISTS app IDENTIFIED BY %s", (PASSWORD,))
        root.execute("GRANT ALL ON t.* TO app")


def join_group(member: MySQLMember, *seeds: MySQLMember) -> None:
    with member.admin() as admin:
        configure(admin, settings(member, *seeds), timeout=DEADLINE_S)
        join(admin, account(member), timeout=DEADLINE_S)
        wait_until(lambda: read_view(admin).state == "ONLINE", what=f"{member.name} to be online")
