"""Give the servers back to the DBA: after a failed bootstrap, and from recorded values when raftctl is uninstalled."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from raftctl import presence
from raftctl.advice import Advice, Verbatim
from raftctl.bootstrap.checks.startup import read_startup, replace_file
from raftctl.bootstrap.install.mysqld_options import OWN_PART, is_own, same, without_include
from raftctl.bootstrap.install.system import remove_runtime
from raftctl.bootstrap.server_change import ServerChange, connected, switch_plugins_and_logins
from raftctl.bootstrap.server_plan import ServerPlan
from raftctl.bootstrap.set_up import HostPlan, start_units, stop_units, uninstall
from raftctl.client.mysql_login import log_in
from raftctl.client.waiting import on_all
from raftctl.cluster.names import ADMIN_USER
from raftctl.controller.flusher.protocol import FlusherFiles
from raftctl.controller.mysqld.variable_keeper import VariableKeeper
from raftctl.errors import RaftctlError, UsageError
from raftctl.formats import from_stored, to_stored
from raftctl.hosts.local import LocalHost
from raftctl.hosts.reach import reach
from raftctl.hosts.services import Unit, local_services
from raftctl.member_files.config import ControllerConfig, load, load_secrets
from raftctl.member_files.layout import HostLayout
from raftctl.mysql.connection.client import Connection, Endpoint
from raftctl.mysql.connection.version import ServerVersion
from raftctl.mysql.option_files import current_name
from raftctl.mysql.replication import existing_setup
from raftctl.mysql.replication.replica import leave_flusher
from raftctl.mysql.replication.semisync import release_waiting_commits
from raftctl.mysql.server_config import When
from raftctl.waiting import ANSWER_SECONDS, COMMAND_SECONDS, Patience, poll

_READ_ONLY_SECONDS: Final = 10.0
_CONNECT_SECONDS: Final = 10.0
_SOURCE: Final = "rpl_semi_sync_source_"
_ENABLED: Final = f"{_SOURCE}enabled"
_ROLE: Final = ("read_only", "super_read_only", "offline_mode", _ENABLED)  # any member may be the primary by then


def put_back(
    hosts: Sequence[HostPlan], primary: ServerChange, replicas: Sequence[ServerChange], *, may_be_formed: bool
) -> list[str]:
    """Remove raftctl from `hosts`, and restore the servers. Return lines that say how far that got.

    The primary is opened only if no replica that answers has been promoted, and no controllers could promote one later.
    It is closed again if another replica returns as a primary.
    `may_be_formed`: the controllers may have taken over; `hosts` are then all hosts."""
    return _Undo(hosts, primary, replicas).run(may_be_formed=may_be_formed)


class _Undo:
    """A step that fails on one host is noted, and the others go on.

    The primary may be closed at the start. So a slow host gets its full time only when writes go on again."""

    def __init__(self, hosts: Sequence[HostPlan], primary: ServerChange, replicas: Sequence[ServerChange]) -> None:
        self._hosts, self._primary, self._replicas = hosts, primary, replicas
        self._servers = [primary, *replicas]
        self._problems: list[str] = []

    def run(self, *, may_be_formed: bool) -> list[str]:
        hosts, primary = self._hosts, self._primary
        if may_be_formed:
            self._each(lambda plan: stop_units(plan.host, timeout=ANSWER_SECONDS), hosts)
        followers = [server for server in self._replicas if may_be_formed or server.before.has_source]
        promoted = self._each(lambda server: server.require_follower(primary, is_certain=may_be_formed), followers)
        if may_be_formed and self._problems:
            self._each(lambda plan: start_units(plan.host), hosts)
            advice = "see `raftctl status`, and run the same command again when all servers answer"
            return self._give_up(f"the controllers may have taken over, and run on: {advice}")
        earlier = len(self._problems)
        if may_be_formed:  # before their flushers go
            self._each(ServerChange.leave_flusher, self._replicas)
        late = self._each(partial(uninstall, timeout=ANSWER_SECONDS), hosts)
        left = [plan.host.name for plan in late]
        if may_be_formed and (primary.host.name in left or 2 * len(left) > len(hosts)):
            advice = f"the controllers of {', '.join(left)} could take over again: run playbooks/uninstall.yml"
            return self._give_up(advice)
        # A replica's crash may be why bootstrap has failed, and systemd may be about to start it again.
        absent = self._each(ServerChange.require_answer, [server for server in self._replicas if not server.is_down])
        del self._problems[earlier:]  # the second attempts tell
        if promoted:
            self._restore_settings_only(absent)
        else:
            self._restore_and_open(absent)
        return self._finish(late)

    def _restore_settings_only(self, absent: Sequence[ServerChange]) -> None:
        """Another server may be the primary now, so replication stays as it is, and no server is opened."""
        primary, present = self._primary, self._replicas_except(absent)
        if primary.is_down:  # with its own options, it would start writable
            name = primary.host.name
            self._problems.append(f"{name} stays down, and keeps raftctl's option file: it starts read-only")
        self._each(ServerChange.put_options_back, present if primary.is_down else [primary, *present])
        self._each(ServerChange.put_values_back, present)
        self._each(ServerChange.put_values_back, [primary])
        self._restore_settings_on_return(absent)

    def _restore_and_open(self, absent: Sequence[ServerChange]) -> None:
        primary, present = self._primary, self._replicas_except(absent)
        self._each(ServerChange.put_options_back, [primary, *present])
        self._each(ServerChange.put_values_back, present)
        self._restore_replication(present)
        self._each(ServerChange.put_values_back, [primary])
        if absent:
            self._each(ServerChange.reopen, [primary])  # writes do not wait for a crash recovery
            self._each(_release_commits, [primary])
            returned = self._restore_settings_on_return(absent)
            check = partial(ServerChange.require_follower, primary=primary, is_certain=False, has_restarted=True)
            diverged = self._each(check, [server for server in returned if server.before.has_source])
            if any(server.was_seen_writable for server in diverged):
                self._each(_close_again, [primary])
                return
            for server in diverged:
                advice = "compare it with the primary before it replicates again, with your own account"
                self._problems.append(f"{server.host.name} may have diverged: {advice}")
            returned = [server for server in returned if server not in diverged]
            for server in returned:
                server.is_switched = True  # its start has changed read_only, and left replication stopped
            self._each(lambda server: server.put_replication_back(primary), returned)
            present += returned
        if self._each(lambda _: _plugins_back(primary, present), [primary]):
            self._restore_replication(present)  # the failed step may have left semi-sync off, and the receivers stopped
        self._each(ServerChange.reopen, [primary, *present])
        self._each(_release_commits, [primary])

    def _restore_settings_on_return(self, absent: Sequence[ServerChange]) -> list[ServerChange]:
        """Return those that have come back. They keep raftctl's option file for their start, and so are read-only."""
        gone = self._each(lambda server: server.wait_for_return(Patience(ANSWER_SECONDS)), absent)
        self._each(ServerChange.put_files_back_unseen, gone)
        for server in gone:
            if steps := server.steps_by_hand(self._primary.host.name):
                self._problems.append(f"when {server.host.name} is back, it needs: {'; '.join(steps)}")
        returned = [server for server in absent if server not in gone]
        self._each(ServerChange.put_options_back, returned)
        self._each(ServerChange.put_values_back, returned)
        return returned

    def _restore_replication(self, replicas: Sequence[ServerChange]) -> None:
        for servers in (replicas, [self._primary]):  # in this order: the primary's commits may wait for the replicas
            self._each(lambda server: server.put_replication_back(self._primary), servers)

    def _finish(self, late: Sequence[HostPlan]) -> list[str]:
        self._each(ServerChange.tidy_up, self._servers)
        left = [plan.host.name for plan in self._each(uninstall, late)]
        states = [*map(_state, self._servers)]
        cleared = [plan for plan in self._hosts if plan.host.name not in left]
        self._each(lambda plan: remove_runtime(plan.host, plan.system), cleared)
        return [*(self._problems or ["bootstrap has put back what it had changed"]), *states]

    def _give_up(self, advice: str) -> list[str]:
        return [*self._problems, advice, *map(_state, self._servers)]

    def _replicas_except(self, others: Sequence[ServerChange]) -> list[ServerChange]:
        return [server for server in self._replicas if server not in others]

    def _each[T](self, step: Callable[[T], None], items: Sequence[T]) -> list[T]:
        """Return the items for which the step has failed."""
        failed = []

        def attempt(item: T) -> None:
            try:
                step(item)
            except RaftctlError as error:
                failed.append(item)
                self._problems.append(f"not put back: {error}")

        on_all(attempt, items)
        return failed


