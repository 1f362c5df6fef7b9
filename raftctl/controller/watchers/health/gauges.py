"""Measure this member's disk, and its links to the other members, from counters that mysqld and the kernel keep."""

from __future__ import annotations

import contextlib
import math
import os
import socket
from collections.abc import Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Final

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.settings.vip import IPAddress
from raftctl.cluster.state import Member
from raftctl.controller.mysqld.context import MysqldContext
from raftctl.controller.process.tasks import in_own_thread
from raftctl.controller.watchers.base import Session, Watcher
from raftctl.controller.watchers.health.disk import write_block
from raftctl.errors import MySQLError
from raftctl.hosts import tcp_sockets
from raftctl.hosts.tcp_sockets import Traffic
from raftctl.mysql.connection.client import connect_aside
from raftctl.mysql.group.plugin import schema_change
from raftctl.mysql.observe import file_waits
from raftctl.planner.local.vitals import FLOORS, WINDOW_SECONDS, Meter, Sample
from raftctl.reports.vitals import Gauge, Part

SAMPLE_SECONDS: Final = 3.0
_NAMES_SECONDS: Final = 300.0  # then host names are resolved again
_TURN_SECONDS: Final = 0.01  # an fsync may wait so long for each thread that is ahead of it on a processor

Samples = Iterator[tuple[Part, str, Sample]]


class GaugeWatch(Watcher):
    what = "measuring the disk and the links"
    pause_seconds = SAMPLE_SECONDS

    def set_up(self) -> None:
        self.schema_change = ""
        self._gauges: tuple[Gauge, ...] = ()
        self._meters: dict[tuple[Part, str], Meter] = {}
        self._session = Session(self._context, dial=connect_aside)
        self._waits: dict[str, file_waits.FileWaits] = {}
        self._traffic: dict[bytes, Traffic] = {}
        self._peers: dict[IPAddress, str] = {}
        self._resolved: object = None
        self._executed: GTIDSet | None = None
        self._sampled_at = self._committed_at = -math.inf

    @property
    def gauges(self) -> tuple[Gauge, ...]:
        return self._gauges if self._context.clock() - self._sampled_at < 2 * WINDOW_SECONDS else ()

    @property
    def for_report(self) -> tuple[Gauge, ...]:
        """Good links are left out, so that a report does not grow with the cluster."""
        return tuple(one for one in self.gauges if one.part is Part.DISK or one.raised_seconds is not None)

    async def check(self) -> None:
        now, seen = self._context.clock(), self._mysqld.last_probe.observation
        seconds, self._sampled_at = now - self._sampled_at, now
        if seen is not None:
            self._committed_at = self._committed_at if self._executed in (None, seen.gtid_executed) else now
            self._executed = seen.gtid_executed
        for part, peer, sample in await in_own_thread(partial(self._measure, dict(self._context.members()), seconds)):
            self._meters.setdefault((part, peer), Meter(part, peer)).note(sample, now)
        has_commits = now - self._committed_at < WINDOW_SECONDS
        self._gauges = tuple(filter(None, (one.read(now, has_commits=has_commits) for one in self._meters.values())))
        await self._look_for_schema_change()

    async def _look_for_schema_change(self) -> None:
        gauges = (gauge for report in self._context.reports().values() for gauge in report.gauges)
        if self._context.log.state.primary != self._context.me or all(one.raised_seconds is None for one in gauges):
            self.schema_change = ""
            return
        with contextlib.suppress(MySQLError):
            self.schema_change = await in_own_thread(lambda: schema_change(self._session.open()))

    def _measure(self, members: Mapping[str, Member], seconds: float) -> list[tuple[Part, str, Sample]]:
        found: list[tuple[Part, str, Sample]] = []
        for samples in (self._of_links(members, seconds), self._of_disk(seconds)):
            with contextlib.suppress(MySQLError, OSError):  # the probe and `doctor` say what is wrong
                found += samples
        return found

    def _of_disk(self, seconds: float) -> Samples:
        before, self._waits = self._waits, {}
        if (files := self._mysqld.files) is None or self._mysqld.last_probe.observation is None:
            return
        self._waits = file_waits.read(self._session.open())
        figure, moved_bytes = file_waits.between(before, self._waits)
        if figure is None:  # mysqld has synced nothing, so a test delays no commit
            began = self._context.clock()
            write_block(Path(files.datadir), sync=True)
            figure = self._context.clock() - began
        runnable = int(Path("/proc/loadavg").read_text().split()[3].partition("/")[0])
        noise = _TURN_SECONDS * runnable / (os.cpu_count() or 1)
        if figure >= FLOORS[Part.DISK] and file_waits.not_measured(self._session.open()):
            noise = math.inf  # mysqld's own load is unknown, and could explain any figure (rule R23)
        yield Part.DISK, "", Sample(figure, moved_bytes / seconds, noise)

    def _of_links(self, members: Mapping[str, Member], seconds: float) -> Samples:
        """All TCP connections to a member's host count. One that delivers nothing is broken or idle, not slow."""
        if (wanted := (members, self._sampled_at // _NAMES_SECONDS)) != self._resolved:
            self._peers, self._resolved = _peers_of(self._context, members), wanted
        sockets = tcp_sockets.connections_with(self._peers)
        before, self._traffic = self._traffic, {one.kernel_id: one.traffic for one in sockets if one.traffic}
        used: dict[str, list[Traffic]] = {}
        for one in sockets:
            if one.traffic and (last := before.get(one.kernel_id)) and (new := one.traffic.since(last)).confirmed_bytes:
                used.setdefault(self._peers[one.peer], []).append(new)
        for peer, all_new in used.items():
            rate, resent = sum(new.confirmed_bytes for new in all_new) / seconds, sum(new.resent for new in all_new)
            # Among the few packets of an idle link, a single loss would be a large share.
            share = resent / max(resent, sum(new.segments for new in all_new)) if resent > 1 else 0.0
            best = min(all_new, key=lambda new: new.round_trip_seconds)
            yield Part.LOSS, peer, Sample(share, rate)
            # No commit waits for a member without a vote, so its distance is no fault.
            if all(name in members and members[name].should_vote for name in (peer, self._context.me)):
                yield Part.ROUND_TRIP, peer, Sample(best.round_trip_seconds, rate, usual=best.least_round_trip_seconds)


def _peers_of(context: MysqldContext, members: Mapping[str, Member]) -> dict[IPAddress, str]:
    """Return the other members by their addresses. No link leads to one on this host."""
    me, found = context.me, {}
    for member in sorted(members.values(), key=lambda member: member.name == me):
        for host in {context.locate(address)[0] for address in (member.raft, member.mysql) if address}:
            with contextlib.suppress(OSError, ValueError):
                for *_, address in socket.getaddrinfo(host, None, type=socket.SOCK_STREAM):
                    found[tcp_sockets.plain(str(address[0]).partition("%")[0])] = member.name
    return {ip: name for ip, name in found.items() if name != me and not ip.is_loopback}
