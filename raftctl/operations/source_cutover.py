"""Cut over from an outside source. No rows are read here, so the pause does not grow with the data."""

from __future__ import annotations

import dataclasses
import functools
import time
from collections.abc import Callable
from typing import Final

from raftctl.client.mysql_login import log_in, own_endpoint
from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import RaftctlError, RefusedError
from raftctl.host_port import split_address
from raftctl.member_files.config import load_secrets
from raftctl.mysql.binlog.row_changes import prove
from raftctl.mysql.sources.differences import listed
from raftctl.mysql.sources.environment import compare_environments
from raftctl.mysql.sources.programs import Findings, ProgramCheck
from raftctl.mysql.sources.survey import enabling, way_back
from raftctl.mysql.table_definitions import databases
from raftctl.operations.source_access import SourceAccess
from raftctl.operations.source_comparison import followed
from raftctl.operations.source_judge import is_up
from raftctl.operations.sources import (
    APPLY_SECONDS,
    CALL_SECONDS,
    POLL_SECONDS,
    SEE_STATUS,
    SourceChange,
    executed,
    is_open,
)
from raftctl.planner.source_checks import why_behind, why_unusable
from raftctl.reports.sources import SourceFacts
from raftctl.runner.steps import Step
from raftctl.waiting import Deadline

QUIET_SECONDS: Final = 2.0  # a source that commits nothing for this long counts as quiet


@dataclasses.dataclass(frozen=True)
class AfterCutover:
    """`way_back`: statements for the old source. `events`: statements for the primary."""

    primary: str
    gtids: GTIDSet
    way_back: list[str]
    events: list[str]


