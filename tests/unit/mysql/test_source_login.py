"""The option file of an outside source is read as MySQL reads it, however it was saved."""

import pytest

from raftctl.cluster.state import SourceLogin, SourceTLS
from raftctl.errors import UsageError
from raftctl.mysql.sources.login import read_login
from raftctl.secret import Secret

FILE = '[mysql]\nuser=other\n[Client]\nhost = old.example.com # RDS\nuser=mover\npassword="hunter#2 \\\\ä"\n'


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r", " \t\n\n"])
def test_every_editor_gives_the_same_login(tmp_path, encoding, line_end):
    (path := tmp_path / "old.cnf").write_bytes(FILE.replace("\n", line_end).encode(encoding))
    assert read_login(path) == (SourceLogin("old.example.com", 3306, "mover"), Secret("hunter#2 \\ä"))


def test_an_included_file_overrides(tmp_path):
    (more := tmp_path / "more.cnf").write_text("[client]\nhost=[::1]\nport=3307\nssl_mode=preferred")
    (path := tmp_path / "old.cnf").write_text(f"{FILE}!include {more}")
    assert read_login(path)[0] == SourceLogin("::1", 3307, "mover", SourceTLS.REQUIRED)


@pytest.mark.parametrize(
    "line",
    [
        *("password", "password=hunter" + "ä" * 14, "password=\u201chunter\u201d", "password=hunter\\n", "user="),
        *("host=old:3306", "host=a..b", "host=mysql://mover:hunter@old", "port=0", "port=1 password=hunter"),
        *("ssl-mode=DISABLED", "ssl-mode=on", "ssl-mode=VERIFY_CA", "ssl-ca=none.pem", "ssl-ca=old.cnf"),
        *("ssl-cert=a.pem", "ssl-capath=certs", "!include none.cnf", "!includedir none"),
    ],
)
def test_a_refusal_has_a_hint_and_no_password(tmp_path, line):
    (path := tmp_path / "old.cnf").write_text(FILE + line)
    with pytest.raises(UsageError) as refusal:
        read_login(path)
    assert refusal.value.hint
    assert "hunter" not in f"{refusal.value}{refusal.value.hint}"


@pytest.mark.parametrize(
    ("line", "needs_pin"), [("", True), ("ssl-mode=PREFERRED", True), ("ssl_mode = required", False)]
)
def test_only_an_explicit_required_turns_the_pin_off(tmp_path, line, needs_pin):
    (path := tmp_path / "old.cnf").write_text(FILE + line)
    assert read_login(path)[0].needs_pin == needs_pin
