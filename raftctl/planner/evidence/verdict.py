"""One verdict on a member, with its evidence: well, busy, slow or lost (rule R18).

Failovers, the handover from a slow primary and `status` all ask `judge`. docs/reference/timeouts.md has the table."""

from __future__ import annotations

import math
from typing import ClassVar, Final

import msgspec

from raftctl.cluster.commands import Cause
from raftctl.cluster.settings.durability import can_commit, stand_ins
from raftctl.cluster.state import ClusterState, Phase
from raftctl.durations import rough_milliseconds
from raftctl.planner.local.stalls import STALL_SECONDS, has_stalled
from raftctl.planner.local.vitals import is_far_above
from raftctl.planner.view import ClusterView, disk_stall
from raftctl.reports.facts import MemberReport, MySQLState
from raftctl.reports.observation import Channel, ReceiverState
from raftctl.reports.vitals import Gauge, Part, Pulse

BUSY_SECONDS: Final = 1.0  # a probe is usually answered in milliseconds
FROZEN_SECONDS_MIN: Final = 2.0  # without corroboration, however short the election timeout is
HANDOVER_SECONDS: Final = 20.0  # a primary that is slow for a shorter time stays
OVERDUE_SECONDS: Final = 45.0  # by then it should have handed over
HUNG_UP_SECONDS: Final = 0.3  # after a network error, controllers reconnect within this time
TOGETHER_SECONDS: Final = 2.5  # mysqld and its controller may end at slightly different times
# If the replicas corroborate it, mysqld may be frozen for this fraction of the election timeout. By default, a
# controller reports every quarter of that timeout, so the third report exceeds this limit.
UNANSWERED_TIMEOUTS: Final = 0.72
UNANSWERED_SECONDS_MIN: Final = 0.25

_Links = dict[tuple[str, str], Gauge]  # by their two ends


class Well(msgspec.Struct, frozen=True):
    """Nothing speaks against it."""

    word: ClassVar[str] = "well"


class Busy(msgspec.Struct, frozen=True):
    """The probe has waited for `seconds`, while mysqld works."""

    word: ClassVar[str] = "busy"
    why: str
    seconds: float


class Slow(msgspec.Struct, frozen=True):
    """One part is many times slower than usual, and than on the other members."""

    word: ClassVar[str] = "slow"
    why: str
    gauge: Gauge

    def has_hurt_for(self, seconds: float) -> bool:
        return self.gauge.has_commits and (self.gauge.raised_seconds or 0.0) >= seconds


class Lost(msgspec.Struct, frozen=True):
    """It has ended, or nothing advances. `stalled_seconds`: for how long, if it may go on at any moment."""

    word: ClassVar[str] = "lost"
    cause: Cause
    why: str
    stalled_seconds: float = math.inf


def judge(state: ClusterState, view: ClusterView, member: str) -> Well | Busy | Slow | Lost:
    if (report := view.report(state, member)) is None:
        silence = view.silence_seconds(member)
        why = f"{member}'s controller has been silent{_lasting(silence)}"
        return Lost(Cause.HOST_SILENT, why, silence) if view.silent(state, member) else Well()
    if found := _lost(state, view, report) or _slow_disk(state, view, report) or _slow_link(state, view, member):
        return found
    if (pulse := report.pulse) and pulse.frozen_seconds < BUSY_SECONDS <= (waited := report.unanswered_seconds):
        return Busy(f"mysqld has not answered raftctl for {waited:.0f} s, but {pulse.work}", waited)
    return Well()


def is_slow(state: ClusterState, view: ClusterView, member: str) -> bool:
    return isinstance(judge(state, view, member), Slow)


def hands_over(state: ClusterState) -> bool:
    """Whether raftctl is to replace a slow primary."""
    return state.settings.when_slow == "switchover" and state.is_failover_automatic


def has_successor(state: ClusterState) -> bool:
    """Whether raftctl would replace the primary by itself, and the other members could then commit."""
    replicas = [m for m in state.sync_set if m not in (state.primary, *state.locked)]
    return state.is_failover_automatic and can_commit(state, [*replicas, *stand_ins(state)])


def is_worth_waiting(state: ClusterState, me: str, pulse: Pulse) -> bool:
    """Whether a controller goes on waiting for its own mysqld's answer. If not, it reports UNRESPONSIVE.

    Work is no excuse for a server that the cluster has given up, because that one must be fenced (rule R8)."""
    is_given_up = state.phase is Phase.FAILOVER or me in state.locked
    is_frozen = pulse.frozen_seconds >= max(state.settings.silence_deadline, FROZEN_SECONDS_MIN)
    return not (is_given_up or is_frozen or pulse.still_seconds >= STALL_SECONDS)


