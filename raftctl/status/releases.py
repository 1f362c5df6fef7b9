"""The issue of a controller that is too old to work with this program."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from raftctl import __version__
from raftctl.reports.facts import MemberFacts
from raftctl.status.model import Issue, IssueCode


def is_too_old(version: str) -> bool:
    """Whether `version` is older than the previous release. Patch releases make no difference."""
    theirs, ours = _series(version), _series(__version__)
    return theirs is not None and ours is not None and theirs < (ours[0], ours[1] - 1)


def release_issues(facts: Mapping[str, MemberFacts]) -> Iterator[Issue]:
    if old := [f"{name} runs {told.version}" for name, told in sorted(facts.items()) if is_too_old(told.version)]:
        text = f"raftctl {__version__} may misjudge this cluster, because {', '.join(old)}"
        yield Issue(IssueCode.CONTROLLER_TOO_OLD, None, text)


def _series(version: str) -> tuple[int, int] | None:
    found = re.match(r"(\d+)\.(\d+)", version)
    return (int(found[1]), int(found[2])) if found else None
