"""Run one of the operator's programs (hooks), with the variables that all of them get.

Other modules decide when: `role_hooks` for `after_promote` and `after_demote`, `switchover_hook` for
`before_switchover`, and `outside_fencing` for `fence`. They also write the result to the history.
`raftctl.controller.notifications` runs `on_event`."""

from __future__ import annotations

import dataclasses
import logging
import secrets
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Final

from raftctl.cluster.state import ClusterState
from raftctl.controller.process.tasks import in_own_thread
from raftctl.hosts.hook_launcher import RUN_DIRECTORY, SPARE_SECONDS, HookLauncher, Outcome
from raftctl.member_files.config import ControllerConfig

logger = logging.getLogger(__name__)

HOOK_SECONDS: Final = 60.0


@dataclasses.dataclass(kw_only=True)
class Hooks:
    """Runs the hooks of this host. `programs` maps an event to its program."""

    me: str
    cluster: str
    programs: Mapping[str, str]
    launcher: HookLauncher
    timeout: float = HOOK_SECONDS

    @classmethod
    def of(cls, config: ControllerConfig) -> Hooks:
        if config.services.kind == "systemd":
            launcher = HookLauncher(RUN_DIRECTORY, with_systemd=True)
        else:
            launcher = HookLauncher(Path(config.directory) / "hook-runs")
        return cls(me=config.node, cluster=config.cluster, programs=config.hooks, launcher=launcher)

    async def run(
        self, event: str, state: ClusterState, about: Mapping[str, str], *, name: str = "", stdin: str = ""
    ) -> Outcome:
        """Run the program of `event`, with the variables `about` besides the usual ones. Never raises.

        A `name` from `run_name` lets a later controller `collect` the result. Cancelling does not end the program."""
        program, variables = self.programs[event], self._variables(event, state) | dict(about)
        run = partial(self.launcher.run, name or run_name(event), program, variables, self.timeout, stdin=stdin)
        outcome = await in_own_thread(run)
        logger.info("hook %s (%s): %s", event, program, outcome.text)
        return outcome

    async def collect(self, name: str) -> Outcome | None:
        """Wait for a hook that an earlier controller started. Return None if it has left no result."""
        return await in_own_thread(partial(self.launcher.collect, name, self.timeout + SPARE_SECONDS))

    def _variables(self, event: str, state: ClusterState) -> dict[str, str]:
        return {
            "RAFTCTL_EVENT": event,
            "RAFTCTL_CLUSTER": self.cluster,
            "RAFTCTL_MEMBER": self.me,
            "RAFTCTL_EPOCH": str(state.epoch),
            "RAFTCTL_PRIMARY": state.primary,
            "RAFTCTL_PRIMARY_ADDRESS": mysql_address(state, state.primary),
            "RAFTCTL_PREVIOUS_PRIMARY": state.previous_primary,
        }


def run_name(event: str) -> str:
    """Return a new name for one run of a hook."""
    return f"{event}-{secrets.token_hex(6)}"


def mysql_address(state: ClusterState, member: str) -> str:
    return (state.members[member].mysql or "") if member in state.members else ""
