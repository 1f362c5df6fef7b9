"""MySQL without raftctl, for comparison: Group Replication, plain semi-sync, and failover by a script of bare SQL.

The servers have the same sizes and the same network as raftctl's, but no controllers. All but `Plain` also have
raftctl's option file."""

from __future__ import annotations

import abc
import contextlib
import select
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import ClassVar, Final

from raftctl.mysql.connection.client import Endpoint, unverified_tls
from raftctl.mysql.server_config import SEMI_SYNC_TIMEOUT_MS
from raftctl.sandbox.cluster import AnySandbox
from raftctl.sandbox.layout import Shape
from raftctl.secret import Secret
from tests.bench.sandboxes import as_root, data_members, place, planned

DATABASE: Final = "app"
USER: Final = "app"
PASSWORD: Final = "only-for-the-benchmark"
GROUP: Final = "7d1bfbc2-6a4b-4d39-9d5c-0d0f5ac1a001"
_ACCOUNT = f"'{USER}'@'%' IDENTIFIED BY '{PASSWORD}'"


class Unmanaged(abc.ABC):
    """Some servers. `admin` are root's connections, opened before anything happens.

    `options`: what mysqld gets instead of raftctl's option file."""

    options: ClassVar[dict[str, str] | None] = None

    def __init__(self, sandbox: AnySandbox) -> None:
        self.sandbox = sandbox
        self.names = data_members(sandbox)
        self.primary = self.names[0]
        self.admin = {name: as_root(place(sandbox, name).socket) for name in self.names}
        for step in (self._prepare, self.configure):
            for name in self.names:
                step(name)

    def _prepare(self, name: str) -> None:
        run = self.admin[name].execute
        run("SET GLOBAL read_only = OFF")  # turns super_read_only off as well
        run("SET SESSION sql_log_bin = 0")
        run(f"CREATE DATABASE {DATABASE}")
        run(f"CREATE USER {_ACCOUNT}")
        run(f"GRANT ALL ON {DATABASE}.* TO '{USER}'@'%'")
        run(f"GRANT REPLICATION SLAVE, BACKUP_ADMIN, CONNECTION_ADMIN, GROUP_REPLICATION_STREAM ON *.* TO '{USER}'@'%'")
        run("REVOKE CONNECTION_ADMIN ON *.* FROM %s@'%%'", (USER,))  # it would let the client write to replicas
        run("SET SESSION sql_log_bin = 1")

    def address(self, name: str) -> tuple[str, int]:
        member = self.sandbox.layout.member(name)
        return member.address, member.mysql_port

    def endpoint(self, name: str) -> Endpoint:
        host, port = self.address(name)
        return Endpoint(user=USER, password=Secret(PASSWORD), host=host, port=port, tls=unverified_tls())

    @abc.abstractmethod
    def configure(self, name: str) -> None:
        """Make one server a member."""

    @abc.abstractmethod
    def switch_over(self, target: str) -> None:
        """Make `target` the primary."""


class GroupAlone(Unmanaged):
    """MySQL Group Replication with its default settings, on the communication stack that raftctl uses."""

    settings: ClassVar[dict[str, int | str]] = {}

    def configure(self, name: str) -> None:
        run = self.admin[name].execute
        seeds = ",".join("{}:{}".format(*self.address(other)) for other in self.names)
        wanted = {
            "group_name": GROUP,
            "communication_stack": "MYSQL",
            "local_address": "{}:{}".format(*self.address(name)),
            "group_seeds": seeds,
            "recovery_get_public_key": "ON",
            **self.settings,
        }
        for setting, value in wanted.items():
            run(f"SET GLOBAL group_replication_{setting} = %s", (value,))
        if name == self.primary:
            run("SET GLOBAL group_replication_bootstrap_group = ON")
            run("START GROUP_REPLICATION USER = %s, PASSWORD = %s", (USER, Secret(PASSWORD)))
            run("SET GLOBAL group_replication_bootstrap_group = OFF")
            return
        run("START GROUP_REPLICATION USER = %s, PASSWORD = %s", (USER, Secret(PASSWORD)))
        while self.admin[self.primary].scalar(_ONLINE) != self.names.index(name) + 1:
            time.sleep(0.1)

    def switch_over(self, target: str) -> None:
        uuid = self.admin[target].scalar("SELECT @@server_uuid")
        self.admin[target].execute("SELECT group_replication_set_as_primary(%s)", (uuid,))
        self.primary = target


_ONLINE = "SELECT COUNT(*) FROM performance_schema.replication_group_members WHERE MEMBER_STATE = 'ONLINE'"


class GroupTuned(GroupAlone):
    """Group Replication that gives up on a silent member as early as it can."""

    settings: ClassVar[dict[str, int | str]] = {"member_expel_timeout": 0}


