"""Operators with directories of their own, as on different machines, and three hosts that they share."""

from __future__ import annotations

from pathlib import Path

import yaml

from raftctl.errors import RefusedError
from raftctl.inventory.load import load_inventory
from raftctl.inventory.model import ClusterInventory
from raftctl.runner.steps import Step, operation


def operator(root: Path, name: str) -> ClusterInventory:
    names = ("db1", "db2", "db3")
    for directory in (name, *names):
        (root / directory).mkdir(exist_ok=True)
    paths = {"raftctl_dir": "", "raftctl_services": ".services", "raftctl_mysql_socket": ".mysql"}
    hosts = {one: {key: f"{root}/{one}{end}" for key, end in paths.items()} for one in names}
    path, variables = root / name / "inventory.yaml", {"raftctl": {}, "ansible_connection": "local"}
    path.write_text(yaml.safe_dump({"orders": {"vars": variables, "hosts": hosts}}))
    return load_inventory(path).cluster()


def refusal(cluster: ClusterInventory, *, dry_run: bool = False) -> RefusedError | None:
    try:
        with operation(cluster, "bootstrap", dry_run=dry_run) as runner:
            runner.run([Step(lambda: None)], print)
            return None
    except RefusedError as error:
        return error
