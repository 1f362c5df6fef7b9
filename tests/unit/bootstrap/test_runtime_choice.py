"""Which runtime and which wheels a host gets, and which releases it keeps."""

from __future__ import annotations

import contextlib
import importlib.metadata
import secrets
import subprocess
import sys

import msgspec
import pytest

from raftctl import __version__
from raftctl.bootstrap.install import runtime, wheels
from raftctl.bootstrap.install.system import Platform
from raftctl.bootstrap.install.wheels import TargetPython
from raftctl.errors import HostError
from raftctl.hosts import bundle, scratch
from raftctl.hosts.base import BUNDLE_PYTHON, BUNDLED_PYTHONS, PACKAGE_DIRECTORY, python_command
from raftctl.hosts.bundle import Bundle
from raftctl.hosts.local import LocalHost

replace = msgspec.structs.replace
OWN = Bundle(f"{__version__}-aaa", "x86_64", "2.17")
SAME = replace(OWN, path=PACKAGE_DIRECTORY)
REBUILT, OLDER = replace(SAME, release=f"{__version__}-bbb"), replace(SAME, release="1.1.9-aaa")
ARM = replace(REBUILT, machine="aarch64")
INSTALLED_ARM = replace(ARM, path=f"/opt/raftctl/{ARM.release}")
RHEL_8 = Platform(python=(3, 6), machine="x86_64", libc="glibc 2.28", release="", mysqld_unit="", option_directory="")
HOST = LocalHost("db1")


@pytest.mark.parametrize(
    ("own", "host", "chosen"),
    [
        (OWN, {}, OWN),
        (OWN, {"python": (3, 15)}, OWN),
        (OWN, {"bundles": (SAME,)}, SAME),
        (OWN, {"bundles": (REBUILT,)}, OWN),
        (OWN, {"machine": "aarch64", "bundles": (ARM,)}, ARM),
        (OWN, {"machine": "aarch64", "bundles": (SAME, INSTALLED_ARM)}, INSTALLED_ARM),
        (OWN, {"machine": "aarch64", "bundles": (replace(OLDER, machine="aarch64"),)}, None),
        (OWN, {"libc": "glibc 2.9"}, None),
        (OWN, {"libc": "musl 1.2"}, None),
        (None, {"bundles": (REBUILT,)}, REBUILT),
        (None, {"bundles": (OLDER,)}, None),
        (None, {"python": (3, 15), "bundles": (SAME,)}, TargetPython((3, 15), "x86_64", "glibc 2.28")),
    ],
)
def test_what_a_host_gets(monkeypatch, own, host, chosen):
    monkeypatch.setattr(bundle, "own_bundle", lambda: own)
    found = replace(RHEL_8, **host)
    assert (None if found.misfit else found.target) == chosen


@pytest.mark.parametrize(
    ("tag", "libc", "suits"),
    [
        ("py3-none-any", "glibc 2.28", True),
        ("cp39-abi3-manylinux_2_28_x86_64", "glibc 2.28", True),
        ("cp39-abi3-manylinux_2_34_x86_64.manylinux2014_x86_64", "glibc 2.17", True),
        ("cp39-abi3-musllinux_1_1_x86_64", "musl 1.2", True),
        ("cp39-abi3-manylinux_2_34_x86_64", "glibc 2.28", False),
        ("cp39-abi3-manylinux_2_28_aarch64", "glibc 2.28", False),
        ("cp39-abi3-manylinux_2_17_x86_64", "musl 1.2", False),
        ("cp39-abi3-manylinux_2_17_x86_64", "", False),
        ("cp39-abi3-musllinux_1_2_x86_64", "glibc 2.28", False),
        ("cp39-abi3-macosx_10_12_x86_64", "glibc 2.28", False),
        ("cp39-abi3-linux_x86_64", "glibc 2.28", False),
        ("cp313-cp313t-manylinux_2_17_x86_64", "glibc 2.28", False),
        ("", "glibc 2.28", False),
    ],
)
def test_local_libraries_go_only_to_a_host_that_can_load_them(tmp_path, monkeypatch, tag, libc, suits):
    (tmp_path / "WHEEL").write_text(f"Tag: {tag}\n")
    (tmp_path / "METADATA").write_text("Version: 1\n")
    monkeypatch.setattr(wheels, "_libraries", lambda: {"one": importlib.metadata.Distribution.at(tmp_path)})
    assert wheels.local_versions(TargetPython(sys.version_info[:2], "x86_64", libc)) == ["one==1"] * suits


