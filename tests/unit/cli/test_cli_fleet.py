"""Commands on an inventory with several clusters."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftctl import __version__
from raftctl.cli import fleet_changes
from raftctl.cli.app import Output
from raftctl.cli.options import Options
from raftctl.client.selection import Selection
from raftctl.cluster.rules.access import AccessList, Validity
from raftctl.cluster.state import AccessRole, Credential, HistoryEntry, Pause
from raftctl.errors import HostError, RaftctlError
from raftctl.web.board import Board
from tests.support.builders.fake_fleet import FakeFleet, fake_fleet
from tests.support.builders.member_facts import healthy, replace, with_state
from tests.support.waiting import wait_until

UNKNOWN = 3


@pytest.fixture
def empty(tmp_path: Path) -> Iterator[FakeFleet]:
    with fake_fleet(tmp_path) as made:
        yield made


@pytest.fixture
def fleet(empty: FakeFleet) -> FakeFleet:
    for name in ("shop-1", "shop-2", "billing"):
        empty.add(name)
        empty.everyone(name, "POST /v1/pause", (200, {"index": 60}))
    return empty


def mistype(fleet: FakeFleet, name: str) -> None:
    fleet.groups[name]["vars"]["raftctl"] = {"durabilty": "all"}


def listed(done, *fields: str) -> list[tuple[object, ...]]:
    return [tuple(one.get(field) for field in ("cluster", *fields)) for one in json.loads(done.stdout)]


def rows(done) -> list[list[str]]:
    """Return the words of the overview's lines, without its heading and its end."""
    return [line.split() for line in done.stdout.splitlines()[1:-2]]


# --- bad settings -----------------------------------------------------------------------------------


@pytest.mark.parametrize("command", ["status", "check", "pause", "failover --dry-run", "inventory"])
def test_a_typo_in_another_cluster_is_a_warning(fleet, command):
    fleet.everyone("billing", "POST /v1/failover?dry_run=1", (200, {"plan": ["promote"], "target": "billing-db2"}))
    mistype(fleet, "shop-2")
    done = fleet.raftctl(*command.split(), "--cluster", "billing")
    (warning,) = done.stderr.splitlines()
    assert (done.returncode, warning.startswith("warning: "), "durabilty" in warning) == (0, True, True)
    assert fleet.raftctl(*command.split(), "--cluster", "shop-2").returncode == (UNKNOWN if command == "check" else 2)


def test_a_cluster_with_a_typo_has_its_line_and_is_not_ok(fleet):
    mistype(fleet, "shop-2")
    done = fleet.raftctl("status")
    assert [row[:2] for row in rows(done)] == [["shop-2", "critical"], ["shop-1", "ok"], ["billing", "ok"]]
    assert (done.returncode, "durabilty:" in rows(done)[0]) == (2, True)
    assert listed(fleet.raftctl("status", "-o", "json"), "health")[0] == ("shop-2", "critical")
    done = fleet.raftctl("check")
    assert [line.split()[1:4:2] for line in done.stdout.splitlines()] == [
        ["UNKNOWN", "shop-2:"],
        ["OK", "shop-1:"],
        ["OK", "billing:"],
    ]
    assert done.returncode == UNKNOWN
    assert fleet.raftctl("inventory").returncode == 2


def test_a_typo_does_not_make_the_other_cluster_the_only_one(fleet):
    del fleet.groups["shop-1"]
    mistype(fleet, "shop-2")
    assert (fleet.raftctl("pause").returncode, fleet.posts()) == (2, {})


def test_damaged_files_of_one_cluster_hide_no_other(fleet):
    fleet.add_stopped("old")
    (fleet.directory / ".raftctl/old/secrets.json").write_text("{")
    done = fleet.raftctl("status", "-c", "old,billing", "-o", "json")
    assert (done.returncode, listed(done, "health")) == (3, [("old", "critical"), ("billing", "ok")])


def test_the_page_lists_a_cluster_with_a_typo_and_the_releases(fleet):
    mistype(fleet, "shop-2")
    with contextlib.closing(Board(Selection(fleet.inventory(), timeout=60))) as board:

        def complete():
            page = board.page("shop-2", "")
            return page.shown and all(line.health for line in page.clusters) and page

        page = wait_until(complete, what="all lines", timeout=60)
    lines = [(line.name, line.health, line.release) for line in page.clusters]
    assert lines == [("shop-2", "critical", ""), ("shop-1", "ok", __version__), ("billing", "ok", __version__)]
    assert (page.errors, "durabilty" in page.clusters[0].problem) == ([], True)


def test_the_page_chooses_the_worst_cluster_from_new_answers(fleet):
    with contextlib.closing(Board(Selection(fleet.inventory(), timeout=60))) as board:
        assert wait_until(lambda: board.page("", "").cluster, what="a choice", timeout=60) == "shop-1"
        for key in ("GET /v1/status", "GET /v1/member"):
            fleet.everyone("billing", key, (500, b""))
        assert wait_until(lambda: board.page("", "").cluster, what="the next visitor's choice", timeout=60) == "billing"


