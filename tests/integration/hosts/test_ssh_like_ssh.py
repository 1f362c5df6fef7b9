"""raftctl logs in exactly where `ssh` does, with the same configuration and a real sshd."""

from __future__ import annotations

import contextlib
import getpass
import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import paramiko
import pytest

from raftctl.errors import HostError
from raftctl.hosts.ssh.connection import SSHConnections
from raftctl.hosts.ssh.host import SSHHost
from raftctl.inventory.model import SSHAccess
from tests.support.programs.sshd import RunningSSHD, make_key, sshd
from tests.support.waiting import wait_until


def run(*command: object) -> None:
    subprocess.run(list(map(str, command)), check=True, capture_output=True, timeout=60)


@contextlib.contextmanager
def agent(path: Path, *keys: str) -> Iterator[None]:
    """Run an agent at `path`, with keys from the same directory."""
    with subprocess.Popen(["ssh-agent", "-D", "-a", path], stdout=subprocess.DEVNULL) as process:
        try:
            wait_until(path.exists, what="the agent to listen")
            run("env", f"SSH_AUTH_SOCK={path}", "ssh-add", *(path.parent / key for key in keys))
            yield
        finally:
            process.terminate()


@pytest.fixture(scope="module")
def keys(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("keys")


@pytest.fixture(scope="module")
def server(keys: Path) -> Iterator[RunningSSHD]:
    """An sshd with a plain and a certified host key, and an agent. The directory `keys` has the files of all cases."""
    public = {name: make_key(keys / name) for name in ("ca", "stranger", "signed", "locked", "outside", "lost")}
    public |= {name: make_key(keys / name, "ecdsa") for name in ("host", "agent_signed")}
    public["rsa"] = make_key(keys / "rsa", "rsa")
    run("ssh-keygen", "-s", keys / "ca", "-I", "host", "-h", "-n", "db1.example.com", keys / "host.pub")
    for name in ("signed", "agent_signed"):
        run("ssh-keygen", "-s", keys / "ca", "-I", name, "-n", getpass.getuser(), keys / f"{name}.pub")
    shutil.copy(keys / "signed", keys / "bare")
    settings = (f"HostKey {keys}/host", f"HostCertificate {keys}/host-cert.pub", f"TrustedUserCAKeys {keys}/ca.pub")
    with sshd(keys / "sshd", *settings) as running:
        with (keys / "sshd" / "authorized_keys").open("a") as file:
            file.writelines(f"{public[name]}\n" for name in ("locked", "outside", "rsa"))
        own = running.host_key.with_suffix(".pub").read_text()
        place = f"[127.0.0.1]:{running.port}"
        known = {
            "hashed": f"{place} {own}",
            "alias": f"db1.example.com {own}",
            "pattern": f"a,[127.0.?.*]:* {own}",
            "negated": f"*,!{place},!127.0.0.1 {own}",
            "second": f"{place} {public['stranger']}\n{place} {own}",
            "other_type": f"{place} {public['host']}",
            "no_port": f"127.0.0.1 {own}",
            "authority": f"@cert-authority *.example.com {public['ca']}",
            "wrong_authority": f"@cert-authority *.example.com {public['stranger']}",
            "revoked": f"@cert-authority *.example.com {public['ca']}\n@revoked * {public['ca']}",
        }
        for name, text in known.items():
            (keys / f"{name}.hosts").write_text(text + "\n")
        run("ssh-keygen", "-H", "-f", keys / "hashed.hosts")
        (keys / "included.conf").write_text(f"Host db1\n  IdentityFile {running.client_key}\n")
        with agent(keys / "agent", "lost", "locked", "rsa"), agent(keys / "certified", "agent_signed"):
            for name in ("locked", "outside", "agent_signed"):
                run("ssh-keygen", "-p", "-a", 1, "-N", "a passphrase", "-f", keys / name)
            for name in ("locked.pub", "agent_signed-cert.pub"):
                (keys / name).unlink()
            yield running


@pytest.fixture
def connections() -> Iterator[SSHConnections]:
    opened = SSHConnections()
    yield opened
    for connection in opened.open.values():
        connection.transport.close()


KEY = "IdentityFile KEYS/sshd/client_key\n"
AGENT = "IdentityAgent KEYS/agent\n"
ALIAS = "HostKeyAlias db1.example.com\n"
ECDSA = "HostKeyAlgorithms ecdsa-sha2-nistp256-cert-v01@openssh.com,ecdsa-sha2-nistp256\n"  # else ssh asks for Ed25519
CASES = {  # a configuration, and whether it lets the user in
    "include": ("Include KEYS/*.conf", True),
    "match": (f"Match originalhost db1 exec true\n{KEY}", True),
    "no match": (f"Match exec false\n{KEY}", False),
    "several keys": (f"IdentityFile KEYS/none\nIdentityFile KEYS/outside\nIdentityFile KEYS/stranger\n{KEY}", True),
    "rsa": ("IdentityFile KEYS/rsa", True),
    "passphrase, in the agent": (f"{AGENT}IdentityFile KEYS/locked", True),
    "passphrase, not in the agent": (f"{AGENT}IdentityFile KEYS/outside", False),
    "public key selects from the agent": (f"{AGENT}IdentityFile KEYS/rsa.pub", True),
    "other keys of the agent": (f"{AGENT}IdentityFile KEYS/stranger\nIdentitiesOnly no", True),
    "only the named keys": (f"{AGENT}IdentityFile KEYS/stranger", False),
    "dead agent": (f"IdentityAgent KEYS/none\n{KEY}", True),
    "certificate beside the key": ("IdentityFile KEYS/signed", True),
    "certificate file": ("IdentityFile KEYS/bare\nCertificateFile KEYS/signed-cert.pub", True),
    "no certificate": ("IdentityFile KEYS/bare", False),
    "certificate in the agent": (
        "IdentityAgent KEYS/certified\nIdentityFile KEYS/agent_signed\nIdentitiesOnly no",
        True,
    ),
    "hashed": (f"{KEY}UserKnownHostsFile KEYS/none KEYS/hashed.hosts", True),
    "alias": (f"{KEY}{ALIAS}UserKnownHostsFile KEYS/alias.hosts", True),
    "pattern": (f"{KEY}UserKnownHostsFile KEYS/pattern.hosts", True),
    "negated pattern": (f"{KEY}UserKnownHostsFile KEYS/negated.hosts", False),
    "second key of a host": (f"{KEY}UserKnownHostsFile KEYS/second.hosts", True),
    "key of another type": (f"{KEY}{ECDSA}UserKnownHostsFile KEYS/other_type.hosts", True),
    "known without the port": (f"{KEY}UserKnownHostsFile KEYS/no_port.hosts", True),
    "host certificate": (f"{KEY}{ECDSA}{ALIAS}UserKnownHostsFile KEYS/authority.hosts", True),
    "another host's certificate": (
        f"{KEY}{ECDSA}HostKeyAlias db2.example.com\nUserKnownHostsFile KEYS/authority.hosts",
        False,
    ),
    "another authority": (f"{KEY}{ECDSA}{ALIAS}UserKnownHostsFile KEYS/wrong_authority.hosts", False),
    "revoked authority": (f"{KEY}{ECDSA}{ALIAS}UserKnownHostsFile KEYS/revoked.hosts", False),
    "two jump hosts": (f"{KEY}Host db1\nProxyJump a,ssh://{getpass.getuser()}@b", True),
    "invalid option": (f"{KEY}Prot 22", False),
}


def configured(text: str, server: RunningSSHD, keys: Path, directory: Path) -> SSHAccess:
    (directory / "config").write_text(
        f"{text.replace('KEYS', str(keys))}\nHost *\nHostName 127.0.0.1\nPort {server.port}\nIdentitiesOnly yes\n"
        f"IdentityFile /nonexistent\nIdentityAgent none\nUserKnownHostsFile {server.known_hosts}\n"
        "GlobalKnownHostsFile /dev/null\nBatchMode yes\nUpdateHostKeys no\nHostKeyAlgorithms ssh-ed25519\n"
    )
    return SSHAccess(host="db1", config_file=str(directory / "config"), become=False)


@pytest.mark.parametrize(("text", "works"), CASES.values(), ids=CASES)
def test_login(
    server: RunningSSHD, keys: Path, connections: SSHConnections, tmp_path: Path, text: str, works: bool
) -> None:
    access = configured(text, server, keys, tmp_path)
    command = ["ssh", "-F", access.config_file, "db1", "true"]
    real = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=60, check=False)
    assert (real.returncode == 0) == works, real.stderr
    host = SSHHost("db1", access, connections)
    if works:
        assert host.run(["echo", "in"], timeout=60).stdout == b"in\n"
    else:
        with pytest.raises(HostError, match=r"no key was accepted|host key is not known|SSH configuration"):
            host.run(["true"], timeout=60)


