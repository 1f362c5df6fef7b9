"""For each pair of hook and path, print whether the program can run, and where others could replace it.

It follows the path as the kernel does, because whoever can change a directory or a link on the way can replace the
program. In a sticky directory, such as /tmp, others can only create what is missing. An ACL shows as group bits."""

import json
import os
import stat
import sys


def exposed(program: str) -> str:
    here, parts, links = "/", program.split("/"), 0
    while parts and links < 40:
        path = os.path.normpath(os.path.join(here, parts.pop(0)))
        try:
            found = os.lstat(path)
        except OSError:
            return here if os.stat(here).st_mode & 0o022 else ""
        if found.st_uid not in (0, os.geteuid()):
            return path
        if stat.S_ISLNK(found.st_mode):
            target, links = os.readlink(path), links + 1
            here, parts = "/" if target.startswith("/") else here, target.split("/") + parts
        elif found.st_mode & 0o022 and not (stat.S_ISDIR(found.st_mode) and found.st_mode & stat.S_ISVTX):
            return path
        else:
            here = path
    return ""


def runs(program: str) -> bool:
    return os.path.isfile(program) and os.access(program, os.X_OK)


def main() -> None:
    pairs = zip(sys.argv[1::2], sys.argv[2::2])
    print(
        json.dumps([{"hook": hook, "path": path, "runs": runs(path), "exposed": exposed(path)} for hook, path in pairs])
    )


if __name__ == "__main__":
    main()
