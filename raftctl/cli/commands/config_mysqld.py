"""The parts of `raftctl config` that concern MySQL's variables."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Collection, Mapping
from typing import Any

from msgspec.structs import replace

from raftctl.cli.app import Output
from raftctl.cli.confirmation import warn
from raftctl.cli.options import Options
from raftctl.cli.views.render import Cell, Column, console, emit, line, table
from raftctl.client import variables
from raftctl.client.cluster import Cluster
from raftctl.cluster.request_bodies import VariablesRequest
from raftctl.cluster.settings.variables import PREFIX, canonical, changes, whole_number
from raftctl.cluster.state import ClusterState, Phase
from raftctl.errors import NoQuorumError, RaftctlError, RefusedError, of_member
from raftctl.reports.facts import MemberFacts, MySQLState
from raftctl.reports.server_objects import lack
from raftctl.reports.variables import Variable, differences
from raftctl.status.evidence import gather_evidence
from raftctl.status.model import ClusterStatus, IssueCode
from raftctl.status.server_objects import Lacking, missing_objects
lazy from raftctl.bootstrap.checks.startup import refused_value
lazy from raftctl.hosts.reach import located, reach

READ_SECONDS = 6.0


def _rehearsing_members(state: ClusterState, now: ClusterStatus, working: Collection[str]) -> tuple[str, ...]:
    """Return the members whose rehearsals can show that a new value does harm."""
    # A path that fails already says nothing about the new values, and they may be meant to repair it.
    has_failed = any(issue.code is IssueCode.PATH_FAILS for issue in now.issues)
    is_rehearsed = state.phase is Phase.STEADY and not has_failed
    return tuple(name for name in state.sync_set if name in working and is_rehearsed)


class VariableChange:
    """What one command does to the shared variables. `named`: keys to set again where a DBA has changed them.

    `is_undo`: the values have been in force before, and a member may be waiting for them. So nothing refuses them."""

    def __init__(
        self,
        cluster: Cluster,
        now: ClusterStatus,
        state: ClusterState,
        after: Mapping[str, str],
        named: Collection[str],
        *,
        is_undo: bool = False,
    ) -> None:
        self._api, self._state, before = cluster.api, state, state.settings.mysqld
        rows = {row.name: row.mysql for row in now.members if row.mysql and row.raft.state and row.leader_contact}
        working = [name for name, row in rows.items() if row.state in (MySQLState.PRIMARY, MySQLState.REPLICA)]
        working.sort(key=lambda name: (name == state.primary, name in state.sync_set))  # the least needed first
        self._working = {name: state.members[name] for name in working if name in state.members}
        self._rehearsing = replace(state, sync_set=_rehearsing_members(state, now, self._working))
        self._sessions = max((row.connections or 0 for row in rows.values()), default=0)
        self._changes = changes(before, after)
        self._new = {name: value for name, value in after.items() if before.get(name) != value and not is_undo}
        self._hosts = [host for host in cluster.inventory.hosts if host.name in self._working]
        self._online: dict[str, str] = {}  # the new values that need no restart
        same = {canonical(key.removeprefix(PREFIX)) for key in named if key.startswith(PREFIX)} - self._new.keys()
        reports = variables.wait_for_reports(self._api, self._working, 0) if same & after.keys() else {}
        differing = {name for told in reports.values() for name in told.differing}
        self._again = {name: after[name] for name in sorted(same & differing & after.keys())}

    def plan(self, caution: Callable[[str], None]) -> list[str]:
        """Let every working member check the values, which changes nothing. Raises RefusedError."""
        lines = [f"{key}: {change}" for key, change in self._changes.items()]
        lines += [f"{PREFIX}{name}: {value} again, where it differs" for name, value in self._again.items()]
        if not (values := self._new | self._again):
            return lines
        if not self._working:
            raise RefusedError("no mysqld can check the values", reason="not-healthy", hint="see `raftctl status`")
        if 0 < (whole_number(values.get("max_connections", "")) or 0) <= self._sessions:
            text = f"a member has {self._sessions} sessions, so this max_connections would shut replicas out"
            raise RefusedError(text, reason="invalid-settings", hint="choose more, or close sessions first")
        answers = variables.ask(self._api, self._working, VariablesRequest(values=values))
        later = sorted({name for answer in answers for name in answer["needs_restart"]})
        self._online = {name: value for name, value in self._new.items() if name not in later}
        if self._new:
            self._refuse_harm(answers, caution)
        return lines + [f"{name} needs a restart of mysqld" for name in later]

    def _refuse_harm(self, answers: list[dict[str, Any]], caution: Callable[[str], None]) -> None:
        harms = sorted({harm for answer in answers for harm in answer["harms"]}) or self._refused_at_start(caution)
        if harms:
            raise RefusedError(
                "no setting was changed", causes=harms, reason="invalid-settings", hint="choose another value"
            )
        for doubt in sorted({doubt for answer in answers for doubt in answer["doubts"]}):
            caution(f"after this change, {doubt}")
        if self._online and list(self._working) == [self._state.primary]:
            caution("no replica works, so the primary is the first to try the new values")

    def _refused_at_start(self, caution: Callable[[str], None]) -> list[str]:
        """Of a value that needs a restart, SQL checks only the type. So ask mysqld's program, if SSH works."""
        values = {name: value for name, value in self._new.items() if name not in self._online}
        for host in self._hosts if values else ():
            try:
                if why := refused_value(reach(host), located(host).mysql_socket, values):
                    return [of_member(host.name, f"mysqld would not start: {why}")]
            except RaftctlError as error:
                caution(f"only the first restart will show whether mysqld takes the new values: {error}")
                break
        return []

    def on_trial(self, progress: Callable[[str], None]) -> contextlib.AbstractContextManager[None]:
        if not self._online:
            return contextlib.nullcontext()
        return variables.on_trial(self._api, self._working, self._online, progress, self._rehearsing)

    def try_out(self) -> list[str]:
        """Give one replica the new values for a moment, and say what MySQL makes of them. Raises RefusedError."""
        replicas = [name for name in self._working if name != self._state.primary and self._new]
        chosen = {name: self._working[name] for name in replicas[:1]}
        answers = variables.ask(self._api, chosen, VariablesRequest(values=self._new, action="try")) if chosen else []
        return [f"MySQL sets {name} to {value}" for answer in answers for name, value in answer["made"].items()]

    def finish(self, number: int, timeout: float | None) -> tuple[list[str], dict[str, Any]]:
        """Wait for the members to follow the settings with this `number`. Return lines and fields for the result."""
        if not (self._changes or self._again):
            return [], {}
        if self._again:
            variables.ask(self._api, self._working, VariablesRequest(values=self._again, action="renew"))
        reports = variables.wait_for_reports(self._api, self._working, number, timeout or variables.SET_SECONDS)
        for name, told in reports.items():
            for why in told.differing.values():
                warn(f"{name}: {why}. See `raftctl status`")
        late = [name for name, member in self._state.members.items() if member.mysql and name not in reports]
        pending = {name: sorted(told.pending) for name, told in reports.items() if told.pending}
        lines = [f"{name} gets the change as soon as it can" for name in late]
        lines += [f"restart pending on {', '.join(pending)}: run `raftctl restart --pending`"] if pending else []
        return lines, {"restart_pending": pending, "not_yet_set": late}


