"""The cluster version, and what a program does with the files of a later one."""

from __future__ import annotations

import json
from types import SimpleNamespace

import msgspec
import pytest
from msgspec.structs import replace

from raftctl import __version__
from raftctl.bootstrap.existing_cluster import newest_state, refuse_later_cluster
from raftctl.cluster import commands as c
from raftctl.cluster.apply import apply
from raftctl.cluster.codec import from_json
from raftctl.cluster.commands import Rejection
from raftctl.cluster.request_bodies import RaiseRequest
from raftctl.cluster.state import MemberRole
from raftctl.cluster.versions import CLUSTER_VERSION, wrap
from raftctl.consensus.types import Entry, EntryKind
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.known_members import MemberList, MembersFile
from raftctl.errors import LaterFormatError
from raftctl.formats import FORMAT
from raftctl.member_files import clone_mark, config, incarnation
from raftctl.planner.refusal import Reason
from raftctl.planner.requests import plan_request
from raftctl.raftnode.wal import Wal
from raftctl.raftnode.wal_records import FORMAT_VERSION, encode_record, read_log
from raftctl.sandbox import layout
from tests.support.builders.member_facts import healthy, with_state
from tests.support.builders.planner_builders import a_member, a_report, a_state, a_view

NEXT = CLUSTER_VERSION + 1
STATE = a_state(members=[a_member("db1"), a_member("db2"), a_member("w1", role=MemberRole.WITNESS)])
BEFORE = replace(STATE, cluster_version=CLUSTER_VERSION - 1)
RAISE = c.RaiseVersion(version=NEXT, program="9.1.0")


def decided(knows, state=BEFORE, **view):
    reports = [replace(a_report(name, state=state), knows_version=number) for name, number in knows.items()]
    return plan_request(state, a_view(state, reports=reports, **view), RaiseRequest(by="ann"))


def test_the_version_rises_only_to_that_of_the_leader():
    state, _ = apply(BEFORE, decided({"db1": CLUSTER_VERSION, "db2": NEXT, "w1": NEXT + 1}).command, 1)
    assert (state.cluster_version, state.raised_by) == (CLUSTER_VERSION, __version__)


@pytest.mark.parametrize("member", STATE.members)
def test_one_old_or_silent_member_keeps_the_version(member):
    upgraded = dict.fromkeys(STATE.members, CLUSTER_VERSION)
    for refusals in (
        decided(upgraded | {member: CLUSTER_VERSION - 1}),
        decided(upgraded, missing=[member]),
        decided(upgraded, ages={member: 60.0}),
    ):
        assert [(one.reason, one.member) for one in refusals] == [(Reason.NEEDS_UPGRADE, member)]


def test_a_version_that_has_risen_needs_no_member():
    assert decided({}, STATE, missing=["db2"]).command is None


@pytest.mark.parametrize("version", [CLUSTER_VERSION - 1, CLUSTER_VERSION])
def test_the_version_never_falls(version):
    assert apply(STATE, replace(RAISE, version=version), 1)[1].rejection is Rejection.NOTHING_TO_DO


def test_a_program_that_is_too_old_stops_at_the_rise_and_names_the_release(monkeypatch):
    monkeypatch.setattr("raftctl.cluster.versions.__version__", "9.1.0")
    log = ClusterLog()
    log.state = STATE
    with pytest.raises(LaterFormatError, match=r"raftctl 9\.1\.0"):
        log.apply(Entry(2, 1, EntryKind.COMMAND, wrap(RAISE, NEXT)))
    with pytest.raises(LaterFormatError, match=r"raftctl 9\.1\.0"):
        log.load_snapshot(wrap({"phase": "a new phase"}, NEXT))
    assert log.state == STATE


def test_a_program_that_is_too_old_changes_no_host():
    with pytest.raises(LaterFormatError):
        newest_state(with_state(healthy(), cluster_version=NEXT).values())


def test_it_sees_that_even_in_answers_that_it_cannot_read():
    answer = json.dumps({"state": {"phase": "a new phase", "cluster_version": NEXT}})
    api = SimpleNamespace(
        fetch_all=lambda members, path, timeout, kind: {"db1": from_json(answer, kind), "db2": "down"}
    )
    with pytest.raises(LaterFormatError):
        refuse_later_cluster(api, STATE.members)


READERS = {
    "controller.yaml": lambda directory: config.load(directory / "controller.yaml"),
    "secrets.json": lambda directory: config.load_secrets(directory / "secrets.json"),
    "incarnation.json": incarnation.read,
    "log.json": lambda directory: incarnation.require_log(directory, incarnation.LogOwner(1, "")),
    "members.json": lambda directory: MembersFile(directory).load(),
    "rebuilding": clone_mark.load,
    "sandbox.json": layout.load,
}


@pytest.mark.parametrize("name", READERS)
def test_a_file_of_a_later_format_names_its_writer(name, tmp_path):
    (tmp_path / name).touch(mode=0o600)
    (tmp_path / name).write_text(json.dumps({"new": 1, "format": FORMAT + 1, "written_by": "9.1.0"}))
    with pytest.raises(LaterFormatError, match=rf"{name} .*raftctl 9\.1\.0"):
        READERS[name](tmp_path)


def test_files_name_their_format(tmp_path):
    incarnation.adopt(tmp_path, 2, "b")
    incarnation.remember_log(tmp_path, incarnation.LogOwner(2, ""))
    clone_mark.save(tmp_path, clone_mark.CloneMark("db1"))
    MembersFile(tmp_path).save(MemberList(1, {}))
    found = [json.loads(path.read_text()) for path in tmp_path.iterdir()]
    assert [(one["format"], one["written_by"]) for one in found] == [(FORMAT, __version__)] * 4


def test_a_raft_log_of_a_later_format_is_not_called_damaged(tmp_path):
    wal, _ = Wal.open(tmp_path, cluster_id="c", node_id="db1")
    wal.close()
    header = read_log(wal.path, wal.path.read_bytes()).header
    assert header.written_by == __version__
    later = msgspec.structs.replace(header, version=FORMAT_VERSION + 1, written_by="9.1.0")
    content = encode_record(later, 0)[0] + b"records of another kind"
    wal.path.write_bytes(content)
    with pytest.raises(LaterFormatError, match=r"raftctl 9\.1\.0"):
        Wal.open(tmp_path, cluster_id="c", node_id="db1")
    assert wal.path.read_bytes() == content
