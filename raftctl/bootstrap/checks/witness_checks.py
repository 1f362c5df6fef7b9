"""What `doctor` says about a witness's log: how long its disk would last, and what commits cost. No check fails."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

from raftctl.bootstrap.checks.finding import Finding, passed, warning
from raftctl.bootstrap.checks.layout_survey import LayoutSurvey
from raftctl.bootstrap.checks.reachability import RoundTrips
from raftctl.bootstrap.checks.script import ask_hosts, run_python
from raftctl.cluster.settings.zones import is_too_near
from raftctl.cluster.state import ClusterState, MemberRole
from raftctl.controller.witness_log import room
from raftctl.durations import about, hours_text, milliseconds
from raftctl.errors import HostError
from raftctl.hosts.programs import program_source
from raftctl.hosts.reach import own_place, reach
from raftctl.inventory.model import InventoryHost
from raftctl.sizes import size_text
from raftctl.status.catalogue import LOG_HOURS_MIN
from raftctl.status.witness_log import room_needed
from raftctl.waiting import COMMAND_SECONDS

CHECK: Final = "witness-log"
RATE_SECONDS: Final = 7 * 86400.0  # a week has the quiet days and the busy ones
RATE_SECONDS_MIN: Final = 5.0
_MEASURE: Final = program_source("measure_binlog")


class Written(NamedTuple):
    """`member` has written so many bytes of binary log in the last `seconds`."""

    member: str
    size_bytes: float
    seconds: float

    @property
    def bytes_per_second(self) -> float:
        return self.size_bytes / self.seconds


def check_witnesses(survey: LayoutSurvey) -> list[Finding]:
    """Also with the policy `available`, because the figures help to choose between the policies."""
    layout = survey.layout
    if not layout.engine.traits.counts_acks or layout.settings.durability == "async":
        return []
    names = {name for name in layout.voting_members if layout.members[name].role is MemberRole.WITNESS}
    if not (witnesses := [host for host in survey.hosts if host.name in names]):
        return []
    written, found = _written(survey), []
    for host in witnesses:
        found.append(judge_space(layout, host.name, _limit(survey, host), written))
        found += judge_distance(layout, host.name, survey.round_trips)
    return found


def _written(survey: LayoutSurvey) -> Written | str:
    """Measure the primary's binary logs; without a known primary, those of the busiest server. Or say why not."""
    primary = survey.layout.primary
    servers = {
        host.name: mysql.variables
        for host in survey.hosts
        if (mysql := survey.facts[host.name].mysql) and primary in ("", host.name) and (primary or not mysql.unused)
        if mysql.variables.get("log_bin_index")
    }
    if not servers:
        return f"mysqld on {primary} does not answer" if primary else "no server has both data and a binary log yet"

    def measure(host: InventoryHost) -> Written:
        arguments = [servers[host.name]["datadir"], servers[host.name]["log_bin_index"], str(RATE_SECONDS)]
        return Written(host.name, *run_python(reach(host), _MEASURE, arguments, tuple[float, float]))

    answers = ask_hosts([host for host in survey.hosts if host.name in servers], measure, 2 * COMMAND_SECONDS)
    if not (measured := [answer for answer in answers.values() if not isinstance(answer, str)]):
        return f"the binary logs on {', '.join(answers)} cannot be read"
    usable = [one for one in measured if one.size_bytes and one.seconds >= RATE_SECONDS_MIN]
    return max(usable, key=lambda one: one.bytes_per_second) if usable else "the binary logs cover too short a time"


def _limit(survey: LayoutSurvey, host: InventoryHost) -> int | None:
    """Return how large the log may become, None if that is unknown. A running witness knows that itself."""
    answer, measures = survey.answers.get(host.name), survey.facts[host.name].measures
    if answer is not None and (log := answer.report.witness_log):
        return log.size_bytes + log.room_bytes
    if measures is None:
        return None
    try:
        clusters = 1 + len(own_place(host).others)
    except HostError:
        return None
    disk = measures.spaces[0]
    reserve = min(max(int(disk.total_bytes * room.RESERVE_SHARE), room.RESERVE_BYTES_MIN), room.RESERVE_BYTES_MAX)
    return room.Room(max(0, disk.free_bytes - reserve), clusters).limit(survey.layout.settings.witness_max_log)


def judge_space(layout: ClusterState, witness: str, limit: int | None, written: Written | str) -> Finding:
    """`written`: a text says why the rate of writes is unknown."""
    max_log = layout.settings.witness_max_log
    if limit is None:
        return warning(witness, CHECK, "the space for its log was not measured", "check that host's load and disks")
    is_set = 0 < max_log <= limit
    what = f"its log may take {size_text(limit)} ({'witness.max_log' if is_set else 'its share of the disk'})"
    is_short = limit < room_needed(layout)
    if isinstance(written, str):
        what += f". How many hours that lasts is unknown, because the rate of writes is: {written}"
    else:
        seconds = limit / written.bytes_per_second
        is_short = is_short or seconds < 3600 * LOG_HOURS_MIN
        rate = f"{size_text(round(3600 * written.bytes_per_second))} an hour"
        what += (
            f". Without a replica that lasts for {hours_text(seconds)}, ignoring compression: {written.member} has "
            f"written {rate} of binary log, on average over {about(written.seconds)}"
        )
    if layout.settings.durability_policy != "strict":
        return passed(witness, CHECK, f"it would stand in only with durability_policy: strict. Then {what}")
    if not is_short:
        return passed(witness, CHECK, what)
    more = "raise witness.max_log" if is_set else "give the witness more free space, or a larger witness.max_log"
    return warning(witness, CHECK, what, f"{more}: writes wait when the log is full. Plan for {LOG_HOURS_MIN} hours")


def judge_distance(layout: ClusterState, witness: str, trips: RoundTrips) -> Iterator[Finding]:
    """Say what a commit costs while the witness stands in, for each primary that could use it."""
    if not (primaries := [name for name in layout.data_members if not is_too_near(layout, witness, name)]):
        return
    times = {name: trips[name, witness] for name in primaries if (name, witness) in trips}
    if missing := [name for name in primaries if name not in times]:
        what = f"the round trip from {', '.join(missing)} was not measured"
        yield warning(witness, CHECK, what, "check these hosts and their links")
    if times:
        each = ", ".join(f"{milliseconds(seconds)} from {name}" for name, seconds in times.items())
        what = f"while it stands in, each commit waits for its fsync and for a round trip of {each}"
        longest = max(times.values())
        limit = f", so one session may commit only {1 / longest:.0f} times a second" if longest >= 0.001 else ""
        yield passed(witness, CHECK, what + limit)
