"""Keep InnoDB Cluster's metadata current, if a group has them, so that MySQL Router finds every primary.

Only the open primary looks, with its own thread and connection. Without the schema, it sends no statement."""

from __future__ import annotations

import logging
from pathlib import Path
from typing import Final

from raftctl.cluster.state import ClusterState
from raftctl.controller.watchers.base import Session, Watcher
from raftctl.errors import MySQLError
from raftctl.mysql.connection.errors import AccessDenied
from raftctl.mysql.group import router_metadata as sql
from raftctl.planner.evidence.trust import Use, distrust
from raftctl.planner.group.router_metadata import Group, group_of, plan
from raftctl.planner.view import UP_STATES
from raftctl.reports.facts import MemberReport
from raftctl.reports.group_view import GroupView
from raftctl.reports.router_metadata import SCHEMA, Changes, Trouble

logger = logging.getLogger(__name__)

CHECK_SECONDS: Final = 5.0
RETRY_SECONDS: Final = 2.0
PASSING_SECONDS: Final = 5.0  # a shorter failure is not reported: a change of primary causes such ones
_CALL_SECONDS: Final = 5.0


class RouterMetadataWatch(Watcher):
    """`trouble` is for `status`."""

    what = "keeping MySQL Router's metadata"

    def set_up(self) -> None:
        self.trouble: Trouble | None = None
        self._session = Session(self._context, _CALL_SECONDS, _CALL_SECONDS)
        self._seen: tuple[str, int] | None = None
        self._error, self._failing_since = "", 0.0
        self._former_uuids = dict(self._context.log.state.rebuilds)
        self._context.log.listen(self._state_changed)

    def _state_changed(self, _: ClusterState, state: ClusterState) -> None:
        """Every member remembers the rebuilds, because it may be the primary when the rebuilt one returns."""
        known = self._former_uuids | state.rebuilds
        self._former_uuids = {name: uuid for name, uuid in known.items() if name in state.members}
        if state.primary != self._context.me:
            self.trouble, self._error = None, ""

    def decided(self) -> None:
        view = self._view_as_primary()
        seen = None if view is None else (view.view_id, self._context.log.state.version)
        if seen != self._seen:
            self._seen = seen
            self.poke()

    def _view_as_primary(self) -> GroupView | None:
        """Of several primaries, only the one that the log names writes."""
        seen, state = self._report.observation, self._context.log.state
        if seen is None or seen.group is None or state.primary != self._context.me:
            return None
        is_open = seen.writable and seen.group.is_primary and seen.group.has_majority
        return seen.group if is_open and seen.group.settings and self._mysqld.confirmed and self._is_calm else None

    async def check(self) -> None:
        view, files = self._view_as_primary(), self._mysqld.files
        self.pause_seconds = None if view is None else CHECK_SECONDS
        if view is None:
            self._seen = None  # so that `decided` wakes it again
        if view is None or files is None:
            return
        reports = self._context.reports().items()
        uuids = {name: report.observation.server_uuid for name, report in reports if report.observation}
        group = group_of(self._context.log.state, view, uuids, self._former_uuids)
        gets_reads = {
            uuids[name]: distrust(report, Use.READS) is None for name, report in reports if _is_judged(report)
        }
        gets_reads |= {uuids[name]: False for name in self._context.log.state.drains if name in uuids}
        group = group._replace(gets_reads=gets_reads | {view.server_uuid: True})  # the primary's rows are the cluster's
        try:
            trouble, self._error = await self._in_thread(self._keep, Path(files.datadir), group), ""
        except MySQLError as error:
            trouble, self.pause_seconds = self._failed(error), RETRY_SECONDS
        self.trouble = trouble if self._context.log.state.primary == self._context.me else None

    def _failed(self, error: MySQLError) -> Trouble | None:
        now = self._context.clock()
        if not self._error:
            self._failing_since = now
        self._error = self._log_if_new(error, self._error)
        if now - self._failing_since < PASSING_SECONDS:
            return self.trouble
        text = f"raftctl cannot keep the metadata current: {error}"
        return Trouble(text, lacks_privilege=isinstance(error, AccessDenied))

    def _keep(self, datadir: Path, group: Group) -> Trouble | None:
        if not self._has_schema(datadir):
            return None
        with self._session.another() as conn:  # a new session has the privileges of now
            found = plan(sql.read(conn), group)
            if found.changes and (made := sql.change(conn, lambda locked: plan(locked, group).changes)):
                logger.info("changed MySQL Router's metadata: %s", _described(made))
        return found.trouble

    def _has_schema(self, datadir: Path) -> bool:
        """Its directory shows a schema even if raftctl's account may not see it."""
        try:
            (datadir / SCHEMA).stat()
        except FileNotFoundError:
            return False
        except OSError:
            return sql.exists(self._session.open())
        return True


def _is_judged(report: MemberReport) -> bool:
    """The report about a mysqld that does not answer lacks some findings."""
    return report.observation is not None and report.mysql is not None and report.mysql.state in UP_STATES


def _described(changes: Changes) -> str:
    rows = {"added": changes.added, "updated": changes.updated, "removed": changes.removed}
    parts = [f"{verb} {row.address} ({row.server_uuid})" for verb, some in rows.items() for row in some]
    parts += ["set the group's name"] if changes.group_name is not None else []
    parts += ["set the primary mode"] if changes.is_multi_primary is not None else []
    return ", ".join(parts)
