"""Restart mysqld on one member after the other, the primary last, while writes go on.

A run stores nothing. To continue, the operator names the members that are left. Each restart goes through the
service manager, so the unit's pre-stop command and pre-start check run as for any other (rules R8, R9)."""

from __future__ import annotations

import contextlib
import datetime as dt
import functools
import posixpath
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from raftctl.bootstrap.checks.startup import read_startup, startup_error
from raftctl.client.api import CallError
from raftctl.client.cluster import PATIENT_SECONDS, Cluster, requester
from raftctl.client.mysql_login import log_in, own_endpoint
from raftctl.client.waiting import CALL_SECONDS, on_all
from raftctl.cluster.request_bodies import SwitchoverRequest
from raftctl.errors import HostError, MySQLError, NoQuorumError, RaftctlError, RefusedError
from raftctl.hosts.logs import LogLine, parse_file, read_logs
from raftctl.hosts.reach import located, reach, services_of
from raftctl.hosts.services import Unit
from raftctl.inventory.model import InventoryHost
from raftctl.member_files.config import Secrets, load_secrets
from raftctl.mysql.replication import existing_setup
from raftctl.operations import restart_plan
from raftctl.operations.restart_plan import CATCHING_UP, Plan
from raftctl.status.model import ClusterStatus, Issue

STEP_SECONDS: Final = 3600.0  # a large buffer pool takes long to flush, and the backlog afterwards to apply
_POLL_SECONDS: Final = 0.5
_REQUEST_SECONDS: Final = 30.0
# How long to wait for a member that catches up, and for the end of any other issue.
_FIRST_CATCH_UP_SECONDS: Final = 30.0  # before anything has changed
_FIRST_TROUBLE_SECONDS: Final = 3.0
_TROUBLE_SECONDS: Final = 60.0

SwitchOver = Callable[[ClusterStatus, dict[str, Any]], str]

_HOST_SECONDS: Final = 30.0
_START_POLL_SECONDS: Final = 0.25
_DOWN_SECONDS: Final = 30.0  # without a process for this long, mysqld does not start; the pre-start check takes 20 s
_STARTS_MAX: Final = 3
_SANDBOX_SECONDS: Final = 240.0  # more than the sandbox's stop command needs
_LOG_LINES: Final = 100
_ERRORS_SHOWN: Final = 3
"""Carries out the switchover that the leader has planned, and returns the new primary. Raises RaftctlError."""


