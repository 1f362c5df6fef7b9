"""Add an outside source, and cut over from it. The controllers talk to the source, so only the hosts must reach it."""

from __future__ import annotations

import contextlib
import dataclasses
import secrets
import time
from collections.abc import Iterable, Sequence
from typing import Final

from msgspec.structs import replace

from raftctl.client.api import in_parallel, split_address
from raftctl.client.cluster import Cluster, requester
from raftctl.cluster.codec import from_json, to_json
from raftctl.cluster.facts import MemberFacts, MySQLState
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.request_bodies import RemoveSourceRequest, SetSourceRequest, TrySourceRequest
from raftctl.cluster.sources import SOURCES_MAX, SourceFacts, has_one_writer
from raftctl.cluster.state import SOURCES_VERSION, Member, OutsideSource, Phase, SourceLogin
from raftctl.errors import RaftctlError, RefusedError, UsageError
from raftctl.mysql.sources.survey import enabling, way_back
from raftctl.operations.source_copy import SourceCopy
from raftctl.planner.local.sources import RETRY_SECONDS
from raftctl.planner.source_checks import doubts, why_not_to_add, why_unusable
from raftctl.runner.steps import Progress, Step
from raftctl.secret import Secret
from raftctl.status.model import ClusterStatus, SourceRow, SourceState
from raftctl.waiting import Deadline, Patience

CALL_SECONDS: Final = 30.0
START_SECONDS: Final = 60.0
QUIET_SECONDS: Final = 2.0  # a source that commits nothing for this long counts as quiet
APPLY_SECONDS: Final = Patience(600.0)
_POLL_SECONDS: Final = 0.2
_UP: Final = (MySQLState.PRIMARY, MySQLState.REPLICA)
_SEE_STATUS: Final = "see `raftctl status`"


class SourceChange:
    """One source of a cluster that has a quorum. Its methods raise RaftctlError."""

    def __init__(self, cluster: Cluster, name: str, progress: Progress, timeout: float | None) -> None:
        self._cluster, self._name, self._progress, self._timeout = cluster, name, progress, timeout
        self._now = cluster.require_quorum(timeout)
        self._state = cluster.api.fetch(cluster.in_order(self._now), "/v1/member", CALL_SECONDS, MemberFacts).state

    @property
    def source(self) -> OutsideSource:
        if self._name not in self._state.sources:
            raise UsageError(f"{self._cluster.name} has no source {self._name!r}", hint="see `raftctl source list`")
        return self._state.sources[self._name]

    @property
    def row(self) -> SourceRow | None:
        return next((row for row in self._now.sources if row.name == self._name), None)

    def remove(self, *, epoch: int | None = None) -> None:
        """Return when the primary applies no more of it. With `epoch`, this is a cutover."""
        channel = self.source.channel
        self._post("remove", RemoveSourceRequest(by=requester(), name=self._name, epoch=epoch))
        deadline = Deadline(self._timeout or START_SECONDS)
        for _ in deadline.tries(_POLL_SECONDS):
            found = self._cluster.fetch_all("/v1/member", None, MemberFacts).values()
            primaries = [one for one in found if isinstance(one, MemberFacts) and one.node == one.state.primary]
            seen = [one.report.observation for one in primaries if self._name not in one.state.sources]
            if seen and all(one and not any(c.name == channel and c.applies for c in one.sources) for one in seen):
                return
        raise RaftctlError(
            f"the source is removed, but the primary has not confirmed that after {deadline}", hint=_SEE_STATUS
        )

    def _post(self, what: str, body: object) -> None:
        self._cluster.post(self._now, f"/v1/sources/{what}", body, self._timeout or CALL_SECONDS)

    def _try(self, source: OutsideSource, names: Iterable[str], password: str = "") -> dict[str, SourceFacts | str]:
        """Let these members look at the source. A text says why a controller gave no answer."""
        body, members = TrySourceRequest(source=source, password=password), self._cluster.in_order(self._now)

        def ask(member: Member) -> SourceFacts | str:
            try:
                answer = self._cluster.api.post({member.name: member}, "/v1/sources/try", body, CALL_SECONDS)
            except RaftctlError as error:
                return str(error)
            facts: SourceFacts = from_json(to_json(answer), SourceFacts)
            return facts

        return in_parallel({name: members[name] for name in names}, ask, CALL_SECONDS)

    def _require_primary(self) -> str:
        if not self._now.primary or not _is_open(self._now):
            raise RefusedError(f"{self._cluster.name} has no writable primary", reason="no-primary", hint=_SEE_STATUS)
        return self._now.primary


