"""The names of raftctl's MySQL accounts. Apart from `accounts`, so that the watchdog need not load that."""

from __future__ import annotations

from raftctl.cluster.names import REPLICATION_USER_PREFIX

ADMIN_USER = "raftctl"
FENCER_USER = "raftctl_fence"
READER_USER = "raftctl_read"
REPLICATION_USERS_LIKE = REPLICATION_USER_PREFIX.replace("_", r"\_") + "%"
