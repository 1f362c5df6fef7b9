"""`raftctl force-members`: continue with the surviving members after the majority is lost.

The command stops the survivors' controllers and changes their Raft logs on disk (rule R10). It also increases a
counter, the *incarnation*. Controllers with different incarnations do not work together. The command can be repeated.

Known limit: if a member has just moved to a new host, the survivors may not know its new replication password.
That member then cannot replicate until the operator runs `raftctl member rebuild`."""

from __future__ import annotations

import contextlib
import secrets as random
import socket
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor

import msgspec

from raftctl.bootstrap.existing_cluster import check_passwords_in_use
from raftctl.bootstrap.on_host import kill_mysqld, run_on_host
from raftctl.client.api import ApiClient, CallError
from raftctl.client.dial import api_of
from raftctl.client.known_servers import revoked_here, with_known_ports
from raftctl.client.mysql_login import log_in, own_endpoint
from raftctl.client.waiting import on_all, wait_for_member
from raftctl.cluster.codec import from_json, to_json
from raftctl.cluster.commands import ForceMembers
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState, Engine, Member
from raftctl.controller.mysqld_unit import pre_start_protocol
from raftctl.errors import HostError, MySQLError, NoQuorumError, RefusedError
from raftctl.host_port import split_address
from raftctl.hosts.reach import reach, services_of
from raftctl.hosts.services import Unit
from raftctl.inventory.model import ClusterInventory, InventoryHost
from raftctl.member_files.config import Secrets, load_secrets
from raftctl.member_files.forced_log import LogEnd
from raftctl.member_files.layout import HostLayout
from raftctl.mysql.connection.client import connect
from raftctl.mysql.observe.probe import observe
from raftctl.mysql.observe.running_facts import with_replication_options
from raftctl.mysql.profile import profile_for
from raftctl.mysql.replication.replica import clear_delay, stop_receiving
from raftctl.planner.disaster.forced import ForcePlan, ForceReason, judge_again
from raftctl.planner.disaster.survivor_probe import SurvivorProbe
from raftctl.planner.engines import rules_for
from raftctl.reports.facts import MemberFacts
from raftctl.runner.lock import FORCE_FILE, lock_this_machine
from raftctl.runner.steps import Progress
from raftctl.waiting import ANSWER_SECONDS, COMMAND_SECONDS, POLL_SECONDS, Deadline, Patience

ASK_SECONDS = 10.0  # a host that is only slow must not count as lost
SURVIVOR_SECONDS = Patience(90)  # for a survivor's start or crash recovery
HELD_SECONDS = 5.0  # a pre-start check that takes longer waits for the lost hosts
TIMEOUT_SECONDS = Patience(60)


def wake(cluster: ClusterInventory, survivors: Sequence[str]) -> None:
    """Start the survivors' controllers, in case an interrupted `force-members` stopped them."""
    for name in survivors:
        with contextlib.suppress(HostError):  # `probe_survivors` reports this error later
            _start_controller(cluster.host(name))


def _hold_controller(host: InventoryHost) -> None:
    """Kill the controller and mask its systemd unit. `_start_controller` undoes this.

    Without the mask, every restart of mysqld would also start the controller."""
    services = services_of(host)
    services.mask(Unit.CONTROLLER, timeout=COMMAND_SECONDS)
    services.kill(Unit.CONTROLLER, timeout=COMMAND_SECONDS)  # a normal stop of a masked unit can take 90 seconds


def _start_controller(host: InventoryHost) -> None:
    services = services_of(host)
    services.unmask(Unit.CONTROLLER, timeout=COMMAND_SECONDS)
    services.start(Unit.CONTROLLER, timeout=COMMAND_SECONDS)


