"""Replace the controllers of raftctl 1.4.0 or earlier. They cannot talk to today's, so they all change at once.

    1  Install the program, its units and its files on their hosts. The old processes still run the cluster.
    2  Stop the old controllers, except the primary's. Without a majority, nobody can begin a failover.
    3  Restart the primary's watchdog, then its controller. While one of them starts, the other keeps mysqld writable
       if rule R14 allows it. If not, as with 1.0.0, mysqld is fenced when its lease ends, and reopened with the next.
    4  Start the other controllers. The primary's already runs, so the new leader has no reason to replace it.

Controllers of 1.5.0 talk to both kinds. They keep running, and the rolling upgrade replaces them afterwards.

To Raft, any mix of old and new controllers is a network partition. So no interruption can lose a write or open a
second primary, and a host that is left behind is cut off until the next bootstrap. After step 1, every start of a
controller is a start of the new program. 0.1.0 needs more between the stop and the start: see `format1_cluster.py`."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Final

import msgspec

from raftctl import __version__
from raftctl.bootstrap import formation
from raftctl.bootstrap.checks.finding import Finding
from raftctl.bootstrap.checks.host_facts import HostFacts
from raftctl.bootstrap.cluster_plan import writable_server
from raftctl.bootstrap.rolling import other_program
from raftctl.bootstrap.set_up import HostPlan, start_units
from raftctl.client.dial import api_of
from raftctl.client.waiting import FIRST_CALL_SECONDS, on_all, wait_for_member
from raftctl.cluster.state import ClusterState, Engine, Member, Phase
from raftctl.errors import HostError, RaftctlError, of_member
from raftctl.hosts.reach import services_of
from raftctl.hosts.services import Unit
from raftctl.inventory.model import ClusterInventory, InventoryHost
from raftctl.migrations.ignored_filters import check_filters
from raftctl.migrations.log.seeding import as_today
from raftctl.migrations.log.version5.state import ClusterState as OldState
from raftctl.runner.steps import Step
from raftctl.waiting import COMMAND_SECONDS

_START_SECONDS: Final = 30.0
_FIRST_PEER: Final = (1, 5)  # the first release that speaks today's protocol
_FIRST_WITH_FAILSAFE: Final = (1, 1)  # rule R14
_FIRST_WITH_UNFIT_MEMBERS: Final = (1, 1)


class _Program(msgspec.Struct):
    """The part of `GET /v1/member` that every release has."""

    version: str


class _WithState(msgspec.Struct):
    state: OldState


def running_versions(cluster: ClusterInventory, members: Mapping[str, Member], timeout: float) -> dict[str, str]:
    """Return the release of each controller that answers. Raises UsageError."""
    answers = api_of(cluster).fetch_all(members, "/v1/member", timeout, _Program)
    return {name: answer.version for name, answer in answers.items() if not isinstance(answer, str)}


def _number(version: str) -> tuple[int, ...]:
    """`version` may be the name of an installation, such as `1.4.0-0123456789ab`. One without a number is today's."""
    found = re.match(r"(\d+)\.(\d+)\.", version)
    return tuple(map(int, found.groups())) if found else _FIRST_PEER