# --- lost ---------------------------------------------------------------------------------------------


def _lost(state: ClusterState, view: ClusterView, report: MemberReport) -> Lost | None:
    name, mysql = report.member, report.mysql
    if mysql is None:
        return None
    has_replicas = name == state.last_primary
    if has_replicas and _has_hung_up(state, view, name):
        why = f"{name}'s controller closed its connections, and replicas cannot reach its mysqld"
        return Lost(Cause.HOST_SILENT, why)
    if mysql.state is MySQLState.DOWN:
        return Lost(Cause.MYSQLD_DEAD, f"mysqld of {name} is down")
    if has_replicas and (silent := fell_silent(state, view, name)) and _replicas_agree(state, view, silent):
        return silent
    if mysql.state is MySQLState.UNRESPONSIVE:
        seconds = report.pulse.stalled_seconds if report.pulse else report.unanswered_seconds
        return Lost(Cause.MYSQLD_UNRESPONSIVE, f"mysqld of {name} does not answer", seconds)
    if why := disk_stall(report):
        return Lost(Cause.MYSQLD_UNRESPONSIVE, why, mysql.disk_waits_seconds)
    if (stall := mysql.stall) and has_stalled(stall, in_group=state.engine.traits.elects_primary):
        why = f"no write has finished on {name}{_lasting(stall.seconds)}"
        if stall.of_logins:
            why = f"no login has finished on {name} for {stall.seconds:.0f} s"
        return Lost(Cause.MYSQLD_UNRESPONSIVE, why, stall.seconds)
    return None


def _lasting(seconds: float) -> str:
    """Nobody knows how long a member has been silent that was never heard."""
    return f" for {seconds:.{int(seconds < 10)}f} s".replace(".0 ", " ") if math.isfinite(seconds) else ""


def fell_silent(state: ClusterState, view: ClusterView, name: str) -> Lost | None:
    """Return the suspicion that a member's host or mysqld is frozen. It is early, so it needs corroboration."""
    timeout, silence = state.settings.election_timeout, view.silence_seconds(name)
    if silence >= timeout:
        return Lost(Cause.HOST_SILENT, f"{name}'s controller and mysqld have been silent{_lasting(silence)}", silence)
    frozen = view.members[name].report.frozen_seconds if name in view.members else 0.0
    if frozen >= max(UNANSWERED_TIMEOUTS * timeout, UNANSWERED_SECONDS_MIN):
        why = f"mysqld of {name} has answered neither its controller nor its replicas for {frozen:.1f} s"
        return Lost(Cause.MYSQLD_UNRESPONSIVE, why, frozen)
    return None


def _replicas_agree(state: ClusterState, view: ClusterView, silent: Lost) -> bool:
    """Whether enough replicas for a failover have lost the primary's heartbeats at about that time.

    A short pause of the primary looks the same, and causes a needless failover. So this counts at most once per
    `failover.cooldown`, and never with `durability: async`, where a failover can lose writes."""
    settings = state.settings
    was_silent = state.failover_cause in (Cause.HOST_SILENT, Cause.MYSQLD_UNRESPONSIVE)
    if state.is_async or (was_silent and view.failover_seconds < settings.failover_cooldown):
        return False
    deaf = [
        channel
        for channel in channels_from_primary(state, view, settings.election_timeout).values()
        if channel.receiver is ReceiverState.ON or channel.cannot_connect  # else its source may just have restarted
        if settings.deaf_seconds <= _unheard_seconds(channel) < silent.stalled_seconds + TOGETHER_SECONDS
    ]
    return len(deaf) >= max(state.fence_quorum(), 1) and not hearing(state, view)


def _has_hung_up(state: ClusterState, view: ClusterView, name: str) -> bool:
    """Whether the primary's controller has closed its connections, and its replicas have lost theirs since.

    Not if the leader's own machine was recently frozen, because that also closes connections."""
    away = view.members[name].hung_up_seconds
    if away is None or away < HUNG_UP_SECONDS or view.listening_seconds < state.settings.silence_deadline:
        return False
    channels = channels_from_primary(state, view, away)
    lost = [
        m
        for m, channel in channels.items()
        if channel.cannot_connect and _unheard_seconds(channel) + view.members[m].age < away + TOGETHER_SECONDS
    ]
    is_receiving = any(channel.receiver is ReceiverState.ON for channel in channels.values())
    return len(lost) >= max(state.fence_quorum(), 1) and not is_receiving