def probe_survivors(
    cluster: ClusterInventory, survivors: Sequence[str], may_fence: bool = False, progress: Progress = lambda _: None
) -> dict[str, SurvivorProbe]:
    """Ask all hosts for their state, through the controller's API, MySQL and SSH.

    Waits for survivors while they make progress. Starts a mysqld that its pre-start check holds back, because only
    mysqld can tell its data. If a host does not answer, its result says so.
    Raises RefusedError if the MySQL passwords on this machine are outdated."""
    secrets = _secrets(cluster)
    found = _ask_all(cluster, secrets)
    # A lost member's mysqld may still answer, on a port that only the survivors know.
    asked, cluster = with_known_ports(cluster), with_known_ports(cluster, [probe.facts for probe in found.values()])
    if cluster.members() != asked.members():
        found = _ask_all(cluster, secrets)
    # Beside a working primary the command is refused, and a start would cost the survivor a full copy for nothing.
    may_start = may_fence or not any(_is_primary(probe) for name, probe in found.items() if name not in survivors)
    movement, started = _Movement(SURVIVOR_SECONDS, progress), set()
    with contextlib.ExitStack() as skips:
        while True:
            check_passwords_in_use(cluster, [facts for name in survivors if (facts := found[name].facts)], secrets)
            late = [name for name in survivors if _is_incomplete(cluster.host(name), found[name])]
            held = {name for name in late if name not in started and _is_held(cluster.host(name), found[name])}
            if not late or movement.deadline.has_passed or (held and not may_start):
                break
            for name in held:
                progress(f"letting mysqld of {name} start")
                started.add(name)
                with contextlib.suppress(HostError):  # the survivor then counts as silent
                    skips.enter_context(_skipping_pre_start(cluster.host(name)))
            time.sleep(POLL_SECONDS)
            found |= {name: _ask(cluster, cluster.host(name), secrets) for name in late}
            for facts in filter(None, (found[name].facts for name in late)):
                movement.note(facts)
    return found | {name: _with_logged_state(cluster.host(name), found[name]) for name in survivors}


class _Movement:
    """A `deadline` that is renewed whenever a member gets further with its recovery or its relay log."""

    def __init__(self, seconds: float, progress: Progress) -> None:
        self._progress = progress
        self._visited: set[tuple[str, str]] = set()
        self.deadline = Deadline(seconds)

    def note(self, facts: MemberFacts) -> None:
        seen, text = facts.report.observation, facts.report.note
        if seen and (left := (seen.gtid_received - seen.gtid_executed).count()):
            text += f" ({left} transactions to apply)"
        is_new = (facts.node, text) not in self._visited
        self._visited.add((facts.node, text))
        if is_new and text:
            self._progress(f"waiting: {facts.node}: {text}")
        is_applying = seen and seen.gtid_owned and facts.still_seconds is not None and facts.still_seconds < 1
        if is_new or is_applying:
            self.deadline.renew()


def _is_primary(found: SurvivorProbe) -> bool:
    return bool(found.facts and found.facts.report.lease_seconds and found.mysql and found.mysql.writable)


def _is_held(host: InventoryHost, found: SurvivorProbe) -> bool:
    """Whether mysqld has had no process for some time, and its data directory is not being copied."""
    if found.facts is None or (found.facts.still_seconds or 0.0) < HELD_SECONDS:
        return False
    with contextlib.suppress(HostError):
        return not services_of(host).is_active(Unit.MYSQLD, timeout=ANSWER_SECONDS)
    return False


@contextlib.contextmanager
def _skipping_pre_start(host: InventoryHost) -> Iterator[None]:
    path = f"{HostLayout(host.directory).state}/{pre_start_protocol.OPEN}"
    reach(host).write_file(path, b"", mode=0o600)
    try:
        yield
    finally:
        with contextlib.suppress(HostError):  # if mysqld's unit is stopped, no check has removed it
            reach(host).run(["rm", "-f", "--", path], timeout=COMMAND_SECONDS)


def _secrets(cluster: ClusterInventory) -> Secrets:
    return load_secrets(cluster.credentials / "secrets.json")


def _ask_all(cluster: ClusterInventory, secrets: Secrets) -> dict[str, SurvivorProbe]:
    cluster = with_known_ports(cluster)
    with ThreadPoolExecutor(max_workers=len(cluster.hosts)) as pool:
        probes = pool.map(lambda host: _ask(cluster, host, secrets), cluster.hosts)
        return dict(zip(cluster.members(), probes, strict=True))


