"""`raftctl logs` reads the files that have the full texts of errors."""

from __future__ import annotations

import datetime as dt
import gzip
import os
import subprocess
import sys

import pytest

from raftctl.controller.mysqld_unit.pre_start_protocol import remember
from raftctl.hosts.local import LocalHost
from raftctl.hosts.logs import ALWAYS, JOBS_LOG, Window, from_error_log, parse_file
from raftctl.mysql.observe.files import ServerFiles

LINE = "2030-01-31T03:14:07.000001Z 0 [ERROR] [MY-000067] [Server] unknown variable 'max_conections={}'.\n"


def read(directory, path, *, last=3, owner=None, window=ALWAYS):
    (directory / "state").mkdir(exist_ok=True)
    owner = os.geteuid() if owner is None else owner
    remember(directory / "state", ServerFiles("/data", "/data/index", "/data/ibdata1", owner, error_log=str(path)))
    lines = from_error_log(LocalHost("db1", python=sys.executable), str(directory), last, window)
    return [line.text for line in lines]


@pytest.mark.parametrize(("last", "count"), [(3, 3), (2000, 2000), (0, 5000)])
def test_the_end_is_read_while_mysqld_is_down(tmp_path, last, count):
    (tmp_path / "error.log").write_text("".join(map(LINE.format, range(5000))))
    lines = read(tmp_path, tmp_path / "error.log", last=last)
    assert (len(lines), lines[-1].endswith("=4999'.")) == (count, True)


def write(path, seconds, *, padding=0):
    """Write a line for each of these Unix times, as with `log_timestamps = SYSTEM`."""
    zone = dt.timezone(-dt.timedelta(hours=3, minutes=30))
    lines = (f"{dt.datetime.fromtimestamp(at, zone).isoformat()} {'x' * padding}{at}\n" for at in seconds)
    data = "".join(lines).encode()
    path.write_bytes(gzip.compress(data, 1) if path.suffix == ".gz" else data)
    os.utime(path, (seconds[-1], seconds[-1]))


@pytest.mark.parametrize(
    ("window", "last", "expected"),
    [
        (Window(100_098, 100_201), 0, range(100_098, 100_202)),
        (Window(until=100_101), 4, range(100_098, 100_102)),
        (ALWAYS, 150, range(100_150, 100_300)),
    ],
)
def test_rotated_files_are_read_too(tmp_path, window, last, expected):
    for number, name in enumerate(("error.log-19700102.gz", "error.log.1", "error.log")):
        write(tmp_path / name, range(100_000 + 100 * number, 100_100 + 100 * number))
    write(tmp_path / "error.log.slow", [100_099])
    assert read(tmp_path, tmp_path / "error.log", last=last, window=window) == list(map(str, expected))


@pytest.mark.parametrize("name", ["error.log", "error.log.1.gz"])
def test_a_window_is_found_in_a_file_that_is_too_large_to_show(tmp_path, name):
    write(tmp_path / name, range(100_000, 102_000), padding=10_000)
    lines = read(tmp_path, tmp_path / "error.log", last=0, window=Window(100_050, 100_052))
    assert [line.lstrip("x") for line in lines] == ["100050", "100051", "100052"]
    *lines, note = read(tmp_path, tmp_path / "error.log", last=0)
    assert (lines[-1].lstrip("x"), "--until" in note) == ("101999", True)


def test_a_damaged_old_file_and_a_false_time_hide_no_line(tmp_path):
    (tmp_path / "error.log.1.gz").write_bytes(gzip.compress(LINE.format(0).encode())[:-9])
    (tmp_path / "error.log").write_text(f"{LINE.format(1)}0000-01-99T99:00:00Z in a row\n{LINE.format(2)}")
    first, quoted, second, note = read(tmp_path, tmp_path / "error.log", last=0)
    assert (first[-3], quoted, second[-3], "error.log.1.gz" in note) == ("1", "in a row", "2", True)


def test_the_end_of_a_stack_trace_is_shown_without_its_first_line(tmp_path):
    (tmp_path / "error.log").write_text(LINE.format(1) + "".join(f"#{number}\n" for number in range(40)))
    assert read(tmp_path, tmp_path / "error.log") == ["#37", "#38", "#39"]


def test_a_missing_file_and_a_pipe_have_no_lines(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    assert [read(tmp_path, path) for path in ("", tmp_path / "rotated", tmp_path / "pipe")] == [[], [], []]


@pytest.mark.parametrize("name", ["error.log", "error.log.1"])
def test_a_link_leads_to_nothing_that_mysqld_could_not_read(tmp_path, name):
    secret = tmp_path / "secret"
    secret.write_text(LINE.format(1))
    secret.chmod(0)
    (tmp_path / name).symlink_to(secret)
    (line,) = read(tmp_path, tmp_path / "error.log", owner=os.geteuid() or 65534)
    assert "max_conections" not in line


def test_the_full_text_that_a_backup_job_keeps_is_a_line_of_the_logs(tmp_path):
    job = (
        f"from raftctl.mysql import full_texts as f; f.keep_in({str(tmp_path / JOBS_LOG)!r}); f.described(1062, 'ann')"
    )
    assert subprocess.run([sys.executable, "-c", job], capture_output=True, timeout=60, check=True).stderr == b""
    (line,) = parse_file((tmp_path / JOBS_LOG).read_text().splitlines(), host="db1", unit="backup", zone=None)
    assert "ann" in line.text
