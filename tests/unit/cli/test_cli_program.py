"""The program as a whole: help, usage errors, imports and the format of errors."""

from __future__ import annotations

import json
import os
import pty
import re
import shlex
import subprocess
import sys
import textwrap
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import typer
from typer.testing import CliRunner

import raftctl as package
from raftctl.cli.main import _app_for, app
from raftctl.client.selection import CREDENTIALS_VARIABLE
from raftctl.inventory.load import parse_inventory

READING = {
    "source list",
    "status",
    "web",
    "check",
    "checksum",
    "history",
    "logs",
    "notify test",
    "explain",
    "doctor",
    "playbooks",
    "access list",
    "backup list",
    "backup find",
    "backup dump",
    "config show",
    "config diff",
    "member list",
    "member rehearse",
    "generate haproxy",
    "generate prometheus",
    "generate alerts",
    "generate grafana",
    "inventory",
    "help",
    "version",
}
HARMLESS = {"pause", "resume"}  # they do not ask
HEAVY = ["aiohttp", "asyncio", "cryptography", "docker", "paramiko", "prometheus_client"]


def every_command(group: Any, *path: str) -> Iterator[tuple[str, ...]]:
    for name, command in group.commands.items():
        yield *path, name
        if hasattr(command, "commands"):
            yield from every_command(command, *path, name)


@pytest.mark.parametrize("path", [(), *every_command(typer.main.get_command(app))], ids=" ".join)
def test_every_command_has_help_and_the_usual_options(path):
    text = CliRunner().invoke(app, [*path, "--help"], prog_name="raftctl").stdout
    assert text.startswith(" ".join(["Usage: raftctl", *path]))
    assert ". [default: " not in text.replace("...", ""), "defaults stand within the sentence, on every page"
    if path[:1] != ("controller",):
        assert_example_is_valid(text)
    if "\nCommands" in text:
        assert "...\n" not in text.partition("\nCommands")[2], "a description must fit on its line"
    elif path[0] != "controller":
        wanted = ["--inventory", "--cluster", "--output", "--timeout", "--via", "--verbose"]
        if path[0] != "sandbox" and " ".join(path) not in READING:
            wanted += (
                ["--dry-run"] if path[0] in HARMLESS or path[-1] in ("drain", "undrain") else ["--dry-run", "--yes"]
            )
        assert [option for option in wanted if option not in text] == []
        assert text.index("Common options:") < text.index("--inventory")


def assert_example_is_valid(text: str) -> None:
    (example,) = [line.strip() for line in text.splitlines() if "Example: " in line]
    command, arguments = typer.main.get_command(app), shlex.split(example.removeprefix("Example: raftctl "))
    context = command.make_context("raftctl", arguments)
    while hasattr(command, "commands"):
        name, *arguments = arguments
        command = command.commands[name]
        context = command.make_context(name, arguments, parent=context)


def test_alone_without_a_cluster_it_says_how_to_begin(tmp_path):
    done = subprocess.run(
        [sys.executable, "-m", "raftctl"],
        env={**os.environ, "HOME": str(tmp_path), "RAFTCTL_INVENTORY": ""},
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
    )
    for command in ("sandbox demo", "doctor", "bootstrap"):
        assert f"raftctl {command} " in done.stdout
    (text,) = re.findall(r"\n  (all:\n.*?)\n\n", done.stdout, re.DOTALL)
    assert list(parse_inventory(textwrap.dedent("  " + text).encode()).clusters) == ["orders"]


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        ("raftctl switchover --to ", {"db1", "db2", "w1"}),
        ("raftctl explain d", {"db1", "db2"}),
        ("raftctl -c o", {"orders"}),
        ("raftctl sta", {"status"}),
    ],
)
def test_the_shell_completes_names(orders, words, expected):
    for name in ("db1", "db2", "w1"):
        orders.add_down(name)
    environment = {
        **os.environ,
        "RAFTCTL_INVENTORY": str(orders.inventory),
        "_RAFTCTL_COMPLETE": "complete_bash",
        "COMP_WORDS": words,
        "COMP_CWORD": str(len(words.split(" ")) - 1),
    }
    done = subprocess.run(
        [sys.executable, "-m", "raftctl"], env=environment, capture_output=True, text=True, timeout=60
    )
    assert set(done.stdout.split()) == expected


