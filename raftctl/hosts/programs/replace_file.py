"""Replace a file atomically. Standard input is JSON: the content in Base64, or null to delete the file.

The owner of a directory or link on the path could point it at any file, so this takes that user's rights."""

import base64
import json
import os
import shutil
import sys
import tempfile
from typing import Iterator


def owners(path: str) -> Iterator[os.stat_result]:
    while path != "/":
        if os.path.islink(path) or os.path.isdir(path):
            yield os.lstat(path)
        path = os.path.dirname(path)


def main() -> None:
    path, data = sys.argv[1], json.load(sys.stdin)
    for found in list(owners(path)) + list(owners(os.path.realpath(path))):
        if found.st_uid and os.geteuid() == 0:
            os.setgroups([])
            os.setgid(found.st_gid)
            os.setuid(found.st_uid)
    if data is None:
        if os.path.lexists(path):
            os.unlink(path)
        sys.exit()
    path = os.path.realpath(path)
    descriptor, draft = tempfile.mkstemp(dir=os.path.dirname(path), prefix=".raftctl-")
    try:
        with open(descriptor, "wb") as file:
            file.write(base64.b64decode(data))
            file.flush()
            os.fchmod(descriptor, 0o644)
            if os.path.exists(path):
                if os.geteuid() == 0:
                    os.fchown(descriptor, os.stat(path).st_uid, os.stat(path).st_gid)
                shutil.copystat(path, draft)  # with its ACL and SELinux label
                os.utime(draft)
            os.fsync(descriptor)
        os.replace(draft, path)
    except BaseException:
        os.unlink(draft)
        raise
    os.fsync(os.open(os.path.dirname(path), os.O_RDONLY))


if __name__ == "__main__":
    main()
