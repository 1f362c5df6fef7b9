"""Ordinary administration without any fault: whatever goes wrong then is raftctl's own doing (rule R23).

Nor may it trouble the DBA: no warning outlasts its task, and only a member that the task stopped is worth a message.
The cluster has the default timers. For the second half of the run, programs that only compute overload the machine."""

from __future__ import annotations

import contextlib
import dataclasses
import random
import subprocess
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from raftctl.cluster.events import Event
from raftctl.cluster.state import HistoryEntry
from raftctl.sandbox.base import Target
from raftctl.status.command_warnings import failovers_after
from raftctl.status.model import Issue, IssueCode
from tests.chaos.administrator.run import Plan
from tests.support.programs.receivers import Webhook, a_webhook
from tests.support.sandboxes import query
from tests.support.stage import STATUS_PAUSE_SECONDS_MAX, Stage, start_stage
from tests.support.waiting import wait_until

LOAD: Final = 30
COMMAND_SECONDS: Final = 900.0
WARNING_SECONDS: Final = 3.0  # after a command or a statement has ended: the members' next reports must arrive
RETURN_SECONDS: Final = 45.0  # after the service manager has started a unit, which it does not wait for
SLOWER_UNDER_LOAD: Final = 4  # both times are so much longer while the machine is overloaded
HEAL_SECONDS: Final = 200.0  # the next task waits this long for a healthy cluster; more than any warning may last
STATUS_SECONDS: Final = 30.0  # so long that a slow answer does not count as an unreachable member
DELIVERY_SECONDS: Final = 5.0  # a message that arrives this long after a task may still be about it
_OF_STATUS: Final = frozenset(code.value for code in IssueCode)
# These name the members that are left while another one is stopped.
_FOLLOW_A_STOP: Final = (IssueCode.SINGLE_POINT_OF_FAILURE, IssueCode.ZONE_CANNOT_BE_LOST)
_TAKEN: Final = (Event.MYSQLD_KILLED, Event.FENCED, Event.REBUILD_STARTED)


@dataclasses.dataclass
class Desk:
    """`refusals`: a command that refuses does no harm, but the report shows it.

    `stopped`: the members that the task has stopped. `warning_seconds`: how long a warning may outlast the task."""

    stage: Stage
    primary: str
    replica: str
    refusals: list[str] = dataclasses.field(default_factory=list)
    stopped: frozenset[str] = frozenset()
    warning_seconds: float = WARNING_SECONDS

    def run(self, *lines: str) -> None:
        for line in lines:
            if (done := self.stage.raftctl(*line.split(), timeout=COMMAND_SECONDS)).returncode:
                self.refusals.append(f"{line}: {done.stderr.strip()}")
                return

    def sql(self, member: str, *statements: str) -> None:
        query(self.stage.sandbox, member, *statements)

    def restart(self, member: str, target: Target) -> None:
        self.stopped, self.warning_seconds = frozenset({member}), RETURN_SECONDS
        self.stage.sandbox.stop(member, target)
        self.stage.sandbox.start(member, target)

    def restart_all(self) -> None:
        self.stopped = frozenset(self.stage.sandbox.layout.names)
        self.run("restart --yes")


TASKS: Final[dict[str, Callable[[Desk], None]]] = {
    "switchover": lambda at: at.run("switchover --yes"),
    "rolling restart": Desk.restart_all,
    "bootstrap": lambda at: at.run("bootstrap --yes"),
    "setting": lambda at: at.run("config set mysqld.wait_timeout=900 --yes", "config undo --yes"),
    "passwords": lambda at: at.run("rotate passwords --yes"),
    "certificates": lambda at: at.run("rotate certificates --yes"),
    "drain": lambda at: at.run(f"member drain {at.replica}", f"member undrain {at.replica}"),
    "checksum": lambda at: at.run("checksum"),
    "restart of the primary's controller": lambda at: at.restart(at.primary, Target.CONTROLLER),
    "restart of the primary's mysqld": lambda at: at.restart(at.primary, Target.MYSQLD),
    "restart of a replica's mysqld": lambda at: at.restart(at.replica, Target.MYSQLD),
    "log rotation": lambda at: at.sql(at.replica, "FLUSH LOGS"),
    "purge": lambda at: at.sql(at.primary, "FLUSH BINARY LOGS", "PURGE BINARY LOGS BEFORE NOW() - INTERVAL 3 MINUTE"),
    "account": lambda at: at.sql(at.primary, "CREATE USER guest", "GRANT SELECT ON app.* TO guest", "DROP USER guest"),
    "schema change": lambda at: at.sql(at.primary, "ALTER TABLE app.raftctl_written FORCE"),
}


def harm_in(history: Sequence[HistoryEntry], after_index: int) -> list[str]:
    taken = [entry for entry in history if entry.index > after_index and entry.kind in _TAKEN]
    return [f"{entry.kind} {entry.member}: {entry.why}" for entry in (*failovers_after(after_index, history), *taken)]


class Sighting(NamedTuple):
    """The problems of a `status` that was asked for `seconds` after a task had ended."""

    seconds: float
    issues: Sequence[Issue]


def lasting_warnings(sightings: Sequence[Sighting], allowed_seconds: float) -> list[str]:
    """Return each problem that was seen later than allowed, as it was seen last."""
    late = (one for one in sightings if one.seconds > allowed_seconds)
    last = {(issue.code, issue.member): (issue, one.seconds) for one in late for issue in one.issues}
    return [
        f"{issue.code} of {issue.member or 'the cluster'} is still there after {seconds:.0f} s: {issue.text}"
        for issue, seconds in last.values()
    ]


