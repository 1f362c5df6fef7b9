"""`raftctl logs` reads journalctl and the files of a sandbox."""

from __future__ import annotations

import datetime as dt
import os
from pathlib import Path

import pytest

from raftctl.errors import HostError
from raftctl.hosts.logs import LogLine, Unseen, parse_file, parse_journal
from tests.support.program import run_program

UNITS = {"raftctl-controller.service": "controller", "mysql.service": "mysqld"}
NOON = dt.datetime(2026, 11, 22, 12, 0, 0, tzinfo=dt.UTC)


def journal(*entries: str) -> list[LogLine]:
    return list(parse_journal("\n".join(entries).encode(), host="db1", units=UNITS))


def file(*texts: str, zone: dt.tzinfo = dt.UTC) -> list[tuple[dt.datetime, str]]:
    return [(line.at, line.text) for line in parse_file(texts, host="db1", unit="controller", zone=zone)]


def line(second: int, text: str) -> LogLine:
    return LogLine(NOON + dt.timedelta(seconds=second), "db1", "controller", text)


def test_what_follows_is_told_once() -> None:
    old, shown, same, new = line(0, "old"), line(1, "shown"), line(2, "again"), line(2, "new")
    unseen = Unseen([shown])
    assert unseen.of([old, shown, same]) == [same]  # the first reading asked for fewer lines than the next ones
    assert unseen.of([shown, same, same, new]) == [same, new]
    assert unseen.of([same, same, new]) == []


def test_a_journal_entry() -> None:
    micros = int(NOON.timestamp() * 1e6) + 123456
    stamp = f'"__REALTIME_TIMESTAMP":"{micros}"'
    found = journal(
        f'{{{stamp},"_SYSTEMD_UNIT":"raftctl-controller.service","MESSAGE":"2026-11-22 13:00:00,1 db1 raft: leader"}}',
        f'{{{stamp},"_SYSTEMD_UNIT":"init.scope","UNIT":"mysql.service","MESSAGE":"Started MySQL."}}',
        f'{{{stamp},"_SYSTEMD_UNIT":"mysql.service","MESSAGE":[104,105,255]}}',
        f'{{{stamp},"_SYSTEMD_UNIT":"mysql.service","MESSAGE":null}}',
    )
    at = NOON + dt.timedelta(microseconds=123456)
    assert found == [
        LogLine(at, "db1", "controller", "raft: leader"),
        LogLine(at, "db1", "mysqld", "Started MySQL."),
        LogLine(at, "db1", "mysqld", "hi\N{REPLACEMENT CHARACTER}"),
        LogLine(at, "db1", "mysqld", ""),
    ]


@pytest.mark.parametrize("output", ["{", "-- No entries --", '{"MESSAGE":"without a time"}'])
def test_a_journal_that_cannot_be_read(output: str) -> None:
    with pytest.raises(HostError, match="db1: cannot parse the output of journalctl"):
        journal(output)


def test_the_times_of_files() -> None:
    east = dt.timezone(dt.timedelta(hours=2))
    assert file("2026-11-22 14:00:00,250 db1 begins", zone=east) == [(NOON + dt.timedelta(seconds=0.25), "begins")]
    assert file("2026-11-22T14:00:00 mysqld: started", zone=east) == [(NOON, "mysqld: started")]
    assert file("2026-11-22T12:00:00.5Z 0 [Note] ready", zone=east) == [
        (NOON + dt.timedelta(seconds=0.5), "0 [Note] ready")
    ]


def test_a_line_without_a_time_belongs_to_the_one_before() -> None:
    found = file("cut off", "2026-11-22 12:00:00,000 db1 failed", "Traceback", "  File x")
    assert found == [(NOON, "failed"), (NOON, "Traceback"), (NOON, "  File x")]


def test_all_lines_of_a_time_are_shown_unless_a_number_is_given(tmp_path: Path) -> None:
    (tmp_path / "log").mkdir()
    now = dt.datetime.now(dt.UTC)
    texts = [f"{now - dt.timedelta(hours=age):%Y-%m-%dT%H:%M:%SZ} db1 line" for age in [2] * 100 + [0] * 300]
    (tmp_path / "log" / "controller.log").write_text("\n".join(texts))
    own = f"{{ansible_connection: local, ansible_host: 127.0.0.1, raftctl_services: /none, raftctl_dir: {tmp_path}}}"
    inventory = tmp_path / "inventory.yaml"
    inventory.write_text(f"orders: {{vars: {{raftctl: {{}}}}, hosts: {{db1: {own}}}}}")

    def shown(*options: str) -> int:
        return len(run_program("-i", str(inventory), "logs", *options, timeout=30).stdout.splitlines())

    assert (shown(), shown("--since", "1h"), shown("--since", "1h", "-n", "5")) == (200, 300, 5)
    (tmp_path / "log" / "mysqld.err").write_text("2026-11-22T12:00:00Z early\n2026-11-22T12:00:01Z late")
    window = ("--since", "2026-11-22 20:00", "--until", "2026-11-22 20:00:00.5")
    done = run_program("-i", str(inventory), "logs", *window, env={**os.environ, "TZ": "CST-8"}, timeout=30)
    assert done.stdout.split() == ["2026-11-22", "20:00:00.000", "db1", "mysqld", "early"]
