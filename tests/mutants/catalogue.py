"""The mutants: each rule of Raft, rules R13 to R27 and the claims of `status`, broken by one replacement."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class Mutant:
    name: str
    module: str  # in raftctl
    old: str
    new: str
    tests: str = ""  # for a rule outside Raft: the file or test that must notice

    def applied_to(self, source: str) -> str:
        if (count := source.count(self.old)) != 1:
            raise LookupError(f"{self.name}: the text to break stands {count} times in {self.module}")
        return source.replace(self.old, self.new)


STAND_IN = "tests/unit/planner/semi_sync/test_stand_in.py"
STAND_IN_RULES = "tests/unit/cluster/test_stand_in_rules.py"

MUTANTS = [
    Mutant(
        "commit entries of earlier terms by counting (figure 8)",
        "consensus/replication.py",
        "if state.log.term_at(index) == state.term and state.log.commit_to(index):",
        "if state.log.commit_to(index):",
    ),
    Mutant(
        "count acknowledgements of an earlier term",
        "consensus/raft.py",
        "if message.term < state.term:",
        "if message.term < state.term and not isinstance(message, AppendEntriesReply):",
    ),
    Mutant(
        "acknowledge entries before they are on disk",
        "consensus/follower.py",
        "state.send_when_durable(_reply(state, message, success=True, match_index=verified))",
        "state.outbox.send(_reply(state, message, success=True, match_index=verified))",
    ),
    Mutant(
        "send a vote before it is on disk",
        "consensus/election.py",
        "state.send_when_durable(RequestVoteReply(sender=state.id, to=message.sender",
        "state.outbox.send(RequestVoteReply(sender=state.id, to=message.sender",
    ),
    Mutant(
        "ask for votes before the candidate's own vote is on disk",
        "consensus/election.py",
        "        state.send_when_durable(\n            RequestVote(",
        "        state.outbox.send(\n            RequestVote(",
    ),
    Mutant(
        "vote twice in a term",
        "consensus/election.py",
        'if message.term == state.term and state.voted_for not in ("", message.sender):',
        "if False:",
    ),
    Mutant(
        "vote for a log that is behind",
        "consensus/election.py",
        "if not state.log.is_up_to_date(",
        "if False and not state.log.is_up_to_date(",
    ),
    Mutant(
        "a majority of half the voters",
        "consensus/membership.py",
        "return voters // 2 + 1",
        "return (voters + 1) // 2",
    ),
    Mutant(
        "commit entries that are not verified",
        "consensus/follower.py",
        "log.commit_to(min(message.commit_index, verified))",
        "log.commit_to(min(message.commit_index, log.last_index))",
    ),
    Mutant(
        "acknowledge everything in the log",
        "consensus/follower.py",
        "return end if log.term_at(message.prev_log_index)",
        "return log.last_index if log.term_at(message.prev_log_index)",
    ),
    Mutant(
        "truncate without a conflict",
        "consensus/log.py",
        "or self.term_at(entry.index) == entry.term:",
        "or (self.term_at(entry.index) == entry.term and entry.index <= self.commit_index):",
    ),
    Mutant(
        "let a running write make truncated entries durable",
        "consensus/log.py",
        "self._in_flight = deque((ticket, min(claim, last)) for ticket, claim in self._in_flight)",
        "pass",
    ),
    Mutant(
        "skip the check of the predecessor",
        "consensus/follower.py",
        "return end if log.term_at(message.prev_log_index) == message.prev_log_term else None",
        "return end if message.prev_log_index <= log.last_index else None",
    ),
    Mutant(
        "count the leader before its own write is done",
        "consensus/replication.py",
        "return state.log.durable_index if node == state.id",
        "return state.log.last_index if node == state.id",
    ),
    Mutant(
        "answer reads without a heartbeat round",
        "consensus/reads.py",
        "PendingRead(request_id, leadership.round + 1)",
        "PendingRead(request_id, 0)",
    ),
    Mutant(
        "answer reads from a round that began before the request",
        "consensus/reads.py",
        "PendingRead(request_id, leadership.round + 1)",
        "PendingRead(request_id, leadership.round)",
    ),
    Mutant(
        "answer reads before the leader has committed in its term",
        "consensus/reads.py",
        "or state.log.commit_index < leadership.first_index",
        "",
    ),
    Mutant(
        "apply entries that are not durable on this node",
        "consensus/log.py",
        "last = min(self.commit_index, self.durable_index)",
        "last = self.commit_index",
    ),
    Mutant(
        "do not retry soon after a refused pre-vote",
        "consensus/election.py",
        "    state.election_deadline = min(state.election_deadline, retry)",
        "    del retry",
    ),
    Mutant(
        "no check-quorum",
        "consensus/replication.py",
        "if state.now >= check_quorum_deadline(state):",
        "if state.now >= check_quorum_deadline(state) and False:",
    ),
    Mutant(
        "no stickiness",
        "consensus/state.py",
        "return not self.leader_lost and self.now - self.heard_leader_at < self.config.election_timeout",
        "return False",
    ),
    Mutant(
        "never go back to where the logs agree",
        "consensus/progress.py",
        "min(self.next_index, agreed_index + 1)",
        "self.next_index",
    ),
    Mutant(
        "no heartbeats while idle",
        "consensus/replication.py",
        "    if state.now >= leadership.heartbeat_deadline:",
        "    if state.now >= leadership.heartbeat_deadline and state.log.commit_index < state.log.last_index:",
    ),
    Mutant(
        "grant pre-votes without looking at the log or the leader",
        "consensus/election.py",
        "    refusal = _pre_vote_refusal(state, message)",
        '    refusal = ""',
    ),
    Mutant(
        "let a pre-vote change the term",
        "consensus/raft.py",
        "return isinstance(message, PreVote) or (",
        "return (",
    ),
    Mutant(
        "keep the vote in a new term",
        "consensus/state.py",
        '        self._enter_term(term, voted_for="")',
        "        self._enter_term(term, voted_for=self.voted_for)",
    ),
    Mutant(
        "change the membership before a commit of the own term",
        "consensus/membership_change.py",
        "if state.log.commit_index < leadership.first_index:",
        "if False:",
    ),
    Mutant(
        "several membership changes at a time",
        "consensus/membership_change.py",
        "if state.log.commit_index < state.log.configurations.current_index:",
        "if False:",
    ),
    Mutant(
        "several voters in one change",
        "consensus/membership_change.py",
        "if len(different) > 1:",
        "if len(different) > 9:",
    ),
    Mutant(
        "count learners as voters",
        "consensus/membership.py",
        "values = sorted((value_of(voter) for voter in self.voters), reverse=True)\n"
        "        return values[majority(len(values)) - 1]",
        "values = sorted((value_of(node) for node in self.nodes), reverse=True)\n"
        "        return values[majority(len(self.voters)) - 1]",
    ),
    Mutant(
        "keep a configuration whose entry is truncated",
        "consensus/log.py",
        "self.configurations.truncated(first)",
        "pass",
    ),
    Mutant(
        "acknowledge a snapshot before it is on disk",
        "consensus/follower.py",
        "state.send_when_durable(_reply(state, message, success=True, match_index=snapshot.index))",
        "state.outbox.send(_reply(state, message, success=True, match_index=snapshot.index))",
    ),
    Mutant(
        "load a snapshot before it is on disk",
        "consensus/log.py",
        "if self.applied_index >= self.start_index or self.durable_index < self.start_index:",
        "if self.applied_index >= self.start_index:",
    ),
    Mutant(
        "let a write of the old log count after a snapshot replaced it",
        "consensus/log.py",
        "        self._limit_durable(self.commit_index)\n        self._entries = []",
        "        self._entries = []",
    ),
    Mutant(
        "let a removed leader stay",
        "consensus/replication.py",
        "if not state.is_voter and state.log.commit_index >=",
        "if False and state.log.commit_index >=",
    ),
    Mutant(
        "announce commits only with new entries",
        "consensus/replication.py",
        "if state.now >= leadership.notice_deadline:",
        "if False:",
    ),
    Mutant(
        "let new nodes vote in an outdated configuration",
        "consensus/state.py",
        "return self.log.last_index < self.catch_up_index or (not self.config.voters and self.log.last_index == 0)",
        "return False",
    ),
    Mutant(
        "let a member that lost its log vote before it has it again",
        "consensus/replication.py",
        "max(state.log.configurations.current_index, progress.confirmed_index)",
        "state.log.configurations.current_index",
    ),
    Mutant(
        "count entries that a follower has lost",
        "consensus/progress.py",
        "self.match_index = min(self.match_index, agreed_index)",
        "pass",
    ),
    Mutant(
        "do not sync the log",
        "raftnode/wal.py",
        "            os.fdatasync(self._fd)\n",
        "",
    ),
    Mutant(
        "forget term and vote when the log is compacted",
        "raftnode/wal.py",
        "Recovered(hard_state=found.hard_state, snapshot=snapshot, entries=kept)",
        "Recovered(snapshot=snapshot, entries=kept)",
    ),
    Mutant(
        "ignore the checksum of a record",
        "raftnode/wal_records.py",
        "if _payload_crc(payload, self.crc) != crc:",
        "if False:",
    ),
    Mutant(
        "treat all damage as a torn write",
        "raftnode/wal_records.py",
        "if end < self._data_end or not unwritten or self._intact_record_after(self.offset + 1):",
        "if False:",
    ),
    Mutant(
        "treat a torn write as damage",
        "raftnode/wal_records.py",
        "if end < self._data_end or not unwritten or self._intact_record_after(self.offset + 1):",
        "if True:",
    ),
    Mutant(
        "keep replaced entries when merging writes",
        "raftnode/wal_writer.py",
        "entries = entries[: max(keep, 0)] + list(write.entries)",
        "entries = entries + list(write.entries)",
    ),
    Mutant(
        "force a membership without starting a new term",
        "raftnode/forced_membership.py",
        "term = max(recovered.hard_state.term, last.last_term) + 1",
        "term = max(recovered.hard_state.term, last.last_term)",
    ),
]
RULES = "tests/unit/planner/test_four_rules.py"
MARKS, STUCK = "tests/unit/planner/test_high_water.py", "tests/unit/planner/test_promotion.py"
STATE, CHANGES = "cluster/state.py", "cluster/rules/changes.py"
HIGH_WATER, REHEARSAL, REPORTS = (
    "planner/evidence/high_water.py",
    "planner/evidence/rehearsal.py",
    "planner/evidence/reports.py",
)
ELECTION, HANGING = "planner/group/election.py", "tests/unit/planner/group/test_election.py"
STALLS, PROMOTION = "planner/local/stalls.py", "planner/semi_sync/leader.py"
MUTANTS += [
    Mutant(
        "R15: erase the only copy",
        "mysql/erasing.py",
        "and not accepted:",
        "and False:",
        "tests/unit/project/test_erasing.py",
    ),
    Mutant("R16: overlook older data", HIGH_WATER, "bool(lost or dropped) or", "bool(dropped) or", RULES),
    Mutant("R16: overlook a shorter relay log", HIGH_WATER, "bool(lost or dropped) or", "bool(lost) or", RULES),
    Mutant("R16: overlook a reset between two looks", HIGH_WATER, ") or is_broken", ")", RULES),
    Mutant("R16: trust a member again at the next look", HIGH_WATER, "forgot = held.forgot or ", "forgot = ", RULES),
    Mutant("R16: forget what the primary has committed", HIGH_WATER, "(heard | told)", "told", RULES),
    Mutant("R16: ignore what only the primary has", HIGH_WATER, " | seen.report.unreplicated if", " if", RULES),
    Mutant("R16: take every epoch for a promotion", STATE, "self.promoted_epoch) >", "self.epoch) >", MARKS),
    Mutant("R16: keep the mark after a promotion", CHANGES, "promoted_epoch=state.epoch, ", "", MARKS),
    Mutant(
        "R16: keep the mark after force-members",
        STATE,
        "(self.incarnation, self.promoted_epoch) >",
        "(incarnation, self.promoted_epoch) >",
        MARKS,
    ),
    Mutant(
        "R16: take a replayed promotion for a new one",
        HIGH_WATER,
        "max(held.promoted, _primary_epoch(state))",
        "_primary_epoch(state)",
        MARKS,
    ),
    Mutant(
        "R16: let the leader's record shrink", REPORTS, "state.has_promoted_since(*self.committed_in)", "True", MARKS
    ),
    Mutant("R17: promote a member that nobody can follow", REHEARSAL, " if m not in failed]", "]", RULES),
    Mutant("R17: repair an account that is locked on purpose", REHEARSAL, " and m not in state.locked", "", RULES),
    Mutant("R18: overlook a stall", STALLS, "stall.seconds >= limit", "False", RULES),
    Mutant("R18: fail over for a short stall", STALLS, "stall.seconds >= limit", "True", RULES),
    Mutant("R18: fail over for a person's lock", STALLS, " and not stall.is_on_purpose", "", RULES),
    Mutant(
        "R18: overlook a primary that is never replaced", ELECTION, "if test.primary_changes:", "if False:", HANGING
    ),
    Mutant("R18: end a change that waits for a client", ELECTION, "if sessions.awaited", "if False", HANGING),
    Mutant("R18: take a backlog for a hanging election", ELECTION, " or seen.backlog", "", HANGING),
    Mutant("R18: end an election that waits for DDL", ELECTION, " or any(map(_changes_table, others))", "", HANGING),
    Mutant("R18: end an election beside an unheard member", ELECTION, "if unheard or ", "if ", HANGING),
    Mutant(
        "R18: kill one of two survivors", "planner/group/local.py", " == len(state.sync_set) == 2", " == 2", HANGING
    ),
    Mutant("R18: wait for an idle applier", PROMOTION, "closed >= APPLY_SECONDS", "False", STUCK),
    Mutant("R18: give an applier no time", PROMOTION, "closed >= APPLY_SECONDS", "True", STUCK),
    Mutant("R18: take a long transaction for no progress", PROMOTION, " and not works", "", STUCK),
    Mutant("R18: take a stalled transaction for work", PROMOTION, " and not hangs", "", STUCK),
    Mutant("R18: overlook applied transactions", REPORTS, " and not has_moved", "", STUCK),
    Mutant("R18: wait for a primary that fails to open", PROMOTION, "report.mysql.keeps_failing", "False", STUCK),
    Mutant(
        "R18: take turns without a cooldown", PROMOTION, "is_allowed and not _rests(state, view)", "is_allowed", STUCK
    ),
    Mutant("R18: take an unknown time for none", PROMOTION, "stands >= APPLY_SECONDS if", "False if", STUCK),
    Mutant(
        "R3: take a primary that has applied everything for one that never opened",
        "planner/semi_sync/primary.py",
        " and not state.required_gtids <= seen.gtid_executed",
        "",
        STUCK,
    ),
    Mutant("R18: give way to a dead primary", PROMOTION, "if report.epoch != state.epoch:", "if False:", STUCK),
    Mutant("R18: never give way to the old primary", PROMOTION, "member == state.previous_primary", "False", STUCK),
    Mutant(
        "R18: give way to a member that lacks writes",
        PROMOTION,
        "state.required_gtids <= seen.gtid_executed and ",
        "",
        STUCK,
    ),
    Mutant("R18: give way to a member that has gone backwards", PROMOTION, " or report.lost", "", STUCK),
    Mutant("R18: give way to a member that has diverged", PROMOTION, " and not has_diverged", "", STUCK),
]
PROGRESS = "tests/unit/planner/test_progress.py"
MUTANTS += [
    Mutant("R16: keep writes that were given up", HIGH_WATER, "given_up |= more", "given_up &= more", RULES),
    Mutant(
        "R6: count a replica that would skip new writes",
        "planner/semi_sync/sync_set.py",
        " or report.errant.restrict(source.server_uuid)",
        "",
        PROGRESS,
    ),
    Mutant(
        "R18: take a large commit for a stall",
        "planner/local/stalls.py",
        " and now > self._synced_by",
        "",
        PROGRESS,
    ),
    Mutant(
        "R18: take slow tests for one that hangs",
        "planner/local/stalls.py",
        "= max(self._since",
        "= min(self._since",
        PROGRESS,
    ),
]
VERDICT, VITALS, HANDOVER = "planner/evidence/verdict.py", "planner/local/vitals.py", "planner/primary/handover.py"
VERDICTS = "tests/unit/planner/test_verdict.py"
MUTANTS += [
    Mutant(
        "R6: report a lock with old GTIDs", "planner/local/memory.py", "if seen and state.pr", "if state.pr", VERDICTS
    ),
    Mutant("R8: spare a busy former primary", VERDICT, "(is_given_up or ", "(", VERDICTS),
    Mutant("R18: take a late answer for a freeze", VERDICT, "report.frozen_sec", "report.unanswered_sec", VERDICTS),
    Mutant("R18: wait for a frozen server", VERDICT, " or is_frozen", "", VERDICTS),
    Mutant("R18: wait for a server that spins", VERDICT, " or pulse.still_seconds >= STALL_SECONDS", "", VERDICTS),
    Mutant(
        "R18: take checkpoints for commits", VITALS, " and now - self._committed_at < UNCOMMITTED_SECONDS", "", VERDICTS
    ),
    Mutant("R18: take load for a slow disk", VITALS, "not is_load and ", "", VERDICTS),
    Mutant(
        "R18: ignore the other disks", VERDICT, "not is_far_above(Part.DISK, own.figure, figure)", "False", VERDICTS
    ),
    Mutant("R18: hand over during a pause", VERDICT, " and state.is_failover_automatic", "", VERDICTS),
    Mutant("R18: hand over again and again", HANDOVER, "< _proof_seconds(state)", "< -1e9", VERDICTS),
]
CATALOG, RESTORES = "backup/storage/catalog.py", "tests/unit/backup/test_catalog.py"
DUTIES, KEPT = "planner/backup_duties.py", "tests/unit/backup/test_backup_duties.py"
MUTANTS += [
    Mutant(
        "R19: archive an unacknowledged tail", DUTIES, "return executed & GTIDSet", "return executed or GTIDSet", KEPT
    ),
    Mutant("R19: copy a replica with errant writes", DUTIES, " and distrust(report, use) is None", "", KEPT),
    Mutant("R19: replay what a restore gave up", CATALOG, "part.gtids & start.gtids", "part.gtids", RESTORES),
    Mutant("R19: begin with a backup that was given up", CATALOG, " if base.gtids <= start.gtids]", "]", RESTORES),
    Mutant("R19: replay across a gap", CATALOG, "None if missing else Route", "Route", RESTORES),
    Mutant(
        "R19: expire the base of the oldest promise", CATALOG, "base.at >= anchor.at", "base.at > anchor.at", RESTORES
    ),
    Mutant("R19: expire what a history inherits", CATALOG, "yield inherited.base", "pass", RESTORES),
]
DRILLS, TRIALS = "tests/unit/backup/test_drills.py", "tests/unit/backup/test_verifications.py"
COMMIT_TIMES, WRONG_STAMPS = "backup/storage/commit_times.py", "tests/unit/backup/test_commit_times.py"
LACKING, FORGIVEN = "backup/restoring/lacking_rows.py", "tests/unit/backup/test_lacking_rows.py"
STEP, STEP_MODEL = "planner/local/step.py", "tests/simulation/test_step_model.py"
MUTANTS += [
    Mutant("R19: let a drill expire production's backups", CATALOG, "return is_related and ", "return ", DRILLS),
    Mutant(
        "R19: guess between two histories",
        "backup/restoring/restore_point.py",
        "elif newest[1:]:",
        "elif False:",
        DRILLS,
    ),
    Mutant(
        "R19: restore rows in doubt",
        "backup/restoring/restore_point.py",
        "if risks and not",
        "if False and not",
        TRIALS,
    ),
    Mutant(
        "R19: install a copy that lacks rows",
        "operations/cluster_restore.py",
        "if built.differences and ",
        "if False and ",
        "tests/unit/operations/test_restore_steps.py",
    ),
    Mutant("R19: forgive every table", LACKING, "changed and changed <= self.names", "changed", FORGIVEN),
    Mutant("R19: replay rows ahead of their DDL", LACKING, "if has_statement:", "if False:", FORGIVEN),
    Mutant("R19: lose sight of a renamed table", LACKING, "in effect.new_names:", "in ():", FORGIVEN),
    Mutant("R19: call a base without rows verified", CATALOG, "base.emptied or self.is_wrong", "self.is_wrong", TRIALS),
    Mutant(
        "R19: write events in plain text",
        "backup/storage/sealed_file.py",
        "return stream.update(data)",
        "return data",
        "tests/unit/backup/test_sealed_file.py",
    ),
    Mutant("R19: trust a stamp from the future", COMMIT_TIMES, " if time <= ended]", "]", WRONG_STAMPS),
    Mutant("R19: guess the side of a commit", COMMIT_TIMES, "elif doubt:", "elif False:", WRONG_STAMPS),
    Mutant("R19: expire in a damaged repository", CATALOG, " or self.verified(history).outcome.is_damage", "", TRIALS),
    Mutant("step: open for an earlier state", STEP, "do.OPENING) and is_outdated", "do.OPENING) and False", STEP_MODEL),
    Mutant("step: open without a lease", STEP, "EnableWrites) and not ", "EnableWrites) and 0 and not ", STEP_MODEL),
    Mutant("step: stop writes during the drain", STEP, "return Turn.DRAIN", "pass", STEP_MODEL),
    Mutant("step: drain for ever", "planner/local/drain.py", " and now < self.holds_until", "", STEP_MODEL),
    Mutant("step: stop writes for an aborted switchover", STEP, "REPLAN if is_outdated", "REPLAN if False", STEP_MODEL),
    Mutant("step: stop writes without a leader", STEP, "REST if self._serves_on(state, now)", "REST if 0", STEP_MODEL),
    Mutant("step: outlast the lease", STEP, "if is_over and ", "if False and ", STEP_MODEL),
    Mutant("step: fence despite the failsafe", STEP, " and not self.failsafe_seconds(state, now)", "", STEP_MODEL),
    Mutant(
        "step: no failsafe in a switchover", STEP, "state.serving != self._me", "state.primary != self._me", STEP_MODEL
    ),
    Mutant(
        "step: drop the terms for an old state", STEP, "reports) if self.confirmed else None", "reports)", STEP_MODEL
    ),
    Mutant("step: fence only after the next probe", STEP, "if is_deposed and ", "if False and ", STEP_MODEL),
    Mutant("step: overlook an unobserved opening", STEP, " or self._may_have_opened)", ")", STEP_MODEL),
]
SYNC_SET, FAILOVER = "planner/semi_sync/sync_set.py", "planner/semi_sync/failover.py"
ZONE_MODEL = "tests/simulation/test_zone_model.py"
SCRIPT = ZONE_MODEL + "::test_a_change_or_a_fault_leaves_no_gap[{}-available]"
START = ZONE_MODEL + "::test_no_interleaving_breaks_a_rule_in_zones[zones, {}-short]"
ZONE_LOSS = ZONE_MODEL + "::test_the_loss_of_any_zone_does_what_explain_says[2+2+witness-power-available]"
MUTANTS += [
    Mutant("R20: let a near replica acknowledge", SYNC_SET, "passive=is_near", "passive=False", ZONE_LOSS),
    Mutant("R20: ask passive replicas", "cluster/state.py", "- len(self.passive) + (self.st", "+ (self.st", ZONE_LOSS),
    Mutant("R20: go on without any replica", SYNC_SET, " if is_alone else", " if False else", ZONE_LOSS),
    Mutant(
        "R20: claim two zones too early",
        "cluster/settings/zones.py",
        "< state.required_acks",
        "<= state.required_acks",
        START.format("db2 becomes passive"),
    ),
    Mutant("R20: lower k to what one zone gives", SYNC_SET, "near + 1", "near", START.format("turned on without b")),
    Mutant(
        "R20: fall back beside a far replica that works",
        SYNC_SET,
        "all(m in excused(",
        "any(m in excused(",
        SCRIPT.format("far_replica_is_lost"),
    ),
    Mutant(
        "R20: activate before k has risen",
        SYNC_SET,
        "if is_rising and",
        "if False and",
        SCRIPT.format("turned_off_and_on"),
    ),
    Mutant(
        "R20: leave a replica passive that has moved",
        SYNC_SET,
        '"it is outside the primary\'s zone"',
        '""',
        SCRIPT.format("members_move"),
    ),
    Mutant(
        "R20: admit a replica that is becoming passive",
        SYNC_SET,
        " and bool(_far(state, view))",
        " and False",
        SCRIPT.format("far_replicas_stall_during_a_lockout"),
    ),
    Mutant(
        "R20: do not wait for the other zone",
        FAILOVER,
        "is_sounder or is_zoned(state)",
        "is_sounder",
        SCRIPT.format("far_replicas_are_fenced_last"),
    ),
    Mutant(
        "R20: wait for a passive replica that is ahead",
        FAILOVER,
        "(poor, ahead, ())",
        "((),)",
        SCRIPT.format("passive_replica_is_ahead_and_dies"),
    ),
    Mutant(
        "R20: require what only a passive replica had",
        FAILOVER,
        "holds &= _testified(state, pool)",
        "pass",
        SCRIPT.format("zone_fails_host_by_host"),
    ),
    Mutant(
        "R20: take a passive replica's tail as committed",
        REPORTS,
        " and not has_tail",
        "",
        SCRIPT.format("zone_fails_host_by_host"),
    ),
]
FOLLOWING, SOURCES = "planner/local/sources.py", "tests/unit/planner/local/test_sources.py"
MUTANTS += [
    Mutant("R22: follow on a read-only server", FOLLOWING, "if not seen.writable or ", "if ", SOURCES),
    Mutant("R15: fetch a backlog again", FOLLOWING, "not found.runs and is_spent", "not found.runs", SOURCES),
    Mutant(
        "R15: drop a removed source's backlog",
        FOLLOWING,
        "return channel.received <= seen.gtid_executed | context.kept_backlog",
        "return True",
        SOURCES,
    ),
    Mutant(
        "R15: drop a former primary's backlog", FOLLOWING, " and channel.received <= seen.gtid_executed", "", SOURCES
    ),
    Mutant("R15: drop a followed backlog for its copy", FOLLOWING, ".spare_backlog", ".kept_backlog", SOURCES),
    Mutant("R22: apply a spare backlog", FOLLOWING, "found.applies and not is_spent", "found.applies", SOURCES),
    Mutant(
        "R15: drop an overtaken backlog without a copy",
        "controller/watchers/sources/backlog.py",
        "(is_doubted and in_place)",
        "False",
        "tests/unit/controller/test_backlog_watch.py",
    ),
    Mutant(
        "R15: replace a backlog's lasting copy by one that expires",
        "controller/watchers/data/kept_data.py",
        "0 < copy.until <= one.until",
        "copy.until <= one.until",
        "tests/unit/controller/test_kept_files.py",
    ),
    Mutant("R22: connect without the pin", FOLLOWING, "answers = may_connect and ", "answers = ", SOURCES),
    Mutant(
        "R22: pin a second authority",
        "cluster/rules/sources.py",
        "if not source.login.needs_pin:",
        "if False:",
        SOURCES,
    ),
    Mutant("R22: follow in a switchover", FOLLOWING, "state.primary == me", "state.serving == me", SOURCES),
    Mutant("R22: follow without a lease", STEP, "FollowSource) and not ", "FollowSource) and 0 and not ", SOURCES),
    Mutant("R22: acknowledge to the source", FOLLOWING, "seen.semi_sync.replica_enabled or ", "", SOURCES),
    Mutant("R22: follow without the whole copy", FOLLOWING, " if one.is_loaded_in(seen.gtid_executed)", "", SOURCES),
    Mutant("R22: follow an unchecked history", FOLLOWING, " and name not in context.unchecked_sources", "", SOURCES),
    Mutant("R22: claim a copy without data", FOLLOWING, " and bool(seen.gtid_executed)", "", SOURCES),
    Mutant("R22: count as fenced beside an applier", "reports/observation.py", "any(one.applies ", "any(0 ", SOURCES),
]
HARMLESS, STATEMENTS = "mysql/binlog/row_changes.py", "tests/unit/mysql/test_row_changes.py"
MUTANTS += [
    Mutant("R15: ignore a login at any host", HARMLESS, "'@'localhost'", "'@'[^']+'", STATEMENTS),
    Mutant("R15: ignore a login of raftctl", HARMLESS, "not is_raftctls and ", "", STATEMENTS),
    Mutant("R15: ignore a plugin that locks", HARMLESS, " != _LOCKING_PLUGIN", " != ''", STATEMENTS),
    Mutant("R15: ignore what follows a login", HARMLESS, "CATION.fullmatch(", "CATION.match(", STATEMENTS),
    Mutant(
        "R9: let a package's stop end the check",
        "controller/programs.py",
        "lambda *_: signal.alarm(_FINISH_SECONDS)",
        "signal.SIG_DFL",
        "tests/unit/controller/test_pre_start_check.py",
    ),
]
TRUST, TRUSTED = "planner/evidence/trust.py", "tests/unit/planner/test_trust.py"
IN_GROUP, ISOLATED = "planner/group/local.py", "tests/unit/planner/group/test_group_trust.py"
FETCH, FOLLOWER = "planner/semi_sync/last_writes.py", "planner/semi_sync/replica.py"
MUTANTS += [
    Mutant("R25: promote a member that lacks rows", TRUST, '"rows-missing", _ALL', '"rows-missing", _CHOICES', TRUSTED),
    Mutant("R25: no failover after a filter", TRUST, '"rows-filtered", _CHOICES', '"rows-filtered", _ALL', TRUSTED),
    Mutant("R25: no reads beside a delay", TRUST, '"delayed", _COPY', '"delayed", _CHOICES', TRUSTED),
    Mutant("R25: serve wrong rows", "controller/api/role.py", "None or distrust(report, Use.READS)", "None", TRUSTED),
    Mutant("R25: serve without a majority", IN_GROUP, "not view_of(seen).has_majority or ", "", ISOLATED),
    Mutant(
        "R25: serve after an expulsion",
        IN_GROUP,
        "not (may_open or _may_be_expelled(context))",
        "not may_open",
        ISOLATED,
    ),
    Mutant(
        "R25: open a second group unconfirmed",
        IN_GROUP,
        "context.group.is_back and ",
        "group.has_majority and ",
        ISOLATED,
    ),
    Mutant("R25: elect a member in doubt", IN_GROUP, "return WEIGHT_IN_DOUBT", "return WEIGHT_AVOIDED", ISOLATED),
    Mutant("R25: wait for a member that is back", "planner/group/views.py", '"" if is_needed else ', "", ISOLATED),
    Mutant("R25: fetch so often that no lease ends", FETCH, "self._count - 1", "0", TRUSTED),
    Mutant("R25: fetch from a member that receives", FETCH, " and report.fenced_epoch == state.epoch", "", TRUSTED),
    Mutant(
        "R25: fetch from the old primary", FETCH, "(state.previous_primary, *state.passive)", "state.passive", TRUSTED
    ),
    Mutant("R25: go on receiving from any source", FOLLOWER, "if works else None", "if True else None", TRUSTED),
]
NO_HARM, REBUILDS = "tests/unit/planner/test_no_harm.py", "planner/members/rebuilds.py"
ERRANT = "planner/semi_sync/errant.py"
NOTICE, RETRIES = "controller/mysqld_unit/pre_start_protocol.py", "tests/unit/controller/test_fencing_retries.py"
ABSENT, ABSENCE = "planner/semi_sync/absence.py", "tests/unit/planner/semi_sync/test_absence.py"
MUTANTS += [
    Mutant("R14: ignore the watchdog's proof", STEP, "if takes_its_word else", "if False else", STEP_MODEL),
    Mutant("R14: trust the watchdog against a look", STEP, "> self.permit.refutes_until", "> 0", NO_HARM),
    Mutant("R14: trust the watchdog without terms", STEP, "word = self.terms.has_terms and ", "word = ", NO_HARM),
    Mutant("R7: spare a silent primary with a lease", STEP, " and self.lease.left(now) == 0", "", NO_HARM),
    Mutant("R7: spare a silent primary with a source", STEP, "any(source.applies", "any(False", NO_HARM),
    Mutant("R7: spare a silent primary once opened", STEP, "closed = self.started_read_only = False", "x = 0", NO_HARM),
    Mutant("R7: trust a read-only start after its end", STEP, " or (is_down and self._has_run)", "", NO_HARM),
    Mutant("R23: let a late probe end a read-only start", STEP, "if is_late:", "if False:", NO_HARM),
    Mutant("R7: trust a read-only start of another boot", NOTICE, " == boot_id().encode()", ' != b""', RETRIES),
    Mutant("R7: trust a notice after a rollback", NOTICE, " and is_remembered(directory, files)", "", RETRIES),
    Mutant("R7: spare a silent primary for ever", STEP, " and now - self._seen_at < HANGING_SECONDS", "", NO_HARM),
    Mutant("R7: forget an opening that timed out", STEP, " or self._may_yet_open or ", " or ", NO_HARM),
    Mutant(
        "R7: overlook a dropped renewal",
        "controller/watchdog/watchdog.py",
        " or may_have_missed_a_lease",
        "",
        "tests/unit/controller/test_watchdog.py",
    ),
    Mutant("R23: lock out during a slow action", SYNC_SET, "if waited < ATTACHED_SECONDS and", "if False and", ABSENCE),
    Mutant("R23: trust a dead connection for ever", SYNC_SET, "if waited < ATTACHED_SECONDS and", "if", ABSENCE),
    Mutant("R6: do without a former primary that is well", ABSENT, " and is_slow(state, view, member)", "", ABSENCE),
    Mutant("R6: do without a former primary that acknowledges", ABSENT, "if has_left and member", "if member", ABSENCE),
    Mutant("R23: kill a read-only primary without a lease", STEP, " and not stays_closed)", ")", NO_HARM),
    Mutant("R14: await a restart without a failsafe", FAILOVER, " and _failsafe_can_hold(state, hearers)", "", NO_HARM),
    Mutant("R14: await a restart for ever", FAILOVER, "max(patience, ANNOUNCED_SECONDS)", "1e9", NO_HARM),
    Mutant(
        "R23: keep a former primary's tail",
        CHANGES,
        "{*state.proven_replicas, *command.sync_set}",
        "{*state.members}",
        NO_HARM,
    ),
    Mutant(
        "R23: keep what force-members gave up", CHANGES, "return set()", "return set(state.proven_replicas)", NO_HARM
    ),
    Mutant("R23: rebuild an errant replica that applies", REBUILDS, " in DIVERGED", " >= 0", NO_HARM),
    Mutant("R23: rebuild for harmless transactions", REBUILDS, "bool(report.errant) and ", "", NO_HARM),
    Mutant("R23: ask for a rebuild that must wait", REBUILDS, " if obstacle else None", " if False else None", NO_HARM),
    Mutant("R23: ask before the member has looked", REBUILDS, "if obstacle is None:", "if False:", NO_HARM),
    Mutant("R23: rebuild two errant replicas", REBUILDS, " or state.rebuilds or ", " or ", NO_HARM),
    Mutant("R23: rebuild an errant replica in a pause", REBUILDS, "state.paused is not None or ", "", NO_HARM),
    Mutant("R23: rebuild a drained errant replica", REBUILDS, "name in state.drains or ", "", NO_HARM),
    Mutant("R23: repeat a cancelled rebuild", REBUILDS, " or name in state.cancelled_rebuilds", "", NO_HARM),
    Mutant("R23: rebuild one that commits need", ERRANT, "others_suffice and ", "", NO_HARM),
    Mutant("R23: rebuild beside an absence", ERRANT, " and refuse_absence(state, view, name) is None", "", NO_HARM),
    Mutant("R23: copy a damaged primary", REBUILDS, "primary.damage or ", "", NO_HARM),
    Mutant("R23: rebuild an errant async member", ERRANT, "in state.data_members:", "in state.members:", NO_HARM),
    Mutant("R15: accept a loss for nobody", ERRANT, 'by="raftctl"', 'by="raftctl", is_accepted=True', NO_HARM),
    Mutant(
        "R7: trust a notice that stays",
        "controller/mysqld/reconciler.py",
        "elif self._is_notice_stale:",
        "elif False:",
        RETRIES,
    ),
    Mutant(
        "R23: kill after a pause of the host",
        "controller/watchdog/watchdog.py",
        "self._was_queued and ",
        "",
        "tests/unit/controller/test_watchdog.py",
    ),
    Mutant(
        "R23: give a cut-off replica the longer grace",
        "planner/semi_sync/sync_set.py",
        "replica.needs_rebuild or is_absent(state, view, member)",
        "replica.needs_rebuild",
        ABSENCE,
    ),
    Mutant(
        "R23: end a bystander's lock for no primary",
        "planner/group/local.py",
        "context.group.primary_awaits_members and ",
        "",
        "tests/unit/planner/group/test_group_habits.py",
    ),
    Mutant("R23: rebuild between two series", REBUILDS, "own == donors", "True", NO_HARM),
    Mutant("R23: cancel after erasing", REBUILDS, "mysql.incomplete and not", "False and not", NO_HARM),
    Mutant("R23: retry a history that does not fit", FOLLOWING, " and not is_refused", "", SOURCES),
    Mutant(
        "R23: clone unchecked",
        "controller/mysqld/rebuilder.py",
        "await self._ask_mysql(self.executor.check_clone, action.donor)",
        "pass",
        "tests/unit/controller/test_rebuilder.py",
    ),
]
INSTANCES, TRANSPORT = "raftnode/instances.py", "tests/unit/raftnode/test_transport.py"
FOLLOWER, FOLLOWING = "raftnode/following.py", "tests/unit/raftnode/test_following.py"
ADDRESSES, SOURCE_NAMES = "raftnode/addresses.py", "controller/mysqld/source_names.py"
MOVED_NAMES, MOVED = (
    "controller/watchers/replication/moved_names.py",
    "tests/unit/controller/watchers/test_moved_names.py",
)
LOGINS, HANGING = "planner/local/logins.py", "tests/unit/planner/local/test_logins.py"
MUTANTS += [
    Mutant("R24: accept a caller from anywhere", INSTANCES, "return is_from_address and", "return", TRANSPORT),
    Mutant("R24: accept a second process", INSTANCES, "caller.instance == self.at_address and ", "", TRANSPORT),
    Mutant("R24: accept a known copy", INSTANCES, " and not self.is_known_copy(caller, now)", "", TRANSPORT),
    Mutant("R24: follow DNS at once", ADDRESSES, ">= MOVE_SECONDS", ">= 0", TRANSPORT),
    Mutant("R24: follow a name without the nonce", FOLLOWER, "at_address.nonce == nonce", "True", FOLLOWING),
    Mutant("R24: ask the new address for the nonce", FOLLOWER, "swap(proven, ", "swap(new, ", FOLLOWING),
    Mutant("R24: ask the new address, not the link", FOLLOWER, "link.host, b", "self.ip.elsewhere[0], b", FOLLOWING),
    Mutant("R24: trust any link at once", FOLLOWER, "link.began_at_address or (", "True or (", FOLLOWING),
    Mutant("R24: take any link for the same machine", FOLLOWER, "link.host not in new", "True", FOLLOWING),
    Mutant("R24: trust a link to a known copy", FOLLOWER, " and new not in self.ip.copies", "", FOLLOWING),
    Mutant("R24: trust a dead link", FOLLOWER, "await asyncio.sleep(self.dead_link_seconds)", "pass", FOLLOWING),
    Mutant("R24: keep calling a replaced machine", ADDRESSES, "if self._is_same_machine:", "if True:", MOVED),
    Mutant("R24: forget the own address", ADDRESSES, "if self._is_same_machine and self.answer ==", "if 0 ==", MOVED),
    Mutant("R24: need DNS for IPv6 names", ADDRESSES, "if with_ipv6:", "if False:", MOVED),
    Mutant("R24: clone from wherever the name leads", SOURCE_NAMES, "if donor.proven and ", "if False and ", MOVED),
    Mutant("R24: move a channel without a login", MOVED_NAMES, "return new is Login.WORKS", "return True", MOVED),
    Mutant("R24: replicate as a copy", "planner/local/memory.py", "if known.is_copy and", "if False and", HANGING),
    Mutant("R18: stay busy for ever", VITALS, "self._began + BUSY_SECONDS_MAX", "math.inf", VERDICTS),
    Mutant("R18: take a heartbeat for a large commit", VITALS, ">= BULK_BYTES", "> 0", HANGING),
    Mutant("R18: end a large commit for its logins", LOGINS, "max(self._excused_until, until)", "-1", HANGING),
    Mutant(
        "R23: flee from logins that hang everywhere", LOGINS, "all(unanswered_by(heard, name)", "all(False", HANGING
    ),
]
STOP_PLAN, STOPPING = "planner/primary/controller_stop.py", "controller/shutdown.py"
LASTING, JOBS = "tests/unit/controller/test_shutdown.py", "tests/unit/hosts/test_systemd_services.py"
SERVICES = "hosts/services.py"
MUTANTS += [
    Mutant("R23: switch over in a pause", STOP_PLAN, ":= not_automatic(", ":= None and not_automatic(", LASTING),
    Mutant("R23: switch over without a majority", STOP_PLAN, "2 * len(staying) <=", "2 * len(staying) + 2 <=", LASTING),
    Mutant("R23: switch over to an ended controller", STOP_PLAN, " if not _has_gone(seen)}", "}", LASTING),
    Mutant(
        "R23: switch over in a bootstrap or an uninstall", STOPPING, "(is_own or is_restored)", "is_restored", LASTING
    ),
    Mutant("R23: switch over in a restore", STOPPING, "(is_own or is_restored)", "is_own", LASTING),
    Mutant("R23: switch over while all controllers stop", STOPPING, "timeout=TOGETHER_SECONDS", "timeout=0", LASTING),
    Mutant(
        "R23: switch over and leave at once", STOPPING, "await self.finish_switchover(since=epoch)", "pass", LASTING
    ),
    Mutant("R23: switch over and not follow", STOPPING, "timeout=ROLE_SECONDS", "timeout=0", LASTING),
    Mutant(
        "R23: switch over at a restart or a signal",
        SERVICES,
        '(self._names[Unit.CONTROLLER], "stop") not in jobs or ',
        "",
        JOBS,
    ),
    Mutant("R23: switch over in a shutdown", SERVICES, ' or ("shutdown.target", "start") in jobs', "", JOBS),
    Mutant("R23: switch over in an emergency", SERVICES, '!= "masked"', '!= ""', JOBS),
]
ABSENCES, BUDGET = "planner/members/absences.py", "tests/unit/planner/test_absences.py"
LEADER = "controller/coordination/leader.py"
MUTANTS += [
    Mutant("R23: count on a member that is about to go", ABSENCES, "m not in away and ", "m != name and ", BUDGET),
    Mutant("R23: plan with the policy available", ABSENCES, 'policy="strict"', 'policy="available"', BUDGET),
    Mutant("R23: hold back work on an absent member", ABSENCES, " or _is_away(state, view, name):", ":", BUDGET),
    Mutant("R23: end a stop before it has come", ABSENCES, "seconds > ANNOUNCED_SECONDS", "True", BUDGET),
    Mutant(
        "R23: end a stop before the return", ABSENCES, "if not _is_back(state, view, name) or (seen", "if (seen", BUDGET
    ),
    Mutant(
        "R23: plan two absences at once",
        LEADER,
        "_granting = asyncio.Lock()",
        "_granting = asyncio.Semaphore(2)",
        BUDGET,
    ),
    Mutant("R23: overlook a late entry", LEADER, "if is_announced else None", "if False else None", BUDGET),
    Mutant(
        "R17: go on after an old rehearsal",
        "client/rehearsed.py",
        'float("inf")) < seconds',
        'float("inf")) < 1e9',
        "tests/unit/operations/test_rehearsed.py",
    ),
]
ACCOUNTS, HOSTS = "mysql/accounts.py", "tests/unit/mysql/test_account_hosts.py"
MUTANTS += [
    Mutant(
        "R6: lock an account only at %",
        ACCOUNTS,
        'found.of(*users), "ACCOUNT LOCK", timeout',
        '[(user, ANYWHERE) for user in users], "ACCOUNT LOCK", timeout',
        HOSTS,
    ),
    Mutant("R6: trust a lock that a rename overtook", ACCOUNTS, "timeout).unlocked(*users)", "timeout).of()", HOSTS),
    Mutant("R6: give an unlocked host the password", ACCOUNTS, "if locked:  # first", "if False:  # first", HOSTS),
    Mutant("R6: rotate a host that the lock missed", ACCOUNTS, "found.unlocked(*locked)", "()", HOSTS),
]
# What `wiring.py` cannot remove: a call whose result is used, and calls outside the loops.
ROUND, LED = "planner/leader_step.py", "tests/unit/controller/wiring/test_leader_wiring.py"
MUTANTS += [
    Mutant("wiring: let nothing expire", ROUND, "(expired(state, now_ms) if is_time_settled else None)", "None", LED),
    Mutant("wiring: take no value back", ROUND, "or take_back(state, view)", "", LED),
    Mutant("wiring: end no stop", ROUND, "or end_of_stop(state, view, now_ms)", "", LED),
    Mutant("wiring: advance no timers", ROUND, "else next_step(state, view)", "else None", LED),
    Mutant("wiring: keep a slow leader", ROUND, "= quicker_leaders(state, view, leader)", "= ()", LED),
    Mutant("wiring: let no replica rest", ROUND, "replace(view, resting=tuple(resting))", "view", LED),
    Mutant(
        "wiring: report MySQL's own lag",
        "controller/mysqld/reconciler.py",
        "self._with_true_lag(found)",
        "found",
        "tests/unit/controller/wiring/test_reconciler_wiring.py",
    ),
    Mutant(
        "R6: extend no lock",
        "controller/mysqld/executor.py",
        "accounts.extend_locks(conn, locked,",
        "accounts.extend_locks(conn, (),",
        HOSTS,
    ),
    Mutant("R23: count on a dead member", ABSENCES, "not in away and _counts(state, view, m)", "not in away", BUDGET),
    Mutant(
        "status: ignore lag outside the sync set",
        "status/replication.py",
        "if row.drained_until or lag <=",
        "if row.name not in evidence.state.sync_set or row.drained_until or lag <=",
        "tests/unit/status/test_status_truth.py",
    ),
]
STATUS = "tests/simulation/test_status_model.py::test_status_is_true_during_each_fault"
MUTANTS += [
    Mutant(
        "status: OK without the writes on their way",
        "reports/facts.py",
        "max(applying, self.behind_seconds)",
        "applying",
        STATUS,
    ),
    Mutant("status: wait for ever", "reports/facts.py", "return self.stands_still or (", "return False and (", STATUS),
    Mutant(
        "status: warn of a copy that advances",
        "planner/local/waiting.py",
        " or job.done not in (0, before.done)",
        "",
        STATUS,
    ),
    Mutant(
        "status: advise a command that is refused",
        "status/catalogue.py",
        """primary's, so run ", REBUILD""",
        """primary's, so run ", REJOIN""",
        STATUS,
    ),
]