def read(cluster: Cluster, state: ClusterState, options: Options) -> tuple[dict[str, dict[str, Variable]], list[str]]:
    """Return each mysqld's variables, and a line for each that does not tell them."""
    members = {name: member for name, member in sorted(state.members.items()) if member.mysql}
    answers = cluster.api.fetch_all(members, variables.PATH, options.timeout or READ_SECONDS, dict[str, Variable])
    errors = [of_member(name, answer) for name, answer in answers.items() if isinstance(answer, str)]
    return {name: answer for name, answer in sorted(answers.items()) if not isinstance(answer, str)}, errors


def in_force(cluster: Cluster, state: ClusterState, options: Options) -> dict[str, dict[str, Variable]]:
    """Return {shared variable: {member: its running value}}."""
    found = read(cluster, state, options)[0] if state.settings.mysqld else {}
    return {name: {m: own[name] for m, own in found.items() if name in own} for name in state.settings.mysqld}


def show_differences(cluster: Cluster, state: ClusterState, options: Options) -> None:
    found, errors = read(cluster, state, options)
    if not found:
        raise NoQuorumError("no member tells its variables", causes=errors, hint="see `raftctl status`")
    for error in errors:
        warn(f"not compared: {error}")
    rows, lacking = differences(found), _missing_objects(cluster, state, options)
    if options.output is not Output.TABLE:
        listed = [{"name": name, "values": {m: one.value for m, one in row.items()}} for name, row in rows.items()]
        sources = {name: {m: one.source for m, one in row.items()} for name, row in rows.items()}
        objects = [
            {"member": member, "kind": one.kind, "name": one.name, "present_on": one.owner}
            for member, its in lacking.items()
            for one in its.objects
        ]
        value = {"variables": listed, "sources": sources, "missing_objects": objects, "compared": list(found)}
        emit(value, options.output)
        return
    if rows:
        show_values(rows)
    else:
        line(f"no variable differs between {', '.join(found)}")
    for member, its in lacking.items():
        line(f"{member} {lack(its.objects)}. To install it: {its.fix}")


def _missing_objects(cluster: Cluster, state: ClusterState, options: Options) -> dict[str, Lacking]:
    answers = cluster.api.fetch_all(state.members, "/v1/member", options.timeout or READ_SECONDS, MemberFacts)
    return missing_objects(gather_evidence(state.members, answers))


def show_values(rows: Mapping[str, Mapping[str, Variable]]) -> None:
    """Members with the same value from the same source share a line."""
    cells = [
        [Cell(text) for text in ("" if i else name, ", ".join(m for m in row if row[m] == one), one.value, one.source)]
        for name, row in rows.items()
        for i, one in enumerate(dict.fromkeys(row.values()))
    ]
    screen = console()
    columns = [Column("VARIABLE"), Column("MEMBERS"), Column("IN MYSQLD", wraps=True), Column("FROM", wraps=True)]
    screen.print(table(columns, cells, screen.width))
