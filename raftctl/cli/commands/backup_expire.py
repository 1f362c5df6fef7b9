"""The body of `raftctl backup expire`."""

from __future__ import annotations

from raftctl.backup.saving.expiry_jobs import Expire, PlanExpiry
from raftctl.backup.storage.catalog import timestamp
from raftctl.backup.storage.stored import Base
from raftctl.cli.app import Output
from raftctl.cli.confirmation import approved, warn
from raftctl.cli.views.backups import id_of
from raftctl.cli.views.progress import shown
from raftctl.cli.views.render import result
from raftctl.errors import UsageError
from raftctl.inventory.backup_settings import why_keep_is_ambiguous
from raftctl.operations.backup_places import Places


def expire_from_here(places: Places, output: Output, *, repair: bool, dry_run: bool, yes: bool) -> None:
    if wrong := why_keep_is_ambiguous(places.inventory.backup):
        raise UsageError(wrong[0], hint=wrong[1])
    with shown(lines=False) as progress:
        expiry = places.run(None, PlanExpiry(), progress)
    if expiry.suspects:
        names = ", ".join(one[:8] for one in expiry.suspects[:10])
        why = "are dated in the future, by this machine's clock, or lack data"
        warn(f"these snapshots {why}, so they may be forged or damaged: {names}")
    bases, count = [one for one in expiry.unwanted if isinstance(one, Base)], len(expiry.unwanted)
    plan = [f"remove the base backup {id_of(base)} of {timestamp(max(base.at, 0.0))}" for base in bases]
    plan.append(f"remove {count} snapshots in all")
    plan = ["read the whole repository, and repair it", *plan] if repair else [*plan, "prune and check the repository"]
    if not approved("Go on?", plan, output, dry_run=dry_run, yes=yes):
        return
    with shown() as progress:
        places.run(None, Expire(unwanted=expiry.unwanted, repairs=repair), progress)
    lines = [f"removed {count} snapshots, with {len(bases)} base backups"]
    if repair:
        lines.append("the repository is repaired: run `raftctl backup create` to store again what it may have lost")
    removed = {"removed_backups": [id_of(base) for base in bases], "removed_snapshots": count}
    result(lines, removed | {"suspect_snapshots": expiry.suspects, "repaired": repair}, output)
