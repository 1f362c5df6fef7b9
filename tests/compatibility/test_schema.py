"""Today's raftctl reads what each release has stored, and exchanges messages with the last release.

If one of these tests fails, keep the encoded name (`msgspec.field(name=...)`), or write a migration."""

from __future__ import annotations

import functools
import json
import subprocess
import sys
from pathlib import Path

import pytest

from raftctl.migrations.log.version5 import commands, state
from tests.compatibility import describe
from tests.compatibility.recorded import VERSIONS, lines, lost, newly_required, starting
from tests.support.releases import LAST_RELEASE, Release

today = functools.cache(describe.schema)

FROZEN = {"command": commands.AnyCommand, "snapshot": state.ClusterState}  # they read the cluster versions 2 to 5
FROZEN_AT = "1.5.0"

# What the migration of format 1 translates. test_stored_files.py compares the values.
MIGRATED = {
    "0.1.0": {
        "command<command=init-cluster>.floor",
        "command<command=init-cluster>.required_gtids",
        "command<command=shrink-sync-set>.floor",
        "snapshot.floor",
        "snapshot.roster",
        "log-record.0:hard_state.2:floor",  # the same place in the array
        "controller.yaml.mysql.gate_seconds",
        "controller.yaml.mysql.user",
        "mysqld-files.owner",
        "secrets.json.accepted_keys[]",
        "secrets.json.admin_password",
        "secrets.json.cluster_key",
        "secrets.json.replication_passwords{}",
        "secrets.json.mysql_key",
    }
}

# In an array only the place is encoded. A new name is harmless if the meaning stays, which a person must judge.
RENAMED_IN_ARRAYS = {"hello<type=hello>.0:oldest": "hello<type=hello>.0:version"}


def facts(word: str, among: set[str]) -> set[str]:
    found = starting(word, among)
    assert found
    for new, old in RENAMED_IN_ARRAYS.items():
        found = {line.replace(new, old) for line in found}
    return found


def of_the_log(stored: set[str]) -> set[str]:
    return {line for line in stored if line.startswith(tuple(FROZEN))}


def frozen() -> set[str]:
    return {line for name, kind in FROZEN.items() for line in describe.facts_of(kind, name)}


def path_of(line: str) -> str:
    return line.split(maxsplit=1)[0]


def changed(before: set[str], now: set[str]) -> set[str]:
    """The fields that are gone, have moved or have another type; and those that a writer of `before` would lack."""
    return set(map(path_of, lost(before, now) | newly_required(before, now)))


def undecodable(written: set[str], reader: set[str]) -> set[str]:
    """The facts that make a reader drop a whole message. It overlooks a field that it does not know.

    These are: another type or value in a field that it knows, a variant that it lacks, and a missing required field."""
    known = set(map(path_of, reader))
    unions = {path.rpartition("<")[0] for path in known if path.endswith(">")}
    new = lost(written, reader)
    return (
        {line for line in new if path_of(line) in known}
        | {line for line in new if path_of(line).endswith(">") and path_of(line).rpartition("<")[0] in unions}
        | newly_required(written, reader) - set(map(path_of, written))
    )


@pytest.mark.parametrize("version", VERSIONS)
def test_stored_fields_keep_their_encoding(version: str) -> None:
    stored = facts("stored", today())
    read = stored - of_the_log(stored) | frozen()
    dropped = {"controller.yaml.no_rollback_to"}  # by migrations/files.py
    assert changed(facts("stored", lines(version, "schema")), read) - dropped == MIGRATED.get(version, set())


def test_the_frozen_log_has_exactly_the_types_of_its_release() -> None:
    """It shares some with today's code, such as `Member`. Copy such a type to version5/ before you change it."""
    assert frozen() == of_the_log(facts("stored", lines(FROZEN_AT, "schema")))


def test_the_frozen_log_has_the_defaults_of_its_release(tmp_path: Path) -> None:
    """An entry of an earlier release lacks the later fields, so their defaults decide what it does."""
    script = "import describe as d, json; print(json.dumps({n: d.defaults_of(d.find(d.STORED[n])) for n in %r}))"
    release = Release(FROZEN_AT, tmp_path)
    environment = release.environment | {"PYTHONPATH": f"{release.tree}:{Path(describe.__file__).parent}"}
    theirs = subprocess.check_output([sys.executable, "-c", script % list(FROZEN)], env=environment, timeout=300)
    assert {name: describe.defaults_of(kind) for name, kind in FROZEN.items()} == json.loads(theirs)


def test_the_last_release_speaks_a_protocol_of_today() -> None:
    assert facts("protocol", lines(LAST_RELEASE, "schema")) & facts("protocol", today())


def test_the_messages_of_the_last_release_are_read_whole() -> None:
    # It has null in these fields only in what it reads from its own predecessors.
    never_null = {"report.timers", "shared.read_only_schemas", "certificate.days_old", "facts.hooks", "facts.rehearsed"}
    never_read = {"group.waiting_commits", "group.waiting_probes"}
    paths = changed(facts("sent", lines(LAST_RELEASE, "schema")), facts("sent", today()))
    assert {".".join(path.split(".")[-2:]) for path in paths} == never_null | never_read


def test_the_last_release_can_decode_todays_messages() -> None:
    only_after_the_rise = {"member<type=ask>.request<type=propose> is object"}
    only_to_todays_primary = {"member<type=ask-member>.question<type=table-files> is object"}
    found = undecodable(facts("sent", today()), facts("sent", lines(LAST_RELEASE, "schema")))
    assert found == only_after_the_rise | only_to_todays_primary


def test_what_a_reader_cannot_decode_is_found() -> None:
    both = {"m<t=a> is object", "m<t=a>.phase = one", "m<t=a>.count is int"}
    reader = both | {"m<t=a>.gone is str", "m<t=a>.gone is required", "m<t=a>.optional is str"}
    harmful = {"m<t=b> is object", "m<t=a>.phase = two", "m<t=a>.count is none"}
    harmless = {"m<t=a>.new is str", "m<t=a>.new is required", "m<t=a>.later<t=c> is object"}
    assert undecodable(both | harmful | harmless, reader) == harmful | {"m<t=a>.gone"}
