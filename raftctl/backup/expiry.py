"""Decide what may go from a repository to which an intruder may have added snapshots. No I/O.

Nobody can change a real snapshot there, so what it says about itself is true. What others imply about it is not."""

from __future__ import annotations

import hashlib
import math
from collections.abc import Iterable, Iterator
from typing import IO, Final

from msgspec.structs import replace

from raftctl.backup.catalog import Catalog
from raftctl.backup.stored import AnyStored, Base, Segment
from raftctl.member_files.backup import BackupSettings

OVERDUE_SECONDS: Final = 3 * 86400.0
_PILE: Final = 500  # snapshots. Fewer may be left from before an outage, and cost little


def date_of(one: AnyStored) -> float:
    """What has no date is neither old nor in the future."""
    return max(one.to, one.last) if isinstance(one, Segment) else getattr(one, "at", math.nan)


def removable(
    catalog: Catalog, history: str, settings: BackupSettings, now: float
) -> tuple[list[AnyStored], list[Segment]]:
    """Return what is old by its own date, and the segments that may go if their newest snapshot `contains` them.

    Without the margin, a forged base just before the oldest point would displace the real one that it needs."""
    keep, now = settings.keep_seconds, min(now, catalog.complete_to(history))  # this machine's clock may be ahead
    cutoff = now - keep - min(1.5 * settings.schedule.period_seconds, keep)
    expired = catalog.expired(history, now=now, keep_seconds=keep)
    young = (one for one in expired if isinstance(one, Segment) and date_of(one) >= cutoff)
    replaced = [one for one in young if one.sha256 and one.serial < catalog.grown(one).serial]
    return [one for one in expired if date_of(one) < cutoff], replaced


def removable_of_all(catalog: Catalog, settings: BackupSettings, now: float) -> tuple[list[AnyStored], list[Segment]]:
    """If several clusters have this name, the inventory may be a drill's. Then each also keeps what it asked for."""
    clusters = sorted({tuple(catalog.of_same_cluster(name)) for name in catalog.histories})
    old: dict[str, AnyStored] = {}
    replaced: dict[str, Segment] = {}
    for current in filter(None, map(catalog.current, clusters)):
        asked = [one.keep for one in catalog.segments(current.history)[-1:] if len(clusters) > 1]
        its = replace(settings, keep_seconds=max([settings.keep_seconds, *asked]))
        its_old, its_replaced = removable(catalog, current.history, its, now)
        old |= {one.snapshot: one for one in its_old}
        replaced |= {one.snapshot: one for one in its_replaced}
    return list(old.values()), [one for one in replaced.values() if one.snapshot not in old]


def contains(newest: Segment, content: IO[bytes], earlier: Iterable[Segment]) -> Iterator[Segment]:
    """Yield those of `earlier` whose bytes begin `content`, and whose place in a restore `newest` can take."""
    digest, position = hashlib.sha256(), content.seek(0)
    for one in sorted(earlier, key=lambda one: one.bytes):
        while position < one.bytes and (data := content.read(min(one.bytes - position, 1 << 20))):
            digest.update(data)
            position += len(data)
        if (
            one.sha256 == digest.hexdigest()
            and (one.history, one.before, one.settings) == (newest.history, newest.before, newest.settings)
            and one.gtids <= newest.gtids
            and one.bytes <= newest.bytes
            and date_of(one) <= date_of(newest)
        ):
            yield one


def is_overdue(catalog: Catalog, history: str, settings: BackupSettings, now: float) -> bool:
    """Whether any expiry in the last days would have removed a base backup, or a pile of snapshots."""
    then = now - OVERDUE_SECONDS
    old, replaced = removable(catalog, history, settings, then)
    has_old_base = any(isinstance(one, Base) for one in old)
    return has_old_base or sum(date_of(one) < then for one in (*old, *replaced)) >= _PILE
