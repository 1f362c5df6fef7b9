"""A primary in use, with its data, and two empty hosts become a cluster."""

from __future__ import annotations

import pytest

from tests.support.hosts.adoption import DEFAULTS_WITH_GTIDS, Adoption, adopt
from tests.support.hosts.container_hosts import container_hosts

pytestmark = [pytest.mark.docker, pytest.mark.timeout(3600)]

GIGABYTE = 1 << 30


def check(adoption: Adoption) -> None:
    assert adoption.written_meanwhile > 0, "nothing was acknowledged while the data were copied"
    assert adoption.copies == dict.fromkeys(("db1", "db2", "db3"), adoption.content)


def test_a_primary_at_work_is_adopted_without_a_restart(adopted: Adoption) -> None:
    check(adopted)
    assert not adopted.restarted


@pytest.mark.long
def test_a_primary_with_a_gigabyte_that_needs_a_restart_gets_one(tmp_path_factory: pytest.TempPathFactory) -> None:
    with container_hosts(tmp_path_factory.mktemp("adoptable"), subnet="10.213.79") as hosts:
        hosts.wait_for_units("db1", "mysql")
        hosts.sql("db1", "SET PERSIST sync_binlog = 0")  # it would override raftctl's option file
        adoption = adopt(hosts, f"{DEFAULTS_WITH_GTIDS}performance_schema = OFF\n", data_bytes=GIGABYTE)
        check(adoption)
        assert adoption.restarted
        assert '"changed": []' in hosts.raftctl("-o", "json", "bootstrap", "--yes")
