"""Stored data opens, whole: today's raftctl reads the files of each release's real cluster, and finds the same values.

Opening alone proves little, because a renamed field silently gets its default."""

from __future__ import annotations

import dataclasses
import datetime as dt
import json
import typing
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
import pytest
import yaml

from raftctl import tls
from raftctl.bootstrap.credentials import cluster_ca
from raftctl.bootstrap.credentials.files import prepare
from raftctl.client.known_servers import known_servers
from raftctl.cluster.codec import enc_hook, pack, to_json, unpack
from raftctl.cluster.gtid import GTIDSet
from raftctl.controller.coordination.known_members import MembersFile
from raftctl.controller.mysqld_unit import pre_start_protocol
from raftctl.errors import CorruptLogError
from raftctl.inventory.load import load_inventory
from raftctl.member_files import config, incarnation
from raftctl.member_files.forced_log import logged_state
from raftctl.migrations import format1_files, format1_log
from raftctl.migrations.log import seeding
from raftctl.migrations.log.version5.commands import AnyCommand
from raftctl.migrations.log.version5.state import ClusterState
from raftctl.mysql.binlog.saved import saved_in
from raftctl.raftnode.wal_records import read_log
from raftctl.sandbox import layout
from tests.compatibility.recorded import VERSIONS, lines, unpack_files
from tests.support.builders.format1_members import migrate_members

MEMBERS = ("db1", "db2", "db3", "w1")
FORMAT_1 = {"floor": "required_gtids", "roster": "member_changes", "gate_seconds": "pre_start_seconds"}


@dataclasses.dataclass(frozen=True)
class Stored:
    """A release's sandbox, migrated if it needs that. `written` has each file as the release wrote it."""

    version: str
    directory: Path
    written: dict[str, bytes]

    @property
    def is_format_1(self) -> bool:
        return self.version == "0.1.0"

    @property
    def credentials(self) -> Path:
        return self.directory / ".raftctl" / "sandbox"

    def assert_whole(self, found: Any, written: Any, path: str = "") -> None:
        """Every value in `written` is in `found`, which may have more fields."""
        if isinstance(written, dict):
            for key, value in written.items():
                if not path.count(".json.") and key in ("format", "written_by") and key not in found:
                    continue  # these describe the file
                name = FORMAT_1.get(key, key) if self.is_format_1 or key not in found else key  # 1.1.0 prints both
                assert name in found, f"{path}.{name} is lost"
                self.assert_whole(found[name], value, f"{path}.{name}")
        elif isinstance(written, list):
            for place, (one, other) in enumerate(zip(found, written, strict=True)):
                self.assert_whole(one, other, f"{path}[{place}]")
        else:
            assert found == written, path

    def assert_read(self, found: object, name: str) -> None:
        self.assert_whole(json.loads(to_json(found)), json.loads(self.written[name]), name)


