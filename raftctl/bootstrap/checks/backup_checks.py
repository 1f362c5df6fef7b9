"""Judge whether the hosts can make backups, and what these would lack. Pure: facts in, findings out."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping
from typing import Final

from raftctl.advice import Advice, Verbatim
from raftctl.backup.programs import reserve_of
from raftctl.backup.storage.catalog import Catalog, ForeignRepository
from raftctl.backup.storage.restic import RESTIC_ADVISED
from raftctl.bootstrap.backups import RESTIC_MIN
from raftctl.bootstrap.checks.backup_facts import BackupFacts
from raftctl.bootstrap.checks.finding import Finding, failure, passed, warning
from raftctl.cluster.gtid import GTIDSet
from raftctl.mysql.observe.server_facts import ServerFacts
from raftctl.mysql.requirements.data import encrypts
from raftctl.reports.backups import Lineage, Order
from raftctl.secret import masked_url
from raftctl.sizes import size_text

BACKUP_CHECKS: Final = (
    *("backup", "restic", "tar", "work_dir", "repository", "restore"),
    *("backup-rows", "backup-keys", "backup-files"),
)
SHARE: Final = "mount one shared directory there on all hosts with MySQL, or use an sftp: or s3: repository"


def check_programs(name: str, found: BackupFacts) -> Iterator[Finding]:
    version = ".".join(map(str, found.restic))
    fix = "install restic 0.14 or later, as playbooks/install.yml does; backup.restic can name its path"
    if not version:
        yield failure(name, "restic", f"backups need restic, but `{found.settings.restic} version` fails", fix)
    elif found.restic < RESTIC_MIN:
        yield failure(name, "restic", f"restic {version} is too old", fix)
    elif found.restic < RESTIC_ADVISED and not found.settings.repository.reveal().startswith("/"):
        what = f"restic {version} restores slowly over a network, one blob at a time, and cannot repair a damaged pack"
        yield warning(name, "restic", what, "install restic 0.17 or later; backup.restic can name its path")
    elif found.restic < RESTIC_ADVISED:
        yield passed(name, "restic", f"restic {version}; the repair of a damaged pack needs 0.17")
    else:
        yield passed(name, "restic", f"restic {version}")
    if not found.has_gnu_tar:
        yield failure(name, "tar", "backups need GNU tar", "install the package tar")


def check_work_dir(
    name: str, found: BackupFacts, data_bytes: int, *, is_in_use: bool, is_new: bool
) -> Iterator[Finding]:
    """`is_in_use`: a copy that is under way may have taken the room. `is_new`: the host has had another, or none."""
    if (directory := found.work_dir) is None:
        return
    what = f"backup.work_dir ({found.settings.work_dir})"
    needed = data_bytes + reserve_of(directory.total_bytes)
    room = (
        f"{what} has {size_text(directory.free_bytes)} free; a copy of the data and a reserve need {size_text(needed)}"
    )
    if directory.is_in_datadir:
        yield failure(name, "work_dir", f"{what} is inside the data directory", "choose a directory outside it")
    elif not directory.is_usable:
        yield failure(name, "work_dir", f"mysqld's user cannot write to {what}", "let that user own the directory")
    elif directory.free_bytes < needed:
        fix = "free some space, or set backup.work_dir to a larger disk"
        yield (warning if is_in_use else failure)(name, "work_dir", room, fix)
    else:
        yield passed(name, "work_dir", room)
    if path := directory.mislabelled:
        tree = shlex.quote(f"{path}(/.*)?")
        fix = f"run `semanage fcontext -a -t mysqld_db_t {tree} && restorecon -iR {shlex.quote(path)}`"
        yield warning(name, "work_dir", f"SELinux may forbid mysqld to write to {what}", fix)
    if directory.is_exposed:
        text = f"{what} lies within secure_file_priv, so an account with FILE can read every table during a backup"
        yield (failure if is_new else warning)(name, "work_dir", text, "set backup.work_dir to a directory outside it")


def check_repository(cluster: str, facts: Mapping[str, BackupFacts], *, is_in_use: bool) -> Iterator[Finding]:
    """Check that all hosts see the same repository, or that one can be created. `is_in_use`: there has been one."""
    for name, found in facts.items():
        if found.error is not None:
            fix = found.error.hint or "check that the repository can be reached"
            yield failure(name, "repository", str(found.error).removeprefix(f"{name}: "), fix)
    seeing = {name: found for name, found in facts.items() if found.has_answer}
    if not seeing:
        return
    first = next(iter(seeing.values()))
    where, directory = masked_url(first.settings.repository.reveal()), first.directory
    disks = {name: one.directory.own_disk for name, one in seeing.items() if one.directory and one.directory.own_disk}
    if len(set(disks.values())) > 1:  # one host may export its disk to the others
        what = f"the hosts do not see the same repository: {where} is on a local disk on {', '.join(disks)}"
        yield failure(cluster, "repository", what, SHARE)
    elif len({found.identity for found in seeing.values()}) > 1:
        views = ", ".join(f"{name} sees {found.identity[:10] or 'none'}" for name, found in seeing.items())
        yield failure(cluster, "repository", f"the hosts do not see the same repository at {where}: {views}", SHARE)
    elif first.identity:
        yield passed(cluster, "repository", f"{', '.join(seeing)} can open {where} (id {first.identity[:10]})")
    elif directory and directory.has_keys:
        what = f"the repository {where} has lost its file `config`"
        yield failure(cluster, "repository", what, "put that file back, or choose another backup.repository")
    elif is_in_use and directory and not directory.exists:
        fix = "mount it again. If it is lost, create the empty directory and run `raftctl bootstrap`"
        yield failure(cluster, "repository", f"the repository {where} is gone", fix)
    elif is_in_use:
        what = f"the repository {where} is gone, with all its backups"
        yield warning(cluster, "repository", what, "`raftctl bootstrap` creates a new one")
    else:
        yield passed(cluster, "repository", f"there is none at {where} yet: `raftctl bootstrap` creates it")


def check_contents(cluster: str, servers: Mapping[str, ServerFacts]) -> Iterator[Finding]:
    """Say what CLONE would leave out of a copy, or fail on."""
    if tables := sorted({table for one in servers.values() if one.tables for table in one.tables.uncopyable}):
        what = f"a backup lacks the rows of tables whose engine raftctl cannot copy, such as {', '.join(tables)}"
        yield warning(cluster, "backup-rows", what, Verbatim("ALTER TABLE ... ENGINE=InnoDB"))
    if any(map(encrypts, servers.values())):
        what = "a backup lacks the keys of encrypted tables, and opens only with the keyring of the member that made it"
        yield warning(cluster, "backup-keys", what, "back up each member's keyring yourself, also after a key rotation")
    if outside := sorted({path for one in servers.values() for path in one.outside_directories}):
        what = f"no base backup can be made while tablespaces are outside the data directory: {', '.join(outside)}"
        yield failure(
            cluster,
            "backup-files",
            what,
            Advice("move each table: ", Verbatim("ALTER TABLE ... TABLESPACE=innodb_file_per_table")),
        )


def check_owner(cluster: str, catalog: Catalog, lineage: Lineage, executed: GTIDSet) -> Iterator[Finding]:
    """Warn if the archiver will refuse to write."""
    try:
        catalog.history_for(Order(lineage=lineage, epoch=0, executed=executed, required=executed), 0.0)
    except ForeignRepository as error:
        yield warning(cluster, "restore", str(error), f"once the cluster runs, {error.hint}")
