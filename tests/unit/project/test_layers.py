"""Each package imports only those that this file allows."""

from __future__ import annotations

import ast
import functools
import graphlib
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.releases import RELEASES

PACKAGE = Path(__file__).resolve().parents[3] / "raftctl"

# Every package (or module at the top) and the ones that it may import. Everybody may import those in EVERYBODY.
_FILES = {"durable_file", "untrusted_files", "socket_owner"}
_FACTS = {"cluster", "reports"}
_DECISIONS = {*_FACTS, "planner", "status"}
_REACH = {"mysql", "hosts", "inventory", "client", "member_files"}
MAY_IMPORT = {
    "consensus": set(),
    "raftnode": {"consensus", "tls", "durable_file", "listener"},
    "cluster": set(),
    "reports": {"cluster"},
    "planner": _FACTS,
    "status": _DECISIONS,
    "notifications": {*_FACTS, "status"},
    "mysql": {*_FACTS, *_FILES},
    "hosts": {"inventory", "durable_file", "cluster", "socket_owner"},
    "inventory": _FACTS,
    "haproxy": {"inventory", "cluster"},
    "monitoring": {"inventory", "cluster", "status"},
    **{leaf: set() for leaf in ("tls", "listener", "timed_waits", *_FILES)},
    "member_files": {*_FACTS, "consensus", "raftnode", "inventory", "durable_file"},
    "client": {*_DECISIONS, *_REACH, "tls"},
    "publish": {*_FACTS, "inventory", "client"},
    "web": {*_DECISIONS, "client", "inventory"},
    "controller": {*_DECISIONS, *_REACH, "monitoring", "notifications", "raftnode", "consensus"}
    | {"backup", "checksum", "publish", "tls", "listener", "timed_waits", "untrusted_files", "durable_file"},
    "backup": {*_FACTS, "planner", "mysql", "hosts", "member_files", "untrusted_files"},
    "runner": {"client", "hosts", "inventory"},
    "bootstrap": {*_DECISIONS, *_REACH, "backup", "publish", "runner", "controller", "tls", "socket_owner"},
    "operations": {*_DECISIONS, *_REACH, "backup", "runner", "bootstrap", "checksum", "controller", "tls"},
    "checksum": {*_FACTS, "planner", "client", "inventory", "mysql", "status"},
    "migrations": {*_REACH, "runner", "bootstrap", "cluster", "status", "consensus", "raftnode"},
    "sandbox": {*_DECISIONS, *_REACH, "migrations", "bootstrap"},
}
_TEXT = {"text_files", "host_port", "durations", "sizes", "escaping", "advice"}
EVERYBODY = {"errors", "formats", "secret", "backoff", "waiting", "presence", *_TEXT}
# The migrations stand above bootstrap. These parts of theirs stand below the readers of stored data, which ask them.
# Each has the rooms that it imports, and those that import it.
EDGES = {
    "migrations.files": (set(), {"backup", "bootstrap", "controller", "member_files"}),
    "migrations.log": ({"cluster", "reports"}, {"bootstrap", "client", "controller", "member_files"}),
    "migrations.source_files": ({"cluster", "member_files", "migrations.log"}, {"controller"}),
}
for edge, (imported, importers) in EDGES.items():
    MAY_IMPORT[edge] = imported
    MAY_IMPORT |= {importer: MAY_IMPORT[importer] | {edge} for importer in (*importers, "migrations")}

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
    "webencodings": {"text_files"},
    "prometheus_client": {"controller"},
    "cryptography": {"backup", "bootstrap", "controller", "hosts"},
}

# The pure packages: no I/O, clock, randomness or logging.
PURE = ("consensus", "cluster", "reports", "planner", "status", "notifications", "migrations.log")
# Their use of a module that does I/O elsewhere, and why it does none there.
EXEMPT = {"cluster/codec.py": {"threading"}}  # a lock around msgspec's first look at a type
IMPURE_MODULES = {"asyncio", "logging", "os", "pathlib", "secrets", "socket", "subprocess", "threading", "time"}


def modules() -> list[Path]:
    return sorted(PACKAGE.rglob("*.py"))


def module_name(path: Path) -> str:
    return ".".join(path.relative_to(PACKAGE.parent).with_suffix("").parts).removesuffix(".__init__")


def room_of(name: str) -> str:
    """`raftctl.mysql.connection.client` is in the room `mysql`, `raftctl.tls` in `tls`."""
    parts = [*name.split("."), "__init__"]
    return edge if (edge := ".".join(parts[1:3])) in EDGES else parts[1]


def room(path: Path) -> str:
    return room_of(module_name(path))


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
    rooms = {room_of(name) for name in imports(path) if name.startswith("raftctl.") and name != "raftctl.migrations"}
    known = {p.name.removesuffix(".py") for p in PACKAGE.iterdir()} | EDGES.keys()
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


def test_no_decision_reads_the_history() -> None:
    """These modules write its entries, or pass them on to people."""
    readers = {
        str(path.relative_to(PACKAGE))
        for path, node in uses_of({"history"})
        if room(path) in _DECISIONS or (ast.unparse(node.value).endswith("state") and room(path) != "migrations.log")
    }
    assert readers == {
        "cluster/history.py",
        "controller/api/metrics.py",
        "controller/api/routes.py",
        "controller/notifications/notifier.py",
    }
    entry = "raftctl.cluster.state.HistoryEntry"
    assert [path for path in modules() if room(path) == "planner" and entry in imports(path)] == []


def test_only_the_migrations_name_an_earlier_release() -> None:
    numbers = "|".join(re.escape(path.name) for path in RELEASES.iterdir())
    named = {path for path in modules() if re.search(rf"(?<![\d.])({numbers})(?!\.?\d)", path.read_text())}
    assert PACKAGE / "migrations/full_restart.py" in named
    assert {path for path in named if not room(path).startswith("migrations")} <= {PACKAGE / "__init__.py"}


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
        ("controller/flusher/link.py", "self._services.kill", "Unit.FLUSHER"),
        ("controller/watchers/replication/flusher.py", "self._context.services.kill", "Unit.FLUSHER"),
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