def _with_logged_state(host: InventoryHost, found: SurvivorProbe) -> SurvivorProbe:
    """Return `found` with the cluster state from the Raft log on disk, if that is newer.

    The log can be ahead of the controller: without a majority, a restarted controller does not apply its whole log."""
    if found.host_error or found.facts is None:
        return found
    try:
        state: ClusterState = from_json(run_on_host(host, "log-state"), ClusterState)
    except HostError:
        return found
    if state.version <= found.facts.state.version:
        return found
    return msgspec.structs.replace(found, facts=msgspec.structs.replace(found.facts, state=state))


def _is_incomplete(host: InventoryHost, found: SurvivorProbe) -> bool:
    if found.host_error or found.facts is None:
        return not found.host_error
    asked_mysqld = found.mysql is not None and found.facts.report.mysql is not None  # by the CLI and the controller
    return host.has_mysql and not asked_mysqld


def _ask(cluster: ClusterInventory, host: InventoryHost, secrets: Secrets) -> SurvivorProbe:
    probe = SurvivorProbe(host_error=_host_error(host))
    # If SSH does not reach the host, ask the controller only directly, to avoid a second SSH timeout.
    api = ApiClient.from_directory(cluster.credentials) if probe.host_error else api_of(cluster)
    try:
        facts = api.get(host.member, "/v1/member", ASK_SECONDS, MemberFacts)
        probe = msgspec.structs.replace(probe, facts=facts)
    except CallError as error:
        probe = msgspec.structs.replace(probe, facts_error=str(error))
    return _ask_mysql(cluster, host, probe, secrets) if host.has_mysql else probe


def _host_error(host: InventoryHost) -> str:
    """Return why the host itself does not answer, "" if it does."""
    try:
        reach(host).run(["true"], timeout=ANSWER_SECONDS)
        services_of(host).is_active(Unit.CONTROLLER, timeout=ANSWER_SECONDS)
    except HostError as error:
        return str(error)
    return ""


def _ask_mysql(cluster: ClusterInventory, host: InventoryHost, probe: SurvivorProbe, secrets: Secrets) -> SurvivorProbe:
    """Ask mysqld, through its unix socket, which transactions it has.

    If that fails, record only whether this machine gets an answer from mysqld's TCP port."""
    error = "its data can only be read on its host"
    if not probe.host_error:
        try:
            with connect(own_endpoint(host, secrets), connect_timeout=ANSWER_SECONDS, timeout=ASK_SECONDS) as conn:
                seen = msgspec.structs.replace(observe(conn), group=profile_for(cluster.engine).read_group(conn))
                seen = with_replication_options(conn, seen) if seen.channel else seen
                return msgspec.structs.replace(probe, mysql=seen, mysql_answers=True)
        except MySQLError as failure:
            error = str(failure)
    try:
        answers = _greets(host.member)
    except OSError as failure:
        answers, error = False, failure.strerror or str(failure)
    return msgspec.structs.replace(probe, mysql_answers=answers, mysql_error=error)


def _greets(member: Member) -> bool:
    """Whether mysqld sends its greeting on a new TCP connection. Raises OSError."""
    with socket.create_connection(split_address(member.mysql or ""), timeout=ASK_SECONDS) as connection:
        return bool(connection.recv(1))


