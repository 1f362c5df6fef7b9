"""Which test file belongs to which shard.

A file belongs to the first shard with a pattern that matches its path below tests/, so a new file moves no other. Each
directory ends in a pattern for the rest of its files. `make durations` shows when a shard has outgrown 20 minutes.

Container hosts need much memory and processor time, so they are spread over the shards, among lighter tests."""

from __future__ import annotations

import dataclasses
import fnmatch
from pathlib import Path

PROJECT = Path(__file__).resolve().parents[2]


@dataclasses.dataclass(frozen=True)
class Shard:
    """`targets`: of the Makefile, which run before the tests. `reads_everything`: its tests check the whole project."""

    number: int
    title: str
    patterns: tuple[str, ...]
    workers: int = 3  # three clusters fill two cores; a fourth only makes tests miss their deadlines
    targets: tuple[str, ...] = ()
    reads_everything: bool = False


SHARDS = (
    Shard(
        1,
        "lint, types, docs, logic, scenarios, simulation",
        ("unit/*", "scenarios/*", "simulation/*"),
        targets=("lint", "types", "docs"),
        reads_everything=True,
    ),
    Shard(2, "the mutants", ("mutants/*",), workers=2),
    Shard(
        3,
        "backups and restores on clusters",
        ("e2e/backups/*", "integration/backup/*", "containers/test_lost_hosts.py"),
    ),
    Shard(
        4,
        "MySQL groups, the journeys, faults on container hosts",
        (
            *("e2e/group/*", "journeys/*", "containers/test_faults_on_hosts.py", "containers/test_hooks_on_hosts.py"),
            *("containers/test_membership_over_ssh.py", "containers/test_open_ports.py", "containers/test_adoption.py"),
            "containers/test_package_updates.py",
        ),
    ),
    Shard(5, "option files that are drawn at random", ("e2e/operations/test_drawn_options.py",)),
    # These tests keep a writer busy and run many commands. Two fill the cores, and four are no faster.
    Shard(
        6,
        "operations, upgrades of MySQL",
        ("e2e/operations/*", "containers/test_mysql_series.py"),
        workers=2,
    ),
    # Earlier releases give a login 5 s and a controller 2 s, and miss that beside three busy clusters.
    Shard(
        7,
        "earlier releases",
        ("compatibility/*", "containers/test_upgrade.py", "containers/test_migration.py"),
        workers=2,
    ),
    Shard(
        8,
        "faults from f to k, layouts of hosts",
        ("e2e/test_[f-k]*", "chaos/test_chaos_run.py", "containers/test_*layouts.py"),
    ),
    Shard(
        9,
        "faults from l to z, packages and playbooks on container hosts",
        ("e2e/test_[l-z]*", "containers/test_packages_on_hosts.py", "containers/test_playbooks_on_hosts.py"),
    ),
    Shard(
        10,
        "bootstrap, playbooks, packages",
        ("integration/bootstrap/*", "integration/playbooks/*", "integration/packages/*"),
    ),
    Shard(11, "SQL, Raft, SSH and the other parts, the other container hosts", ("integration/*", "containers/*")),
    # An emulated machine takes both cores.
    Shard(12, "a virtual machine under AppArmor", ("machines/test_under_apparmor.py",), workers=1),
    Shard(13, "a virtual machine under SELinux", ("machines/test_under_selinux.py",), workers=1),
    Shard(14, "an upgrade and a MySQL group with a virtual machine", ("machines/*",), workers=1),
    # These run alone. The first needs 5 GB of memory, and has the default timeouts. In the second, a switchover drains
    # sessions for 4 s at most, which a slow machine exceeds beside another cluster.
    Shard(
        15,
        "ten thousand clients, the drain of sessions",
        ("e2e/test_10000_clients.py", "e2e/integrations/test_session_drain.py"),
        workers=1,
    ),
    # Beside its cluster, a test has a proxy, a name server or drivers, so two can fill the cores.
    Shard(16, "HAProxy, the VIP, drivers and the other integrations", ("e2e/integrations/*",), workers=2),
    Shard(17, "zones and sources", ("e2e/zones/*", "e2e/sources/*")),
    Shard(18, "the other faults", ("e2e/*",)),
    # The observer runs five commands at once, every few seconds.
    Shard(19, "the observer at faults that last", ("chaos/test_[!d]*",), workers=2),
    Shard(20, "destroyed disks, also with broken copies of raftctl", ("chaos/*",), workers=2),
)


def shard_of(file: Path) -> Shard | None:
    """`file` is relative to the project."""
    name = file.relative_to("tests").as_posix()
    matching = (shard for shard in SHARDS if any(fnmatch.fnmatchcase(name, pattern) for pattern in shard.patterns))
    return next(matching, None)


def all_test_files(project: Path = PROJECT) -> list[Path]:
    """Return all that pytest collects tests from, relative to the project."""
    found = {path for pattern in ("test_*.py", "*_test.py") for path in (project / "tests").rglob(pattern)}
    return sorted(path.relative_to(project) for path in found)


def files_of(shard: Shard, project: Path = PROJECT) -> list[Path]:
    return [file for file in all_test_files(project) if shard_of(file) == SHARDS[shard.number - 1]]
