"""`raftctl rotate`: names members that cannot take part before it changes anything."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.builders.fake_controllers import FakeCluster
from tests.support.builders.member_facts import cluster_state, healthy, replace


def files(orders: FakeCluster) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in (orders.directory / ".raftctl" / "orders").iterdir()}


@pytest.fixture
def ready(orders: FakeCluster) -> FakeCluster:
    """A healthy cluster whose members report their secrets' fingerprint. Their hosts have no writable directory."""
    state = cluster_state()
    members = {
        name: replace(member, raft=f"127.0.0.1:{n}", mysql=f"127.0.0.1:{100 + n}")
        for n, (name, member) in enumerate(state.members.items(), start=1)
    }
    answers = healthy(state=replace(state, members=members))
    orders.serve({name: replace(one, secrets="print", watchdog_secrets="print") for name, one in answers.items()})
    return orders


@pytest.mark.parametrize("field", ["secrets", "watchdog_secrets"])
def test_passwords_are_not_begun_with_a_member_that_could_not_say_that_it_uses_them(ready, raftctl, field):
    _, answer = ready.controllers["db2"].replies["GET /v1/member"]
    ready.controllers["db2"].replies["GET /v1/member"] = (200, replace(answer, **{field: ""}))
    before = files(ready)
    done = raftctl("--timeout", "1", "rotate", "passwords", "--yes")
    assert done.returncode == 1
    assert (done.stderr.startswith("error: db2: "), "(earlier-version)" in done.stderr) == (True, True)
    assert files(ready) == before


def test_a_rotation_that_stops_half_way_says_how_to_go_on(ready, raftctl):
    done = raftctl("rotate", "passwords", "--yes")  # no mysqld runs
    assert (done.returncode, "hint:" in done.stderr) == (1, True), done.stderr


@pytest.mark.parametrize("what", ["passwords", "certificates"])
def test_nothing_is_begun_without_a_member(ready, raftctl, what):
    ready.controllers["db2"].close()
    before = files(ready)
    done = raftctl("rotate", what, "--yes")
    error, cause, hint = done.stderr.splitlines()
    assert done.returncode == 1
    assert (error, cause) == ("error: db2 does not answer (not-reporting)", "cause: connection refused")
    assert hint == ("hint: start it. If it is lost, run `raftctl member remove db2` and delete it from the inventory")
    assert files(ready) == before
