"""The lock of long operations through a real sshd."""

from __future__ import annotations

import time

from msgspec.structs import replace

from raftctl.hosts.reach import reach
from raftctl.hosts.ssh.host import shared_connections
from raftctl.inventory.model import ConnectionType
from raftctl.runner.lock import lock_hosts
from tests.support.operators import operator, refusal
from tests.support.programs.sshd import sshd
from tests.support.waiting import wait_until


def test_it_excludes_survives_a_broken_connection_and_leaves_nothing(tmp_path):
    with sshd(tmp_path / "sshd") as server:
        access, connections = server.access(become=False), shared_connections().open
        host = replace(operator(tmp_path, "ann").hosts[0], connection=ConnectionType.SSH, ssh=access)
        ann, bob = (replace(operator(tmp_path, name), hosts=(host,)) for name in ("ann", "bob"))
        file = tmp_path / host.name / "operation.lock"
        with lock_hosts(ann, "restart") as held:
            assert refusal(bob).reason == "locked"
            assert b"restart" in reach(host).read_file(str(file))
            connections[access].transport.close()
            broken = time.monotonic()
            wait_until(
                lambda: any(sent.monotonic > broken for sent in held._confirmed.values()), what="it is locked again"
            )
            assert refusal(bob).reason == "locked"
            held.require()
        assert refusal(bob) is None
        wait_until(lambda: not file.exists(), what="the file is gone")
        connections.pop(access).transport.close()
