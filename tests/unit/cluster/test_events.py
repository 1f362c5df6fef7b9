"""The catalogue has every event that raftctl writes, and tolerates those of other releases."""

from __future__ import annotations

import ast
import json
import re
from pathlib import Path
from typing import get_args

import pytest

import raftctl
from raftctl.cluster import commands as c
from raftctl.cluster.codec import from_json, pack, to_json, unpack
from raftctl.cluster.events import Event, Severity
from tests.support.builders.planner_builders import a_state, applied

SOURCES = [path.read_text() for path in sorted(Path(raftctl.__file__).parent.rglob("*.py"))]
TAGS = {command.__struct_config__.tag for command in get_args(c.AnyCommand) if command is not c.Record}
RECORDED_BY_1_0_0 = """
    accounts-missing data-damaged errant-not-saved errant-saved errant-transactions errant-transactions-gone
    fence-from-outside fenced fencing-failed first-write held-back hook opened queries-ended rebuild-started rebuilt
    rejoined sessions-ended settings-restored start-check-failed unacknowledged-kept unacknowledged-removed
    watchdog-back watchdog-down watchdog-restarted
"""


def test_every_command_is_in_the_catalogue() -> None:
    assert TAGS - set(Event) == {c.AcceptRebuild.__struct_config__.tag}
    accepted = applied(a_state(rebuilds={"db2": "uuid"}), c.AcceptRebuild(member="db2"))
    assert accepted.history[-1].kind == Event.LOSS_ACCEPTED, "the history shows that one as an accepted loss"


def test_released_kinds_keep_their_text() -> None:
    assert set(RECORDED_BY_1_0_0.split()) - set(Event) == set()


def test_every_recorded_kind_comes_from_the_catalogue() -> None:
    """`Record` and `AddHistory` accept any text, and so does `Event(...)`: mypy cannot check their callers."""
    kinds = [
        kind
        for source in SOURCES
        if re.search(r"Record\(|AddHistory\(|history\.add\(|\bEvent\(", source)
        for call in ast.walk(ast.parse(source))
        if isinstance(call, ast.Call)
        and re.search(r"(\bRecord|AddHistory|history\.add|^Event)$", ast.unparse(call.func))
        for kind in (*call.args[:1], *(given.value for given in call.keywords if given.arg == "kind"))
    ]
    assert {"Event.HELD_BACK", "Event.START_CHECK_FAILED", "Event.HOOK"} <= {ast.unparse(kind) for kind in kinds}
    assert [ast.unparse(kind) for kind in kinds if isinstance(kind, (ast.Constant, ast.JoinedStr))] == []


def test_a_stored_kind_finds_its_event() -> None:
    assert Event("fencing-failed") is Event.FENCING_FAILED
    assert Event("fencing-failed").severity is Severity.CRITICAL


@pytest.mark.parametrize("kind", ["fenced", "guard-down", "from-a-later-release"])
def test_an_event_is_stored_as_its_text(kind: str) -> None:
    record, plain = (c.Record(kind=given, member="db1", epoch=1) for given in (Event(kind), kind))
    assert (pack(record), to_json(record), json.dumps(record.kind)) == (pack(plain), to_json(plain), f'"{kind}"')
    assert unpack(pack(record), c.AnyCommand) == from_json(to_json(record), c.AnyCommand) == plain


def test_an_unknown_kind_is_info_and_stays_out_of_the_catalogue() -> None:
    event = Event("guard-down")
    assert (str(event), event.severity, event.meaning) == ("guard-down", Severity.INFO, "")
    assert "guard-down" not in set(Event)
