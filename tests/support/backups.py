"""A mysqld and a repository, without a cluster. The test plays the controller, and runs each job itself."""

from __future__ import annotations

import contextlib
import dataclasses
import time
from pathlib import Path
from types import SimpleNamespace

from raftctl.backup import base, restore
from raftctl.backup.archiver import Archiver
from raftctl.backup.site import Site
from raftctl.cluster.backups import Lineage, Order, Summary, Verified
from raftctl.cluster.gtid import GTIDSet
from raftctl.member_files.backup import BackupSettings
from raftctl.sandbox.restic import find_or_fetch_restic
from raftctl.secret import Secret
from tests.support.mysql_members import MySQLMember, executed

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


def sandbox_settings(directory: Path, *, interval: str = "5s") -> tuple[str, ...]:
    """Return what `start_stage` needs for backups in `directory`."""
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


def packs(repository: Path) -> set[Path]:
    return {path for path in repository.glob("data/*/*") if len(path.name) == 64}


def flip_bits(among: set[Path]) -> None:
    """Damage the largest of these packs in many places, but not its table of contents."""
    pack = max(among, key=lambda path: path.stat().st_size)
    data = bytearray(pack.read_bytes())
    for part in range(1, 40):
        data[len(data) * part // 50] ^= 1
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
        if not (self.directory / "repository").exists():
            self.repository.restic.create()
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

    def plan(self, **target) -> restore.Plan:
        return restore.plan_restore(self.repository, restore.Target(**target))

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
