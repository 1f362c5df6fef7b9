"""What a restore of the whole cluster does on one host. Each call can be repeated, and raises RaftctlError."""

from __future__ import annotations

import contextlib
from typing import Final

import msgspec

from raftctl.bootstrap.on_host import kill_mysqld, run_on_host
from raftctl.bootstrap.seed import RESTART_SECONDS
from raftctl.bootstrap.set_up import units_of
from raftctl.client.mysql_login import CALL_SECONDS, log_in, own_endpoint
from raftctl.cluster.codec import from_json
from raftctl.cluster.state import ClusterState
from raftctl.controller import kept_files
from raftctl.controller.mysqld import group_actions
from raftctl.controller.mysqld_unit import pre_start_protocol
from raftctl.controller.watchers.data import errant, high_water, unsynced
from raftctl.errors import HostError, MySQLError
from raftctl.formats import from_stored, to_stored
from raftctl.hosts.activity import MysqldActivity
from raftctl.hosts.reach import reach, services_of
from raftctl.hosts.services import Unit
from raftctl.inventory.model import InventoryHost
from raftctl.member_files import clone_mark, relaxed_mark
from raftctl.member_files.config import Secrets
from raftctl.member_files.layout import HostLayout
from raftctl.member_files.restore_mark import HOLD, RELEASED, RestoreMark
from raftctl.mysql import fencing, restoring
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.errors import ConnectFailed, ConnectionLost
from raftctl.mysql.observe.probe import observe
from raftctl.mysql.profile import EngineProfile
from raftctl.reports.observation import MySQLObservation
from raftctl.waiting import ANSWER_SECONDS, COMMAND_SECONDS, Deadline, retry

# With these, the controller would take the restore for a loss of data (rules R13, R15, R16, R21).
_ABOUT_OLD_DATA: Final = (
    high_water.FILE,
    unsynced.FILE,
    relaxed_mark.FILE,
    errant.ERRANT,
    errant.PROOF,
    kept_files.REQUEST,
)
_DELETE_SECONDS: Final = 3600.0  # MySQL shows no progress while it deletes its logs


class RestoredHost:
    def __init__(self, host: InventoryHost, secrets: Secrets, profile: EngineProfile) -> None:
        self.host, self.name = host, host.name
        self.directory = HostLayout(host.directory).state
        self._secrets, self._profile = secrets, profile

    # --- the controller --------------------------------------------------------------------------------

    def logged_state(self) -> ClusterState:
        state: ClusterState = from_json(run_on_host(self.host, "log-state"), ClusterState)
        return state

    def read_mark(self, name: str) -> RestoreMark | None:
        content = reach(self.host).read_file(f"{self.directory}/{name}")
        try:
            return None if content is None else from_stored(content, RestoreMark, name=name)
        except msgspec.DecodeError:
            return RestoreMark()

    def write(self, name: str, content: bytes) -> None:
        reach(self.host).write_file(f"{self.directory}/{name}", content, mode=0o600)

    def remove(self, *names: str) -> None:
        self._change_files('rm -f -- "$@"', *names)

    def _change_files(self, script: str, *names: str) -> None:
        argv = ["sh", "-ec", f'cd "$0"; {script}; sync .', self.directory, *names]
        reach(self.host).run(argv, timeout=COMMAND_SECONDS)

    def end_controller(self) -> None:
        """The next one finds the mark, and waits."""
        services_of(self.host).kill(Unit.CONTROLLER, timeout=COMMAND_SECONDS)

    def release(self) -> None:
        """Let the controller go on."""
        self.remove(pre_start_protocol.OPEN)  # rule R9 must hold at the next crash
        for unit in units_of(self.host):
            services_of(self.host).unmask(unit, timeout=COMMAND_SECONDS)  # after an interrupted `force-members`
            services_of(self.host).start(unit, timeout=COMMAND_SECONDS)
        self._change_files('test ! -e "$1" || mv -f "$1" "$2"', HOLD.name, RELEASED)

    # --- mysqld ----------------------------------------------------------------------------------------

    def _log_in(self) -> Connection:
        conn = log_in(own_endpoint(self.host, self._secrets))
        self._profile.prepare_session(conn)
        return conn

    def observe(self) -> MySQLObservation | None:
        """Return None if no mysqld answers."""
        if self.host.has_mysql:
            with contextlib.suppress(MySQLError), self._log_in() as conn:
                return msgspec.structs.replace(observe(conn), group=self._profile.read_group(conn))
        return None

    def fence(self) -> None:
        """The controller undoes this by itself."""
        if (seen := self.observe()) and seen.group and seen.writable:
            self._note_held_writes()
        try:
            with self._log_in() as conn:
                restoring.close_to_clients(conn, timeout=CALL_SECONDS)
        except MySQLError:
            kill_mysqld(self.host, timeout=COMMAND_SECONDS)

    def _note_held_writes(self) -> None:
        """During a pause, a controller leaves a group's primary read-only unless raftctl has made it so."""
        file = group_actions.FILE
        with contextlib.suppress(msgspec.DecodeError):
            content = reach(self.host).read_file(f"{self.directory}/{file.name}") or b""
            record = from_stored(content, file.kind, name=file.name)
            self.write(file.name, to_stored(msgspec.structs.replace(record, held=True)))

    def give_up_data(self) -> None:
        """Let the data count as an unfinished CLONE, whatever their GTIDs are. Only another CLONE ends that.

        mysqld restarts without clients' locks, replication, a group or a running CLONE."""
        self.write(clone_mark.FILE, to_stored(clone_mark.CloneMark(donor="")))
        self.write(pre_start_protocol.NEW_UUID, b"")
        self.remove(*(file.name for file in _ABOUT_OLD_DATA))
        self.restart_mysqld()

    def has_given_up(self) -> bool:
        return reach(self.host).read_file(f"{self.directory}/{clone_mark.FILE}") is not None

    def restart_mysqld(self) -> None:
        self.write(pre_start_protocol.OPEN, b"")  # no controller would answer the pre-start check
        kill_mysqld(self.host, timeout=COMMAND_SECONDS)
        with contextlib.suppress(HostError):  # somebody may have masked it
            services_of(self.host).start(Unit.MYSQLD, timeout=COMMAND_SECONDS)

    def keep_clients_out(self) -> None:
        """Wait until mysqld has started."""
        activity = MysqldActivity(reach(self.host), services_of(self.host))
        for deadline in Deadline(RESTART_SECONDS).tries():
            try:
                conn = self._log_in()
                break
            except MySQLError as error:
                cause = error
                activity.look(deadline)
        else:
            raise HostError(f"{self.host.name}: mysqld has not started after {deadline}", causes=[cause])
        with conn:
            fencing.set_offline(conn, timeout=ANSWER_SECONDS)

    def forget_transactions(self) -> None:
        """After `give_up_data`: delete relay logs and GTIDs, which the controller would save or repair as errant."""

        def forget() -> None:
            self.keep_clients_out()
            with self._log_in() as conn:
                restoring.forget_transactions(conn, timeout=_DELETE_SECONDS)

        # The cluster is closed, so a lost session must not end the restore. The watchdog may kill a slow mysqld.
        retry(forget, (ConnectionLost, ConnectFailed), timeout=RESTART_SECONDS)