FIELDS, PLACES = "tests/unit/cluster/test_facts_as_fields.py", "tests/unit/planner/test_preferred_places.py"
LOSSES, REQUESTS, STOPS = "cluster/rules/losses.py", "cluster/rules/rebuilds.py", "cluster/rules/stops.py"
EDGE, SEEDING, WRITER = "migrations/log/edge.py", "migrations/log/seeding.py", "migrations/log/previous_release.py"
BEFORE, OLD_LOGS = "tests/unit/migrations/test_before_the_rise.py", "tests/unit/migrations/test_old_logs.py"
LATE = f"{OLD_LOGS}::test_an_entry_of_the_old_version_is_rejected_after_the_rise"
RISE = f"{OLD_LOGS}::test_all_members_have_the_leaders_fields_after_the_rise_and_what_came_just_before_it"
SEEDS = f"{OLD_LOGS}::test_nothing_is_forgotten_while_the_version_has_not_risen"
FOUNDING = f"{OLD_LOGS}::test_a_second_founding_does_not_end_the_way_back"
OVERTAKEN = f"{OLD_LOGS}::test_an_acceptance_that_the_promotion_has_overtaken_still_tells_what_was_kept"
NEW = f"{OLD_LOGS}::test_a_new_cluster_begins_with_todays_version"
GATE = f"{OLD_LOGS}::test_what_the_version_cannot_hold_never_enters_the_log"
NAMES = f"{OLD_LOGS}::test_a_persons_name_cannot_pass_for_raftctl"
MUTANTS += [
    Mutant("changes: forget when the cluster began", CHANGES, "founded_ms=command.at_ms", "founded_ms=0", FIELDS),
    Mutant(
        "changes: count handovers on after a person's switchover",
        CHANGES,
        "return replace(state, handover_attempts=0)",
        "return state",
        FIELDS,
    ),
    Mutant("changes: count no handover", CHANGES, "state.handover_attempts + 1", "state.handover_attempts", FIELDS),
    Mutant(
        "changes: count handovers on after a new when_slow",
        CHANGES,
        "state.settings.when_slow != before.when_slow",
        "False",
        FIELDS,
    ),
    Mutant(
        "changes: forget an aborted switchover", CHANGES, "aborted_version=state.version", "aborted_version=0", FIELDS
    ),
    Mutant(
        "changes: keep an abort after a promotion",
        CHANGES,
        "aborted_version=0, founding_attempts=attempts",
        "founding_attempts=attempts",
        FIELDS,
    ),
    Mutant(
        "changes: keep an abort after an election",
        CHANGES,
        "aborted_version=0, founding_attempts=0",
        "founding_attempts=0",
        FIELDS,
    ),
    Mutant("changes: count no founding", CHANGES, "state.founding_attempts + 1", "state.founding_attempts", FIELDS),
    Mutant(
        "changes: count foundings on after a complete one",
        CHANGES,
        "replace(state, founding_attempts=0)",
        "state",
        FIELDS,
    ),
    Mutant("changes: prove no replica of a new cluster", CHANGES, "return set(state.members)", "return set()", FIELDS),
    Mutant("changes: prove nothing by a join", CHANGES, " | c.CompleteJoin():", ":", FIELDS),
    Mutant(
        "changes: keep the proof of a removed member",
        CHANGES,
        " & state.members.keys() - {state.primary}",
        " - {state.primary}",
        FIELDS,
    ),
    Mutant("changes: forget when a change began", CHANGES, "PrimaryChange(began_ms=command.at_ms)", "last", FIELDS),
    Mutant("changes: forget when a change ended", CHANGES, "replace(last, completed_ms=command.at_ms)", "last", FIELDS),
    Mutant(
        "changes: forget when a group elected", CHANGES, "PrimaryChange(command.at_ms, command.at_ms)", "last", FIELDS
    ),
    Mutant(
        "changes: take a second target for a new failover",
        CHANGES,
        " and (last is None or last.is_complete)",
        "",
        FIELDS,
    ),
    Mutant("changes: take a group's switchover for a failover", CHANGES, " and was_primary and ", " and ", FIELDS),
    Mutant("changes: never complete a failover", CHANGES, "replace(last, is_complete=True)", "last", FIELDS),
    Mutant("changes: take a primary for a proven replica", CHANGES, " - {state.primary})),", ")),", NEW),
    Mutant("changes: prove nothing by a lockout", CHANGES, " | c.Lockout() | ", " | ", NO_HARM),
    Mutant(
        "changes: prove nothing by a promotion",
        CHANGES,
        "*state.proven_replicas, *command.sync_set",
        "*state.proven_replicas",
        NO_HARM,
    ),
    Mutant("changes: count no switch back", CHANGES, "back.attempts + 1", "back.attempts", PLACES),
    Mutant("changes: never forgive a switch back", CHANGES, "if has_lasted and ", "if False and ", PLACES),
    Mutant("changes: count a person's switch back", CHANGES, " or command.motive is Motive.REQUESTED", "", PLACES),
    Mutant("changes: overlook a person's choice", CHANGES, "chosen=command.target, ", "", PLACES),
    Mutant(
        "changes: overlook the choice of force-members",
        CHANGES,
        " | c.ForceMembers():\n            return replace(back",
        ":\n            return replace(back",
        PLACES,
    ),
    Mutant(
        "changes: keep the choice of an aborted switchover",
        CHANGES,
        "chosen=back.chosen_before",
        "chosen=back.chosen",
        PLACES,
    ),
    Mutant(
        "changes: lose a choice by raftctl's aborted switchover",
        CHANGES,
        "replace(back, chosen_before=back.chosen)",
        "back",
        PLACES,
    ),
    Mutant(
        "changes: keep a choice after the primary's return",
        CHANGES,
        'replace(back, chosen="", chosen_before="")',
        "back",
        PLACES,
    ),
    Mutant(
        "changes: keep a choice when the zone is set again",
        CHANGES,
        "            return SwitchBack()",
        "            return back",
        PLACES,
    ),
    Mutant(
        "changes: keep a choice when another zone is set",
        CHANGES,
        "state.settings.failover_prefer_zone != before.failover_prefer_zone",
        "False",
        PLACES,
    ),
    Mutant("losses: accept a loss for another failover", LOSSES, " and command.epoch == state.epoch", "", FIELDS),
    Mutant("losses: accept a loss after the promotion", LOSSES, "state.phase is Phase.FAILOVER and ", "", FIELDS),
    Mutant(
        "losses: let every failover lose writes",
        LOSSES,
        "c.BeginFailover(accepts_loss=True)",
        "c.BeginFailover()",
        FIELDS,
    ),
    Mutant("losses: overlook a later acceptance", LOSSES, " | c.AcceptLoss() if", " if", FIELDS),
    Mutant("losses: note one loss twice", LOSSES, " if not state.accepts_loss:", ":", FIELDS),
    Mutant(
        "losses: forget what a lossy failover kept",
        LOSSES,
        "Loss(state.epoch, command.target_gtids))",
        "Loss(state.epoch))",
        FIELDS,
    ),
    Mutant("losses: take force-members for a lossy failover", LOSSES, ", is_forced=True", "", FIELDS),
    Mutant("losses: keep losses without end", LOSSES, "losses[-LOSSES_MAX:-1]", "losses[:-1]", FIELDS),
    Mutant("losses: keep sets of any size", LOSSES, "size > KEPT_BYTES_MAX", "False", FIELDS),
    Mutant(
        "losses: end the lineage twice at force-members",
        LOSSES,
        " if not loss.is_forced), default",
        "), default",
        FIELDS,
    ),
    Mutant("losses: answer with an earlier loss", LOSSES, "loss.epoch > epoch and", "loss.epoch >= epoch and", FIELDS),
    Mutant(
        "losses: answer with another incarnation's loss",
        LOSSES,
        "if incarnation == state.incarnation else",
        "if True else",
        FIELDS,
    ),
    Mutant("rebuilds: rebuild the primary", REQUESTS, "command.member == state.primary", "False", FIELDS),
    Mutant("rebuilds: request one without a primary", REQUESTS, "if not state.primary:", "if False:", FIELDS),
    Mutant(
        "rebuilds: request the same one twice",
        REQUESTS,
        "state.rebuilds.get(command.member) == command.server_uuid",
        "False",
        FIELDS,
    ),
    Mutant(
        "rebuilds: end one that is not requested", REQUESTS, "command.member not in state.rebuilds:", "False:", FIELDS
    ),
    Mutant(
        "rebuilds: cancel one that is not requested",
        REQUESTS,
        "state if command.member in state.rebuilds else",
        "state if True else",
        FIELDS,
    ),
    Mutant("rebuilds: accept raftctl's own request", REQUESTS, "if command.is_accepted else", "if True else", FIELDS),
    Mutant(
        "rebuilds: let a new request inherit an acceptance", REQUESTS, "else accepted - {name}", "else accepted", FIELDS
    ),
    Mutant(
        "rebuilds: overlook the wish for the primary", REQUESTS, "if command.from_primary else", "if False else", FIELDS
    ),
    Mutant(
        "rebuilds: let a new request inherit a donor",
        REQUESTS,
        "else from_primary - {name}",
        "else from_primary",
        FIELDS,
    ),
    Mutant(
        "rebuilds: keep the donor after the request",
        REQUESTS,
        "from_primary & state.rebuilds.keys()",
        "from_primary",
        FIELDS,
    ),
    Mutant(
        "rebuilds: keep a cancellation after a new request",
        REQUESTS,
        "from_primary - {name}\n            cancelled.discard(name)",
        "from_primary - {name}",
        FIELDS,
    ),
    Mutant("rebuilds: overlook a later acceptance", REQUESTS, "accepted.add(name)", "pass", FIELDS),
    Mutant(
        "rebuilds: keep a cancellation after an acceptance",
        REQUESTS,
        "accepted.add(name)\n            cancelled.discard(name)",
        "accepted.add(name)",
        FIELDS,
    ),
    Mutant("rebuilds: accept nothing by member add", REQUESTS, "accepted.add(member.name)", "pass", FIELDS),
    Mutant("rebuilds: forget a cancellation", REQUESTS, "cancelled.add(name)", "pass", FIELDS),
    Mutant(
        "rebuilds: keep the acceptance of a cancelled one",
        REQUESTS,
        "accepted.discard(name)\n            cancelled.add",
        "cancelled.add",
        FIELDS,
    ),
    Mutant(
        "rebuilds: accept a joining member's second erasure",
        REQUESTS,
        "accepted.discard(name)\n            last",
        "last",
        FIELDS,
    ),
    Mutant(
        "rebuilds: keep the acceptance after the join",
        REQUESTS,
        "c.CompleteJoin(member=name):\n            accepted.discard(name)",
        "c.CompleteJoin():\n            pass",
        FIELDS,
    ),
    Mutant(
        "rebuilds: keep the acceptance after force-members",
        REQUESTS,
        "accepted & {*state.rebuilds, *state.joining}",
        "accepted",
        FIELDS,
    ),
    Mutant(
        "rebuilds: keep a removed member's cancellation",
        REQUESTS,
        "cancelled & state.members.keys()",
        "cancelled",
        FIELDS,
    ),
    Mutant("rebuilds: count a cancelled one as done", REQUESTS, "last if command.is_cancelled else ", "", FIELDS),
    Mutant(
        "stops: announce a stranger's",
        STOPS,
        "state if command.member in state.members else",
        "state if True else",
        FIELDS,
    ),
    Mutant("stops: forget the announcement", STOPS, "state.stops | {command.member: stop}", "state.stops", FIELDS),
    Mutant(
        "stops: let a late end count",
        STOPS,
        " and state.stops[command.member].index == command.announcement",
        "",
        FIELDS,
    ),
    Mutant("stops: never end one", STOPS, " or (isinstance(command, c.EndStop) and _ends(state, command))", "", FIELDS),
    Mutant("stops: keep a removed member's", STOPS, "isinstance(command, c.RemoveMember) or ", "", FIELDS),
    Mutant("stops: take each for a restart", STOPS, " and state.stops[member].is_restart", "", FIELDS),
    Mutant(
        "edge: apply today's entry before the rise",
        EDGE,
        "if has_risen(state) or state.phase is Phase.UNINITIALIZED:",
        "if not isinstance(command, c.RaiseVersion):",
        BEFORE,
    ),
    Mutant(
        "edge: apply an old entry after the rise",
        EDGE,
        "if has_risen(state):  # the leader",
        "if False:  # the leader",
        LATE,
    ),
    Mutant(
        "edge: keep the member's own seeds at the rise",
        EDGE,
        "seeding.with_seeds(state, unpack(envelope.content, seeding.Seeded))",
        "state",
        RISE,
    ),
    Mutant("edge: send no seeds with the rise", EDGE, "wrap(seeding.seeded(command, state))", "wrap(command)", RISE),
    Mutant(
        "edge: read no seeds from a snapshot",
        EDGE,
        "unpack(content, seeding.Seeded))\n\n\ndef write",
        "seeding.Seeded())\n\n\ndef write",
        SEEDS,
    ),
    Mutant(
        "edge: write today's snapshot before the rise",
        EDGE,
        "wrap(state) if has_risen(state) else",
        "wrap(state) if True else",
        BEFORE,
    ),
    Mutant(
        "edge: write today's entry before the rise",
        EDGE,
        "return previous_release.entry(state, command)",
        "return wrap(command)",
        BEFORE,
    ),
    Mutant(
        "edge: split a failover after the rise",
        EDGE,
        "(command,) if has_risen(state) else",
        "(command,) if False else",
        BEFORE,
    ),
    Mutant(
        "edge: begin a log with any command",
        EDGE,
        "wrap(command) if is_founding else",
        "wrap(command) if True else",
        BEFORE,
    ),
    Mutant(
        "edge: write a second founding",
        EDGE,
        "    if is_founding:\n        return Rejection.ALREADY_INITIALIZED",
        "    if is_founding:\n        return wrap(command)",
        FOUNDING,
    ),
    Mutant("seeding: apply the history to the seeds again", SEEDING, "entry.index > given.seeded_to", "True", BEFORE),
    Mutant(
        "seeding: lose what came just before the rise",
        SEEDING,
        "entry.index > given.seeded_to",
        "not given.seeds",
        RISE,
    ),
    Mutant("seeding: forget the seeds at each command", SEEDING, "newest), **_seeds(before))", "newest))", BEFORE),
    Mutant(
        "seeding: keep a founding that the history has forgotten",
        SEEDING,
        "if is_forgotten else state",
        "if False else state",
        BEFORE,
    ),
    Mutant("seeding: assume no forgotten promotion", SEEDING, "promoted_epoch=state.history[0].epoch, ", "", BEFORE),
    Mutant(
        "seeding: assume no forgotten choice",
        SEEDING,
        "SwitchBack(chosen=primary, chosen_before=primary)",
        "SwitchBack()",
        BEFORE,
    ),
    Mutant(
        "seeding: assume that a short history has forgotten",
        SEEDING,
        "len(state.history) < old.HISTORY_LIMIT",
        "not state.history",
        BEFORE,
    ),
    Mutant(
        "seeding: count handovers on after a new when_slow", SEEDING, '"when_slow" in entry.detail', "False", BEFORE
    ),
    Mutant(
        "seeding: count switch backs on after a new zone",
        SEEDING,
        '"failover_prefer_zone" in entry.detail',
        "False",
        BEFORE,
    ),
    Mutant("seeding: overlook what a person has set", SEEDING, "with_chosen(chosen, entry.detail)", "chosen", BEFORE),
    Mutant("seeding: doubt a whole history", SEEDING, "replace(chosen, is_complete=True)", "chosen", BEFORE),
    Mutant(
        "seeding: lose what an overtaken acceptance kept",
        SEEDING,
        "isinstance(command, c.AcceptLoss)",
        "False",
        OVERTAKEN,
    ),
    Mutant(
        "seeding: take an accepted rebuild for a lossy failover",
        SEEDING,
        ' if entry.detail.get("failover") == entry.epoch:',
        ":",
        BEFORE,
    ),
    Mutant(
        "seeding: take raftctl's rebuild for a person's",
        SEEDING,
        "is_accepted=is_by_a_person",
        "is_accepted=True",
        BEFORE,
    ),
    Mutant("seeding: overlook the wish for the primary", SEEDING, "entry.why.endswith(FROM_PRIMARY)", "False", BEFORE),
    Mutant("seeding: overlook a cancellation", SEEDING, "c.CancelRebuild(member=name)", "None", BEFORE),
    Mutant("seeding: count a cancelled rebuild as done", SEEDING, "entry.by == BY_CANCELLATION", "False", BEFORE),
    Mutant(
        "seeding: overlook member add",
        SEEDING,
        "Event.ADD_MEMBER if is_by_a_person",
        "Event.ADD_MEMBER if False",
        BEFORE,
    ),
    Mutant("seeding: keep a removed member's stop", SEEDING, "c.RemoveMember(based_on=0, member=name)", "None", BEFORE),
    Mutant("seeding: overlook a restart", SEEDING, 'bool(entry.detail.get("restart"))', "False", BEFORE),
    Mutant("seeding: never end a stop", SEEDING, 'entry.detail.get("announcement", 0)', "0", BEFORE),
    Mutant("seeding: lose what was kept", SEEDING, 'entry.detail.get("certificate", "")', '""', BEFORE),
    Mutant("seeding: overlook a slow primary", SEEDING, "entry.by == BY_WHEN_SLOW", "False", BEFORE),
    Mutant(
        "seeding: take a planned stop for a person's choice",
        SEEDING,
        ", BY_PLANNED_STOP.format(entry.before))",
        ",)",
        BEFORE,
    ),
    Mutant(
        "previous release: store no seeds",
        WRITER,
        "seeding.seeded(seeding.as_old(state), state)",
        "seeding.as_old(state)",
        SEEDS,
    ),
    Mutant(
        "previous release: refuse a lossy failover",
        WRITER,
        "isinstance(command, c.BeginFailover) and command.accepts_loss",
        "False",
        BEFORE,
    ),
    Mutant("previous release: accept the loss of the epoch before", WRITER, "state.epoch + 1", "state.epoch", BEFORE),
    Mutant(
        "previous release: refuse a cancellation", WRITER, "c.CancelRebuild, c.AnnounceStop", "c.AnnounceStop", BEFORE
    ),
    Mutant(
        "previous release: write what the version cannot hold", WRITER, "needs > state.cluster_version or ", "", GATE
    ),
    Mutant(
        "previous release: write a setting that the version cannot hold",
        WRITER,
        "isinstance(known, old.ChangeSettings)",
        "False",
        GATE,
    ),
    Mutant(
        "previous release: write a field that it would overlook", WRITER, " or _says_more(written, known)", "", GATE
    ),
    Mutant(
        "previous release: write a setting that it would overlook",
        WRITER,
        "isinstance(given, Settings | OutsideSource | SourceLogin) and",
        "False and",
        BEFORE,
    ),
    Mutant(
        "previous release: let raftctl's name accept no rebuild", WRITER, "_person(told.by) if", "told.by if", BEFORE
    ),
    Mutant(
        "previous release: let raftctl's name choose no primary",
        WRITER,
        "return replace(command, by=_person(command.by))\n        case c.BeginSwitchover(",
        "return command\n        case c.BeginSwitchover(",
        NAMES,
    ),
    Mutant("previous release: hide a slow primary", WRITER, "by=phrases.BY_WHEN_SLOW", "by=command.by", BEFORE),
    Mutant(
        "previous release: pass raftctl's switchover for a person's",
        WRITER,
        "return replace(command, by=phrases.BY_RAFTCTL)",
        "return command",
        BEFORE,
    ),
    Mutant(
        "previous release: pass raftctl's rebuild for a person's",
        WRITER,
        "if command.is_accepted else",
        "if True else",
        BEFORE,
    ),
    Mutant(
        "previous release: hide the wish for the primary",
        WRITER,
        " + phrases.FROM_PRIMARY * command.from_primary",
        "",
        BEFORE,
    ),
    Mutant(
        "previous release: hide that a rebuild was cancelled",
        WRITER,
        "by=phrases.BY_CANCELLATION",
        "by=command.by",
        BEFORE,
    ),
    Mutant(
        "previous release: pass a withdrawal for a person's change",
        WRITER,
        "if command.takes_back else",
        "if False else",
        BEFORE,
    ),
    Mutant(
        "previous release: let raftctl's name add no member",
        WRITER,
        "c.AddMember():\n            return replace(command, by=_person(command.by))",
        "c.AddMember():\n            return command",
        BEFORE,
    ),
]

