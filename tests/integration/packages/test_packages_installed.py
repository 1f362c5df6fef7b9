"""The real rpm and dpkg install into a root directory that has nothing but CentOS 7's glibc 2.17 and BusyBox."""

from __future__ import annotations

import json
import os
import shutil
import ssl
import subprocess
from pathlib import Path

import pytest

from packages.tools import ROOT, run, write
from raftctl import __version__
from raftctl.bootstrap.credentials.cluster_ca import issue_node
from tests.support.builders.api_server import AUTHORITY, NOW, write_pair
from tests.support.packages import built_bundle, built_deb, built_rpm, need
from tests.support.programs.receivers import a_webhook

GLIBC = ROOT / "build/glibc-2.17/x86_64-conda-linux-gnu/sysroot/lib64"
pytestmark = pytest.mark.skipif(os.geteuid() != 0 or not GLIBC.exists(), reason="needs root, and `make older`")

LOAD_EVERYTHING = """
import ctypes, importlib, os, pathlib, pkgutil, raftctl
for path in pathlib.Path("/usr/lib/raftctl").rglob("*.so*"):
    ctypes.CDLL(path, os.RTLD_NOW)
for name in ("raftctl", "apprise", "paramiko"):
    for module in pkgutil.walk_packages(importlib.import_module(name).__path__, name + "."):
        if not module.name.startswith(("paramiko.win", "paramiko._win")):
            importlib.import_module(module.name)
print(os.confstr("CS_GNU_LIBC_VERSION"))
"""


@pytest.fixture
def root(tmp_path: Path) -> Path:
    need("busybox")
    root = tmp_path / "root"
    shutil.copytree(GLIBC, root / "lib64", symlinks=True)
    write(root / "bin/busybox", Path(shutil.which("busybox")).read_bytes(), mode=0o755)
    for name in ("sh", "ln", "readlink"):
        (root / "bin" / name).symlink_to("busybox")
    for name, text in {"etc/passwd": "root:x:0:0::/:/bin/sh\n", "etc/group": "root:x:0:\n", "dev/null": ""}.items():
        write(root / name, text)
    for name in ("usr/bin/another-program", "var/lib/dpkg/status"):
        write(root / name, "")
    for name in ("dev/random", "dev/urandom"):  # this glibc has no getrandom(), and the directory may allow no devices
        write(root / name, os.urandom(1 << 16))
    return root


def inside(root: Path, *command: str) -> subprocess.CompletedProcess[str]:
    variables = {"LD_ORIGIN_PATH": "/usr/lib/raftctl/python/bin"}  # else glibc asks /proc where the program is
    chroot = [shutil.which("chroot"), root]
    return subprocess.run([*chroot, *command], env=variables, capture_output=True, text=True, timeout=200)


class Rpm:
    """The root has no package of glibc, so neither manager checks dependencies."""

    def __init__(self, root: Path) -> None:
        self.program = ("rpm", "--root", root, "--nodeps")

    def install(self, revision: int) -> None:
        run(*self.program, "--upgrade", built_rpm(revision))

    def remove(self) -> None:
        run(*self.program, "--erase", "raftctl")


class Dpkg:
    def __init__(self, root: Path) -> None:
        self.program = ("dpkg", f"--root={root}", f"--log={root}/log", "--force-depends", "--path-include=*")

    def install(self, revision: int) -> None:
        run(*self.program, "--install", built_deb(revision))

    def remove(self) -> None:
        run(*self.program, "--purge", "raftctl")


@pytest.mark.parametrize("kind", [Rpm, Dpkg])
def test_it_is_installed_upgraded_and_removed_on_a_member(root: Path, kind) -> None:
    manager, command = kind(root), root / "usr/bin/raftctl"
    write(root / "opt/raftctl/raftctl", "#!/bin/sh\necho the member\n", mode=0o755)
    write(root / "bin/systemctl", "#!/bin/sh\necho > /touched-a-service\n", mode=0o755)
    command.symlink_to("/opt/raftctl/raftctl")
    for revision in (1, 2):
        manager.install(revision)
        assert inside(root, "/usr/bin/raftctl", "--version").stdout == f"raftctl {__version__}\n"
    assert run(*manager.program, "--verify", "raftctl") == ""
    assert (root / "usr/share/raftctl/playbooks/upgrade.yml").is_file()
    manager.remove()
    assert inside(root, "/usr/bin/raftctl").stdout == "the member\n"
    assert list(root.glob("usr/**/*raftctl*")) == [command]

    shutil.rmtree(root / "opt/raftctl")  # no member any more
    manager.install(1)
    manager.remove()
    assert list(root.glob("usr/**/*raftctl*")) == []
    assert not (root / "touched-a-service").exists()


def test_every_binary_and_module_loads_with_glibc_2_17(root: Path) -> None:
    shutil.copytree(built_bundle(), root / "usr/lib/raftctl")
    done = inside(root, "/usr/lib/raftctl/python/bin/python3", "-c", LOAD_EVERYTHING)
    assert done.stdout == "glibc 2.17\n", done.stderr


@pytest.mark.parametrize(
    ("store", "is_trusted"),
    [
        ("etc/ssl/certs/company.pem", True),
        ("etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem", True),
        ("ca.pem", False),
    ],
    ids=["debian", "rhel", "neither"],
)
def test_https_trusts_the_hosts_authorities(root: Path, tmp_path: Path, store: str, is_trusted: bool) -> None:
    need("openssl")
    shutil.copytree(built_bundle(), root / "usr/lib/raftctl")
    (root / "etc/ssl/certs").mkdir(parents=True)
    write(root / store, AUTHORITY.certificate)
    run("openssl", "rehash", root / "etc/ssl/certs")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(*write_pair(tmp_path, "chat", issue_node(AUTHORITY, "chat", "127.0.0.1", now=NOW, uid="chat")))
    with a_webhook(tls) as chat:
        hosts, settings = {"db1": {"ansible_connection": "local"}}, {"raftctl": {"notify": {"urls": [chat.url]}}}
        write(root / "inventory.yaml", json.dumps({"orders": {"hosts": hosts, "vars": settings}}))
        done = inside(root, "/usr/lib/raftctl/raftctl", "notify", "test")
    said = done.stdout + done.stderr
    assert (bool(chat.accepted), "does not trust" in said) == (is_trusted, not is_trusted), said
