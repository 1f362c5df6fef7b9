"""The controller's HTTP API. `authority.MAY_CALL` defines who may call which path.

Every change is a POST. Only the leader carries it out; other controllers answer with the leader's name and address.
An invalid request changes nothing."""

from __future__ import annotations

import asyncio
import http
import logging
import time
from collections.abc import Awaitable, Callable, Collection, Mapping
from functools import partial
from typing import Any, Final

import msgspec
from msgspec.structs import asdict

from raftctl.cluster import commands as c
from raftctl.cluster.codec import from_json, to_json
from raftctl.cluster.commands import AnyCommand, ChangeSettings, InitCluster
from raftctl.cluster.events import Event
from raftctl.cluster.request_bodies import (
    AddRequest,
    ComparedRequest,
    ComparisonRequest,
    DrainRequest,
    FailoverRequest,
    GrantRequest,
    PauseRequest,
    PlannedRequest,
    RaiseRequest,
    RebuildRequest,
    RecoveredRequest,
    RejoinRequest,
    RemoveRequest,
    RemoveSourceRequest,
    RestartRequest,
    RevokeRequest,
    SetRequest,
    SetSourceRequest,
    SettingsRequest,
    SourceRecordRequest,
    SwitchoverRequest,
    TrySourceRequest,
    UndrainRequest,
    VariablesRequest,
)
from raftctl.cluster.rules import access
from raftctl.cluster.rules.sources import source_with
from raftctl.cluster.settings.defaults import CHOOSABLE, differing
from raftctl.cluster.settings.timers import asked_for
from raftctl.cluster.settings.zones import by_zone
from raftctl.cluster.state import ClusterState, Member, Settings
from raftctl.controller.api import authority
from raftctl.controller.api.authority import Caller
from raftctl.controller.api.http_server import web
from raftctl.controller.api.role import RoleWatch, duration_in, is_healthy_replica
from raftctl.controller.api.throttle import throttled
from raftctl.controller.coordination import known_members
from raftctl.controller.coordination.known_members import MemberList
from raftctl.controller.coordination.leader import READ_SECONDS, TOLERANCE_SECONDS
from raftctl.controller.coordination.messages import (
    MYSQLD_STOPS,
    NO_QUORUM,
    NOT_LEADER,
    OUTCOME_UNKNOWN,
    TURN_TO_STOP,
    OperationResult,
    no_quorum,
    refused,
)
from raftctl.controller.node import Node
from raftctl.controller.process import clock
from raftctl.controller.process.log_lines import STRANGERS
from raftctl.controller.watchers.replication.rehearsals import RehearsalWatch
from raftctl.controller.watchers.sources.findings import SourceFindingsWatch
from raftctl.controller.watchers.sources.history import SourceHistoryWatch
from raftctl.controller.watchers.sources.passwords import SourceWatch
from raftctl.controller.watchers.variables import VariablesWatch
from raftctl.errors import MySQLError
from raftctl.member_files.config import ControllerConfig
from raftctl.planner.engines import rules_for
from raftctl.planner.evidence.reports import news
from raftctl.planner.evidence.trust import READERS_LAG_SECONDS, Use, distrust
from raftctl.planner.prediction.fault_tolerance import explain_zone, tolerance_of_answers
from raftctl.planner.prediction.forecast import with_forecast
from raftctl.planner.refusal import not_now
from raftctl.reports.facts import FaultTolerance, MemberFacts
from raftctl.reports.sources import SourceRecord
from raftctl.secret import Secret
from raftctl.status.build import build_status
from raftctl.status.evidence import RESTORING, Answer
from raftctl.status.model import ClusterStatus
from raftctl.tls import Subject, authorities, peer_subject
lazy from raftctl.controller.api import metrics

logger = logging.getLogger(__name__)
strangers = logging.getLogger(STRANGERS)

