"""Restart mysqld on one member after the other, the primary last, while writes go on.

Each stop waits for its turn (`planner/members/absences.py`), and each member is proven before the next one is touched
(`client/rehearsed.py`). A run stores nothing. To continue, the operator names the members that are left.

Each restart goes through the service manager, so the unit's pre-stop command and pre-start check run as for any other
(rules R8, R9)."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Final

from raftctl.bootstrap.checks.startup import Startup, installed_version, moved_socket, read_startup, startup_error
from raftctl.bootstrap.install.mysqld_options import ignored_log_names
from raftctl.bootstrap.server_change import while_restarting
from raftctl.client import stand_ins
from raftctl.client.api import CallError
from raftctl.client.catching_up import CatchUp
from raftctl.client.cluster import PATIENT_SECONDS, Cluster, requester
from raftctl.client.mysql_login import log_in, own_endpoint
from raftctl.client.rehearsed import NOT_PROVEN, require_proof
from raftctl.client.variables import SET_SECONDS, wait_for_reports
from raftctl.client.waiting import on_all
from raftctl.cluster.request_bodies import RestartRequest, SwitchoverRequest
from raftctl.errors import HostError, MySQLError, NoQuorumError, RaftctlError, RefusedError
from raftctl.hosts.logs import LogLine, read_logs, shortened
from raftctl.hosts.reach import located, reach, services_of
from raftctl.hosts.services import Unit
from raftctl.inventory.model import InventoryHost
from raftctl.member_files.config import Secrets, load_secrets
from raftctl.mysql.connection.version import ServerVersion
from raftctl.mysql.replication import existing_setup
from raftctl.operations import restart_plan
from raftctl.operations.requests import PrimaryChange
from raftctl.operations.restart_plan import CATCHING_UP
from raftctl.planner.refusal import Reason
from raftctl.planner.view import ANNOUNCED_SECONDS
from raftctl.reports.error_texts import without_data
from raftctl.reports.facts import MemberFacts
from raftctl.runner.steps import Progress, Step
from raftctl.status.model import ClusterStatus, Issue
from raftctl.waiting import ANSWER_SECONDS, COMMAND_SECONDS, Deadline, Patience, retry

STEP_SECONDS: Final = Patience(3600.0)
_POLL_SECONDS: Final = 0.5
# How long to wait for a member that catches up, and for the end of any other issue.
_FIRST_CATCH_UP_SECONDS: Final = 30.0  # before anything has changed
_FIRST_TROUBLE_SECONDS: Final = 3.0
_TROUBLE_SECONDS: Final = 60.0
_TURN_SECONDS: Final = 2 * ANNOUNCED_SECONDS  # in a healthy cluster, for a stop that was announced and does not come
_TAKE_BACK_SECONDS: Final = 30.0
_LOG_LINES: Final = 100
_ERRORS_SHOWN: Final = 3


class RollingRestart:
    """One run: `prepare` returns its steps. All raise RaftctlError.

    `done`: the members that have a new mysqld. `left`: the others, in order. `timeout` is for each step.
    `warnings`: those lines of the plan that the operator must see even with --yes.
    `skipped`: the members without a vote that were lost when their turn came.
    `pending_unknown`: the members that did not tell whether a setting waits for a restart."""

    def __init__(self, cluster: Cluster, progress: Progress, *, timeout: float | None) -> None:
        self._progress = progress
        self._given_timeout = timeout
        self._cluster = cluster
        self._timeout = timeout or STEP_SECONDS
        self._answer_seconds = min(ANSWER_SECONDS, self._timeout)
        self._status_seconds = timeout if timeout and timeout < PATIENT_SECONDS else None  # None: the usual limits
        self._servers: dict[str, Mysqld] = {}
        self._down: tuple[str, ...] = ()
        self._drained: list[str] = []  # when the plan was made
        self._are_named = False
        self._ailing = ""
        self._unproven: dict[str, float] = {}  # when their new mysqld first answered
        self._turn = ""  # the member that is being restarted, or catches up
        self.skipped: list[str] = []
        self.pending_unknown: list[str] = []
        self.warnings: list[str] = []
        self.primary: str | None = None
        self.done: list[str] = []
        self.left: list[str] = []

    def prepare(self, typed: Sequence[str], progress: Progress, *, only_pending: bool = False) -> list[Step]:
        """Check the cluster and the hosts, and change nothing. With `only_pending`, there may be no step."""
        cluster = self._cluster
        status = cluster.require_quorum(self._status_seconds)
        names = [cluster.inventory.full_name(name, (row.name for row in status.members)) for name in typed]
        if only_pending:
            behind = self._wait_for_comparisons(status, names)
            status = cluster.require_quorum(self._status_seconds)
            unknown = {*behind, *restart_plan.pending_unknown(status, names)}
            names = restart_plan.pending(status, names)
            self.pending_unknown = sorted(unknown - set(names))
            if not names:
                self.primary = status.primary
                return []
        plan = restart_plan.plan_restart(status, names)
        if not plan.down:
            self.left, self._ailing = list(plan.names), plan.ailing
            deadline = Deadline(min(_FIRST_CATCH_UP_SECONDS, self._timeout))
            status = self._wait_until_healthy(progress, deadline, _FIRST_TROUBLE_SECONDS)
            plan = restart_plan.plan_restart(status, names)
        self.primary, self.left, self._down = plan.primary, list(plan.names), plan.down
        self._are_named, self.skipped, self._ailing = bool(typed), list(plan.skipped), plan.ailing
        self._drained = restart_plan.drained(status)
        hosts = [cluster.inventory.host(name) for name in plan.names]
        for name in plan.names[len(plan.down) :]:
            self._require_writes_go_on(status, name)
        asks = plan.switches_over and not plan.down
        change = self._plan_switchover(status) if asks else None
        progress("checking the hosts")
        secrets = load_secrets(cluster.inventory.credentials / "secrets.json")
        warnings: dict[str, str | None] = {}

        def check(host: InventoryHost) -> None:
            self._servers[host.name] = Mysqld(host)
            facts = self._facts(host.name)
            new = facts.report.variables.pending if facts and facts.report.variables else {}
            warnings[host.name] = self._servers[host.name].check(secrets, is_down=host.name in plan.down, new=[*new])

        on_all(check, hosts)
        if elects := asks and change is None:
            self._check_versions(status, None)
        found = [text for name in plan.names if (text := warnings[name])]
        found += map(restart_plan.skipped_text, plan.skipped)
        self.warnings = [*filter(None, [restart_plan.warning(status, plan)]), *found]
        lines = restart_plan.describe(status, plan, change.target if change else None, elects=elects)
        return [Step(self._in_turn, plan=[*lines, *found])]

    def _require_writes_go_on(self, status: ClusterStatus, name: str) -> None:
        witnesses = {}
        if any(row.mysql is None for row in status.members):
            witnesses = stand_ins.troubles(*stand_ins.ask(self._cluster.api, self._cluster.in_order(status)))
        restart_plan.require_writes_go_on(status, name, witnesses)

    def _wait_for_comparisons(self, status: ClusterStatus, names: Sequence[str]) -> list[str]:
        """A controller knows what waits for a restart only once it has compared its mysqld with the newest settings.

        Wait for that on `names`, or on all members, if they answer. Return those that are not known to have done so."""
        api, silent = self._cluster.api, restart_plan.pending_unknown(status, names)
        state = api.fetch(self._cluster.in_order(status), "/v1/member", PATIENT_SECONDS, MemberFacts).state
        if not state.settings.mysqld:  # then there is nothing to compare
            return []
        asked_for = {name: member for name, member in state.members.items() if not names or name in names}
        awaited = {name: member for name, member in asked_for.items() if name not in silent}
        reports = wait_for_reports(api, awaited, state.settings_number, min(SET_SECONDS, self._timeout))
        return [name for name, member in asked_for.items() if member.mysql and name not in reports]

    def _in_turn(self) -> Iterator[Step]:
        """A running mysqld stops only in a healthy cluster, and as a replica if MySQL allows a switchover."""
        names = [*self.left]
        for number, name in enumerate(names, start=1):
            if name not in self._down:
                status = self._settle()
                if not self._are_named and restart_plan.is_lost_non_voter(status, name):
                    self._progress(restart_plan.skipped_text(name))
                    self.skipped.append(self.left.pop(0))
                    continue
                self._turn = name
                if self._obstacles(status):
                    status = self._settle()
                self._require_writes_go_on(status, name)
            elif not restart_plan.is_down_replica(self._status(), name):
                self.done.append(self.left.pop(0))  # it has started meanwhile, and so has read its option files
                self._unproven[name] = time.monotonic()
                self._prove()
                continue
            if name == self.primary and (change := self._wait_for_a_target()):
                self._progress(f"switching over from {name}")
                yield Step(partial(self._switch_over, change))
            if name not in self._down:
                self._await_turn(name)
            yield Step(partial(self._restart, name), f"restarting mysqld on {name} ({number} of {len(names)})")
            self._prove()
        self._settle()

    def _await_turn(self, name: str) -> None:
        """Have the leader reserve this member's absence."""
        request, status = RestartRequest(name=name, by=requester()), self._status()
        for deadline in Deadline(seconds := min(self._timeout, _TURN_SECONDS)).tries(_POLL_SECONDS):
            try:
                self._cluster.post(status, "/v1/members/restart", request, self._answer_seconds)
            except RefusedError as error:
                if error.reason not in (Reason.ANOTHER_ABSENCE, Reason.CHANGE_UNDER_WAY):
                    raise
                refusal = error
                self._progress(f"waiting: {error}")
                if self._obstacles(self._status()):  # a rebuild takes as long as it takes
                    status = self._settle()
                    deadline.restart(seconds)
            else:
                return
        raise refusal

    def _prove(self) -> None:
        """Wait until the restarted members fill their roles again. One that does not is left to do once more."""
        if not set(self.left).isdisjoint(self._down):
            return  # until all of those run, the cluster cannot be healthy
        try:
            status = self._settle()
            members = self._cluster.in_order(status)
            state = self._cluster.api.fetch(members, "/v1/member", PATIENT_SECONDS, MemberFacts).state
            for name, restarted_at in list(self._unproven.items()):
                require_proof(self._cluster.api, state, name, changed_at=restarted_at, progress=self._progress)
                del self._unproven[name]
        except RefusedError as error:
            status = self._status()
            failed = [
                one for one in self._unproven if error.reason == NOT_PROVEN or restart_plan.is_ailing(status, one)
            ]
            for name in failed:
                self.done.remove(name)
                self.left.insert(0, name)
                if changes := self._servers[name].changes():
                    error.add_note(f"the restart has changed on {name}: {'; '.join(changes)}")
            raise

    def _switch_over(self, change: PrimaryChange) -> None:
        self.primary = change.carry_out(self._progress).primary
        self._progress(f"{self.primary} is the primary now")
        self._settle()

    def _restart(self, name: str) -> None:
        self._turn = name
        server, before = self._servers[name], self._require_facts(name)
        told = before.report.variables
        tried = sorted(told.pending.keys() - told.fatal) if told else []
        try:
            server.restart(facts=partial(self._facts, name), timeout=self._timeout, progress=self._progress)
        except RaftctlError as error:  # systemd reports the first attempt, and then makes another
            if tried:
                error.add_note(f"if it starts without the new {', '.join(tried)}, raftctl takes that back by itself")
            raise
        self.done.append(self.left.pop(0))
        self._unproven[name] = time.monotonic()
        if tried:
            self._require_applied(name, tried, before.state.settings.mysqld)
        self._progress(f"{name} is back, and catches up")
        if name == self.primary:  # its group has elected another one
            self.primary = self._wait_until_healthy(self._progress, Deadline(self._timeout), _TROUBLE_SECONDS).primary

    def _status(self) -> ClusterStatus:
        return self._cluster.patient_status(self._status_seconds)

    def _obstacles(self, status: ClusterStatus) -> list[Issue]:
        return restart_plan.obstacles(status, self.left, self._turn, self._ailing)

    def _ask(self, name: str) -> MemberFacts:
        return self._cluster.ask(self._cluster.inventory.host(name).member, self._answer_seconds)

    def _facts(self, name: str) -> MemberFacts | None:
        try:
            return self._ask(name)
        except CallError:
            return None

    def _require_facts(self, name: str) -> MemberFacts:
        """Without them, nobody would check that the restart has applied the new values."""
        try:
            return retry(partial(self._ask, name), CallError, timeout=self._answer_seconds, every=_POLL_SECONDS)
        except CallError as cause:
            text = f"the controller of {name} does not answer, so its mysqld was not restarted"
            raise RefusedError(text, reason="not-healthy", causes=[str(cause)], hint="see `raftctl status`") from None

    def _require_applied(self, name: str, tried: Sequence[str], wanted: Mapping[str, str]) -> None:
        """No further member restarts unless this one runs with the new values. The controllers take them back."""
        failed, outcome = list(tried), "`raftctl config show` says what is still pending"
        is_value_to_blame = False
        for _ in Deadline(_TAKE_BACK_SECONDS).tries(_POLL_SECONDS):
            if (facts := self._facts(name)) is None or (told := facts.report.variables) is None:
                continue
            if taken := [one for one in tried if facts.state.settings.mysqld.get(one) != wanted.get(one)]:
                wait_for_reports(self._cluster.api, facts.state.members, facts.state.settings_number, PATIENT_SECONDS)
                failed, outcome = taken, "the change is taken back, and it runs as before"
                is_value_to_blame = True
                break
            if not (failed := [one for one in tried if one in told.pending]):
                return
            is_value_to_blame = any(one in told.fatal for one in failed)
        again = "after a crash or a kill, mysqld does not try a new value: then repeat this command"
        error = RefusedError(
            f"the mysqld of {name} did not start with the new {', '.join(failed)}",
            reason="setting-not-applied",
            causes=self._servers[name].new_errors(),
            hint=f"see `raftctl logs {name}`" + (", and set another value" if is_value_to_blame else f"; {again}"),
        )
        error.add_note(outcome)
        raise error

    def _settle(self) -> ClusterStatus:
        """Wait until the cluster is healthy, and the restarted members have applied what was written until then."""
        wanted = None
        for deadline in Deadline(self._timeout).tries(_POLL_SECONDS):
            status = self._wait_until_healthy(self._progress, deadline, _TROUBLE_SECONDS)
            if status.primary != self.primary:
                text = f"the primary has changed unexpectedly, from {self.primary} to {status.primary}"
                raise RefusedError(text, reason="primary-changed", hint="see `raftctl history`")
            if self.left:
                restart_plan.require_no_drain(status, but=self._drained)
            wanted = restart_plan.written(status) if wanted is None else wanted
            done = restart_plan.waited_for(status, self.done, self._turn)
            counts = {} if wanted is None else {name: restart_plan.backlog(status, name, wanted) for name in done}
            behind = ", ".join(f"{name} has {count} transactions to apply" for name, count in counts.items() if count)
            if not behind:
                return status
            deadline.note_backlog(sum(counts.values()))
            self._progress(f"waiting: {behind}")
        raise RefusedError(f"after {deadline}, {behind}", reason="lagging")

    def _wait_until_healthy(self, progress: Progress, deadline: Deadline, trouble: float) -> ClusterStatus:
        """Wait until `deadline`, but only `trouble` seconds in a row for more than members that catch up."""
        patience, catch_up = Deadline(trouble), CatchUp(deadline)
        for _ in deadline.tries(_POLL_SECONDS):
            if not (issues := self._obstacles(status := self._status())):
                return status
            catch_up.note(status, {issue.member for issue in issues})
            stuck = {row.name for row in status.members if row.mysql and row.mysql.is_stuck}
            if all(issue.code in CATCHING_UP and issue.member not in stuck for issue in issues):
                patience.restart(trouble)
            if patience.has_passed:
                break
            progress(f"waiting: {_text(issues[0])}")
        raise _unhealthy(status, issues)

    def _plan_switchover(self, status: ClusterStatus) -> PrimaryChange | None:
        """Let the leader choose the target. It knows the priorities, and who must not become the primary.

        Return None for the last old member of a group. Its pre-stop command lets it leave, which ends its role."""
        change = PrimaryChange(self._cluster, status, "switchover", SwitchoverRequest(), self._given_timeout)
        try:
            change.plan()
        except RefusedError as error:
            if error.reason == Reason.LAST_OLD_MEMBER:
                return None
            raise
        return change

    def _check_versions(self, status: ClusterStatus, change: PrimaryChange | None) -> None:
        """A later series of MySQL takes over only if the operator has named the primary alone."""
        is_meant = self._are_named and len(self._servers) == 1
        installed = self._servers[self.primary or ""].installed() if is_meant or change is None else None
        target = change.target if change else restart_plan.require_way_back_in(status, installed)
        restart_plan.require_no_upgrade(status, target or "", installed if is_meant else None)

    def _wait_for_a_target(self) -> PrimaryChange | None:
        """Wait until the leader would accept a switchover. Its reports may be a moment older than the status."""
        for _ in Deadline(min(self._timeout, _TROUBLE_SECONDS)).tries(_POLL_SECONDS):
            status = self._settle()
            try:
                change = self._plan_switchover(status)
            except RefusedError as error:
                refusal = error
                self._progress(f"waiting: {error}")
            else:
                self._check_versions(status, change)
                return change
        raise refusal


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
        self._old_errors: list[LogLine] = []
        self._checked: tuple[Secrets, Mapping[str, str]] | None = None  # the login, and the variables at that time

    def check(self, secrets: Secrets, *, is_down: bool, new: Sequence[str] = ()) -> str | None:
        """Make sure that a restart would reach the running mysqld, and that it would accept its option files.

        Return a warning for the operator, if there is one. `new`: shared variables that a failed start takes back."""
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
            startup = None if error else read_startup(machine, self._host.mysql_socket, variables)
            socket = moved_socket(machine, startup, variables) if startup else None
        except (HostError, MySQLError) as cause:  # a server that refuses logins may need the restart most
            return f"the option files of {name} cannot be checked: {cause}"
        if error and set(new) & set(re.findall(r"\w+", error.replace("-", "_"))):
            return f"{name} will probably refuse a new value, which is then taken back: {error}"
        if error:
            raise RefusedError(
                f"the mysqld of {name} would not start again with its option files",
                causes=[error],
                reason="invalid-options",
                hint=f"correct them on {name}; `mysqld --validate-config` checks them",
            )
        if socket:
            raise RefusedError(
                f"the option files of {name} move mysqld's socket to {socket}, where its controller would not find it",
                reason="invalid-options",
                hint=f"set `socket = {variables['socket']}` there again",
            )
        return ". ".join(self._cautions(startup, variables) if startup else ()) or None

    def _cautions(self, startup: Startup, variables: Mapping[str, str]) -> Iterator[str]:
        name, options = self._host.name, startup.options(ServerVersion.parse(variables["version"]))
        if startup.is_replaced:
            yield f"mysqld's program on {name} has changed since its start, so the restart may upgrade the server"
        for what, fix in ignored_log_names(options, variables["datadir"]):
            yield f"on {name}, {what} ({fix})"

    def installed(self) -> ServerVersion | None:
        """Return the version with which the running mysqld would start again, None if it cannot be found."""
        try:
            return installed_version(reach(self._host), self._host.mysql_socket)
        except HostError, MySQLError:
            return None

    def restart(self, *, facts: Callable[[], MemberFacts | None], timeout: float, progress: Progress) -> None:
        """Restart mysqld and wait for the new process. `facts` asks its controller."""
        self._old_errors = self._logged_errors()
        try:
            self._restart(facts, timeout, progress)
        except HostError as cause:
            name = self._host.name
            hint = f"see `raftctl logs {name}`, and remove the cause"
            causes: list[str | Exception] = [cause, *self.new_errors()]
            raise RaftctlError(f"the mysqld of {name} has not come back", causes=causes, hint=hint) from None

    def changes(self) -> list[str]:
        """Return the options that differ from those at the time of `check`, as far as both can be read."""
        if self._checked is None:
            return []
        secrets, before = self._checked
        try:
            with log_in(own_endpoint(self._host, secrets)) as conn:
                after, from_files = existing_setup.read_state(conn).variables, existing_setup.set_by_options(conn)
        except HostError, MySQLError:
            return []
        return restart_plan.changed_variables(before, after, from_files)

    def new_errors(self) -> list[str]:
        """Return the first errors that mysqld has logged since `restart` began."""
        new = dict.fromkeys(without_data(line.text) for line in self._logged_errors() if line not in self._old_errors)
        return [f"its log: {shortened(text)}" for text in list(new)[:_ERRORS_SHOWN]]

    def _restart(self, facts: Callable[[], MemberFacts | None], timeout: float, progress: Progress) -> None:
        began, deadline, idle = time.monotonic(), Deadline(timeout), Deadline(Patience(_TROUBLE_SECONDS))
        for pid in while_restarting(self._host, deadline, progress, idle):
            told = facts() if pid else None
            if told and restart_plan.has_restarted(told, time.monotonic() - began):
                return
            if not (error := restart_plan.why_unusable(told)):
                idle.renew()
            elif idle.has_passed:
                raise HostError(f"it runs, but its controller cannot use it: {error}")
        raise HostError(f"it does not answer its controller after {deadline}")

    def _pid(self) -> int | None:
        return self._services.main_pid(Unit.MYSQLD, timeout=COMMAND_SECONDS)

    def _variables(self, secrets: Secrets) -> Mapping[str, str]:
        with log_in(own_endpoint(self._host, secrets)) as conn:
            variables = existing_setup.read_state(conn).variables
        self._checked = secrets, variables
        return variables

    def _logged_errors(self) -> list[LogLine]:
        """Return mysqld's latest errors, as far as they can be read."""
        try:
            lines = read_logs(self._host, last=_LOG_LINES)
        except HostError:
            return []
        return [line for line in lines if line.unit == "mysqld" and "[ERROR]" in line.text]
