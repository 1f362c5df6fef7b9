"""What the reconciler and the watchers need of the rest of the controller."""

from __future__ import annotations

import ssl
import time
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import Member
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.history import History
from raftctl.controller.coordination.messages import MemberRequest, OperationResult
from raftctl.errors import MySQLError
from raftctl.hosts.services import ServiceManager
from raftctl.mysql.connection.client import Endpoint
from raftctl.raftnode.addresses import AddressBook
from raftctl.raftnode.side_connection import SideRoute
from raftctl.reports.facts import MemberReport
from raftctl.reports.scheduled_events import EventList
from raftctl.reports.table_files import Answer, Question
from raftctl.secret import Secret


async def _no_password(_member: str, _channel: str) -> Secret:
    return Secret("")


async def _no_files(member: str, _question: Question) -> Answer:
    raise MySQLError(f"{member} cannot be asked")


@dataclass(frozen=True, kw_only=True)
class MysqldContext:
    """Access to this member (`me`), its mysqld (`endpoint`) and its controller's `directory`.

    `password(user, uid)` returns a MySQL account's password. `held_by(member)` asks another member for its GTIDs."""

    me: str
    endpoint: Endpoint
    services: ServiceManager
    directory: Path
    log: ClusterLog
    history: History
    members: Callable[[], Mapping[str, Member]]
    password: Callable[[str, str], Secret]
    held_by: Callable[..., Awaitable[GTIDSet]]
    events_of: Callable[[str], Awaitable[EventList | None]]  # asks the primary for its scheduled events
    ask_leader: Callable[[MemberRequest], Awaitable[OperationResult]]
    password_of: Callable[[str, str], Awaitable[Secret]] = _no_password  # asks a member for that of a source's channel
    table_files_of: Callable[[str, Question], Coroutine[None, None, Answer]] = _no_files  # asks the primary
    report_now: Callable[[], None] = lambda: None
    reports: Callable[[], Mapping[str, MemberReport]] = dict  # each member's latest
    hears: Callable[[str], bool] = lambda _: False  # whether that member's reports arrive
    leader: Callable[[], str] = str  # the Raft leader, "" if none is known
    cluster_id: str = ""  # never the same for two clusters
    addresses: AddressBook = field(default_factory=AddressBook)
    is_copy: Callable[[], bool] = lambda: False  # another machine is this member (rule R24)
    tls: Callable[[], ssl.SSLContext] = lambda: ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)  # with the API's certificate
    side_route: Callable[[str], SideRoute | None] = lambda _: None  # to a member, None while it is not connected
    publishes: bool = False  # applications may come by a name that raftctl keeps on the primary
    name_ttl_seconds: float = 0.0  # of that name, if it is a DNS record
    clock: Callable[[], float] = time.monotonic

    def locate(self, address: str) -> tuple[str, int]:
        """Return a member's host and port, if possible without DNS."""
        return self.addresses.locate(address)