class Addition(SourceChange):
    """`source add`. For a known name, it repeats an unfinished copy, or else only changes the login."""

    def prepare(
        self,
        login: SourceLogin,
        password: Secret,
        copy: Sequence[str],
        only: Sequence[str],
        stack: contextlib.ExitStack,
    ) -> list[Step]:
        """Check all, change nothing, and set `warnings`. `stack` must stay open until the steps have run."""
        primary, old = self._require_primary(), self._state.sources.get(self._name)
        new = self._wanted(login, copy, only)
        self._replaces, self.warnings = old.uid if old else "", list[str]()
        facts = self._check(new, password, primary)
        new = replace(new, server_id=int(facts.variables["server_id"]), server_uuid=facts.variables["server_uuid"])
        what = ", ".join(new.databases) or "all databases"
        plan = [f"follow {what} of {new.address} on the primary, now {primary}. Accounts are not replicated"]
        if (version := self._state.cluster_version) < SOURCES_VERSION:
            self.warnings.append(f"cluster version: {version} -> {SOURCES_VERSION}. This ends the way back to 1.2.0")
        steps = [Step(lambda: self._set(new))]
        if new.loaded is None:
            leftovers = old.databases if old else ()
            copier = SourceCopy(self._cluster, primary, login, password, new.databases, replaces=leftovers)
            found = stack.enter_context(copier).check()
            self._refuse(found.problems)
            self.warnings += found.warnings
            lines = [f"drop {', '.join(leftovers)} here, left by the unfinished copy"] if leftovers else []
            lines.append(f"copy {found.tables} tables, about {found.bytes / 1e9:.1f} GB, after a short lock of them")
            steps.append(Step(lambda: self._copy(copier, new), plan=lines))
        return [*steps, Step(self._wait_until_followed, "starting the channel", plan=plan)]

    def _wanted(self, login: SourceLogin, copy: Sequence[str], only: Sequence[str]) -> OutsideSource:
        state, databases = self._state, tuple(sorted({*copy, *only}))
        if not has_one_writer(state, state.settings):
            self._refuse(["a group with several primaries cannot follow a source. Use the single-primary mode"])
        if copy and not state.engine.traits.uses_channel:
            self._refuse(["a running group cannot record the GTIDs of a copy. See docs/operate/replication.md"])
        if len({*state.sources, self._name}) > SOURCES_MAX:
            self._refuse([f"a cluster has at most {SOURCES_MAX} sources. Cut over from one first"])
        new = OutsideSource(self._name, secrets.token_hex(4), login, databases, None if copy else GTIDSet())
        if (old := state.sources.get(self._name)) is None:
            return new
        is_loaded = old.is_loaded_in(_executed(self._now))
        if databases not in ((), old.databases) or not (is_loaded or copy):
            what = f"{'follows' if is_loaded else 'has an unfinished copy of'} {', '.join(old.databases) or 'all'}"
            hint = f"repeat the first command as it was, or run `raftctl source remove {self._name}`"
            raise RefusedError(f"the source {self._name} exists, and {what}", reason="source-exists", hint=hint)
        return replace(new, databases=old.databases, loaded=old.loaded) if is_loaded else new

    def _check(self, new: OutsideSource, password: Secret, primary: str) -> SourceFacts:
        """Each member that answers tries the source, and so gets the password."""
        names = [row.name for row in self._now.members if row.mysql and row.raft.state]
        answers = self._try(new, {*names, primary}, password.reveal())
        if isinstance(facts := answers[primary], str) or not facts.own_variables:
            cause = facts if isinstance(facts, str) else "its mysqld does not answer"
            hint = f"{_SEE_STATUS}. If its raftctl is older than 1.3.0, upgrade with `raftctl bootstrap`"
            raise RaftctlError(f"{primary} cannot try the source", causes=[cause], hint=hint)
        found = {name: one for name, one in answers.items() if isinstance(one, SourceFacts)}
        ids = {name: int(one.own_variables["server_id"]) for name, one in found.items() if one.own_variables}
        if facts.error:
            hint = f"{primary} must reach it over TLS, with an account that has REPLICATION SLAVE"
            raise RefusedError(f"cannot read from {new.address}", reason="source", causes=[facts.error], hint=hint)
        self._refuse(why_unusable(facts, ids))
        self._refuse(why_not_to_add(self._state, new, facts, _executed(self._now)))
        self.warnings += doubts(facts)
        for name in self._state.data_members:
            if name in found and found[name].error:
                self.warnings.append(f"after a failover, {name} could not follow it: {found[name].error}")
        return facts

    def _refuse(self, problems: Iterable[str]) -> None:
        if causes := list(problems):
            raise RefusedError(
                f"cannot add the source {self._name}; nothing has changed", reason="source", causes=causes
            )

    def _set(self, new: OutsideSource, copied: GTIDSet = GTIDSet()) -> None:  # noqa: B008 (frozen)
        for _ in Deadline(START_SECONDS).tries(_POLL_SECONDS):  # a failover must not cost a finished copy
            self._now = self._cluster.status()
            if _is_open(self._now):
                break
        self._post("set", SetSourceRequest(by=requester(), source=new, replaces=self._replaces, copied=copied))
        self._replaces = new.uid

    def _copy(self, copier: SourceCopy, new: OutsideSource) -> None:
        try:
            done = copier.run(self._progress)
        except RaftctlError as error:
            error.add_note("the copy is unfinished; the same command drops what it has loaded, and begins again")
            raise
        # What the cluster has executed earlier must reach a lagging member as real transactions.
        self._set(replace(new, loaded=done.executed), done.snapshot - done.executed)

    def _wait_until_followed(self) -> None:
        retried = Deadline(RETRY_SECONDS + 1)
        for _ in Deadline(self._timeout or START_SECONDS).tries(_POLL_SECONDS):
            self._now = self._cluster.status()
            if self.row and (self.row.state is SourceState.FOLLOWING or (self.row.error and retried.has_passed)):
                break
        if not self.row or self.row.state is not SourceState.FOLLOWING:
            causes = [self.row.error] if self.row and self.row.error else []
            hint = f"the primary goes on trying. To give up, run `raftctl source remove {self._name}`"
            raise RaftctlError("the source is added, but its channel does not run", causes=causes, hint=hint)