@pytest.mark.parametrize("word", ["--version", "version"])
def test_version(raftctl, word):
    done = raftctl(word, inventory=False)
    assert (done.returncode, done.stdout) == (0, f"raftctl {package.__version__}\n")


def test_help_and_version_need_no_valid_credential(raftctl, monkeypatch):
    monkeypatch.setenv(CREDENTIALS_VARIABLE, "/nowhere")
    assert json.loads(raftctl("version", "-o", "json", inventory=False).stdout) == {"version": package.__version__}
    for words in (["help"], ["help", "check"], ["member", "help"]):
        done = raftctl(*words, inventory=False)
        assert (done.returncode, done.stdout.startswith("Usage: raftctl"), done.stderr) == (0, True, "")


@pytest.mark.parametrize("path", [(), ("check",), ("help",), ("member",), ("member", "add")], ids=" ".join)
def test_the_command_help_shows_the_same_page_as_the_option(path):
    def page(*words: str) -> tuple[int, str]:
        done = CliRunner().invoke(app, words, prog_name="raftctl")
        return done.exit_code, done.stdout

    assert page("help", *path) == page(*path, "--help")
    if len(path) == 2:
        assert page(path[0], "help", path[1]) == page(*path, "--help")


@pytest.mark.parametrize(
    "arguments",
    [
        ["stauts"],
        ["help", "stauts"],
        ["help", "status", "more"],
        ["member", "help", "ad"],
        ["status", "--no-such-option"],
        ["status", "-o", "xml"],
        ["status", "--timeout", "soon"],
        ["status", "--timeout", "0s"],
        ["status", "--via", "pigeon"],
        ["switchover", "--to"],
        ["sandbox", "up"],
        ["controller", "run"],
        ["-c", "invoices", "status"],
        ["-i", "/nowhere/inventory.yaml", "status"],
    ],
)
def test_bad_usage_exits_2(orders, raftctl, arguments):
    for name in ("db1", "db2", "w1"):
        orders.add_down(name)
    done = raftctl(*arguments)
    assert done.returncode == 2
    assert done.stdout == ""
    first, second = done.stderr.splitlines()
    assert first.startswith("error: ")
    assert second.startswith("hint: ")


def test_errors_are_two_lines_and_no_traceback(raftctl):
    done = raftctl("status", inventory=False)
    assert done.returncode == 2
    first, second = done.stderr.splitlines()
    assert first.startswith("error: ")
    assert second.startswith("hint: ")


def test_verbose_shows_the_traceback(raftctl):
    assert "Traceback" in raftctl("status", "-v", inventory=False).stderr


def test_missing_certificates_say_what_to_do(orders, raftctl):
    for name in ("db1", "db2", "w1"):
        orders.add_down(name)
    (orders.directory / ".raftctl" / "orders" / "ca.crt").unlink()
    done = raftctl("history")
    assert done.returncode == 2
    assert "bootstrap" in done.stderr
    done = raftctl("check")
    assert done.returncode == 3
    assert done.stdout.startswith("RAFTCTL UNKNOWN - no certificates of the cluster")


def test_a_key_that_others_can_read_is_not_used(orders, raftctl):
    orders.add_down("db1")
    key = orders.directory / ".raftctl" / "orders" / "client.key"
    key.chmod(0o640)
    done = raftctl("status")
    assert done.returncode == 2
    assert done.stderr.splitlines() == [
        f"error: {key}: other users can read this key and control the cluster",
        f"hint: chmod 600 {key}",
    ]


@pytest.mark.parametrize("name", ["ca.crt", "client.crt", "client.key"])
def test_damaged_certificates_say_what_to_do(orders, raftctl, name):
    orders.add_down("db1")
    (orders.directory / ".raftctl" / "orders" / name).write_text("garbage")
    done = raftctl("status")
    assert done.returncode == 2
    assert name in done.stderr
    assert "None" not in done.stderr
    assert "hint: copy the directory again" in done.stderr


