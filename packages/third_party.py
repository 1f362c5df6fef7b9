"""The part of a bundle that others wrote: conda-forge's Python, the wheels, and their licences.

It changes only with the locks, so it is kept in the user's cache. The build runs no program of another processor."""

from __future__ import annotations

import fcntl
import hashlib
import importlib.metadata
import json
import platform
import re
import sys
import tempfile
import zipfile
from pathlib import Path
from typing import Any, Final

from packages.machines import NATIVE, in_conda, strip_for
from packages.tools import ROOT, files_in, remove, require, run, write
from raftctl.errors import HostError
from raftctl.hosts.local import cache_directory

VERSION: Final = "3.15"  # the one that the tests run on
GLIBC: Final = "2.17"
HOME: Final = "/usr/lib/raftctl"
INTERPRETER: Final = f"python/bin/python{VERSION}"
STDLIB: Final = f"python/lib/python{VERSION}"
WHEEL_LOCK: Final = ROOT / "raftctl/bootstrap/install/libraries.txt"
_COMPILER: Final = Path(__file__).with_name("bytecode.py")

# The files that a bundle takes from each conda package. A library gets the name by which it is loaded.
TAKEN: Final = {
    "python": rf"bin/python{VERSION}|lib/python{VERSION}/.*\.(py|so)",
    "openssl": r"lib/lib(ssl|crypto)\.so\.\d+",
    "bzip2": r"lib/libbz2\.so\.1\.0",
    "libexpat": r"lib/libexpat\.so\.\d+",
    "libffi": r"lib/libffi\.so\.\d+",
    "libgcc": r"lib/libgcc_s\.so\.\d+",
    "liblzma": r"lib/liblzma\.so\.\d+",
    "libmpdec": r"lib/libmpdec\.so\.\d+",
    "libzlib": r"lib/libz\.so\.\d+",
    "zstd": r"lib/libzstd\.so\.\d+",
}
_HAS_GPL_TEXT: Final = "readline"  # libgcc comes with the text of its exception only. No code of readline is taken.
_UNUSED_MODULES: Final = (
    *("__phello__", "_sysconfigdata_*conda*", "config-*", "curses", "dbm", "ensurepip", "idlelib"),
    *("profiling", "pydoc_data", "sqlite3", "test", "*/test", "tkinter", "turtle*", "unittest", "venv"),
)
_UNUSED_EXTENSIONS: Final = (
    "*test",
    "*xx",
    "_curses",
    "_remote_debugging",
    "_sqlite3",
    "_tkinter",
    "_uuid",
    "readline",
)
_UNUSED_IN_WHEELS: Final = (
    *("**/*.pyi", "**/*.pyx", "**/*.px[di]", "**/*.[ch]", "**/*.po", "**/_test*.so", "*/tests"),
    "frozenlist/*.so",  # it alone needs libstdc++, and has a twin in Python
)
# conda's files name the directory in which they were built, below /home. These paths become the host's own. All others
# go below HOME, where only root can create a file, such as a configuration for OpenSSL.
_OF_THE_HOST: Final = {
    b"/ssl/cert.pem": b"/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",  # RHEL
    b"/ssl/certs": b"/etc/ssl/certs",  # Debian, Ubuntu, SUSE
    b"/share/zoneinfo": b"/usr/share/zoneinfo",
}
_LICENCE: Final = re.compile(r"licen[cs]e|copying|notice|sboms/", re.IGNORECASE)


def python_lock(machine: str) -> Path:
    return ROOT / "packages" / f"python-{machine}.txt"


def renew_lock(machine: str) -> None:
    """Choose the newest Python and libraries that run on GLIBC. Raises HostError."""
    require("micromamba")
    with tempfile.TemporaryDirectory() as scratch:
        plan = run(
            *("micromamba", "create", "--dry-run", "--json", "--yes", "--prefix", f"{scratch}/python"),
            *("--override-channels", "--channel", "conda-forge", "--platform", in_conda(machine)),
            *(f"python={VERSION}", _HAS_GPL_TEXT),
            variables={"CONDA_OVERRIDE_GLIBC": GLIBC},
        )
    chosen = {one["name"]: one for one in json.loads(plan)["actions"]["LINK"]}
    line = "https://conda.anaconda.org/conda-forge/{subdir}/{fn}#{sha256}\n"
    lines = (line.format_map(chosen[name]) for name in sorted([*TAKEN, _HAS_GPL_TEXT]))
    write(python_lock(machine), "# Written by `make lock`.\n@EXPLICIT\n" + "".join(lines))


def cached(machine: str = NATIVE) -> Path:
    """Return a directory with python/, lib/ and licenses/. Raises HostError."""
    if sys.platform != "linux" or not python_lock(machine).exists():
        raise HostError(
            f"no Python is locked for {platform.system()} on {machine}",
            hint="build on Linux; on a processor other than x86_64 and aarch64, run `make lock` there first",
        )
    inputs = (python_lock(machine), WHEEL_LOCK, _COMPILER, Path(__file__))
    key = hashlib.sha256(b"".join(path.read_bytes() for path in inputs))
    cache = cache_directory().absolute() / "packages"
    directory = cache / key.hexdigest()[:12]
    cache.mkdir(parents=True, exist_ok=True)
    with directory.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not directory.exists():
            require("micromamba", strip_for(machine))
            with tempfile.TemporaryDirectory(dir=cache) as scratch:
                _assemble(Path(scratch), machine).rename(directory)
    return directory


