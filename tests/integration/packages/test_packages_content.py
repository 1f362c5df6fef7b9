"""What the .deb, the .rpm and the tarball hold, and what their build refuses."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from packages import bundle, third_party
from packages.machines import NATIVE, strip_for
from packages.tools import ROOT, files_in, run
from raftctl import __version__
from raftctl.errors import HostError
from tests.support.packages import built_bundle, built_deb, built_rpm, built_tarball, need

OF_GLIBC = re.compile(r"(lib(c|m|dl|rt|util|pthread)|ld-linux-[\w-]+)\.so\.\d")
IN_ELF = {"x86_64": "Advanced Micro Devices X86-64", "aarch64": "AArch64"}
LARGEST_PAGE = {"x86_64": 4096, "aarch64": 65536}


@pytest.fixture(scope="module", params=IN_ELF)
def machine(request) -> str:
    return request.param


@pytest.fixture(scope="module", params=["deb", "rpm", "tarball"])
def unpacked(request, machine: str, tmp_path_factory) -> Path:
    root = tmp_path_factory.mktemp(request.param)
    if request.param == "deb":
        run("dpkg-deb", "--extract", built_deb(1, machine), root)
    elif request.param == "rpm":
        need("rpm2cpio", "busybox")
        run("sh", "-c", 'cd "$1" && rpm2cpio "$0" | busybox cpio -id', built_rpm(1, machine), root)
    else:
        run("tar", "-xpf", built_tarball(machine), "-C", root)
    return root


def binaries(root: Path) -> list[Path]:
    return [path for path in files_in(root) if path.read_bytes().startswith(b"\x7fELF")]


def test_every_binary_needs_only_glibc_2_17_and_the_bundle(unpacked: Path) -> None:
    (libraries,) = unpacked.rglob("python/lib")
    versions, needed = set(), set()
    for path in binaries(unpacked):
        facts = run("readelf", "--wide", "--dynamic", "--version-info", path, variables={"LC_ALL": "C"})
        versions |= {tuple(map(int, name.split("."))) for name in re.findall(r"Name: GLIBC_(\S+)", facts)}
        needed |= set(re.findall(r"\(NEEDED\).*\[(.*)]", facts))
        for places in re.findall(r"\(R(?:UN)?PATH\).*\[(.*)]", facts):
            searched = {Path(place.replace("$ORIGIN", str(path.parent))).resolve() for place in places.split(":")}
            assert searched == {libraries}, path
    assert max(versions) <= (2, 17)
    assert {name for name in needed if not OF_GLIBC.fullmatch(name)} == {path.name for path in libraries.glob("lib*")}


def test_every_binary_fits_the_processor_and_its_largest_pages(unpacked: Path, machine: str) -> None:
    page, processors = LARGEST_PAGE[machine], set()
    for path in binaries(unpacked):
        facts = run("readelf", "--wide", "--file-header", "--segments", path, variables={"LC_ALL": "C"})
        processors.add(re.search("Machine: +(.*)", facts)[1])
        free_from = 0
        for segment in re.findall("(?m)^ +LOAD .*", facts):
            offset, address, _, _, size, alignment = (int(word, 16) for word in re.findall(r"0x\w+", segment))
            assert (alignment % page, (address - offset) % page) == (0, 0), path
            assert address - address % page >= free_from, path  # a page has only one set of permissions
            free_from = address + size
        assert free_from, path
    assert processors == {IN_ELF[machine]}


def test_each_names_its_processor(machine: str) -> None:
    deb, rpm, debians = built_deb(1, machine), built_rpm(1, machine), {"x86_64": "amd64", "aarch64": "arm64"}[machine]
    assert run("dpkg-deb", "--field", deb, "Architecture").strip() == debians
    assert run("rpm", "--query", "--package", rpm, "--queryformat", "%{ARCH} %{OS}") == f"{machine} linux"
    ends = [path.name.partition(__version__)[2] for path in (deb, rpm, built_tarball(machine))]
    assert ends == [f"-1_{debians}.deb", f"-1.{machine}.rpm", f"-linux-{machine}.tar.gz"]


def test_each_has_the_same_bundle_which_all_can_read_and_only_the_owner_change(unpacked: Path, machine: str) -> None:
    (manifest,) = unpacked.rglob("bundle.json")
    assert manifest.read_text() == (built_bundle(machine) / "bundle.json").read_text()
    assert json.loads(manifest.read_text())["release"] == f"{__version__}-{bundle.digest(manifest.parent)}"
    assert {path.stat().st_mode & 0o7777 for path in manifest.parent.rglob("*")} == {0o644, 0o755}
    playbooks = manifest.parent / "lib/raftctl/share/playbooks"
    if machine == NATIVE:
        assert run(manifest.parent / "raftctl", "playbooks") == f"{playbooks}\n"
    assert {path.name for path in playbooks.rglob("*.yml")} == {path.name for path in ROOT.glob("playbooks/**/*.yml")}
    assert (playbooks.parent / "docs/index.md").is_file()


def test_every_file_belongs_to_a_part_whose_licence_is_there(machine: str) -> None:
    root, owners = built_bundle(machine), {"raftctl": "raftctl"}
    for record in root.glob("lib/*.dist-info/RECORD"):
        name = record.parent.name.partition("-")[0].lower().replace("_", "-")
        owners |= {re.split("[/,]", line)[0]: name for line in record.read_text().splitlines()}
    parts = {owners[path.name] for path in (root / "lib").iterdir() if path.name != "__pycache__"}
    for path in binaries(root / "python"):
        inner = str(path.relative_to(root / "python"))
        (part,) = (name for name, pattern in third_party.TAKEN.items() if re.fullmatch(pattern, inner))
        parts.add(part)
    for part in parts:
        texts = " ".join(path.read_text() for path in files_in(root / "licenses" / part))
        assert re.search("warrant|Mozilla Public", texts, re.IGNORECASE), part
    assert {line.split()[0] for line in (root / "licenses/CONTENTS").read_text().splitlines()} == parts - {"raftctl"}


def test_it_has_no_ballast_and_no_path_of_a_build(machine: str) -> None:
    ballast = re.compile(r"/(tests?|tkinter|include)/|\.[ah]$|readline.*\.so")
    places = ("_placehold_", f"{ROOT}/raftctl/", str(built_bundle(machine)), str(third_party.cached().parent))
    for path in files_in(built_bundle(machine)):
        content = path.read_bytes()
        assert not ballast.search(str(path.relative_to(built_bundle(machine))))
        assert [place for place in places if place.encode() in content] == [], path


def test_the_rpm_keeps_its_libraries_private_and_needs_nothing_that_rhel_8_lacks(machine: str) -> None:
    def query(form: str) -> set[str]:
        return set(run("rpm", "--query", "--package", built_rpm(1, machine), "--queryformat", form).split())

    features = ("CompressedFileNames", "FileDigests", "PartialHardlinkSets", "PayloadFilesHavePrefix", "PayloadIsXz")
    assert query("[%{REQUIRENAME} ]") - {f"rpmlib({name})" for name in features} == {"/bin/sh", "coreutils", "glibc"}
    assert {name.partition("(")[0] for name in query("[%{PROVIDENAME} ]")} == {"raftctl"}
    assert query("%{FILEDIGESTALGO} %{PAYLOADDIGESTALGO}") == {"8"}  # SHA-256
    assert query("[%{FILEUSERNAME} %{FILEGROUPNAME} ]") == {"root"}


def test_the_build_names_every_missing_tool_before_it_begins(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "packages", "--out", tmp_path / "dist"]
    environment = os.environ | {"PATH": str(tmp_path)}
    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, timeout=60)
    assert (done.returncode, list(tmp_path.iterdir())) == (1, [])
    assert "dpkg-deb, rpmbuild, tar" in done.stderr


def test_a_download_with_another_hash_is_refused(tmp_path: Path, machine: str, monkeypatch) -> None:
    need("micromamba", strip_for(machine))
    url = re.search(r"https:.*/libzlib-.*#", third_party.python_lock(machine).read_text())[0]
    (tmp_path / "lock.txt").write_text(f"@EXPLICIT\n{url}{'1' * 64}\n")
    monkeypatch.setattr(third_party, "python_lock", lambda _: tmp_path / "lock.txt")
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    with pytest.raises(HostError) as refusal:
        third_party.cached(machine)
    assert "sha256" in str(refusal.value.causes).lower()
    assert [path for path in tmp_path.glob("raftctl/packages/*") if path.is_dir()] == []
