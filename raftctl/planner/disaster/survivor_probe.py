"""What `raftctl force-members` learns of one member."""

from __future__ import annotations

import msgspec

from raftctl.planner.evidence.trust import Use, lacking_rows, refuse_promotion
from raftctl.planner.refusal import Reason
from raftctl.reports.facts import MemberFacts, MySQLState
from raftctl.reports.observation import MySQLObservation


class SurvivorProbe(msgspec.Struct, frozen=True, kw_only=True):
    """How a member answered over the API, MySQL and SSH. An empty error means success."""

    facts: MemberFacts | None = None  # what the member's controller answered over the API
    facts_error: str = ""
    mysql: MySQLObservation | None = None  # what the member's mysqld answered
    mysql_answers: bool = False  # true also if mysqld refuses the login
    mysql_error: str = ""
    host_error: str = ""  # why the SSH connection failed

    def named(self, seen: MySQLObservation) -> MySQLObservation:
        """Return `seen` with its source's host name. mysqld itself may know only the IP address."""
        told = self.facts.report.observation if self.facts else None
        if seen.channel and told and told.channel and told.channel.source_ip == seen.channel.source_host:
            channel = msgspec.structs.replace(seen.channel, source_host=told.channel.source_host)
            return msgspec.structs.replace(seen, channel=channel)
        return seen

    @property
    def is_half_copied(self) -> bool:
        """Whether an unfinished CLONE left this member without usable data."""
        told = self.facts.report.mysql if self.facts else None
        return told is not None and (told.incomplete or told.state is MySQLState.REBUILDING)

    @property
    def damage(self) -> str:
        """InnoDB's message about damaged data, "" if there is none."""
        return self.facts.report.damage if self.facts else ""

    @property
    def unfit(self) -> str:
        """Why this member may lack rows although it has their GTIDs, or could not take over. "" if it is fit."""
        if self.facts is None or self.votes:
            return self.facts.report.unfit if self.facts else ""
        if self.facts.state.engine.traits.vets_members and self.mysql and self.mysql.by_hand.filters:
            return f"it has {', '.join(self.mysql.by_hand.filters)}, which a member of a group must not have"
        return self.facts.report.unfit or self.facts.report.fitness.unfit_as_data

    @property
    def flaw(self) -> str:
        """Why it is unfit, or which rows it lacks. Only a person may choose such a member."""
        if self.unfit or self.facts is None:
            return self.unfit
        report = self.facts.report
        refusal = refuse_promotion(self.facts.state, report, Use.FOUNDING, accepts_loss=False)
        return lacking_rows(self.facts.state, report) if refusal and refusal.reason is Reason.WOULD_LOSE_WRITES else ""

    @property
    def votes(self) -> bool:
        """Whether its controller answers, and its own log gives it a vote."""
        own = self.facts.state.members.get(self.facts.node) if self.facts else None
        return own is not None and own.should_vote

    @property
    def delay_seconds(self) -> int:
        """The SOURCE_DELAY of a member that does not vote."""
        return self.mysql.by_hand.delay_seconds if self.mysql and not self.votes else 0

    @property
    def forgot(self) -> bool:
        """Whether this member may have lost writes that it acknowledged from memory (rule R13)."""
        return self.facts is not None and self.facts.report.forgot

    @property
    def is_up(self) -> bool:
        """Whether the controller, SSH and mysqld (if the member has one) all answered."""
        is_witness = self.facts is not None and self.facts.report.mysql is None
        return self.facts is not None and not self.host_error and (is_witness or self.mysql is not None)

    @property
    def answers(self) -> tuple[str, ...]:
        """Which of "API", "MySQL" and "SSH" answered on this member."""
        ways = {"API": self.facts is not None, "MySQL": self.mysql_answers, "SSH": not self.host_error}
        return tuple(way for way, answered in ways.items() if answered)
