"""No view breaks or cuts a command. The texts are all those of the source that have one, and all help pages."""

from __future__ import annotations

import ast
import datetime as dt
import fcntl
import io
import os
import pty
import re
import select
import struct
import subprocess
import sys
import termios
from collections.abc import Callable
from pathlib import Path

import pytest
import typer.main

import raftctl
from raftctl.advice import Advice, Command, pieces
from raftctl.bootstrap.checks.finding import Finding, Severity
from raftctl.cli import confirmation
from raftctl.cli.app import Output, help_page
from raftctl.cli.commands import bootstrap, explain, history, logs
from raftctl.cli.main import app
from raftctl.cli.views import advised, progress, render
from raftctl.cli.views import status as status_view
from raftctl.cli.views.watch import watch
from raftctl.cluster.state import HistoryEntry
from raftctl.errors import RaftctlError
from raftctl.hosts.logs import SHOWN_LENGTH_MAX, LogLine
from raftctl.planner.prediction.explanation import Explanation
from raftctl.status.build import build_status
from raftctl.status.history import timed
from raftctl.status.model import ClusterStatus, Issue, IssueCode
from tests.support.builders.member_facts import healthy, replace
from tests.unit.cli.test_cli_errors import texts
from tests.unit.cli.test_cli_program import every_command

WIDTHS = (40, 60, 80)
each_width = pytest.mark.parametrize("width", WIDTHS)

# This reads commands as a person does, and shares nothing with the code under test.
COMMAND = re.compile(
    r"`[^`]*`|(?:(?<=Example: )|(?<=[Rr]un: ))(?:raftctl|ssh) .+"
    r"|(?:(?<=[Rr]un )|(?<=see ))[A-Z]{2,} [A-Z].*?(?=\. [A-Z][a-z]|,? (?:and|for|on|there|if|or)\b|$)"
    r"|^(?:chmod|semanage|rm|apt-get) [^;$]+$"
)
ESCAPE = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]")


def commands_in(text: str) -> list[str]:
    return [command for command in COMMAND.findall(text) if " " in command]


def with_names(text: str) -> str:
    def named(piece: str) -> str:
        return type(piece)(re.sub(r"{\w*}", "db1", piece.words if isinstance(piece, Command) else piece))

    return Advice(*map(named, pieces(text)))


def messages() -> list[str]:
    """Return, for each command in the source, the first text that has it."""
    found: dict[str, str] = {}
    for path in sorted(Path(raftctl.__file__).parent.rglob("*.py")):
        if path.parent.name == "monitoring":
            continue  # Prometheus and Grafana show these
        for text in texts(ast.parse(path.read_text())):
            if text.isprintable() and text.count("`") % 2 == 0 and "  " not in text and "(?" not in text:
                filled = with_names(text)
                found |= {command: found.get(command, filled) for command in commands_in(filled)}
    return list(dict.fromkeys(found.values()))


MESSAGES = messages()


def broken(text: str, shown: str) -> list[str]:
    return [command for command in commands_in(text) if command not in ESCAPE.sub("", shown)]


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


def with_issue(text: str, code: IssueCode = IssueCode.CANNOT_SERVE) -> ClusterStatus:
    return replace(HEALTHY, issues=(Issue(code, "db2", text),))


HEALTHY = build_status(members=healthy()["db1"].state.members, answers=healthy(), cluster="orders")


def drawn(view: Callable[[int], object]) -> None:
    screen = render.console()
    screen.print(view(screen.width))


def watched(text: str) -> None:
    def interrupt() -> None:
        assert isinstance(sys.stdout, Terminal)
        assert broken(text, sys.stdout.getvalue()) == [], "already before the last drawing"
        raise InterruptedError

    with pytest.raises(InterruptedError):
        watch(lambda width: status_view.draw([with_issue(text)], width), interrupt, wide=False)


def in_progress(text: str) -> None:
    with progress.shown() as report:
        report(f"db1: {text}")


def in_history(text: str) -> None:
    entry = HistoryEntry(index=1, at_ms=0, kind="held-back", epoch=1, by="raftctl", member="db1", why=text)
    drawn(lambda width: history.draw(timed([entry]), width))


def in_wide_overview(text: str) -> None:
    screen = render.console(wide=True)
    screen.print(status_view.draw([with_issue(text), HEALTHY], screen.width))


VIEWS: dict[str, Callable[[str], object]] = {
    "line": render.line,
    "warning": confirmation.warn,
    "error": lambda text: render.fail(RaftctlError("no", causes=[text])),
    "plan": lambda text: confirmation.show_plan([text], Output.TABLE),
    "progress": in_progress,
    "history": in_history,
    "doctor": lambda text: bootstrap._show([Finding("db1", "mysql", Severity.FAIL, "no", text)]),
    "explain": lambda text: explain._show(Explanation("db1", "data", False, (text,)), "db1", "no", is_good=False),
    "status": lambda text: drawn(lambda width: status_view.draw([with_issue(text)], width, brief=True)),
    "status --all": lambda text: drawn(lambda width: status_view.draw([with_issue(text)], width)),
    "overview -o wide": in_wide_overview,
    "status --watch": watched,
}
# These get mere words, from a controller or a job. So only backticks keep a command whole there.
OF_MERE_WORDS = {"progress", "history", "explain"}


