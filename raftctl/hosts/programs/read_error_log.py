"""Print a part of mysqld's error log, which may have been rotated, or be written as JSON.

Arguments: the controller's record of mysqld's files, a number of lines (0 for all), and the first and the last Unix
time. It may print more than that. If something is missing, it says so and exits with 1.

The directory belongs to mysqld's user, who could put a link or a pipe there. So only that user's rights are used."""

import calendar
import gzip
import json
import os
import pwd
import re
import stat
import sys
import zlib
from collections import deque
from typing import BinaryIO, Deque, Iterator, List, Match, Tuple

BYTES_MAX = 16 << 20  # of the output
UNPACKED_BYTES_MAX = 256 << 20  # of one file
BLOCK_BYTES = 1 << 16
# After the name in `log_error`: what the JSON sink adds, and what logrotate adds.
SUFFIX = r"(\.\d\d\.json)?([.-](?:\d[\d-]*|old))?(\.gz)?"
STAMP = re.compile(
    rb'^(?:\{.{0,9999}?"time" : ")?'
    rb"(\d{4})-(0[1-9]|1[0-2])-(\d\d)T(\d\d):(\d\d):(\d\d(?:\.\d+)?)(?:Z|([+-])(\d\d):(\d\d))",
    re.MULTILINE,
)


def become(owner: int) -> None:
    if os.geteuid() == 0 and owner != 0:
        user = pwd.getpwuid(owner)
        os.initgroups(user.pw_name, user.pw_gid)
        os.setgid(user.pw_gid)
        os.setuid(owner)


def time_of(stamp: Match[bytes]) -> float:
    year, month, day, hour, minute = map(int, stamp.groups()[:5])
    offset = 3600 * int(stamp.group(8) or 0) + 60 * int(stamp.group(9) or 0)
    local = calendar.timegm((max(year, 1), month, day, hour, minute, 0)) + float(stamp.group(6))
    return local + offset if stamp.group(7) == b"-" else local - offset


def begins_after(data: bytes, moment: float) -> bool:
    stamp = STAMP.search(data)
    return stamp is not None and time_of(stamp) > moment


def plain_blocks(file: BinaryIO, until: float) -> Iterator[bytes]:
    """Yield the file backwards, from a little after `until`. It may have gigabytes, so bisect."""
    low, end = 0, file.seek(0, os.SEEK_END)
    while end - low > 4 * BLOCK_BYTES:
        middle = file.seek((low + end) // 2)
        if begins_after(file.read(BLOCK_BYTES), until):
            end = middle + BLOCK_BYTES
        else:
            low = middle
    while end:
        start = file.seek(max(0, end - BLOCK_BYTES))
        yield file.read(end - start)
        end = start


def packed_blocks(file: BinaryIO, until: float) -> Iterator[bytes]:
    """Like `plain_blocks`, for a file that can only be read forwards."""
    blocks: Deque[bytes] = deque(maxlen=BYTES_MAX // BLOCK_BYTES + 8)
    with gzip.GzipFile(fileobj=file) as unpacked:
        for _ in range(UNPACKED_BYTES_MAX // BLOCK_BYTES):
            blocks.append(unpacked.read(BLOCK_BYTES))
            if not blocks[-1] or begins_after(blocks[-1], until):
                return reversed(blocks)
    raise OSError("it is too large to unpack")


def part_of(path: str, lines: float, since: float, until: float, room: int) -> Tuple[bytes, bool]:
    """Return the file's last `lines` before `until`, and whether they took more than `room` bytes."""
    with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_NOCTTY), "rb", buffering=0) as file:
        found = os.fstat(file.fileno())
        if not stat.S_ISREG(found.st_mode) or found.st_mtime < since:
            return b"", False
        taken: List[bytes] = []
        for block in (packed_blocks if path.endswith(".gz") else plain_blocks)(file, until):
            if room <= 0:
                return b"".join(reversed(taken)), True
            taken.append(block)
            room -= len(block)
            times = [time_of(stamp) for stamp in STAMP.finditer(block)]
            lines -= sum(time <= until for time in times)
            if lines < 0 or (times and times[0] < since):
                break
    return b"".join(reversed(taken)), False


def files_of(log: str) -> List[Tuple[str, str]]:
    """Return each file of the log with its sink, the newest first."""
    directory, name = os.path.split(log)
    found = []
    for entry in os.scandir(directory):
        match = re.fullmatch(re.escape(name) + SUFFIX, entry.name)
        if match:
            is_current = not match.group(2) and not match.group(3)
            found.append((is_current, entry.stat(follow_symlinks=False).st_mtime, entry.path, match.group(1) or ""))
    return [(path, sink) for _, _, path, sink in sorted(found, reverse=True)]


def print_log(log: str, lines: float, since: float, until: float) -> List[str]:
    """Return why something is missing."""
    files, room, problems, parts = files_of(log), BYTES_MAX, [], []
    wanted = {sink: lines for _, sink in files}
    for path, sink in files:
        if wanted[sink] <= 0:
            continue
        try:
            data, is_cut = part_of(path, wanted[sink], since, until, room)
        except FileNotFoundError:  # it has just been rotated
            continue
        except (OSError, EOFError, zlib.error) as error:
            problems.append(f"cannot read {path}: {getattr(error, 'strerror', None) or error}")
            continue
        times = [(stamp.start(), time_of(stamp)) for stamp in STAMP.finditer(data)]
        inside = [at for at, (_, time) in enumerate(times) if since <= time <= until]
        if inside:
            end = times[inside[-1] + 1][0] if inside[-1] + 1 < len(times) else len(data)
            parts.append(data[times[inside[0]][0] : end].rstrip(b"\n") + b"\n")
            room -= len(parts[-1])
            wanted[sink] -= len(inside)
        if is_cut:
            problems.append(f"only {BYTES_MAX >> 20} MB of {log} are read; --until shows earlier lines")
            break
    sys.stdout.buffer.writelines(reversed(parts))
    return problems


def main() -> None:
    try:
        with open(sys.argv[1], "rb") as record:
            files = json.loads(record.read().decode())
        if files.get("error_log"):
            become(files["owner"])
            lines, since, until = map(float, sys.argv[2:])
            sys.exit("; ".join(print_log(files["error_log"], lines or float("inf"), since, until)) or None)
    except FileNotFoundError:  # a witness has no record
        pass
    except (OSError, KeyError, ValueError) as error:
        sys.exit(f"cannot read its log: {error}")


if __name__ == "__main__":
    main()
