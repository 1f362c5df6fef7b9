"""The program in a bundle, on this machine."""

from __future__ import annotations

import ast
import contextlib
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from packages.tools import ROOT, files_in, run, write
from raftctl import __version__
from raftctl.sandbox.base import Target
from raftctl.sandbox.layout import Shape
from tests.bench.sandboxes import planned
from tests.support.faults.wrong_clock import Clocks
from tests.support.packages import built_bundle, emulated_bundle, need
from tests.support.programs.receivers import a_webhook
from tests.support.sandboxes import CALM_SETTINGS
from tests.support.waiting import wait_until

EXISTING = """
import contextlib, pkgutil, sys
for name in sys.argv[1:]:
    with contextlib.suppress(ImportError, AttributeError):
        pkgutil.resolve_name(name)
        print(name)
"""
PIDFDS = """
import os, signal, subprocess, raftctl.hosts.held_process
child = subprocess.Popen(["sleep", "60"])
handle = os.pidfd_open(child.pid)
signal.pidfd_send_signal(handle, signal.SIGKILL)
print(child.wait(), os.get_inheritable(handle))
try:
    signal.pidfd_send_signal(handle, signal.SIGKILL)
except ProcessLookupError:
    print("gone")
"""
WAITS_OVER_A_STEP = """
import contextlib, os, queue, sys, threading, time
from concurrent.futures import Future
from raftctl.__main__ import main

sys.argv[1:] = ["--version"]
with contextlib.suppress(SystemExit):
    main()

def wait(call):
    began = time.monotonic()
    with contextlib.suppress(TimeoutError, queue.Empty):
        call(timeout=3)
    os.write(1, b"whole\\n" if time.monotonic() - began > 2.9 else b"short\\n")

def set_clock_right():
    with open(os.environ["WRONG_CLOCK"], "r+b") as clock:
        clock.write(bytes(8))

for call in (queue.SimpleQueue().get, Future().result):
    threading.Thread(target=wait, args=(call,)).start()
threading.Timer(1, set_clock_right).start()
wait(threading.Event().wait)
"""
# zsh completes only on a terminal, so `_arguments` prints what it would offer.
COMPLETE = {
    "bash": ". $SHARE/bash-completion/completions/raftctl; COMP_WORDS=(raftctl swi) COMP_CWORD=1;"
    " _raftctl_completion raftctl; echo $COMPREPLY",
    "zsh": "fpath+=$SHARE/zsh/site-functions; autoload compinit; compinit -u -D; _arguments() { echo $@ };"
    " words=(raftctl swi) CURRENT=2; $_comps[raftctl]",
    "fish": "set fish_complete_path $SHARE/fish/vendor_completions.d; complete --do-complete 'raftctl swi'",
}


@pytest.fixture(params=[built_bundle, emulated_bundle], ids=["native", "arm64"])
def python(request) -> Path:
    return request.param() / "python/bin/python3"


@pytest.fixture
def foreign(tmp_path: Path) -> dict[str, str]:
    """Variables that would break another Python. So would `tmp_path` as its current directory."""
    for name in ("raftctl", "json", "sitecustomize", "usercustomize", "encodings"):
        write(tmp_path / f"{name}.py", "import os; os._exit(9)")
    places = dict.fromkeys(("PYTHONPATH", "PYTHONHOME", "PYTHONUSERBASE", "PYTHONPYCACHEPREFIX"), str(tmp_path))
    return places | {"PYTHONOPTIMIZE": "2", "PYTHONMALLOC": "none", "PYTHONEXECUTABLE": f"{tmp_path}/python"}


def test_a_copy_runs_anywhere_and_compiles_nothing(tmp_path: Path, foreign) -> None:
    copy = shutil.copytree(built_bundle(), tmp_path / "Ann's tools: $ü", copy_function=shutil.copy)
    (tmp_path / "link").symlink_to(copy / "raftctl")
    for source in copy.rglob("*.py"):
        source.write_text("this does not compile")
    before = files_in(copy)
    with contextlib.chdir(tmp_path):
        assert run("./link", "--version", variables=foreign | {"PATH": "/nowhere"}) == f"raftctl {__version__}\n"
    assert files_in(copy) == before


def test_ansible_gets_the_users_variables_and_no_others(tmp_path: Path, foreign) -> None:
    write(tmp_path / "ansible-inventory", "#!/bin/sh\nenv > seen\nexit 1\n", mode=0o755)
    write(tmp_path / "hosts.toml", "[orders.hosts.db1]\n")
    given = foreign | {"PATH": f"{tmp_path}:/usr/bin:/bin", "LC_ALL": "C"}
    subprocess.run([built_bundle() / "raftctl", "inventory", "-i", "hosts.toml"], cwd=tmp_path, env=given, timeout=60)
    del given["PYTHONEXECUTABLE"]
    seen = dict(line.split("=", 1) for line in (tmp_path / "seen").read_text().splitlines())
    assert {name: value for name, value in seen.items() if not re.match("ANSIBLE_|PWD|SHLVL|_$", name)} == given


