"""The encoding of what raftctl stores and sends stays the same.

If one of these tests fails, keep the encoded name (`msgspec.field(name=...)`), or write a migration."""

from __future__ import annotations

import functools

import pytest

from raftctl.cluster.state import SETTING_VERSIONS, Settings
from tests.compatibility import describe
from tests.compatibility.recorded import VERSIONS, lines, lost, newly_required, number, starting

today = functools.cache(describe.schema)

# Releases that run beside today's in one cluster. 0.1.0 is migrated while its controllers are stopped.
PEERS = [version for version in VERSIONS if version != "0.1.0"]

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


def changed(version: str, word: str) -> set[str]:
    """The fields of the release that are gone, have moved or have another type; and those that it would lack."""
    before, now = (
        {one for one in found if one.startswith(f"{word} ")} for found in (lines(version, "schema"), today())
    )
    assert before
    for new, old in RENAMED_IN_ARRAYS.items():
        before, now = ({line.replace(new, old) for line in found} for found in (before, now))
    return {line.split()[1] for line in lost(before, now) | newly_required(before, now)}


@pytest.mark.parametrize("version", VERSIONS)
def test_stored_fields_keep_their_encoding(version: str) -> None:
    dropped = {"controller.yaml.no_rollback_to"}  # by migrations/files.py
    assert changed(version, "stored") - dropped == MIGRATED.get(version, set())


def test_messages_keep_their_encoding() -> None:
    previous = "1.5.0"
    never_null = {"report.timers", "shared.read_only_schemas", "certificate.days_old", "facts.hooks", "facts.rehearsed"}
    never_read = {"group.waiting_commits", "group.waiting_probes"}
    assert starting("protocol", lines(previous, "schema")) & starting("protocol", today())
    assert {".".join(path.split(".")[-2:]) for path in changed(previous, "sent")} == never_null | never_read


@pytest.mark.parametrize("version", PEERS)
def test_what_a_release_cannot_apply_needs_a_later_cluster_version(version: str) -> None:
    """A release ends at an unknown command, and ignores an unknown field: then its state differs from the others'."""
    known = lines(version, "schema")
    too_early = {
        line
        for command in describe.command_examples()
        if command.needs_version <= number("cluster-version", known)
        for line in describe.facts_of(type(command), "stored command")
        if line not in known
    }
    assert too_early == set()


@pytest.mark.parametrize("version", PEERS)
def test_a_setting_that_a_release_lacks_needs_a_later_cluster_version(version: str) -> None:
    known = lines(version, "schema")
    stored = {line.split()[0].removesuffix("{}") for line in starting("stored", known)}
    new = {name for name in Settings.__struct_fields__ if f"snapshot.settings.{name}" not in stored}
    assert new == {name for name, needed in SETTING_VERSIONS.items() if needed > number("cluster-version", known)}