# --- selecting ---------------------------------------------------------------------------------------


def test_a_pattern_shows_all_that_match(fleet):
    assert listed(fleet.raftctl("status", "-c", "shop-*", "-o", "json")) == [("shop-1",), ("shop-2",)]
    assert len(json.loads(fleet.raftctl("check", "--cluster", "*-2,billing", "-o", "json").stdout)) == 2
    assert fleet.raftctl("status", "-c", "shop-*,biling").returncode == 2


def test_a_pattern_that_matches_one_is_like_its_name(fleet):
    for command in ("status", "pause"):
        by_name, by_pattern = (fleet.raftctl(command, "-c", given, "-o", "json") for given in ("billing", "b*"))
        assert (by_pattern.returncode, by_pattern.stdout, by_pattern.stderr) == (0, by_name.stdout, "")


@pytest.mark.parametrize("words", ["status -c shop-1 -c billing", "-c shop-1 status --cluster=billing"])
def test_the_last_of_a_repeated_flag_wins_with_a_warning(fleet, words):
    done = fleet.raftctl(*words.split(), "-o", "json")
    (warning,) = done.stderr.splitlines()
    assert (json.loads(done.stdout)["cluster"], warning.endswith("-c shop-1,billing")) == ("billing", True)


def test_the_critical_limit_of_check_is_no_second_cluster(fleet):
    done = fleet.raftctl("check", "--cluster", "billing", "-c", "60")
    assert (done.returncode, done.stderr) == (0, "")


OTHERS = (
    *("failover --yes", "switchover --yes", "restart --yes shop-1-db1", "member drain db3", "config undo", "logs"),
    *("explain", "access list", "access recover --yes", "rotate passwords --yes", "backup find", "web", "inventory"),
    *("generate prometheus", "backup list --on shop-1-db1"),
)


def test_other_commands_refuse_several(fleet):
    for command in OTHERS:
        done = fleet.raftctl(*command.split(), "-c", "shop-*")
        assert (done.returncode, "matches several: shop-1, shop-2" in done.stderr) == (2, True), done
    assert [one.requests for controllers in fleet.controllers.values() for one in controllers] == [[]] * 9


# --- reading -----------------------------------------------------------------------------------------


def test_silent_clusters_get_one_line_each_at_the_deadline(empty):
    """Each of them would take over half a minute, and more than there are places."""
    for number in range(20):
        empty.add_silent(f"shop-{number}")
    done = empty.raftctl("status", timeout=None, columns=80)
    assert sorted(row[:2] for row in rows(done)) == sorted([name, "critical"] for name in empty.groups)
    assert max(map(len, done.stdout.splitlines())) <= 80
    assert (done.returncode, done.stderr) == (3, "asking 20 clusters\n")


def test_the_overview_has_each_release(empty):
    empty.add("new", {name: replace(one, version="1.5.0") for name, one in healthy().items()})
    empty.add("mixed", (answers := healthy()) | {"db3": replace(answers["db3"], version="1.5.0")})
    assert [row[5:] for row in rows(empty.raftctl("status", columns=80))] == [["1.5.0"], ["1.5.0,", "1.6.0"]]


def test_history_merges_the_clusters_that_answer(fleet):
    fleet.add_stopped("shop-3")
    for name, times in {"shop-1": (1000, 4000), "shop-2": (2000, 3000)}.items():
        entries = [HistoryEntry(index=at, at_ms=at, kind="resume", epoch=1, by="raftctl") for at in times]
        fleet.everyone(name, "GET /v1/history", (200, entries))
    done = fleet.raftctl("history", "-c", "shop-*", "-n", "3", "-o", "json")
    assert (done.returncode, listed(done, "at_ms")) == (3, [("shop-2", 2000), ("shop-2", 3000), ("shop-1", 4000)])
    assert "`raftctl status -c shop-3`" in done.stderr
    done = fleet.raftctl("history", "-c", "shop-1,shop-2")
    names = [line.split()[2] for line in done.stdout.splitlines()[1:]]
    assert (done.returncode, names) == (0, ["shop-1", "shop-2", "shop-2", "shop-1"])


def test_doctor_reports_on_each_cluster(empty):
    for name in ("dead", "typo"):
        empty.add_stopped(name)
    mistype(empty, "typo")
    done = empty.raftctl("doctor", "-c", "*", "-o", "json")
    failed = {
        (one["cluster"], one["check"]) for one in json.loads(done.stdout)["findings"] if one["severity"] == "fail"
    }
    assert (done.returncode, failed) == (1, {("dead", "host"), ("typo", "cluster")})


# --- changing ----------------------------------------------------------------------------------------


def test_pause_goes_on_after_failures(fleet):
    fleet.add_stopped("dead")
    mistype(fleet, "shop-1")
    fleet.everyone("shop-2", "POST /v1/pause", (409, {"reason": "no", "text": "refused"}))
    done = fleet.raftctl("pause", "-c", "dead,shop-*,billing", "-o", "json")
    assert listed(done, "state", "paused") == [
        ("dead", "failed", None),
        ("shop-1", "failed", None),
        ("shop-2", "failed", None),
        ("billing", "done", True),
    ]
    assert (done.returncode, list(fleet.posts())) == (1, ["shop-2", "billing"])
    assert "3 of 4 clusters failed: dead, shop-1, shop-2" in done.stderr


