"""What doctor, bootstrap and `member add` find out about backups. restic is real, and both hosts are this machine."""

from __future__ import annotations

import shutil
import socket
import subprocess
from types import SimpleNamespace

import pytest
import yaml
from msgspec.structs import replace

from raftctl.backup.storage.repository import Repository
from raftctl.backup.storage.stored import BackupHistory, Base, Copy
from raftctl.bootstrap import repository
from raftctl.bootstrap.backups import backup_files, settings_for
from raftctl.bootstrap.checks.backup_checks import BACKUP_CHECKS, check_repository
from raftctl.bootstrap.checks.backup_facts import BackupFacts, Directory
from raftctl.cli.app import Output
from raftctl.cli.commands.backup_expire import expire_from_here
from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import UsageError
from raftctl.hosts.reach import reach
from raftctl.inventory.load import parse_inventory
from raftctl.migrations import files as old_files
from raftctl.mysql.observe.server_facts import UserTables
from raftctl.sandbox.restic import find_or_fetch_restic
from tests.support.builders.bootstrap_builders import a_mysql_facts
from tests.support.programs.swift import TOKEN, swift


class TwoHosts:
    def __init__(self, directory):
        self.directory, self.repository, self.password = directory, directory / "a repository", directory / "password"
        for name in ("db1", "db2", "data"):
            (directory / name).mkdir()
        self.password.touch(0o600)
        self.password.write_bytes(" pä$s 'word\r\nline 2\x1f\xa0\r\n".encode("utf-16"))
        self.keys = {"repository": self.repository, "password_file": self.password, "work_dir": directory / "work"}
        self.keys["restic"] = find_or_fetch_restic()
        self.server = replace(a_mysql_facts(), variables={"datadir": str(directory / "data")})

    def cluster(self, **keys):
        hosts = {name: {"raftctl_dir": str(self.directory / name)} for name in ("db1", "db2", "w1")}
        hosts["w1"]["raftctl_role"] = "witness"
        hosts["db2"] |= {"raftctl_mysql_socket": "/second", "raftctl_mysql_service": "second"}
        backup = {key: str(value) for key, value in (self.keys | keys).items()}
        group = {"hosts": hosts, "vars": {"ansible_connection": "local", "raftctl": {"backup": backup}}}
        return parse_inventory(yaml.safe_dump({"orders": group}).encode()).cluster()

    def survey(self, *, is_formed=True, **keys):
        servers = dict.fromkeys(("db1", "db2"), self.server)
        return repository.BackupSurvey(self.cluster(**keys), servers, is_formed=is_formed, repairs=True)

    def install(self):
        cluster = self.cluster()
        (file,) = backup_files(cluster, cluster.host("db1"))
        reach(cluster.host("db1")).write_file(file.path, file.data, mode=file.mode)

    def create(self):
        (step,) = self.survey().steps([])
        step.do()


@pytest.fixture
def two(tmp_path):
    return TwoHosts(tmp_path)


def problems(findings):
    found = [one for one in findings if one.severity != "pass"]
    assert {one.check for one in found} <= set(BACKUP_CHECKS)
    return {f"{one.severity} {one.check}" for one in found}


def test_a_repository_is_created_once_and_restic_opens_it_with_the_same_file(two):
    assert problems(two.survey().findings("id")) == set()
    assert not two.repository.exists()
    two.create()
    by_hand = [two.keys["restic"], "--no-cache", "-r", two.repository, "-p", two.password, "cat", "config"]
    subprocess.run(by_hand, check=True, timeout=60)
    assert list(two.survey().steps([])) == []

    two.install()
    two.password.write_text("another")
    wrong = two.survey()
    assert (problems(wrong.for_bootstrap("id")), list(wrong.steps([]))) == ({"fail repository"}, [])

    (two.repository / "config").unlink()
    damaged = two.survey()
    assert (problems(damaged.for_bootstrap("id")), list(damaged.steps([]))) == ({"fail repository"}, [])


def test_an_empty_object_store_gets_a_repository_unless_it_refuses_the_keys(two):
    (keys := two.directory / "keys").touch(0o600)
    two.keys |= {"repository": "swift:backups:/orders", "env_file": keys}
    with swift() as (url, objects):
        keys.write_text(f"OS_STORAGE_URL={url}\nOS_AUTH_TOKEN=wrong\n")
        refused = two.survey()
        assert (problems(refused.findings("id")), list(refused.steps([]))) == ({"fail repository"}, [])
        keys.write_text(f"OS_STORAGE_URL={url}\nOS_AUTH_TOKEN={TOKEN}\n")
        assert problems(two.survey().findings("id")) == set()
        two.create()
        assert ("orders/config" in objects, list(two.survey().steps([]))) == (True, [])


def test_a_retention_that_may_mean_months_stops_new_settings_and_an_expiry_by_hand(two):
    two.create()
    two.install()
    assert problems(two.survey(keep="60s").for_bootstrap("id")) == set()
    two.keys["keep"] = "1m"
    assert problems(two.survey().for_bootstrap("id")) == {"fail backup"}
    two.install()
    assert problems(two.survey().for_bootstrap("id")) == {"warn backup"}
    with pytest.raises(UsageError, match=r"backup\.keep"):
        expire_from_here(SimpleNamespace(inventory=two.cluster()), Output.JSON, repair=False, dry_run=False, yes=True)