RECORDS = "tests/unit/cluster/test_publishing.py"
MUTANTS += [
    Mutant(
        "publish: let a late writer win", "reports/publishing.py", "found.position > own.position", "False", RECORDS
    ),
    Mutant(
        "publish: order by the epoch alone",
        "reports/publishing.py",
        "return self.incarnation, self.epoch",
        "return 1, self.epoch",
        RECORDS,
    ),
    Mutant(
        "publish: take the name of another cluster",
        "reports/publishing.py",
        "if found.cluster_id != own.cluster_id or is_rival:",
        "if is_rival:",
        RECORDS,
    ),
    Mutant(
        "publish: let a late after_promote run on",
        "planner/local/role_hooks.py",
        "return record.running == AFTER_PROMOTE and (",
        "return False and (",
        "tests/unit/controller/coordination/test_role_hooks.py::test_the_next_controller_ends_a_late_promotion_hook",
    ),
]

ERROR_TEXTS = "tests/unit/mysql/test_error_texts.py"
QUOTES = "tests/unit/migrations/test_quotes.py"
MUTANTS += [
    Mutant(
        "texts: pass on the value that a statement's error quotes",
        "mysql/full_texts.py",
        "if not may_quote_data(code):",
        "if True:",
        ERROR_TEXTS,
    ),
    Mutant(
        "texts: pass on a record that InnoDB prints",
        "reports/error_texts.py",
        "if (record := RECORD.search(line)) else line",
        "if (record := None) else line",
        ERROR_TEXTS,
    ),
    Mutant(
        "texts: pass on the row that an old peer quotes",
        "controller/coordination/messages.py",
        "without_quotes(unpack(body, MemberMessage), body)",
        "unpack(body, MemberMessage)",
        QUOTES,
    ),
    Mutant(
        "texts: keep the row that an old snapshot quotes",
        "migrations/log/edge.py",
        "without_quotes(unpack(content, OldState), bytes(content))",
        "unpack(content, OldState)",
        QUOTES,
    ),
    Mutant(
        "texts: write the output of a hook into the history",
        "controller/coordination/hooks.py",
        "self._record(host, lines[0], planned)",
        "self._record(host, text, planned)",
        "tests/unit/controller/coordination/test_switchover_hook.py",
    ),
    Mutant(
        "hooks: run a new program as root that others can change",
        "bootstrap/checks/hook_programs.py",
        "warning if in_use.get(program.hook) == program.path else failure",
        "warning",
        "tests/unit/bootstrap/checks/test_hook_programs.py",
    ),
    Mutant(
        "requirements: admit a server that gives applications other results",
        "bootstrap/checks/preflight.py",
        "if row.refuses_new and not server.is_set_up:",
        "if False:",
        "tests/unit/bootstrap/checks/test_preflight.py",
    ),
    Mutant(
        "group: adopt a setting with which members serve old rows",
        "bootstrap/primary.py",
        " and live != SERVES_OLD_ROWS.get(name)",
        "",
        "tests/unit/bootstrap/test_existing_group.py",
    ),
    Mutant(
        "source: follow a replica that logs nothing of its own source",
        "planner/source_checks.py",
        "if facts.upstreams and not _logs_replicated(facts):",
        "if False:",
        "tests/unit/planner/local/test_sources.py",
    ),
    Mutant(
        "backup: take a new work_dir that accounts with FILE can read",
        "bootstrap/checks/backup_checks.py",
        "(failure if is_new else warning)",
        "warning",
        "tests/integration/backup/test_backup_survey.py",
    ),
    Mutant(
        "remove: let the former member serve old rows after a restart",
        "mysql/fencing.py",
        "SET PERSIST offline_mode",
        "SET GLOBAL offline_mode",
        "tests/integration/bootstrap/test_bootstrap_cluster.py",
    ),
    Mutant(
        "history: keep the output of a hook that an older controller has stored",
        "migrations/log/quotes.py",
        "if _SIGN_OF_HOOK.search(encoded):",
        "if False:",
        "tests/unit/migrations/test_quotes.py",
    ),
    Mutant(
        "logs: follow a link in mysqld's directory as root",
        "hosts/programs/read_error_log.py",
        'become(files["owner"])',
        "pass",
        "tests/unit/hosts/test_error_log_file.py",
    ),
]

