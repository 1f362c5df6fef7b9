"""`raftctl member`: list and change the cluster's members.

Each membership change is one decision in the Raft log, which the leader carries out step by step. These commands
request the decision, prepare the host and wait until the change is complete."""

from __future__ import annotations

import re
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Annotated

import typer

from raftctl.cli.app import App, Output
from raftctl.cli.commands import maintenance
from raftctl.cli.commands.bootstrap import show_findings
from raftctl.cli.commands.history import why_given_up
from raftctl.cli.commands.maintenance import Name
from raftctl.cli.confirmation import DryRun, Yes, approved, show_plan
from raftctl.cli.options import Options, with_options
from raftctl.cli.views import render
from raftctl.cli.views.progress import shown
from raftctl.cli.views.render import result
from raftctl.errors import NoQuorumError, RaftctlError, RefusedError, UsageError

if TYPE_CHECKING:
    from raftctl.client.cluster import Cluster
    from raftctl.cluster.facts import MemberFacts
    from raftctl.cluster.gtid import GTIDSet
    from raftctl.cluster.observation import MySQLObservation
    from raftctl.cluster.request_bodies import MemberChange
    from raftctl.cluster.state import ClusterState
    from raftctl.operations.newcomer import Newcomer
    from raftctl.status.model import ClusterStatus

app = App(help="List, add, remove, repair, change and drain members.\n\nExample: raftctl member list")

DECISION_SECONDS = 10.0
ANSWER_SECONDS = 1.0
REMOVAL_SECONDS = 120.0
SEEDING_SECONDS = 24 * 3600.0  # CLONE may take hours to copy the data
POLL_SECONDS = 0.1

Until = Callable[["ClusterState"], bool]


@app.command("list")
@with_options
def list_(options: Options) -> None:
    """List the members with role, vote, MySQL state, zone and priority.

    Example: raftctl member list
    """
    from raftctl.client.cluster import open_cluster

    now = open_cluster(options).status(options.timeout)
    rows = [
        {
            "name": row.name,
            "role": row.role,
            "raft": row.vote,
            "mysql": row.mysql.state if row.mysql else None,
            "sync_set": row.in_sync_set,
            "zone": row.zone,
            "priority": row.priority,
            "address": row.address,
        }
        for row in now.members
    ]
    if options.output is not Output.TABLE:
        render.emit({"cluster": now.cluster, "primary": now.primary, "members": rows}, options.output)
        return
    ranks = {"sync_set": 2, "zone": 3, "priority": 4, "address": 5}
    columns = [render.Column(title.upper().replace("_", " "), rank=ranks.get(title, 0)) for title in rows[0]]
    cells = [[render.Cell(_shown(value)) for value in row.values()] for row in rows]
    screen = render.console(wide=options.wide)
    screen.print(render.table(columns, cells, screen.width))


def _shown(value: object) -> str:
    if isinstance(value, bool):
        return "yes" if value else "no"
    return "-" if value in (None, "") else str(value)


@app.command()
@with_options
def add(
    options: Options,
    name: Name,
    force_rebuild: Annotated[
        str,
        typer.Option(
            "--force-rebuild",
            metavar="NAME",
            help="Delete the data that the host has now. To confirm, give the host's name again as NAME.",
        ),
    ] = "",
    dry_run: DryRun = False,
    yes: Yes = False,
) -> None:
    """Add a host of the inventory to the running cluster.

    Write the host into the inventory first. The command sets it up and copies the data to it. If interrupted, run it
    again. It refuses a host with data that the cluster does not have, unless you give --force-rebuild.

    Example: raftctl member add db4
    """
    import secrets

    import msgspec

    from raftctl.bootstrap.credentials.files import settled
    from raftctl.client.cluster import open_cluster
    from raftctl.cluster.request_bodies import AddRequest

    inventory = open_cluster(options).inventory
    host = inventory.host(inventory.full_name(name))
    name, force_rebuild = host.name, host.name if force_rebuild == name else force_rebuild
    member = msgspec.structs.replace(host.member, uid=secrets.token_hex(4))
    request = _Request(options, "add", AddRequest(member=member))
    with settled(request.cluster.inventory.credentials):
        joins = _set_up(request, force_rebuild, dry_run=dry_run, yes=yes)
    if joins:  # the lock is released: if the majority is lost, this wait hangs, and `force-members` needs the lock
        request.wait(lambda s: name not in s.joining, lambda s: name in s.members, SEEDING_SECONDS)
        request.report(f"{name} is now a member of {request.cluster.name}")


