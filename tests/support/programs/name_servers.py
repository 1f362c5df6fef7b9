"""Real name servers for one zone, which take signed updates, and a resolver that caches. They ask nobody else."""

from __future__ import annotations

import base64
import contextlib
import dataclasses
import os
import secrets
import shutil
import signal
import sqlite3
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import dns.exception
import dns.message
import dns.query
import dns.tsig
import dns.update
import pytest

from raftctl.reports.publishing import Stamp
from raftctl.sandbox.network import free_ports
from tests.support.waiting import wait_until

ZONE = "estate.test"
KEY, READING_KEY = "raftctl-key", "reading-key"  # the server knows both; only the first may update
_ZONE_FILE = "$TTL 1\n@ SOA ns hostmaster 1 60 60 600 1\n@ NS ns\nns A 127.0.0.1\n"
_KNOT = """\
server:
  listen: {address}@{port}
  rundir: {directory}
  udp-workers: 1
  tcp-workers: 1
  background-workers: 1
database:
  storage: {directory}
key:
  - id: {key}
    algorithm: hmac-sha256
    secret: "{secret}"
  - id: {reading_key}
    algorithm: hmac-sha256
    secret: "{secret}"
acl:
  - id: updates
    key: {key}
    action: update
  - id: transfers
    key: {reading_key}
    action: transfer
zone:
  - domain: {zone}
    file: {directory}/zone
    acl: [updates, transfers]
"""
_BIND = """\
options {{
  directory "{directory}"; pid-file none; session-keyfile none;
  listen-on port {port} {{ {address}; }}; listen-on-v6 {{ none; }};
  recursion no; dnssec-validation no; notify no;
}};
controls {{ }};
key "{key}" {{ algorithm hmac-sha256; secret "{secret}"; }};
key "{reading_key}" {{ algorithm hmac-sha256; secret "{secret}"; }};
zone "{zone}" {{ type primary; file "zone"; update-policy {{ grant {key} zonesub A AAAA TXT CNAME; }}; }};
"""
_POWERDNS = """\
launch=gsqlite3
gsqlite3-database={directory}/zone.db
gsqlite3-dnssec=yes
local-address={address}
local-port={port}
socket-dir={directory}
dnsupdate=yes
security-poll-suffix=
"""
_POWERDNS_SCHEMA = Path("/usr/share/pdns-backend-sqlite3/schema/schema.sqlite3.sql")
_POWERDNS_ZONE = """\
INSERT INTO domains (id, name, type) VALUES (1, '{zone}', 'NATIVE');
INSERT INTO records (domain_id, name, type, content, ttl, auth) VALUES
  (1, '{zone}', 'SOA', 'ns.{zone} hostmaster.{zone} 1 60 60 600 1', 1, 1),
  (1, '{zone}', 'NS', 'ns.{zone}', 1, 1),
  (1, 'ns.{zone}', 'A', '127.0.0.1', 1, 1);
INSERT INTO tsigkeys (name, algorithm, secret) VALUES
  ('{key}', 'hmac-sha256', '{secret}'), ('{reading_key}', 'hmac-sha256', '{secret}');
INSERT INTO domainmetadata (domain_id, kind, content) VALUES (1, 'TSIG-ALLOW-DNSUPDATE', '{key}');
"""


def _program(name: str, package: str) -> str:
    return shutil.which(name, path=f"{os.environ['PATH']}:/usr/sbin") or pytest.skip(f"install the package {package}")


@dataclasses.dataclass(frozen=True)
class Server:
    process: subprocess.Popen[bytes]

    @contextlib.contextmanager
    def silent(self) -> Iterator[None]:
        """The kernel still accepts connections, and the server reads them when it goes on."""
        self.process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.process.send_signal(signal.SIGCONT)


@dataclasses.dataclass(frozen=True)
class NameServer(Server):
    host: str
    port: int
    secret: str
    directory: Path

    def key_file(self, name: str = KEY, secret: str = "") -> Path:
        """Write a key as `tsig-keygen` does."""
        path = self.directory / f"{secrets.token_hex(4)}.key"
        path.touch(0o600)
        path.write_text(f'key "{name}" {{\n\talgorithm hmac-sha256;\n\tsecret "{secret or self.secret}";\n}};\n')
        return path

    def settings(self, name: str, ttl: str = "1s") -> dict[str, str]:
        values = {"name": name, "server": f"{self.host}:{self.port}", "key_file": str(self.key_file()), "ttl": ttl}
        return {f"publish.dns.{key}": value for key, value in values.items()}

    def records(self, name: str, kind: str = "A") -> list[str]:
        answer = dns.query.tcp(dns.message.make_query(name, kind), self.host, timeout=30, port=self.port)
        return sorted(str(one) for found in answer.answer if found.rdtype.name == kind for one in found)

    def stamp(self, name: str) -> Stamp | None:
        return next(filter(None, (Stamp.parse(text.strip('"')) for text in self.records(name, "TXT"))), None)

    def serial(self) -> int:
        return int(self.records(ZONE, "SOA")[0].split()[2])

    @contextlib.contextmanager
    def refusing_updates(self) -> Iterator[None]:
        """Take the key's permission away in the configuration of Knot or BIND, and reload it."""
        file = self.directory / "conf"
        text = file.read_text()
        file.write_text(text.replace("action: update", "action: transfer").replace(f"grant {KEY}", f"deny {KEY}"))
        self.process.send_signal(signal.SIGHUP)
        try:
            yield
        finally:
            file.write_text(text)
            self.process.send_signal(signal.SIGHUP)

    def set(self, name: str, kind: str, *values: str) -> None:
        """Replace the records of one type, as a person would with `nsupdate`."""
        update = dns.update.UpdateMessage(ZONE, keyring=dns.tsig.Key(KEY, self.secret))
        update.delete(f"{name}.", kind)
        for value in values:
            update.add(f"{name}.", 1, kind, value)
        assert dns.query.tcp(update, self.host, timeout=30, port=self.port).rcode() == 0


