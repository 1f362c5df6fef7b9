"""The reasons why raftctl refuses an action or waits.

`status`, `history` and the CLI show each reason (rule R12)."""

from __future__ import annotations

import enum

import msgspec

from raftctl.advice import Advice, Command
from raftctl.cluster.state import ClusterState, Pause, Phase

OVERRULE = "if applications cannot use the primary, add --even-if-healthy"

# `status` advises these only if the leader would accept them: see `planner/advised.py`.
FAILOVER = Command("failover")
FORCED_FAILOVER = Command("failover --even-if-healthy")
SWITCHOVER = Command("switchover")
REMOVE = Command("member remove {member}")
REBUILD = Command("member rebuild {member}")
DRAIN = Command("member drain {member}")

REJOIN = Command("member rejoin {member}")  # in a refusal, it tells `status` that the member waits for a pause to end


class Reason(enum.StrEnum):
    NOT_INITIALIZED = "not-initialized"
    CHANGE_UNDER_WAY = "change-under-way"
    UNKNOWN_MEMBER = "unknown-member"
    NOT_A_DATA_MEMBER = "not-a-data-member"
    ALREADY_PRIMARY = "already-primary"
    NOT_PRIMARY = "not-primary"
    NOT_IN_SYNC_SET = "not-in-sync-set"
    LOCKED_OUT = "locked-out"
    NOT_REPORTING = "not-reporting"
    MYSQLD_DOWN = "mysqld-down"
    NOT_REPLICATING = "not-replicating"
    APPLIER_STOPPED = "applier-stopped"
    LAGGING = "lagging"
    ERRANT_TRANSACTIONS = "errant-transactions"
    DAMAGED_DATA = "damaged-data"
    DATA_DIFFERS = "data-differs"
    CANNOT_CLONE = "cannot-clone"
    LACKS_REQUIRED = "lacks-required"
    MISSING_TRANSACTIONS = "missing-transactions"
    WOULD_LOSE_WRITES = "would-lose-writes"
    PATH_FAILS = "path-fails"
    FETCHING_LOG = "fetching-log"
    NOT_FENCED = "not-fenced"
    TOO_FEW_FENCED = "too-few-fenced"
    TOO_FEW_REPLICAS = "too-few-replicas"
    PRIMARY_ALONE = "primary-alone"
    LEASE_NOT_EXPIRED = "lease-not-expired"
    PRIMARY_UNHEALTHY = "primary-unhealthy"
    PRIMARY_HEALTHY = "primary-healthy"
    PAUSED = "paused"
    DRAINED = "drained"
    AUTOMATIC_OFF = "automatic-off"
    STILL_HEARD = "still-heard"
    RESTARTING = "restarting"
    COOLDOWN = "cooldown"
    FLAPPING = "flapping"
    NO_TARGET = "no-target"
    ALREADY_A_MEMBER = "already-a-member"
    ADDRESS_IN_USE = "address-in-use"
    LAST_MEMBER = "last-member"
    WOULD_LOSE_QUORUM = "would-lose-quorum"
    WOULD_LOSE_DURABILITY = "would-lose-durability"
    ALREADY_UNDER_WAY = "already-under-way"
    ANOTHER_ABSENCE = "another-absence"
    INVALID_ROLE = "invalid-role"
    INVALID_MEMBER = "invalid-member"
    INVALID_SETTINGS = "invalid-settings"
    NEEDS_UPGRADE = "needs-upgrade"
    NEWER_MYSQL = "newer-mysql"
    LAST_OLD_MEMBER = "last-old-member"
    HOOK_REFUSED = "hook-refused"
    RAFT_REFUSED = "raft-refused"
    NOT_SUPPORTED = "not-supported"  # by this engine


class Refusal(msgspec.Struct, frozen=True):
    """A refusal: `text` says what is refused and why, `hint` what to do about it.

    `member` is "" if the refusal concerns the whole cluster."""

    reason: Reason
    text: str
    member: str = ""
    hint: str = ""


def not_now(state: ClusterState) -> Refusal | None:
    """Return why the primary cannot be changed now, None if it can."""
    if state.phase is Phase.UNINITIALIZED:
        return Refusal(Reason.NOT_INITIALIZED, "the cluster is not bootstrapped")
    if not state.primary:
        return Refusal(Reason.CHANGE_UNDER_WAY, f"a {state.phase.value} is in progress")
    return None


def paused_text(pause: Pause) -> str:
    return "automatic failover is paused" + (f": {pause.reason}" if pause.reason else "")


def not_automatic(state: ClusterState, why: str, advice: str, member: str = "") -> Refusal | None:
    """Refuse to act on the fault `why` while automatic failover is paused or off. `advice`: what a person can run."""
    if state.paused is not None:
        return Refusal(Reason.PAUSED, f"{why}; {paused_text(state.paused)}", member)
    if not state.settings.failover_automatic:
        return Refusal(Reason.AUTOMATIC_OFF, Advice(f"{why}; failover.automatic is false: run ", advice), member)
    return None


def unknown_target(state: ClusterState, target: str) -> Refusal | None:
    if target not in state.members:
        return Refusal(Reason.UNKNOWN_MEMBER, f"{target} is not a member", target)
    if target not in state.data_members:
        role = state.members[target].role.value
        return Refusal(Reason.NOT_A_DATA_MEMBER, f"{target} has the role {role}, so it cannot be the primary", target)
    if target == state.primary:
        return Refusal(Reason.ALREADY_PRIMARY, f"{target} is the primary already", target)
    return drained(state, target)


def drained(state: ClusterState, name: str) -> Refusal | None:
    if name not in state.drains:
        return None
    return Refusal(Reason.DRAINED, f"{name} is drained", name, f"run `raftctl member undrain {name}` first")