def _set_up(request: _Request, force_rebuild: str, *, dry_run: bool, yes: bool) -> bool:
    """Add the member and set up its host. Return False for a dry run or an empty plan."""
    from raftctl.bootstrap.set_up import PreflightError

    name = request.name
    request.check_passwords()
    resumes = name in request.state().joining
    if not resumes:
        request.plan()  # raises if the cluster refuses the member, so that the host is not checked for nothing
    try:
        newcomer = _look(request, force_rebuild)
        changes = newcomer.plan_server(request.observations(), request.state())
    except PreflightError as error:
        show_findings(error.findings)
        raise
    show_findings(newcomer.findings)
    request.use_address(newcomer.host.member.mysql)
    request.show_copy_warnings()
    if resumes and dry_run:
        show_plan([*changes, f"continue to set up {name} and let it join"], request.options.output)
        return False
    if not resumes:
        if not request.approved(f"Add {name} to", [*request.plan(), *changes], dry_run=dry_run, yes=yes):
            return False
        request.carry_out(lambda s: name in s.members, lambda _: True, DECISION_SECONDS)
    with shown() as progress:
        newcomer.set_up(request.state(), progress)
    return True


def _look(request: _Request, force_rebuild: str) -> Newcomer:
    """Check the new host. Raises RaftctlError if it is unsuitable or would lose data."""
    from raftctl.cluster.versions import require_known
    from raftctl.operations.newcomer import Newcomer

    require_known(request.state())  # the host gets this program
    newcomer = Newcomer(request.cluster.inventory, request.name)
    newcomer.require_own_identity(request.observations().items())
    if force_rebuild != request.name:
        newcomer.require_no_foreign_data(request.gtids_of_primary)
    return newcomer


@app.command()
@with_options
def remove(options: Options, name: Name, dry_run: DryRun = False, yes: Yes = False) -> None:
    """Remove a member from the cluster.

    If it is the primary, another member takes over first. Stops raftctl on its host; MySQL keeps running there,
    read-only and without replication. If the host is down, run this command again later to stop raftctl there.

    Example: raftctl member remove db3
    """
    from raftctl.cluster.request_bodies import RemoveRequest

    request = _Request(options, "remove", RemoveRequest(name=name))
    name = request.name
    is_out = name not in request.state().members and name in request.cluster.inventory.members()
    plan = [f"{name} is already removed: stop its controller and watchdog"] if is_out else request.plan()
    if not request.approved(f"Remove {name} from", plan, dry_run=dry_run, yes=yes):
        return
    if not is_out:
        request.carry_out(lambda s: name not in s.members, lambda s: s.leaving == name, REMOVAL_SECONDS)
    notes = _retire(request.cluster, name)
    request.report(f"{name} is no longer a member of {request.cluster.name}", notes)


@app.command()
@with_options
def rejoin(options: Options, name: Name, dry_run: DryRun = False, yes: Yes = False) -> None:
    """Let a member replicate again, or show why it cannot.

    If the member has transactions that the primary lacks, use `raftctl member rebuild` instead.
    If `raftctl member remove` is in progress for the member, this command cancels the removal.

    Example: raftctl member rejoin db3"""
    from raftctl.cluster.request_bodies import RejoinRequest

    request = _Request(options, "rejoin", RejoinRequest(name=name))
    name = request.name
    if not request.approved(f"Rejoin {name} to", request.plan(), dry_run=dry_run, yes=yes):
        return
    request.carry_out(lambda s: name not in s.locked, lambda _: True, REMOVAL_SECONDS)
    request.report(f"{name} is allowed to replicate again: see `raftctl status`")


@app.command()
@with_options
def rebuild(options: Options, name: Name, dry_run: DryRun = False, yes: Yes = False) -> None:
    """Replace all data of a member with a copy from the primary.

    Use it for damaged data, or if the member has transactions that the primary lacks. raftctl first saves these
    transactions to a file, if the binary log still has them.

    Example: raftctl member rebuild db3
    """
    from raftctl.cluster.request_bodies import RebuildRequest

    request = _Request(options, "rebuild", RebuildRequest(name=name))
    name = request.name
    request.show_copy_warnings()
    if not request.approved(f"Replace all data of {name} in", request.plan(), dry_run=dry_run, yes=yes):
        return

    def done(state: ClusterState) -> bool:
        return name not in state.rebuilds and _serves(state, name) and state.primary != name

    request.carry_out(done, lambda s: s.primary != name, SEEDING_SECONDS)
    request.report(f"{name} is rebuilt and replicates")


