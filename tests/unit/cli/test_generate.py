"""`raftctl generate haproxy` takes addresses from the inventory, and refuses what HAProxy would misread."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest
from typer.testing import CliRunner

from raftctl.cli.main import app
from raftctl.client.known_servers import PORTS_FILE
from raftctl.errors import UsageError


@pytest.fixture
def inventory(tmp_path: Path) -> Path:
    hosts = {"db1": {}, "db2": {}, "db3": {"raftctl_mysql_port": 3309}, "w1": {"raftctl_role": "witness"}}
    hosts["db4"] = {"ansible_host": "2001:db8::4", "raftctl_role": "async"}
    (tmp_path / "hosts.json").write_text(json.dumps({"orders": {"hosts": hosts, "vars": {"raftctl": {}}}}))
    (tmp_path / ".raftctl" / "orders").mkdir(parents=True)
    (tmp_path / ".raftctl" / "orders" / PORTS_FILE).write_text(json.dumps({"db2": 3307, "db3": 3308}))
    return tmp_path / "hosts.json"


def generate(inventory: Path, *flags: str) -> str:
    done = CliRunner().invoke(app, ["-i", str(inventory), "generate", "haproxy", *flags], catch_exceptions=False)
    assert done.exit_code == 0, done.output
    return done.stdout


def test_servers_and_files(inventory: Path) -> None:
    generated = json.loads(generate(inventory, "--directory", "/etc/haproxy", "-o", "json"))
    servers = re.findall(r"(?m)^ +server \S+ (\S+)", generated["configuration"])
    databases = {"db1:3306", "db2:3307", "db3:3309", "[2001:db8::4]:3306"}
    assert (set(servers[:4]), set(servers[4:8]), len(servers)) == (databases, databases, 12)
    assert generated["authority"]["path"] == "/etc/haproxy/raftctl-orders.crt"
    assert Path(generated["script"]["source"]).is_file()
    assert all(generated[file]["path"] in generated["configuration"] for file in ("authority", "script"))


def test_health_checks_suit_haproxy_1_8_and_leave_other_services_alone(inventory: Path) -> None:
    """These are in the keyword matrix of 1.8's manual. `http-check send` is not, nor `expect` for `defaults`."""
    anywhere = ("mode", "log", "retries", "timeout", "balance", "default-server", "option httpchk")
    waits = ("#", "tcp-request inspect-delay", "tcp-request content")
    allowed = {
        "defaults": anywhere,
        "listen": (*anywhere, *waits, "bind", "server", "use_backend", "http-check expect"),
    }
    text = generate(inventory, "--directory", "/etc/haproxy", "--health-checks")
    sections = re.findall(r"(?m)^(\w+).*\n((?: .*\n)*)", text)
    assert [kind for kind, _ in sections] == ["defaults", "listen", "listen"]
    for kind, body in sections:
        assert [line for line in body.splitlines() if not line.strip().startswith(allowed[kind])] == []


def test_the_manual_gives_connector_j_only_the_address_of_the_primary(inventory: Path) -> None:
    """Of several hosts, it would take the first that answers."""
    page = (Path(__file__).resolve().parents[3] / "docs/operate/applications.md").read_text()
    primary = re.findall(r"-primary\n +bind (\S+)", generate(inventory, "--directory", "/etc/haproxy"))
    assert re.findall(r"jdbc:\S*?//([^/]+)", page) == primary


@pytest.mark.parametrize(
    ("given", "written"), [("*", "*"), ("::1", "[::1]"), ("[::]", "[::]"), ("ipv6@::", "ipv6@[::]"), ("lb1", "lb1")]
)
def test_bind(inventory: Path, given: str, written: str) -> None:
    text = generate(inventory, "--directory", "/etc/haproxy", "--bind", given)
    assert re.findall(r"(?m)^ +bind (\S+)$", text) == [f"{written}:6446", f"{written}:6447"]


@pytest.mark.parametrize(
    "flags",
    [
        (),  # there is no ca.crt
        ("--directory", "/etc/haproxy", "--bind", "127.0.0.1:6446"),
        ("--directory", "/etc/haproxy", "--bind", "a\n  user root"),
        ("--directory", "/etc/haproxy", "--primary-port", "6447"),
        ("--directory", "/etc/a\nb"),
    ],
)
def test_refused(inventory: Path, flags: tuple[str, ...]) -> None:
    with pytest.raises(UsageError):
        generate(inventory, *flags)
