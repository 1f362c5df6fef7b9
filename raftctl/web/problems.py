"""The issues of a status with their advice, and the commands in it that the page offers to copy."""

from __future__ import annotations

import re
from typing import Final

import msgspec

from raftctl.status.advice import advice
from raftctl.status.model import ClusterStatus, Issue, IssueCode

_DOWN: Final = (IssueCode.MEMBER_UNREACHABLE, IssueCode.MYSQLD_DOWN, IssueCode.MYSQLD_UNRESPONSIVE)
# A command is pasted into a shell, and an issue can quote a table's name or an error. So it has only harmless
# characters, and no flag that would answer its question for confirmation.
_WORD: Final = r"(?:[a-zA-Z0-9_][a-zA-Z0-9_:=-]*(?:\.[a-zA-Z0-9_:=-]+)*|--(?:help|authority|to|via|for))"
_COMMAND: Final = re.compile(rf"`(raftctl(?: {_WORD})+)`|(?<=Run: )(raftctl(?: {_WORD})+)$")


class Part(msgspec.Struct, frozen=True):
    text: str
    is_command: bool = False


class Problem(msgspec.Struct, frozen=True):
    code: str
    critical: bool
    text: list[Part]
    advice: list[Part]


class Problems(msgspec.Struct, frozen=True):
    """The problems below one heading, usually a member's name."""

    heading: str
    problems: list[Problem]


def problems(status: ClusterStatus) -> list[Problems]:
    """Group the issues by member. The critical ones come first, then the members that are down."""
    groups: dict[str, list[Problem]] = {}
    for issue in sorted(status.issues, key=lambda issue: (not issue.code.critical, issue.code not in _DOWN)):
        if issue.code is IssueCode.SINGLE_POINT_OF_FAILURE:  # its advice is `explain`, which the page shows
            groups.setdefault("the next failure", []).append(Problem(issue.code, False, [Part(issue.text)], []))
        else:
            groups.setdefault(issue.member or "whole cluster", []).append(_problem(issue, status))
    return [Problems(heading, found) for heading, found in groups.items()]


def _problem(issue: Issue, status: ClusterStatus) -> Problem:
    """Look for commands in the issue's text only if that is the advice. Others quote users, as a pause's reason."""
    what = advice(issue, status)
    return Problem(issue.code, issue.code.critical, [Part(issue.text)] if what else parts(issue.text), parts(what))


def parts(text: str) -> list[Part]:
    """Split raftctl's own text at its commands."""
    pieces = _COMMAND.split(text)  # the text before a command, then the pattern's two groups
    return [Part(piece, is_command=at % 3 > 0) for at, piece in enumerate(pieces) if piece]