@pytest.fixture
def opt(tmp_path):
    scratch.remove_all()
    yield tmp_path / "opt"
    scratch.remove_all()


def install(opt, *, python="exit 0", manifest=None):
    """Install a new release from a package whose Python is this shell code. Return its name."""
    name = f"1.2.0-{secrets.token_hex(6)}"
    package = opt.parent / name
    (package / BUNDLE_PYTHON).parent.mkdir(parents=True)
    (package / BUNDLE_PYTHON).write_text(f"#!/bin/sh\n{python}\n")
    (package / BUNDLE_PYTHON).chmod(0o755)
    target = replace(OWN, release=name, path=str(package))
    (package / bundle.MANIFEST).write_bytes(msgspec.json.encode(manifest or target))
    runtime.install(HOST, target, directory=str(opt))
    return name


def names(directory):
    return {path.name for path in directory.iterdir()}


@pytest.mark.parametrize("fault", [{"python": "kill -KILL $$"}, {"manifest": OLDER}])
def test_a_release_that_does_not_start_or_is_another_changes_nothing(opt, fault):
    good = install(opt)
    with pytest.raises(HostError):
        install(opt, **fault)
    assert (names(opt), (opt / "raftctl").resolve().parent.name) == ({good, "raftctl"}, good)


def test_old_releases_go_unless_a_process_runs_from_them(opt):
    wheel = install(opt)
    (opt / "notes").mkdir()
    with subprocess.Popen(["/bin/cat"], stdin=-1, env={"PYTHONPATH": f"{opt}/{wheel}/lib"}):
        bundled = install(opt)
        with subprocess.Popen(["/bin/sh", "-c", "read x", f"{opt}/{bundled}/{BUNDLE_PYTHON}"], stdin=-1):
            _, before, current = (install(opt) for _ in range(3))
            assert names(opt) == {wheel, bundled, before, current, "raftctl", "notes"}
    assert {install(opt), current, "raftctl", "notes"} == names(opt)


@pytest.mark.parametrize("existed", [False, True])
def test_undo_leaves_the_python_that_was_sent_until_the_command_ends(opt, existed):
    if existed:
        opt.mkdir()
    name = install(opt)
    runtime.remove(HOST, directory=str(opt))
    assert len(list(opt.parent.rglob(f"{scratch.PREFIX}*/{name}/{BUNDLE_PYTHON}"))) == 1
    scratch.remove_all()
    assert (opt.exists(), list(opt.glob("*"))) == (existed, [])


@pytest.mark.parametrize(("mode", "is_closed"), [(0o755, True), (0o757, False), (0o1777, False)])
def test_root_runs_nothing_from_a_directory_to_which_others_can_write(tmp_path, mode, is_closed):
    tmp_path.chmod(mode)
    words = BUNDLED_PYTHONS.replace(runtime.DIRECTORY, str(tmp_path))
    assert HOST.run(["sh", "-c", f"echo {words}"], timeout=10).stdout.startswith(bytes(tmp_path)) == is_closed
    with contextlib.nullcontext() if is_closed else pytest.raises(HostError):
        runtime.require_closed(HOST, str(tmp_path))


def test_a_damaged_python_of_the_release_gives_way_to_that_of_the_package(tmp_path):
    (damaged := tmp_path / "python").write_text("#!/bin/sh\nexit 1\n")
    damaged.chmod(0o755)
    shell, flag, script, *rest = python_command("python3", "print(7)")
    bundled_only = script.partition("done\n")[2].replace(BUNDLED_PYTHONS, f"{damaged} {sys.executable}")
    assert HOST.run([shell, flag, bundled_only, *rest], timeout=30).stdout == b"7\n"


def test_a_repair_keeps_the_release_before(opt):
    before, current = install(opt), install(opt)
    runtime.install(HOST, Bundle(current, "x86_64", "2.17", str(opt / current)), directory=str(opt))
    assert names(opt) == {before, current, "raftctl"}
