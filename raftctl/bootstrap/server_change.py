"""Carry out the plan for a mysqld, and put the server back if bootstrap fails.

Old semi-sync plugins and the replicas' login change on all servers together, while the primary is read-only."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Final

from raftctl.bootstrap.checks.startup import printed_options, replace_file
from raftctl.bootstrap.formation import refuse_writes
from raftctl.bootstrap.install.mysqld_options import include_lines, overridden
from raftctl.bootstrap.seed import without_row_changes
from raftctl.bootstrap.server_plan import FileChange, ServerPlan
from raftctl.client.mysql_login import despite_brief_locks, log_in
from raftctl.client.waiting import on_all
from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import HostError, MySQLError, RaftctlError, RefusedError
from raftctl.hosts.activity import MysqldActivity
from raftctl.hosts.reach import reach, services_of
from raftctl.hosts.services import Unit
from raftctl.inventory.model import InventoryHost
from raftctl.mysql.connection.client import Connection, Endpoint
from raftctl.mysql.connection.errors import AccessDenied
from raftctl.mysql.kept_settings import IN_FORCE, NEVER_PERSISTED
from raftctl.mysql.observe.probe import observe
from raftctl.mysql.replication import existing_setup, replica
from raftctl.mysql.replication.replica import Source
from raftctl.mysql.server_config import When
from raftctl.mysql.sources.history import logged
from raftctl.mysql.write_gate import WriteGate, write_gate
from raftctl.waiting import COMMAND_SECONDS, UNDO_SECONDS, WATCHED_SECONDS, Deadline, Patience, in_background

RESTART_SECONDS: Final = Patience(3600.0)  # the unit's commands before a stop and a start show no progress
_SANDBOX_SECONDS: Final = 240.0  # more than the sandbox's stop command needs
SAFE: Final = {name: "ON" if name.endswith("_no_replica") else value for name, value in IN_FORCE.items()}
_DOWN_SECONDS: Final = 30.0  # without a process for this long, mysqld does not start; the pre-start check takes 20 s
_FOR_EVER_MS: Final = 3_600_000  # with such a timeout, a DBA wants no fallback to asynchronous replication
_STARTS_MAX: Final = 3
_SHOWN_LENGTH_MAX: Final = 1024  # SHOW VARIABLES cuts longer values
_HEAD_START_SECONDS: Final = 0.02
_STEP_SECONDS: Final = 10.0  # writes are stopped meanwhile
_ACKNOWLEDGING: Final = {"sync_relay_log": "1", "rpl_semi_sync_replica_enabled": "ON"}


class ServerChange:
    """The steps that change one mysqld. Each raises RaftctlError.

    `login` must be the DBA's, unless the plan changes only files and variables. `progress` gets a line before each
    step."""

    def __init__(self, plan: ServerPlan, login: Endpoint, progress: Callable[[str], None]) -> None:
        self.plan = plan
        self.host = plan.server.host
        self.before = plan.server.state
        self.is_copy = False  # a CLONE has begun to replace its data, which cannot be undone
        self.empty_errant = GTIDSet()  # its errant transactions that changed no data
        self.was_seen_writable = False  # by `require_follower`
        self._login = login
        self._progress = progress
        self._written: list[FileChange] = []
        self._is_touched = False
        self._is_configured = self._is_donor = False
        self.is_redirected = False  # bootstrap or a controller may have changed its source
        self.is_switched = False  # bootstrap or a controller may have changed read_only
        self.is_down = False  # bootstrap has stopped it, and it has not answered since
        self.is_paused = False  # bootstrap may have stopped its receiver for the sake of another server
        self._gate: WriteGate | None = None
        self._has_stepped_back = self._may_have_new_plugins = False
        self._registered: frozenset[str] = frozenset()
        self._accounts: frozenset[tuple[str, str]] = frozenset()
        self._source: existing_setup.SourceOptions | None = None

    def connect(self) -> Connection:
        return log_in(self._login)

    @contextlib.contextmanager
    def prepared(self) -> Iterator[Connection]:
        """Connect, and also open the further sessions that `replace_plugins` needs."""
        with self.connect() as conn, contextlib.ExitStack() as stack:
            if self.plan.replaces_plugins and not self.is_copy and not self._was_primary:
                with contextlib.suppress(MySQLError):  # `replace_plugins` tries again, and knows what to do then
                    self._gate = stack.enter_context(write_gate(conn))
            try:
                yield conn
            finally:
                self._gate = None

    @property
    def _was_primary(self) -> bool:
        return not self.before.has_source and not self.before.is_on("read_only")

    def begin(self) -> None:
        """Remember what `put_back` needs. Call it before anything changes the server."""
        with self.connect() as conn:
            self._registered = existing_setup.registered_plugins(conn)
            self._accounts = existing_setup.own_accounts(conn)
            self._source = existing_setup.read_source(conn)
        self._is_touched = True

    # --- forward ---------------------------------------------------------------------------------------

    def become_donor(self) -> None:
        """Make only those changes of the plan that a CLONE from this server needs."""
        self._is_donor = True
        with self.connect() as conn:
            existing_setup.set_plugins(
                conn, existing_setup.loaded_plugins(conn) | {"clone"}, registered=self._registered
            )
            existing_setup.set_variables(
                conn, {name: new for name, new in self.plan.online.items() if name == "max_allowed_packet"}
            )

    def configure(self, *, is_idle: bool = False) -> None:
        """Write the option files, and make the changes that need no restart. A second call does nothing.

        It replaces old semi-sync plugins only if `is_idle`: no commit depends on them."""
        plan, machine = self.plan, reach(self.host)
        if self._is_configured or not plan.lines:
            return
        self._is_configured = True
        self._progress(f"{self.host.name}: changing mysqld's settings")
        for file in plan.files:
            if machine.read_file(file.path) != file.old:
                what = f"{self.host.name}: {file.path} is not as it was when the plan was made"
                raise RefusedError(what, reason="file-changed", hint="run the same command again")
            self._written.append(file)
            replace_file(machine, file.path, file.new)
        if plan.files and (names := overridden(plan.settings, printed_options(machine, self.host.mysql_socket))):
            raise RefusedError(
                f"{self.host.name}: mysqld would not take {', '.join(names[:3])} from {plan.option_file}",
                reason="settings-overridden",
                hint="check that mysqld's user can read this file: `mysqld --print-defaults` must show its options",
            )
        with self.connect() as conn:
            existing_setup.unpersist(conn, plan.unpersist)
            if not plan.restart:
                existing_setup.set_variables(conn, plan.online)
            if not plan.restart and not plan.replaces_plugins:
                existing_setup.set_plugins(conn, plan.plugins, registered=self._registered)
            elif is_idle and plan.replaces_plugins:
                existing_setup.pause_receiver(conn)
                self.replace_plugins(conn)
                existing_setup.resume_replication(conn, self.before)

    def admit_replicas(self) -> None:
        """Lift the offline_mode that `member remove` has left, which keeps replicas and a CLONE out too."""
        if "offline_mode" in self.plan.unpersist and self.before.is_on("offline_mode"):
            self.is_switched = True
            with self.connect() as conn:
                existing_setup.set_variables(conn, {"offline_mode": "OFF"})

    def close(self, conn: Connection, *, timeout: float) -> None:
        """Make the server read-only. Afterwards no commit waits."""
        self.is_switched = True
        refuse_writes(conn, self.host.name, timeout=timeout)

    def step_back(self, *, timeout: float) -> None:
        """Make a replica what its controller expects. It would otherwise disconnect the clients."""
        with self.connect() as conn:
            self.close(conn, timeout=timeout)
            self._has_stepped_back = True
            existing_setup.set_variables(conn, {existing_setup.SOURCE_SWITCH: "OFF", **SAFE})

    def replace_plugins(self, conn: Connection, *, back: bool = False) -> None:
        """Change over between the generations of the semi-sync plugins, and keep their values.

        The receivers of this server and of its replicas must be stopped, and no commit may be waiting."""
        if self.plan.replaces_plugins:
            self._may_have_new_plugins = True
            # What the DBA has installed with INSTALL PLUGIN stays installed without raftctl, under its new name.
            renamed = {existing_setup.CURRENT_NAMES.get(name, name) for name in self._registered}
            wanted = self.before.plugins if back else self.plan.plugins
            registered = self._registered | renamed
            existing_setup.set_plugins(
                conn, wanted, registered=registered, is_primary=self._was_primary, gate=self._gate
            )
            existing_setup.set_variables(conn, self._of_replication(exactly=back))

    def restart(self, *, is_managed: bool = False) -> None:
        """Restart mysqld, which must have no waiting commits. It replicates as before, but stays read-only.

        `is_managed`: a controller starts replication."""
        self._progress(f"{self.host.name}: restarting mysqld")
        if self.plan.replaces_plugins:  # mysqld cannot start with both generations
            with self.connect() as conn:
                existing_setup.pause_receiver(conn)
                self.replace_plugins(conn)
        self.is_switched = True
        with self._restarted() as conn:
            now = existing_setup.read_state(conn).variables
            wrong = [change.name for change in self.plan.needs_restart if now[change.name] == change.old]
            if wrong or not self.plan.plugins <= existing_setup.loaded_plugins(conn):
                raise RefusedError(
                    f"{self.host.name}: after its restart, mysqld lacks {', '.join(wrong) or 'a plugin'}",
                    reason="settings-overridden",
                    hint=self._where_to_look(),
                )
            written = {setting.variable for setting in self.plan.settings}
            self._set_again(conn, self.before.dynamic - written - {*NEVER_PERSISTED})
            if not is_managed:
                existing_setup.set_variables(conn, self._of_replication())
                existing_setup.resume_replication(conn, self.before)

    def _of_replication(self, *, exactly: bool = False) -> dict[str, str]:
        """The values that the controller manages later, as the DBA had them."""
        values = self.before.semi_sync | {"sync_relay_log": self.before.variables["sync_relay_log"]}
        is_leaf = self.before.is_on("read_only") and not self.before.semi_sync_clients
        if not exactly and (is_leaf or self._has_stepped_back):
            values[existing_setup.SOURCE_SWITCH] = "OFF"  # its applier would wait for the timeout
        return values

    def _set_again(self, conn: Connection, names: frozenset[str]) -> None:
        """Give a restarted server the values that the DBA had set with SET GLOBAL."""
        for name in sorted(name for name in names if not name.startswith("gtid_")):
            if len(value := self.before.variables.get(name, "")) < _SHOWN_LENGTH_MAX:
                try:
                    existing_setup.set_variables(conn, {name: value})
                except MySQLError as error:
                    self._progress(f"{self.host.name}: {name} is back at its configured value: {error}")

    def _restarted(self) -> Connection:
        self.is_down = True
        what = f"{self.host.name}: mysqld does not start"
        try:
            for _ in while_restarting(self.host, deadline := Deadline(RESTART_SECONDS), self._progress):
                if (conn := self._answering()) is not None:
                    self.is_down = False
                    return conn
        except HostError as error:
            raise HostError(what, causes=[error], hint=self._where_to_look()) from None
        raise HostError(what, causes=[f"it does not answer after {deadline}"], hint=self._where_to_look())

    def _answering(self) -> Connection | None:
        try:
            return self.connect()
        except AccessDenied:
            raise
        except MySQLError:
            return None

    def _where_to_look(self) -> str:
        log = self.before.variables["log_error"]
        return f"on the host, see {f'`journalctl -u {self.host.mysql_service}`' if log == 'stderr' else log}"

    def require_follower(self, primary: ServerChange, *, is_certain: bool, has_restarted: bool = False) -> None:
        """Raise RefusedError if somebody has promoted this replica: a controller, another tool or a person.

        Without `is_certain`, a server that does not answer passes. A restart alone can make a server writable."""
        with contextlib.nullcontext() if is_certain else contextlib.suppress(MySQLError):
            with self.connect() as conn:
                seen = observe(conn)
            self.was_seen_writable = seen.accepts_writes
            is_detached = self.before.has_source and seen.channel is None and not self.is_copy
            was_closed = self._has_stepped_back or self.before.is_on("read_only")
            is_opened = seen.accepts_writes and was_closed and not has_restarted
            if not (is_detached or is_opened):
                with primary.connect() as conn:
                    source = observe(conn)
                extra = seen.holds - source.gtid_executed - source.gtid_owned - self.empty_errant
                try:  # such as a new FLUSH
                    self.empty_errant |= without_row_changes(self._login, extra.restrict(seen.server_uuid))
                except MySQLError as error:
                    what = f"{self.host.name} has transactions that {primary.host.name} lacks, and may have taken over"
                    hint = f"look at {extra} in its binary log: raftctl could not"
                    raise RefusedError(what, reason="other-primary", causes=[error], hint=hint) from None
                if extra <= self.empty_errant:
                    return
            what = f"{self.host.name} seems to have taken over from {primary.host.name}"
            raise RefusedError(what, reason="other-primary", hint="stop the tool that did this")

    # --- back ------------------------------------------------------------------------------------------

    def leave_flusher(self) -> None:
        """Let it replicate directly. Its controller must be stopped."""
        with self.connect() as conn:
            replica.leave_flusher(conn, timeout=_STEP_SECONDS)

    def put_options_back(self) -> None:
        """Restore raftctl's option file. Start mysqld only if it has not come back from bootstrap's restart."""
        if self.is_copy:
            return  # the copy needs raftctl's settings, such as gtid_mode
        self._restore_files(lambda file: file.path == self.plan.option_file)
        if self.is_down:
            with self._restarted() as conn:
                closed = {name: "ON" for name in ("read_only", "super_read_only") if self.before.is_on(name)}
                existing_setup.set_variables(conn, closed)
                self._set_again(conn, self.before.dynamic - {*NEVER_PERSISTED})

    def require_answer(self) -> None:
        """Raise MySQLError unless mysqld answers, or has nothing to put back."""
        if self._is_touched:
            with self.connect():
                pass

    def wait_for_return(self, patience: Patience) -> None:
        """Wait for an answer while a crash recovery advances. Raises MySQLError."""
        activity = MysqldActivity(reach(self.host), services_of(self.host))
        limit = Deadline(UNDO_SECONDS)  # a server that works, but refuses our login, advances for ever
        for deadline in Deadline(patience).tries():
            with contextlib.suppress(MySQLError):
                return self.require_answer()
            if not limit.has_passed:
                activity.look(deadline)
        return self.require_answer()

    def put_files_back_unseen(self) -> None:
        """Leave files with which a mysqld that does not answer can start, read-only if SET PERSIST had said so."""
        if self.is_copy:
            return
        closed = self._persisted_read_only()
        if not self._may_have_new_plugins:  # the files must name the plugins that mysqld has
            self._restore_dbas_files(keep_include=bool(closed))
        lines = "".join(f"{name} = {self.before.persisted[name]}\n" for name in closed)
        kept = f"# Left by raftctl, which could not repeat SET PERSIST.\n[mysqld]\n{lines}".encode()
        for file in self._written:
            if file.path == self.plan.option_file:
                replace_file(reach(self.host), file.path, (file.old or b"") + kept if closed else file.old)

    def _restore_dbas_files(self, *, keep_include: bool) -> None:
        """Call this before raftctl's file is removed, so that no `!include` names a missing file."""
        include = include_lines(self.plan.option_file)
        for file in self._written:
            if file.path != self.plan.option_file:
                old = file.old or b""
                was_added = include in file.new and include not in old
                replace_file(reach(self.host), file.path, old + include if keep_include and was_added else file.old)

    def steps_by_hand(self, primary: str) -> list[str]:
        """Return what the DBA must do on a replica that did not answer during the undo."""
        steps = []
        if self._is_configured:
            for name in self.plan.unpersist:
                value = existing_setup.as_literal(self.before.persisted[name])
                steps.append(f"SET PERSIST_ONLY {name} = {value}")
            if self._persisted_read_only():
                steps.append(f"remove what raftctl has left in {self.plan.option_file}, and any !include of that file")
        if self.is_redirected:
            steps.append("CHANGE REPLICATION SOURCE TO your own account FOR CHANNEL ''")
        if self.before.has_source:
            steps.append(f"START REPLICA FOR CHANNEL '', if {primary} is still the primary")
        return steps

    def _persisted_read_only(self) -> list[str]:
        return [name for name in ("read_only", "super_read_only") if name in self.plan.unpersist]

    def put_values_back(self) -> None:
        """Restore the variables that do not depend on the server's role."""
        if (self._is_configured or self._is_donor or self.is_switched) and not self.is_copy:
            was = {change.name: change.old for change in reversed(self.plan.changes) if change.when is When.ONLINE}
            rest = {name: value for name, value in self._of_replication().items() if not name.endswith("_enabled")}
            with self.connect() as conn:
                existing_setup.set_variables(conn, was | rest)

    def holdings(self) -> GTIDSet:
        """Return its transactions, also those that wait for an acknowledgement. None if it does not answer."""
        with contextlib.suppress(RaftctlError), self.connect() as conn:
            return logged(conn)
        return GTIDSet()

    def put_replication_back(self, primary: ServerChange) -> None:
        """Restore source, semi-sync and threads. On a primary, this can release commits without acknowledgement."""
        if not (self._is_configured or self.is_switched or self.is_redirected or self.is_paused):
            return
        with self.connect() as conn:
            if self.is_copy:
                existing_setup.set_source(conn, None, primary.holdings)
                return
            # Without `_source`, an existing source is recorded in a file.
            if self.is_redirected and (self._source is not None or not self.before.has_source):
                existing_setup.set_source(conn, self._source, primary.holdings)
            off = {existing_setup.SOURCE_SWITCH: "OFF", "rpl_semi_sync_replica_enabled": "OFF"}
            if self.is_redirected and self._fell_back():  # commits that wait under raftctl's timeout would never end
                existing_setup.set_variables(conn, {existing_setup.SOURCE_SWITCH: "OFF"})
            existing_setup.set_variables(conn, off | self._of_replication(exactly=True))
            if existing_setup.read_state(conn).acknowledges != self.before.acknowledges:
                existing_setup.pause_receiver(conn)  # it reads the setting when it connects
            existing_setup.resume_replication(conn, self.before)

    def _fell_back(self) -> bool:
        """Whether the DBA's semi-sync lacked replicas, and gave up waiting for them."""
        values = self.before.variables
        is_short = self.before.semi_sync_clients < int(values.get("rpl_semi_sync_source_wait_for_replica_count", 1))
        is_patient = int(values.get("rpl_semi_sync_source_timeout", 0)) >= _FOR_EVER_MS
        return is_short and not (is_patient and self.before.is_on("rpl_semi_sync_source_wait_no_replica"))

    def has_other_generation(self) -> bool:
        """Whether the old semi-sync plugins have been replaced, and are not back yet."""
        if not self._is_touched or self.is_copy or not self.plan.replaces_plugins:
            return False
        with self.connect() as conn:
            return not self.before.plugins <= existing_setup.loaded_plugins(conn)

    def reopen(self) -> None:
        """Restore read_only and offline_mode, if bootstrap may have changed them."""
        if self.is_switched and not self.is_copy:
            with self.connect() as conn:
                names = ("super_read_only", "read_only", "offline_mode")
                existing_setup.set_variables(conn, {name: self.before.variables[name] for name in names})

    def tidy_up(self) -> None:
        """Restore the DBA's files and persisted values, and remove raftctl's accounts and plugins."""
        if not self._is_touched or self.is_copy:
            return
        has_own_plugins = not self.has_other_generation()
        if has_own_plugins:  # the files must name the plugins that mysqld has
            self._restore_files(lambda file: file.path != self.plan.option_file)
        with self.connect() as conn:
            existing_setup.persist(conn, {name: self.before.persisted[name] for name in self.plan.unpersist})
            despite_brief_locks(self._login, partial(existing_setup.drop_own_accounts, but=self._accounts))
            if has_own_plugins:
                existing_setup.set_plugins(conn, self.before.plugins, registered=self._registered)

    def _restore_files(self, is_due: Callable[[FileChange], bool]) -> None:
        for file in filter(is_due, self._written):
            replace_file(reach(self.host), file.path, file.old)


