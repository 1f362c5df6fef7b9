"""Only a data host can read a witness's log, also one that was away while the secrets were replaced."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.controller.witness_log.keys import FILE, Keys, Sealer, Unsealer
from raftctl.controller.witness_log.messages import Kind
from raftctl.errors import HostError
from raftctl.secret import Secret

OLD, NEW = Secret("old"), Secret("new")
ROWS = b"somebody@example.com " * 20


@pytest.fixture
def host(tmp_path):
    def started(name, secret):
        (tmp_path / name).mkdir(exist_ok=True)
        keys = Keys(tmp_path / name, secret)
        keys.save()
        return keys

    return started


def test_a_record_shows_no_row_and_differs_in_each_stream(host):
    first, second = (Sealer(host("db1", OLD)).seal(Kind.WHOLE, "", ROWS) for _ in range(2))
    assert b"example" not in first.sealed
    assert first.sealed[-20:] != second.sealed[-20:]
    assert Unsealer(host("db2", OLD)).events(first) == ROWS


@pytest.mark.parametrize("change", [{"kind": Kind.PIECE}, {"logged": "other"}, {"sealed": b"short"}])
def test_a_changed_record_is_refused(host, change):
    keys = host("db1", OLD)
    with pytest.raises(HostError):
        Unsealer(keys).events(replace(Sealer(keys).seal(Kind.WHOLE, "", ROWS), **change))


def test_another_cluster_cannot_read_it(host):
    with pytest.raises(HostError):
        Unsealer(host("other", NEW)).events(Sealer(host("db1", OLD)).seal(Kind.WHOLE, "", ROWS))


@pytest.mark.parametrize("is_heard", [False, True])
def test_a_member_without_the_new_secrets_reads_all_that_follows(host, is_heard):
    replica = host("db2", OLD)
    host("db1", OLD)
    primary = host("db1", NEW)
    primary.update(NEW, others=[replica.newest] * is_heard)
    assert Unsealer(replica).events(Sealer(primary).seal(Kind.WHOLE, "", ROWS)) == ROWS


def test_a_log_with_both_keys_is_read_after_a_restart(host, tmp_path):
    primary = host("db1", OLD)
    host("db2", OLD)
    sealer = Sealer(primary)
    before = sealer.seal(Kind.WHOLE, "", ROWS)
    primary.update(NEW, others=[host("db2", NEW).newest])
    assert sealer.is_outdated
    description, after = sealer.seal(Kind.DESCRIPTION, "", ROWS), sealer.seal(Kind.WHOLE, "", ROWS)
    assert not sealer.is_outdated
    assert [Unsealer(host("db2", NEW)).events(record) for record in (before, after)] == [ROWS, ROWS]
    assert [Unsealer(host("added", NEW)).events(record) for record in (description, after)] == [ROWS, ROWS]
    assert (tmp_path / "db2" / FILE.name).stat().st_mode & 0o777 == 0o600