def test_its_python_has_all_of_the_standard_library_that_raftctl_names(python: Path) -> None:
    names = set()
    for path in (ROOT / "raftctl").rglob("*.py"):
        text = path.read_text()
        for node in ast.walk(ast.parse(text)):
            match node:
                case ast.Attribute(ast.Name(module), name) if f'hasattr({module}, "{name}")' not in text:
                    names.add(f"{module}:{name}")
                case ast.ImportFrom(module, aliases):
                    names |= {f"{module}:{alias.name}" for alias in aliases}
    asked = sorted(name for name in names if re.split("[.:]", name)[0] in sys.stdlib_module_names)
    here = set(run(sys.executable, "-c", EXISTING, *asked).split())
    assert "os:getpid" in here
    assert here - set(run(python, "-c", EXISTING, *asked).split()) == set()


def test_it_has_pidfds(python: Path) -> None:
    assert run(python, "-c", PIDFDS).split() == ["-9", "False", "gone"]


def test_openssl_reads_its_configuration_where_only_root_writes(python: Path) -> None:
    directories = {
        found.decode()
        for path in python.parents[2].rglob("*.so*")
        for found in re.findall(rb'(?:OPENSSL|MODULES|ENGINES)DIR: "(/[^"]*)"', path.read_bytes())
    }
    assert {"/".join(path.split("/")[:3]) for path in directories} == {"/usr/lib", "/opt/pyca"}


def test_the_man_page_has_every_command_and_option() -> None:
    need("man")
    command = ["man", "--warnings", "--local-file", built_bundle() / "share/man/man1/raftctl.1"]
    done = subprocess.run(command, env=os.environ | {"MANWIDTH": "200"}, capture_output=True, text=True, timeout=60)
    assert (done.returncode, done.stderr) == (0, "")
    page = (ROOT / "docs/reference/commands.md").read_text()
    names = re.findall(r"(?m)(?<=## )raftctl.*|(?:(?<=^  )|(?<= \[))--[a-z-]+", page)
    assert "raftctl member add" in names
    assert [name for name in names if name not in done.stdout] == []


@pytest.mark.parametrize("shell", COMPLETE)
def test_the_shell_completes_a_command(shell: str, tmp_path: Path) -> None:
    need(shell)
    root = built_bundle()
    variables = {"SHARE": f"{root}/share", "PATH": f"{root}:{os.environ['PATH']}", "HOME": str(tmp_path)}
    offered = run(shell, "-c", COMPLETE[shell], variables=variables)
    assert ("switchover" in offered, "bootstrap" in offered) == (True, False)


@pytest.mark.mysql
@pytest.mark.usefixtures("distribution")
def test_a_sandbox_backs_up_fails_over_notifies_and_runs_a_hook(tmp_path: Path, foreign) -> None:
    """Each of these starts `sys.executable`."""

    def raftctl(*arguments: str | Path) -> str:
        with contextlib.chdir(tmp_path):
            return run(built_bundle() / "raftctl", *arguments, variables=foreign | {"RAFTCTL_INVENTORY": inventory})

    events = tmp_path / "events"
    write(events, "")
    write(tmp_path / "hook", f"#!/bin/sh\ncat >> {events}\n", mode=0o700)
    write(tmp_path / "password", "a password for one test", mode=0o600)
    settings = CALM_SETTINGS | {"hooks.on_event": f"{tmp_path}/hook"}
    settings |= {"backup.repository": f"{tmp_path}/backups", "backup.password_file": f"{tmp_path}/password"}
    with a_webhook() as chat, planned(Shape(settings=settings | {"notify.urls": chat.url})) as sandbox:
        inventory = str(sandbox.directory / "inventory.yaml")
        raftctl("sandbox", "up", sandbox.directory)
        raftctl("backup", "create")
        status = json.loads(raftctl("status", "-o", "json", "--timeout", "60s"))
        sandbox.kill(status["primary"], Target.MYSQLD, restart=False)
        wait_until(lambda: "failover" in events.read_text() and chat.accepted, what="a failover is told", timeout=120)


def test_a_step_back_of_the_clock_lengthens_no_wait(tmp_path):
    clocks, command = Clocks(tmp_path), [built_bundle() / "python/bin/python3", "-I", "-B", "-c", WAITS_OVER_A_STEP]
    environment = os.environ | clocks.environment("host", "")
    with clocks.ahead("host", 3600):
        said = subprocess.check_output(command, env=environment, text=True, timeout=60)
    assert said.splitlines().count("whole") == 3
