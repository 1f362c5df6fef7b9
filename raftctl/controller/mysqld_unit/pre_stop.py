"""`raftctl controller pre-stop`: prepare mysqld for a planned stop (rule R8).

On SIGTERM, MySQL answers waiting commits with OK, although no replica has them. So mysqld gets SIGTERM only when it is
read-only and no commit is running.

A primary first tries a switchover, and another one if its successor fails. If none succeeds, mysqld is fenced.
Exception: with Group Replication, the primary leaves the group if possible, and the other members elect a new primary.

A stop that the cluster cannot afford then waits briefly for a member that is on its way back (rule R23).
With a witness, or `durability_policy: available`, a replica also waits until commits no longer need it."""

from __future__ import annotations

import contextlib
import signal
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Final

from raftctl import presence, tls
from raftctl.client.api import ApiClient, CallError
from raftctl.cluster.names import ADMIN_USER, FENCER_USER
from raftctl.cluster.rules.group import members_needed
from raftctl.cluster.settings.durability import can_do_without_a_replica
from raftctl.cluster.state import ClusterState, Engine, Phase
from raftctl.controller.fencing import Fenced, FencingEscalation, own_endpoint
from raftctl.controller.watchdog.protocol import WatchdogFiles, note_fencing
from raftctl.errors import HostError, MySQLError, RaftctlError, RefusedError
from raftctl.hosts.activity import MysqldActivity
from raftctl.hosts.held_process import MysqldKiller
from raftctl.hosts.local import LocalHost
from raftctl.hosts.services import Unit, local_services
from raftctl.member_files.addresses import load_addresses
from raftctl.member_files.config import ControllerConfig, load, load_secrets
from raftctl.mysql import fencing
from raftctl.mysql.connection.certificates import expect
from raftctl.mysql.connection.client import Endpoint, Password, connect
from raftctl.mysql.connection.errors import ServerGone
from raftctl.mysql.group import plugin
from raftctl.mysql.observe.probe import observe
from raftctl.planner.refusal import Reason
from raftctl.raftnode.addresses import AddressBook
from raftctl.reports.facts import MemberFacts
from raftctl.reports.group_view import GroupState, GroupView, present_members
from raftctl.waiting import Deadline, Patience, retry, wait_until

CALL_SECONDS: Final = 2.0
CLEAN_STOP_SECONDS: Final = Patience(60.0)  # a shutdown that is idle for this long is killed, which is safe
KILL_SECONDS: Final = 10.0
LEAVE_SECONDS: Final = 15.0  # measured: 3 s
PROOF_SECONDS: Final = 1.0
REFUSED_SECONDS: Final = 2.0  # a refused switchover is requested again for this long; writes go on meanwhile
RELEASE_SECONDS: Final = 3.0
RETRY_SECONDS: Final = 10.0  # the same after a cancelled one, from which the replicas must come back first
TURN_SECONDS: Final = 45.0  # long enough for another member's restart. A host that shuts down must not wait for a copy
UNANSWERED_SECONDS: Final = 5.0
_TURN_PAUSE_SECONDS: Final = 0.25
REPLICATE_SECONDS: Final = 5.0  # measured: 0.5 s


def pre_stop(config_path: Path, *, stop: bool, timeout: float) -> Iterator[str]:
    """Prepare this host's mysqld for a stop. Yield a line of text after each step.

    Wait up to `timeout` seconds for a switchover. Then make sure that mysqld accepts no more writes.
    Raises RaftctlError if mysqld may still accept writes. The caller must then not send SIGTERM: mysqld
    would acknowledge commits that no replica has. With `stop`, the last step stops mysqld."""
    if not presence.exists(config_path):
        yield "this host is not a member of a cluster: nothing to do"
        return
    config = load(config_path)
    if config.mysql is None:
        yield f"{config.node} is a witness: nothing to do"
        return
    planned = _PlannedStop(config)
    deadline = Deadline(timeout)
    yield planned.try_switchover(deadline)  # at once: a cloud may give a host only half a minute to shut down
    if awaited := planned.ask_for_turn():
        yield f"waiting up to {TURN_SECONDS:g} s: {awaited}"
        if not planned.await_turn():
            yield "the other member is not back yet, so writes may have to wait for one of them"
        deadline = Deadline(timeout)
        yield planned.try_switchover(deadline)  # that member may be the successor, or the primary may have come here
    if not planned.release_commits(deadline):
        yield "commits still need this replica, so they will wait for a moment"
    if stopped := planned.stop_group_writes():
        yield stopped
    fenced = planned.close()
    if fenced is not None:
        yield str(fenced)
        if not fenced.fenced:
            hint = "do not stop it with SIGTERM: MySQL would report waiting commits as successful"
            raise RaftctlError("mysqld could not be fenced", hint=hint)
    if stop:
        yield planned.stop_mysqld()


