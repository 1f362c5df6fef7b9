"""Only a member's own mysqld gets passwords, and an expired certificate is harmless."""

from __future__ import annotations

import contextlib
import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftctl.mysql.connection.client import connect
from raftctl.mysql.observe.probe import observe
from raftctl.sandbox.cluster import Target
from tests.support.as_root import roles, sql
from tests.support.builders.server_certificates import LONG_AGO, install, new_issuer, new_pair, write
from tests.support.stage import Stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]
SECONDS = 60.0


@contextlib.contextmanager
def impostor_at(stage: Stage, member: str, directory: Path) -> Iterator[dict[str, str | int]]:
    """Run an impostor at the address of the member's mysqld, whose host is down.

    What it received is complete when the block has ended."""
    network = stage.sandbox.layout.network()
    assert network is not None
    place = stage.sandbox.layout.member(member)
    program = [
        sys.executable,
        "-m",
        "tests.support.faults.impostor",
        str(directory),
        place.address,
        str(place.mysql_port),
    ]
    command = ["ip", "netns", "exec", network.namespace(member), *program]
    seen: dict[str, str | int] = {}
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            assert process.stdout.readline() == "ready\n"
            yield seen
            seen |= json.loads(process.communicate(timeout=SECONDS)[0])
        finally:
            process.kill()


def test_an_impostor_at_the_primarys_address_gets_no_password(stage: Stage, tmp_path: Path) -> None:
    """Neither replicas, the command line nor the fencing leader send it one."""
    old = stage.healthy_primary()
    replica = next(name for name in stage.sandbox.layout.names if name != old)
    assert stage.raftctl("pause", "--yes").returncode == 0
    stage.sandbox.kill(old, Target.HOST)
    with impostor_at(stage, old, tmp_path) as seen:
        with connect(stage.own_endpoint(replica), connect_timeout=10.0, timeout=SECONDS) as conn:
            wait_until(lambda: "certificate verify failed" in error_of(conn), what="a replica refuses the impostor")
        assert (
            "certificate is not the one known"
            in stage.raftctl("status", "--all", "--via", "direct", "--timeout", "10s").stdout
        )
        assert stage.raftctl("resume", "--yes").returncode == 0
        stage.wait_new_primary(old)
        (told,) = wait_until(
            lambda: [entry for entry in stage.history() if entry.kind == "fence-from-outside"], what="the leader tried"
        )
        assert "certificate is not the one known" in told.why
    assert seen["visits"] >= 3
    assert seen["received"] == ""
    stage.sandbox.start(old, Target.HOST)
    stage.wait_healthy()


def error_of(conn) -> str:
    channel = observe(conn).channel
    return channel.receiver_error if channel else ""


def test_replication_goes_on_when_the_primary_gets_another_certificate(stage: Stage, tmp_path: Path) -> None:
    primary, replicas = roles(stage)
    with stage.writing() as writer, connect(stage.own_endpoint(primary), connect_timeout=10.0, timeout=SECONDS) as conn:
        install(conn, tmp_path, new_pair("db"))
        for replica in replicas:  # a KILL on the primary can make MySQL's reader of acknowledgements loop (rule R18)
            sql(stage, replica, "STOP REPLICA IO_THREAD", "START REPLICA IO_THREAD")
        assert writer.wait_for(50, SECONDS), stage.story()
        assert stage.wait_healthy().primary == primary
    stage.verify(writer)


def test_an_expired_certificate_is_told_and_stops_nothing(stage: Stage) -> None:
    member = next(name for name in stage.sandbox.layout.names if name != stage.wait_healthy().primary)
    directory, expired = stage.data_directory(member), new_pair("db", age=LONG_AGO)
    names = {"ca.pem": expired.certificate, "server-cert.pem": expired.certificate, "server-key.pem": expired.key}
    before = {name: (directory / name).read_bytes() for name in names}
    with stage.writing() as writer:
        for files, codes in ((names, ["mysqld-certificate"]), (before, [])):
            for name, data in files.items():
                (directory / name).write_bytes(data)
            stage.sandbox.kill(member, Target.MYSQLD)
            stage.wait(lambda s, codes=codes: [issue.code for issue in s.issues] == codes, f"{codes or 'no'} issue")
            if codes:  # refused until the member has applied what it missed
                switchover = ("switchover", "--to", member, "--yes")
                wait_until(lambda s=switchover: stage.raftctl(*s).returncode == 0, what="a switchover", timeout=SECONDS)
                stage.wait(lambda s: s.primary == member, f"{member} is the primary")
            assert writer.wait_for(50, SECONDS), stage.story()
        stage.wait_healthy()
    stage.verify(writer)


def test_status_warns_before_a_certificate_expires(stage: Stage, tmp_path: Path) -> None:
    _, (member, _) = roles(stage)
    for days, expected in ((10, {"mysqld-certificate"}), (100, set())):
        settings = write(tmp_path, new_issuer("server", days=days)).items()
        sql(stage, member, *(f"SET GLOBAL {name} = '{file}'" for name, file in settings), "ALTER INSTANCE RELOAD TLS")
        stage.wait(
            lambda s, expected=expected: {one.code for one in s.issues} == expected, f"the issues are {expected}"
        )
        assert stage.raftctl("check", "--timeout", "10s").returncode == len(expected)
