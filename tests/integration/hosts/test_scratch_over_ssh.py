"""A command's temporary directory goes with its SSH connection, and the next connection gets a new one."""

from __future__ import annotations

from pathlib import Path

from raftctl.hosts import scratch
from raftctl.hosts.bundle import pack
from raftctl.hosts.ssh.connection import SSHConnections
from raftctl.hosts.ssh.host import SSHHost
from tests.support.programs.sshd import sshd
from tests.support.waiting import wait_until


def test_a_broken_connection_leaves_nothing_and_stops_nothing(tmp_path):
    (opt := tmp_path / "opt").mkdir()
    with sshd(tmp_path / "sshd") as server:
        access, connections = server.access(become=False), SSHConnections()

        def stage():
            return Path(scratch.stage(SSHHost("db1", access, connections), "a", pack([("b", b"c")]), near=str(opt)))

        first = stage()
        assert stage() == first
        connections.open[access].transport.close()
        second = stage()
        assert second != first
        wait_until(lambda: list(opt.iterdir()) == [second.parent], what="the first directory is removed", timeout=60)
        assert (second / "b").read_bytes() == b"c"
        scratch.remove_all()
        assert list(opt.iterdir()) == []
        connections.open[access].transport.close()
