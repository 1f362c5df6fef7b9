"""`raftctl access grant`, and the commands with a credential, where a real cluster cannot show the case at will."""

from __future__ import annotations

import datetime as dt
import shutil

import msgspec
import pytest
import typer.main
import yaml

from raftctl.bootstrap.credentials.cluster_ca import create_authority, issue_credential, uid_in
from raftctl.cli.main import app
from raftctl.cli.options import FOR_OPERATORS, FOR_VIEWERS, WITHOUT_CREDENTIAL
from raftctl.client.credential import Grant
from raftctl.cluster.rules.access import REVOKED, AccessList, Validity
from raftctl.cluster.state import AccessRole, Credential, Pause
from raftctl.formats import to_stored
from raftctl.reports.facts import MySQLState
from tests.support.builders.fake_controllers import fake_cluster, make_credentials
from tests.support.builders.member_facts import healthy, member, with_mysql_state, with_state

NOW = dt.datetime.now(dt.UTC)
UNKNOWN = 3


def facts_of(orders):
    return orders.controllers["db1"].replies["GET /v1/member"][1]


def write_grant(orders, directory, *, days=365, members=None):
    mine = Credential("nagios", "a" * 32, AccessRole.VIEWER, int(NOW.timestamp() + days * 86_400) * 1000, "0A")
    grant = Grant("orders", mine, members or facts_of(orders).state.members)
    (directory / "credential.json").write_bytes(to_stored(grant))


@pytest.fixture
def viewer(orders, tmp_path, monkeypatch):
    """The directory of the credential in use. The administrator's is beside the inventory."""
    orders.serve(healthy())
    (directory := tmp_path / "nagios").mkdir()
    pair = issue_credential(orders.authority, "nagios", "a" * 32, now=NOW, until=NOW + dt.timedelta(days=1))
    files = {"ca.crt": orders.authority.certificate, "client.crt": pair.certificate, "client.key": pair.key}
    for name, data in files.items():
        (directory / name).touch(0o600)
        (directory / name).write_bytes(data)
    write_grant(orders, directory)
    monkeypatch.setenv("RAFTCTL_CREDENTIALS", str(directory))
    return directory


FAULTS = {
    "missing": lambda _, path: shutil.rmtree(path),
    "no key": lambda _, path: (path / "client.key").unlink(),
    "no CA": lambda _, path: (path / "ca.crt").unlink(),
    "open key": lambda _, path: (path / "client.key").chmod(0o644),
    "damaged certificate": lambda _, path: (path / "client.crt").write_text("x"),
    "damaged description": lambda _, path: (path / "credential.json").write_text("{"),
    "expired": lambda orders, path: write_grant(orders, path, days=-1),
    "foreign": lambda _, path: (path / "ca.crt").write_bytes(create_authority("orders", now=NOW).certificate),
}


@pytest.mark.parametrize("fault", FAULTS)
def test_a_bad_credential_is_an_error_of_this_machine(orders, viewer, raftctl, fault):
    FAULTS[fault](orders, viewer)
    check, status = raftctl("check"), raftctl("status")
    assert (check.returncode, status.returncode) == (UNKNOWN, 2)
    assert "credential" in check.stdout
    assert [one.requests for one in orders.controllers.values()] == [[]] * 3


@pytest.mark.parametrize(("ahead", "code"), [(1, UNKNOWN), (-1, 1)], ids=["knows the revocation", "lacks the grant"])
def test_the_controller_with_the_newest_log_is_right(orders, viewer, raftctl, ahead, code):
    position = (1, facts_of(orders).raft.applied_index + ahead)
    orders.controllers["db3"].replies["GET /v1/member"] = (401, {"reason": REVOKED, "position": position})
    assert raftctl("check").returncode == code


def test_a_void_directory_among_several_clusters_is_unknown_and_hides_nothing_critical(orders, raftctl):
    orders.serve(healthy())
    (orders.directory / ".raftctl/orders/ca.crt").write_bytes(create_authority("orders", now=NOW).certificate)
    assert raftctl("check", "--via", "api").returncode == UNKNOWN
    document = yaml.safe_load(orders.inventory.read_text())
    document["all"]["children"]["billing"] = {"vars": {"raftctl": {}}, "hosts": {"pay1": {"ansible_host": "127.0.0.9"}}}
    orders.inventory.write_text(yaml.safe_dump(document))
    done = raftctl("check", "--via", "api")
    assert (done.returncode, [line.split()[1] for line in done.stdout.splitlines()]) == (2, ["CRITICAL", "UNKNOWN"])


def test_a_silent_cluster_is_critical(orders, viewer, raftctl):
    for controller in orders.controllers.values():
        controller.close()
    assert raftctl("check").returncode == 2


