"""The reasons why a command had no effect (rule R12)."""

from __future__ import annotations

import enum


class Rejection(enum.StrEnum):
    STALE = "stale"  # another decision was committed first
    ALREADY_INITIALIZED = "already-initialized"
    NOT_INITIALIZED = "not-initialized"
    WRONG_ENGINE = "wrong-engine"  # a command of another replication engine
    NEEDS_UPGRADE = "needs-upgrade"  # a member still runs a raftctl that cannot read the command
    WRONG_PHASE = "wrong-phase"
    UNKNOWN_MEMBER = "unknown-member"
    NOT_ELIGIBLE = "not-eligible"  # the target cannot become primary, for example it is not in the sync set
    LACKS_REQUIRED = "lacks-required"  # the promotion target lacks some of the required GTIDs
    NO_PROOF = "no-proof"  # too few members have reported that they are fenced (rule R3)
    INVALID_ACKS = "invalid-acks"  # rule R6 does not allow this number of acknowledgements now
    INVALID_SET = "invalid-set"  # the command would make the sync set or the locked members invalid
    NOT_LOCKED = "not-locked"
    NOTHING_TO_DO = "nothing-to-do"
    INVALID_MEMBER = "invalid-member"  # invalid name, address, zone or priority
    INVALID_SETTINGS = "invalid-settings"  # a setting is invalid, needs more members, or cannot be changed
    ALREADY_A_MEMBER = "already-a-member"
    ADDRESS_IN_USE = "address-in-use"  # another member has the same name or address
    CHANGE_UNDER_WAY = "change-under-way"  # another member is being removed
    STILL_NEEDED = "still-needed"  # the member is the primary, is in the sync set, or is the last data member
    INVALID_ROLE = "invalid-role"
    INVALID_CERTIFICATE = "invalid-certificate"  # the certificate is too large