def force(
    cluster: ClusterInventory, plan: ForcePlan, *, by: str, progress: Progress, timeout: float = TIMEOUT_SECONDS
) -> bool:
    """Carry out the plan and wait until the new primary is writable. Raises RaftctlError.

    Return False if its writes still wait for replicas at the timeout, as the policy `strict` demands."""
    cluster = with_known_ports(cluster)
    # Not the lock of the long operations: one that hangs without a majority must not delay this command.
    with lock_this_machine(cluster, "force-members", file=FORCE_FILE):
        survivors = [cluster.host(name) for name in plan.survivors]
        stopped = [*survivors]  # hosts whose controllers must be started again, even after a failure
        progress(f"stopping the controllers of {', '.join(plan.survivors)}")
        try:
            for host in survivors:
                _hold_controller(host)
            progress("asking the lost hosts once more")
            _require_still_lost(cluster, plan)
            for name in plan.fence:
                progress(f"fencing {name}")
                host = cluster.host(name)
                if _has_controller(host):  # a reinstalled host has no controller
                    stopped.append(host)
                    _hold_controller(host)
                if host.has_mysql:
                    kill_mysqld(host, timeout=ANSWER_SECONDS)
            if cluster.engine is Engine.GROUP:
                _end_old_group([cluster.host(name) for name in _old_group(plan)])
                if plan.target not in _old_group(plan):
                    _end_delay(cluster, plan.target)
            if plan.copies.acks:
                plan = _with_last_writes(cluster, plan)
            donor, command = _choose_donor(survivors, plan, by=by)
            command = msgspec.structs.replace(command, revoked=revoked_here(cluster.credentials))
            progress(f"{donor.name} has the longest log: the cluster continues from this Raft log")
            changing, stopped = stopped, []
            _change_logs(donor, [host for host in changing if host is not donor], command)
        finally:
            on_all(_start_controller, stopped)
    progress(f"waiting until {plan.target} is writable")
    return _wait_until_writable(cluster, plan, progress, timeout=timeout)


def _require_still_lost(cluster: ClusterInventory, plan: ForcePlan) -> None:
    """Refuse if a lost member is back since `plan` was made. Its new writes could be lost.

    The caller must stop the surviving controllers first. Otherwise they could renew the old primary's lease.
    Lost members could renew it too, or keep its failsafe going, but only if they are a majority.
    With semi-sync, this function also stops the receiver threads of the surviving replicas.
    Raises RefusedError, MySQLError."""
    secrets, rules = _secrets(cluster), rules_for(cluster.engine)
    if refusals := judge_again(rules, cluster.members(), _ask_all(cluster, secrets), plan):
        raise _came_back([refusal.text for refusal in refusals], refusals[0].reason)
    if not cluster.engine.traits.uses_channel:
        return  # the survivors' mysqlds are killed next
    left = GTIDSet()
    # The old primary may have been back for a moment, and a replica acknowledges writes even without its controller.
    # So check that the new primary has everything that the replicas have received. The new primary may keep receiving:
    # it applies everything that it has acknowledged before it accepts writes.
    for name in plan.replicas:
        with log_in(own_endpoint(cluster.host(name), secrets)) as conn:
            stop_receiving(conn, spare=(), timeout=ANSWER_SECONDS)
            left |= observe(conn).holds - plan.lost
    if left:
        with log_in(own_endpoint(cluster.host(plan.target), secrets)) as conn:
            left -= rules.holdings(observe(conn)) or GTIDSet()
    if left:
        why = f"the planned primary, {plan.target}, lacks {left.count()} new transactions ({left})"
        raise _came_back([why], ForceReason.PLAN_CHANGED)


def _with_last_writes(cluster: ClusterInventory, plan: ForcePlan) -> ForcePlan:
    """Add what the new primary has acknowledged since the plan. No replica may join the sync set without it (rule R6).

    Raises MySQLError."""
    with log_in(own_endpoint(cluster.host(plan.target), _secrets(cluster))) as conn:
        held = rules_for(cluster.engine).holdings(observe(conn)) or GTIDSet()
    return msgspec.structs.replace(plan, target_gtids=plan.target_gtids | held)


def _came_back(causes: list[str], reason: ForceReason) -> RefusedError:
    hint = "if `raftctl status` shows that the cluster does not continue by itself, run the command again"
    return RefusedError("cancelled, because a lost host came back", reason=reason.value, causes=causes, hint=hint)


def _old_group(plan: ForcePlan) -> list[str]:
    """Return the survivors that may be in the old MySQL group, the new primary last."""
    is_outside = any(member.name == plan.target for member in plan.swap.promoted)
    return [*plan.replicas] if is_outside else [*plan.replicas, plan.target]


