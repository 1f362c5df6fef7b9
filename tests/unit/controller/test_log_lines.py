"""Logging never blocks, and strangers can neither forge lines nor flood the log."""

from __future__ import annotations

import os
import subprocess
import sys

from raftctl.controller.process.log_lines import LINES_MAX, STRANGERS_LINES_MAX

PROGRAM = """
import logging
import os
from raftctl.controller.process.log_lines import log_to_stderr

log_to_stderr("db1")
logging.info("begin")
for number in range(3 * {lines}):
    logging.info("line %d", number)
os.write(1, b"nobody waited\\n")
os.read(0, 1)
try:
    raise ValueError("a reason")
except ValueError:
    logging.exception("end")
"""


def test_a_blocked_reader_blocks_nobody_and_lost_lines_are_counted() -> None:
    command = [sys.executable, "-c", PROGRAM.format(lines=LINES_MAX)]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as program:
        assert program.stdin
        assert program.stdout
        assert program.stderr
        assert program.stdout.readline() == "nobody waited\n"
        lines = []
        while "could not be written" not in (line := program.stderr.readline()):
            lines.append(line)
        assert line.startswith(f"{3 * LINES_MAX + 1 - len(lines)} lines")
        assert lines[0].endswith(" db1 begin\n")
        program.stdin.write("x")
        program.stdin.flush()
        last = program.stderr.read()
    assert program.returncode == 0
    assert " db1 end\n    Traceback" in last
    assert last.endswith("\n    ValueError: a reason\n")


def test_a_process_ends_although_nobody_reads_its_lines() -> None:
    reading, writing = os.pipe()
    try:
        command = [sys.executable, "-c", PROGRAM.format(lines=LINES_MAX)]
        done = subprocess.run(command, input=b"x", stdout=subprocess.PIPE, stderr=writing, timeout=60, check=False)
    finally:
        os.close(reading)
        os.close(writing)
    assert done.returncode == 0


NOBODY_AND_SOMEBODY = """
import logging
import os
import time
from raftctl.controller.process.log_lines import log_to_stderr

log_to_stderr("db1")
somebody = os.dup(2)
nobody, end = os.pipe()
os.dup2(end, 2)
os.close(nobody)
logging.info("lost")
while logging.getLogger().handlers[0].missing == 0:
    time.sleep(0.01)
os.dup2(somebody, 2)
logging.info("end")
"""


def test_logging_continues_with_a_new_reader() -> None:
    done = subprocess.run([sys.executable, "-c", NOBODY_AND_SOMEBODY], stderr=subprocess.PIPE, timeout=60, check=False)
    assert done.returncode == 0
    end, told = done.stderr.decode().splitlines()
    assert end.endswith(" db1 end")
    assert told == "1 lines could not be written"


FORGED = "/\n2026-01-01 00:00:00,000 db1 stopping\r\x1b[2J\x1b]0;x\x07\u202e\x85\u2028"
QUOTING = """
import logging
import sys
from raftctl.controller.process import log_lines

log_lines.log_to_stderr("db1")
said = sys.argv[1]
logging.warning("refused %s", said)
try:
    raise ValueError(said)
except ValueError:
    logging.exception("failed")
"""


def test_quoted_text_cannot_forge_a_line_or_control_a_terminal() -> None:
    done = subprocess.run([sys.executable, "-c", QUOTING, FORGED], stderr=subprocess.PIPE, timeout=60, check=True)
    text = done.stderr.decode()
    first, second, *traceback = text.splitlines()
    assert first.endswith(r" db1 refused /\n2026-01-01 00:00:00,000 db1 stopping\r\x1b[2J\x1b]0;x\x07\u202e\x85\u2028")
    assert second.endswith(" db1 failed")
    assert traceback
    assert all(line.startswith("    ") for line in traceback)
    assert text.replace("\n", "").isprintable()


STRANGERS_COME = """
import logging
import os
import time
from raftctl.controller.process import log_lines

log_lines.STRANGERS_SECONDS = 3.0
log_lines.log_to_stderr("db1")
strangers = logging.getLogger(log_lines.STRANGERS)
for number in range(1000):
    strangers.warning("stranger %d", number)
    logging.info("other %d", number)
os.read(0, 1)
strangers.warning("later")
"""


def test_strangers_cannot_fill_the_log() -> None:
    command = [sys.executable, "-c", STRANGERS_COME]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as program:
        assert program.stdin
        assert program.stderr
        lines = [program.stderr.readline() for _ in range(1000 + STRANGERS_LINES_MAX + 1)]
        assert sum("other" in line for line in lines) == 1000
        assert f"{1000 - STRANGERS_LINES_MAX} lines about clients without a certificate were left out\n" in lines
        program.stdin.write("x")
        program.stdin.flush()
        assert program.stderr.read().endswith(" db1 later\n")