def precompile(bundle: Path, *parts: str, native: Path) -> None:
    """Compile with the Python in `native`: bytecode is the same for all processors.

    `no_debug_ranges` saves memory. A traceback still shows the line, but marks no columns."""
    run(native / INTERPRETER, "-I", "-S", "-B", "-X", "no_debug_ranges", _COMPILER, bundle, *parts)


def _assemble(scratch: Path, machine: str) -> Path:
    bundle = scratch / "bundle"
    contents = _add_python(bundle, scratch, machine) + _add_wheels(bundle, scratch, machine)
    write(bundle / "licenses/CONTENTS", "".join(f"{line}\n" for line in contents))
    run(strip_for(machine), "--strip-unneeded", bundle / INTERPRETER, *bundle.rglob("*.so"), *bundle.rglob("*.so.*"))
    precompile(bundle, STDLIB, "lib", native=bundle if machine == NATIVE else cached())
    return bundle


def _add_python(bundle: Path, scratch: Path, machine: str) -> list[str]:
    """Return a line about each package."""
    packages = _fetch_python(scratch, machine)
    for name, wanted in TAKEN.items():
        source = Path(packages[name]["extracted_package_dir"])
        for entry in json.loads((source / "info/paths.json").read_text())["paths"]:
            if re.fullmatch(wanted, entry["_path"]):
                content = (source / entry["_path"]).read_bytes()
                if prefix := entry.get("prefix_placeholder"):
                    content = relocated(content, prefix.encode(), is_binary=entry["file_mode"] == "binary")
                write(bundle / "python" / entry["_path"], content)
        for directory in (source / "info/licenses", source / "share/licenses"):
            for path in files_in(directory):
                write(bundle / "licenses" / name / path.relative_to(directory), path.read_bytes())
    gpl = Path(packages[_HAS_GPL_TEXT]["extracted_package_dir"], "info/licenses/COPYING")
    write(bundle / "licenses/libgcc/COPYING", gpl.read_bytes())
    (bundle / INTERPRETER).chmod(0o755)
    remove(bundle / STDLIB, *_UNUSED_MODULES, *(f"lib-dynload/{name}*" for name in _UNUSED_EXTENSIONS))
    return ["{name} {version}: {url}".format_map(packages[name]) for name in TAKEN]


def _fetch_python(scratch: Path, machine: str) -> dict[str, dict[str, Any]]:
    """Return conda's records by name. With an empty cache, micromamba checks the hash of every package."""
    run(
        *("micromamba", "create", "--yes", "--prefix", scratch / "python"),
        *("--platform", in_conda(machine), "--file", python_lock(machine)),
        variables={"CONDA_PKGS_DIRS": str(scratch / "conda")},
    )
    records = (json.loads(path.read_text()) for path in scratch.glob("python/conda-meta/*.json"))
    return {record["name"]: record for record in records}


def relocated(content: bytes, prefix: bytes, *, is_binary: bool) -> bytes:
    """Replace the build's directory as conda does: it has 255 characters, so that any shorter one fits in its place."""

    def replaced(text: bytes) -> bytes:
        for own, hosts in _OF_THE_HOST.items():
            text = text.replace(prefix + own, hosts)
        return text.replace(prefix, f"{HOME}/python".encode())

    if not is_binary:
        return replaced(content)
    return re.sub(re.escape(prefix) + rb"[^\0]*", lambda old: replaced(old[0]).ljust(len(old[0]), b"\0"), content)


def _add_wheels(bundle: Path, scratch: Path, machine: str) -> list[str]:
    """Return a line about each wheel."""
    lib, contents = bundle / "lib", []
    run(
        *(sys.executable, "-P", "-m", "pip", "download", "--quiet", "--dest", scratch / "wheels"),
        *("--only-binary=:all:", "--implementation", "cp", "--python-version", VERSION),
        *("--platform", f"manylinux2014_{machine}", "--platform", f"manylinux_{GLIBC.replace('.', '_')}_{machine}"),
        *("--no-deps", "--require-hashes", "--requirement", WHEEL_LOCK),
    )
    for path in files_in(scratch / "wheels"):
        with zipfile.ZipFile(path) as wheel:
            wheel.extractall(lib)
    remove(lib, *_UNUSED_IN_WHEELS)
    for info in sorted(lib.glob("*.dist-info")):
        library = importlib.metadata.Distribution.at(info)
        name = re.sub(r"[_.]", "-", library.name.lower())
        for file in library.files or ():
            if _LICENCE.search(str(file)) and file.suffix != ".py":
                inner = str(file).removeprefix(f"{info.name}/").removeprefix("licenses/")
                write(bundle / "licenses" / name / inner, file.read_binary())
        contents.append(f"{name} {library.version}: https://pypi.org/project/{name}/{library.version}/")
    return contents
