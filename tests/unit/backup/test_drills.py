"""Several clusters of one name in a repository: production, a drill, and the successor of a lost cluster."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from raftctl.backup.restoring.restore_point import Target, plan_restore
from raftctl.backup.storage.stored import BackupHistory, Base, Copy, Segment
from raftctl.errors import RefusedError
from raftctl.reports.backups import Lineage, Order
from tests.support.builders.backup_life import DAY, OURS, Life
from tests.support.builders.member_facts import gtids


@pytest.fixture
def life():
    made = Life()
    for _ in range(3):
        made.back_up()
        made.write(4, grows=True)
    return made


@pytest.fixture(params=[Lineage(cluster_id="spare", founded=2), replace(OURS, founded=2)], ids=["new CA", "same CA"])
def copy(request, life):
    """Spare hosts were restored, have made a base backup, and worked for a minute."""
    name = life.put(BackupHistory.new(request.param, 0, gtids(12), began=life.now + 1, parent=life.name)).history
    at = life.now + 2
    life.put(Base(history=name, copy=life.put(Copy(at=at)).snapshot, at=at, finished=at, gtids=gtids(12)))
    goes_on(life, name, 60)
    return name


def goes_on(life, history, seconds):
    life.put(Segment(history=history, name=f"{history} {seconds}", to=life.now + seconds, keep=1.0))


def latest(life, **target):
    try:
        return plan_restore(SimpleNamespace(catalog=lambda: life.catalog), Target(**target)).route.history
    except RefusedError as error:
        return error.reason


def expired_by(life, history):
    found = life.catalog.expired(history, now=1000 * DAY, keep_seconds=1.0)
    return {one.history for one in found if not isinstance(one, Copy)} - {history}


def test_successor_of_a_lost_cluster_is_the_latest(life, copy):
    assert (latest(life), latest(life, own=copy)) == (copy, copy)
    assert latest(life, own=life.name) == life.name, "a cluster that answers is not lost"


@pytest.mark.parametrize("seconds", [5, 3600, 10 * DAY])
def test_beside_a_drill_only_production_itself_knows_what_is_meant(life, copy, seconds):
    life.write(seconds=seconds)
    assert [latest(life, own=own) for own in ("", copy, life.name)] == ["ambiguous", "ambiguous", life.name]
    assert [latest(life, history=name) for name in (copy, life.name)] == [copy, life.name]


def test_copy_that_outlives_production_is_not_taken_for_it(life, copy):
    life.write()
    goes_on(life, copy, 100 * DAY)
    assert (latest(life), latest(life, time=life.now + 20), latest(life, own=copy)) == ("ambiguous", "ambiguous", copy)


def test_production_forgets_a_drill_of_long_ago(life, copy):
    life.write(seconds=15 * DAY)
    assert (latest(life), expired_by(life, life.name)) == (life.name, {copy})


def test_drill_never_expires_anything_of_production(life, copy):
    assert not expired_by(life, copy), "production has not archived again yet"
    life.write()
    goes_on(life, copy, 100 * DAY)
    assert (expired_by(life, copy), life.catalog.superseded(copy)) == (set(), [])
    assert not expired_by(life, life.name)


def test_successor_keeps_the_lost_clusters_backups_as_long_as_that_would_have(life, copy):
    goes_on(life, copy, 13 * DAY)
    assert not expired_by(life, copy)
    goes_on(life, copy, 15 * DAY)
    assert expired_by(life, copy) == {life.name}


def test_forced_membership_during_a_drill_goes_on_from_production(life, copy):
    order = Order(lineage=replace(OURS, branch="forced"), epoch=2, executed=gtids(12), survived={2: gtids(12)})
    assert life.catalog.history_for(order, life.now + 99).parent == life.name
