"""Ten thousand clients hold all connections of the primary. With their server, they need 5 GB of memory."""

from __future__ import annotations

import resource

import pytest

from raftctl.hosts.services import Unit
from tests.support.full_server import check_survives_and_is_fenced
from tests.support.stage import Stage

pytestmark = [pytest.mark.mysql, pytest.mark.netns]

SETTINGS = ()  # the default timeouts: detection is the subject here
SPARE_FILES = 1000


@pytest.mark.long
@pytest.mark.timeout(1200)
def test_ten_thousand_clients(stage: Stage) -> None:
    clients = 10_000
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    needed = clients + SPARE_FILES
    if hard != resource.RLIM_INFINITY and hard < needed:
        pytest.skip(f"a process may have {hard} open files here, and {needed} are needed")
    primary = stage.healthy_primary()
    pid = stage.sandbox.host(primary).services.main_pid(Unit.MYSQLD, timeout=10.0)
    assert pid
    resource.prlimit(pid, resource.RLIMIT_NOFILE, (needed, hard))
    resource.setrlimit(resource.RLIMIT_NOFILE, (needed, hard))
    try:
        check_survives_and_is_fenced(stage, clients)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