class Script(Unmanaged):
    """Semi-sync, and a script that sends only the statements that a change of primary needs.

    A commit waits for as many acknowledgements as raftctl would require: a majority has it, or else another zone.

    This is the lower limit: it has no quorum, proves nothing, and knows at once what has failed."""

    sync_relay_log: ClassVar[str] = "DEFAULT"
    channel: ClassVar[str] = "SOURCE_AUTO_POSITION = 1, SOURCE_SSL = 1, SOURCE_CONNECT_RETRY = 1,"

    def configure(self, name: str) -> None:
        run = self.admin[name].execute
        run(f"SET GLOBAL sync_relay_log = {self.sync_relay_log}")
        member = self.sandbox.layout.member
        home = member(self.primary).zone
        if not home or member(name).zone != home:
            run("SET GLOBAL rpl_semi_sync_replica_enabled = ON")
        run("SET GLOBAL rpl_semi_sync_source_wait_for_replica_count = %s", (1 if home else len(self.names) // 2,))
        if name == self.primary:
            run("SET GLOBAL rpl_semi_sync_source_enabled = ON")
            return
        run("SET GLOBAL super_read_only = ON")
        self._follow(name, self.primary, self.channel)
        run("START REPLICA")

    def _follow(self, name: str, source: str, more: str = "") -> None:
        host, port = self.address(source)
        self.admin[name].execute(
            f"CHANGE REPLICATION SOURCE TO {more} SOURCE_HOST = %s, SOURCE_PORT = %s, SOURCE_USER = %s,"
            " SOURCE_PASSWORD = %s",
            (host, port, USER, Secret(PASSWORD)),
        )

    def switch_over(self, target: str) -> None:
        """The other replicas follow the target first, while the old primary still writes."""
        old = self.primary
        self._move([name for name in self.names if name not in (old, target)], target)
        self.admin[old].execute("SET GLOBAL super_read_only = ON")
        self._open(target, self.admin[old].scalar("SELECT @@GLOBAL.gtid_executed"))
        self.admin[target].execute("STOP REPLICA")
        self.admin[target].execute("RESET REPLICA ALL")
        self.admin[old].execute("SET GLOBAL rpl_semi_sync_source_enabled = OFF")
        self._follow(old, target, self.channel)
        self.admin[old].execute("START REPLICA")
        self.primary = target

    def _move(self, names: list[str], source: str) -> None:
        with ThreadPoolExecutor(len(names)) as pool:
            list(pool.map(lambda name: self._move_one(name, source), names))

    def _move_one(self, name: str, source: str) -> None:
        run = self.admin[name].execute
        run("STOP REPLICA IO_THREAD")
        self._apply(name)
        self._follow(name, source)
        run("START REPLICA IO_THREAD")
        state = "SELECT SERVICE_STATE FROM performance_schema.replication_connection_status WHERE CHANNEL_NAME = ''"
        while self.admin[name].scalar(state) != "ON":
            time.sleep(0.001)

    def _apply(self, name: str) -> str:
        received = self.admin[name].scalar(
            "SELECT RECEIVED_TRANSACTION_SET FROM performance_schema.replication_connection_status"
            " WHERE CHANNEL_NAME = ''"
        )
        self.admin[name].scalar("SELECT WAIT_FOR_EXECUTED_GTID_SET(%s)", (received,))
        return str(received)

    def _open(self, target: str, executed: str) -> None:
        run = self.admin[target].execute
        self.admin[target].scalar("SELECT WAIT_FOR_EXECUTED_GTID_SET(%s)", (executed,))
        run("SET GLOBAL rpl_semi_sync_source_enabled = ON")
        run("SET GLOBAL read_only = OFF")

    def fail_over_when_it_dies(self) -> threading.Thread:
        """Wait in the background until the primary's mysqld closes its connection, then promote the second member."""
        thread = threading.Thread(target=self._fail_over, daemon=True)
        thread.start()
        return thread

    def _fail_over(self) -> None:
        poll = select.poll()
        poll.register(self.admin[self.primary].fileno(), select.POLLRDHUP)
        poll.poll()
        replicas = [name for name in self.names if name != self.primary]
        with ThreadPoolExecutor(len(replicas)) as pool:
            list(pool.map(lambda name: self.admin[name].execute("STOP REPLICA IO_THREAD"), replicas))
            received = dict(zip(replicas, pool.map(self._apply, replicas), strict=True))
        target = max(replicas, key=lambda name: len(received[name]))
        self._open(target, "")
        self._move([name for name in replicas if name != target], target)


class Plain(Script):
    """Lossless semi-sync at MySQL's defaults: also for the applier's workers and for TLS."""

    options: ClassVar[dict[str, str] | None] = {
        "gtid_mode": "ON",
        "enforce_gtid_consistency": "ON",
        "plugin_load_add": '"semisync_source.so;semisync_replica.so"',
        "rpl_semi_sync_source_timeout": str(SEMI_SYNC_TIMEOUT_MS),  # lossless: it never becomes asynchronous
        "max_connections": "500",  # as in raftctl's sandbox
    }
    channel: ClassVar[str] = "SOURCE_AUTO_POSITION = 1, GET_SOURCE_PUBLIC_KEY = 1, SOURCE_CONNECT_RETRY = 1,"


class EachEvent(Plain):
    """Plain semi-sync whose replicas sync each event before they acknowledge it."""

    sync_relay_log: ClassVar[str] = "1"


@contextlib.contextmanager
def start_unmanaged(kind: type[Unmanaged], *, nodes: int = 3) -> Iterator[Unmanaged]:
    """Start `nodes` servers in network namespaces, and remove them at the end."""
    settings = {"engine": "group"} if issubclass(kind, GroupAlone) else {}
    with planned(Shape(nodes, 0, True, settings, bootstrap=kind.options is None), kind.options) as sandbox:
        sandbox.start_all()
        yield kind(sandbox)
