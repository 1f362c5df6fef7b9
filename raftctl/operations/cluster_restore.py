"""`raftctl restore` without `--into`: bring the whole cluster to a point of its backups.

    build and prove the copy                    the cluster serves
    hold the controllers, fence, archive        a failure lets the cluster go on
    --- the point of no return: the marks on the hosts get the plan ---
    begin a history, install the copy on the primary, give up the data of the others
    continue the Raft log as `force-members` does (rule R10), and release the controllers

The primary gets a new server UUID, and a MySQL group a new name, so no GTID is used again. Its controller is released
last: as long as that one waits, nobody has written, and every step may be repeated."""

from __future__ import annotations

import contextlib
import secrets as random
import time
from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from raftctl import __version__
from raftctl.backup.jobs import Job, PlanRestore
from raftctl.backup.restoring import cluster_jobs as jobs
from raftctl.backup.restoring.restore import Built, UnreadableTables
from raftctl.backup.restoring.restore_point import Plan, Target, differing, not_archived
from raftctl.backup.scratch_server import Progress
from raftctl.backup.storage.catalog import timestamp
from raftctl.bootstrap.backups import settings_for
from raftctl.bootstrap.checks.startup import read_startup
from raftctl.bootstrap.existing_cluster import check_members, check_passwords_in_use
from raftctl.bootstrap.formation import read_status, wait_for_zones
from raftctl.bootstrap.on_host import run_on_host
from raftctl.bootstrap.vip_on_host import in_its_network
from raftctl.client.catching_up import CatchUp
from raftctl.client.dial import api_of
from raftctl.client.known_servers import revoked_here, with_known_ports
from raftctl.client.mysql_login import admin_endpoint, admin_secret, log_in
from raftctl.client.waiting import FIRST_CALL_SECONDS, on_all
from raftctl.cluster.codec import from_json, to_json
from raftctl.cluster.commands import ForceMembers
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.settings.zones import is_zoned
from raftctl.cluster.state import ClusterState, Phase
from raftctl.controller.watchers.applications import scheduled_events
from raftctl.controller.watchers.data import emptied
from raftctl.errors import HostError, RaftctlError, RefusedError, UsageError, of_member
from raftctl.formats import to_stored
from raftctl.hosts.activity import MysqldActivity
from raftctl.hosts.reach import located, reach, services_of
from raftctl.hosts.services import Unit
from raftctl.inventory.model import ClusterInventory
from raftctl.member_files.config import load_secrets
from raftctl.member_files.forced_log import LogEnd
from raftctl.member_files.restore_mark import HOLD, RELEASED, RestoreMark, RestorePhase
from raftctl.mysql.connection.version import ServerVersion
from raftctl.mysql.observe.server_facts import ServerFacts
from raftctl.mysql.other_engines.recipient import Emptied
from raftctl.mysql.own_options import for_other_host
from raftctl.mysql.profile import profile_for
from raftctl.operations import restore_plan as rules
from raftctl.operations.backup_jobs import run_on_member
from raftctl.operations.force_members import choose_log_donor
from raftctl.operations.restore_hosts import RestoredHost
from raftctl.planner.backup_duties import lineage_of
from raftctl.planner.disaster.copies import GO_ON, Copies, plan_copies
from raftctl.reports.backups import Order
from raftctl.reports.facts import MemberFacts, MySQLState
from raftctl.reports.observation import MySQLObservation
from raftctl.runner.steps import Step
from raftctl.status.model import ClusterStatus, IssueCode
from raftctl.waiting import ANSWER_SECONDS, COMMAND_SECONDS, Deadline, Patience

TIMEOUT_SECONDS: Final = Patience(360.0)  # a rebuild that had to wait for its donor pauses for up to 300 s
SETTLE_SECONDS: Final = 30.0  # for a failover or a restart that is under way
_PASSING: Final = (
    *(IssueCode.MEMBER_UNREACHABLE, IssueCode.CHANGE_UNDER_WAY, IssueCode.PRIMARY_NOT_WRITABLE, IssueCode.ACKS_SHORT),
    *(IssueCode.NOT_IN_SYNC_SET, IssueCode.NOT_ACKNOWLEDGING, IssueCode.DURABILITY_LOWERED),
    *(IssueCode.WRITES_IN_ONE_ZONE, IssueCode.REBUILDING, IssueCode.WITNESS_LOG),
)


