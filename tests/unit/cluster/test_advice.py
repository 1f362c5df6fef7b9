"""Every issue that `raftctl status` shows comes with what to do."""

from __future__ import annotations

import re

from typer.main import get_command

from raftctl.cli.main import app
from raftctl.status.model import Issue, IssueCode
from raftctl.status.steps import AWAY, FAILING, HELD, advice
from tests.support.builders.member_facts import healthy, leaderless, status_of


def test_each_issue_has_advice():
    assert [code for code in IssueCode if not (code.entry.advice or code.entry.manual)] == []


def test_only_a_lost_majority_is_a_reason_for_force_members():
    lost = Issue(IssueCode.NO_QUORUM, None, "")
    electing = leaderless(healthy())
    assert "force-members" in advice(lost, status_of(members={}, answers={"db1": electing["db1"]}))
    assert "force-members" not in advice(lost, status_of(members={}, answers=electing))


def test_each_command_in_the_advice_exists():
    texts = [code.entry.advice + code.entry.manual for code in IssueCode]
    texts += [form.advice for code in IssueCode for form in code.entry.cases.values()]
    lines = [line for text in (*texts, AWAY, FAILING, HELD) for line in re.findall("`raftctl (.*?)`", text)]
    assert lines
    program = get_command(app)
    for line in lines:
        command = program
        for word in line.split():
            command = getattr(command, "commands", {}).get(word, command)
        assert not hasattr(command, "commands"), line
