"""Each HAProxy that Debian has takes the generated configurations without a warning, and follows a switchover."""

from __future__ import annotations

import json
import socket
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.integration.haproxy.test_following import Scene, heard, started, works
from tests.support.builders.scripted_members import scripted_cluster
from tests.support.programs.haproxy import SUITES, VERSIONS, start_haproxy

OWN = "global\n    log stderr local0 err\n    maxconn 100\n"


@pytest.mark.parametrize(
    ("version", "polls"), [*((one, True) for one in SUITES), *((one, False) for one in (*VERSIONS, "newest"))]
)
def test_two_clusters_load_without_a_warning_and_clients_follow(tmp_path: Path, version: str, polls: bool) -> None:
    (directory := tmp_path / "cluster").mkdir()
    with scripted_cluster(directory, dict.fromkeys(("db1", "db2"), "127.0.0.1")) as members:
        old, new = members
        with started(tmp_path, members, version, *(["--health-checks"] if polls else [])) as scene:
            text, both = scene.proxy.configuration.read_text(), tmp_path / "both.cfg"
            both.write_text(OWN + text + text.replace("orders-", "billing-").replace("-orders", "-billing"))
            subprocess.run([*scene.proxy.command, "-c", "-dW", "-f", both], check=True, timeout=60)

            scene.let_ask(new, 6)
            client = scene.client_of(old)
            old.say(primary="no", replica="yes")
            scene.promote(new, 2)
            assert heard(client) == ""
            scene.client_of(new)
            scene.client_of(old, reads=True)


@pytest.mark.parametrize("version", [*VERSIONS, "newest"])
def test_reads_stay_in_the_zone_while_a_replica_there_works(tmp_path: Path, version: str) -> None:
    (directory := tmp_path / "zones").mkdir()
    with scripted_cluster(directory, dict.fromkeys(("db1", "r1", "db2", "db3"), "127.0.0.1")) as members:
        primary, near, *far = members
        listed = json.loads((directory / "inventory.json").read_text())
        listed["orders"]["hosts"]["r1"] |= {"raftctl_zone": "a #1", "raftctl_role": "async", "raftctl_vote": False}
        (directory / "inventory.json").write_text(json.dumps(listed))
        with started(tmp_path, members, version, "--zone", "a #1") as scene:
            for serving, expected in (([near, *far], [near]), (far, far), ([], [primary]), ([near, *far], [near])):
                for member in (near, *far):
                    member.say(replica="yes" if member in serving else "no")
                    scene.let_ask(member)
                assert {heard(scene.dial(reads=True)) for _ in range(6)} == {member.name for member in expected}
            assert heard(scene.dial()) == primary.name


@pytest.mark.parametrize("version", SUITES)
def test_no_writer_reaches_a_replica_before_its_first_health_check(tmp_path, version):
    with scripted_cluster(tmp_path, dict.fromkeys(("db1", "db2", "db3"), "127.0.0.1")) as members:
        members[0].say(primary="yes")
        flags = ("--health-checks", "--interval", "3s")
        with start_haproxy(tmp_path / "inventory.json", *flags, version=version) as proxy, ExitStack() as stack:
            address = ("127.0.0.1", proxy.primary_port)
            clients = [stack.enter_context(socket.create_connection(address, 30)) for _ in members]
            assert [heard(client) for client in clients] == ["db1"] * 3


@pytest.mark.parametrize("version", SUITES)
def test_a_slow_handshake_of_health_checks_disconnects_nobody(tmp_path, version):
    with scripted_cluster(tmp_path, dict.fromkeys(("db1", "db2"), "127.0.0.1")) as members, ExitStack() as stack:
        primary, replica = members
        proxy = stack.enter_context(start_haproxy(tmp_path / "inventory.json", "--health-checks", version=version))
        scene = Scene(proxy, members, stack)
        scene.let_ask(replica, 4)
        client, primary.handshake_seconds = scene.client_of(primary), 0.7
        scene.let_ask(replica, 12)
        assert works(client)
