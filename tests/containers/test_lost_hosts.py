"""Backups to S3 on hosts with systemd. Then all hosts are destroyed, and new ones get the data back.

The tests use one repository, in this order."""

from __future__ import annotations

import json
import shutil

import pytest

from raftctl.cluster.gtid import GTIDSet
from tests.support.container_image import BARE_IMAGE
from tests.support.hosts.container_hosts import container_hosts, require_images
from tests.support.programs.s3 import SECRET_KEY, s3_server, weed_program
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.docker, pytest.mark.timeout(1800)]

MEMBERS = ("db1", "db2", "db3")
PASSWORD = "s3cret of the repository"
ROWS = "SELECT GROUP_CONCAT(id ORDER BY id) FROM app.orders"
JOBS = "systemctl list-units --plain --no-legend raftctl-archive.service raftctl-base.service | cut -d' ' -f1"
# A process list can miss a short run of restic.
RECORD_ARGUMENTS = """printf '#!/bin/sh\\necho "$@" >> /root/arguments\\nexec /usr/bin/restic "$@"\\n' \
> /usr/local/bin/restic && chmod +x /usr/local/bin/restic"""


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """Backups are turned on while the cluster runs. The row 1 is in the base backup, 2 only in the archive."""
    weed_program()
    directory = tmp_path_factory.mktemp("lost")
    password = directory / "password"
    password.touch(0o600)
    password.write_text(PASSWORD)
    with container_hosts(directory, subnet="10.213.99") as hosts, s3_server(directory / "s3", hosts.gateway) as s3:
        hosts.wait_for_mysqld(*MEMBERS)
        hosts.raftctl("bootstrap", "--yes")
        hosts.create_application()
        write(hosts, "CREATE TABLE app.orders (id INT PRIMARY KEY); INSERT INTO app.orders VALUES (1)")
        for name in MEMBERS:
            hosts.sh(name, RECORD_ARGUMENTS)
        hosts.write_inventory(MEMBERS, backup=s3 | {"password_file": str(password), "archive_interval": "5s"})
        hosts.raftctl("bootstrap", "--yes")
        hosts.stage().wait(lambda status: status.backup and status.backup.last_backup, "a base backup", timeout=300)
        write_and_archive(hosts, 2)
        yield hosts


def write(hosts, statements):
    return hosts.sql(hosts.stage().healthy_primary(), statements)


def write_and_archive(hosts, row):
    text = write(hosts, f"INSERT INTO app.orders VALUES ({row}); SELECT REPLACE(@@gtid_executed, '\\n', '')")

    def archived():
        return GTIDSet.parse(json.loads(hosts.raftctl("backup", "list", "-o", "json"))["archived_gtid_set"])

    wait_until(lambda: GTIDSet.parse(text) <= archived(), what=f"the row {row} is archived", timeout=120)


def test_a_directory_that_is_not_shared_is_refused(site):
    inventory = site.inventory.read_text()
    site.write_inventory(MEMBERS, backup={"repository": "/srv/own", "password_file": str(site.directory / "password")})
    try:
        findings = json.loads(site.attempt("doctor", "-o", "json").stdout)["findings"]
        assert [one["check"] for one in findings if one["severity"] == "fail"] == ["repository"]
        assert site.attempt("bootstrap", "--yes").returncode == 1
    finally:
        site.inventory.write_text(inventory)
    assert site.sh("db1", "find /srv -name own") == ""


def test_a_server_beside_a_member(site):
    site.raftctl("restore", "--latest", "--into", "/var/tmp/beside", "--on", "db2")
    client = "mysql --socket=/var/tmp/beside/mysqld.sock --batch --skip-column-names"
    assert site.sh("db2", client, data=f"{ROWS}; SELECT @@super_read_only; SHUTDOWN".encode()).split() == ["1,2", "1"]


def test_jobs_run_in_units_of_their_own_and_show_no_secret(site):
    assert "raftctl-archive.service" in site.sh(site.stage().healthy_primary(), JOBS)
    assert any(site.sh(name, "journalctl --quiet _SYSTEMD_UNIT=raftctl-base.service") for name in MEMBERS)
    public = (
        "journalctl -o export | tr -cd '[:print:]'; systemctl show 'raftctl-*'; ps -eww -o args; cat /root/arguments"
    )
    for name in MEMBERS:
        seen = site.sh(name, f"set -e; {public}")
        assert "cat config" in seen
        for secret in (PASSWORD, SECRET_KEY):
            assert secret not in seen
            search = "grep -rlsFf - /etc /run /tmp /root /home /var/log /var/lib/raftctl | xargs stat -c '%n %U %a'"
            assert site.sh(name, search, data=secret.encode()) == "/var/lib/raftctl/backup.json root 600"


def test_new_hosts_are_restored_from_inventory_repository_and_password(site):
    require_images(also=BARE_IMAGE)
    site.raftctl("switchover", "--yes")
    write_and_archive(site, 3)
    for name in MEMBERS:
        site.remove(name)
    shutil.rmtree(site.directory / ".raftctl")

    site.add(*MEMBERS, image=BARE_IMAGE)
    site.play("install.yml")
    findings = json.loads(site.raftctl("doctor", "-o", "json"))["findings"]
    assert [one["severity"] for one in findings if one["check"] == "restore"] == ["warn"]
    site.raftctl("restore", "--latest", "--yes")

    write_and_archive(site, 4)
    wait_until(lambda: {site.sql(name, ROWS) for name in MEMBERS} == {"1,2,3,4"}, what="all have all rows", timeout=60)
    assert site.stage().takes_a_write(site.stage().healthy_primary()), "the application's account is back"


def test_uninstalling_ends_the_jobs_and_leaves_no_secret(site):
    site.play("uninstall.yml", uninstall_confirm="orders")
    left = f"{JOBS}; find /var/lib -name backup.json -o -name raftctl-base"
    assert [site.sh(name, left) for name in MEMBERS] == ["", "", ""]
