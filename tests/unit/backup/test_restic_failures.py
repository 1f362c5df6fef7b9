"""A repository that does not exist yet is told from one that refuses, whatever words its storage has for that."""

from __future__ import annotations

import pytest

from raftctl.backup.storage.restic import Restic
from raftctl.member_files.backup import BackupSettings
from raftctl.secret import Secret


@pytest.mark.parametrize(
    ("status", "said", "reason"),
    [
        (10, "any words", "no-repository"),
        # before restic 0.17
        (1, "service.Objects.Get: storage: object doesn't exist", "no-repository"),
        (1, "conn.Object: Object Not Found", "no-repository"),
        (1, "blob.GetProperties: HEAD https://a.invalid\n--\nRESPONSE 404\nERROR CODE: BlobNotFound", "no-repository"),
        (1, "blob.GetProperties: HEAD https://a.invalid\n--\nERROR CODE: AuthenticationFailed", "repository"),
        (1, "conn.Object: Operation forbidden", "repository"),
    ],
)
def test_a_missing_repository(tmp_path, status: int, said: str, reason: str) -> None:
    settings = BackupSettings(
        cluster="orders", repository=Secret("gs:b:/"), password=Secret("p"), work_dir="/w", restic="restic"
    )
    error = Restic(settings, tmp_path).failure("open", f"Fatal: unable to open config file: {said}", status=status)
    assert error.reason == reason
