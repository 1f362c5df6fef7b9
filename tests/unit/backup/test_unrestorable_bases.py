"""`check backup` warns, and one base backup follows, when today's members cannot restore the newest one."""

from __future__ import annotations

import itertools

import pytest
from msgspec.structs import replace

from raftctl.cli.views.nagios import Level, judge
from raftctl.cluster import commands as c
from raftctl.cluster.state import MemberRole
from raftctl.planner.backup_duties import Unrestorable, order_for, why_unrestorable
from raftctl.reports.backups import BaseOrigin, Duty, Lineage
from raftctl.status.entry import Topic
from tests.support.builders.backup_reports import summary, with_backups
from tests.support.builders.member_facts import UUIDS, cluster_state, healthy
from tests.support.builders.planner_builders import applied
from tests.unit.cluster.test_notifications import status

OLD, NEW = "8.0.40", "8.4.3-3"
STATE = cluster_state()
WITH_ASYNC = replace(STATE, members=STATE.members | {"db3": replace(STATE.members["db3"], role=MemberRole.ASYNC)})
PLAIN = BaseOrigin(mysql=OLD, primary_mysql=OLD, server_uuid=UUIDS["db3"])
ENCRYPTED = replace(PLAIN, key_holder="db3")


def reports_of(versions, known=None):
    """`versions`: those of db1, db2 and db3. None for a member that is lost."""
    found = {}
    for (name, facts), version in zip(with_backups(healthy(), summary=known).items(), versions, strict=True):
        if version:
            mysql = replace(facts.report.mysql, observation=replace(facts.report.observation, version=version))
            found[name] = replace(facts.report, mysql=mysql)
    return found


@pytest.mark.parametrize(
    ("origin", "versions", "expected"),
    [
        (PLAIN, ("8.0.41",) * 3, None),
        (PLAIN, (OLD, OLD, None), None),
        (PLAIN, (OLD, NEW, NEW), None),
        (PLAIN, (None, None, None), None),
        (replace(PLAIN, lacks_rows=True), (OLD, OLD, OLD), Unrestorable.LACKS_ROWS),
        (PLAIN, (NEW, NEW, NEW), Unrestorable.OTHER_SERIES),
        (replace(PLAIN, mysql=NEW), (OLD, OLD, None), Unrestorable.OTHER_SERIES),
        (replace(PLAIN, mysql=NEW), (NEW, NEW, NEW), Unrestorable.LOG_OF_OTHER_SERIES),
        (ENCRYPTED, (OLD, None, OLD), None),
        (ENCRYPTED, (OLD, OLD, None), Unrestorable.KEY_HOLDER_LOST),
        (ENCRYPTED, (OLD, OLD, NEW), Unrestorable.OTHER_SERIES),
        (replace(ENCRYPTED, server_uuid="former"), (OLD, OLD, OLD), Unrestorable.KEY_HOLDER_REPLACED),
        (BaseOrigin(mysql=OLD, key_holder="db3"), (OLD, OLD, OLD), None),  # stored by an earlier release
    ],
)
def test_who_can_restore(origin, versions, expected):
    assert why_unrestorable(origin, STATE, reports_of(versions)) is expected


def test_keys_on_an_async_member_do_not_restore_the_cluster():
    assert why_unrestorable(ENCRYPTED, WITH_ASYNC, reports_of([OLD] * 3)) is Unrestorable.KEY_HOLDER_ASYNC


@pytest.mark.parametrize(("unheard", "expected"), [((), None), (("db3",), Unrestorable.KEY_HOLDER_LOST)])
def test_a_key_holder_is_not_lost_while_another_member_hears_it(unheard, expected):
    reports = reports_of((OLD, OLD, None))
    reports["db1"] = replace(reports["db1"], unheard=unheard)
    assert why_unrestorable(ENCRYPTED, STATE, reports) is expected


@pytest.mark.parametrize("state", [STATE, WITH_ASYNC])
@pytest.mark.parametrize("origin", [PLAIN, ENCRYPTED])
def test_one_base_backup_is_enough_at_every_stage_of_an_upgrade(state, origin):
    end = c.CompleteRebuild(based_on=state.version, at_ms=5000, member="db3")
    state = replace(state, last_rebuild=applied(replace(STATE, rebuilds={"db3": "uuid"}), end).last_rebuild)

    def owing(reports, known):
        orders = {name: order_for(name, state, reports, Lineage(cluster_id="one")) for name in reports}
        return [(name, order) for name, order in orders.items() if Duty.BASE in order.duties and order.owes_base(known)]

    for versions in itertools.product((OLD, NEW), (OLD, NEW, None), (OLD, NEW, None)):
        known = summary(origin=origin, rebuilt=5.0)
        reports = reports_of(versions, known)
        if why_unrestorable(origin, state, reports):
            ((name, order),) = owing(reports, known)
            made = BaseOrigin(
                mysql=reports[name].observation.version,
                primary_mysql=order.primary_mysql,
                key_holder=name if origin.key_holder else "",
                server_uuid=UUIDS[name],
            )
            known = summary(origin=made, rebuilt=order.rebuilt if order.covers_rebuild else 0.0)
            assert not order.owes_base(known), "a job reads the repository before its controller hears of it"
        assert owing(reports_of(versions, known), known) == [], versions


@pytest.mark.parametrize(
    ("origin", "level"), [(None, Level.OK), (BaseOrigin(mysql="9.7.0"), Level.OK), (PLAIN, Level.WARNING)]
)
def test_check_backup_on_mysql_9(origin, level):
    assert judge(status(with_backups(healthy(), summary=summary(origin=origin))), Topic.BACKUP).level is level


@pytest.mark.parametrize(("version", "level"), [("8.0.41", Level.OK), (NEW, Level.WARNING)])
def test_check_backup_in_the_middle_of_an_upgrade(version, level):
    reports = reports_of((OLD, OLD, version), summary(origin=PLAIN))
    answers = {name: replace(facts, report=reports[name]) for name, facts in healthy().items()}
    assert judge(status(answers), Topic.BACKUP).level is level
