"""The section `notify`: its URLs are read in all forms, and shown in none."""

from __future__ import annotations

import pytest

from raftctl.errors import UsageError
from raftctl.inventory.load import parse_inventory, written_settings
from raftctl.inventory.notify_settings import read_receivers
from raftctl.member_files.notify import dump_receivers, load_receivers

A, B = "slack://s3cret/b/c", "mailto://u:s3cret@example.com?name=On call,DBA"
FROM_ENVIRONMENT = "\"{{ lookup('env', 'CHAT_URL') }}\""


def cluster(notify):
    return parse_inventory(f"orders: {{hosts: {{db1: }}, vars: {{raftctl: {{notify: {notify}}}}}}}".encode()).cluster()


def urls(notify):
    return [url.reveal() for url in read_receivers(cluster(notify)).urls]


def a_file(tmp_path, data, mode=0o600):
    (tmp_path / "urls").write_bytes(data)
    (tmp_path / "urls").chmod(mode)
    return tmp_path / "urls"


@pytest.mark.parametrize("written", [f'["{A}", "{B}"]', f'"{A} {B}"', f'"{A}, {B}"', f'[{FROM_ENVIRONMENT}, "{B}"]'])
def test_urls_are_a_list_or_one_string(written, monkeypatch) -> None:
    monkeypatch.setenv("CHAT_URL", A)
    assert urls(f"{{urls: {written}}}") == [A, B]


def test_the_file_adds_urls_and_hosts_get_them_all(tmp_path) -> None:
    path = a_file(tmp_path, f"\ufeff# mail\r\n\r\n {B}\r\n{A}\r\n".encode())
    wanted = read_receivers(cluster(f'{{urls: "{A}", urls_file: {path}, level: info}}'))
    assert ([url.reveal() for url in wanted.urls], wanted.level) == ([A, B], "info")
    assert load_receivers(str(a_file(tmp_path, dump_receivers(wanted)))) == wanted


def test_only_the_service_is_shown() -> None:
    found = cluster(f'{{urls: ["{A}", "{B}"]}}')
    assert written_settings(found)["notify"] == {"urls": ["slack://***", "mailto://***"], "level": "warning"}
    assert "s3cret" not in repr(found) + repr(read_receivers(found))


@pytest.mark.parametrize(
    "notify",
    [
        f'"{A}"',
        f'{{"{A}": x}}',
        f'{{url: "{A}"}}',
        f'{{urls_file: "{A}"}}',
        f'{{level: "{A}"}}',
        f'{{urls: [{{"{A}": x}}]}}',
        '{urls: "hooks.example.com/s3cret"}',
        '{urls: ["slack://s3cret/{{ unknown }}"]}',
        '{urls: ["slack://s3cret\\e"]}',
    ],
)
def test_an_error_names_the_setting_and_not_the_url(notify) -> None:
    with pytest.raises(UsageError, match=r"^orders -> raftctl -> notify") as raised:
        cluster(notify)
    assert "s3cret" not in f"{raised.value} {raised.value.hint}"


@pytest.mark.parametrize(
    ("data", "mode"), [(A.encode(), 0o640), (b"s3cret", 0o600), (b"# none", 0o600), (b"json://s3cret\xff", 0o600)]
)
def test_a_bad_file_is_refused_only_by_those_who_need_it(tmp_path, data, mode) -> None:
    found = cluster(f"{{urls_file: {a_file(tmp_path, data, mode)}}}")
    with pytest.raises(UsageError, match=r"notify\.urls_file") as raised:
        read_receivers(found)
    assert "s3cret" not in f"{raised.value} {raised.value.hint}"


def test_an_unset_variable_does_not_turn_notifications_off(monkeypatch) -> None:
    monkeypatch.delenv("CHAT_URL", raising=False)
    found = cluster(f"{{urls: {FROM_ENVIRONMENT}}}")
    with pytest.raises(UsageError, match="notify -> urls"):
        read_receivers(found)
