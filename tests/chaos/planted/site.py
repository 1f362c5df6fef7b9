"""A sandbox of any checkout, as its DBA, its application and a viewer reach it."""

from __future__ import annotations

import contextlib
import dataclasses
import http.client
import json
import os
import ssl
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, Final

from raftctl.errors import MySQLError, UsageError
from raftctl.mysql.connection.client import Connection, connect
from raftctl.sandbox.cluster import open_sandbox
from tests.chaos.administrator.looking import RECEIVER_SETTING, receivers
from tests.chaos.planted.copies import Search, root_at, rows_of
from tests.chaos.planted.ledger import Ledger, Origin
from tests.chaos.planted.marks import Marks
from tests.support import backups, outside_source
from tests.support.sandboxes import mysqld_socket
from tests.support.stage import Stage, stage_as_it_runs

TABLE: Final = "app.planted"
COMMAND_SECONDS: Final = 900.0
ANSWER_SECONDS: Final = 10.0
WRITE_PAUSE_SECONDS: Final = 0.1
POLL_SECONDS: Final = 2.0
_HOOKS: Final = ("before_switchover", "after_demote", "after_promote", "fence", "on_event")
_POLLED: Final = ("/v1/member", "/v1/status", "/metrics")
_OTHER_ROUTES: Final = ("/v1/history", "/v1/variables", "/v1/explain", "/primary", "/replica", "/health", "/role")
_OF_A_VIEWER: Final = ("status --all", "history -n 0 -o wide", "check", "explain", "source list", "member list -o wide")
_OF_THE_DBA: Final = ("status --all --via direct", "status -o json --via ssh", "doctor")


class Stuck(Exception):
    """The cluster does not recover, or a command does not end."""