@pytest.mark.parametrize("fault", ["hangs", "refuses", "unmounted"])
def test_a_repository_that_is_down_stops_only_new_settings(two, fault, monkeypatch):
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        if fault == "hangs":
            server.listen()
        if fault != "unmounted":
            monkeypatch.setattr(repository, "REPOSITORY_SECONDS", 1.0)
            monkeypatch.setattr(repository, "REPAIR_SECONDS", 1.0)
            two.keys["repository"] = f"rest:http://dba:s3cret@127.0.0.1:{server.getsockname()[1]}/"
            assert problems(two.survey().for_bootstrap("id")) == {"fail repository"}
        two.install()
        survey = two.survey()
    assert problems(survey.findings("id")) == {"fail repository"}
    assert problems(survey.for_bootstrap("id")) == problems(survey.for_newcomer("db2", "id")) == {"warn repository"}
    assert list(survey.steps([])) == []
    assert "s3cret" not in str(survey.findings("id"))


def test_a_new_member_must_open_the_repository_that_the_members_open(two):
    two.create()
    two.install()
    survey = two.survey()
    assert problems(survey.for_newcomer("db2", "id")) == set()
    survey._facts["db2"].identity = ""
    assert problems(survey.for_newcomer("db2", "id")) == {"fail repository"}


def test_the_backups_of_an_earlier_cluster_are_named_and_not_touched(two):
    two.create()
    stored = Repository(settings_for(two.cluster(), None), two.directory)
    stored.put(BackupHistory(history="h", began=1.0, cluster_id="id", founded=1))
    gtids = GTIDSet.parse("8a94f357-aab4-11f0-9a3c-02fc00000001:1-9")
    stored.put(Base(history="h", copy=stored.put(Copy(at=2.0)).snapshot, at=2.0, finished=3.0, gtids=gtids))
    before = {path: path.stat().st_mtime_ns for path in two.repository.rglob("*")}
    running = two.survey()
    assert problems(running.findings("id")) == set()
    assert problems(running.findings("another")) == {"warn restore"}
    assert problems(two.survey(is_formed=False).for_bootstrap("id")) == {"warn restore"}
    assert {path: path.stat().st_mtime_ns for path in two.repository.rglob("*")} == before


def test_a_work_dir_that_accounts_can_read_is_refused_unless_the_host_has_it(two):
    (two.directory / "files").mkdir()
    (two.directory / "link").symlink_to("files")
    two.server.variables["secure_file_priv"] = f"{two.directory}/files/"
    for name, expected in (("files", {"fail work_dir"}), ("link/new", {"fail work_dir"}), ("files2", set())):
        assert problems(two.survey(work_dir=two.directory / name).for_bootstrap("id")) == expected
    two.create()
    two.keys["work_dir"] = two.directory / "files"
    two.install()
    assert problems(two.survey().for_bootstrap("id")) == {"warn work_dir"}
    assert problems(two.survey().for_newcomer("db2", "id")) == {"fail work_dir"}
    other = two.survey(keep="3d").for_bootstrap("id")
    assert {one.host: one.severity for one in other if one.severity != "pass"} == {"db1": "warn", "db2": "fail"}
    two.server.variables["secure_file_priv"] = "/"  # no directory is outside it
    assert problems(two.survey(work_dir=two.directory / "files2").for_bootstrap("id")) == set()


def test_an_upgrade_requires_only_that_the_new_default_work_dir_works(two, monkeypatch):
    new = two.directory / "new"
    monkeypatch.setattr(old_files, "WORK_DIR_OF_1_2", str(two.keys["work_dir"]))
    monkeypatch.setattr(old_files, "WORK_DIR_SINCE_1_3", str(new))
    two.install()
    assert problems(two.survey(work_dir=new).for_bootstrap("id")) == {"warn repository"}
    two.server = replace(two.server, data_bytes=1 << 60)
    assert "fail work_dir" in problems(two.survey(work_dir=new).for_bootstrap("id"))


def test_what_a_host_or_a_copy_lacks(two):
    old = two.directory / "old"
    old.write_text("#!/bin/sh\necho restic 0.12.1 compiled with go1.18.1\n")
    old.chmod(0o700)
    for program in (old, "/no/restic", shutil.which("echo")):
        survey = two.survey(restic=program)
        assert (problems(survey.for_bootstrap("id")), list(survey.steps([]))) == ({"fail restic"}, [])
    for place in (two.directory / "data/copies", two.password):
        assert problems(two.survey(work_dir=place).findings("id")) == {"fail work_dir"}
    two.server = replace(two.server, tables=UserTables(1, not_innodb=("app.log",)))
    assert problems(two.survey().findings("id")) == set()
    two.server = replace(
        two.server,
        data_bytes=1 << 60,
        tables=UserTables(1, not_innodb=("app.log",), uncopyable=("app.log",)),
        has_encrypted_tablespaces=True,
        outside_directories=("/fast",),
    )
    expected = {"fail work_dir", "warn backup-rows", "warn backup-keys", "fail backup-files"}
    assert problems(two.survey().findings("id")) == expected
    assert two.survey(repository="none").findings("id") == []


@pytest.mark.parametrize(
    ("identities", "disks", "is_shared"),
    [
        (("a", "a"), ("exported", ""), True),
        (("a", "a"), ("one", "a copy"), False),
        (("", ""), ("one", "another"), False),
        (("a", ""), ("", "not mounted"), False),
        (("a", "b"), ("", ""), False),
    ],
)
def test_all_hosts_must_see_one_repository(two, identities, disks, is_shared):
    settings, facts = settings_for(two.cluster(), None), {}
    for name, identity, disk in zip(("db1", "db2"), identities, disks, strict=True):
        directory = Directory(free_bytes=1, total_bytes=1, own_disk=disk)
        facts[name] = BackupFacts(settings=settings, restic=(0, 14), identity=identity, directory=directory)
    assert problems(check_repository("orders", facts, is_in_use=False)) == (set() if is_shared else {"fail repository"})
