"""The catalogue of events in `raftctl history`.

An event's value is stored and appears in JSON as `kind`: never change one. Stored fields have the type `str`, because
another release may write kinds that this one does not know.

An entry says only what has happened. Write it once its result is known, or word it as a decision or an attempt."""

from __future__ import annotations

import enum


class Severity(enum.StrEnum):
    INFO = "info"  # planned, or a step back to normal
    WARNING = "warning"  # the cluster is weaker than before, or raftctl had to intervene
    CRITICAL = "critical"  # writes have stopped, or data or safety are at risk


class Event(enum.StrEnum):
    """A kind of history entry. `meaning` is shown if the entry gives no reason of its own."""

    severity: Severity
    meaning: str

    def __new__(cls, kind: str, severity: Severity = Severity.INFO, meaning: str = "") -> Event:
        event = str.__new__(cls, kind)
        event._value_, event.severity, event.meaning = kind, severity, meaning
        return event

    @classmethod
    def _missing_(cls, value: object) -> Event:
        """Accept a kind from another release. It keeps its text and counts as `info`."""
        event = str.__new__(cls, value)
        event._name_, event._value_, event.severity, event.meaning = "UNKNOWN", str(value), Severity.INFO, ""
        return event

    # The commands of the log, by their tags
    INIT_CLUSTER = "init-cluster", Severity.INFO, "the cluster begins"
    BEGIN_FAILOVER = "begin-failover", Severity.CRITICAL
    BEGIN_SWITCHOVER = "begin-switchover", Severity.INFO
    STOP_WRITES = "stop-writes", Severity.INFO
    PROMOTE = "promote", Severity.INFO
    ABORT_SWITCHOVER = "abort-switchover", Severity.WARNING
    COMPLETE_PROMOTION = "complete-promotion", Severity.INFO, "the change is complete"
    GROUP_ELECTED = "group-elected", Severity.WARNING
    LOCKOUT = "lockout", Severity.WARNING
    SHRINK_SYNC_SET = "shrink-sync-set", Severity.WARNING
    ADMIT = "admit", Severity.INFO, "may replicate"
    GROW_SYNC_SET = "grow-sync-set", Severity.INFO, "may acknowledge writes"
    CHANGE_ACKS = "change-acks", Severity.INFO
    BEGIN_STAND_IN = "begin-stand-in", Severity.WARNING
    STOP_STAND_IN = "stop-stand-in", Severity.INFO
    END_STAND_IN = "end-stand-in", Severity.INFO
    FORCE_MEMBERS = "force-members", Severity.CRITICAL
    CHANGE_SETTINGS = "change-settings", Severity.INFO
    CHANGE_TIMERS = "change-timers", Severity.INFO
    ADD_MEMBER = "add-member", Severity.INFO
    COMPLETE_JOIN = "complete-join", Severity.INFO
    BEGIN_REMOVAL = "begin-removal", Severity.INFO
    CANCEL_REMOVAL = "cancel-removal", Severity.WARNING
    REMOVE_MEMBER = "remove-member", Severity.INFO
    SET_MEMBER = "set-member", Severity.INFO
    COMPLETE_RETIREMENT = "complete-retirement", Severity.INFO
    BEGIN_REBUILD = "begin-rebuild", Severity.INFO
    COMPLETE_REBUILD = "complete-rebuild", Severity.INFO
    PAUSE = "pause", Severity.WARNING
    RESUME = "resume", Severity.INFO, "the pause has ended"
    DRAIN = "drain", Severity.INFO, "is drained"
    UNDRAIN = "undrain", Severity.INFO, "the drain has ended"
    LEARN_CERTIFICATE = "learn-certificate", Severity.INFO, "its certificate is known"
    RAISE_VERSION = "raise-version", Severity.INFO
    GRANT_ACCESS = "grant-access", Severity.INFO
    REVOKE_ACCESS = "revoke-access", Severity.INFO
    SET_SOURCE = "set-source", Severity.INFO
    REMOVE_SOURCE = "remove-source", Severity.INFO
    PIN_SOURCE = "pin-source", Severity.INFO
    LEARN_FINDINGS = "learn-findings", Severity.INFO
    COMPARE_SOON = "compare-soon", Severity.INFO
    COMPARED = "compared", Severity.INFO
    NOTIFIED = "notified", Severity.INFO
    ZONE_PREFERRED = "zone-preferred", Severity.INFO
    PLANNED_STOP = "planned-stop", Severity.INFO
    PLANNED_STOP_ENDED = "planned-stop-ended", Severity.INFO
    LOSS_ACCEPTED = "loss-accepted", Severity.CRITICAL
    REBUILD_CANCELLED = "rebuild-cancelled", Severity.WARNING

    # What members report with the command `Record`
    OPENED = "opened", Severity.INFO, "is writable"  # its commits may still wait for a replica
    FIRST_WRITE = "first-write", Severity.INFO, "has acknowledged its first write"
    REJOINED = "rejoined", Severity.INFO
    HOOK = "hook", Severity.INFO
    HELD_BACK = "held-back", Severity.WARNING
    FAILSAFE = "failsafe", Severity.WARNING
    FENCED = "fenced", Severity.WARNING
    FENCING_FAILED = "fencing-failed", Severity.CRITICAL
    MYSQLD_KILLED = "mysqld-killed", Severity.WARNING
    WRITES_HELD = "writes-held", Severity.CRITICAL
    FENCE_FROM_OUTSIDE = "fence-from-outside", Severity.WARNING
    SETTINGS_RESTORED = "settings-restored", Severity.WARNING
    SETTING_WITHHELD = "setting-withheld", Severity.WARNING
    OUTSIDER_COUNTED = "outsider-counted", Severity.WARNING
    OUTSIDER_DISCONNECTED = "outsider-disconnected", Severity.WARNING
    ACCOUNTS_MISSING = "accounts-missing", Severity.WARNING
    SESSIONS_ENDED = "sessions-ended", Severity.WARNING
    QUERIES_ENDED = "queries-ended", Severity.WARNING
    START_CHECK_FAILED = "start-check-failed", Severity.CRITICAL
    UNACKNOWLEDGED_REMOVED = "unacknowledged-removed", Severity.WARNING
    UNACKNOWLEDGED_KEPT = "unacknowledged-kept", Severity.WARNING
    DATA_DAMAGED = "data-damaged", Severity.CRITICAL
    ERRANT_TRANSACTIONS = "errant-transactions", Severity.WARNING
    ERRANT_TRANSACTIONS_GONE = "errant-transactions-gone", Severity.INFO
    ERRANT_REPAIRED = "errant-repaired", Severity.INFO
    ERRANT_SAVED = "errant-saved", Severity.WARNING
    ERRANT_NOT_SAVED = "errant-not-saved", Severity.CRITICAL
    DATA_KEPT = "data-kept", Severity.WARNING
    DATA_NOT_KEPT = "data-not-kept", Severity.WARNING
    KEPT_DATA_REMOVED = "kept-data-removed", Severity.INFO
    WENT_BACKWARDS = "went-backwards", Severity.WARNING
    ACCOUNTS_REPAIRED = "accounts-repaired", Severity.WARNING
    EVENTS_ENABLED = "scheduled-events-enabled", Severity.INFO
    EVENTS_NOT_ENABLED = "scheduled-events-not-enabled", Severity.WARNING
    UNFIT = "unfit", Severity.WARNING
    FIT_AGAIN = "fit-again", Severity.INFO, "may acknowledge writes and be promoted again"
    TABLES_EMPTIED = "tables-emptied", Severity.CRITICAL
    RELAY_LOG_DISCARDED = "relay-log-discarded", Severity.INFO
    CAUGHT_UP = "caught-up", Severity.INFO
    FAST_CATCH_UP = "fast-catch-up", Severity.INFO
    DELAY_REMOVED = "delay-removed", Severity.WARNING
    CHANNEL_STOPPED = "channel-stopped", Severity.WARNING
    APPLIER_STOPPED = "applier-stopped", Severity.WARNING
    REBUILD_STARTED = "rebuild-started", Severity.WARNING
    XA_DISCARDED = "xa-discarded", Severity.INFO
    REBUILT = "rebuilt", Severity.INFO
    WATCHDOG_DOWN = "watchdog-down", Severity.CRITICAL
    WATCHDOG_RESTARTED = "watchdog-restarted", Severity.WARNING
    WATCHDOG_BACK = "watchdog-back", Severity.INFO
    ARCHIVE_GAP = "archive-gap", Severity.WARNING
    VERIFICATION_FAILED = "verification-failed", Severity.WARNING
    BINLOGS_HELD = "binlogs-held", Severity.INFO
    BINLOGS_RELEASED = "binlogs-released", Severity.INFO
    BINLOGS_NOT_HELD = "binlogs-not-held", Severity.WARNING
    RECOVER_ACCESS = "recover-access", Severity.WARNING, "the administrator's directory is new, and the old one void"
    NOTIFY_FAILED = "notify-failed", Severity.WARNING
