"""`--mysql-options`: how the files are read, and what each member's mysqld then reads."""

from __future__ import annotations

import os
import stat
from pathlib import Path

import pytest

from raftctl.errors import UsageError
from raftctl.mysql.option_files import read_options, server_groups
from raftctl.sandbox.cluster import open_or_plan
from raftctl.sandbox.confine import server_options
from raftctl.sandbox.dba_files import OptionFile, read_argument
from raftctl.sandbox.distribution import MySQLDistribution, complaints
from raftctl.sandbox.layout import Shape, load, plan
from raftctl.sandbox.mysqld import MySQLPlace, prepare

VERSION = (8, 4, 3)
HOME = Path("/srv/sandbox")


def read(path: Path, warnings: list[str] | None = None) -> list[tuple[str, str]]:
    file = read_argument(str(path), pytest.fail if warnings is None else warnings.append)
    return [(option.name, option.value) for option in server_options(file.text, VERSION)]


@pytest.mark.parametrize(
    "data",
    [
        b"[mysqld]\na=1",
        b"\xef\xbb\xbf[mysqld]\r\na = 1\r\n",
        "[mysqld]\r\na=1\r\n".encode("utf-16"),
        b"# caf\xe9\n  [MySQLd] # server\n; b=2\na=1 # caf\xe9\n",
        b"[client]\nb=2\n[mysqld-8.0]\nb=2\n[server]\na=1\n[mysqld_safe]\nb=2\n",
    ],
)
def test_files_as_people_save_them(data: bytes, tmp_path: Path) -> None:
    (tmp_path / "my.cnf").write_bytes(data)
    (tmp_path / "my.cnf").chmod(0o666)
    assert read(tmp_path / "my.cnf") == [("a", "1")]


@pytest.mark.parametrize(
    ("data", "complaint"),
    [
        (None, "cannot read"),
        (b"", r"no \[mysqld\]"),
        (b"[client]\na=1", r"no \[mysqld\]"),
        (b"\na=1\n[mysqld]", "line 2"),
        (b"[mysqld\na=1", "line 1"),
        (b"[mysqld]\n!include", "line 2"),
        (b"[mysqld]\na=caf\xe9", "line 2"),
        (b"[mysqld]\n!include my.cnf", "nested"),
        (b"\x7fELF\0\0", "not an option file"),
    ],
)
def test_files_that_cannot_be_used(data: bytes | None, complaint: str, tmp_path: Path) -> None:
    if data is not None:
        (tmp_path / "my.cnf").write_bytes(data)
    with pytest.raises(UsageError, match=complaint):
        read(tmp_path / "my.cnf")


def test_includes_are_flattened_in_mysqlds_order(tmp_path: Path) -> None:
    (tmp_path / "d").mkdir()
    for name, text in {
        "my.cnf": f"[mysqld]\na=1\n!includedir {tmp_path}/d/\n!includedir {tmp_path}/none\na=4",
        "d/z.cnf": "[mysqld]\na=3\n[mysqld-8.0]\na=0\n[client]\npassword=secret",
        "d/b.cnf": "[mysqld]\na=2",
        "d/b.cnf.bak": "[mysqld]\na=0",
        "d/open.cnf": "[mysqld]\na=0",
        "d/zz-raftctl.cnf": "[mysqld]\na=0",
    }.items():
        (tmp_path / name).write_text(text)
    (tmp_path / "d/open.cnf").chmod(0o666)
    warnings: list[str] = []
    assert read(tmp_path / "my.cnf", warnings) == [("a", "1"), ("a", "2"), ("a", "3"), ("a", "4")]
    assert len(warnings) == 2
    assert "secret" not in read_argument(str(tmp_path / "my.cnf"), warnings.append).text


