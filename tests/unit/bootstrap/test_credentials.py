"""The operator's files: missing ones are created, existing ones are kept."""

from __future__ import annotations

import datetime as dt
import stat
from pathlib import Path

import pytest

from raftctl.bootstrap.credentials.cluster_ca import is_accepted
from raftctl.bootstrap.credentials.files import prepare, save
from raftctl.errors import UsageError
from raftctl.member_files.config import load_secrets

NOW = dt.datetime.now(dt.UTC)


def complete(directory: Path) -> list[str]:
    """Create the missing files and return their names."""
    _, files = prepare(directory, "orders", now=NOW)
    save(directory, files)
    return list(files)


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    (tmp_path / ".raftctl" / "orders").mkdir(mode=0o700, parents=True)
    return tmp_path / ".raftctl" / "orders"


def test_all_files_are_created_once_and_private(directory: Path) -> None:
    assert complete(directory) == ["ca.key", "ca.crt", "client.key", "client.crt", "secrets.json"]
    assert complete(directory) == []
    modes = {path.name: stat.S_IMODE(path.stat().st_mode) for path in directory.iterdir()}
    assert {name for name, mode in modes.items() if mode & 0o077} == {"ca.crt", "client.crt"}


def test_nothing_is_written_before_save(directory: Path) -> None:
    prepare(directory, "orders", now=NOW)
    assert list(directory.iterdir()) == []


@pytest.mark.parametrize("interrupted_after", range(5))
def test_an_interrupted_save_is_completed(directory: Path, interrupted_after: int) -> None:
    _, files = prepare(directory, "orders", now=NOW)
    save(directory, dict(list(files.items())[:interrupted_after]))
    complete(directory)
    assert complete(directory) == []


def test_a_client_certificate_about_to_expire_is_renewed(directory: Path) -> None:
    complete(directory)
    _, files = prepare(directory, "orders", now=NOW + dt.timedelta(days=9.5 * 365))
    assert list(files) == ["client.key", "client.crt"]


@pytest.mark.parametrize("interrupted_after", range(5))
def test_an_expired_authority_is_replaced_even_after_an_interruption(directory: Path, interrupted_after: int) -> None:
    complete(directory)
    before, later = load_secrets(directory / "secrets.json"), NOW + dt.timedelta(days=21 * 365)
    _, files = prepare(directory, "orders", now=later)
    assert list(files) == ["ca.key", "ca.crt", "client.key", "client.crt"]
    save(directory, dict(list(files.items())[:interrupted_after]))
    credentials, files = prepare(directory, "orders", now=later)
    save(directory, files)
    assert is_accepted((directory / "client.crt").read_bytes(), credentials.authority.certificate, now=later)
    assert prepare(directory, "orders", now=later)[1] == {}
    assert load_secrets(directory / "secrets.json") == before


def test_an_authority_that_is_not_valid_yet_is_refused(directory: Path) -> None:
    complete(directory)
    with pytest.raises(UsageError, match="this machine's clock says"):
        prepare(directory, "orders", now=NOW - dt.timedelta(days=30))


@pytest.mark.parametrize(("lost", "message"), [("ca.key", "has ca.crt but no ca.key"), ("ca.crt", "has secrets.json")])
def test_a_lost_authority_is_not_replaced(directory: Path, lost: str, message: str) -> None:
    complete(directory)
    (directory / lost).unlink()
    with pytest.raises(UsageError, match=message):
        prepare(directory, "orders", now=NOW)


def test_passwords_are_valid_for_mysql_and_validate_password(directory: Path) -> None:
    secrets = prepare(directory, "orders", now=NOW)[0].secrets
    made = [secrets.password(*account).reveal() for account in (("a",), ("b",), ("b", "uid"))]
    assert len(set(made)) == 3
    for text in made:
        assert len(text) <= 32
        assert any(c.isupper() for c in text)
        assert any(c.islower() for c in text)
        assert any(c.isdigit() for c in text)
        assert not text.isalnum()
