"""Run the operator's programs (hooks) after certain events.

The hook `after_promote` runs on the new primary. The hook `fence` runs on the leader (see `outside_fencing`).
A hook starts only after its event is committed in the Raft log. Nothing waits for a hook, and a hanging hook is killed.
`raftctl history` shows the result. A hook runs at most once per event, even if a controller crash interrupts it."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import logging
import os
import signal
from collections.abc import Callable, Mapping
from typing import Final

from raftctl.cluster.events import Event
from raftctl.cluster.state import ClusterState, Phase
from raftctl.controller.coordination.history import History
from raftctl.controller.process.tasks import in_background

logger = logging.getLogger(__name__)

HOOK_SECONDS: Final = 60.0
_KILL_SECONDS: Final = 5.0
_POLL_SECONDS: Final = 0.1
_OUTPUT_BYTES: Final = 500


@dataclasses.dataclass(kw_only=True)
class Hooks:
    """Runs the hooks. `programs` maps an event to its program.

    `is_current()` is False while a starting controller replays old log entries. During that replay, the hook
    `after_promote` must not run. `is_writable()` says whether this member's mysqld accepts writes."""

    me: str
    programs: Mapping[str, str]
    is_current: Callable[[], bool]
    history: History
    is_writable: Callable[[], bool] = lambda: True
    timeout: float = HOOK_SECONDS
    _epoch: int = 0

    def state_changed(self, before: ClusterState, after: ClusterState) -> None:
        """Run the hook `after_promote` if this state change completes this member's promotion."""
        self._epoch = after.epoch
        # Only Group Replication can skip the phase PROMOTING.
        complete = before.phase is Phase.PROMOTING or after.epoch == before.epoch + 1
        program = self.programs.get("after_promote")
        if program and complete and after.phase is Phase.STEADY and after.primary == self.me and self.is_current():
            in_background(self._after_promote(program, after))

    async def run(self, event: str, program: str, state: ClusterState, about: Mapping[str, str]) -> tuple[int, str]:
        """Run `program` with the variables `about` in its environment.

        Return its exit status, and one line that says how it ended. The status is -1 if the program could not be
        started or ran too long."""
        status, outcome = await _outcome(program, _environment(event, state) | dict(about), self.timeout)
        logger.info("hook %s (%s): %s", event, program, outcome)
        return status, outcome

    async def _after_promote(self, program: str, state: ClusterState) -> None:
        while not self.is_writable():  # a MySQL group may elect a member that does not answer yet
            if self._epoch != state.epoch:
                return
            await asyncio.sleep(_POLL_SECONDS)
        _, outcome = await self.run("after_promote", program, state, {})
        self.history.add(Event.HOOK, f"after_promote: {outcome}", epoch=state.epoch)


def _environment(event: str, state: ClusterState) -> dict[str, str]:
    return {
        "PATH": os.environ.get("PATH", os.defpath),
        "RAFTCTL_EVENT": event,
        "RAFTCTL_CLUSTER": state.cluster,
        "RAFTCTL_EPOCH": str(state.epoch),
        "RAFTCTL_PRIMARY": state.primary,
        "RAFTCTL_PRIMARY_ADDRESS": (state.members[state.primary].mysql or "") if state.primary else "",
        "RAFTCTL_PREVIOUS_PRIMARY": state.previous_primary,
    }


async def _outcome(program: str, environment: Mapping[str, str], timeout: float) -> tuple[int, str]:
    try:
        process = await asyncio.create_subprocess_exec(
            program,
            env=environment,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
            start_new_session=True,
        )
    except OSError as error:
        return -1, f"cannot run it: {error.strerror or error}"
    ended = False
    try:
        output, _ = await asyncio.wait_for(process.communicate(), timeout)
        ended = True
    except TimeoutError:
        return -1, f"killed after {timeout:g} s"
    finally:
        if not ended:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            with contextlib.suppress(TimeoutError):  # a process in a stalled write survives SIGKILL
                await asyncio.wait_for(process.wait(), _KILL_SECONDS)
    last = " ".join(output[-_OUTPUT_BYTES:].decode(errors="replace").split())
    status = -1 if process.returncode is None else process.returncode
    return status, f"exit status {status}" + (f": {last}" if status and last else "")
