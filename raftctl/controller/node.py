"""One controller without its API: creates all parts, connects them and runs them."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import os
from collections.abc import Callable, Coroutine
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec

from raftctl.cluster.commands import AnyCommand
from raftctl.cluster.names import ADMIN_USER, FENCER_USER
from raftctl.cluster.request_bodies import PlannedRequest, RebuildRequest
from raftctl.cluster.settings.timers import times_of, with_times
from raftctl.cluster.state import ClusterState, Member, Phase
from raftctl.consensus.types import Config, RaftEvent, Role
from raftctl.controller.coordination import messages
from raftctl.controller.coordination.calls import Dispatcher, LeaderRequests, MemberQuestions
from raftctl.controller.coordination.cluster_clock import ClusterClock
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.distant_clocks import DistantClocks
from raftctl.controller.coordination.grace import Grace
from raftctl.controller.coordination.history import History
from raftctl.controller.coordination.hooks import Hooks, RoleHooks, SwitchoverHook
from raftctl.controller.coordination.known_members import KnownMembers, check_guests, introduce
from raftctl.controller.coordination.leader import Leader, result_of
from raftctl.controller.coordination.messages import OperationResult
from raftctl.controller.coordination.outside_fencing import OutsideFence
from raftctl.controller.coordination.reporting import Reporter
from raftctl.controller.credentials import Certificates, SecretsFile
from raftctl.controller.dependencies import NameWatch, OwnDiskWatch
from raftctl.controller.fencing import own_endpoint
from raftctl.controller.log_texts import of_raft_event
from raftctl.controller.mysqld.clone_bandwidth import CloneBandwidth
from raftctl.controller.mysqld.context import MysqldContext
from raftctl.controller.mysqld.reconciler import MysqldReconciler
from raftctl.controller.mysqld_unit import pre_start_protocol
from raftctl.controller.mysqld_unit.pre_start_server import PreStartServer
from raftctl.controller.mysqld_unit.recovery_note import RecoveryNote
from raftctl.controller.process import clock
from raftctl.controller.process.tasks import retried, start_task, until
from raftctl.controller.publisher import Publisher
from raftctl.controller.watchdog.link import WatchdogLink
from raftctl.controller.watchdog.protocol import Renewal, WatchdogFiles
from raftctl.controller.watchers.applications.router_metadata import RouterMetadataWatch
from raftctl.controller.watchers.applications.scheduled_events import ScheduledEventsWatch
from raftctl.controller.watchers.applications.server_objects import ServerObjectsWatch
from raftctl.controller.watchers.data.comparisons import ComparisonWatch
from raftctl.controller.watchers.data.side_servers import SideServerWatch
from raftctl.controller.watchers.data.table_donor import TableDonorWatch
from raftctl.controller.watchers.replication.rehearsals import RehearsalWatch
from raftctl.controller.watchers.replication.server_certificates import CertificateWatch
from raftctl.controller.watchers.sources.history import SourceHistoryWatch
from raftctl.controller.watchers.sources.passwords import SourceWatch
from raftctl.controller.witness_log.keeper import LogKeeper
from raftctl.durable_file import sync_directory
from raftctl.host_port import split_address
from raftctl.hosts.services import local_services
from raftctl.member_files import incarnation, restore_mark
from raftctl.member_files.addresses import load_addresses
from raftctl.member_files.config import ControllerConfig, Secrets
from raftctl.member_files.layout import HostLayout
from raftctl.planner.engines import rules_for
from raftctl.planner.evidence.member_facts import member_facts, recent_failover
from raftctl.planner.local.role_hooks import Standing, standing
from raftctl.planner.primary.lease import Lease
from raftctl.planner.refusal import Reason, Refusal
from raftctl.raftnode.events import NodeEvent, NodeEventKind
from raftctl.raftnode.raft_node import RaftNode
from raftctl.raftnode.side_connection import AcceptedSide
from raftctl.raftnode.transport import Address
from raftctl.reports.clients import ClientSession
from raftctl.reports.facts import MemberFacts, MemberReport, MySQLState, RaftFacts
from raftctl.secret import Secret
from raftctl.waiting import ANSWER_SECONDS

logger = logging.getLogger(__name__)

RETRY_SECONDS: Final = 5.0
CONFIRM_SECONDS: Final = 5.0
LEADER_SECONDS: Final = 5.0  # an election takes a second or two


class Node:
    """One controller. On a host without MySQL, `reconciler` and `watchdog` are None, and it has a `keeper`."""

    def __init__(self, config: ControllerConfig, secrets: Secrets | None) -> None:
        self.config = config
        self.name = config.node
        self._directory = Path(config.directory)
        self.restore = restore_mark.HOLD.load(self._directory)  # first: a restore changes what is read below
        self._current = incarnation.read(self._directory)
        self.superseded = asyncio.Event()  # this process must end; the next one joins a later incarnation
        self.started = False  # the log has been read
        self.elections = 0  # how many elections this process has started
        self._confirmed = False  # a majority confirmed that the applied state is current
        self._leaving = False
        self.mysqld_listeners: list[Callable[[], None]] = []  # called when the report about mysqld has news
        self.lease = Lease(clock.now())
        self._secrets_file = SecretsFile(config.secrets_file, secrets) if secrets is not None else None

        self.log = ClusterLog(config.engine, clock=clock.now, wall=ClusterClock(self.name, lambda: self.members))
        self.certificates = Certificates(self.name, config.api, self.log.wall.now)
        self.known = KnownMembers(self._directory, config.peers, self._current.incarnation, self.log)
        self._addresses = load_addresses(self._directory, with_ipv6=config.listens_on_ipv6)
        self._names = NameWatch(self._directory, self._addresses, lambda: self.members)
        self._own_disk = OwnDiskWatch(self._directory)
        self._distant_clocks = DistantClocks(config.api.ca, self._unconnected, self.log.wall.now)
        self.keeper = self._make_keeper() if config.mysql is None else None
        self.raft = self._make_raft()
        self.log.attach(self.raft)
        self.known.attach(self.raft)
        self.leader = Leader(log=self.log, raft=self.raft, clock=clock.now)
        self.history = History(self.name, self.log)
        self.requests = LeaderRequests(
            me=self.name, raft=self.raft, serve=self._serve, interval=config.raft.heartbeat_interval
        )
        self.questions = MemberQuestions(send=self.raft.send_app, fence=self._fence_lost, facts=self.facts)
        self._reporter = Reporter(
            me=self.name,
            raft=self.raft,
            leader=self.leader,
            known=self.known,
            lease=self.lease,
            report=self.report,
            extended=self._lease_extended,
            missed=self._poke,  # check whether this replica still hears the primary's mysqld
            clock=clock.now,
            wall=self.log.wall,
        )
        self._dispatcher: Dispatcher = Dispatcher(
            me=self.name,
            raft=self.raft,
            known=self.known,
            reporter=self._reporter,
            requests=self.requests,
            questions=self.questions,
            heard=lambda report: self.reconciler.heard(report) if self.reconciler else None,
        )
        hooks = Hooks.of(config)
        self._publisher = self._make_publisher(hooks)
        self.reconciler, self.watchdog = self._make_mysqld_parts()
        self.role_hooks, self._switchover_hook = self._make_hooks(hooks)
        self._outside_fence = OutsideFence(
            me=self.name,
            password=partial(self._password, FENCER_USER) if self._secrets_file is not None else None,
            hooks=hooks,
            leads=lambda: self.leader.is_current,
            connected=lambda: self.raft.status().connected,
            state=lambda: self.log.state,
            current=self._current_state,
            ask=self.questions.fence_lost,
            locate=self._addresses.locate,
            history=self.history,
        )
        self.log.listen(self._outside_fence.state_changed)
        self._timers_serial = 0
        self.log.listen(self._follow_timers)

    def _make_raft(self) -> RaftNode:
        config = self.config
        # Only a founding member takes the voters from its configuration. A joining member learns them from the leader.
        founds = self._current.incarnation == incarnation.FIRST and not config.joins
        founders = config.peers if founds else {}
        return RaftNode(
            config=Config(
                node_id=config.node,
                voters=tuple(sorted(name for name in founders if founders[name].vote)),
                learners=tuple(sorted(name for name in founders if not founders[name].vote)),
                election_timeout=config.raft.election_timeout,
                heartbeat_interval=config.raft.heartbeat_interval,
                max_entries_per_append=config.raft.log_batch_size,
            ),
            cluster_id=config.cluster_id,
            incarnation=self._current.incarnation,
            branch=self._current.branch,
            tls=self.certificates.contexts.peers,
            directory=incarnation.log_directory(self._directory, self._current.incarnation),
            listen=Address(*split_address(config.raft.listen)),
            peers=self.known.addresses,
            addresses=self._addresses,
            uids=self.known.uids | {config.node: config.member.uid},
            apply=self.log.apply,
            take_snapshot=self.log.take_snapshot,
            load_snapshot=self.log.load_snapshot,
            on_event=self._raft_event,
            on_app_message=lambda peer, body: self._dispatcher.received(peer, body),  # noqa: PLW0108 (it is made later)
            on_role_change=self._role_changed,
            on_superseded=self._superseded,
            on_side=self._accepted_side,
            clock=clock.now,
        )

    def _accepted_side(self, side: AcceptedSide) -> None:
        if self.keeper is not None:
            self.keeper.accepted(side)
        else:
            assert self.reconciler is not None
            self.reconciler.watcher(ComparisonWatch).accepted(side)

    def _make_keeper(self) -> LogKeeper:
        return LogKeeper(
            me=self.name,
            directory=self._directory,
            log=self.log,
            confirmed=lambda: self._confirmed,
            report_now=lambda: self._reporter.report_now(),  # noqa: PLW0108 (it is made later)
            clock=clock.now,
        )

    def _make_publisher(self, hooks: Hooks) -> Publisher:
        publisher = Publisher(
            path=HostLayout(str(self._directory.parent)).publish,
            hooks=hooks,
            cluster_id=self.config.cluster_id,
            addresses=self._addresses,
            state=lambda: self.log.state,
            is_open=lambda: self._confirmed and self._takes_clients(),
            has_stepped_down=self._has_stepped_down,
            reports=self.leader.book.all_latest,
        )
        self.log.listen(lambda _before, _after: publisher.look())
        self.mysqld_listeners.append(publisher.look)
        return publisher

    def _make_hooks(self, hooks: Hooks) -> tuple[RoleHooks, SwitchoverHook]:
        role_hooks = RoleHooks(
            hooks=hooks,
            history=self.history,
            directory=self._directory,
            cluster_id=self.config.cluster_id,
            state=lambda: self.log.state,
            is_current=lambda: self._confirmed,
            standing=self._standing,
            now_ms=self.log.now_ms,
        )
        self.log.listen(role_hooks.state_changed)
        switchover_hook = SwitchoverHook(
            hooks=hooks,
            leader=self.leader,
            state=lambda: self.log.state,
            leader_name=lambda: self.raft.status().leader,
            ask=self.questions.before_switchover,
            then=Grace(leader=self.leader, state=lambda: self.state, transactions_of=self._transactions_of).carry_out,
            earlier_hooks=role_hooks.finished,
        )
        self.questions.switchover = switchover_hook.serve
        return role_hooks, switchover_hook

    def _make_mysqld_parts(self) -> tuple[MysqldReconciler | None, WatchdogLink | None]:
        mysql, services = self.config.mysql, self.config.services
        if mysql is None:
            return None, None
        password = partial(self._password, ADMIN_USER)
        context = MysqldContext(
            me=self.name,
            endpoint=own_endpoint(
                password, socket=mysql.socket, port=mysql.port, directory=self._directory, unit=services.mysqld_unit
            ),
            services=local_services(socket_path=services.socket, mysqld_unit=services.mysqld_unit),
            directory=self._directory,
            log=self.log,
            history=self.history,
            members=lambda: self.members,
            password=self._password,
            held_by=self.questions.held_by,
            events_of=self.questions.events_of,
            password_of=self.questions.password_of,
            table_files_of=self.questions.table_files_of,
            ask_leader=self.requests.ask,
            report_now=self._mysqld_changed,
            reports=self.leader.book.all_latest,
            hears=lambda member: not self.leader.unheard((member,)),
            leader=lambda: self.raft.status().leader,
            cluster_id=self.config.cluster_id,
            addresses=self._addresses,
            is_copy=lambda: self.raft.is_copy,
            tls=lambda: self.certificates.contexts.api,
            side_route=self.raft.side_route,
            publishes=bool(self._publisher.settings),
            name_ttl_seconds=dns.ttl if (dns := self._publisher.settings.dns) else 0.0,
            clock=clock.now,
        )
        reconciler = MysqldReconciler(context, lease=self.lease, returns=self._current.incarnation > incarnation.FIRST)
        self.questions.events = reconciler.watcher(ScheduledEventsWatch).answer
        self.questions.transactions = reconciler.drain.open_transactions
        self.questions.password = reconciler.watcher(SourceWatch).password_for
        self.questions.files = reconciler.watcher(TableDonorWatch).answer
        self.questions.holdings = reconciler.holdings
        self.questions.clone_mismatch = reconciler.clone_mismatch
        self._bandwidth = CloneBandwidth(context, lambda: reconciler.last_probe)
        self.log.listen(lambda _before, _after: self._bandwidth.poke())
        self._recovery = RecoveryNote(
            context.services,
            is_down=lambda: reconciler.last_probe.state is MySQLState.DOWN,
            show=partial(setattr, reconciler, "pre_start_note"),
            worked=partial(setattr, reconciler, "start_job"),
        )
        self.mysqld_listeners += [self._bandwidth.poke, self._recovery.poke]
        watchdog = WatchdogLink(
            files=WatchdogFiles(self._directory),
            services=context.services,
            renewal=partial(self._renewal, reconciler),
            history=self.history,
            proven=partial(setattr, reconciler.step, "watchdog_until"),
            clock=clock.now,
        )
        return reconciler, watchdog

    @property
    def state(self) -> ClusterState:
        return self.log.state

    @property
    def members(self) -> dict[str, Member]:
        return self.known.members

    # --- run -------------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Run the controller until it is cancelled.

        Raises the errors of `RaftNode.start`, and CorruptLogError if the Raft log was deleted. Any other error is a
        bug."""
        if self.restore is not None:
            logger.warning("this controller waits until `%s` has finished", self.restore.command)
            await until(lambda: not restore_mark.HOLD.load(self._directory), timeout=math.inf, every=0.2)
            sync_directory(self._directory)  # if the mark came back, a restore would not archive the next writes
            self.superseded.set()
            return
        owner = incarnation.LogOwner(self._current.incarnation, self.config.member.uid)
        incarnation.require_log(self._directory, owner)
        await self.raft.start()  # locks the log
        try:
            if incarnation.read(self._directory) != self._current:  # `force-members` ran before the log was locked
                self.superseded.set()
                return
            incarnation.remember_log(self._directory, owner)
            self.started = True
            async with self._answering_pre_start(), asyncio.TaskGroup() as tasks:
                for what, run in self._tasks().items():
                    tasks.create_task(retried(what, run))
        finally:
            await self.raft.stop()
            if self._leaving and self.reconciler is not None:
                await self.reconciler.leave()

    def _answering_pre_start(self) -> contextlib.AbstractAsyncContextManager[None]:
        reconciler = self.reconciler
        if reconciler is None:
            return contextlib.nullcontext()
        server = PreStartServer(
            me=self.name,
            current=self._state_for_start,
            view=self.leader.view,
            held_by=self.questions.held_by,
            history=self.history,
            note=self._recovery.waits,
            starts=reconciler.mysqld_starts,
        )
        return server.listening(self._directory / pre_start_protocol.SOCKET)

    def _tasks(self) -> dict[str, Callable[[], Coroutine[Any, Any, None]]]:
        tasks: dict[str, Callable[[], Coroutine[Any, Any, None]]] = {
            "reporting": self._reporter.run,
            "writing history": partial(self.history.write, self.requests.ask),
            "leading": self.leader.run,
            "running hooks": self.role_hooks.run,
            "publishing the primary": self._publisher.run,
            "confirming the state": self._confirm,
            "checking introduced hosts": partial(check_guests, self.known, self.raft),
        }
        tasks |= {part.what: part.run for part in (self._names, self._own_disk, self._distant_clocks)}
        if self.config.joins:
            tasks["introducing this host"] = partial(
                introduce, self.name, self.known, self.raft, lambda: self.certificates.contexts.peers.client
            )
        if self._secrets_file is not None and self.reconciler is not None:
            tasks[SecretsFile.what] = partial(self._secrets_file.watch, self.reconciler.passwords_changed)
        if self.reconciler is not None:
            tasks["watching mysqld"] = self.reconciler.run
            tasks["watching the lease"] = self.reconciler.watch_lease
            tasks |= {watcher.what: watcher.run for watcher in self.reconciler.watchers.values()}
            tasks |= {part.what: part.run for part in (self._bandwidth, self._recovery)}
        if self.keeper is not None:
            tasks[self.keeper.what] = self.keeper.run
        if self.watchdog is not None:
            tasks["watching the watchdog"] = self.watchdog.run
        return tasks

    async def _current_state(self, timeout: float) -> ClusterState:
        """Return the state after a majority confirmed that it is current. Raises TimeoutError."""
        await self.raft.read_index(timeout)
        return self.log.state

    async def _state_for_start(self, timeout: float) -> ClusterState:
        """Return the state that decides whether mysqld may start. Raises TimeoutError.

        In a MySQL group, mysqld may always start, so no majority needs to confirm the state."""
        if not rules_for(self.log.state.engine).checks_start:
            return self.log.state
        return await self._current_state(timeout)

    async def _confirm(self) -> None:
        """Wait until a majority confirms that the applied state is current (rule R3)."""
        index = None
        while index is None:
            with contextlib.suppress(TimeoutError):
                index = await self.raft.read_index(timeout=CONFIRM_SECONDS)
        logger.info("this controller has caught up with the leader (Raft log index %d)", index)
        self._confirmed = True
        self.known.log_confirmed()
        if self.keeper is not None:
            self.keeper.poke()
        if self.reconciler is not None:
            self.reconciler.step.confirmed = True
            self.reconciler.poke()

    # --- Raft ------------------------------------------------------------------------------------------

    def _raft_event(self, event: RaftEvent | NodeEvent) -> None:
        logger.info("raft: %s", of_raft_event(event))
        if event.kind == NodeEventKind.PEER_CONNECTED:
            self._distant_clocks.connected(event.detail["peer"])
        if event.kind == NodeEventKind.PEER_DISCONNECTED:
            peer = event.detail["peer"]
            self.questions.lost(peer)
            if peer == self.log.state.primary:
                self._poke()  # check whether this replica still receives from that host

    def _role_changed(self, role: Role, term: int, leader: str) -> None:
        self.elections += role is Role.CANDIDATE
        logger.info("raft: %s in term %d, leader %s", role.value, term, leader or "unknown")
        self.leader.lead(role is Role.LEADER)
        self._reporter.report_now()

    def _follow_timers(self, before: ClusterState, after: ClusterState) -> None:
        """Give Raft, the lease and the watchdog the log's timers. Those of the configuration serve until then."""
        self.raft.retime(*times_of(after.settings))
        if self.log.timers.serial == self._timers_serial:
            return
        self._timers_serial = self.log.timers.serial
        if times_of(after.settings) != times_of(before.settings):
            self.raft.snapshot_soon()
        if after.settings.election_timeout < before.settings.election_timeout:
            self.lease.shorten(clock.now(), ttl=after.settings.lease_ttl)
            self.leader.book.listen_anew(clock.now())
        if self.watchdog is not None:
            self.watchdog.renew()
        self._reporter.report_now()

    def _superseded(self, later: int, branch: str) -> None:
        """Fence mysqld and switch to an empty Raft log.

        Called when `raftctl force-members` has excluded this member (rule R10)."""
        now = self._current.incarnation
        logger.warning(
            "`force-members` excluded this host; the cluster's incarnation changed from %d to %d", now, later
        )
        start_task(self._join_with_empty_log(later, branch))

    async def _join_with_empty_log(self, later: int, branch: str) -> None:
        if self.reconciler is not None:
            self.reconciler.step.confirmed = False  # the old log must not enable writes again
            await self.reconciler.fence_now(f"`force-members` (run #{later}) excluded this host from the cluster")
        while True:
            try:
                await asyncio.to_thread(incarnation.join_with_empty_log, self._directory, later, branch)
                break
            except OSError as error:
                logger.error("cannot create a new Raft log in %s: %s", self._directory, error.strerror)
                await asyncio.sleep(RETRY_SECONDS)
        self.superseded.set()

    # --- requests --------------------------------------------------------------------------------------

    async def find_leader(self, timeout: float = LEADER_SECONDS) -> str:
        """Wait for a leader and return its name, "" if there is none within `timeout` seconds."""
        await until(lambda: self.raft.status().leader, timeout=timeout, every=self.config.raft.heartbeat_interval)
        return self.raft.status().leader

    async def carry_out(
        self, request: PlannedRequest, *, dry_run: bool, is_wanted: Callable[[], bool] = lambda: True
    ) -> OperationResult:
        """Carry out an operator's request as the leader. Never raises, even if the leadership is lost."""
        if isinstance(request, RebuildRequest) and not dry_run and (refusal := await self._refuse_clone(request)):
            return messages.refused([refusal])
        return await result_of(self._switchover_hook.carry_out(request, dry_run=dry_run, is_wanted=is_wanted))

    async def _refuse_clone(self, request: RebuildRequest) -> Refusal | None:
        """Let the member's MySQL check its rebuild while it still replicates (rule R23).

        A silent controller is no reason to refuse: the member checks again before it erases anything."""
        name, primary, why = request.name, self.state.primary, ""
        if request.cancel or name == primary or name not in self.state.members:
            return None
        if name != self.name:
            why = await self.questions.clone_mismatch_of(name)
        elif self.reconciler is not None:
            with contextlib.suppress(TimeoutError):
                why = await asyncio.wait_for(self.reconciler.clone_mismatch(), ANSWER_SECONDS)
        hint = "remove that cause, and try again; `raftctl doctor` lists the differences between the two servers"
        return (
            Refusal(Reason.CANNOT_CLONE, f"MySQL cannot copy {primary} to {name}: {why}", name, hint) if why else None
        )

    async def commit(self, command: AnyCommand) -> OperationResult:
        """Commit `command` as the leader. A failure is returned in the result, not raised."""
        return await result_of(self.leader.commit(command))

    async def _serve(self, member: str, request: messages.MemberRequest) -> OperationResult:
        return await result_of(self.leader.serve(member, request))

    async def _transactions_of(self, primary: str) -> list[ClientSession] | None:
        if primary == self.name and self.reconciler is not None:
            return await self.reconciler.drain.open_transactions()
        return await self.questions.transactions_of(primary)

    def _standing(self) -> Standing:
        if (mysqld := self.reconciler) is None:
            return Standing.CLOSED
        return standing(
            self.log.state,
            self.report(),
            confirmed=self._confirmed,
            is_open_primary=mysqld.is_open_primary,
            may_be_writable=mysqld.may_be_writable,
        )

    def _takes_clients(self) -> bool:
        return self.state.primary == self.name and self.reconciler is not None and self.reconciler.takes_clients

    def _has_stepped_down(self) -> bool:
        """A mysqld that has just been made writable is still reported as read-only, until the next probe."""
        is_replaced = self._confirmed and self.state.primary != self.name
        return is_replaced or (not self._takes_clients() and self._standing() is Standing.CLOSED)

    async def _fence_lost(self, epoch: int) -> tuple[str, bool]:
        return await self._outside_fence.serve(epoch)

    # --- this host -------------------------------------------------------------------------------------

    def report(self, seq: int = 0) -> MemberReport:
        if self.reconciler is not None:
            return msgspec.structs.replace(self.reconciler.report(seq=seq), timers=self._timers_serial)
        assert self.keeper is not None
        return MemberReport(
            member=self.name,
            seq=seq,
            version=self.state.version,
            epoch=self.state.epoch,
            fenced_epoch=self.keeper.fenced_epoch,
            timers=self._timers_serial,
            witness_log=self.keeper.report,
        )

    def facts(self) -> MemberFacts:
        """Return what this controller knows about itself and the cluster (`GET /v1/member`)."""
        status = self.raft.status()
        contact_age, wanted = status.quorum_contact_age, self.log.timers.wanted
        raft = RaftFacts(
            state=status.role.value,
            term=status.term,
            leader=status.leader,
            commit_index=status.commit_index,
            applied_index=status.applied_index,
            log_index=status.last_index,
            voters=status.voters,
            learners=status.learners,
        )
        memory = self.reconciler.memory if self.reconciler else None
        known = member_facts(self.state, raft, self.report(), self.leader.book, memory, clock.now())
        facts = msgspec.structs.replace(
            known,
            state=msgspec.structs.replace(known.state, settings=with_times(known.state.settings, *wanted)),
            connected=status.connected,
            quorum_contact_seconds=contact_age if contact_age is not None and math.isfinite(contact_age) else None,
            secrets=self._secrets_file.in_use if self._secrets_file is not None else "",
            watchdog_secrets=self.watchdog.secrets if self.watchdog is not None else "",
            certificate=self.certificates.facts,
            password_in_use=self.reconciler is None or self.reconciler.password_in_use,
            held_back=tuple(refusal.text for refusal in self.leader.refusals),
            outlook=self.leader.fault_tolerance(),
            refused=self.leader.refused_commands(),
            recent_failover=recent_failover(self.state, self.log.now_ms()),
            source_errors=self.reconciler.watcher(SourceHistoryWatch).errors if self.reconciler else {},
            clocks=self.log.wall.facts(),
            far_clocks=self._distant_clocks.far_off,
            kept=self.reconciler.kept if self.reconciler else (),
            side_servers=self.reconciler.watcher(SideServerWatch).running if self.reconciler else (),
            still_seconds=self.reconciler.still_seconds if self.reconciler else None,
            copies=self.raft.copies,
            router_metadata=self.reconciler.watcher(RouterMetadataWatch).trouble if self.reconciler else None,
            own_disk=self._own_disk.trouble,
            name_troubles=self._names.troubles,
            hooks=self.role_hooks.facts(),
            published=self._publisher.facts(),
            rehearsed=self.reconciler.watcher(RehearsalWatch).passed() if self.reconciler else {},
            objects=self.reconciler.watcher(ServerObjectsWatch).objects if self.reconciler else None,
            mysqld_days_left=self.reconciler.watcher(CertificateWatch).days_left if self.reconciler else None,
        )
        return facts.with_advised()

    def _unconnected(self) -> list[Member]:
        present = {self.name, *self.raft.status().connected}
        return [member for name, member in self.members.items() if name not in present]

    def _password(self, user: str, uid: str = "") -> Secret:
        assert self._secrets_file is not None, "a witness does not log in to MySQL"
        return self._secrets_file.secrets.password(user, uid)

    def _mysqld_changed(self) -> None:
        self._reporter.report_now()
        self.role_hooks.look()
        for listener in self.mysqld_listeners:
            listener()

    def _lease_extended(self, is_new: bool) -> None:
        if is_new and self.watchdog is not None and self.reconciler is not None:
            self.watchdog.renew()  # before mysqld can be opened with this lease
            self.reconciler.leased()

    def _poke(self) -> None:
        if self.reconciler is not None:
            self.reconciler.poke()

    def _renewal(self, reconciler: MysqldReconciler) -> Renewal:
        """Return the next message for the watchdog: how long mysqld may stay writable."""
        state, now = self.log.state, clock.now()
        ttl = state.settings.lease_ttl
        is_limited = state.primary == self.name or reconciler.may_be_writable
        left = max(self.lease.left(now), reconciler.step.own_failsafe_seconds(state, now))
        is_leased = rules_for(state.engine).needs_lease and (
            state.phase is not Phase.UNINITIALIZED or reconciler.returns
        )
        return Renewal(
            pid=os.getpid(),
            sent=now,
            seconds=left if is_limited else ttl,
            ttl=ttl if is_leased else 0.0,
            writable=reconciler.step.may_be_or_become_writable(state, now),
            leaving=self._leaving,
        )

    def leave(self, *, comes_back: bool = True) -> None:
        """Tell the watchdog not to restart this controller, and the leader if it can expect it back. Fencing stays."""
        self._leaving = True
        if self.started and comes_back:
            self._reporter.take_leave()
        if self.watchdog is not None:
            self.watchdog.renew()
