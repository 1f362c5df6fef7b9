"""Start the release in the given directory, with the Python that it is meant for.

Loads the controller, and each library with machine code that has no substitute in Python."""

import importlib
import os
import subprocess
import sys


def main() -> None:
    os.umask(0o022)
    sys.path.insert(0, sys.argv[1] + "/lib")
    for name in ("ssl", "zlib", "aiohttp", "bcrypt", "cryptography.x509", "msgspec", "nacl.bindings", "yaml"):
        importlib.import_module(name)
    importlib.import_module("raftctl.controller.main")
    sys.exit(subprocess.call([sys.argv[1] + "/raftctl", "--version"]))


if __name__ == "__main__":
    main()
