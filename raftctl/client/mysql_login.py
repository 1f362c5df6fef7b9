"""Log in to a host's mysqld, as the DBA or with raftctl's own account."""

from __future__ import annotations

import contextlib
import os
import re
import socket
from collections.abc import Callable
from functools import partial

from msgspec.structs import replace

from raftctl.cluster.names import ADMIN_USER
from raftctl.errors import HostError, UsageError
from raftctl.hosts.reach import located, mysql_dialer
from raftctl.inventory.model import ADMIN_PASSWORD_VARIABLE, AdminLogin, InventoryHost
from raftctl.inventory.secret_files import read_private
from raftctl.member_files.config import Secrets
from raftctl.mysql.connection.client import Connection, Endpoint, connect
from raftctl.mysql.connection.errors import AccessDenied, LockWaitTimeout, ReadOnly
from raftctl.secret import Secret
from raftctl.text_files import NOT_TEXT, SAVE_AS_UTF8
from raftctl.waiting import ANSWER_SECONDS

CALL_SECONDS = 5.0  # for a statement. While it waits for a lock, applications may wait behind it
COPY_CALL_SECONDS = 600.0  # nobody waits behind a statement on a restored copy
LOCK_ATTEMPTS = 3


def admin_secret(login: AdminLogin) -> Secret:
    """Return the DBA's password from the environment or from the password file.

    Empty if neither is set. Raises UsageError."""
    if (value := os.environ.get(ADMIN_PASSWORD_VARIABLE)) is not None:
        if any("\ud800" <= character <= "\udfff" for character in value):  # how Python keeps other bytes
            raise UsageError(f"{ADMIN_PASSWORD_VARIABLE} is not UTF-8 text", hint="set it in a shell that uses UTF-8")
        return Secret(value)
    if not login.password_file:
        return Secret("")
    what = f"mysql.admin_password_file ({login.password_file})"
    # Empty lines may follow. A space before the line's end can be part of a MySQL password.
    password = re.sub(r"[\r\n]\s*\Z", "", read_private(login.password_file, what))
    if "\0" in password or NOT_TEXT in password:
        raise UsageError(f"{what} is not UTF-8 text", hint=SAVE_AS_UTF8)
    return Secret(password)


def own_endpoint(host: InventoryHost, secrets: Secrets) -> Endpoint:
    """Return how to log in to the host's mysqld with raftctl's own account."""
    return _endpoint(host, ADMIN_USER, secrets.password(ADMIN_USER))


def admin_endpoint(host: InventoryHost, login: AdminLogin, password: Secret) -> Endpoint:
    """Return how to log in with the DBA's account. raftctl uses it to create its own account."""
    return _endpoint(host, login.user, password)


def _endpoint(host: InventoryHost, user: str, password: Secret) -> Endpoint:
    try:
        host = located(host)
        dial = mysql_dialer(host)
    except HostError as error:
        dial = partial(_fail, error)  # callers expect the error at the login
    # A login through SSH starts sudo and Python on the host. Code that opens a second session cannot know that.
    return Endpoint(
        user=user,
        password=password,
        unix_socket=host.mysql_socket,
        unit=host.mysql_service,
        dial=dial,
        login_seconds_min=ANSWER_SECONDS if dial else 0.0,
    )


def _fail(error: HostError, _timeout: float) -> socket.socket:
    raise error


def log_in(endpoint: Endpoint) -> Connection:
    """Connect to a host's mysqld, with a deadline for each call. Raises MySQLError."""
    return connect(endpoint, connect_timeout=ANSWER_SECONDS, timeout=CALL_SECONDS)


def log_in_to_copy(host: InventoryHost | None, path: str, login: AdminLogin) -> Connection:
    """Log in as the DBA at the socket of a restored copy. None is this machine. Raises RaftctlError."""
    dial = mysql_dialer(replace(host, mysql_socket=path)) if host else None
    endpoint = Endpoint(user=login.user, password=admin_secret(login), unix_socket=path, dial=dial)
    try:
        return connect(endpoint, connect_timeout=ANSWER_SECONDS, timeout=COPY_CALL_SECONDS)
    except AccessDenied as error:
        error.hint = f"set {ADMIN_PASSWORD_VARIABLE} to the password that {login.user} had at the restored time"
        raise


def despite_brief_locks[T](endpoint: Endpoint, change: Callable[[Connection], T]) -> T:
    """Log in and make a change that can be repeated. Raises MySQLError.

    On a replica, an account change gives way to the applier after a second, which a busy server can exceed.
    A change also fails if it began while the controller had `super_read_only` off for a change of its own."""
    for _ in range(LOCK_ATTEMPTS - 1):
        with contextlib.suppress(LockWaitTimeout, ReadOnly), log_in(endpoint) as conn:
            return change(conn)
    with log_in(endpoint) as conn:
        return change(conn)
