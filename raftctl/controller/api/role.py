"""`GET /role`: tell a proxy what this member is, as soon as that changes.

`/primary` and `/replica` answer 503 both for "no" and for "I do not know yet". A proxy must tell these apart, or each
restart of a controller disconnects the applications. `raftctl/haproxy/raftctl.lua` is the client."""

from __future__ import annotations

import asyncio
import enum
from collections import Counter
from typing import Final

import msgspec

from raftctl.cluster.codec import to_json
from raftctl.cluster.state import ClusterState
from raftctl.controller.api.http_server import web
from raftctl.controller.node import Node
from raftctl.durations import parse_duration
from raftctl.listener import PLACES, PLACES_RESERVED, network
from raftctl.planner.engines import rules_for
from raftctl.planner.evidence.trust import READERS_LAG_SECONDS, Use, distrust
from raftctl.reports.facts import MemberReport, MySQLFacts, MySQLState

WAIT_SECONDS_MAX: Final = 30.0
HELD_MAX: Final = PLACES // 2  # the others stay free. Further requests are answered at once
HELD_PER_HOST_MAX: Final = PLACES_RESERVED


class RoleAnswer(enum.StrEnum):
    YES = "yes"
    NO = "no"
    UNKNOWN = "unknown"  # go on as before
    STALLED = "stalled"  # the primary does not answer, or steps down: keep its connections, and let new ones wait


class Role(msgspec.Struct, frozen=True, kw_only=True):
    """The answer.

    `incarnation`, `epoch`: 0 until a majority has confirmed this controller's log.
    `elected`: the member that may accept writes in this epoch, "" if none.
    `tag`: changes with all that a proxy must learn at once.
    `wait`: the seconds after which to ask again, if the tag has not changed."""

    member: str
    primary: RoleAnswer
    replica: RoleAnswer
    incarnation: int
    epoch: int
    elected: str
    tag: str
    wait: float


def is_healthy_replica(report: MemberReport, lag_max: float | None = None) -> bool:
    """Whether the member may get reads. Without `lag_max`, the limit is the one at which `status` warns."""
    mysql, seen = report.mysql, report.observation
    if mysql is None or mysql.state is not MySQLState.REPLICA or seen is None or distrust(report, Use.READS):
        return False
    if lag_max is None:
        lag_max = READERS_LAG_SECONDS + seen.by_hand.delay_seconds
    return seen.apply_lag_seconds is not None and mysql.lag_seconds is not None and mysql.lag_seconds <= lag_max


def primary_verdict(state: ClusterState, me: str, mysql: MySQLFacts, *, is_open: bool, confirmed: bool) -> RoleAnswer:
    """Whether this member is the primary. `is_open`: mysqld accepts writes. `confirmed`: `state` is current."""
    if mysql.state is MySQLState.DOWN:
        return RoleAnswer.NO
    if is_open:
        return RoleAnswer.YES
    if confirmed and state.primary != me:
        return RoleAnswer.NO
    if mysql.state is MySQLState.UNRESPONSIVE:
        return RoleAnswer.STALLED
    if (seen := mysql.observation) is None:
        return RoleAnswer.UNKNOWN
    if not confirmed:
        return RoleAnswer.UNKNOWN if seen.accepts_writes else RoleAnswer.NO
    # A restarted controller has no lease yet. If it gets none, it fences mysqld, and this changes.
    lacks_lease = rules_for(state.engine).describe(state, me, seen) is MySQLState.PRIMARY
    return RoleAnswer.UNKNOWN if lacks_lease else RoleAnswer.NO


def replica_verdict(report: MemberReport, lag_max: float | None, *, confirmed: bool) -> RoleAnswer:
    if is_healthy_replica(report, lag_max):
        return RoleAnswer.YES
    mysqld = report.mysql.state if report.mysql else MySQLState.UNKNOWN
    if mysqld is MySQLState.DOWN or distrust(report, Use.READS):
        return RoleAnswer.NO
    return RoleAnswer.NO if confirmed and mysqld is not MySQLState.UNKNOWN else RoleAnswer.UNKNOWN


class RoleWatch:
    """Holds requests until the role changes."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._held: dict[asyncio.Event, str] = {}  # with the client's address
        self._is_stopping = False

    async def start(self, _: web.Application) -> None:
        self._node.log.listen(lambda _before, _after: self._wake())
        self._node.mysqld_listeners.append(self._wake)

    async def answer(self, request: web.Request) -> web.Response:
        """Answer when the tag differs from `?seen=`, at the latest after `?wait=`. `?lag=` is as for `/replica`."""
        lag_max, wait = duration_in(request, "lag"), min(duration_in(request, "wait") or 0.0, WAIT_SECONDS_MAX)
        seen, host = request.query.get("seen"), network(request.remote or "::")
        if seen is not None and request.remote and (reconciler := self._node.reconciler):
            reconciler.drain.proxy_asks(request.remote, holds=seen == RoleAnswer.STALLED, wait=wait)
        role = self._role(lag_max, wait)
        if role.tag == seen and len(self._held) < HELD_MAX and Counter(self._held.values())[host] < HELD_PER_HOST_MAX:
            changed = asyncio.Event()
            self._held[changed] = host
            try:
                async with asyncio.timeout(wait):
                    while self._role(lag_max, wait).tag == seen and not self._is_stopping:
                        await changed.wait()
                        changed.clear()
            except TimeoutError:
                pass
            finally:
                del self._held[changed]
            role = self._role(lag_max, wait)
        return web.Response(body=to_json(role), content_type="application/json")

    async def release(self, _: web.Application) -> None:
        """Answer all held requests, because the controller stops."""
        self._is_stopping = True
        self._wake()

    def _wake(self) -> None:
        for changed in self._held:
            changed.set()

    def _role(self, lag_max: float | None, wait: float) -> Role:
        node, state, reconciler = self._node, self._node.state, self._node.reconciler
        # The report has nothing about mysqld before the first probe, and on a witness.
        report = node.report()
        mysql = report.mysql or MySQLFacts(MySQLState.UNKNOWN if reconciler else MySQLState.DOWN)
        is_open, confirmed = (reconciler.takes_clients, reconciler.confirmed) if reconciler else (False, True)
        primary = primary_verdict(state, node.name, mysql, is_open=is_open, confirmed=confirmed)
        if reconciler and reconciler.drain.holds and mysql.state is not MySQLState.DOWN:
            primary = RoleAnswer.STALLED
        # Each answer costs a TLS handshake. So in a change of primary, only the two members concerned answer early.
        tag = "down" if mysql.state is MySQLState.DOWN else primary.value
        return Role(
            member=node.name,
            primary=primary,
            replica=RoleAnswer.NO
            if node.name in state.drains or reconciler is None
            else replica_verdict(report, lag_max, confirmed=confirmed),
            incarnation=state.incarnation if confirmed else 0,
            epoch=state.epoch if confirmed else 0,
            elected=state.serving,
            tag=tag,
            wait=wait,
        )


def duration_in(request: web.Request, name: str) -> float | None:
    """Return the seconds in the parameter `name`, None without it. Raises HTTPBadRequest."""
    try:
        return parse_duration(request.query[name]) if name in request.query else None
    except ValueError as error:
        raise web.HTTPBadRequest(text=f"{name}: {error}") from None
