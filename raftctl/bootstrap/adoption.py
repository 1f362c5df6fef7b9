"""Turn servers into a new cluster without harming them.

The DBA's replication goes on until the controllers take over. The replicas are changed first, one at a time, and the
primary last. No controller acts before the cluster's first log entry, and bootstrap writes that entry only after it has
proven what the controllers need. If a step fails, `undo.put_back` restores the servers."""

from __future__ import annotations

import contextlib
import dataclasses
import time
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Final

from raftctl.advice import Advice, Verbatim
from raftctl.bootstrap import formation, undo, vip_on_host
from raftctl.bootstrap.primary import ExistingGroup, FirstPrimary
from raftctl.bootstrap.seed import (
    announce_empty_errant,
    attach,
    catch_up,
    clear_for_seed,
    prove_login,
    seed,
    trusted_source,
)
from raftctl.bootstrap.server_change import SAFE, ServerChange, connected, switch_plugins_and_logins
from raftctl.bootstrap.set_up import HostPlan, install, remove_old_controller, start, start_units
from raftctl.client import waiting
from raftctl.client.dial import api_of
from raftctl.client.mysql_login import admin_endpoint, own_endpoint
from raftctl.cluster.state import MemberRole, Phase
from raftctl.errors import RaftctlError, RefusedError
from raftctl.hosts.reach import installed
from raftctl.inventory.model import ClusterInventory
from raftctl.member_files.config import Secrets
from raftctl.mysql.accounts import is_own, replication_user
from raftctl.mysql.connection.errors import LockWaitTimeout
from raftctl.mysql.group.plugin import GroupAccount, take_over
from raftctl.mysql.replication import existing_setup
from raftctl.mysql.replication.replica import Source
from raftctl.reports.facts import MemberFacts
from raftctl.runner.steps import Progress, Step
from raftctl.secret import Secret
from raftctl.waiting import poll

_REACH_SECONDS: Final = 20.0  # a running controller reaches its mysqld and its peers within seconds
_REPORT_SECONDS: Final = 1.0
_OPEN_SECONDS: Final = 30.0  # the longest that writes stay stopped before bootstrap gives the servers back


class _NoWritesError(RaftctlError):
    """The controllers have taken over, but writes do not work."""


