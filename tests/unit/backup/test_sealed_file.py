"""A sealed file reads like any other, and its disk never has the plain bytes."""

from __future__ import annotations

import os
import random
import select
import subprocess
from pathlib import Path

from raftctl.backup.storage.sealed_file import empty, feeding, filling, sealed_file
from tests.support.waiting import wait_until


def on_disk(directory: Path) -> bytes:
    (path,) = (path for path in Path("/proc/self/fd").iterdir() if path.resolve().parent == directory)
    return path.read_bytes()


def test_it_reads_like_its_plain_twin(tmp_path):
    draw, twin = random.Random(1), b""
    with sealed_file(tmp_path) as file:
        for _ in range(400):
            if draw.random() < 0.05:
                empty(file)
                twin = b""
            file.seek(0, os.SEEK_END)
            file.write(data := draw.randbytes(draw.choice([1, 15, 700, 100_000])))
            twin += data
            start, size = draw.randrange(len(twin)), draw.choice([1, 33, 200_000])
            file.seek(start)
            assert file.read(size) == twin[start : start + size]


def test_programs_get_the_plain_bytes_and_the_disk_does_not(tmp_path):
    text, stored = b"a customer's address" * 20_000, []
    with sealed_file(tmp_path) as file:
        for _ in range(2):
            with filling(file) as pump:
                subprocess.run(["cat"], input=text, stdout=pump.end, check=True, timeout=60)
            stored.append(on_disk(tmp_path))
        with feeding(file) as pump:
            assert subprocess.check_output(["cat"], stdin=pump.end, timeout=60) == text
    assert (len(stored[0]), b"customer" in stored[0], stored[0] == stored[1]) == (len(text), False, False)


def test_a_program_never_takes_a_part_for_the_whole(tmp_path):
    with (tmp_path / "unreadable").open("wb") as file, feeding(file) as pump:

        def has_failed() -> bool:
            try:
                pump.check()
            except OSError:
                return True
            return False

        wait_until(has_failed, what="the error")
        assert select.select([pump.end], [], [], 0)[0] == [], "the input has not ended"