@dataclasses.dataclass(frozen=True)
class AfterCutover:
    """`way_back`: statements for the old source. `events`: statements for the primary."""

    primary: str
    gtids: GTIDSet
    way_back: list[str]
    events: list[str]


class Cutover(SourceChange):
    after: AfterCutover

    def prepare(self, *, allow_writable: bool, allow_replica: bool) -> list[Step]:
        source, self._allow_writable, self._allow_replica = self.source, allow_writable, allow_replica
        self._require_primary()
        if not source.is_loaded_in(_executed(self._now)):
            raise RefusedError(f"the copy from {source.name} is unfinished", reason="source", hint="repeat it first")
        self._look()
        plan = [f"wait until the cluster has every transaction of {source.address}", "end the channel for good"]
        return [Step(self._finish, "waiting for the source's last transactions", plan=plan)]

    def _look(self, earlier: SourceFacts | None = None) -> SourceFacts:
        """read_only alone proves too little: it stops neither administrators nor replication."""
        source, primary = self.source, self._require_primary()
        if isinstance(facts := self._try(source, [primary])[primary], str):
            facts = SourceFacts(error=facts)
        if causes := list(why_unusable(facts, {})):
            hint = f"if it is lost for good, run `raftctl source remove {source.name}`; its last writes may be missing"
            raise RefusedError(f"cannot tell what {source.address} has", reason="source", causes=causes, hint=hint)
        if facts.variables.get("read_only") != "ON" and not self._allow_writable:
            hint = "stop the applications, and set super_read_only = ON there; on RDS, read_only in its parameter group"
            raise RefusedError(f"{source.address} still accepts writes", reason="source-writable", hint=hint)
        if facts.upstreams and not self._allow_replica:
            text = f"{source.address} is a replica of {', '.join(facts.upstreams)}, which may still accept writes"
            hint = (
                "add the source again with that address. Or close it, let the replica catch up, and use --allow-replica"
            )
            raise RefusedError(text, reason="source-writable", hint=hint)
        may_move = self._allow_writable and source.databases
        if earlier and not may_move and (more := facts.executed - earlier.executed):
            hint = "stop what writes there, such as an account with SUPER, an event or replication, and try again"
            text = f"{source.address} has committed {more.count()} more transactions; the cluster goes on following it"
            raise RefusedError(text, reason="source-writable", hint=hint)
        return facts

    def _finish(self) -> None:
        last, quiet = self._look(), Deadline(QUIET_SECONDS)
        self._wait_for(last.executed)
        time.sleep(quiet.left)
        last = self._look(last)
        self._wait_for(last.executed)
        self.remove(epoch=self._now.epoch)
        source, primary = self.source, self._require_primary()
        host, port = split_address(self._state.members[primary].mysql or "")
        host = self._state.settings.vip_address.partition("/")[0] or host
        own = _executed(self._now) - last.executed
        own -= own.restrict(last.variables["server_uuid"])
        events = enabling(event for event in last.own_events if event[0] in (source.databases or event[:1]))
        self.after = AfterCutover(primary, last.executed, way_back(host, port, source.databases, own), events)

    def _wait_for(self, gtids: GTIDSet) -> None:
        """From now on, what a failover cuts would not come again. So the primary's GTID set is not enough."""
        for deadline in Deadline(self._timeout or APPLY_SECONDS).tries(_POLL_SECONDS):
            self._now = now = self._cluster.status()
            rows = [row.mysql for row in now.members if row.mysql and row.in_sync_set and row.mysql.state in _UP]
            held = [GTIDSet.parse(row.gtid_executed or "") | GTIDSet.parse(row.gtid_received or "") for row in rows]
            copies, left = sum(gtids <= one for one in held), (gtids - _executed(now)).count()
            if _is_open(now) and not left and copies == len(rows) > (now.durability.required_acks or 0):
                return
            if left and self.row and self.row.error:
                break
            deadline.note_backlog(left)
            self._progress(f"waiting: {left} transactions are left")
        cause = (self.row and self.row.error) or f"gave up after {deadline}"
        text = f"the cluster lacks {left} of the source's transactions" if left else "the replicas have not caught up"
        raise RaftctlError(f"{text}, so the channel stays", causes=[cause], hint=_SEE_STATUS)


def _is_open(now: ClusterStatus) -> bool:
    writable = any(row.name == now.primary and row.mysql and row.mysql.writable for row in now.members)
    return writable and now.phase == Phase.STEADY


def _executed(now: ClusterStatus) -> GTIDSet:
    found = (row.mysql.gtid_executed for row in now.members if row.name == now.primary and row.mysql)
    return GTIDSet.parse(next(found, None) or "")