@dataclasses.dataclass
class Adoption:
    """Sets up the hosts of `plans` and initializes the cluster. `new`: the hosts that belong to no cluster yet.

    `in_use`: the first primary has data, so applications may depend on it. `timeout` is for each wait."""

    cluster: ClusterInventory
    plans: Sequence[HostPlan]
    first: FirstPrimary
    new: Sequence[str]
    in_use: bool
    secrets: Secrets
    admin_password: Secret
    progress: Progress
    by: str
    timeout: float

    def __post_init__(self) -> None:
        self._api = api_of(self.cluster)
        login = partial(admin_endpoint, login=self.cluster.admin, password=self.admin_password)
        self._servers = {
            plan.host.name: ServerChange(plan.server, login(plan.host), self.progress)
            for plan in self.plans
            if plan.server is not None
        }
        for name, gtids in self.first.empty_errant.items():
            self._servers[name].empty_errant = gtids
        self._primary = self._servers[self.first.name]
        self._replicas = [server for server in self._servers.values() if server is not self._primary]
        has_replicas = self.in_use and self.cluster.engine.traits.counts_acks
        self._acknowledging = [one for one in self._replicas if has_replicas and one.host.role is MemberRole.DATA]
        self._may_be_formed = False
        self._had_vip = False  # another tool had left the address on the primary
        self._is_taken = False  # by the controllers of another bootstrap

    def steps(self) -> Iterator[Step]:
        """The notes of an error say what state the servers are in."""
        if self.cluster.settings.vip_address:
            self._had_vip = bool(vip_on_host.survey(self._primary.host, self.cluster.settings, probes=False).present)
        # One undo for all steps: a safe way back is not the reverse of the way here.
        yield Step(self._install, undo=self._put_back)
        yield Step(self._change_replicas)
        yield Step(self._primary.admit_replicas)
        yield Step(self._start_controllers)
        yield Step(self._wait_for_controllers, "waiting for the controllers to elect a leader")
        if self.first.group is not None:
            yield Step(partial(self._take_over_group, self.first.group))
        else:
            yield Step(self._copy_and_catch_up)
            yield Step(self._take_over_replication)
        yield Step(self.require_writes, is_final=True, undo=self._put_back_without_writes)

    def _put_back_without_writes(self, error: BaseException) -> None:
        if isinstance(error, _NoWritesError):
            self._put_back(error)

    def _put_back(self, error: BaseException) -> None:
        if self._is_taken:
            return
        with contextlib.suppress(Exception):  # for example a closed terminal
            self.progress("putting the servers back")
        # The servers may have joined a group, or use raftctl's accounts in it.
        if self._may_be_formed and not self.cluster.engine.traits.uses_channel:
            lines = ["the controllers may have taken over: see `raftctl status`, and run the same command again"]
        else:
            wiped = [plan for plan in self.plans if self._may_be_formed or plan.host.name in self.new]
            lines = self._leave_vip()
            lines += undo.put_back(wiped, self._primary, self._replicas, may_be_formed=self._may_be_formed)
        for line in lines:
            error.add_note(line)

    def _leave_vip(self) -> list[str]:
        """The controller may have given an adopted address a lifetime. Return a line if that stays so."""
        try:
            if self._had_vip and self._may_be_formed:
                vip_on_host.leave_for_good(self._primary.host)
        except RaftctlError as error:
            return [f"not put back: the VIP may be gone; add it on the primary with `ip address add`: {error}"]
        return []

    # --- before the controllers act --------------------------------------------------------------------

    def _install(self) -> None:
        def work(plan: HostPlan) -> None:
            if plan.host.name in self.new:
                remove_old_controller(plan.host, admin_endpoint(plan.host, self.cluster.admin, self.admin_password))
            if server := self._servers.get(plan.host.name):
                server.begin()
                undo.record_settings(server.plan, self._primary.before)
            install(plan, self.cluster, self.secrets, self.admin_password, progress=self.progress)

        waiting.on_all(work, self.plans)

    def _change_replicas(self) -> Iterator[Step]:
        """Change all servers but a primary that is in use. That one gets only what the next steps need."""

        def change(server: ServerChange) -> None:
            server.configure(is_idle=server in idle or self.first.group is not None)
            if server.plan.restart:
                server.restart()

        def change_working(server: ServerChange) -> None:
            self._require_followers()
            change(server)
            if server.plan.restart and server.before.replicates:
                self._catch_up(server)
            self._wait_for_acknowledgements(server)  # the next one may stop only then

        empty = [self._servers[name] for name in self.first.seeds if not self._servers[name].before.has_source]
        idle = empty if self.in_use else list(self._servers.values())
        waiting.on_all(change, idle)
        yield from (Step(partial(change_working, server)) for server in self._replicas if server not in idle)
        primary = self._primary
        # CLONE needs the donor's plugins on the recipient.
        if self.in_use and (primary.plan.restart or (self.first.seeds and primary.plan.replaces_plugins)):
            yield Step(self._change_primary_early)
        elif self.first.seeds:
            yield Step(primary.become_donor)

    def _change_primary_early(self) -> None:
        primary = self._primary
        self._require_followers()
        primary.configure()
        with connected(self._servers.values()) as connections:
            # A shutdown would confirm the commits that wait for an acknowledgement (rule R8).
            primary.close(connections[primary], timeout=self.timeout)
            switch_plugins_and_logins(connections, primary, self._replicas)
        if primary.plan.restart:
            primary.restart()
            for server in self._replicas:  # they would wait for their SOURCE_CONNECT_RETRY
                with server.connect() as conn:
                    existing_setup.pause_receiver(conn)
                    existing_setup.resume_replication(conn, server.before)
        for server in self._replicas:
            self._wait_for_acknowledgements(server)
        self._require_followers()
        primary.reopen()

    def _require_followers(self) -> None:
        """Stop if another tool has failed over meanwhile."""
        if not self.in_use:
            return
        for server in self._replicas:
            if server.before.has_source and (server.is_copy or server.host.name not in self.first.seeds):
                server.require_follower(self._primary, is_certain=True)

    def _wait_for_acknowledgements(self, server: ServerChange) -> None:
        """Wait until a replica that acknowledged the primary's commits does so again."""

        def problem() -> str | None:
            with server.connect() as replica, self._primary.connect() as source:
                state, clients = existing_setup.read_state(replica), existing_setup.read_state(source).semi_sync_clients
            is_back = state.acknowledges and state.receiver == "ON"
            return (
                None
                if is_back and clients >= self._primary.before.semi_sync_clients
                else Advice("see ", Verbatim("SHOW REPLICA STATUS"))
            )

        if (
            server.before.acknowledges
            and server.before.receiver == "ON"
            and (hint := poll(problem, timeout=self.timeout))
        ):
            raise RefusedError(f"{server.host.name} does not acknowledge again", reason="not-replicating", hint=hint)

    def _start_controllers(self) -> None:
        def work(plan: HostPlan) -> None:
            start(plan, progress=self.progress)
            if plan.restart:
                start_units(plan.host, again=True)

        def prepare_to_take_over(server: ServerChange) -> None:
            with contextlib.suppress(LockWaitTimeout):  # its controller will do it
                formation.create_replication_accounts(server.host, self.cluster, self.secrets)

        if self.in_use and self.first.group is None:
            formation.create_replication_accounts(self._primary.host, self.cluster, self.secrets)
            kept = [server for server in self._acknowledging if server.host.name not in self.first.seeds]
            waiting.on_all(prepare_to_take_over, kept)
        for server in self._acknowledging:
            formation.announce_login(server.host, self.first.name, self.secrets)
        for server in self._replicas:
            if server.empty_errant:
                announce_empty_errant(server.host, own_endpoint(server.host, self.secrets), server.empty_errant)
        waiting.on_all(work, self.plans)

    def _wait_for_controllers(self) -> None:
        members = self.cluster.members()
        if formation.wait_for_leader(self._api, members, timeout=self.timeout).state.phase is not Phase.UNINITIALIZED:
            self._is_taken = True
            raise RefusedError("another bootstrap has initialized the cluster", reason="initialized")
        # The leader needs only a majority, so the controller of a slow host may still be starting.
        has_started = partial(waiting.wait_for_member, self._api, timeout=self.timeout, problem=lambda _: "")
        waiting.on_all(has_started, list(members.values()))
        for host in self.cluster.hosts:
            wait = min(self.timeout, _REACH_SECONDS)
            if problem := waiting.wait_for_member(self._api, host.member, timeout=wait, problem=self._unreached):
                hint = f"see `journalctl -u {installed(host).name}` on {host.name}"
                raise RefusedError(
                    f"{host.name}: its controller fails", reason="not-reaching", causes=[problem], hint=hint
                )

    def _unreached(self, facts: MemberFacts) -> str:
        """What a controller cannot reach from inside its unit. It would fence a mysqld that it cannot reach."""
        mysql = facts.report.mysql
        if mysql is not None and (mysql.observation is None or mysql.error):
            return f"it cannot reach mysqld: {mysql.error or 'no answer yet'}"
        if missing := sorted(self.cluster.members().keys() - {facts.node, *facts.connected}):
            return f"it cannot reach the controller of {', '.join(missing)}"
        return ""

    def _copy_and_catch_up(self) -> Iterator[Step]:
        primary, secrets = self._primary.host, self.secrets
        for name in self.first.resets:
            formation.forget_installation(own_endpoint(self.cluster.host(name), secrets), self.first.given_up[name])
        if not self.in_use:
            return
        self.progress(f"checking that the other members can log in to {primary.name}")
        waiting.on_all(lambda server: prove_login(server.host, source=primary, secrets=secrets), self._replicas)
        if self.first.seeds and self._primary.before.is_on("read_only"):
            self._require_followers()
            self._primary.is_switched = True
            formation.accept_writes(own_endpoint(primary, secrets))
        for name in self.first.seeds:  # one by one, because a donor can serve only one CLONE at a time
            yield Step(partial(self._copy, self._servers[name]), f"copying {primary.name}'s data to {name}")
            yield Step(partial(self._attach, self._servers[name]))
        for server in self._replicas:
            if not server.is_copy and not server.before.replicates:
                yield Step(partial(self._attach, server))

    def _copy(self, server: ServerChange) -> None:
        host, donor, limit = server.host, self._primary.host, self.cluster.settings.rebuild_max_bandwidth
        clearance = clear_for_seed(host, donor=donor, secrets=self.secrets, planned=self.first.given_up[host.name])
        server.is_copy = True
        seed(host, clearance, donor=donor, secrets=self.secrets, bandwidth=limit, progress=self.progress)

    def _attach(self, server: ServerChange) -> None:
        if server in self._acknowledging:
            self.progress(f"{server.host.name}: starting to replicate from {self._primary.host.name}")
            server.is_redirected = True
            attach(server.host, source=self._primary.host, secrets=self.secrets, progress=self.progress)

    def _catch_up(self, server: ServerChange) -> None:
        if server.host.role is MemberRole.DATA:
            with self._primary.connect() as source, server.connect() as replica:
                catch_up(server.host.name, replica, source, timeout=self.timeout, progress=self.progress)

    # --- the controllers take over ---------------------------------------------------------------------

    def _take_over_replication(self) -> Iterator[Step]:
        primary = self._primary
        logins: dict[ServerChange, Source] = {}

        def prepare(server: ServerChange) -> None:
            logins[server] = trusted_source(server.host, primary.host, self.secrets)

        waiting.on_all(prepare, self._acknowledging)
        for server in self._acknowledging:  # each applies its relay log while writes are stopped
            self._catch_up(server)
        self._require_followers()
        yield Step(primary.configure)
        waiting.on_all(lambda server: server.step_back(timeout=self.timeout), self._replicas)
        yield Step(partial(self._initialize, logins), f"initializing the cluster with {primary.host.name} as primary")

    def _initialize(self, logins: Mapping[ServerChange, Source]) -> None:
        primary = self._primary

        def while_read_only() -> None:
            switch_plugins_and_logins(connections, primary, self._replicas, logins=logins)
            # A commit that is under way when the wait point changes would wait at neither.
            existing_setup.set_variables(connections[primary], SAFE)
            if not self.cluster.engine.traits.counts_acks:  # the replicas stop acknowledging when they join the group
                existing_setup.set_variables(connections[primary], {existing_setup.SOURCE_SWITCH: "OFF"})
            if self.cluster.engine.traits.needs_all_reports:
                formation.share_first_transaction(connections[primary], [connections[one] for one in self._replicas])
            self._may_be_formed = True
            for server in self._servers.values():
                server.is_redirected = True

        self._require_followers()
        with connected(self._servers.values()) as connections:
            primary.is_switched = True
            formation.initialize(
                self._api,
                self.cluster,
                primary=primary.host.name,
                endpoint=own_endpoint(primary.host, self.secrets),
                by=self.by,
                timeout=min(self.timeout, _OPEN_SECONDS) if self.in_use else self.timeout,
                while_read_only=while_read_only,
            )

    def require_writes(self) -> None:
        """Raise RaftctlError if the controllers do not keep writes going. The runner then puts the servers back."""
        if not self.in_use or not self.cluster.engine.traits.counts_acks:
            return

        def problem(facts: MemberFacts) -> str:
            seen, acks = facts.report.observation, facts.state.source_acks
            if facts.state.previous_primary:
                return ""  # a failover has begun: there is no way back
            if facts.state.phase is not Phase.STEADY or seen is None or not seen.writable:
                return f"it accepts no writes ({facts.report.note or 'no reason is known'})"
            replicas = min(seen.semi_sync.clients, sum(map(is_own, seen.receivers)))
            return f"{replicas} replicas acknowledge its commits, but {acks} must" if replicas < acks else ""

        host, wait = self._primary.host, min(self.timeout, _OPEN_SECONDS)
        works = partial(waiting.wait_for_member, self._api, host.member, timeout=wait, problem=problem)
        if not (last := works()):
            time.sleep(_REPORT_SECONDS)  # that report may be from before the replicas were lost
            last = works()
        if last:
            hint = "see `journalctl -u raftctl-controller` on the hosts"
            what = f"{host.name}: writes do not work {wait:g} s after the controllers took over"
            raise _NoWritesError(what, causes=[last], hint=hint)

    def _take_over_group(self, group: ExistingGroup) -> None:
        """Let the controllers take over a running MySQL group."""
        secrets = self.secrets
        self._primary.configure(is_idle=True)
        members = [self.cluster.host(name) for name in group.members]
        for host in members:  # all accounts must exist on every member before any member switches to its own account
            formation.create_replication_accounts(host, self.cluster, secrets)
        for host in members:
            self.progress(f"{host.name}: preparing Group Replication to be managed by raftctl")
            self._may_be_formed = True
            account = GroupAccount(replication_user(host.name), secrets.password(replication_user(host.name)))
            with self._servers[host.name].connect() as conn:
                take_over(conn, account, is_xcom=bool(group.xcom_addresses))
        self.progress(f"initializing the cluster with the group {group.name}")
        primary = own_endpoint(self.cluster.host(group.primary), secrets)
        formation.adopt(self._api, self.cluster, group, endpoint=primary, by=self.by, timeout=self.timeout)
