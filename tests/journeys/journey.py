"""A cluster with all that stands around it in production, and what must hold after each stage of its life."""

from __future__ import annotations

import contextlib
import dataclasses
import functools
import json
import shlex
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from raftctl.errors import MySQLError
from raftctl.mysql.application import count_copies
from raftctl.mysql.connection.client import Connection, Endpoint, connect
from raftctl.sandbox.writer import TABLE, Writer
from raftctl.status.model import MemberRow
from tests.support import vip
from tests.support.backups import sandbox_settings
from tests.support.paced_writer import PacedWriter
from tests.support.programs.haproxy import HAProxy, haproxy_command, start_haproxy
from tests.support.programs.hook_programs import a_program, lines_of
from tests.support.programs.web import Web, start_web
from tests.support.sandboxes import query
from tests.support.stage import CALM, Stage, can_have_namespaces, reopened, start_stage
from tests.support.waiting import wait_until

SECONDS = 180.0
COMMAND_SECONDS = 500.0
LIFE_SECONDS = 7200.0
HOOKS = ("before_switchover", "after_promote", "after_demote")


@dataclasses.dataclass
class Journey:
    """`writer` knows only HAProxy's port. `ran`: the command lines that have succeeded in this stage."""

    cluster: Stage
    engine: str
    has_vip: bool
    directory: Path
    proxy: HAProxy
    web: Web
    writer: Writer
    ran: list[str] = dataclasses.field(default_factory=list)

    @property
    def table(self) -> str:
        return f"{self.cluster.database}.{TABLE}"

    def run(self, line: str) -> Any:
        """Run a command that must succeed, and return its JSON."""
        done = self.cluster.raftctl("--timeout", "180s", "-o", "json", *shlex.split(line), timeout=COMMAND_SECONDS)
        print(f"$ raftctl {line}\n{done.stderr}{done.stdout}")  # pytest shows it if the stage fails
        assert done.returncode == 0, f"raftctl {line}: {done.stderr}"
        self.ran.append(line)
        self.cluster = reopened(self.cluster)  # it may have replaced the certificates
        return json.loads(done.stdout)

    def run_when_allowed(self, line: str) -> Any:
        """Only the plan is repeated: once that is accepted, the command must succeed."""
        self.wait_until(lambda: self.cluster.raftctl(*line.split(), "--dry-run").returncode == 0, f"{line} is allowed")
        return self.run(line)

    def wait_until(self, probe: Callable[[], Any], what: str) -> Any:
        """Wait for a true value. A server that does not answer has not given one yet."""

        def attempt() -> Any:
            try:
                return probe()
            except MySQLError as error:
                print(f"{what}: {error}")
                return None

        return wait_until(attempt, what=what, timeout=SECONDS, pause_max=1.0)

    def roles(self) -> list[str]:
        """Wait until the cluster is healthy. Return its primary, then the replicas."""
        status = self.cluster.wait(lambda s: s.health == "ok" and s.quorum.voters == 3, "health and 3 votes", SECONDS)
        return sorted(self.cluster.sandbox.layout.names, key=lambda name: name != status.primary)

    def row(self, member: str) -> MemberRow:
        return next(row for row in self.cluster.status().members if row.name == member)

    def sql(self, member: str, *statements: str) -> str:
        return query(self.cluster.sandbox, member, *statements)

    def hooks_of(self, member: str) -> list[str]:
        return lines_of(self.directory / f"hooks-{member}")

    def through_proxy(self, port: int) -> Connection:
        return _connect(_at_proxy(self.cluster, port))

    def member_of(self, session: Connection) -> str:
        """Close the session, and return the member that it led to."""
        with session:
            return Path(session.scalar("SELECT @@datadir")).relative_to(self.cluster.sandbox.directory).parts[0]

    def wait_for_readers(self, *members: str) -> None:
        def readers() -> set[str]:
            with contextlib.ExitStack() as stack:  # open at once, so that HAProxy spreads them
                sessions = [stack.enter_context(self.through_proxy(self.proxy.replicas_port)) for _ in range(4)]
                return set(map(self.member_of, sessions))

        self.wait_until(lambda: readers() == set(members), f"HAProxy sends reads to {members} only")

    def wait_for_page(self, primary: str, *, is_healthy: bool) -> None:
        wanted = primary, is_healthy
        self.web.wait_for_shown(lambda page: (page["topology"][0]["name"], page["health"] == "ok") == wanted)

    def wait_for_writes(self) -> None:
        assert self.writer.wait_for(10, SECONDS), (self.writer.errors[-3:], self.cluster.story())

    @contextlib.contextmanager
    def undisturbed(self) -> Iterator[None]:
        """Require that the primary stays, and that no write fails."""
        primary, errors = self.roles()[0], len(self.writer.errors)
        yield
        self.wait_for_writes()
        assert (self.roles()[0], self.writer.errors[errors:]) == (primary, [])

    def check_all_is_well(self) -> None:
        """Everything follows the one primary, and each member has every write that was ever acknowledged."""
        primary, *replicas = members = self.roles()
        self.wait_for_writes()
        for member in members:
            self._check_rows(member, primary)
        assert [self.sql(member, "SELECT @@super_read_only") for member in members] == ["0", "1", "1"]
        assert self.member_of(self.through_proxy(self.proxy.primary_port)) == primary
        self.wait_for_readers(*replicas)
        if self.has_vip:
            vip.wait_for_holders(self.cluster.sandbox, primary)
            self.wait_until(lambda: self.member_of(vip.session(self.cluster)) == primary, f"the VIP leads to {primary}")
        self.wait_until(lambda: list(filter(self._is_promoted, members)) == [primary], f"the hooks follow {primary}")
        self.wait_for_page(primary, is_healthy=True)

    def _is_promoted(self, member: str) -> bool:
        return [hook for hook in self.hooks_of(member) if hook.startswith("after_")][-1:] == ["after_promote"]

    def _check_rows(self, member: str, primary: str) -> None:
        cluster = self.cluster
        acknowledged, executed = set(self.writer.acknowledged), cluster.executed(primary)
        self.wait_until(
            lambda: executed <= cluster.executed(member) <= cluster.executed(primary),
            f"{member} has the transactions of {primary}, and no others",
        )
        with _connect(cluster.endpoint(member)) as conn:
            copies = count_copies(conn, self.table)
        lost, twice = len(acknowledged - copies.keys()), sum(count > 1 for count in copies.values())
        assert (lost, twice) == (0, 0), f"of {len(acknowledged)} rows, {member} lacks {lost} and has {twice} twice"