class _PlannedStop:
    def __init__(self, config: ControllerConfig) -> None:
        assert config.mysql is not None
        self._config = config
        self._is_primary = False
        self._state: ClusterState | None = None  # None if the controller does not answer
        self._files = WatchdogFiles(config.directory)
        mysql, password = config.mysql, load_secrets(config.secrets_file).password(ADMIN_USER)
        self._endpoint = own_endpoint(
            password, socket=mysql.socket, port=mysql.port, directory=config.directory, unit=config.services.mysqld_unit
        )
        self._services = local_services(socket_path=config.services.socket, mysqld_unit=config.services.mysqld_unit)
        self._killer = MysqldKiller(
            self._services, mysql.socket, self._endpoint.listens, KILL_SECONDS, self._endpoint.unit
        )
        self._api = ApiClient(tls.client_context(config.api.ca, config.api.cert, config.api.key))

    def ask_for_turn(self) -> str:
        """Announce the stop. Return why it should wait, "" if it need not, or if no leader tells."""
        try:
            return self._ask_for_turn()
        except RaftctlError:
            return ""

    def await_turn(self) -> bool:
        """Return whether the turn has come. An election or a slow answer does not end the wait."""
        ask = partial(retry, self._ask_for_turn, RaftctlError, timeout=UNANSWERED_SECONDS, every=_TURN_PAUSE_SECONDS)
        try:
            return wait_until(lambda: not ask(), timeout=TURN_SECONDS, every=_TURN_PAUSE_SECONDS)
        except RaftctlError:
            return False

    def _ask_for_turn(self) -> str:
        try:
            self._api.post({self._config.node: self._config.member_here}, "/v1/pre-stop/turn", {}, CALL_SECONDS)
        except RefusedError as error:
            return str(error) if error.reason == Reason.ANOTHER_ABSENCE else ""
        return ""

    def try_switchover(self, deadline: Deadline) -> str:
        try:
            return self.switch_over(deadline)
        except RaftctlError as error:
            lags = isinstance(error, RefusedError) and error.reason == Reason.LAGGING
            cost = ". Writes stop until a replica has caught up, or this mysqld is back" if lags else ""
            return f"no switchover: {error}{cost}"

    def switch_over(self, deadline: Deadline) -> str:
        """Make another member primary and wait for it. Raises RaftctlError if that fails."""
        me, member = self._config.node, self._config.member_here
        state = self._state = self._facts().state
        if state.primary and state.primary != me:
            self._is_primary = False
            return f"{state.primary} is the primary: nothing to do"
        self._is_primary = _steps_down(state, me) or state.primary == me
        self.ask_for_turn()  # once the stop is announced, a failure of the successor does not bring the primary back

        def ask() -> None:
            now = self._facts().state
            if now.primary in ("", me) and not _steps_down(now, me):
                self._api.post({me: member}, "/v1/pre-stop", {}, max(CALL_SECONDS, deadline.left))

        def has_ended() -> bool:
            with contextlib.suppress(RaftctlError):  # the switchover goes on while this controller restarts
                return not _steps_down(self._facts().state, me)
            return False

        # Giving up costs a kill, and many refusals last only a moment.
        patience = REFUSED_SECONDS
        for _ in deadline.tries():
            retry(ask, RaftctlError, timeout=min(deadline.left, patience))
            wait_until(has_ended, timeout=deadline.left)
            if self._facts().state.primary not in ("", me):
                break
            patience = RETRY_SECONDS
        else:
            raise HostError("no member took over in time")
        self._is_primary = False
        if not wait_until(self._is_closed, timeout=deadline.left):
            raise HostError("mysqld did not become a replica in time")
        wait_until(self._replicates, timeout=min(deadline.left, REPLICATE_SECONDS))
        return f"{self._facts().state.primary} is the primary now"

    def release_commits(self, deadline: Deadline) -> bool:
        """Tell the leader that this replica stops. Return False if it was still working on that when time ran out."""
        state = self._state
        if state is None or self._is_primary or not state.engine.traits.counts_acks:
            return True

        def is_released() -> bool:
            try:
                self._api.post({self._config.node: self._config.member_here}, "/v1/pre-stop", {}, CALL_SECONDS)
            except RaftctlError as error:
                return not (isinstance(error, RefusedError) and error.reason == Reason.CHANGE_UNDER_WAY)
            return False  # it has become the primary meanwhile, and switches over

        return not can_do_without_a_replica(state) or bool(
            wait_until(is_released, timeout=min(deadline.left, RELEASE_SECONDS))
        )

    def _facts(self) -> MemberFacts:
        try:
            return self._api.get(self._config.member_here, "/v1/member", CALL_SECONDS, MemberFacts)
        except CallError as error:
            raise RaftctlError(f"the controller does not answer ({error})") from None

    def _is_closed(self) -> bool:
        """Whether mysqld is down, or is read-only and has no waiting commits."""
        try:
            with connect(self._endpoint, connect_timeout=CALL_SECONDS, timeout=CALL_SECONDS) as conn:
                return observe(conn).has_no_client_waiting
        except ServerGone:
            return True
        except MySQLError:
            return False

    def _proves_closed(self) -> bool:
        """The alternative is a kill, so one look that fails or finds a commit on its way does not decide."""
        return wait_until(self._is_closed, timeout=PROOF_SECONDS)

    def _replicates(self) -> bool:
        """Whether replication has finished starting, so that mysqld can be stopped.

        MySQL 9.7.4 can hang for minutes if replication starts during the shutdown.
        Also True if there is nothing to wait for: mysqld is down, or uses Group Replication."""
        if not self._config.engine.traits.uses_channel:
            return True
        try:
            with connect(self._endpoint, connect_timeout=CALL_SECONDS, timeout=CALL_SECONDS) as conn:
                channel = observe(conn).channel
        except MySQLError as error:
            return isinstance(error, ServerGone)
        return channel is not None and channel.applier_running

    def stop_group_writes(self) -> str:
        """Stop the writes of a MySQL group that needs this member. Return what was done, "" if nothing."""
        if self._state is None or self._config.engine is not Engine.GROUP:
            return ""
        with contextlib.suppress(RaftctlError):
            self._state = self._facts().state  # a switchover may have changed it
        password = load_secrets(self._config.secrets_file).password(FENCER_USER)
        return _stop_writes(
            self._state, self._config.node, self._endpoint, password, load_addresses(self._config.directory)
        )

    def close(self) -> Fenced | None:
        """Make sure that mysqld accepts no more writes. Raises HostError.

        Do nothing if mysqld is down. Also do nothing for a read-only replica. With Group Replication, try to
        leave the group. In all other cases, or if leaving fails, fence and kill mysqld."""
        # A primary is killed even if it is read-only now, because its controller could make it writable again.
        if (not self._is_primary and self._proves_closed()) or self._leave_group():
            return None
        reason = "no member could take over" if self._is_primary else "mysqld could not be shown to be read-only"
        why = f"a planned stop, and {reason}"
        fenced = FencingEscalation(endpoint=self._endpoint, services=self._services).run()
        with contextlib.suppress(OSError):  # a full disk: only the history entry is lost
            note_fencing(self._files, by="pre-stop command", why=why, fenced=fenced)
        if not fenced.killed:
            self._killer.kill()
        return fenced

    def _leave_group(self) -> bool:
        """Try to leave the MySQL group. Return True if mysqld has left and accepts no writes.

        Leaving is better than a kill: the group notices a kill late, and a group of two loses its majority."""
        state = self._state
        # Stay during a change of primary, and as the only member of the sync set. Otherwise MySQL could elect a member
        # that has just joined and is not in the sync set yet. raftctl would not notice a loss of that member's writes.
        alone = state is not None and (state.phase is not Phase.STEADY or len(state.sync_set) < 2)
        if alone or self._config.engine is not Engine.GROUP:
            return False
        dial = partial(connect, self._endpoint, connect_timeout=CALL_SECONDS, timeout=CALL_SECONDS)
        with contextlib.suppress(MySQLError), dial() as conn:  # it may have left although this session has failed
            if not plugin.read_view(conn).has_majority:
                return False
            if not fencing.set_super_read_only(conn, timeout=CALL_SECONDS):  # leaving would wait just like that
                fencing.end_client_sessions(conn, timeout=CALL_SECONDS)
            plugin.leave(conn, timeout=LEAVE_SECONDS)

        def has_left() -> bool:
            with contextlib.suppress(MySQLError), dial() as conn:
                return plugin.read_view(conn).state is GroupState.OFFLINE
            return False

        return wait_until(has_left, timeout=PROOF_SECONDS) and self._proves_closed()

    def stop_mysqld(self) -> str:
        """Send SIGTERM if no commit is running, otherwise SIGKILL. Raises HostError."""
        pid = self._services.main_pid(Unit.MYSQLD, timeout=CALL_SECONDS)
        if pid is None:
            if not self._killer.runs():
                return "mysqld does not run"
            self._killer.kill()
            return "mysqld was killed, because it ran outside its service"
        if not self._proves_closed():
            self._killer.kill()
            return "mysqld was killed, because it accepted writes again"
        self._services.kill(Unit.MYSQLD, signal.SIGTERM, timeout=CALL_SECONDS)
        with contextlib.suppress(HostError):
            activity = MysqldActivity(LocalHost(self._config.node), self._services)
            for deadline in Deadline(CLEAN_STOP_SECONDS).tries():
                if self._services.main_pid(Unit.MYSQLD, timeout=CALL_SECONDS) != pid:
                    return "mysqld stopped"
                activity.look(deadline)
        self._killer.kill()
        return "mysqld did not stop in time and was killed"


