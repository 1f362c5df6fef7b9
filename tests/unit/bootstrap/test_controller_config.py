"""Write and read a controller's configuration and secrets. Errors in the files are usage errors."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftctl.errors import UsageError
from raftctl.member_files import config as c
from raftctl.secret import Secret
from tests.support.builders.bootstrap_builders import configuration

SECRETS = c.Secrets(cluster_id="abc", mysql_key=Secret("hunter2"))


@pytest.mark.parametrize("config", [configuration(), configuration(node="w1", mysql=False)])
def test_a_configuration_can_be_written_and_read(tmp_path: Path, config: c.ControllerConfig) -> None:
    path = tmp_path / "controller.yaml"
    path.write_bytes(c.dump(config))
    assert c.load(path) == config
    assert c.load(path).member == config.peers[config.node]


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        (b"election_timeout: 2.0", b"election_timeout: soon", "raft -> election_timeout: Expected `float`, got `str`"),
        (b"kind: supervisor", b"kind: runit", "services -> kind: Invalid enum value 'runit'"),
        (b"node: db1", b"node: db9", "peers must include this node, db9"),
        (b"node: db1", b"nod: db1", "Object contains unknown field `nod`"),
        (b"cluster: orders\n", b"", "Object missing required field `cluster`"),
        (b"role: witness", b"role: judge", "peers -> role: Invalid enum value 'judge'"),
        (b"node: db1", b"node: [", "line "),
    ],
)
def test_an_error_names_the_path(tmp_path: Path, old: bytes, new: bytes, message: str) -> None:
    data = c.dump(configuration())
    assert old in data
    path = tmp_path / "controller.yaml"
    path.write_bytes(data.replace(old, new))
    with pytest.raises(UsageError) as caught:
        c.load(path)
    assert str(caught.value).startswith(f"{path}: ")
    assert message in str(caught.value)


@pytest.mark.parametrize("data", [b"", b"- 1\n", b"word", b"\xff"])
def test_a_file_without_a_configuration_is_a_usage_error(tmp_path: Path, data: bytes) -> None:
    path = tmp_path / "controller.yaml"
    path.write_bytes(data)
    with pytest.raises(UsageError):
        c.load(path)


def test_secrets_can_be_written_and_read_and_are_never_shown(tmp_path: Path) -> None:
    path = tmp_path / "secrets.json"
    path.write_bytes(c.dump_secrets(SECRETS))
    path.chmod(0o600)
    assert c.load_secrets(path) == SECRETS
    assert "hunter2" not in repr(SECRETS)


@pytest.mark.parametrize("mode", [0o640, 0o604, 0o644, 0o660])
def test_secrets_that_others_can_read_are_refused(tmp_path: Path, mode: int) -> None:
    path = tmp_path / "secrets.json"
    path.write_bytes(c.dump_secrets(SECRETS))
    path.chmod(mode)
    with pytest.raises(UsageError, match=f"has mode {mode:04o}, so others can read the secrets") as caught:
        c.load_secrets(path)
    assert caught.value.hint == f"chmod 600 {path}"


@pytest.mark.parametrize(
    "data", [b"", b"{", b"[]", b'{"cluster_id": 1}', b'{"mysql_key": "hunter2", "x": "hunter2"}', b"\xff"]
)
def test_an_error_does_not_show_invalid_secrets(tmp_path: Path, data: bytes) -> None:
    path = tmp_path / "secrets.json"
    path.write_bytes(data)
    path.chmod(0o600)
    with pytest.raises(UsageError) as caught:
        c.load_secrets(path)
    assert "hunter2" not in str(caught.value)


def test_a_secret_of_the_wrong_type_is_a_usage_error(tmp_path: Path) -> None:
    path = tmp_path / "secrets.json"
    path.write_bytes(c.dump_secrets(SECRETS).replace(b'"hunter2"', b"17"))
    path.chmod(0o600)
    with pytest.raises(UsageError, match="mysql_key: a secret must be a text"):
        c.load_secrets(path)
    with pytest.raises(UsageError, match="No such file"):
        c.load_secrets(tmp_path / "none")
