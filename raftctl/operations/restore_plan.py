"""The decisions of a restore of the whole cluster. No I/O."""

from __future__ import annotations

import shlex
import zlib
from collections.abc import Collection, Iterator, Mapping
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftctl.backup.restoring.cluster_jobs import ArchiveVerdict
from raftctl.backup.restoring.restore_point import Plan, Target
from raftctl.backup.storage.catalog import timestamp
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState
from raftctl.errors import RefusedError
from raftctl.member_files.restore_mark import RestoreMark, RestorePhase
from raftctl.mysql.connection.version import ServerVersion
from raftctl.mysql.observe.server_facts import ServerFacts
from raftctl.mysql.profile import profile_for
from raftctl.mysql.requirements.row import Others, Server
from raftctl.mysql.requirements.table import described, violations
from raftctl.reports.observation import MySQLObservation

Seen = Mapping[str, MySQLObservation]  # only the mysqlds that answer

# The rows of `mysql/requirements/` without which CLONE refuses, or mysqld does not start after it.
_FOR_CLONE: Final = (
    *("same-table-name-case", "same-page-size", "same-system-tablespace", "same-character-set", "same-platform"),
    *("donor-plugins", "keyring"),
)


def command_for(target: Target) -> str:
    words = ["--latest"] if target.time is None else ["--to-time", timestamp(target.time)]
    words = ["--before-gtid", str(target.before)] if target.before else words
    words += ["--history", target.history] * bool(target.history) + ["--backup", target.base] * bool(target.base)
    words += ["--from", target.cluster] * bool(target.cluster)
    return shlex.join(["raftctl", "restore", *words])


def branch_prefix(command: str) -> str:
    """The branch of a restore begins with this. So it differs from that of `force-members`, or of another point."""
    return f"{zlib.crc32(command.encode()):08x}"


def past_return(state: ClusterState, present: Collection[str], holds: Mapping[str, RestoreMark]) -> RestoreMark | None:
    """Return the restore that has passed its point of no return, if nobody can have written since.

    It goes on without archiving. So the mark of a host that was away, or that a person has overlooked, must not count.
    `state`: that of the newest Raft log. `holds`: the marks that keep controllers waiting."""

    def is_current(mark: RestoreMark) -> bool:
        waiting = {name for name, other in holds.items() if other.branch == mark.branch}
        if state.branch == mark.branch:
            return state.last_primary in waiting and state.sync_set == (state.last_primary,)
        return state.incarnation == mark.incarnation and set(state.sync_set) & set(present) <= waiting

    marks = [mark for mark in holds.values() if mark.phase is not RestorePhase.REVERSIBLE and is_current(mark)]
    return max(marks, key=lambda mark: (mark.attempted, mark.phase), default=None)


def opened(
    state: ClusterState, command: str, holds: Collection[RestoreMark], released: Collection[RestoreMark]
) -> RestoreMark | None:
    """Return the mark of an earlier run that already reopened the cluster. A repeat would erase the writes since.

    Either its command did not see the end, or a host has missed it. Ask `past_return` first."""
    marks = [mark for mark in released if mark.branch == state.branch]
    if state.branch.startswith(branch_prefix(command)):
        marks += [mark for mark in holds if mark.incarnation < state.incarnation]
    return next((mark for mark in marks if mark.command == command), None)


def require_enough(state: ClusterState, absent: Mapping[str, str], *, is_stopped: bool) -> None:
    """Raise RefusedError if the `absent` hosts could accept writes, or know of later decisions.

    `is_stopped`: an earlier attempt has stopped all that could."""
    voters = absent.keys() & state.voting_members
    needed = voters if 2 * len(voters) >= len(state.voting_members) else () if is_stopped else state.sync_set
    if missing := sorted(absent.keys() & needed):
        raise RefusedError(
            f"a restore needs {', '.join(missing)}: the old data could stay in use there",
            reason="host-needed",
            causes=[absent[name] for name in missing],
            hint="start these hosts. If they are lost for good, see `raftctl force-members --help`, and remove them",
        )


def choose_primary(state: ClusterState, seen: Seen, preferred: str = "") -> str:
    """Raises RefusedError."""

    def rank(name: str) -> tuple[bool, bool, bool, int]:
        return name == preferred, name == state.last_primary, name in state.sync_set, state.members[name].priority

    if able := [name for name in state.data_members if name in seen]:
        return max(able, key=rank)
    hint = "start one. If its data are damaged, initialize its data directory again, and run `raftctl bootstrap`"
    raise RefusedError("the mysqld of no data member answers", reason="no-mysqld", hint=hint)