@app.command("set")
@with_options
def set_(
    options: Options,
    name: Name,
    changes: Annotated[
        list[str], typer.Argument(metavar="KEY=VALUE...", help="role=data|async, zone=TEXT, priority=NUMBER.")
    ],
    dry_run: DryRun = False,
    yes: Yes = False,
) -> None:
    """Change a member's role, zone or priority.

    An async member never acknowledges writes and never becomes the primary. Of two equally good candidates, the one
    with the higher priority becomes the primary.

    Example: raftctl member set db3 role=async
    """
    import msgspec

    from raftctl.cluster.request_bodies import SetRequest

    wanted = _parse_changes(changes)
    request = _Request(options, "set", msgspec.convert({"name": name, **wanted}, SetRequest))
    name = request.name
    if not request.approved(f"Set {', '.join(changes)} for {name} in", request.plan(), dry_run=dry_run, yes=yes):
        return
    role = wanted.get("role")

    def done(state: ClusterState) -> bool:
        member = state.members.get(name)
        settled = member is not None and name not in (*state.joining, *state.retiring)
        return settled and role in (None, member.role if member else None)

    request.carry_out(done, lambda s: done(s) or name in (*s.joining, *s.retiring), REMOVAL_SECONDS)
    request.report(f"{name} now has {', '.join(changes)}: change the inventory too")


app.command()(maintenance.drain)
app.command()(maintenance.undrain)


def _parse_changes(changes: list[str]) -> dict[str, str | int]:
    """Parse role=..., zone=... and priority=... Raises UsageError."""
    wanted: dict[str, str | int] = {}
    for change in changes:
        key, equals, value = change.partition("=")
        if not equals or key not in ("role", "zone", "priority"):
            raise UsageError(f"cannot set {change}", hint="set role=..., zone=... or priority=...")
        if key == "role" and value not in ("data", "async", "witness"):
            raise UsageError(f"a member cannot have the role {value}", hint="use role=data or role=async")
        if key in wanted:
            raise UsageError(f"{key} is given twice", hint="remove one of them")
        wanted[key] = _priority(value) if key == "priority" else value
    return wanted


def _priority(text: str) -> int:
    from raftctl.cluster.membership import PRIORITY_MAX

    number = int(text) if re.fullmatch("-?[0-9]{1,9}", text) else PRIORITY_MAX + 1
    if abs(number) > PRIORITY_MAX:
        raise UsageError(f"{text} is not a priority", hint=f"use a number from -{PRIORITY_MAX} to {PRIORITY_MAX}")
    return number


def _serves(state: ClusterState, name: str) -> bool:
    return name in state.sync_set or name not in state.data_members


