"""What `uninstall.yml` would do, according to Ansible's check mode: it changes nothing here."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from raftctl.cluster.names import SOURCE_CHANNEL_PREFIX
from raftctl.controller.mysqld_unit.pre_start_protocol import SAVED
from raftctl.member_files.layout import HostLayout
from raftctl.mysql.server_config import member_settings, render

PLAYBOOK = Path(__file__).resolve().parents[3] / "playbooks" / "uninstall.yml"
LOCAL = {"ansible_connection": "local", "ansible_become": False, "ansible_python_interpreter": sys.executable}
HOSTS = {
    "semi-sync": {"raftctl": {"engine": "semi-sync"}},
    "group": {"raftctl": {"engine": "group"}},
    "witness": {"raftctl_role": "witness"},
}


def play(directory: Path, *, read_only: int, limit: str = "all", **more: object) -> subprocess.CompletedProcess[str]:
    """Play it on hosts whose mysqlds all have this value of `read_only`. `more`: variables from the command line."""
    (directory / "mysql").write_text(f"#!/bin/sh\ncat > /dev/null\necho {read_only}\n")
    (directory / "mysql").chmod(0o755)
    settings = member_settings(version=(8, 4, 0), server_id=1, report_host="", report_port=1, admin_port=1)
    for name in HOSTS:
        (directory / name).mkdir()
        (directory / name / "zz-raftctl.cnf").write_text(render(settings))
    hosts = {name: variables | LOCAL for name, variables in HOSTS.items()}
    (directory / "hosts.yaml").write_text(json.dumps({"all": {"children": {"orders": {"hosts": hosts}}}}))
    variables = {
        "cluster": "orders",
        "uninstall_confirm": "orders",
        "raftctl_dir": f"{directory}/raftctl",
        "mysql_command": [f"{directory}/mysql"],
        "option_directories": [f"{directory}/{{{{ inventory_hostname }}}}"],
    }
    command = [str(Path(sys.executable).with_name("ansible-playbook")), "--check", "--diff", "-v"]
    command += ["-i", f"{directory}/hosts.yaml", "--limit", limit, "-e", json.dumps(variables | more), str(PLAYBOOK)]
    environment = os.environ | {"NO_COLOR": "1", "ANSIBLE_NOCOLOR": "1"}
    return subprocess.run(command, capture_output=True, text=True, timeout=300, env=environment, check=False)


@pytest.fixture(scope="module")
def said(tmp_path_factory: pytest.TempPathFactory) -> str:
    """Every mysqld accepts writes now."""
    done = play(tmp_path_factory.mktemp("uninstall"), read_only=0)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def removed_options(said: str, host: str) -> set[str]:
    (diff,) = re.findall(rf"(?ms)^--- before: \S*/{host}/zz-raftctl.cnf$(.*?)^\S*changed: ", said)
    return set(re.findall(r"(?m)^-(\w+) = ", diff))


def vip_commands(said: str) -> list[tuple[str, str]]:
    return re.findall(r'\[(\S+)\] => .*"cmd": \[.*?"(leave|release)-vip"', said)


def test_the_vip_follows_an_election_during_the_run(tmp_path: Path) -> None:
    mysql = tmp_path / "elected"
    mysql.write_text('#!/bin/sh\ncat > /dev/null\n[ -e "$0.asked" ] && echo 0 || echo 1\ntouch "$0.asked"\n')
    mysql.chmod(0o755)
    done = play(tmp_path, read_only=1, limit="group", uninstall_primary="group", mysql_command=[str(mysql)])
    assert done.returncode == 0, done.stdout + done.stderr
    assert vip_commands(done.stdout) == [("group", "leave")]


def test_the_primary_accepts_writes_after_a_restart(said: str) -> None:
    assert removed_options(said, "semi-sync") == {"super_read_only", "read_only", "skip_replica_start"}


def test_a_restarted_member_of_a_group_stays_read_only(said: str) -> None:
    """It is in no group then, and the others may have elected another primary."""
    assert removed_options(said, "group") == {"skip_replica_start"}


def test_systemctl_is_told_only_of_units_that_exist(said: str) -> None:
    """Otherwise it neither disables nor stops the others."""
    (witness,) = re.findall(r'\[witness\] => .*"cmd": (\["systemctl", "disable".*?\])', said)
    assert json.loads(witness)[3:] == ["raftctl-controller.service"]


def test_no_controller_hands_the_primary_over(tmp_path: Path) -> None:
    layout = HostLayout(str(tmp_path / "raftctl"))
    Path(layout.directory).mkdir()
    Path(layout.config).touch()
    said = play(tmp_path, read_only=0).stdout
    marking = rf'changed: \[(\S+)\] => .*"cmd": \["touch", "{re.escape(layout.restart_pending)}"\]'
    assert set(re.findall(marking, said[: said.index('["systemctl", "disable"')])) == set(HOSTS)


def test_it_refuses_if_no_server_would_accept_writes(tmp_path: Path) -> None:
    done = play(tmp_path, read_only=1)
    assert done.returncode != 0
    assert "no server accepts writes" in done.stdout
    assert "Stop both units" not in done.stdout


@pytest.mark.parametrize(("channel", "is_refused"), [(f"{SOURCE_CHANNEL_PREFIX}old_0123abcd", True), ("own", False)])
def test_it_refuses_while_a_server_has_the_channel_of_a_source(tmp_path: Path, channel: str, is_refused: bool) -> None:
    mysql = tmp_path / "following"
    mysql.write_text(f'#!/bin/sh\ncat > /dev/null\ncase "$*" in *CHANNEL*) echo; echo {channel};; *) echo 0;; esac\n')
    mysql.chmod(0o755)
    done = play(tmp_path, read_only=0, mysql_command=[str(mysql)])
    assert (done.returncode != 0, "Stop both units" not in done.stdout) == (is_refused, is_refused), done.stdout
    assert ("raftctl source remove" in done.stdout) == is_refused


def test_a_person_can_choose_the_server_that_accepts_writes(tmp_path: Path) -> None:
    done = play(tmp_path, read_only=1, uninstall_primary="semi-sync")
    assert done.returncode == 0, done.stdout + done.stderr
    assert vip_commands(done.stdout) == [("semi-sync", "leave"), ("group", "release")]
    assert removed_options(done.stdout, "semi-sync") == {"super_read_only", "read_only", "skip_replica_start"}


@pytest.mark.parametrize("limit", ["semi-sync", "witness"])
def test_some_hosts_can_leave_a_cluster_that_works(tmp_path: Path, limit: str) -> None:
    done = play(tmp_path, read_only=1, limit=limit)
    assert done.returncode == 0, done.stdout + done.stderr
    assert removed_options(done.stdout, limit) == {"skip_replica_start"}


def test_the_primary_cannot_leave_a_cluster_that_works(tmp_path: Path) -> None:
    """It would accept writes beside the next primary."""
    done = play(tmp_path, read_only=0, limit="semi-sync")
    assert done.returncode != 0
    assert "beside the next primary" in done.stdout
    assert "Stop both units" not in done.stdout


def test_a_lost_host_is_left_out(tmp_path: Path) -> None:
    """A switchover would not help, because the next primary leaves the cluster, too."""
    without = tmp_path / "without"
    without.mkdir()
    refused = play(without, read_only=0, limit="!witness")
    assert refused.returncode != 0
    assert "uninstall all hosts that still work" in " ".join(refused.stdout.split())
    done = play(tmp_path, read_only=0, limit="!witness", uninstall_primary="semi-sync")
    assert done.returncode == 0, done.stdout + done.stderr
    assert removed_options(done.stdout, "semi-sync") == {"super_read_only", "read_only", "skip_replica_start"}


def test_kept_data_and_the_dbas_directories_stay(tmp_path: Path) -> None:
    """They may be the only copy of acknowledged writes."""
    layout = HostLayout(str(tmp_path / "host" / "raftctl"))
    state = Path(layout.state)
    kept = {state / SAVED / "db1.binlog", state / "kept" / "1-data" / "t.ibd", Path(layout.directory, "repo", "config")}
    for path in (*kept, Path(layout.secrets), Path(layout.key), state / "raft" / "log"):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()
    (tasks,) = [play["tasks"] for play in yaml.safe_load(PLAYBOOK.read_text())]
    (task,) = [task for task in tasks if "state and secrets" in task["name"]]
    variables = {"raftctl_directory": f"{layout.directory}/", **LOCAL}
    alone = [{"hosts": "localhost", "gather_facts": False, "vars": variables, "tasks": [task]}]
    (tmp_path / "alone.yml").write_text(json.dumps(alone))
    argv = [str(Path(sys.executable).with_name("ansible-playbook")), str(tmp_path / "alone.yml")]
    subprocess.run(argv, check=True, timeout=120, capture_output=True)
    assert {path for path in (tmp_path / "host").rglob("*") if path.is_file()} == kept
    for path in kept:
        shutil.rmtree(path.parent)
    subprocess.run(argv, check=True, timeout=120, capture_output=True)
    assert list((tmp_path / "host").iterdir()) == []


def test_the_command_of_a_shared_witness_stays_until_its_last_cluster_leaves(tmp_path: Path) -> None:
    command, suffixes = tmp_path / "command", ["", "-billing", "-shop"]
    for suffix in suffixes:
        (tmp_path / f"raftctl{suffix}").mkdir()
        (tmp_path / f"raftctl{suffix}" / "raftctl").touch(0o755)
        (tmp_path / f"raftctl-controller{suffix}.service").touch()
    command.symlink_to(tmp_path / "raftctl" / "raftctl")

    def uninstall(suffix: str) -> str | None:
        script, runtime = PLAYBOOK.parent / "files" / "pass_command_on.sh", tmp_path / f"raftctl{suffix}"
        subprocess.run(["sh", script, command, runtime, tmp_path], check=True, timeout=60)
        shutil.rmtree(runtime)
        (tmp_path / f"raftctl-controller{suffix}.service").unlink()
        return command.readlink().parent.name if command.is_symlink() else None

    assert [uninstall(suffix) for suffix in ("", "-shop", "-billing")] == ["raftctl-billing", "raftctl-billing", None]
