"""A person who knows what they did, reads `raftctl status`, and does what it says."""

from __future__ import annotations

import dataclasses
import re
import shlex
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final, Protocol

from tests.chaos.administrator.promises import Healing, Problem, only_waiting

POLL_SECONDS: Final = 2.0
QUIET_SECONDS: Final = 10.0  # the person acts when the problems have been the same for so long
WAIT_SECONDS: Final = 60.0  # and gives up then, if the advice is to wait
GIVE_UP_SECONDS: Final = 45.0  # or then, if all advice has been followed
TOTAL_SECONDS: Final = 240.0

_PROBLEM: Final = re.compile(r"(?:  - )?(\S+): (.*) \(([a-z0-9-]+)\)")
_COMMAND: Final = re.compile(r"`(raftctl [^`]+)`")
_SQL: Final = re.compile(r"\b[Oo]n ((?:[\w-]+(?:, | and ))*[\w-]+), run this SQL as root: `(.+?)`(?=[.,;]?(?:\s|$))")
_STATEMENT: Final = re.compile(r"(?:'[^']*'|[^;'])+")
_LABEL: Final = re.compile(r"([a-z]+): {1,8}(?<=^.{9})(\S.*)")  # the text begins in the tenth column
_STARTS: Final = re.compile(r"\bstart\b|host is up", re.IGNORECASE)
_RESTARTS: Final = re.compile(r"\brestart (its )?mysqld\b", re.IGNORECASE)
# Generous on purpose: whoever is told to look for a cause remembers what they have just done.
_NAMES_A_CAUSE: Final = re.compile(
    r"\b(cause|remove|repair|check|open|free|raise|end|turn|restore|correct|fix|look|see|undo|set|unlock|grant|renew"
    r"|delete|give|install|allow|alter|reset|solved?)\b",
    re.IGNORECASE,
)
_IF_LOST: Final = re.compile(r"\blost\b.*`", re.IGNORECASE)
_ONLY_SHOWS: Final = ("status", "history", "check", "logs", "explain", "doctor")
_DESTRUCTIVE: Final = ("rebuild", "remove", "force-members")


@dataclasses.dataclass(frozen=True)
class Step:
    """`verb`: start, undo, restart, sql or raftctl.

    `words`: the member to restart, the statements and then their members, or the arguments of raftctl."""

    verb: str
    words: tuple[str, ...] = ()

    def __str__(self) -> str:
        return " ".join((self.verb, *self.words))


class Terminal(Protocol):
    """All that the person can see and do."""

    def now(self) -> float: ...
    def sleep(self, seconds: float) -> None: ...
    def is_ok(self) -> bool: ...
    def status(self) -> str: ...
    def has_destroyed(self) -> bool: ...
    def do(self, step: Step) -> str | None:
        """Return what it printed, or None if there was nothing to do."""


def heal(terminal: Terminal) -> Healing:
    """Wait while the problems change. When they do not, take the next step of the advice."""
    began = changed = acted = terminal.now()
    seen: set[frozenset[tuple[str, str]]] = set()
    tried: Counter[Step] = Counter()
    taken: list[str] = []
    hints: list[str] = []
    while not terminal.is_ok():
        problems, now = parse_status(terminal.status()), terminal.now()
        if (state := frozenset((one.member, one.code) for one in problems)) not in seen:  # a circle is no progress
            seen.add(state)
            changed = now
        quiet, is_waiting = now - max(changed, acted), only_waiting(problems)
        if now - began > TOTAL_SECONDS or quiet > (WAIT_SECONDS if is_waiting else GIVE_UP_SECONDS):
            return Healing(False, tuple(taken), tuple(problems), now - changed)
        if quiet >= QUIET_SECONDS and not is_waiting:
            for step in advised_steps(problems, hints, is_lost=terminal.has_destroyed()):
                if tried[step] >= (2 if step.verb == "undo" else 1):
                    continue
                tried[step] += 1
                if (output := terminal.do(step)) is None:
                    continue
                taken.append(str(step))
                hints += output.splitlines()[-8:]  # a command that fails says what else to do
                if not only_shows(step):
                    acted = terminal.now()
                    seen = {state}  # the repair may lead through earlier problems
                    break
        terminal.sleep(POLL_SECONDS)
    return Healing(True, tuple(taken))


def parse_status(text: str) -> list[Problem]:
    problems: list[Problem] = []
    for line in map(str.rstrip, text.splitlines()):
        if found := _PROBLEM.fullmatch(line):
            problems.append(Problem(found[1], found[3], found[2]))
        elif line.startswith("  -> ") and problems:
            problems[-1] = dataclasses.replace(problems[-1], advice=line.removeprefix("  -> "))
    return problems