@pytest.fixture(scope="module", params=VERSIONS)
def stored(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Stored:
    directory = unpack_files(request.param, tmp_path_factory.mktemp("stored"))
    written = {str(path.relative_to(directory)): path.read_bytes() for path in directory.rglob("*") if path.is_file()}
    found = Stored(request.param, directory, written)
    if found.is_format_1:
        migrate_members([directory / member for member in MEMBERS])
        format1_files.migrate_credentials(found.credentials)
    return found


@pytest.mark.parametrize("member", MEMBERS)
def test_the_raft_log_gives_the_state_that_the_release_had(stored: Stored, member: str) -> None:
    state = logged_state(stored.directory / member / "controller.yaml")
    # The migration gives every member the most advanced log.
    sources = [f"{name}/log-state.json" for name in (MEMBERS if stored.is_format_1 else [member])]
    stored.assert_read(state, max(sources, key=lambda name: json.loads(stored.written[name])["history"][-1]["index"]))
    assert (state.primary, state.members["db2"].zone, state.settings.failover_cooldown) == ("db2", "north", 45)
    assert {"promote", "add-member", "errant-saved", "pause"} <= {entry.kind for entry in state.history}


def test_the_raft_log_keeps_its_votes_and_its_voters(stored: Stored) -> None:
    name = "db2/state/raft/raft.wal"
    before = read_log(Path(name), stored.written[name]).recovered
    now = read_log(Path(name), (stored.directory / name).read_bytes()).recovered
    assert before.snapshot is not None
    assert before.entries
    assert before.hard_state.term >= before.entries[-1].term > 0
    assert now.hard_state == before.hard_state
    assert now.snapshot is not None
    assert sorted(now.snapshot.membership.voters) == sorted(MEMBERS)


def _decoder(stored: Stored) -> Callable[[bytes, Any], Any]:
    return format1_log._decode if stored.is_format_1 else unpack


def test_every_type_of_command_opens_whole(stored: Stored) -> None:
    examples = msgspec.msgpack.decode(stored.written["commands.msgpack"], type=list[msgspec.Raw])
    kinds = [line for line in lines(stored.version, "schema") if line.startswith("stored command<")]
    assert len(examples) == sum(line.endswith("> is object") for line in kinds)
    for data in map(bytes, examples):
        command = _decoder(stored)(data, AnyCommand)
        assert isinstance(command, typing.get_args(AnyCommand))
        stored.assert_whole(msgspec.msgpack.decode(pack(command)), msgspec.msgpack.decode(data), type(command).__name__)


def test_a_snapshot_in_which_every_field_is_set_opens_whole(stored: Stored) -> None:
    data = stored.written["snapshot.msgpack"]
    state = seeding.as_today(_decoder(stored)(data, ClusterState))
    stored.assert_whole(msgspec.msgpack.decode(pack(state)), msgspec.msgpack.decode(data))


@pytest.mark.parametrize("member", MEMBERS)
def test_the_configuration_opens_whole(stored: Stored, member: str) -> None:
    written = yaml.safe_load(stored.written[f"{member}/controller.yaml"])
    if stored.is_format_1 and written["mysql"]:
        assert written["mysql"].pop("user") == "raftctl"  # the only name that there is today
    elif stored.is_format_1:
        written["secrets_file"] = ""  # a witness no longer knows MySQL's passwords
    written.pop("no_rollback_to", None)  # no setting, only a trap for the bootstrap of 1.0.0
    found = config.load(stored.directory / member / "controller.yaml")
    stored.assert_whole(msgspec.to_builtins(found, enc_hook=enc_hook), written)


def test_the_operator_and_all_data_members_have_the_same_secrets(stored: Stored) -> None:
    written = json.loads(stored.written[".raftctl/sandbox/secrets.json"])
    places = [stored.credentials, *(stored.directory / member for member in MEMBERS[:3])]
    found = [config.load_secrets(place / "secrets.json") for place in places]
    assert {secrets.cluster_id for secrets in found} == {written["cluster_id"]}
    (key,) = {secrets.mysql_key.reveal() for secrets in found}
    assert key == written.get("mysql_key", key)  # the migration of format 1 replaces the passwords


def test_passwords_are_derived_as_the_accounts_of_1_0_0_have_them() -> None:
    """The expected values are from 1.0.0."""
    secrets = config.parse_secrets(b'{"cluster_id": "c", "mysql_key": "%s"}' % (b"k" * 64), name="secrets.json")
    found = [secrets.password("raftctl").reveal(), secrets.password("raftctl_repl_db4", "0123abcd").reveal()]
    assert found == ["Fj-Prty_yVhDmqwvUW1j4njdrP8-aA1", "IOQWdSXrJjQ1CHD5yHD4zfvIy6s-aA1"]


@pytest.mark.parametrize("member", MEMBERS)
def test_the_files_of_the_state_directory_open_whole(stored: Stored, member: str) -> None:
    state = stored.directory / member / "state"
    stored.assert_read(MembersFile(state).load(), f"{member}/state/members.json")
    if member != "w1":
        stored.assert_read(pre_start_protocol.remembered(state), f"{member}/state/mysqld.json")
    owner = msgspec.json.decode(stored.written[f"{member}/state/log.json"], type=incarnation.LogOwner)
    log = state / "raft" / "raft.wal"
    aside = log.rename(state / "aside")
    try:
        with pytest.raises(CorruptLogError):  # only if it can read log.json
            incarnation.require_log(state, owner)
    finally:
        aside.rename(log)


def test_certificates_are_accepted_and_not_replaced(stored: Stored) -> None:
    """Soon after they were issued, so that this test outlives them."""
    authority = (stored.credentials / "ca.crt").read_bytes()
    issued = cluster_ca.valid_from(stored.written["w1/tls/node.crt"])
    then = issued + dt.timedelta(days=2)
    credentials, new_files = prepare(stored.credentials, "sandbox", now=then)
    assert (credentials.authority.certificate, new_files) == (stored.written[".raftctl/sandbox/ca.crt"], {})
    members = logged_state(stored.directory / "db1" / "controller.yaml").members
    for member in MEMBERS:
        files = config.load(stored.directory / member / "controller.yaml").api
        pair = cluster_ca.KeyPair(Path(files.cert).read_bytes(), Path(files.key).read_bytes())
        assert pair.certificate == stored.written[f"{member}/tls/node.crt"]
        assert cluster_ca.is_current(pair, authority, now=then)
        assert (cluster_ca.uid_in(pair.certificate) or "") == members[member].uid
        assert tls.authorities(tls.server_context(files.cert, files.key, files.ca))


def test_the_known_certificates_of_the_servers_open_whole(stored: Stored) -> None:
    found = known_servers(stored.credentials, [])
    if stored.is_format_1:
        assert found == {}  # it had no such file
    else:
        stored.assert_read(found, ".raftctl/sandbox/servers.json")


def test_the_saved_transaction_opens(stored: Stored) -> None:
    history = json.loads(stored.written["db1/log-state.json"])["history"]
    (saved,) = (entry["detail"]["gtids"] for entry in history if entry["kind"] == "errant-saved")
    assert saved_in(stored.directory / "db3" / "state" / pre_start_protocol.SAVED) == GTIDSet.parse(saved) != GTIDSet()


def test_the_sandbox_and_its_inventory_open_whole(stored: Stored) -> None:
    stored.assert_read(layout.load(stored.directory), "sandbox.json")
    cluster = load_inventory(stored.directory / "inventory.yaml").cluster("sandbox")
    members = json.loads(stored.written["db1/log-state.json"])["members"]
    assert {host.name: (host.member.raft, host.member.api, host.member.mysql) for host in cluster.hosts} == {
        name: (member["raft"], member["api"], member["mysql"]) for name, member in members.items()
    }
    assert cluster.settings.election_timeout == 3
