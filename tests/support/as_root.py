"""What a DBA does on the members of a sandbox, with MySQL's own session defaults."""

from __future__ import annotations

import contextlib
import subprocess

import pymysql

UNLOGGED = ("SET sql_log_bin = 0", "SET GLOBAL super_read_only = OFF")
# An account that raftctl cannot repair: a new password leaves the second factor, which fails over the network.
INSTALL_SECOND_FACTOR = "INSTALL PLUGIN auth_socket SONAME 'auth_socket.so'"
WITH_SECOND_FACTOR = "IDENTIFIED BY 'Of-a-test-1' AND IDENTIFIED WITH auth_socket"


def root(stage, member):
    socket = stage.sandbox.directory / member / "run" / "mysqld.sock"
    return pymysql.connect(unix_socket=str(socket), user="root", autocommit=True, read_timeout=240, ssl_disabled=True)


def sql(stage, member, *statements):
    """Run the statements in one session, and return the rows of the last one."""
    with root(stage, member) as conn, conn.cursor() as cursor:
        for statement in statements:
            cursor.execute(statement)
        return cursor.fetchall()


@contextlib.contextmanager
def holding(stage, member, statement):
    """Keep a session open after this statement."""
    with contextlib.closing(root(stage, member)) as conn:
        conn.cursor().execute(statement)
        yield


@contextlib.contextmanager
def firewall(stage, member):
    """Lose all answers from the member's MySQL port."""
    space, port = stage.sandbox.layout.network().namespace(member), str(stage.endpoint(member).port)
    rule = ("ipproto", "tcp", "sport", port, "blackhole")
    subprocess.run(("ip", "-n", space, "rule", "add", *rule), check=True, timeout=10)
    try:
        yield
    finally:
        subprocess.run(("ip", "-n", space, "rule", "del", *rule), check=True, timeout=10)


def roles(stage):
    primary = stage.healthy_primary()
    return primary, [name for name in stage.sandbox.layout.names if name != primary]


def codes(status, member=None):
    return {issue.code for issue in status.issues if member in (None, issue.member)}
