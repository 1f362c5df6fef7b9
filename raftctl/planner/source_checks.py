"""Say why the cluster could not follow an outside server, before anything changes."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Final

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState, OutsideSource
from raftctl.reports.sources import SourceFacts

_SERIES: Final = ((5, 7), (8, 0), (8, 4))  # MySQL supports replication from one of these to the next
_NEVER_FOLLOWED: Final = frozenset({"mysql", "sys", "information_schema", "performance_schema"})
_NEEDED: Final = {
    "log_bin": ("ON", "Turn the binary log on; on RDS, automated backups do that"),
    "gtid_mode": ("ON", "Only GTIDs tell a new primary where to go on. Set it, and enforce_gtid_consistency, to ON"),
    "binlog_format": ("ROW", "A statement may give other rows here. Set it to ROW, and let the applications reconnect"),
}


def why_unusable(facts: SourceFacts, server_ids: Mapping[str, int]) -> Iterator[str]:
    """Check what must hold at each start of the channel. `server_ids`: those of the members."""
    if facts.error:
        yield facts.error
        return
    theirs = facts.variables
    if "gtid_mode" not in theirs or _series(theirs) < _SERIES[0]:
        yield f"its version is {theirs.get('version')}. A source needs the GTIDs of MySQL 5.7 or later"
        return
    for name, (value, fix) in _NEEDED.items():
        if theirs.get(name) != value:
            yield f"its {name} is {theirs.get(name)}. {fix}"
    for member, number in sorted(server_ids.items()):
        if str(number) in (theirs.get("server_id"), *facts.upstreams.values()):
            yield f"its transactions have the server_id {number} of {member}, which would skip them. Change that id"


def why_not_to_add(state: ClusterState, new: OutsideSource, facts: SourceFacts, has: GTIDSet) -> Iterator[str]:
    """Check the rest, for a usable source. `has`: the primary's transactions."""
    theirs, ours = facts.variables, facts.own_variables
    if _series(theirs) > _series(ours):
        yield f"its version {theirs['version']} is newer than the cluster's {ours['version']}. Upgrade the cluster"
    if (case := theirs.get("lower_case_table_names")) != ours["lower_case_table_names"]:
        yield (
            f"its lower_case_table_names is {case}, so its statements may not find their tables here. Initialize the "
            "members' data directories with the same value"
        )
    for other in state.sources.values():
        is_same = _continues(facts, other.server_uuid)
        if not is_same and other.name == new.name and has.restrict(other.server_uuid):
            yield f"it has no transaction of {other.address}, so it cannot take its place. Choose another name"
        if is_same and other.name != new.name:
            yield (
                f"it has transactions of the source {other.name}, and each GTID is applied only once, whichever "
                "channel has filtered it. Follow all of that server's databases as one source"
            )
    if new.loaded is None:
        if _series(theirs) < (8, 0):
            yield "--copy needs a source of MySQL 8.0 or later. Load a dump by hand, and add the source without it"
        return
    for uuid, databases in state.followed.items():
        is_wider = databases and not (new.databases and set(new.databases) <= set(databases))
        if is_wider and _continues(facts, uuid) and has.restrict(uuid) and new.name not in state.sources:
            yield (
                f"the cluster has its earlier GTIDs, but only the rows of {', '.join(databases)}. Name these with "
                "--database, or use --copy for others"
            )
    if purged := why_purged(facts, has):
        can_copy = state.engine.traits.uses_channel
        fix = "Use --copy" if can_copy else "Load a dump with its GTID set into a server, and bootstrap a group from it"
        yield f"{purged}. {fix}"


def why_rows_stay_away(new: OutsideSource, facts: SourceFacts) -> Iterator[str]:
    """A channel for a database that the source lacks or does not log runs well, and brings nothing."""
    ignores_case = facts.variables.get("lower_case_table_names", "0") != "0"
    only, without = (
        {name.lower() if ignores_case else name for name in names} for names in (facts.logs_only, facts.logs_not)
    )
    for name in new.databases:
        is_seen = facts.databases[name] or facts.own_databases.get(name)
        spelt = name.lower() if ignores_case else name
        if not is_seen and "," in name:
            yield f"its account sees no database {name!r}. Repeat the option for each database"
        elif not is_seen and facts.databases[name] is False:
            yield f"it has no database {name!r}. Check the spelling, or create it there first"
        elif only and spelt not in only:
            yield f"its binlog_do_db keeps the writes to {name} out of its binary log. Add that database there"
        elif not only and spelt in without:
            yield f"its binlog_ignore_db keeps the writes to {name} out of its binary log. Remove that option there"