def _end_delay(cluster: ClusterInventory, name: str) -> None:
    """Let a delayed replica apply what it has. In a MySQL group, its controller does not look for a delay."""
    with log_in(own_endpoint(cluster.host(name), _secrets(cluster))) as conn:
        if with_replication_options(conn, observe(conn)).by_hand.delay_seconds:
            clear_delay(conn, timeout=ANSWER_SECONDS)


def _end_old_group(members: Sequence[InventoryHost]) -> None:
    """End the old Group Replication group by killing the mysqld of each member.

    Each mysqld then restarts without joining a group. The new primary must be the last host in `members`."""
    # STOP GROUP_REPLICATION would take a minute, and group_replication_force_members would keep the old group name.
    for host in members:
        kill_mysqld(host, timeout=ANSWER_SECONDS)


def _choose_donor(
    survivors: Sequence[InventoryHost], plan: ForcePlan, *, by: str
) -> tuple[InventoryHost, ForceMembers]:
    """Return the survivor with the newest Raft log, and a ForceMembers entry for that log."""
    ends: dict[str, LogEnd] = {host.name: from_json(run_on_host(host, "log-end"), LogEnd) for host in survivors}
    name, number = choose_log_donor(ends, target=plan.target, incarnation=plan.incarnation)
    donor = next(host for host in survivors if host.name == name)
    command = ForceMembers(
        at_ms=int(time.time() * 1000),
        by=by,
        incarnation=number,
        survivors=plan.survivors,
        learners=tuple(name for name in (*plan.survivors, *plan.excluded, *plan.readers) if name != donor.name),
        target=plan.target,
        target_gtids=plan.target_gtids,
        why="; ".join(plan.losses),
        branch=random.token_hex(4),
        promoted=tuple(member.name for member in plan.swap.promoted),
        demoted=tuple(member.name for member in plan.swap.demoted),
        settings=plan.swap.settings,
        required_acks=plan.copies.acks,
    )
    return donor, command


def _change_logs(donor: InventoryHost, others: Sequence[InventoryHost], command: ForceMembers) -> None:
    """Append `command` to the Raft log of `donor`, and empty the Raft logs of `others`.

    The caller must first stop the controllers on `donor` and `others`. This function starts them again.
    If a host's log cannot be emptied, the controller on that host stays stopped.
    Otherwise, that controller could keep the old cluster running, and writes could be lost."""
    stopped = [host.name for host in others]

    def join(host: InventoryHost) -> None:
        run_on_host(host, "join-with-empty-log", str(end.incarnation), end.branch)
        _start_controller(host)
        stopped.remove(host.name)

    hint = f"run the same command again. If {donor.name} is permanently lost, see docs/operate/recovery.md "
    hint += "(A host fails while the command runs)"
    try:
        # The donor goes first, so that one full log remains after any failure.
        answer = run_on_host(donor, "become-sole-voter", data=to_json(command))
        end: LogEnd = from_json(answer, LogEnd)  # the actual result: an earlier attempt may have changed the log
        _start_controller(donor)
        hint = "repair the failed hosts, then run the same command again. See `raftctl status` for the other hosts"
        on_all(join, others)
    except (HostError, KeyboardInterrupt) as error:
        with contextlib.suppress(HostError):
            _start_controller(donor)  # the donor may already have the new log
        names = ", ".join(stopped)
        cause = error if isinstance(error, HostError) else "interrupted"
        failure = HostError("the command did not finish", causes=[cause], hint=hint)
        if names:
            failure.add_note(f"on {names}, the controller stays stopped and mysqld accepts no writes")
        raise failure from error


def choose_log_donor(ends: Mapping[str, LogEnd], *, target: str, incarnation: int) -> tuple[str, int]:
    """Choose the survivor with the newest Raft log. Raises HostError if all logs are empty.

    Return the survivor's name, and a serial number for this run of `force-members`. Normally, that number is
    `incarnation`. It is higher if a member with an empty log has already reached it, but the chosen one has not."""
    logs = {name: end for name, end in ends.items() if end.last_index}
    if not logs:
        raise HostError(f"the Raft logs of {', '.join(ends)} are empty: the cluster cannot continue from them")

    def rank(name: str) -> tuple[int, int, int, bool]:
        end = logs[name]
        return end.incarnation, end.last_term, end.last_index, name == target

    donor = max(logs, key=rank)
    latest = max(end.incarnation for end in ends.values())
    is_behind = logs[donor].incarnation < incarnation <= latest  # only members with empty logs have used the number
    return donor, latest + 1 if is_behind else incarnation


