"""If there is no leader, `bootstrap` says whether a majority of the controllers answers."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from raftctl.bootstrap.formation import leader_among, wait_for_leader
from raftctl.errors import NoQuorumError
from tests.support.builders.member_facts import member

FOLLOWER = SimpleNamespace(raft=SimpleNamespace(state="follower"))


@pytest.mark.parametrize(("members", "silent", "too_few"), [(3, 1, False), (3, 2, True), (4, 1, False), (4, 2, True)])
def test_half_of_the_controllers_are_too_few(members: int, silent: int, too_few: bool) -> None:
    answers: Any = {f"db{number}": "refused" if number < silent else FOLLOWER for number in range(members)}
    assert str(leader_among(answers)).startswith("too few" if too_few else "enough")


def test_each_silent_controller_is_a_cause() -> None:
    answers: Any = {"db1": "refused", "db2": "db2: no SSH", "db3": FOLLOWER}
    api: Any = SimpleNamespace(fetch_all=lambda *_: answers)
    with pytest.raises(NoQuorumError) as caught:
        wait_for_leader(api, {name: member(name) for name in answers}, timeout=0)
    assert caught.value.causes[1:] == ("db1: refused", "db2: no SSH")