def _close_again(primary: ServerChange) -> None:
    """Take back the undo's own opening. A primary that bootstrap never closed is left to whoever has replaced it."""
    if primary.is_switched:
        with primary.connect() as conn:
            primary.close(conn, timeout=_READ_ONLY_SECONDS)


def _release_commits(primary: ServerChange) -> None:
    with primary.connect() as conn:
        release_waiting_commits(conn, timeout=_CONNECT_SECONDS)


def _plugins_back(primary: ServerChange, replicas: Sequence[ServerChange]) -> None:
    if any(server.has_other_generation() for server in (primary, *replicas)):
        with connected(one for one in (primary, *replicas) if not one.is_copy) as connections:
            primary.close(connections[primary], timeout=_READ_ONLY_SECONDS)
            switch_plugins_and_logins(connections, primary, replicas, back=True)


def _state(server: ServerChange) -> str:
    def read() -> existing_setup.RunState | str:
        with server.connect() as conn:
            found = existing_setup.read_state(conn)
        return "connecting" if found.receiver == "CONNECTING" else found

    name = server.host.name
    with contextlib.suppress(RaftctlError):
        state = poll(read, timeout=_CONNECT_SECONDS)
        if isinstance(state, str):
            return Advice(f"{name}: cannot connect to its source: see ", Verbatim("SHOW REPLICA STATUS"))
        words = ["read-only" if state.is_on("read_only") or state.is_on("offline_mode") else "accepts writes"]
        if state.has_source:
            words.append("replicates" if state.replicates else "replication is stopped")
        if server.is_copy:
            words.append("keeps raftctl's option file, and the data that CLONE has copied")
        elif kept := [one.name for one in server.plan.needs_restart if state.variables[one.name] != one.old]:
            words.append(f"keeps raftctl's {', '.join(kept)} until its next start")
        return f"{name}: {', '.join(words)}"
    return f"{name}: mysqld does not answer"