class RollingRestart:
    """One run: first `prepare`, then `run`. Both raise RaftctlError.

    `done`: the members that have a new mysqld. `left`: the others, in order. `timeout` is for each step.
    `warnings`: what `prepare` has found on the hosts."""

    def __init__(self, cluster: Cluster, *, timeout: float | None) -> None:
        self._cluster = cluster
        self._timeout = timeout or STEP_SECONDS
        self._status_seconds = timeout and min(timeout, PATIENT_SECONDS)
        self._servers: dict[str, Mysqld] = {}
        self._down: tuple[str, ...] = ()
        self._drained: list[str] = []  # when the plan was made
        self.warnings: list[str] = []
        self.primary: str | None = None
        self.done: list[str] = []
        self.left: list[str] = []

    def prepare(self, typed: Sequence[str], progress: Callable[[str], None]) -> tuple[ClusterStatus, Plan, str | None]:
        """Check the cluster and the hosts, and change nothing. Return the status, the plan and the likely target."""
        cluster = self._cluster
        status = cluster.require_quorum(self._status_seconds)
        names = [cluster.inventory.full_name(name, (row.name for row in status.members)) for name in typed]
        plan = restart_plan.plan_restart(status, names)
        if not plan.down:
            self.left = list(plan.names)
            status = self._wait_until_healthy(progress, _FIRST_CATCH_UP_SECONDS, _FIRST_TROUBLE_SECONDS)
            plan = restart_plan.plan_restart(status, names)
        self.primary, self.left, self._down = plan.primary, list(plan.names), plan.down
        self._drained = restart_plan.drained(status)
        hosts = [cluster.inventory.host(name) for name in plan.names]
        for name in plan.names[len(plan.down) :]:
            restart_plan.require_writes_go_on(status, name)
        target = self._plan_switchover(status).get("target") if plan.switches_over and not plan.down else None
        progress("checking the hosts")
        secrets = load_secrets(cluster.inventory.credentials / "secrets.json")
        warnings: dict[str, str | None] = {}

        def check(number: int) -> None:
            name = plan.names[number]
            self._servers[name] = Mysqld(hosts[number])
            warnings[name] = self._servers[name].check(secrets, is_down=name in plan.down)

        on_all(check, range(len(hosts)))
        self.warnings = [text for name in plan.names if (text := warnings[name])]
        return status, plan, target

    def run(self, switch_over: SwitchOver, progress: Callable[[str], None]) -> None:
        """Restart the members. A running mysqld stops only as a replica of a healthy cluster."""
        count = len(self.left)
        while self.left:
            name = self.left[0]
            if name not in self._down:
                restart_plan.require_writes_go_on(self._settle(progress), name)
            elif not restart_plan.is_down_replica(self._status(), name):
                self._settle(progress)  # it has started meanwhile, and so has read its option files
                self.done.append(self.left.pop(0))
                continue
            if name == self.primary:
                progress(f"switching over from {name}")
                self.primary = switch_over(*self._wait_for_a_target(progress))
                progress(f"{self.primary} is the primary now")
                self._settle(progress)
            progress(f"restarting mysqld on {name} ({len(self.done) + 1} of {count})")
            self._servers[name].restart(answers=functools.partial(self._answers, name), timeout=self._timeout)
            self.done.append(self.left.pop(0))
            progress(f"{name} is back, and catches up")
        self._settle(progress)

    def _status(self) -> ClusterStatus:
        return self._cluster.status(self._status_seconds)

    def _answers(self, name: str, seconds: float) -> bool:
        try:
            facts = self._cluster.ask(self._cluster.inventory.host(name).member, CALL_SECONDS)
        except CallError:
            return False
        return restart_plan.has_restarted(facts, seconds)

    def _settle(self, progress: Callable[[str], None]) -> ClusterStatus:
        """Wait until the cluster is healthy, and the restarted members have applied what was written until then."""
        deadline = time.monotonic() + self._timeout
        wanted = None
        while True:
            status = self._wait_until_healthy(progress, deadline - time.monotonic(), _TROUBLE_SECONDS)
            if status.primary != self.primary:
                text = f"the primary has changed unexpectedly, from {self.primary} to {status.primary}"
                raise RefusedError(text, reason="primary-changed", hint="see `raftctl history`")
            if self.left:
                restart_plan.require_no_drain(status, but=self._drained)
            wanted = restart_plan.written(status) if wanted is None else wanted
            counts = {} if wanted is None else {name: restart_plan.backlog(status, name, wanted) for name in self.done}
            behind = ", ".join(f"{name} has {count} transactions to apply" for name, count in counts.items() if count)
            if not behind:
                return status
            if time.monotonic() >= deadline:
                raise RefusedError(f"after {self._timeout:g} s, {behind}", reason="lagging")
            progress(f"waiting: {behind}")
            time.sleep(_POLL_SECONDS)

    def _wait_until_healthy(self, progress: Callable[[str], None], seconds: float, trouble: float) -> ClusterStatus:
        """Wait up to `seconds`, but only up to `trouble` seconds in a row for more than members that catch up."""
        began = calm = time.monotonic()
        while issues := restart_plan.obstacles(status := self._status(), self.left):
            now = time.monotonic()
            if all(issue.code in CATCHING_UP for issue in issues):
                calm = now
            if now >= min(began + min(seconds, self._timeout), calm + trouble):
                raise _unhealthy(status, issues)
            progress(f"waiting: {_text(issues[0])}")
            time.sleep(_POLL_SECONDS)
        return status

    def _plan_switchover(self, status: ClusterStatus) -> dict[str, Any]:
        """Let the leader choose the target. It knows the priorities, and who must not become the primary."""
        body = SwitchoverRequest(by=requester())
        return self._cluster.post(status, "/v1/switchover?dry_run=1", body, min(self._timeout, _REQUEST_SECONDS))

    def _wait_for_a_target(self, progress: Callable[[str], None]) -> tuple[ClusterStatus, dict[str, Any]]:
        """Wait until the leader would accept a switchover. Its reports may be a moment older than the status."""
        deadline = time.monotonic() + min(self._timeout, _TROUBLE_SECONDS)
        while True:
            status = self._settle(progress)
            try:
                planned = self._plan_switchover(status)
            except RefusedError as error:
                if time.monotonic() >= deadline:
                    raise
                progress(f"waiting: {error}")
            else:
                restart_plan.require_no_upgrade(status, planned.get("target", ""))
                return status, planned
            time.sleep(_POLL_SECONDS)


def _text(issue: Issue) -> str:
    return f"{issue.member}: {issue.text}" if issue.member else issue.text


def _unhealthy(status: ClusterStatus, issues: Sequence[Issue]) -> RaftctlError:
    hint = "`raftctl status` says what to do"
    causes = [_text(issue) for issue in issues]
    if not status.quorum.ok:
        return NoQuorumError(f"{status.cluster} has no quorum", causes=causes, hint=hint)
    return RefusedError(f"{status.cluster} is not healthy", reason="not-healthy", causes=causes, hint=hint)