def stage(*commands: str) -> Callable[[Callable[..., None]], Callable[..., None]]:
    """Make a test a stage. It fails unless it runs these commands with success, and all is well afterwards."""

    def decorate(test: Callable[..., None]) -> Callable[..., None]:
        @functools.wraps(test)
        def checked(journey: Journey, **fixtures: object) -> None:
            journey.ran.clear()
            test(journey, **fixtures)
            done = [f"{line} " for line in journey.ran if "--dry-run" not in line]
            missing = [name for name in commands if not any(line.startswith(f"{name} ") for line in done)]
            assert not missing, f"the stage has not run {missing}"
            journey.check_all_is_well()

        checked.commands = commands
        return checked

    return decorate


@contextlib.contextmanager
def start_journey(engine: str, directory: Path) -> Iterator[Journey]:
    """With root, the hosts have network namespaces and a VIP."""
    haproxy_command()  # without one, start no cluster
    hook = a_program(directory, f"echo $RAFTCTL_EVENT >> {directory}/hooks-$RAFTCTL_MEMBER")
    hooks = (f"hooks.{event}={hook}" for event in HOOKS)
    # On a busy machine, a primary may look slow, and only the stages may move it.
    failover = ("failover.cooldown=1s", "failover.when_slow=warn")
    settings = (f"engine={engine}", *CALM, *failover, *hooks, *sandbox_settings(directory, interval="15s"))
    has_vip = can_have_namespaces()
    with (
        start_stage(namespaces=has_vip, vip=has_vip, settings=settings) as cluster,
        start_haproxy(cluster.sandbox.inventory) as proxy,
        start_web(cluster.sandbox.inventory, seconds=LIFE_SECONDS) as web,
    ):
        writer = PacedWriter(lambda: _at_proxy(cluster, proxy.primary_port), database=cluster.database, patience=60)
        writer.start(SECONDS)
        try:
            cluster.wait(lambda now: now.backup and now.backup.last_backup, "the first base backup", COMMAND_SECONDS)
            journey = Journey(cluster, engine, has_vip, directory, proxy, web, writer)
            journey.check_all_is_well()
            yield journey
        finally:
            writer.stop()


def _at_proxy(cluster: Stage, port: int) -> Endpoint:
    return dataclasses.replace(cluster.login, host="127.0.0.1", port=port)


def _connect(endpoint: Endpoint) -> Connection:
    return connect(endpoint, connect_timeout=30.0, timeout=60.0)
