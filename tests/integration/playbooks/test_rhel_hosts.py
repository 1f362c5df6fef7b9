"""What the playbooks do on RHEL 8, with a real Python 3.6, and the real dnf and rpm on a root of their own."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys

import pytest

from tests.integration.playbooks import test_shared_tasks
from tests.integration.playbooks.test_shared_tasks import PLAYBOOKS, play, script
from tests.unit.bootstrap.test_old_python import OLD

SERVER = "percona-server-server"
SPEC = """Name: percona-server
Version: {}
Release: 1.el8
Summary: s
License: none
BuildArch: noarch
%description
%package server
Summary: s
%description server
%install
install -D /dev/null %{{buildroot}}/opt/vendor-mysqld
%files server
/opt/vendor-mysqld
"""


@pytest.mark.skipif(not OLD, reason="no Python 3.6: run `make older`")
@pytest.mark.parametrize("package", ["python3.11", ""], ids=["installs", "refuses"])
def test_ansible_needs_a_newer_python_than_3_6(tmp_path, monkeypatch, package):
    home = tmp_path / "db1"
    script(home / "login", f'PATH={home} exec /bin/sh "$@"')
    script(home / "dnf", f"/bin/ln -s {sys.executable} {home}/$3")
    for program, path in {"python3": OLD, "sh": "/bin/sh", "sleep": "/bin/sleep"}.items():
        (home / program).symlink_to(path)
    monkeypatch.delitem(test_shared_tasks.LOCAL, "ansible_python_interpreter")
    tasks = ["find_python.yml", {"command": "touch {{ ansible_python_interpreter }}.works"}]
    said = play(tmp_path, {"db1": {"python_package": package}}, tasks, ANSIBLE_EXECUTABLE=str(home / "login"))
    assert (home / "python3.11.works").exists() if package else re.search(r"needs Python 3\.\d", said), said[-3000:]


@pytest.fixture
def with_dnf(tmp_path):
    """The directory db1 gets a dnf and an rpm for a root of its own, and a repository has two versions of a server."""
    if os.geteuid() != 0 or not all(map(shutil.which, ("dnf", "rpmbuild", "createrepo_c"))):
        pytest.skip("needs root, dnf, rpmbuild and createrepo_c")
    for version in ("8.0.40", "8.4.2"):
        (tmp_path / "spec").write_text(SPEC.format(version))
        subprocess.run(["rpmbuild", "-bb", f"--define=_topdir {tmp_path}", tmp_path / "spec"], check=True, timeout=120)
    subprocess.run(["createrepo_c", tmp_path / "RPMS"], check=True, timeout=120)
    own = f"--installroot={tmp_path}/root --releasever=8 --repofrompath=own,{tmp_path}/RPMS --repo=own --nogpgcheck"
    script(tmp_path / "db1" / "dnf", f'exec {shutil.which("dnf")} {own} "$@"')
    script(tmp_path / "db1" / "rpm", f'exec {shutil.which("rpm")} --root={tmp_path}/root "$@"')


def test_a_patch_leaves_the_named_packages(tmp_path, with_dnf):
    home = tmp_path / "db1"
    for program in ("sort", "bash"):  # Debian's rpm finds its database with bash
        (home / program).symlink_to(shutil.which(program))
    subprocess.run([home / "dnf", "--assumeyes", "install", f"{SERVER}-8.0.40"], check=True, timeout=120)

    def patch(*kept):
        command = ["/bin/sh", PLAYBOOKS / "files/patch.sh", *kept]
        said = subprocess.check_output(command, env=os.environ | {"PATH": str(home)}, text=True, timeout=120)
        version = subprocess.check_output([home / "rpm", "--query", "--queryformat=%{VERSION}", SERVER], text=True)
        return said.endswith("\nchanged\n"), version

    assert [patch("another", SERVER), patch()] == [(False, "8.0.40"), (True, "8.4.2")]


def test_packages_go_through_the_dnf_command(tmp_path, with_dnf):
    def step(name, state, *, changes, preview=False):
        variables = {"package_names": [name], "package_state": state, "package_preview": preview}
        task = {"import_tasks": str(PLAYBOOKS / "tasks/packages.yml"), "vars": variables}
        return [task, {"assert": {"that": f"package_result.changed == {changes}"}}]

    tasks = [
        {"set_fact": {"pkg_mgr": "dnf", "distribution_major_version": "8", "cacheable": True}},
        *step(f"{SERVER}-8.0.40", "present", changes=True),
        *step(SERVER, "present", changes=False),
        *step(SERVER, "latest", changes=True, preview=True),
        {"shell": f"sh {PLAYBOOKS}/files/mysql_packages.sh /opt/vendor-mysqld > {tmp_path}/found"},
        {"shell": f"sh {PLAYBOOKS}/files/next_series.sh {SERVER} >> {tmp_path}/found"},
        *step(SERVER, "latest", changes=True),
        *step(SERVER, "latest", changes=False, preview=True),
    ]
    said = play(tmp_path, {"db1": {}}, tasks)
    assert "failed=0" in said, said[-5000:]
    assert (tmp_path / "found").read_text().split() == [SERVER, "8.4"]
