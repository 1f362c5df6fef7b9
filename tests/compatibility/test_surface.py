"""Programs keep working: today's raftctl offers all that the last release offered.

Remove a name only where users gain. Then list it in `removed.py`, and give its replacement in the changelog. Never
change a record."""

from __future__ import annotations

import functools

import pytest

from tests.compatibility import describe
from tests.compatibility.recorded import VERSIONS, lines, lost, newly_required, starting
from tests.compatibility.removed import REMOVED, REMOVED_LINES, promised
from tests.support.releases import LAST_RELEASE, RELEASES

PROJECT = RELEASES.parents[2]
KINDS = (
    *("command", "flag", "argument", "exit-code", "check-topic", "reason"),
    *("route", "metric", "inventory-key", "config-key", "variable", "playbook", "answer"),
)

today = functools.cache(describe.surface)


def offered(kind: str) -> set[str]:
    found = {line for line in promised("surface") if line.startswith(f"{kind} ")}
    assert found, f"the record of {LAST_RELEASE} has no {kind}"
    return found


def is_never_null_now(line: str) -> bool:
    """A program loses nothing if a field of an answer always has a value. The line of its other type must hold."""
    return line.startswith("answer ") and line.endswith(" is none")


@pytest.mark.parametrize("kind", KINDS)
def test_what_the_last_release_offered_still_exists(kind: str) -> None:
    gone = lost(offered(kind), today())
    shared = {line.split()[-1] for line in today() if line.startswith("playbook * ")}  # in the included files
    gone = {line for line in gone if not (kind == "playbook" and line.split()[-1] in shared)}
    assert {line for line in gone if not is_never_null_now(line)} == set()


def test_no_kind_of_recorded_fact_goes_untested() -> None:
    assert {line.split()[0] for line in lines(LAST_RELEASE, "surface")} == {*KINDS, "object", "request"}


def test_no_command_requires_more_than_it_did() -> None:
    now = {line for line in today() if line.startswith(("flag ", "argument "))}
    assert newly_required(lines(LAST_RELEASE, "surface"), now) == set()


def test_request_bodies_are_still_accepted() -> None:
    before = offered("request")
    now = {line for line in today() if line.startswith("request ")}
    assert lost(before, now) | newly_required(before, now) == set()


def test_json_objects_of_the_commands_keep_their_keys() -> None:
    now = [set(keys.split()) for keys in starting("object", today())]
    before = starting("object", offered("object"))
    assert {keys for keys in before if not any(set(keys.split()) <= one for one in now)} == set()


def test_the_list_of_removed_names_has_only_what_the_last_release_offered_and_is_gone() -> None:
    assert REMOVED_LINES - lines(LAST_RELEASE, "surface") - lines(LAST_RELEASE, "answers") == set()
    assert REMOVED_LINES & today() == set()


def test_the_changelog_names_each_removed_name() -> None:
    since, found, _ = (PROJECT / "CHANGELOG.md").read_text().partition(f"\n## [{LAST_RELEASE}]")
    assert found
    assert [name for name in REMOVED if f"`{name}`" not in since] == []


@pytest.mark.parametrize("version", VERSIONS)
def test_the_documentation_lists_the_release(version: str) -> None:
    assert f"\n| {version} |" in (PROJECT / "docs/operate/upgrade.md").read_text()
