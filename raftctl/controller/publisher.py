"""Keep DNS, Consul and the result of `publish.program` on this member, for as long as it is the open primary.

Each target has a task of its own, and nothing waits for these tasks. Nothing is ever deleted, so the name outlasts the
controllers (rule R14)."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import ipaddress
import logging
import math
import socket
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

from raftctl.backoff import Backoff
from raftctl.cluster.state import ClusterState
from raftctl.controller.coordination.hooks import Hooks, new_run_name
from raftctl.controller.process import clock
from raftctl.controller.process.tasks import in_own_thread, wait_for
from raftctl.errors import UsageError
from raftctl.host_port import split_address
from raftctl.hosts.hook_process import ENDED
from raftctl.inventory.publish_settings import Publishing
from raftctl.member_files.publish import load_publishing
from raftctl.publish.base import PublishError, Record, TakenError, WrongRecordError, dial_directly, keep
from raftctl.publish.records import records_of
from raftctl.raftnode.addresses import AddressBook, HostAddress
from raftctl.reports.facts import MemberReport
from raftctl.reports.publishing import PROGRAM, Primary, Publication, RecordState, Stamp

logger = logging.getLogger(__name__)

EVENT: Final = "publish"  # in RAFTCTL_EVENT
READ_SECONDS: Final = 2.0
REHEARSAL_SECONDS: Final = 60.0  # a name server logs each update, also one that changes nothing
RETRY_SECONDS, RETRY_SECONDS_MAX = 0.1, 2.0
PROGRAM_RETRY_SECONDS, PROGRAM_RETRY_SECONDS_MAX = 1.0, 15.0
# A program cannot refuse a late writer, so it is repeated: soon at first, while a predecessor's may still be running.
REPEAT_SECONDS, REPEAT_SECONDS_MAX = 5.0, 60.0
RETURN_SECONDS: Final = 1.0  # for the last request of a program that a returning member has just ended
_LOOK_SECONDS: Final = 0.5
_ANY_PORT: Final = 9


@dataclasses.dataclass(kw_only=True)
class Publisher:
    """`is_open()`: mysqld takes clients as the primary. `has_stepped_down()`: it is known not to be the primary."""

    path: str
    hooks: Hooks
    cluster_id: str
    addresses: AddressBook
    state: Callable[[], ClusterState]
    is_open: Callable[[], bool]
    has_stepped_down: Callable[[], bool]
    reports: Callable[[], Mapping[str, MemberReport]]

    def __post_init__(self) -> None:
        self.settings, self._trouble = Publishing(), ""
        try:
            self.settings = load_publishing(self.path)
        except UsageError as error:  # the controller works without it
            self._trouble = f"{error}; {error.hint}"
            logger.error("the primary is not published: %s", self._trouble)
        self._records = records_of(self.settings, self.hooks.cluster, dial_directly)
        self._titles = {record.target: record.title for record in self._records}
        if program := self.settings.program:
            self._titles[PROGRAM] = f"publish.program ({program})"
            self.hooks = dataclasses.replace(self.hooks, programs={EVENT: program})
        self._wake = {target: asyncio.Event() for target in self._titles}
        self._results: dict[str, Publication] = {}
        self._writable_at: dict[str, float] = {}  # by target: when a write or its rehearsal last succeeded
        self._stamp: Stamp | None = None  # while this member is the primary
        self._is_promoted = False  # this process has seen the member take over, so the records were another's
        self._own_ip = ""  # the last address of this host's name that was on one of its interfaces
        self._running = ""  # the name of the program's run

    def look(self) -> None:
        """Call this after each change of the state or of mysqld."""
        if not self._titles:
            return
        before = self._stamp
        if self.has_stepped_down():
            self._stamp, self._is_promoted = None, True
        elif self.is_open():
            self._stamp = Stamp.of(self.hooks.cluster, self.cluster_id, self.state())
        if self._stamp != before:
            self._results.clear()
            if self._running:
                self.hooks.end(self._running)
            for wake in self._wake.values():
                wake.set()

    def facts(self) -> tuple[Publication, ...] | None:
        """Return None without the settings, and no result unless this member is the primary."""
        if self._trouble:
            return (Publication("", RecordState.WRONG, self._trouble),)
        self.look()
        if self._stamp is None:
            return () if self._titles else None
        first = RecordState.WRITING if self._is_promoted else RecordState.PENDING
        return tuple(
            self._results.get(target) or Publication(target, first, f"{title}: not confirmed for this primary yet")
            for target, title in self._titles.items()
        )

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            for record in self._records:
                tasks.create_task(self._keep_record(record))
            if self.settings.program:
                tasks.create_task(self._keep_program())

    async def _as_primary(self, target: str) -> Stamp:
        """Wait until this member is the open primary."""
        while True:
            self.look()
            self._wake[target].clear()
            if self._stamp is not None and self.is_open():
                return self._stamp
            await wait_for(self._wake[target], _LOOK_SECONDS)

    def _note(self, stamp: Stamp, target: str, outcome: RecordState, why: str = "") -> None:
        if stamp != self._stamp:
            return
        result = Publication(target, outcome, why and f"{self._titles[target]}: {why}")
        if why and result != self._results.get(target):
            logger.warning("%s", result.text)
        self._results[target] = result

    # --- DNS and Consul --------------------------------------------------------------------------------

    async def _keep_record(self, record: Record[Any]) -> None:
        retries = Backoff(RETRY_SECONDS, RETRY_SECONDS_MAX)
        while True:
            stamp = await self._as_primary(record.target)
            if record.target not in self._results:
                retries.reset()
            if await self._correct(record, stamp):
                retries.reset()
                await wait_for(self._wake[record.target], READ_SECONDS)
            else:
                await wait_for(self._wake[record.target], retries.failed())

    async def _correct(self, record: Record[Any], stamp: Stamp) -> bool:
        """Return whether the record is right, and could be changed."""
        try:
            primary = await self._own_place()
            if await in_own_thread(partial(keep, record, stamp, primary)):
                logger.info("%s now leads to %s", record.title, primary.ip)
                self._writable_at[record.target] = clock.now()
            elif refusal := await self._rehearse(record, primary):
                self._note(stamp, record.target, RecordState.UNREACHABLE, refusal)
                return False
        except PublishError as error:
            self._note(stamp, record.target, _outcome_of(error, self._results.get(record.target)), str(error))
            return False
        except Exception as error:  # noqa: BLE001 (a failover must not depend on a library's surprises)
            self._note(stamp, record.target, RecordState.WRONG, f"{type(error).__name__}: {error}")
            return False
        self._note(stamp, record.target, RecordState.RIGHT)
        return True

    async def _rehearse(self, record: Record[Any], primary: Primary) -> str:
        """Return why the server would refuse a write, "" if it would not. Reads alone do not show a lost permission."""
        if clock.now() - self._writable_at.get(record.target, -math.inf) < REHEARSAL_SECONDS:
            return ""
        try:
            await in_own_thread(partial(record.rehearse, primary))
        except PublishError as error:
            return str(error)
        self._writable_at[record.target] = clock.now()
        return ""

    async def _own_place(self) -> Primary:
        """Return where the records must lead. Raises PublishError."""
        host, port = split_address(self.state().members[self.hooks.me].mysql or "")
        own = self.addresses.of(host)
        ip = await _first_address(own)
        if own.is_name:
            ip = self._on_this_host(ip) or ip  # behind NAT, the name has no address of this host
            if not ip or ipaddress.ip_address(ip).is_loopback:  # on Debian, a host's own name is 127.0.1.1
                ip = self._as_the_others_see_it() or ip
        if not ip:
            raise PublishError(f"the primary's name {host} has no address", causes=[own.error] if own.error else [])
        return Primary(host, ip, port)

    def _on_this_host(self, ip: str) -> str:
        """Return `ip` if this host has it, else the name's last address that it still has, else "".

        A copy of this machine may have registered the name (rule R24)."""
        if _is_local(ip):
            self._own_ip = ip
        elif not _is_local(self._own_ip):
            self._own_ip = ""
        return self._own_ip

    def _as_the_others_see_it(self) -> str:
        """Return the address from which this host reaches another member, "" if it has no route to any."""
        for name, member in sorted(self.state().members.items()):
            if name == self.hooks.me:
                continue
            other = self.addresses.of(split_address(member.raft)[0])
            for ip in (other.proven, *other.answer):
                if ip and (source := _source_towards(ip)):
                    return source
        return ""

    # --- the program -----------------------------------------------------------------------------------

    async def _keep_program(self) -> None:
        await self.hooks.end_earlier_runs(EVENT)
        while True:
            stamp = await self._as_primary(PROGRAM)
            retries = Backoff(PROGRAM_RETRY_SECONDS, PROGRAM_RETRY_SECONDS_MAX)
            repeats = Backoff(REPEAT_SECONDS, REPEAT_SECONDS_MAX)
            while not self._wake[PROGRAM].is_set():
                informed = self._informed(stamp)
                if await self._run_program(stamp):
                    retries.reset()
                    await self._rest(repeats.failed(), stamp, informed)
                else:
                    await self._rest(retries.failed(), stamp, informed)

    async def _run_program(self, stamp: Stamp) -> bool:
        about = {"RAFTCTL_PRIMARY_IP": ""}
        with contextlib.suppress(PublishError):  # the program may not need it
            about["RAFTCTL_PRIMARY_IP"] = (await self._own_place()).ip
        if stamp != self._stamp or not self.is_open():  # a host that has just thawed may not know of its successor
            return False
        self._running = name = new_run_name(EVENT)
        try:
            ended = await self.hooks.run(EVENT, self.state(), about, name=name, is_routine=True)
        except asyncio.CancelledError:  # nobody would end it if the primary changed while this controller is stopped
            self.hooks.end(name)
            raise
        finally:
            self._running = ""
        if ended.status == 0:
            self._note(stamp, PROGRAM, RecordState.RIGHT)
        elif ended.status != ENDED:
            self._note(stamp, PROGRAM, RecordState.WRONG, ended.text)
        return ended.status == 0

    async def _rest(self, seconds: float, stamp: Stamp, informed: set[str]) -> None:
        """Wait for the next run. It comes early if a member returns: a frozen host's program goes on when it thaws."""
        due, changed = clock.now() + seconds, self._wake[PROGRAM]
        while not changed.is_set() and clock.now() < due:
            if self._informed(stamp) - informed:
                due = min(due, clock.now() + RETURN_SECONDS)
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(changed.wait(), min(_LOOK_SECONDS, due - clock.now()))
            self.look()

    def _informed(self, stamp: Stamp) -> set[str]:
        """Return the members that know of this epoch, and so have ended their own runs."""
        return {name for name, report in self.reports().items() if report.epoch >= stamp.epoch}


def _outcome_of(error: PublishError, before: Publication | None) -> RecordState:
    if isinstance(error, TakenError):
        return RecordState.TAKEN
    was_right = before is not None and before.outcome in (RecordState.RIGHT, RecordState.UNREACHABLE)
    return RecordState.UNREACHABLE if was_right and not isinstance(error, WrongRecordError) else RecordState.WRONG


async def _first_address(host: HostAddress) -> str:
    """Return "" if the name does not resolve."""
    try:
        found = await host.candidates()
    except TimeoutError:
        return ""
    return found[0] if found else ""


def _is_local(ip: str) -> bool:
    return bool(ip) and _source_towards(ip) == ip


def _source_towards(ip: str) -> str:
    """Return this host's address on the way to `ip`, "" without a route. Connecting a UDP socket sends nothing."""
    family = socket.AF_INET6 if ":" in ip else socket.AF_INET
    with contextlib.suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
        probe.connect((ip, _ANY_PORT))
        return str(probe.getsockname()[0])
    return ""
