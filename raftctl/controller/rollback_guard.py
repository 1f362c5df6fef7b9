"""Keep `bootstrap` of 1.0.0 away from a cluster that 1.0.0 cannot run.

That release does not look at the cluster version. It would install itself on all hosts, and no controller would start
again. But it refuses, before any change, if a `controller.yaml` has an unknown key. So each controller adds one."""

from __future__ import annotations

import asyncio
import logging
from pathlib import Path

import msgspec

from raftctl.cluster.state import FIRST_CLUSTER_VERSION, ClusterState
from raftctl.cluster.versions import FIRST_RELEASE
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.durable_file import write_durably
from raftctl.errors import UsageError
from raftctl.member_files import config

logger = logging.getLogger(__name__)


def guard(path: Path, log: ClusterLog) -> None:
    """Add the key to the configuration at `path` as soon as the state of `log` calls for it."""

    def changed(before: ClusterState, after: ClusterState) -> None:
        if before.cluster_version == FIRST_CLUSTER_VERSION < after.cluster_version:
            asyncio.get_running_loop().run_in_executor(None, forbid_rollback, path)

    changed(ClusterState(), log.state)
    log.listen(changed)


def forbid_rollback(path: Path) -> None:
    """Add the key to the configuration at `path`. Never raises: the cluster works without it."""
    try:
        if not (now := config.load(path)).no_rollback_to:
            write_durably(path, config.dump(msgspec.structs.replace(now, no_rollback_to=FIRST_RELEASE)), mode=0o600)
    except (OSError, UsageError) as error:
        logger.warning("cannot note in %s that raftctl %s must not be installed: %s", path, FIRST_RELEASE, error)
