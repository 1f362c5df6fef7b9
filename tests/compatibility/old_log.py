"""Look at a member's Raft log with the code of the release that wrote it: `old_log.py read|compact CONTROLLER.YAML`."""

from __future__ import annotations

import json
import shutil
import sys
import tempfile
from pathlib import Path

import describe
import yaml
from describe import codec, find


def read(config_path: Path) -> dict[str, object]:
    """Return the snapshot's index. Of a log without one, also the rejected entries and the first command."""
    config = yaml.safe_load(config_path.read_text())
    with tempfile.TemporaryDirectory() as temporary:  # a running controller has locked the log itself
        copy = shutil.copytree(Path(config["directory"], "raft"), Path(temporary, "raft"))
        wal, log = find("Wal").open(copy, cluster_id=config["cluster_id"], node_id=config["node"])
        wal.close()
    if log.snapshot and log.snapshot.index:
        return {"snapshot": log.snapshot.index}
    commands = [entry for entry in log.entries if entry.kind is find("EntryKind").COMMAND]
    state, rejected = find("ClusterState")(), []
    for entry in commands:
        state, outcome = describe.apply_entry(state, entry)
        if not outcome.applied:
            rejected.append(entry.index)
    first = json.loads(codec.to_json(describe.command_of(commands[0])))
    return {"snapshot": 0, "rejected": rejected, "first": first}


if __name__ == "__main__":
    print(json.dumps({"read": read, "compact": describe.compact}[sys.argv[1]](Path(sys.argv[2]))))