class ClusterRestore:
    """Looks at the cluster and the repository, and changes nothing before its `steps` run. Raises RaftctlError.

    `warnings`: what will be given up. `notes`: what the operator must know afterwards."""

    def __init__(
        self, cluster: ClusterInventory, target: Target, *, by: str, progress: Progress, timeout: float | None = None
    ) -> None:
        self._cluster, self._target, self._by = with_known_ports(cluster), target, by
        self.progress, self._timeout = progress, timeout or TIMEOUT_SECONDS
        self._secrets = load_secrets(cluster.credentials / "secrets.json")
        self._command = rules.command_for(target)
        self._is_latest = target.is_present and not (target.history or target.cluster)
        self._is_foreign = False
        self._phase = RestorePhase.REVERSIBLE
        self.warnings: list[str] = []
        progress("asking every host", None)
        earlier = self._survey()
        if earlier:
            self._resume(earlier)
        elif opened := rules.opened(self._state, self._command, self._holds.values(), self._released.values()):
            note = "this has only finished an earlier restore to that point. To restore anew, run the command again"
            self._mark = replace(opened, primary=self._state.last_primary, notes=(*opened.notes, note))
            planning = PlanRestore(target=replace(target, accepts_differences=True))  # the data are restored already
            self.plan: Plan = from_json(opened.plan.encode(), Plan) if opened.plan else self._run(planning)
            self._phase = RestorePhase.REOPENED
        else:
            try:
                self._begin()
            except RaftctlError as error:
                self._say_held(error)
                raise

    @property
    def primary(self) -> str:
        return self._mark.primary

    @property
    def notes(self) -> list[str]:
        return [
            *self._mark.notes,
            *(f"{name} lacks the restored data: when it is back, see `raftctl status`" for name in self._away),
        ]

    @property
    def _away(self) -> list[str]:
        return [host.name for host in self._cluster.hosts if host.has_mysql and host.name not in self._seen]

    def steps(self) -> list[Step]:
        wait = Step(self._wait, "waiting for the members", plan=["wait until all members have the restored data"])
        if self._phase is RestorePhase.REOPENED:
            return [Step(self._drop_stale_logs), Step(self._release), wait]
        route, is_stopped = self.plan.route, self._phase is not RestorePhase.REVERSIBLE
        build = (
            f"build the data of {timestamp(self.plan.time)} on {self.primary}, from the base backup "
            f"{route.base.copy[:8]} and {(route.gtids - route.base.gtids).count()} transactions, and prove them"
        )
        stop = "stop all writes and disconnect all clients" + ("" if self._is_foreign else "; archive the last writes")
        install = f"replace the data of {self.primary} with that copy. From here on there is no way back"
        reopen = f"make {self.primary} the primary, and rebuild the other members from it"
        before = [
            Step(self._build, plan=[build], undo=self._discard_unfinished),
            Step(self._stop_writes, "stopping all writes", plan=[stop], undo=self._go_on_as_before),
            Step(self._archive, is_done=lambda: self._is_foreign),
        ]
        return [
            *(() if is_stopped else before),
            Step(self._hold if is_stopped else self._pass_return, is_final=True, undo=self._say_unfinished),
            Step(self._end_group),
            Step(self._build_again, is_done=lambda: not is_stopped or self._is_installed()),
            Step(self._install, f"replacing the data of {self.primary}", plan=[install], is_done=self._is_installed),
            Step(self._give_up_others, "giving up the data of the other members"),
            Step(self._continue_log, "continuing the Raft log", plan=[reopen]),
            Step(self._release, "releasing the controllers"),
            wait,
        ]

    # --- looking ---------------------------------------------------------------------------------------

    def _survey(self) -> RestoreMark | None:
        """Return the mark of a restore that must be finished."""
        for _ in Deadline(SETTLE_SECONDS).tries(1.0):
            self._ask_hosts()
            self._seen = self._observe()
            self._written = rules.written(self._state, self._seen)
            earlier = rules.past_return(self._state, self._hosts, self._holds)
            is_settled = self._written.is_all and self._absent.keys().isdisjoint(self._state.sync_set)
            are_up = all(name in self._absent for name in self._away)  # an earlier attempt may have restarted some
            if are_up if self._holds else is_settled and (are_up or not self._released):
                break
        self._check_members()
        rules.require_enough(self._state, self._absent, is_stopped=earlier is not None)
        return earlier

    def _check_members(self) -> None:
        """The roles and votes are those of the Raft log, whatever the inventory says."""
        listed, members = self._state.members | self._cluster.members(), self._state.members.items()
        check_members(self._cluster, {m: replace(one, role=listed[m].role, vote=listed[m].vote) for m, one in members})

    def _ask_hosts(self) -> None:
        self._hosts: dict[str, RestoredHost] = {}
        self._absent: dict[str, str] = {}
        self._holds: dict[str, RestoreMark] = {}
        self._released: dict[str, RestoreMark] = {}

        def ask(one: RestoredHost) -> None:
            try:
                services_of(one.host).is_active(Unit.CONTROLLER, timeout=ANSWER_SECONDS)
                for name, marks in ((RELEASED, self._released), (HOLD.name, self._holds)):
                    if mark := one.read_mark(name):
                        marks[one.name] = mark
                self._hosts[one.name] = one
            except HostError as error:
                self._absent[one.name] = of_member(one.name, error)

        profile = profile_for(self._cluster.engine)
        on_all(ask, [RestoredHost(host, self._secrets, profile) for host in self._cluster.hosts])
        self._read_state()

    def _read_state(self) -> None:
        states = self._on_each(RestoredHost.logged_state).values()
        self._state = max(states, key=lambda state: (state.incarnation, state.version), default=ClusterState())
        if self._state.phase is Phase.UNINITIALIZED:
            text, hint = "no host with a Raft log answers", "start the hosts, or run `raftctl bootstrap`"
            raise RefusedError(text, reason="not-initialized", causes=self._absent.values(), hint=hint)

    def _observe(self) -> dict[str, MySQLObservation]:
        return {name: seen for name, seen in self._on_each(RestoredHost.observe).items() if seen}

    def _on_each[R](self, work: Callable[[RestoredHost], R]) -> dict[str, R]:
        results: dict[str, R] = {}
        on_all(lambda one: results.update({one.name: work(one)}), list(self._hosts.values()))
        return results

    def _run[R](self, job: Job[R], member: str = "") -> R:
        host = self._cluster.host(member or self.primary)
        if (settings := settings_for(self._cluster, host)) is None:
            raise UsageError(f"{self._cluster.name} has no backups", hint="set backup.repository in the inventory")
        if self._target.cluster and isinstance(job, PlanRestore | jobs.Build):  # these only read the repository
            settings = replace(settings, cluster=self._target.cluster)
        # mysqld clones the copy through its own loopback address
        return run_on_member(host, settings, job, self.progress, prefix=in_its_network(host, may_share=True))

    def _order(self, gtids: GTIDSet) -> Order:
        lineage = lineage_of(self._state, self._secrets.cluster_id)
        return Order(
            lineage=lineage, epoch=self._state.epoch, executed=gtids, kept=gtids, required=self._state.required_gtids
        )

    def _controllers(self) -> list[MemberFacts]:
        """Return the answers of those that are at work."""
        members = {name: one.host.member for name, one in self._hosts.items()}
        answers = api_of(self._cluster).fetch_all(members, "/v1/member", FIRST_CALL_SECONDS, MemberFacts)
        return [answer for answer in answers.values() if not isinstance(answer, str)]

    def _choose_primary(self, earlier: str = "") -> str:
        base = self.plan.route.base
        return rules.choose_primary(self._state, self._seen, base.member if base.needs_keys else earlier)

    def _begin(self) -> None:
        state, controllers = self._state, self._controllers()
        check_passwords_in_use(self._cluster, controllers, self._secrets)
        if len({one.secrets for one in controllers} - {""}) > 1 or any(
            one.version != __version__ for one in controllers
        ):
            text, hint = "the hosts differ in raftctl's version or passwords", "run `raftctl bootstrap`"
            raise RefusedError(text, reason="hosts-differ", hint=hint)
        reader = rules.choose_primary(state, self._seen)
        archive = self._run(jobs.JudgeArchive(order=self._order(self._written.gtids)), reader)
        self._target = replace(self._target, own=archive.history)
        self.plan = self._run(PlanRestore(target=self._target), reader)
        self._is_latest |= self._target.is_present and self.plan.route.history == archive.history
        primary, branch = self._choose_primary(), rules.branch_prefix(self._command) + random.token_hex(4)
        self._mark = RestoreMark(command=self._command, incarnation=state.incarnation, branch=branch, primary=primary)
        self._run(jobs.CheckFit(route=self.plan.route))
        self._check_rebuilds(self.plan.route.base.bytes, needs_keys=self.plan.route.base.needs_keys)
        self._is_foreign = archive.is_foreign
        self.warnings += rules.losses(
            state, self.plan, self._written, archive, is_latest=self._is_latest, source=self._target.cluster
        )
        self.warnings += [f"{name} does not answer, and keeps the old data until it is back" for name in self._away]
        self.warnings += self._copies().warnings

    def _copies(self) -> Copies:
        return plan_copies(self._state, self.primary, self._hosts.keys() - self._away)

    def _check_rebuilds(self, size: int, *, needs_keys: bool) -> dict[str, ServerFacts]:
        names = sorted({self.primary, *self._observe()})
        facts = {name: self._run(jobs.InspectRecipient(bytes=size), name) for name in names}
        rules.require_rebuilds(self._state, self.primary, facts, needs_keys=needs_keys)
        return facts

    def _resume(self, mark: RestoreMark) -> None:
        if mark.command != self._command:
            text = "a restore to another point has begun to replace the data"
            raise RefusedError(text, reason="restore-unfinished", hint=f"finish it first: `{mark.command}`")
        self.plan, self._phase = from_json(mark.plan.encode(), Plan), mark.phase
        self._mark = replace(mark, primary=self._choose_primary(mark.primary))
        if not self._is_installed():
            self._run(jobs.CheckFit(route=self.plan.route))
        self.warnings.append("this finishes an interrupted restore, which has given up the old data already")

    # --- while there is a way back ---------------------------------------------------------------------

    def _build(self) -> None:
        built = self._build_copy(is_rehearsed=False)
        facts = self._check_rebuilds(built.bytes, needs_keys=built.needs_keys)  # the replay may have changed both
        self._try_options(facts)
        if self._written.is_all and not self._is_foreign:
            # Neither a backlog nor a repository that refuses writes is to show only when the cluster has stopped.
            self._archive_on([self.primary, *sorted(self._seen.keys() - {self.primary})], jobs.Archive())
            self._move_on()
        else:
            self._run(jobs.TryWriting())

    def _try_options(self, facts: dict[str, ServerFacts]) -> None:
        """Every member will start on these data. Those with the same options share a trial."""
        members: dict[tuple[str, ...], list[str]] = {}
        for name, one in facts.items():
            host = located(self._cluster.host(name))
            startup = read_startup(reach(host), host.mysql_socket, one.variables)
            arguments = startup.as_arguments(ServerVersion.parse(one.version))
            members.setdefault(for_other_host(arguments, facts[self.primary].plugin_files or ()), []).append(name)
        for shared, names in members.items():
            self._run(jobs.TryOptions(route=self.plan.route, members=tuple(names), arguments=shared))

    def _build_copy(self, *, is_rehearsed: bool) -> Built:
        built = self._run(jobs.Build(plan=self.plan, is_rehearsed=is_rehearsed, falls_back=not self._target.base))
        self.plan = replace(self.plan, route=built.route)
        notes = (*built.notes, *built.differences)
        if built.differences and self._phase is RestorePhase.REVERSIBLE and not self._target.accepts_differences:
            raise differing(built.differences)
        if built.unreadable:
            error = UnreadableTables(built.route, built.unreadable)
            if self._phase is RestorePhase.REVERSIBLE:
                raise error
            notes = (*notes, str(error))  # the old data are gone, and the other tables are better than none
        self._mark = replace(self._mark, notes=(*self._mark.notes, *notes))
        return built

    def _say_held(self, error: BaseException) -> None:
        if files := [f"{name}:{self._hosts[name].directory}/{HOLD.name}" for name in sorted(self._holds)]:
            error.add_note(f"an earlier restore holds controllers. To cancel it, delete {', '.join(files)}")

    def _discard_unfinished(self, error: BaseException) -> None:
        self._say_held(error)
        self._run(jobs.Discard(unless_built=True))

    def _move_on(self) -> None:
        """`--latest` includes what was written while the copy was built."""
        if self._is_latest:
            before = self.plan.route
            self.plan = self._run(PlanRestore(target=replace(self._target, base=before.base.copy)))
            if (self.plan.route.history, self.plan.route.gtids) != (before.history, before.gtids):
                self._build_copy(is_rehearsed=True)

    def _store(self, mark: RestoreMark) -> None:
        self._mark, self._phase = mark, mark.phase
        self._on_each(lambda one: one.write(HOLD.name, to_stored(mark)))

    def _hold(self) -> None:
        self._store(self._mark)
        self._on_each(RestoredHost.end_controller)

    def _stop_writes(self) -> None:
        self._hold()
        on_all(RestoredHost.fence, [one for one in self._hosts.values() if one.host.has_mysql])
        self._read_state()  # the copy may have taken hours
        self._check_members()
        rules.require_enough(self._state, self._absent, is_stopped=False)
        if self._state.incarnation != self._mark.incarnation or self._controllers():
            text = "a controller is still at work, or `force-members` has run meanwhile"
            raise RefusedError(text, reason="plan-changed", hint="see `raftctl doctor`, and run the same command again")

    def _go_on_as_before(self, error: BaseException) -> None:
        self._on_each(lambda one: one.remove(HOLD.name))
        self._holds = {}
        error.add_note("no data were changed, and the controllers let the cluster go on")

    def _archive(self) -> None:
        """Archive every acknowledged write, unless the plan has said that this is impossible."""
        hosts = {name: one.host for name, one in self._hosts.items() if one.host.has_mysql}
        activities = {name: MysqldActivity(reach(host), services_of(host)) for name, host in hosts.items()}
        for deadline in Deadline(self._timeout).tries(0.5):  # fencing may have killed a mysqld
            seen = self._observe()
            for name, activity in activities.items():
                if name not in seen:
                    self.progress(f"waiting: {name}: {activity.look(deadline)}", None)
                elif backlog := (seen[name].holds - seen[name].gtid_executed).count():
                    deadline.note_backlog(backlog, of=name)
                    self.progress(f"waiting: {name} has {backlog} transactions to apply", None)
            now = rules.written(self._state, seen)
            holders = [name for name in sorted(seen) if now.gtids <= seen[name].gtid_executed]
            is_strict = self._written.is_all or now.is_all  # the primary may have come back
            is_ready = now.is_all and holders and self.primary in seen
            if is_ready if is_strict else deadline.has_passed or not rules.still_applies(self._state, seen):
                break
        else:
            text = "no member that answers is known to have applied every acknowledged write"
            raise RefusedError(text, reason="not-archived", hint="see `raftctl status`")
        holders.sort(key=lambda name: (self._hosts[name].has_given_up(), name != self._state.last_primary))
        try:
            self._archive_on(holders, jobs.Archive(order=self._order(now.gtids), is_salvage=not now.is_all))
        except RefusedError as error:
            if is_strict:
                raise
            self._mark = replace(self._mark, notes=(*self._mark.notes, str(error)))
        self._move_on()
        secured = self.plan.route.gtids if self._is_latest else now.gtids
        if not (is_strict or now.gtids <= secured or self._target.accepts_differences):
            raise not_archived(now.gtids - secured)
        if is_strict and (left := (now.gtids | rules.written(self._state, self._observe()).gtids) - secured):
            text = f"the restore would lose transactions that its plan does not name: {left}"
            raise RefusedError(text, reason="not-archived", hint="run the same command again")

    def _archive_on(self, members: list[str], job: jobs.Archive) -> None:
        """One of them is enough: another one may have the binary logs that the first has lost."""
        causes = []
        for name in members:
            try:
                return self._run(job, name)
            except RaftctlError as error:
                causes.append(error)
        hint = "see `raftctl status`; when the archive works, run the same command again"
        raise RefusedError("cannot archive the last writes", reason="not-archived", causes=causes[:1], hint=hint)

    # --- from the point of no return on ----------------------------------------------------------------

    def _pass_return(self) -> None:
        self._store(replace(self._mark, plan=to_json(self.plan).decode()))

    def _say_unfinished(self, error: BaseException) -> None:
        is_open = self._phase is RestorePhase.REOPENED
        what = "the data are restored, and the controllers go on" if is_open else "the cluster accepts no writes"
        error.add_note(f"{what}. To finish the restore, run `{self._command}`")

    def _is_installed(self) -> bool:
        seen = self._hosts[self.primary].observe() if self._phase >= RestorePhase.INSTALLED else None
        proof = self._mark.installed, self.plan.route.gtids
        return seen is not None and (seen.server_uuid, seen.gtid_executed) == proof

    def _end_group(self) -> None:
        """It would elect a writable primary when it loses the present one, so that one goes last."""
        groups = {name: seen.group for name, seen in self._observe().items() if seen.group and seen.group.members}
        for name in sorted(groups, key=lambda name: groups[name].is_primary):
            self._hosts[name].restart_mysqld()
        on_all(RestoredHost.keep_clients_out, [self._hosts[name] for name in groups])

    def _build_again(self) -> None:
        """The copy may be gone, or its host. No rehearsal can protect data that are given up already."""
        self._build_copy(is_rehearsed=self._hosts[self.primary].has_given_up())

    def _install(self) -> None:
        primary, route = self._hosts[self.primary], self.plan.route
        self._run(
            jobs.BeginHistory(lineage=replace(self._order(GTIDSet()).lineage, branch=self._mark.branch), route=route)
        )
        services_of(primary.host).stop(Unit.WATCHDOG, timeout=COMMAND_SECONDS)  # CLONE turns super_read_only off
        primary.give_up_data()
        primary.forget_transactions()
        installed = self._run(jobs.Install(route=route, disables_events=bool(self._target.cluster)))
        if installed.server_uuid == self._seen[self.primary].server_uuid:
            raise HostError(f"{self.primary} has kept its server UUID", hint=f"see `raftctl logs {self.primary}`")
        events, stopped = installed.events.all_disabled() if self._target.cluster else (installed.events.known, [])
        primary.write(scheduled_events.FILE.name, to_json(events))
        primary.write(emptied.FILE.name, to_stored(emptied.Record(Emptied(installed.clone))))  # it has all the rows
        notes = [*self._mark.notes, *installed.obstacles]
        if names := ", ".join(stopped):
            notes.append(f"these events run in {self._target.cluster}, and are disabled here: {names}")
        if names := ", ".join(installed.events.undecided):
            notes.append(f"these events may have been disabled, or have run: {names}. Enable those that must run")
        try:
            log_in(admin_endpoint(primary.host, self._cluster.admin, admin_secret(self._cluster.admin))).close()
        except RaftctlError:
            notes.append(
                f"{self._cluster.admin.user} cannot log in with the inventory's password: use that of the backup"
            )
        self._store(replace(self._mark, installed=installed.server_uuid, notes=tuple(dict.fromkeys(notes))))

    def _give_up_others(self) -> None:
        others = [one for name, one in self._hosts.items() if one.host.has_mysql and name != self.primary]
        self._seen |= self._observe()
        on_all(RestoredHost.give_up_data, others)
        on_all(RestoredHost.forget_transactions, [one for one in others if one.name in self._seen])
        self._run(jobs.Discard())
        for one in others:  # an earlier attempt may have built its copy there
            with contextlib.suppress(RaftctlError):
                self._run(jobs.Discard(), one.name)

    def _continue_log(self) -> None:
        ends: dict[str, LogEnd] = self._on_each(lambda one: from_json(run_on_host(one.host, "log-end"), LogEnd))
        later = max(self._mark.attempted, *(end.incarnation for end in ends.values())) + 1
        self._store(replace(self._mark, attempted=later))  # a host that is lost now must not share the number
        donor, incarnation = choose_log_donor(ends, target=self.primary, incarnation=later)
        command = ForceMembers(
            at_ms=int(time.time() * 1000),
            by=self._by,
            revoked=revoked_here(self._cluster.credentials),
            incarnation=incarnation,
            survivors=tuple(sorted(self._hosts)),
            learners=tuple(sorted(self._state.members.keys() - {donor})),
            target=self.primary,
            target_gtids=self.plan.route.gtids,
            why=f"`raftctl restore` has brought the cluster to {timestamp(self.plan.time)}",
            branch=self._mark.branch,
            is_restore=True,
            required_acks=self._copies().acks,
        )
        run_on_host(self._hosts[donor].host, "become-sole-voter", data=to_json(command))  # first: one log must remain
        join = "join-with-empty-log", str(incarnation), command.branch
        self._on_each(lambda one: one.name == donor or run_on_host(one.host, *join))

    def _drop_stale_logs(self) -> None:
        """A host that has missed the end may be the only voter and the primary in the log of an earlier attempt."""
        for name in self._holds:
            run_on_host(self._hosts[name].host, "join-with-empty-log", str(self._state.incarnation), self._state.branch)

    def _release(self) -> None:
        if self._phase is not RestorePhase.REOPENED and not self._is_installed():
            raise RefusedError(f"{self.primary} no longer shows the restored data", reason="not-proven")
        for name in sorted(self._hosts, key=lambda name: name == self.primary):
            self._hosts[name].release()
        self._phase = RestorePhase.REOPENED

    def _wait(self) -> None:
        api, deadline = api_of(self._cluster), Deadline(Patience(self._timeout))
        catch_up = CatchUp(deadline)
        for _ in deadline.tries(0.5):
            status = read_status(api, self._cluster.members())
            if not (late := self._late(status)):
                if is_zoned(self._state) and set(self._away).isdisjoint(self._state.data_members):
                    wait_for_zones(api, self._state.members, timeout=self._timeout)
                self._on_each(lambda one: one.remove(RELEASED))
                return
            copying = {f"{one.member}: {one.text}" for one in status.issues if one.code is IssueCode.REBUILDING}
            catch_up.note(status, self._hosts.keys())
            self.progress(f"waiting: {'; '.join(sorted(copying) or late)}", None)
        waits = any(one.code is IssueCode.ACKS_SHORT for one in status.issues)
        hint = "see `raftctl status`" + (f". {GO_ON}" if waits else "")
        raise RaftctlError("not all members work yet", causes=late, hint=hint)

    def _late(self, status: ClusterStatus) -> list[str]:
        """Return what the restore has yet to achieve. Other problems are not its business."""
        expected = self._hosts.keys() - self._away
        working = (MySQLState.PRIMARY, MySQLState.REPLICA)
        late = [
            f"{row.name}: {row.note or row.controller_error or 'it is starting'}"
            for row in status.members
            if row.name in expected
            and ((row.vote == "voter") != row.should_vote or (row.mysql and row.mysql.state not in working))
        ]
        if set(self._away).isdisjoint(self._state.voting_members):
            expected.add("")
        return late or [one.text for one in status.issues if one.code in _PASSING and (one.member or "") in expected]