class Cutover(SourceChange):
    after: AfterCutover
    _environments: Findings | None = None

    def prepare(
        self, *, allow_writable: bool, allow_replica: bool, accept_differences: bool, warn: Callable[[str], None]
    ) -> list[Step]:
        """The source's writes are checked last, so a dry run tells all else while the applications still run."""
        self._accepts, self._warn = accept_differences, functools.cache(warn)  # each warning once
        source, self._allow_writable, self._allow_replica = self.source, allow_writable, allow_replica
        self._require_primary()
        if not source.is_loaded_in(executed(self._now)):
            raise RefusedError(f"the copy from {source.name} is unfinished", reason="source", hint="repeat it first")
        self._check(self._facts(), has_caught_up=False)
        self._look()
        plan = [f"wait until the cluster has every transaction of {source.address}", "end the channel for good"]
        return [Step(self._finish, "waiting for the source's last transactions", plan=plan)]

    def _facts(self) -> SourceFacts:
        source, primary = self.source, self._require_primary()
        if isinstance(facts := self._try(source, [primary])[primary], str):
            facts = SourceFacts(error=facts)
        if causes := list(why_unusable(facts, {})):
            hint = f"if it is lost for good, run `raftctl source remove {source.name}`; its last writes may be missing"
            raise RefusedError(f"cannot tell what {source.address} has", reason="source", causes=causes, hint=hint)
        return facts

    def _look(self) -> SourceFacts:
        source, facts = self.source, self._facts()
        if facts.variables.get("read_only") != "ON" and not self._allow_writable:
            hint = "stop the applications, and set super_read_only = ON there; on RDS, read_only in its parameter group"
            raise RefusedError(f"{source.address} still accepts writes", reason="source-writable", hint=hint)
        if facts.upstreams and not self._allow_replica:
            text = f"{source.address} is a replica of {', '.join(facts.upstreams)}, which may still accept writes"
            hint = (
                "add the source again with that address. Or close it, let the replica catch up, and use --allow-replica"
            )
            raise RefusedError(text, reason="source-writable", hint=hint)
        return facts

    def _check(self, facts: SourceFacts, *, has_caught_up: bool) -> Findings:
        """Refuse unless the rows are known to be equal, and the applications known to work."""
        access = SourceAccess(self._cluster, self._now, self.source)
        self._refuse_changed_history(access.findings.changed)
        compared, found = access.findings.compared, self._programs(access)
        compare = f"`raftctl checksum --source {self._name}`"
        if not compared.serial:
            found.unchecked.append(f"no rows were compared with the source. Run {compare} before the cutover")
        elif compared.unproven is None:
            found.unchecked.append(f"many tables may not have been compared with the source. Run {compare}")
        elif compared.unproven:
            found.unchecked.append(f"{listed(compared.unproven)} was not compared with the source. Run {compare}")
        if compared.differing:
            found.broken.append(f"a comparison has found differences in {listed(compared.differing)}. See {compare}")
        if compared.more_differ:
            found.broken.append(f"more tables have differed than the cluster can name. Run {compare} for all tables")
        for name, exists in facts.own_databases.items():
            if exists is False and facts.databases.get(name) is not False:
                found.missing.append(f"the followed database {name!r} does not exist here. Check its spelling")
        problems = found.obstacles + (found.missing if has_caught_up else [])
        if problems and not self._accepts:
            text = f"{self._cluster.name} is not shown to equal {self.source.address}, and goes on following it"
            hint = "correct that first. To cut over as it is, add --accept-differences"
            raise RefusedError(text, reason="source-differs", causes=found.obstacles + found.missing, hint=hint)
        for text in found.obstacles + found.missing + found.warnings:
            self._warn(text)
        return found

    def _programs(self, access: SourceAccess) -> Findings:
        primary = self._require_primary()
        try:
            with access.source(primary) as source, access.member(primary) as here:
                names = followed(source, self.source) or sorted(databases(here))  # its account may see none
                if not names:
                    return Findings()
                found = ProgramCheck(source, here, names).before_cutover()
        except RaftctlError as error:  # with --accept-differences, the controllers alone can cut over
            return Findings(unchecked=[f"triggers, views, routines and events are not checked ({error})"])
        if self._environments is None:  # once is enough, and the applications are waiting
            members = {row.name: functools.partial(access.member, row.name) for row in self._now.members if is_up(row)}
            self._environments = compare_environments(functools.partial(access.source, primary), members, names)
        return found.joined(self._environments)

    def _require_no_writes(self, applied: GTIDSet) -> None:
        """read_only alone proves too little: it stops neither administrators nor replication.

        What the channel filters, such as a heartbeat in `mysql`, is an empty transaction in the primary's log."""
        if not applied or (self._allow_writable and self.source.databases):
            return
        inventory, causes = self._cluster.inventory, []
        try:
            secrets = load_secrets(inventory.credentials / "secrets.json")
            with log_in(own_endpoint(inventory.host(self._require_primary()), secrets)) as conn:
                applied -= prove(conn, applied, timeout=CALL_SECONDS).gtids
        except RaftctlError as error:
            causes.append(f"cannot tell whether they have changed the followed databases: {error}")
        if applied:
            hint = "stop what writes there, such as an account with SUPER, an event or replication, and try again"
            text = f"{self.source.address} has committed {applied.count()} more transactions, so the channel stays"
            raise RefusedError(text, reason="source-writable", causes=causes, hint=hint)

    def _to_enable(self, facts: SourceFacts, found: Findings) -> list[str]:
        """Replication gives every event the same status, so only the source knows which ones ran."""
        ours = [event for event in facts.own_events if event[0] in (self.source.databases or event[:1])]
        if unknown := listed({event[:2] for event in ours} - found.events_on - found.events_off):
            self._warn(f"cannot see whether the event {unknown} is enabled on the source. Look before you enable it")
        return enabling(event for event in ours if event[:2] not in found.events_off)

    def _finish(self) -> None:
        first, quiet = self._look(), Deadline(QUIET_SECONDS)
        self._wait_for(first.executed)
        found = self._check(self._facts(), has_caught_up=True)
        time.sleep(quiet.left)
        last = self._look()
        self._refuse_changed_history(why_behind(self.source.server_uuid, last.executed, executed(self._now)))
        self._wait_for(last.executed)
        self._require_no_writes(last.executed - first.executed)
        self.remove(epoch=self._now.epoch)
        source, primary = self.source, self._require_primary()
        host, port = split_address(self._state.members[primary].mysql or "")
        host = self._state.settings.vip_address.partition("/")[0] or host
        own = executed(self._now) - last.executed
        own -= own.restrict(last.variables["server_uuid"])
        events = self._to_enable(last, found)
        self.after = AfterCutover(primary, last.executed, way_back(host, port, source.databases, own), events)

    def _wait_for(self, gtids: GTIDSet) -> None:
        """From now on, what a failover cuts would not come again. So the primary's GTID set is not enough."""
        for deadline in Deadline(self._timeout or APPLY_SECONDS).tries(POLL_SECONDS):
            self._now = now = self._cluster.status()
            rows = [row.mysql for row in now.members if row.mysql and row.in_sync_set and is_up(row)]
            held = [GTIDSet.parse(row.gtid_executed or "") | GTIDSet.parse(row.gtid_received or "") for row in rows]
            copies, left = sum(gtids <= one for one in held), (gtids - executed(now)).count()
            if is_open(now) and not left and copies == len(rows) > (now.durability.required_acks or 0):
                return
            if left and self.row and self.row.error:
                break
            deadline.note_backlog(left)
            self._progress(f"waiting: {left} transactions are left")
        cause = (self.row and self.row.error) or f"gave up after {deadline}"
        text = f"the cluster lacks {left} of the source's transactions" if left else "the replicas have not caught up"
        raise RaftctlError(f"{text}, so the channel stays", causes=[cause], hint=SEE_STATUS)
