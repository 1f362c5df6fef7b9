"""The result of one check of a host."""

from __future__ import annotations

import enum
from collections.abc import Iterable

import msgspec


class Severity(enum.StrEnum):
    PASS = "pass"  # noqa: S105  (a result, not a password)
    WARN = "warn"
    FAIL = "fail"


class Finding(msgspec.Struct, frozen=True):
    """What a check found, and how to fix it (`fix` is empty if the check passed)."""

    host: str
    check: str
    severity: Severity
    what: str = ""
    fix: str = ""
    requirement: str = ""  # the name of the violated row in the table of requirements


def passed(host: str, check: str, what: str) -> Finding:
    return Finding(host, check, Severity.PASS, what)


def warning(host: str, check: str, what: str, fix: str) -> Finding:
    return Finding(host, check, Severity.WARN, what, fix)


def failure(host: str, check: str, what: str, fix: str) -> Finding:
    return Finding(host, check, Severity.FAIL, what, fix)


def failures(findings: Iterable[Finding]) -> list[Finding]:
    return [finding for finding in findings if finding.severity is Severity.FAIL]
