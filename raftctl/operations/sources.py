"""Add or remove an outside source. The controllers talk to the source, so only the hosts must reach it."""

from __future__ import annotations

import contextlib
import math
import secrets
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from raftctl.backup.scratch_server import Progress as Checking
from raftctl.checksum.causes import findings
from raftctl.checksum.limits import Limits
from raftctl.client.api import in_parallel
from raftctl.client.cluster import Cluster, requester
from raftctl.client.wording import count
from raftctl.cluster.codec import from_json, to_json
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.request_bodies import RemoveSourceRequest, SetSourceRequest, TrySourceRequest
from raftctl.cluster.rules.sources import SOURCES_MAX, findings_of, has_one_writer
from raftctl.cluster.state import Member, OutsideSource, Phase, SourceLogin
from raftctl.errors import RaftctlError, RefusedError, UsageError
from raftctl.mysql.connection.variables import gtid_executed
from raftctl.mysql.sources.differences import listed
from raftctl.mysql.sources.programs import Findings
from raftctl.operations.source_access import SourceAccess
from raftctl.operations.source_comparison import compare_source
from raftctl.operations.source_copy import SourceCopy
from raftctl.operations.source_judge import MoveJudge
from raftctl.planner.local.sources import RETRY_SECONDS
from raftctl.planner.source_checks import (
    warnings_about,
    why_gtids_clash,
    why_not_to_add,
    why_rows_may_stay_away,
    why_rows_stay_away,
    why_unusable,
)
from raftctl.reports.facts import MemberFacts
from raftctl.reports.observation import MySQLObservation, ReceiverState, SourceChannel
from raftctl.reports.sources import SourceFacts
from raftctl.runner.steps import Progress, Step
from raftctl.secret import Secret
from raftctl.status.model import ClusterStatus, SourceRow, SourceState
from raftctl.waiting import Deadline, Patience

