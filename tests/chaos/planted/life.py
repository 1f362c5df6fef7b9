"""The life of one cluster: after each step, wait until it works, and look for every row and every mark."""

from __future__ import annotations

import contextlib
import dataclasses
import random
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterator
from typing import Final

from raftctl.errors import MySQLError
from tests.chaos.planted.ledger import BY_REBUILD, Finding, Origin, judge
from tests.chaos.planted.site import TABLE, Application, Site, Stuck, soon
from tests.support.sandboxes import mysqld_pid

PATIENCE_SECONDS: Final = 300.0  # without any change of the status; three times as long in all
ADVICE_SECONDS: Final = 30.0  # the DBA waits so long before the advised rebuild of a member that he has written to
ENGINES: Final = ("MyISAM", "CSV", "ARCHIVE")
_LOOKS: Final = 3  # a row is missing only if so many searches in a row miss it
_FOCUS: Final = 0.75  # so many steps concern the member that got the last rows of its own


@dataclasses.dataclass
class Life:
    """What a step works with. `draws`: the step's own random numbers.

    `tampered`: members that the DBA has written to, so that raftctl may leave their rebuild to him."""

    site: Site
    application: Application
    say: Callable[[str], None]
    draws: random.Random = dataclasses.field(default_factory=random.Random)
    primary: str = ""
    focus: str = ""
    tampered: set[str] = dataclasses.field(default_factory=set)
    has_purged: bool = False  # since the last base backup that a step has made
    effects: Counter[str] = dataclasses.field(default_factory=Counter)
    places: dict[str, str] = dataclasses.field(default_factory=dict)  # where each row was found last
    _reported: set[tuple[str, str]] = dataclasses.field(default_factory=set)

    @property
    def is_group(self) -> bool:
        return self.site.layout.engine == "group"

    @property
    def replicas(self) -> list[str]:
        return [name for name in self.site.members if name != self.primary]

    def a_replica(self) -> str:
        is_focused, drawn = self.draws.random() < _FOCUS, self.draws.choice(self.replicas)
        return self.focus if is_focused and self.focus in self.replicas else drawn

    def new_name(self, prefix: str) -> str:
        return f"{prefix}_{self.site.ledger.step}_{self.draws.randrange(1000)}"

    def command(self, *words: str, tries: int = 1) -> bool:
        """Run raftctl as the DBA, and return whether it has succeeded. It may refuse."""
        for tries_left in reversed(range(tries)):
            code, output = self.site.program.run(*words)
            errors = " ".join(output[output.rfind("error:") :].split())[:600] if code else ""
            self.say(f"raftctl {' '.join(words)}: exit {code} {errors}")
            if code == 0 or not tries_left:
                break
            time.sleep(5)
        name = " ".join(word for word in words[:2] if word.isalpha())
        self.effects[f"{name}{' refused' if code else ''}"] += 1
        return code == 0

    def host(self, verb: str, member: str, part: str = "host") -> None:
        self.command("sandbox", verb, str(self.site.directory), member, part, tries=3)

    def accept(self, member: str, origins: Collection[Origin]) -> None:
        """Call it before a command whose confirmation gives up these rows in the member's tables."""
        held = self.site.tables(member)
        self.site.ledger.accept(member, self.site.ledger.rows.copy() if held is None else held, origins)

    def rebuild(self, member: str) -> None:
        self.accept(member, BY_REBUILD)
        self.command("member", "rebuild", member, "--yes", tries=2)

    @contextlib.contextmanager
    def writing_other_engines(self, *, replaced: str = "") -> Iterator[None]:
        """Let the application write to new tables outside InnoDB. `replaced`: a member that may get a copy.

        MySQL itself damages such a table if it is killed while the table is open. So the block closes them at its end,
        and drops them if a mysqld has ended meanwhile, as by fencing on an overloaded machine."""
        site, tables = self.site, {f"app.{self.new_name(engine.lower())}": engine for engine in ENGINES}
        pids = {name: mysqld_pid(site.stage.sandbox, name) for name in site.members if name != replaced}
        before = site.ledger.of(Origin.ACKNOWLEDGED)
        for table, engine in tables.items():
            site.sql(self.primary, f"CREATE TABLE {table} (marker VARCHAR(32) NOT NULL) ENGINE={engine}")
        self.application.tables = tables
        try:
            yield
            self.settle()
        finally:
            with self.application.resting:
                self.application.tables = {}
            self._run_on_primary(f"FLUSH TABLES {', '.join(tables)}")
            if any(mysqld_pid(site.stage.sandbox, name) != pid for name, pid in pids.items()):
                self.say("a mysqld has ended while these tables were open")
                written = site.ledger.of(Origin.ACKNOWLEDGED).items()
                site.ledger.forget(marker for marker, row in written if row.engine in ENGINES and marker not in before)
                self.tampered.update(site.members)
                self._run_on_primary(f"DROP TABLE IF EXISTS {', '.join(tables)}")

    def _run_on_primary(self, statement: str) -> None:
        if not soon(lambda: [self.site.sql(self.site.write()[0], statement)], PATIENCE_SECONDS):
            raise Stuck("no member takes a write")

    # --- after a step -----------------------------------------------------------------------------

    def settle(self) -> None:
        """Wait until a primary takes a write, each member has applied it, and raftctl is idle. Raises Stuck."""
        began = changed = advised = time.monotonic()
        seen: set[str] = set()
        while obstacle := self._obstacle():
            now = time.monotonic()
            if obstacle not in seen:
                seen.add(obstacle)
                changed = now
                if now - began > ADVICE_SECONDS:
                    self.say(f"waiting: {obstacle}")
            if now - changed > PATIENCE_SECONDS or now - began > 3 * PATIENCE_SECONDS:
                raise Stuck(obstacle)
            if now - max(changed, advised) > ADVICE_SECONDS:
                self._follow_advice()
                advised = time.monotonic()
            time.sleep(1)

    def _obstacle(self) -> str:
        site, status = self.site, self.site.status()
        problems = sorted({f"{issue['member']}: {issue['code']}" for issue in status.get("issues", ())})
        try:
            self.primary, marker = site.write()
        except MySQLError:
            return f"no member takes a write; {problems}"
        if (status.get("phase"), status.get("primary")) != ("steady", self.primary):
            return f"{self.primary} takes writes in the phase {status.get('phase')}; {problems}"
        waiting = [row["name"] for row in status["members"] if row["name"] in site.members and _is_waiting(row)]
        has_it = f"SELECT 1 FROM {TABLE} WHERE marker = '{marker}'"
        behind = waiting or [name for name in site.members if not soon(lambda n=name: site.sql(n, has_it), 5)]
        return f"{', '.join(behind)} does not replicate; {problems}" if behind else ""

    def _follow_advice(self) -> None:
        advice = " ".join(self.site.program.run("status", "--all")[1].split())
        for member in sorted(self.tampered):
            if f"member rebuild {member}" in advice and self.applier_fails(member):
                self.effects["advised rebuild"] += 1
                self.rebuild(member)
                return

    def applier_fails(self, member: str) -> bool:
        errors = "SELECT MAX(last_error_number) FROM performance_schema.replication_applier_status_by_worker"
        with contextlib.suppress(MySQLError):
            return bool(self.site.sql(member, errors))
        return False

    def census(self, *, is_stuck: bool = False) -> list[Finding]:
        """Look for every row. Each is reported only once for each promise."""
        site, suspects = self.site, self.site.ledger.rows.copy()
        for _ in range(1 if is_stuck else _LOOKS):
            if not is_stuck:
                self.settle()
            tables = {name: rows for name in site.members if (rows := site.tables(name)) is not None}
            site.ledger.close_acceptances(tables)
            suspects = {marker: site.ledger.rows[marker] for marker in suspects if marker in site.ledger.rows}
            found = dict.fromkeys(frozenset().union(*tables.values()).intersection(suspects), "a member's table")
            served = [site.stage.data_directory(name) for name in tables]
            found |= site.search.find(suspects.keys() - found.keys(), served=served)
            self.places |= found
            broken = judge(suspects, found, {} if is_stuck else tables, self.primary)
            news = [(one, {(one.promise, marker) for marker in rows} - self._reported) for one, rows in broken]
            suspects = {marker: suspects[marker] for _, pairs in news for _, marker in pairs}
            if not suspects:
                break
        self._reported.update(*(pairs for _, pairs in news))
        site.ledger.forget(suspects.keys() - found.keys())
        return [one for one, pairs in news if pairs]


def _is_waiting(row: dict) -> bool:
    return row["via"] != "api" or not row["mysql"] or bool(row["mysql"]["wait"])
