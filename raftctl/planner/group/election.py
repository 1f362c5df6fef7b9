"""Whether a MySQL group's change of primary hangs (rule R18).

MySQL changes the primary in two steps. The old one refuses all statements until its transactions have ended. Then the
new one is listed, and holds its clients until it has applied everything and all others are read-only. Neither wait has
a limit or can be cancelled. But both end with the listed primary: the election after a loss waits for no other member.
"""

from __future__ import annotations

from collections.abc import Collection

from raftctl.planner.local.stalls import Election, Sessions, WriteTest
from raftctl.reports.observation import MySQLObservation


def judge_election(
    seen: MySQLObservation, others: Collection[MySQLObservation], sessions: Sessions, test: WriteTest
) -> Election:
    """Judge on the member that MySQL lists as the primary. `others`: what the other controllers have just observed."""
    if seen.group is None or seen.backlog or _changes_table(seen):
        return Election.NOT_IN_THE_WAY
    if test.primary_changes:  # a person who has called the function may have given the transactions much time
        return Election.NOT_IN_THE_WAY if sessions.awaited else Election.HANGS
    if not sessions.elections or (seen.writable and not sessions.held):
        return Election.NOT_IN_THE_WAY
    # A group does not certify DDL, so no member may take writes before the former primary's ALTER TABLE has ended.
    unheard = {member.server_uuid for member in seen.group.members} - {one.server_uuid for one in (seen, *others)}
    return Election.AWAITS_FORMER_PRIMARY if unheard or any(map(_changes_table, others)) else Election.HANGS


def _changes_table(seen: MySQLObservation) -> bool:
    """Whether a client changes a table there. On a read-only member, only the applier can."""
    return bool(seen.group and seen.group.schema_change) and not seen.read_only
