"""Watch what the controller itself depends on: its own disk, and the name service. A witness does this too."""

from __future__ import annotations

import errno
import math
import os
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Final

from raftctl.cluster.state import Member
from raftctl.controller.process import clock
from raftctl.controller.process.tasks import Periodic, in_own_thread
from raftctl.controller.watchers.health.disk import FULL_BYTES, write_block
from raftctl.host_port import split_address
from raftctl.member_files import addresses
from raftctl.raftnode.addresses import AddressBook, HostAddress

DISK_SECONDS: Final = 3.0
SAVE_SECONDS: Final = 1.0
LOOKUP_PAUSE_SECONDS: Final = 10.0
UNANSWERED_SECONDS: Final = 12.0  # longer than one lost lookup, or the wait for a second name server
_OF_THE_DISK: Final = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EROFS, errno.EIO})


class OwnDiskWatch(Periodic):
    """`trouble`: why the controller cannot write in its directory, "" if it can."""

    what = "watching the controller's disk"
    pause_seconds = DISK_SECONDS
    checks_at_start = True

    def __init__(self, directory: Path) -> None:
        super().__init__()
        self._directory = directory
        self.trouble = ""

    async def check(self) -> None:
        why = await in_own_thread(self._test)
        self.trouble = why and f"{self._directory}: {why}"

    def _test(self) -> str:
        """Root may still have reserved blocks, and the Raft log some allocated space, but neither lasts."""
        try:
            write_block(self._directory, sync=False)
            room = os.statvfs(self._directory)
        except OSError as error:
            return str(error.strerror) if error.errno in _OF_THE_DISK else ""
        is_full = room.f_blocks > 0 and room.f_bavail * room.f_frsize < FULL_BYTES
        return os.strerror(errno.ENOSPC) if is_full else ""


class NameWatch(Periodic):
    """Looks the members' names up, and saves their proven addresses for the next start."""

    what = "watching the name service"
    checks_at_start = True

    def __init__(self, directory: Path, book: AddressBook, members: Callable[[], Mapping[str, Member]]) -> None:
        super().__init__()
        self._directory, self._book, self._members = directory, book, members
        self._saved = addresses.FILE.load(directory) or addresses.ProvenAddresses()
        self._asked_at = -math.inf

    @property
    def _named(self) -> list[HostAddress]:
        hosts = sorted({split_address(member.raft)[0] for member in self._members().values()})
        return [found for found in map(self._book.of, hosts) if found.is_name]

    async def check(self) -> None:
        named = self._named
        self.pause_seconds = SAVE_SECONDS if named else LOOKUP_PAUSE_SECONDS
        if clock.now() - self._asked_at >= LOOKUP_PAUSE_SECONDS:
            self._asked_at = clock.now()
            for found in named:
                found.look_up()
        proven = addresses.ProvenAddresses(
            {found.host: found.proven for found in named if found.proven},
            {found.host: sorted(found.copies) for found in named if found.copies},
            {found.host: found.former for found in named if found.mysqld_lags},
        )
        if proven == self._saved:
            return
        if await in_own_thread(partial(addresses.FILE.try_save, self._directory, proven)):
            self._saved = proven
        else:
            self.pause_seconds = LOOKUP_PAUSE_SECONDS

    @property
    def troubles(self) -> dict[str, str]:
        """By host name, what is wrong with its lookup."""
        return {found.host: why for found in self._named if (why := _trouble(found))}


def _trouble(found: HostAddress) -> str:
    if found.unanswered_seconds >= UNANSWERED_SECONDS:
        return found.error or "no answer"
    if elsewhere := found.elsewhere:
        return f"it gives {elsewhere[0]}, but the member was found at {found.proven}"
    return ""
