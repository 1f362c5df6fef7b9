"""The manual's program for Route 53, with the AWS CLI and moto, a simulator of that service."""

from __future__ import annotations

import contextlib
import json
import os
import re
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

from raftctl.hosts.hook_launcher import HookLauncher
from raftctl.hosts.local import cache_directory
from raftctl.sandbox.network import free_ports
from tests.support.programs.name_servers import running
from tests.support.waiting import wait_until

MANUAL = Path(__file__).resolve().parents[3] / "docs/operate/applications.md"
SECONDS = 240


def installed() -> Path:
    directory = cache_directory() / "route53"
    if not directory.is_dir():
        directory.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=directory.parent) as work:
            command = [sys.executable, "-m", "pip", "install", "--quiet", "--no-compile", "--target", work]
            subprocess.run([*command, "awscli<2", "moto<6", "flask", "flask-cors"], check=True, timeout=SECONDS)
            with contextlib.suppress(OSError):  # another worker was faster
                Path(work).rename(directory)
    return directory


def test_it_sets_the_record_and_fails_without_its_zone(tmp_path: Path) -> None:
    libraries, (port,) = installed(), free_ports(1)
    variables = {
        "PATH": f"{libraries}/bin:{os.environ['PATH']}",
        "PYTHONPATH": str(libraries),
        "HOME": str(tmp_path),
        "AWS_ENDPOINT_URL": f"http://127.0.0.1:{port}",
        "AWS_EC2_METADATA_DISABLED": "true",
        **dict.fromkeys(("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"), "test"),
        "AWS_DEFAULT_REGION": "us-east-1",
    }

    def listens() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    def aws(*words: str) -> dict:
        command = [sys.executable, "-m", "awscli", "route53", *words]
        return json.loads(subprocess.check_output(command, env=variables, timeout=SECONDS))

    def publish(zone: str, ip: str) -> int:
        (example,) = re.findall(r"```sh\n(#!/bin/sh\n[^`]*exec aws route53 .*?)```", MANUAL.read_text(), re.DOTALL)
        (program := tmp_path / "publish").write_text(example.replace("Z0123456789EXAMPLE", zone))
        program.chmod(0o755)
        return (
            HookLauncher(tmp_path / "runs")
            .run("a", str(program), variables | {"RAFTCTL_PRIMARY_IP": ip}, SECONDS)
            .status
        )

    server = ["env", f"PYTHONPATH={libraries}", sys.executable, "-m", "moto.server", "-H", "127.0.0.1", "-p", str(port)]
    with running(server, tmp_path):
        wait_until(listens, what="the simulator listens", timeout=SECONDS)
        zone = aws("create-hosted-zone", "--name", "example.com", "--caller-reference", "a")["HostedZone"]["Id"]
        assert [publish(zone, "192.0.2.1"), publish(zone, "192.0.2.2")] == [0, 0]
        records = aws("list-resource-record-sets", "--hosted-zone-id", zone)["ResourceRecordSets"]
        found = [(one["Name"], one["ResourceRecords"]) for one in records if one["Type"] == "A"]
        assert found == [("orders.db.example.com.", [{"Value": "192.0.2.2"}])]
        assert publish(zone, "2001:db8::3") == 0
        records = aws("list-resource-record-sets", "--hosted-zone-id", zone)["ResourceRecordSets"]
        assert [one["ResourceRecords"] for one in records if one["Type"] == "AAAA"] == [[{"Value": "2001:db8::3"}]]
        assert publish("ZMISSING", "192.0.2.3") != 0
