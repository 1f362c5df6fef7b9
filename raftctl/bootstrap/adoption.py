"""Turn servers into a new cluster without harming them.

The DBA's replication goes on until the controllers take over. The replicas are changed first, one at a time, and the
primary last. No controller acts before the cluster's first log entry, and bootstrap writes that entry only after it has
proven what the controllers need. If a step fails, `undo.put_back` restores the servers."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Final

from raftctl.bootstrap import formation, undo, vip_on_host
from raftctl.bootstrap.primary import ExistingGroup, FirstPrimary
from raftctl.bootstrap.seed import announce_harmless, attach, catch_up, prove_login, seed, trusted_source
from raftctl.bootstrap.server_change import SAFE, ServerChange, change_over, connected
from raftctl.bootstrap.set_up import HostPlan, install, remove_old_controller, start, start_units
from raftctl.client import waiting
from raftctl.client.dial import api_of
from raftctl.client.mysql_login import admin_endpoint, own_endpoint
from raftctl.cluster.facts import MemberFacts
from raftctl.cluster.state import Engine, MemberRole, Phase
from raftctl.errors import RaftctlError, RefusedError
from raftctl.inventory.model import ClusterInventory
from raftctl.member_files.config import Secrets
from raftctl.mysql.accounts import is_own, replication_user
from raftctl.mysql.connection.errors import LockWaitTimeout
from raftctl.mysql.group.plugin import GroupAccount, take_over
from raftctl.mysql.replication import existing_setup
from raftctl.mysql.replication.replica import Source
from raftctl.secret import Secret
from raftctl.waiting import poll

_REACH_SECONDS: Final = 20.0  # a running controller reaches its mysqld and its peers within seconds
_REPORT_SECONDS: Final = 1.0
_OPEN_SECONDS: Final = 30.0  # the longest that writes stay stopped before bootstrap gives the servers back


class Adoption:
    """Sets up the hosts of `plans` and initializes the cluster. `new`: the hosts that belong to no cluster yet.

    `in_use`: the first primary has data, so applications may depend on it. `timeout` is for each wait."""

    def __init__(
        self,
        cluster: ClusterInventory,
        plans: Sequence[HostPlan],
        first: FirstPrimary,
        *,
        new: Sequence[str],
        in_use: bool,
        secrets: Secrets,
        admin_password: Secret,
        progress: Callable[[str], None],
        by: str,
        timeout: float,
    ) -> None:
        self._cluster = cluster
        self._plans = plans
        self._first = first
        self._new = new
        self._in_use = in_use
        self._secrets = secrets
        self._admin_password = admin_password
        self._progress = progress
        self._by = by
        self._timeout = timeout
        self._api = api_of(cluster)
        self._servers: Mapping[str, ServerChange] = {
            plan.host.name: ServerChange(
                plan.server, admin_endpoint(plan.host, cluster.admin, admin_password), progress
            )
            for plan in plans
            if plan.server is not None
        }
        for name, gtids in first.harmless.items():
            self._servers[name].harmless = gtids
        self._primary = self._servers[first.name]
        self._replicas = [server for server in self._servers.values() if server is not self._primary]
        has_replicas = in_use and cluster.engine is not Engine.GROUP
        self._acknowledging = [one for one in self._replicas if has_replicas and one.host.role is MemberRole.DATA]
        self._may_be_formed = False
        self._had_vip = False  # another tool had left the address on the primary
        self._is_taken = False  # by the controllers of another bootstrap

    def run(self) -> None:
        """Raises RaftctlError, whose notes say what state the servers are in."""
        if self._cluster.settings.vip_address:
            self._had_vip = bool(vip_on_host.survey(self._primary.host, self._cluster.settings, probes=False).present)
        try:
            self._install()
            self._change_replicas()
            self._start_controllers()
            if self._first.group is not None:
                self._take_over(self._first.group)
            else:
                self._copy_and_catch_up()
                self._hand_over()
        except BaseException as error:
            if not self._is_taken:
                self._put_back(error)
            raise
        self.require_writes()

    def _put_back(self, error: BaseException) -> None:
        with contextlib.suppress(Exception):  # for example a closed terminal
            self._progress("putting the servers back")
        is_group = self._cluster.engine is Engine.GROUP
        if self._may_be_formed and is_group:  # the servers may have joined a group, or use raftctl's accounts in it
            lines = ["the controllers may have taken over: see `raftctl status`, and run the same command again"]
        else:
            wiped = [plan for plan in self._plans if self._may_be_formed or plan.host.name in self._new]
            lines = self._leave_vip()
            lines += undo.put_back(wiped, self._primary, self._replicas, may_be_formed=self._may_be_formed)
        for line in lines:
            error.add_note(line)
            if not isinstance(error, RaftctlError):  # nobody shows its notes
                with contextlib.suppress(Exception):
                    self._progress(line)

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
            if plan.host.name in self._new:
                remove_old_controller(plan.host, runs=False)
            if server := self._servers.get(plan.host.name):
                server.begin()
                undo.record(server.plan, self._primary.before)
            install(plan, self._cluster, self._secrets, self._admin_password, progress=self._progress)

        waiting.on_all(work, self._plans)

    def _change_replicas(self) -> None:
        """Change all servers but a primary that is in use. That one gets only what the next steps need."""

        def change(server: ServerChange) -> None:
            server.configure(is_idle=server in idle or self._first.group is not None)
            if server.plan.restart:
                server.restart()

        empty = [self._servers[name] for name in self._first.seeds if not self._servers[name].before.has_source]
        idle = empty if self._in_use else list(self._servers.values())
        waiting.on_all(change, idle)
        for server in self._replicas:
            if server not in idle:
                self._require_followers()
                change(server)
                if server.plan.restart and server.before.replicates:
                    self._catch_up(server)
                self._wait_for_acknowledgements(server)  # the next one may stop only then
        primary = self._primary
        # CLONE needs the donor's plugins on the recipient.
        if self._in_use and (primary.plan.restart or (self._first.seeds and primary.plan.replaces_plugins)):
            self._change_primary_early()
        elif self._first.seeds:
            primary.become_donor()

    def _change_primary_early(self) -> None:
        primary = self._primary
        self._require_followers()
        primary.configure()
        with connected(self._servers.values()) as connections:
            # A shutdown would confirm the commits that wait for an acknowledgement (rule R8).
            primary.close(connections[primary], timeout=self._timeout)
            change_over(connections, primary, self._replicas)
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
        if not self._in_use:
            return
        for server in self._replicas:
            if server.before.has_source and (server.is_copy or server.host.name not in self._first.seeds):
                server.require_follower(self._primary, is_certain=True)

    def _wait_for_acknowledgements(self, server: ServerChange) -> None:
        """Wait until a replica that acknowledged the primary's commits does so again."""

        def problem() -> str | None:
            with server.connect() as replica, self._primary.connect() as source:
                state, clients = existing_setup.read_state(replica), existing_setup.read_state(source).semi_sync_clients
            is_back = state.acknowledges and state.receiver == "ON"
            return None if is_back and clients >= self._primary.before.semi_sync_clients else "see SHOW REPLICA STATUS"

        if (
            server.before.acknowledges
            and server.before.receiver == "ON"
            and (hint := poll(problem, timeout=self._timeout))
        ):
            raise RefusedError(f"{server.host.name} does not acknowledge again", reason="not-replicating", hint=hint)

    def _start_controllers(self) -> None:
        def work(plan: HostPlan) -> None:
            start(plan, progress=self._progress)
            if plan.restart:
                start_units(plan.host, again=True)

        def prepare_to_take_over(server: ServerChange) -> None:
            with contextlib.suppress(LockWaitTimeout):  # its controller will do it
                formation.create_replication_accounts(server.host, self._cluster, self._secrets)

        if self._in_use and self._first.group is None:
            formation.create_replication_accounts(self._primary.host, self._cluster, self._secrets)
            kept = [server for server in self._acknowledging if server.host.name not in self._first.seeds]
            waiting.on_all(prepare_to_take_over, kept)
        for server in self._acknowledging:
            formation.announce_login(server.host, self._first.name, self._secrets)
        for server in self._replicas:
            if server.harmless:
                announce_harmless(server.host, own_endpoint(server.host, self._secrets), server.harmless)
        waiting.on_all(work, self._plans)
        self._progress("waiting for the controllers to elect a leader")
        members = self._cluster.members()
        if formation.wait_for_leader(self._api, members, timeout=self._timeout).state.phase is not Phase.UNINITIALIZED:
            self._is_taken = True
            raise RefusedError("another bootstrap has initialized the cluster", reason="initialized")
        for host in self._cluster.hosts:
            wait = min(self._timeout, _REACH_SECONDS)
            if problem := waiting.wait_for_member(self._api, host.member, timeout=wait, problem=self._unreached):
                hint = f"see `journalctl -u raftctl-controller` on {host.name}"
                raise RefusedError(
                    f"{host.name}: its controller fails", reason="not-reaching", causes=[problem], hint=hint
                )

    def _unreached(self, facts: MemberFacts) -> str:
        """What a controller cannot reach from inside its unit. It would fence a mysqld that it cannot reach."""
        mysql = facts.report.mysql
        if mysql is not None and (mysql.observation is None or mysql.error):
            return f"it cannot reach mysqld: {mysql.error or 'no answer yet'}"
        if missing := sorted(self._cluster.members().keys() - {facts.node, *facts.connected}):
            return f"it cannot reach the controller of {', '.join(missing)}"
        return ""

    def _copy_and_catch_up(self) -> None:
        primary, secrets = self._primary.host, self._secrets
        for name in self._first.resets:
            formation.forget_installation(own_endpoint(self._cluster.host(name), secrets))
        if not self._in_use:
            return
        self._progress(f"checking that the other members can log in to {primary.name}")
        waiting.on_all(lambda server: prove_login(server.host, source=primary, secrets=secrets), self._replicas)
        if self._first.seeds and self._primary.before.is_on("read_only"):
            self._require_followers()
            self._primary.is_switched = True
            formation.accept_writes(own_endpoint(primary, secrets))
        for name in self._first.seeds:  # one by one, because a donor can serve only one CLONE at a time
            self._progress(f"copying {primary.name}'s data to {name}")
            self._servers[name].is_copy = True
            seed(self._cluster.host(name), donor=primary, secrets=secrets, progress=self._progress)
            self._attach(self._servers[name])
        for server in self._replicas:
            if not server.is_copy and not server.before.replicates:
                self._attach(server)

    def _attach(self, server: ServerChange) -> None:
        if server in self._acknowledging:
            self._progress(f"{server.host.name}: starting to replicate from {self._primary.host.name}")
            server.is_redirected = True
            attach(server.host, source=self._primary.host, secrets=self._secrets)

    def _catch_up(self, server: ServerChange) -> None:
        if server.host.role is MemberRole.DATA:
            with self._primary.connect() as source, server.connect() as replica:
                catch_up(server.host.name, replica, source, timeout=self._timeout, progress=self._progress)

    # --- the controllers take over ---------------------------------------------------------------------

    def _hand_over(self) -> None:
        primary = self._primary
        logins: dict[ServerChange, Source] = {}

        def prepare(server: ServerChange) -> None:
            logins[server] = trusted_source(server.host, primary.host, self._secrets)

        waiting.on_all(prepare, self._acknowledging)
        for server in self._acknowledging:  # each applies its relay log while writes are stopped
            self._catch_up(server)
        self._require_followers()
        primary.configure()
        waiting.on_all(lambda server: server.step_back(timeout=self._timeout), self._replicas)

        def while_read_only() -> None:
            change_over(connections, primary, self._replicas, logins=logins)
            # A commit that is under way when the wait point changes would wait at neither.
            existing_setup.set_variables(connections[primary], SAFE)
            if self._cluster.engine is Engine.GROUP:  # the replicas stop acknowledging when they join the group
                existing_setup.set_variables(connections[primary], {existing_setup.SOURCE_SWITCH: "OFF"})
            self._may_be_formed = True
            for server in self._servers.values():
                server.is_redirected = True

        self._progress(f"initializing the cluster with {primary.host.name} as primary")
        self._require_followers()
        with connected(self._servers.values()) as connections:
            primary.is_switched = True
            formation.initialize(
                self._api,
                self._cluster,
                primary=primary.host.name,
                endpoint=own_endpoint(primary.host, self._secrets),
                by=self._by,
                timeout=min(self._timeout, _OPEN_SECONDS) if self._in_use else self._timeout,
                while_read_only=while_read_only,
            )

    def require_writes(self) -> None:
        """After `run`: give the servers back if the controllers do not keep writes going. Raises RaftctlError then."""
        if not self._in_use or self._cluster.engine is Engine.GROUP:
            return

        def problem(facts: MemberFacts) -> str:
            seen, acks = facts.report.observation, facts.state.source_acks
            if facts.state.previous_primary:
                return ""  # a failover has begun: there is no way back
            if facts.state.phase is not Phase.STEADY or seen is None or not seen.writable:
                return f"it accepts no writes ({facts.report.note or 'no reason is known'})"
            replicas = min(seen.semi_sync.clients, sum(map(is_own, seen.receivers)))
            return f"{replicas} replicas acknowledge its commits, but {acks} must" if replicas < acks else ""

        host, wait = self._primary.host, min(self._timeout, _OPEN_SECONDS)
        works = partial(waiting.wait_for_member, self._api, host.member, timeout=wait, problem=problem)
        if not (last := works()):
            time.sleep(_REPORT_SECONDS)  # that report may be from before the replicas were lost
            last = works()
        if last:
            hint = "see `journalctl -u raftctl-controller` on the hosts"
            what = f"{host.name}: writes do not work {wait:g} s after the controllers took over"
            error = RaftctlError(what, causes=[last], hint=hint)
            self._put_back(error)
            raise error

    def _take_over(self, group: ExistingGroup) -> None:
        """Let the controllers take over a running MySQL group."""
        secrets = self._secrets
        self._primary.configure(is_idle=True)
        members = [self._cluster.host(name) for name in group.members]
        for host in members:  # all accounts must exist on every member before any member switches to its own account
            formation.create_replication_accounts(host, self._cluster, secrets)
        for host in members:
            self._progress(f"{host.name}: preparing Group Replication to be managed by raftctl")
            self._may_be_formed = True
            account = GroupAccount(replication_user(host.name), secrets.password(replication_user(host.name)))
            with self._servers[host.name].connect() as conn:
                take_over(conn, account, is_xcom=bool(group.xcom_addresses))
        self._progress(f"initializing the cluster with the group {group.name}")
        primary = own_endpoint(self._cluster.host(group.primary), secrets)
        formation.adopt(self._api, self._cluster, group, endpoint=primary, by=self._by, timeout=self._timeout)
