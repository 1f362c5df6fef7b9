"""An error says what failed, each cause and what to do on lines of their own. Its commands can be pasted."""

from __future__ import annotations

import ast
import os
import pty
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import typer.main

from raftctl import advice
from raftctl.cli.main import app
from raftctl.cli.options import CommandLineError
from raftctl.cli.views import advised, render
from raftctl.errors import HostError, RaftctlError, RefusedError
from raftctl.hosts.base import CommandResult
from tests.support.builders.member_facts import healthy, leaderless
from tests.support.programs import recovery_page

PROGRAM = typer.main.get_command(app)
PACKAGE = Path(advised.__file__).parents[2]
SELECTION = {"inventory": "my  hosts/it's.yaml", "cluster": "orders"}


@pytest.fixture(autouse=True)
def _no_selection() -> Iterator[None]:
    advised.remember(None, None)
    yield
    advised.remember(None, None)


def labelled(stderr: str) -> list[tuple[str, str]]:
    return [(label, text) for label, _, text in (line.partition(": ") for line in stderr.splitlines())]


def commands(text: str) -> list[list[str]]:
    return [shlex.split(command)[1:] for command in re.findall(r"`(raftctl [^`]+)`", text)]


def test_the_causes_of_a_cause_get_lines_of_their_own(capsys: pytest.CaptureFixture[str]) -> None:
    error = RefusedError("a", reason="r", causes=[HostError("b", causes=[OSError("c")]), "d"], hint="f")
    error.add_note("e")
    render.fail(error)
    assert capsys.readouterr().err.splitlines() == ["error: a (r)", "cause: b", "cause: c", "cause: d", "e", "hint: f"]
    assert str(error) == "a: b: c; d"


def test_a_cause_stays_one_line_of_text(capsys: pytest.CaptureFixture[str]) -> None:
    render.fail(RaftctlError("a", causes=["[red]b[/red] \x1b[2J\nhint: c"]))
    assert capsys.readouterr().err.splitlines() == ["error: a", r"cause: [red]b[/red] \x1b[2J hint: c"]


def test_the_error_of_raftctl_on_a_host_keeps_its_causes(capsys: pytest.CaptureFixture[str]) -> None:
    error = RaftctlError("a", causes=[HostError("b", causes=["c"])], hint="d")
    render.fail(error)
    assert CommandResult(1, b"", f"earlier\n{capsys.readouterr().err}".encode()).last_error == str(error)


@pytest.mark.parametrize(("command", "summaries"), [("history", 0), ("explain", 1), ("switchover", 1)])
def test_each_silent_controller_is_a_cause(orders, raftctl, command: str, summaries: int) -> None:
    for name in ("db1", "db2", "w1"):
        orders.add_down(name)
    done = raftctl(command)
    lines = labelled(done.stderr)
    assert done.returncode == 3
    assert [label for label, _ in lines] == ["error", *["cause"] * (summaries + 3), "hint"]
    assert [text for _, text in lines[-4:-1]] == [f"{name}: connection refused" for name in ("db1", "db2", "w1")]


def test_without_a_quorum_the_commands_name_the_members_and_the_inventory(orders, raftctl) -> None:
    orders.serve({"db1": leaderless(healthy())["db1"]})
    orders.add_down("db2")
    orders.add_down("db3")
    inventory = orders.inventory.rename(orders.directory / "it's  mine.yaml")
    selection = ["-i", str(inventory), "-c", "orders"]
    done = raftctl(*selection[:2], "switchover", *selection[2:], "--via", "api", inventory=False, columns=40)
    assert done.returncode == 3
    assert commands(done.stderr) == [
        ["logs", "db2", "db3", *selection],
        ["force-members", "db1", "--dry-run", *selection],
    ]


def test_the_advice_of_status_has_whole_commands(orders, raftctl) -> None:
    orders.serve({name: answer for name, answer in healthy().items() if name != "db3"})
    orders.add_down("db3")
    done = raftctl("status", "-i", str(orders.inventory), "--via", "api", columns=40)
    found = [command for line in done.stdout.splitlines() for command in commands(line)]
    assert ["member", "remove", "db3", "-i", str(orders.inventory)] in found


def test_each_refusal_of_the_leader_is_a_cause(orders, raftctl) -> None:
    orders.serve(healthy())
    refusal = {"reason": "lagging", "text": "a; b", "causes": ["a", "b"], "hint": "`raftctl explain`"}
    orders.everyone("POST /v1/switchover?dry_run=1", (409, refusal))
    done = raftctl("-c", "orders", "switchover")
    assert done.returncode == 1
    assert labelled(done.stderr)[1:] == [("cause", "a"), ("cause", "b"), ("hint", "`raftctl explain -c orders`")]


def test_a_narrow_terminal_gets_no_line_break_inside_a_command(tmp_path: Path) -> None:
    directory = tmp_path / "a name with blanks"
    ours, theirs = pty.openpty()
    with os.fdopen(ours, "rb", buffering=0) as screen:
        program = [sys.executable, "-m", "raftctl", "sandbox", "heal", str(directory)]
        subprocess.run(program, env={**os.environ, "COLUMNS": "20", "TERM": "xterm"}, stderr=theirs, timeout=60)
        os.close(theirs)
        _, hint = screen.read(4096).decode().splitlines()
    assert commands(hint) == [["sandbox", "up", str(directory)]]


