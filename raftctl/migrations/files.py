"""What earlier releases have left in a member's files, and what it means today.

The readers of these files ask here, so this module stands below them and imports nothing of raftctl."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

# --- controller.yaml and secrets.json --------------------------------------------------------------------


def is_format_1_config(document: object) -> bool:
    """Whether 0.1.0 wrote this `controller.yaml`. A witness's would pass the validation, and its log be misread."""
    match document:
        case {"mysql": {"gate_seconds": _} | None, "secrets_file": str(path), **others}:
            return bool(path) and "engine" not in others
    return False


def is_format_1_secrets(data: bytes) -> bool:
    """Whether 0.1.0 wrote this `secrets.json`, which today's reader has refused."""
    return b'"cluster_key"' in data


def todays_config(document: object) -> object:
    """Return the content of `controller.yaml` without `no_rollback_to`.

    The controllers of 1.1.0 to 1.5.0 add that key, because the `bootstrap` of 1.0.0 refuses it."""
    if not isinstance(document, dict):
        return document
    return {key: value for key, value in document.items() if key != "no_rollback_to"}


# --- group.json ------------------------------------------------------------------------------------------


def may_have_unrecorded_groups(mysqld_json: Path) -> bool:
    """Whether the last controller here was of 1.0.0, which bootstraps and joins groups without a record.

    A `group.json` from before a rollback is then out of date: the cluster's group would count as a second one, and
    its members be rebuilt. Each controller writes `mysqld.json` when it first reaches mysqld, and all since 1.1.0 name
    themselves there."""
    try:
        return b'"written_by":' not in mysqld_json.read_bytes()
    except OSError:
        return False


# --- the default of `backup.work_dir` --------------------------------------------------------------------

WORK_DIR_OF_1_2: Final = "/var/lib/mysql-files"  # accounts with FILE can read it
WORK_DIR_SINCE_1_3: Final = "/var/lib/mysql-keyring"


def default_work_dir_moves(installed: str, wanted: str) -> bool:
    """Whether the two differ only because the default has changed."""
    return (installed, wanted) == (WORK_DIR_OF_1_2, WORK_DIR_SINCE_1_3)


def former_copies(work_dir: str) -> dict[str, Path]:
    """Return what killed jobs have left in the default `work_dir` of 1.2.0, by the name of the job."""
    if work_dir != WORK_DIR_SINCE_1_3 or os.path.realpath(work_dir) == os.path.realpath(WORK_DIR_OF_1_2):
        return {}
    places = {job: Path(WORK_DIR_OF_1_2, f"raftctl-{job}") for job in ("base", "verify", "restore")}
    return {job: place for job, place in places.items() if os.path.lexists(place)}
