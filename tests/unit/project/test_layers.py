"""Each package imports only those that this file allows."""

from __future__ import annotations

import ast
import functools
import graphlib
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

PACKAGE = Path(__file__).resolve().parents[3] / "raftctl"

# Every package (or module at the top) and the ones that it may import. Everybody may import those in EVERYBODY.
_FILES = {"durable_file", "untrusted_files", "socket_owner"}
_DECISIONS = {"cluster", "planner", "status"}
_REACH = {"mysql", "hosts", "inventory", "client", "member_files"}
MAY_IMPORT = {
    "consensus": set(),
    "raftnode": {"consensus", "tls", "durable_file", "listener"},
    "cluster": set(),
    "planner": {"cluster"},
    "status": _DECISIONS,
    "notifications": {"cluster", "status"},
    "mysql": {"cluster", *_FILES},
    "hosts": {"inventory", "durable_file", "cluster", "socket_owner"},
    "inventory": {"cluster"},
    "haproxy": {"inventory", "cluster"},
    "monitoring": {"inventory", "cluster", "status"},
    **{leaf: set() for leaf in ("tls", "listener", "timed_waits", *_FILES)},
    "member_files": {"cluster", "consensus", "raftnode", "inventory", "durable_file"},
    "client": {*_DECISIONS, *_REACH, "tls"},
    "publish": {"cluster", "inventory", "client"},
    "web": {*_DECISIONS, "client", "inventory"},
    "controller": {*_DECISIONS, *_REACH, "monitoring", "notifications", "raftnode", "consensus"}
    | {"backup", "publish", "tls", "listener", "timed_waits", "untrusted_files", "durable_file"},
    "backup": {"cluster", "planner", "mysql", "hosts", "member_files", "untrusted_files"},
    "runner": {"client", "hosts", "inventory"},
    "bootstrap": {*_DECISIONS, *_REACH, "backup", "publish", "runner", "controller", "tls", "socket_owner"},
    "operations": {*_DECISIONS, *_REACH, "backup", "runner", "bootstrap", "checksum", "controller", "tls"},
    "checksum": {"client", "cluster", "inventory", "mysql", "status"},
    "migrations": {*_REACH, "runner", "bootstrap", "cluster", "status", "consensus", "raftnode"},
    "sandbox": {*_DECISIONS, *_REACH, "migrations", "bootstrap"},
}
EVERYBODY = {"errors", "formats", "secret", "backoff", "waiting"}
# The migrations stand above bootstrap. This one module of theirs stands below all readers of a member's files.
OLD_FILES = PACKAGE / "migrations" / "files.py"
MAY_IMPORT["old_files"] = set()

# Libraries that only these may import: one door to each outside world.
DOORS = {
    "pymysql": {"mysql"},
    "rich": {"cli"},
    "typer": {"cli"},
    "paramiko": {"hosts"},
    "docker": {"sandbox"},
    "aiohttp": {"controller"},
    "apprise": {"controller"},
    "dns": {"publish"},
    "prometheus_client": {"controller"},
    "cryptography": {"bootstrap", "hosts"},
}

# The pure packages: no I/O, clock, randomness or logging.
PURE = ("consensus", "cluster", "planner", "status", "notifications")
# Their use of a module that does I/O elsewhere, and why it does none there.
EXEMPT = {"cluster/codec.py": {"threading"}}  # a lock around msgspec's first look at a type
IMPURE_MODULES = {"asyncio", "logging", "os", "pathlib", "secrets", "socket", "subprocess", "threading", "time"}


def modules() -> list[Path]:
    return sorted(PACKAGE.rglob("*.py"))


def room(path: Path) -> str:
    """`raftctl/mysql/connection/client.py` is in the room `mysql`, `raftctl/tls.py` in `tls`."""
    return "old_files" if path == OLD_FILES else path.relative_to(PACKAGE).parts[0].removesuffix(".py")


@functools.cache
def nodes(path: Path) -> tuple[ast.AST, ...]:
    return tuple(ast.walk(ast.parse(path.read_text())))


def imports(path: Path) -> Iterator[str]:
    for node in nodes(path):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            assert node.level == 0, f"{path}: a relative import would escape these rules"
            yield str(node.module)
            yield from (f"{node.module}.{alias.name}" for alias in node.names)  # the name may be a module


@pytest.mark.parametrize("path", modules(), ids=lambda p: str(p.relative_to(PACKAGE)))
def test_imports_point_one_way(path: Path) -> None:
    here = room(path)
    if here not in MAY_IMPORT:
        return  # cli, __main__: the top may import everything; the leaves import nothing of ours
    ours = {name for name in imports(path) if name.startswith("raftctl.")}
    rooms = {name.split(".")[1] for name in ours if not f"{name}.".startswith("raftctl.migrations.files.")}
    known = {p.name.removesuffix(".py") for p in PACKAGE.iterdir()}
    if path == PACKAGE / "hosts/programs/kill_mysqld.py":
        here = "bootstrap"  # which sends it to a host, with the modules that it imports
    assert (rooms & known) - MAY_IMPORT[here] - EVERYBODY - {here} == set()


@pytest.mark.parametrize("path", modules(), ids=lambda p: str(p.relative_to(PACKAGE)))
def test_libraries_have_one_door(path: Path) -> None:
    used = {name.split(".")[0] for name in imports(path)}
    assert {library for library in used & DOORS.keys() if room(path) not in DOORS[library]} == set()


