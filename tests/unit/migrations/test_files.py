"""What earlier releases have left in a member's files is read as they meant it."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from raftctl.errors import UsageError
from raftctl.member_files import config
from raftctl.member_files.backup import WORK_DIR
from raftctl.migrations import files
from tests.compatibility.recorded import unpack_files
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


@pytest.mark.parametrize("version", ["1.0.0", "1.1.0", LAST_RELEASE])
def test_only_a_controller_of_1_0_0_leaves_groups_unrecorded(tmp_path: Path, version: str) -> None:
    path = tmp_path / "db1/state/mysqld.json"
    assert not files.may_have_unrecorded_groups(path)
    unpack_files(version, tmp_path)
    assert files.may_have_unrecorded_groups(path) == (version == "1.0.0")


def test_only_the_former_default_work_dir_moves_and_only_to_todays() -> None:
    assert files.default_work_dir_moves("/var/lib/mysql-files", WORK_DIR)
    assert not files.default_work_dir_moves("/var/lib/mysql-files", "/srv/copies")
    assert not files.default_work_dir_moves("/srv/copies", WORK_DIR)
