"""What a member of a MySQL group concludes from the other members' reports, before it plans."""

from __future__ import annotations

from raftctl.cluster.state import ClusterState
from raftctl.planner.evidence import rehearsal
from raftctl.planner.evidence.high_water import needs_purged
from raftctl.planner.evidence.trust import drawback, refuse_switchover
from raftctl.planner.local.circumstances import Circumstances
from raftctl.planner.local.stalls import backlog_awaits_members
from raftctl.planner.plans import Closure, GroupContext
from raftctl.planner.view import version_of
from raftctl.reports.facts import MemberReport
from raftctl.reports.group_view import is_expelled, is_vouched_for
from raftctl.reports.observation import MySQLObservation


def group_context(
    state: ClusterState,
    own: MemberReport,
    seen: MySQLObservation | None,
    known: Circumstances,
    *,
    stays_closed: bool,
    may_join: bool,
    is_slow: bool,
) -> GroupContext:
    """`GroupMemory.observed` adds the rest. `own`: this member's last report."""
    me = own.member
    group = seen.group if seen else None
    primary = known.reports[state.primary].observation if state.primary in known.reports else None
    heard = (report.observation for name, report in known.heard.items() if name != me)
    others = [one.group for one in heard if one and one.group]
    return GroupContext(
        is_expelled=group is not None and is_expelled(group, others),
        is_vouched_for=group is not None and is_vouched_for(group, others),
        closure=Closure.UNEXPLAINED if stays_closed else Closure.NONE,
        may_join=may_join,
        newer_primary=primary.version if primary and group and version_of(primary)[:2] > version_of(seen)[:2] else "",
        needs_purged=bool(seen and group and not group.members and needs_purged(state, me, seen, known.reports)),
        primary_awaits_members=any(map(backlog_awaits_members, known.heard.values())),
        has_rows_in_doubt=group is not None and refuse_switchover(own) is not None,
        is_poor_successor=group is not None
        and (
            is_slow
            or drawback(own) > 0
            or any(m not in state.locked for m in rehearsal.lasting_failures(state, known.reports, me))
        ),
    )