def soon(probe: Callable[[], object], seconds: float) -> bool:
    """Wait for something that need not happen. An error of MySQL counts as "not yet"."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        with contextlib.suppress(MySQLError):
            if probe():
                return True
        time.sleep(0.5)
    return False


@dataclasses.dataclass(frozen=True)
class Program:
    """The command line of `checkout`. All that it prints is searched."""

    checkout: Path
    home: Path
    marks: Marks

    def start(self, words: Sequence[str], *, as_viewer: bool = False) -> subprocess.Popen[str]:
        environment = {name: value for name, value in os.environ.items() if name != "COLUMNS"}
        environment["PYTHONPATH"] = str(self.checkout)
        if as_viewer:
            environment["RAFTCTL_CREDENTIALS"] = str(self.home / "viewer")
        else:
            environment["RAFTCTL_INVENTORY"] = str(self.home / "s" / "inventory.yaml")
        return subprocess.Popen(
            [sys.executable, "-P", "-m", "raftctl", *words],
            env=environment,
            cwd=self.home,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,  # for a share of the processors of its own
        )

    def run(self, *words: str, as_viewer: bool = False) -> tuple[int, str]:
        with self.start(words, as_viewer=as_viewer) as process:
            try:
                output = process.communicate(timeout=COMMAND_SECONDS)[0]
            except subprocess.TimeoutExpired:
                raise Stuck(f"`raftctl {' '.join(words)}` does not end") from None
            finally:
                process.kill()
        name = " ".join(word for word in words[:2] if word.isalpha())
        self.marks.search(f"{'a viewer' if as_viewer else 'the DBA'}'s `{name}`", output)
        return process.returncode, output


class Site:
    def __init__(self, program: Program, stage: Stage, ledger: Ledger) -> None:
        self.program, self.stage, self.ledger, self.marks = program, stage, ledger, program.marks
        self.layout, self.directory = stage.sandbox.layout, stage.sandbox.directory
        self.members = [one.name for one in self.layout.members if not one.witness]
        homes = [self.directory / name for name in self.layout.names]
        self.search = Search(homes, program.home / "repository", program.home / "password")
        self.messages: Callable[[], list[Any]] = list
        self.page = ""
        self._last_primary = self.members[0]
        viewer = program.home / "viewer"
        self._tls = ssl.create_default_context(cafile=viewer / "ca.crt")
        self._tls.check_hostname, self._tls.verify_flags = False, ssl.VERIFY_DEFAULT
        self._tls.load_cert_chain(viewer / "client.crt", viewer / "client.key")

    # --- MySQL ------------------------------------------------------------------------------------

    def root(self, member: str, timeout: float = 60.0) -> Connection:
        return root_at(mysqld_socket(self.stage.sandbox, member), timeout)

    def sql(self, member: str, *statements: str) -> Any:
        """Run them as root in one session, and return the first value of the last."""
        with self.root(member) as conn:
            rows = [conn.query(statement) for statement in statements][-1]
        return next(iter(rows[0].values())) if rows else None

    def tables(self, member: str) -> frozenset[str] | None:
        """Return the member's rows, or None if its mysqld does not answer."""
        with contextlib.suppress(MySQLError), self.root(member) as conn:
            return rows_of(conn)
        return None

    def insert(self, conn: Connection, table: str = TABLE, engine: str = "InnoDB") -> str:
        marker = self.ledger.new_marker()
        conn.execute(f"INSERT INTO {table} (marker) VALUES ('{marker}')")
        self.ledger.plant([marker], Origin.ACKNOWLEDGED, engine)
        return marker

    def open_session(self) -> tuple[str, Connection, str]:
        """Return the member that takes the application's write, the session, and that row. Raises MySQLError."""
        for member in sorted(self.members, key=lambda name: name != self._last_primary):
            with contextlib.suppress(MySQLError), contextlib.ExitStack() as failed:
                endpoint = self.stage.endpoint(member)
                conn = failed.enter_context(connect(endpoint, connect_timeout=3.0, timeout=ANSWER_SECONDS))
                marker, self._last_primary = self.insert(conn), member
                failed.pop_all()
                return member, conn, marker
        raise MySQLError("no member takes a write")

    def write(self) -> tuple[str, str]:
        """Write one row as the application. Return the primary and the row. Raises MySQLError."""
        member, conn, marker = self.open_session()
        conn.close()
        return member, marker

    # --- outlets ----------------------------------------------------------------------------------

    def get(self, member: str, route: str) -> bytes:
        """Ask as the viewer. Return b"" if the controller does not answer."""
        place = self.layout.member(member)
        link = http.client.HTTPSConnection(place.address, place.api_port, timeout=ANSWER_SECONDS, context=self._tls)
        with contextlib.suppress(OSError, http.client.HTTPException), contextlib.closing(link):
            link.request("GET", route)
            self.marks.search(f"GET {route}", body := link.getresponse().read())
            return body
        return b""

    def status(self) -> dict[str, Any]:
        """Return the status of a controller that has a quorum, or {}."""
        for member in self.layout.names:
            with contextlib.suppress(ValueError, KeyError):
                if (status := json.loads(self.get(member, "/v1/status")))["quorum"]["ok"]:
                    return dict(status)
        return {}

    def poll(self, stop: threading.Event) -> None:
        """Catch what is visible only for a moment."""
        while not stop.is_set():
            for member in self.layout.names:
                for route in _POLLED:
                    self.get(member, route)
                stop.wait(POLL_SECONDS)

    def look(self) -> None:
        """Search the outlets that need no command."""
        for member in self.layout.names:
            for route in (*_POLLED, *_OTHER_ROUTES):
                self.get(member, route)
            home = self.directory / member
            self.marks.search_files("the Raft log", home.glob("state/raft/**/*"))
            self.marks.search_files("a host's logs", home.glob("log/*"), allows_rows=True)
            if member not in self.members:
                self.marks.search_files("the witness's files", home.rglob("*"))
        self.marks.search("a notification", json.dumps(self.messages()))
        self.marks.search_files("a hook's environment or input", [self.program.home / "hooked"])
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with contextlib.suppress(OSError), direct.open(self.page, timeout=ANSWER_SECONDS) as answer:
            self.marks.search("the web page's data", answer.read())

    def look_closely(self) -> None:
        """Search all outlets. `logs` and `checksum` show rows on purpose, and only to the administrator."""
        self.look()
        for command in _OF_A_VIEWER:
            self.program.run(*command.split(), as_viewer=True)
        for command in _OF_THE_DBA:
            self.program.run(*command.split())
        self.look()