class EarlierValues(msgspec.Struct, frozen=True, kw_only=True):
    """What a server had before bootstrap. `of_primary`: the semi-sync values of the server that was the primary."""

    variables: dict[str, str]
    persisted: dict[str, str]
    of_primary: dict[str, str]
    primary_persisted: bool = False  # its semi-sync was switched on with SET PERSIST


def record_settings(plan: ServerPlan, primary: existing_setup.RunState | None) -> None:
    """Store the values on the server's host, unless an interrupted bootstrap has stored them. Raises HostError."""
    host, state = plan.server.host, plan.server.state
    machine, layout = reach(host), HostLayout(host.directory)
    if plan.server.options(own=True) and machine.read_file(layout.earlier_values) is not None:
        return
    lasting = {setting.variable for setting in plan.settings if setting.outlives}
    changed = [change for change in reversed(plan.changes) if change.when is When.ONLINE and change.name not in lasting]
    values = EarlierValues(
        variables={change.name: change.old for change in changed}
        | {"sync_relay_log": state.variables["sync_relay_log"]}
        | _of_source(state),
        persisted={name: state.persisted[name] for name in plan.unpersist if name not in lasting},
        of_primary=_of_source(primary) if primary else {},
        primary_persisted=primary is not None and _ENABLED in map(current_name, primary.persisted),
    )
    machine.make_dir(layout.directory, mode=0o700)
    machine.write_file(layout.earlier_values, to_stored(values), mode=0o600)


def _of_source(state: existing_setup.RunState) -> dict[str, str]:
    return {name: value for name, value in state.variables.items() if name.startswith(_SOURCE)}


