"""Decide what may go from a repository to which an intruder may have added snapshots. No I/O.

Nobody can change a real snapshot there, so what it says about itself is true. What others imply about it is not."""

from __future__ import annotations

import hashlib
import math
from collections.abc import Iterable, Iterator, Sequence
from typing import IO, Final

from msgspec.structs import replace

from raftctl.backup.storage.catalog import Catalog
from raftctl.backup.storage.stored import AnyStored, Base, Segment
from raftctl.cluster.gtid import GTIDSet
from raftctl.member_files.backup import BackupSettings
from raftctl.mysql import erasing

OVERDUE_SECONDS: Final = 3 * 86400.0
_PILE: Final = 500  # snapshots. Fewer may be left from before an outage, and cost little


def date_of(item: AnyStored) -> float:
    """What has no date is neither old nor in the future."""
    return max(item.to, item.last) if isinstance(item, Segment) else getattr(item, "at", math.nan)


def removable(
    catalog: Catalog, history: str, settings: BackupSettings, now: float
) -> tuple[list[AnyStored], list[Segment]]:
    """Return what is old by its own date, and the segments that may go if their newest snapshot `contains` them.

    Without the margin, a forged base just before the oldest point would displace the real one that it needs."""
    keep, now = settings.keep_seconds, min(now, catalog.complete_to(history))  # this machine's clock may be ahead
    cutoff = now - keep - min(1.5 * settings.schedule.period_seconds, keep)
    expired = catalog.expired(history, now=now, keep_seconds=keep)
    young = (item for item in expired if isinstance(item, Segment) and date_of(item) >= cutoff)
    replaced = [segment for segment in young if segment.sha256 and segment.serial < catalog.grown(segment).serial]
    return [item for item in expired if date_of(item) < cutoff], replaced


def removable_of_all(catalog: Catalog, settings: BackupSettings, now: float) -> tuple[list[AnyStored], list[Segment]]:
    """If several clusters have this name, the inventory may be a drill's. Then each also keeps what it asked for."""
    clusters = sorted({tuple(catalog.of_same_cluster(name)) for name in catalog.histories})
    old: dict[str, AnyStored] = {}
    replaced: dict[str, Segment] = {}
    for current in filter(None, map(catalog.current, clusters)):
        asked = [segment.keep for segment in catalog.segments(current.history)[-1:] if len(clusters) > 1]
        its = replace(settings, keep_seconds=max([settings.keep_seconds, *asked]))
        its_old, its_replaced = removable(catalog, current.history, its, now)
        old |= {item.snapshot: item for item in its_old}
        replaced |= {item.snapshot: item for item in its_replaced}
    return list(old.values()), [item for item in replaced.values() if item.snapshot not in old]


def clearance(catalog: Catalog, unwanted: Sequence[AnyStored], cutoff: float = -math.inf) -> erasing.Clearance:
    """Allow removing `unwanted`, or raise OnlyCopy (rule R15).

    `backup.keep` gives up what is older than `cutoff`. The transactions of the rest must be in snapshots that stay."""
    gone = {item.snapshot for item in unwanted}
    with_data = [item for item in catalog.stored if isinstance(item, Base | Segment)]
    stay = [item for item in with_data if item.snapshot not in gone and getattr(item, "copy", None) not in gone]
    staying = {item.snapshot for item in stay}
    young = (item.gtids for item in with_data if item.snapshot not in staying and date_of(item) >= cutoff)
    return erasing.clear(GTIDSet.union_of(young), elsewhere=GTIDSet.union_of(item.gtids for item in stay))


def contains(newest: Segment, content: IO[bytes], earlier: Iterable[Segment]) -> Iterator[Segment]:
    """Yield those of `earlier` whose bytes begin `content`, and whose place in a restore `newest` can take."""
    digest, position = hashlib.sha256(), content.seek(0)
    for segment in sorted(earlier, key=lambda segment: segment.bytes):
        while position < segment.bytes and (data := content.read(min(segment.bytes - position, 1 << 20))):
            digest.update(data)
            position += len(data)
        if (
            segment.sha256 == digest.hexdigest()
            and (segment.history, segment.before, segment.settings) == (newest.history, newest.before, newest.settings)
            and segment.gtids <= newest.gtids
            and segment.bytes <= newest.bytes
            and date_of(segment) <= date_of(newest)
        ):
            yield segment


def is_overdue(catalog: Catalog, history: str, settings: BackupSettings, now: float) -> bool:
    """Whether any expiry in the last days would have removed a base backup, or a pile of snapshots."""
    then = now - OVERDUE_SECONDS
    old, replaced = removable(catalog, history, settings, then)
    has_old_base = any(isinstance(item, Base) for item in old)
    return has_old_base or sum(date_of(item) < then for item in (*old, *replaced)) >= _PILE