def test_a_name_before_a_colon_is_a_member_unless_the_file_exists(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("a:b.cnf").write_text("[mysqld]")
    assert [read_argument(word, pytest.fail).member for word in ("a:b.cnf", "db2:a:b.cnf")] == ["", "db2"]


@pytest.mark.parametrize(
    "shape",
    [
        Shape(mysql_options=(OptionFile("[mysqld]", "db4"),)),
        Shape(nodes=2, witnesses=1, mysql_options=(OptionFile("[mysqld]", "w1"),)),
        Shape(image="debian:12", mysql_options=(OptionFile("[mysqld]"),)),
        Shape(image="debian:12", bootstrap=False),
    ],
)
def test_options_that_no_mysqld_would_get_are_refused(shape: Shape) -> None:
    with pytest.raises(UsageError):
        plan(HOME, shape)


def test_a_members_own_file_comes_last_and_its_server_id_is_not_given_to_another() -> None:
    own, common = OptionFile("[mysqld]\nserver-id=1", "db2"), OptionFile("[mysqld]")
    layout = plan(HOME, Shape(mysql_options=(own, common)))
    assert [layout.dba_files(name) for name in ("db1", "db2")] == [[common.text], [common.text, own.text]]
    assert [layout.server_id(name, VERSION) for name in ("db1", "db3")] == [101, 3]
    assert plan(HOME, Shape(bootstrap=False)).dba_files("db1") == []
    assert plan(HOME, Shape()).dba_files("db1") is None


def test_a_sandbox_remembers_its_options_and_refuses_others(tmp_path_factory: pytest.TempPathFactory) -> None:
    directory = tmp_path_factory.mktemp("s")
    shape = Shape(mysql_options=(OptionFile("[mysqld]\na=1"),), bootstrap=False)
    assert not open_or_plan(directory, shape).has_cluster()
    assert load(directory).shape == shape
    assert stat.S_IMODE((directory / "sandbox.json").stat().st_mode) == 0o600
    with pytest.raises(UsageError, match="already contains"):
        open_or_plan(directory, Shape(mysql_options=(OptionFile("[mysqld]\na=2"),), bootstrap=False))


def prepared(home: Path, **arguments: object) -> dict[str, tuple[str, str]]:
    """Return each option's last value, and the name of its file."""
    place = MySQLPlace(home, server_id=2, address="127.0.0.1", port=20001, admin_port=20002)
    place.datadir.mkdir(exist_ok=True)
    prepare(place, MySQLDistribution(VERSION, "", ("mysqld",), (), ("mysql",)), **arguments)
    assert place.option_file.read_text().splitlines()[-1] == f"!includedir {home}/conf.d"
    options = read_options(
        str(place.option_file), server_groups(VERSION), read=lambda p: Path(p).read_bytes(), list_directory=os.listdir
    )
    return {option.name: (option.value, Path(option.path).name) for option in options}


def test_a_plain_sandbox_starts_with_raftctls_settings(tmp_path: Path) -> None:
    found = prepared(tmp_path, overrides={"replica_parallel_workers": "4", "sync_binlog": "0", "bind_address": "::1"})
    assert found["super_read_only"] == ("ON", "zz-raftctl.cnf")
    assert found["replica_parallel_workers"] == ("4", "my.cnf")
    assert (found["sync_binlog"][0], found["bind_address"][0]) == ("0", "::1")
    (tmp_path / "conf.d/zz-raftctl.cnf").write_text("[mysqld]\nserver_id = 7")
    assert prepared(tmp_path)["server_id"][0] == "7"


def test_the_sandboxs_sizes_give_way_and_nothing_is_turned_on(tmp_path: Path) -> None:
    text = (
        "[mysqld]\ninnodb_buffer_pool_size=1G\ninnodb_log_file_size=1G\nserver_id=9\nearly-plugin-load=keyring_file.so"
    )
    found = prepared(tmp_path, dba_files=[text])
    assert (found["innodb_buffer_pool_size"], found["server_id"]) == (("1G", "dba-1.cnf"), ("9", "dba-1.cnf"))
    assert not found.keys() & {"innodb_redo_log_capacity", "admin_address", "log_bin", "report_host", "gtid_mode"}
    assert all(Path(found[name][0]).is_relative_to(tmp_path) for name in ("tmpdir", "keyring_file_data"))
    assert stat.S_IMODE((tmp_path / "dba-1.cnf").stat().st_mode) == 0o600


def test_mysqlds_errors_are_shown_once_and_without_passwords() -> None:
    error = "2026-01-01T00:00:00.1Z 0 [ERROR] [MY-000067] [Server] unknown variable 'x_password=hunter2'.\n"
    shown = complaints(f"2026-01-01T00:00:00.0Z 0 [System] starting\n{error}{error}")
    assert (shown.count("x_password"), "hunter2" in shown, "starting" in shown) == (1, False, False)