def _has_controller(host: InventoryHost) -> bool:
    """Whether the host has a controller's configuration. Assume so if reading it fails."""
    with contextlib.suppress(HostError):
        return reach(host).read_file(HostLayout(host.directory).config) is not None
    return True


def _wait_until_writable(cluster: ClusterInventory, plan: ForcePlan, progress: Progress, *, timeout: float) -> bool:
    movement, lacks_replicas = _Movement(timeout, progress), False

    def problem(facts: MemberFacts) -> str:
        nonlocal lacks_replicas
        state, seen = facts.state, facts.report.observation
        if state.incarnation >= plan.incarnation and seen is not None:
            if seen.writable and not state.is_short_of_acks():
                return ""
            lacks_replicas = state.is_short_of_acks() and state.required_gtids <= seen.gtid_executed
        movement.note(facts)
        return facts.report.note or "its controller answers, but reports no reason"

    api, member = api_of(cluster), cluster.host(plan.target).member
    for _ in movement.deadline.tries():
        lacks_replicas = False
        if not (last := wait_for_member(api, member, timeout=0.0, problem=problem)):
            return True
    if lacks_replicas:
        return False
    raise NoQuorumError(
        f"the membership changed, but {plan.target} is not writable after {movement.deadline}",
        causes=[last],
        hint=f"see `raftctl status` and `raftctl logs {plan.target}`",
    )


def describe(plan: ForcePlan, *, in_group: bool) -> list[str]:
    """Return the steps of the plan, one line each. `in_group`: the members form a MySQL group."""
    others = [name for name in plan.survivors if name != plan.target]
    restarted = ", ".join(_old_group(plan) if plan.swap.promoted else plan.survivors) if in_group else ""
    lines = [
        f"stop the controllers of {', '.join(plan.survivors)}",
        *(f"kill the mysqld and the controller of {name}. It returns as a new member" for name in plan.fence),
        *([f"restart the mysqlds of {restarted}: the old MySQL group ends"] if restarted else []),
        "continue the cluster from the newest Raft log of the remaining members",
        *plan.swap.plan,
        f"make {plan.target} the primary in epoch {plan.epoch}"
        + ("; it starts a new MySQL group and accepts writes" if in_group else ""),
    ]
    if others:
        lines.append(f"let {', '.join(others)} join again, and compare their data with {plan.target}")
    if plan.copies.witness:
        lines.append(f"let {plan.copies.witness} stand in for a replica until that has joined")
    if plan.readers:
        lines.append(f"let {', '.join(plan.readers)} follow {plan.target}, still without a vote")
    away = [name for name in plan.excluded if name not in plan.fence]
    if away:
        lines.append(
            f"exclude {', '.join(away)}. Start them ONLY when they can reach {plan.survivors[0]}: then they join "
            "again by themselves. If you start them earlier, they might continue the old cluster and accept writes. "
            "If they still run, switch them off: their primary may accept writes even without a controller"
        )
    return lines


def comment(found: SurvivorProbe) -> str:
    """Describe in one line what the host's controller, mysqld and SSH server answered."""
    api = "answers" if found.facts else found.facts_error or "does not answer"
    return f"API: {api}; MySQL: {_mysql_line(found)}; SSH: {found.host_error or 'answers'}"


def _mysql_line(found: SurvivorProbe) -> str:
    if found.mysql is None:
        return found.mysql_error or "none"
    problem = f", InnoDB reports damaged data: {found.damage}" if found.damage else ""
    if found.is_half_copied:
        problem = ", not used: its data are incomplete"
    return f"{found.mysql.holds.count()} transactions{problem}"