CALL_SECONDS: Final = 30.0
START_SECONDS: Final = 60.0
APPLY_SECONDS: Final = Patience(600.0)
STALL_SECONDS: Final = Patience(30.0)  # a removal waits so long for an applier that commits nothing
KEEP_SECONDS: Final = 20.0  # and so long for the copies of the rest
_PROBE_SECONDS: Final = 1.5  # after this, a member's report is from after the command's start
# A read aims at 20 ms. Only a table without a key takes longer, and the copy has held that one for longer still.
# Like the copy, the comparison keeps one session of the source busy.
AFTER_COPY: Final = Limits(statement_seconds=60.0, lag_seconds=60.0, rests=False)
_CLOSE_SECONDS: Final = 10.0  # a lag with which the comparison can begin
POLL_SECONDS: Final = 0.2
SEE_STATUS: Final = "see `raftctl status`"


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

    def removal_plan(self) -> list[str]:
        backlogs, primary = self._backlogs(), self._state.primary
        own = backlogs.pop(primary, GTIDSet())
        return [
            *(
                [f"wait while {primary} applies {own.count()} received transactions; keep what it cannot"]
                if own
                else ()
            ),
            *(
                f"keep {(backlog - own).count()} transactions that only {name} has received. To apply them instead, "
                f"first run `raftctl switchover --to {name}`"
                for name, backlog in backlogs.items()
                if backlog - own
            ),
            f"end the channel from {self.source.address}, and forget its password",
        ]

    def _backlogs(self) -> dict[str, GTIDSet]:
        """Return by member what it has received of this source, and the primary has not applied."""
        seen = self._observations()
        applied = seen[self._state.primary].gtid_executed if self._state.primary in seen else GTIDSet()
        found = {name: self._channel_in(one).received - one.gtid_executed - applied for name, one in seen.items()}
        return {name: backlog for name, backlog in found.items() if backlog}

    def apply_backlog(self, progress: Checking) -> None:
        """Wait while the primary applies what it has received by now. What it cannot apply will be kept."""
        primary, wanted, most = self._state.primary, GTIDSet(), 0
        deadline, stall, fresh = (
            Deadline(_PROBE_SECONDS + (self._timeout or math.inf)),
            Deadline(STALL_SECONDS),
            Deadline(_PROBE_SECONDS),
        )
        for _ in deadline.tries(POLL_SECONDS):
            is_fresh = fresh.has_passed
            if (seen := self._observations().get(primary)) is not None:
                channel = self._channel_in(seen)
                if not is_fresh or channel.receiver is not ReceiverState.ON:  # a living source would never end the wait
                    wanted = channel.received
                left = (wanted - seen.gtid_executed).count()
                if is_fresh and (not left or channel.applier_error):
                    return
                stall.note(left)
                if left:
                    progress("applying the backlog", 1 - left / (most := max(most, left)))
            if stall.has_passed:
                return
        text = f"{primary} has not applied the backlog of {self._name} in time, so the source stays"
        raise RefusedError(text, reason="source", hint="run the command again, without --timeout")

    def kept_backlogs(self) -> list[str]:
        """After `remove`, wait for the members' copies. Say what is kept, unless the source still has it."""
        for _ in Deadline(KEEP_SECONDS).tries(POLL_SECONDS):
            if not (left := self._backlogs()):
                break
        return [
            *(
                f"{name} keeps {kept.why}. It is in {kept.path}"
                for name, facts in self._facts_of_all().items()
                for kept in facts.kept
                if kept.is_missed and self.source.channel in kept.path and name not in left
            ),
            *(
                f"{name} keeps {one.count()} transactions that are not applied; {SEE_STATUS}"
                for name, one in left.items()
            ),
        ]

    def _facts_of_all(self) -> dict[str, MemberFacts]:
        found = self._cluster.fetch_all("/v1/member", None, MemberFacts)
        return {name: one for name, one in found.items() if isinstance(one, MemberFacts)}

    def _observations(self) -> dict[str, MySQLObservation]:
        return {name: seen for name, one in self._facts_of_all().items() if (seen := one.report.observation)}

    def _channel_in(self, seen: MySQLObservation) -> SourceChannel:
        absent = SourceChannel(self.source.channel, ReceiverState.OFF, applies=False)
        return next((one for one in seen.sources if one.name == absent.name), absent)

    def remove(self, *, epoch: int | None = None) -> None:
        """Return when the primary applies no more of it. With `epoch`, this is a cutover."""
        channel = self.source.channel
        self._post("remove", RemoveSourceRequest(by=requester(), name=self._name, epoch=epoch))
        deadline = Deadline(self._timeout or START_SECONDS)
        for _ in deadline.tries(POLL_SECONDS):
            primaries = [one for one in self._facts_of_all().values() if one.node == one.state.primary]
            seen = [one.report.observation for one in primaries if self._name not in one.state.sources]
            if seen and all(one and not any(c.name == channel and c.applies for c in one.sources) for one in seen):
                return
        raise RaftctlError(
            f"the source is removed, but the primary has not confirmed that after {deadline}", hint=SEE_STATUS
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

    def _refuse_changed_history(self, why: str) -> None:
        if why:
            text = f"the history of the source {self._name} does not continue the cluster's"
            hint = (
                f"run `raftctl source remove {self._name}`. Then either keep the cluster's rows, or drop the databases "
                "here and copy them again"
            )
            raise RefusedError(text, reason="source-history", causes=[why], hint=hint)

    def _require_primary(self) -> str:
        if not self._now.primary or not is_open(self._now):
            raise RefusedError(f"{self._cluster.name} has no writable primary", reason="no-primary", hint=SEE_STATUS)
        return self._now.primary


class Addition(SourceChange):
    """`source add`. For a known name, it repeats an unfinished copy, or else only changes the login.

    `proof`: what the comparison after a copy has shown. `unproven`: why it has not ended."""

    proof = unproven = ""

    def __init__(self, cluster: Cluster, name: str, progress: Progress, timeout: float | None) -> None:
        super().__init__(cluster, name, progress, timeout)
        self.warnings: list[str] = []

    def prepare(
        self,
        login: SourceLogin,
        password: Secret,
        copy: Sequence[str],
        only: Sequence[str],
        stack: contextlib.ExitStack,
        *,
        accept_differences: bool = False,
        checking: Checking = lambda *_: None,
    ) -> list[Step]:
        """Check all, change nothing, and set `warnings`. `stack` must stay open until the steps have run."""
        primary, old = self._require_primary(), self._state.sources.get(self._name)
        new = self._wanted(login, copy, only)
        self._replaces = old.uid if old else ""
        if login.needs_pin:
            new = replace(new, login=(login := self._pinned(new, old, password, primary)))
        facts = self._check(new, password, primary)
        new = replace(new, server_id=int(facts.variables["server_id"]), server_uuid=facts.variables["server_uuid"])
        what = ", ".join(new.databases) or "all databases"
        plan = [f"follow {what} of {new.address} on the primary, now {primary}. Accounts are not replicated"]
        steps = [Step(lambda: self._set(new))]
        follow = Step(self._wait_until_followed, "starting the channel", plan=plan)
        doubts = Findings(unchecked=list(why_rows_may_stay_away(facts)))
        if old is not None and new.loaded is not None:
            # A new password must not wait for a flag: that server is followed already.
            self._weigh([], doubts, accepts=accept_differences or new.server_uuid == old.server_uuid)
            return [self._keep_findings(old, new), *steps, follow]
        judge = MoveJudge(self._cluster, primary, login, password)
        if new.loaded is None:
            leftovers = old.databases if old else ()
            copier = SourceCopy(self._cluster, primary, login, password, new.databases, replaces=leftovers)
            found = stack.enter_context(copier).check()
            self.warnings += found.warnings
            doubts.unchecked += found.unchecked
            judged = judge.before_copy(new.databases, found.tables, checking).joined(doubts)
            self._weigh(found.problems, judged, accepts=accept_differences)
            lines = [f"drop {', '.join(leftovers)} here, left by the unfinished copy"] if leftovers else []
            lines.append(f"copy {found.tables} tables, about {found.bytes / 1e9:.1f} GB, after a short lock of them")
            compare = Step(self._compare, "comparing the rows", plan=["compare the copy with the source"])
            return [*steps, Step(lambda: self._copy(copier, new), plan=lines), follow, compare]
        self._weigh([], judge.environments(new).joined(doubts), accepts=accept_differences)
        return [*steps, follow]

    def _pinned(self, new: OutsideSource, old: OutsideSource | None, password: Secret, primary: str) -> SourceLogin:
        """Return the login with the authorities that its address has had, or else with the one that it shows now."""
        if old is not None and old.login.host.lower() == new.login.host.lower() and old.login.port == new.login.port:
            known = SourceAccess(self._cluster, self._now, old).login
            if known.authorities:
                return replace(new.login, tls=known.tls, authorities=known.authorities)
        return self._of_primary(self._try(new, [primary], password.reveal()), new, primary).pinned or new.login

    def _of_primary(self, answers: Mapping[str, SourceFacts | str], new: OutsideSource, primary: str) -> SourceFacts:
        if isinstance(facts := answers[primary], str) or not facts.own_variables:
            cause = facts if isinstance(facts, str) else "its mysqld does not answer"
            raise RaftctlError(f"{primary} cannot try the source", causes=[cause], hint=SEE_STATUS)
        if facts.error:
            hint = f"{primary} must reach it over TLS, with an account that has REPLICATION SLAVE"
            raise RefusedError(f"cannot read from {new.address}", reason="source", causes=[facts.error], hint=hint)
        return facts

    def _weigh(self, problems: list[str], judged: Findings, *, accepts: bool) -> None:
        """Refuse with all findings at once. No flag lifts `problems`."""
        self.warnings += [*(judged.obstacles if accepts else ()), *judged.warnings]
        hint = "" if problems else "correct that first. To move the databases as they are, add --accept-differences"
        self._refuse([*problems, *(() if accepts else judged.obstacles)], hint)

    def _keep_findings(self, old: OutsideSource, new: OutsideSource) -> Step:
        """A new login makes a new channel, but neither other rows nor another history.

        The log hands its own findings on. This step is for a comparison that only members have so far."""
        access = SourceAccess(self._cluster, self._now, old)
        if new.server_uuid == old.server_uuid:
            self._refuse_changed_history(access.findings.changed)
        compared, stored = access.findings.compared, findings_of(self._state, old.channel).compared
        return Step(lambda: access.keep(new, compared), is_done=lambda: compared.serial <= stored.serial)

    def _wanted(self, login: SourceLogin, copy: Sequence[str], only: Sequence[str]) -> OutsideSource:
        state, databases = self._state, tuple(sorted({*copy, *only}))
        if not has_one_writer(state, state.settings):
            self._refuse(["a group with several primaries cannot follow a source. Use the single-primary mode"])
        if copy and not state.engine.traits.uses_channel:
            self._refuse(["a running group cannot record the GTIDs of a copy. See docs/start/move-from-rds.md"])
        if len({*state.sources, self._name}) > SOURCES_MAX:
            self._refuse([f"a cluster has at most {SOURCES_MAX} sources. Cut over from one first"])
        new = OutsideSource(self._name, secrets.token_hex(4), login, databases, None if copy else GTIDSet())
        if (old := state.sources.get(self._name)) is None:
            return new
        is_loaded = old.is_loaded_in(executed(self._now))
        if databases not in ((), old.databases) or not (is_loaded or copy):
            what = f"{'follows' if is_loaded else 'has an unfinished copy of'} {', '.join(old.databases) or 'all'}"
            hint = f"repeat the first command as it was, or run `raftctl source remove {self._name}`"
            raise RefusedError(f"the source {self._name} exists, and {what}", reason="source-exists", hint=hint)
        return replace(new, databases=old.databases, loaded=old.loaded) if is_loaded else new

    def _check(self, new: OutsideSource, password: Secret, primary: str) -> SourceFacts:
        """Each member that answers tries the source, and so gets the password."""
        names = [row.name for row in self._now.members if row.mysql and row.raft.state]
        answers = self._try(new, {*names, primary}, password.reveal())
        facts = self._of_primary(answers, new, primary)
        found = {name: one for name, one in answers.items() if isinstance(one, SourceFacts)}
        ids = {name: int(one.own_variables["server_id"]) for name, one in found.items() if one.own_variables}
        self._refuse(why_unusable(facts, ids))
        self._refuse(why_not_to_add(self._state, new, facts, executed(self._now)))
        self._refuse(why_rows_stay_away(new, facts))
        self._refuse(why_gtids_clash(self._state, new, facts, executed(self._now)))
        self.warnings += warnings_about(facts)
        for name in self._state.data_members:
            if name in found and found[name].error:
                self.warnings.append(f"after a failover, {name} could not follow it: {found[name].error}")
        return facts

    def _refuse(self, problems: Iterable[str], hint: str = "") -> None:
        if causes := list(problems):
            text = f"cannot add the source {self._name}; nothing has changed"
            raise RefusedError(text, reason="source", causes=causes, hint=hint)

    def _set(self, new: OutsideSource, copied: GTIDSet = GTIDSet()) -> None:  # noqa: B008 (frozen)
        for _ in Deadline(START_SECONDS).tries(POLL_SECONDS):  # a failover must not cost a finished copy
            self._now = self._cluster.status()
            if is_open(self._now):
                break
        self._post("set", SetSourceRequest(by=requester(), source=new, replaces=self._replaces, copied=copied))
        self._replaces, self._added = new.uid, new

    def _copy(self, copier: SourceCopy, new: OutsideSource) -> None:
        try:
            done = copier.run(self._progress)
        except RaftctlError as error:
            error.add_note("the copy is unfinished; the same command drops what it has loaded, and begins again")
            raise
        # What the cluster has executed earlier must reach a lagging member as real transactions.
        self._set(replace(new, loaded=done.executed), done.snapshot - done.executed)

    def _compare(self) -> None:
        """Only the primary: the replicas have got the same rows through its binary log."""
        again = f"`raftctl checksum --source {self._name}`"
        try:
            self._catch_up()
            replicas = [row.name for row in self._now.members if row.mysql and row.name != self._now.primary]
            report = compare_source(
                self._cluster, self._added, AFTER_COPY, lambda text, _: self._progress(f"waiting: {text}"), (), replicas
            )
        except RaftctlError as error:
            self.unproven = f"the copy is not compared with the source ({error}). Run {again}"
            return
        if tables := listed(one.table for one in report.differences):
            hint = f"the cluster follows it, but refuses a cutover. {again} shows the rows"
            text = f"the copy differs from the source in {tables}"
            raise RefusedError(text, reason="source-differs", causes=findings(report), hint=hint)
        if gaps := listed(": ".join(filter(None, (gap.table, gap.member, gap.text))) for gap in report.unsettled):
            self.unproven = f"a part of the copy is not compared with the source ({gaps}). Run {again}"
        else:
            self.proof = f"equal to the source: {count(report.rows, 'row')} in {count(report.tables, 'table')}"

    def _catch_up(self) -> None:
        """Wait for what the source has written during the copy, then for what it has written meanwhile, and so on."""
        with SourceAccess(self._cluster, self._now, self._added).source(self._require_primary()) as conn:
            mark, soon = gtid_executed(conn), Deadline(_CLOSE_SECONDS)
            for deadline in Deadline(self._timeout or APPLY_SECONDS).tries(POLL_SECONDS):
                written, self._now = gtid_executed(conn), self._cluster.status()
                if self.row and self.row.error:
                    raise RaftctlError(f"the channel has stopped: {self.row.error}")
                if mark <= executed(self._now):
                    if not soon.has_passed:
                        return
                    mark, soon = written, Deadline(_CLOSE_SECONDS)
                deadline.note_backlog(left := (written - executed(self._now)).count())
                self._progress(f"waiting: {left} transactions are left")
        raise RaftctlError(f"the primary has not caught up after {deadline}")

    def _wait_until_followed(self) -> None:
        retried = Deadline(RETRY_SECONDS + 1)
        for _ in Deadline(self._timeout or START_SECONDS).tries(POLL_SECONDS):
            self._now = self._cluster.status()
            if self.row and (self.row.state is SourceState.FOLLOWING or (self.row.error and retried.has_passed)):
                break
        if not self.row or self.row.state is not SourceState.FOLLOWING:
            causes = [self.row.error] if self.row and self.row.error else []
            self._refuse_changed_history(SourceAccess(self._cluster, self._now, self._added).findings.changed)
            hint = f"the primary goes on trying. To give up, run `raftctl source remove {self._name}`"
            raise RaftctlError("the source is added, but its channel does not run", causes=causes, hint=hint)


def is_open(now: ClusterStatus) -> bool:
    writable = any(row.name == now.primary and row.mysql and row.mysql.writable for row in now.members)
    return writable and now.phase == Phase.STEADY


def executed(now: ClusterStatus) -> GTIDSet:
    found = (row.mysql.gtid_executed for row in now.members if row.name == now.primary and row.mysql)
    return GTIDSet.parse(next(found, None) or "")
