"""A mysqld and a repository, without a cluster. The test plays the controller, and runs each job itself."""

from __future__ import annotations

import contextlib
import dataclasses
import json
import os
import signal
import tempfile
import time
from pathlib import Path
from types import SimpleNamespace

from raftctl.backup.restoring import restore
from raftctl.backup.restoring.restore_point import Plan, Target, plan_restore
from raftctl.backup.saving import base
from raftctl.backup.saving.archiver import Archiver
from raftctl.backup.site import Site
from raftctl.cluster.gtid import GTIDSet
from raftctl.member_files.backup import BackupSettings
from raftctl.mysql.connection.client import Endpoint, connect
from raftctl.reports.backups import Lineage, Order, Summary, Verified
from raftctl.sandbox.restic import find_or_fetch_restic
from raftctl.secret import Secret
from tests.support.mysql_members import MySQLMember, executed
from tests.support.programs.restic import create_repository

PASSWORD = "the repository's $password"
KNOWS_ALL = Verified(serial=1 << 30)  # no archiver runs, so no job may wait for one


def settings_in(directory: Path) -> BackupSettings:
    return BackupSettings(
        cluster="orders",
        repository=Secret(str(directory / "repository")),
        password=Secret(PASSWORD),
        work_dir=str(directory / "work"),
        restic=find_or_fetch_restic(),
    )


def sandbox_settings(directory: Path, *, interval: str = "5s", is_quick: bool = True) -> tuple[str, ...]:
    """Return what `start_stage` needs for backups in `directory`. Unless `is_quick`, raftctl creates the repository."""
    if is_quick:
        create_repository(directory / "repository", PASSWORD)
    password = directory / "password"
    password.touch(0o600)
    password.write_text(f"{PASSWORD}\n")
    return (
        f"backup.repository={directory / 'repository'}",
        f"backup.password_file={password}",
        f"backup.archive_interval={interval}",
    )


@contextlib.contextmanager
def repository_away(stage):
    """Hide only its `config`: a restic that is running would make a moved directory again."""
    place = Path(stage.cluster.inventory.backup.repository.reveal(), "config")
    place.rename(place.with_name("away"))
    try:
        yield
    finally:
        place.with_name("away").rename(place)


def as_root(stage, member):
    endpoint = dataclasses.replace(stage.own_endpoint(member), user="root", password=Secret(""))
    return connect(endpoint, connect_timeout=30.0, timeout=30.0)


def write(stage, *statements) -> GTIDSet:
    primary = stage.status().primary
    before = stage.executed(primary)
    with as_root(stage, primary) as conn:
        for statement in statements:
            conn.execute(statement)
    return stage.executed(primary) - before


def answer(stage, *arguments):
    """Run a command that must succeed, and return its JSON."""
    done = stage.raftctl(*arguments, "-o", "json", timeout=600)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def wait_idle(stage):
    def is_idle(now):
        row = now.backup
        return row and row.last_backup and not (row.backing_up or row.maintaining or now.issues)

    return stage.wait(is_idle, "a base backup exists, and no other is due", timeout=400)


def restored_into(stage, sql, *target):
    """Restore beside the cluster, and return the values that `sql` selects there."""
    with tempfile.TemporaryDirectory(dir=stage.sandbox.directory.parent, ignore_cleanup_errors=True) as into:
        socket = answer(stage, "restore", *target, "--into", into)["socket"]
        try:
            with connect(
                Endpoint(user="root", password=Secret(""), unix_socket=socket), connect_timeout=30, timeout=30
            ) as conn:
                return {value for row in conn.query(sql) for value in row.values()}
        finally:
            os.kill(int(Path(into, "mysqld.pid").read_text()), signal.SIGKILL)


def packs(repository: Path) -> set[Path]:
    return {path for path in repository.glob("data/*/*") if len(path.name) == 64}


def flip_bits(among: set[Path]) -> None:
    """Damage the large ones of these packs in many places, but not their tables of contents."""
    large = [pack for pack in among if pack.stat().st_size > 200_000]
    assert large
    for pack in large:
        data = bytearray(pack.read_bytes())
        for at in range(100, len(data) - 50_000, 20_000):
            data[at] ^= 1
        pack.chmod(0o600)
        pack.write_bytes(data)


def silent(*_):
    pass


@dataclasses.dataclass
class BackedUp:
    """`member` runs the jobs. All that `primary` has executed counts as kept, except `withheld`."""

    member: MySQLMember
    directory: Path
    primary: MySQLMember | None = None
    withheld: GTIDSet = dataclasses.field(default_factory=GTIDSet)
    lineage: Lineage = dataclasses.field(default_factory=lambda: Lineage(cluster_id="one", founded=1))
    epoch: int = 1
    rebuilt: float = 0.0

    def __post_init__(self):
        name = self.member.name
        self.site = Site(settings_in(self.directory), self.directory / f"scratch-{name}", SimpleNamespace(node=name))
        self.site.connect = self.member.admin
        self.repository = self.site.repository
        create_repository(self.directory / "repository", PASSWORD)
        self.archiver = Archiver(self.site)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.archiver.close()

    # What a job uses of its link to the controller
    def ask(self) -> Order:
        gtids = GTIDSet.parse(executed(self.primary or self.member))
        return Order(
            lineage=self.lineage,
            epoch=self.epoch,
            executed=gtids,
            kept=gtids - self.withheld,
            may_copy=True,
            summary=Summary(archived=gtids, complete_to=time.time(), last_backup=time.time(), verified=KNOWS_ALL),
            rebuilt=self.rebuilt,
        )

    def now(self) -> float:
        return round(time.time(), 6)

    def with_primary(self, _seconds) -> Order:
        return self.ask()

    def tell(self, **_):
        pass

    def sql(self, *statements) -> GTIDSet:
        """Run them on the primary, in one session. Return their GTIDs."""
        before = self.ask().executed
        with (self.primary or self.member).root() as conn:
            for statement in statements:
                conn.execute(statement)
        return self.ask().executed - before

    def archive(self, **how):
        at, order = time.time(), self.ask()
        while not self.archiver.archive(order, at=at, **how):
            pass

    def back_up(self, progress=silent):
        if self.archiver.history is None:
            self.archive()
        made = base.make_base(self.site, self, self.archiver.history.history, progress)
        self.archiver.reload()
        return made

    def verify(self, progress=silent):
        """Make a base backup, and return the result of its verification."""
        self.archive()
        return base.back_up(self.site, self, progress, verifies=True)[1]

    def verified(self) -> Verified:
        return self.repository.catalog().verified(self.archiver.history.history)

    def plan(self, **target) -> Plan:
        return plan_restore(self.repository, Target(**target))

    def restored(self, read, progress=silent, **target):
        """Restore aside, and return `read(connection)`. `built` then tells how that went."""
        aside, found = self.site.aside("test"), []
        with contextlib.ExitStack() as stack:
            stack.callback(aside.remove)
            route = self.plan(**target).route
            self.built = restore.build(
                self.repository,
                route,
                aside,
                progress,
                falls_back="base" not in target,
                then=lambda conn: found.append(read(conn)),
            )
        return found[0]
