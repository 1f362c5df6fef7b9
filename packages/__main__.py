"""Build raftctl's packages, which bring their own Python: `make packages`."""

from __future__ import annotations

import argparse
import shutil
import sys
import tempfile
from pathlib import Path
from typing import Final

from packages import archives, bundle, third_party
from packages.machines import MACHINES, NATIVE, named
from packages.tools import require
from raftctl.cli.exit_codes import run_and_exit

_TOOLS: Final = {"deb": "dpkg-deb", "rpm": "rpmbuild", "tarball": "tar"}


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m packages", description=__doc__)
    parser.add_argument("--only", nargs="+", choices=_TOOLS, default=list(_TOOLS), help="default: all")
    parser.add_argument(
        "--machine",
        nargs="+",
        type=named,
        choices=MACHINES,
        help="also arm64, amd64; default: this one, or all for --lock",
    )
    parser.add_argument("--out", type=Path, default=Path("dist"), help="default: dist")
    parser.add_argument("--revision", type=int, default=1, help="raise it to upgrade a package of the same version")
    parser.add_argument("--lock", action="store_true", help="build nothing, but choose the newest Python")
    options = parser.parse_args()
    if options.revision < 1:
        parser.error("--revision must be at least 1")
    if options.lock:
        for machine in options.machine or MACHINES:
            third_party.renew_lock(machine)
        return
    require(*(_TOOLS[kind] for kind in options.only))
    machines = options.machine or [NATIVE]
    for machine in machines:  # a missing tool or download must not leave half of a release
        third_party.cached(machine)
    options.out.mkdir(parents=True, exist_ok=True)
    for machine in machines:
        _build(machine, options)


def _build(machine: str, options: argparse.Namespace) -> None:
    with tempfile.TemporaryDirectory(dir=third_party.cached().parent) as name:  # /tmp may forbid running programs
        scratch = Path(name)
        built = bundle.build(scratch / "bundle", machine)
        for kind in options.only:
            if kind == "tarball":
                package = archives.tarball(built, scratch)
            else:
                package = (archives.deb if kind == "deb" else archives.rpm)(built, scratch, revision=options.revision)
            sys.stdout.write(f"{shutil.move(package, options.out / package.name)}\n")


if __name__ == "__main__":
    run_and_exit(main)