def while_restarting(
    host: InventoryHost, deadline: Deadline, progress: Callable[[str], None], *also: Deadline
) -> Iterator[int | None]:
    """Restart mysqld. Until the deadline, yield its new process, None while it has none, for the caller to try.

    A shutdown or recovery that advances renews the deadline, and those in `also`.
    Raises HostError once mysqld clearly does not start."""
    services = services_of(host)
    activity = MysqldActivity(reach(host), services)
    main_pid = partial(services.main_pid, Unit.MYSQLD, timeout=COMMAND_SECONDS)
    old = main_pid()

    def tries() -> Iterator[None]:
        for _ in deadline.tries():
            yield
            progress(f"waiting: {host.name} restarts: {activity.look(deadline, *also)}")

    if host.services:  # in a sandbox it ends with a request to start, which must not outlive this call
        services.restart(Unit.MYSQLD, timeout=_SANDBOX_SECONDS)
    else:
        job = in_background(partial(services.restart, Unit.MYSQLD, timeout=WATCHED_SECONDS))
        if not any(job.done() for _ in tries()):
            raise HostError(f"systemd has not restarted it after {deadline}")
        job.result()
    processes: set[int] = set()
    absent = Deadline(_DOWN_SECONDS)
    for _ in tries():
        pid = None if (found := main_pid()) == old else found
        yield pid
        if pid:
            absent.restart(_DOWN_SECONDS)
            processes.add(pid)
        if len(processes) >= _STARTS_MAX:
            raise HostError("it ends after each start")
        if absent.has_passed:
            raise HostError(f"no new process has run for {_DOWN_SECONDS:g} s")