def parse_screen(text: str) -> dict[str, str]:
    """Return the paragraphs of the short `status` by their labels, such as "writes", "cause" and "next"."""
    paragraphs: dict[str, str] = {}
    label = ""
    for line in map(str.rstrip, text.splitlines()):
        if found := _LABEL.fullmatch(line):
            label, line = found[1], found[2]
        elif not line.startswith(" "):
            label = ""
        if label:
            paragraphs[label] = f"{paragraphs.get(label, '')} {line.strip()}".strip()
    return paragraphs


def first_command(text: str) -> str:
    """Return the first command in `text` that changes something and depends on no condition, or ""."""
    steps = (step for sentence in _certain(text) for step in (*_sql(sentence), *_commands(sentence, is_lost=False)))
    return next((str(step) for step in steps if not only_shows(step)), "")


def demands_restart(problems: Sequence[Problem]) -> bool:
    """Whether the advice is to restart a mysqld, and not only in a case that may not apply."""
    return any(_RESTARTS.search(sentence) for one in problems for sentence in _certain(one.advice or one.text))


def statements_of(sql: str) -> list[str]:
    return [statement.strip() for statement in _STATEMENT.findall(sql) if statement.strip()]


def advised_steps(problems: Sequence[Problem], hints: Sequence[str] = (), *, is_lost: bool = False) -> list[Step]:
    """Return what the advice says, the mildest step first.

    `hints`: lines that earlier commands printed. `is_lost`: whether advice for a member that is lost applies."""
    steps: list[Step] = []
    for problem in problems:
        text = problem.advice or problem.text
        prose = _COMMAND.sub("", _SQL.sub("", text))
        if _STARTS.search(prose):
            steps.append(Step("start"))
        if not problem.says_wait and _NAMES_A_CAUSE.search(prose):
            steps.append(Step("undo"))
        if _RESTARTS.search(prose):
            steps.append(Step("restart", (problem.member,)))
        steps += _sql(f"{problem.text}. {problem.advice}")
        steps += _commands(f"{problem.text}. {problem.advice}", is_lost=is_lost)
    for hint in hints:
        steps += [*_sql(hint), *_commands(hint, is_lost=is_lost)]
    return sorted(dict.fromkeys(steps), key=_severity)


def _sentences(text: str) -> list[str]:
    return re.split(r"(?<=[^.]\.) ", text)


def _certain(text: str) -> list[str]:
    return [sentence for sentence in _sentences(text) if not sentence.lower().startswith(("if ", "to "))]


def _sql(text: str) -> Iterator[Step]:
    for members, statements in _SQL.findall(text):
        yield Step("sql", (statements, *re.split(r", | and ", members)))


def _commands(text: str, *, is_lost: bool) -> Iterator[Step]:
    for sentence in _sentences(text):
        if _IF_LOST.search(sentence) and not is_lost:
            continue
        for command in _COMMAND.findall(sentence):
            words = _without_inventory(shlex.split(command)[1:])
            is_example = "--help" in words or any(re.fullmatch(r"[A-Z]+(\.\.\.)?", word) for word in words)
            lowers_durability = "durability_policy=available" in words  # it lets writes go on, and heals nothing
            if not is_example and not lowers_durability:
                yield Step("raftctl", tuple(word for word in words if word != "--dry-run"))


def _without_inventory(words: list[str]) -> list[str]:
    if "-i" in words:
        del words[words.index("-i") : words.index("-i") + 2]
    return words


def only_shows(step: Step) -> bool:
    return step.verb == "raftctl" and step.words[0] in _ONLY_SHOWS


def _severity(step: Step) -> int:
    if any(word in _DESTRUCTIVE for word in step.words):
        return 4 + next(rank for rank, word in enumerate(_DESTRUCTIVE) if word in step.words)
    # SQL comes first: it is the way in which the advice wants the cause removed.
    return {"sql": -1, "start": 0, "undo": 1, "restart": 2, "raftctl": 3}[step.verb]


def arguments_for(step: Step, cluster: str) -> tuple[str, ...]:
    """Return the command line that needs no terminal to confirm."""
    if only_shows(step) or {"--yes", "--confirm"} & set(step.words):
        return step.words
    return (*step.words, "--confirm", cluster) if step.words[0] == "force-members" else (*step.words, "--yes")
