"""Print the end of mysqld's error log. Arguments: the controller's record of mysqld's files, and a number of lines.

The directory belongs to mysqld's user, who could put a link or a pipe there. So only that user's rights are used."""

import json
import os
import pwd
import stat
import sys

BYTES_MAX = 16 << 20


def become(owner: int) -> None:
    if os.geteuid() == 0 and owner != 0:
        user = pwd.getpwuid(owner)
        os.initgroups(user.pw_name, user.pw_gid)
        os.setgid(user.pw_gid)
        os.setuid(owner)


def end_of(path: str, lines: int) -> bytes:
    """`lines`: at least so many, 0 for all."""
    descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_NOCTTY)
    found, size = os.fstat(descriptor), 1 << 16 if lines else BYTES_MAX
    while stat.S_ISREG(found.st_mode):
        data = os.pread(descriptor, size, max(0, found.st_size - size))
        if size >= min(found.st_size, BYTES_MAX) or data.count(b"\n") > lines:
            return data
        size *= 2
    return b""


def main() -> None:
    try:
        with open(sys.argv[1], "rb") as record:
            files = json.loads(record.read().decode())
        if files.get("error_log"):
            become(files["owner"])
            sys.stdout.buffer.write(end_of(files["error_log"], int(sys.argv[2])))
    except FileNotFoundError:  # a witness, or a log that was just rotated
        pass
    except (OSError, KeyError, ValueError) as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
