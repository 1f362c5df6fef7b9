"""Programs keep working: today's raftctl offers all that each release offered.

If one of these tests fails, add an alias (raftctl/migrations/old_names.py). Never change a record."""

from __future__ import annotations

import functools
import json
import re
from typing import Any

import pytest

from raftctl.cli.app import Output
from raftctl.cli.views.render import emit
from tests.compatibility import describe
from tests.compatibility.recorded import VERSIONS, lines, lost, newly_required, starting
from tests.compatibility.tour import fields
from tests.support.releases import RELEASES

today = functools.cache(describe.surface)
each_release = pytest.mark.parametrize("version", VERSIONS)

# 1.0.0 put another value into the same field, so no later release can satisfy both.
# docs/reference/compatibility.md says so.
REPLACED = {"0.1.0": {"reason below-floor", "answer explain.refusals[].reason = below-floor"}}
# 0.1.0 had one body for all changes of members. test_old_names.py sends what it accepted.
_TRANSLATED = re.compile(
    r"request /v1/(commands/init.*\.floor |members/add\.(name|role|zone|priority|member is none)"
    r"|members/(remove|rebuild|rejoin)\.(member|role|zone|priority)|members/set\.member)"
)


def offered(version: str, kind: str) -> set[str]:
    found = {line for line in lines(version, "surface") if line.startswith(f"{kind} ")} - REPLACED.get(version, set())
    assert found, f"the record of {version} has no {kind}"
    return found


KINDS = (
    *("command", "flag", "argument", "exit-code", "check-topic", "reason"),
    *("route", "metric", "inventory-key", "config-key", "variable", "playbook"),
)


@each_release
@pytest.mark.parametrize("kind", KINDS)
def test_what_a_release_offered_still_exists(version: str, kind: str) -> None:
    assert lost(offered(version, kind), today()) == set()


@each_release
def test_no_kind_of_recorded_fact_goes_untested(version: str) -> None:
    assert {line.split()[0] for line in lines(version, "surface")} == {*KINDS, "answer", "object", "request"}


@each_release
def test_no_command_requires_more_than_it_did(version: str) -> None:
    now = {line for line in today() if line.startswith(("flag ", "argument "))}
    assert newly_required(lines(version, "surface"), now) == set()


@each_release
def test_request_bodies_are_still_accepted(version: str) -> None:
    before = offered(version, "request")
    now = {line for line in today() if line.startswith("request ")}
    changed = lost(before, now) | newly_required(before, now)
    if version == "0.1.0":
        # It also refused a request without the name or the member, only later.
        changed -= {f"request /v1/members/{change}.name" for change in ("remove", "rebuild", "rejoin", "set")}
        changed -= {"request /v1/members/add.member", "request /v1/commands/init<command=init-cluster>.required_gtids"}
        changed = {line for line in changed if not _TRANSLATED.match(line)}
    assert changed == set()


def _old_fields(capsys: pytest.CaptureFixture[str]) -> set[str]:
    """The fields that a full answer of each type has when it is printed, described as `describe` does."""
    found = set()
    for name, kind in describe.ANSWERS.items():
        emit(describe.example(describe.find(kind)), Output.JSON)
        printed = json.loads(capsys.readouterr().out)
        for path in fields(printed, ""):
            if not re.search(r"[\[{]", path.rpartition(".")[2]):
                found.add(f"answer {name}{path} is {type(_at(printed, path)).__name__}")
    return found


def _at(value: Any, path: str) -> Any:
    for step in re.findall(r"\w+|\[]|\{}", path):
        value = value[0] if step == "[]" else next(iter(value.values())) if step == "{}" else value[step]
    return value


@each_release
def test_json_fields_keep_their_names_types_and_values(version: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert lost(offered(version, "answer"), today() | _old_fields(capsys)) == set()


@each_release
def test_json_objects_of_the_commands_keep_their_keys(version: str) -> None:
    now = [set(keys.split()) for keys in starting("object", today())]
    before = starting("object", offered(version, "object"))
    assert {keys for keys in before if not any(set(keys.split()) <= one for one in now)} == set()


@each_release
def test_the_documentation_lists_the_release(version: str) -> None:
    assert f"\n| {version} |" in (RELEASES.parents[2] / "docs/operate/upgrade.md").read_text()
