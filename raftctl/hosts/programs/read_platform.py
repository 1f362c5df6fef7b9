"""Print the host's Python, processor and C library, its releases of raftctl, and the state of the units."""

import glob
import json
import os
import platform
import re
import shutil
import subprocess
import sys
from typing import Dict, Optional


def show(unit: str, name: str) -> str:
    done = subprocess.run(["systemctl", "show", "-p", name, "--value", unit], stdout=subprocess.PIPE, check=False)
    return done.stdout.decode().strip()


def libc() -> str:
    try:
        return os.confstr("CS_GNU_LIBC_VERSION") or ""
    except (OSError, ValueError):
        said = [
            subprocess.run([path], stderr=subprocess.PIPE, check=False).stderr
            for path in glob.glob("/lib/ld-musl-*.so.1")
        ]
        found = re.search("Version ([0-9]+[.][0-9]+)", str(said))
        return "musl " + found.group(1) if found else ""


def bundle(path: str) -> Optional[Dict[str, str]]:
    try:
        with open(path + "/bundle.json") as file:
            said = json.load(file)
        found = dict({key: str(said[key]) for key in ("release", "machine", "glibc")}, path=path)
    except (OSError, ValueError, KeyError, TypeError):
        return None
    return found if re.fullmatch("[0-9][0-9a-z.+]*-[0-9a-f]+", found["release"]) else None


def main() -> None:
    mysqld, link, *own_units = sys.argv[1:6]
    python, program, oldest = sys.version_info[:2], sys.argv[6], int(sys.argv[7])
    if not shutil.which(program):
        program = sys.executable
    if bundle(os.path.dirname(sys.prefix)):  # this Python is not the host's own
        python, program = (0, 0), "python3"
    if python < (3, oldest):
        newer = [minor for minor in range(oldest, 40) if shutil.which("python3.%d" % minor)]
        if newer:
            python, program = (3, newer[0]), shutil.which("python3.%d" % newer[0]) or program
    print(
        json.dumps(
            {
                "python": python,
                "program": program,
                "machine": platform.machine(),
                "libc": libc(),
                "bundles": list(filter(None, map(bundle, [sys.argv[8], os.path.dirname(os.path.realpath(link))]))),
                "release": os.path.basename(os.path.dirname(os.path.realpath(link))) if os.path.exists(link) else "",
                "mysqld_unit": show(mysqld, "LoadState"),
                "enabled": [unit for unit in own_units if show(unit, "UnitFileState") == "enabled"],
                "outdated": [unit for unit in (mysqld, *own_units) if show(unit, "NeedDaemonReload") == "yes"],
                "option_directory": next((path for path in sys.argv[9:] if os.path.isdir(path)), ""),
            }
        )
    )


if __name__ == "__main__":
    main()