def _steps_down(state: ClusterState, me: str) -> bool:
    return state.phase in (Phase.PREPARING, Phase.SWITCHOVER) and state.last_primary == me


def primaries_to_close(state: ClusterState, me: str, group: GroupView) -> list[str]:
    """Return the members that must stop their writes before `me` leaves `group`."""
    is_needed = group.state is GroupState.ONLINE and present_members(group) == members_needed(state)
    if state.settings.durability_policy != "strict" or state.phase is not Phase.STEADY or not is_needed:
        return []
    primaries = {member.address for member in group.members if member.is_primary and group.has_majority}
    return [name for name in state.data_members if name != me and state.members[name].mysql in primaries]


def _stop_writes(state: ClusterState, me: str, own: Endpoint, fencer_password: Password, book: AddressBook) -> str:
    """Make the primary read-only if it needs this member (`strict`). Return what was done, "" if nothing.

    The primary's controller does that too, but only after the member has left. It also allows writes again."""
    closed = []
    try:
        with connect(own, connect_timeout=CALL_SECONDS, timeout=CALL_SECONDS) as conn:
            group = plugin.read_view(conn)
    except MySQLError:
        return ""  # a mysqld that does not answer cannot leave its group either
    for name in primaries_to_close(state, me, group):
        if (certificate := state.certificates.get(name)) is None:
            continue
        host, port = book.locate(state.members[name].mysql or "")
        there = Endpoint(user=FENCER_USER, password=fencer_password, host=host, port=port, tls=expect(certificate))
        try:
            with connect(there, connect_timeout=CALL_SECONDS, timeout=CALL_SECONDS) as conn:
                if fencing.is_read_only(conn, timeout=CALL_SECONDS):
                    continue  # a person may want that. The controller undoes only what this account has set
                if fencing.set_super_read_only(conn, timeout=CALL_SECONDS):
                    closed.append(name)
        except MySQLError as error:
            return f"too few members stay in the group, and {name} cannot be made read-only: {error}"
    return f"too few members stay in the group: writes stop on {', '.join(closed)}" if closed else ""
