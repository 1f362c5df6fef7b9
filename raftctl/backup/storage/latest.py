"""Decide which history a restore means, when the repository has several clusters of one name. No I/O.

A cluster that began after another had ended is its successor. Clusters that wrote side by side are production and a
drill, or a successor and hosts that were thought lost. Nothing in the repository tells which."""

from __future__ import annotations

from raftctl.backup.storage.catalog import Catalog, timestamp
from raftctl.backup.storage.stored import USUAL_KEEP_SECONDS
from raftctl.errors import RefusedError


def candidates(catalog: Catalog, own: str = "") -> list[str]:
    """Return the histories that may be the latest, that of the oldest cluster first.

    `own`: a history of the cluster that asks. It gets its own, unless it is a copy of a cluster that went on too."""
    clusters = {tuple(catalog.of_same_cluster(name)) for name in catalog.histories}
    lives = {record.history: catalog.life(record.history) for record in filter(None, map(catalog.current, clusters))}
    mine = lives.keys() & catalog.of_same_cluster(own)

    def replaces(other: str, name: str) -> bool:
        """Whether the cluster of the history `other` shows that the cluster of `name` is no longer in use."""
        (other_began, other_ended), (_, ended) = lives[other], lives[name]
        is_successor = other_began > ended
        if is_successor:
            return True
        has_archived = any(map(catalog.segments, catalog.of_same_cluster(name)))
        if not has_archived:  # a restore that was given up
            return other_ended > ended
        may_be_its_drill = name in catalog.sources(other) and other not in mine
        if may_be_its_drill:  # a drill that nobody took down is not production, however long it runs
            return False
        return other_ended > ended + USUAL_KEEP_SECONDS  # it went on alone for as long as backups are kept

    def is_over(name: str) -> bool:
        return any(replaces(other, name) for other in lives)

    related = catalog.sources(own) if mine else lives.keys()
    return sorted((it for it in lives if it in mine or (it in related and not is_over(it))), key=lives.__getitem__)


def side_by_side(catalog: Catalog, histories: list[str]) -> RefusedError:
    def described(name: str) -> str:
        first, last = map(timestamp, catalog.life(name))
        origin = catalog.histories[catalog.of_same_cluster(name)[0]].parent
        return f"{name}: its cluster wrote from {first} to {last}" + (f", as a copy of {origin}" if origin else "")

    return RefusedError(
        "several clusters of this name have written to the repository side by side, as in a drill",
        reason="ambiguous",
        causes=map(described, histories),
        hint="choose one with --history ID",
    )
