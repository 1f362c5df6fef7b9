"""Delete the releases that nothing uses. Arguments: their directory, and one to keep beside the current one.

A process names its release in its command line (a bundle), in PYTHONPATH, or by the libraries that it has loaded."""

import glob
import os
import re
import shutil
import sys


def main() -> None:
    os.chdir(sys.argv[1])
    unused = {name for name in os.listdir(".") if re.fullmatch(r"\d[\w.+]*-[0-9a-f]{12}|\.(new|old)-\d+", name)}
    unused -= {sys.argv[2], os.path.dirname(os.readlink("raftctl"))}
    unused -= {name for name in unused if name[0] == "." and os.path.exists("/proc/" + name[5:])}
    for part in ("cmdline", "environ", "maps"):
        for path in glob.glob("/proc/[0-9]*/" + part) if unused else ():
            try:
                with open(path, "rb") as file:
                    text = file.read()
            except (FileNotFoundError, ProcessLookupError, PermissionError):
                continue
            unused = {name for name in unused if os.fsencode("/%s/" % name) not in text}
    for name in unused:
        shutil.rmtree(name, ignore_errors=True)


if __name__ == "__main__":
    main()
