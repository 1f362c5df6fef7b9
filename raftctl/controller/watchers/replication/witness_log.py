"""A data member's part in a witness's log (rule R26): its keys, the primary's shipper, and the feed of a recovery.

The modules that encrypt are imported only in a cluster with a witness, because their library takes 10 MB."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections import deque
from functools import partial
from typing import TYPE_CHECKING, Final

import msgspec

from raftctl.backoff import Backoff
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.names import FEED_USER, replication_user
from raftctl.cluster.settings.durability import stand_ins
from raftctl.cluster.state import ClusterState, MemberRole, Phase
from raftctl.controller.process.tasks import in_own_thread, start_task
from raftctl.controller.watchers.base import Session, Watcher
from raftctl.controller.watchers.replication.server_certificates import AuthorityFiles
from raftctl.errors import HostError, MySQLError, RaftctlError
from raftctl.mysql.binlog.events import MalformedEvent
from raftctl.mysql.binlog.search import Position, end_of_log
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.sessions import kill, sessions_of
from raftctl.mysql.observe.probe import observe
from raftctl.planner.local import actions as do
from raftctl.planner.local.witness_log import may_ship
from raftctl.raftnode.side_connection import DialledSide
from raftctl.reports.facts import MySQLState

if TYPE_CHECKING:
    from raftctl.controller.witness_log.feed import Feed
    from raftctl.controller.witness_log.keys import Keys
    from raftctl.controller.witness_log.shipper import Shipper

logger = logging.getLogger(__name__)

WITNESS_SECONDS: Final = 10.0  # for each step of a conversation with the witness
RETRY_SECONDS: Final = 0.05
RETRY_SECONDS_MAX: Final = 1.0
LANDMARKS: Final = 30


class WitnessLogWatch(Watcher):
    what = "preparing for a witness's log"
    pause_seconds = 1.0
    expected = (MySQLError, OSError)
    log_level = logging.DEBUG  # the probe tells why mysqld does not answer

    def set_up(self) -> None:
        self._keys: Keys | None = None
        self._shipper: Shipper | None = None
        self._feed: Feed | None = None
        self._backoff = Backoff(RETRY_SECONDS, RETRY_SECONDS_MAX)
        self._trouble = ""
        # Both log in beforehand: a CREATE USER that waits for an acknowledgement keeps out every new session.
        self._landmarks: deque[tuple[Position, GTIDSet]] = deque(maxlen=LANDMARKS)
        self._looking = Session(self._context, on_connect=lambda _: self._landmarks.clear())
        self._spare = Session(self._context, timeout=WITNESS_SECONDS)
        self._context.log.listen(self._state_changed)

    @property
    def ships(self) -> bool:
        """False only when no acknowledgement can follow from what has been shipped so far."""
        return self._shipper is not None

    @property
    def newest_key(self) -> str:
        return self._keys.newest if self._keys else ""

    @property
    def trouble(self) -> str:
        """Why the feed or the shipper has failed last, "" once it works."""
        return self._feed.trouble if self._feed else self._trouble

    # --- being prepared --------------------------------------------------------------------------------

    async def check(self) -> None:
        state, me = self._context.log.state, self._context.me
        has_witness = any(member.role is MemberRole.WITNESS for member in state.members.values())
        if not (has_witness and state.engine.traits.counts_acks):
            return
        await self._keep_keys(state)
        if state.serving == me and stand_ins(state) and self._mysqld.last_probe.observation is not None:
            await self._in_thread(self._prepare)

    async def _keep_keys(self, state: ClusterState) -> None:
        context = self._context
        if self._keys is None:
            self._keys = await asyncio.to_thread(self._load_keys)
            self._follow()
        reports = [report for name, report in context.reports().items() if name != context.me and context.hears(name)]
        others = [report.log_key for report in reports if report.member in state.data_members]
        self._keys.update(context.password(FEED_USER, ""), others=others)
        if not self._keys.is_saved:
            await asyncio.to_thread(self._keys.save)

    def _load_keys(self) -> Keys:
        """A failover must not wait for these imports."""
        from raftctl.controller.witness_log import keys, shipper  # noqa: F401

        return keys.Keys(self._context.directory, self._context.password(FEED_USER, ""))

    def _prepare(self) -> None:
        """Note where the binary log ends. Without such a landmark, mysqld reads the whole file before it sends."""
        self._spare.open()
        conn = self._looking.open()
        position = end_of_log(conn)
        if not self._landmarks or self._landmarks[-1][0] != position:
            seen = observe(conn)
            self._landmarks.append((position, seen.gtid_executed | seen.gtid_owned))

    def _landmark(self, known: GTIDSet) -> Position | None:
        return next((position for position, before in reversed(self._landmarks.copy()) if before <= known), None)

    # --- the shipper -----------------------------------------------------------------------------------

    def decided(self) -> None:
        self._follow()

    def _state_changed(self, _before: ClusterState, after: ClusterState) -> None:
        if self._feed is not None and after.phase is not Phase.FAILOVER:
            self._feed.close()
            self._feed = None
        if self._keys is None and after.stand_in is not None:
            self.poke()
        self._follow()

    def _follow(self) -> None:
        """Start or stop the shipper. It starts only after a probe in this epoch, which says where a log begins."""
        state, mysqld = self._context.log.state, self._mysqld
        if not (mysqld.confirmed and may_ship(state, self._context.me)):
            self._trouble = ""
            self._backoff.reset()
            if self._shipper is not None:
                self._shipper.stop()
            return
        assert state.stand_in is not None
        is_probed = mysqld.memory.high_water.held.promoted >= (state.incarnation, state.epoch)
        is_ready = is_probed and mysqld.last_probe.state is not MySQLState.DOWN
        if self._shipper is not None and self._shipper.order.log != state.stand_in.log:
            self._shipper.stop()
        elif self._shipper is None and self._keys is not None and is_ready:
            self._start(state, self._keys)

    def _start(self, state: ClusterState, keys: Keys) -> None:
        from raftctl.controller.witness_log.keys import Sealer
        from raftctl.controller.witness_log.shipper import Order, Shipper

        assert state.stand_in is not None
        replicated, seen = self._mysqld.memory.high_water.held.replicated, self._report.observation
        reserved = seen.gtid_reserved if seen else GTIDSet()
        order = Order(state.stand_in.log, state.version, state.required_gtids, replicated, reserved, self._landmark)
        attached = partial(asyncio.get_running_loop().call_soon_threadsafe, self._attached)
        self._shipper = Shipper(order, Sealer(keys), attached=attached)
        start_task(self._ship(self._shipper, state.stand_in.witness))

    async def _ship(self, shipper: Shipper, witness: str) -> None:
        try:
            await in_own_thread(partial(shipper.run, self._spare.take, partial(self._dial, witness)))
        except (RaftctlError, OSError, MalformedEvent, msgspec.DecodeError) as error:
            if not shipper.is_stopped:
                await self._rest_after(f"cannot send the binary log to {witness}: {error}", error)
        finally:
            self._shipper = None
        self._follow()
        self._mysqld.poke()

    async def _rest_after(self, trouble: str, error: Exception) -> None:
        if trouble != self._trouble:
            logger.warning("%s", trouble)
        self._trouble = trouble
        if isinstance(error, MySQLError):  # mysqld may have refused a landmark, as in a file that is purged
            self._landmarks.clear()
        await asyncio.sleep(self._backoff.failed())

    def _dial(self, witness: str) -> DialledSide:
        if (route := self._context.side_route(witness)) is None:
            raise ConnectionRefusedError("its controller is not connected")
        return DialledSide(route, timeout=WITNESS_SECONDS)

    def _attached(self) -> None:
        state, mysql = self._context.log.state, self._report.mysql
        self._trouble = ""
        self._backoff.reset()
        self._mysqld.poke()
        if state.source_acks == 1 and mysql is not None and mysql.commits_wait_seconds and state.acknowledgers:
            start_task(self._in_thread(self._disconnect, state.acknowledgers))

    def _disconnect(self, replicas: tuple[str, ...]) -> None:
        """MySQL notices a new reader's replies only after a second, or when something happens on a replica's socket.

        Commits have been waiting for any one of these replicas, so none of them works."""
        with contextlib.suppress(MySQLError):
            conn = self._looking.open()
            for session in sessions_of(conn, *map(replication_user, replicas)):
                kill(conn, session)

    # --- the feed --------------------------------------------------------------------------------------

    def fetch(self, conn: Connection, action: do.FetchLog, authorities: AuthorityFiles, timeout: float) -> None:
        """Carry the action out, in the executor's thread. Raises MySQLError, HostError and OSError."""
        from raftctl.controller.witness_log.feed import Feed

        if (keys := self._keys) is None:
            raise HostError(f"the keys of the witness's log in {self._context.directory} are not read yet")
        feed = self._feed = self._feed or Feed(directory=self._context.directory, keys=lambda: keys, dial=self._dial)
        tls = self._context.tls()
        feed.point_to(
            conn, action.witness, action.log, tls=tls, authority=authorities.file_for_feed(tls), timeout=timeout
        )