class Mysqld:
    """The mysqld of one host. Every method raises RaftctlError."""

    def __init__(self, host: InventoryHost) -> None:
        self._host = located(host)
        self._services = services_of(self._host)
        self._error_log: str | None = None

    def check(self, secrets: Secrets, *, is_down: bool) -> str | None:
        """Make sure that a restart would reach the running mysqld, and that it would accept its option files.

        Return a warning for the operator, if there is one."""
        name, pid = self._host.name, self._pid()
        if is_down:
            return None
        if pid is None:
            raise RefusedError(
                f"the mysqld of {name} runs outside its service, so a restart of the service would not end it",
                reason="outside-service",
                hint="while it is a replica, shut it down and start it with systemctl",
            )
        try:
            variables, machine = self._variables(secrets), reach(self._host)
            error = startup_error(machine, self._host.mysql_socket, variables)
            is_replaced = not error and read_startup(machine, self._host.mysql_socket, variables).is_replaced
        except (HostError, MySQLError) as cause:  # a server that refuses logins may need the restart most
            return f"the option files of {name} cannot be checked: {cause}"
        if error:
            raise RefusedError(
                f"the mysqld of {name} would not start again with its option files",
                causes=[error],
                reason="invalid-options",
                hint=f"correct them on {name}; `mysqld --validate-config` checks them",
            )
        if is_replaced:
            return f"mysqld's program on {name} has changed since its start, so the restart may upgrade the server"
        return None

    def restart(self, *, answers: Callable[[float], bool], timeout: float) -> None:
        """Restart mysqld and wait for the new process.

        `answers(seconds)`: whether a mysqld answers that has started within these seconds."""
        old, known = self._pid(), self._logged_errors()
        try:
            self._restart(old, answers, timeout)
        except HostError as cause:
            name = self._host.name
            hint = f"see `raftctl logs {name}`, and remove the cause"
            new = dict.fromkeys(line.text for line in self._logged_errors() if line not in known)
            logged = [f"its log: {text}" for text in list(new)[:_ERRORS_SHOWN]]
            error = RaftctlError(f"the mysqld of {name} has not come back", causes=[cause, *logged], hint=hint)
            if self._error_log and not self._host.services:
                error.add_note(f"its error log is {self._error_log}")
            raise error from None

    def _restart(self, old: int | None, answers: Callable[[float], bool], timeout: float) -> None:
        began = time.monotonic()
        # systemd finishes a restart after a timeout. In a sandbox, mysqld would stay stopped.
        self._services.restart(Unit.MYSQLD, timeout=_SANDBOX_SECONDS if self._host.services else timeout)
        last_seen = time.monotonic()
        processes: set[int] = set()
        while True:
            if (pid := self._pid()) is not None and pid != old:
                if answers(time.monotonic() - began):
                    return
                last_seen = time.monotonic()
                processes.add(pid)
            if len(processes) >= _STARTS_MAX:
                raise HostError("it ends after each start")
            if time.monotonic() >= last_seen + _DOWN_SECONDS:
                raise HostError(f"no new process has run for {_DOWN_SECONDS:g} s")
            if time.monotonic() >= began + timeout:
                raise HostError(f"it does not answer its controller after {timeout:g} s")
            time.sleep(_START_POLL_SECONDS)

    def _pid(self) -> int | None:
        return self._services.main_pid(Unit.MYSQLD, timeout=_HOST_SECONDS)

    def _variables(self, secrets: Secrets) -> Mapping[str, str]:
        with log_in(own_endpoint(self._host, secrets)) as conn:
            variables = existing_setup.read_state(conn).variables
        if variables["log_error"] != "stderr":
            self._error_log = posixpath.normpath(posixpath.join(variables["datadir"], variables["log_error"]))
        return variables

    def _logged_errors(self) -> list[LogLine]:
        """Return mysqld's latest errors, from the journal and from its error log, as far as they can be read."""
        host, lines = self._host, []
        with contextlib.suppress(HostError):
            lines += read_logs(host, since=None, last=_LOG_LINES)
            if self._error_log:
                tail = reach(host).run(["tail", "-n", str(_LOG_LINES), "--", self._error_log], timeout=_HOST_SECONDS)
                texts = tail.stdout.decode(errors="replace").splitlines()
                lines += parse_file(texts, host=host.name, unit="mysqld", zone=dt.UTC)
        return [line for line in lines if line.unit == "mysqld" and "[ERROR]" in line.text]