def _log_in(config: ControllerConfig, socket: str) -> Connection:
    password = load_secrets(config.secrets_file).password(ADMIN_USER)
    return log_in(Endpoint(user=ADMIN_USER, password=password, unix_socket=socket, unit=config.services.mysqld_unit))


def release_binlogs(config_path: Path) -> None:
    """Give the expiry of binary logs back to MySQL on this host, whose controller has stopped. Raises RaftctlError."""
    from raftctl.controller.watchers.binlogs.expiry import release  # it imports much of the controller

    if (config := load(config_path)).mysql is not None:
        with _log_in(config, config.mysql.socket) as conn:
            release(conn, Path(config.directory))


def give_up_flusher(config_path: Path) -> None:
    """Let this host's replica connect directly, and then stop its flusher for good. Raises RaftctlError.

    The controller must be stopped. After an error, the flusher goes on. Can be repeated."""
    if (config := load(config_path)).mysql is None:
        return
    with _log_in(config, config.mysql.socket) as conn:
        leave_flusher(conn, timeout=COMMAND_SECONDS)
    if presence.exists(orders := FlusherFiles(config.directory).orders):
        services = local_services(socket_path=config.services.socket, mysqld_unit=config.services.mysqld_unit)
        services.stop(Unit.FLUSHER, timeout=COMMAND_SECONDS)
        orders.unlink()


def restore_settings(config_path: Path, *, is_primary: bool) -> list[str]:
    """Restore the DBA's values on this host, whose controller has stopped. Raises RaftctlError.

    The option file keeps what replication needs, and keeps a replica read-only. Can be repeated.
    Returns why mysqld has not taken an earlier value back; it gets that one at its next start."""
    config, machine = load(config_path), LocalHost("this host", python=sys.executable)
    if config.mysql is None:
        return []
    path = HostLayout(str(config_path.parent)).earlier_values
    earlier = EarlierValues(variables={}, persisted={}, of_primary={})
    if (stored := machine.read_file(path)) is not None:
        try:
            earlier = from_stored(stored, EarlierValues, name=path)
        except msgspec.DecodeError as error:
            raise UsageError(f"{path} is damaged", causes=[error], hint="delete it to uninstall without it") from None
    give_up_flusher(config_path)  # first: the DBA may have had a lower `sync_relay_log`
    with _log_in(config, config.mysql.socket) as conn:
        # First those of `config set`: their earlier values may be bootstrap's.
        refused = VariableKeeper(Path(config.directory)).converge(conn, {}, 0, may_try=True).differing
        variables = existing_setup.read_state(conn).variables
        wanted = earlier.variables | (earlier.of_primary if is_primary else {})
        waits = is_primary and earlier.of_primary.get(_ENABLED) == "ON"
        existing_setup.set_variables(conn, wanted | {_ENABLED: "ON" if waits else "OFF"})
        existing_setup.persist(
            conn, {name: v for name, v in earlier.persisted.items() if current_name(name) not in _ROLE}
        )
        if waits and earlier.primary_persisted:
            existing_setup.persist(conn, {_ENABLED: "ON"})
        if waits:
            release_waiting_commits(conn, timeout=_CONNECT_SECONDS)
    startup = read_startup(machine, config.mysql.socket, variables)
    options = startup.options(ServerVersion.parse(variables["version"]))
    theirs = {option.name: option.value for option in options if not is_own(option)}
    for own in {option.path for option in options if is_own(option)}:
        kept = startup.files[own].partition(OWN_PART)[0].partition(b"[mysqld]\n")[2]
        if not is_primary and not same(theirs.get("super_read_only", theirs.get("read_only", "OFF")), "ON"):
            kept += b"super_read_only = ON\n"
        if kept.strip():
            replace_file(machine, own, b"# Left by raftctl: replication needs these settings.\n[mysqld]\n" + kept)
            continue
        for place in startup.places:
            if (text := without_include(startup.files.get(place, b""), own)) != startup.files.get(place, b""):
                replace_file(machine, place, text)
        replace_file(machine, own, None)
    return list(refused.values())