BODY_BYTES_MAX: Final = 1 << 20
BODY_SECONDS: Final = 10.0
STATUS_SECONDS: Final = 1.0

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]

PLANNED: Final[Mapping[str, type[PlannedRequest]]] = {
    "/v1/switchover": SwitchoverRequest,
    "/v1/failover": FailoverRequest,
    "/v1/members/add": AddRequest,
    "/v1/members/remove": RemoveRequest,
    "/v1/members/rebuild": RebuildRequest,
    "/v1/members/rejoin": RejoinRequest,
    "/v1/members/restart": RestartRequest,
    "/v1/members/set": SetRequest,
    "/v1/members/drain": DrainRequest,
    "/v1/members/undrain": UndrainRequest,
    "/v1/raise-version": RaiseRequest,
}


class Api:
    def __init__(self, node: Node) -> None:
        self._node = node
        self._roles = RoleWatch(node)
        self._foreseen: tuple[object, float, FaultTolerance] | None = None
        self._started = clock.now()
        self._exporter: metrics.Exporter | None = None

    def application(self) -> web.Application:
        app = web.Application(
            client_max_size=BODY_BYTES_MAX, middlewares=[_json_errors, self._require_authority, self._require_start]
        )
        app.add_routes(
            [
                *_health_check("/primary", self.primary),
                *_health_check("/replica", self.replica),
                *_health_check("/health", self.health),
                web.get("/role", self._roles.answer),
                web.get("/throttle", self.throttle),
                web.get("/v1/member", self.member),
                web.get("/v1/status", self.status),
                web.get("/v1/history", self.history),
                web.get("/v1/explain", self.explain),
                web.get("/v1/variables", self.variables),
                web.post("/v1/variables", self.variables),
                *(web.post(path, self._plans(kind)) for path, kind in PLANNED.items()),
                web.post("/v1/pause", self._commits(PauseRequest, _pause)),
                web.post("/v1/resume", self._commits(PauseRequest, lambda r: c.ResumeFailover(by=r.by))),
                web.post("/v1/settings", self.settings),
                web.get("/v1/access", self.credentials),
                web.post("/v1/access/grant", self._commits(GrantRequest, _grant)),
                web.post("/v1/access/revoke", self._commits(RevokeRequest, _revoke)),
                web.post("/v1/access/recovered", self._commits(RecoveredRequest, self._recovered)),
                web.post("/v1/comparison", self._commits(ComparisonRequest, lambda r: c.RecordComparison(**asdict(r)))),
                web.post("/v1/sources/try", self.try_source),
                web.post("/v1/sources/record", self.source_record),
                web.post("/v1/sources/compared", self.source_compared),
                web.post("/v1/sources/set", self._commits(SetSourceRequest, lambda r: c.SetSource(**asdict(r)))),
                web.post(
                    "/v1/sources/remove", self._commits(RemoveSourceRequest, lambda r: c.RemoveSource(**asdict(r)))
                ),
                web.post("/v1/commands/init", self.init),
                web.post("/v1/pre-stop", self.pre_stop),
                web.post("/v1/pre-stop/turn", self.turn_to_stop),
                web.post(known_members.PATH, self.introduce),
            ]
        )
        app.on_startup.append(self._roles.start)
        app.on_shutdown.append(self._roles.release)
        if self._node.config.monitoring:
            app.add_routes([web.get("/metrics", self.metrics)])
        return app

    @web.middleware
    async def _require_authority(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        calls, answer = self._caller(request), self._refusal(request)
        if answer is None:
            answer = await handler(request)
        if calls in authority.LAPSED:
            answer.force_close()
        return answer

    def _caller(self, request: web.Request) -> Caller:
        node, who, now_ms = self._node, _subject(request), self._node.log.now_ms()
        credentials = node.state.credentials
        return authority.caller(who, me=node.name, members=node.members, credentials=credentials, now_ms=now_ms)

    def _refusal(self, request: web.Request) -> web.StreamResponse | None:
        """Return the answer if the caller may not make this request now."""
        who, calls = _subject(request), self._caller(request)
        allowed, more = authority.may_call(request.method, request.path), {}
        if request.match_info.http_exception is not None:  # no such route: its handler only answers 404 or 405
            allowed = authority.may_call("GET", request.path) | authority.ADMINISTRATOR_ONLY
        if calls in allowed:
            return None
        if who is None:
            status, reason, text = 401, "no-certificate", "this path needs a client certificate of the cluster"
        elif calls in authority.LAPSED:
            if not self._node.started or not self._node.state.members:  # without a log, it cannot tell
                return self._not_started()
            status, reason, text = 401, access.EXPIRED, f"the credential of {who.holder} has expired"
            if calls is Caller.REVOKED:
                reason, text = access.REVOKED, f"the credential of {who.holder} is revoked, or not known here yet"
            more = {"position": self._position()}
        elif calls is Caller.STRANGER:
            status, reason, text = 401, "not-a-member", f"the certificate belongs to {who.name}, which is not a member"
        else:
            whose = "the administrator" if calls is Caller.ADMINISTRATOR else who.holder or who.name
            status, reason, text = 403, access.NOT_ALLOWED, f"the certificate of {whose} does not allow {request.path}"
        strangers.warning("refused %s %s from %s: %s", request.method, request.path, request.remote, text)
        return _json({"reason": reason, "text": text, **more}, status)

    def _position(self) -> access.Position:
        return self._node.state.incarnation, self._node.raft.status().applied_index

    @web.middleware
    async def _require_start(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Answer 503 until the controller has read its log."""
        return await handler(request) if self._node.started and not self._node.restore else self._not_started()

    def _not_started(self) -> web.Response:
        if restore := self._node.restore:
            return _answer(503, reason=RESTORING, text=f"it waits for the end of `{restore.command}`")
        return _answer(503, reason="starting", text="the controller is starting")

    # --- health ----------------------------------------------------------------------------------------

    async def primary(self, _: web.Request) -> web.Response:
        reconciler = self._node.reconciler
        return _health(
            reconciler is not None and reconciler.is_open_primary, "the writable primary", "not the writable primary"
        )

    async def replica(self, request: web.Request) -> web.Response:
        """Answer 200 if this is a healthy replica. `?lag=5s` sets another limit for its replication lag."""
        lag_max = duration_in(request, "lag")
        if self._node.name in self._node.state.drains:
            return _health(False, "", "drained")
        report = self._node.report()
        found = distrust(report, Use.READS)  # anybody may ask here, so the answer has only its code
        no = "not a healthy replica" + (f": {found.code}" if found else "")
        return _health(is_healthy_replica(report, lag_max), "a healthy replica", no)

    async def throttle(self, request: web.Request) -> web.Response:
        """Answer 200 while all replicas are within `?lag=2s`."""
        _refuse_parameters(request, "lag")  # a misspelt limit must not become the default
        node, lag_max = self._node, duration_in(request, "lag")
        lag_max = READERS_LAG_SECONDS if lag_max is None else lag_max
        why = throttled(node.state, node.leader.view(), lag_max, has_leader=bool(node.raft.status().leader))
        return _health(why is None, f"no replica is more than {lag_max:g} s behind", str(why))

    async def health(self, _: web.Request) -> web.Response:
        status = self._node.raft.status()
        return _health(bool(status.leader), f"{self._node.name}: {status.role.value}", "no leader")

    async def metrics(self, _: web.Request) -> web.Response:
        """The code for metrics takes 2 MB, so the first scrape imports it. Raft must not wait for that."""
        if self._exporter is None:
            await asyncio.to_thread(lambda: metrics)
        self._exporter = self._exporter or metrics.Exporter(self._node, self._status, self._started)
        return web.Response(body=await self._exporter.scrape(), headers={"Content-Type": metrics.CONTENT_TYPE})

    # --- reads -----------------------------------------------------------------------------------------

    async def member(self, _: web.Request) -> web.Response:
        if self._node.reconciler is not None:
            self._node.reconciler.watcher(RehearsalWatch).asked()
        return _json(self._node.facts())

    async def status(self, _: web.Request) -> web.Response:
        return _json(await self._status())

    async def _status(self) -> ClusterStatus:
        """Return the status of the whole cluster, as of now. Asks all other controllers."""
        node = self._node
        members = node.members
        peers = [name for name in members if name != node.name]
        found = await asyncio.gather(*(node.questions.facts_of(name, STATUS_SECONDS) for name in peers))
        answers: dict[str, Answer] = {**dict(zip(peers, found, strict=True)), node.name: node.facts()}
        return build_status(members=members, answers=answers, foresee=self._foresee, cluster=node.config.cluster)

    def _foresee(
        self, state: ClusterState, facts: Mapping[str, MemberFacts], voters: tuple[str, ...]
    ) -> FaultTolerance:
        """Return the fault tolerance. Use the last one again for a moment, unless a member has news."""
        basis = state, voters, {name: news(one.report, state.settings.deaf_seconds) for name, one in facts.items()}
        if self._foreseen is None or self._foreseen[0] != basis or time.monotonic() >= self._foreseen[1]:
            found = tolerance_of_answers(state, facts, voters)
            self._foreseen = basis, time.monotonic() + TOLERANCE_SECONDS, found
        return self._foreseen[2]

    async def history(self, _: web.Request) -> web.Response:
        return _json(self._node.state.history)

    async def credentials(self, _: web.Request) -> web.Response:
        node, listed = self._node, self._node.state.credentials
        judge = partial(
            access.validity, now_ms=node.log.now_ms(), authorities=authorities(node.certificates.contexts.api)
        )
        return _json(access.AccessList(self._position(), listed, {name: judge(one) for name, one in listed.items()}))

    async def variables(self, request: web.Request) -> web.Response:
        """Each member answers for its own mysqld, also a POST."""
        _refuse_parameters(request)
        body = await read_body(request, VariablesRequest) if request.method == "POST" else None
        if self._node.reconciler is None:
            return _answer(409, reason="not-a-data-member", text="a witness has no mysqld")
        watch = self._node.reconciler.watcher(VariablesWatch)
        try:
            return _json(await watch.serve(body) if body else await watch.read())
        except (MySQLError, OSError) as error:
            return _answer(409, reason="mysqld-refuses", text=str(error))

    async def explain(self, request: web.Request) -> web.Response:
        """Predict the loss of `?member=NAME` or `?zone=NAME`; by default the primary. Only the leader answers."""
        node, state = self._node, self._node.state
        if not node.leader.is_current:
            return self._not_leader(node.raft.status().leader)
        view = node.leader.view()
        if (zone := request.query.get("zone")) is not None:
            _refuse_parameters(request, "zone")
            if refusal := not_now(state):
                return _refused(refused([refusal]))
            if zone not in by_zone(state.members.values()):
                return _answer(409, reason="unknown-zone", text=f"no member is in zone {zone!r}")
            of_zone = explain_zone(state, view, zone)
            return _json(with_forecast(state, view, of_zone, of_zone.members))
        member = request.query.get("member") or state.primary
        found = rules_for(state.engine).explain_loss(state, view, member, leader=node.name)
        if isinstance(found, list):
            return _refused(refused(found))
        return _json(with_forecast(state, view, found, (member,)))

    # --- changes ---------------------------------------------------------------------------------------

    def _plans(self, kind: type[PlannedRequest]) -> Handler:
        """Create a handler that lets the leader plan and carry out a request. `?dry_run=1` only plans it."""

        async def handle(request: web.Request) -> web.StreamResponse:
            dry_run = _is_dry_run(request)
            body = await read_body(request, kind)

            def is_wanted() -> bool:
                is_open = request.transport is not None and not request.transport.is_closing()
                return is_open and self._caller(request) not in authority.LAPSED

            return await self._on_leader(
                request, body, partial(self._node.carry_out, dry_run=dry_run, is_wanted=is_wanted)
            )

        return handle

    def _commits(self, kind: type[Any], command: Callable[[Any], AnyCommand]) -> Handler:
        """Create a handler that commits `command(body)` to the Raft log, without the planner."""

        async def handle(request: web.Request) -> web.StreamResponse:
            _refuse_parameters(request)
            body = await read_body(request, kind)
            return await self._on_leader(request, body, lambda signed: self._node.commit(command(signed)))

        return handle

    def _recovered(self, request: RecoveredRequest) -> c.Record:
        return c.Record(kind=Event.RECOVER_ACCESS, member=self._node.name, epoch=self._node.state.epoch, by=request.by)

    async def settings(self, request: web.Request) -> web.StreamResponse:
        _refuse_parameters(request)
        command = await _read_settings(request, self._node.state)
        return await self._on_leader(request, command, self._node.commit)

    async def init(self, request: web.Request) -> web.StreamResponse:
        _refuse_parameters(request)
        command = await read_body(request, InitCluster)
        if wrong := what_is_foreign(command, self._node.config):
            return _answer(409, reason="another-cluster", text=wrong)
        return await self._on_leader(request, command, self._node.commit)

    async def try_source(self, request: web.Request) -> web.Response:
        _refuse_parameters(request)
        body: TrySourceRequest = await read_body(request, TrySourceRequest)
        if self._node.reconciler is None:
            return _answer(409, reason="no-mysqld", text="a witness follows no source")
        return _json(await self._node.reconciler.watcher(SourceWatch).try_source(body.source, Secret(body.password)))

    async def source_record(self, request: web.Request) -> web.Response:
        _refuse_parameters(request)
        body: SourceRecordRequest = await read_body(request, SourceRecordRequest)
        source = source_with(self._node.state, body.channel)
        if (mysqld := self._node.reconciler) is None or source is None:
            return _answer(409, reason="source", text="this member does not know this source")
        found = await mysqld.watcher(SourceHistoryWatch).findings_now(source)
        password = mysqld.watcher(SourceWatch).password(source.channel) or Secret("")
        return _json(SourceRecord(source.login, password.reveal(), found.compared, found.changed))

    async def source_compared(self, request: web.Request) -> web.Response:
        _refuse_parameters(request)
        body: ComparedRequest = await read_body(request, ComparedRequest)
        mysqld = self._node.reconciler
        if mysqld is None or not await mysqld.watcher(SourceFindingsWatch).keep_compared(body.channel, body.compared):
            text = "this member does not know this source, has a later comparison, or cannot have this one stored"
            return _answer(409, reason="source", text=text)
        return _json({})

    async def pre_stop(self, request: web.Request) -> web.Response:
        """Ask the leader to do without this member, because this host's mysqld is about to stop."""
        _refuse_parameters(request)
        return _outcome(await self._node.requests.ask(MYSQLD_STOPS))

    async def turn_to_stop(self, request: web.Request) -> web.Response:
        """Announce that this host's mysqld stops, unless it should wait for another member's return."""
        _refuse_parameters(request)
        return _outcome(await self._node.requests.ask(TURN_TO_STOP))

    async def introduce(self, request: web.Request) -> web.Response:
        """Accept Raft messages from a host that was added while this one was off."""
        node, connection = self._node, request.get_extra_info("ssl_object")
        if (sender := peer_subject(connection)) is None:
            return _answer(401, reason="no-certificate", text="this path needs a client certificate of the cluster")
        me, issued_at = Subject(node.name, node.config.member.uid), known_members.issued_at(connection)
        if not node.raft.status().leader:
            member_list = await read_body(request, MemberList)
            if node.known.introduced(member_list, me=me, sender=sender, issued_at=issued_at):
                return _outcome(OperationResult(applied=True))
        return _answer(401, reason="not-a-member", text=f"{sender.name} is not known to be a member")

    async def _on_leader(
        self, request: web.Request, body: Any, carry_out: Callable[[Any], Awaitable[OperationResult]]
    ) -> web.StreamResponse:
        """Carry `body` out if this controller leads. Every change that a person requests passes here."""
        node, who, is_administrator = self._node, _subject(request), self._caller(request) is Caller.ADMINISTRATOR
        if getattr(body, "accept_data_loss", False) and not is_administrator:
            return _answer(403, reason=access.NOT_ALLOWED, text="only the administrator may accept a loss of data")
        leader = await node.find_leader()
        if leader != node.name:
            return self._not_leader(leader)
        if not is_administrator:
            try:  # the request may have waited, and a new leader may not have applied a revocation yet
                await node.raft.read_index(READ_SECONDS)
                if (refusal := self._refusal(request)) is not None:
                    return refusal
                assert who is not None
                body = authority.signed(body, node.state.credentials[who.holder or ""])
            except TimeoutError:
                return _refused(no_quorum("no majority of the controllers answers"))
            except ValueError as error:
                raise web.HTTPBadRequest(text=str(error)) from None
            logger.info("%s at %s requests %s", body.by, request.remote, request.path_qs)
        return _outcome(await carry_out(body))

    def _not_leader(self, leader: str) -> web.Response:
        """Refuse the request, and answer with the leader's name and address if known.

        Requests are not forwarded, because the leader must check the caller's certificate itself."""
        member = self._node.members.get(leader)
        if member is None or leader == self._node.name:
            return _refused(no_quorum("no leader is known"))
        text = f"{leader} is the leader: ask it at https://{member.api}"
        return _answer(503, reason=NOT_LEADER, text=text, leader=leader, api=member.api)


def _subject(request: web.Request) -> Subject | None:
    """Return who calls. A connection that has ended may no longer have a certificate."""
    return peer_subject(request.get_extra_info("ssl_object"))


def _grant(request: GrantRequest) -> c.GrantAccess:
    return c.GrantAccess(by=request.by, credential=request.credential, replaces=request.replaces)


def _revoke(request: RevokeRequest) -> c.RevokeAccess:
    return c.RevokeAccess(by=request.by, name=request.name)


def _pause(request: PauseRequest) -> c.PauseFailover:
    return c.PauseFailover(by=request.by, reason=request.reason, seconds=request.seconds or 0.0)


@web.middleware
async def _json_errors(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Turn every error into a JSON response, including aiohttp's errors and unexpected ones."""
    try:
        return await handler(request)
    except web.HTTPException as error:
        if error.status < http.HTTPStatus.BAD_REQUEST:
            raise
        answer = _answer(
            error.status, reason=_word(error.status), text=f"{request.method} {request.path}: {error.text}"
        )
        if "Allow" in error.headers:
            answer.headers["Allow"] = error.headers["Allow"]
        return answer
    except Exception:
        logger.exception("%s %s failed", request.method, request.path)
        return _answer(500, reason=_word(500), text="internal error: see the controller's log")


def _word(status: int) -> str:
    """Return the name of an HTTP status, such as `bad-request` for 400."""
    if status == http.HTTPStatus.REQUEST_ENTITY_TOO_LARGE:
        return "request-entity-too-large"  # its phrase is "Content Too Large"
    return http.HTTPStatus(status).phrase.lower().replace(" ", "-")


def _health_check(path: str, handler: Handler) -> list[web.RouteDef]:
    """Create the routes of a health check. Load balancers use GET, HEAD or OPTIONS and read only the status."""
    return [web.get(path, handler), web.options(path, handler)]


def _json(value: object, status: int = 200) -> web.Response:
    return web.Response(body=to_json(value), status=status, content_type="application/json")


def _answer(status: int, **body: str) -> web.Response:
    return _json(body, status)


def _health(good: bool, yes: str, no: str) -> web.Response:
    return web.Response(text=(yes if good else no) + "\n", status=200 if good else 503)


def _outcome(result: OperationResult) -> web.Response:
    return _json(result) if result.applied or result.plan else _refused(result)


def _refused(result: OperationResult) -> web.Response:
    return _json(result, status={NO_QUORUM: 503, OUTCOME_UNKNOWN: 504}.get(result.reason, 409))


async def read_body(request: web.Request, kind: type[Any]) -> Any:
    """Read the body as `kind`. Raises HTTPBadRequest or HTTPRequestTimeout."""
    try:
        async with asyncio.timeout(BODY_SECONDS):
            body = await request.read()
    except TimeoutError:
        raise web.HTTPRequestTimeout(text=f"the request body did not arrive within {BODY_SECONDS:g} s") from None
    try:
        return from_json(body or b"{}", kind)
    except (msgspec.DecodeError, ValueError) as error:
        raise web.HTTPBadRequest(text=str(error)) from None


class _NamedSettings(msgspec.Struct):
    settings: dict[str, msgspec.Raw]


async def _read_settings(request: web.Request, state: ClusterState) -> ChangeSettings:
    """Read a change of the settings. Raises the same errors as `read_body`.

    A setting that the request leaves out keeps its value."""
    body: SettingsRequest = await read_body(request, SettingsRequest)
    named: Collection[str] = from_json(await request.read(), _NamedSettings).settings
    kept = {name: getattr(asked_for(state), name) for name in Settings.__struct_fields__ if name not in named}
    is_stale = body.replaces != state.settings_number  # `kept` and `chosen` come from the settings that it replaces
    settings = msgspec.structs.replace(body.settings, **kept)
    chosen = differing(asked_for(state), settings) if body.chosen is None else body.chosen
    if not CHOOSABLE.issuperset(chosen):
        raise web.HTTPBadRequest(text=f"chosen can name only {', '.join(sorted(CHOOSABLE))}")
    replaces = -1 if is_stale else body.replaces
    return ChangeSettings(by=body.by, replaces=replaces, settings=settings, chosen=tuple(sorted(set(chosen))))


def _is_dry_run(request: web.Request) -> bool:
    """Whether the request has `?dry_run=1`. Raises HTTPBadRequest for any other value."""
    _refuse_parameters(request, "dry_run")
    given = request.query.getall("dry_run", [])
    if given not in ([], ["1"]):
        raise web.HTTPBadRequest(text="dry_run must be 1, or left out")
    return bool(given)


def _refuse_parameters(request: web.Request, *known: str) -> None:
    """Raise HTTPBadRequest if the request has a parameter that is not in `known`."""
    if unknown := sorted(set(request.query) - set(known)):
        raise web.HTTPBadRequest(text=f"unknown parameter: {', '.join(unknown)}")


def what_is_foreign(command: InitCluster, config: ControllerConfig) -> str:
    """Return how `command` differs from this controller's configuration, "" if it does not.

    The cluster name, members and Raft timeouts must match, because Raft already runs with these values."""
    if command.cluster != config.cluster:
        return f"this controller belongs to the cluster {config.cluster}"
    if {_identity(m) for m in command.members} != {_identity(m) for m in config.peers.values()}:
        return f"the members or their addresses do not match. This controller has: {', '.join(sorted(config.peers))}"
    times = (config.raft.election_timeout, config.raft.heartbeat_interval)
    if (command.settings.election_timeout, command.settings.heartbeat_interval) != times:
        return f"the controllers of {config.cluster} are configured with other Raft timeouts"
    return ""


def _identity(member: Member) -> tuple[object, ...]:
    return member.name, member.role.value, member.raft, member.api, member.mysql or "", member.vote
