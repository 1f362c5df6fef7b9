"""A DBA's options in a sandbox name no path or address of the real server, and mean the same otherwise."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftctl.sandbox.confine import Confined, confine, server_options

VERSION = (8, 4, 3)


def confined(*files: str) -> Confined:
    texts = [f"[mysqld]\n{lines}\n" for lines in files]
    return confine(texts, VERSION, home=Path("/s/db1"), datadir=Path("/s/db1/data"), address="192.0.2.7", port=20001)


def in_force(*files: str) -> dict[str, str]:
    """Return what mysqld reads from the copies."""
    return {option.name: option.value for text in confined(*files).texts for option in server_options(text, VERSION)}


@pytest.mark.parametrize(
    "line",
    [
        "datadir = /var/lib/mysql",
        "loose-DataDir=/var/lib/mysql",
        "basedir = /usr",
        "plugin-dir = /usr/lib/mysql/plugin",
        "lc-messages-dir = /usr/share/mysql",
        "socket = /tmp/mysql.sock",
        "pid-file = /run/mysqld/mysqld.pid",
        "log-error",
        "skip-log-error",
        "user = mysql",
        "chroot = /jail",
        "daemonize",
        "port = 3306",
        "bind-address = 0.0.0.0",
        "admin_port = 33062",
        "mysqlx = ON",
        "mysqlx_socket = /tmp/mysqlx.sock",
        "init-file = setup.sql",
        "ssl-ca = ca.pem",
        "admin_ssl_key = /etc/mysql/key.pem",
        "caching_sha2_password_private_key_path = /etc/mysql/private.pem",
        "keyring-migration-source = keyring_file.so",
        "loose-group_replication_group_seeds = db1.example.com:33061",
        "loose-group_replication_local_address = db2.example.com:33061",
        "authentication_ldap_simple_server_host = ldap.example.com",
        "!include /etc/mysql/more.cnf",
        "!includedir /etc/mysql/conf.d",
        "[mysqld-8.0]\nmax_connections = 9",
        "[mysqld_safe]\nnice = 1",
    ],
)
def test_left_out(line: str) -> None:
    assert [one for one in confined(line).texts[0].splitlines() if not one.startswith("#")] == ["[mysqld]"]


@pytest.mark.parametrize(
    "line",
    [
        "skip-log-bin",
        "log-bin",
        "log_bin = mysql-bin",
        "log-slave-updates  # the old spelling",
        "skip-name-resolve",
        "skip-networking",
        "skip-ssl",
        "ssl_cert =",
        "admin_address =",
        "auto_generate_certs = OFF",
        "secure-file-priv = NULL",
        'secure-file-priv = ""',
        "core-file",
        "server-id = 1",
        "default_time_zone = Europe/Berlin",
        "init_connect = '/* audit */ SET NAMES utf8mb4'",
        "performance-schema-instrument = 'wait/lock/%=ON'",
        'plugin-load = "rpl_semi_sync_master=semisync_master.so;clone=mysql_clone.so"',
        "innodb_temp_data_file_path = ibtmp1:12M:autoextend:max:5G",
    ],
)
def test_kept_as_written(line: str) -> None:
    assert confined(line).texts == [f"[mysqld]\n{line}\n"]


@pytest.mark.parametrize(
    ("line", "value", "directories"),
    [
        ("log-bin = /var/log/mysql/bin.log", "/s/db1/files/var/log/mysql/bin.log", ["var/log/mysql"]),
        ("log-bin-index = /var/lib/mysql/bin.index", "/s/db1/data/bin.index", []),
        ("relay-log = relay/relay-bin", "/s/db1/files/var/lib/mysql/relay/relay-bin", ["var/lib/mysql/relay"]),
        ("general_log_file = ../../../../../x/all.log", "/s/db1/files/x/all.log", ["x"]),
        ('slow_query_log_file = "//my logs/#1.log" # slow', "/s/db1/files/my logs/#1.log", ["my logs"]),
        ("tmpdir = /a:/b/", "/s/db1/files/a:/s/db1/files/b", ["a", "b"]),
        ("slave-load-tmpdir = /a", "/s/db1/files/a", ["a"]),
        ('innodb_directories = "/a;/b"', "/s/db1/files/a;/s/db1/files/b", ["a", "b"]),
        ("innodb_redo_log_archive_dirs = x:/a;y:/b", "x:/s/db1/files/a;y:/s/db1/files/b", ["a", "b"]),
        ("innodb_undo_directory = ./", "/s/db1/data", []),
        ("secure_file_priv = /srv/files", "/s/db1/files/srv/files", ["srv/files"]),
        ("loose-keyring_file_data = /keys/ring", "/s/db1/files/keys/ring", ["keys"]),
        ("loose_some_plugins_option = /etc/x", "/s/db1/files/etc/x", ["etc"]),
        ("innodb_data_file_path = /a/ib:1G;/dev/sdb:2Gnewraw", "a_ib:1G;dev_sdb:2G", []),
        ("innodb_temp_data_file_path = ../../tmp/ibtmp1:12M", "tmp_ibtmp1:12M", []),
        ("admin_address = 198.51.100.1", "127.0.0.1", []),
        ("report-host = db1.example.com", "192.0.2.7", []),
        ("report-port = 3306", "20001", []),
    ],
)
def test_moved(line: str, value: str, directories: list[str]) -> None:
    assert list(in_force(line).values()) == [value]
    assert confined(line).directories == {Path("/s/db1/files", name) for name in directories}


def test_the_last_datadir_counts_for_all_files() -> None:
    assert in_force("datadir = /old\nlog_bin = /new/bin", "datadir = /new/") == {"log_bin": "/s/db1/data/bin"}


def test_mysqld_generates_the_certificate_that_is_left_out() -> None:
    assert in_force("auto_generate_certs = OFF", "ssl_cert = /etc/mysql/cert.pem") == {}


@pytest.mark.parametrize(
    "lines",
    ["max_connections = 9", "innodb_page_size = 16K", "datadir = /d\ninnodb_data_home_dir = /d/", "keyring_x = 1"],
)
def test_the_cached_data_directory_will_do(lines: str) -> None:
    assert confined(lines).initialize == []


def test_root_is_created_anew_if_passwords_expire():
    assert confined("default_password_lifetime = 90").initialize == ["default_password_lifetime = 90"]


def test_initialize_gets_no_options_of_plugins() -> None:
    lines = "plugin_load = semisync_source.so\nrpl_semi_sync_source_enabled = 1\nlower-case-table-names = 1"
    assert confined(lines, "innodb_undo_directory = /u").initialize == [
        "lower-case-table-names = 1",
        "innodb_undo_directory = /s/db1/files/u",
    ]
