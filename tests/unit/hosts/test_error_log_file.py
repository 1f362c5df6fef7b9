"""`raftctl logs` reads the files that have the full texts of errors."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from raftctl.controller.mysqld_unit.pre_start_protocol import remember
from raftctl.hosts.local import LocalHost
from raftctl.hosts.logs import JOBS_LOG, from_error_log, parse_file
from raftctl.mysql.observe.files import ServerFiles

LINE = "2030-01-31T03:14:07.000001Z 0 [ERROR] [MY-000067] [Server] unknown variable 'max_conections={}'.\n"


def read(directory, path, *, last=3, owner=None):
    (directory / "state").mkdir(exist_ok=True)
    owner = os.geteuid() if owner is None else owner
    remember(directory / "state", ServerFiles("/data", "/data/index", "/data/ibdata1", owner, error_log=str(path)))
    return [line.text for line in from_error_log(LocalHost("db1", python=sys.executable), str(directory), last)]


@pytest.mark.parametrize(("last", "count"), [(3, 3), (2000, 2000), (0, 5000)])
def test_the_end_is_read_while_mysqld_is_down(tmp_path, last, count):
    (tmp_path / "error.log").write_text("".join(map(LINE.format, range(5000))))
    lines = read(tmp_path, tmp_path / "error.log", last=last)
    assert (len(lines), lines[-1].endswith("=4999'.")) == (count, True)


def test_a_missing_file_and_a_pipe_have_no_lines(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    assert [read(tmp_path, path) for path in ("", tmp_path / "rotated", tmp_path / "pipe")] == [[], [], []]


def test_a_link_leads_to_nothing_that_mysqld_could_not_read(tmp_path):
    secret = tmp_path / "secret"
    secret.write_text(LINE.format(1))
    secret.chmod(0)
    (tmp_path / "error.log").symlink_to(secret)
    (line,) = read(tmp_path, tmp_path / "error.log", owner=os.geteuid() or 65534)
    assert "max_conections" not in line


def test_the_full_text_that_a_backup_job_keeps_is_a_line_of_the_logs(tmp_path):
    job = (
        f"from raftctl.mysql import full_texts as f; f.keep_in({str(tmp_path / JOBS_LOG)!r}); f.described(1062, 'ann')"
    )
    assert subprocess.run([sys.executable, "-c", job], capture_output=True, timeout=60, check=True).stderr == b""
    (line,) = parse_file((tmp_path / JOBS_LOG).read_text().splitlines(), host="db1", unit="backup", zone=None)
    assert "ann" in line.text
