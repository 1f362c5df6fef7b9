"""`doctor` measures fsync, and says what `acknowledge_from: disk` allows."""

from __future__ import annotations

import contextlib
import os
import shutil
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from raftctl.bootstrap.checks import write_rate
from raftctl.bootstrap.checks.finding import Finding, Severity
from raftctl.bootstrap.checks.host_facts import HostFacts
from raftctl.bootstrap.checks.write_rate import Disk, check_write_rate, judge, measure_fsync, relay_log_directory
from raftctl.cluster.state import Engine
from raftctl.errors import HostError
from raftctl.hosts.local import LocalHost
from raftctl.inventory.load import parse_inventory
from tests.bench.slow_disk import slow_disk
from tests.support.builders.bootstrap_builders import a_mysql_facts, variables
from tests.support.builders.settings import some_settings
from tests.support.waiting import wait_until

MACHINE = LocalHost("db1", python=sys.executable)
NOBODY = 65534
SLOW, FAST = Disk("/data", 0.0016), Disk("/data", 0.00002)
LISTENS = f"""import os, socket, sys
os.setgid({NOBODY})
os.setuid({NOBODY})
server = socket.socket(socket.AF_UNIX)
server.bind(sys.argv[1])
server.listen()
print(flush=True)
sys.stdin.read()
"""
needs_compiler = pytest.mark.skipif(not shutil.which("cc"), reason="no C compiler")


@pytest.fixture
def home() -> Iterator[Path]:
    """A directory with a short path that other users can enter. It has an empty `data`."""
    with tempfile.TemporaryDirectory() as directory:
        Path(directory).chmod(0o755)
        Path(directory, "data").mkdir()
        yield Path(directory)


@pytest.fixture
def listener(home: Path) -> Iterator[str]:
    """A socket in place of mysqld's."""
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(home / "sock"))
        server.listen()
        yield str(home / "sock")


@pytest.fixture
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(write_rate, "WAITING_SECONDS", 8.0)


