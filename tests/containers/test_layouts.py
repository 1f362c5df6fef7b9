"""One cluster of three layouts, with an inventory that names no unit, socket or port. The tests run in order.

db1: Percona's RPM, Type=simple, port 3307, and the data. db2: a tarball, Type=forking, with its own ExecStop and its
own user, and no `python3`. db3: Debian's package, with binary logs behind a link to /home and an odd raftctl_dir."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest
import yaml

from raftctl.hosts.locate import UNIT_HINT
from tests.support.hosts.container_hosts import ContainerHosts, container_hosts
from tests.support.hosts.layouts import PERCONA_RPM, TARBALL
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.docker, pytest.mark.long, pytest.mark.timeout(900)]

MYSQLD = "/usr/local/mysql/bin/mysqld --defaults-file=/usr/local/mysql/etc/my.cnf"
DIRECTORY = "/etc/raft ctl %n $HOME"
# Listens at mysqld's socket under mysqld's name, and notes each client that waits for a greeting.
IMPOSTOR = """import ctypes, os, socket
ctypes.CDLL(None).prctl(15, b"mysqld")
listener = socket.socket(socket.AF_UNIX)
listener.bind("/tmp/mysql.sock")
listener.listen()
open("/tmp/mysql.sock.lock", "w").write("%d\\n" % os.getpid())
greeting = b"\\x0a8.4.0\\0" + bytes(4) + b"12345678\\0\\x01\\x82\\xff\\x02\\0\\x08\\0\\x15" + bytes(10)
greeting += b"123456789012\\0caching_sha2_password\\0"
while True:
    client = listener.accept()[0]
    try:
        client.sendall(len(greeting).to_bytes(4, "little") + greeting)
        said = client.recv(1000)
    except OSError:
        said = b""
    client.close()
    with open("/tmp/heard", "a") as file:
        print(len(said), file=file)
