"""A denial that repeats after a restart is known, and any other is new."""

from __future__ import annotations

import pytest

from tests.support.hosts.denials import parse

SELINUX = (
    'type=AVC msg=audit(17.868:88): avc:  denied  { read } for  pid=374 comm="mysqld" name="memory.max" '
    "scontext=system_u:system_r:mysqld_t:s0 tcontext=system_u:object_r:cgroup_t:s0 tclass=file permissive=0"
)
APPARMOR = (
    'type=AVC msg=audit(17.868:88): apparmor="DENIED" operation="open" profile="/usr/sbin/mysqld" '
    'name="/proc/374/cgroup" pid=374 comm="mysqld" requested_mask="r" denied_mask="r"'
)


@pytest.mark.parametrize("line", [SELINUX, APPARMOR])
def test_denials_differ_by_who_and_what_but_not_by_process(line):
    others = [line.replace("374", "9"), line.replace("cgroup", "etc"), line.replace("mysqld", "sshd"), "denied somehow"]
    assert [len(parse(f"{line}\n{other}")) for other in others] == [1, 2, 2, 2]
