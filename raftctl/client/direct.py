"""Ask a member's mysqld directly if its controller does not answer."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Mapping
from typing import Final

import msgspec

from raftctl.client.mysql_login import own_endpoint
from raftctl.cluster.names import READER_USER
from raftctl.cluster.state import Member, ServerCertificate
from raftctl.errors import HostError, MySQLError, UsageError
from raftctl.host_port import split_address
from raftctl.inventory.model import ClusterInventory
from raftctl.member_files.config import Secrets, load_secrets
from raftctl.mysql.connection.certificates import expect
from raftctl.mysql.connection.client import Endpoint, connect
from raftctl.mysql.connection.errors import OfflineMode, UnknownServer
from raftctl.mysql.observe.probe import observe
from raftctl.mysql.observe.readers import identify
from raftctl.reports.facts import MySQLFacts, MySQLState
from raftctl.reports.observation import MySQLObservation

_OTHER_WAY: Final = "To query MySQL, use --via ssh"


def ask_mysql(
    inventory: ClusterInventory, timeout: float, *, known: Mapping[str, ServerCertificate] | None
) -> Callable[[Member], MySQLFacts | str]:
    """Return a function that queries one member's mysqld and returns any error as text.

    With `known` (each mysqld's TLS certificate), it connects over TCP. With None, it uses mysqld's unix socket, over
    SSH if necessary. Raises UsageError."""
    secrets = load_secrets(inventory.credentials / "secrets.json")

    def ask(member: Member) -> MySQLFacts | str:
        try:
            if known is None:
                endpoint = own_endpoint(inventory.host(member.name), secrets)
                endpoint = dataclasses.replace(endpoint, login_seconds_min=0.0)  # a status keeps its own timeout
            else:
                endpoint = _from_here(member, secrets, known)
            with connect(endpoint, connect_timeout=timeout, timeout=timeout) as connection:
                seen = observe(connection)
                readers = identify(connection, seen.readers, known=()) if known is None else ()  # needs privileges
                seen = msgspec.structs.replace(seen, readers=readers)
        except OfflineMode as error:
            return MySQLFacts(state=MySQLState.FENCED, error=str(error))
        except UnknownServer as error:
            return f"{error}. {_OTHER_WAY}"
        except (MySQLError, HostError, UsageError) as error:
            return str(error)
        return MySQLFacts(state=outside_state(seen), observation=seen)

    return ask


def _from_here(member: Member, secrets: Secrets, known: Mapping[str, ServerCertificate]) -> Endpoint:
    if member.name not in known:
        raise UsageError(
            f"the TLS certificate of {member.name}'s mysqld is not known here, so no password was sent. {_OTHER_WAY}"
        )
    host, port = split_address(member.mysql or "")
    password = secrets.password(READER_USER)
    return Endpoint(host=host, port=port, user=READER_USER, password=password, tls=expect(known[member.name]))


def outside_state(seen: MySQLObservation) -> MySQLState:
    """Classify a mysqld as fenced, primary or replica, without asking any controller."""
    if seen.offline_mode:
        return MySQLState.FENCED
    if seen.writable:
        return MySQLState.PRIMARY
    return MySQLState.REPLICA if seen.channel is not None else MySQLState.UNKNOWN