def require_rebuilds(state: ClusterState, primary: str, facts: Mapping[str, ServerFacts], *, needs_keys: bool) -> None:
    """Raise RefusedError if a member could not CLONE the restored data from `primary`."""

    def server(name: str, known: ServerFacts) -> Server:
        is_model = name == primary  # a row reports a difference on the server that is not set up
        return Server(name=name, facts=known, profile=profile_for(state.engine), address="", port=0, is_set_up=is_model)

    donor = server(primary, replace(facts[primary], has_encrypted_tablespaces=needs_keys))
    wanted, causes = ServerVersion.parse(donor.facts.version), []
    for name in sorted(facts.keys() - {primary}):
        version = ServerVersion.parse(facts[name].version)
        if version.can_clone(wanted):
            violated = violations(server(name, facts[name]), Others([donor]), only=lambda row: row.name in _FOR_CLONE)
            causes += [f"{name}: {described(violation).text}" for violation in violated]
        else:
            causes.append(f"{name}: MySQL {version} cannot CLONE from {wanted}. To fix it: finish the upgrade")
    if causes:
        text = f"not all members could be rebuilt from {primary} after the restore"
        hint = "fix or remove these members, and run the same command again. `--into DIR` needs none of them"
        raise RefusedError(text, reason="no-rebuild", causes=causes, hint=hint)


class Written(NamedTuple):
    """The cluster's transactions. `is_all`: every acknowledged write is among them."""

    gtids: GTIDSet
    is_all: bool


def written(state: ClusterState, seen: Seen) -> Written:
    """Any member of a MySQL group may have been the primary, without an entry in the log."""
    writers = state.sync_set if state.engine.traits.elects_primary else (state.last_primary,)
    gtids = GTIDSet.union_of(seen[name].holds for name in writers if name in seen)
    if seen.keys() >= set(writers) and state.required_gtids <= gtids:
        return Written(gtids, is_all=True)

    def without_errant(name: str) -> GTIDSet:
        executed = seen[name].gtid_executed
        own = executed.restrict(seen[name].server_uuid) - state.required_gtids
        return executed if name == state.last_primary else executed - own

    left = (without_errant(name) for name in state.sync_set if name in seen)
    return Written(max(left, key=GTIDSet.count, default=GTIDSet()), is_all=False)


def still_applies(state: ClusterState, seen: Seen) -> bool:
    """Whether a member works on transactions that it may have acknowledged. Only applied ones can be archived."""
    behind = [one for name, one in seen.items() if name in state.sync_set and one.holds != one.gtid_executed]
    return any((one.channel and one.channel.applier_running) or (one.group and one.group.members) for one in behind)


def losses(
    state: ClusterState, plan: Plan, now: Written, archive: ArchiveVerdict, *, is_latest: bool, source: str = ""
) -> Iterator[str]:
    """Say what the restore gives up. `source`: the other cluster from whose backups it takes the data."""
    yield from plan.warnings
    if archive.is_foreign:
        yield (
            f"all that {state.cluster} has now ({now.gtids.count()} transactions) is lost for good: it cannot be "
            "archived, because the repository belongs to an earlier cluster"
        )
    elif not now.is_all:
        yield "the primary's data cannot be read, so acknowledged writes that are not archived may be lost for good"
    if archive.has_gap:
        yield (
            "no backup reaches the current data, so they cannot be recovered after this restore. To keep them, run "
            "`raftctl backup create` first"
        )
    if source:
        yield (
            f"all data of {state.cluster} are replaced by those of {source}, also accounts and passwords. The "
            f"scheduled events of {source} will be disabled"
        )
    elif not is_latest:
        later = plan.left_out if archive.is_foreign else plan.left_out | (now.gtids - plan.route.gtids)
        yield (
            f"all writes after {timestamp(plan.time)} are given up, also changes of accounts: {later.count()} "
            "transactions so far. What the repository has of them stays for the time of backup.keep"
        )
    yield (
        "lost for good: errant transactions, rows written with sql_log_bin = 0 since the base backup, rows of MEMORY "
        "tables, and replication channels or delays that were set by hand"
    )
    if state.sources:
        yield (
            f"the cluster stops following {', '.join(state.sources)}, which would bring the later writes back. What it "
            "has received from there and not applied is lost for good"
        )