@pytest.mark.parametrize("path", [p for p in modules() if room(p) in PURE], ids=lambda p: str(p.relative_to(PACKAGE)))
def test_pure_packages_do_no_io(path: Path) -> None:
    exempt = EXEMPT.get(str(path.relative_to(PACKAGE)), set())
    assert {name.split(".")[0] for name in imports(path)} & IMPURE_MODULES - exempt == set()
    assert "raftctl.waiting" not in imports(path)
    tree = ast.parse(path.read_text())
    global_random = [
        node
        for node in ast.walk(tree)
        if isinstance(node, ast.Attribute)
        and isinstance(node.value, ast.Name)
        and node.value.id == "random"
        and node.attr != "Random"
    ]
    assert global_random == [], "randomness is passed in"
    opened = [n for n in ast.walk(tree) if isinstance(n, ast.Call) and getattr(n.func, "id", "") in {"open", "print"}]
    assert opened == []


def test_guarded_rooms_exist() -> None:
    """A renamed package must not escape the rules."""
    rooms = {room(path) for path in modules()}
    assert set(MAY_IMPORT) <= rooms
    assert rooms - set(MAY_IMPORT) - EVERYBODY <= {"cli", "__main__", "__init__"}


def module_name(path: Path) -> str:
    return ".".join(path.relative_to(PACKAGE.parent).with_suffix("").parts).removesuffix(".__init__")


def test_no_modules_import_each_other_in_a_circle() -> None:
    """Imports inside functions and under TYPE_CHECKING count, too."""
    graph = {module_name(path): set(imports(path)) - {module_name(path)} for path in modules()}
    assert "raftctl.mysql.fencing" in graph["raftctl.controller.fencing"], "`from package import module` counts"
    try:
        graphlib.TopologicalSorter(graph).prepare()
    except graphlib.CycleError as error:
        pytest.fail(" imports ".join(reversed(error.args[1])))


def uses_of(attributes: set[str]) -> Iterator[tuple[Path, ast.Attribute]]:
    for path in modules():
        for node in nodes(path):
            if isinstance(node, ast.Attribute) and node.attr in attributes:
                yield path, node


def test_all_sql_is_in_the_mysql_package() -> None:
    """These are the only methods of a connection that send a statement."""
    senders = {
        path
        for path, node in uses_of({"execute", "query", "scalar"})
        if ast.unparse(node) != "request.query"  # of an HTTP request
    }
    assert PACKAGE / "mysql/fencing.py" in senders
    assert {path for path in senders if room(path) not in {"mysql", "migrations"}} == set()


HISTORY_QUESTIONS = PACKAGE / "cluster/history_questions.py"


def test_one_module_answers_the_questions_to_the_history() -> None:
    """No decision reads the entries itself. The others here write them, or pass them on to people."""
    readers = {
        str(path.relative_to(PACKAGE))
        for path, node in uses_of({"history"})
        if room(path) in _DECISIONS or ast.unparse(node.value).endswith("state")
    }
    assert readers == {
        "cluster/history_questions.py",
        "cluster/apply.py",
        "controller/api/metrics.py",
        "controller/api/routes.py",
        "controller/notifications/notifier.py",
    }


def test_no_planner_gets_an_entry_of_the_history() -> None:
    """An answer is a value of its own, so the meaning of an entry's fields stays in one place."""
    entry = "raftctl.cluster.state.HistoryEntry"
    assert [path for path in modules() if room(path) == "planner" and entry in imports(path)] == []
    functions = [node for node in nodes(HISTORY_QUESTIONS) if isinstance(node, ast.FunctionDef)]
    answers = {one.name: ast.unparse(one.returns) for one in functions if not one.name.startswith("_")}
    assert answers["accepts_failover"] == "bool"
    assert [name for name, answer in answers.items() if "HistoryEntry" in answer] == []


def test_only_the_verified_kill_kills_mysqld() -> None:
    """Every use of a signal outside `MysqldKiller` is listed here. The sandbox injects faults, so it is exempt."""
    found = set()
    for path in modules():
        if room(path) == "sandbox" or path == PACKAGE / "hosts/held_process.py":
            continue
        for node in nodes(path):
            if not isinstance(node, ast.Call) or ast.unparse(node.func).startswith("MysqldKiller("):
                continue
            # `partial(services.kill, unit)` counts, too
            parts = [ast.unparse(part) for part in (node.func, *node.args)]
            sends = any(re.search(r"\b(kill|killpg|terminate|send_signal|pidfd_send_signal)$", part) for part in parts)
            names = {"Unit.MYSQLD", "signal.SIGKILL"} & set(parts)
            is_harmless = "signal.SIGTERM" in parts  # pre-stop, after it has proven that no commit waits
            if sends and not is_harmless and (names or re.search(r"services|\bos\.|process", " ".join(parts))):
                found.add((str(path.relative_to(PACKAGE)), *parts[:2]))
    assert found == {
        ("hosts/hook_process.py", "os.killpg", "process.pid"),  # a hook that hangs
        ("hosts/hook_process.py", "os.kill", "pid"),  # a hook whose member is no longer the primary
        ("controller/kept_files.py", "process.kill"),  # a copy that would fill the disk
        ("backup/programs.py", "os.killpg", "self.process.pid"),  # restic, tar, or the mysqld on a copy
        ("hosts/programs/run_as_job.py", "os.killpg", "child.pid"),  # a restic that keeps retrying
        ("hosts/local.py", "os.killpg", "process.pid"),  # a command that hangs
        ("hosts/programs/pipe_dump.py", "client.process.kill"),  # its own mysqldump and mysql
        ("hosts/services.py", "self._services.kill", "self._unit"),  # controller and watchdog restart each other
        ("operations/restore_hosts.py", "services_of(self.host).kill", "Unit.CONTROLLER"),
        ("operations/force_members.py", "services.kill", "Unit.CONTROLLER"),
    }
