"""What controllers would answer to a scrape, from the answers of `member_facts`."""

from __future__ import annotations

from typing import Any

from prometheus_client.parser import text_string_to_metric_families

from raftctl.controller.api.metrics import Sample, render
from raftctl.reports.facts import MemberFacts, MySQLState
from tests.support.builders.member_facts import status_of


def sample_of(name: str, answers: dict[str, MemberFacts], **changes: Any) -> Sample:
    """Return the sample of `name`, whose controller hears only the members in `answers`."""
    own = answers[name]
    mysql, seen = own.report.mysql, own.report.observation
    values = {
        "term": own.raft.term,
        "role": own.raft.state,
        "leader": own.raft.leader,
        "elections": 0,
        "log_index": own.raft.log_index,
        "controllers": len(answers),
        "epoch": own.state.epoch,
        "primary": own.state.primary,
        "replicas": len(own.state.sync_set) - 1,
        "writable": mysql is not None and mysql.state is MySQLState.PRIMARY,
        "group": seen.group if seen else None,
        "mysqld_state": mysql.state.value if mysql else None,
        "source": seen.semi_sync if seen else None,
        "status": status_of(members=own.state.members, answers=dict.fromkeys(own.state.members, "silent") | answers),
    }
    return Sample(**values | changes)


def series_of(sample: Sample) -> list[Any]:
    return [one for family in text_string_to_metric_families(render(sample).decode()) for one in family.samples]
