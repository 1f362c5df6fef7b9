"""Move a database from an outside source with the commands that a DBA types, and follow their advice."""

from __future__ import annotations

import dataclasses
import re
import shlex
import subprocess
from pathlib import Path

from raftctl.sandbox.distribution import find_or_fetch
from tests.support.outside_source import OutsideSource, load_zones
from tests.support.sandboxes import mysqld_socket
from tests.support.sources import sql
from tests.support.stage import Stage

ZONE_TABLES = ("time_zone", "time_zone_name", "time_zone_transition", "time_zone_transition_type")


@dataclasses.dataclass
class Move:
    """`zones`: what the advised mysql_tzinfo_to_sql loads here, instead of all zones."""

    stage: Stage
    source: OutsideSource
    zones: tuple[str, ...] = ()
    changed: set[str] = dataclasses.field(default_factory=set)

    def run(self, command: str, *, code: int | None = 0):
        done = self.stage.raftctl(*shlex.split(command), timeout=400)
        print(f"$ {command}\n{done.stderr}{done.stdout}")
        assert code in (None, done.returncode), done.stderr
        return done

    def add(self, options: str = "--copy shop", *, code: int | None = 0):
        return self.run(f"source add old --defaults-file {self.source.defaults_file} --yes {options}", code=code)

    def cut_over(self, options: str = "", *, code: int = 0):
        self.source.sql("SET GLOBAL read_only = ON")
        return self.run(f"source cutover old --yes {options}", code=code)

    @property
    def primary(self) -> str:
        return self.stage.wait(lambda now: now.primary, "a primary").primary

    def here(self, *statements: str) -> str:
        return sql(self.stage, self.primary, *statements)

    def logged_zones(self) -> set[str]:
        """Return the time zones that the events in the primary's last binary log name."""
        file = Path(self.here("SELECT @@log_bin_basename")).with_name(self.here("SHOW BINARY LOGS").split()[-3])
        *loader, mysql = find_or_fetch().client_argv
        text = subprocess.check_output([*loader, f"{mysql}binlog", "--no-defaults", str(file)], timeout=120)
        return {zone.decode() for zone in re.findall(rb"@@session.time_zone='(.*?)'", text)}

    def follow(self, said: str) -> list[str]:
        """Run the commands that load zones, set a variable or restart, as printed. Return them."""
        advised = list(dict.fromkeys(re.findall(r"`((?:mysql_tzinfo_to_sql|raftctl [^`]*?config set)\s[^`]+)`", said)))
        self.zones = tuple({*self.zones, *re.findall(r"mysqld\.time_zone=(\w+/[\w/-]+)", said)})
        for command in sorted(advised):
            if command.startswith("raftctl"):
                if "restart --pending" in self.run(f"config set {command.partition(' config set ')[2]} --yes").stdout:
                    self.run("restart --pending --yes")
                self.changed.add(re.findall(r"mysqld\.\w+", command)[0])
            else:
                self.here(*(f"TRUNCATE mysql.{table}" for table in ZONE_TABLES))
                load_zones(mysqld_socket(self.stage.sandbox, self.primary), *self.zones)
                self.stage.wait_equal(self.primary)
        if re.search(r"(Run|then) `raftctl (-i \S+ )?restart( -i \S+)?`", said):
            self.run("restart --yes")
            advised.append("restart")
        return advised

    def clean_up(self, *databases: str) -> None:
        """A running mysqld remembers each zone that it has used. So every test needs zones of its own."""
        self.stage.raftctl("source", "remove", "old", "--yes")
        if self.changed:
            self.run(f"config set {' '.join(f'{name}=unset' for name in self.changed)} --yes")
        self.here(
            "SET foreign_key_checks = OFF",
            *(f"DROP DATABASE IF EXISTS {name}" for name in databases),
            *(f"TRUNCATE mysql.{table}" for table in ZONE_TABLES),
        )
        self.stage.wait_equal(self.primary)
