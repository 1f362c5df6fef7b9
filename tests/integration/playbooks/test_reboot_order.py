"""The order in which reboot.yml takes a fleet. `--check` changes nothing, and a script tells the primaries."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.integration.playbooks.test_shared_tasks import LOCAL, PLAYBOOKS, script

RAFTCTL = """case "$*" in
  *"-c orders"*) echo '{{"primary": "orders1"}}' ;;
  *"-c billing"*) echo '{{"primary": "billing2"}}' ;;
  *"-c down"*) echo '{{"primary": null}}'; exit 2 ;;
  *) exec {python} -m raftctl -i "${{0%/*}}/for-raftctl.yaml" "$@" ;;
esac"""


@pytest.mark.parametrize(
    ("options", "order"),
    [
        (["--limit", "!down"], ["orders-w", "billing-w", "orders2", "billing1", "orders1", "billing2"]),
        (["-e", "cluster=bill*"], ["billing-w", "billing1", "billing2"]),
        ([], []),
    ],
    ids=["a fleet", "a pattern", "a cluster without a primary"],
)
def test_witnesses_then_replicas_then_primaries(tmp_path: Path, options: list[str], order: list[str]) -> None:
    groups = {
        name: {
            "vars": {"raftctl": {}},
            "hosts": {f"{name}1": {}, f"{name}2": {}, f"{name}-w": {"raftctl_role": "witness"}},
        }
        for name in ("orders", "billing", "down")
    } | {"web": {"hosts": {"web1": {}}}}
    (tmp_path / "for-raftctl.yaml").write_text(json.dumps(groups))
    (tmp_path / "hosts.yaml").write_text(json.dumps(groups | {"all": {"vars": LOCAL | {"ansible_become": False}}}))
    script(tmp_path / "raftctl", RAFTCTL.format(python=sys.executable))
    command = [str(Path(sys.executable).with_name("ansible-playbook")), "-i", "hosts.yaml", "--check", *options]
    command += ["-e", json.dumps({"raftctl_command": [str(tmp_path / "raftctl")]}), str(PLAYBOOKS / "reboot.yml")]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=240, check=False)
    visited = re.findall(r"has finished the host\] \**\nok: \[(\S+)\]", done.stdout)
    assert (visited, done.returncode == 0) == (order, bool(order)), done.stdout[-5000:] + done.stderr
    assert len(set(re.findall(r"reboot_run=(run-\d+)", done.stdout))) == bool(order)