def _unheard_seconds(channel: Channel) -> float:
    return math.inf if channel.heard_seconds is None else channel.heard_seconds


def channels_from_primary(state: ClusterState, view: ClusterView, age_max: float = math.inf) -> dict[str, Channel]:
    """Return what the acknowledging replicas have seen, within `age_max`, of their channels from the primary."""
    source, found = state.members[state.last_primary].mysql, {}
    for name in state.acknowledgers:
        seen = view.observation(state, name)
        age = view.members[name].age + view.members[name].report.unanswered_seconds if seen else math.inf
        if seen and seen.channel and seen.channel.source == source and age < age_max:
            found[name] = seen.channel
    return found


def hearing(state: ClusterState, view: ClusterView) -> list[str]:
    """Return the acknowledging replicas that recently got data or a heartbeat from the primary."""
    channels = channels_from_primary(state, view, state.settings.election_timeout)
    return [name for name, channel in channels.items() if channel.hears(state.settings.deaf_seconds)]


# --- slow ---------------------------------------------------------------------------------------------


def _slow_disk(state: ClusterState, view: ClusterView, report: MemberReport) -> Slow | None:
    """Replicas write what the primary writes. If their disks are slow too, the cause is the load."""
    if (own := report.disk) is None or own.raised_seconds is None:
        return None
    disks = {m: other.disk for m in state.data_members if (other := view.up(state, m)) and other.disk}
    peers = [
        (disk.figure, m) for m, disk in disks.items() if disk.has_commits or not own.has_commits or m == state.primary
    ]
    figure, name = min(peers, default=(math.inf, ""))
    if not is_far_above(Part.DISK, own.figure, figure):
        return None
    usual = "" if own.usual is None else f"usually {rough_milliseconds(own.usual)}, "
    return Slow(
        f"its disk takes {rough_milliseconds(own.figure)} for an fsync ({usual}{rough_milliseconds(figure)} on {name})",
        own,
    )


def _slow_link(state: ClusterState, view: ClusterView, member: str) -> Slow | None:
    links = _bad_links(state, view)
    if not (
        peers := sorted(peer for end, peer in links if end == member and _is_to_blame(state, view, links, end, peer))
    ):
        return None
    gauge = max((links[member, peer] for peer in peers), key=lambda gauge: gauge.raised_seconds or 0.0)
    figures = f"has a round trip of {rough_milliseconds(gauge.figure)} (usually {rough_milliseconds(gauge.usual or 0)})"
    if gauge.part is Part.LOSS:
        figures = f"loses {100 * gauge.figure:.0f} % of the packets (usually {100 * (gauge.usual or 0):.0f} %)"
    return Slow(f"its link to {' and '.join(peers)} {figures}", gauge)


def _is_to_blame(state: ClusterState, view: ClusterView, links: _Links, member: str, peer: str) -> bool:
    """Whether the bad link between these two is the fault of `member`."""
    if member == state.last_primary:
        return _is_primarys_fault(state, view, links)
    if peer == state.last_primary:
        return not _is_primarys_fault(state, view, links)
    return _count(links, member) >= _count(links, peer)


def _is_primarys_fault(state: ClusterState, view: ClusterView, links: _Links) -> bool:
    """Whether its commits must use a bad link, and it has more bad links than the replica at such a link."""
    primary, replicas = state.last_primary, [m for m in state.unlocked_acknowledgers if view.up(state, m)]
    badly_linked = [m for m in replicas if (primary, m) in links]
    is_hindered = len(replicas) - len(badly_linked) < max(replicas_needed(state), 1)
    return is_hindered and any(_count(links, m) < _count(links, primary) for m in badly_linked)


def _count(links: _Links, member: str) -> int:
    return sum(end == member for end, _ in links)


def _bad_links(state: ClusterState, view: ClusterView) -> _Links:
    """Return each bad link in both directions: only the sender of a lost packet notices it."""
    links: _Links = {}
    for name, seen in view.members.items():
        for gauge in seen.report.gauges:
            if gauge.raised_seconds is not None and view.report(state, gauge.peer) and view.report(state, name):
                other = links.get((name, gauge.peer), gauge)
                longest = max(gauge, other, key=lambda gauge: gauge.raised_seconds or 0.0)
                links[name, gauge.peer] = links[gauge.peer, name] = longest
    return links


def replicas_needed(state: ClusterState) -> int:
    """Return for how many other members a commit waits."""
    return state.source_acks if state.engine.traits.counts_acks else len(state.sync_set) // 2
