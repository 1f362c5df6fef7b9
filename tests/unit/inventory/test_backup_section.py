"""The section `backup` and its two files: read as people write them, and never shown."""

from __future__ import annotations

import datetime as dt

import pytest
import yaml

from raftctl.bootstrap.backups import settings_for
from raftctl.errors import UsageError
from raftctl.inventory.load import changed_settings, parse_inventory, written_settings
from raftctl.member_files.backup import BackupSettings
from raftctl.secret import Secret


def text_of(**keys):
    lines = "".join(f"        {k}: {v}\n" for k, v in ({"repository": "/r", "password_file": "/p"} | keys).items())
    return f"orders:\n  hosts: {{db1: }}\n  vars:\n    raftctl:\n      backup:\n{lines}"


def cluster(**keys):
    return parse_inventory(text_of(**keys).encode()).cluster()


def read(directory, variables=b"", password=b"s3cret\n", mode=0o600, **keys):
    for name, data in (("p", password), ("e", variables)):
        (directory / name).write_bytes(data)
        (directory / name).chmod(mode)
    found = cluster(password_file=directory / "p", env_file=directory / "e", **keys)
    return settings_for(found, found.host("db1"))


def test_two_settings_are_enough(tmp_path):
    assert read(tmp_path) == BackupSettings(cluster="orders", repository=Secret("/r"), password=Secret("s3cret"))


@pytest.mark.parametrize(
    ("written", "due", "period"),
    [
        ("daily", "Wed 02:00:00", 86400),
        ("1d", "Wed 02:00:00", 86400),
        ("Hourly", "Tue 13:00:00", 3600),
        ("weekly", "Sun 02:00:00", 604800),
        ("02:30", "Wed 02:30:00", 86400),
        ("2:30", "Wed 02:30:00", 86400),
        ("23:59", "Tue 23:59:00", 86400),
        ("Sun 02:30", "Sun 02:30:00", 604800),
        ("wednesday  14:00 UTC", "Wed 14:00:00", 604800),
        ("6h", "Tue 14:00:00", 21600),
        ("20s", "Tue 12:00:20", 20),
    ],
)
def test_schedules(written, due, period):
    found, tuesday = cluster(schedule=written, keep="60s"), dt.datetime(2030, 1, 1, 12, tzinfo=dt.UTC).timestamp()
    schedule = found.backup.schedule
    assert f"{dt.datetime.fromtimestamp(schedule.next_after(tuesday), dt.UTC):%a %T}" == due
    assert (schedule.period_seconds, found.backup.keep_seconds) == (period, 60)
    assert cluster(**written_settings(found)["backup"]).backup == found.backup


@pytest.mark.parametrize(
    ("key", "value"),
    [
        *(("schedule", text) for text in ("150", "24:00", "14:30:00", "Son 02:30", "02:30 CET", "0s", "0 2 * * *")),
        *(("keep", text) for text in ("14", "0d", "-1d")),
        *(("repository", text) for text in ("backups", "https://u:s3cret@h/", "rest:http://u:s3cret/@h/", "[/a]")),
        ("archive_interval", "10ms"),
        ("password_file", "s3cret"),
        ("password_file", ""),
        ("password", "s3cret"),
        ("work_dir", "tmp"),
    ],
)
def test_an_error_names_the_key_and_no_secret(key, value):
    with pytest.raises(UsageError, match=f"orders -> raftctl -> backup -> {key}: ") as raised:
        cluster(**{key: value})
    assert "s3cret" not in f"{raised.value} {raised.value.hint}"


def test_backups_are_never_off_silently(tmp_path):
    for written, warnings in (("none", 0), ("", 1)):
        found = cluster(repository=written)
        assert (found.backup, len(found.warnings)) == (None, warnings)
    unset = "\"{{ lookup('env', 'NO_SUCH_VARIABLE') }}\""
    assert cluster(repository=unset).backup is not None  # `status` and `failover` work
    with pytest.raises(UsageError, match="backup -> repository"):
        read(tmp_path, repository=unset)


def test_the_password_in_a_url_is_not_shown():
    found = cluster(repository="rest:https://dba:s3cret@example.com/orders")
    assert written_settings(found)["backup"]["repository"] == "rest:https://dba:***@example.com/orders"
    assert "s3cret" not in repr(found) + yaml.safe_dump(written_settings(found))


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize(
    ("line", "value"),
    [
        ("K=a/b+c==", "a/b+c=="),
        ("  export K = a#b  # the key", "a#b"),
        ("K='a \"$b\\ # c';", 'a "$b\\ # c'),
        ('K="ä \\"\\$b\\n" # c', 'ä "$b\\n'),
        ("K=", ""),
        ("K= #none", ""),
    ],
)
def test_variables(tmp_path, line, value, encoding):
    text = f"#!/bin/sh\r\n\r\nK=old\r\nRESTIC_PASSWORD_FILE=/other\r\nRESTIC_REPOSITORY=/other\r\n{line}"
    assert read(tmp_path, text.encode(encoding)).environment == {"K": Secret(value)}


@pytest.mark.parametrize(
    "line", ["s3cret", "K: s3cret", "K='s3cret", "K=s3cret L=b", "K=$s3cret", 'K="`s3cret`"', "K=“s3cret”", "K=a\0"]
)
def test_a_doubtful_line_is_refused(tmp_path, line):
    with pytest.raises(UsageError, match=r"line 2 of backup\.env_file") as raised:
        read(tmp_path, f"A=b\n{line}\n".encode())
    assert "s3cret" not in str(raised.value).replace(str(tmp_path), "")


@pytest.mark.parametrize("how", [{"password": b" \n"}, {"password": b"a\xe4"}, {"password": b"a\0"}, {"mode": 0o640}])
def test_unusable_files(tmp_path, how):
    with pytest.raises(UsageError, match=str(tmp_path)):
        read(tmp_path, **how)


def test_config_set_names_bootstrap():
    with pytest.raises(UsageError) as raised:
        changed_settings(cluster(), cluster().settings, {"backup.keep": "7d"})
    assert "`raftctl bootstrap`" in raised.value.hint


def test_verify_schedule_is_a_schedule_or_never(tmp_path):
    assert read(tmp_path, verify_schedule="6h").verify_schedule == cluster(schedule="6h").backup.schedule
    assert {cluster(verify_schedule=word).backup.verify_schedule for word in ("never", "Never", "off")} == {None}
    with pytest.raises(UsageError, match="verify_schedule"):
        cluster(verify_schedule="seldom")
