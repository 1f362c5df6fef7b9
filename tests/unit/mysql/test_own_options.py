"""A scratch server takes a member's options, but nothing with which it could touch the member."""

from __future__ import annotations

import pytest

from raftctl.bootstrap.checks.startup import Startup
from raftctl.mysql.own_options import for_other_host, portable


@pytest.mark.parametrize(
    "argument",
    [
        *("--datadir=data", "--innodb-undo-directory=undo", "--innodb_data_file_path=a:1G", "--tmpdir=t"),
        *("--loose-audit-log-file=/var/log/audit", "--log-bin", "--general-log", "--init-file=a.sql"),
        *("--port=1", "--admin-address=::1", "--mysqlx-bind-address=a", "--loose-wsrep-cluster-address=a"),
        *("--server-id=1", "--skip-slave-start=0", "--group-replication-start-on-boot", "--event-scheduler=ON"),
        *("--innodb-buffer-pool-size=1T", "--super-read-only", "--keyring-file-data=keys", "--defaults-file=my.cnf"),
        *("--plugin-load=keyring_file.so", "--authentication-ldap-simple-bind-root-pwd=secret", "--user=root"),
        *("--innodb-read-io-threads=64", "--audit-log-handler=SYSLOG", "--default-table-encryption=ON"),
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


def test_a_value_on_the_command_line_may_be_a_word_of_its_own() -> None:
    startup = Startup(places=(), files={}, arguments=("--character-set-server", "latin1", "--ansi", "--core-file"))
    assert startup.as_arguments((8, 4, 0)) == ["--character-set-server=latin1", "--ansi", "--core-file"]


def test_the_options_of_a_plugin_that_the_host_lacks_stop_nothing() -> None:
    arguments = ("--plugin-load-add=x=x.so", "--x-limit=1", "--loose-y=2")
    assert for_other_host(arguments, {"x.so"}) == arguments
    assert for_other_host(arguments, ()) == ("--loose-plugin-load-add=x=x.so", "--loose-x-limit=1", "--loose-y=2")
