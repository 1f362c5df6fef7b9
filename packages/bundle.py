"""The directory that every package holds. It runs wherever it is, and `bootstrap` copies it to hosts.

raftctl        the program
bundle.json    its release, and the processor and glibc that it needs
python/        CPython; `python/bin/python3` starts it
lib/           raftctl with its playbooks and docs, and the libraries
licenses/      a directory for each part
share/         the man page and the shells' completion, laid out as in /usr/share"""

from __future__ import annotations

import hashlib
import json
import shutil
import tomllib
from pathlib import Path
from typing import Final

from packages import third_party
from packages.machines import NATIVE
from packages.third_party import INTERPRETER, STDLIB
from packages.tools import FILES, ROOT, files_in, run, write
from raftctl import __version__

_PYPROJECT: Final = tomllib.loads((ROOT / "pyproject.toml").read_text())


def build(bundle: Path, machine: str = NATIVE) -> Path:
    """Create `bundle` from the source tree as it is now. Raises HostError."""
    native = third_party.cached()
    shutil.copytree(third_party.cached(machine), bundle, copy_function=shutil.copy)
    for path in _own_files():
        write(bundle / "lib" / path.relative_to(ROOT), path.read_bytes())
    write(bundle / "licenses/raftctl/LICENSE", (ROOT / "LICENSE").read_bytes())
    write(bundle / "licenses/README", (FILES / "licenses.txt").read_bytes())
    write(bundle / STDLIB / "sitecustomize.py", (FILES / "sitecustomize.py").read_bytes())
    for name in ("raftctl", "python/bin/python3"):
        script = (FILES / f"{Path(name).name}.sh").read_text()
        write(bundle / name, script.replace("@VERSION@", third_party.VERSION), mode=0o755)
    third_party.precompile(bundle, "lib/raftctl", f"{STDLIB}/sitecustomize.py", native=native)
    python = ("env", "-i", f"PYTHONPATH={native}/lib:{bundle}/lib", native / INTERPRETER, "-P", "-S", "-B")
    run(*python, Path(__file__).with_name("shell_help.py"), bundle / "share")
    facts = {"release": f"{__version__}-{digest(bundle)}", "machine": machine, "glibc": third_party.GLIBC}
    write(bundle / "bundle.json", json.dumps(facts) + "\n")
    open_to_all(bundle)
    return bundle


def machine_of(bundle: Path) -> str:
    return str(json.loads((bundle / "bundle.json").read_text())["machine"])


def open_to_all(directory: Path) -> None:
    """Undo the builder's umask."""
    run("chmod", "-R", "u=rwX,go=rX,g-s", directory)


def digest(bundle: Path) -> str:
    """Return a hash of the files. The .pyc files follow from the others."""
    found = hashlib.sha256()
    for path in files_in(bundle):
        if path.suffix != ".pyc" and path != bundle / "bundle.json":
            found.update(f"{path.relative_to(bundle)}\0{path.stat().st_size}\0".encode() + path.read_bytes())
    return found.hexdigest()[:12]


def _own_files() -> list[Path]:
    """Return the files that the wheel has."""
    source = ROOT / "raftctl"
    patterns = ["**/*.py", *_PYPROJECT["tool"]["setuptools"]["package-data"]["raftctl"]]
    found = (path for pattern in patterns for path in source.glob(pattern))
    return [path for path in found if path.is_file() and "__pycache__" not in path.parts]