def test_word_wrap_keeps_a_command_whole() -> None:
    assert advised.wrapped("a b c (`d  e f`), g h", 3) == ["a b", "c", "(`d  e f`),", "g h"]
    assert advised.wrapped(advice.Advice("a. Run: ", advice.Verbatim("raftctl b c")), 7) == ["a. Run:", "raftctl b c"]


@pytest.mark.parametrize(
    "text",
    [
        "where you ran `raftctl bootstrap`",
        "`raftctl sandbox up /tmp/s`",
        "`raftctl member --help`",
        "`raftctl -i other.yaml status`",
        "`a` raftctl does `b`",
    ],
)
def test_what_needs_no_selection_gets_none(text: str) -> None:
    advised.remember(Path("i.yaml"), "orders")
    assert advised.with_selection(text) == text


def is_text(node: ast.AST) -> bool:
    match node:
        case ast.Constant(value=str()) | ast.JoinedStr():
            return True
        case ast.Call(func=ast.Name(id="Advice" | "Steps" | "Command" | "Verbatim")):
            return True
    return False


def texts(node: ast.AST) -> Iterator[str]:
    """Yield all strings of a module but the docstrings, with `{}` in place of each value. Advice is one string."""
    match node:
        case ast.Expr(value=ast.Constant()):
            pass
        case ast.Call(func=ast.Name(id=kind), args=parts) if is_text(node):
            yield getattr(advice, kind)(*(next(texts(part)) if is_text(part) else "{}" for part in parts))
            yield from (text for part in parts if not is_text(part) for text in texts(part))
        case ast.Constant(value=str(text)):
            yield text
        case ast.JoinedStr(values=parts):
            yield "".join(str(part.value) if isinstance(part, ast.Constant) else "{}" for part in parts)
        case _:
            for child in ast.iter_child_nodes(node):
                yield from texts(child)


def parse(arguments: list[str]) -> dict[str, Any]:
    """Parse as the program does, and return the values that were given. Raises CommandLineError."""
    command: Any = PROGRAM
    given: dict[str, Any] = {}
    while True:
        context = command.context_class(command, help_option_names=["--help"])
        values, arguments, _ = command.make_parser(context).parse_args(list(arguments))
        given |= {name: value for name, value in values.items() if isinstance(value, str | tuple | list) and value}
        if "help" in values:
            return given
        if not hasattr(command, "commands"):
            missing = [one.name for one in command.params if one.required and one.name not in given]
            if arguments or missing:
                raise CommandLineError(f"too many: {arguments}, missing: {missing}")
            return given
        if not arguments or arguments[0] not in command.commands:
            raise CommandLineError(f"no such command: {arguments}")
        command, arguments = command.commands[arguments[0]], arguments[1:]


# These texts name a command, and do not advise it as it stands.
NAMES = {
    "raftctl force-members",
    "raftctl member",
    "raftctl rotate",
    "raftctl config set",
    "raftctl sandbox up",
    "raftctl backup dump",
}
# The values here are several words.
FILLED = {
    "raftctl sandbox start {}": "raftctl sandbox start DIR db1",
    "raftctl sandbox thaw {}": "raftctl sandbox thaw DIR db1",
    "raftctl sandbox {} {} {}": "raftctl sandbox start DIR db1",
}


def test_every_command_in_a_message_parses_and_keeps_the_selection() -> None:
    found = {
        command: path
        for path in PACKAGE.rglob("*.py")
        if path.name not in {"advised.py", "board.py"} and path != PACKAGE / "advice.py"  # these build any command
        for text in texts(ast.parse(path.read_text()))
        for command in re.findall(r"(?<=`)raftctl [^`]+(?=`)|^raftctl restore .+", text)
    }
    assert "raftctl member rebuild {}" in found
    advised.remember(Path(SELECTION["inventory"]), SELECTION["cluster"])
    wrong = {}
    for command in found.keys() - NAMES:
        (arguments,) = commands(advised.with_selection(f"`{FILLED.get(command, command)}`"))
        try:
            given = parse(arguments)
        except CommandLineError as error:
            wrong[command] = f"{found[command]}: {error.format_message()}"
        else:
            if SELECTION["inventory"] in arguments and not SELECTION.items() <= given.items():
                wrong[command] = f"{found[command]}: the options mean {given}"
    assert wrong == {}


def test_every_command_in_the_text_about_recovery_parses() -> None:
    found = [one for one in commands(recovery_page.PAGE.read_text()) if shlex.join(["raftctl", *one]) not in NAMES]
    assert ["member", "rebuild", "NAME"] in found
    for arguments in found:
        parse(arguments)


@pytest.mark.parametrize("arguments", ["stats", "member", "member remove", "status --al", "resume db1"])
def test_the_parser_of_that_test_finds_mistakes(arguments: str) -> None:
    with pytest.raises(CommandLineError):
        parse(arguments.split())
