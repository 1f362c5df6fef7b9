"""What earlier releases have left in a member's files is read as they meant it."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

from raftctl import __version__
from raftctl.errors import UsageError
from raftctl.member_files import config
from raftctl.member_files.backup import WORK_DIR
from raftctl.migrations import files
from tests.support.builders.bootstrap_builders import configuration
from tests.support.releases import LAST_RELEASE, Release

WRITES_AGAIN = """
import sys
import msgspec
from raftctl.member_files import config
read = config.parse_config(sys.stdin.buffer.read(), name="controller.yaml")
sys.stdout.buffer.write(config.dump(msgspec.structs.replace(read, no_rollback_to="1.0.0")))
"""


def test_the_last_release_reads_our_configuration_and_we_read_what_its_controller_makes_of_it(tmp_path: Path) -> None:
    ours, environment = configuration(), Release(LAST_RELEASE, tmp_path).environment
    command = [sys.executable, "-c", WRITES_AGAIN]
    done = subprocess.run(
        command, input=config.dump(ours), env=environment, capture_output=True, timeout=60, check=True
    )
    assert b"no_rollback_to" in done.stdout
    assert config.parse_config(done.stdout, name="controller.yaml") == ours


def test_any_other_unknown_key_is_still_refused() -> None:
    with pytest.raises(UsageError, match="no_rollback"):
        config.parse_config(config.dump(configuration()) + b"no_rollback: 1.0.0\n", name="controller.yaml")


@pytest.mark.parametrize(
    ("writer", "has_unrecorded_groups", "has_stale_notice"),
    [(None, True, True), ("1.1.0", False, True), ("1.4.0", False, True)]
    + [(writer, False, False) for writer in ("1.5.0", __version__, "1.10.0")],
)
def test_the_last_writer_of_mysqld_json_tells_which_files_are_out_of_date(
    tmp_path: Path, writer: str | None, has_unrecorded_groups: bool, has_stale_notice: bool
) -> None:
    path = tmp_path / "mysqld.json"
    path.write_text(json.dumps({"datadir": "/data"} | ({"written_by": writer} if writer else {})))
    assert files.may_have_unrecorded_groups(path) == has_unrecorded_groups
    assert files.may_have_stale_notice(path) == has_stale_notice


def test_without_mysqld_json_the_group_record_counts_and_a_notice_does_not(tmp_path: Path) -> None:
    path = tmp_path / "mysqld.json"
    assert (files.may_have_unrecorded_groups(path), files.may_have_stale_notice(path)) == (False, True)


def test_only_the_former_default_work_dir_moves_and_only_to_todays() -> None:
    assert files.default_work_dir_moves("/var/lib/mysql-files", WORK_DIR)
    assert not files.default_work_dir_moves("/var/lib/mysql-files", "/srv/copies")
    assert not files.default_work_dir_moves("/srv/copies", WORK_DIR)
