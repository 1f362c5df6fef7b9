"""Put the hosts back after a failed bootstrap, and say what state the servers are in."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Sequence
from typing import Final, TypeVar

from raftctl.bootstrap.host_plan import HostPlan
from raftctl.bootstrap.read_only_window import change_over, connected
from raftctl.bootstrap.server_change import ServerChange
from raftctl.bootstrap.set_up import start_units, stop_units, uninstall
from raftctl.client.waiting import on_all
from raftctl.errors import RaftctlError
from raftctl.mysql.replication import existing_setup
from raftctl.waiting import poll

T = TypeVar("T")

_READ_ONLY_SECONDS: Final = 10.0
_CONNECT_SECONDS: Final = 10.0


def put_back(
    hosts: Sequence[HostPlan], primary: ServerChange, replicas: Sequence[ServerChange], *, may_be_formed: bool
) -> list[str]:
    """Remove raftctl from `hosts`, and restore the servers. Return lines that say how far that got.

    The primary is opened only if no replica has been promoted, and no controllers could promote one later.
    `may_be_formed`: the controllers may have taken over; `hosts` are then all hosts."""
    servers = [primary, *replicas]
    problems: list[str] = []

    def each(step: Callable[[T], None], items: Sequence[T]) -> list[T]:
        """Return the items for which the step has failed."""
        failed = []

        def attempt(item: T) -> None:
            try:
                step(item)
            except RaftctlError as error:
                failed.append(item)
                problems.append(f"not put back: {error}")

        on_all(attempt, items)
        return failed

    def replication_back() -> None:
        each(ServerChange.put_replication_back, replicas)  # first: the primary's commits may wait for them
        each(ServerChange.put_replication_back, [primary])

    if may_be_formed:
        each(lambda plan: stop_units(plan.host), hosts)
    followers = [server for server in replicas if may_be_formed or server.before.has_source]
    has_other_primary = each(lambda server: server.require_follower(primary, is_certain=may_be_formed), followers)
    if may_be_formed and problems:
        each(lambda plan: start_units(plan.host), hosts)
        advice = "the controllers stay in charge: see `raftctl status`, and run the same command again"
        return [*problems, advice, *map(_state, servers)]
    left = [plan.host.name for plan in each(uninstall, hosts)]
    if may_be_formed and (primary.host.name in left or 2 * len(left) > len(hosts)):
        advice = f"the controllers of {', '.join(left)} could take over again: run playbooks/uninstall.yml"
        return [*problems, advice, *map(_state, servers)]
    if has_other_primary and primary.is_down:  # with its own options, it would start writable
        problems.append(f"{primary.host.name} stays down, and keeps raftctl's option file: it starts read-only")
        each(ServerChange.put_options_back, replicas)
    else:
        each(ServerChange.put_options_back, servers)
    each(ServerChange.put_values_back, replicas)
    if not has_other_primary:
        replication_back()
    each(ServerChange.put_values_back, [primary])
    if not has_other_primary:
        if each(lambda _: _plugins_back(primary, replicas), [primary]):
            replication_back()  # the failed step may have left semi-sync off, and the receivers stopped
        each(ServerChange.reopen, servers)
    each(ServerChange.tidy_up, servers)
    return [*(problems or ["bootstrap has put back what it had changed"]), *map(_state, servers)]


def _plugins_back(primary: ServerChange, replicas: Sequence[ServerChange]) -> None:
    if any(server.has_other_generation() for server in (primary, *replicas)):
        with connected(one for one in (primary, *replicas) if not one.is_copy) as connections:
            primary.close(connections[primary], timeout=_READ_ONLY_SECONDS)
            change_over(connections, primary, replicas, back=True)


def _state(server: ServerChange) -> str:
    def read() -> existing_setup.RunState | str:
        with server.connect() as conn:
            found = existing_setup.read_state(conn)
        return "connecting" if found.receiver == "CONNECTING" else found

    name = server.host.name
    with contextlib.suppress(RaftctlError):
        state = poll(read, timeout=_CONNECT_SECONDS)
        if isinstance(state, str):
            return f"{name}: cannot connect to its source: see SHOW REPLICA STATUS"
        words = ["read-only" if state.is_on("read_only") or state.is_on("offline_mode") else "accepts writes"]
        if state.has_source:
            words.append("replicates" if state.replicates else "replication is stopped")
        if server.is_copy:
            words.append("keeps raftctl's option file, and the data that CLONE has copied")
        elif kept := [one.name for one in server.plan.needs_restart if state.variables[one.name] != one.old]:
            words.append(f"keeps raftctl's {', '.join(kept)} until its next start")
        return f"{name}: {', '.join(words)}"
    return f"{name}: mysqld does not answer"
