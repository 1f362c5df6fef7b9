"""What the migration refuses before it changes anything, and what it does without asking MySQL."""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
import yaml

from raftctl.bootstrap.run import bootstrap
from raftctl.errors import RefusedError
from raftctl.inventory.load import parse_inventory
from raftctl.inventory.model import ClusterInventory
from raftctl.migrations import run as migrations
from raftctl.migrations.format1_files import migrate_credentials
from raftctl.migrations.sandboxes import retire_sandbox
from tests.support.builders.format1_members import migrate_members

NAMES = ("db1", "db2", "w1")


@pytest.fixture(scope="module")
def original(written_by_0_1_0: Callable[..., Path]) -> Path:
    return written_by_0_1_0("cluster")


@pytest.fixture
def old(original: Path, tmp_path: Path) -> Path:
    """The hosts of a stopped sandbox."""
    directory = shutil.copytree(original, tmp_path / "s")
    (directory / ".raftctl").mkdir()
    (directory / "credentials").rename(directory / ".raftctl" / "orders")
    return directory


def inventory(directory: Path, names: tuple[str, ...] = NAMES) -> ClusterInventory:
    hosts = {
        name: {
            "ansible_host": "127.0.0.1",
            "raftctl_dir": str(directory / name),
            "raftctl_services": str(directory / name / "services.sock"),
            "raftctl_raft_port": 1 + 3 * number,
            "raftctl_api_port": 2 + 3 * number,
        }
        | (
            {"raftctl_role": "witness"}
            if name == "w1"
            else {"raftctl_mysql_port": 3 + 3 * number, "raftctl_mysql_socket": str(directory / name / "mysql.sock")}
        )
        for number, name in enumerate(names)
    }
    document = {"orders": {"vars": {"ansible_connection": "local", "raftctl": {}}, "hosts": hosts}}
    return parse_inventory(yaml.safe_dump(document).encode(), directory / "inventory.yaml").cluster()


def refusal(cluster: ClusterInventory) -> str:
    def content() -> dict[Path, bytes]:
        return {path: path.read_bytes() for path in cluster.path.parent.rglob("*") if path.is_file()}

    before = content()
    with pytest.raises(RefusedError) as refused:
        bootstrap(cluster, migrations=migrations)
    assert content() == before
    return refused.value.reason


def test_inventory_must_list_every_member(old: Path) -> None:
    assert refusal(inventory(old, ("db1", "db2"))) == "members-differ"


@pytest.mark.parametrize(("key", "reason"), [("cluster_id", "other-cluster"), ("cluster_key", "other-passwords")])
def test_credentials_must_be_those_of_the_hosts(old: Path, key: str, reason: str) -> None:
    path = old / ".raftctl/orders/secrets.json"
    path.write_text(json.dumps(json.loads(path.read_text()) | {key: "another"}))
    assert refusal(inventory(old)) == reason


def test_hosts_of_a_sandbox_need_sandbox_up(old: Path) -> None:
    assert refusal(inventory(old)) == "sandbox"


def test_old_hosts_are_found_although_the_credentials_are_converted(old: Path) -> None:
    migrate_credentials(old / ".raftctl/orders")
    assert refusal(inventory(old)) == "sandbox"


def test_every_mysqld_must_answer(old: Path) -> None:
    retire_sandbox(inventory(old), lambda: None)
    assert refusal(inventory(old)) == "preflight"


def test_sandbox_is_powered_off_before_its_files_change_and_only_if_it_is_old(old: Path) -> None:
    configured: list[int] = []

    def power_off() -> None:
        configured.append(len(list(old.glob("*/controller.yaml"))))

    retire_sandbox(inventory(old), power_off)
    assert list(old.glob("*/controller.yaml")) == []
    migrate_members([old / name for name in NAMES])
    retire_sandbox(inventory(old), power_off)
    assert configured == [3]


def test_a_refusal_of_a_new_cluster_starts_no_migration(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftctl.bootstrap.run.MYSQLD_START_SECONDS", 0.0)
    monkeypatch.setattr(migrations, "convert", lambda *_, **__: pytest.fail("there is nothing to migrate"))
    with pytest.raises(RefusedError) as refused:
        bootstrap(inventory(tmp_path), migrations=migrations)
    assert refused.value.reason == "preflight"