class FullRestart:
    """A `bootstrap.migrating.Replacement`; empty `versions` mean that there is nothing to replace."""

    def __init__(
        self, cluster: ClusterInventory, facts: Mapping[str, HostFacts], members: Mapping[str, Member]
    ) -> None:
        self._cluster, self._facts, self._members = cluster, facts, members
        configured = {name: found for name, found in facts.items() if found.config is not None}
        running = {name: members[name] for name, found in configured.items() if found.controller_active}
        answered = running_versions(cluster, running, FIRST_CALL_SECONDS)
        installed = {name: one.platform.release.partition("-")[0] for name, one in configured.items() if one.platform}
        self.versions: Mapping[str, str] = {
            name: version for name, version in (installed | answered).items() if _number(version) < _FIRST_PEER
        }
        # A controller that is down or hangs must not start before the primary's, so it waits for step 4.
        self.hosts: Sequence[str] = [name for name in configured if name in self.versions or name not in answered]
        self.state = self._newest_state({name: members[name] for name in self.versions if name in answered})

    def _newest_state(self, members: Mapping[str, Member]) -> ClusterState | None:
        answers = api_of(self._cluster).fetch_all(members, "/v1/member", FIRST_CALL_SECONDS, _WithState)
        states = [as_today(answer.state) for answer in answers.values() if not isinstance(answer, str)]
        formed = [state for state in states if state.phase is not Phase.UNINITIALIZED]
        return max(formed, key=lambda state: (state.incarnation, state.version), default=None)

    def findings(self, state: ClusterState | None) -> list[Finding]:
        ignoring = [name for name, version in self.versions.items() if _number(version) < _FIRST_WITH_UNFIT_MEMBERS]
        if state is None or not any(self._facts[name].mysql for name in ignoring):
            return []
        return check_filters(self._cluster, self._facts, state)

    def describe(self, state: ClusterState | None) -> list[str]:
        name, old = self._cluster.name, ", ".join(sorted(set(self.versions.values())))
        why = f"because raftctl {old} cannot talk to {__version__}. A rollback leads only to 1.5.0"
        lines = [f"{name}: controllers of {', '.join(self.hosts)} replaced at once, {why}"]
        voters = {member.name for member in self._members.values() if member.vote}
        if 2 * len(voters.difference(self.hosts)) <= len(voters):
            pause = self.why_writes_may_pause(state)
            writes = f"writes may pause, because {pause}" if pause else "writes go on"
            lines.append(f"{name}: no failover while these controllers restart; mysqld keeps running, and {writes}")
        return lines

    def why_writes_may_pause(self, state: ClusterState | None) -> str:
        """Return "" if the primary can do without a majority of the controllers."""
        if self._cluster.engine is Engine.GROUP:  # it needs no lease
            return ""
        primary = self._primary(state)
        if state is None or primary not in self._facts:
            return "no controller reports a primary"
        if _number(version := self.versions.get(primary, "")) < _FIRST_WITH_FAILSAFE:
            return f"a primary under raftctl {version} needs a majority of the controllers"
        if not state.required_acks:
            return "a primary whose commits wait for no replica needs a majority of the controllers"
        receiving = {primary, *state.sync_set}
        quorums = (state.data_members, state.voting_members)
        if any(2 * len(receiving.intersection(names)) <= len(names) for names in quorums):
            return "too few members receive from the primary"
        measures = self._facts[primary].measures
        return "" if measures is None or measures.has_tcp_diag else f"the kernel of {primary} lacks tcp_diag"

    def _primary(self, state: ClusterState | None) -> str:
        return (state.primary if state else "") or writable_server(self._facts)

    def steps(
        self, plans: Sequence[HostPlan], state: ClusterState | None, set_up: Callable[[HostPlan], None], timeout: float
    ) -> Iterator[Step]:
        without_start = [msgspec.structs.replace(plan, start=False, restart=True) for plan in plans]
        yield Step(partial(on_all, set_up, without_start))
        primary = self._primary(state)
        restart = Restart([plan.host for plan in plans], primary, partial(self._problem, min(timeout, _START_SECONDS)))
        # Whatever interrupts these steps, go forward: a cluster without controllers has no failover.
        yield Step(restart.stop_others, "stopping the old controllers", undo=lambda _: restart.start())
        yield Step(restart.start_primary, f"restarting the controller of {primary}" if primary in self.hosts else "")
        yield Step(restart.start, "starting the new controllers")
        yield Step(restart.require_all, is_final=True)
        wait = partial(formation.wait_for_leader, api_of(self._cluster), self._members, timeout=timeout)
        yield Step(wait, "waiting for the controllers to elect a leader")

    def _problem(self, timeout: float, host: InventoryHost) -> str:
        return wait_for_member(api_of(self._cluster), self._members[host.name], timeout=timeout, problem=other_program)


class Restart:
    """Steps 2 to 4. A host that fails holds up no other, and `require_all` reports it.

    `problem` waits for a host's new controller, and returns why it does not run, "" if it does."""

    def __init__(
        self, hosts: Sequence[InventoryHost], primary: str = "", problem: Callable[[InventoryHost], str] = lambda _: ""
    ) -> None:
        self._pending = {host.name: host for host in hosts}
        self._primary, self._problem = primary, problem
        self._errors: dict[str, str] = {}

    def stop_others(self) -> None:
        def stop(host: InventoryHost) -> None:
            with contextlib.suppress(HostError):  # the restart tries again
                stop_controller(host)

        on_all(stop, [host for host in self._pending.values() if host.name != self._primary])

    def start_primary(self) -> None:
        if host := self._pending.get(self._primary):
            self._start(host)

    def start(self) -> None:
        """Start the controllers that have not been started yet, first the primary's."""
        self.start_primary()
        on_all(self._start, list(self._pending.values()))

    def require_all(self) -> None:
        """Raise RaftctlError if a host has failed."""
        if self._errors:
            raise RaftctlError(
                f"the new controller does not run on {', '.join(sorted(self._errors))}",
                causes=[of_member(name, error) for name, error in sorted(self._errors.items())],
                hint="repair that host, and run `raftctl bootstrap` again",
            )

    def _start(self, host: InventoryHost) -> None:
        try:
            start_units(host, again=True)
            problem = self._problem(host)
        except HostError as error:
            problem = str(error)
        if problem:
            self._errors[host.name] = problem
        del self._pending[host.name]


def stop_controller(host: InventoryHost) -> None:
    """Stop the controller, and only that: its watchdog goes on guarding mysqld. Raises HostError."""
    services_of(host).stop(Unit.CONTROLLER, timeout=COMMAND_SECONDS)
