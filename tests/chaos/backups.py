"""The backups of a run: faults of their jobs and of their repository, and the restores at the end."""

from __future__ import annotations

import contextlib
import datetime as dt
import json
import random
import shutil
import signal
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import msgspec

from raftctl.backup.storage.catalog import timestamp
from raftctl.errors import HostError, RaftctlError
from raftctl.hosts.held_process import HeldProcess
from raftctl.mysql.connection.client import Connection, Endpoint, connect
from raftctl.reports.backups import Duty
from raftctl.secret import Secret
from tests.chaos import checker, outcome
from tests.chaos.journal import Journal, read_operations
from tests.chaos.restore_points import Oracle, Point, check_windows
from tests.support.backups import sandbox_settings
from tests.support.faults import repository
from tests.support.stage import Stage

POINTS: Final = 5
SCHEDULE: Final = "2m"
PATIENCE_SECONDS: Final = 300.0  # for a base backup, and for a restore
_LINK: Final = "mounted"  # the cluster reaches the repository through it


def prepare(directory: Path) -> tuple[str, ...]:
    """Return the settings for a repository that stays in the run's directory, beside its password."""
    (directory / "backups").mkdir()
    (directory / _LINK).symlink_to("backups")
    return (*sandbox_settings(directory.absolute() / _LINK, is_quick=False), f"backup.schedule={SCHEDULE}")


class Faults:
    def __init__(self, stage: Stage, directory: Path) -> None:
        self._stage, self._directory = stage, directory
        self._lasting = contextlib.ExitStack()

    def kill_job(self, draw: float) -> str:
        """Kill a job, or one of its programs. Base backups come first, because they rarely run."""
        for duty in (Duty.BASE, Duty.ARCHIVE):
            for member in outcome.data_members(self._stage):
                if found := repository.job_processes(self._stage.sandbox.host(member), duty):
                    pid = list(found)[int(draw * len(found))]
                    with contextlib.suppress(ProcessLookupError):
                        HeldProcess(pid).send(signal.SIGKILL)
                        return f"{found[pid]} of the {duty} job on {member}"
        raise HostError("no job runs")

    def take_away(self) -> None:
        self._lasting.enter_context(repository.away(self._directory / _LINK))

    def hang(self) -> None:
        self._lasting.enter_context(repository.hanging(self._directory / _LINK / "repository"))

    def mend(self) -> None:
        self._lasting.close()


class Restores:
    """Waits for the first base backup. `wall_ahead`: the wall clock minus the monotonic clock."""

    def __init__(self, stage: Stage, journal: Journal, *, seed: int, wall_ahead: float) -> None:
        stage.wait(lambda status: status.backup and status.backup.last_backup, "a base backup", PATIENCE_SECONDS)
        self._stage, self._journal, self._wall_ahead = stage, journal, wall_ahead
        self._choose, self._since = random.Random(f"{seed} restores"), time.monotonic()
        self.done: Counter[str] = Counter()

    def check(self, *, has_recovered: bool) -> list[str]:
        """Call it when the clients have ended. Earlier points can be judged even if a member has stayed ill."""
        stage, directory = self._stage, self._journal.directory
        operations, final = read_operations(directory), outcome.contents(stage)
        (directory / "final.json").write_bytes(msgspec.json.encode(final))
        oracle, until = Oracle(operations, final), operations[-1].ended
        found = self._check_latest() if has_recovered else []
        for point in oracle.draw(self._choose, POINTS, since=self._since, until=until):
            found += self._check_point(oracle, point)
        listing = self._raftctl("backup", "list")
        (directory / "backups.json").write_text(json.dumps(listing, indent=1))
        windows = [(self._monotonic(one["from"]), self._monotonic(one["to"])) for one in listing["windows"]]
        gaps = check_windows(windows, since=self._since, until=until)
        self.done.update({"base backups": len(listing["backups"]), "windows": len(windows), "gaps": len(gaps)})
        return found + gaps

    def _check_latest(self) -> list[str]:
        """The backups recover by themselves, and then have every row of every table."""
        stage = self._stage
        if text := outcome.wait(lambda: outcome.ill(stage, with_backups=True), PATIENCE_SECONDS):
            return [f"the backups do not recover: {text}"]
        primary = stage.healthy_primary()
        try:
            with self._restored("--latest") as conn:
                restored = outcome.tables_of(conn)
        except RaftctlError as error:
            return [str(error)]
        return checker.check_tables({primary: outcome.tables(stage, primary), "the latest restore": restored}, primary)

    def _check_point(self, oracle: Oracle, point: Point) -> list[str]:
        moment = timestamp(point.first + self._wall_ahead)
        try:
            with self._restored(
                f"--before-gtid={point.before.gtid}" if point.before else f"--to-time={moment}"
            ) as conn:
                restored = outcome.contents_of(conn)
                restored.prepared.extend(int(row["data"]) for row in conn.query("XA RECOVER"))
        except RaftctlError as error:
            return [f"{point}: {error}"]
        self.done["to a GTID"] += bool(point.before)
        self.done["rows compared"] += len(restored.appended) + len(restored.ledger)
        self.done["writes undecided"] += oracle.undecided(point)
        return oracle.check(point, restored)

    @contextlib.contextmanager
    def _restored(self, target: str) -> Iterator[Connection]:
        into = self._stage.sandbox.directory.with_name("restored")
        try:
            made = self._raftctl("restore", target, "--into", str(into))
            self._journal.note("restored", target, f"from the base backup {made['backup']}: {made['gtid_set']}")
            self.done["restores"] += 1
            root = Endpoint(user="root", password=Secret(""), unix_socket=str(into / "mysqld.sock"))
            with connect(root, connect_timeout=10.0, timeout=60.0) as conn:
                conn.execute(f"USE `{self._stage.database}`")
                yield conn
        finally:
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                HeldProcess(int((into / "mysqld.pid").read_text())).kill(timeout=60.0)
            shutil.rmtree(into, ignore_errors=True)

    def _raftctl(self, *arguments: str) -> Any:
        done = self._stage.raftctl(*arguments, "-o", "json", timeout=PATIENCE_SECONDS)
        if done.returncode:
            raise RaftctlError(f"`raftctl {' '.join(arguments)}` has failed: {done.stderr[-1500:]}")
        return json.loads(done.stdout)

    def _monotonic(self, text: str) -> float:
        return dt.datetime.fromisoformat(text).timestamp() - self._wall_ahead
