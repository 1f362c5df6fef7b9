"""The package for arm64, in QEMU."""

from __future__ import annotations

import json
from pathlib import Path

import msgspec
import pytest

from packages.machines import NATIVE
from packages.tools import ROOT, run
from raftctl import __version__
from raftctl.bootstrap.install import runtime
from raftctl.hosts import scratch
from raftctl.hosts.base import BUNDLE_PYTHON
from raftctl.hosts.bundle import MANIFEST, Bundle
from raftctl.hosts.local import LocalHost
from tests.support.packages import built_bundle, emulated_bundle

BORROW_PYTHON = """
from raftctl.errors import HostError
from raftctl.hosts import bundle, local
bundle._FIND = bundle._FIND.replace(bundle.BUNDLED_PYTHONS, "")  # whatever is installed on this machine
try:
    bundle.find_python(local.LocalHost("db1"), "/bin/false")
except HostError as error:
    print(error)
"""


def test_the_command_line_answers_as_on_this_machine() -> None:
    arguments = ("inventory", "-i", ROOT / "inventory.example.yaml", "-o", "json")
    here, there = (json.loads(run(root / "raftctl", *arguments)) for root in (built_bundle(), emulated_bundle()))
    assert "db1" in str(there)
    assert there == here


def test_all_machine_code_loads_and_computes_what_it_does_on_this_machine() -> None:
    program = Path(__file__).with_name("machine_code.py")
    here, there = (json.loads(run(root / BUNDLE_PYTHON, program)) for root in (built_bundle(), emulated_bundle()))
    assert len(there["modules"]) == len(list(emulated_bundle().rglob("*.so")))
    assert there == here


def test_bootstrap_installs_a_copy_of_the_hosts_own_package(tmp_path: Path, request) -> None:
    request.addfinalizer(scratch.remove_all)
    root, opt = emulated_bundle(), tmp_path / "opt"
    package = msgspec.convert(json.loads((root / MANIFEST).read_text()) | {"path": str(root)}, Bundle)
    asked = "import os; print(os.uname().machine, os.confstr('CS_GNU_LIBC_VERSION'))"
    assert run(root / BUNDLE_PYTHON, "-c", asked) == f"{package.machine} glibc {package.glibc}\n"
    runtime.install(LocalHost("db1"), package, directory=str(opt))
    assert run(opt / "raftctl", "--version") == f"raftctl {__version__}\n"


@pytest.mark.skipif(NATIVE == "aarch64", reason="needs a machine with another processor than arm64")
def test_it_names_the_package_that_a_host_with_another_processor_needs() -> None:
    assert f"raftctl {__version__} for {NATIVE}" in run(emulated_bundle() / BUNDLE_PYTHON, "-c", BORROW_PYTHON)
