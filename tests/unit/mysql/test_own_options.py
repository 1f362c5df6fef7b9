"""A scratch server takes a member's options, but nothing with which it could touch the member."""

from __future__ import annotations

import pytest

from raftctl.bootstrap.checks.startup import Startup
from raftctl.mysql.own_options import portable


@pytest.mark.parametrize(
    "argument",
    [
        *("--datadir=data", "--innodb-undo-directory=undo", "--innodb_data_file_path=a:1G", "--tmpdir=t"),
        *("--loose-audit-log-file=/var/log/audit", "--log-bin", "--general-log", "--init-file=a.sql"),
        *("--port=1", "--admin-address=::1", "--mysqlx-bind-address=a", "--loose-wsrep-cluster-address=a"),
        *("--server-id=1", "--skip-slave-start=0", "--group-replication-start-on-boot", "--event-scheduler=ON"),
        *("--innodb-buffer-pool-size=1T", "--super-read-only", "--keyring-file-data=keys", "--defaults-file=my.cnf"),
        *("--plugin-load=keyring_file.so", "--authentication-ldap-simple-bind-root-pwd=secret", "--user=root"),
    ],
)
def test_what_stays_with_the_member(argument) -> None:
    assert list(portable([argument])) == []


def test_the_others_keep_their_spelling_and_order() -> None:
    text = (
        b"[mysqld]\nansi\nloose-validate_password.length = 4 # few\ndefault-time-zone = 'Asia/Tokyo'\n"
        b"plugin-load-add = a.so;keyring_file.so\nlog_bin_trust_function_creators\n[client]\nansi"
    )
    startup = Startup(places=("/my.cnf",), files={"/my.cnf": text}, arguments=("--skip-innodb-strict-mode", "-D"))
    assert list(portable(startup.as_arguments((8, 4, 0)))) == [
        *("--ansi", "--loose-validate_password.length=4", "--default-time-zone=Asia/Tokyo", "--plugin-load-add=a.so"),
        *("--log_bin_trust_function_creators", "--skip-innodb-strict-mode"),
    ]
