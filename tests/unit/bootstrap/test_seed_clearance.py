"""Rule R15: bootstrap erases only what its plan has judged, however long the plan waited for its confirmation."""

from __future__ import annotations

import contextlib
from types import SimpleNamespace
from unittest import mock

import pytest

from raftctl.bootstrap import formation, seed
from raftctl.errors import RefusedError
from raftctl.mysql.erasing import OnlyCopy
from tests.support.builders.planner_builders import gtids


@pytest.mark.parametrize(
    ("executed", "received", "is_erased"),
    [("A:1-9,B:1", "", True), ("A:1-5,B:1-2", "", False), ("A:1-5,B:1", "A:6-10", False)],
    ids=["as planned", "written since", "only in its relay log"],
)
def test_a_seed_loses_nothing_that_its_donor_lacks(monkeypatch, executed, received, is_erased):
    monkeypatch.setattr(seed, "own_endpoint", lambda host, _: host)
    monkeypatch.setattr(seed, "log_in", contextlib.nullcontext)
    monkeypatch.setattr(seed, "gtid_executed", lambda host: gtids(host.executed))
    monkeypatch.setattr(seed.replication, "unapplied", lambda _: gtids(received))
    host, donor = SimpleNamespace(name="db2", executed=executed), SimpleNamespace(name="db1", executed="A:1-9")
    with contextlib.nullcontext() if is_erased else pytest.raises(RefusedError):
        seed.clear_for_seed(host, donor=donor, secrets=None, planned=gtids("B:1"))


def test_only_the_planned_gtids_of_an_installation_are_deleted(monkeypatch):
    monkeypatch.setattr(formation, "log_in", contextlib.nullcontext)
    monkeypatch.setattr(formation.variables, "gtid_executed", lambda _: gtids("B:1-2"))
    monkeypatch.setattr(formation, "reset_binary_logs", reset := mock.Mock())
    with pytest.raises(OnlyCopy):
        formation.forget_installation(None, gtids("B:1"))
    formation.forget_installation(None, gtids("B:1-2"))
    assert reset.call_count == 1
