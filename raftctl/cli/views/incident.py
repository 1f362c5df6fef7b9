"""The short form of `status` for a cluster with a problem: do writes work, why not, what raftctl does, what to do."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from raftctl.advice import Advice
from raftctl.cli.views.advised import with_selection, wrapped
from raftctl.client import wording
from raftctl.status.advice import Problem, problems
from raftctl.status.headline import cluster_activity, headline
from raftctl.status.model import ClusterStatus, Issue, IssueCode

SCREEN_COLUMNS: Final = 80
SCREEN_LINES: Final = 23  # the prompt needs one
LABEL_COLUMNS: Final = 9
_CAUSES_MAX: Final = 2
_LINES_MAX: Final = 5  # of a text from a server or a controller


class Paragraph(NamedTuple):
    """`lines_max`: what is beyond so many lines is cut off. None for advice, which must stay whole."""

    label: str
    text: str
    lines_max: int | None = None
    style: str = ""

    def lines(self) -> list[str]:
        """Return the text as it fits on the screen."""
        width = SCREEN_COLUMNS - LABEL_COLUMNS
        lines = wrapped(with_selection(self.text), width)
        if self.lines_max is None or len(lines) <= self.lines_max:
            return lines
        *whole, last = lines[: self.lines_max]
        return [*whole, Advice(wrapped(last, width - 4)[0], " ...")]

    @property
    def height(self) -> int:
        """A long command is not broken, so the terminal does that."""
        return sum(-(-(LABEL_COLUMNS + len(line)) // SCREEN_COLUMNS) for line in self.lines())


def paragraphs(status: ClusterStatus, room: int) -> list[Paragraph]:
    """Tell of the most urgent problem, and name the others, in `room` lines if possible."""
    first, *others = problems(status)
    for lines_max in range(_LINES_MAX, 0, -1):
        told = [
            Paragraph("writes:", headline(status).text, style="bold"),
            *_causes(first, status, lines_max),
            Paragraph("effects:", _named(first.consequences), min(lines_max, 2)),
            Paragraph("raftctl:", _activity(first, status), lines_max),
            Paragraph("next:", _next_step(first), style="bold"),
            Paragraph("also:", _named(issue for problem in others for issue in problem.causes), min(lines_max, 2)),
        ]
        if (height := sum(paragraph.height for paragraph in told)) <= room:
            break
    config = Paragraph("config:", "".join(wording.unapplied(status.inventory_differs)))
    if not first.is_critical and height + config.height <= room:
        told.append(config)
    return [paragraph for paragraph in told if paragraph.text]


def _causes(problem: Problem, status: ClusterStatus, lines_max: int) -> Iterator[Paragraph]:
    by_text: dict[str, list[Issue]] = {}
    for issue in problem.causes:
        by_text.setdefault(issue.text, []).append(issue)
    alike, style = list(by_text.values()), "red" if problem.is_critical else "yellow"
    for issues in alike[:_CAUSES_MAX]:
        names = ", ".join(issue.member or status.cluster for issue in issues)
        text = Advice(f"{names} ({issues[0].code}): ", issues[0].text)
        yield Paragraph("cause:", text, None if problem.is_told_by_cause else lines_max, style)
    yield Paragraph("cause:", _named(issue for issues in alike[_CAUSES_MAX:] for issue in issues), 1, style)


def _named(issues: Iterable[Issue]) -> str:
    members: dict[IssueCode, dict[str, None]] = {}
    for issue in issues:
        members.setdefault(issue.code, {}).update({issue.member: None} if issue.member else {})
    return ", ".join(f"{code} ({', '.join(names)})" if names else code for code, names in members.items())


def _activity(problem: Problem, status: ClusterStatus) -> str:
    """The leader's reason for waiting says more than anything else."""
    held = [issue.text for issue in status.issues if issue.code is IssueCode.HELD_BACK and issue not in problem.causes]
    if held and not status.is_recovering:
        return "; ".join([held[0], *(text.partition(": ")[2] for text in held[1:])])
    return " ".join([cluster_activity(status), *wording.catch_ups(status)])


def _next_step(problem: Problem) -> str:
    """While writes work, nobody needs to think of giving a host up."""
    is_silent = any(issue.code is IssueCode.MEMBER_UNREACHABLE for issue in problem.causes)
    return problem.advice if problem.is_critical or not is_silent else problem.step
