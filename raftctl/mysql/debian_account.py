"""Keep the account with which Debian's and Ubuntu's packages rotate logs and upgrade MySQL.

Its password is different on every host, and a CLONE replaces it with the donor's."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Final

from raftctl.mysql.accounts import changing_accounts
from raftctl.mysql.connection.client import Connection, connect
from raftctl.mysql.connection.errors import AccessDenied
from raftctl.mysql.option_files import read_options
from raftctl.mysql.replication.clone import last_clone
from raftctl.secret import Secret

FILE: Final = Path("/etc/mysql/debian.cnf")
USER: Final = "debian-sys-maint"


def restore_password(conn: Connection, file: Path = FILE) -> bool:
    """Give the account this host's password again, if a CLONE has replaced it. Return whether it was changed.

    Raises MySQLError."""
    try:
        data = file.read_bytes()
    except OSError:
        return False
    options = read_options("", {"client"}, read={"": data}.get, list_directory=lambda _: ())
    login = {option.name: option.value for option in options}
    if login.get("user") != USER or not login.get("password") or not last_clone(conn):
        return False
    if not conn.scalar("SELECT COUNT(*) FROM mysql.user WHERE user = %s AND host = 'localhost'", (USER,)):
        return False
    password = Secret(login["password"])
    try:
        connect(replace(conn.endpoint, user=USER, password=password, program="")).close()
    except AccessDenied:
        with changing_accounts(conn) as change:
            change.execute("ALTER USER %s@'localhost' IDENTIFIED BY %s", (USER, password))
        return True
    return False