def test_one_member_with_another_authority_hides_no_outage(orders, viewer, raftctl, tmp_path):
    orders.controllers["db1"].replies["GET /v1/member"] = (200, with_mysql_state(facts_of(orders), MySQLState.DOWN))
    with fake_cluster(tmp_path / "other", make_credentials()) as other:
        orders.place("db3", other.add("db3", {}).address)
        assert raftctl("check").returncode == 2


def test_a_credential_follows_the_members_and_warns_of_its_end(orders, viewer, raftctl):
    gone = member("db4", api=orders.add_down("db4"))
    for members in ({"db1": facts_of(orders).state.members["db1"], "db4": gone}, {"db4": gone}):
        write_grant(orders, viewer, days=3, members=members)
        done = raftctl("check", inventory=False)
        assert (done.returncode, "expires" in done.stdout) == (0, True), done


def test_an_inventorys_secrets_are_not_needed(orders, viewer, raftctl):
    shutil.rmtree(orders.directory / ".raftctl/orders")
    (orders.directory / "group_vars").mkdir()
    (orders.directory / "group_vars/all.yml").write_text("{ unreadable, as a vault is")
    assert raftctl("check").returncode == 0
    assert raftctl("check", "--cluster", "invoices").returncode == UNKNOWN
    orders.inventory.write_text(orders.inventory.read_text().replace("orders:", "staging:"))
    assert raftctl("check").returncode == UNKNOWN


def test_nothing_falls_back_to_the_administrators_ways(orders, viewer, raftctl, monkeypatch):
    for command in ("logs", "notify test", "backup list", "bootstrap --yes", "pause", "access recover --yes"):
        done = raftctl(*command.split())
        assert (done.returncode, "(not-allowed)" in done.stderr) == (1, True), done
    assert [raftctl("status", "--via", via).returncode for via in ("ssh", "direct")] == [2, 2]
    monkeypatch.setenv("RAFTCTL_CREDENTIALS", "")
    assert raftctl("pause").returncode == 2
    assert [one.requests for one in orders.controllers.values()] == [[]] * 3


def test_the_allowed_commands_exist():
    top = typer.main.get_command(app).commands
    known = {*top, *(f"{name} {below}" for name, one in top.items() for below in getattr(one, "commands", ()))}
    assert {*FOR_VIEWERS, *FOR_OPERATORS, *WITHOUT_CREDENTIAL} <= known


def test_a_reason_cannot_control_the_terminal_through_check(orders, raftctl):
    orders.serve(with_state(healthy(), paused=Pause("\x1b]0;title\x07", "eve", 0)))
    assert r"\x1b]0;title\x07" in raftctl("check").stdout


@pytest.fixture
def grant(orders, raftctl, tmp_path):
    orders.serve(healthy())
    (orders.directory / ".raftctl/orders/ca.key").write_bytes(orders.authority.key)
    orders.everyone("GET /v1/access", (200, AccessList((1, 1), {}, {})))
    return lambda name: raftctl("access", "grant", name, "--role", "viewer", "--out", str(tmp_path / "out"), "--yes")


@pytest.mark.parametrize("is_logged", [True, False])
def test_an_interrupted_grant_can_be_repeated(orders, grant, tmp_path, is_logged):
    orders.everyone("POST /v1/access/grant", (504, {"reason": "outcome-unknown"}))
    assert grant("alice").returncode == 1
    assert [file.name for file in (tmp_path / "out").iterdir()] == ["credential.json"]
    first = msgspec.convert(orders.posts()[0][1]["credential"], Credential)
    if is_logged:
        orders.everyone("GET /v1/access", (200, AccessList((1, 1), {"alice": first}, {"alice": Validity.VALID})))
    orders.everyone("POST /v1/access/grant", (200, {"index": 1}))
    assert grant("bob").returncode == 2
    assert grant("alice").returncode == 0
    uid = uid_in((tmp_path / "out/client.crt").read_bytes())
    assert uid == orders.posts()[-1][1]["credential"]["uid"]
    assert (uid == first.uid) is is_logged, "a uid that may have been revoked is never used again"


def test_a_grant_overwrites_nothing(orders, grant, tmp_path):
    (other := tmp_path / "other").mkdir()
    (out := tmp_path / "out").symlink_to(other)
    assert grant("alice").returncode == 2
    out.unlink()
    (other.rename(out) / "client.key").write_text("mine")
    assert grant("alice").returncode == 2
    assert ([file.read_text() for file in out.iterdir()], orders.posts()) == (["mine"], [])


def test_a_cluster_whose_version_is_too_low_grants_nothing(orders, grant, tmp_path):
    orders.everyone("POST /v1/access/grant", (409, {"reason": "needs-upgrade"}))
    assert "(needs-upgrade)" in grant("alice").stderr
    assert not (tmp_path / "out/client.crt").exists()