FINDINGS = "tests/unit/cluster/test_source_findings.py"
FINDER = "tests/unit/controller/test_source_findings_watch.py"
OLD_FILES = "tests/unit/migrations/test_source_files.py"
STATE_SIZE = "tests/unit/cluster/test_state_size.py"
OLD_MARKS = "tests/unit/migrations/test_old_marks.py"
MUTANTS += [
    Mutant(
        "findings: let a later finding clear a changed history",
        "cluster/rules/sources.py",
        "{source.name: known.merged(found)}",
        "{source.name: found}",
        FINDINGS,
    ),
    Mutant(
        "findings: let a late comparison win",
        "cluster/source_findings.py",
        "other.compared.serial > self.compared.serial",
        "other.compared.serial",
        FINDINGS,
    ),
    Mutant(
        "findings: forget a changed history with a new login",
        "cluster/rules/sources.py",
        "if new.server_uuid == state.sources[new.name].server_uuid:",
        "if False:",
        FINDINGS,
    ),
    Mutant(
        "findings: count a table as equal whose name does not fit",
        "cluster/source_findings.py",
        "self.more_differ or fitting < len(self.differing)",
        "self.more_differ",
        FINDINGS,
    ),
    Mutant(
        "findings: act only on what the log has",
        "controller/watchers/sources/findings.py",
        "self._committed(channel).merged(self._uncommitted.get(channel, SourceFindings()))",
        "self._committed(channel)",
        FINDER,
    ),
    Mutant(
        "findings: propose only once",
        "controller/watchers/sources/findings.py",
        "if self._is_wanted(channel) and not self._committed(channel).includes(found.bounded())",
        "if False",
        FINDER,
    ),
    Mutant(
        "findings: confirm a comparison that the log lacks",
        "controller/watchers/sources/findings.py",
        "return self._committed(channel).compared == compared.bounded()",
        "return True",
        FINDER,
    ),
    Mutant(
        "findings: trust a state that is not confirmed",
        "controller/watchers/sources/findings.py",
        "if self._mysqld.confirmed:",
        "if True:",
        OLD_FILES,
    ),
    Mutant(
        "findings: remove the files before the log has them",
        "migrations/source_files.py",
        "if not uncommitted and has_risen(state):",
        "if has_risen(state):",
        OLD_FILES,
    ),
    Mutant(
        "findings: tell no peer before the rise",
        "migrations/source_files.py",
        "return {} if has_risen(state) else",
        "return {} if True else",
        OLD_FILES,
    ),
    Mutant(
        "marks: ignore the stored ones",
        "notifications/occurrences.py",
        "stored.get(name, new)",
        "new",
        "tests/unit/cluster/test_notifications.py",
    ),
    Mutant(
        "marks: seed none from an old entry",
        "migrations/log/seeding.py",
        "marks=marks_in(entry)",
        "marks={}",
        OLD_MARKS,
    ),
    Mutant(
        "size: keep a person's text whole",
        "cluster/apply.py",
        "history.with_short_texts(command)",
        "command",
        STATE_SIZE,
    ),
    Mutant(
        "size: seed a person's text whole",
        "migrations/log/seeding.py",
        "with_short_texts(command)",
        "command",
        STATE_SIZE,
    ),
    Mutant(
        "size: keep the old entries whole after the rise",
        "cluster/history.py",
        "tuple(map(_bounded, entries))",
        "entries",
        STATE_SIZE,
    ),
    Mutant(
        "R15: take raftctl's own rebuild for a person's",
        "planner/members/membership.py",
        "is_accepted=is_accepted,",
        "is_accepted=True,",
        "tests/unit/planner/test_damage_decisions.py",
    ),
    Mutant(
        "R15: take no errant transaction for proof of a write",
        "controller/watchers/data/kept_data.py",
        "if covered is None or not errant <= GTIDSet.parse(covered.executed or covered.gtids):",
        "if covered is None:",
        "tests/unit/controller/test_kept_files.py",
    ),
    Mutant(
        "R15: let a needed copy give way to a full disk",
        "controller/watchers/data/kept_data.py",
        "is_spare = not copy.is_needed and ",
        "is_spare = ",
        "tests/unit/controller/test_kept_files.py",
    ),
    Mutant(
        "R15: expire what is young and nowhere else",
        "backup/storage/expiry.py",
        "not in staying and date_of(item) >= cutoff)",
        "not in staying and False)",
        "tests/unit/backup/test_expiry.py",
    ),
    Mutant(
        "R15: erase a member that was written to, for lack of room",
        "controller/mysqld/rebuilder.py",
        " or (is_needed and self._can_wait())",
        "",
        "tests/unit/controller/test_rebuild_mishaps.py",
    ),
    Mutant(
        "R15: erase a needed copy while another replica reboots",
        "controller/mysqld/rebuilder.py",
        "commits_wait_seconds >= GONE_SECONDS",
        "commits_wait_seconds > 0",
        "tests/unit/controller/test_rebuild_mishaps.py",
    ),
    Mutant(
        "R15: delete the kept copies of a former member",
        "bootstrap/set_up.py",
        "(*kept_files.WITH_ROWS, ",
        "(kept_files.SAVED, ",
        "tests/unit/operations/test_newcomer.py",
    ),
    Mutant(
        "R15: rebuild the last member that has a table's rows",
        "planner/members/membership.py",
        "if not accepts_loss and (refusal :=",
        "if False and (refusal :=",
        "tests/unit/planner/test_trust.py",
    ),
    Mutant(
        "R25: fetch the last writes from a replica that skips rows",
        "planner/semi_sync/last_writes.py",
        "if report.fitness.forgives:",
        "if False:",
        "tests/unit/planner/test_trust.py",
    ),
    Mutant(
        "R25: call a table whole that became InnoDB before its rows came",
        "mysql/other_engines/recipient.py",
        "if gone and newest_in_innodb >",
        "if False and newest_in_innodb >",
        "tests/unit/mysql/test_table_sizes.py",
    ),
    Mutant(
        "R19: remember a founding that the backups do not name",
        "migrations/log/seeding.py",
        "replace(state, founded_ms=0) if is_forgotten else state",
        "state",
        "tests/unit/migrations/test_old_logs.py::test_a_founding_time_that_1_5_0_forgot_stays_unknown",
    ),
    Mutant(
        "R4: open once the relay log is empty, whatever became of it",
        "planner/semi_sync/primary.py",
        "do.WaitApplied(state.required_gtids - seen.gtid_executed)",
        "do.WaitApplied()",
        "tests/unit/planner/semi_sync/test_local_decisions.py",
    ),
    Mutant(
        "R13: let a member leave on what another has only received",
        "planner/semi_sync/sync_set.py",
        "everything <= o.keeps",
        "everything <= o.holds",
        "tests/unit/planner/local/test_synced.py",
    ),
    Mutant(
        "R13: stop counting an outsider on what members have only received",
        "planner/local/outside_acks.py",
        "gtids <= seen.keeps",
        "gtids <= seen.holds",
        "tests/unit/planner/local/test_outsiders.py",
    ),
    Mutant(
        "R13: catch up with what is only received",
        "planner/semi_sync/forgetting.py",
        "<= seen.keeps:",
        "<= seen.holds:",
        "tests/unit/planner/semi_sync/test_flushed_relay_log.py",
    ),
    Mutant(
        "R13: relax a new primary on what its reserve has only received",
        "planner/semi_sync/catch_up.py",
        "<= r.kept_transactions",
        "<= r.transactions",
        "tests/unit/planner/semi_sync/test_catch_up.py",
    ),
    Mutant(
        "R13: promote a target with what it has only received",
        "reports/facts.py",
        "else seen.keeps",
        "else seen.holds",
        "tests/unit/planner/local/test_synced.py",
    ),
    Mutant(
        "R13: blame the primary for a commit that a replica has only received",
        "controller/watchers/health/progress.py",
        "waiting <= one.keeps",
        "waiting <= one.holds",
        "tests/unit/controller/watchers/test_flusher_wiring.py",
    ),
    Mutant(
        "R13: report what is received as synced",
        "planner/local/memory.py",
        "if not (in_memory and known.flushed):",
        "if True:",
        "tests/unit/planner/local/test_synced.py",
    ),
    Mutant(
        "R13: remember for the next boot what is only received",
        "planner/evidence/high_water.py",
        "self.held.received - self._in_memory",
        "self.held.received",
        "tests/unit/planner/local/test_synced.py",
    ),
    Mutant(
        "R13: store the high water with what is only received",
        "controller/watchers/data/high_water.py",
        "high_water.to_store, self._saved",
        "high_water.held, self._saved",
        "tests/unit/controller/watchers/test_flusher_wiring.py",
    ),
    Mutant(
        "R13: count a sync of an earlier relay log",
        "planner/local/synced.py",
        "if sync.relay_log == self._relay_log:",
        "if True:",
        "tests/unit/planner/local/test_synced.py",
    ),
    Mutant(
        "R13: count what arrived during a sync",
        "planner/local/synced.py",
        "self._synced |= sync.backlog",
        "self._synced |= self._backlog",
        "tests/unit/planner/local/test_synced.py",
    ),
    Mutant(
        "R13: count a sync from before a restart of mysqld",
        "planner/local/synced.py",
        "if session != self._session or not",
        "if not",
        "tests/unit/planner/local/test_synced.py",
    ),
    Mutant(
        "R13: count the sync of a stop after the next start",
        "planner/local/synced.py",
        "case do.StartReceiver():\n                self._is_stopped = False",
        "case do.StartReceiver():\n                pass",
        "tests/unit/planner/local/test_synced.py",
    ),
    Mutant(
        "R13: connect directly before mysqld syncs each event",
        "planner/semi_sync/forgetting.py",
        "actions += (do.SyncRelayLog(each_event=True), action)",
        "actions.append(action)",
        "tests/unit/planner/semi_sync/test_flushed_relay_log.py",
    ),
    Mutant(
        "R13: plan to stop syncing on a direct channel",
        "planner/semi_sync/forgetting.py",
        "if seen.uses_flusher and context.flusher:",
        "if context.flusher:",
        "tests/unit/planner/semi_sync/test_flushed_relay_log.py",
    ),
    Mutant(
        "R13: leave a direct channel without syncs",
        "planner/semi_sync/forgetting.py",
        "if seen.uses_flusher and context.flushed and",
        "if context.flushed and",
        "tests/unit/planner/semi_sync/test_flushed_relay_log.py",
    ),
    Mutant(
        "R13: stop syncing without a look at the channel",
        "controller/mysqld/executor.py",
        "self._flusher.require_in_use(conn)",
        "pass",
        "tests/unit/controller/watchers/test_flusher_wiring.py",
    ),
    Mutant(
        "R13: receive behind a tear",
        "planner/semi_sync/replica.py",
        "if (context.forgot or context.torn) and is_sound",
        "if context.forgot and is_sound",
        "tests/unit/planner/semi_sync/test_flushed_relay_log.py",
    ),
    Mutant(
        "R13: discard acknowledged writes without having forgotten",
        "planner/semi_sync/forgetting.py",
        "return LocalPlan((do.MarkForgotten(),), note=note)",
        "pass",
        "tests/unit/planner/semi_sync/test_flushed_relay_log.py",
    ),
    Mutant(
        "R13: take a relay log that mysqld cannot open for empty",
        "planner/semi_sync/forgetting.py",
        "(seen.backlog or not _has_loaded(channel, context))",
        "seen.backlog",
        "tests/unit/planner/semi_sync/test_flushed_relay_log.py",
    ),
    Mutant(
        "R13: let a torn member that forgot count before it has caught up",
        "planner/local/memory.py",
        "torn=known.torn and not known.forgot",
        "torn=known.torn",
        "tests/unit/planner/semi_sync/test_flushed_relay_log.py",
    ),
    Mutant(
        "R13: choose the flusher before the rise",
        "planner/local/flusher.py",
        "not (facts.is_allowed and state",
        "not (state",
        "tests/unit/planner/local/test_flusher_choice.py",
    ),
    Mutant(
        "R13: allow the flusher before the rise",
        "controller/watchers/replication/flusher.py",
        "is_allowed=has_risen(self._context.log.state)",
        "is_allowed=True",
        "tests/unit/controller/watchers/test_flusher_wiring.py",
    ),
    Mutant(
        "R13: overlook a failed sync that only the flusher has seen",
        "controller/mysqld/executor.py",
        "if not self._flusher.hang_up() and not",
        "if not self._flusher.hang_up() and False and not",
        "tests/unit/controller/watchers/test_flusher_wiring.py",
    ),
    Mutant(
        "R13: trust the mark of the flusher after a failed sync",
        "controller/watchers/data/unsynced.py",
        "not (mark.flushed and mark.boot)",
        "not mark.flushed",
        "tests/unit/controller/watchers/test_unsynced.py",
    ),
    Mutant(
        "R13: let the mark of the flusher undo a loss of memory",
        "controller/watchers/data/unsynced.py",
        'boot = "" if self.forgot else self._mark.boot',
        "boot = self._mark.boot",
        "tests/unit/controller/watchers/test_unsynced.py",
    ),
    Mutant(
        "R13: let the mark of the flusher hide a tear",
        "controller/watchers/data/unsynced.py",
        "self._mark.boot if self._mark else self._boot",
        "self._boot",
        "tests/unit/controller/watchers/test_unsynced.py",
    ),
    Mutant(
        "R13: mark as flushed what was acknowledged from memory",
        "controller/watchers/data/unsynced.py",
        "if flushed and self.is_marked and not self.is_flushed:",
        "if False:",
        "tests/unit/controller/watchers/test_unsynced.py",
    ),
    Mutant(
        "R13: remove the mark of a torn relay log",
        "controller/watchers/data/unsynced.py",
        "is not None and not self.is_suspect:",
        "is not None and not self.forgot:",
        "tests/unit/controller/watchers/test_unsynced.py",
    ),
    Mutant(
        "R13: keep no mark while each event is synced",
        "controller/watchers/data/unsynced.py",
        "if acknowledges and self._mark is None:",
        "if False:",
        "tests/unit/controller/watchers/test_unsynced.py",
    ),
    Mutant(
        "R13: overlook a sync that has failed",
        "controller/watchers/data/unsynced.py",
        "if known != self._failed_syncs and not",
        "if False and not",
        "tests/unit/controller/watchers/test_unsynced.py",
    ),
    Mutant(
        "R13: tell the planner nothing of a tear",
        "controller/watchers/data/unsynced.py",
        "torn=mark.is_suspect",
        "torn=False",
        "tests/unit/controller/watchers/test_unsynced.py",
    ),
    Mutant(
        "R13: take the token of a sync when it has ended",
        "controller/watchers/data/unsynced.py",
        "synced.sync_done(sync)",
        "synced.sync_done(self._mysqld.memory.synced.sync_begins())",
        "tests/unit/controller/watchers/test_unsynced.py",
    ),
    Mutant(
        "R14: leave the flusher connected to the old primary",
        "controller/flusher/link.py",
        "self._ask_or_kill(Question.HANG_UP)",
        "self._ask_or_kill(Question.STATUS)",
        "tests/unit/controller/watchers/test_flusher_wiring.py",
    ),
    Mutant(
        "R26: keep the log after an accepted loss",
        "cluster/rules/stand_in.py",
        " and not state.accepts_loss",
        "",
        STAND_IN_RULES,
    ),
    Mutant(
        "R26: end the log although too few replicas may acknowledge",
        "cluster/rules/stand_in.py",
        "if state.is_short_of_replicas() else",
        "if False else",
        STAND_IN_RULES,
    ),
    Mutant(
        "R26: keep the log after `force-members`",
        "cluster/apply.py",
        "stand_in=None,",
        "stand_in=state.stand_in,",
        STAND_IN_RULES,
    ),
    Mutant(
        "R26: leave the witness out of the fence quorum",
        "cluster/state.py",
        " + (self.stand_in is not None)",
        "",
        STAND_IN_RULES,
    ),
    Mutant(
        "R26: promote on the witness's word without the replicas'",
        "planner/semi_sync/recovery.py",
        "if len(replicas) + 1 < state.fence_quorum():",
        "if False:",
        STAND_IN,
    ),
    Mutant(
        "R26: trust a witness that is not fenced",
        "planner/evidence/witness.py",
        "if log and is_fenced and",
        "if log and",
        STAND_IN,
    ),
    Mutant(
        "R26: take the report of an earlier log",
        "planner/evidence/witness.py",
        "(report.member, log.log) == (stand_in.witness, stand_in.log)",
        "report.member == stand_in.witness",
        STAND_IN,
    ),
    Mutant(
        "R26: trust a damaged log before it is whole again",
        "planner/local/witness_log.py",
        " and mark.awaited <= mark.start | logged",
        "",
        STAND_IN,
    ),
    Mutant(
        "R26: take a stream from a primary that has lost some of the log",
        "planner/local/witness_log.py",
        "if not logged <= has:",
        "if False:",
        STAND_IN,
    ),
    Mutant(
        "R26: take a crash's tail for replicated",
        "planner/local/replicated.py",
        " and last[0] == session",
        "",
        STAND_IN,
    ),
    Mutant(
        "R26: require a crash's tail of a primary that is promoted again",
        "planner/semi_sync/failover.py",
        "made.target_gtids & (needed | committed(state, view))",
        "made.target_gtids",
        STAND_IN,
    ),
    Mutant(
        "R26: begin no log for a member outside the sync set",
        "planner/semi_sync/leader.py",
        "if begin := begin_for_recovery(state, view, failover):",
        "if begin := None:",
        STAND_IN,
    ),
    Mutant(
        "R26: take a member without a channel for one that has fetched the log",
        "planner/semi_sync/recovery.py",
        "seen.channel is None or seen.channel.source",
        "seen.channel is not None and seen.channel.source",
        "tests/simulation/test_witness_model.py::test_a_pair_needs_no_person_after_this[member_outside_is_ahead_of_the_log]",
    ),
    Mutant(
        "R26: count on a witness that stays away",
        "planner/semi_sync/primary.py",
        "state.acting_witness and is_expected",
        "state.acting_witness",
        STAND_IN,
    ),
]
UNATOMIC, LEFT_OUT = "backup/saving/unatomic_ddl.py", "tests/unit/backup/test_unatomic_ddl.py"
JUDGE, JUDGED = "backup/storage/verdicts.py", "tests/unit/backup/test_verdicts.py"
MUTANTS += [
    Mutant("R19: leave out an InnoDB table's writes", UNATOMIC, "has_schema and is_known", "has_schema", LEFT_OUT),
    Mutant(
        "R19: drop a table with triggers", UNATOMIC, "{*copy.exact, *copy.with_triggers}", "{*copy.exact}", LEFT_OUT
    ),
    Mutant("R19: replay a DROP on another table", UNATOMIC, "|= self.defined & self._copy.exact", "|= set()", LEFT_OUT),
    Mutant("R19: convert a table twice", UNATOMIC, "& self._copy.were_outside", "& set()", LEFT_OUT),
    Mutant(
        "R19: keep a definition that DDL has changed twice",
        "backup/saving/other_rows.py",
        "if definitions.read(replay.conn, name) != known[name]:",
        "if False:",
        "tests/integration/backup/test_other_engines.py::test_a_statement_that_has_run_twice_is_noticed",
    ),
    Mutant("R19: prefer a replica with old drift", DUTIES, "use: Use = Use.DONOR", "use: Use = Use.BACKUP", KEPT),
    Mutant("R19: no backup beside old drift", DUTIES, ", *differing]", "]", KEPT),
    Mutant(
        "R19: restore old drift without a word",
        "cluster/rules/comparisons.py",
        "if drift is Drift.DEFINED:",
        "if drift not in CERTAIN:",
        JUDGED,
    ),
    Mutant(
        "R19: restore an earlier primary's rows", JUDGE, "if _is_unnoted(catalog, history, order):", "if 0:", JUDGED
    ),
    Mutant("R19: list times in doubt", CATALOG, "for doubt in self.doubts(history, base)]", "for doubt in ()]", TRIALS),
    Mutant(
        "R19: verify a copy that has differed", CATALOG, "self.is_wrong(base) or is_open", "self.is_wrong(base)", JUDGED
    ),
]
FINDINGS, FOUND = "cluster/rules/comparisons.py", "tests/unit/cluster/test_comparison_rules.py"
DIFFERS, ACTS = "reports/differences.py", "tests/unit/planner/test_differing_members.py"
REPAIR = "planner/members/comparisons.py"
MUTANTS += [
    Mutant("R27: take a result of an earlier epoch", FINDINGS, "command.epoch != state.epoch or ", "", FOUND),
    Mutant(
        "R27: let the primary confirm itself",
        FINDINGS,
        "= bool(replicas.keys() & result.equal)",
        "= bool(result.equal)",
        FOUND,
    ),
    Mutant("R27: blame a rewrite for old drift", FINDINGS, " and name in known.proven_ms", "", FOUND),
    Mutant(
        "R27: let a copy of the primary vote",
        FINDINGS,
        "return Drift.OUTNUMBERED if",
        "return Drift.OUTVOTED if",
        FOUND,
    ),
    Mutant("R27: rebuild again and again", FINDINGS, " or was_repaired)", ")", FOUND),
    Mutant(
        "R27: forget an earlier primary", FINDINGS, "DEFINED else Drift.SERVED", "DEFINED else Drift.OUTVOTED", FOUND
    ),
    Mutant("R27: settle a later request", FINDINGS, " or due.serial != result.serial", "", FOUND),
    Mutant(
        "R27: call a round with gaps equal", FINDINGS, "has_differences or done.gap_count", "has_differences", FOUND
    ),
    Mutant(
        "R27: no readers beside old drift", DIFFERS, "(self.has_rival and not self.drifts <= _UNOPPOSED)", "True", ACTS
    ),
    Mutant("R27: serve renumbered rows", DIFFERS, "bool(self.drifts & _FRESH) or ", "", ACTS),
    Mutant("R27: rebuild without certainty", REPAIR, "not differs.is_certain or ", "", ACTS),
    Mutant("R27: rebuild a needed replica", REPAIR, " and can_spare(state, view, name)", "", ACTS),
    Mutant("R27: promote it like any other", TRUST, "int(report.differs is not None)", "0", ACTS),
    Mutant("R27: let it acknowledge", "planner/semi_sync/sync_set.py", " or _set_aside(state, view, member)", "", ACTS),
]
