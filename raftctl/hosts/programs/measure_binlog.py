"""Print how many bytes of binary log a server has written lately, and in how many seconds.

The arguments are its data directory, the index of its binary logs, and how many seconds to look back. A file begins
when the one before it was last written. The oldest one has its time in its first event, unless it is encrypted."""

import json
import os
import struct
import sys
import time
from typing import List, Optional

MAGIC = b"\xfebin"
INDEX_BYTES_MAX = 16 << 20


def read(path: str, size: int) -> bytes:
    with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb") as file:
        return file.read(size) or b""


def created(path: str) -> Optional[float]:
    head = read(path, 8)
    return float(struct.unpack("<I", head[4:])[0]) if len(head) == 8 and head[:4] == MAGIC else None


def measure(paths: List[str], seconds_max: float) -> List[float]:
    now, size, seconds = time.time(), 0, 0.0
    for number in reversed(range(len(paths))):
        try:
            began = os.stat(paths[number - 1]).st_mtime if number else created(paths[number])
            more = os.stat(paths[number]).st_size
        except OSError:  # it has just been purged
            break
        if began is None:
            break
        size, seconds = size + more, now - began
        if seconds >= seconds_max:
            break
    return [size, seconds]


def main() -> None:
    datadir, index, seconds_max = sys.argv[1:]
    names = read(os.path.join(datadir, index), INDEX_BYTES_MAX).splitlines()
    print(json.dumps(measure([os.path.join(datadir, os.fsdecode(name)) for name in names], float(seconds_max))))


if __name__ == "__main__":
    main()