class Application:
    """Writes all the time to the member that lets it. `tables` has the engine of each further table to write."""

    def __init__(self, site: Site) -> None:
        self._site = site
        self.tables: dict[str, str] = {}
        self.resting = threading.Lock()  # whoever holds it knows that no write is under way

    def run(self, stop: threading.Event) -> None:
        while not stop.wait(5 * WRITE_PAUSE_SECONDS):
            with contextlib.suppress(MySQLError):
                with self.resting:
                    conn = self._site.open_session()[1]
                with conn:
                    while not stop.wait(WRITE_PAUSE_SECONDS):
                        with self.resting:
                            for table, engine in ({TABLE: "InnoDB"} | self.tables).items():
                                self._site.insert(conn, table, engine)


@contextlib.contextmanager
def in_background(work: Callable[[threading.Event], None]) -> Iterator[None]:
    stop = threading.Event()
    thread = threading.Thread(target=work, args=(stop,), daemon=True)
    thread.start()
    try:
        yield
        assert thread.is_alive(), f"{work} has failed"
    finally:
        stop.set()
        thread.join(COMMAND_SECONDS)


@contextlib.contextmanager
def a_site(checkout: Path, flags: Sequence[str]) -> Iterator[Site]:
    """Start a sandbox with these flags. Its other settings only name a repository, a webhook and hooks."""
    with tempfile.TemporaryDirectory(prefix="rc-", ignore_cleanup_errors=True) as name, contextlib.ExitStack() as stack:
        home = Path(name)
        program, hook = Program(checkout, home, Marks()), home / "hook"
        hook.write_text(f'#!/bin/sh\n{{ env; [ "$RAFTCTL_EVENT" != on_event ] || cat; }} >> {home}/hooked\n')
        hook.chmod(0o700)
        settings = [one for one in backups.sandbox_settings(home) if not one.startswith("backup.archive_interval")]
        settings += [RECEIVER_SETTING, *(f"hooks.{event}={hook}" for event in _HOOKS)]
        stack.callback(_remove, home / "s")
        for command in (
            ("sandbox", "up", str(home / "s"), "--network=netns", *flags, *(f"--set={one}" for one in settings)),
            ("access", "grant", "viewer", "--role=viewer", f"--out={home / 'viewer'}", "--yes"),
        ):
            code, output = program.run(*command, "--timeout=10m")
            assert code == 0, output
        site = Site(program, stage_as_it_runs(open_sandbox(home / "s")), Ledger())
        _add_passwords(site)
        hooks = stack.enter_context(receivers(site.stage))
        site.messages = lambda: [message for one in hooks for message in list(one.accepted)]
        web = stack.enter_context(program.start(["web"], as_viewer=True))
        stack.callback(web.kill)
        assert web.stdout
        site.page = next(line for line in web.stdout if line.startswith("http")).strip().replace("/?", "/data?")
        stack.enter_context(in_background(site.poll))
        yield site


def _remove(directory: Path) -> None:
    with contextlib.suppress(UsageError):  # it never came to be
        open_sandbox(directory).down(purge=True)


def _add_passwords(site: Site) -> None:
    site.marks.add_password("the repository's password", backups.PASSWORD.partition("'")[2])
    site.marks.add_password("the source's password", outside_source.PASSWORD.partition("'")[0])
    site.marks.add_password("the application's password", site.stage.login.password.reveal())
    site.marks.add_password("raftctl's password", site.stage.own_endpoint(site.members[0]).password.reveal())
