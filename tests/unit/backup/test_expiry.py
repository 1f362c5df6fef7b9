"""Expiry from the administrator's machine, its warning, and the advice about restic's version."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.backup.storage.expiry import clearance, is_overdue, removable, removable_of_all
from raftctl.backup.storage.stored import BackupHistory, Base, Copy
from raftctl.bootstrap.backups import with_own_access
from raftctl.bootstrap.checks.backup_checks import check_programs
from raftctl.bootstrap.checks.backup_facts import BackupFacts
from raftctl.bootstrap.checks.finding import Severity
from raftctl.errors import UsageError
from raftctl.member_files.backup import BackupSettings
from raftctl.mysql.erasing import OnlyCopy
from raftctl.secret import Secret
from tests.unit.backup.test_catalog import DAY, Life

SETTINGS = BackupSettings(cluster="orders", repository=Secret("/r"), password=Secret("p"))


def life_of(days):
    life = Life()
    for _ in range(days):
        life.back_up()
        life.write(seconds=DAY / 2)
        life.write(seconds=DAY / 2, grows=True)
    return life


@pytest.mark.parametrize("days_ago", [-999, 0, 14.001, 15.6, 99])
def test_no_forged_snapshot_displaces_what_a_restore_needs(days_ago):
    life = life_of(20)
    last, real = life.write(), list(life.catalog.stored)
    expired = life.catalog.expired(life.name, now=life.now, keep_seconds=SETTINGS.keep_seconds)
    at, everything = life.now - days_ago * DAY, life.catalog.newest(life.name)
    life.put(Base(history=life.name, copy=life.put(Copy(at=at)).snapshot, at=at, finished=at, gtids=everything))
    for segment in life.catalog.segments(life.name)[:-1]:
        life.put(replace(segment, serial=99, to=at))
    life.put(replace(last, name="forged", to=life.now + 999 * DAY))
    old = [one for one in removable(life.catalog, life.name, SETTINGS, life.now)[0] if one in real]
    assert old
    assert all(one in expired for one in old)


def test_the_gate_lets_go_only_what_is_old_or_in_another_snapshot():
    life = life_of(3)
    catalog, last = life.catalog, life.catalog.segments(life.name)[-1]
    assert clearance(catalog, catalog.segments(life.name)[:1]).gtids
    assert not clearance(catalog, [last], cutoff=life.now + DAY).gtids
    with pytest.raises(OnlyCopy):
        clearance(catalog, [last], cutoff=life.now - DAY)


def test_the_inventory_of_a_drill_does_not_shorten_what_production_keeps():
    life, brief = life_of(9), replace(SETTINGS, keep_seconds=DAY)
    assert removable_of_all(life.catalog, brief, life.now)[0]
    life.put(BackupHistory(history="drill", cluster_id="spare", founded=2, began=life.now - DAY, parent=life.name))
    assert removable_of_all(life.catalog, brief, life.now) == ([], [])


def test_expiry_is_overdue_after_days_and_until_it_runs():
    lives = [life_of(18), life := life_of(19)]
    assert [is_overdue(one.catalog, one.name, SETTINGS, one.now) for one in lives] == [False, True]
    life.forget(*removable(life.catalog, life.name, SETTINGS, life.now)[0])
    assert not is_overdue(life.catalog, life.name, SETTINGS, life.now)


def test_a_pile_of_snapshots_is_overdue_before_any_base_has_expired():
    life = life_of(1)
    life.open = replace(life.open, sha256="ab")
    for _ in range(600):
        life.write(0, grows=True, seconds=60.0)
    assert [is_overdue(life.catalog, life.name, SETTINGS, life.now + days * DAY) for days in (2, 3)] == [False, True]


def test_a_password_does_not_belong_on_the_command_line():
    with pytest.raises(UsageError):
        with_own_access(SETTINGS, "rest:https://dba:secret@vault/orders", None)


@pytest.mark.parametrize(
    ("address", "version", "verdict"),
    [("s3:host/b", (0, 16, 5), "warn"), ("s3:host/b", (0, 17, 0), "pass"), ("/r", (0, 14, 0), "pass")],
)
def test_doctor_warns_of_an_old_restic_with_a_remote_repository(address, version, verdict):
    (found,) = check_programs(
        "db1", BackupFacts(settings=replace(SETTINGS, repository=Secret(address)), restic=version)
    )
    assert found.severity is Severity(verdict)