@contextlib.contextmanager
def connected(servers: Iterable[ServerChange]) -> Iterator[dict[ServerChange, Connection]]:
    """Log in to the servers. Through SSH that takes long, so do it before writes stop."""
    with contextlib.ExitStack() as stack:
        yield {server: stack.enter_context(server.prepared()) for server in servers}


def switch_plugins_and_logins(
    connections: Mapping[ServerChange, Connection],
    primary: ServerChange,
    replicas: Sequence[ServerChange],
    *,
    back: bool = False,
    logins: Mapping[ServerChange, Source] | None = None,
) -> None:
    """Replace the semi-sync plugins on each server that has the other generation. Raises RaftctlError.

    The primary must be read-only, and no commit may be waiting. Afterwards semi-sync has its earlier
    values and the receivers run again, so no write is less safe than before.

    The replicas in `logins` also connect anew, and acknowledge. Then the primary's semi-sync may be left off: its
    controller switches it on before it opens the server."""
    logins, conn = logins or {}, connections[primary]
    due = [one for one in (primary, *replicas) if one.plan.replaces_plugins and not one.is_copy]
    due = [one for one in due if (one.before.plugins <= existing_setup.loaded_plugins(connections[one])) != back]
    if not due and not logins:
        return
    paused = [one for one in replicas if one in due or one in logins or (primary in due and not one.is_copy)]
    for one in paused:
        one.is_paused = True
    with ThreadPoolExecutor(1) as background:
        # After a replica has hung up, mysqld's thread for acknowledgements sleeps for a second. So end that thread: it
        # notices this request when the first replica hangs up.
        off = {existing_setup.SOURCE_SWITCH: "OFF"} if primary in due or logins else {}
        switching = background.submit(existing_setup.set_variables, conn, off)
        time.sleep(_HEAD_START_SECONDS)
        on_all(lambda one: existing_setup.pause_receiver(connections[one]), paused)
        switching.result()
        existing_setup.pause_receiver(conn)
        on_all(lambda one: one.replace_plugins(connections[one], back=back), due)

        def resume(server: ServerChange) -> None:
            if server in logins:
                server.is_redirected = True
                _log_in_anew(connections[server], logins[server], server.host.name)
            else:
                existing_setup.resume_replication(connections[server], server.before)

        on_all(resume, [*paused, primary])
        users = {login.user for login in logins.values()}
        conn.wait_until("the replicas", lambda: not users or users <= {*observe(conn).receivers}, _STEP_SECONDS)


def _log_in_anew(conn: Connection, source: Source, name: str) -> None:
    # With an empty relay log, all that this replica has is on disk before it acknowledges (rules R2, R5).
    replica.wait_applied(conn, replica.unapplied(conn), timeout=_STEP_SECONDS)
    replica.point_to(conn, source, timeout=_STEP_SECONDS)
    existing_setup.set_variables(conn, _ACKNOWLEDGING)
    replica.start_receiver(conn, timeout=_STEP_SECONDS)
    replica.start_applier(conn, timeout=_STEP_SECONDS)

    def is_connected() -> bool:
        channel = observe(conn).channel
        if channel is not None and channel.receiver_error:
            what = f"{name} cannot replicate with raftctl's account: {channel.receiver_error}"
            raise RefusedError(what, reason="no-login", hint="see the error logs of both servers")
        return replica.receiver_state(conn) == "ON"

    conn.wait_until("the receiver to connect", is_connected, _STEP_SECONDS)