class _Request:
    """One change of membership: show the plan, confirm, request it and wait."""

    def __init__(self, options: Options, change: str, body: MemberChange) -> None:
        import msgspec

        from raftctl.client.cluster import open_cluster, requester
        from raftctl.cluster.request_bodies import AddRequest

        self.options = options
        self.cluster: Cluster = open_cluster(options)
        self.now: ClusterStatus = self.cluster.require_quorum(options.timeout)
        self._change = change
        if not isinstance(body, AddRequest):
            name = self.cluster.inventory.full_name(body.name, (row.name for row in self.now.members))
            body = msgspec.structs.replace(body, name=name)
        self.name = body.member.name if isinstance(body, AddRequest) else body.name
        self._body = msgspec.structs.replace(body, by=requester())
        self._index = 0
        self._hook_seconds = 0.0

    def state(self) -> ClusterState:
        """Return the newest cluster state. Raises NoQuorumError if no controller answers."""
        facts = self._newest()
        if facts is None:
            raise NoQuorumError(f"no controller answers in cluster {self.cluster.name}", hint="see `raftctl status`")
        return facts.state

    def use_address(self, mysql: str | None) -> None:
        """Set the MySQL address of the member to be added: the check of its host has found the port."""
        import msgspec

        from raftctl.cluster.request_bodies import AddRequest

        assert isinstance(self._body, AddRequest)
        self._body = msgspec.structs.replace(self._body, member=msgspec.structs.replace(self._body.member, mysql=mysql))

    def check_passwords(self) -> None:
        """Raise RefusedError if the passwords in the local `secrets.json` are outdated."""
        from raftctl.bootstrap.existing_cluster import check_passwords_in_use
        from raftctl.member_files.config import load_secrets

        inventory = self.cluster.inventory
        others = [facts for name, facts in self._facts().items() if name != self.name]
        check_passwords_in_use(inventory, others, load_secrets(inventory.credentials / "secrets.json"))

    def observations(self) -> dict[str, MySQLObservation]:
        """Return the last known mysqld state of all members except this one."""
        reports = {name: facts.report.mysql for name, facts in self._facts().items() if name != self.name}
        return {name: mysql.observation for name, mysql in reports.items() if mysql and mysql.observation}

    def gtids_of_primary(self) -> GTIDSet:
        """Return the primary's GTIDs from its last report. Raises RefusedError if there is none."""
        if seen := self.observations().get(self.state().primary or ""):
            return seen.gtid_executed
        raise RefusedError(
            "cannot compare the host's data with the cluster's: the primary does not answer",
            reason="no-primary",
            hint="see `raftctl status`",
        )

    def show_copy_warnings(self) -> None:
        """Print a warning if a copy of the primary's data would be incomplete."""
        from raftctl.operations.newcomer import copy_warnings

        show_findings(copy_warnings(self.cluster.inventory, self.now.primary or ""))

    def plan(self) -> list[str]:
        """Ask the cluster for the steps of the change. Raises RefusedError."""
        path = f"/v1/members/{self._change}?dry_run=1"
        plan = self.cluster.post(self.now, path, self._body, self.options.timeout or DECISION_SECONDS)
        self._hook_seconds = float(plan.get("hook_seconds", 0))
        return list(plan["plan"])

    def approved(self, question: str, plan: list[str], *, dry_run: bool, yes: bool) -> bool:
        """Show the plan and ask for confirmation. Return False for a dry run or an empty plan."""
        if not dry_run and plan[0].startswith("nothing"):
            self.report(plan[0])
            return False
        return approved(f"{question} {self.cluster.name}?", plan, self.options.output, dry_run=dry_run, yes=yes)

    def carry_out(self, done: Until, under_way: Until, seconds: float) -> None:
        """Request the membership change, then call `wait` with the same arguments."""
        path, timeout = f"/v1/members/{self._change}", self.options.timeout or DECISION_SECONDS
        self._index = int(self.cluster.post(self.now, path, self._body, timeout + self._hook_seconds).get("index", 0))
        self.wait(done, under_way, seconds)

    def wait(self, done: Until, under_way: Until, seconds: float) -> None:
        """Wait until `done(state)` is true for the cluster state.

        Raises RefusedError if `under_way(state)` becomes false first: the membership change was cancelled.
        Raises RaftctlError after `--timeout` (default: `seconds`). A timeout does not cancel the change."""
        deadline = time.monotonic() + (self.options.timeout or seconds)
        with shown() as progress:
            while time.monotonic() < deadline:
                facts = self._newest()
                if facts is not None and facts.raft.applied_index >= self._index:
                    if done(facts.state):
                        return
                    if not under_way(facts.state):
                        raise RefusedError(
                            f"`member {self._change} {self.name}` was cancelled",
                            causes=self._why(facts.state),
                            reason="not-achieved",
                            hint="see `raftctl history` and `raftctl status`",
                        )
                    progress(f"waiting: {self.name}: {_doing(self.cluster, facts, self.name)}")
                time.sleep(POLL_SECONDS)
        raise RaftctlError(
            f"`member {self._change} {self.name}` has not finished in time; it continues in the background",
            hint="follow it with `raftctl status --watch` and `raftctl history`",
        )

    def _facts(self) -> dict[str, MemberFacts]:
        from raftctl.cluster.facts import MemberFacts

        members = self.cluster.in_order(self.now)
        answers = self.cluster.api.fetch_all(members, "/v1/member", ANSWER_SECONDS, MemberFacts)
        return {name: answer for name, answer in answers.items() if isinstance(answer, MemberFacts)}

    def _newest(self) -> MemberFacts | None:
        """Return the answer of the most up-to-date controller, None if none answers.

        A former member may still answer with an old state."""
        facts = self._facts().values()
        return max(facts, key=lambda f: (f.state.incarnation, f.raft.term, f.raft.applied_index), default=None)

    def _why(self, state: ClusterState) -> list[str]:
        seen = f"{self.name} has become the primary meanwhile" if state.primary == self.name else ""
        return [why] if (why := why_given_up(self.cluster, self._index) or seen) else []

    def report(self, text: str, notes: list[str] | None = None) -> None:
        value = {"member": self.name, "change": self._change, "done": True, "text": text, "notes": notes or []}
        result([text, *(notes or [])], value, self.options.output)


def _doing(cluster: Cluster, newest: MemberFacts, name: str) -> str:
    """Describe the current step for the progress line."""
    from raftctl.client.api import CallError

    state = newest.state
    if newest.held_back:
        return newest.held_back[0]
    if name == state.leaving:
        return "another member takes over as primary" if name == state.primary else "is leaving the cluster"
    member = state.members.get(name)
    if member is None:
        return "is not a member yet"
    try:
        note = cluster.ask(member, 1.0).report.note
    except CallError as error:
        return f"its controller does not answer: {error}"
    if name in newest.raft.learners:
        return note or "catches up with the Raft log"
    return note or "waits until it is allowed to acknowledge writes"


def _retire(cluster: Cluster, name: str) -> list[str]:
    """Stop raftctl on the host of a former member and return notes for the user.

    A failure is harmless: other controllers ignore a former member, and its mysqld starts read-only."""
    from raftctl.operations.newcomer import retire

    try:
        retire(cluster.inventory, name)
    except RaftctlError as error:
        return [f"could not stop raftctl on its host: {error}. If the host is down, run this command again later"]
    return [f"remove {name} from the inventory, or add it again with `raftctl member add {name}`"]