def test_a_dry_run_shows_each_plan_and_changes_nothing(fleet):
    done = fleet.raftctl("pause", "-c", "shop-*", "--dry-run", "-o", "json")
    assert [line.split(":")[0] for line in json.loads(done.stdout)["plan"]] == ["shop-1", "shop-2"]
    fleet.add_stopped("shop-3")
    assert (done.returncode, fleet.raftctl("pause", "-c", "shop-*", "--dry-run").returncode) == (0, 3)
    assert fleet.posts() == {}


def test_resume_does_only_what_is_missing(fleet):
    fleet.add("shop-3", with_state(healthy(), paused=Pause(reason="", by="bob", at_ms=1)))
    fleet.everyone("shop-3", "POST /v1/resume", (200, {"index": 60}))
    done = fleet.raftctl("resume", "-c", "shop-*", "-o", "json")
    assert listed(done, "changed") == [("shop-1", False), ("shop-2", False), ("shop-3", True)]
    assert (done.returncode, fleet.posts()) == (0, {"shop-3": ["POST /v1/resume"]})


def keep_credentials(fleet: FakeFleet, name: str) -> dict[str, Credential]:
    """Add a cluster that carries out grants and revocations, and return its credentials."""
    known: dict[str, Credential] = {}

    def grant(body):
        one = Credential(**body["credential"])
        known[one.name] = replace(one, role=AccessRole(one.role))
        return 200, {"index": 1}

    def revoke(body):
        del known[body["name"]]
        return 200, {"index": 1}

    fleet.add(name, healthy())
    fleet.everyone(name, "POST /v1/access/grant", grant)
    fleet.everyone(name, "POST /v1/access/revoke", revoke)
    fleet.everyone(
        name, "GET /v1/access", lambda _: (200, AccessList((1, 1), known, dict.fromkeys(known, Validity.VALID)))
    )
    return known


def test_access_is_granted_and_revoked_past_a_dead_site_and_again(empty, tmp_path, monkeypatch):
    first = keep_credentials(empty, "first")
    empty.add_stopped("dead")
    last = keep_credentials(empty, "last")
    grant = ("access", "grant", "bob", "--role", "operator", "--out", str(tmp_path / "bob"), "-c", "*", "-o", "json")
    assert (empty.raftctl(*grant).returncode, empty.posts()) == (2, {}), "nobody has confirmed it"
    for changed in (True, False):
        done = empty.raftctl(*grant, "--yes")
        assert (done.returncode, listed(done, "changed")) == (
            3,
            [("first", changed), ("dead", None), ("last", changed)],
        )
    assert sorted(path.parent.name for path in tmp_path.glob("bob/*/client.key")) == ["first", "last"]
    assert (list(first), list(last)) == (["bob"], ["bob"])
    with monkeypatch.context() as patch:
        patch.setenv("RAFTCTL_CREDENTIALS", str(tmp_path / "bob/first"))
        assert [empty.raftctl("resume", "-c", given).returncode for given in ("f*", "first,last")] == [0, 2]
    for revoked in (True, False):
        done = empty.raftctl("access", "revoke", "bob", "-c", "*", "-o", "json", "--yes")
        assert (done.returncode, listed(done, "revoked")) == (
            3,
            [("first", revoked), ("dead", None), ("last", revoked)],
        )
    assert first == last == {}


def test_bootstrap_sets_up_no_new_cluster_and_stops_there(empty):
    for name in ("new", "next"):
        empty.add_stopped(name)
    (empty.directory / ".raftctl/new/secrets.json").unlink()
    done = empty.raftctl("bootstrap", "-c", "*", "--yes", "-o", "json")
    assert (done.returncode, listed(done, "state")) == (2, [("new", "failed"), ("next", "not-tried")])
    assert not (empty.directory / ".raftctl/new/secrets.json").exists()


@pytest.mark.parametrize(("stops", "tried"), [(True, "ab"), (False, "abc")])
def test_a_failure_in_the_middle_stops_only_who_asks_for_that(monkeypatch, capsys, stops, tried):
    monkeypatch.setattr(fleet_changes, "telling_warnings_of", lambda _: contextlib.nullcontext())
    changed = []

    def carry_out(one):
        changed.append(one.cluster)
        if one.cluster == "b":
            raise HostError("no")

    each = [Options(cluster=name, output=Output.JSON) for name in "abc"]
    change = fleet_changes.Change(lambda _: fleet_changes.Plan(["step"]), carry_out, stops_at_failure=stops)
    with pytest.raises(RaftctlError):
        fleet_changes.change_in_turn(each, change, dry_run=False, yes=True)
    assert "".join(changed) == tried
    states = [one["state"] for one in json.loads(capsys.readouterr().out)]
    assert states == ["done", "failed", "not-tried" if stops else "done"]