def test_jump_hosts_in_a_loop(server: RunningSSHD, keys: Path, connections: SSHConnections, tmp_path: Path) -> None:
    access = configured("Host db1 b\nProxyJump a\nHost a\nProxyJump b", server, keys, tmp_path)
    with pytest.raises(HostError, match="form a loop"):
        SSHHost("db1", access, connections).run(["true"], timeout=60)


def test_without_ssh_the_inventory_is_enough(
    server: RunningSSHD, connections: SSHConnections, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", "/nowhere")
    monkeypatch.setenv("HOME", str(tmp_path))
    access = server.access(
        config_file="", key_file=str(server.client_key), known_hosts=str(server.known_hosts), become=False
    )
    assert SSHHost("db1", access, connections).run(["true"], timeout=60).status == 0
    with pytest.raises(HostError, match="needs ssh"):
        SSHHost("db1", server.access(), connections).run(["true"], timeout=60)


def test_a_late_end_of_input_does_not_end_the_connection(
    server: RunningSSHD, connections: SSHConnections, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The thread that sends EOF may stall until a fast command has ended. Nothing may follow a channel's close."""
    host = SSHHost("db1", server.access(become=False), connections)
    transport = connections.get(server.access(become=False)).transport
    send, sent = transport._send_message, []

    def slowly(message: paramiko.Message) -> None:
        if (kind := message.asbytes()[0]) == paramiko.common.MSG_CHANNEL_EOF and kind not in sent:
            sent.append(kind)
            time.sleep(0.5)
            sent.append("late EOF")
        elif kind == paramiko.common.MSG_CHANNEL_CLOSE:
            sent.append("close")
        send(message)

    monkeypatch.setattr(transport, "_send_message", slowly)
    host.run(["true"], timeout=60)
    wait_until(lambda: len(sent) == 3, what="EOF and close")
    assert sent[1:] == ["late EOF", "close"]