class Done(NamedTuple):
    """A task, from its start until the cluster was healthy again, by the monotonic clock."""

    task: str
    began: float
    ended: float
    stopped: frozenset[str]

    def excuses(self, event: Mapping[str, Any], arrived: float) -> bool:
        is_about_stop = event["member"] in self.stopped or (bool(self.stopped) and event["kind"] in _FOLLOW_A_STOP)
        return is_about_stop and self.began <= arrived <= self.ended + DELIVERY_SECONDS


def needless_messages(messages: Iterable[Mapping[str, Any]], tasks: Sequence[Done]) -> list[str]:
    """Return each problem of `status` that a webhook was told, unless it is about a member that a task had stopped."""
    found = []
    for message in messages:
        arrived = message["arrived"]
        during = next((one.task for one in reversed(tasks) if one.began <= arrived), "the start")
        begun = [event for event in message["events"] if event["kind"] in _OF_STATUS and not event["resolved"]]
        excused = [event for event in begun if any(one.excuses(event, arrived) for one in tasks)]
        for event in begun:
            if event not in excused and not _explains(event, excused):
                about = event["member"] or "the cluster"
                found.append(f"{during}: a message reports {event['kind']} of {about}: {event['text']}")
    return found


def _explains(event: Mapping[str, Any], excused: Iterable[Mapping[str, Any]]) -> bool:
    """A message about a stopped primary also says why no failover follows. That event has no member of its own."""
    primaries = [other["member"] for other in excused if other["kind"] == IssueCode.PRIMARY_UNREACHABLE]
    return event["kind"] == IssueCode.HELD_BACK and any(name in event["text"] for name in primaries)


def run_routine(plan: Plan, tell: Callable[[str], None]) -> list[str]:
    """Return the harm: each kill, fence, failover, copy, lasting warning and needless message.

    A lost write raises AssertionError."""
    draws, harm, done = random.Random(plan.seed), [], []
    with _stage_with_receiver(plan) as (stage, receiver):
        with stage.writing(patience=30) as writer:
            deck: list[str] = []
            for load in (0, LOAD):
                end = time.monotonic() + 30 * plan.minutes
                with _computing(load):
                    while time.monotonic() < end:
                        deck = deck or draws.sample(sorted(TASKS), len(TASKS))
                        task, found = _do(stage, deck.pop(), draws, load, tell)
                        done.append(task)
                        harm += found
        tell(str(stage.verify(writer)))
    for message in receiver.accepted:
        tell(f"message: {message['title']}")
    return harm + needless_messages(receiver.accepted, done)


@contextlib.contextmanager
def _stage_with_receiver(plan: Plan) -> Iterator[tuple[Stage, Webhook]]:
    """The hosts are on loopback, where they reach the receiver. A test message proves that, or silence would pass."""
    with a_webhook() as receiver:
        settings = (f"engine={plan.engine}", *plan.settings, f"notify.urls={receiver.url}", "notify.level=warning")
        with start_stage(namespaces=False, settings=settings) as stage:
            stage.raftctl("notify", "test", "--hosts")
            wait_until(lambda: receiver.events("test"), what="a test message", timeout=HEAL_SECONDS)
            yield stage, receiver


def _do(
    stage: Stage, task: str, draws: random.Random, load: int, tell: Callable[[str], None]
) -> tuple[Done, list[str]]:
    primary = stage.wait(lambda now: now.primary, "a primary").primary
    desk = Desk(stage, primary, draws.choice([name for name in stage.sandbox.layout.names if name != primary]))
    index, began = stage.cluster.history(COMMAND_SECONDS)[-1].index, time.monotonic()
    TASKS[task](desk)
    sightings = _watch_until_healthy(stage)
    harm = lasting_warnings(sightings, desk.warning_seconds * (SLOWER_UNDER_LOAD if load else 1))
    harm += harm_in(stage.cluster.history(COMMAND_SECONDS), index)
    result = "; ".join([*harm, *desk.refusals]) or "ok"
    tell(f"load {load}: {task}: {result} (watched for {sightings[-1].seconds:.1f} s)")
    return Done(task, began, time.monotonic(), desk.stopped), [f"{task}: {text}" for text in harm]


def _watch_until_healthy(stage: Stage) -> list[Sighting]:
    ended, sightings = time.monotonic(), []

    def is_over() -> bool:
        seconds, status = time.monotonic() - ended, stage.cluster.status(STATUS_SECONDS)
        sightings.append(Sighting(seconds, () if status.health == "ok" else status.issues))
        return status.health == "ok" or seconds > HEAL_SECONDS

    wait_until(is_over, what="the end of the watch", timeout=COMMAND_SECONDS, pause_max=STATUS_PAUSE_SECONDS_MAX)
    return sightings


@contextlib.contextmanager
def _computing(programs: int) -> Iterator[None]:
    """Each has a session of its own, because Linux shares the processors among sessions first."""
    command = ["setpriv", "--pdeathsig", "KILL", "sh", "-c", "while :; do :; done"]
    with contextlib.ExitStack() as running:
        for _ in range(programs):
            running.callback(running.enter_context(subprocess.Popen(command, start_new_session=True)).kill)
        yield
