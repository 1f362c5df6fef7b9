"""What the pre-start check can find out without any controller: has raftctl failed, or is this host cut off?"""

from __future__ import annotations

import contextlib
import socket
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from raftctl.cluster.state import Member, MemberRole
from raftctl.controller.coordination.known_members import MembersFile
from raftctl.errors import HostError, RaftctlError
from raftctl.hosts.services import START_SECONDS_MAX, Unit, local_services
from raftctl.member_files.addresses import load_addresses
from raftctl.member_files.config import ControllerConfig
from raftctl.waiting import Deadline

CONNECT_SECONDS: Final = 1.0
SERVICE_SECONDS: Final = 5.0


class IsolationCheck:
    """The other hosts and this host's controller, during one pre-start check."""

    def __init__(self, config: ControllerConfig) -> None:
        self._config = config
        self._services = local_services(socket_path=config.services.socket, mysqld_unit=config.services.mysqld_unit)
        self._addresses = load_addresses(config.directory)
        self._up: set[str] = set()
        self._first_controller: tuple[int, Deadline] | None = None

    def why_to_wait(self, has_answered: bool) -> str:
        """Return why the cluster's silence is no failure of raftctl, "" if it is one.

        `has_answered`: this host's controller has answered the check before."""
        if missing := self._cut_off_from():
            return f"this host cannot reach {', '.join(missing)}"
        return "the controller is still starting" if not has_answered and self._controller_starts() else ""

    def _cut_off_from(self) -> list[str]:
        """Return the voters that do not answer, unless those that do are a majority or all the data members."""
        members = self._config.peers
        with contextlib.suppress(RaftctlError):
            if saved := MembersFile(Path(self._config.directory)).load():
                members = saved.members
        others = [member for member in members.values() if member.should_vote and member.name != self._config.node]
        with ThreadPoolExecutor(max(1, len(others))) as pool:
            self._up = {one.name for one, is_up in zip(others, pool.map(self._is_up, others), strict=True) if is_up}
        missing = [member for member in others if member.name not in self._up]
        is_cut_off = len(missing) > len(self._up) and any(member.role is MemberRole.DATA for member in missing)
        return [member.name for member in missing] if is_cut_off else []

    def _is_up(self, member: Member) -> bool:
        """Whether the member's controller or mysqld accepts a connection. A refusal may come from a firewall."""
        refusal = _connect(self._addresses.locate_controller(member.raft))
        if isinstance(refusal, ConnectionRefusedError) and member.mysql:
            # Ask mysqld only once: it blocks a host after max_connect_errors connections without a login.
            return member.name in self._up or _connect(self._addresses.locate(member.mysql)) is None
        return refusal is None

    def _controller_starts(self) -> bool:
        """Whether the controller's first process still runs. A second one means that it keeps failing."""
        try:
            pid = self._services.main_pid(Unit.CONTROLLER, timeout=SERVICE_SECONDS)
        except HostError:
            return False
        if pid is None:
            return False
        first, deadline = self._first_controller = self._first_controller or (pid, Deadline(START_SECONDS_MAX))
        return pid == first and not deadline.has_passed


def _connect(address: tuple[str, int]) -> OSError | None:
    try:
        socket.create_connection(address, timeout=CONNECT_SECONDS).close()
    except OSError as error:
        return error
    return None