def why_gtids_clash(state: ClusterState, new: OutsideSource, facts: SourceFacts, has: GTIDSet) -> Iterator[str]:
    """The cluster skips each GTID that it has, also after a new copy."""
    old = state.sources.get(new.name)
    if lost := why_behind(facts.variables["server_uuid"], facts.executed, has):
        yield f"{lost}, and will use these GTIDs again. Commit an empty transaction under each there, then copy anew"
    elif old and new.loaded is not None and (lacking := why_behind(old.server_uuid, facts.executed, has)):
        yield f"{lacking}. Let it catch up, or remove the source and copy anew"


def why_behind(uuid: str, theirs: GTIDSet, has: GTIDSet) -> str:
    """Say which transactions of the server `uuid` the cluster `has`, although the source lacks them."""
    lacking = has.restrict(uuid) - theirs
    return f"it lacks {lacking.count()} transactions that the cluster has got ({lacking})" if lacking else ""


def last_of(uuid: str, has: GTIDSet) -> GTIDSet:
    """Return that server's latest transaction without a tag, if there is one."""
    spans = [span for span in has.restrict(uuid).intervals() if not span.tag]
    return GTIDSet([span._replace(first=span.last) for span in spans[-1:]])


def why_purged(facts: SourceFacts, has: GTIDSet) -> str:
    lacking = (facts.purged - has).count()
    return f"it has purged the binary logs of {lacking} transactions that the cluster lacks" if lacking else ""


def _continues(facts: SourceFacts, uuid: str) -> bool:
    return uuid == facts.variables.get("server_uuid") or bool(facts.executed.restrict(uuid))


def why_rows_may_stay_away(facts: SourceFacts) -> Iterator[str]:
    """Say what can keep rows from the cluster without any error. Only `--accept-differences` lets it pass."""
    if facts.hides_status:
        yield "the source's filters and its own sources are not checked. Grant its account REPLICATION CLIENT"
    if facts.upstreams and not _logs_replicated(facts):
        yield (
            f"the source's log_replica_updates is OFF, so what it gets from {', '.join(facts.upstreams)} does not "
            "reach the cluster. Turn it on, or follow that server"
        )
    if not facts.databases and (facts.logs_only or set(facts.logs_not) - _NEVER_FOLLOWED):
        yield (
            "the source's binlog_do_db or binlog_ignore_db keeps some writes from the cluster. Name the databases "
            "that it logs with --database"
        )
    for name, exists in facts.databases.items():
        if exists is None:
            yield f"the source's account sees no database {name!r}. Check the spelling, and grant it SELECT to compare"


def warnings_about(facts: SourceFacts) -> Iterator[str]:
    theirs, ours = facts.variables, facts.own_variables
    if any(_series(theirs) < between < _series(ours) for between in _SERIES):
        yield f"MySQL does not promise that {ours['version']} can replicate from {theirs['version']}"
    if not (facts.upstreams or _logs_replicated(facts)):
        yield "the source's log_replica_updates is OFF. Turn it on before you make that server a replica"
    if theirs.get("sync_binlog", "1") != "1":
        yield "the source's sync_binlog is not 1: after a crash of its host, the move may have to begin again"
    for name, exists in facts.databases.items():
        if exists is False:
            yield f"the source has no database {name!r}, so the one here gets no rows from it"


def _logs_replicated(facts: SourceFacts) -> bool:
    return "OFF" not in (facts.variables.get("log_replica_updates"), facts.variables.get("log_slave_updates"))


def _series(variables: Mapping[str, str]) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"[0-9]{1,4}", variables.get("version", ""))[:2]))
