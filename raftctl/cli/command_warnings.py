"""A command that changes the cluster tells what went wrong beside it. That never changes its exit code.

The cluster is asked only afterwards, so that nothing delays a failover."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator
from typing import Final

from raftctl.cli.confirmation import warn
from raftctl.cli.views import render
from raftctl.cli.views.progress import shown
from raftctl.client.cluster import open_cluster, requester
from raftctl.client.selection import Selection
from raftctl.cluster.rules.access import NOT_ALLOWED
from raftctl.cluster.state import HistoryEntry
from raftctl.errors import RaftctlError, RefusedError, UsageError
from raftctl.reports.facts import MemberFacts
from raftctl.status import command_warnings
from raftctl.status.clocks import best_informed
from raftctl.status.command_warnings import CommandWarning
from raftctl.status.model import IssueCode
from raftctl.waiting import Deadline

HOOKS_SECONDS: Final = 75.0  # a hook is killed after 60 s
_PUBLISHING_SECONDS: Final = 6.0  # by then, a silent server has its error
_QUESTION_SECONDS: Final = 5.0
_PAUSE_SECONDS: Final = 0.2


@contextlib.contextmanager
def telling_warnings(selection: Selection, *, timeout: float | None) -> Iterator[None]:
    """Warn on stderr after the block. A JSON or YAML result waits for that, and gets the field `went_wrong`."""
    began, found = time.monotonic(), list[CommandWarning]()
    with render.held_documents() as fields:
        try:
            yield
            found = _look(selection, began, wait_seconds=min(timeout or HOOKS_SECONDS, HOOKS_SECONDS))
        except RaftctlError as error:
            found = [] if _has_not_begun(error) else _look(selection, began, wait_seconds=None)
            raise
        finally:
            for one in found:
                warn(f"{one.text}. {_advice(one)}")
            if found:
                fields["went_wrong"] = found


def _has_not_begun(error: RaftctlError) -> bool:
    return isinstance(error, UsageError) or (isinstance(error, RefusedError) and error.reason == NOT_ALLOWED)


def _advice(warning: CommandWarning) -> str:
    if warning.kind == command_warnings.HOOK_FAILED:
        return "Check that its work is done; see `raftctl history`"
    if warning.kind == command_warnings.HOOK_UNFINISHED:
        return "`raftctl history --steps` will show its result"
    if warning.kind in (IssueCode.NOT_PUBLISHED.value, IssueCode.CANNOT_PUBLISH.value):
        return "raftctl keeps trying; see `raftctl status`"
    return "See `raftctl history`"


def _look(selection: Selection, began: float, *, wait_seconds: float | None) -> list[CommandWarning]:
    """Return nothing if no cluster answers. Ctrl-C ends only the looking: the command itself is done.

    `wait_seconds` is for the hooks, and None after a command that has failed."""
    aftermath = None
    with contextlib.suppress(RaftctlError, KeyboardInterrupt):
        aftermath = _Aftermath(selection, began, is_patient=wait_seconds is not None)
        aftermath.read()
        if wait_seconds is not None and aftermath.unfinished():
            _wait_for_hooks(aftermath, Deadline(wait_seconds))
        if wait_seconds is not None:
            _wait_for_publishing(aftermath, Deadline(min(wait_seconds, _PUBLISHING_SECONDS)))
    return aftermath.warnings() if aftermath else []


def _wait_for_hooks(aftermath: _Aftermath, deadline: Deadline) -> None:
    with shown(lines=False) as progress:
        while (hooks := aftermath.unfinished()) and not deadline.has_passed:
            progress(f"waiting: the hook {' and '.join(f'{hook} runs on {name}' for name, hook in hooks)}")
            time.sleep(_PAUSE_SECONDS)
            aftermath.read()


def _wait_for_publishing(aftermath: _Aftermath, deadline: Deadline) -> None:
    while aftermath.is_being_published() and not deadline.has_passed:
        time.sleep(_PAUSE_SECONDS)
        aftermath.read()


class _Aftermath:
    """What the controllers tell of the time since `began`.

    It opens the cluster again, because the command may have replaced the certificates."""

    def __init__(self, selection: Selection, began: float, *, is_patient: bool) -> None:
        self._cluster = cluster = open_cluster(selection)
        self._status = cluster.patient_status() if is_patient else cluster.status(_QUESTION_SECONDS)
        answering = {row.name for row in self._status.members if row.raft.state}
        self._members = {name: one for name, one in cluster.in_order(self._status).items() if name in answering}
        self._began = began
        self._since_ms: float | None = None  # `began` in the cluster's time
        self._facts: dict[str, MemberFacts] = {}
        self._entries: list[HistoryEntry] = []

    def read(self) -> None:
        api, elapsed, own_time = self._cluster.api, time.monotonic() - self._began, time.time()
        answers = api.fetch_all(self._members, "/v1/member", _QUESTION_SECONDS, MemberFacts)
        self._facts |= {name: one for name, one in answers.items() if isinstance(one, MemberFacts)}
        if self._since_ms is None:
            clocks = best_informed(list(self._facts.values()))
            self._since_ms = 1000 * ((clocks.now if clocks else own_time) - elapsed)
        histories = api.fetch_all(self._members, "/v1/history", _QUESTION_SECONDS, list[HistoryEntry])
        found = [self._entries, *(one for one in histories.values() if not isinstance(one, str))]
        recent = ([entry for entry in history if entry.at_ms >= self._since_ms] for history in found)
        self._entries = max(recent, key=len)

    def unfinished(self) -> list[tuple[str, str]]:
        return command_warnings.unfinished_hooks(self._entries, self._facts, list(self._cluster.inventory.hooks))

    def is_being_published(self) -> bool:
        return command_warnings.is_being_published(self._entries, self._facts)

    def warnings(self) -> list[CommandWarning]:
        found = [
            *command_warnings.warnings_in(self._entries, self._status, by=requester()),
            *command_warnings.failed_hooks(self._facts, self._since_ms or 0.0),
            *command_warnings.unpublished(self._entries, self._facts),
            *(
                CommandWarning(command_warnings.HOOK_UNFINISHED, name, f"the hook {hook} has not ended on {name}")
                for name, hook in self.unfinished()
            ),
        ]
        return list(dict.fromkeys(found))
