"""Who looks at InnoDB Cluster's metadata, and when a failure reaches `status`."""

from types import SimpleNamespace
from unittest import mock

import pytest
from msgspec.structs import replace

from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.watchers.applications.router_metadata import PASSING_SECONDS, RouterMetadataWatch
from raftctl.mysql.connection.client import Endpoint
from raftctl.mysql.connection.errors import AccessDenied
from raftctl.reports.router_metadata import SCHEMA, Trouble
from raftctl.secret import Secret
from raftctl.status.entry import Case
from tests.support.builders.member_facts import healthy, healthy_group, status_of

SETTINGS = {"group_name": "g", "single_primary_mode": "ON"}


def watch_on(name, answers, datadir, **observed):
    """Return a watcher whose logins are denied, and the mock that counts them."""
    log, report = ClusterLog(), answers[name].report
    log.state, seen = answers[name].state, report.observation
    seen = replace(seen, group=seen.group and replace(seen.group, settings=SETTINGS), **observed)
    memory = SimpleNamespace(report=replace(report, mysql=replace(report.mysql, observation=seen)))
    endpoint = Endpoint(user="raftctl", password=Secret(""))
    context = SimpleNamespace(me=name, log=log, endpoint=endpoint, reports=dict, clock=lambda: 0.0)
    mysqld = SimpleNamespace(memory=memory, confirmed=True, files=SimpleNamespace(datadir=str(datadir)))
    watch = RouterMetadataWatch(context, mysqld)
    watch._session.dial = dial = mock.Mock(side_effect=AccessDenied("denied"))
    return watch, dial


@pytest.mark.parametrize(
    ("name", "answers", "has_schema", "observed", "logins"),
    [
        pytest.param("db1", healthy_group(), True, {}, 1, id="the primary"),
        pytest.param("db1", healthy_group(), False, {}, 0, id="without the schema"),
        pytest.param("db1", healthy_group(), True, {"read_only": True}, 0, id="a read-only primary"),
        pytest.param("db2", healthy_group(), True, {}, 0, id="a secondary"),
        pytest.param("db2", healthy_group(primaries=("db1", "db2")), True, {}, 0, id="a further primary"),
        pytest.param("db1", healthy(), True, {}, 0, id="semi-sync"),
    ],
)
async def test_only_the_open_primary_of_a_group_with_the_schema_logs_in(
    tmp_path, name, answers, has_schema, observed, logins
):
    if has_schema:
        (tmp_path / SCHEMA).mkdir()
    watch, dial = watch_on(name, answers, tmp_path, **observed)
    await watch.check()
    assert dial.call_count == logins


async def test_a_failure_is_reported_once_it_lasts_and_until_the_schema_is_gone(tmp_path):
    (tmp_path / SCHEMA).mkdir()
    watch, _ = watch_on("db1", healthy_group(), tmp_path)
    await watch.check()
    assert watch.trouble is None
    watch._context.clock = lambda: PASSING_SECONDS
    await watch.check()
    assert watch.trouble.lacks_privilege
    (tmp_path / SCHEMA).rmdir()
    await watch.check()
    assert watch.trouble is None


@pytest.mark.parametrize(
    ("trouble", "case"),
    [
        (Trouble("an error"), None),
        (Trouble("denied", lacks_privilege=True), Case.LACKS_PRIVILEGE),
        (Trouble("a ClusterSet", is_unsupported=True), Case.UNSUPPORTED),
        (Trouble("renamed", group_name="8a94f357-aab4-11f0-9a3c-02fc00000001"), Case.GROUP_RENAMED),
    ],
)
def test_status_shows_the_trouble_of_the_primary_only(trouble, case):
    answers = healthy_group()
    of_primary, of_former = (
        status_of(members={}, answers=answers | {name: replace(answers[name], router_metadata=trouble)})
        for name in ("db1", "db2")
    )
    assert [(issue.code, issue.case, issue.text) for issue in of_primary.issues] == [
        ("router-metadata", case, trouble.text)
    ]
    assert of_former.issues == ()
