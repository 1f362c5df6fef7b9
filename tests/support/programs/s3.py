"""A real S3 server: SeaweedFS. It always demands keys: without any, restic would ask a cloud's metadata address."""

from __future__ import annotations

import contextlib
import json
import shutil
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftctl.sandbox.network import free_ports
from tests.support.waiting import wait_until

FETCHED = Path(__file__).resolve().parents[3] / "build/seaweedfs/bin/weed"
KEY_ID, SECRET_KEY = "id-of-the-test-key", "s3cret/of+the-test-key"


def weed_program() -> str:
    return shutil.which("weed") or shutil.which(FETCHED) or pytest.skip("SeaweedFS is not here: run `make older`")


@contextlib.contextmanager
def s3_server(directory: Path, address: str) -> Iterator[dict[str, str]]:
    """Yield `repository` and `env_file` for the inventory. S3 listens only at `address`, the rest on loopback."""
    directory.mkdir()
    identity = {"name": "test", "credentials": [{"accessKey": KEY_ID, "secretKey": SECRET_KEY}], "actions": ["Admin"]}
    (directory / "s3.json").write_text(json.dumps({"identities": [identity]}))
    (directory / "keys").touch(0o600)
    (directory / "keys").write_text(f"export AWS_ACCESS_KEY_ID={KEY_ID}\nexport AWS_SECRET_ACCESS_KEY='{SECRET_KEY}'\n")
    names = [f"{part}.port{kind}" for part in ("master", "volume", "filer", "s3") for kind in ("", ".grpc")]
    ports = dict(zip(names, free_ports(len(names)), strict=True))
    command = [
        *(weed_program(), "server", f"-dir={directory}", "-ip=127.0.0.1", "-master.telemetry=false"),
        *("-s3", "-s3.config=s3.json", f"-s3.ip.bind={address}", "-s3.port.iceberg=0", "-master.peers=none"),
        *("-s3.localSocket=s3.sock", "-filer.localSocket=filer.sock", "-volume.max=32"),
        *(f"-{name}={port}" for name, port in ports.items()),
    ]

    def listens() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((address, ports["s3.port"])) == 0

    with (
        (directory / "log").open("wb") as log,
        subprocess.Popen(command, cwd=directory, env={"HOME": str(directory)}, stdout=log, stderr=log) as process,
    ):
        try:
            wait_until(listens, what=f"SeaweedFS listens: see {directory}/log", timeout=120)
            yield {"repository": f"s3:http://{address}:{ports['s3.port']}/backups", "env_file": str(directory / "keys")}
        finally:
            process.kill()
            for name, port in ports.items():  # no option moves these
                Path(f"/tmp/seaweedfs-{name.partition('.')[0]}-grpc-{port}.sock").unlink(missing_ok=True)