@contextlib.contextmanager
def running(command: list[str], directory: Path) -> Iterator[subprocess.Popen[bytes]]:
    log = directory / "log"
    with log.open("wb") as output, subprocess.Popen(command, stdout=output, stderr=output) as process:
        try:
            yield process
        finally:
            process.kill()
            print(log.read_text()[-3000:])  # pytest shows it if the test fails


def _wait_for_zone(host: str, port: int, process: subprocess.Popen[bytes]) -> None:
    def answers() -> bool:
        assert process.poll() is None
        with contextlib.suppress(OSError, EOFError, dns.exception.DNSException):
            return bool(dns.query.tcp(dns.message.make_query(ZONE, "SOA"), host, timeout=2, port=port).answer)
        return False

    wait_until(answers, what="the zone is served", timeout=60)


@contextlib.contextmanager
def name_server(kind: str = "knot", address: str = "127.0.0.1") -> Iterator[NameServer]:
    (port,), secret = free_ports(1), base64.b64encode(os.urandom(32)).decode()
    template = _KNOT if kind == "knot" else _BIND
    command = [_program("knotd", "knot")] if kind == "knot" else [_program("named", "bind9"), "-g", "-n", "1"]
    with tempfile.TemporaryDirectory(prefix="dns-") as name:
        directory = Path(name)
        names = {"key": KEY, "reading_key": READING_KEY, "zone": ZONE}
        text = template.format(address=address, port=port, directory=directory, secret=secret, **names)
        (directory / "conf").write_text(text)
        (directory / "zone").write_text(_ZONE_FILE)
        with running([*command, "-c", str(directory / "conf")], directory) as process:
            _wait_for_zone(address, port, process)
            yield NameServer(process, address, port, secret, directory)


@contextlib.contextmanager
def powerdns() -> Iterator[NameServer]:
    """The empty `security-poll-suffix` keeps it from asking its makers for advisories."""
    program = _program("pdns_server", "pdns-server")
    if not _POWERDNS_SCHEMA.exists():
        pytest.skip("install the package pdns-backend-sqlite3")
    address, (port,), secret = "127.0.0.1", free_ports(1), base64.b64encode(os.urandom(32)).decode()
    with tempfile.TemporaryDirectory(prefix="dns-") as name:
        directory = Path(name)
        (directory / "pdns.conf").write_text(_POWERDNS.format(address=address, port=port, directory=directory))
        with contextlib.closing(sqlite3.connect(directory / "zone.db")) as database:
            database.executescript(_POWERDNS_SCHEMA.read_text())
            database.executescript(_POWERDNS_ZONE.format(zone=ZONE, key=KEY, reading_key=READING_KEY, secret=secret))
        with running([program, f"--config-dir={directory}", "--disable-syslog"], directory) as process:
            _wait_for_zone(address, port, process)
            yield NameServer(process, address, port, secret, directory)


@contextlib.contextmanager
def caching_resolver(server: NameServer) -> Iterator[tuple[str, ...]]:
    """Run dnsmasq on port 53 of the server's address. Yield what must precede a command that is to use it; as root."""
    with tempfile.TemporaryDirectory(prefix="resolver-") as name:
        directory = Path(name)
        (directory / "resolv.conf").write_text(f"nameserver {server.host}\n")
        options = ["--conf-file=/dev/null", "--no-resolv", "--no-hosts", "--pid-file=", "--bind-interfaces"]
        where = [f"--listen-address={server.host}", f"--server=/{ZONE}/{server.host}#{server.port}"]
        with running([_program("dnsmasq", "dnsmasq-base"), "--no-daemon", *options, *where], directory) as process:
            _wait_for_zone(server.host, 53, process)
            script = 'mount --bind "$0" /etc/resolv.conf && exec "$@"'
            yield "unshare", "--mount", "sh", "-c", script, str(directory / "resolv.conf")