@pytest.fixture(autouse=True)
def _no_selection() -> None:
    advised.remember(None, None)


def test_the_search_finds_each_kind_of_command() -> None:
    starts = {command.split()[0] for text in MESSAGES for command in commands_in(text)}
    assert starts >= {"`raftctl", "`journalctl", "SET", "ALTER", "STOP", "`semanage", "chmod"}


def test_word_wrap_knows_every_command() -> None:
    assert [command for text in MESSAGES for command in broken(text, "\n".join(advised.wrapped(text, 1)))] == []


@each_width
@pytest.mark.parametrize("view", VIEWS)
def test_no_view_breaks_a_command(view: str, width: int, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in {"COLUMNS": str(width), "LINES": "60", "TERM": "xterm"}.items():
        monkeypatch.setenv(name, value)
    found = []
    for text in MESSAGES[WIDTHS.index(width) :: len(WIDTHS)]:
        terminal = Terminal()
        monkeypatch.setattr(sys, "stdout", terminal)
        monkeypatch.setattr(sys, "stderr", terminal)
        VIEWS[view](text)
        found += [one for one in broken(text, terminal.getvalue()) if one[0] == "`" or view not in OF_MERE_WORDS]
    assert found == []


@each_width
def test_the_overview_keeps_to_one_line_and_never_ends_inside_a_command(width: int) -> None:
    found = []
    for text in MESSAGES[WIDTHS.index(width) :: len(WIDTHS)]:
        screen = render.console(written := io.StringIO())
        screen.width = width
        screen.print(status_view.draw([with_issue(text), HEALTHY], width))
        _, first, second, *_ = written.getvalue().splitlines()
        assert second.split()[:2] == ["orders", "ok"]
        shown = first.rstrip().removesuffix("…").partition("db2:")[2].strip()
        assert text.startswith(shown)
        found += [one[0] for one in COMMAND.finditer(text) if " " in one[0] and one.start() < len(shown) < one.end()]
    assert found == []


@each_width
def test_no_help_page_breaks_a_command(width: int) -> None:
    program = typer.main.get_command(app)

    def page(path: tuple[str, ...], columns: int) -> str:
        return help_page(program.context_class(program, info_name="raftctl", terminal_width=columns), path)

    found = []
    for path in [(), *every_command(program)]:
        narrow = page(path, width)
        found += [command for line in page(path, 10_000).splitlines() for command in broken(line, narrow)]
    assert found == []


def test_watch_on_a_real_terminal_erases_the_rows_that_it_has_filled(orders) -> None:
    width, command = 40, "`raftctl member rebuild a-member-with-a-very-long-name --from-primary`"
    orders.serve({name: replace(one, held_back=(f"run {command}",)) for name, one in healthy().items()})
    ours, theirs = pty.openpty()
    fcntl.ioctl(theirs, termios.TIOCSWINSZ, struct.pack("4H", 50, width, 0, 0))
    inherited = {name: value for name, value in os.environ.items() if name not in ("COLUMNS", "LINES")}
    program = [sys.executable, "-m", "raftctl", "--timeout", "30s", "status", "--watch", "--interval", "10ms"]
    environment = inherited | {"TERM": "xterm", "RAFTCTL_INVENTORY": str(orders.inventory)}
    with subprocess.Popen(program, stdin=theirs, stdout=theirs, env=environment) as process:
        shown = b""
        while shown.count(b"orders: ") < 2 and select.select([ours], [], [], 60)[0]:
            shown += os.read(ours, 1 << 16)
        process.kill()
    os.close(ours)
    os.close(theirs)
    first, erasing, _ = re.split(r"((?:\x1b\[1A\x1b\[2K)+)", shown.decode(errors="replace"), maxsplit=1)
    lines = ESCAPE.sub("", first).split("\r\n")[:-1]
    assert any(command in line for line in lines)
    assert erasing.count("\x1b[1A") == sum(max(1, -(-len(line) // width)) for line in lines)


def test_logs_cuts_a_long_line_before_a_command_and_says_how_much(capsys: pytest.CaptureFixture[str]) -> None:
    def shown(text: str, *, full: bool = False) -> str:
        logs._show([LogLine(dt.datetime.now(dt.UTC), "db1", "mysqld", text)], ["db1"], render.console(), full=full)
        return capsys.readouterr().out.rstrip("\n").split(maxsplit=3)[3]

    page, most = "0f" * 16384, SHOWN_LENGTH_MAX
    assert shown(page) == f"{page[:most]} [{len(page) - most} more characters; --full shows them]"
    assert shown(page, full=True) == page
    assert shown(page[: most + 1]) == page[: most + 1], "the note would be longer than the rest"
    assert len(shown("\0" * most)) < most + 50
    assert shown(f"{page[: most - 10]} `raftctl member rebuild db1` {page}").startswith(f"{page[: most - 10]}  [")