@pytest.fixture(params=["without a name", "with a name"])
def either_file(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Also take the way for file systems such as ZFS."""
    if request.param == "with a name":
        assert "if kinds and" in write_rate._MEASURE
        monkeypatch.setattr(write_rate, "_MEASURE", write_rate._MEASURE.replace("if kinds and", "if False and"))


def findings(mode: str | None, **disks: Disk | str) -> dict[str, Finding]:
    return {found.host: found for found in judge("orders", disks, acknowledge_from=mode, has_cluster=True)}


def test_the_formula_gives_what_sysbench_measured() -> None:
    """oltp_write_only reached 148 transactions a second on a disk, and 57 with 1 ms added to each fsync."""
    own_seconds = Disk("/data", 1.0).per_second / 148
    assert Disk("/data", own_seconds + 0.001).per_second == pytest.approx(57, rel=0.05)


def test_a_cluster_on_disk_gets_advice_for_its_slowest_host() -> None:
    found = findings("disk", db1=FAST, db2=SLOW)
    assert {host: one.severity for host, one in found.items()} == {"db1": "pass", "db2": "pass", "orders": "warn"}
    assert "db2 can receive at most about 57 " in found["orders"].what
    assert "acknowledge_from=memory" in found["orders"].fix
    assert "binlog_transaction_compression" in found["orders"].fix


def test_compression_counts_and_is_not_advised_twice() -> None:
    advice = findings("disk", db1=SLOW._replace(is_compressed=True))["orders"]
    assert "about 310 " in advice.what
    assert findings("disk", db1=SLOW)["orders"].fix.startswith(f"{advice.fix}. ")


def test_a_fast_disk_is_no_reason_to_warn() -> None:
    assert {one.severity for one in findings("disk", db1=FAST).values()} == {Severity.PASS}


@pytest.mark.parametrize("mode", ["memory", None])
def test_other_clusters_only_get_the_figure(mode: str | None) -> None:
    (found,) = findings(mode, db1=SLOW).values()
    assert (found.severity, "about 57 " in found.what) == (Severity.PASS, True)


def test_a_disk_that_hangs_or_cannot_be_measured_is_no_failure() -> None:
    found = findings("disk", db1=Disk("/data", None), db2="No space left on device")
    assert [one.severity for one in found.values()] == [Severity.WARN] * 3


@pytest.mark.parametrize(
    ("basename", "wanted"), [("/logs/relay", "/logs"), ("./relay", "/var/lib/mysql"), ("", "/var/lib/mysql")]
)
def test_the_relay_logs_disk_is_measured(basename: str, wanted: str) -> None:
    assert relay_log_directory({"datadir": "/var/lib/mysql/", "relay_log_basename": basename}) == wanted


@needs_compiler
@pytest.mark.usefixtures("patient", "either_file")
def test_the_time_of_fsync_is_measured_with_few_calls_and_no_file_stays(home: Path, listener: str) -> None:
    with slow_disk() as disk:
        disk.add(0.05)
        assert measure_fsync(MACHINE, listener, str(home / "data")) >= 0.05
        assert disk.delayed_calls <= 5
    assert list((home / "data").iterdir()) == []


@needs_compiler
@pytest.mark.usefixtures("either_file")
def test_a_disk_that_hangs_is_not_waited_for(home: Path, listener: str) -> None:
    with slow_disk() as disk:
        disk.add(write_rate.WAITING_SECONDS + 0.5)
        assert measure_fsync(MACHINE, listener, str(home / "data")) is None
        wait_until(lambda: disk.delayed_calls, what="the fsync to end")
    wait_until(lambda: not any((home / "data").iterdir()), what="the file to go")


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
@pytest.mark.usefixtures("patient")
def test_root_writes_only_where_mysqlds_user_may(home: Path) -> None:
    data = home / "data"
    os.chown(data, NOBODY, NOBODY)
    (home / "roots").mkdir(mode=0o755)
    (data / "link").symlink_to(home / "roots")
    os.mkfifo(data / "pipe")
    with subprocess.Popen([sys.executable, "-S", "-c", LISTENS, data / "sock"], stdin=-1, stdout=-1) as mysqld:
        mysqld.stdout.readline()
        with contextlib.closing(mysqld.stdin):
            assert measure_fsync(MACHINE, str(data / "sock"), str(data)) > 0
            for name, error in (("link", "Permission denied"), ("pipe", "Not a directory")):
                with pytest.raises(HostError, match=error):
                    measure_fsync(MACHINE, str(data / "sock"), str(data / name))


@pytest.mark.usefixtures("patient")
def test_each_host_whose_mysqld_answers_is_measured(home: Path, listener: str) -> None:
    own = f"ansible_connection: local, ansible_python_interpreter: {sys.executable}"
    hosts = ", ".join(
        f"db{n}: {{ansible_host: 127.0.0.{n}, raftctl_dir: {home}/{n}, raftctl_mysql_socket: {home}/sock{n}}}"
        for n in (1, 2, 3)
    )
    for number in (1, 2):
        (home / f"sock{number}").symlink_to(listener)
    cluster = parse_inventory(f"orders: {{vars: {{raftctl: , {own}}}, hosts: {{{hosts}}}}}".encode()).cluster()
    cluster = msgspec.structs.replace(cluster, settings=some_settings(acknowledge_from="disk"))
    facts = {
        name: HostFacts(name=name, mysql=a_mysql_facts(variables=variables(datadir=str(home / directory))))
        for name, directory in (("db1", "data"), ("db2", "gone"))
    } | {"db3": HostFacts(name="db3", error="no SSH connection")}
    found = {one.host: one.severity for one in check_write_rate(cluster, facts, has_cluster=False)}
    assert (found.keys(), found["db1"], found["db2"]) == ({"db1", "db2", "orders"}, Severity.PASS, Severity.WARN)
    without_acks = msgspec.structs.replace(cluster, settings=some_settings(durability="async"))
    assert {one.host for one in check_write_rate(without_acks, facts, has_cluster=False)} == {"db1", "db2"}
    group = msgspec.structs.replace(cluster, engine=Engine.GROUP)
    assert check_write_rate(group, facts, has_cluster=False) == []