"""


def change_unit(hosts: ContainerHosts, name: str, lines: str) -> None:
    script = "systemctl stop mysqld && mkdir -p $D && cat > $D/dba.conf && systemctl daemon-reload"
    drop_in = f"[Service]\n{lines}\n".encode()
    hosts.sh(name, f"D=/etc/systemd/system/mysqld.service.d; {script} && systemctl start mysqld", data=drop_in)
    wait_until(lambda: answers(hosts, name), what=f"{name}'s mysqld", timeout=60)


def answers(hosts: ContainerHosts, name: str) -> str:
    try:
        return hosts.sql(name, "SELECT 1")
    except AssertionError:
        return ""


def failures(hosts: ContainerHosts) -> dict[tuple[str, str], str]:
    """The fix of each failed check, by host and check."""
    findings = json.loads(hosts.attempt("doctor", "-o", "json").stdout)["findings"]
    return {(found["host"], found["check"]): found["fix"] for found in findings if found["severity"] == "fail"}


def status(hosts: ContainerHosts, *arguments: str) -> dict:
    return json.loads(hosts.attempt("status", "-o", "json", *arguments).stdout)


def wait_until_healthy(hosts: ContainerHosts) -> None:
    wait_until(lambda: status(hosts)["health"] == "ok", what="a healthy cluster", timeout=120)


@pytest.fixture(scope="module")
def hosts(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ContainerHosts]:
    layouts = {"db1": PERCONA_RPM, "db2": TARBALL}
    with container_hosts(tmp_path_factory.mktemp("layouts"), subnet="10.213.95", layouts=layouts) as running:
        running.wait_for_mysqld("db1", "db2", "db3")
        inventory = yaml.safe_load(running.inventory.read_text())
        inventory["orders"]["hosts"]["db3"]["raftctl_dir"] = DIRECTORY
        running.inventory.write_text(yaml.safe_dump(inventory))
        yield running


def test_doctor_explains_what_it_cannot_manage(hosts: ContainerHosts) -> None:
    change_unit(hosts, "db1", "Type=simple\nExecStart=\nExecStart=/usr/bin/mysqld_safe\nKillSignal=SIGKILL")
    second = "/usr/local/mysql/second"
    hosts.sh("db2", f"systemctl stop mysqld && cp -a {TARBALL.datadir} {second} && systemctl start mysqld")
    own = f"--datadir={second} --log-error=e --socket=s --port=3308 --mysqlx=OFF"
    hosts.sh("db2", f"systemd-run -u second --uid mysql --service-type=notify {MYSQLD} {own}")
    hosts.sh("db3", "systemctl stop mysql && cp /bin/sleep /tmp/mysqld && echo 'exec /tmp/mysqld 999' > /srv/app")
    hosts.sh("db3", "systemd-run -u app --uid dba sh /srv/app")
    found = failures(hosts)
    assert found.get(("db1", "unit")) == UNIT_HINT, found
    assert "raftctl_mysql_service" in found["db2", "mysql"]
    assert found["db3", "mysql"] == UNIT_HINT
    hosts.sh("db2", "systemctl stop second")


def test_bootstrap_finds_units_sockets_and_ports(hosts: ContainerHosts) -> None:
    hosts.sh("db1", "printf 'port=3307\\ngtid_mode=ON\\nenforce_gtid_consistency=ON\\n' >> /etc/my.cnf")
    change_unit(hosts, "db1", "Type=simple")
    hosts.sql("db1", "CREATE USER 'debian-sys-maint'@localhost IDENTIFIED BY 'of-db1'; CREATE DATABASE shop")
    hosts.sql("db1", "CREATE TABLE shop.t (id INT PRIMARY KEY)")
    hosts.sh("db2", "rm /usr/bin/python3 && systemctl stop mysqld && usermod --login db mysql")
    start = f"{MYSQLD} --daemonize --pid-file=/usr/local/mysql/data/pid"
    own_stop = "ExecStop=/bin/touch /tmp/own-stop"
    change_unit(hosts, "db2", f"User=db\nType=forking\nExecStart=\nExecStart={start}\n{own_stop}")
    hosts.sh("db3", "install -d -o mysql '/home/bin logs' && ln -s '/home/bin logs' /srv/binlogs")
    hosts.sh("db3", "sed -i '/^user/a password = of-db3' /etc/mysql/debian.cnf")
    hosts.add_options("db3", "log_bin=/srv/binlogs/binlog")
    assert failures(hosts) == {}
    hosts.raftctl("bootstrap", "--yes")
    wait_until_healthy(hosts)
    assert "nothing to do" in hosts.raftctl("bootstrap", "--dry-run")
    assert hosts.sh("db1", "ls /etc/systemd/system/*/raftctl.conf").split("/")[-2] == "mysqld.service.d"
    assert hosts.sh("db1", "systemctl show -p PrivateTmp -p ProtectHome --value raftctl-controller") == "yes\nyes"
    assert json.loads(hosts.sh("db3", "raftctl status -o json"))["primary"] == "db1"


def test_a_clone_keeps_the_password_of_debians_scripts(hosts: ContainerHosts) -> None:
    log_in = "mysql --defaults-file=/etc/mysql/debian.cnf -Ne 'SELECT 1' || true"
    assert hosts.sh("db3", log_in) == "1"
    before = hosts.sql("db3", "SELECT @@server_uuid")
    hosts.raftctl("member", "rebuild", "db3", "--yes")
    wait_until_healthy(hosts)
    assert hosts.sql("db3", "SELECT @@server_uuid") != before
    assert hosts.sh("db3", log_in) == "1"


def test_later_commands_find_them_too(hosts: ContainerHosts) -> None:
    rows = status(hosts, "--via", "direct")["members"]
    assert {row["name"]: row["mysql"]["writable"] for row in rows} == {"db1": True, "db2": False, "db3": False}
    hosts.raftctl("rotate", "passwords", "--yes")
    assert "mysqld.service" in hosts.raftctl("logs", "db1", "--since", "1h")


@pytest.mark.parametrize("name", ["db2", "db3"])
def test_a_restart_of_the_primary_is_a_switchover(hosts: ContainerHosts, name: str) -> None:
    hosts.raftctl("switchover", "--to", name, "--yes")
    hosts.sql(name, f"INSERT INTO shop.t VALUES ({name[-1]})")
    wait_until_healthy(hosts)
    hosts.sh(name, f"rm -f /tmp/own-stop; systemctl restart {hosts.layout(name).unit} && test ! -e /tmp/own-stop")
    wait_until_healthy(hosts)
    assert status(hosts)["primary"] != name
    assert "is the primary now" in hosts.sh(name, f"journalctl -u {hosts.layout(name).unit}")


def test_another_users_socket_in_tmp_gets_no_login(hosts: ContainerHosts) -> None:
    hosts.sh("db2", "cat > /srv/impostor.py && chmod 644 /srv/impostor.py", data=IMPOSTOR.encode())
    held = "printf '[Unit]\\nConditionPathExists=/none\\n' > /etc/systemd/system/mysqld.service.d/held.conf"
    hosts.sh("db2", f"{held} && systemctl daemon-reload && systemctl stop mysqld")
    hosts.sh("db2", "systemd-run -u app --uid dba /usr/bin/python3.15 /srv/impostor.py")
    wait_until(lambda: len(hosts.sh("db2", "cat /tmp/heard || true").split()) > 5, what="raftctl's attempts")
    assert ("db2", "mysql") in failures(hosts)
    assert set(hosts.sh("db2", "cat /tmp/heard").split()) == {"0"}
    assert hosts.sh("db2", "systemctl is-active app") == "active"