def test_reader_that_goes_away_is_no_error(orders, raftctl):
    done = subprocess.run(
        ["/bin/sh", "-c", f"{sys.executable} -m raftctl --help | head -n 1"], capture_output=True, text=True, timeout=60
    )
    assert done.stderr == ""


def test_a_full_disk_under_the_output_is_said_plainly(orders, raftctl):
    environment = {**os.environ, "RAFTCTL_INVENTORY": str(orders.inventory)}
    orders.add_down("db1")
    with Path("/dev/full").open("w") as full:
        done = subprocess.run(
            [sys.executable, "-m", "raftctl", "status", "-o", "json", "--timeout", "5s"],
            env=environment,
            stdout=full,
            stderr=subprocess.PIPE,
            text=True,
            timeout=60,
        )
    assert done.returncode == 1
    assert done.stderr.splitlines() == [
        "error: cannot write the output: No space left on device",
        "hint: free some disk space, then run the command again",
    ]


@pytest.mark.parametrize("colours", [True, False])
def test_no_color_holds_for_errors_too(colours, tmp_path):
    environment = {**os.environ, "TERM": "xterm-256color"}
    environment.pop("NO_COLOR", None)
    if not colours:
        environment["NO_COLOR"] = "1"
    ours, theirs = pty.openpty()
    with os.fdopen(ours, "rb", buffering=0) as screen:
        subprocess.run(
            [sys.executable, "-m", "raftctl", "-i", f"{tmp_path}/nowhere", "status"],
            env=environment,
            stderr=theirs,
            timeout=60,
        )
        os.close(theirs)
        shown = screen.read(4096)
    assert b"error: " in shown
    assert (b"\x1b[" in shown) is colours


def imported(code: str) -> set[str]:
    listing = "import sys; print(' '.join(name for name in sys.modules if '.' not in name))"
    done = subprocess.run(
        [sys.executable, "-c", f"{code}\n{listing}"], capture_output=True, text=True, timeout=60, check=True
    )
    return set(done.stdout.split())


@pytest.mark.parametrize(
    ("line", "built"), [("check lag", {"check"}), ("-c check member list", {"check", "member"}), ("--help check", None)]
)
def test_check_builds_only_the_commands_that_are_named(line, built):
    commands = typer.main.get_command(_app_for(line.split())).commands
    assert set(commands) == (built or set(typer.main.get_command(app).commands))


def test_program_starts_light():
    loaded = imported("import raftctl.cli.main")
    assert loaded.isdisjoint([*HEAVY, "rich", "msgspec", "yaml", "pymysql", "ssl"])


@pytest.mark.parametrize(
    ("name", "module"), [("run", "main"), ("watchdog", "watchdog.start"), ("pre-start", "mysqld_unit.pre_start")]
)
def test_what_systemd_starts_does_not_load_the_command_line(name, module):
    """Start fast: mysqld's start waits for the pre-start check, and the cluster for a restarting controller."""
    code = f"""
import sys
import raftctl.controller.{module}
from raftctl.__main__ import main
from raftctl.controller.programs import PROGRAMS
PROGRAMS["{name}"] = print
sys.argv = ["raftctl", "controller", "{name}", "--config", "FILE"]
main()"""
    loaded = imported(code)
    assert "FILE" in loaded
    assert loaded.isdisjoint(["typer", "rich"])


def test_status_stays_light():
    modules = "raftctl.client.cluster, raftctl.cli.views.render, raftctl.cli.views.status"
    assert imported(f"import {modules}").isdisjoint([*HEAVY, "pymysql"])


def test_the_groups_of_the_help_have_each_command_once():
    listed = CliRunner().invoke(app, ["--help"]).stdout.partition("\nCommands")[2].partition("\nOptions")[0]
    shown = [name for name, command in typer.main.get_command(app).commands.items() if not command.hidden]
    assert sorted(line.split()[0] for line in listed.splitlines() if line.startswith("  ")) == sorted(shown)
